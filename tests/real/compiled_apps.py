#!/usr/bin/env python3
"""Programs in compiled languages count with their libraries' default settings while nodes fail.

Usage: [SYNOD_APPS=NAME,...] compiled_apps.py SYNOD --node-modules BUILD-DIR [--long]

SYNOD_APPS selects libraries or languages from PROGRAMS. The selected programs run at the same time.

A program in tests/apps/LANGUAGE gets the arguments LIBRARY PORT, and prints its kinds of call on one
line. Each line "KIND KEY" on its stdin starts a call, which adds 1 to the integer in the string KEY
by means of that feature of the library. The program then prints "KIND NEW-VALUE" or
"KIND error TEXT". Calls of different kinds overlap. The program never retries, and exits at the end
of its input.
"""
import collections
import contextlib
import functools
import os
import queue
import select
import signal
import socket
import subprocess
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, die_with_parent, expect, main, run, scenario, until
from leader_faults import KILL_AND_FREEZE, fail_leader
from programs import APPS, build_java, tool

# For each library: its language, and the outcome of some kinds of call if the client's own node dies
# between the effect and the reply. docs/how-to/connect.md reports these outcomes.
TWICE, ERROR, ONCE = "applied twice", "an error, applied once", "applied once"
PROGRAMS = {
    "go-redis": ("go", {"plain": TWICE, "script": TWICE, "pipeline": TWICE, "multi": ERROR, "watch": ERROR}),
    "rueidis": ("go", {"plain": ERROR, "script": ERROR, "pipeline": ERROR, "multi": ERROR, "watch": ERROR}),
    "asynq": ("go", {}),
    "redis-rs": ("rust", {"plain": ERROR, "script": ERROR, "pipeline": ERROR, "multi": ERROR, "watch": ERROR, "async": ERROR}),
    "jedis": ("java", {"plain": ERROR, "script": ERROR, "pipeline": ERROR, "multi": ERROR, "watch": ERROR}),
    "lettuce": ("java", {"plain": TWICE, "script": TWICE, "pipeline": TWICE, "watch": ERROR}),  # multi varies
    "redisson": ("java", {"plain": ERROR, "script": TWICE, "pipeline": TWICE}),
    "spring-session": ("java", {"plain": TWICE}),
}
# These calls have a default timeout that a slow failover exceeds, so they may return this error.
TIMEOUTS = {("redis-rs", "async"): 'error "timed out"'}
# A leader that fails may lose the keyspace event that these calls wait for (G21).
TIMEOUTS |= {("spring-session", kind): "error java.util.concurrent.TimeoutException" for kind in ("deleted", "expired")}
KEYS = 8  # for each kind of call, so that it reaches several groups
CALL_TIMEOUT_S = 120


def build_go(source, output):
    run([tool("go"), "build", "-o", f"{output}/apps", "."], cwd=source, timeout=900, check=True)
    return [f"{output}/apps"]


def build_rust(source, output):
    run([tool("cargo"), "build", "--locked", "--target-dir", output], cwd=source, timeout=900, check=True)
    return [f"{output}/debug/apps"]


BUILDERS = {"go": build_go, "java": build_java, "rust": build_rust}


@functools.cache
def build(language, directory):
    """Returns the command that starts the language's program."""
    return BUILDERS[language](os.path.join(APPS, language), os.path.join(os.path.abspath(directory), language))


def build_selected(env):
    """Returns {library: command}."""
    names = set(os.environ.get("SYNOD_APPS", ",".join(PROGRAMS)).split(","))
    expect(names <= {*PROGRAMS, *BUILDERS}, "SYNOD_APPS accepts only", *PROGRAMS, *BUILDERS)
    return {name: build(language, env.options.node_modules or env.dir)
            for name, (language, _) in PROGRAMS.items() if names & {name, language}}


class Program:
    def __init__(self, c, name, command, port):
        self.name, self.log_path = name, os.path.join(c.dir, f"{name}.log")
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen([*command, name, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                            stderr=log, text=True, preexec_fn=die_with_parent)
        c.processes.append(self.process)
        self.answers = {kind: queue.SimpleQueue() for kind in self.process.stdout.readline().split()}
        expect(self.answers, f"{name} did not start:", self.log_tail())
        threading.Thread(target=self._read, daemon=True).start()

    def log_tail(self):
        with open(self.log_path, encoding="utf-8", errors="replace") as log:
            return log.read()[-1000:]

    def _read(self):
        for line in self.process.stdout:
            kind, answer = line.rstrip().split(" ", 1)
            self.answers[kind].put(answer)

    def begin(self, kind, key):
        os.write(self.process.stdin.fileno(), f"{kind} {key}\n".encode())

    def answer(self, kind):
        try:
            return self.answers[kind].get(timeout=CALL_TIMEOUT_S)
        except queue.Empty:
            raise AssertionError(f"{self.name} did not complete a call of kind {kind}: {self.log_tail()}") from None

    def call(self, kind, key):
        self.begin(kind, key)
        return self.answer(kind)


class Worker:
    """Repeats one kind of call, and checks each answer. After an error it continues with new keys."""

    def __init__(self, program, kind):
        self.program, self.kind = program, kind
        self.counters, self.errors = collections.Counter(), {}  # by key
        self.calls, self.failure = 0, None

    def work(self, running):
        try:
            while running.is_set():
                key = f"{self.program.name}:{self.kind}:{len(self.errors)}:{self.calls % KEYS}"
                answer = self.program.call(self.kind, key)
                if answer.startswith("error"):
                    self.errors[key] = answer
                    time.sleep(0.1)
                    continue
                self.counters[key] += 1
                expect(answer == str(self.counters[key]), f"call {self.counters[key]} on {key} returned {answer}")
                self.calls += 1
        except (AssertionError, OSError) as error:
            self.failure = f"{self.program.name}: {error}"

    def unexpected_errors(self):
        return [(key, error) for key, error in self.errors.copy().items() if error != TIMEOUTS.get((self.program.name, self.kind))]

    def check(self, c):
        for key in {*self.counters, *self.errors}:
            value, calls = int(c.execute("GET", key) or 0), self.counters[key]
            expect(calls <= value <= calls + (key in self.errors), f"{key} is {value} after {calls} calls")


class Workers:
    """One worker for each kind of call of each program, with the interface that fail_leader needs."""

    def __init__(self, env, programs):
        self.all = [Worker(p, kind) for p in programs for kind in p.answers]
        self.running, self.threads, self.allow_errors = threading.Event(), [], False
        env.cleanup(self.running.clear)

    def failures(self):
        return [f for w in self.all if (f := w.failure or (not self.allow_errors and w.unexpected_errors()))]

    def run(self):
        """Returns once every worker has begun and completed a call. The workers continue."""
        goals = {w: w.calls + 1 + bool(self.threads) for w in self.all}
        if not self.threads:
            self.running.set()
            self.threads = [threading.Thread(target=w.work, args=(self.running,), daemon=True) for w in self.all]
            for thread in self.threads:
                thread.start()

        def progressed():
            late = [(w.program.name, w.kind, list(w.errors.values())[-1:]) for w in self.all if w.calls < goals[w]]
            expect(not late, late)
            return True
        until(CALL_TIMEOUT_S, "every worker completes a call", lambda: self.failures() or progressed())
        expect(not self.failures(), self.failures())

    def rest(self):
        self.running.clear()
        while self.threads:
            self.threads.pop().join()
        expect(not self.failures(), self.failures())


def grow(c, workers):
    """Adds a node, splits a group and moves a leader's replica to the new node, under load."""
    def groups():
        return c.nodes[0].status()["groups"]

    def moved():
        group = groups()[0]
        c.nodes[0].do("SYNOD", "GROUP", "MOVE", group["id"], group["leader"], new.id)
        return any(r["node"] == new.id and r["votes"] for r in group["replicas"])
    workers.run()
    before = groups()
    expect(not isinstance(reply := c.execute("SYNOD", "GROUP", "SPLIT", before[0]["id"]), Err), reply)
    until(90, "the group splits", lambda: len(groups()) > len(before), pause=0.2)
    new = c.joined(c.newcomer().start(), seconds=60)
    until(90, "the new node has a replica", moved, pause=0.2)
    workers.run()


def restart(node, workers):
    workers.run()
    node.signal(signal.SIGTERM)
    expect(node.ended(60) == 0, node.log_text()[-400:])
    node.start().cluster.wait_ready(seconds=60)
    workers.run()


def count_through_faults(env, groups):
    """A call may fail only when the rolling restart reaches the programs' own node."""
    commands = build_selected(env)
    c = env.cluster(groups=groups, spares=1).up()
    own = c.nodes[0]
    workers = Workers(env, [Program(c, name, command, own.port) for name, command in commands.items()])
    for number in KILL_AND_FREEZE * env.scale(1, 5):
        fail_leader(env, workers, env.rng.choice(c.others(own)), number)
    grow(c, workers)
    for node in c.others(own):
        restart(node, workers)
    workers.allow_errors = True
    restart(own, workers)
    workers.rest()
    for worker in workers.all:
        worker.check(c)
    for name in commands:
        mine = [w for w in workers.all if w.program.name == name]
        print(f"# {name}: {sum(w.calls for w in mine)} calls; errors:",
              {w.kind: len(w.errors) for w in mine if w.errors}, flush=True)
    c.expect_equal_digests(60)


@scenario(limit=400, backends=("epoll",), real_timers=True)
def programs_count_through_faults_of_one_group(env):
    count_through_faults(env, "auto")


@scenario(limit=400, backends=("epoll",), real_timers=True)
def programs_count_through_faults_of_16_groups(env):
    count_through_faults(env, 16)


class Balancer:
    """Relays new connections to `node`. Drops the replies of `doomed` as soon as `key` exists."""

    def __init__(self, env, node):
        self.node, self.doomed, self.key = node, None, None
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        env.cleanup(self.listener.close)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._relay, args=(self.listener.accept()[0], self.node), daemon=True).start()

    def _relay(self, client, node):
        with contextlib.suppress(OSError), client, socket.create_connection(node.address) as server:
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                if source is client:
                    server.sendall(data)
                elif node is not self.doomed or node.do("EXISTS", self.key) == 0:
                    client.sendall(data)


def lose_replies(c, balancers, kind):
    """Kills the programs' node after their calls have taken effect. Returns {library: outcome}."""
    own = next(iter(balancers.values())).node
    calling = {p: b for p, b in balancers.items() if kind in PROGRAMS[p.name][1]}
    for program, balancer in calling.items():
        balancer.key, balancer.doomed = f"{program.name}:{kind}:lost", own
        program.begin(kind, balancer.key)
    until(60, "the calls take effect", lambda: own.do("EXISTS", *(b.key for b in calling.values())) == len(calling))
    for balancer in balancers.values():
        balancer.node = c.others(own)[0]
    own.kill()
    outcomes = {}
    for program, balancer in calling.items():
        answer, value = program.answer(kind), int(c.execute("GET", balancer.key))
        known = {("1", 1): ONCE, ("2", 2): TWICE, ("error", 1): ERROR}
        outcomes[program.name] = known.get((answer.split()[0], value), f"{answer.split()[0]}, applied {value} times")
        print(f"# {program.name}, {kind}: {outcomes[program.name]} ({answer[:100]})", flush=True)
        balancer.doomed = None
    own.start().cluster.wait_ready(seconds=60)
    return outcomes


@scenario(limit=400, backends=("epoll",), real_timers=True)
def programs_recover_as_documented_when_their_own_node_dies(env):
    commands = build_selected(env)
    c = env.cluster(groups="auto").up()
    balancers = {}
    for name, command in commands.items():
        balancer = Balancer(env, c.nodes[0])
        balancers[Program(c, name, command, balancer.port)] = balancer
    workers = Workers(env, balancers)
    workers.run()
    workers.rest()
    workers.allow_errors = True
    wrong = []
    for kind in sorted({kind for name in commands for kind in PROGRAMS[name][1]}):
        wrong += [(name, kind, outcome) for name, outcome in lose_replies(c, balancers, kind).items() if outcome != PROGRAMS[name][1][kind]]
        workers.run()  # every kind of call works again
        workers.rest()
    expect(not wrong, "undocumented outcomes:", wrong)


if __name__ == "__main__":
    sys.exit(main())
