#!/usr/bin/env python3
"""`redis-cli --rdb` against synod, and the refusal of real replicas.

Usage: migrate_rdb.py SYNOD [--long]

The default is one scenario with Debian's Redis. --long adds the other clients and the failures.
"""
import os
import pathlib
import sys
import threading

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, run, scenario, until
from sources import KINDS, REDIS_7, REDIS_8, Server, contents, expect_equal, for_kinds, program

LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
FAR_MS = 4102444800000


def fill(node, mib=0):
    """Writes each type, in two databases, and `mib` strings of 1 MiB that do not compress."""
    commands = [("FUNCTION", "LOAD", LIBRARY), ("SET", "expires", 1, "PXAT", FAR_MS), ("RPUSH", "list", "a", "b"), ("SADD", "set", 1, "x"),
                ("ZADD", "zset", 1.5, "m"), ("HSET", "hash", "f", "v"), ("XADD", "stream", "1-1", "f", "v"), ("XGROUP", "CREATE", "stream", "g", 0),
                *(("SET", f"key{i}", i) for i in range(200)), ("SELECT", 3), ("SET", "key1", "elsewhere"), ("SELECT", 0)]
    with node.conn(60) as c:
        expect(not any(isinstance(r, Err) for r in c.pipeline(commands)))
        for i in range(mib):
            expect(c.do("SET", f"random{i}", os.urandom(1 << 20)) == b"OK")


def fetch(env, kind, node, *options, flag="--rdb"):
    """Returns the finished redis-cli and the path of its file."""
    path = pathlib.Path(env.dir, "fetched.rdb")
    path.unlink(missing_ok=True)
    return run([program(kind, "cli"), "-h", node.host, "-p", str(node.port), *options, flag, path], timeout=120), path


def load(env, kind, fetched):
    """Returns a server that has loaded a dump, which also verifies the dump's checksum."""
    done, path = fetched
    expect(done.returncode == 0, done.stderr)
    return Server(env, kind, f"dir {path.parent}", f"dbfilename {path.name}")


def begin_dump(node):
    """Returns a connection on which a dump has begun, and the mark that will end it."""
    c = node.conn(90)
    expect(c.do("REPLCONF", "capa", "eof", "rdb-only", 1) == b"OK")
    c.send("SYNC")
    head = c.take(47)
    expect(head.startswith(b"$EOF:"), head)
    return c, head[5:45]


def expect_released(cluster, seconds=30):
    until(seconds, "no snapshot is left", lambda: cluster.any().do("SNAPSHOT", "LIST") == [] and all(
        n.status()["cluster"]["snapshot_pins"] == 0 for n in cluster.nodes if n.alive()), pause=0.2)


def redis_cli_fetches_a_dump_and_a_replica_is_refused(env, kind):
    cluster = env.cluster(nodes=1, groups=2).up()
    node = cluster.nodes[0]
    fill(node)
    wanted = contents(node)
    server = load(env, kind, fetch(env, kind, node))
    expect_equal(wanted, contents(server))
    functions = load(env, kind, fetch(env, kind, node, flag="--functions-rdb"))
    expect(list(contents(functions)) == [("function", b"lib")])

    expect(server.do("SET", "only-here", 1) == b"OK" and server.do("REPLICAOF", *node.address) == b"OK")
    # After the second refusal, the log shows everything that the replica did about the first.
    until(30, "the replica logs two refusals", lambda: server.log_text().count("synod cannot be the master") >= 2)
    expect("Retrying with SYNC" not in server.log_text(), server.log_text()[-600:])
    expect(server.info("replication")["master_link_status"] == "down" and len(contents(server)) == len(wanted) + 1)
    expect("synod cannot be the master" in node.do("SYNC"))
    expect_released(cluster)


def a_dump_needs_the_right_to_read_everything(env):
    node = env.cluster(nodes=1, groups=1).up().nodes[0]
    fill(node)
    for rules, allowed in (("+sync +replconf %R~*", True), ("+@all -sync ~*", False), ("+@all ~key*", False), ("+@all %W~*", False),
                           ("+@all ~* resetdbs db=0", False), ("+@all -@dangerous ~*", False)):
        expect(node.do("ACL", "SETUSER", "backup", "reset", "on", ">secret", *rules.split()) == b"OK", rules)
        done, path = fetch(env, REDIS_7, node, "--user", "backup", "--pass", "secret")
        expect((done.returncode == 0) == allowed == path.exists() and allowed != ("NOPERM" in done.stderr), rules, done.stderr)


def a_node_without_the_data_sends_one_consistent_snapshot(env):
    """With five nodes and three replicas, each node lacks some groups."""
    cluster = env.cluster(nodes=5, groups=8, replicas=3).up()
    node, accounts, stop = cluster.nodes[4], [f"account{i}" for i in range(16)], threading.Event()
    expect(len(node.digests()) < 8)
    fill(node)
    with node.conn(60) as c:  # values that are read in parts, and state that Redis 7.0 lacks
        for i in range(12):
            expect(c.do("HSET", "large", *(x for f in range(100) for x in (f"{i}:{f}", os.urandom(10000)))) == 100)
        expect(c.do("SET", "long", os.urandom(9 << 20), "PXAT", FAR_MS) == b"OK" and c.do("HPEXPIREAT", "hash", FAR_MS, "FIELDS", 1, "f") == [1])
    wanted = contents(node)

    def transfer():
        while not stop.is_set():
            a, b = env.rng.sample(accounts, 2)
            with cluster.nodes[0].conn() as c:
                c.pipeline([("MULTI",), ("INCR", a), ("DECR", b), ("EXEC",)])
    threading.Thread(target=transfer, daemon=True).start()
    env.cleanup(stop.set)
    until(30, "transfers run", lambda: all(node.do("MGET", *accounts)))
    for _ in range(3):
        got = contents(load(env, REDIS_8, fetch(env, REDIS_8, node)))
        expect(sum(int(got.pop((0, a.encode()))[2]) for a in accounts) == 0, "the dump has a part of a transaction")
        expect_equal(wanted, got)
    stop.set()


def a_dump_continues_when_another_node_dies(env):
    cluster = env.cluster(nodes=4, groups=8, replicas=3).up()
    node = cluster.nodes[3]
    expect(len(node.digests()) < 8)
    fill(node, mib=64)
    c, mark = begin_dump(node)
    cluster.nodes[0].kill()
    path, data = pathlib.Path(env.dir, "read.rdb"), c.rest()
    expect(data.endswith(mark), node.log_text()[-300:])
    path.write_bytes(data[:-len(mark)])
    expect_equal(contents(node), contents(Server(env, REDIS_7, f"dir {env.dir}", "dbfilename read.rdb")))


def a_failed_dump_does_not_look_complete(env):
    cluster = env.cluster(nodes=1, groups=2).up()
    node = cluster.nodes[0]
    fill(node, mib=64)
    c, mark = begin_dump(node)
    expect(node.do("SNAPSHOT", "DROP", node.do("SNAPSHOT", "LIST")[0][1]) == 1)
    path, data = pathlib.Path(env.dir, "cut.rdb"), c.rest()
    path.write_bytes(data)
    expect(mark not in data and "the snapshot was dropped" in node.log_text())
    expect(run([program(REDIS_7, "check-rdb"), path]).returncode != 0 and run([env.synod, "import", path, "--at", f"{node.host}:{node.port}"]).returncode != 0)


def slow_and_dead_clients_hold_little_memory_and_release_their_snapshots(env):
    cluster = env.cluster(nodes=1, groups=2).up()
    node = cluster.nodes[0]
    fill(node, mib=128)
    dumps = [begin_dump(node) for _ in range(4)]
    expect("too many dumps" in fetch(env, REDIS_7, node)[0].stderr)
    dumps.pop()[0].close()
    dumps.pop()[0].close()
    until(30, "closed connections release their snapshots", lambda: len(node.do("SNAPSHOT", "LIST")) == 2)

    def stalled_client_is_closed():
        """The other client reads slowly, and so needs its snapshot for longer than the first lease."""
        dumps[1][0].take(400000)
        buffered = [int(field[4:]) for field in node.do("CLIENT", "LIST").split() if field.startswith(b"obl=")]
        peaks.append(max(buffered))
        return "the client has read nothing" in node.log_text()
    peaks = []
    until(150, "the client that reads nothing is closed", stalled_client_is_closed, pause=1)
    expect(1 << 20 < max(peaks) < 12 << 20, "bytes buffered for one client:", max(peaks))
    expect(dumps[1][0].rest().endswith(dumps[1][1]), "the slow client lost its dump:", node.log_text()[-300:])
    expect_released(cluster)


def synod_restores_stream_entries_of_every_length_from_redis(env):
    source, node = Server(env, REDIS_8), env.cluster(nodes=1, groups=1).up().nodes[0]
    for first in range(0, 20000, 250):
        for size in range(first, first + 250):
            source.do("XADD", "s", "*", "f", "x" * size)
        expect(node.do("RESTORE", "s", 0, source.do("DUMP", "s"), "REPLACE") == b"OK" and node.do("XLEN", "s") == 250, first)
        source.do("DEL", "s")


def each_server_loads_exported_items_of_every_length(env, kind):
    node, target = env.cluster(nodes=1, groups=1).up().nodes[0], Server(env, kind, "sanitize-dump-payload yes")
    sizes = range(16300, 16400)  # the size that follows an item grows by a byte
    for size in sizes:
        node.do("XADD", "{k}stream", "*", "f", "x" * size)
        node.do("SADD", f"{{k}}set{size}", 2, 1, "x" * size)
    path, dialect = pathlib.Path(env.dir, "all.rdb"), {REDIS_7: "redis-7.0", REDIS_8: "redis"}.get(kind, "valkey")
    run([env.synod, "export", str(path), "--for", dialect, "--at", f"{node.host}:{node.port}"])
    expect(run([program(kind, "check-rdb"), str(path)]).returncode == 0)
    path.replace(target.dir / "dump.rdb")
    expect(target.do("DEBUG", "RELOAD", "NOSAVE") == b"OK")
    expect(target.do("XRANGE", "{k}stream", "-", "+") == node.do("XRANGE", "{k}stream", "-", "+") and target.do("DBSIZE") == 1 + len(sizes))
    if kind == REDIS_7:
        expect(isinstance(target.do("RESTORE", "copy", 0, node.do("DUMP", "{k}stream")), Err), "a dump for a later Redis was accepted")


if __name__ == "__main__":
    for_kinds(redis_cli_fetches_a_dump_and_a_replica_is_refused, KINDS if "--long" in sys.argv else [REDIS_7])
    for_kinds(each_server_loads_exported_items_of_every_length, KINDS if "--long" in sys.argv else [REDIS_7])
    if "--long" in sys.argv:
        for test in (a_dump_needs_the_right_to_read_everything, a_node_without_the_data_sends_one_consistent_snapshot, a_dump_continues_when_another_node_dies,
                     a_failed_dump_does_not_look_complete, slow_and_dead_clients_hold_little_memory_and_release_their_snapshots,
                     synod_restores_stream_entries_of_every_length_from_redis):
            scenario()(test)
    sys.exit(main())
