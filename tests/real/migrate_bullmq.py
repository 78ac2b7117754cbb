#!/usr/bin/env python3
"""Moves a running BullMQ application to synod as docs/how-to/migrate-live.md describes.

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

BEFORE, AFTER = 600, 50  # jobs that are added to the source and to synod


def start_application(env, folder, port, first, count, log):
    process = subprocess.Popen(["node", os.path.join(folder, "moved.js"), *map(str, (port, first, count, log))], stdout=subprocess.PIPE, text=True,
                               preexec_fn=die_with_parent)
    env.cleanup(process.kill)
    return process


def stop_application(process):
    expect(process.stdout.readline() == "added\n", "the application failed")
    process.terminate()
    expect(process.wait(60) == 0, "the application failed")


@scenario(limit=120)
def each_job_of_a_moved_bullmq_application_runs_once(env):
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
    migration.promote()
    source.kill()

    wanted = collections.Counter([f"job{n}" for n in range(BEFORE + AFTER)] + [f"child{n}" for n in range(3, BEFORE + AFTER, 5)])
    application = start_application(env, folder, node.port, BEFORE, AFTER, log)
    unfinished = [f"bull:jobs:{state}" for state in ("wait", "active", "delayed", "prioritized", "waiting-children", "failed")]
    until(240, "all jobs have run", lambda: len(runs()) >= wanted.total() and node.do("EXISTS", *unfinished) == 0, pause=0.5)
    stop_application(application)
    ran = collections.Counter(name for name, _ in runs())
    expect(ran == wanted, "jobs that ran twice:", list(ran - wanted)[:10], "and never:", list(wanted - ran)[:10])
    moved = sum(port == str(node.port) and int(name.lstrip("jobchild")) < BEFORE for name, port in runs())
    expect(moved > 0, "no job was waiting at the switch")
    print(f"# {wanted.total()} jobs; {moved} were added to Redis and ran on synod")


if __name__ == "__main__":
    sys.exit(main())
