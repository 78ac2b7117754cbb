#!/usr/bin/env python3
"""Jobs with killed workers, cancellation, lost snapshots, full disks and random combinations of
faults. Every job must publish the exact result once or fail with a reason, and must leave nothing
behind.

Usage: PYTHONPATH=tests/real jobs_faults.py SYNOD [--long]
"""
import os
import signal
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Skip, expect, main, run, scenario, until
from jobkit import (DOCS, ENDED, SPIN, Jobs, as_commands, concurrently, cluster_with_docs, expect_exact, forget_all, kill_worker, load, catch_job, expect_nothing_left, read_prefix,
                    submit_slow, expect_not_republished, workers)

MIB = 1 << 20


# ---- workers ----

def worker_killed(c, jobs, state, tries=3):
    until(30, "leaders are balanced", c.leaders_balanced)
    name, expected = catch_job(c, jobs, state)
    killed = 0

    def kill_workers():
        nonlocal killed
        for n in c.nodes:
            for pid in workers(n)[:1]:
                killed += kill_worker(pid)
        return killed >= 3 or jobs.state(name) in ENDED
    until(20, "three workers were killed", kill_workers, pause=0.1)
    expect(killed, "no worker was killed in", state)
    expect_exact(c, jobs, name, expected)
    log = jobs.log(name)
    reports = [line for line in log if "attempt" in line and "signal" in line or "killed" in line]
    # an owner that is replaced stops logging its attempts
    moved = any("(epoch 2)" in line for line in log)
    expect(reports or (moved and tries > 1), "the job log does not report a killed worker:", log)
    expect_nothing_left(c)
    forget_all(c)
    if not reports:
        worker_killed(c, jobs, state, tries - 1)


@scenario(limit=150, backends=("epoll",), tag="slow", real_timers=True)
def workers_that_are_killed_are_replaced(env):
    c, jobs = cluster_with_docs(env)
    worker_killed(c, jobs, "map")
    worker_killed(c, jobs, "reduce")
    jobs.submit("hopeless", "TASKS", 1, "LUA", "function task(i, n, emit) while true do end end", "REDUCE", "SUM")

    def kill_workers():
        for n in c.nodes:
            for pid in workers(n):
                kill_worker(pid)
        return jobs.state("hopeless") in ENDED
    until(40, "five attempts were killed", kill_workers, pause=0.1)
    jobs.failed("hopeless", "signal")
    expect_nothing_left(c)


@scenario(limit=90, backends=("uring",), tag="slow", real_timers=True)
def a_stopped_worker_times_out_and_is_replaced(env):
    """A stopped worker sends no heartbeat, as when the machine swaps. Its attempt fails and the
    task runs again elsewhere.
    """
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    jobs.submit("stops", "TASKS", 6, "LUA", SPIN + "function task(i, n, emit) spin(700) emit('n', i) end", "REDUCE", "SUM")
    expect(jobs.wait_state("stops", "map") == "map")
    pid = until(10, "a worker is running", lambda: next((p for n in c.nodes for p in workers(n)), None), pause=0.01)
    os.kill(pid, signal.SIGSTOP)
    jobs.done("stops", seconds=70)
    expect(jobs.result("stops").dict() == {b"n": b"15"}, jobs.result("stops").rows)
    expect_nothing_left(c)
    expect(not os.path.exists(f"/proc/{pid}"), "the stopped worker still exists")


# ---- cancelling ----

@scenario(limit=90, backends=("uring",), tag="slow", real_timers=True)
def cancel_ends_a_job_in_any_state(env):
    c, jobs = cluster_with_docs(env)
    for state in ("cut", "map", "reduce", "committing"):
        other = c.others(jobs.owner())[0]
        name, expected = catch_job(c, jobs, state, paused=other)
        began = time.monotonic()
        expect(jobs.do("CANCEL", name, node=jobs.owner()) == b"OK")
        if state == "cut":
            jobs.resume()
        how = jobs.ended(name, 20)
        expect(how == "cancelled" or (how == "done" and state == "committing"), f"cancelled in {state}: {how}")
        got = read_prefix(c.nodes[1], f"{name}:")
        expect(got == (expected if how == "done" else {}), f"{how}, and there are {len(got)} keys")
        if how == "cancelled":
            reply = jobs.do("RESULT", name)
            expect(isinstance(reply, Err) and reply.startswith("JOBFAILED") and "cancelled" in reply, reply)
            reply = jobs.do("CANCEL", name)
            expect(isinstance(reply, Err) and "ended" in reply, "a second CANCEL returned", reply)
        print(f"# in {state}: {how} after {time.monotonic() - began:.1f} s", flush=True)
        expect_nothing_left(c)
        forget_all(c)
    jobs.submit("early", "MAP", "COUNT")
    expect(jobs.do("CANCEL", "early") == b"OK" or jobs.state("early") == "done")
    jobs.ended("early")
    expect_nothing_left(c)


@scenario(limit=60, backends=("epoll",), real_timers=True)
def a_job_that_is_forgotten_early_leaks_no_resources(env):
    """Covers a snapshot that completes after its job was forgotten, and the workers of a job that
    runs during a FLUSHALL.
    """
    c, jobs = cluster_with_docs(env)
    other = c.others(jobs.owner())[0]
    name, _ = catch_job(c, jobs, "cut", paused=other)
    expect(jobs.do("CANCEL", name, node=jobs.owner()) == b"OK")
    expect(jobs.ended(name) == "cancelled")
    jobs.forget(name)
    jobs.resume()
    time.sleep(2)
    expect_nothing_left(c)
    jobs.submit("endless", "MAP", "LUA", "function map() while true do end end", "REDUCE", "SUM", "MATCH", "doc:*")
    until(20, "workers run", lambda: [p for n in c.nodes for p in workers(n)])
    expect(c.nodes[1].do("FLUSHALL") == b"OK")
    expect(jobs.do("CANCEL", "endless") == b"OK")
    expect(jobs.ended("endless") == "cancelled")
    jobs.forget("endless")
    expect_nothing_left(c)
    load(c, as_commands(DOCS))
    answers = concurrently([lambda n=n: [jobs.run("COUNT", node=n).rows for _ in range(4)] for n in c.nodes + c.nodes])
    expect(answers == [[[(b"count", b"300")]] * 4] * 6, "concurrent queries returned", answers)
    expect_nothing_left(c)


# ---- snapshots and disks ----

@scenario(limit=60, backends=("epoll",), real_timers=True)
def a_job_fails_with_a_reason_when_its_snapshot_is_dropped(env):
    c, jobs = cluster_with_docs(env)
    name, expected = catch_job(c, jobs, "map")
    row = c.any().do("SNAPSHOT", "LIST")
    expect(len(row) == 1, "expected one snapshot for the running job:", row)
    snapshot = row[0][1] if isinstance(row[0], list) else row[0]
    expect(c.nodes[1].do("SNAPSHOT", "DROP", snapshot) == 1, "DROP of", snapshot)
    error = jobs.failed(name, "snapshot")
    print(f"# error: {error}", flush=True)
    expect(read_prefix(c.any(), f"{name}:") == {}, "the failed job wrote keys")
    expect_nothing_left(c)
    mine = c.nodes[0].do("SNAPSHOT", "CREATE")
    c.nodes[1].do("SNAPSHOT", "DROP", mine)
    jobs.submit("given", "MAP", "COUNT", "SNAPSHOT", mine)
    jobs.failed("given", "snapshot")
    expect_nothing_left(c)
    forget_all(c)


@scenario(limit=90, backends=("epoll",), tag="background", real_timers=True)
def attempts_that_fail_on_a_full_disk_are_retried_on_other_nodes(env):
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=200m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster(groups=4)
    n = c.nodes[2]
    n.dir = f"{small}/data"
    c.up()
    jobs = Jobs(c)
    with open(f"{small}/ballast", "wb") as ballast:
        space = os.statvfs(small)
        os.posix_fallocate(ballast.fileno(), 0, max(MIB, space.f_bavail * space.f_bsize - 100 * MIB))
    jobs.submit("big", "TASKS", 6, "LUA", "function task(i, n, emit) for k = 1, 150000 do emit(k % 1000, ('x'):rep(400) .. i .. k) end end\n"
                "function reduce(k, vs, emit) local n = 0 for v in vs do n = n + #v end emit(k, n) end", "LIMITS", "MEMORY", "16m")
    jobs.done("big", seconds=80)
    expected = {}
    for i in range(6):
        for k in range(1, 150001):
            expected[k % 1000] = expected.get(k % 1000, 0) + 400 + len(f"{i}{k}")
    expect(jobs.result("big").dict() == {str(k).encode(): str(v).encode() for k, v in expected.items()}, "big")
    reports = [line for line in jobs.log("big") if "No space" in line or "full" in line]
    expect(reports, "no attempt reported the full disk:", jobs.log("big"))
    os.unlink(f"{small}/ballast")
    expect(n.alive(), "the node with the full disk exited:", n.log_text()[-300:])
    expect_nothing_left(c)
    forget_all(c)


# ---- combined faults ----

@scenario(limit=90, backends=("uring",), tag="slow", real_timers=True)
def jobs_succeed_while_nodes_and_workers_are_killed_at_random(env):
    """Runs jobs of all kinds while workers and two of the three nodes are killed at random. All
    jobs succeed, because the third node keeps their snapshots.
    """
    c, jobs = cluster_with_docs(env)
    total = 0
    for round_number in range(env.scale(1, 20)):
        expected_by_job, killed = {}, 0
        for i, state in enumerate(("map", "reduce", "committing")):
            expected_by_job[f"{round_number}-{i}"] = submit_slow(jobs, f"{round_number}-{i}", state)
        while any(jobs.state(name) not in ENDED for name in expected_by_job):
            time.sleep(env.rng.random() * 0.8)
            victim = env.rng.choice(c.nodes[:2])
            if env.rng.random() < 0.3 and killed < 4:  # the fifth failure of one task fails its job
                for pid in workers(victim)[:1]:
                    kill_worker(pid)
                    killed += 1
                continue
            victim.kill()
            time.sleep(env.rng.random() * 0.5)
            victim.start()
            c.wait_ready()
            total += 1
            if total % 4 == 0:
                time.sleep(3)
        for name, expected in expected_by_job.items():
            expect_exact(c, jobs, name, expected)
        expect_nothing_left(c)
        for name, expected in expected_by_job.items():
            expect_not_republished(c, name, expected)
        forget_all(c)
    print(f"# nodes died {total} times", flush=True)
    c.expect_equal_digests()


if __name__ == "__main__":
    sys.exit(main())
