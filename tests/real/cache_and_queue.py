#!/usr/bin/env python3
"""Runs Django with an LRU cache in database 1 and Celery in database 0, through HAProxy's round
robin over three nodes, while one node is killed. The cache must evict, and no job may be lost.

Usage: cache_and_queue.py SYNOD

`make test JOB=apps` runs this test. The application is tests/apps/cached_site.py.
"""
import importlib.util
import os
import pathlib
import re
import signal
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Skip, die_with_parent, expect, free_ports, main, scenario, until
from programs import APPS

LIMIT, PAGE_BYTES = 2 << 20, 20000
REQUESTS = 3 * LIMIT // PAGE_BYTES  # before the kill, and again after it
TRIES = 4
HAPROXY = "/usr/sbin/haproxy"
CONFIG = """
global
    maxconn 100
    nbthread 1
listen synod
    bind 127.0.0.1:{port}
    balance roundrobin
    option httpchk GET /readyz
    option redispatch 1
    timeout connect 2s
    timeout client 1h
    timeout server 1h
"""


def spawn(env, command, out, log):
    with out.open("a") as stdout, log.open("a") as stderr:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, start_new_session=True, preexec_fn=die_with_parent)
    env.cleanup(lambda: stop(process))
    return process


def stop(process):
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def start_proxy(env, c):
    port, config, log = free_ports(1), pathlib.Path(c.dir, "haproxy.cfg"), pathlib.Path(c.dir, "haproxy.log")
    config.write_text(CONFIG.format(port=port) + "".join(f"    server n{n.number} 127.0.0.1:{n.port} check port {n.port + 1000} inter 500\n" for n in c.nodes))
    spawn(env, [HAPROXY, "-db", "-f", config], log, log)

    def reached():
        with Conn(("127.0.0.1", port)) as conn:
            return conn.do("CLUSTER", "MYID")
    until(30, "the proxy spreads connections over all nodes", lambda: len({reached() for _ in c.nodes}) == len(c.nodes))
    return port


def evicted(nodes):
    return sum(int(re.search(rb"evicted_keys:(\d+)", n.do("INFO", "stats"))[1]) for n in nodes)


def cached_keys(node):
    with node.conn() as conn:
        conn.do("SELECT", 1)
        return conn.do("KEYS", "*")


class Site:
    def __init__(self, env, c, port):
        self.dir = pathlib.Path(c.dir)
        (self.dir / "done").touch()
        self.process = spawn(env, [sys.executable, "-B", os.path.join(APPS, "cached_site.py"), str(port), self.dir], self.dir / "out", self.dir / "log")

    def lines(self, word, file="out"):
        return re.findall(rf"^{word} ?(.*)\n", (self.dir / file).read_text(), re.M)

    def wait(self, what, check):
        try:
            until(120, what, check, pause=0.2)
        except AssertionError as error:
            raise AssertionError(f"{error}; errors: {self.lines('error')[-3:]}; log: {(self.dir / 'log').read_text()[-900:]}") from None

    def serve(self, count):
        goal = len(self.lines("ok")) + count
        self.wait(f"{count} more requests succeed", lambda: len(self.lines("ok")) >= goal)

    def finish(self):
        """Stops the requests, and waits for the last job of each queue. Returns the lost jobs by queue."""
        (self.dir / "stop").touch()
        self.wait("the requests stop", lambda: self.lines("stopped"))
        served = self.lines("ok")
        submitted = {"backlog": served, "idle": [n for n in served if int(n) <= 20], "live": [n for n in served if int(n) % 10 == 0]}
        for queue, jobs in submitted.items():
            self.wait(f"the last job of the queue {queue} has run", lambda q=queue, last=jobs[-1]: last in self.lines(q, "done"))
        stop(self.process)
        return {q: set(jobs) - set(self.lines(q, "done")) for q, jobs in submitted.items()}


def attempt(env, groups):
    """Returns the jobs that the live worker lost."""
    c = env.cluster(groups=groups)
    for n in c.nodes:
        n.extra = ["--http", f"127.0.0.1:{n.port + 1000}"]
    c.up()
    reply = c.execute("CONFIG", "SET", "maxmemory-db1", LIMIT, "maxmemory-policy-db1", "allkeys-lru")
    expect(reply == b"OK", reply)
    site = Site(env, c, start_proxy(env, c))
    site.serve(REQUESTS)
    site.wait("the cache evicts", lambda: evicted(c.nodes))
    site.wait("the worker has caught up", lambda: len(site.lines("live", "done")) >= len(site.lines("ok")) // 10 - 1)
    victim = c.leader_of("backlog")
    before = evicted(c.others(victim))
    victim.kill()
    site.serve(REQUESTS)
    lost = site.finish()
    site.wait("the cache is within 10 % of its limit", lambda: len(cached_keys(c.any())) * PAGE_BYTES <= 1.1 * LIMIT)
    keys, after = cached_keys(c.any()), evicted(c.others(victim))
    print(f"# {len(site.lines('ok'))} requests succeeded and {len(site.lines('error'))} failed; {len(keys)} pages are cached; "
          f"{after - before} were evicted after the kill; lost jobs: {sum(map(len, lost.values()))}")
    expect(after > before, "nothing was evicted after the kill")
    expect(len(keys) * PAGE_BYTES >= LIMIT / 2, f"only {len(keys)} pages are left")
    expect(not lost["backlog"] and not lost["idle"], "waiting jobs were lost:", lost)
    c.down()
    return lost["live"]


def the_cache_evicts_and_no_job_is_lost(env, groups):
    """Celery takes a job with BRPOP, so the one job whose reply dies with the node is lost, as with
    Redis (docs/reference/compatibility.md). A run that loses exactly one running job is repeated.
    """
    if not os.path.exists(HAPROXY) or not importlib.util.find_spec("django_redis"):
        raise Skip("HAProxy or django-redis is not installed; run tools/deps --apps")
    for _ in range(TRIES):
        lost = attempt(env, groups)
        if len(lost) != 1:
            break
        print("# repeating the run, because the worker lost the job that it was taking at the kill")
    expect(not lost, "jobs were lost:", lost)


@scenario(limit=400, backends=("epoll",), real_timers=True)
def the_cache_evicts_and_no_job_is_lost_with_the_default_layout(env):
    the_cache_evicts_and_no_job_is_lost(env, "auto")


@scenario(limit=400, backends=("epoll",), real_timers=True)
def the_cache_evicts_and_no_job_is_lost_with_16_groups(env):
    the_cache_evicts_and_no_job_is_lost(env, 16)


if __name__ == "__main__":
    sys.exit(main())
