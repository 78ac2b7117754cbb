#!/usr/bin/env python3
"""Checks that current and old RDB formats decode to commands that recreate the data, and that
corrupt dumps are rejected.

Usage: test_rdb.py RDB_COMMANDS
"""
import socket
import struct
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from module_data import BAD_CBOR, GERMAN, JSON, OWN, SHOP, items, length, module_id, string
from redis_data import Redis, describe, differences, fill
from harness import encode, expect


def to_commands(tool, dump):
    done = subprocess.run([tool, dump], capture_output=True, check=False)
    expect(done.returncode == 0, "reading the dump failed:", done.stderr.decode())
    return done.stdout


def feed(server, commands):
    """Sends all commands in one write and checks that no reply is an error."""
    with socket.create_connection(("127.0.0.1", server.port), timeout=60) as s, s.makefile("rb") as f:
        s.sendall(commands + encode(["ECHO", "=end="]))
        while (line := f.readline()) != b"=end=\r\n":
            expect(line, "the server closed the connection early")
            expect(line[:1] != b"-", "a command was rejected:", line)


# ---- handmade dumps, for encodings that are older or newer than the installed redis-server ----

def ziplist(*items):
    out, before = b"", 0
    for item in items:
        if isinstance(item, int):
            body = bytes([0xf1 + item]) if 0 <= item <= 12 else b"\xfe" + struct.pack("b", item) if abs(item) < 128 else \
                b"\xf0" + struct.pack("<i", item)[:3] if abs(item) < 1 << 23 else b"\xe0" + struct.pack("<q", item)
        else:
            body = bytes([len(item)]) + item if len(item) < 64 else struct.pack(">H", 0x4000 | len(item)) + item
        body = (bytes([before]) if before < 254 else b"\xfe" + struct.pack("<I", before)) + body
        out, before = out + body, len(body)
    return string(struct.pack("<IIH", 11 + len(out), 10 + len(out) - before, len(items)) + out + b"\xff")


def listpack(*items):
    out = b""
    for item in items:
        body = (bytes([item]) if 0 <= item < 128 else b"\xf4" + struct.pack("<q", item)) if isinstance(item, int) else \
            bytes([0x80 | len(item)]) + item
        out += body + bytes([len(body)])
    return string(struct.pack("<IH", 7 + len(out), len(items)) + out + b"\xff")


def zipmap(pairs):
    out = b"".join(bytes([len(k)]) + k + bytes([len(v), 2]) + v + b"??" for k, v in pairs)
    return string(bytes([len(pairs)]) + out + b"\xff")


FAR = 4 * 10**12
ID = struct.pack(">QQ", 5, 1)
OLD = {
    b"list": (1, length(2) + string(b"a") + string(b"b"), [[b"RPUSH", b"list", b"a", b"b"]]),
    b"ziplist": (10, ziplist(b"a", 5, -100, 70000, -(1 << 40), b"b" * 300, b"c"),
                 [[b"RPUSH", b"ziplist", b"a", b"5", b"-100", b"70000", b"%d" % -(1 << 40), b"b" * 300, b"c"]]),
    b"quick": (14, length(2) + ziplist(b"a", 1) + ziplist(b"b"), [[b"RPUSH", b"quick", b"a", b"1", b"b"]]),
    b"zipmap": (9, zipmap([(b"f", b"v"), (b"g", b"")]), [[b"HSET", b"zipmap", b"f", b"v", b"g", b""]]),
    b"hash": (13, ziplist(b"f", 12), [[b"HSET", b"hash", b"f", b"12"]]),
    b"zset": (3, length(3) + string(b"a") + b"\x033.5" + string(b"b") + b"\xfe" + string(b"c") + b"\xff",
              [[b"ZADD", b"zset", b"3.5", b"a", b"inf", b"b", b"-inf", b"c"]]),
    b"zsetzip": (12, ziplist(b"a", b"1.5", 7, 2), [[b"ZADD", b"zsetzip", b"1.5", b"a", b"2", b"7"]]),
}
NEW = {
    b"set": (20, listpack(b"a", 5), [[b"SADD", b"set", b"a", b"5"]]),
    b"times": (24, struct.pack("<q", FAR) + length(2) + length(0) + string(b"f") + string(b"v") + length(6) + string(b"g") + string(b"w"),
               [[b"HSET", b"times", b"f", b"v", b"g", b"w"], [b"HPEXPIREAT", b"times", b"%d" % (FAR + 5), b"FIELDS", b"1", b"g"]]),
    b"packed": (25, struct.pack("<q", FAR) + listpack(1, b"v", FAR, b"g", b"w", 0, b"gone", b"x", 1000),
                [[b"HSET", b"packed", b"1", b"v", b"g", b"w"], [b"HPEXPIREAT", b"packed", b"%d" % FAR, b"FIELDS", b"1", b"1"]]),
    b"stream": (26, length(1) + string(ID) + listpack(1, 0, 1, b"f", 0, 2, 0, 0, b"v", 4) + length(1) + length(5) +
                length(1) + length(5) + length(1) + length(0) + length(0) + length(1) + length(0) + length(100) + length(100) + length(1) +
                string(b"producer") + length(1) + string(b"iid") + length(5) + length(1) + length(1) + length(0),
                [[b"XADD", b"stream", b"5-1", b"f", b"v"], [b"XSETID", b"stream", b"5-1", b"ENTRIESADDED", b"1", b"MAXDELETEDID", b"0-0"]]),
    b"given-back": (27, length(1) + string(ID) + listpack(1, 0, 1, b"f", 0, 2, 0, 0, b"v", 4) + length(1) + length(5) + length(1) + length(5) + length(1) +
                    length(0) + length(0) + length(1) + length(1) + string(b"g") + length(5) + length(1) + length(1) + length(1) + ID + bytes(8) +
                    length(1) + length(0) + length(1) + ID + length(100) + length(100) + length(0) + length(0) + length(0),
                    [[b"XADD", b"given-back", b"5-1", b"f", b"v"], [b"XSETID", b"given-back", b"5-1", b"ENTRIESADDED", b"1", b"MAXDELETEDID", b"0-0"],
                     [b"XGROUP", b"CREATE", b"given-back", b"g", b"5-1", b"ENTRIESREAD", b"1"],
                     [b"XCLAIM", b"given-back", b"g", b"", b"0", b"5-1", b"TIME", b"0", b"RETRYCOUNT", b"1", b"FORCE", b"JUSTID"]]),
}
NAMES = length(2) + string(b"7") + string(b"name")
VALUES = b"\xc0\x05" + string(b"x")
TEMPLATES = b"\xf2" + length(0) + length(1) + string(b"other") + b"\xf2" + length(300) + NAMES
COMPACT = {key: (kind, value, [[b"HSET", key, b"7", b"5", b"name", b"x"]]) for key, kind, value in (
    (b"a", 29, b"\0" + listpack(7, b"name") + listpack(0, 5, b"x")),
    (b"b", 29, b"\1" + NAMES + listpack(9, 5, b"x")),
    (b"c", 30, listpack(300, 5, b"x")),
    (b"d", 31, b"\0" + listpack(7, b"name") + VALUES),
    (b"e", 31, b"\1" + NAMES + VALUES),
    (b"f", 32, length(300) + VALUES))}
BAD_COMPACT = (b"\x1e\1k" + listpack(300, 5), b"\x1e\1k" + listpack(300, 5, 6, 7), b"\x1e\1k" + listpack(b"id", 5),
               b"\x20\1k" + length(1) + VALUES, b"\x1f\1k\2" + NAMES + VALUES, b"\xf2\1\0", TEMPLATES)
VALKEY = {
    b"hash": (22, length(2) + string(b"f") + string(b"v") + struct.pack("<q", -1) + string(b"g") + string(b"w") + struct.pack("<q", FAR),
              [[b"HSET", b"hash", b"f", b"v", b"g", b"w"], [b"HPEXPIREAT", b"hash", b"%d" % FAR, b"FIELDS", b"1", b"g"]]),
}
MODULE = b"\xf7" + length(9) + b"\x02\x02" + b"\x05" + string(b"note") + b"\x00" + b"\x07" + string(b"mod") + length(9) + b"\x04" + bytes(8) + b"\x00"


# ---- JSON documents and index definitions ----

def check_indexes(tool, path):
    def read(records):
        with open(path, "wb") as f:
            f.write(b"REDIS0012" + records + b"\xff" + bytes(8))
        done = subprocess.run([tool, path], capture_output=True, check=False)
        return done.returncode, b" ".join(w for w in done.stdout.split() if w[:1] != b"*" and not w[1:].isdigit() or w.isdigit()), done.stderr

    for cbor in BAD_CBOR:
        status, _, error = read(b"\x07" + string(b"k") + module_id("ReJSON-RL", 4) + items(cbor))
        expect(status == 1 and b"key 'k': a JSON document is corrupt" in error, cbor[:20], error)
    expect(read(b"\x07" + string(b"k") + module_id("ReJSON-RL", 5) + items(b"1")) == (0, b"", b"k: ReJSON-RL\n"))
    search = b"\xf7" + module_id("ft_index0", 25)
    expect(read(search + items(1, 0)) == (0, b"", b""))
    for unknown in (search + items(1, 1, *SHOP, 7), b"\xf7" + module_id("ft_index0", 28) + items(1, 1, *SHOP)):
        expect(read(unknown) == (0, b"", b": not created, because RediSearch has used an unknown format\n"), read(unknown))
    valkey = b"\xf7" + module_id("Vk-Search", 1) + items(2, 1, 1, b"\x08\x01\x10\x01\x1a\x06\x0a\x02vk\x18\x01", b"\x08\x01 data")
    _, commands, reports = read(search + items(1, 2, *SHOP, *GERMAN) + OWN + valkey)
    expect(commands == b"FT.CREATE shop ON JSON PREFIX 2 a: b: SCORE 0.5 STOPWORDS 1 the SCHEMA $.t AS title TEXT WEIGHT 2.5 NOSTEM SORTABLE "
           b"tags TAG CASESENSITIVE SEPARATOR ; v VECTOR HNSW 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC COSINE FT.ALIASADD alias shop "
           b"FT.CREATE de ON HASH PREFIX 1 SCORE 1 LANGUAGE german SCHEMA n NUMERIC FT.CREATE own SCHEMA n NUMERIC", commands)
    expected = (b"shop: its synonyms", b"vk: not created")
    expect(len(reports.splitlines()) == 2 and all(map(bytes.startswith, reports.splitlines(), expected)), reports)
    subprocess.run([tool, "--corrupt", path], capture_output=True, check=True)


def check_handmade_dump(tool, directory, head, rows, before=b""):
    path = f"{directory}/by-hand.rdb"
    body = head + before + b"".join(bytes([kind]) + string(key) + value for key, (kind, value, _) in rows.items()) + b"\xff"
    with open(path, "wb") as f:
        f.write(body + (bytes(8) if head[5:] >= b"0005" or head[:1] == b"V" else b""))
    expected = b"".join(encode(c) for *_, output in rows.values() for c in output)
    output = to_commands(tool, path)
    expect(output == expected, "the handmade dump decoded to", output, "instead of", expected)
    if rows is not OLD:
        print(subprocess.run([tool, "--corrupt", path], capture_output=True, check=True, text=True).stdout.strip())


def check_bad_compact_hashes(tool, path):
    for record in BAD_COMPACT:
        with open(path, "wb") as f:
            f.write(b"REDIS0015" + TEMPLATES + record + b"\xff" + bytes(8))
        done = subprocess.run([tool, path], capture_output=True, check=False)
        expect(done.returncode == 1 and b" hash" in done.stderr, record, done.stderr)


def main(tool):
    with Redis() as source, Redis() as target:
        fill(source.client)
        source.client.save()
        feed(target, to_commands(tool, source.dump))
        results = differences(describe(source.client), describe(target.client))
        expect(not results, "the databases differ:\n" + "\n".join(results))
        source.client.flushall()
        fill(source.client, large=30)
        for key in ("list:long", "hash:long", "string:zeros"):
            source.client.delete(key)
        source.client.save()
        print(subprocess.run([tool, "--corrupt", source.dump], capture_output=True, check=True, text=True).stdout.strip())
        check_handmade_dump(tool, source.dir, b"REDIS0003", OLD)
        check_handmade_dump(tool, source.dir, b"REDIS0013", NEW, MODULE)
        check_handmade_dump(tool, source.dir, b"VALKEY080", VALKEY)
        check_handmade_dump(tool, source.dir, b"REDIS0014", JSON)
        check_handmade_dump(tool, source.dir, b"REDIS0015", COMPACT, TEMPLATES)
        expired = b"".join(b"\xfc" + struct.pack("<Q", 1) + bytes([kind]) + string(b"expired") + value for kind, value, _ in OLD.values())
        check_handmade_dump(tool, source.dir, b"REDIS0003", OLD, expired)
        check_bad_compact_hashes(tool, f"{source.dir}/bad.rdb")
        check_indexes(tool, f"{source.dir}/indexes.rdb")


main(sys.argv[1])
