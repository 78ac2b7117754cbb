#!/usr/bin/env python3
"""Tests the runner, the search and the tables of planted bugs. Each test gets a small Git repository
with a copy of the tools, and scripts in place of the simulator and the server.
"""
import contextlib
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
SOURCE = "/".join(["src", "a.c"])  # in the test's repository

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
    pathlib.Path("tests/fixed-faults.tsv").write_text(f"2027-01-01\t{head}\tserver\tprogress\tsimulator\n")
    for explanation, status in ("?\t?", 1), ("server\t?", 1), ("unattributed\t-", 1), ("server\t12345678", 1), (f"server\t{head}", 0):
        pathlib.Path("tests/failed-seeds.tsv").write_text(f"{head}\tcalm\t10000025\tliveness\t{explanation}\n")
        assert run("tools/evidence", "--release").returncode == status, explanation
    run("tools/evidence")
    assert "| All | 40 | 0 | 1 | 25.0 | 0 | 0 | 0 |" in pathlib.Path("docs/internals/evidence.md").read_text()


@TESTS.append
def the_latest_seeds_follow_the_order_of_the_records_and_may_begin_within_a_search():
    ranges, failures = [(20001, 20500), (5001, 15000), (1, 1000)], {20001: "server", 6000: "server", 6001: "server", 1: "simulator"}
    pathlib.Path("tests/seeds.tsv").write_text("".join(f"2027-01-01\tc\tmixed\t{first}\t{last}\n" for first, last in ranges))
    pathlib.Path("tests/failed-seeds.tsv").write_text("".join(f"c\tcalm\t{seed}\tmodel\t{fault}\t{seed:08}\n" for seed, fault in failures.items()))
    fixes = {20001: "safety\tsimulator", 6000: "progress\tsimulator", 6001: "safety\tsimulator", 7: "safety\tother"}
    pathlib.Path("tests/fixed-faults.tsv").write_text("".join(f"2027-01-01\t{seed:08}\tserver\t{rest}\n" for seed, rest in fixes.items()))
    run("tools/evidence")
    page = pathlib.Path("docs/internals/evidence.md").read_text()
    assert "| All | 11,500 | 2 | 1 | 0.3 | 1 | 0 | 0 |\n| Latest seeds | 10,000 | 1 | 0 | 0.1 | 1 | 0 | 0 |" in page
    assert "| All | 3 | 2 | 1 | 1 | 0 | 0 |" in page and "bar [0.6, 0.0]\n    line [0.4, 0.0]" in page


@TESTS.append
def a_failed_run_with_real_faults_blocks_a_release_until_it_names_its_fix():
    for explanation, status in ("?\t?", 1), ("server\t?", 1), ("server\t12345678", 0):
        results = "passed\t-", explanation, "passed\t-"
        pathlib.Path("tests/fault-runs.tsv").write_text("".join(f"2027-01-02\tabc\t1\t10.5\t20\t1\t{result}\n" for result in results))
        assert run("tools/evidence", "--release").returncode == status, explanation
    run("tools/evidence")
    page = pathlib.Path("docs/internals/evidence.md").read_text()
    assert "| All | 3 | 31 | 60 | 3 | 1 | 0 | 0 |\n| Since the last failure | 1 | 10 | 20 | 1 | 0 | 0 | 0 |" in page


def configure(files):
    commit(files)
    assert run("meson", "setup", "build").returncode == 0


def scenario_project(text):
    return {"scenarios.py": text,
            "meson.build": f"project('synod')\ntest('real/a', find_program('{sys.executable}'), suite: 'real', args: [files('scenarios.py'), 'none'])\n"}


@TESTS.append
def ci_repeats_a_timeout_but_neither_a_crash_nor_a_wrong_result():
    configure(scenario_project(SCENARIOS))
    done = run("tools/run-tests", "build", "--level", "verify", "--repeat", "--totals", "totals")
    assert done.returncode == 1 and pathlib.Path("totals").read_text() == "1 2 0\n", done.stdout
    assert "    not ok late\n" in done.stdout and "second run, which is a defect: real/a late\n" in done.stdout, done.stdout


@TESTS.append
def each_level_includes_the_earlier_ones_and_tags_select_across_levels():
    tags = "test", "ci", "verify", "slow", "background"
    body = "".join(f'@scenario(needs_server=False, tag="{tag}")\ndef at_{tag}(env):\n    pass\n' for tag in tags)
    configure(scenario_project(SCENARIOS[:SCENARIOS.index("def ran_before")] + body + 'sys.exit(main("scenarios"))\n'))
    for options, expected in {"": tags[:1], "--level ci": tags[:2], "--level verify": tags[:4], "--only ci": ("ci",), "--only real": tags[:4],
                              "--only background,at_slow": tags[3:], "--only nothing": ()}.items():
        done = run("tools/run-tests", "build", *options.split())
        assert {tag for tag in tags if f"real/a at_{tag}\n" in done.stdout} == {*expected}, (options, done.stdout)
        assert done.stdout.endswith(f"{len(expected)} passed, {int(not expected)} failed\n") and done.returncode == int(not expected), done.stdout


@TESTS.append
def a_test_stays_valid_until_its_program_changes():
    configure({"step": "test ! -e broken", "meson.build": "project('synod')\ntest('step', find_program('sh'), args: files('step'))\n"})

    def totals(files):
        commit(files)
        pathlib.Path("totals").write_text("")
        run("tools/run-tests", "build", "--reuse", "passed", "--totals", "totals")
        return pathlib.Path("totals").read_text().split()

    assert totals({"other": ""}) == ["1", "0", "0"]
    assert totals({"other": "changed"}) == ["1", "0", "1"]
    assert totals({"step": "exit 1"}) == ["0", "1", "0"]
    assert totals({"other": ""}) == ["0", "1", "0"], "a failure is never reused"


@TESTS.append
def a_pass_of_the_jobs_is_recorded_and_repeats_only_those_that_failed():
    makefile = "simulator:\n\tmkdir -p build && install simulator.sh build/synod-sim\ntest: job-$(JOB)\ninclude tests/jobs.mk\n"
    jobs = f"job-good:\n\techo >>{os.getcwd()}/build-runs\njob-bad:\n\ttest -e {os.getcwd()}/build-fixed\n"
    simulator = SIMULATOR[:SIMULATOR.index("*:10000020")] + '*) sleep 0.5; echo "20 seeds passed, 0 failed" ;;\nesac\n'
    head = commit({"Makefile": makefile, "simulator.sh": simulator, "tests/jobs.mk": jobs, "tools/idle": '#!/bin/sh\nexec "$@"\n'})
    assert run("tools/seeds", "--jobs").returncode == 1
    pathlib.Path("build-fixed").touch()
    assert run("tools/seeds", "--jobs").returncode == 0
    assert [row[1:] for row in rows("tests/verified.tsv")] == [
        [head, "make=job-good minutes=0", "passed"], [head, "make=job-bad minutes=0", "failed: bad"], [head, "make=job-bad minutes=0", "passed"]]
    assert pathlib.Path("build-runs").read_text() == "\n"
    assert run("tools/seeds", "--jobs", "good").returncode == 0
    assert pathlib.Path("build-runs").read_text() == "\n\n", "a named job runs again"
    assert "use one of bad, good" in run("tools/seeds", "--jobs", "other").stdout


@TESTS.append
def planted_bugs_share_a_condition_and_a_stale_one_is_reported():
    entry = "{0}: A bug.\nin     a.c f\nchange {1}\nto     {2}\nfound  synod-sim\n\n".format
    source = "bool g(void)\n{\n    return a < b;\n}\n\nbool f(void)\n{\n    return a <\n           b && c;\n}\n"
    commit({SOURCE: source, "tests/mutants/a.txt": entry("one", "a < b", "(a < b || MUTANT)") + entry("two", "b && c", "b && c && !MUTANT")})
    assert run("tools/mutants", "check").returncode == 0 and run("tools/mutants", "plant", SOURCE, "out.c").returncode == 0
    planted = "".join(pathlib.Path("out.c").read_text().split())
    assert "returna<b;" in planted and "return(a<b||MUTANT(one))&&c&&!MUTANT(two);" in planted, planted
    for text, problem in {source.replace("&& c", "&& d"): "two: 'b && c' occurs 0 times in f", source.replace("&& c", "&& c && a < b"): "occurs 2 times",
                          source + "int x = MUTANT(three);\n": "move the planted bug three into a table"}.items():
        commit({SOURCE: text})
        done = run("tools/mutants", "check")
        assert done.returncode == 1 and problem in done.stdout, done.stdout


def main():
    failed = 0
    for name in [name for name in os.environ if name.startswith(("GIT_", "MAKE"))]:
        del os.environ[name]
    for test in TESTS:
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            shutil.copytree(ROOT / "tools", "tools")
            run("git", "init")
            commit({".gitignore": "build*\n__pycache__\n", "docs/internals/evidence.md": "", "tests/jobs.mk": "",
                    **{f"tests/{name}.tsv": "" for name in ("verified", "seeds", "failed-seeds", "fixed-faults", "fault-runs")}})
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
