"""The records of the gate and the search, for tools/verify, tools/seeds and tools/evidence. Each file
is a table with tabs between its columns, and its opening comment describes them.
"""
import collections
import fcntl
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[1]
RUNS, SEARCHES, FAILURES = "tests/verified.tsv", "tests/seeds.tsv", "tests/failed-seeds.tsv"
FAULT_RUNS = "tests/fault-runs.tsv"
PAGE = "docs/internals/evidence.md"
UNEXPLAINED = "?"

Run = collections.namedtuple("Run", "date commit counts result")
Search = collections.namedtuple("Search", "date commit mode first last")
Failure = collections.namedtuple("Failure", "commit mode seed kind fault fix")
FaultRun = collections.namedtuple("FaultRun", "date commit seed minutes power_cuts upgrades result fix")
ROWS = {RUNS: Run, SEARCHES: Search, FAILURES: Failure, FAULT_RUNS: FaultRun}


def read(table):
    lines = [line.split("\t") for line in (ROOT / table).read_text().splitlines() if not line.startswith("#")]
    if bad := [line for line in lines if len(line) != len(ROWS[table]._fields)]:
        sys.exit(f"{table}: the line '{' '.join(bad[0])}' needs {len(ROWS[table]._fields)} columns, separated by tabs")
    return [ROWS[table](*line) for line in lines]


def write(table, rows):
    """Replaces the rows in one step, so that a kill leaves either the old or the new file."""
    path = ROOT / table
    comments = [line for line in path.read_text().splitlines() if line.startswith("#")]
    path.with_suffix(".new").write_text("".join(line + "\n" for line in comments + ["\t".join(map(str, row)) for row in rows]))
    os.replace(path.with_suffix(".new"), path)


def output_of(*command, cwd=ROOT):
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def lock(name):
    """Exits if another process runs the tool `name` in this tree. The lock lasts until this one ends."""
    (ROOT / "build-verify").mkdir(exist_ok=True)
    try:
        fcntl.flock(os.open(ROOT / f"build-verify/{name}.lock", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"tools/{name}: another run is in progress in this tree; wait for it or stop it")


def simulator_modes(simulator):
    """Returns the modes that the simulator lists when it rejects one. The first is its default."""
    error = subprocess.run([simulator, "--mode", "?"], capture_output=True, text=True, check=False).stderr
    return re.search(r"must be one of (.*), not ", error)[1].split(", ")
