"""Reads the tables of planted bugs, and applies them to source text. tools/mutants is the command,
and docs/internals/testing.md describes the format.
"""
import collections
import dataclasses
import difflib
import functools
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[1]
INLINE = ("src/paxos/", "src/txn/")  # the explorers need their bugs in every run
PREAMBLE = '#include "base/mutant.h"\n#line 1\n'
TOKEN = re.compile(r'''/\*.*?\*/|//[^\n]*|("(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])+'|\w+|->|\+\+|--|<<=?|>>=?|&&|\|\||[-+*/%&|^!=<>]=|[^\s\\])''', re.S)


class Stale(Exception):
    """An entry does not fit the sources. The text says what to correct."""


@dataclasses.dataclass
class Change:
    bug: str
    file: str  # the end of a path in src or ext
    scope: str  # a function, macro, variable or struct
    old: str = ""
    new: str = ""


@dataclasses.dataclass
class Bug:
    name: str
    table: pathlib.Path
    description: str
    changes: list
    found: str = "-"


def tables():
    return sorted([*ROOT.glob("tests/mutants/*.txt"), *ROOT.glob("src/features/*/tests/mutants.txt"), *ROOT.glob("ext/*/tests/mutants.txt")])


def entry_parse(table, text):
    head, *lines = re.sub(r"\n +", " ", text).splitlines()
    name, _, description = head.partition(": ")
    bug = Bug(name, table, description, [])
    for line in lines:
        field, value = (line.split(None, 1) + [""])[:2]
        if field == "in" and len(value.split()) == 2:
            bug.changes.append(Change(name, *value.split()))
        elif field in ("change", "to") and bug.changes:
            setattr(bug.changes[-1], "old" if field == "change" else "new", value)
        elif field == "found":
            bug.found = value
        else:
            raise Stale(f"{table}: {name}: cannot read '{line}'; expected 'in FILE FUNCTION', 'change', 'to' or 'found'")
    if not re.fullmatch(r"\w+", name) or not description or not all(c.old and c.new for c in bug.changes):
        raise Stale(f"{table}: the entry '{head}' needs 'name: description', and 'change' and 'to' after each 'in'")
    return bug


@functools.cache
def bugs():
    """Returns {name: Bug} for all tables."""
    found = {}
    for table in tables():
        for text in filter(None, map(str.strip, re.sub(r"(?m)^#.*\n", "", table.read_text()).split("\n\n"))):
            bug = entry_parse(table, text)
            if found.setdefault(bug.name, bug) is not bug:
                raise Stale(f"{table}: {bug.name} is listed twice; rename one")
    return found


@functools.cache
def sources():
    """Returns {file name: the paths of the product's source files with that name}."""
    found = collections.defaultdict(list)
    for path in sorted([*ROOT.glob("src/**/*.[ch]*"), *ROOT.glob("ext/**/*.[ch]*")]):
        if path.suffix in (".c", ".h", ".cc") and "tests" not in path.relative_to(ROOT).parts:
            found[path.name].append(str(path.relative_to(ROOT)))
    return found


def path_of(change):
    paths = [path for path in sources().get(change.file.split("/")[-1], []) if f"/{path}".endswith("/" + change.file)]
    if len(paths) != 1:
        raise Stale(f"{change.bug}: {change.file} must name one file, but names {' and '.join(paths) or 'none'}")
    return paths[0]


def tokens(text, start=0, end=None):
    return [token for token in TOKEN.finditer(text, start, len(text) if end is None else end) if token[1]]


def words(text):
    return [token[1] for token in tokens(text)]


def occurrences(part, whole):
    return [at for at, word in enumerate(whole) if word == part[0] and whole[at:at + len(part)] == part]


def scope_tokens(text, scope):
    """Returns the tokens of a top-level definition, or []. Relies on the layout of clang-format."""
    found = (re.search(rf"(?m)^#define {scope}\b(.*\\\n)*.*", text) or
             re.search(rf"(?ms)^(\w(\(\(|[^\n(;])*[ *])?{scope}\([^;{{]*\n{{.*?^}}", text) or
             re.search(rf"(?ms)^\w[^\n(;]*[ *]{scope}(\[[^\n]*\])?( =)? {{.*?}};$", text))
    return tokens(text, *found.span()) if found else []


def edits_of(change, text):
    """Returns [(start, end, new text)] in `text`. Text that the change keeps is not part of an edit,
    so that several bugs can add to one condition.
    """
    scope, old = scope_tokens(text, change.scope), words(change.old)
    places = occurrences(old, [token[1] for token in scope])
    if len(places) != 1:
        what = f"'{change.old}' occurs {len(places)} times in" if scope else "there is no"
        raise Stale(f"{change.bug}: {what} {change.scope} of {change.file}; update the entry")
    kept, new = scope[places[0]:places[0] + len(old)], words(change.new)

    def spelled(part):
        return " " + re.sub(r"\bMUTANT\b", f"MUTANT({change.bug})", " ".join(part)) + " "

    if inner := occurrences(old, new):  # the usual case: text before and after
        blocks = [("insert", 0, 0, 0, inner[0]), ("insert", len(old), len(old), inner[0] + len(old), len(new))]
    else:
        blocks = difflib.SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
    edits = []
    for kind, first, last, new_first, new_last in blocks:
        if kind == "insert" and new_first < new_last:
            at = kept[first - 1].end() if first else kept[0].start()
            edits.append((at, at, spelled(new[new_first:new_last])))
        elif kind in ("replace", "delete"):
            edits.append((kept[first].start(), kept[last - 1].end(), spelled(new[new_first:new_last])))
    return edits


def planted(text, changes):
    """Returns `text` with all `changes`. The numbers of the lines stay the same."""
    parts, at = [], 0
    for start, end, new, bug in sorted(((*edit, c.bug) for c in changes for edit in edits_of(c, text)), key=lambda edit: edit[:2]):
        if start < at:
            raise Stale(f"{bug}: its change overlaps another; let both only add text")
        parts += [text[at:start], new, "\n" * text.count("\n", start, end)]
        at = end
    return PREAMBLE + "".join(parts) + text[at:]


def changes_by_path():
    found = collections.defaultdict(list)
    for bug in bugs().values():
        for change in bug.changes:
            found[path_of(change)].append(change)
    return found
