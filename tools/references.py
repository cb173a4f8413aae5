"""Finds references that lead nowhere, for tools/check_style.

It checks citations of the specifications, paths of Markdown files in any text, and the links of Markdown files.
"""
import os
import posixpath
import re
import urllib.parse
from typing import Iterator

RULES_PAGE = "docs/internals/retry-specification.md"
FLOW_PAGE = "docs/internals/flow-specification.md"
# These two files have to spell out what the check refuses.
UNCHECKED = {"tools/references.py", "tools/references_test.py"}
FORMER_NAMES = {"design-notes": "docs/internals/crash-safety.md", "http-api H": "docs/reference/http-api.md"}

# Blanks, or a line break with the marker of a comment that continues.
GAP = r"(?:[ \t]*\n[ \t]*(?://[/!]?|#|\*(?!/))?[ \t]*|[ \t]+)"
JOIN = rf"(?:,?{GAP}(?:and|or|to){GAP}|,{GAP}|-)"
KIND = rf"(?:(?:rule|section)s?{GAP})"
NUMBERS = rf"(?:,?{GAP}(?={KIND})|{GAP})({KIND}?\d+(?:{JOIN}{KIND}?\d+)*)\b"
CITATION = re.compile(rf"(?:retry|flow)-spec(?:ification\.md)?{NUMBERS}")
# "retry-rules" is also a route of the HTTP API, so it is refused only in front of a number.
FORMER_CITATION = re.compile(rf"retry-rules{NUMBERS}")
TEST_NAME = re.compile(r"\bRules?(\d+(?:(?:And|To)\d+)*)_")

# A path is skipped if it is part of a URL or pattern, or if its start is computed.
PAGE_PATH = re.compile(r"(?<![\w./*<>${}:%-])(/?(?:[\w.-]+/)*[\w-][\w.-]*\.md)\b(?!\.\w|\()(?:#([\w-]+))?")
LINK = re.compile(r"\]\(<?([^)\s>]+)>?(?:\s+\"[^\"]*\")?\)|^\[[^\]\n]+\]:[ \t]+(\S+)", re.M)
FENCED = re.compile(r"^[ \t]*```.*?^[ \t]*```", re.M | re.S)
CODE_SPAN = re.compile(r"`[^`\n]*`")

Finding = tuple[int, str]  # The offset in the text, and what is wrong.


def blanked(pattern: re.Pattern[str], text: str) -> str:
    """Replaces the matches with blanks, so that offsets stay valid."""
    return pattern.sub(lambda match: re.sub(r"[^\n]", " ", match.group()), text)


def anchors_of(page: str) -> set[str]:
    """Returns the anchors that GitHub and GitLab derive from the headings, and the explicit ones."""
    anchors = set(re.findall(r"<a (?:id|name)=\"([^\"]+)\"", page))
    for heading in re.findall(r"^#+ +(.*?) *$", blanked(FENCED, page), re.M):
        words = re.sub(r"\]\([^)]*\)", "", heading).lower()
        anchor = first = re.sub(r"[^\w -]", "", words).replace(" ", "-")
        repeats = 0
        while anchor in anchors:
            repeats += 1
            anchor = f"{first}-{repeats}"
        anchors.add(anchor)
    return anchors


class Tree:
    """The files that references may lead to."""

    def __init__(self, texts: dict[str, str]) -> None:
        self.files = set(texts)
        self.directories = {"."} | {path[:at] for path in texts for at, char in enumerate(path) if char == "/"}
        self.anchors = {path: anchors_of(text) for path, text in texts.items() if path.endswith(".md")}
        self.numbers = {page: {"rule": set(re.findall(r"^(\d+)\. ", texts.get(page, ""), re.M)),
                               "section": set(re.findall(r"^## (\d+)\. ", texts.get(page, ""), re.M))}
                        for page in (RULES_PAGE, FLOW_PAGE)}

    def citations(self, text: str) -> Iterator[Finding]:
        for match in [*CITATION.finditer(text), *TEST_NAME.finditer(text)]:
            kind, page = "rule", FLOW_PAGE if match.group().startswith("flow") else RULES_PAGE
            for word in re.findall(r"rule|section|\d+", match.group(1)):
                if not word.isdigit():
                    kind = word
                elif word not in self.numbers[page][kind]:
                    yield match.start(), f"{page} has no {kind} {word}"

    def links(self, path: str, text: str) -> Iterator[Finding]:
        for match in LINK.finditer(blanked(CODE_SPAN, blanked(FENCED, text))):
            link = match.group(1) or match.group(2)
            url = urllib.parse.urlsplit(link)
            if url.scheme or url.netloc:
                continue
            relative = urllib.parse.unquote(url.path) or posixpath.basename(path)
            target = posixpath.normpath(posixpath.join(posixpath.dirname(path), relative))
            if target not in self.files and target not in self.directories:
                yield match.start(), f"the link to {link} leads to no file"
            elif url.fragment and target in self.anchors and url.fragment not in self.anchors[target]:
                yield match.start(), f"{target} has no heading #{url.fragment}"

    def page_paths(self, path: str, text: str) -> Iterator[Finding]:
        """A path outside a link may be relative to its file, or be the end of a page's path, like storage/FORMAT.md."""
        for match in PAGE_PATH.finditer(text):
            name, anchor = match.groups()
            beside = posixpath.normpath(posixpath.join(posixpath.dirname(path), name))
            pages = [page for page in self.anchors if page == beside or f"/{page}".endswith("/" + name.lstrip("/"))]
            if not pages:
                yield match.start(), f"there is no {name}"
            elif anchor and not any(anchor in self.anchors[page] for page in pages):
                yield match.start(), f"{name} has no heading #{anchor}"

    def findings(self, path: str, text: str) -> Iterator[Finding]:
        for name, page in FORMER_NAMES.items():
            for match in re.finditer(rf"{name}\b", text):
                yield match.start(), f"{name} is not in the repository: cite {page}"
        for match in FORMER_CITATION.finditer(text):
            yield match.start(), "retry-rules is not in the repository: cite retry-spec"
        yield from self.citations(text)
        if path.endswith(".md"):
            yield from self.links(path, text)
            text = blanked(LINK, text)
        if ".md" in text:
            yield from self.page_paths(path, text)


def check(texts: dict[str, str]) -> Iterator[tuple[str, int, str]]:
    """Yields the path, line and description of each dangling reference, given the text of every file."""
    tree = Tree(texts)
    for path, text in texts.items():
        if path not in UNCHECKED and "/vendor/" not in path:
            for offset, what in sorted(tree.findings(path, text)):
                yield path, text.count("\n", 0, offset) + 1, what


def read_text(path: str) -> str:
    """A binary file has no references, but a link may lead to it."""
    try:
        with open(path, encoding="utf-8") as file:
            return file.read()
    except UnicodeDecodeError:
        return ""


def dangling(root: str, paths: list[str]) -> Iterator[tuple[str, int, str]]:
    return check({path: read_text(os.path.join(root, path)) for path in paths})
