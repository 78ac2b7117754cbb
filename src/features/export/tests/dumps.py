#!/usr/bin/env python3
"""Round trips through `synod import` and `synod export`, from redis-server and back.

Usage: PYTHONPATH=tests/real dumps.py SYNOD
"""
import contextlib
import os
import re
import select
import signal
import socket
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../../tests", "rdb"))
import redis
from harness import expect, main, run, scenario, until
from redis_data import FUNCTION, Redis, describe, differences, fill


def command_line(cluster, command, path, *more, node=None):
    at = node or cluster.any()
    return [cluster.synod, command, path, "--at", f"{at.host}:{at.port}", *more]


def synod(cluster, *args, status=0, **more):
    done = run(command_line(cluster, *args, **more), timeout=60)
    expect(done.returncode == status, f"synod {' '.join(args)} exited with {done.returncode}:", done.stdout, done.stderr[-800:])
    return done


def dump_of_redis(env, keys=0):
    """Creates an RDB file with every data type. Returns its path and a description of its contents.
    """
    path = f"{env.dir}/redis.rdb"
    with Redis() as source:
        fill(source.client)
        p = source.client.pipeline(transaction=False)
        for i in range(keys):
            p.set(f"key:{i}", i)
            p.rpush(f"list:{i}", i, "b", "c")
        for _ in range(45):
            p.rpush("list:huge", *(os.urandom(100) for _ in range(1000)))
        p.execute()
        source.client.save()
        os.rename(source.dump, path)
        return path, describe(source.client)


def expect_same(path, expected):
    with Redis(path) as target:
        different = differences(expected, describe(target.client))
    expect(not different, f"{len(different)} keys differ:\n" + "\n".join(different[:20]))


@scenario(limit=60, backends=("epoll",), tag="ci")
def import_and_export_preserve_every_data_type(env):
    path, expected = dump_of_redis(env)
    c = env.cluster(groups=4).up()
    with open(path, "rb") as f, open(f"{env.dir}/damaged.rdb", "wb") as damaged:
        data = bytearray(f.read())
        data[len(data) // 2] ^= 1
        damaged.write(data)
    done = synod(c, "import", f"{env.dir}/damaged.rdb", status=1)
    expect("checksum" in done.stderr and c.any().do("DBSIZE") == 0, "a corrupt dump was not rejected as a whole:", done.stderr)

    c.execute("SET", "string:short", "mine")
    done = synod(c, "import", path)
    expect("\n1 keys already existed" in done.stdout, done.stdout)
    expect(c.any().do("GET", "string:short") == b"mine", "an existing key was overwritten")
    synod(c, "import", path, "--replace")
    done = synod(c, "export", f"{env.dir}/synod.rdb")
    expect(not os.path.exists(f"{env.dir}/synod.rdb.part"), done.stdout)
    expect(not c.any().do("SNAPSHOT", "LIST"), "the export did not drop its snapshot")
    expect_same(f"{env.dir}/synod.rdb", expected)


@scenario(limit=60, backends=("epoll",))
def import_and_export_preserve_all_databases(env):
    def each(server):
        return [redis.Redis(port=server.port, db=db, protocol=2) for db in range(16)]
    c, path = env.cluster(groups=4).up(), f"{env.dir}/synod.rdb"
    with Redis() as source:
        for db in (0, 1, 15):
            k = each(source)[db]
            k.mset({f"key:{i}": db for i in range(100 + db)})
            # the largest list is sent in several parts
            k.rpush("list", *(os.urandom(1000) for _ in range(1 + 300 * db)))
            k.expire("list", 1000 + db)
        source.client.save()
        expected = [describe(k) for k in each(source)]
        synod(c, "import", source.dump)
    synod(c, "export", path)
    with Redis(path) as target:
        expect([describe(k) for k in each(target)] == expected, "a database changed in the round trip")
    synod(c, "import", path, "--database", "15", "--replace")
    expect(c.any().do("GET", "key:0") == b"15", "--database 15 did not import into database 0")


@scenario(limit=60, backends=("epoll",))
def export_and_import_move_keys_between_clusters_with_different_colocation_rules(env):
    source, target, path = env.cluster(nodes=1, groups=4), env.cluster(nodes=1, groups=4), f"{env.dir}/synod.rdb"
    target.bootstrap_args += ["--colocate", "-bull:*:,app:*:"]
    lists = {f"{prefix}:q{i}:wait": [os.urandom(1000) for _ in range(1 if i else 3000)] for prefix in ("bull", "app") for i in range(8)}
    source.up(), target.up()
    for key, items in lists.items():  # the two long lists are transferred in several parts
        source.execute("RPUSH", key, *items)
    synod(source, "export", path)
    synod(target, "import", path)
    for key, items in lists.items():
        expect(target.execute("LRANGE", key, 0, -1) == items, key, "changed")
        expect(source.execute("CLUSTER", "KEYSLOT", key) != target.execute("CLUSTER", "KEYSLOT", key), key, "has the same slot in both clusters")


def write_dump(path, *keys):
    """Writes an RDB file without a checksum. A key is (name, type, items); a string has one item."""
    def blob(data):
        return b"\x80" + len(data).to_bytes(4, "big") + data
    with open(path, "wb") as f:
        f.write(b"REDIS0009")
        for name, kind, items in keys:
            code = ("string", "list", "set", None, "hash").index(kind)
            count = b"\x80" + (len(items) // (2 if kind == "hash" else 1)).to_bytes(4, "big")
            f.write(bytes([code]) + blob(name.encode()) + (count if code else b"") + b"".join(map(blob, items)))
        f.write(b"\xff" + bytes(8))
    return path


def numbered(count, size):
    return [b"%0*d" % (size, i) for i in range(count)]


@scenario(limit=60, backends=("epoll",))
def import_leaves_a_key_unchanged_that_appears_after_its_check(env):
    """The dump has each name twice, so both versions find the key absent before either is written."""
    c, keys = env.cluster(nodes=1, groups=2).up(), []
    for kind, count in ("string", 1), ("list", 2), ("set", 2), ("hash", 2), ("list", 600), ("set", 600):
        keys += [(f"{kind}:{count}", kind, [side + item for item in numbered(count, 500)]) for side in (b"a", b"b")]
    done = synod(c, "import", write_dump(f"{env.dir}/twice.rdb", *keys))
    expect("imported 6 keys" in done.stdout and "\n6 keys already existed" in done.stdout, done.stdout)
    for name, kind, items in keys:
        size = c.execute({"string": "EXISTS", "list": "LLEN", "set": "SCARD", "hash": "HLEN"}[kind], name)
        expect(size == len(items) // (2 if kind == "hash" else 1) and c.execute("TTL", name) == -1, name, size)
    expect(c.execute("DBSIZE") == 6, c.execute("KEYS", "*"))


@scenario(limit=120, backends=("epoll",))
def import_waits_for_room_for_its_tokens_and_the_reports_show_why(env):
    c = env.cluster(nodes=1, groups=2).up()
    c.execute("CONFIG", "SET", "token-max-bytes", 2000)
    keys = 20000  # many more than the requests in flight, which may exceed the limit
    path = write_dump(f"{env.dir}/lists.rdb", *((f"list:{i}", "list", [b"a", b"b"]) for i in range(keys)))
    command = command_line(c, "import", path)
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    env.cleanup(process.kill)
    expect(any("waiting for idempotency tokens" in line for line in process.stderr))
    for report, text in ("status", "idempotency tokens: "), ("doctor", "% of token-max-bytes"):
        expect(text in run([c.synod, report, *command[-2:]]).stdout, report)
    c.execute("CONFIG", "SET", "token-max-bytes", 0)
    expect(f"imported {keys} keys" in process.communicate(timeout=60)[0])
    with c.any().conn() as conn:
        expect(conn.pipeline([["LLEN", f"list:{i}"] for i in range(keys)]) == [2] * keys)


@scenario(limit=120, backends=("epoll",))
def import_reports_what_a_limited_user_may_not_write(env):
    c, path = env.cluster(nodes=1, groups=2).up(), f"{env.dir}/databases.rdb"
    with open(path, "wb") as f:  # the strings app:a and app:b in the databases 0 to 2, and one set
        f.write(b"REDIS0009" + b"".join(b"\xfe%c\0\5app:a\1%d\0\5app:b\1%d" % (db, db, db) for db in range(3)))
        f.write(b"\2\5app:s\1\1x\xff" + bytes(8))

    def import_as(*rules):
        c.execute("FLUSHALL")
        expect(c.execute("ACL", "SETUSER", "u", "reset", "on", ">p", "+@all", "-@dangerous", "+info", *rules) == b"OK")
        done = run(command_line(c, "import", path, "--replace"), timeout=90, env={**os.environ, "SYNOD_USER": "u", "SYNOD_PASSWORD": "p"})
        expect(c.execute("MGET", "app:a", "app:b") == [b"0", b"0"], rules, done.stderr)
        return done

    done = import_as("~*")
    expect(done.returncode == 0 and "imported 7 keys" in done.stdout, done.stdout, done.stderr)
    done = import_as("~*", "db=0,2")
    expect(done.returncode == 1 and "imported 5 keys" in done.stdout and "cannot select database 1: NOPERM" in done.stderr, done.stdout, done.stderr)
    done = import_as("~app:*")
    expect(done.returncode == 1 and "the ACL rule ~synod-import:*" in done.stderr, done.stdout, done.stderr)


@scenario(limit=120, backends=("epoll",))
def a_large_key_is_imported_whole_or_not_at_all(env):
    c, items = env.cluster(nodes=1, groups=2).up(), [b"x" * (3 << 20), *numbered(8000, 1000)]
    path = write_dump(f"{env.dir}/large.rdb", ("queue", "list", items))

    def interrupt(action):
        """Calls `action` with the importer, which is stopped once it has written something."""
        p = subprocess.Popen(command_line(c, "import", path), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            while p.poll() is None and not c.execute("DBSIZE"):
                pass
            p.send_signal(signal.SIGSTOP)
            action(p)
            p.send_signal(signal.SIGCONT)
            return p.wait(60)
        finally:
            p.kill()

    status = interrupt(lambda p: [c.execute("DEL", name) for name in c.execute("KEYS", "synod-import:*")])
    expect((status, c.execute("LLEN", "queue")) in ((1, 0), (0, len(items))), "the loss of the temporary key went unnoticed")
    expect(not c.execute("KEYS", "synod-import:*"), "a rejected key left its temporary key behind")
    c.execute("DEL", "queue")
    interrupt(lambda p: p.kill())
    expect(c.execute("LLEN", "queue") in (0, len(items)), "a killed import left part of a key")
    expect(all(c.execute("TTL", name) != -1 for name in c.execute("KEYS", "synod-import:*")), "a temporary key never expires")
    synod(c, "import", path)
    expect(c.execute("LRANGE", "queue", 0, -1) == items and c.execute("TTL", "queue") == -1)


@scenario(limit=120, backends=("epoll",))
def a_bitmap_above_the_limit_of_a_reply_is_exported_and_imported(env):
    c, path, size = env.cluster(nodes=1, groups=2).up(), f"{env.dir}/bits.rdb", 70 << 20
    pieces = {0: b"first", (4 << 20) - 9: os.urandom(600000), size - 2: b"\xff\xfe"}
    for offset, piece in pieces.items():
        c.execute("SETRANGE", "bits", offset, piece)
    c.execute("EXPIRE", "bits", 1000)
    ones = c.execute("BITCOUNT", "bits")
    synod(c, "export", path)
    c.execute("FLUSHALL")
    synod(c, "import", path)
    expect(c.execute("KEYS", "*") == [b"bits"] and c.execute("TTL", "bits") > 700)
    expect((c.execute("STRLEN", "bits"), c.execute("BITCOUNT", "bits")) == (size, ones))
    expect(all(c.execute("GETRANGE", "bits", offset, offset + len(piece) - 1) == piece for offset, piece in pieces.items()))


@scenario(limit=60, backends=("epoll",))
def values_move_by_dump_and_restore(env):
    """Moves values between redis-server and synod in both directions, and checks that corrupt
    payloads do no harm.
    """
    c = env.cluster(groups=4).up()
    with Redis() as source, Redis() as target, c.any().conn() as synod:
        fill(source.client, large=1000)
        expected = describe(source.client)
        functions = expected.pop("functions")
        for key, about in expected.items():
            payload, ttl = source.client.dump(key), ("ABSTTL",) if about[1] > 0 else ()
            expect(synod.do("RESTORE", key, max(about[1], 0), payload, *ttl) == b"OK", "restored", key)
            expect(synod.do("RESTORE", key, 0, payload).startswith("BUSYKEY"), "RESTORE overwrote an existing key")
            target.client.restore(key, max(about[1], 0), synod.do("DUMP", key), absttl=bool(ttl))
        target.client.function_load(FUNCTION)
        different = differences({**expected, "functions": functions}, describe(target.client))
        expect(not different, "\n".join(different[:20]))

        expect("checksum" in synod.do("RESTORE", "x", 0, payload[:-1]), "a truncated payload was accepted")
        for key in expected:
            damaged = bytearray(synod.do("DUMP", key)[:-8])
            damaged[env.rng.randrange(len(damaged) - 2)] ^= 1 << env.rng.randrange(8)
            # a zero checksum disables the check
            output = synod.do("RESTORE", "x", 0, bytes(damaged) + bytes(8), "REPLACE")
            expect(output == b"OK" or output == "ERR Bad data format", "unexpected reply to a corrupt payload:", output)
        synod.do("DEL", "x")
        expect(synod.do("DBSIZE") == len(expected), "the corrupt payloads changed the number of keys")


@scenario(limit=60, backends=("epoll",))
def an_export_needs_few_connections_and_requests(env):
    c = env.cluster(groups=4).up()
    c.execute("MSET", *range(2000))
    with contextlib.ExitStack() as stack:
        conns = [stack.enter_context(n.conn()) for n in c.nodes]

        def total(field):
            return sum(int(re.search(field + rb":(\d+)", k.do("INFO", "stats"))[1]) for k in conns)
        connections, commands = total(b"total_connections_received"), total(b"total_commands_processed")
        synod(c, "export", f"{env.dir}/synod.rdb")
        connections, commands = total(b"total_connections_received") - connections, total(b"total_commands_processed") - commands
    expect(connections <= 17 and commands <= 100, connections, "connections and", commands, "commands")


@scenario(limit=120, backends=("epoll",), tag="background", real_timers=True)
def an_export_without_a_majority_reports_why_it_has_no_snapshot(env):
    c = env.cluster(groups=4).up()
    c.nodes[1].kill(), c.nodes[2].kill()
    done = subprocess.run(command_line(c, "export", f"{env.dir}/synod.rdb", node=c.nodes[0]), capture_output=True, text=True)
    expect(done.returncode == 1 and "snapshot" in done.stderr and "has no leader" in done.stderr, done.stderr)


def kill_export_when(env, c, condition, *options, splits_delay_s=0):
    """Runs an export whose control connection passes through this function, and kills it once
    condition(bytes sent so far) is true.
    """
    node = c.any()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(30)
        at = f"127.0.0.1:{listener.getsockname()[1]}"
        process = subprocess.Popen([c.synod, "export", f"{env.dir}/synod.rdb", "--at", at, *options], stderr=subprocess.DEVNULL)
        env.cleanup(process.kill)
        with listener.accept()[0] as export, socket.create_connection((node.host, node.port)) as server:
            sent = b""
            while not condition(sent):
                source = select.select([export, server], [], [])[0][0]
                data = source.recv(65536)
                expect(data, "the export ended early; it sent", sent)
                sent += data if source is export else b""
                if b"SPLITS" in data:
                    time.sleep(splits_delay_s)
                (server if source is export else export).sendall(data)
            process.kill()
            process.wait()


@scenario(limit=60, backends=("epoll",))
def a_killed_export_leaves_a_snapshot_with_a_short_lease(env):
    c = env.cluster(groups=4).up()
    kill_export_when(env, c, lambda sent: b"SPLITS" in sent)
    left = [dict(zip(row[::2], row[1::2]))[b"ttl-ms"] for row in c.any().do("SNAPSHOT", "LIST")]
    expect(left and max(left) <= 65000, "milliseconds until the snapshot is released:", left)
    # A lease of 12 s is due for renewal after 2 s, so the delayed export must renew it again before it ends.
    kill_export_when(env, c, lambda sent: sent.count(b"RENEW") >= 2, "--lease", "12s", splits_delay_s=2)


@scenario(limit=90, backends=("epoll",), real_timers=True)
def import_and_export_continue_when_a_node_dies(env):
    path, expected = dump_of_redis(env, keys=5000)
    c = env.cluster(groups=4).up()

    def while_one_dies(victim, has_begun, *args):
        process = subprocess.Popen(command_line(c, *args, node=victim), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        until(60, f"the {args[0]} begins", lambda: has_begun() or process.poll() is not None)
        victim.kill()
        output, error = process.communicate(timeout=60)
        expect(process.returncode == 0, output, error[-800:])
        victim.start()
        c.wait_ready()
        return output

    while_one_dies(c.nodes[0], lambda: c.execute("DBSIZE") > 0, "import", path)
    while_one_dies(c.nodes[1], lambda: c.execute("SNAPSHOT", "LIST"), "export", f"{env.dir}/synod.rdb")
    expect_same(f"{env.dir}/synod.rdb", expected)


if __name__ == "__main__":
    sys.exit(main())
