#!/usr/bin/env python3
"""Compatibility between versions.

Usage: upgrade.py SYNOD [--before OLDER [--only recorded]]

By default, reads a data directory that the previous version wrote (tests/previous_version). With
that version's binary, as in `make upgrade-test`, a loaded cluster is upgraded node by node, rolled
back, and upgraded permanently. Meanwhile each newer feature must work or ask for the upgrade, and
afterwards it must work on the old data. `--only recorded` regenerates tests/previous_version after
its first commit has changed.
"""
import os
import re
import signal
import socket
import sys
import tarfile
import threading

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Load, Skip, expect, main, run, scenario, until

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
# These commands would store or send something that cluster version 3 lacks. The stream #q has the
# pending entry 1-1.
NEED_VERSION_4 = [
    ["XNACK", "#q", "g", "FAIL", "IDS", 1, "1-1"],
    ["XIDMPRECORD", "#q", "producer", "token", "1-1"],
    ["XRESTORE", "#q", "GROUP", "other", "0-0", 0],
    ["EVAL", "return redis.call('xnack', KEYS[1], 'g', 'FAIL', 'IDS', 1, '1-1')", 1, "#q"],
    ["SWAPDB", 2, 3],
    ["SENTINEL", "MASTERS"],
    ["CONFIG", "SET", "maxmemory", "100gb"],
    ["CONFIG", "RESET", "maxmemory"],
    ["CONFIG", "SET", "notify-keyspace-events", "Ko"],
    ["ACL", "SETUSER", "newer", "-xnack", "-@array"],
]
WORK_AT_ANY_VERSION = [
    ["CLIENT", "LIST"], ["CLIENT", "KILL", "ID", 1 << 52], ["CLIENT", "UNBLOCK", 1 << 52], ["CLIENT", "UNPAUSE"],
    ["CLIENT", "NO-TOUCH", "ON"], ["GET", "#s"], ["GET", "{a}#"], ["GET", "{b}#"],
    ["CONFIG", "SET", "maxmemory-policy", "noeviction"], ["CONFIG", "SET", "slowlog-max-len", 77],
    ["COMMANDLOG", "LEN", "slow"], ["HOTKEYS", "START", "METRICS", 1, "CPU"], ["HOTKEYS", "STOP"], ["HOTKEYS", "GET"],
    ["INFO", "everything"],
    ["XADD", "#y", "IDMP", "producer", "token", "*", "f", "v"], ["XADD", "#y", "IDMP", "producer", "token", "*", "f", "v"],
    ["RPUSH", "{a}#m", 1], ["BLMOVE", "{a}#m", "{b}#m", "LEFT", "LEFT", 1],
    ["COPY", "#z", "#copy"], ["PEXPIRE", "#copy", 1], ["HSET", "#f", *MANY], ["HPEXPIRE", "#f", 1, "FIELDS", 1, 0],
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
    match = re.search(rb"cluster_version:(\d+)", node.do("INFO", "server"))
    return int(match[1]) if match else 0


def do(node, *args):
    reply = node.cluster.execute(*args, node=node)
    expect(not isinstance(reply, Err), args[:3], reply)
    return reply


def add_pending_entry(node, key):
    do(node, "XADD", key, "1-1", "f", "v")
    do(node, "XGROUP", "CREATE", key, "g", 0)
    do(node, "XREADGROUP", "GROUP", "g", "consumer", "STREAMS", key, ">")


def expect_messages_between_all_nodes(c, tag):
    """A script that writes has its messages sent by another node from cluster version 4 on."""
    script = "redis.call('incr', KEYS[1]) redis.call('incr', KEYS[2]) return redis.call('publish', ARGV[1], 'm')"
    for listener in c.nodes:
        with listener.conn() as subscriber:
            subscriber.do("SUBSCRIBE", tag)
            for n in c.nodes:
                do(n, "PUBLISH", tag, "m")
                for second in ("{a}count2", "{b}count"):
                    do(n, "EVAL", script, 2, "{a}count", second, tag)
            for _ in range(3 * len(c.nodes)):
                expect(subscriber.reply() == [b"message", tag.encode(), b"m"])


def try_newer_features(env, n, tag):
    """Uses the features of cluster version 4 at the upgraded node `n`, before the version rises."""
    add_pending_entry(n, tag + "q")
    for args in NEED_VERSION_4:
        reply = n.cluster.execute(*tagged(args, tag), node=n)
        # The leader runs scripts and parses ACL rules, and an old one does not know the names.
        reason = "upgraded|Unknown.* command" if args[0] in ("EVAL", "ACL") else "upgraded"
        expect(isinstance(reply, Err) and re.search(reason, reply), args, reply)
    with n.conn() as conn:
        for args in WORK_AT_ANY_VERSION:
            reply = conn.do(*tagged(args, tag))
            if isinstance(reply, Err):  # fails again, unless a leader has changed
                do(n, *tagged(args, tag))
    do(n, "RESTORE", tag + "r", 0, do(n, "DUMP", tag + "q"))
    for other in n.cluster.nodes:
        expect(do(other, "XPENDING", tag + "r", "g")[0] == 1 and do(other, "XLEN", tag + "y") == 1)
    if cluster_version(n) >= 2:  # earlier versions cannot export
        run([env.synod, "export", os.path.join(env.dir, tag + ".rdb"), "--at", f"{n.host}:{n.port}"], check=True)


def fill_database(node, db):
    """Writes about 700 kB of strings and collections."""
    with node.conn() as conn:
        conn.do("SELECT", db)
        replies = conn.pipeline([["SET", f"s{i}", "x" * 1000] for i in range(400)] +
                                [["RPUSH", f"l{i}", *["x" * 100] * 300] for i in range(10)])
        expect(not any(isinstance(r, Err) for r in replies), replies[:3])


def in_database(node, db, *args):
    with node.conn() as conn:
        return conn.pipeline([["SELECT", db], args])[1]


def live_bytes(node, db):
    return int(re.search(rb"used_memory_dataset:(\d+)", in_database(node, db, "INFO", "memory"))[1])


def expect_old_data_is_counted_and_evicted(n):
    """The old release has filled database 4. The new one fills database 5 for comparison."""
    fill_database(n, 5)
    do(n, "CONFIG", "SET", "maxmemory-db4", "1gb", "maxmemory-db5", "1gb")
    until(60, "the old data is counted", lambda: live_bytes(n, 5) > 700000 and abs(live_bytes(n, 4) / live_bytes(n, 5) - 1) < 0.01)
    do(n, "CONFIG", "SET", "maxmemory-db4", 300000, "maxmemory-policy-db4", "allkeys-lru")
    until(60, "the old data is evicted", lambda: live_bytes(n, 4) <= 330000)
    expect(0 < in_database(n, 4, "DBSIZE") < 410 == in_database(n, 5, "DBSIZE"))
    do(n, "SWAPDB", 6, 7)
    expect(in_database(n, 7, "LINDEX", "l9", 299) == b"x" * 100 and in_database(n, 6, "DBSIZE") == 0)
    expect(in_database(n, 4, "FLUSHDB") == b"OK")
    until(30, "an empty database has no live bytes", lambda: live_bytes(n, 4) == 0)


def expect_newer_features(c):
    """Uses the features of cluster version 4 on the data that the old release wrote."""
    n = c.nodes[0]
    for args in NEED_VERSION_4:
        do(n, *tagged(args, "old"))
    expect(do(c.nodes[1], "XPENDING", "oldq", "g", "-", "+", 1)[0][:2] == [b"1-1", b""], "XNACK releases the entry")
    expect(do(n, "OBJECT", "IDLETIME", "oldq") >= 0)
    do(n, "CONFIG", "SET", "slowlog-max-len", 78)  # replaces the value that each node had for itself
    for other in c.nodes:
        until(10, "the setting reaches every node", lambda other=other: do(other, "CONFIG", "GET", "slowlog-max-len")[1] == b"78")
    with c.nodes[1].conn() as conn:
        expect(do(n, "CLIENT", "LIST", "ID", conn.do("CLIENT", "ID")), "CLIENT LIST covers the other nodes")
    expect_messages_between_all_nodes(c, "upgraded")


def expect_backup_awaits_the_upgrade(n, target):
    reply = n.cluster.execute("ACL", "SETUSER", "operator", "+synod|backup", node=n)
    expect(isinstance(reply, Err) and re.search("upgraded|Unknown.* command", reply), reply)
    expect(not any(files for _, _, files in os.walk(target)), "a backup began below cluster version 5")


def expect_follow_mode_awaits_the_upgrade(n):
    for command in (("SYNOD", "FOLLOW", "START"), ("ACL", "SETUSER", "operator", "+synod|follow")):
        reply = n.cluster.execute(*command, node=n)
        expect(isinstance(reply, Err) and re.search("upgraded|Unknown.* command", reply), reply)


def expect_follow_mode_works(c):
    do(c.nodes[0], "SYNOD", "FOLLOW", "START")
    expect(str(c.execute("SET", "followed", 1, node=c.nodes[1])).startswith("READONLY"))
    do(c.nodes[1], "SYNOD", "FOLLOW", "STOP")


def expect_feeds_await_the_upgrade(n):
    for command in (("FEED", "CREATE", "early", "MATCH", "*"), ("FEED", "LIST"), ("ACL", "SETUSER", "operator", "+feed")):
        reply = n.cluster.execute(*command, node=n)
        expect(isinstance(reply, Err) and re.search("upgraded|Unknown.* command", reply), reply)


def expect_a_feed_reports_old_data(c):
    def reported():
        entries = [dict(zip(f[::2], f[1::2])) for _, f in do(c.nodes[1], "XRANGE", "__feed__:all", "-", "+")]
        return entries and entries[-1].get(b"snapshot") == b"done" and {e.get(b"key") for e in entries}
    do(c.nodes[0], "FEED", "CREATE", "all", "MATCH", "*step*", "SNAPSHOT")
    keys = set(do(c.nodes[0], "KEYS", "*step*"))
    expect(keys and keys <= until(60, "the feed has the initial data", reported))
    do(c.nodes[1], "FEED", "DROP", "all")


def expect_old_data_is_restored(env, n, target, tags):
    """Deletes all keys, including those that the old release wrote, and gets them back."""
    at = f"{n.host}:{n.port}"
    run([env.synod, "backup", "create", "--at", at], check=True)
    point = re.search(rb"backup_last_point_ms:(\d+)", do(n, "INFO", "backup"))[1].decode()
    do(n, "FLUSHALL")
    run([env.synod, "restore", "--from", target, "--to", point, "--at", at], check=True)
    read(n, *tags, samples=[s for s in SAMPLES if s[0][0] != "IDEMPOTENT"])  # FLUSHALL deletes tokens


def has_its_share(node):
    """Returns true if the node leads a group, or if there are fewer groups than nodes."""
    leaders = [g["leader"] for g in node.status()["groups"]]
    return node.id in leaders or len(leaders) < len(node.cluster.nodes)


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
    c = older(env)
    if "--secret-file" in run([c.synod, "server", "--help"]).stdout:  # since release 0.9
        c.security_args = ["--secret-file", c.secret_file()]
    c.up()
    old, old_version, tags = c.synod, cluster_version(c.any()), []

    def restart(n, *args):
        n.signal(signal.SIGTERM)
        expect(n.ended() == 0, n.log_text()[-300:])
        n.start(*args, *(["--backup-target", target] if c.synod == env.synod else []))

    target = os.path.join(env.dir, "backups")
    os.mkdir(target)
    add_pending_entry(c.any(), "oldq")
    if old_version >= 1:  # adds databases and keyspace notifications
        fill_database(c.any(), 4), fill_database(c.any(), 6)
        do(c.any(), "CONFIG", "SET", "notify-keyspace-events", "Ex")
    with Load(c.nodes, pause=0.002) as load:
        for c.synod, args in ((env.synod, ["--hold-cluster-version"]), (old, []), (env.synod, [])):
            for n in c.nodes:
                load.wait_progress(1000)
                expect(all(cluster_version(other) == old_version for other in c.nodes), "the cluster version rose too early")
                restart(n, *args)
                c.wait_ready()
                until(30, "the node leads a group again", lambda n=n: has_its_share(n) and c.leaders_stable())
                tags.append(f"step{len(tags)}")
                write(n, tags[-1])
                if args and old_version < 4:
                    try_newer_features(env, n, tags[-1])
                if args and old_version < 5:
                    expect_backup_awaits_the_upgrade(n, target)
                if args and old_version < 6:
                    expect_follow_mode_awaits_the_upgrade(n)
                    expect_feeds_await_the_upgrade(n)
                if old_version >= 1:
                    expect_messages_between_all_nodes(c, tags[-1])
                    expect(do(n, "CONFIG", "GET", "notify-keyspace-events")[1] == b"xE")
                for other in c.nodes:
                    read(other, *tags)
        until(10, "the cluster version rises", lambda: all(cluster_version(n) > old_version for n in c.nodes))
    load.check(c.any())
    expect_newer_features(c)
    expect_follow_mode_works(c)
    expect_a_feed_reports_old_data(c)
    if old_version >= 1:
        expect_old_data_is_counted_and_evicted(c.any())
    c.expect_equal_digests()
    print(f"# {load.count()} writes acknowledged; other replies: {load.replies}")
    c.synod = old
    restart(n)
    # An old release cannot read the version in a cluster map that has newer fields. Its peers then
    # reject it, unless it stops earlier at a newer format in its own WAL or applied record.
    reasons = ["upgraded beyond", "cannot be applied", "applied record is damaged", "storage engine is damaged"]
    rejected_by_peers = "plaintext handshake of an earlier release"
    until(15, "the older version logs why it is rejected", lambda: any(r in n.log_text() for r in reasons) or
          any(rejected_by_peers in other.log_text() for other in c.others(n)))
    n.kill()  # a release that supports cluster versions has already exited
    c.synod = env.synod
    n.start("--backup-target", target)
    read(c.wait_ready().nodes[-1], *tags)
    expect_old_data_is_restored(env, c.any(), target, tags)


@scenario(backends=("epoll",))
def new_nodes_join_a_cluster_of_the_previous_version_with_a_secret(env):
    c = older(env, nodes=1, groups=2, spares=2)
    if "--seeds" not in run([c.synod, "server", "--help"]).stdout:
        raise Skip("that version has no --seeds")
    c.security_args = ["--secret-file", c.secret_file()]
    old = c.up().any()
    write(old, "old")
    c.synod = env.synod
    for option in ("--join", "--seeds"):
        n = c.newcomer()
        n.start_args = [option, old.peer]
        read(c.joined(n.start()), "old")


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
