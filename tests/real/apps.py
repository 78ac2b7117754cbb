#!/usr/bin/env python3
"""Runs unmodified job queues and similar libraries (docs/reference/compatibility.md) while a node
is killed and a group moves.

Usage: apps.py SYNOD [--node-modules DIR] [--long]

The default is BullMQ, Sidekiq and Celery. --long runs all libraries, as `make apps` does.
"""
import os
import re
import signal
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, scenario, until
from programs import APPLICATIONS, application

JOBS, PAUSE_MS, TRIES = 200, 25, 4


def kill_leader_and_move_group(c, key):
    """Kills and restarts the leader of the library's busiest key, then moves that group."""
    victim, number = c.nodes[2], c.group_of(key)

    def group():
        return next(g for g in c.nodes[0].status()["groups"] if g["id"] == number)

    def led_there():
        c.nodes[0].do("SYNOD", "GROUP", "TRANSFER", number, victim.id)
        return group()["leader"] == victim.id
    until(20, "the victim leads the group", led_there)
    time.sleep(1.5)
    victim.kill()
    time.sleep(1)
    victim.start()
    spare = c.newcomer(c.nodes[0])
    c.joined(spare.start())

    def moved():
        g = group()
        c.nodes[0].do("SYNOD", "GROUP", "MOVE", number, g["leader"], spare.id)
        return any(r["node"] == spare.id for r in g["replicas"])
    until(30, "the group moves", moved)


def attempt(env, name):
    """Runs the library once. Returns (failure text or a false value, number of commands with an
    unknown outcome).
    """
    c = env.cluster(groups=8, spares=1).up()
    command = [*application(env, name), *map(str, (c.nodes[0].port, JOBS, PAUSE_MS, c.nodes[1].port))]
    with tempfile.TemporaryFile("w+") as output, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=output, text=True, start_new_session=True) as it:
        try:
            if "ready\n" in it.stdout:
                kill_leader_and_move_group(c, APPLICATIONS[name])
                expect(it.poll() != 0, "the library finished before the group moved")
            it.communicate(timeout=100)
        finally:
            if it.poll() is None:
                os.killpg(it.pid, signal.SIGKILL)
        output.seek(0)
        wrong = it.returncode and f"status {it.returncode}: {output.read()[-900:]}"
    unknown_count = sum(int(re.search(rb"replies_outcome_unknown:(\d+)", n.do("INFO", "everything"))[1]) for n in c.nodes[:2])
    c.down()
    return wrong, unknown_count


def does_each_job_once(name):
    """Returns the scenario for one library. A command that is in flight when its leader dies has an
    unknown outcome (docs/concepts/guarantees.md), and libraries handle that differently. A failed
    run is therefore repeated if it had such a command.
    """
    def test(env):
        for _ in range(TRIES):
            wrong, unknown_count = attempt(env, name)
            if not wrong or not unknown_count:
                break
            print(f"# {name}: retrying because {unknown_count} commands had an unknown outcome:", wrong.strip().splitlines()[-1])
        expect(not wrong, wrong)
    test.__name__ = name + "_does_each_job_once"
    return test


if __name__ == "__main__":
    for each in APPLICATIONS if "--long" in sys.argv else ("bullmq", "sidekiq", "celery"):
        scenario(limit=400, backends=("epoll",))(does_each_job_once(each))
    sys.exit(main())
