"""Checks the links of the built site, without using the network.

Every internal link, anchor, image, style sheet and script must exist, and none may be a Markdown file.
External links are only checked for their syntax: http or https, a host, and no spaces.

Synopsis::

    python docs/check_links.py docs/_build/html
    python docs/check_links.py --external docs/_build/html  # lists them, too
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

EXTERNAL = re.compile(r"https?://[a-z0-9.-]+\.[a-z]+(/[^\s<>\"]*)?")


@dataclass
class Page(HTMLParser):
    """The anchors (`ids`) and the links, with their line numbers, of one HTML file."""

    file: Path
    ids: set[str] = field(default_factory=set)
    links: list[tuple[int, str]] = field(default_factory=list)

    def __post_init__(self) -> None:
        super().__init__()
        self.feed(self.file.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value is None:
                continue
            if name == "id" or (tag == "a" and name == "name"):
                self.ids.add(value)
            elif name == "src" or (name == "href" and tag in ("a", "link")):
                self.links.append((self.getpos()[0], value))


def check(site: Path) -> tuple[list[str], set[str]]:
    """Return one line for each problem, and the set of external links."""
    pages = {file.resolve(): Page(file) for file in sorted(site.rglob("*.html"))}
    external: set[str] = set()
    problems = []
    for page in pages.values():
        for line, link in page.links:
            problem = _problem(page.file, link, pages, external)
            if problem:
                problems.append(f"{page.file.relative_to(site)}:{line}: {link}: {problem}")
    if not pages:
        problems.append(f"{site}: no HTML there")
    return problems, external


def _problem(file: Path, link: str, pages: dict[Path, Page], external: set[str]) -> str:
    parts = urlsplit(link)
    if parts.scheme == "data":
        return ""
    if parts.scheme or parts.netloc:
        external.add(link)
        return "" if EXTERNAL.fullmatch(link) else "not of the form http(s)://host/path"
    target = (file.parent / unquote(parts.path)).resolve() if parts.path else file.resolve()
    if not target.is_file():
        return "no such file"
    if target.suffix == ".md":
        return "downloads a Markdown file instead of showing a page"
    if parts.fragment and target in pages and unquote(parts.fragment) not in pages[target].ids:
        return "no such anchor"
    return ""


def _lines(problems: list[str], external: set[str], show_external: bool) -> Iterator[str]:
    yield from problems
    if show_external:
        yield from sorted(external)
    yield f"{len(problems)} broken links, {len(external)} external ones (not followed)"


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n")[0])
    parser.add_argument("site", type=Path)
    parser.add_argument("--external", action="store_true", help="list the external links")
    options = parser.parse_args()
    problems, external = check(options.site)
    print("\n".join(_lines(problems, external, options.external)))
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
