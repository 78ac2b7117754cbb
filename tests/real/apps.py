#!/usr/bin/env python3
"""Runs unmodified job queues and similar libraries (docs/reference/compatibility.md) while a node
is killed and a group moves.

Usage: apps.py SYNOD [--node-modules DIR] [--long]

The default is Sidekiq. --slow runs BullMQ under a prefix that no colocation rule covers. The full suite
adds Celery. --long runs all libraries, as `make test JOB=apps` does, on three nodes and on three hosts of
four lanes. It also makes library calls that touch
thousands of keys in one script or transaction, with 1 and 16 groups.
"""
import importlib.util
import os
import signal
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Skip, expect, main, run, scenario, until
from programs import APPLICATIONS, APPS, application, npm_folder

JOBS, PAUSE_MS = 200, 25
LANES_JOBS, LANES_PAUSE_MS = 80, 125  # a longer run, because a host of four lanes restarts more slowly
REQUEUED = 16000
# Returns a dead worker's messages to their queue with two calls per message, as brokers do. No key
# is declared, and the keys are in different groups if there are 16.
REQUEUE = """
local taken = redis.call('SMEMBERS', 'broker:taken')
for i = 1, #taken do
    if redis.call('HEXISTS', 'broker:bodies', taken[i]) == 1 then redis.call('RPUSH', 'broker:queue', taken[i]) end
end
return redis.call('DEL', 'broker:taken')
"""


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


def kill_leading_host(c, key):
    """Kills and restarts the host that leads the library's busiest key."""
    victim, number = c.nodes[2], c.group_of(key)
    lanes = {lane["id"] for lane in victim.lanes()}

    def led_there():
        group = next(g for g in c.nodes[0].status()["groups"] if g["id"] == number)
        c.nodes[0].do("SYNOD", "GROUP", "TRANSFER", number, next(r["node"] for r in group["replicas"] if r["node"] in lanes))
        return group["leader"] in lanes
    until(20, "the victim leads the group", led_there)
    time.sleep(1.5)
    victim.kill()
    time.sleep(1)
    c.wait_ready([victim.start()])


def run_through_faults(env, name, cores):
    c = env.cluster(groups=8, spares=1, cores=cores).up()
    pace = (LANES_JOBS, LANES_PAUSE_MS) if cores > 1 else (JOBS, PAUSE_MS)
    command = [*application(env, name), *map(str, (c.nodes[0].port, *pace, c.nodes[1].port))]
    with tempfile.TemporaryFile("w+") as output, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=output, text=True, start_new_session=True) as it:
        try:
            if "ready\n" in it.stdout:
                (kill_leading_host if cores > 1 else kill_leader_and_move_group)(c, APPLICATIONS[name])
                expect(it.poll() != 0, "the library finished before the faults ended")
            it.communicate(timeout=100)
        finally:
            if it.poll() is None:
                os.killpg(it.pid, signal.SIGKILL)
        output.seek(0)
        expect(it.returncode == 0, f"status {it.returncode}: {output.read()[-900:]}")
    c.down()


def does_each_job_once(name, cores=1):
    """Returns the scenario for one library."""
    def test(env):
        run_through_faults(env, name, cores)
    test.__name__ = name + "_does_each_job_once" + ("_on_hosts_of_four_lanes" if cores > 1 else "")
    return test


def bullmq(env, groups, call, count, prefix):
    program = os.path.join(npm_folder(env, APPS), "large.js")
    # The server's default segment size: the drain needs more than the harness's smaller one allows.
    port = env.cluster(groups=groups, log_mib=64).up().nodes[0].port
    print("#", run(["node", program, call, str(port), str(count), prefix], timeout=600, check=True).stdout.strip())


def bullmq_runs_a_flow_of_1000_children(env, groups):
    bullmq(env, groups, "flow", 1000, "bull")


def bullmq_runs_a_flow_of_1000_children_that_no_rule_colocates(env, groups):
    bullmq(env, groups, "flow", 1000, "spread")


def bullmq_drains_50000_jobs(env, groups):
    """Twice as many need a script's whole deadline on a slow machine."""
    bullmq(env, groups, "drain", 50000, "bull")


def dramatiq_requeues_16000_messages(env, groups):
    if not importlib.util.find_spec("dramatiq"):
        raise Skip("Dramatiq is not installed (tools/deps --apps)")
    port = env.cluster(groups=groups).up().nodes[0].port
    print("#", run([sys.executable, "-B", os.path.join(APPS, "requeue.py"), str(port), str(REQUEUED)], timeout=600, check=True).stdout.strip())


def one_script_requeues_16000_messages(env, groups):
    """Covers the access pattern of Dramatiq's recovery on machines that lack the library."""
    ids = [b"%036d" % n for n in range(REQUEUED)]
    with env.cluster(groups=groups).up().nodes[0].conn(60) as c:
        for at in range(0, REQUEUED, 1000):
            part = ids[at:at + 1000]
            expect(c.do("SADD", "broker:taken", *part) == len(part))
            expect(c.do("HSET", "broker:bodies", *(x for i in part for x in (i, b"m" * 200))) == len(part))
        reply = c.do("EVAL", REQUEUE, 0)
        expect(reply == 1, reply)
        expect(sorted(c.do("LRANGE", "broker:queue", 0, -1)) == ids, "the queue does not hold each message once")


LARGE_CALLS = (bullmq_runs_a_flow_of_1000_children, bullmq_runs_a_flow_of_1000_children_that_no_rule_colocates, bullmq_drains_50000_jobs,
               dramatiq_requeues_16000_messages, one_script_requeues_16000_messages)


def with_groups(check, groups):
    def test(env):
        check(env, groups)
    test.__name__ = f"{check.__name__}_with_{'one_group' if groups == 1 else f'{groups}_groups'}"
    return test


if __name__ == "__main__":
    for each in APPLICATIONS if "--long" in sys.argv else ("bullmq-spread", "sidekiq", "celery"):
        scenario(limit=400, backends=("epoll",), tag={"bullmq-spread": "slow", "celery": "background"}.get(each, "verify"), real_timers=True)(does_each_job_once(each))
    for each in APPLICATIONS if "--long" in sys.argv else ("bullmq-spread",):
        scenario(limit=400, backends=("epoll",), tag="slow", real_timers=True)(does_each_job_once(each, cores=4))
    for each in LARGE_CALLS if "--long" in sys.argv else ():
        for count in (1, 16):
            scenario(limit=200, backends=("epoll",), real_timers=True)(with_groups(each, count))
    sys.exit(main())
