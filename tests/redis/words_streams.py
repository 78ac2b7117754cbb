"""Random stream commands for differential.py. Ids are explicit or follow an id in the far future,
so that both servers generate the same ids.
"""
import re

FAR = b"99999999999999"
SLOW = {"long streams": 20, "large groups": 20}  # Divides the number of commands in these areas.


def number(w):
    return w.one([b"0", b"1", b"2", b"3", b"5", b"10", b"-1", b"x", b"100"])


def entry(w):
    return w.one([b"%d" % w.rng.randint(1, 40), b"%d-%d" % (w.rng.randint(0, 40), w.rng.randint(0, 3)), b"%d-*" % w.rng.randint(0, 40)])


def place(w):
    """Returns a range boundary, which may be invalid."""
    return w.one([b"-", b"+", entry(w), entry(w), b"(" + entry(w), b"(-", b"(", b"x", b"5-x", b"-5", b"007-01", b"18446744073709551615",
                  b"18446744073709551616", b"(0-0", b"(18446744073709551615-18446744073709551615", b"$", b">", b""])


def threshold(w):
    return w.one([[b"MAXLEN", number(w)], [b"MAXLEN", b"=", number(w)], [b"MINID", entry(w)], [b"MINID", b"=", entry(w)], [b"LIMIT", number(w)],
                  [b"MAXLEN", b"~", number(w)], [b"MINID", b"~", entry(w)], [b"MAXLEN", b"~", number(w), b"LIMIT", number(w)], [b"MAXLEN"]])


def fields(w):
    def one():
        return w.one([b"f", b"g", b"", b"field", b"v" * w.rng.choice([1, 50])])
    return [one() for _ in range(w.rng.choice([2, 2, 2, 2, 2, 4, 6, 1, 3]))]


def streams(w):
    def k():
        return w.one([b"x1", b"x2", b"x3"] * 4 + [b"a", b"nosuch"])

    def add():
        number_now[0] += w.rng.randint(0, 2)
        return b"%d-%d" % (number_now[0], w.rng.randint(0, 9))

    number_now = w.__dict__.setdefault("streams", [0])
    return w.one([
        lambda: [b"XADD", k(), add()] + fields(w),
        lambda: [b"XADD", k(), add()] + fields(w),
        lambda: [b"XADD", k(), add()] + fields(w),
        lambda: [b"XADD", k()] + w.options([[b"NOMKSTREAM"], threshold(w), threshold(w)], 2) + [add()] + fields(w),
        lambda: [b"XADD", k(), place(w)] + fields(w),
        lambda: [b"XADD", k(), b"%d-*" % (number_now[0] + w.rng.randint(-1, 1))] + fields(w),
        lambda: [b"XADD", b"far", w.one([b"*", FAR, FAR + b"-*"])] + fields(w) if w.rng.random() < 0.5 else [b"XADD", b"far", FAR, b"f", b"v"],
        lambda: [b"XLEN", k()],
        lambda: [b"XRANGE", k(), b"-", b"+"],
        lambda: [w.one([b"XRANGE", b"XREVRANGE"]), k(), place(w), place(w)] + w.options([[b"COUNT", number(w)], [b"junk"], [b"COUNT"]], 1),
        lambda: [b"XREVRANGE", k(), b"+", b"-", b"COUNT", number(w)],
        lambda: [b"XRANGE", k(), b"%d" % (number_now[0] - w.rng.randint(0, 30)), b"+", b"COUNT", number(w)],
        lambda: [b"XDEL", k()] + [b"%d-%d" % (number_now[0] - w.rng.randint(0, 9), w.rng.randint(0, 9)) for _ in range(12)],
        lambda: [b"XDEL", k()] + w.some(lambda: place(w)),
        lambda: [b"XTRIM", k()] + threshold(w) + w.options([threshold(w), [b"junk"]], 1),
        lambda: [b"XTRIM", k(), b"MINID", b"%d" % (number_now[0] - w.rng.randint(0, 30))],
        lambda: [b"XREAD"] + w.options([[b"COUNT", number(w)], [b"BLOCK", w.one([b"1", b"1", b"-1", b"x"])], [b"NOACK"], [b"GROUP", b"g", b"c"], [b"junk"]], 1)
        + [b"STREAMS", k(), k(), place(w), place(w)],
        lambda: [b"XREAD", b"COUNT", number(w), b"STREAMS", k(), k(), b"%d" % (number_now[0] - w.rng.randint(0, 30)), w.one([b"$", b"0"])],
        lambda: [b"XREAD", b"STREAMS", k(), b"0", b"0"],
        lambda: [w.one([b"TYPE", b"EXISTS", b"TTL"]), k()],
        lambda: [w.one([b"RENAME", b"RENAMENX", b"COPY"]), k(), k()],
        lambda: [b"EXPIRE", k(), b"1000"],
        lambda: [b"SET", b"a", b"v"],
        lambda: [b"DEL", k()] if w.rng.random() < 0.2 else [b"XLEN", k()],
    ])()


MANY = b"for i = 1, ARGV[2] do redis.call('XADD', KEYS[1], ARGV[1] + i .. '-1', 'f', i, 'g', ('v'):rep(i % 7)) end return 1"


def long_streams(w):
    """Generates streams with thousands of entries. Avoids ~, because its result depends on Redis's
    internal blocks.
    """
    last = w.__dict__.setdefault("long", [0])

    def k():
        return w.one([b"x1", b"x2"])

    def near():
        return w.one([b"%d" % w.rng.randint(0, last[0] + 3), b"%d-1" % w.rng.randint(0, last[0]), b"(%d-1" % w.rng.randint(0, last[0])])

    def many():
        last[0] += 700
        return [b"EVAL", MANY, b"1", k(), b"%d" % (last[0] - 700), b"%d" % w.rng.randint(1, 700)]

    return w.one([
        many,
        lambda: [b"XLEN", k()],
        lambda: [w.one([b"XRANGE", b"XREVRANGE"]), k(), near(), near()] + w.one([[], [b"COUNT", w.one([b"1", b"10", b"1000"])]]),
        lambda: [b"XDEL", k()] + w.some(lambda: near().strip(b"("), 30),
        lambda: [b"XTRIM", k(), b"MAXLEN", b"%d" % w.rng.randint(500, 9000)],
        lambda: [b"XTRIM", k(), b"MINID", b"%d" % w.rng.randint(0, last[0] // 2)],
        lambda: [b"XREAD", b"COUNT", b"20", b"STREAMS", k(), near().strip(b"(")],
        lambda: [b"COPY", b"x1", b"x2", b"REPLACE"] if w.rng.random() < 0.1 else [b"XLEN", k()],
    ])()


def idle(w):
    """Returns a minimum idle time that is zero, invalid or longer than the test. Only entries that
    were claimed with an old time reach the long one, so both servers agree on which entries are
    idle.
    """
    return w.one([b"0", b"0", b"0", b"100000", b"100000", b"-1", b"x"])


def claim_options(w):
    return w.options([[b"IDLE", w.one([b"0", b"1000000", b"-5", b"x"])], [b"TIME", w.one([b"1000", b"x"])], [b"RETRYCOUNT", w.one([b"0", b"5", b"-1", b"x"])],
                      [b"FORCE"], [b"FORCE"], [b"JUSTID"], [b"LASTID", entry(w)], [b"junk"]], 2)


def groups(w):
    last = w.__dict__.setdefault("group_ids", [0])

    def k():
        return w.one([b"x1", b"x2"] * 8 + [b"a", b"nosuch"])

    def g():
        return w.one([b"g", b"h", b"g", b"h", b"g", b"h", b"", b"nosuch"])

    def c():
        return w.one([b"c1", b"c2", b"c3", b"", b"a name that is long " * 3])

    def near():
        return b"%d" % max(0, last[0] - w.rng.randint(0, 25))

    def add():
        last[0] += 1
        return [b"XADD", k(), b"%d" % last[0], b"f", b"v"]

    def read_options():
        return w.options([[b"COUNT", number(w)], [b"NOACK"], [b"BLOCK", w.one([b"1", b"1", b"-1", b"x"])], [b"junk"]], 1)

    def read_group():
        return [b"XREADGROUP", b"GROUP", g(), c()]

    return w.one([
        add, add, add, add,
        lambda: [b"XADD", k(), b"MAXLEN", b"20", b"%d-*" % last[0], b"f", b"v"],
        lambda: [b"XGROUP", b"CREATE", k(), g(), w.one([b"$", b"0", near(), b"x"])] + w.options([[b"MKSTREAM"], [b"ENTRIESREAD", number(w)], [b"junk"]], 1),
        lambda: [b"XGROUP", b"SETID", k(), g(), w.one([b"$", b"0", near()])] + w.options([[b"MKSTREAM"], [b"ENTRIESREAD", number(w)]], 1),
        lambda: [b"XGROUP", b"DESTROY", k(), g()] if w.rng.random() < 0.2 else [b"XLEN", k()],
        lambda: [b"XGROUP", b"CREATECONSUMER", k(), g(), c()],
        lambda: [b"XGROUP", b"DELCONSUMER", k(), g(), c()] if w.rng.random() < 0.4 else [b"XLEN", k()],
        lambda: [w.one([b"XGROUP", b"XINFO"])] + w.some(lambda: w.one([b"CREATE", b"SETID", b"DESTROY", b"STREAM", b"GROUPS", b"junk", k(), g()]), 4),
        lambda: read_group() + read_options() + [b"STREAMS", k(), b">"],
        lambda: read_group() + [b"COUNT", b"3", b"STREAMS", b"x1", b">"],
        lambda: read_group() + [b"STREAMS", b"x2", b"x1", b">", b">"],
        lambda: read_group() + read_options() + [b"STREAMS", k(), k(), w.one([b">", near(), b"0"]), w.one([b">", near(), b"0", b"$", b"x"])],
        lambda: read_group() + [b"STREAMS", k(), k(), b"0"],
        lambda: [b"XREADGROUP", b"COUNT", b"1", b"NOACK", b"STREAMS", k(), k(), b"0", b">"],
        lambda: [b"XACK", k(), g()] + w.some(lambda: w.one([near(), near(), near(), b"x"]), 6),
        lambda: [b"XACK", k(), g()] + [near() for _ in range(5)],
        lambda: [b"XPENDING", k(), g()],
        lambda: [b"XPENDING", k(), g(), b"-", b"+", b"100"] + w.one([[], [c()]]),
        lambda: [b"XPENDING", k(), g()] + w.one([[], [b"IDLE", idle(w)]]) + [w.one([b"-", near(), place(w)]), w.one([b"+", near(), place(w)]), number(w)] + w.one([[], [c()], [c(), b"x"]]),
        lambda: [b"XCLAIM", k(), g(), c(), idle(w)] + w.some(near, 5) + claim_options(w),
        lambda: [b"XCLAIM", k(), g(), c(), idle(w), near()] + claim_options(w),
        lambda: [b"XAUTOCLAIM", k(), g(), c(), idle(w), w.one([b"-", near(), b"0", place(w)])] + w.options([[b"COUNT", number(w)], [b"COUNT", b"2"], [b"JUSTID"], [b"junk"]], 2),
        lambda: [b"XINFO", b"STREAM", k()] + w.one([[], [b"FULL"], [b"FULL", b"COUNT", number(w)], [b"junk"]]),
        lambda: [b"XINFO", b"GROUPS", k()],
        lambda: [b"XINFO", b"GROUPS", k()],
        lambda: [b"XINFO", b"CONSUMERS", k(), g()],
        lambda: [b"XDEL", k()] + w.some(near, 4),
        lambda: [b"XTRIM", k(), w.one([b"MAXLEN", b"MAXLEN", b"MINID"]), w.one([b"30", near()])],
        lambda: [b"XSETID", k(), w.one([b"%d" % (last[0] + 1), near()])] + w.options([[b"ENTRIESADDED", w.one([b"50", number(w)])], [b"MAXDELETEDID", near()], [b"junk"]], 2),
        lambda: [w.one([b"RENAME", b"COPY", b"DEL"]), k(), k()] if w.rng.random() < 0.1 else [b"EXISTS", k()],
    ])()


def large_groups(w):
    """Generates consumer groups with thousands of pending entries."""
    last = w.__dict__.setdefault("large", [0])

    def g():
        return w.one([b"g", b"h"])

    def c():
        return w.one([b"c1", b"c2", b"c3"])

    def near():
        return b"%d-1" % w.rng.randint(0, last[0])

    def many():
        last[0] += 300
        return [b"EVAL", MANY, b"1", b"x1", b"%d" % (last[0] - 300), b"300"]

    return w.one([
        many,
        lambda: [b"XGROUP", b"CREATE", b"x1", g(), b"0"],
        lambda: [b"XREADGROUP", b"GROUP", g(), c(), b"COUNT", w.one([b"1", b"10", b"500"]), b"STREAMS", b"x1", b">"],
        lambda: [b"XREADGROUP", b"GROUP", g(), c(), b"COUNT", w.one([b"1", b"10"]), b"STREAMS", b"x1", near()],
        lambda: [b"XACK", b"x1", g()] + [near() for _ in range(w.rng.choice([1, 20, 300]))],
        lambda: [b"XPENDING", b"x1", g()],
        lambda: [b"XPENDING", b"x1", g(), near(), b"+", b"20"] + w.one([[], [c()]]),
        lambda: [b"XCLAIM", b"x1", g(), c(), b"0"] + [near() for _ in range(w.rng.choice([1, 50]))] + [b"JUSTID"],
        lambda: [b"XAUTOCLAIM", b"x1", g(), c(), b"0", near(), b"COUNT", b"50"],
        lambda: [b"XDEL", b"x1"] + [near() for _ in range(30)],
        lambda: [b"XINFO", b"GROUPS", b"x1"],
        lambda: [b"XGROUP", w.one([b"DELCONSUMER", b"CREATECONSUMER"]), b"x1", g(), c()] if w.rng.random() < 0.2 else [b"XLEN", b"x1"],
        lambda: [b"XGROUP", b"DESTROY", b"x1", g()] if w.rng.random() < 0.1 else [b"XLEN", b"x1"],
    ])()


def released_entries(w):
    """Mixes the commands and options that Redis 8.2 to 8.8 added into those of `groups`. CLAIM takes
    only released entries, because the order of others depends on the clock.
    """
    last = w.__dict__.setdefault("group_ids", [0])
    key, group, policy = w.one([b"x1", b"x2"]), w.one([b"g", b"h"]), w.one([[], [b"KEEPREF"], [b"DELREF"], [b"ACKED"], [b"ACKED"]])
    near = [b"%d" % max(0, last[0] - w.rng.randint(0, 25)) for _ in range(w.rng.randint(1, 8))]
    ids = [b"IDS", b"%d" % len(near)] + near
    if w.rng.random() < 0.7:
        return next(command for command in iter(lambda: groups(w), None) if b"TIME" not in command)
    return w.one([
        lambda: [b"XNACK", key, group, w.one([b"SILENT", b"FAIL", b"FATAL"])] + ids + w.options([[b"FORCE"], [b"RETRYCOUNT", number(w)]], 2),
        lambda: [b"XNACK", key, group, b"FAIL"] + ids,
        lambda: [b"XREADGROUP", b"GROUP", group, b"c1", b"CLAIM", b"%d" % 10 ** 9] + w.options([[b"COUNT", number(w)], [b"NOACK"]]) + [b"STREAMS", key, b">"],
        lambda: [b"XDELEX", key] + policy + ids,
        lambda: [b"XACKDEL", key, group] + policy + ids,
        lambda: [b"XTRIM", key] + w.one([[b"MAXLEN", number(w)], [b"MINID", near[0]]]) + policy,
        lambda: [b"XINFO", b"STREAM", key, b"FULL"],
    ])()


AREAS = {"streams": streams, "long streams": long_streams, "groups of consumers": groups, "large groups": large_groups,
         "released entries": released_entries}


# ---- comparison of replies ----

TIMES = (b"idle", b"seen-time", b"inactive", b"active-time")
BLOCKS = (b"radix-tree-keys", b"radix-tree-nodes")  # synod has no radix tree.


def is_id(x):
    return isinstance(x, bytes) and re.fullmatch(rb"\d+-\d+", x)


def without_times(x, times):
    """Returns the reply without its times, which it moves to `times`."""
    if isinstance(x, dict):
        return {"map": [without_times(pair, times) for pair in x["map"]]}
    if not isinstance(x, list):
        return x
    x = list(x)
    for i in range(len(x)):
        pending = len(x) in (3, 4) and i == len(x) - 2 and is_id(x[0])  # id, [consumer,] time, count
        if i and x[i - 1] in BLOCKS:
            x[i] = "blocks"
        elif isinstance(x[i], int) and (pending or (i and isinstance(x[i - 1], bytes) and x[i - 1] in TIMES)):
            times.append(x[i])
            x[i] = "time"
        else:
            x[i] = without_times(x[i], times)
    return x


def same_but_for_times(ours, theirs):
    a, b = [], []
    return without_times(ours, a) == without_times(theirs, b) and len(a) == len(b) and all(abs(x - y) < 20000 for x, y in zip(a, b))
