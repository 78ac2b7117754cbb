#!/usr/bin/env python3
"""Runs the write commands on every kind of value under a feed. Each key whose DUMP or expiry time
changes must have an event, and the copy of each string, hash and JSON document must be right.
`make test JOB=feed` runs it.

Usage: PYTHONPATH=tests/real feed_commands.py SYNOD
"""
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, scenario, until

LATER = 4000000000  # a Unix time in seconds
FAR = "x" * 100  # too long for a collection that is stored inline
# A and B stand for two keys that have the same value at first, and C for one that is absent.
COMMANDS = f"""
append A x; decr A; decrby A 2; delex A; delifeq A 5; getdel A; getex A ex 9000; getex A persist; getset A 1
incr A; incrby A 2; incrbyfloat A 1.5; increx A byint 2; mset A 1 B 2; msetex 2 A 1 B 2 ex 9000; msetnx A 1 B 2
psetex A 9000000 1; set A 1; set A 1 keepttl; set A 1 pxat 1; setex A 9000 1; setnx A 1; setrange A 3 x
bitfield A incrby u8 0 1; bitop not A B; setbit A 7 0; pfadd A x; pfmerge A B; pfdebug todense A
hdel A a; hdel A a b; hgetdel A fields 1 a; hincrby A a 1; hincrbyfloat A a 1.5; hmset A a 7; hset A a 7; hset A c {FAR}
hsetnx A c 1; hexpire A 9000 fields 1 a; hexpireat A 1 fields 1 a; hgetex A pxat 1 fields 2 a b; hpersist A fields 1 b
hpexpire A 0 fields 1 b; hpexpireat A {LATER}000 fields 1 a; hsetex A ex 9000 fields 1 c 3; hsetex A pxat 1 fields 1 a 3
blmove A B left right 0.001; blmpop 0.001 1 A left; blpop A 0.001; brpop A 0.001; brpoplpush A B 0.001; linsert A before a x
lmove A B left left; lmovem A B left left; lmpop 1 A right; lpop A; lpush A x; lpushx A x; lrem A 0 a; lset A 0 x; ltrim A 1 0
rpop A 2; rpoplpush A A; rpush A x; rpushx A x
sadd A x; sdiffstore A B B; sinterstore C A B; smove A B a; spop A; srem A a; sunionstore C A B
bzmpop 0.001 1 A min; bzpopmax A 0.001; bzpopmin A 0.001; zadd A 7 a; zincrby A 1 a; zmpop 1 A max; zpopmax A; zpopmin A
zrem A a; zrangestore A B 0 0; zremrangebylex A - +; zremrangebyrank A 0 0; zremrangebyscore A 1 1; zdiffstore A 1 B
zinterstore A 2 A B; zunionstore A 2 A B; geoadd A 1 1 a; georadius A 0 0 99999 km store C
georadiusbymember A a 1 km store C; geosearchstore C B frommember a byradius 1 km
xadd A * a 1; xcfgset A idmp-maxsize 5; xdel A 1-0; xidmprecord A p i 1-0; xsetid A 9-0; xtrim A maxlen 0
xreadgroup group g c streams A >; xack A g 1-0; xackdel A g ids 1 1-0; xautoclaim A g d 0 0; xclaim A g d 0 1-0
xdelex A ids 1 1-0; xgroup create A h 0 mkstream; xgroup createconsumer A g d; xgroup delconsumer A g c
xgroup destroy A g; xgroup setid A g 0; xnack A g fail ids 1 1-0
json.set A $ 1; json.set A $.n 6; json.mset A $.n 6 C $ 1; json.merge A $.n 7; json.del A; json.forget A $.n; json.clear A $.a
json.toggle A $.t; json.numincrby A $.n 1; json.nummultby A $.n 2; json.numpowby A $.n 2; json.strappend A $.s "x"
json.arrappend A $.a 3; json.arrinsert A $.a 0 3; json.arrpop A $.a; json.arrtrim A $.a 1 1
bf.add A x; bf.madd A x y; bf.insert A items x; bf.reserve C 0.01 100; bf.loadchunk A 5 bits
copy A C; copy A B replace; copy A B db 1; del A B; expire A 8000; expireat A 1; move A 1; persist A; pexpire A 0
pexpireat A {LATER}000; rename A B; rename A A; renamenx A C; unlink A; sort A alpha store B; restore A 0 DUMP replace
""".replace("\n", ";")
# These commands name no key, or have tests of their own.
NOT_RUN = {"delmatch", "flushall", "flushdb", "ft.aliasadd", "ft.aliasdel", "ft.aliasupdate", "ft.alter", "ft.create",
           "ft.drop", "ft.dropindex", "function", "idempotent", "job", "migrate", "swapdb", "xrestore"}
DOCUMENT = 'json.set A $ {"n":5,"t":true,"a":[1,2],"s":"%s"}'
VALUES = {
    "": "", "n": "set A 5 ex 9000", "long": "setrange A 70000 x", "hll": "pfadd A a",
    "h": "hset A a 1 b 2; hexpire A 9000 fields 1 b", "hh": f"hset A a 1 b 2 z {FAR}" + "".join(f" f{i} 1" for i in range(130)),
    "hhx": f"hset A a 1 b 2 z {FAR * 50}; hexpire A 9000 fields 1 b",
    "l": "rpush A a b", "ll": f"rpush A a b {FAR * 90}", "s": "sadd A a b", "ss": f"sadd A a b {FAR * 50}",
    "z": "zadd A 1 a 2 b", "zz": f"zadd A 1 a 2 b 3 {FAR * 50} 9 y{FAR * 50}",
    "b": "bf.reserve A 0.01 100; bf.add A a", "bb": "bf.reserve A 0.01 100000; bf.add A a",
    "j": DOCUMENT % "x", "jj": DOCUMENT % (FAR * 700),
    "x": "xadd A 1-0 a 1; xadd A 2-0 a 2; xgroup create A g 0; xreadgroup group g c count 1 streams A >"}
WAYS = [lambda command: [command],
        lambda command: [("MULTI",), command, *(("SET", f"other{i}", 1) for i in range(3)), ("EXEC",)],
        lambda command: [("EVAL", "return redis.call(unpack(ARGV))", 0, *command)]]


def parse(text, **names):
    return [[names.get(word, word) for word in command.split()] for command in text.split(";") if command.strip()]


class Copy:
    def __init__(self, conn):
        self.conn, self.position, self.data = conn, 0, {}

    def catch_up(self):
        """Applies the events of all earlier writes, and returns their keys."""
        seconds, microseconds = self.conn.do("TIME")
        now_ms, marker_ms, keys = int(seconds) * 1000 + int(microseconds) // 1000, 0, set()
        while marker_ms <= now_ms:
            for self.position, pairs in self.conn.do("XREAD", "COUNT", 500, "BLOCK", 0, "STREAMS", "__feed__:f", self.position)[0][1]:
                event = dict(zip(pairs[::2], pairs[1::2]))
                if b"first-slot" in event:  # the flush at the end of a round
                    continue
                if b"key" not in event:
                    marker_ms = int(event[b"time"])
                    continue
                keys.add(event[b"key"].decode())
                self.apply(event[b"key"].decode(), event)
        return keys

    def apply(self, key, event):
        if event[b"type"] == b"MBbloom--":
            event.pop(b"value")  # a description, from which no copy can be made
        value = self.data[key][2] if event.get(b"fields") == b"changed" else event.get(b"value", {})
        for name in event:
            if name[:1] == b"+":
                value[name[1:]] = event[name]
            elif name[:1] == b"-":
                value.pop(name[1:], None)
        self.data[key] = event[b"type"], int(event.get(b"expire", -1)), value


def states(conn, keys):
    """Returns each key's DUMP, and its type, expiry time and value in the form of Copy.data."""
    reads = ("DUMP", "TYPE", "PEXPIRETIME", "GET", "HGETALL", "JSON.GET")
    replies, result = conn.pipeline([(read, key) for key in keys for read in reads]), {}
    for i, key in enumerate(keys):
        dump, kind, expire_ms, string, pairs, document = replies[len(reads) * i:len(reads) * (i + 1)]
        value = dict(zip(pairs[::2], pairs[1::2])) if kind == b"hash" else {b"string": string, b"ReJSON-RL": document}.get(kind, {})
        result[key] = dump, (kind, max(expire_ms, -1), value)
    return result


def run_on_value(conn, copy, way, name):
    """Runs each command on keys of its own. Returns the commands that changed one."""
    templates = [text for text in COMMANDS.split(";") if text.strip()]
    triples = [[f"k:{name}:{i}:{letter}" for letter in "ABC"] for i in range(len(templates))]
    keys = [key for triple in triples for key in triple]
    replies = conn.pipeline([command for key in keys if key[-1] != "C" for command in parse(VALUES[name], A=key)])
    expect(not any(isinstance(reply, Err) for reply in replies), replies)
    copy.catch_up()
    before = states(conn, keys)
    commands = [parse(text, A=a, B=b, C=c, DUMP=before[a][0] or "")[0] for text, (a, b, c) in zip(templates, triples)]
    conn.pipeline([request for command in commands for request in way(command)])
    reported, after, effective = copy.catch_up(), states(conn, keys), set()
    for command, triple in zip(commands, triples):
        for key in triple:
            got = copy.data.get(key, (b"none", -1, {}))
            expect(got == after[key][1], f"after {command!r:.200}, {key} is {after[key][1]!r:.200}, not {got!r:.200}")
            expect(key in reported or before[key] == after[key], f"{command!r:.200} has no event for {key}")
            if before[key] != after[key]:
                effective.add(command[0])
    expect(conn.do("FLUSHALL") == b"OK")
    return effective


@scenario(limit=900)
def every_change_by_every_write_command_is_an_event(env):
    conn = env.cluster(nodes=1, groups=4).up().any().conn(60)
    until(30, "the feed exists", lambda: conn.do("FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0, "MAXVALUE", 100000) == b"OK")
    copy = Copy(conn)
    writes = {name.decode().split("|")[0] for name in conn.do("COMMAND", "LIST", "FILTERBY", "ACLCAT", "write")}
    missing = writes - NOT_RUN - {command[0] for command in parse(COMMANDS)}
    expect(not missing, "add these commands to the test:", missing)
    for way in WAYS:
        effective = set().union(*(run_on_value(conn, copy, way, name) for name in VALUES if "bf.add" in writes or "bf." not in VALUES[name]))
        expect(effective == writes - NOT_RUN, "these commands never changed a key:", writes - NOT_RUN - effective)


if __name__ == "__main__":
    sys.exit(main(__doc__))
