#!/usr/bin/env python3
"""Cluster clients during membership changes. redis-cli, redis-benchmark, redis-py, ioredis and
node-redis keep working through a join, a split, a drain, a removal and a kill -9, with servers that
forward and with servers that redirect.

Usage: elastic_clients.py SYNOD [--node-modules DIR]
"""
import json
import logging
import signal
import subprocess
import sys
import threading
import time

import redis
from redis.cluster import ClusterNode, RedisCluster

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import die_with_parent, expect, main, run, scenario, until
from programs import npm_folder, tool

# Errors that a client may receive when a node dies. Not every client retries them.
KILLED = {"UNKNOWN", "CLUSTERDOWN", "TRYAGAIN"}

# The npm clients' errors for a connection to a dead node. Each of the four workers of writer.js may
# see two: one on the connection, and one for commands queued for the node, which node-redis drops
# when the slot map no longer lists the node.
CONNECTION = {"Error: read ECONNRESET", "Error: write ECONNRESET", "Error: Socket closed unexpectedly", "Error: Disconnects client"}
CONNECTION_MAX = 8
# While a node is down, each worker of node-redis may also time out once in 5 s.
QUEUE_TIMEOUT = "Error: Command timed out after 5000ms waiting to be sent"


class Script:
    """A process that runs tests/clients/writer.js."""

    def __init__(self, library, where, nodes):
        self.name, self.count, self.last = library, 0, ""
        self.process = subprocess.Popen(["node", "writer.js", library, *(str(n.port) for n in nodes)], cwd=where, text=True,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, preexec_fn=die_with_parent)
        self.thread = threading.Thread(target=self._read, daemon=True)
        self.thread.start()

    def _read(self):
        for line in self.process.stdout:
            if line.startswith("count "):
                self.count = int(line.split()[1])
            elif line.strip():
                self.last = line.strip()

    def stop(self):
        self.process.stdin.write("stop\n")
        self.process.stdin.flush()
        self.process.wait(40)
        self.thread.join(5)
        output = json.loads(self.last)
        expect(not output["lost"], f"{self.name} lost", output["lost"][:3])
        return output["errors"]

    def kill(self):
        self.process.kill()
        self.process.wait()


class Python:
    """A writer thread that uses redis-py's cluster client."""
    name = "redis-py"

    def __init__(self, nodes):
        self.nodes, self.count, self.errors = nodes, 0, {}
        self.acked, self.sent = {}, {}
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _client(self):
        return RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", n.port) for n in self.nodes], socket_timeout=20)

    def _run(self):
        client, i = None, 0
        while not self.stopping.is_set():
            i += 1
            key = f"py:{i % 50}"
            self.sent[key] = i
            try:
                client = client or self._client()
                if client.set(key, i):
                    self.acked[key] = i
                    self.count += 1
                time.sleep(0.002)
            except Exception as error:  # count every kind of error for the report
                word = str(error).split(" ", maxsplit=1)[0] if isinstance(error, redis.ResponseError) else type(error).__name__
                self.errors[word] = self.errors.get(word, 0) + 1
                time.sleep(0.05)

    def stop(self):
        self.stopping.set()
        self.thread.join(40)
        expect(not self.thread.is_alive(), "redis-py never received its reply")
        client = until(20, "redis-py finds the cluster", self._client)
        for key, value in self.acked.items():
            got = int(client.get(key) or 0)
            expect(value <= got <= self.sent[key], f"redis-py: {key} reads {got}; {value} was acknowledged, {self.sent[key]} sent")
        return self.errors

    def kill(self):
        self.stopping.set()


class Benchmark:
    """Runs redis-benchmark --cluster repeatedly and stops at the first error.

    Two errors only cause a restart, because redis-benchmark would report them against any cluster:
    a MOVED to a node that joined after it started, and a single node that leads every group, as may
    happen in a cluster's first seconds.
    """
    name = "redis-benchmark"

    def __init__(self, nodes):
        self.nodes, self.count, self.faults, self.process = nodes, 0, [], None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self):
        while not self.stopping.is_set():
            self.process = subprocess.Popen(["redis-benchmark", "-p", str(self.nodes[0].port), "--cluster", "-t", "set", "-n", "400", "-c", "3",
                                             "-r", "1000", "-q"], text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                                            stderr=subprocess.STDOUT, preexec_fn=die_with_parent)
            output = self.process.communicate()[0].replace("Could not fetch server CONFIG", "")
            if self.stopping.is_set():
                return
            if "could not find node with ID" in output or "Invalid cluster: 1 node(s)" in output:
                continue
            if self.process.returncode or "rror" in output:
                self.faults.append(output[-300:])
                return
            self.count += 400

    def stop(self):
        self.kill()
        self.thread.join(10)
        expect(not self.faults, "redis-benchmark --cluster failed with", self.faults)
        return {}

    def kill(self):
        self.stopping.set()
        if self.process:
            self.process.send_signal(signal.SIGKILL)


def check(c, stable=True):
    """Runs `redis-cli --cluster check`. All slots must always be covered. With `stable`, the nodes
    must also agree on the owners.
    """
    def poll():
        for n in [n for n in c.nodes if n.alive()]:
            done = run(["redis-cli", "--cluster", "check", f"127.0.0.1:{n.port}"])
            expect("All 16384 slots covered" in done.stdout, f"through node {n.number}:", done.stdout[-500:], done.stderr[-200:])
            expect(not stable or (done.returncode == 0 and "ERR" not in done.stdout and "WARN" not in done.stdout), done.stdout[-700:])
        return True
    until(30 if stable else 10, "redis-cli --cluster check passes", poll, pause=0.5)


def all_write(writers, by=30):
    before = [w.count for w in writers]
    for w, b in zip(writers, before):
        until(40, f"{w.name} keeps writing ({w.count}; {getattr(w, 'errors', '')} {getattr(w, 'faults', '')})", lambda w=w, b=b: w.count >= b + by)


def run_membership_changes(env, redirect):
    for name in ("redis-cli", "redis-benchmark"):
        tool(name)
    where = npm_folder(env)
    logging.disable()  # redis-py logs tracebacks for expected errors, and its destructors raise
    sys.unraisablehook = lambda _: None
    c = env.cluster(spares=1)
    for n in c.nodes:
        n.extra = ["--redirect", redirect]
    c.up()
    if redirect == "forward":  # redis-cli and redis-py check the mode
        expect(c.execute("CONFIG", "SET", "cluster-enabled", "yes") == b"OK", "CONFIG SET")
    check(c)
    writers = [Script("ioredis", where, c.nodes), Script("node-redis", where, c.nodes), Python(list(c.nodes))]
    bench = Benchmark(c.nodes)
    env.cleanup(lambda: [w.kill() for w in (*writers, bench)])
    all_write([*writers, bench])

    n = c.newcomer()
    n.extra = ["--redirect", redirect]
    n.start()
    c.joined(n)
    check(c, stable=False)
    c.settled({i: (9, 14) for i in (1, 2, 3, 4)})
    check(c)
    all_write([*writers, bench])

    for group in (0, 5):
        expect(isinstance(c.execute("SYNOD", "GROUP", "SPLIT", group), int), "SPLIT")
        check(c, stable=False)
    c.settled({i: (10, 16) for i in (1, 2, 3, 4)})
    check(c)
    all_write([*writers, bench])

    leaver = c.nodes[1]
    expect(c.execute("SYNOD", "NODE", "DRAIN", 2) == b"OK", "DRAIN")
    c.settled({1: (18, 18), 3: (18, 18), 4: (18, 18)})
    check(c)
    all_write([*writers, bench])
    bench.stop()  # redis-benchmark exits when it loses a connection
    errors = {"node-redis": writers.pop(1).stop(), "redis-py": writers[1].errors}
    # node-redis reports this for requests in flight to a node that it drops
    left = errors["node-redis"].pop("Error: Disconnects client", 0)
    expect(not any(errors.values()) and left < 10, "clients saw errors before any connection was lost:", errors, left)
    expect(c.execute("SYNOD", "NODE", "REMOVE", 2, node=c.nodes[0]) == b"OK", "REMOVE")
    leaver.kill_after_removal()
    all_write(writers)
    check(c)

    # node-redis queues commands for a dead node until the node returns, unless a MOVED makes it
    # refresh its slot map. So start a new client here.
    stays = Script("node-redis", where, [n for n in c.nodes if n.alive()])
    env.cleanup(stays.kill)
    all_write([stays])
    victim = c.nodes[2]
    killed_at = time.monotonic()
    victim.kill()
    check(c, stable=False)
    all_write(writers)
    victim.start()
    writers.append(stays)
    c.wait_ready([m for m in c.nodes if m.alive()])
    all_write(writers)
    errors = {w.name: w.stop() for w in writers}
    timeouts_max = 4 * int((time.monotonic() - killed_at) / 5)
    print(f"# writes: {', '.join(f'{w.name} {w.count}' for w in (*writers, bench))}; errors reported by clients: {errors}", flush=True)
    # the killed node, until it restarted
    dead = CONNECTION | {f"Error: connect ECONNREFUSED 127.0.0.1:{victim.port}"}
    for name in ("ioredis", "node-redis"):
        lost = sum(count for error, count in errors[name].items() if error in dead)
        expect(set(errors[name]) <= KILLED | dead | {QUEUE_TIMEOUT}, name, "met", errors[name])
        expect(lost <= CONNECTION_MAX and errors[name].get(QUEUE_TIMEOUT, 0) <= timeouts_max, name, "met", errors[name])
    check(c)
    c.expect_equal_digests()


@scenario(limit=150, tag="background", real_timers=True)
def cluster_clients_survive_membership_changes_with_forwarding(env):
    run_membership_changes(env, "forward")


@scenario(limit=150, tag="slow", real_timers=True)
def cluster_clients_survive_membership_changes_with_redirects(env):
    run_membership_changes(env, "moved")


if __name__ == "__main__":
    sys.exit(main())
