#!/usr/bin/env python3
"""Compatibility between versions.

Usage: upgrade.py SYNOD [--before OLDER [--only recorded]]

By default, reads a data directory that the previous version wrote (tests/previous_version). With
that version's binary, as in `make upgrade-test`, a loaded cluster is upgraded node by node, rolled
back, and upgraded permanently. `--only recorded` regenerates tests/previous_version after its
commit has changed.
"""
import os
import re
import signal
import socket
import sys
import tarfile
import threading

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Load, Skip, expect, main, scenario, until

BEFORE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../previous_version")
MANY = [str(i) for i in range(300)]
SAMPLES = [  # (write command, read command, expected reply); # is replaced by a tag
    (["SET", "#s", "ab" * 40000], ["GETRANGE", "#s", 79990, -1], b"ababababab"),
    (["SET", "#t", 1, "EXAT", 2 ** 35], ["EXPIRETIME", "#t"], 2 ** 35),
    (["HSET", "#h", "f", "v"], ["HGETALL", "#h"], [b"f", b"v"]),
    (["HSET", "#H", *MANY], ["HGET", "#H", 200], b"201"),
    (["RPUSH", "#l", *MANY], ["LINDEX", "#l", 222], b"222"),
    (["SADD", "#e", *MANY], ["SISMEMBER", "#e", 77], 1),
    (["ZADD", "#z", *MANY], ["ZRANK", "#z", 201], 100),
    (["XADD", "#x", "1-1", "f", "v"], ["XRANGE", "#x", "-", "+"], [[b"1-1", [b"f", b"v"]]]),
    (["MSET", "{a}#", 1, "{b}#", 2], ["MGET", "{a}#", "{b}#"], [b"1", b"2"]),
    (["EVAL", "return redis.call('incr', KEYS[1])", 1, "#n"], ["GET", "#n"], b"1"),
    (["IDEMPOTENT", "#", "INCR", "#i"], ["IDEMPOTENT", "#", "INCR", "#i"], 1),
]


def tagged(args, tag):
    return [str(word).replace("#", tag) for word in args]


def write(node, tag):
    for args, _, _ in SAMPLES:
        reply = node.do(*tagged(args, tag))
        expect(not isinstance(reply, Err), args[:2], reply)


def read(node, *tags, samples=SAMPLES):
    for tag in tags:
        for _, args, right in samples:
            reply = node.cluster.execute(*tagged(args, tag), node=node)
            expect(reply == right, tag, args, reply)


def cluster_version(node):
    """Returns the node's cluster version. Releases before cluster version 1 report none, which
    counts as 0.
    """
    match = re.search(rb"cluster_level:(\d+)", node.do("INFO"))
    return int(match[1]) if match else 0


def older(env, **kwargs):
    if not env.options.before:
        raise Skip("make upgrade-test builds the previous version")
    c = env.cluster(**kwargs)
    c.synod = os.path.abspath(env.options.before)
    return c


@scenario(backends=("epoll",))
def the_data_files_and_wal_of_the_previous_version_are_readable(env):
    c = env.cluster(nodes=1, groups=2, log_mib=8)
    with tarfile.open(os.path.join(BEFORE, "data.tar.xz")) as data:
        data.extractall(c.nodes[0].dir)
    n = c.up().any()
    *lasting, (args, _, _) = SAMPLES
    done = tuple(c.execute(*tagged(args, tag)) for tag in ("logged", "flushed"))
    expect(set(done) <= {1, 2}, "a token is kept for a day, after which its request runs once more; got", done)
    read(n, "flushed", "logged", samples=lasting)
    until(10, "the cluster version rises", lambda: cluster_version(n) > 0)
    c.restart_all()
    read(n, "flushed", "logged", samples=lasting)
    expect(done == tuple(c.execute(*tagged(args, tag)) for tag in ("logged", "flushed")))


@scenario(limit=300, backends=("epoll",))
def a_loaded_cluster_is_upgraded_rolled_back_and_upgraded_permanently(env):
    c = older(env).up()
    old, old_version, tags = c.synod, cluster_version(c.any()), []

    def restart(n, *args):
        n.signal(signal.SIGTERM)
        expect(n.ended() == 0, n.log_text()[-300:])
        n.start(*args)

    with Load(c.nodes, pause=0.002) as load:
        for c.synod, args in ((env.synod, ["--hold-level"]), (old, []), (env.synod, [])):
            for n in c.nodes:
                load.wait_progress(1000)
                expect(all(cluster_version(other) == old_version for other in c.nodes), "the cluster version rose too early")
                restart(n, *args)
                c.wait_ready()
                until(30, "the node leads a group again", lambda n=n: any(g["leader"] == n.id for g in n.status()["groups"]) and c.leaders_stable())
                tags.append(f"step{len(tags)}")
                write(n, tags[-1])
                for other in c.nodes:
                    read(other, *tags)
        until(10, "the cluster version rises", lambda: all(cluster_version(n) > old_version for n in c.nodes))
    load.check(c.any())
    c.expect_equal_digests()
    print(f"# {load.count()} writes acknowledged; other replies: {load.replies}")
    c.synod = old
    restart(n)
    # A release without cluster versions cannot check them. Its peers reject it, unless it stops
    # earlier at the first entry of a newer format in its own WAL.
    reasons = ["upgraded beyond"] + (["cannot be applied"] if old_version == 0 else [])
    until(15, "the older version logs why it is rejected", lambda: any(r in n.log_text() for r in reasons))
    n.kill()  # a release that supports cluster versions has already exited
    c.synod = env.synod
    n.start()
    read(c.wait_ready().nodes[-1], *tags)


def proxy(port, frames):
    """Proxies connections from 127.0.0.2:port to 127.0.0.1:port, and records some short frames of
    each type.
    """
    def forward(source, sink):
        stream = source.makefile("rb")
        try:
            while len(head := stream.read(16)) == 16:
                frame = head + stream.read(int.from_bytes(head[:4], "little"))
                if len(frame) < 4000:
                    frames.setdefault((head[6], len(frame)), frame)
                sink.sendall(frame)
        except OSError:
            pass  # the cluster has stopped

    with socket.create_server(("127.0.0.2", port)) as listener:
        while True:
            ends = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
            for way in (ends, ends[::-1]):
                threading.Thread(target=forward, args=way, daemon=True).start()


def plain(member):
    member.uname = member.gname = ""
    return None if os.path.basename(member.name).startswith(("LOG", "OPTIONS")) else member


@scenario(backends=("epoll",))
def the_files_and_frames_of_the_previous_version_are_recorded(env):
    if env.options.only != "recorded":
        raise Skip("runs only with --only recorded")
    c = older(env, nodes=1, groups=2, log_mib=8, spares=1).up()
    n, frames = c.any(), {}
    write(n, "flushed")
    for group in (0, 1):  # a split flushes SST files
        c.execute("SYNOD", "GROUP", "SPLIT", group)
    c.settled({1: (4, 4)}, replicas=1)
    write(n, "logged")
    n.kill()
    with tarfile.open(os.path.join(BEFORE, "data.tar.xz"), "w:xz") as data:
        data.add(n.dir, ".", filter=plain)
    other = c.up().newcomer()
    threading.Thread(target=proxy, args=(other.port + 10000, frames), daemon=True).start()
    c.joined(other.start("--announce", f"127.0.0.2:{other.port}"))
    until(30, "the new node leads a group", lambda: any(g["leader"] == other.id for g in n.status()["groups"]) and c.leaders_stable())
    write(n, "sent")
    read(n, "sent", "logged")
    with open(os.path.join(BEFORE, "frames"), "wb") as out:
        out.writelines(list(frames.values()))


if __name__ == "__main__":
    sys.exit(main())
