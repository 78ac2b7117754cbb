#!/usr/bin/env python3
"""Job libraries and their like, unmodified (docs/reference/compatibility.md): a node is killed and a group moved while they work.
apps.py SYNOD [--node-modules DIR] [--long]     --long: all of them, as `make apps` does; else BullMQ, Sidekiq and Celery."""
import os
import re
import signal
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True  # the source tree stays as it is
from harness import expect, main, scenario, until
from programs import APPLICATIONS, application

JOBS, PAUSE_MS, TRIES = 200, 25, 4


def upset(c, key):
    """The leader of the library's busiest key dies, and comes back; then that group moves."""
    victim, number = c.nodes[2], c.group_of(key)

    def group():
        return next(g for g in c.nodes[0].status()["groups"] if g["id"] == number)

    def led_there():
        c.nodes[0].do("SYNOD", "GROUP", "TRANSFER", number, victim.id)
        return group()["leader"] == victim.id
    until(20, "it leads", led_there)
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
    """What went wrong, if anything, and of how many commands nobody knew the outcome."""
    c = env.cluster(groups=8, spares=1).up()
    command = [*application(env, name), *map(str, (c.nodes[0].port, JOBS, PAUSE_MS, c.nodes[1].port))]
    with tempfile.TemporaryFile("w+") as said, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=said, text=True, start_new_session=True) as it:
        try:
            if "ready\n" in it.stdout:
                upset(c, APPLICATIONS[name])
                expect(it.poll() != 0, "it was over before the group moved")
            it.communicate(timeout=100)
        finally:
            if it.poll() is None:
                os.killpg(it.pid, signal.SIGKILL)
        said.seek(0)
        wrong = it.returncode and f"status {it.returncode}: {said.read()[-900:]}"
    doubts = sum(int(re.search(rb"replies_unknown:(\d+)", n.do("INFO", "everything"))[1]) for n in c.nodes[:2])
    c.down()
    return wrong, doubts


def does_each_job_once(name):
    """A command that is at its leader just as that dies may or may not be done (docs/concepts/guarantees.md), and what a library then does is its own affair:
    only such a run may fail, and is repeated."""
    def test(env):
        for _ in range(TRIES):
            wrong, doubts = attempt(env, name)
            if not wrong or not doubts:
                break
            print(f"# {name}: again, for {doubts} commands were in doubt:", wrong.strip().splitlines()[-1])
        expect(not wrong, wrong)
    test.__name__ = name + "_does_each_job_once"
    return test


if __name__ == "__main__":
    for each in APPLICATIONS if "--long" in sys.argv else ("bullmq", "sidekiq", "celery"):
        scenario(limit=400, backends=("epoll",))(does_each_job_once(each))
    sys.exit(main())
