"""The records of the gate and the search, for tools/verify, tools/seeds and tools/evidence. Each file
is a table with tabs between its columns, and its opening comment describes them.
"""
import collections
import datetime
import fcntl
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[1]
RUNS, SEARCHES, FAILURES = "tests/verified.tsv", "tests/seeds.tsv", "tests/failed-seeds.tsv"
FAULT_RUNS, FIXES = "tests/fault-runs.tsv", "tests/fixed-faults.tsv"
PAGE = "docs/internals/evidence.md"
STATE = ROOT / "build-verify"
UNEXPLAINED = "?"
JOB = "job-"  # the start of a background job's target

Run = collections.namedtuple("Run", "date commit counts result")
Search = collections.namedtuple("Search", "date commit mode first last")
Failure = collections.namedtuple("Failure", "commit mode seed kind fault fix")
FaultRun = collections.namedtuple("FaultRun", "date commit seed minutes power_cuts upgrades result fix")
Fix = collections.namedtuple("Fix", "date commit part effect source")
ROWS = {RUNS: Run, SEARCHES: Search, FAILURES: Failure, FAULT_RUNS: FaultRun, FIXES: Fix}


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
    STATE.mkdir(exist_ok=True)
    try:
        fcntl.flock(os.open(STATE / f"{name}.lock", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        sys.exit(f"tools/{name}: another run is in progress in this tree; wait for it or stop it")


def check_out(tree):
    """Puts the current commit into the worktree `tree`, and returns the commit. Git rewrites only the
    files that differ, so the builds there stay incremental.
    """
    commit = output_of("git", "rev-parse", "HEAD")[:12]
    if not (tree / ".git").exists():
        output_of("git", "worktree", "add", "--quiet", "--force", "--detach", tree, commit)
    output_of("git", "checkout", "--quiet", "--force", "--detach", commit, cwd=tree)
    output_of("git", "clean", "--quiet", "--force", "-d", cwd=tree)
    return commit


def run_logged(tree, command, name, **more):
    """Runs a command without the caller's settings for tests, and returns whether it succeeded. Its
    output also goes to the file NAME.log in STATE.
    """
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("SYNOD_", "FUZZ_", "MAKEFLAGS", "MAKELEVEL"))}
    with open(STATE / f"{name}.log", "w", encoding="utf-8", buffering=1) as log, subprocess.Popen(
            command, cwd=tree, env={**environment, **more}, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            text=True, errors="replace") as process:
        for line in process.stdout:
            log.write(line)
            print(line, end="", flush=True)
    return process.returncode == 0


def add_run(commit, counts, failed):
    """Appends a Run to RUNS, updates the page, and returns the Run. `failed` names the parts that failed."""
    run = Run(datetime.date.today().isoformat(), commit, " ".join(f"{name}={count}" for name, count in counts.items()),
              "failed: " + ", ".join(failed) if failed else "passed")
    write(RUNS, [*read(RUNS), run])
    output_of(ROOT / "tools/evidence")
    return run


def target_of(run):
    return re.search(r"\bmake=(\S+)", run.counts)[1]


def job_runs(tree):
    """Returns {job: its latest Run, or None} for the background jobs of `tree`, oldest run first."""
    jobs = dict.fromkeys(re.findall(rf"^{JOB}([\w-]+):", (tree / "tests/jobs.mk").read_text(), re.M))
    for run in read(RUNS):
        if (job := target_of(run).removeprefix(JOB)) in jobs:
            del jobs[job]
            jobs[job] = run
    return jobs


def simulator_modes(simulator):
    """Returns the modes that the simulator lists when it rejects one. The first is its default."""
    error = subprocess.run([simulator, "--mode", "?"], capture_output=True, text=True, check=False).stderr
    return re.search(r"must be one of (.*), not ", error)[1].split(", ")
