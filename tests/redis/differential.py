#!/usr/bin/env python3
"""Sends the same random commands to synod (drive.c) and to real servers, and compares the results.

    differential.py DRIVE [COMMANDS [SEED [AREA ...]]]

Every area of commands runs in RESP2 and RESP3 against each installed server (references.py). Replies
are sorted first only where Redis reads a hash table, and times (TTL) are compared with a
tolerance. With Redis 8.8, the keyspace events and the effect on WATCH are compared too. `forgive`
lists the intended differences from Redis 8.8 with their reasons, and versions.py lists where other
servers differ from it. The test is skipped (exit status 77) if no server is installed.
"""
import hashlib
import itertools
import random
import subprocess
import sys
import time
import zlib

import references
import versions
import words_geo
import words_lists
import words_order
import words_sets
import words_sort
import words_streams
import words_zsets
from references import Error, Peer, encode

AT_ONCE = 50  # Commands per pipeline. Waiting for each reply would cost a context switch each time.
# These change a stream but not its entries. A BITFIELD that overflows may still extend its string.
# PFDEBUG may convert a string to the dense encoding.
CHANGE_HIDDEN_BY_REDIS = b"XACK XACKDEL XAUTOCLAIM XCFGSET XCLAIM XDELEX XGROUP XIDMPRECORD XNACK XREADGROUP XSETID BITFIELD PFDEBUG".split()
# An LTRIM may keep all items, an HSETEX may have a past time, and synod's PFCOUNT stores nothing.
CHANGE_INVENTED_BY_REDIS = b"LTRIM HSETEX PFCOUNT".split()
PIPE_BYTES = 32 << 10  # Half the capacity of a pipe.


class Driver(Peer):
    def __init__(self, path, version):
        self.process = subprocess.Popen([path], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        super().__init__(self.process.stdin, self.process.stdout)
        self.run([b"HELLO", b"%d" % version])

    def watch_events(self, classes):
        assert self.run([b"NOTIFY", classes]) == "OK"

    def observe(self, command, key):
        return encode(command) + encode([b"EVENTS"]) + encode([b"CHANGED", key])

    def observation(self):
        return self.reply(), self.reply(), self.reply() == 1

    def stop(self):
        self.stream_in.close()
        if self.process.wait() != 0:
            raise RuntimeError(f"the driver exited with status {self.process.returncode}")


# ---- command generators ----

KEYS = [b"a", b"b", b"c", b"d", b"{t}e", b"h1", b"h2", b"h3"]
INTEGERS = [b"0", b"1", b"-1", b"2", b"-2", b"5", b"10", b"-10", b"100", b"1000", b"9223372036854775807", b"-9223372036854775808",
            b"9223372036854775806", b"9223372036854775808", b"012", b"+1", b" 1", b"1 ", b"1.5", b"", b"x", b"-0"]
FLOATS = [b"0", b"1.5", b"-1.5", b"0.1", b"1e3", b"1e-3", b"3.0e5", b"-0", b"inf", b"-inf", b"nan", b"1e400", b"abc", b"", b" 1", b"1 ", b"0x10",
          b"5000", b"1.0000000000000000001", b"123456789012345678"]
VALUES = [b"", b"v", b"hello", b"hello world", b"\x00\xff\r\n", b"10", b"3.14", b"v" * 100] + INTEGERS[:12] + FLOATS[:8]
FIELDS = [b"f1", b"f2", b"f3", b"f4", b"", b"long field name"]


class Words:
    """Generates random arguments from one seed."""

    def __init__(self, rng):
        self.rng = rng

    def one(self, choices):
        return self.rng.choice(choices)

    def key(self):
        return self.one(KEYS)

    def value(self):
        return self.one(VALUES)

    def integer(self):
        return self.one(INTEGERS)

    def small(self):
        return self.one([b"0", b"1", b"2", b"3", b"-1", b"-2", b"7", b"-100", b"100", b"x"])

    def field(self):
        return self.one(FIELDS)

    def some(self, make, most=4):
        return [make() for _ in range(self.rng.randint(1, most))]

    def options(self, choices, most=3):
        """Returns the arguments of up to `most` random options, which may be invalid."""
        return [w for _ in range(self.rng.randint(0, most)) for w in self.one(choices)]

    def expiry(self):
        """Returns a TTL that is either longer than the test or invalid."""
        return self.one([b"100", b"5000", b"100000", b"0", b"-1", b"x", b"9223372036854775807", b"9223372036854775", b"92233720368547758"])

    def unix(self, unit):
        now = time.time()
        return self.one([b"%d" % ((now + 1000) * unit), b"%d" % ((now + 5000) * unit), b"1", b"0", b"-5", b"x"])

    def case(self, word):
        return self.one([word, word, word.lower(), word.title()])


def set_options(w):
    return [[b"NX"], [b"XX"], [b"GET"], [b"KEEPTTL"], [b"EX", w.expiry()], [b"PX", b"100000"], [b"PX", w.expiry().replace(b"100", b"100000")],
            [b"EXAT", w.unix(1)], [b"PXAT", w.unix(1000)], [b"PERSIST"], [b"EX"], [b"junk"]]


def strings(w):
    k, v, i = w.key, w.value, w.integer
    return w.one([
        lambda: [b"SET", k(), v()] + w.options(set_options(w)),
        lambda: [b"SET", k(), v()],
        lambda: [b"SET", k(), i()],
        lambda: [b"GET", k()],
        lambda: [b"GETEX", k()] + w.options(set_options(w), 2),
        lambda: [b"GETDEL", k()],
        lambda: [b"GETSET", k(), v()],
        lambda: [b"MGET"] + w.some(k),
        lambda: [b"MSET"] + [x for _ in range(3) for x in (k(), v())],
        lambda: [b"MSET", k(), v(), k()],
        lambda: [b"MSETNX"] + [x for _ in range(2) for x in (k(), v())],
        lambda: [b"MSETNX", k(), v(), k()],
        lambda: [b"SETNX", k(), v()],
        lambda: [b"SETEX", k(), w.expiry(), v()],
        lambda: [b"PSETEX", k(), w.expiry().replace(b"100", b"100000"), v()],
        lambda: [b"APPEND", k(), v()],
        lambda: [b"STRLEN", k()],
        lambda: [w.one([b"GETRANGE", b"SUBSTR"]), k(), w.one([w.small, i])(), w.one([w.small, i])()],
        lambda: [b"SETRANGE", k(), w.small(), v()],
        lambda: [b"SETRANGE", k(), w.one([b"-1", b"x", b"5"]), w.one([b"", b"x"])],
        lambda: [b"INCR", k()],
        lambda: [b"DECR", k()],
        lambda: [b"INCRBY", k(), i()],
        lambda: [b"DECRBY", k(), i()],
        lambda: [b"INCRBYFLOAT", k(), w.one(FLOATS)],
        lambda: [b"LCS", k(), k()] + w.options([[b"LEN"], [b"IDX"], [b"MINMATCHLEN", w.small()], [b"WITHMATCHLEN"], [b"junk"], [b"MINMATCHLEN"]]),
        lambda: [b"TTL", k()],
        lambda: [b"DEL", k()],
        lambda: [b"HSET", w.one([b"h1", b"a"]), b"f", b"v"],
    ])()


def texts(w):
    """Generates LCS commands on two strings over a small alphabet."""
    def text():
        return bytes(w.rng.choice(b"ab" if w.rng.random() < 0.5 else b"abcd") for _ in range(w.rng.randint(0, 30)))
    return w.one([
        lambda: [b"SET", w.one([b"a", b"b"]), text()],
        lambda: [b"SET", w.one([b"a", b"b"]), text()],
        lambda: [b"LCS", b"a", b"b"],
        lambda: [b"LCS", b"a", b"b", b"LEN"],
        lambda: [b"LCS", b"a", b"b", b"IDX"] + w.options([[b"MINMATCHLEN", w.small()], [b"WITHMATCHLEN"]], 2),
        lambda: [b"GETRANGE", w.one([b"a", b"b"]), w.small(), w.small()],
    ])()


def bits(w):
    """Generates bitmap commands on short strings, so that offsets often overlap or pass the end."""
    def k():
        return w.one([b"a", b"b", b"c", b"h1"] if w.rng.random() < 0.1 else [b"a", b"b", b"c"])

    def v():
        return bytes(w.rng.choice(b"\x00\x00\xff\xff\x0f\x80\x01a1") for _ in range(w.rng.randint(0, 20)))

    def offset():
        return w.one([b"%d" % w.rng.randint(0, 200), b"%d" % w.rng.randint(0, 200), b"%d" % w.rng.randint(0, 200),
                      w.one([b"-1", b"x", b"", b"4294967296", b"9223372036854775807", b"#1", b" 1"])])

    def place():
        return b"%d" % w.rng.randint(-25, 25) if w.rng.random() < 0.9 else w.one([b"x", b"1000", b"-1000", b"9223372036854775807"])

    def unit():
        return w.one([b"BYTE", b"BIT", b"bit", b"byte", b"BIT", b"junk"])

    def encoding():
        wrong = w.rng.random() < 0.05
        return w.one([b"u64", b"i65", b"i0", b"x8", b"i", b"u-1", b"I8", b""]) if wrong else w.one(
            [b"%c%d" % (w.rng.choice(b"iu"), w.rng.randint(1, 63)), b"i64", b"u1", b"u8", b"i8"])

    def number():
        return w.one([b"%d" % w.rng.randint(-300, 300), b"1", b"-1", w.integer() if w.rng.random() < 0.3 else b"100"])

    def where():
        return w.one([offset(), b"#%d" % w.rng.randint(0, 9)] if w.rng.random() < 0.97 else [b"#-1", b"#", b"#x", b"#9223372036854775807"])

    def fields():
        return [x for _ in range(w.rng.randint(0, 5)) for x in w.one([
            lambda: [w.case(b"GET"), encoding(), where()],
            lambda: [b"SET", encoding(), where(), number()],
            lambda: [b"INCRBY", encoding(), where(), number()],
            lambda: [b"OVERFLOW", w.one([b"WRAP", b"SAT", b"FAIL", b"fail"] if w.rng.random() < 0.95 else [b"junk"])],
            lambda: [w.one([b"GET", b"OVERFLOW", b"junk"])] if w.rng.random() < 0.1 else [b"INCRBY", encoding(), where(), number()],
        ])()]

    return w.one([
        lambda: [b"SET", k(), v()],
        lambda: [b"SET", k(), v()],
        lambda: [b"SETBIT", k(), offset(), w.one([b"0", b"1", b"1", b"1", b"1", b"2", b"x", b"-1"])],
        lambda: [b"GETBIT", k(), offset()],
        lambda: [b"BITCOUNT", k()] + w.one([[], [place(), place()], [place(), place()], [place(), place(), unit()], [place()], [b"0"] * 4]),
        lambda: [b"BITPOS", k(), w.one([b"0", b"1", b"0", b"1", b"2", b"x"])] + w.one(
            [[], [place()], [place(), place()], [place(), place(), unit()], [b"0"] * 4]),
        lambda: [b"BITOP", w.case(w.one([b"AND", b"OR", b"XOR"])), k()] + w.some(k),
        lambda: [b"BITOP", w.one([b"NOT", b"junk"]), k()] + w.some(k, 2),
        lambda: [b"BITFIELD", k()] + fields(),
        lambda: [b"BITFIELD", k()] + fields(),
        lambda: [b"BITFIELD_RO", k()] + w.one([fields(), [b"GET", encoding(), where()], [b"GET", encoding(), where()] * 2]),
        lambda: [b"GET", k()],
        lambda: [b"GET", k()],
        lambda: [b"STRLEN", k()],
        lambda: [w.one([b"DEL", b"TTL"]), k()],
        lambda: [b"EXPIRE", k(), b"1000"],
        lambda: [b"HSET", b"h1", b"f", b"v"],
    ])()


def hll_value(rng, damaged):
    """Returns a HyperLogLog from another producer: dense, or sparse with runs unlike synod's."""
    if rng.random() < 0.3:
        body = bytes(rng.choices(b"\x00\x00\x41\x10\x04", k=12288))
    else:
        body, left = b"", 16384
        while left:
            run = min(left, rng.choice([1, 2, 3, 4, 64, 500, 5000]))
            if run <= 4 and rng.random() < 0.8:
                body += bytes([0x80 | rng.randint(0, 9) << 2 | run - 1])
            elif run <= 64:
                body += bytes([run - 1])
            else:
                body += bytes([0x40 | run - 1 >> 8, run - 1 & 255])
            left -= run
    value = b"HYLL" + bytes([len(body) != 12288]) + b"\0" * 10 + b"\x80" + body
    return value[:rng.choice([3, 15])] if damaged else value


def hll_registers(value):
    """Normalizes a HyperLogLog: returns the bytes of a dense one, or the registers of a sparse one,
    because equal registers can be encoded as different runs.
    """
    body, registers, at = value[16:], [], 0
    if value[4] == 0:
        return body
    while at < len(body):
        code = body[at]
        if code & 0x80:
            registers += [(code >> 2 & 31) + 1] * ((code & 3) + 1)
        elif code & 0x40:
            at += 1
            registers += [0] * (((code & 63) << 8 | body[at]) + 1)
        else:
            registers += [0] * (code + 1)
        at += 1
    return registers


def hlls(w):
    def k():
        return w.one([b"a", b"b", b"c", b"d", b"h1", b"s"] if w.rng.random() < 0.05 else [b"a", b"b", b"c", b"d"])

    def elements(most):
        return [b"%x" % w.rng.randrange(1 << w.rng.choice([4, 12, 40])) for _ in range(w.rng.randint(0, most))]

    return w.one([
        lambda: [b"PFADD", k()] + elements(3),
        lambda: [b"PFADD", k()] + elements(3),
        lambda: [b"PFADD", k()] + elements(3),
        lambda: [b"PFADD", k()] + elements(w.one([30, 30, 30, 2000])),
        lambda: [b"PFADD", k(), w.value()],
        lambda: [b"PFCOUNT", k()],
        lambda: [b"PFCOUNT", k()],
        lambda: [b"PFCOUNT"] + w.some(k),
        lambda: [b"PFMERGE"] + w.some(k),
        lambda: [b"SET", k(), hll_value(w.rng, w.rng.random() < 0.05)] if w.rng.random() < 0.3 else [b"PFCOUNT", k()],
        lambda: [b"SET", b"s", w.value()],
        lambda: [b"HSET", b"h1", b"f", b"v"],
        lambda: [b"GET", k()],
        lambda: [b"PFDEBUG", w.one([b"GETREG", b"TODENSE", b"junk"]), k()] if w.rng.random() < 0.05 else [b"GET", k()],
        lambda: [w.one([b"DEL", b"TTL"]), k()],
        lambda: [b"EXPIRE", k(), b"1000"],
    ])()


def hashes(w):
    k, f, v = (lambda: w.one([b"h1", b"h2", b"h3", b"a"])), w.field, w.value
    return w.one([
        lambda: [b"HSET", k()] + [x for _ in range(w.rng.randint(1, 3)) for x in (f(), v())],
        lambda: [b"HSET", k(), f(), v(), f()],
        lambda: [b"HMSET", k(), f(), v(), f(), v()],
        lambda: [b"HMSET", k(), f(), v(), f()],
        lambda: [b"HSETNX", k(), f(), v()],
        lambda: [b"HGET", k(), f()],
        lambda: [b"HMGET", k()] + w.some(f),
        lambda: [b"HGETALL", k()],
        lambda: [b"HKEYS", k()],
        lambda: [b"HVALS", k()],
        lambda: [b"HLEN", k()],
        lambda: [b"HSTRLEN", k(), f()],
        lambda: [b"HEXISTS", k(), f()],
        lambda: [b"HDEL", k()] + w.some(f),
        lambda: [b"HINCRBY", k(), f(), w.integer()],
        lambda: [b"HINCRBYFLOAT", k(), f(), w.one(FLOATS)],
        lambda: [b"HSCAN", k(), w.one([b"0", b"x"])] + w.options([[b"MATCH", b"f*"], [b"COUNT", w.small()], [b"junk"], [b"MATCH"]], 2),
        lambda: [b"HRANDFIELD", k(), w.one([b"10", b"0", b"x", b"100"])] + w.options([[b"WITHVALUES"], [b"junk"]], 1),
        lambda: [b"DEL", k()],
        lambda: [b"SET", b"a", v()],
        lambda: [b"TTL", k()],
        lambda: [b"TYPE", k()],
    ])()


def keys(w):
    k = w.key
    condition = [[b"NX"], [b"XX"], [b"GT"], [b"LT"], [b"junk"]]
    return w.one([
        lambda: [b"SET", k(), w.value()],
        lambda: [b"SET", k(), w.value(), b"EX", b"500"],
        lambda: [b"HSET", k(), w.field(), w.value(), w.field(), w.value()],
        lambda: [w.one([b"DEL", b"UNLINK", b"EXISTS", b"TOUCH"])] + w.some(k),
        lambda: [b"EXPIRE", k(), w.expiry()] + w.options(condition, 2),
        lambda: [b"PEXPIRE", k(), w.expiry().replace(b"100", b"100000")] + w.options(condition, 2),
        lambda: [b"EXPIREAT", k(), w.unix(1)] + w.options(condition, 2),
        lambda: [b"PEXPIREAT", k(), w.unix(1000)] + w.options(condition, 2),
        lambda: [w.one([b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME"]), k()],
        lambda: [b"PERSIST", k()],
        lambda: [b"TYPE", k()],
        lambda: [b"RENAME", k(), k()],
        lambda: [b"RENAMENX", k(), k()],
        lambda: [b"COPY", k(), k()] + w.options([[b"REPLACE"], [b"DB", b"0"], [b"junk"], [b"DB", b"x"]], 2),
        lambda: [b"KEYS", w.one([b"*", b"h?", b"[a-c]", b"nothing", b"\\{t*", b"[^a]"])],
        lambda: [b"KEYS", b"[" + b"".join(w.some(lambda: w.one([b"a", b"c", b"h", b"-", b"-", b"\\", b"^", b"]", b"*", b"?"]), 7))],
        lambda: [b"DBSIZE"],
        lambda: [b"OBJECT", w.one([b"REFCOUNT", b"junk", b"ENCODING"]), k()],
        lambda: [b"GETDEL", k()],
        lambda: [b"FLUSHALL"] + w.options([[b"SYNC"], [b"ASYNC"], [b"junk"]], 1) if w.rng.random() < 0.05 else [b"DBSIZE"],
    ])()


# Scripts that exercise type conversions, errors, the sandbox and the libraries. No script fails
# after a write, because Redis keeps such writes and synod discards them.
SCRIPTS = [line for line in r"""
return 1
return {1, 2.7, -3.9, "a", true, false, {1, {2}}, nil, 5}
return {ok = "fine"}
return {ok = "a\r\nb"}
return {err = "a\nb"}
return {err = "My error"}
return {double = 1.5}
return {map = {a = 1}}
return {set = {a = true}}
return {big_number = "123"}
return {verbatim_string = {string = "x", format = "txt"}}
return 1e20
return "text"
return true
return false
return nil
return {}
return
return {{}, {1}, {{{}}}}
redis.setresp(3) return true
redis.setresp(3) return {true, false}
redis.setresp(3) return redis.call("hgetall", KEYS[1])
redis.setresp(3) return redis.call("get", KEYS[1])
redis.setresp(3) return redis.call("get", "nobody") == nil
redis.setresp(2) return redis.call("get", "nobody") == false
return redis.setresp(4)
return redis.setresp()
return #KEYS .. "," .. #ARGV
return {KEYS[1], KEYS[2], ARGV[1], ARGV[2]}
return redis.call("get", KEYS[1])
return redis.call("GET", KEYS[1])
return redis.call("set", KEYS[1], ARGV[1])
return redis.call("set", KEYS[1], 1.5)
return redis.call("set", KEYS[1], 3)
return redis.call("set", KEYS[1], 100000000000000000000)
return redis.call("set", KEYS[1], 1/3)
return redis.call("set", KEYS[1], -0.1)
return redis.call("incr", KEYS[1])
return redis.pcall("incr", KEYS[1])
local r = redis.pcall("incr", KEYS[1]) return type(r) == "table" and r.err or r
return redis.call("hset", KEYS[1], "f", ARGV[1])
return redis.call("hgetall", KEYS[1])
return redis.call("del", KEYS[1])
return redis.call("mget", KEYS[1], KEYS[2], "a", "b")
return type(redis.call("get", KEYS[1]))
local r = redis.call("incrby", KEYS[1], 1) return r + 1
local ok, e = pcall(redis.call, "get") return {tostring(ok), type(e), e}
local ok, e = pcall(redis.call, "incr", KEYS[1]) return {tostring(ok), tostring(e)}
local ok, e = pcall(error, {err = "x"}) return {tostring(ok), type(e), e}
local ok, e = pcall(error, {1}) return {tostring(ok), type(e)}
local ok, e = pcall(error, "text", 0) return {tostring(ok), e}
local ok, e = pcall(function() error("text") end) return {tostring(ok), e}
local ok, e = xpcall(function() error("text") end, function(m) return "h:" .. m end) return {tostring(ok), e}
return redis.call()
return redis.call({})
return redis.call("get", true)
return redis.call("get")
return redis.call("nosuch", 1)
return redis.call("multi")
return redis.call("eval", "return 1", 0)
return redis.call("ping")
return redis.call("ping", "x")
return redis.call("echo", "x")
return redis.call("select", 0)
return #redis.call("time")
return redis.error_reply("Foo")
return redis.error_reply("-Foo bar")
return redis.error_reply("Foo bar")
return redis.error_reply("")
return redis.error_reply(1)
return redis.error_reply("a", "b")
return redis.status_reply("Foo")
return redis.status_reply(1)
return redis.status_reply()
return redis.sha1hex("a")
return redis.sha1hex("")
return redis.sha1hex(string.rep("x", 200))
return redis.sha1hex()
return redis.log(1)
return redis.log(9, "x")
return redis.log("a", "x")
return redis.log(redis.LOG_DEBUG, "x", "y")
return {redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING, redis.REPL_ALL}
return redis.set_repl(9)
return redis.set_repl(redis.REPL_ALL)
return redis.replicate_commands()
return redis.nosuch
error("a b")
error({err = "My error"})
error({err = "ERR x"})
error()
local t = {} return t.x.y
local t = {} t.x.y = 1
return nosuch
nosuch = 1
return nosuch()
return print
string.rep = 1
redis.call = 1
KEYS = 1
KEYS[1] = "own" return KEYS[1]
rawset(_G, "x", 1)
table.insert(_G, 1)
setmetatable(_G, {})
_G.x = 1
_G["pcall"] = 1
return type(getmetatable(""))
return {type(os), 1}
return {type(io), 1}
return {type(require), 1}
return {type(loadfile), 1}
return {type(dofile), 1}
return {type(debug), 1}
return {type(newproxy), 1}
return {type(setfenv), 1}
return load("return 1")
return loadstring("return 1 + 1")()
return tostring(loadstring("return +"))
return load(function() return nil end) ~= nil
return _VERSION
return tostring(math.huge)
math.randomseed(7) return {math.random(10), math.random(5, 8), tostring(math.random())}
math.randomseed(-7) return {tostring(math.random(1.5, 90.5)), math.random(1e9)}
return math.random(2, 1)
return {math.floor(1.5), math.ceil(1.5), math.max(1, 7), math.abs(-3), math.mod(7, 3), math.fmod(7, 3)}
return {string.find("hello world", "o w")}
return {string.find("hello world", "l+")}
return {string.find("a+b", "+", 1, true)}
return {string.find("abc", "b", -1)}
return {string.find("abc", "")}
return {string.find("abc", "", 10)}
return {string.match("key=value", "(%w+)=(%w+)")}
return {string.match("2024-01-02", "(%d+)-(%d+)-(%d+)")}
return {string.match("  trim  ", "^%s*(.-)%s*$")}
return {string.match("abc", "()b()")}
return {string.match("[[x]]", "%b[]")}
return {string.match("THE (quick) fox", "%f[%a]%a+%f[%A]")}
return {string.match("aXb", "%u")}
return {string.match("abab", "(ab)%1")}
return {string.match("abc", "[^a-b]")}
return {string.match("a]c", "[]]")}
return {string.match("a-c", "[a%-]+")}
return {string.match("x", "(")}
return {string.match("x", "%")}
return {string.match("x", "[a")}
return {string.match("x", "%1")}
return {string.match("x", ")")}
return {string.match("x", "%f")}
return {string.match("x", "(x")}
return {string.gsub("hello world", "o", "0")}
return {string.gsub("hello world", "(o)", "<%1>")}
return {string.gsub("hello", "", "-")}
return {string.gsub("hello world", "%w+", "%0 %0", 1)}
return {string.gsub("abc", "%w", {a = "1", b = true})}
return {string.gsub("abc", "%w", function(c) if c == "b" then return "X" end end)}
return {string.gsub("abc", "^a", "x")}
return {string.gsub("abc", "b", "%2")}
return {string.gsub("abc", "b", {b = {}})}
return {string.gsub("abc", "b", 1)}
return {string.gsub("abc", "b", true)}
local t = {} for w in string.gmatch("one two three", "%a+") do t[#t + 1] = w end return t
local t = {} for k, v in string.gmatch("a=1, b=2", "(%w+)=(%w+)") do t[#t + 1] = k .. v end return t
local t = {} for w in string.gmatch("abc", "") do t[#t + 1] = "x" end return t
return ("x"):rep(3)
return {("abc"):byte(1, -1)}
return string.format("%5d|%-5s|%05.1f|%q|%x", 42, "ab", 3.14159, "a\nb", 255)
return string.format("%d", "x")
return {("abc"):upper(), ("ABC"):lower(), ("abc"):reverse(), ("abc"):sub(2), #"abc"}
local t = {3, 1, 2} table.sort(t) return t
local t = {3, 1, 2} table.sort(t, function(a, b) return a > b end) return t
local t = {1, 2} table.insert(t, 3) table.insert(t, 1, 0) table.remove(t) return t
return table.concat({1, 2, 3}, ",")
return table.concat({1, {}, 3}, ",")
return table.getn({1, 2})
return {unpack({1, 2, 3})}
return {select("#", 1, 2, 3), (select(2, "a", "b"))}
return {tonumber("10"), tonumber("0x10"), tonumber("z", 36), tonumber("x")}
return {tostring(1), tostring(1.5), tostring(nil), tostring(true), tostring(1e15), tostring(1e100)}
local c = coroutine.create(function(a) local b = coroutine.yield(a + 1) return b * 2 end) local _, x = coroutine.resume(c, 1) local _, y = coroutine.resume(c, 10) return {x, y, coroutine.status(c)}
local f = coroutine.wrap(function() for i = 1, 3 do coroutine.yield(i) end end) return {f(), f(), f()}
local c = coroutine.create(function() error("x") end) return {tostring((coroutine.resume(c)))}
local c = coroutine.wrap(function() redis.call("set", KEYS[1], "co") end) c() return redis.call("get", KEYS[1])
local t = setmetatable({}, {__index = function(t, k) return k .. "!" end}) return {t.a, t[1]}
local t = setmetatable({}, {__tostring = function() return "me" end}) return tostring(t)
return setmetatable({1, 2}, {__len = 5})
local n = 0 for k, v in pairs({a = 1, b = 2}) do n = n + v end return n
local n = 0 for k, v in pairs(string) do n = n + 1 end return n > 10
local t = {} for i, v in ipairs({1, 2, nil, 4}) do t[i] = v end return t
return next({}) == nil
return pairs(nil)
return ("x") + 1
return {} .. "x"
return 1 < "x"
return {bit.band(7, 3), bit.bor(1, 8), bit.bxor(5, 1), bit.lshift(1, 4), bit.bnot(0), bit.tohex(255), bit.bswap(1)}
return cjson.encode({1, 2, {a = 1.5}, true, cjson.null})
return cjson.encode({})
return cjson.encode({a = {}})
return cjson.encode("a/\"\\" .. string.char(0, 31, 127, 200))
return cjson.encode({[1] = 1, [100] = 2})
return cjson.encode({[3] = 1})
return cjson.encode({1/3, 1e20, 100, -5, 1e15})
return cjson.encode(0/0)
return cjson.encode(1/0)
return cjson.encode({function() end})
return cjson.encode({[true] = 1})
return cjson.encode({[1.5] = 1})
return cjson.encode(nil)
return cjson.encode({"a", nil, "c"})
return cjson.encode()
local t = {} t[1] = t return cjson.encode(t)
return cjson.decode("[1, 2.5, \"x\", true, false, null]")[3]
return #cjson.decode("[[],{},[1]]")
return cjson.decode("{\"a\": {\"b\": [1, 2, 3]}}").a.b
return cjson.decode("\"\\ud83d\\ude00 \\u00e9 \\n\"")
return cjson.decode("null") == cjson.null
return cjson.decode("{")
return cjson.decode("[1,]")
return cjson.decode("[1 2]")
return cjson.decode("[1] x")
return cjson.decode("nul")
return cjson.decode("")
return cjson.decode("\"\\ud83d\"")
return cjson.decode("[01]")
return cjson.decode("[-]")
return cjson.decode("{1:2}")
return cjson.decode("{\"a\" 2}")
return cjson.decode("{\"a\":1,}")
return cjson.decode("\"\\q\"")
return cjson.decode("\"abc")
return cjson.decode("truefalse")
return cjson.decode(string.rep("[", 2000))
return cjson.decode(1, 2)
return tostring(cjson.decode("1e5"))
return {cmsgpack.unpack(cmsgpack.pack(1, -1, 127, 128, 255, 256, 65535, 65536, 4294967296, -32, -33, -128, -129, -32769, "x", true, nil, 1.5))}
return cmsgpack.pack({1, 2, {a = 1}})
return cmsgpack.pack({})
return cmsgpack.pack({[1] = 1, [3] = 3} and {1, 2})
return cmsgpack.pack(string.rep("a", 31), string.rep("b", 32), string.rep("c", 300))
return cmsgpack.pack(1e300, 0.5, 1/3, -1e10, 2^53, 2^63)
return cmsgpack.pack()
return cmsgpack.unpack("\193")
return cmsgpack.unpack("\146\1")
return {cmsgpack.unpack_one(cmsgpack.pack(1, 2, 3))}
return {cmsgpack.unpack_one(cmsgpack.pack(1, 2, 3), 2)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 2)}
return {cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 1, 1)}
return cmsgpack.unpack_one("a", 5)
local t = {} for i = 1, 20 do t = {t} end return cmsgpack.pack(t)
return struct.pack(">I2 <i4 b B h H", 1, -2, 3, 4, -5, 6)
return {struct.unpack(">I2", "\1\2")}
return {struct.unpack("<i4 >i4", struct.pack("<i4 >i4", -7, 7))}
return struct.pack("s", "abc")
return {struct.unpack("s", "abc\0rest")}
return struct.pack("c3 c0", "abcdef", "xy")
return {struct.unpack("Bc0", struct.pack("Bc0", 3, "abc"))}
return {struct.unpack("d f", struct.pack("d f", 1.5, 0.25))}
return struct.size("i4 i8 b")
return struct.size("!4 b i4")
return struct.size("s")
return struct.pack("z", 1)
return struct.unpack("i4", "ab")
return struct.pack("!8 b i8", 1, 2)
return #struct.pack(">l L", -1, 1)
local t = {} for _, f in ipairs{"%.2f", "%.1f", "%.0f", "%.3f", "%e", "%.14g", "%.15g"} do for _, n in ipairs{0.125, 0.25, 0.5, 2.5, 0.0625, 10.125, 1000000.5, 123456789012345, 1234567890123465} do t[#t + 1] = f:format(n) end end return t
return {"" .. 123456789012345, #{1, nil, 3}, select("#", unpack{1, nil, 3}), "\x41", "\."}
return {tostring(tonumber("0b11")), tostring(tonumber("-ff", 16))}
return {("a"):rep(3, ","), ("abc"):rep(7), ("a"):rep(0), ("a"):rep(-1), (""):rep(5), ("ab"):rep(1.9)}
local goto = 1 return (function(...) return arg.n + goto end)(1, 2)
return cjson.encode{one = 1, two = 2, three = 3, four = 4, [5] = 5}
local t = {} for _, f in ipairs{"band", "bor", "bxor", "lshift", "rshift", "arshift", "rol", "ror", "tohex"} do for _, n in ipairs{0, 1, -3, 8, 31, 32, 33} do t[#t + 1] = bit[f](0x87654321, n) end end return t
return {bit.tobit(2^40 + 5), bit.tobit(2.5), bit.tobit(-1.5), bit.bnot("7"), bit.bswap(0x01020384), bit.bxor(1, 2, 7)}
return bit.band(1, {})
local t = {} for i = 1, 7998 do t[i] = "nobody" end return redis.call("exists", unpack(t))
return unpack({}, 1, 9000)
return {unpack({1, 2, 3}, 2)}
local t = {3, 1, 2} table.insert(t, 2, 9) table.insert(t, 0) table.sort(t) return {table.remove(t, 1), table.remove(t), t}
table.sort({1, "a"})
table.insert(nil, 1)
return {table.foreachi({5, 6}, math.max), table.foreach({a = 1}, type)}
return {pcall(pairs)}
return {xpcall(function(...) error("x" .. select("#", ...)) end, string.upper, 1)}
local f = coroutine.wrap(function(a) error(coroutine.yield(a + 1)) end) return {f(1), {pcall(f, "x")}, {pcall(f)}}
return {coroutine.resume(coroutine.create(function() return pcall(coroutine.yield) end))}
return coroutine.wrap(function() return loadstring("return KEYS")() end)()
return coroutine.resume(1)
local t = {"2", "1 + ", "return "} return load(function() return table.remove(t) end)()
return xx(
return 'unfinished
for
#!lua\nreturn 7
#!lua flags=no-writes\nreturn redis.call("set", KEYS[1], 1)
#!lua flags=no-writes,allow-stale\nreturn redis.call("get", KEYS[1])
#!lua flags=nosuch\nreturn 1
#!lua name=x\nreturn 1
#!python\nreturn 1
#!lua
""".splitlines() if line]


# synod follows Redis 8.8. These scripts behave differently in Redis 7.0, so they are skipped there.
CHANGED = {
    'return {type(os), 1}',  # Later versions have os.clock.
    # Later versions use the shortest form, not 17 digits.
    'return redis.call("set", KEYS[1], 1/3)',
    'return redis.call("set", KEYS[1], -0.1)',
    'return redis.log(9, "x")',  # The error text has changed.
}


def script_of(w):
    text = w.one(SCRIPTS)
    return (text.replace("\\n", "\n") if text.startswith("#!") else text).encode()


LIBRARIES = [b"#!lua name=one\nredis.register_function('one_a', function(k, a) return {k, a} end)\nredis.register_function{function_name='one_b', "
             b"callback=function(k, a) return redis.call('get', k[1]) end, flags={'no-writes'}, description='reads'}",
             b"#!lua name=two\nlocal n = 7\nredis.register_function('two_a', function(k, a) return redis.call('set', k[1], n) end)",
             b"#!lua name=clash\nredis.register_function('one_a', function() end)",
             b"#!lua name=bad\nreturn 1", b"#!lua name=bad\nredis.call('get', 'x')", b"#!lua\nreturn 1", b"#!foo name=a\nreturn 1", b"abc",
             b"#!lua name=a+b\nreturn 1", b"#!lua name=a\nreturn 1 +", b"#!lua name=a\nredis.register_function('f+', function() end)",
             b"#!lua name=a\nredis.register_function('f')", b"#!lua name=a\nredis.register_function('f', 1)",
             b"#!lua name=a\nredis.register_function(1, function() end)", b"#!lua name=a\nredis.register_function{function_name='f'}",
             b"#!lua name=a\nredis.register_function{callback=function() end}",
             b"#!lua name=a\nredis.register_function{function_name='f', callback=function() end, flags={'x'}}",
             b"#!lua name=a\nredis.register_function{function_name='f', callback=function() end, nosuch=1}",
             b"#!lua name=a\nredis.register_function('f', function() end) redis.register_function('f', function() end)",
             b"#!lua name=a\nx = 1", b"#!lua name=a\nredis.register_function()"]
FUNCTIONS = [b"one_a", b"one_b", b"two_a", b"nosuch", b""]


def sha_of(script):
    return hashlib.sha1(script).hexdigest().encode()


def scripts(w):
    k, v = (lambda: w.one([b"a", b"b", b"h1"])), w.value
    keys_and_arguments = w.one([[b"1", k(), v()], [b"2", k(), k(), v(), v()], [b"1", k()], [b"0"]])
    odd = [w.one([b"-1", b"x", b"9", b"1.5", b""]), k()]
    eval_ = w.one([b"EVAL", b"EVAL", b"EVAL", b"EVAL_RO"])
    return w.one([
        lambda: [eval_, script_of(w)] + keys_and_arguments,
        lambda: [eval_, script_of(w)] + keys_and_arguments,
        lambda: [eval_, script_of(w)] + keys_and_arguments,
        lambda: [eval_, script_of(w)] + odd,
        lambda: [w.one([b"EVALSHA", b"EVALSHA_RO"]), sha_of(script_of(w))] + keys_and_arguments,
        lambda: [b"EVALSHA", w.one([b"x", b"", sha_of(b"return 1").upper()]), b"0"],
        lambda: [b"SCRIPT", b"LOAD", script_of(w)],
        lambda: [b"SCRIPT", b"EXISTS", sha_of(script_of(w)), sha_of(script_of(w)), b"x"],
        lambda: [b"SCRIPT", b"FLUSH"] + w.options([[b"SYNC"], [b"ASYNC"], [b"junk"]], 1) if w.rng.random() < 0.1 else [b"GET", k()],
        lambda: [b"FUNCTION", b"LOAD"] + w.options([[b"REPLACE"], [b"junk"]], 1) + [w.one(LIBRARIES)],
        lambda: [b"FUNCTION", b"LOAD", b"REPLACE", w.one(LIBRARIES[:3])],
        lambda: [b"FUNCTION", w.one([b"DELETE", b"DELETE", b"nosuch"]), w.one([b"one", b"two", b"nosuch"])],
        lambda: [b"FUNCTION", b"LIST"] + w.options([[b"WITHCODE"], [b"LIBRARYNAME", w.one([b"o*", b"two"])], [b"junk"], [b"LIBRARYNAME"]], 2),
        lambda: [b"FUNCTION", b"STATS"],
        lambda: [b"FUNCTION", b"STATS"],
        lambda: [w.one([b"FCALL", b"FCALL", b"FCALL_RO"]), w.one(FUNCTIONS)] + keys_and_arguments,
        lambda: [b"FCALL", w.one(FUNCTIONS)] + odd,
        lambda: [b"SET", k(), v()],
        lambda: [b"HSET", b"h1", w.field(), v()],
        lambda: [b"DEL", k()],
    ])()


def wrong(w):
    """Generates commands with arbitrary arguments, to compare arity checks and error texts."""
    names = [b"SET", b"GET", b"GETEX", b"MSET", b"INCR", b"APPEND", b"LCS", b"HSET", b"HGET", b"HDEL", b"HINCRBY", b"HSCAN", b"HRANDFIELD",
             b"EXPIRE", b"TTL", b"DEL", b"COPY", b"RENAME", b"TYPE", b"nosuch", b"GETRANGE", b"SETRANGE", b"SETEX", b"PERSIST", b"KEYS",
             b"no\r\nsuch", b"x" * 200, b"", b"CONFIG", b"CLIENT", b"DBSIZE", b"OBJECT", b"COMMAND"]
    name = w.case(w.one(names))
    args = [w.one([w.key, w.value, w.small, w.integer, w.field, lambda: b"y" * 150])() for _ in range(w.rng.randint(0, 5))]
    if name.upper() in (b"CONFIG", b"CLIENT", b"COMMAND"):
        args = w.one([[], [b"nosuch"], [b"nosuch", b"x"], [b"GETKEYS", b"GET", b"a", b"b"], [b"getkeys", b"mset", b"a", b"1", b"b", b"2"]])
        if name.upper() != b"COMMAND":
            args = [a for a in args if a.lower() == b"nosuch"]
    if name.upper() == b"COMMAND" and not args:
        args = [b"GETKEYS", b"nosuch", b"x"]
    return [name] + args


WORDS = (words_lists, words_order, words_sets, words_sort, words_zsets, words_geo, words_streams)
AREAS = {"scripts": scripts, "strings": strings, "lcs": texts, "bits": bits, "hyperloglogs": hlls, "hashes": hashes, "keys": keys,
         "wrong arguments": wrong, **{name: area for words in WORDS for name, area in words.AREAS.items()}}


# ---- comparison of replies ----

UNORDERED = {b"HKEYS", b"HVALS"} | words_sets.UNORDERED
# These areas have long elements or large collections, which Redis keeps in hash tables.
AREAS_WITH_HASH_TABLES = {"hashes", "keys", "wrong arguments", *words_sets.AREAS, *words_sort.AREAS, *words_zsets.AREAS}


def pairs(items):
    return sorted(items[i:i + 2] for i in range(0, len(items), 2))


def unordered(reply):
    """Sorts lists, maps and sets at every depth."""
    if isinstance(reply, dict):
        reply = [unordered(pair) for pair in reply["map"]]
    return sorted((unordered(r) for r in reply), key=repr) if isinstance(reply, list) else reply


def plain(reply, command):
    """Normalizes the parts of a reply that Redis leaves unspecified."""
    name = command[0].upper()
    if name in (b"FUNCTION", b"KEYS") or name in (b"SUNION", b"SDIFF", b"SPOP") and words_sets.has_strings(reply):
        return unordered(reply)
    if name == b"GET" and isinstance(reply, bytes) and reply.startswith(b"HYLL") and len(reply) > 16:
        return hll_registers(reply)
    return reply


def sorted_elements(reply, command):
    """Sorts a reply that lists the elements of a collection."""
    reply = words_zsets.plain(reply, command)
    name = command[0].upper()
    if isinstance(reply, list) and name in UNORDERED:
        return sorted(reply, key=repr)
    if isinstance(reply, dict):
        return {"map": sorted(reply["map"], key=repr) if name == b"HGETALL" else reply["map"]}
    if isinstance(reply, list) and name == b"HGETALL":
        return pairs(reply)
    if isinstance(reply, list) and name == b"HSCAN":
        return [reply[0], sorted(reply[1]) if b"NOVALUES" in command else pairs(reply[1])]
    if isinstance(reply, list) and name == b"HRANDFIELD":
        values = len(command) > 3 and reply and not isinstance(reply[0], list)
        return pairs(reply) if values else sorted(reply, key=repr)
    return words_sets.plain(reply, command)


ERR_BIT_OFFSET = "ERR bit offset is not an integer or out of range"
CLOCKS = {prefix + name: 20000 if b"P" in prefix else 20 for name in (b"TTL", b"EXPIRETIME") for prefix in (b"", b"P", b"H", b"HP")}


def same(ours, theirs, command):
    within = CLOCKS.get(command[0].upper())
    if within and isinstance(ours, list) and isinstance(theirs, list):
        return len(ours) == len(theirs) and all(same(a, b, command) for a, b in zip(ours, theirs))
    if within and isinstance(ours, int) and isinstance(theirs, int) and ours > 0 and theirs > 0:
        return abs(ours - theirs) <= within
    return type(ours) is type(theirs) and plain(ours, command) == plain(theirs, command)


def forgive(ours, theirs, command):
    """Returns true if the difference between the two replies is intended."""
    name = command[0].upper()
    if name == b"OBJECT":
        # Encodings and the reference counts of shared integers differ.
        return isinstance(ours, (int, bytes)) and type(ours) is type(theirs)
    if name in (b"SCAN", b"HSCAN") and ours == "ERR invalid cursor":
        return True  # Redis uses strtoul, which accepts a minus sign and an empty string.
    if name in (b"XPENDING", b"XINFO") or name == b"XREADGROUP" and b"CLAIM" in command:
        return words_streams.same_but_for_times(ours, theirs)
    if name == b"XADD" and command[1] == b"far" and isinstance(theirs, bytes):
        return isinstance(ours, bytes)  # The first id may come from the clock.
    if name == b"HSCAN" and isinstance(theirs, list) and isinstance(ours, list):
        if {theirs[0], ours[0], command[2]} != {b"0"}:
            return True  # Both page a hash with a long value, but at different fields.
    if name == b"HRANDFIELD" and isinstance(theirs, list) and len(command) > 2 and int(command[2]) < 10:
        return isinstance(ours, list) and len(ours) == len(theirs)  # Any fields are valid.
    if name == b"HRANDFIELD" and isinstance(theirs, bytes):
        return isinstance(ours, bytes)  # Any field is valid.
    if name == b"HRANDFIELD" and isinstance(theirs, Error) and "must between" in theirs:
        return "must between" in ours  # synod's error names its own limit.
    if name == b"BITCOUNT" and len(command) == 3:
        return theirs == "ERR syntax error"  # As in Valkey, the end is optional.
    if name == b"BITPOS" and len(command) == 6 and ours == "ERR value is not an integer or out of range":
        # Both end and unit are invalid, and Redis checks the unit first.
        return theirs == "ERR syntax error"
    if isinstance(theirs, Error) and isinstance(ours, Error) and theirs == ERR_BIT_OFFSET:
        return ours.startswith(theirs + " (")  # synod's error names its own limit.
    if isinstance(theirs, Error) and isinstance(ours, Error) and "maximum allowed size" in theirs:
        return "maximum allowed size" in ours  # synod's error names its own limit.
    return any(words.forgive(ours, theirs, command) for words in (words_sets, words_sort, words_zsets, words_geo))


def same_events(ours, theirs, command, replies):
    """Compares two lists of [channel, message], and accepts these differences. synod merges equal
    events that follow each other, and does not keep the place of a key miss or report it for a
    command that fails. It reports MSETEX in the same order as SET, and a BITFIELD that only extends
    the string as a write.
    """
    name = command[0].upper()
    if name.startswith(b"SORT") and b"LIMIT" in command and b"BY" in command:  # Equal weights leave open which keys GET reads.
        ours, theirs = ([event for event in events if event[1] != b"keymiss"] for events in (ours, theirs))

    def normal(events):
        misses = {channel for channel, message in events if message == b"keymiss" and not any(isinstance(r, Error) for r in replies)}
        others = [e for e in events if e[1] != b"keymiss" and not (name == b"BITFIELD" and None in replies[0] and e[1] == b"setbit")]
        return misses, [event for event, _ in itertools.groupby(sorted(others) if name == b"MSETEX" else others)]

    return ours == theirs or normal(ours) == normal(theirs)


def same_change(ours, theirs, command):
    """Compares whether the command aborts the watchers of a key. The two servers differ only where
    Redis reports no change although the stored value has changed, or the reverse.
    """
    name = command[0].upper()
    return ours == theirs or name in (CHANGE_HIDDEN_BY_REDIS if ours else CHANGE_INVENTED_BY_REDIS)


# After its own error, a BEGIN transaction goes on and commits. An error for a command that the other
# server accepts must therefore be a refusal, unless it is listed here: {text: the commands}.
OWN_ERRORS = {
    "syntax error": "BITCOUNT BITPOS",  # Redis 7.0 returns before it has read all arguments
    "not an integer": "BITCOUNT BITPOS",  # for the same reason
    "invalid cursor": "SCAN HSCAN SSCAN ZSCAN",  # Redis 7.0 accepts negative cursors
    "can't be converted into double": "SORT SORT_RO",  # Redis accepts hexadecimal and empty scores
    "invalid expire time": "RESTORE",  # in Redis, the time overflows
    "out of range": "LPOS LREM LSET",  # in Redis, the number overflows
}


def is_unlisted_own_error(ours, theirs, command):
    if not isinstance(ours, Error) or ours.is_refusal or isinstance(theirs, Error):
        return False
    if any(text in ours and command[0].upper().decode("latin1") in names.split() for text, names in OWN_ERRORS.items()):
        return False
    print(f"# {command[0]!r} fails with its own error, although the other server accepts it: {ours}")
    return True


def agree(server, ours, theirs, command, has_hash_tables=False):
    if has_hash_tables or versions.loses_order(server, command):
        ours, theirs = sorted_elements(ours, command), sorted_elements(theirs, command)
    if same(ours, theirs, command):
        return True
    if is_unlisted_own_error(ours, theirs, command):
        return False
    ours, theirs = versions.comparable(server, ours, theirs, command)
    return same(ours, theirs, command) or forgive(ours, theirs, command) or versions.forgive(server, ours, theirs, command)


def parts(commands):
    """Yields batches of commands with their encoding. Each batch fits into a pipe, so sending it
    does not block before the replies are read.
    """
    part, data = [], b""
    for command in commands:
        more = encode(command)
        if part and (len(part) == AT_ONCE or len(data) + len(more) > PIPE_BYTES):
            yield part, data
            part, data = [], b""
        part.append(command)
        data += more
    yield part, data


def watched_word(command):
    """Returns an argument that is probably a key. The choice depends on the command alone."""
    words = command[1:2] * 3 + command[1:]
    return words[zlib.crc32(encode(command)) % len(words)][:100] if words else b""


def results(ours, theirs, commands, with_events):
    """Yields each command with (reply, events, changed) from synod and from the other server."""
    for part, data in parts(commands):
        for peer in (ours, theirs):
            peer.send(b"".join(peer.observe(c, watched_word(c)) for c in part) if with_events else data)
        for command in part:
            yield command, *(peer.observation() if with_events else (peer.reply(), [], False) for peer in (ours, theirs))


def compare(area, server, driver_path, version, commands, seed):
    w = Words(random.Random(f"{area} {version} {seed}"))
    theirs, ours = server.connect(version), Driver(driver_path, version)
    with_events, last = server.is_reference and area != "scripts", []
    for peer in (ours, theirs) if with_events else ():
        peer.watch_events(versions.event_classes(server))
    generated = versions.adapt(server, (AREAS[area](w) for _ in range(commands)))
    if versions.before(server, 7, 4):
        generated = (c for c in generated if not any(text.encode() in c or sha_of(text.encode()) in c for text in CHANGED))
    for number, (command, a, b) in enumerate(results(ours, theirs, generated, with_events)):
        last = (last + [command])[-12:]
        is_exact = area in words_order.AREAS and not isinstance(b[0], Error)
        agrees = a[0] == b[0] if is_exact else agree(server, a[0], b[0], command, area in AREAS_WITH_HASH_TABLES)
        if not (agrees and same_events(a[1], b[1], command, (a[0], b[0])) and same_change(a[2], b[2], command)):
            print(f"not ok {area}: RESP{version} matches {server}")
            print(f"  seed {seed}, command {number}: {command}\n  synod: {a!r}\n  other: {b!r}\n  preceding commands:")
            for c in last[:-1]:
                print(f"    {c}")
            return False
    ours.stop()
    print(f"ok {area}: RESP{version} matches {server} ({commands} random commands)")
    return True


MALFORMED = [b"*x\r\n", b"*99999999999\r\n", b"*1\r\nfoo\r\n", b"*1\r\n$-1\r\n", b"*1\r\n$x\r\n", b"*1\r\n$ 1\r\n", b"*2\r\n$3\r\nGET\r\n:1\r\n",
             b"*1\r\n$99999999999999\r\n", b"*" + b"1" * 65540, b"*1\r\n$" + b"1" * 65540, b"x" * 65540, b'get "a\r\n', b"get 'a\r\n",
             b'get "a"b\r\n', b"*1 \r\n", b"* 1\r\n", b"*+1\r\n", b"*\r\n", b"*1\r\n$\r\n"]
LINES = [b"SET a 1\r\n", b"set  b 'x y'\n", b'set c "\\x41\\n\\q"\r\n', b"GET a\r\n", b"GET b\n", b"get c\r\n", b"\r\nget a\r\n", b"set d ''\r\n",
         b"get d\r\n", b'set pre"fix" \'it\\\'s\'\r\n', b"get prefix\r\n", b"nosuch 'a b'\r\n", b"*0\r\nget a\r\n", b"*-1\r\nget a\r\n",
         b"*2\r\n$3\r\nget\r\n$1\r\na\r\n"]


def send_raw(peer, data):
    try:
        peer.send(data)
    except BrokenPipeError:
        pass  # The server rejected the request before reading all of it, and has sent its error.
    return peer.reply()


def compare_bytes(server, driver_path):
    """Compares inline commands and malformed requests. Each malformed request gets a new
    connection, because the server closes the connection afterwards.
    """
    good = True
    requests = [data for data in LINES + MALFORMED if len(data) < 100 or server.release == (7, 0)]  # Limits differ in later versions.
    theirs, ours = server.connect(2), Driver(driver_path, 2)
    for data in requests:
        if data in MALFORMED:
            theirs, ours = server.connect(2), Driver(driver_path, 2)
        a, b = send_raw(ours, data), send_raw(theirs, data)
        if a != b and not a.startswith(b + " ("):  # synod may append its limit to Redis's error.
            print(f"  {data[:60]}\n  synod: {a!r}\n  redis: {b!r}")
            good = False
    print(f"{'ok' if good else 'not ok'} replies to inline and malformed requests match {server} ({len(requests)} requests)")
    return good


def main():
    driver = sys.argv[1]
    commands = int(sys.argv[2]) if len(sys.argv) > 2 else 2000
    seed = sys.argv[3] if len(sys.argv) > 3 else "1"

    def test(server):
        return all([server.is_valkey or compare_bytes(server, driver)]  # Valkey splits inline commands differently.
                   + [compare(area, server, driver, version, commands // words_streams.SLOW.get(area, 1), seed)
                      for area in sys.argv[4:] or AREAS if versions.has_area(server, area) for version in (2, 3)])

    return references.with_each(test)


if __name__ == "__main__":
    sys.exit(main())
