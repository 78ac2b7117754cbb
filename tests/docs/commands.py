#!/usr/bin/env python3
"""Runs the commands in a document as written and checks their output: commands.py SYNOD DOCUMENT

Each line of an `sh` code block is a command. In a `console` block, a command starts with "$ " and
is followed by its output. Lines with a redis-cli prompt are the input of the command above them.
A `text` block shows the output of the preceding command.

Every command must succeed. Its output must match the lines shown, except for spacing, and a line
"..." stands for any number of lines. If the comment <!-- numbers vary --> precedes a block, any
number matches any other. After <!-- layout varies -->, which suits output that depends on leaders
and timing, the output must only contain each of the words shown.

The commands run in a private network namespace, so that the default ports are free, and in a
temporary directory that looks like a built source tree. `make run` uses the real Makefile and the
bundled sample data.
"""
import dataclasses
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "tests/real"))
import network

SKIPPED = 77
COMMAND_TIMEOUT_S = 600
STATUS_TIMEOUT_S = 60
DEMO_LINES_MAX = 99

BLOCK = re.compile(r"^(?:<!-- (numbers vary|layout varies) -->\n+)?```(\w*)\n(.*?)^```$", re.M | re.S)
WORD = re.compile(r"[A-Za-z]+")
ELAPSED = re.compile(r"\(\d+\.\d\ds\)")  # redis-cli prints it after a command that took half a second
REDIS_PROMPT = re.compile(r"127\.0\.0\.1:\d+(?:\(TX\))?> (.*)")


@dataclasses.dataclass
class Command:
    text: str
    input: str = ""
    shown: list = None  # None if the document shows no output
    tolerance: str = ""  # the text of the comment before the block


def parse(markdown):
    commands = []
    for tolerance, language, body in BLOCK.findall(markdown):
        if language == "sh":
            commands += [Command(line) for line in body.splitlines() if line.strip()]
        elif language == "text":
            commands[-1].shown, commands[-1].tolerance = body.splitlines(), tolerance
        elif language == "console":
            for line in body.splitlines():
                if line.startswith("$ "):
                    commands.append(Command(line[2:], shown=[], tolerance=tolerance))
                elif prompt := REDIS_PROMPT.fullmatch(line):
                    commands[-1].input += prompt[1] + "\n"
                else:
                    commands[-1].shown.append(line)
    return commands


def matches(command, output):
    def normalize(lines):
        lines = [" ".join(line.split()) for line in lines if line.strip() and not ELAPSED.fullmatch(line)]
        return [re.sub(r"\d+(\.\d+)?", "0", line) for line in lines] if command.tolerance == "numbers vary" else lines

    if command.shown is None:
        return True
    if command.tolerance == "layout varies":
        return set(WORD.findall(" ".join(command.shown))) <= set(WORD.findall(output))
    pattern = "".join(r"(?:.*\n)*" if line == "..." else re.escape(line + "\n") for line in normalize(command.shown))
    return bool(re.fullmatch(pattern, "".join(line + "\n" for line in normalize(output.splitlines()))))


def comparison_detects_differences():
    exact, varying = parse("```console\n$ a\nx  1\n...\nz\n```\n<!-- numbers vary -->\n```console\n$ b\n1.5 s\n```\n")
    [layout] = parse("<!-- layout varies -->\n```console\n$ c\n1 LOCK\n2 OK\n```\n")
    return (matches(exact, "x 1\ny\nz\n") and not matches(exact, "x 2\nz\n") and not matches(exact, "x 1\nz\nmore\n")
            and matches(exact, "x 1\nz\n(0.54s)\n")
            and matches(varying, "20 s\n") and not matches(varying, "20 ms\n")
            and matches(layout, "OK | LOCK x\n") and not matches(layout, "1 LOCK\n2 ERR\n"))


def prepare_tree(tree, synod):
    """Fills `tree` with links to the sources and the built programs. Returns the environment."""
    for directory in ("build", "tools", "bin"):
        (tree / directory).mkdir()
    for name in ("Makefile", "bench", "tests", "examples", "tools/quiet", "tools/python"):
        (tree / name).symlink_to(ROOT / name)
    (tree / "build/synod").symlink_to(synod)
    (tree / "build/build.ninja").write_text("build synod: phony\n")
    # These stubs keep the test from installing packages, and make the demo use its sample data.
    for name in ("tools/deps", "bin/apt-cache"):
        (tree / name).write_text("#!/bin/sh\n")
        (tree / name).chmod(0o755)
    # An enclosing make exports its options. FAKETTY makes redis-cli format replies as on a terminal.
    environment = {k: v for k, v in os.environ.items() if not re.fullmatch(r"MAKE.*|MFLAGS|VARIANT|RUN", k)}
    return {**environment, "PATH": f"{tree}/bin:{os.environ['PATH']}", "FAKETTY": "1", "SYNOD_FATAL_ASSERTIONS": "1"}


def check(command, tree, environment):
    """Runs a command and prints the result. Retries reports and traces, which show a cluster in flux."""
    deadline = time.monotonic() + (STATUS_TIMEOUT_S if re.search(r"synod (status|group list|explain)", command.text) else 0)
    while True:
        done = subprocess.run(command.text, shell=True, cwd=tree, env=environment, input=command.input, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=COMMAND_TIMEOUT_S, check=False)
        good = done.returncode == 0 and matches(command, done.stdout)
        if good or time.monotonic() > deadline:
            break
        time.sleep(0.2)
    lines = done.stdout.splitlines()
    too_long = command.text.startswith("make run") and len(lines) > DEMO_LINES_MAX
    print("ok" if good and not too_long else "not ok", command.text, flush=True)
    if too_long:
        print(f"    it printed {len(lines)} lines; the limit is {DEMO_LINES_MAX}")
    if not good:
        print("    the document shows:", *(command.shown or []), sep="\n    | ")
        print(f"    the command exited with status {done.returncode} and printed:", *lines, sep="\n    | ")
    return good and not too_long


def main():
    network.move_into_a_namespace()
    if not os.environ.get(network.INSIDE) or not shutil.which("redis-cli"):
        print("skip: this test needs redis-cli and permission to create a network namespace")
        return SKIPPED
    synod, document = (Path(argument).resolve() for argument in sys.argv[1:])
    commands = parse(document.read_text())
    good = bool(commands) and comparison_detects_differences()
    print("ok" if good else "not ok", "the document has commands, and the comparison detects differences")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="synod-docs-") as directory:
        tree = Path(directory)
        environment = prepare_tree(tree, synod)
        try:
            good = good and all(check(command, tree, environment) for command in commands)
        finally:
            for data in tree.iterdir():
                if data.is_dir() and not data.is_symlink():
                    subprocess.run([synod, "cluster", "down", "--dir", data], capture_output=True, check=False)
    return 0 if good else 1


if __name__ == "__main__":
    sys.exit(main())
