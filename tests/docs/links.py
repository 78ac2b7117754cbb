#!/usr/bin/env python3
"""Checks the documentation's links, index, cited paths and word limits: tests/docs/links.py

Prints one "ok" or "not ok" line per check. External URLs are not fetched.
"""
import collections
import os
import re
import subprocess
import sys
import tempfile
import urllib.parse
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
README_WORDS_MAX = 800
GUIDE_WORDS_MAX = 1000  # Aim at 700. Rare cases belong in the reference.
OTHER_WORDS_MAX = {"docs/how-to/recover.md": 3000, "docs/how-to/migrate.md": 1200, "docs/how-to/back-up.md": 700}
INDEX, INTERNALS_INDEX = "docs/README.md", "docs/internals/README.md"
OPERATOR_WORDS_MAX = 10000  # in all pages of the index's section "Run a cluster"
# These files name paths that do not exist: former ones, and the inputs of self-tests.
PATH_CHECK_EXEMPT = ("CHANGELOG.md", "tests/docs/links.py")

CODE_BLOCK = re.compile(r"^ *(```+|~~~+).*?^ *\1 *$", re.M | re.S)
CODE_SPAN = re.compile(r"(`+)(?:(?!\n\n).)+?\1", re.S)
LINK = re.compile(r"\]\(<?([^\s)>]+)|^ *\[[^\]^]+\]: +(\S+)|<(?:a|img) [^>]*(?:href|src)=\"([^\"]+)", re.M)
HEADING = re.compile(r"^#{1,6} +(.+?) *$", re.M)
HTML_ANCHOR = re.compile(r"<a (?:id|name)=\"([^\"]+)\"")
CITED_PATH = re.compile(r"(?<![\w./-])(?:\.\./)*((?:docs/[\w./-]+\.md)|(?:src/[\w./-]*))([*{<$%]?)")
BUILD_PRODUCT = re.compile(r"\.(a|o|p)$")  # the build directory mirrors src


def project_files(root):
    """Returns the relative paths of the files that Git tracks or would add."""
    if (root / ".git").exists():
        git = ["git", "-c", f"safe.directory={root}", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        try:
            listed = subprocess.run(git, cwd=root, capture_output=True, text=True, check=True).stdout
            return sorted({name for name in listed.split("\0") if (root / name).is_file()})
        except (OSError, subprocess.CalledProcessError):
            pass  # Git is not installed or cannot read the repository.
    names = []
    for directory, children, files in os.walk(root):
        children[:] = [c for c in children if not re.fullmatch(r"build.*|\.git|node_modules|synod-data", c)]
        names += [os.path.relpath(os.path.join(directory, f), root) for f in files]
    return sorted(names)


def read(path):
    """Returns the file's text, or an empty string for a binary file."""
    data = path.read_bytes()
    return "" if b"\0" in data else data.decode(errors="replace")


def blank_out(pattern, text):
    """Removes the matches of `pattern` but keeps their newlines, so that line numbers stay valid."""
    return pattern.sub(lambda m: "\n" * m[0].count("\n"), text)


def line_number(text, match):
    return text.count("\n", 0, match.start()) + 1


def anchors(path):
    """Returns the anchors of a Markdown file, derived from its headings as GitHub does."""
    text = blank_out(CODE_BLOCK, read(path))
    found, seen = set(HTML_ANCHOR.findall(text)), collections.Counter()
    for title in HEADING.findall(text):
        title = re.sub(r"\]\([^)]*\)", "", title)
        slug = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


def links(path):
    """Yields (line number, link text, target file, anchor) for each relative link in a Markdown file."""
    text = blank_out(CODE_SPAN, blank_out(CODE_BLOCK, read(path)))
    for match in LINK.finditer(text):
        link = match[match.lastindex]
        if not urllib.parse.urlsplit(link).scheme:
            name, _, anchor = urllib.parse.unquote(link).partition("#")
            yield line_number(text, match), link, (path.parent / name if name else path).resolve(), anchor


def relative_links_and_anchors_resolve(root, files):
    for name in (f for f in files if f.endswith(".md")):
        for line, link, target, anchor in links(root / name):
            if not target.exists() or not target.is_relative_to(root):
                yield f"{name}:{line}: {link}: no such file"
            elif anchor and target.suffix == ".md" and anchor not in anchors(target):
                yield f"{name}:{line}: {link}: no such heading"


def every_page_is_in_the_index(root, files):
    indexed = {target for index in (INDEX, INTERNALS_INDEX) if index in files for _, _, target, _ in links(root / index)}
    for name in files:
        if name.startswith("docs/") and name.endswith(".md") and name != INDEX and root / name not in indexed:
            yield f"{name}: not listed in {INDEX}"


def cited_paths_exist(root, files):
    """A path may omit its extension, to name a .c and .h pair. Before a wildcard, it is a prefix."""
    for name in (f for f in files if f not in PATH_CHECK_EXEMPT):
        text = read(root / name)
        for match in CITED_PATH.finditer(text):
            path = match[1].rstrip(".")
            if BUILD_PRODUCT.search(path):
                continue
            if not (root / path).exists() and not any(root.glob(path + ("*" if match[2] else ".*"))):
                yield f"{name}:{line_number(text, match)}: {path}: no such file"


def the_readme_and_the_guides_are_within_their_word_limits(root, files):
    guides = [f for f in files if re.fullmatch(r"docs/(how-to/.*|tutorial)\.md", f)]
    for name, limit in {"README.md": README_WORDS_MAX, **{f: OTHER_WORDS_MAX.get(f, GUIDE_WORDS_MAX) for f in guides}}.items():
        words = len(read(root / name).split())
        if words > limit:
            yield f"{name}: {words} words; the limit is {limit}"


def the_required_reading_of_an_operator_is_within_its_word_limit(root, _files):
    section = read(root / INDEX).split("## Run a cluster")[1].split("\n## ")[0]
    words = sum(len(read(root / "docs" / name).split()) for name in re.findall(r"\]\((.*?)\)", section))
    if not 0 < words <= OPERATOR_WORDS_MAX:
        yield f"{words} words; the limit is {OPERATOR_WORDS_MAX}"


CHECKS = (relative_links_and_anchors_resolve, every_page_is_in_the_index, cited_paths_exist,
          the_readme_and_the_guides_are_within_their_word_limits)


def the_checks_find_exactly_the_planted_mistakes(_root, _files):
    tree = {
        "README.md": "word " * (README_WORDS_MAX + 1),
        INDEX: "[good](a.md#the-set-command) [second](a.md#the-set-command-1) [web](https://example.org/)\n"
               "`[code](none.md)`\n```\n[code](none.md)\n```\n[bad\nfile](none.md) [bad anchor](a.md#comment)\n"
               "[short](how-to/short.md) [long](how-to/long.md)\n",
        "docs/how-to/short.md": "word " * GUIDE_WORDS_MAX,
        "docs/how-to/long.md": "word " * (GUIDE_WORDS_MAX + 1),
        "docs/a.md": "# The `SET` command\n## The SET command!\n```sh\n# comment\n```\n",
        "docs/orphan.md": "",
        "src/main.c": "/* See docs/a.md, src/main, src/*.c, docs/old.md and src/old.c. */",
    }
    expected = {
        "docs/README.md:7: none.md: no such file",
        "docs/README.md:7: a.md#comment: no such heading",
        "docs/orphan.md: not listed in docs/README.md",
        "src/main.c:1: docs/old.md: no such file",
        "src/main.c:1: src/old.c: no such file",
        f"README.md: {README_WORDS_MAX + 1} words; the limit is {README_WORDS_MAX}",
        f"docs/how-to/long.md: {GUIDE_WORDS_MAX + 1} words; the limit is {GUIDE_WORDS_MAX}",
    }
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory).resolve()
        for name, text in tree.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        found = {problem for check in CHECKS for problem in check(root, project_files(root))}
    yield from (f"missed: {problem}" for problem in expected - found)
    yield from (f"false alarm: {problem}" for problem in found - expected)


def main():
    files, failed = project_files(ROOT), False
    for check in (the_checks_find_exactly_the_planted_mistakes, *CHECKS, the_required_reading_of_an_operator_is_within_its_word_limit):
        problems = list(check(ROOT, files))
        print("not ok" if problems else "ok", check.__name__.replace("_", " "))
        for problem in problems:
            print("   ", problem)
        failed |= bool(problems)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
