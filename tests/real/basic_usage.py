#!/usr/bin/env python3
"""Basic operation of a newly installed server.

Usage: basic_usage.py SYNOD [--long]
"""
import json
import os
import signal
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Closed, Err, expect, free_ports, main, run, scenario, until


@scenario(backends=("epoll",), real_timers=True, tag="ci")
def sighup_reopens_a_rotated_log_file(env):
    c = env.cluster(nodes=1).up()
    n = c.nodes[0]
    log = os.readlink(f"/proc/{n.process.pid}/fd/1")
    os.rename(log, log + ".1")
    n.signal(signal.SIGHUP)
    until(10, "the log file is reopened", lambda: os.path.exists(log) and "reopened the log file" in open(log).read())
    expect(n.do("PING") == b"PONG", "the node does not reply after SIGHUP")
    expect(os.readlink(f"/proc/{n.process.pid}/fd/2") == log, "stderr does not point to the new log file")


@scenario(backends=("epoll",))
def a_low_descriptor_limit_lowers_maxclients_and_is_logged(env):
    c = env.cluster(nodes=1)
    n = c.nodes[0]
    n.prefix = ["prlimit", "--nofile=200:200"]
    c.up()
    expect("maxclients is reduced to 100 from 10000" in n.log_text(), n.log_text())
    with n.conn() as conn:
        expect(conn.do("CONFIG", "GET", "maxclients") == [b"maxclients", b"100"])
        expect(isinstance(conn.do("CONFIG", "SET", "maxclients", "101"), Err), "maxclients was raised above the descriptor limit")
        more = [n.conn() for _ in range(99)]
        expect(all(one.do("SET", "a", "1") == b"OK" for one in more), "fewer than maxclients clients were served")
        with n.conn() as late:
            expect("max number of clients" in late.reply(), "the client above the limit did not receive the reason")
    for one in more:
        one.close()


@scenario(backends=("epoll",), real_timers=True)
def io_threads_serve_clients_but_not_peers_and_are_off_on_small_machines(env):
    c = env.cluster(nodes=3, groups=1)
    forced, small, narrow = c.nodes
    forced.extra = ["--io-threads", "3", "--fault", "move-one-in=0"]
    small.extra = ["--io-threads", "auto", "--profile", "small"]
    narrow.extra = ["--io-threads", "auto"]
    narrow.prefix = ["taskset", "-c", ",".join(map(str, sorted(os.sched_getaffinity(0))[:2]))]
    c.up()
    with forced.conn() as conn:
        until(20, "the threads serve one connection", lambda: b"\nio_threaded_clients:1\r" in conn.do("INFO", "server"))
        expect(b"\nio_threads:3\r\nio_threads_active:1\r" in conn.do("INFO", "server"))
        expect(conn.do("CONFIG", "GET", "io-threads") == [b"io-threads", b"3"])
    for n in small, narrow:
        expect(b"\nio_threads:0\r\nio_threads_active:0\r" in n.do("INFO", "server"), f"node {n.number} has I/O threads")
        expect(n.do("CONFIG", "GET", "io-threads") == [b"io-threads", b"1"])
        expect(b"\njob_tasks_max:1\r" in n.do("INFO", "everything"), f"node {n.number} runs several tasks at once")
    c.down()


@scenario(backends=("epoll",), real_timers=True)
def shutdown_stops_the_node_without_a_reply(env):
    n = env.cluster(nodes=1).up().nodes[0]
    with n.conn() as conn:
        conn.send("SHUTDOWN", "NOSAVE")
        try:
            raise AssertionError(f"SHUTDOWN replied {conn.reply()}")
        except Closed:
            pass
    expect(n.ended() == 0, "the exit status is not 0")


@scenario(backends=("epoll",))
def cluster_up_fails_when_another_cluster_uses_the_ports(env):
    port, home = env.cluster().up().nodes[0].port, env.dir + "/second"
    env.cleanup(lambda: run([env.synod, "cluster", "down", "--dir", home]))
    done = run([env.synod, "cluster", "up", "--dir", home, "--port", str(port)])
    expect(done.returncode == 1 and "in use" in done.stderr, done)


@scenario(backends=("epoll",))
def the_dead_node_timeout_is_set_with_a_unit_or_in_milliseconds(env):
    n = env.cluster(nodes=1).up().nodes[0]
    name = "dead-node-timeout"
    for value, wanted_ms in (("2m", 120000), ("7000ms", 7000)):
        run([env.synod, "set", name, value, "--at", f"{n.host}:{n.port}"], check=True)
        until(10, f"{name} is {value}", lambda: json.loads(n.do("SYNOD", "STATUS"))["cluster"]["dead_node_timeout_ms"] == wanted_ms)
    expect(n.do("SYNOD", "SET", "dead-node-timeout-ms", 8000) == b"OK")


@scenario(backends=("epoll",))
def a_local_cluster_starts_with_the_options_in_its_cluster_conf(env):
    port, home = free_ports(1), env.dir + "/local"
    os.mkdir(home)
    with open(home + "/cluster.conf", "w") as conf:
        conf.write(f"nodes 1\nport {port}\ngroups 1\ndead-node-timeout 7s\nwal-segment-size 8\n")
    env.cleanup(lambda: run([env.synod, "cluster", "down", "--dir", home]))
    run([env.synod, "cluster", "up", "--dir", home], check=True)
    status = [env.synod, "status", "--json", "--at", f"127.0.0.1:{port}"]
    until(10, "the timeout is 7 s", lambda: json.loads(run(status).stdout)["cluster"].get("dead_node_timeout_ms") == 7000)


@scenario(backends=("epoll",))
def a_local_cluster_keeps_the_options_that_up_does_not_name(env):
    port, home = free_ports(1), env.dir + "/local"

    def up(*options):
        run([env.synod, "cluster", "down", "--dir", home])
        return run([env.synod, "cluster", "up", "--dir", home, *options])

    def expect_options(done, *wanted):
        with open(home + "/node1.pid") as pid, open(f"/proc/{pid.read().split()[0]}/cmdline") as line:
            words = line.read().split("\0")
        names = {"--read-mode", "--log-level", "--ordered-pipelines", "--wal-segment-size", "--colocate", "--tls-only"}
        got = sorted(f"{name} {value}" for name, value in zip(words, words[1:]) if name in names)
        expect(done.returncode == 0 and got == sorted(["--tls-only yes", *wanted]), got, done)

    env.cleanup(lambda: run([env.synod, "cluster", "down", "--dir", home]))
    expect_options(up("--nodes", "1", "--port", str(port), "--secure", "--read-mode", "quorum", "--ordered-pipelines", "no"),
                   "--read-mode quorum", "--ordered-pipelines no")
    with open(home + "/cluster.conf", "a") as conf:
        conf.write("wal-segment-size 64mb\nlog-level warn\nlog-level warn\n")
    wanted = ("--read-mode quorum", "--ordered-pipelines yes", "--log-level info", "--wal-segment-size 64mb")
    expect_options(up("--log-level", "info", "--ordered-pipelines", "yes"), *wanted)
    done = up("--colocate", "none")
    expect(done.returncode == 1 and "has exited" in done.stderr, done)
    expect_options(up(), *wanted)


@scenario(backends=("epoll",))
def a_wrong_port_or_password_gets_true_advice(env):
    def expect_advice(port, advice, **variables):
        done = run([env.synod, "status", "--at", f"127.0.0.1:{port}"], env={**os.environ, **variables})
        expect(done.returncode == 1 and advice in done.stderr, done)
        return done.stderr

    c = env.cluster(nodes=1)
    n = c.nodes[0]
    n.extra = ["--http", f"{n.host}:{n.port + 1000}"]
    c.up()
    expect("TLS" not in expect_advice(n.port + 10000, "peer port"))
    expect_advice(n.port + 10000, "peer port", SYNOD_PASSWORD="secret")
    expect_advice(n.port + 1000, "HTTP")
    expect_advice(1, "check that a node is running")
    expect(n.do("CONFIG", "SET", "requirepass", "secret") == b"OK")
    expect_advice(n.port, "set SYNOD_PASSWORD")
    expect_advice(n.port, "check SYNOD_USER and SYNOD_PASSWORD", SYNOD_PASSWORD="wrong")


if __name__ == "__main__":
    sys.exit(main())
