#!/usr/bin/env python3
"""Kills, pauses and restarts nodes and job owners in each state of a job. Every job must publish
the exact result once or fail with a reason, and must leave nothing behind.

Usage: PYTHONPATH=tests/real jobs_failover.py SYNOD [--long]
"""
import os
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, scenario, until
from jobkit import SPIN, cluster_with_docs, expect_exact, failed_cleanly, forget_all, catch_job, expect_nothing_left, expect_not_republished, workers


STATES = ("cut", "map", "reduce", "committing")


def kill_during_job(c, jobs, state, victim, paused):
    """Kills `victim` while a job is in `state`, and checks that the result is still exact."""
    name, expected = catch_job(c, jobs, state, paused)
    orphans = workers(victim)
    victim.kill()
    if paused is not victim and state == "cut":
        jobs.resume()
    jobs.paused = None
    expect_exact(c, jobs, name, expected)
    expect(not [p for p in orphans if os.path.exists(f"/proc/{p}")], "workers outlived their node")
    victim.start()
    c.wait_ready()
    expect_nothing_left(c)
    expect_not_republished(c, name, expected)
    forget_all(c)


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def a_job_in_any_state_survives_killing_a_node(env):
    c, jobs = cluster_with_docs(env)
    for state in STATES:
        began = time.monotonic()
        victim = c.others(jobs.owner())[0]
        kill_during_job(c, jobs, state, victim, paused=victim)
        print(f"# {state}: {time.monotonic() - began:.1f} s", flush=True)
    c.expect_equal_digests()


@scenario(limit=120, backends=("uring",), real_timers=True)
def a_job_in_any_state_survives_killing_its_owner(env):
    c, jobs = cluster_with_docs(env)
    for state in STATES:
        began = time.monotonic()
        owner = jobs.owner()
        kill_during_job(c, jobs, state, owner, paused=c.others(owner)[0])
        print(f"# {state}: {time.monotonic() - began:.1f} s", flush=True)
    c.expect_equal_digests()


@scenario(limit=180, backends=("epoll",), tag="slow", real_timers=True)
def an_owner_paused_beyond_its_lease_does_no_harm(env):
    c, jobs = cluster_with_docs(env)
    for state in ("map", "reduce", "committing"):
        name, expected = catch_job(c, jobs, state)
        owner = jobs.owner()
        owner.pause()
        others = c.others(owner)
        until(20, "another node leads group 0",
              lambda: next(g["leader"] for g in others[0].status()["groups"] if g["id"] == 0) not in (0, owner.id))
        time.sleep(1.5)
        owner.resume()
        expect_exact(c, jobs, name, expected)
        owners = [line for line in jobs.log(name) if "owns the job" in line]
        expect(len(owners) >= 2 or state == "committing", "the job had only one owner:", owners)
        # the paused node missed the DROP, so it cleans up after a minute without messages
        expect_nothing_left(c, seconds=75)
        expect_not_republished(c, name, expected)
        forget_all(c)
    c.expect_equal_digests()


@scenario(limit=90, backends=("uring",), tag="slow", real_timers=True)
def after_a_full_restart_a_job_continues_or_reports_its_lost_snapshot(env):
    """A restart discards snapshots. A replica recreates one only if it replays its log from before
    the snapshot's position.
    """
    c, jobs = cluster_with_docs(env)
    for state in ("map", "reduce"):
        name, expected = catch_job(c, jobs, state)
        jobs.submit("tasks", "TASKS", 12, "LUA", SPIN + "function task(i, n, emit) spin(300) emit('n', i) end", "REDUCE", "SUM", "INTO", "tasks:")
        expect(jobs.wait_state("tasks", "map") == "map")
        c.restart_all()
        if not failed_cleanly(c, jobs, name):
            expect_exact(c, jobs, name, expected)
        expect_exact(c, jobs, "tasks", {b"n": b"66"})
        expect_nothing_left(c)
        expect_not_republished(c, "tasks", {b"n": b"66"})
        forget_all(c)
    c.expect_equal_digests()


@scenario(limit=90, backends=("epoll",), tag="slow", real_timers=True)
def map_outputs_lost_in_a_quick_restart_are_recomputed(env):
    c, jobs = cluster_with_docs(env)
    victim = c.others(jobs.owner())[1]
    name, expected = catch_job(c, jobs, "reduce")
    victim.kill()
    victim.start()
    expect_exact(c, jobs, name, expected)
    expect_nothing_left(c)
    victim.pause()  # a node that was only paused keeps its outputs
    time.sleep(0.5)
    victim.resume()
    c.wait_ready()
    name, expected = catch_job(c, jobs, "reduce")
    victim.pause()
    time.sleep(5)
    victim.resume()
    expect_exact(c, jobs, name, expected)
    expect_nothing_left(c)
    forget_all(c)
    c.expect_equal_digests()


if __name__ == "__main__":
    sys.exit(main())
