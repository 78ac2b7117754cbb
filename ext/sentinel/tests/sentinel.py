#!/usr/bin/env python3
"""Runs client libraries in Sentinel mode while the master is killed and while it is drained.

Usage: sentinel.py SYNOD [--node-modules DIR] [--long]

Each library connects with its example from docs/how-to/sentinel.md. The default is redis-py,
ioredis and node-redis. --long, as in `make test JOB=apps`, adds Sidekiq, Celery and more faults.

A writer program gets that example in $CONNECT. Until the file $STOP exists, it submits the numbers
1, 2, 3 and so on, and prints "ok NUMBER PORT" or "error TEXT" for each. It then prints "stopped".
A plain client adds its numbers to the set done:NAME, and a queue's worker appends them to $DONE.
Celery's worker also appends each number that reached its socket to $DELIVERED.

Only a kill may lose a job. After an orderly close, a missing job must have been delivered.
"""
import collections
import os
import pathlib
import re
import signal
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, die_with_parent, expect, free_ports, main, scenario, until
from programs import npm_folder, tool

HERE = pathlib.Path(__file__).resolve().parent
GUIDE = pathlib.Path(__file__).resolve().parents[3] / "docs/how-to/sentinel.md"
PLAIN, QUEUES = ("redis-py", "ioredis", "node-redis"), ("Sidekiq", "Celery")
LISTENING = ("ioredis", "node-redis")  # these follow the events
LOST_MAX = 2  # per queue and kill: each worker thread may have just taken a job with BRPOP
LONG = "--long" in sys.argv


def example(name, nodes):
    """Returns the guide's example for a library, with the addresses of `nodes`."""
    code = re.search(rf"^### {name}\n\n```\w+\n(.*?)^```", GUIDE.read_text(), re.M | re.S)[1]
    return re.sub(r"10\.0\.0\.(\d)(\D+)26379", lambda m: f"127.0.0.1{m[2]}{nodes[int(m[1]) - 1].sentinel_port}", code)


class Writer:
    def __init__(self, env, c, name):
        self.c, self.name = c, name
        self.out, self.log, self.done_file, self.stop_file = (pathlib.Path(env.dir, f"{name}.{end}") for end in ("out", "log", "done", "stop"))
        if name in LISTENING:
            command = ["node", os.path.join(npm_folder(env), "sentinel.js")]
        elif name == "Sidekiq":
            command = tool("sidekiq") and ["ruby", os.path.join(HERE, "sentinel_writer.rb")]
        else:
            command = [sys.executable, "-B", os.path.join(HERE, "sentinel_writer.py")]
        self.delivered_file = pathlib.Path(env.dir, f"{name}.delivered")
        self.done_file.touch()
        self.delivered_file.touch()
        self.at_risk = set()  # the jobs that a kill may have lost
        variables = {**os.environ, "CONNECT": example(name, c.nodes), "DONE": self.done_file, "STOP": self.stop_file,
                     "DELIVERED": self.delivered_file}
        with self.out.open("w") as out, self.log.open("w") as log:
            self.process = subprocess.Popen([*command, name], env=variables, stdin=subprocess.DEVNULL, stdout=out, stderr=log,
                                            start_new_session=True, preexec_fn=die_with_parent)
        env.cleanup(lambda: (os.killpg(self.process.pid, signal.SIGKILL), self.process.wait()))

    def acknowledged(self):
        """Returns [(number, port of the node)]."""
        return [(int(n), int(port)) for n, port in re.findall(r"^ok (\d+) (\d+)\n", self.out.read_text(), re.M)]

    def errors(self):
        return collections.Counter(re.findall(r"^error (\w[\w:]*):", self.out.read_text(), re.M))

    def done(self):
        numbers = self.done_file.read_text().split() if self.name in QUEUES else self.c.any().do("SMEMBERS", f"done:{self.name}")
        return set(map(int, numbers))

    def wait(self, what, check):
        try:
            until(60, f"{self.name} {what}", check, pause=0.1)
        except AssertionError as error:
            raise AssertionError(f"{error}; output: {self.out.read_text()[-300:]}; log: {self.log.read_text()[-900:]}") from None

    def wait_progress(self):
        last = max((n for n, _ in self.acknowledged()), default=0)
        self.wait("makes progress", lambda: max(self.done(), default=0) > last + 5)

    def wait_at(self, node):
        self.wait(f"uses node {node.number}", lambda: self.acknowledged()[-1][1] == node.port)

    def note_kill(self):
        """Call this once the writer has recovered from a kill."""
        if self.name in QUEUES:
            self.wait_progress()
            self.at_risk = set(range(max(self.done()))) - self.done()

    def has_lost_nothing(self, numbers):
        missing = numbers - self.done() - set(map(int, self.delivered_file.read_text().split()))
        return missing <= self.at_risk and len(missing) <= LOST_MAX

    def finish(self):
        self.stop_file.touch()
        self.wait("stops", lambda: "stopped\n" in self.out.read_text())
        numbers = {n for n, _ in self.acknowledged()}
        self.wait("completes its last acknowledged number", lambda: max(numbers) in self.done())
        self.wait("completes the earlier numbers", lambda: self.has_lost_nothing(numbers))
        print(f"# {self.name}: {len(numbers)} acknowledged, {len(numbers - self.done())} lost, errors: {dict(self.errors())}")


def authenticate(n, own_port=True):
    def conn(timeout=15.0):
        it = Conn(n.address, timeout)
        it.do("AUTH", "secret")
        return it
    n.conn = conn
    n.sentinel_port = free_ports(1) if own_port else n.port
    n.extra = ["--requirepass", "secret", "--sentinel-port", str(n.sentinel_port if own_port else 0)]
    return n


def master_of(c, *excluded):
    """Waits until the running nodes agree on a master. The excluded nodes are neither asked nor accepted."""
    nodes = [n for n in c.others(*excluded) if n.alive()]

    def agreed():
        answers = [n.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") for n in nodes]
        return next((n for n in nodes if all(a == [b"127.0.0.1", b"%d" % n.port] for a in answers)), None)
    return until(30, "the nodes agree on a master", agreed)


def start(env, own_port=True):
    """Without `own_port`, the libraries use the client ports as sentinels."""
    c = env.cluster(groups=env.scale("auto", 16), spares=1)
    for n in c.nodes:
        authenticate(n, own_port)
    c.up()
    writers = [Writer(env, c, name) for name in PLAIN + (QUEUES if env.long else ())]
    all_progress(writers)
    return c, writers


def all_progress(writers):
    for w in writers:
        w.wait_progress()


def all_move(writers, names, node):
    for w in writers:
        if w.name in names:
            w.wait_at(node)
    all_progress(writers)


def kill_master(c, writers):
    old, began = master_of(c), time.monotonic()
    old.kill()
    new = master_of(c)
    print(f"# node {new.number} was named {time.monotonic() - began:.1f} s after the kill")
    all_move(writers, PLAIN, new)
    for w in writers:
        w.note_kill()
    c.wait_ready([old.start()])


def drain_master(c, writers):
    c.joined(authenticate(c.newcomer()).start())
    old = master_of(c)
    until(30, "the drain starts", lambda: old.do("SYNOD", "NODE", "DRAIN", old.id) == b"OK")
    all_move(writers, LISTENING, master_of(c, old))
    return old


@scenario(limit=200, backends=("epoll",), real_timers=True)
def clients_follow_a_master_that_is_killed_and_one_that_is_drained(env, own_port=True):
    c, writers = start(env, own_port)
    kill_master(c, writers)
    drained = drain_master(c, writers)
    drained.signal(signal.SIGTERM)
    expect(drained.ended() == 0, "the drained node failed to stop")
    all_move(writers, PLAIN, master_of(c))
    for w in writers:
        w.finish()


def the_client_ports_serve_as_sentinels_too(env):
    clients_follow_a_master_that_is_killed_and_one_that_is_drained(env, own_port=False)


def a_drain_causes_no_error_and_loses_no_job(env):
    c, writers = start(env)
    old = drain_master(c, writers)
    until(120, "the node is empty", lambda: all(r["node"] != old.id for g in old.status()["groups"] for r in g["replicas"]), pause=0.5)
    all_progress(writers)
    for w in writers:
        w.finish()
        expect({n for n, _ in w.acknowledged()} <= w.done(), w.name, "lost a job")
        expect(not w.errors(), w.name, w.out.read_text()[-400:])


def with_sentinel_close_clients_all_clients_leave_a_former_master(env):
    c, writers = start(env)
    old = master_of(c)
    expect(old.do("CONFIG", "SET", "sentinel-close-clients", "yes") == b"OK")
    expect(old.do("SENTINEL", "FAILOVER", "mymaster") == b"OK")
    all_move(writers, PLAIN, master_of(c, old))
    for w in writers:
        w.finish()


if __name__ == "__main__":
    for each in (the_client_ports_serve_as_sentinels_too, a_drain_causes_no_error_and_loses_no_job,
                 with_sentinel_close_clients_all_clients_leave_a_former_master) if LONG else ():
        scenario(limit=200, backends=("epoll",), real_timers=True)(each)
    sys.exit(main())
