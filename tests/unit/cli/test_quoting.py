"""Quoting, comments and command separators in the input of the shell and of `coord multi`."""

from __future__ import annotations

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord.cli.quoting import Cursor, UnclosedQuote, before_cursor, has_credentials, split, split_lines


def words(text: str, *, semicolons: bool = False) -> list[list[str]]:
    return [command.words for command in split(text, semicolons=semicolons)]


@pytest.mark.parametrize(
    "value",
    ['{"host":"a","port":1}', '["a","b"]', r"C:\temp\new", "#ff0000", "it's", "a\\", "x#y", '=""', "\\d+"],
)
def test_unquoted_data_is_unchanged(value: str) -> None:
    """As in zkCli, quotes count only at the beginning of a word."""
    for semicolons in (False, True):
        assert words(f"create /a {value}", semicolons=semicolons) == [["create", "/a", value]]


@pytest.mark.parametrize(
    ("typed", "value"),
    [
        ("'b c'", "b c"),
        ('"b c"', "b c"),
        ("''", ""),
        ("""'{"host": "a"}'""", '{"host": "a"}'),
        ('"it\'s"', "it's"),
        (r'"C:\temp\"', "C:\\temp\\"),
        (r'"a\\b"', r"a\\b"),
    ],
)
def test_quotes_around_a_word(typed: str, value: str) -> None:
    """They are taken away, and nothing within them is special."""
    assert words(f"set /a {typed}") == words(f"set /a {typed};", semicolons=True) == [["set", "/a", value]]


def test_words_that_zkcli_would_split_follow_posix_rules() -> None:
    assert words(r'''set /a "say \"hi\""''') == [["set", "/a", 'say "hi"']]
    assert words(r"""set /a 'it'\''s'""") == [["set", "/a", "it's"]]


def test_a_comment_starts_a_command_or_is_followed_by_a_space() -> None:
    assert words("#nothing\n  \n  #nothing\n get /a#b # why") == [["get", "/a#b"]]
    assert split("  get /a   # why")[0].text == "get /a"
    assert words("set /a #") == [["set", "/a", "#"]]


def test_semicolons_separate_only_on_request() -> None:
    assert words("set /a x;y") == [["set", "/a", "x;y"]]
    assert words("ls /; set /a 'x;y';", semicolons=True) == [["ls", "/"], ["set", "/a", "x;y"]]
    assert words('set /a {"x":"y;z"};ls /', semicolons=True) == [["set", "/a", '{"x":"y;z"}'], ["ls", "/"]]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", []),
        (" ;\n;; \n", []),
        ("create /a x; delete /d", [(["create", "/a", "x"], 1), (["delete", "/d"], 1)]),
        (
            "create /a\n\n  delete /b ;check /c",
            [(["create", "/a"], 1), (["delete", "/b"], 3), (["check", "/c"], 3)],
        ),
        ("set /a 'b;c # \\ d'", [(["set", "/a", "b;c # \\ d"], 1)]),
        ('set /a "x\\"y\\\\z\\n"', [(["set", "/a", 'x"y\\z\\n'], 1)]),
        ("set /a ''", [(["set", "/a", ""], 1)]),
        (
            "# all of it; really\ndelete /a # don't\ndelete /b#c",
            [(["delete", "/a"], 2), (["delete", "/b#c"], 3)],
        ),
        ("set /a \\\n  b", [(["set", "/a", "b"], 1)]),
        ("set /a 'two\nlines'\ndelete /b", [(["set", "/a", "two\nlines"], 1), (["delete", "/b"], 3)]),
        ("delete /a\r\ndelete /b\r\n", [(["delete", "/a"], 1), (["delete", "/b"], 2)]),
    ],
)
def test_a_text_of_several_lines(text: str, expected: list[tuple[list[str], int]]) -> None:
    assert [(each.words, each.line) for each in split(text, semicolons=True)] == expected


@pytest.mark.parametrize(
    ("text", "line", "message"),
    [
        ("get 'a", 1, "the quote ' in column 5 is not closed"),
        ("delete /a\nset /b 'x", 2, "the quote ' in column 8 is not closed"),
        ("delete /a\nset '\n' 'x\ny", 3, "the quote ' in column 3 is not closed"),
    ],
)
def test_an_unclosed_quote_is_reported_with_its_position(text: str, line: int, message: str) -> None:
    with pytest.raises(UnclosedQuote) as caught:
        split(text)
    assert (caught.value.line, str(caught.value)) == (line, message)


def test_typed_lines_must_close_their_quotes() -> None:
    assert [each.words for each in split_lines("ls /\nget '/a b'\n")] == [["ls", "/"], ["get", "/a b"]]
    with pytest.raises(UnclosedQuote, match='the quote " in column 5 is not closed'):
        split_lines('ls /\nget "a\nls "/')
    assert [each.words for each in split_lines("get a\\\nb")] == [["get", "a\\"], ["b"]]


@pytest.mark.slow
@given(st.lists(st.lists(st.text(), min_size=1), min_size=1))
def test_shell_quoting_round_trips(commands: list[list[str]]) -> None:
    text = ";".join(shlex.join(each) for each in commands)
    assert words(text, semicolons=True) == commands


@given(st.text())
def test_arbitrary_input_causes_no_other_error(text: str) -> None:
    before_cursor(text)
    try:
        split(text, semicolons=True)
    except UnclosedQuote:
        pass


@pytest.mark.parametrize(
    ("text", "cursor"),
    [
        ("", Cursor([], "", "")),
        ("ge", Cursor([], "ge", "ge")),
        ("get ", Cursor(["get"], "", "")),
        ("get -s '/a b", Cursor(["get", "-s"], "/a b", "'/a b")),
        ("get '/a b'", Cursor(["get"], "/a b", "'/a b'")),
        ("ls /\nget /c", Cursor(["get"], "/c", "/c")),
    ],
)
def test_what_is_before_the_cursor(text: str, cursor: Cursor) -> None:
    assert before_cursor(text) == cursor


def test_credentials_are_detected_even_in_invalid_lines() -> None:
    for line in (
        "addauth digest a:b",
        "  ADDAUTH digest 'a",
        "ls /; addauth digest a:b",
        "--auth a:b x",
        "adauth digest a:b",
        "add\\auth digest a:b",
        "add'auth' digest a:b",
    ):
        assert has_credentials(line), line
    assert not has_credentials("get /addauthority")
    assert not has_credentials("setAcl /a digest:ann:K1f=:r")
