#!/usr/bin/env python3
"""Moves a running BullMQ application to synod and back, as docs/how-to/migrate.md describes.

Usage: migrate_bullmq.py SYNOD [--node-modules DIR]
"""
import collections
import os
import pathlib
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import die_with_parent, expect, main, scenario, until
from migration import Migration
from programs import APPS, npm_folder
from sources import REDIS_8, Server

BEFORE, AFTER, BACK = 600, 600, 50  # jobs that are added to the source, to synod, and to the source again


def start_application(env, folder, port, first, count, log):
    process = subprocess.Popen(["node", os.path.join(folder, "moved.js"), *map(str, (port, first, count, log))], stdout=subprocess.PIPE, text=True,
                               preexec_fn=die_with_parent)
    env.cleanup(process.kill)
    return process


def stop_application(process):
    expect(process.stdout.readline() == "added\n", "the application failed")
    process.terminate()
    expect(process.wait(60) == 0, "the application failed")


@scenario(limit=240, real_timers=True)
def each_job_of_a_bullmq_application_that_moves_and_returns_runs_once(env):
    folder, log = npm_folder(env, APPS), pathlib.Path(env.dir, "runs")
    source, cluster = Server(env, REDIS_8), env.cluster(groups="auto").up()
    node, migration = cluster.nodes[0], Migration(env, cluster, source.url)
    runs = lambda: [line.split() for line in log.read_text().splitlines()]

    application = start_application(env, folder, source.port, 0, BEFORE, log)
    until(60, "jobs run at the source", lambda: len(runs()) > 10)
    for _ in range(3):
        migration.kill()
        migration.start().wait_caught_up([source])
    stop_application(application)
    migration.run("--promote", "--reversible")
    expect(migration.process.wait(60) == 0, migration.output())

    mirror = Migration(env, cluster, source.url, "--mirror")
    application = start_application(env, folder, node.port, BEFORE, AFTER, log)
    for _ in range(3):
        mirror.kill()
        goal = len(runs()) + 20
        mirror.start().wait("jobs run on synod", lambda goal=goal: len(runs()) > goal and "mirroring" in mirror.output())
    stop_application(application)
    print("#", migration.run("--switch-back").stdout.strip())
    expect("cmdstat_flushall" not in source.info("commandstats"), "the source needed a new copy")
    for each in cluster.nodes:
        each.kill()

    total = BEFORE + AFTER + BACK
    wanted = collections.Counter([f"job{n}" for n in range(total)] + [f"child{n}" for n in range(3, total, 5)])
    application = start_application(env, folder, source.port, BEFORE + AFTER, BACK, log)
    unfinished = [f"bull:jobs:{state}" for state in ("wait", "active", "delayed", "prioritized", "waiting-children", "failed")]
    until(240, "all jobs have run", lambda: len(runs()) >= wanted.total() and source.do("EXISTS", *unfinished) == 0, pause=0.5)
    stop_application(application)
    ran = collections.Counter(name for name, _ in runs())
    expect(ran == wanted, "jobs that ran twice:", list(ran - wanted)[:10], "and never:", list(wanted - ran)[:10])
    numbers = [(int(name.lstrip("jobchild")), int(port)) for name, port in runs()]
    moved = sum(port == node.port and n < BEFORE for n, port in numbers)
    returned = sum(port == source.port and BEFORE <= n < BEFORE + AFTER for n, port in numbers)
    expect(moved and returned, "no job was waiting at a switch")
    print(f"# {wanted.total()} jobs; {moved} were added to Redis and ran on synod, and {returned} the other way round")


if __name__ == "__main__":
    sys.exit(main())
