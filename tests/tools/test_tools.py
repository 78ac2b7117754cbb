#!/usr/bin/env python3
"""Tests the runner, the search and the tables of planted bugs. Each test gets a small Git repository
with a copy of the tools, and scripts in place of the simulator and the server.
"""
import os
import pathlib
import shutil
import subprocess
import sys
import time

from scratch import ROOT, commit, main, run

SOURCE = "/".join(["src", "a.c"])  # in the test's repository

# Seed 10000025 fails. Only two batches end before the file `hangs` is deleted, and with several
# cores, the second one ends first.
SIMULATOR = """#!/bin/sh
case $2:$4 in
'?:') echo "--mode must be one of swarm, calm, not '?'" >&2 ;;
*:10000020) echo "FAILED seed 10000025: liveness: no reply"; echo "19 seeds passed, 1 failed" ;;
*:10000000) while [ "$(nproc)" != 1 ] && ! grep -q unexplained tests/search.txt; do sleep 0.1; done; echo "20 seeds passed, 0 failed" ;;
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


def search_state():
    return pathlib.Path("tests/search.txt").read_text()


def test_a_killed_search_keeps_its_place_and_its_failures_block_a_release():
    head = commit({"Makefile": "simulator:\n\tmkdir -p build && install simulator.sh build/synod-sim\n", "simulator.sh": SIMULATOR})
    assert run("tools/seeds", "--release").returncode == 0
    pathlib.Path("tools/idle").write_text('#!/bin/sh\nexec "$@"\n')  # a busy machine has no idle time
    pathlib.Path("hangs").touch()
    with subprocess.Popen(["tools/seeds"], stdout=subprocess.PIPE, text=True) as search:
        next(line for line in search.stdout if line.startswith("swarm 10000000-"))
        while "unexplained" not in search_state() and search.poll() is None:
            time.sleep(0.05)
        search.kill()
    os.unlink("hangs")
    assert search_state() == f"next 10000040\nunexplained {head} synod-sim --mode calm --seed 10000025\n"
    done = run("tools/seeds", "--release")
    assert done.returncode == 1 and "--mode calm --seed 10000025" in done.stdout


def configure(files):
    commit(files)
    assert run("meson", "setup", "build").returncode == 0


def scenario_project(text):
    return {"scenarios.py": text,
            "meson.build": f"project('synod')\ntest('real/a', find_program('{sys.executable}'), suite: 'real', args: [files('scenarios.py'), 'none'])\n"}


def test_ci_repeats_a_timeout_but_neither_a_crash_nor_a_wrong_result():
    configure(scenario_project(SCENARIOS))
    done = run("tools/run-tests", "build", "--level", "verify", "--repeat", "--totals", "totals")
    assert done.returncode == 1 and pathlib.Path("totals").read_text() == "1 2 0\n", done.stdout
    assert "    not ok late\n" in done.stdout and "second run, which is a defect: real/a late\n" in done.stdout, done.stdout


def test_each_level_includes_the_earlier_ones_and_tags_select_across_levels():
    tags = "test", "ci", "verify", "slow", "background"
    body = "".join(f'@scenario(needs_server=False, tag="{tag}")\ndef at_{tag}(env):\n    pass\n' for tag in tags)
    configure(scenario_project(SCENARIOS[:SCENARIOS.index("def ran_before")] + body + 'sys.exit(main("scenarios"))\n'))
    for options, expected in {"": tags[:1], "--level ci": tags[:2], "--level verify": tags[:4], "--only ci": ("ci",), "--only real": tags[:4],
                              "--only background,at_slow": tags[3:], "--only nothing": ()}.items():
        done = run("tools/run-tests", "build", *options.split())
        assert {tag for tag in tags if f"real/a at_{tag}\n" in done.stdout} == {*expected}, (options, done.stdout)
        assert done.stdout.endswith(f"{len(expected)} passed, {int(not expected)} failed\n") and done.returncode == int(not expected), done.stdout


def test_a_test_stays_valid_until_its_program_changes():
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


def test_a_pass_of_the_jobs_records_and_repeats_only_those_that_failed():
    makefile = "simulator:\n\tmkdir -p build && install simulator.sh build/synod-sim\ntest: job-$(JOB)\ninclude tests/jobs.mk\n"
    jobs = f"job-good:\n\techo >>{os.getcwd()}/build-runs\njob-bad:\n\ttest -e {os.getcwd()}/build-fixed\n"
    simulator = SIMULATOR[:SIMULATOR.index("*:10000020")] + '*) sleep 0.5; echo "20 seeds passed, 0 failed" ;;\nesac\n'
    head = commit({"Makefile": makefile, "simulator.sh": simulator, "tests/jobs.mk": jobs, "tools/idle": '#!/bin/sh\nexec "$@"\n'})
    assert run("tools/seeds", "--jobs").returncode == 1
    pathlib.Path("build-fixed").touch()
    assert run("tools/seeds", "--jobs").returncode == 0
    assert search_state().splitlines()[1:] == [f"unexplained {head} make test JOB=bad"]
    assert pathlib.Path("build-runs").read_text() == "\n"
    assert run("tools/seeds", "--jobs", "good").returncode == 0
    assert pathlib.Path("build-runs").read_text() == "\n\n", "a named job runs again"
    assert "use one of bad, good" in run("tools/seeds", "--jobs", "other").stdout


def test_planted_bugs_share_a_condition_and_a_stale_one_is_reported():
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


def prepare():
    shutil.copytree(ROOT / "tools", "tools")
    commit({".gitignore": "build*\n__pycache__\n", "tests/jobs.mk": "", "tests/search.txt": "next 10000000\n"})


sys.exit(main(globals(), prepare))
