"""Tests tools/lint with the real linters. Each test gets a Git repository of its own."""
import os
import shutil
import subprocess
import sys

from scratch import ROOT, commit, main, run, write

# {file: (linter, text with a finding, the same text without it)}
PLANTED = {
    "lib/a.c": ("clang-tidy", "int f(int a)\n{\n    return a - a;\n}\n", "constexpr int one = 1;\n"),
    "lib/b.h": ("clang-tidy", "#define TWICE(a) a * 2\n", "#define TWICE(a) ((a) * 2)\n"),
    "lib/c.cc": ("clang-tidy", "int f()\n{\n    int *p = nullptr;\n    return *p;\n}\n", "auto f = [] { return 1; };\n"),
    "tests/d.py": ("ruff", "import os\n", "def untyped(a):\n    return a\n"),
    "lib/e.py": ("mypy", "def untyped(b):\n    return b\n", "import older\n\nolder.untyped()\n"),
    "lib/script": ("mypy", "#!/usr/bin/env python3\nnumber: int = 'one'\n", "#!/usr/bin/env python3\nnumber: int = 1\n"),
    "tests/f.js": ("ESLint", "const unused = 1;\n", "export const f = (untyped) => untyped;\n"),
    "lib/g.js": ("tsc", "export const g = (untyped) => untyped;\n", "export { older } from './older.js';\n"),
    "lib/h.ts": ("tsc", "export const h: number = 'one';\n", "export const h: number = process.pid;\n"),
    "lib/i.sh": ("ShellCheck", "#!/bin/sh\nls $1\n", '#!/bin/sh\nls "$1"\n'),
    "lib/command": ("ShellCheck", "#!/bin/bash\ncd lib\n", "#!/bin/bash\ncd lib || exit\n"),
}
# `make ci` does not need these toolchains.
OPTIONAL = {
    "go": {"go/j.go": ("go vet", "package p\n\nfunc J(j int) {\n\tj = j\n}\n", "package p\n\nfunc J() {}\n")},
    "cargo": {"rust/src/lib.rs": ("Clippy", "pub fn k() -> u8 {\n    return 1;\n}\n", "pub fn k() -> u8 {\n    1\n}\n")},
    "javac": {"java/L.java": ("javac", "class L { java.util.List raw; }\n", "class L { Older older; }\n")},
}
# Each of these has a finding, and a new file uses it.
OLDER = {
    "lib/older.py": "import os\n\ndef untyped():\n    pass\n",
    "lib/older.js": "export const older = (untyped) => untyped;\n",
    "go/go.mod": "module p\n\ngo 1.27\n",
    "go/older.go": "package p\n\nfunc Older(older int) {\n\tolder = older\n}\n",
    "rust/Cargo.toml": '[package]\nname = "p"\nedition = "2024"\n',
    "java/Older.java": "class Older { java.util.Set older; }\n",
}
for program, files in OPTIONAL.items():
    if shutil.which(program):
        PLANTED |= files
    else:
        print(f"skip the linter of {program}, which is not installed")


def lint(old, *arguments):
    return run(sys.executable, ROOT / "tools/lint", "--since", old, *arguments)


def test_a_finding_in_a_new_file_of_each_language_fails_until_it_is_fixed():
    old = commit(OLDER)
    write({name: bad for name, (_, bad, _) in PLANTED.items()})
    done = lint(old)
    for name, (linter, _, _) in PLANTED.items():
        findings = done.stdout.partition(f"\nnot ok {linter}\n")[0].rpartition("\nnot ok ")[2]
        assert f"not ok {linter}\n" in done.stdout and os.path.basename(name) in findings, (name, done.stdout)
    assert done.returncode == 1 and "older" not in done.stdout.lower(), done.stdout
    commit({name: good for name, (_, _, good) in PLANTED.items()})
    done = lint(old)
    assert done.returncode == 0 and {*done.stdout.splitlines()} == {f"ok {linter}" for linter, _, _ in PLANTED.values()}, done.stdout


def test_the_same_findings_are_ignored_in_old_files_even_if_they_change_or_move():
    old = commit(OLDER | {name: bad for name, (_, bad, _) in PLANTED.items()})
    write({"tests/d.py": "import sys\n"})
    os.rename("lib", "moved")
    done = lint(old)
    assert (done.returncode, done.stdout) == (0, ""), done.stdout


def test_the_parts_of_a_divided_file_are_old_but_a_copy_and_a_rewrite_are_new():
    lines = [f"int variable_{number};\n" for number in range(100)]
    old = commit({"large.c": "".join(lines), "small.c": "int small;\n"})
    write({"large.c": "".join(lines[:80]), "part.c": "/* A part. */\n" + "".join(lines[80:95]), "copy.c": "".join(lines[:80]),
           "rewrite.c": "".join(lines[95:] + [f"long other_{number};\n" for number in range(10)])})
    assert lint(old, "--list").stdout.split() == ["copy.c", "rewrite.c"]
    assert lint(old, "--list", "copy.c", "small.c").stdout.split() == ["copy.c"]


def test_a_clone_without_the_old_commit_gets_an_error_with_the_remedy():
    old = commit({"a.txt": "one"})
    commit({"a.txt": "two"})
    subprocess.run(["git", "clone", "--quiet", "--depth=1", f"file://{os.getcwd()}", "shallow"], check=True)
    os.chdir("shallow")
    done = lint(old)
    assert done.returncode == 1 and "git fetch --unshallow" in done.stdout, done.stdout


sys.exit(main(globals()))
