"""Runs the current commit in a worktree under build-verify, for tools/verify and tools/seeds."""
import fcntl
import os
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parents[1]
STATE = ROOT / "build-verify"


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


def simulator_modes(simulator):
    """Returns the modes that the simulator lists when it rejects one. The first is its default."""
    error = subprocess.run([simulator, "--mode", "?"], capture_output=True, text=True, check=False).stderr
    return re.search(r"must be one of (.*), not ", error)[1].split(", ")
