#!/usr/bin/env python3
"""Follow mode on real processes: the paths that the simulator lacks, such as dump payloads, jobs,
imports and backups.
"""
import os
import re
import sys
import urllib.request

from harness import Err, expect, free_ports, main, run, scenario, until
from restore import backed_up_cluster, delete, restore, wait_point


def attached(node):
    conn = node.conn()
    expect(conn.do("SYNOD", "FOLLOW", "ATTACH") == 1)
    return conn


def expect_readonly(reply):
    expect(isinstance(reply, Err) and reply.startswith("READONLY") and "--promote" in reply, reply)


@scenario(backends=("epoll",), real_timers=True)
def expired_data_and_checkpoints_survive_the_death_of_all_nodes(env):
    c, http_port = env.cluster(groups=4), free_ports(1)
    c.nodes[1].extra = ["--http", f"127.0.0.1:{http_port}"]
    c.up()
    expect(c.execute("SYNOD", "FOLLOW", "START") == 1)
    with attached(c.nodes[0]) as tool:
        tool.do("HSETEX", "hash", "PXAT", 1000, "FIELDS", 1, "f", 5)
        expect(tool.do("RESTORE", "copy", 2000, tool.do("DUMP", "hash"), "ABSTTL") == b"OK")
        expect(tool.do("SYNOD", "FOLLOW", "ADVANCE", "source", "", "1") == b"OK")
    c.restart_all()
    expect_readonly(c.execute("SET", "key", 1))
    expect(c.execute("HGETALL", "copy") == [])
    status = run([env.synod, "status", "--at", "%s:%d" % c.nodes[1].address], check=True).stdout
    expect("follow mode: on" in status, status)
    with urllib.request.urlopen(f"http://127.0.0.1:{http_port}/metrics") as page:
        expect(re.search(rb"^synod_follow_mode(\{.*\})? 1$", page.read(), re.M))
    with attached(c.nodes[2]) as tool:
        replies = tool.pipeline([("MULTI",), ("SYNOD", "FOLLOW", "ADVANCE", "source", "1", "2"), ("PERSIST", "copy"),
                                 ("HPERSIST", "copy", "FIELDS", 1, "f"), ("EXEC",)])
        expect(replies[-1] == [b"OK", 1, [1]], replies)
    expect(c.execute("SYNOD", "FOLLOW", "STOP") == b"OK")
    until(20, "the expired hash is deleted", lambda: c.execute("DBSIZE") == 1)
    expect(c.execute("HGET", "copy", "f") == b"5")


@scenario(backends=("epoll",))
def jobs_and_imports_cannot_write(env):
    c = env.cluster(nodes=1, groups=2).up()
    at, dump = "%s:%d" % c.any().address, f"{env.dir}/dump.rdb"
    c.execute("HSET", "package", "size", 5, "section", "a")
    run([env.synod, "export", dump, "--at", at], check=True)
    expect(c.execute("SYNOD", "FOLLOW", "START") == 1)
    done = run([env.synod, "import", dump, "--replace", "--at", at])
    expect(done.returncode == 1 and "READONLY" in done.stderr + done.stdout, done)
    query = ("MAP", "SUM", "FIELD", "size", "BY", "section")
    for name, output in (("writes", ("INTO", "sum:")), ("returns", ("RETURN",))):
        c.execute("JOB", "SUBMIT", name, *query, *output)
        until(40, "the job ends", lambda name=name: c.execute("JOB", "WAIT", name, 1000))
    expect("READONLY" in str(c.execute("JOB", "STATUS", "writes")), c.execute("JOB", "STATUS", "writes"))
    result = c.execute("JOB", "RESULT", "returns")
    expect(result[:2] == [b"rows", [[b"a", b"5"]]], result, c.execute("JOB", "STATUS", "returns"))
    expect(c.execute("DBSIZE") == 1)


@scenario(backends=("epoll",), real_timers=True)
def a_restored_cluster_is_writable_and_has_no_checkpoints(env):
    target = [f"{env.dir}/backups"]
    os.mkdir(target[0])
    c = backed_up_cluster(env, target, nodes=1, groups=2).up()
    wait_point(c)
    expect(c.execute("SYNOD", "FOLLOW", "START") == 1)
    with attached(c.any()) as tool:
        replies = tool.pipeline([("SET", "key", 1), ("SYNOD", "FOLLOW", "ADVANCE", "source", "", "1")])
        expect(replies == [b"OK"] * 2, replies)
    point = wait_point(c)
    delete(c)
    restore(c, target, point)
    expect(c.execute("SYNOD", "FOLLOW", "STATUS") == [b"state", b"off", b"run", 0, b"sources", []])
    expect(c.execute("GET", "key") == b"1" and c.execute("SET", "key", 2) == b"OK")


sys.exit(main(__doc__))
