#!/usr/bin/env python3
"""Tests the gate, the search and CI's repetition of timeouts. Each test gets a small Git repository
with a copy of the tools, and scripts in place of the simulator and the server.
"""
import contextlib
import importlib.machinery
import importlib.util
import io
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import textwrap
import time
import traceback

ROOT = pathlib.Path(__file__).resolve().parents[2]
TESTS = []

# Seed 10000025 fails. Only two batches end before the file `hangs` is deleted, and with several
# cores, the second one ends first.
SIMULATOR = """#!/bin/sh
case $2:$4 in
'?:') echo "--mode must be one of swarm, calm, not '?'" >&2 ;;
*:10000020) echo "FAILED seed 10000025: liveness: no reply"; echo "19 seeds passed, 1 failed" ;;
*:10000000) while [ "$(nproc)" != 1 ] && [ ! -s tests/seeds.tsv ]; do sleep 0.1; done; echo "20 seeds passed, 0 failed" ;;
*) while [ -e hangs ]; do sleep 0.1; done ;;
esac
"""

# Each scenario fails only in its first run.
SCENARIOS = f"""import os, sys
sys.path.insert(0, "{ROOT}/tests/real")
from harness import expect, main, scenario, until

def ran_before(name):
    return os.path.exists(name) or open(name, "w").close()

@scenario(needs_server=False)
def late(env):
    ran = ran_before("late")
    until(0, "the second run", lambda: ran)

@scenario(needs_server=False)
def late_after_a_crash(env):
    ran = ran_before("crashed")
    with open(env.dir + "/node1.log", "w") as log:
        log.write("=== synod crash report")
    until(0, "the second run", lambda: ran)

@scenario(needs_server=False)
def wrong(env):
    expect(ran_before("wrong"), "a wrong result")

sys.exit(main("scenarios"))
"""


def run(*command, **options):
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)


def commit(files):
    for name, text in files.items():
        os.makedirs(os.path.dirname(name) or ".", exist_ok=True)
        pathlib.Path(name).write_text(text)
    run("git", "add", "--all")
    assert run("git", "-c", "user.name=test", "-c", "user.email=test@example.com", "commit", "--no-gpg-sign", "-m", "test").returncode == 0
    return run("git", "rev-parse", "HEAD").stdout[:12]


def rows(path):
    return [line.split("\t") for line in pathlib.Path(path).read_text().splitlines()]


def load_verify():
    sys.modules.pop("records", None)
    sys.path[0] = os.path.abspath("tools")
    loader = importlib.machinery.SourceFileLoader("verify", "tools/verify")
    module = importlib.util.module_from_spec(importlib.util.spec_from_loader("verify", loader))
    loader.exec_module(module)
    (module.STATE / "logs").mkdir(parents=True)
    return module


@TESTS.append
def a_killed_search_keeps_its_finished_batches_and_their_failures_block_a_release():
    head = commit({"Makefile": "simulator:\n\tmkdir -p build && install simulator.sh build/synod-sim\n", "simulator.sh": SIMULATOR})
    pathlib.Path("tools/idle").write_text('#!/bin/sh\nexec "$@"\n')  # a busy machine has no idle time
    pathlib.Path("hangs").touch()
    with subprocess.Popen(["tools/seeds"], stdout=subprocess.DEVNULL) as search:
        while sum(int(row[4]) - int(row[3]) + 1 for row in rows("tests/seeds.tsv")) < 40 and search.poll() is None:
            time.sleep(0.05)
        search.kill()
    os.unlink("hangs")
    assert [row[1:] for row in rows("tests/seeds.tsv")] == [[head, "mixed", "10000000", "10000039"]]
    assert rows("tests/failed-seeds.tsv") == [[head, "calm", "10000025", "liveness", "?", "?"]]
    assert "--mode calm --seed 10000025" in run("tools/evidence", "--release").stdout
    for explanation, status in ("?\t?", 1), ("server\t?", 1), ("unattributed\t-", 1), (f"server\t{head}", 0):
        pathlib.Path("tests/failed-seeds.tsv").write_text(f"{head}\tcalm\t10000025\tliveness\t{explanation}\n")
        assert run("tools/evidence", "--release").returncode == status, explanation
    run("tools/evidence")
    assert "| All | 40 | 1 | 25.0 | 0 | 0.0 | 0 | 0 |" in pathlib.Path("docs/internals/evidence.md").read_text()


@TESTS.append
def the_latest_seeds_follow_the_order_of_the_records_and_may_begin_within_a_search():
    ranges, failures = [(20001, 20500), (5001, 9000), (1, 1000)], {20001: "server", 6000: "server", 6001: "server", 1: "simulator"}
    pathlib.Path("tests/seeds.tsv").write_text("".join(f"2027-01-01\tc\tmixed\t{first}\t{last}\n" for first, last in ranges))
    pathlib.Path("tests/failed-seeds.tsv").write_text("".join(f"c\tcalm\t{seed}\tmodel\t{fault}\t12345678\n" for seed, fault in failures.items()))
    run("tools/evidence")
    page = pathlib.Path("docs/internals/evidence.md").read_text()
    assert "| All | 5,500 | 3 | 0.5 | 1 | 0.2 | 0 | 0 |\n| Latest seeds | 4,000 | 1 | 0.2 | 1 | 0.2 | 0 | 0 |" in page


@TESTS.append
def a_failed_run_with_real_faults_blocks_a_release_until_it_names_its_fix():
    for explanation, status in ("?\t?", 1), ("server\t?", 1), ("server\t12345678", 0):
        results = "passed\t-", explanation, "passed\t-"
        pathlib.Path("tests/fault-runs.tsv").write_text("".join(f"2027-01-02\tabc\t1\t10.5\t20\t1\t{result}\n" for result in results))
        assert run("tools/evidence", "--release").returncode == status, explanation
    run("tools/evidence")
    page = pathlib.Path("docs/internals/evidence.md").read_text()
    assert "| All | 3 | 31 | 60 | 3 | 1 | 0 | 0 |\n| Since the last failure | 1 | 10 | 20 | 1 | 0 | 0 | 0 |" in page


@TESTS.append
def the_gate_checks_the_planted_bugs_that_changed_since_they_last_passed():
    verify = load_verify()
    source = "src/{}.c".format
    table = "".join(f"{bug}\ttests/test_{bug} case\tA bug.\n" for bug in "abcd")
    first = commit({"tests/mutants.tsv": table, **{source(bug): f"MUTANT({bug})" for bug in "abcd"}, **{f"tests/test_{bug}.c": "" for bug in "abcd"}})
    assert list(verify.bugs_to_check("verify", first)) == list("abcd")
    second = commit({source("a"): "MUTANT(a);", "tests/test_b.c": ";"})
    third = commit({"tests/mutants.tsv": table.replace("test_c case", "test_c other")})
    record = "2027-01-01\t{}\tmake=verify planted_bugs=1\t{}\n".format
    fourth = commit({"tests/verified.tsv": record(first, "passed") + record(second, "failed: planted_bugs") + record(third, "passed")})
    assert list(verify.bugs_to_check("verify", fourth)) == list("abc"), "a repetition checks the same bugs"
    assert list(verify.bugs_to_check("verify", commit({source("d"): "MUTANT(d);"}))) == ["d"]


@TESTS.append
def a_step_stays_valid_until_its_input_changes_or_it_fails():
    verify = load_verify()
    step = verify.Step("slow_scenarios", ["sh", "step"], ["step"])

    def result(files, again=False):
        verify.check_out(commit(files))
        pathlib.Path("step").write_text("exit 1")  # an edit during the run
        verify.fingerprint.cache_clear()
        done = verify.run(step, verify.Passed(forget=again))
        run("git", "checkout", "step")
        return done.passed, done.reused

    assert result({"step": "test ! -e broken"}) == (True, False)
    assert result({"other": ""}) == (True, True)
    assert result({"step": "test ! -e broken # changed"}) == (True, False)
    assert result({"broken": ""}, again=True) == (False, False)
    assert result({"other": "changed"}) == (False, False)


@TESTS.append
def ci_repeats_a_timeout_but_neither_a_crash_nor_a_wrong_result():
    commit({"scenarios.py": SCENARIOS,
            "meson.build": f"project('synod')\ntest('a', find_program('{sys.executable}'), suite: 'real', args: [files('scenarios.py'), 'none', '--io', 'epoll'])\n"})
    assert run("meson", "setup", "build").returncode == 0
    done = run("tools/run-tests", "build", "real", env={**os.environ, "SYNOD_TEST_CI": os.path.abspath("totals")})
    assert done.returncode == 1 and pathlib.Path("totals").read_text() == "1 2\n", done.stdout
    assert "    not ok late\n" in done.stdout and "    ok late\n" in done.stdout, done.stdout


def main():
    failed = 0
    for name in [name for name in os.environ if name.startswith(("GIT_", "MAKE"))]:
        del os.environ[name]
    for test in TESTS:
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            shutil.copytree(ROOT / "tools", "tools")
            run("git", "init")
            commit({".gitignore": "build*\n__pycache__\n", "docs/internals/evidence.md": "",
                    **{f"tests/{name}.tsv": "" for name in ("verified", "seeds", "failed-seeds", "fault-runs")}})
            try:
                with contextlib.redirect_stdout(io.StringIO()):  # its lines would count as cases
                    test()
                print("ok", test.__name__)
            except Exception:
                failed += 1
                print(f"not ok {test.__name__}\n" + textwrap.indent(traceback.format_exc(), "    "))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
