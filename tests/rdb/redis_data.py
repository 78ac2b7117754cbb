"""Test helpers: start a redis-server, fill it with every data type, and compare two databases."""
import os
import random
import shutil
import sys
import time

import redis

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "real"))
import harness

FUNCTION = "#!lua name=greetings\nredis.register_function('hello', function(keys, args) return 'hello ' .. args[1] end)"


class Redis(harness.Redis):
    """A redis-server with a client of redis-py. Skips the whole test program if there is none."""

    def __init__(self, dump=None):
        if not shutil.which("redis-server"):
            print("redis-server is not installed")
            sys.exit(harness.SKIPPED)
        super().__init__("--enable-debug-command", "yes", load=dump)
        self.client = redis.Redis(port=self.port, socket_timeout=60, protocol=2, retry=None)


def noise(rng, size):
    return rng.randbytes(size)


def fill(c, rng=None, large=3000, streams=True):
    """Writes every data type: small and large, compressed and uncompressed, with and without
    expiry.
    """
    rng = rng or random.Random(7)
    p = c.pipeline(transaction=False)
    for name, value in {
            "empty": b"", "short": b"hello", "int8": -7, "int16": 30000, "int32": -2000000000, "int64": 1 << 60,
            "zeros": b"0" * 20000, "noise": noise(rng, 300), "text": b"one word after another, " * 30, "007": b"007"}.items():
        p.set(f"string:{name}", value)
    p.set("string:expires", "x", px=10**9)
    p.set(b"key\r\n\x00\xff" + b"k" * 100, "odd")
    items = [b"a", b"", 1, -1, 127, 128, -4096, 4095, 4096, -32768, 32768, -(1 << 23), 1 << 23, -(1 << 31), 1 << 31, -(1 << 63),
             (1 << 63) - 1, b"01", b"x" * 63, b"y" * 64, b"z" * 300, noise(rng, 90)]
    p.rpush("list:small", *items)
    p.rpush("list:large", *(noise(rng, rng.randrange(60)) for _ in range(large)))
    p.rpush("list:long", b"L" * 5000, "between", noise(rng, 70000), "end")
    p.sadd("set:numbers16", *range(-50, 50))
    p.sadd("set:numbers64", 1 << 40, 5, -(1 << 50))
    p.sadd("set:words", *items)
    p.sadd("set:large", *(f"member {i}" for i in range(large)))
    p.hset("hash:small", mapping={(f"field {i}" if i % 2 else i): v for i, v in enumerate(items)})
    p.hset("hash:long", mapping={"f": b"v" * 4000, "g": noise(rng, 4000)})
    p.hset("hash:large", mapping={f"field {i}": noise(rng, 20) for i in range(large)})
    p.zadd("zset:small", {"a": 1, "b": 1.5, "c": float("inf"), "d": float("-inf"), "7": -0.1, "e": 1e300, "f": 3, "g": 1 / 3})
    p.zadd("zset:large", {f"member {i}": rng.random() * 1000 if i % 3 else i for i in range(large)})
    for key in ("list:small", "set:words", "hash:large", "zset:large"):
        p.pexpireat(key, int(time.time() * 1000) + 10**9)
    if streams:
        fill_streams(p, rng, large)
    p.function_load(FUNCTION, replace=True)
    p.execute()


def fill_streams(p, rng, large):
    for i in range(large // 3):
        p.xadd("stream:large", {"value": i, "noise": noise(rng, 10)} if i % 5 else {"other": "field", "7": i}, id=f"{1000 + i // 3}-{i + 1}")
    p.xtrim("stream:large", maxlen=large // 3 * 9 // 10, approximate=False)
    p.xdel("stream:large", "1002-8", "1100-301", "1100-302")
    for i in range(5):
        p.xadd("stream:small", {"a": "b"}, id=f"{i + 1}-0")
    p.xgroup_create("stream:small", "workers", id="0")
    p.xgroup_create("stream:small", "idle", id="3-0")
    p.xreadgroup("workers", "ann", {"stream:small": ">"}, count=2)
    p.xreadgroup("workers", "bob", {"stream:small": ">"}, count=1)
    p.xack("stream:small", "workers", "1-0")
    p.xgroup_createconsumer("stream:small", "idle", "nobody")
    p.xgroup_create("stream:empty", "g", id="0", mkstream=True)
    p.xadd("stream:emptied", {"a": "b"}, id="9-9")
    p.xdel("stream:emptied", "9-9")


def describe(c):
    """Returns a comparable description of a database: each key's type, expiry time, value digest
    and stream consumer groups.
    """
    keys = sorted(c.scan_iter(count=10000))
    p = c.pipeline(transaction=False)
    for key in keys:
        p.type(key)
        p.execute_command("PEXPIRETIME", key)
        p.execute_command("DEBUG", "DIGEST-VALUE", key)
    output = p.execute()
    results = {key: [output[3 * i], output[3 * i + 1], output[3 * i + 2]] for i, key in enumerate(keys)}
    for key, about in results.items():
        if about[0] == b"stream":
            about.append(stream_info(c, key))
    results["functions"] = c.execute_command("FUNCTION", "DUMP")
    return results


def stream_info(c, key):
    """Returns a stream's XINFO data without the memory layout, idle times and the fields of Redis 8."""
    info = c.execute_command("XINFO", "STREAM", key)
    about = {name: value for name, value in zip(info[::2], info[1::2]) if not name.startswith((b"radix-tree", b"idmp", b"pids", b"iids"))}
    groups = []
    for group in c.xinfo_groups(key):
        consumers = [(x["name"], x["pending"]) for x in c.xinfo_consumers(key, group["name"])]
        pending = [tuple(x.values())[:2] + (x["times_delivered"],) for x in
                   c.xpending_range(key, group["name"], "-", "+", 10000)] if group["pending"] else []
        groups.append((sorted(group.items(), key=str), consumers, pending))
    return about, groups


def differences(a, b):
    return [f"{key}: {a.get(key)!r} became {b.get(key)!r}"[:500] for key in sorted({*a, *b}, key=str) if a.get(key) != b.get(key)]
