"""Splits the input of `coord shell` and `coord multi` into commands and words. Sans-I/O.

The quoting rules are zkCli's, so that a line pasted from there stores the same data:

- A quote is special only at the start of a word, and the next quote of the same kind closes it. Elsewhere,
  quotes and backslashes are ordinary characters: ``{"a":1}`` and ``C:\\temp`` are stored unchanged.
- If text directly follows the closing quote, zkCli would start a second word. Here, the whole word is parsed
  as in a POSIX shell instead: ``"say \\"hi\\""``, ``'it'\\''s'``.

zkCli has no comments. Here, ``#`` starts a comment at the beginning of a command, or as a separate word
before more text. ``#ff0000`` is therefore a value.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from coord.internal.patterns import repeated


class Command(NamedTuple):
    text: str
    """The command as it was typed, without its comment."""
    words: list[str]
    line: int
    """The number of its first line, starting at 1."""


class UnclosedQuote(ValueError):
    """A quote in `line` is not closed. The message gives the column."""

    def __init__(self, message: str, line: int) -> None:
        super().__init__(message)
        self.line = line


class Cursor(NamedTuple):
    """The text before the cursor: the complete words, and the incomplete word both unquoted and as typed."""

    words: list[str]
    incomplete: str
    typed: str


WORD_KINDS: Final = ("quoted", "posix", "plain")
_BLANKS: Final = repeated(r"[ \t\r\f\v] | \\\r?\n", "+")
_ESCAPED_TEXT: Final = repeated(r'[^"\\] | \\.')


def _token_pattern(end: str, plain: str) -> re.Pattern[str]:
    """`end` has the characters besides a newline that end a command. `plain` matches an unquoted word."""
    posix_rest = repeated(rf"""[^\s'"\\{end}] | \\.? | '[^']*' | "{_ESCAPED_TEXT}" """)
    return re.compile(
        rf"""(?P<blank>{_BLANKS})
          | (?P<end>[\n{end}])
          | (?P<comment>\#(?=[ \t]+\S)[^\n]*)
          | (?P<quoted>(?:"[^"]*" | '[^']*')(?=[\s{end}]|\Z))
          | (?P<posix>(?:'[^']*' | "{_ESCAPED_TEXT}"){posix_rest})
          | (?P<open>['"])
          | (?P<plain>{plain})""",
        re.VERBOSE | re.DOTALL | re.ASCII,
    )


_PLAIN: Final = _token_pattern("", r"\S+")
# A semicolon between quotes does not end the command, even if the quotes are part of a plain word.
_WITH_SEMICOLONS: Final = _token_pattern(";", repeated(r"""\\; | "[^"\s]*" | '[^'\s]*' | [^;\s]""", "+"))
_COMMENT: Final = re.compile(r"(?P<comment>#[^\n]*)")
_POSIX_QUOTED: Final = re.compile(rf"""'([^']*)' | "({_ESCAPED_TEXT})" | \\(.)""", re.VERBOSE | re.DOTALL)
_QUOTING: Final = re.compile(r"[\\'\"]")
_SECRET: Final = re.compile(r"(?:^|[\s;])(?:addauth|--auth)\b|\bdigest\s+\S+:", re.IGNORECASE)


def split(text: str, *, semicolons: bool = False) -> list[Command]:
    """Split the text into commands, which end at unquoted line breaks. Raises `UnclosedQuote`.

    With `semicolons`, a semicolon also ends a command, and a literal one must be written as ``\\;``. This is
    optional because data often contains semicolons.
    """
    commands: list[Command] = []
    begin = 0
    end = 0
    line = 1
    counted = 0
    words: list[str] = []
    for token in _tokens(text, _WITH_SEMICOLONS if semicolons else _PLAIN):
        if token.lastgroup == "open":
            raise UnclosedQuote(
                _unclosed_message(text, token.start()), 1 + text.count("\n", 0, token.start())
            )
        if token.lastgroup == "end" and words:
            commands.append(Command(text[begin:end], words, line))
            words = []
        elif token.lastgroup in WORD_KINDS:
            if not words:
                begin = token.start()
                line += text.count("\n", counted, begin)
                counted = begin
            value = _value(token)
            words.append(value.replace("\\;", ";") if semicolons and token.lastgroup == "plain" else value)
            end = token.end()
    return [*commands, Command(text[begin:end], words, line)] if words else commands


def _tokens(text: str, pattern: re.Pattern[str]) -> Iterator[re.Match[str]]:
    """Yield the tokens of the text. The `lastgroup` of each match names the kind of token."""
    position, at_command_start = 0, True
    while position < len(text):
        token = (at_command_start and _COMMENT.match(text, position)) or pattern.match(text, position)
        assert token is not None, "the last kind takes any character"
        yield token
        position = token.end()
        at_command_start = token.lastgroup == "end" or (at_command_start and token.lastgroup == "blank")


def split_lines(text: str, *, semicolons: bool = False) -> list[Command]:
    """Split like `split`, but require each quote to be closed on its own line."""
    return [command for line in text.split("\n") for command in split(line, semicolons=semicolons)]


def _value(word: re.Match[str]) -> str:
    if word.lastgroup == "quoted":
        return word[0][1:-1]
    return _POSIX_QUOTED.sub(_posix_value, word[0]) if word.lastgroup == "posix" else word[0]


def _posix_value(quoted: re.Match[str]) -> str:
    single, double, escaped = quoted.groups()
    if single is not None:
        return str(single)
    if double is not None:
        return re.sub(r'\\(["\\])', r"\1", double)
    return "" if escaped == "\n" else str(escaped)


def _unclosed_message(text: str, position: int) -> str:
    column = position - text.rfind("\n", 0, position)
    return f"the quote {text[position]} in column {column} is not closed"


def before_cursor(text: str) -> Cursor:
    """Split an unfinished line for completion. The last quote may still be open."""
    line = text.rpartition("\n")[2]
    words: list[str] = []
    for token in _tokens(line, _PLAIN):
        if token.lastgroup in ("open", "comment"):
            typed = line[token.start() :]
            return Cursor(words, typed[1:], typed)
        if token.lastgroup in WORD_KINDS:
            words.append(_value(token))
            typed = token[0]
    if not words or line[-1].isspace():
        return Cursor(words, "", "")
    return Cursor(words[:-1], words[-1], typed)


def has_credentials(text: str) -> bool:
    """Whether the text contains credentials, even if a quote is not closed or the command is misspelled."""
    return bool(_SECRET.search(_QUOTING.sub("", text)))
