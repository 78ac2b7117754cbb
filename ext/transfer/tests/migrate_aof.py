#!/usr/bin/env python3
"""`synod import` of append-only files that real servers wrote. The expected result is what the same
server has after it has loaded the files.

Usage: migrate_aof.py SYNOD [--long]

The default is two scenarios with Debian's Redis. --long adds the other servers and kinds of damage.
"""
import os
import shutil
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, encode, expect, main, refused, run, until
from sources import KINDS, REDIS_7, REDIS_8, Server, contents, expect_equal, for_kinds

LONG = "--long" in sys.argv
LIBRARY = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
FAR_MS = 4102444800000


def write(server, *commands):
    with server.conn() as c:
        failed = [r for r in c.pipeline(commands) if isinstance(r, Err)]
    expect(not failed, failed)


def source(env, kind, *settings):
    return Server(env, kind, "appendonly yes", "appendfsync always", *settings)


def rewrite(server):
    write(server, ("BGREWRITEAOF",))
    until(30, "the rewrite ends", lambda: server.info("persistence")["aof_rewrite_in_progress"] == "0")


def increment(server):
    return max((server.dir / "appendonlydir").glob("*.incr.aof"))


def command_line(node, path, *more):
    return [node.cluster.synod, "import", str(path), "--at", f"{node.host}:{node.port}", *more]


def imports(env, node, path, *more, status=0):
    """Returns the output. The temporary files must be gone afterwards."""
    scratch = os.path.join(env.dir, "scratch")
    os.mkdir(scratch)
    done = run(command_line(node, path, *more), timeout=300, env={**os.environ, "TMPDIR": scratch})
    expect(done.returncode == status, done.returncode, done.stdout, done.stderr[-900:])
    os.rmdir(scratch)
    return done.stdout + done.stderr


def fill(server, tag):
    write(server, ("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("SET", "far", tag, "PXAT", FAR_MS), ("INCR", "counter"), ("RPUSH", "list", tag, "b"),
          ("SADD", "set", tag, 1, 2), ("SPOP", "set"), ("ZINCRBY", "zset", 1.5, "m"), ("HSET", "hash", tag, "v"), ("INCRBYFLOAT", "float", 0.1),
          ("XADD", "stream", "MAXLEN", "~", 5, "*", "f", tag), ("XGROUP", "CREATE", "stream", tag, 0), ("MULTI",), ("INCR", "counter"),
          ("SELECT", 3), ("APPEND", "other", tag), ("EXEC",), ("SET", "lines", "\r\n#TS:1\r\n*1\r\n"),
          ("EVAL", "redis.call('incr', 'a'); redis.call('incr', 'b')", 0), *(("SET", f"{tag}{i}", i) for i in range(100)))


def with_expiry_between_the_files(server):
    """The keys expire before the import, unless a later command has kept them. A busy machine may
    miss the time, which only makes the case easier.
    """
    end_ms = int(time.time() * 1000) + 700
    write(server, *(("SET", key, 5, "PXAT", end_ms) for key in ("kept", "expired")))
    rewrite(server)
    write(server, ("INCR", "kept"), ("PERSIST", "kept"), ("APPEND", "expired", "x"))
    return end_ms


def a_base_and_its_increments_are_imported_beside_other_keys(env, kind, *settings):
    node = env.cluster(nodes=1, groups=2).up().nodes[0]
    server = source(env, kind, "aof-timestamp-enabled yes", *settings)
    write(server, ("SET", "flushed", 1), ("SELECT", 5), ("SET", "flushed", 1))
    fill(server, "base")
    end_ms = with_expiry_between_the_files(server)
    write(server, ("DEL", "base1"), ("SELECT", 5), ("FLUSHDB",), ("SWAPDB", 3, 4))
    fill(server, "later")
    if kind != REDIS_7:
        write(server, ("HPEXPIREAT", "hash", FAR_MS, "FIELDS", 1, "base"))
    server.kill()
    with increment(server).open("ab") as f:
        f.write(encode(["MULTI"]) + encode(["DEL", "list"]) + encode(["DEL", "set"]) + encode(["SET", "torn", "value"])[:-4])
    write(node, ("SELECT", 5), ("SET", "own", 1))
    until(5, "the keys expire", lambda: time.time() * 1000 > end_ms)
    output = imports(env, node, server.dir / "appendonlydir")
    expect("open MULTI" in output and "with 2 commands" in output and "incomplete command" in output, output)
    write(server.start(), ("SELECT", 5), ("SET", "own", 1))
    expect_equal(contents(server), contents(node))


def a_base_of_commands_is_imported(env, kind):
    a_base_and_its_increments_are_imported_beside_other_keys(env, kind, "aof-use-rdb-preamble no", 'appendfilename "my log.aof"')


def parts_and_damaged_directories_are_refused(env, kind):
    server = source(env, kind)
    fill(server, "a")
    server.kill()
    good, copy = server.dir / "appendonlydir", server.dir / "copy"
    base, incr, manifest = (next(good.glob(pattern)).name for pattern in ("*.base.*", "*.incr.*", "*.manifest"))

    def append(name, data):
        with (copy / name).open("ab") as f:
            f.write(data)

    def torn_before_the_last_file():
        append(incr, b"*2\r\n$3\r\nDEL")
        append("next.incr.aof", b"")
        append(manifest, b"file next.incr.aof seq 2 type i\n")

    for damage, path, text in (
            (None, base, "pass the directory"), (None, incr, "pass the directory"), (None, "..", "no AOF manifest"),
            ((copy / incr).unlink, "", "No such file"), ((copy / base).unlink, "", "No such file"),
            (lambda: append(incr, bytes(8)), "", "is corrupt at byte"), (torn_before_the_last_file, "", "another file follows"),
            (lambda: append(manifest, b"file x se"), "", "not a valid line"),
            (lambda: append(manifest, b"file ../conf seq 2 type i\n"), "", "not a valid line"),
            (lambda: ((copy / manifest).unlink(), os.mkfifo(copy / manifest)), "", "not a regular file"),
            (lambda: os.truncate(copy / base, 0), "", "is empty or is not a dump"),
            (lambda: append("other.manifest", b""), "", "several AOF manifests")):
        shutil.copytree(good, copy)
        if damage:
            damage()
        refused([env.synod, "import", str(copy / path), "--at", "127.0.0.1:1"], text)
        shutil.rmtree(copy)


def acknowledged_writes_behind_an_open_multi_fail_the_import(env, kind):
    node = env.cluster(nodes=1, groups=1).up().nodes[0]
    server = source(env, kind)
    write(server, ("SET", "before", 1))
    server.kill()
    with increment(server).open("ab") as f:
        f.write(encode(["MULTI"]) + encode(["SET", "half", 1]) + encode(["SET", "torn", 1])[:-4])
    write(server.start(), ("SET", "after", 1))
    output = imports(env, node, server.dir / "appendonlydir", status=1)
    expect("with 2 commands" in output and "acknowledged writes" in output, output)
    expect(list(contents(node)) == [(0, b"before")])

    write(server, ("MULTI",), ("SET", "x", 1), ("SET", "y", 1), ("EXEC",))
    expect("before another MULTI" in imports(env, node, server.dir / "appendonlydir", status=1))
    expect(node.do("EXISTS", "before", "after", "x", "y") == 4)

    server.kill()
    manifest = next((server.dir / "appendonlydir").glob("*.manifest"))
    manifest.write_text(manifest.read_text().splitlines(True)[0])
    expect("lists no incremental file" in imports(env, node, manifest.parent))


def keys_that_synod_cannot_store_are_named_and_left_out(env, kind):
    node = env.cluster(nodes=1, groups=1).up().nodes[0]
    server = source(env, kind, "databases 100", "auto-aof-rewrite-percentage 0")
    write(server, ("ARSET", "in-base", 0, "v"), ("ARSET", "deleted", 0, "v"), ("SET", "grows", "old"), ("SET", "plain", 1))
    rewrite(server)
    write(server, ("ARSET", "in-log", 0, "v"), ("DEL", "deleted"), ("SET", "grows", bytes(33 << 20)), ("SELECT", 70), ("SET", "high", 1))
    output = imports(env, node, server.dir / "appendonlydir", status=1)
    skipped = {line.split()[2].strip("'\"") for line in output.splitlines() if line.startswith("skipped key")}
    expect(skipped == {"in-base", "in-log", "grows", "high"}, output)
    expect(list(contents(node)) == [(0, b"plain")])


def the_single_file_of_older_servers_is_imported_or_refused(env, kind):
    node = env.cluster(nodes=1, groups=1).up().nodes[0]
    server = source(env, kind)
    fill(server, "a")
    single, commands = server.dir / "single.aof", increment(server).read_bytes()
    for content, text in ((next(increment(server).parent.glob("*.rdb")).read_bytes() + commands, "Redis 6"),
                          (commands + encode(["EVAL", "return 1", 0]), "cannot be replayed")):
        single.write_bytes(content)
        output = imports(env, node, single, status=1)
        expect(text in output and "nothing was imported" in output and not contents(node), output)
    single.write_bytes(commands)
    imports(env, node, single)
    expect_equal(contents(server), contents(node))


if __name__ == "__main__":
    for_kinds(a_base_and_its_increments_are_imported_beside_other_keys, KINDS if LONG else (REDIS_7,), limit=300)
    for_kinds(parts_and_damaged_directories_are_refused, KINDS if LONG else (REDIS_7,), limit=300)
    if LONG:
        for_kinds(a_base_of_commands_is_imported, limit=300)
        for_kinds(acknowledged_writes_behind_an_open_multi_fail_the_import, limit=300)
        for_kinds(keys_that_synod_cannot_store_are_named_and_left_out, (REDIS_8,), limit=300)
        for_kinds(the_single_file_of_older_servers_is_imported_or_refused, (REDIS_7,), limit=300)
    sys.exit(main())
