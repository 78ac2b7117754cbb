#!/usr/bin/env python3
"""SNAPSHOT SCAN ... COLUMNS, and values that scans and jobs read in parts. It needs no Arrow library.

Usage: PYTHONPATH=tests/real columns.py SYNOD
"""
import itertools
import random
import socket
import struct
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, scenario

ONE = ("epoll",)


def cells(rows, validity, offsets, data, kinds):
    ends = struct.unpack(f"<{rows + 1}i", offsets)
    expect(len(validity) == (rows + 7) // 8 and ends[0] == 0 and ends[-1] == len(data) and len(kinds) in (0, rows))
    texts = [data[ends[i]:ends[i + 1]] if validity[i // 8] >> i % 8 & 1 else None for i in range(rows)]
    return list(zip(kinds, texts)) if kinds else texts


def with_sizes(*texts):
    return b"".join(struct.pack("<I", len(text)) + text for text in texts)


class Reader:
    """Sends each request to the next node, because a cursor must work on all of them."""

    def __init__(self, c):
        self.id = c.execute("SNAPSHOT", "CREATE")
        c.expect_equal_digests()
        self.conns, self.largest = itertools.cycle([n.conn(120) for n in c.nodes]), 0

    def call(self, options, *columns, cursor=0):
        return next(self.conns).do("SNAPSHOT", "SCAN", self.id, "0-16383", cursor, *options.split(), "COLUMNS", len(columns), *columns)

    def rows(self, options, *columns):
        """The last column must be @value if a string comes in parts."""
        rows, cursor, continues = [], 0, False
        while cursor != b"0":
            reply = self.call(options, *columns, cursor=cursor)
            expect(not isinstance(reply, Err), reply)
            cursor, count, unfinished, buffers = reply
            self.largest = max(self.largest, sum(map(len, buffers)))
            batch = list(zip(*(cells(count, *buffers[i:i + 4]) for i in range(0, len(buffers), 4)))) if columns else [()] * count
            if continues:
                batch[0] = (*batch[0][:-1], rows.pop()[-1] + batch[0][-1])
            rows, continues = rows + batch, unfinished
        return rows


def load(c, commands):
    with c.any().conn(120) as k:
        replies = k.pipeline(commands)
    expect(not any(isinstance(r, Err) for r in replies), set(map(str, replies)))


@scenario(backends=ONE)
def rows_of_every_type_match_a_model_wherever_a_batch_ends(env):
    c, rng = env.cluster(groups=1).up(), random.Random(1)
    names = [b"", b"@key", b"\0\xff", *(b"f%d" % i for i in range(60))]
    model = {b"%d" % i: {name: rng.randbytes(rng.choice((0, 3, 90))) for name in rng.sample(names, rng.choice((1, 4, 60)))} for i in range(20)}
    for key, fields in model.items():
        flat = list(itertools.chain(*fields.items()))
        load(c, [("HSET", b"h" + key, *flat), ("SET", b"t" + key, flat[1]), ("RPUSH", b"l" + key, *fields), ("SADD", b"s" + key, *fields),
                 ("ZADD", b"z" + key, *itertools.chain(*((i + .5, name) for i, name in enumerate(fields)))),
                 ("XADD", "x", b"1-" + key, flat[0], "replaced", *flat)])
    load(c, [("HSET", "h0", "gone", 1), ("HPEXPIRE", "h0", 0, "FIELDS", 1, "gone"), ("XGROUP", "CREATE", "empty", "g", "$", "MKSTREAM")])
    reader = Reader(c)
    c.execute("FLUSHALL")
    for count, chosen in ((1, names[:3]), (7, names), (10000, names[5:14])):
        fields = [b"." + name for name in chosen]
        for options, columns, wanted in (
                ("hash", fields, [(b"h" + k, *map(f.get, chosen)) for k, f in model.items()]),
                ("stream", ["@id", *fields], [(b"x", b"1-" + k, *map(f.get, chosen)) for k, f in model.items()]),
                ("string", ["@value"], [(b"t" + k, next(iter(f.values()))) for k, f in model.items()]),
                ("hash ELEMENTS", ["@id", "@value"], [(b"h" + k, *pair) for k, f in model.items() for pair in f.items()]),
                ("list", ["@id", "@value"], [(b"l" + k, b"%d" % i, name) for k, f in model.items() for i, name in enumerate(f)]),
                ("set", ["@value"], [(b"s" + k, name) for k, f in model.items() for name in f]),
                ("zset", ["@id", "@value"], [(b"z" + k, name, b"%d.5" % i) for k, f in model.items() for i, name in enumerate(f)])):
            expect(sorted(reader.rows(f"COUNT {count} TYPE {options}", "@key", *columns)) == sorted(wanted), count, options)
    expect(len(reader.rows("MATCH h1* TYPE hash")) == 11)
    expect(all(sorted(cell) == sorted(with_sizes(*model[key[1:]])) for key, cell in reader.rows("TYPE hash", "@key", "@names")))


@scenario(backends=ONE)
def paths_of_documents_keep_their_json_types(env):
    c = env.cluster(nodes=1, groups=1).up()
    text = rb'{"s":"1\n","i":18446744073709551615,"d":19.99,"b":false,"n":null,"a":[{"x":1},{"x":"y"}],"o":{}}'
    load(c, [("JSON.SET", "a", "$", text), ("JSON.SET", "b", "$", "7")])
    wanted = {"@key": b"a", "$.s": (5, b"1\n"), "$.i": (3, b"18446744073709551615"), "$.d": (4, b"19.99"), "$.b": (2, b"false"), "$.n": (1, None),
              "$.z": (0, None), "$.o": (7, b"{}"), "$.a[*].x": (6, b'[1,"y"]'), "@value": text, "@names": with_sizes(*b"s i d b n a o".split())}
    rows = sorted(Reader(c).rows("TYPE ReJSON-RL", *wanted))
    expect(rows == [tuple(wanted.values()), (b"b", *[(0, None)] * 7, (6, b"[]"), b"7", None)], rows)


@scenario(limit=120, backends=ONE)
def large_values_come_in_bounded_parts_to_scans_and_jobs(env):
    c, rng = env.cluster(nodes=1, groups=1).up(), random.Random(2)
    text, count, pad = rng.randbytes(9 << 20), 6000, "p" * 1000
    load(c, [("SET", "text", text), ("RPUSH", "k" * 60000, *range(300)), ("HSET", "h", "group", "g"), ("ZADD", "z", 9, "group")])
    load(c, [command for i in range(count) for command in (("HSET", "h", f"{pad}{i}", 2), ("ZADD", "z", 2, f"{pad}{i}"),
                                                           ("XADD", "x", f"1-{i}", "group", "e", "n", 2, "pad", pad))])
    reader = Reader(c)
    expect(reader.rows("COUNT 10000 TYPE string", "@value") == [(text,)] and reader.rows("TYPE string", "@key") == [(b"text",)])
    expect([int(value) for _, value in reader.rows("COUNT 10000 TYPE list", "@key", "@value")] == list(range(300)))
    expect(reader.rows("COUNT 10000 TYPE stream", "@id", ".pad") == [(b"1-%d" % i, pad.encode()) for i in range(count)])
    expect(reader.rows("TYPE hash", ".group", ".none") == [(b"g", None)] and reader.largest < 6 << 20, reader.largest)
    for query, wanted in ((["SUM", "BY", "group"], {b"g": 2 * count, b"e": 2 * count, b"9": 2 * count + 9}),
                          (["COUNT", "BY", "group"], {b"g": 1, b"e": count, b"9": 1}),
                          (["SUM", "FIELD", pad + "7", "BY", "group", "TYPE", "hash"], {b"g": 2})):
        result = c.execute("JOB", "RUN", *query, "MATCH", "?")
        expect(not isinstance(result, Err) and {key: int(value) for key, value in result[1]} == wanted, query[0], result)
    source = "function map(key, value, emit) for _ in pairs(value) do emit(key, 1) end end"
    c.execute("JOB", "SUBMIT", "j", "MAP", "LUA", source, "REDUCE", "SUM", "MATCH", "?")
    c.execute("JOB", "WAIT", "j")
    result = c.execute("JOB", "RESULT", "j")
    expect(sorted(result[result.index(b"rows") + 1]) == [[b"h", b"6001"], [b"x", b"6000"], [b"z", b"6001"]], result)


@scenario(limit=120, backends=ONE)
def bad_and_excessive_requests_get_clear_errors(env):
    c = env.cluster(nodes=1, groups=1).up()
    load(c, [("JSON.SET", "doc", "$", '"' + "x" * (1 << 20) + '"'), ("HSET", "h", "f", "x" * 5000), ("RPUSH", "l", 1), ("SET", "s", 1),
             ("ACL", "SETUSER", "tenant", "on", "nopass", "~tenant:*", "+@all")])
    reader = Reader(c)
    for options, columns, text in (("", ["@key"], "needs TYPE"), ("TYPE string ELEMENTS", [], "ELEMENTS"), ("TYPE hash WITHVALUES", [], "syntax"),
                                   ("TYPE hash", ["f"], ".FIELD"), ("TYPE hash", [""], ".FIELD"), ("TYPE hash", ["$.f"], ".FIELD"),
                                   ("TYPE hash", [".f", ".f"], "twice"), ("TYPE ReJSON-RL", ["$.a["], "invalid column '$.a['"),
                                   ("TYPE hash", [f".{i}" for i in range(1025)], "1024 columns"), ("TYPE hash", ["." * 70000], "64 KiB"),
                                   ("TYPE ReJSON-RL", ["$"] * 40, "key 'doc': it is larger than 32 MiB")):
        reply = reader.call(options, *columns)
        expect(isinstance(reply, Err) and text in reply, options, str(reply)[:200])
    expect(all("invalid cursor" in reader.call("TYPE hash", cursor=cursor) for cursor in ("-", "1-x-0", "1-2-3-4", "x")))
    cursor = reader.call("COUNT 1 TYPE set")[0]
    while cursor != b"0":  # positions beyond each value
        for kind in ("string", "list", "hash ELEMENTS", "ReJSON-RL"):
            expect(isinstance(reader.call(f"TYPE {kind}", "@value", cursor=cursor[:-1] + b"%d" % (2 ** 63 - 1)), list))
        cursor = reader.call("COUNT 1 TYPE set", cursor=cursor)[0]
    next(reader.conns).do("AUTH", "tenant", "")
    expect(reader.call("TYPE hash", ".f").startswith("NOPERM"))


@scenario(limit=120, backends=ONE)
def a_small_node_limits_rows_and_stops_the_scans_of_closed_connections(env):
    c = env.cluster(nodes=1, groups=1)
    c.nodes[0].extra = ["--memory", "128mb"]
    c.up()
    load(c, [("JSON.SET", "long", "$", '"' + "x" * (1 << 20) + '"'), ("JSON.SET", "wide", "$", str([[1]] * 50000))])
    reader = Reader(c)
    expect("6 MiB on a small node" in reader.call("MATCH long TYPE ReJSON-RL", *["$"] * 7))
    for _ in range(200):  # if these ran to the end, they would take minutes
        with socket.create_connection(("127.0.0.1", c.nodes[0].port)) as gone:
            gone.sendall(b"SNAPSHOT SCAN %s 0-16383 0 MATCH wide TYPE ReJSON-RL COLUMNS 1024%s\r\n" % (reader.id, b" $..z" * 1024))
    expect(reader.rows("MATCH long TYPE ReJSON-RL COUNT 1", "@key") == [(b"long",)])


if __name__ == "__main__":
    sys.exit(main())
