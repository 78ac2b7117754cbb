#!/usr/bin/env python3
"""A failover of another node is only a pause (G36). Applications with redis-py, ioredis and
node-redis keep their default settings and handle no error. Each of their calls must take effect once
and return its true reply.

Usage: failover.py SYNOD [--node-modules DIR] [--long]

--long kills 50 leaders and freezes 50, in each of the two layouts.
"""
import concurrent.futures
import json
import os
import pathlib
import re
import signal
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import die_with_parent, expect, main, run, scenario, until
from leader_faults import KILL_AND_FREEZE, fail_leader
from programs import NPM, npm_folder, redis_py
from zstd import zstd_frames


class Applications:
    """One process of tests/clients/counting.py or counting.js per library, connected to `nodes`."""

    def __init__(self, env, nodes, pipeline_writes=1000):
        javascript = ["node", os.path.join(npm_folder(env), "counting.js")]
        programs = {"redis-py": [sys.executable, os.path.join(NPM, "counting.py")], "ioredis": javascript, "node-redis": javascript}
        self.nodes, self.counters = nodes, {}
        self.processes = [subprocess.Popen([*program, name, str(nodes[i % len(nodes)].port), str(pipeline_writes)], bufsize=0,
                                           stdin=subprocess.PIPE, stdout=subprocess.PIPE, preexec_fn=die_with_parent)
                          for i, (name, program) in enumerate(programs.items())]
        nodes[0].cluster.processes += self.processes

    def _command(self, line):
        for p in self.processes:
            if p.poll() is None:
                p.stdin.write(line)
        for p in self.processes:
            answer = p.stdout.readline().decode()
            expect(answer.startswith("{"), "an application failed:", answer)
            self.counters.update(json.loads(answer))

    def run(self):
        """Returns once every worker has begun and completed a call. The workers continue."""
        self._command(b"run\n")

    def rest(self):
        self._command(b"rest\n")

    def total(self, field):
        return sum(int(re.search(rf"\n{field}:(\d+)", n.do("INFO", "everything").decode())[1]) for n in self.nodes)

    def check(self):
        self.rest()
        for (key, calls), value in zip(self.counters.items(), self.nodes[0].do("MGET", *self.counters), strict=True):
            expect(int(value) == calls, f"{key} is {value} after {calls} calls")
        expect(self.total("replies_outcome_unknown") == 0, "a library has hidden an unknown outcome")
        print(f"# {sum(self.counters.values())} calls, {self.total('replies_recovered')} replies recovered, "
              f"{self.total('writes_resent')} writes resent", flush=True)


def count_through_failovers(env, c, survivors, signals):
    apps, victims = Applications(env, survivors), c.others(*survivors)
    for number in signals:
        fail_leader(env, apps, env.rng.choice(victims), number)
    apps.check()
    expect(apps.total("replies_recovered") + apps.total("writes_resent"), "no fault has hit a write")
    c.expect_equal_digests(60)


@scenario(limit=270, real_timers=True)
def stock_clients_count_through_a_kill_and_a_freeze(env):
    c = env.cluster(groups=4).up()
    count_through_failovers(env, c, c.nodes[:1], KILL_AND_FREEZE)


@scenario(limit=270, backends=("epoll",), tag="slow", real_timers=True)
def stock_clients_count_through_failovers_of_one_group(env):
    c = env.cluster(groups=1).up()
    count_through_failovers(env, c, c.nodes[:1], KILL_AND_FREEZE * env.scale(3, 50) + [signal.SIGTERM])


@scenario(limit=270, backends=("epoll",), tag="slow", real_timers=True)
def stock_clients_count_through_failovers_of_16_groups_on_five_nodes(env):
    """The clients' nodes have no replica of some groups, and must query other nodes for receipts."""
    c = env.cluster(nodes=5, groups=16, replicas=3).up()
    count_through_failovers(env, c, c.nodes[:2], KILL_AND_FREEZE * env.scale(3, 50) + [signal.SIGTERM])


class Pipelines:
    """Like Applications, with redis-py's pipelines. One writer raises counters in a fixed order, with
    every kind of command that shares a commit. Readers check that order and the age of the values.
    """
    KEYS = [f"counter{i}" for i in range(40)]

    def __init__(self, env, node):
        self.client, *self.readers = (redis_py(host=node.host, port=node.port, socket_timeout=120) for _ in range(3))
        self.client.mset(dict.fromkeys(self.KEYS, 0))
        self.rounds, self.is_running, self.workers = 0, False, []
        self.pool = concurrent.futures.ThreadPoolExecutor(4)
        env.cleanup(lambda: setattr(self, "is_running", False))

    def write(self):
        number, pipeline = self.rounds + 1, self.client.pipeline(transaction=False)
        popped = self.pool.submit(self.client.brpop, "jobs")
        for i, key in enumerate(self.KEYS):
            pipeline.execute_command(*[["INCR"], ["IDEMPOTENT", f"{key}:{number}", "INCR"],
                                       ["EVAL", "return redis.call('incr', ARGV[1])", 0]][i % 3], key)
            pipeline.lpush("jobs", number) if i == 20 else pipeline.publish("news", key)
        replies = pipeline.execute()[::2]
        expect(replies == [number] * len(self.KEYS), number, replies)
        expect(int(popped.result()[1]) == number)
        self.rounds = number
        time.sleep(0.02)  # followers serve only keys that are not being written

    def read(self, client):
        acknowledged, pipeline = self.rounds, client.pipeline(transaction=False)
        for key in reversed(self.KEYS):
            pipeline.get(key)
        for replies in pipeline.execute(), client.mget(self.KEYS[::-1]):
            values = [acknowledged, *map(int, replies)]
            expect(values == sorted(values), "a read is stale or out of order:", values)
        expect(values[-1] - values[1] <= 1, "an MGET is not atomic:", values)

    def repeat(self, call, *args):
        while self.is_running:
            call(*args)

    def run(self):
        if not self.is_running:
            self.is_running = True
            self.workers = [self.pool.submit(self.repeat, *call) for call in [[self.write], *([self.read, r] for r in self.readers)]]
        goal = self.rounds + 10
        until(120, "the writer makes progress", lambda: self.rounds >= goal or any(w.done() for w in self.workers))

    def rest(self):
        self.is_running = False
        for worker in self.workers:
            worker.result()


def check_pipelines_through_failovers(env, c, node, victims):
    apps = Pipelines(env, node)
    for number in KILL_AND_FREEZE * env.scale(2, 15):
        fail_leader(env, apps, env.rng.choice(victims), number)

    def served():
        return sum(int(re.search(rb"\nread_index_reads:(\d+)", n.do("INFO", "everything"))[1]) for n in c.nodes)
    # A restart resets a node's counter, so the load continues until the running nodes have counted.
    until(120, "a read uses a read index", lambda: served() or apps.run())
    apps.rest()
    print(f"# {apps.rounds} pipelines of writes, {served()} reads by a read index", flush=True)


@scenario(limit=270, backends=("epoll",), tag="slow", real_timers=True)
def pipelines_over_16_groups_keep_their_order_through_failovers(env):
    c = env.cluster(groups=16).up()
    check_pipelines_through_failovers(env, c, c.nodes[0], c.nodes[1:])


@scenario(limit=270, backends=("epoll",), tag="slow", real_timers=True)
def pipelines_at_a_node_without_a_replica_keep_their_order_through_failovers(env):
    c = env.cluster(groups="auto", spares=1).up()
    node = c.joined(c.newcomer().start())
    check_pipelines_through_failovers(env, c, node, c.nodes[1:3])


@scenario(backends=("epoll",), tag="slow")
def a_backup_has_the_effects_of_a_write_but_not_its_receipt(env):
    c, target = env.cluster(groups=1), os.path.join(env.dir, "backup")
    for n in c.nodes:
        n.extra = ["--backup-target", target, "--backup-point-interval-ms", "100"]
    follower = c.others(c.up().leader_of("k"))[0]

    def contains(directory, text):
        files = (path.read_bytes() for path in pathlib.Path(directory).rglob("*") if path.is_file())
        return any(text in part for data in files for part in (data, *zstd_frames(data)))
    run([env.synod, "backup", "create", "--at", f"{follower.host}:{follower.port}"], check=True)
    script = "redis.call('SET', KEYS[1], ('the effect'):upper()) return ('the reply'):upper()"
    expect(follower.do("EVAL", script, 1, "k") == b"THE REPLY")
    until(30, "the WAL has the receipt", lambda: contains(follower.dir, b"THE REPLY"))
    until(30, "the backup has the effect", lambda: contains(target, b"THE EFFECT"))
    c.down()
    expect(not contains(target, b"THE REPLY"), "the backup has the receipt")


if __name__ == "__main__":
    sys.exit(main())
