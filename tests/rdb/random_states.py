"""Random commands that leave keys of every type in unusual states, and a description of those states
that is the same on synod, Redis and Valkey.
"""
import time

U64, I64 = 2**64 - 1, 2**63 - 1
FIELD_EXPIRY_MAX = 2**46 - 1
WORDS = [b"", b"0", b"-0", b"007", b"127", b"128", b"-4096", b"4096", b"32768", b"2147483648", b"%d" % I64, b"%d" % (-I64 - 1),
         b"%d" % (I64 + 1), b"1.5", b"\r\n\x00\xff", b"a", b"b", b"x" * 63, b"y" * 64, b"z" * 4096]
SCORES = ["0", "-0", "inf", "-inf", "1e308", "2.3e-308", "0.1", "-1", "9007199254740993", "1e15", "1798313444168000000", "123456789012345.6"]


def word(rng):
    return rng.choice(WORDS) if rng.random() < 0.7 else rng.randbytes(rng.choice([1, 5, 70, 300]))


def deadline(rng, latest):
    """Returns a Unix time in ms that no test reaches."""
    return rng.choice([int(time.time() * 1000) + 10**9, 2**42, FIELD_EXPIRY_MAX, 2**53 - 1, latest])


def string_command(rng, key):
    return rng.choice([("SET", key, word(rng)), ("APPEND", key, word(rng)), ("SETRANGE", key, rng.choice([0, 70000]), word(rng)),
                       ("INCRBY", key, rng.choice([-129, 2**31])), ("PFADD", key, word(rng))])


def list_command(rng, key):
    return rng.choice([("RPUSH", key, word(rng), word(rng)), ("LPUSH", key, word(rng)), ("LREM", key, 1, word(rng))])


def set_command(rng, key):
    return rng.choice([("SADD", key, word(rng), rng.randrange(-9, 9)), ("SREM", key, word(rng))])


def zset_command(rng, key):
    return "ZADD", key, rng.choice(SCORES + [repr(rng.random() * 10**rng.randrange(-20, 20))]), word(rng)


def hash_command(rng, key):
    field = rng.choice(WORDS[:8])
    return rng.choice([("HSET", key, field, word(rng)), ("HSET", key, word(rng), word(rng)), ("HPERSIST", key, "FIELDS", 1, field),
                       ("HPEXPIREAT", key, deadline(rng, I64), "FIELDS", 2, field, word(rng))])


def stream_command(rng, key):
    group, consumer, entry = rng.choice([b"g", b"g", b""]), rng.choice([b"c", b"7", b""]), f"1-{rng.randrange(1, 9)}"
    fields = rng.choice([("f", word(rng)), (word(rng), word(rng)) * 2])
    common = [("XADD", key, "1-*", *fields), ("XGROUP", "CREATE", key, group, 0, "MKSTREAM"),
              ("XREADGROUP", "GROUP", group, consumer, "COUNT", 3, "STREAMS", key, ">")]
    return rng.choice(common * 4 + [
        ("XDEL", key, entry), ("XTRIM", key, "MAXLEN", rng.randrange(3)), ("XACK", key, group, entry),
        ("XGROUP", "CREATECONSUMER", key, group, word(rng)), ("XGROUP", "DELCONSUMER", key, group, consumer),
        ("XGROUP", "SETID", key, group, rng.choice(["$", "0", entry, f"{U64}-{U64}"]), "ENTRIESREAD", rng.choice([-1, 0, 3, 1000])),
        ("XCLAIM", key, group, consumer, 0, entry, "TIME", rng.choice([0, 1000]), "RETRYCOUNT", rng.choice([0, 5, I64]), "FORCE"),
        ("XSETID", key, rng.choice([entry, "1-20"]), "ENTRIESADDED", rng.choice([0, 9, 2**40])),
        ("XNACK", key, group, rng.choice(["SILENT", "FAIL", "FATAL"]), "IDS", 2, entry, f"1-{rng.randrange(1, 9)}"),
        rng.choice([("XADD", key, rng.choice([f"{2**63}-{U64}", f"{U64}-{U64}"]), *fields),
                    ("XADD", key, "IDMP", rng.choice("pq"), word(rng), "*", *fields), ("XADD", key, "IDMPAUTO", "p", "*", *fields),
                    ("XCFGSET", key, "IDMP-MAXSIZE", 2)])])


def random_commands(rng, keys):
    """Returns commands for about `keys` keys. Some of them fail, which is harmless."""
    makers = [string_command, list_command, set_command, zset_command, hash_command, hash_command] + [stream_command] * 4
    commands = []
    for i in range(keys):
        make = makers[i % len(makers)]
        key = b"%d:%s" % (i, word(rng)[:20]) if i else b""
        for _ in range(rng.choice([1, 8, 40])):
            command = make(rng, key)
            if command[0] == "XADD" and "*" in command:  # The tokens must outlast the test.
                commands += [("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"), ("XCFGSET", key, "IDMP-DURATION", 86400)]
            commands.append(command)
        if make is stream_command and rng.random() < 0.3:
            commands.append(("XNACK", key, "g", "FAIL", "IDS", 3, *rng.sample(["1-0", "1-1", "1-2"], 3), "FORCE"))
        if rng.random() < 0.3:
            commands.append(("PEXPIREAT", key, deadline(rng, I64)))
    return commands


def as_dict(reply, *omitted):
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2]) if not name.startswith(omitted)}


def describe_stream(conn, key):
    # The omitted fields describe a server's memory or are computed from the others.
    stream = as_dict(conn.do("XINFO", "STREAM", key, "FULL", "COUNT", 0), b"radix-tree", b"recorded-first", b"pids")
    stream["groups"] = [as_dict(group, b"lag") for group in stream["groups"]]
    for group in stream["groups"]:
        group["consumers"] = [as_dict(consumer) for consumer in group["consumers"]]
    return stream


def describe_hash(conn, key):
    items = conn.do("HGETALL", key)
    expiries = conn.do("HPEXPIRETIME", key, "FIELDS", len(items) // 2, *items[::2])
    return sorted(zip(items[::2], items[1::2], expiries if isinstance(expiries, list) else [-1] * len(items)))


def describe_key(conn, key):
    kind = conn.do("TYPE", key)
    if kind == b"zset":
        items = conn.do("ZRANGE", key, 0, -1, "WITHSCORES")
        value = [(member, float(score)) for member, score in zip(items[::2], items[1::2])]
    else:
        value = {b"string": lambda: conn.do("GET", key), b"list": lambda: conn.do("LRANGE", key, 0, -1),
                 b"set": lambda: sorted(conn.do("SMEMBERS", key)), b"hash": lambda: describe_hash(conn, key),
                 b"stream": lambda: describe_stream(conn, key)}[kind]()
    return kind, conn.do("PEXPIRETIME", key), value


def describe_all(conn):
    return {key: describe_key(conn, key) for key in conn.do("KEYS", "*")}


def claim_order(conn, state):
    """Returns the order in which each group hands out its released entries, and thereby claims them."""
    return {(key, group["name"]): [entry[0] for _, entries in conn.do(
                "XREADGROUP", "GROUP", group["name"], "probe", "CLAIM", 2**50, "STREAMS", key, ">") or [] for entry in entries]
            for key, (kind, _, value) in state.items() if kind == b"stream" for group in value["groups"] if group["nacked-count"] > 1}


def without_newer_state(about, active_times):
    """Returns the description of a key without the stream state that Valkey or Redis 7.0 lacks.
    Released entries stay in it, as pending entries of the consumer with the empty name.
    """
    kind, expiry, value = about
    if kind != b"stream":
        return about

    def consumers(group):
        return [{name: item for name, item in c.items() if name != "active-time" or active_times} for c in group["consumers"] if c["name"]]
    groups = [{**group, "nacked-count": 0, "consumers": consumers(group)} for group in value["groups"]]
    return kind, expiry, {**{name: item for name, item in value.items() if not name.startswith(("idmp", "pids", "iids"))}, "groups": groups}
