#!/usr/bin/env python3
"""Compares synod with the real RedisBloom, and moves filters between the two in every way.

Usage: SYNOD_BLOOM_MODULE=redisbloom.so PYTHONPATH=tests/real module.py SYNOD [--long]

The module must be release 2.8, and the server Redis 8.8. `make test JOB=bloom` installs both.
"""
import os
import pathlib
import struct
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from filters import absent_items, chunks, contents, fill
from harness import Err, Skip, die_with_parent, expect, main, require_extension, run, scenario, until
from sources import REDIS_8, Server

HEADER, PART = struct.Struct("<QIII"), struct.Struct("<QQQddIQB")
FILTERS = {b"default": (), b"fixed": (0.001, 50000, "NONSCALING"), b"slow": (0.02, 300, "EXPANSION", 1),
           b"sparse": (0.01, 8_000_000), b"empty": (0.5, 1)}


def module_server(env, *settings):
    if not os.environ.get("SYNOD_BLOOM_MODULE"):
        raise Skip("SYNOD_BLOOM_MODULE is not set")
    return Server(env, REDIS_8, f"loadmodule {os.environ['SYNOD_BLOOM_MODULE']}", *settings)


def address(cluster):
    return f"{cluster.any().host}:{cluster.any().port}"


def raw_reply(conn, command):
    """Returns the bytes of a reply in either protocol."""
    conn.send(*command)
    conn.send("ECHO", "end of reply")
    end = b"$12\r\nend of reply\r\n"
    while not conn.buffer.endswith(end):
        conn.buffer += conn.sock.recv(1 << 20)
    return conn.take(len(conn.buffer))[:-len(end)]


def random_command(rng):
    def pick(good, bad):
        return rng.choice(bad.split() if rng.random() < 0.1 else good.split())

    def items():
        return [rng.choice([b"", rng.randbytes(rng.randrange(40)), b"%d" % rng.randrange(3000)])
                for _ in range(rng.choice([1, 1, 2, 5, 150]))]

    def options(*words):
        return [word for name in rng.sample(words, rng.randrange(len(words) + 1)) for word in
                ([name, values[name]] if name in values and rng.random() < 0.97 else [name])]

    values = {"ERROR": pick(f"0.01 0.001 0.3 0.9 1e-9 {rng.random()}", "0 1 -1 x inf nan 0x1p-4"),
              "CAPACITY": pick(f"1 2 10 100 {rng.randrange(1, 5000)}", "0 -1 x 1.5 +3"), "EXPANSION": pick("1 2 3 7", "0 -1 x")}
    key, iterator = f"k{rng.randrange(12)}", pick("0 1 1 2 9 145 300", "-1 x 99999999")
    return rng.choice([
        ["BF.ADD", key, items()[0]], ["BF.ADD", key, items()[0]], ["BF.MADD", key, *items()], ["BF.MADD", key, *items()],
        ["BF.EXISTS", key, items()[0]], ["BF.MEXISTS", key, *items()], ["BF.CARD", key], ["BF.DEBUG", key], ["BF.INFO", key],
        ["BF.INFO", key, pick("capacity SIZE filters items expansion", "x")], ["BF.SCANDUMP", key, iterator],
        ["BF.RESERVE", key, values["ERROR"], values["CAPACITY"], *options("EXPANSION", "NONSCALING", "OTHER")],
        ["BF.INSERT", key, *options("ERROR", "CAPACITY", "EXPANSION", "NONSCALING", "NOCREATE"), pick("ITEMS", "X ITEM"), *items()],
        ["BF.LOADCHUNK", key, rng.randrange(-1, 700), rng.choice([bytes, rng.randbytes])(rng.choice([0, 1, 8, 100, 300]))],
        [rng.choice(["BF.ADD", "BF.MADD", "BF.EXISTS", "BF.MEXISTS", "BF.INFO", "BF.CARD", "BF.DEBUG"]), *[key] * rng.randrange(5)],
        rng.choice([["DEL", key]] * 4 + [["TYPE", key], ["OBJECT", "ENCODING", key], ["GET", key], ["SET", key, 1], ["RENAME", key, "k0"]])])


@scenario(limit=900, backends=("epoll",))
def random_commands_get_the_same_bytes_in_both_protocols(env):
    server, cluster = module_server(env), env.cluster(groups=4).up()
    for protocol in 2, 3:
        with server.conn() as theirs, cluster.any().conn() as ours:
            raw_reply(theirs, ["HELLO", protocol]), raw_reply(ours, ["HELLO", protocol])
            for _ in range(env.scale(3000, 30000)):
                command = random_command(env.rng)
                wanted, got = raw_reply(theirs, command), raw_reply(ours, command)
                expect(wanted == got, command, wanted[:300], got[:300])
        with server.conn() as theirs, cluster.any().conn() as ours:
            expect_same(theirs, ours, [key for key in theirs.do("KEYS", "*") if theirs.do("TYPE", key) == b"MBbloom--"])


@scenario(backends=("epoll",))
def sizes_agree_for_random_rates_and_for_the_rounded_parts_of_old_releases(env):
    with module_server(env).conn() as theirs, env.cluster(nodes=1, groups=1).up().any().conn() as ours:
        commands = [c for _ in range(3000) for c in [
            ("BF.RESERVE", "k", repr(10 ** -env.rng.uniform(0.01, 12)), env.rng.randrange(1, 10**5)), ("BF.SCANDUMP", "k", 0), ("DEL", "k")]]
        old = HEADER.pack(0, 1, 4, 2) + PART.pack(128, 1024, 0, 0.01, 9.585058377367439, 7, 106, 10)
        commands += [("BF.LOADCHUNK", "old", 1, old), ("BF.MADD", "old", *range(3000))]
        expect(theirs.pipeline(commands) == ours.pipeline(commands) and ours.do("BF.INFO", "old", "FILTERS")[0] > 2)
        expect_same(theirs, ours, [b"old"])


def expect_same(one, other, keys):
    expect(keys)
    for key in keys:
        expect(contents(one, key) == contents(other, key), key, "differs")


def create_all(conn, first=0, count=20000):
    for key, options in FILTERS.items():
        if options and not conn.do("EXISTS", key):
            expect(conn.do("BF.RESERVE", key, *options) == b"OK")
        if key != b"empty":
            fill(conn, key, range(first, first + (count // 10 if key == b"slow" else count)))


@scenario(limit=300, backends=("epoll",))
def dumps_chunks_imports_and_exports_carry_filters_both_ways(env):
    require_extension("transfer")
    server, cluster = module_server(env), env.cluster(groups=2).up()
    with server.conn() as theirs, cluster.any().conn(60) as ours:
        create_all(theirs)
        for source, target in (theirs, ours), (ours, theirs):
            for key in FILTERS:
                if key != b"sparse":  # RESTORE takes at most 32 MiB
                    expect(target.do("RESTORE", "restored", 0, source.do("DUMP", key), "REPLACE") == b"OK", key)
                    expect(contents(target, "restored") == contents(source, key), key)
                target.do("DEL", key, "restored")
                expect({target.do("BF.LOADCHUNK", key, *chunk) for chunk in chunks(source, key)} == {b"OK"}, key)
            expect_same(theirs, ours, FILTERS)

        expect(theirs.do("PEXPIRE", "sparse", 10**9) == 1 and theirs.do("SAVE") == b"OK" and ours.do("FLUSHALL") == b"OK")
        done = run([env.synod, "import", str(server.dir / "dump.rdb"), "--at", address(cluster)], timeout=120, check=True)
        expect("5 module values" in done.stdout and ours.do("PTTL", "sparse") > 10**8, done.stdout)
        create_all(theirs, 20000), create_all(ours, 20000)
        expect_same(theirs, ours, FILTERS)

        run([env.synod, "export", os.path.join(env.dir, "out.rdb"), "--at", address(cluster)], timeout=120, check=True)
        with module_server(env, f"dir {env.dir}", "dbfilename out.rdb").conn() as loaded:
            until(60, "the dump is loaded", lambda: not isinstance(loaded.do("DBSIZE"), Err))
            expect_same(loaded, ours, FILTERS)
            expect(not absent_items(loaded, b"sparse", range(40000)) and loaded.do("PTTL", "sparse") > 10**8)


@scenario(limit=400, backends=("epoll",))
def a_live_migration_and_its_mirror_keep_every_bit(env):
    require_extension("transfer")
    server, cluster = module_server(env), env.cluster(groups=2).up()
    command, log = [env.synod, "migrate", server.url, "--at", address(cluster)], pathlib.Path(env.dir, "migrate.out")

    def start(*options):
        with open(log, "wb") as output:
            process = subprocess.Popen([*command, *options], cwd=env.dir, stdout=output, stderr=output, preexec_fn=die_with_parent)
        env.cleanup(process.kill)
        return process

    def await_mark(source, target):
        for mark in os.urandom(8), os.urandom(8):
            source.do("SET", "mark", mark)
            until(120, "the write has arrived", lambda: target.do("GET", "mark") == mark and not target.do("EXISTS", "synod:mirror:stale"))

    with server.conn() as theirs, cluster.any().conn(60) as ours:
        create_all(theirs)
        migration = start()
        await_mark(theirs, ours)
        create_all(theirs, 20000)
        theirs.do("BF.INSERT", "late", "CAPACITY", 10, "ITEMS", *range(100))
        await_mark(theirs, ours)
        expect_same(theirs, ours, [*FILTERS, b"late"])
        run([*command, "--verify"], timeout=120, check=True, cwd=env.dir)
        run([*command, "--promote", "--reversible"], timeout=120, check=True, cwd=env.dir)
        expect(migration.wait(60) == 0, log.read_text())

        start("--mirror")
        await_mark(ours, theirs)
        theirs.do("CONFIG", "RESETSTAT")
        create_all(ours, 40000, 5000)
        await_mark(ours, theirs)
        expect("cmdstat_bf.loadchunk" not in server.info("commandstats"), "an add has caused a copy")
        ours.do("BF.RESERVE", "large", 0.01, 10**7), ours.do("BF.MADD", "large", *range(100))
        ours.do("BF.LOADCHUNK", "late", 4, b"\0\xff\0"), ours.do("COPY", "fixed", "copied")
        await_mark(ours, theirs)
        run([*command, "--switch-back"], timeout=120, check=True, cwd=env.dir)
        expect_same(theirs, ours, [*FILTERS, b"late", b"large", b"copied"])


if __name__ == "__main__":
    sys.exit(main())
