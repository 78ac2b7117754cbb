#!/usr/bin/env python3
"""What somebody who has just installed a server does with it.  basic_usage.py SYNOD [--long]"""
import os
import signal
import sys

sys.dont_write_bytecode = True  # the source tree stays as it is
from harness import Closed, Err, expect, main, run, scenario, until


@scenario(backends=("epoll",))
def a_log_that_was_moved_away_is_begun_anew_at_sighup(env):
    c = env.cluster(nodes=1).up()
    n = c.nodes[0]
    log = os.readlink(f"/proc/{n.process.pid}/fd/1")
    os.rename(log, log + ".1")
    n.signal(signal.SIGHUP)
    until(10, "a new log", lambda: os.path.exists(log) and "opened again" in open(log).read())
    expect(n.do("PING") == b"PONG", "it goes on")
    expect(os.readlink(f"/proc/{n.process.pid}/fd/2") == log, "errors go to the new one too")


@scenario(backends=("epoll",))
def few_descriptors_lower_maxclients_and_that_is_said(env):
    c = env.cluster(nodes=1)
    n = c.nodes[0]
    n.prefix = ["prlimit", "--nofile=200:200"]
    c.up()
    expect("maxclients is 100, not 10000" in n.said(), n.said())
    with n.conn() as conn:
        expect(conn.do("CONFIG", "GET", "maxclients") == [b"maxclients", b"100"])
        expect(isinstance(conn.do("CONFIG", "SET", "maxclients", "101"), Err), "more clients than there are descriptors for")
        more = [n.conn() for _ in range(99)]
        expect(all(one.do("SET", "a", "1") == b"OK" for one in more), "as many as it said are served")
        with n.conn() as late:
            expect("max number of clients" in late.reply(), "one more is told why")
    for one in more:
        one.close()


@scenario(backends=("epoll",))
def a_shutdown_ends_the_node_and_answers_nothing(env):
    n = env.cluster(nodes=1).up().nodes[0]
    with n.conn() as conn:
        conn.send("SHUTDOWN", "NOSAVE")
        try:
            raise AssertionError(f"it answered {conn.reply()}")
        except Closed:
            pass
    expect(n.ended() == 0, "its exit status")


@scenario(backends=("epoll",))
def a_second_cluster_at_the_same_ports_is_not_said_to_be_up(env):
    port, home = env.cluster().up().nodes[0].port, env.dir + "/second"
    env.cleanup(lambda: run([env.synod, "cluster", "down", "--dir", home]))
    done = run([env.synod, "cluster", "up", "--dir", home, "--port", str(port)])
    expect(done.returncode == 1 and "in use" in done.stderr, done)


if __name__ == "__main__":
    sys.exit(main())
