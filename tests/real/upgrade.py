#!/usr/bin/env python3
"""Compatibility between versions.

Usage: upgrade.py SYNOD [--before OLDER] [--only recorded]

tests/previous_version has a data directory of each readable cluster version, and frames of
CLUSTER_VERSION_MIN, so these tests notice a format that changes without a new version.
`--only recorded` adds the directory of that version, and writes the frames again.

A loaded cluster is also upgraded node by node, rolled back, and upgraded permanently. The features
must work throughout, and afterwards on the old data. Without --before, SYNOD with
--hold-cluster-version takes the place of the previous release. `make test JOB=upgrade` passes the
program that tools/baseline builds.
"""
import os
import re
import signal
import socket
import sys
import tarfile
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from bank import Bank, recovery_seconds
from harness import Err, Load, Skip, expect, has_extension, main, run, scenario, until
from jobkit import Jobs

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
# These commands must work while releases are mixed. The stream #q has the pending entry 1-1.
COMMANDS = [
    ["XNACK", "#q", "g", "FAIL", "IDS", 1, "1-1"], ["XIDMPRECORD", "#q", "producer", "token", "1-1"],
    ["SWAPDB", 2, 3], *([["SENTINEL", "MASTERS"]] if has_extension("sentinel") else []), ["ACL", "SETUSER", "user#", "-xnack", "-@array"],
    ["CONFIG", "SET", "maxmemory", "100gb"], ["CONFIG", "RESET", "maxmemory"],
    ["CLIENT", "LIST"], ["CLIENT", "KILL", "ID", 1 << 52], ["CLIENT", "UNPAUSE"], ["INFO", "everything"],
    ["FUNCTION", "LOAD", "REPLACE", b"#!lua name=up\nredis.register_function('up', function(k) return redis.call('incr', k[1]) end)"],
    ["RPUSH", "{a}#m", 1], ["BLMOVE", "{a}#m", "{b}#m", "LEFT", "LEFT", 1],
    ["SETBIT", "#bits", 100000, 1], ["EXPIRE", "#bits", 1000], ["FCALL", "up", 1, "#calls"],
    ["COPY", "#z", "#copy"], ["PEXPIRE", "#copy", 1], ["HSET", "#f", *MANY], ["HPEXPIRE", "#f", 1, "FIELDS", 1, 0],
]


def tagged(args, tag):
    return [word if isinstance(word, bytes) else str(word).replace("#", tag) for word in args]


def write(node, tag):
    for args, _, _ in SAMPLES:
        reply = node.do(*tagged(args, tag))
        expect(not isinstance(reply, Err), args[:2], reply)


def read(node, *tags, samples=SAMPLES):
    for tag in tags:
        for _, args, right in samples:
            reply = node.cluster.execute(*tagged(args, tag), node=node)
            expect(reply == right, tag, args, reply)


def is_upgraded(node):
    return node.do("SYNOD", "VERSION-GATE") == b"OK"


def finish_upgrade(env, node):
    command = [env.synod, "upgrade", "--at", f"{node.host}:{node.port}"]
    is_current = version(node) == version(node, b"cluster_version_max")  # A release need not have new formats.
    expect(is_upgraded(node) == is_current)
    expect(("is finished" if is_current else "can still be rolled back") in run([*command, "status"], check=True).stdout)
    until(10, "the upgrade is finished", lambda: "is finished" in run([*command, "finish"]).stdout)


def version(node, field=b"cluster_version"):
    return int(re.search(field + rb":(\d+)", node.do("INFO", "server"))[1])


def do(node, *args):
    reply = node.cluster.execute(*args, node=node)
    expect(not isinstance(reply, Err), args[:3], reply)
    return reply


def add_pending_entry(node, key):
    do(node, "XADD", key, "1-1", "f", "v")
    do(node, "XGROUP", "CREATE", key, "g", 0)
    do(node, "XREADGROUP", "GROUP", "g", "consumer", "STREAMS", key, ">")


def expect_messages_between_all_nodes(c, tag):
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


def use_features(env, n, tag):
    add_pending_entry(n, tag + "q")
    for args in COMMANDS:
        do(n, *tagged(args, tag))
    do(n, "RESTORE", tag + "r", 0, do(n, "DUMP", tag + "q"))
    for other in n.cluster.nodes:
        expect(do(other, "XPENDING", tag + "r", "g")[0] == 1)
    expect_messages_between_all_nodes(n.cluster, tag)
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


def expect_follow_mode_works(c):
    do(c.nodes[0], "SYNOD", "FOLLOW", "START")
    expect(str(c.execute("SET", "followed", 1, node=c.nodes[1])).startswith("READONLY"))
    do(c.nodes[1], "SYNOD", "FOLLOW", "STOP")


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
    read(n, *tags)


def has_its_share(node):
    """Returns true if the node leads a group, or if there are fewer groups than nodes."""
    leaders = [g["leader"] for g in node.status()["groups"]]
    return node.id in leaders or len(leaders) < len(node.cluster.nodes)


def previous_release(env):
    """Returns its program and the options for it."""
    return (os.path.abspath(env.options.before), []) if env.options.before else (env.synod, ["--hold-cluster-version"])


def older(env, **kwargs):
    c = env.cluster(**kwargs)
    c.synod, options = previous_release(env)
    for n in c.nodes:
        n.extra = options
    return c


def open_recorded_directory(env, number):
    c = env.cluster(nodes=1, groups=2, log_mib=8)
    with tarfile.open(os.path.join(BEFORE, f"data-{number}.tar.xz")) as data:
        data.extractall(c.nodes[0].dir)
    n = c.up().any()
    until(30, "the node serves", lambda: not isinstance(n.do("DBSIZE"), Err))
    *lasting, (args, _, _) = SAMPLES
    done = tuple(c.execute(*tagged(args, tag)) for tag in ("logged", "flushed"))
    expect(set(done) <= {1, 2}, "a token is kept for a day, after which its request runs once more; got", done)
    read(n, "flushed", "logged", samples=lasting)
    finish_upgrade(env, n)
    expect(is_upgraded(n))
    c.restart_all()
    read(n, "flushed", "logged", samples=lasting)
    expect(done == tuple(c.execute(*tagged(args, tag)) for tag in ("logged", "flushed")))


@scenario(backends=("epoll",), real_timers=True, tag="ci")
def the_data_files_and_wal_of_killed_nodes_of_earlier_releases_are_readable(env):
    for number in (22, 26, 27):
        open_recorded_directory(env, number)


@scenario(limit=300, backends=("epoll",), real_timers=True, tag="slow")
def a_cluster_that_is_killed_during_a_merge_a_move_and_transactions_is_upgraded_at_once(env):
    """--before may be any release whose data is readable."""
    c = older(env, nodes=4, groups=8, replicas=3, log_mib=8).up()
    until(30, "the cluster has a map", lambda: c.any().status()["cluster"]["epoch"])

    def voters(group):
        return [r["node"] for g in c.any().status()["groups"] if g["id"] == group for r in g["replicas"]]

    def await_transfers():
        before = sum(t.done for t in bank.tellers)
        until(60, "transfers commit", lambda: bank.fault or sum(t.done for t in bank.tellers) > before + 50)
    with Bank(c) as bank:
        await_transfers()
        expect(do(c.any(), "SYNOD", "GROUP", "MERGE", 1) == 2)
        until(60, "the groups are on the same nodes", lambda: set(voters(2)) in (set(voters(1)), set()), pause=0.002)
        c.execute("SYNOD", "GROUP", "MOVE", 5, voters(5)[0], *{1, 2, 3, 4} - set(voters(5)))
        time.sleep(env.rng.uniform(0, 0.3))  # chooses the step of the merge
        c.kill_all()
        c.synod = env.synod
        for n in c.nodes:
            n.extra = []
            n.start()
        c.wait_ready()
        await_transfers()
    c.settled({}, seconds=120)
    recovery_seconds(bank, c.nodes)
    bank.check()
    c.expect_equal_digests()


@scenario(limit=300, backends=("epoll",), tag="background", real_timers=True)
def a_loaded_cluster_is_upgraded_rolled_back_and_upgraded_permanently(env):
    c = older(env)
    c.security_args = ["--secret-file", c.secret_file()]
    c.up()
    tags, first_version = [], version(c.any(), b"cluster_version_max")
    shows_slots = isinstance(c.any().do("CLUSTER", "SLOTS"), list)
    c.execute("SETBIT", "old-bits", 10 ** 7, 1)
    for n in c.nodes:
        n.extra = []

    def restart(n, *args):
        n.signal(signal.SIGTERM)
        expect(n.ended() == 0, n.log_text()[-300:])
        n.start(*args, "--backup-target", target)

    target = os.path.join(env.dir, "backups")
    os.mkdir(target)
    fill_database(c.any(), 4), fill_database(c.any(), 6)
    do(c.any(), "CONFIG", "SET", "notify-keyspace-events", "Ex")
    # RESP2, because the previous release hands a RESP3 client off in the middle of BEGIN.
    with Load(c.nodes, pause=0.002) as load, Bank(c, protocol=2) as bank:
        for c.synod, args in ((env.synod, []), previous_release(env), (env.synod, [])):
            for n in c.nodes:
                load.wait_progress(1000)
                expect(all(version(other) == first_version for other in c.nodes), "the cluster version rose too early")
                restart(n, *args)
                c.wait_ready()
                until(30, "the node leads a group again", lambda n=n: has_its_share(n) and c.leaders_stable())
                tags.append(f"step{len(tags)}")
                write(n, tags[-1])
                use_features(env, n, tags[-1])
                expect(do(n, "CONFIG", "GET", "notify-keyspace-events")[1] == b"xE")
                for other in c.nodes:
                    read(other, *tags)
        finish_upgrade(env, n)
        last_version = version(n, b"cluster_version_max")
        until(10, "the cluster version rises", lambda: all(version(n) == last_version and is_upgraded(n) for n in c.nodes))
    load.check(c.any())
    bank.audit(bank.connect(n))
    expect(all(isinstance(n.do("CLUSTER", "SLOTS"), list) == shows_slots for n in c.nodes), "the upgrade has changed what cluster clients see")
    expect(c.execute("SETBIT", "old-bits", 2 ** 32 - 1, 1) == 0 and c.execute("BITCOUNT", "old-bits") == 2)
    expect_messages_between_all_nodes(c, "upgraded")
    expect_follow_mode_works(c)
    expect_a_feed_reports_old_data(c)
    expect_old_data_is_counted_and_evicted(c.any())
    c.expect_equal_digests()
    print(f"# {load.count()} writes acknowledged; other replies: {load.replies}")
    c.synod, options = previous_release(env)
    restart(n, *options)
    if env.options.before and last_version > first_version:
        until(15, "the older version logs why it is rejected", lambda: "needs a higher cluster version" in n.log_text())
    n.kill()
    c.synod = env.synod
    n.start("--backup-target", target)
    read(c.wait_ready().nodes[-1], *tags)
    expect_old_data_is_restored(env, c.any(), target, tags)


@scenario(backends=("epoll",))
def new_nodes_join_a_cluster_of_the_previous_version_with_a_secret(env):
    c = older(env, nodes=1, groups=2, spares=2)
    c.security_args = ["--secret-file", c.secret_file()]
    old = c.up().any()
    write(old, "old")
    c.synod = env.synod
    for _ in range(2):
        read(c.joined(c.newcomer(old).start()), "old")


def replace_program(program, *nodes):
    for n in nodes:  # the release that writes the first map decides the cluster's version
        until(30, "the cluster has a map", lambda: re.search(rb"cluster_map_epoch:[1-9]", n.do("INFO", "everything")))
    for n in nodes:
        n.kill()
    for n in nodes:
        n.cluster.synod, n.extra = program, []
        n.start()
    nodes[0].cluster.wait_ready()


def expect_groups(c, name, groups):
    jobs = Jobs(c)
    for n in c.nodes:  # so that either release may get the reduce task
        jobs.submit(f"{name}{n.number}", "MAP", "COUNT", "BY", "$[*]", "MATCH", "ids:*", node=n)
    rows = sorted([b"%d" % i, b"2"] for i in range(groups))
    for n in c.nodes:
        job = f"{name}{n.number}"
        expect(jobs.done(job).status(job)["reduces"] == 4, jobs.explain(job))
        expect(jobs.do("RESULT", job, node=n) == [b"rows", rows, b"notes", [b"groups", b"%d" % groups, b"records", b"2"]], job)


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_group_query_has_the_same_result_throughout_an_upgrade(env):
    c, groups = older(env, groups=1).up(), 10000  # several partial results per map
    for key in ("ids:a", "ids:b"):
        do(c.any(), "SET", key, str(list(range(groups))))
    for n in c.nodes:
        replace_program(env.synod, n)
        expect_groups(c, f"mixed{n.number}", groups)
    finish_upgrade(env, n)
    until(10, "the cluster version rises", lambda: all(map(is_upgraded, c.nodes)))
    expect_groups(c, "upgraded", groups)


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


@scenario(backends=("epoll",), real_timers=True)
def the_files_and_frames_of_the_previous_version_are_recorded(env):
    if env.options.only != "recorded":
        raise Skip("runs only with --only recorded")
    c = older(env, nodes=1, groups=2, log_mib=8, spares=1).up()
    n, frames, number = c.any(), {}, version(c.any())
    write(n, "flushed")
    for group in (0, 1):  # a split flushes SST files
        c.execute("SYNOD", "GROUP", "SPLIT", group)
    c.settled({1: (4, 4)}, replicas=1)
    write(n, "logged")
    n.kill()
    with tarfile.open(os.path.join(BEFORE, f"data-{number}.tar.xz"), "x:xz") as data:
        data.add(n.dir, ".", filter=plain)
    other = c.up().newcomer()
    threading.Thread(target=proxy, args=(other.port + 10000, frames), daemon=True).start()
    c.joined(other.start(*previous_release(env)[1], "--announce", f"127.0.0.2:{other.port}"))
    until(30, "the new node leads a group", lambda: any(g["leader"] == other.id for g in n.status()["groups"]) and c.leaders_stable())
    write(n, "sent")
    read(n, "sent", "logged")
    with open(os.path.join(BEFORE, "frames"), "wb") as out:
        out.writelines(list(frames.values()))


if __name__ == "__main__":
    sys.exit(main())
