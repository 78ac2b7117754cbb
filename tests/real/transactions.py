#!/usr/bin/env python3
"""MULTI, EXEC, DISCARD and WATCH, compared with a real redis-server and under load while leaders
die.

Usage: transactions.py SYNOD [--long]
"""
import random
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
import redis
from harness import Err, expect, main, run, scenario, until
from programs import redis_py

TAGGED = [f"{{t}}k{i}" for i in range(4)]
SHOWN = 12  # number of steps to print after a mismatch
FAR = 4102444800000  # a Unix time in the year 2100, in ms


def random_command(rng, keys):
    """Returns a random valid or invalid command to which synod and Redis must reply identically."""
    key, other, third = (rng.choice(keys) for _ in range(3))
    return rng.choice([
        ("SET", key, rng.randrange(5)), ("GET", key), ("INCR", key), ("INCRBY", key, "x"), ("DEL", key), ("EXISTS", key, other),
        ("HSET", key, "f", rng.randrange(5)), ("HGETALL", key), ("APPEND", key, "z"), ("MSET", key, 1, other, 2), ("MGET", key, other), ("PING",),
        ("ECHO", "hello"), ("TYPE", key), ("GETSET", key, 7), ("SETNX", key, 1), ("PERSIST", key), ("RENAME", key, other),
        ("EXPIREAT", key, FAR // 1000), ("NOSUCH", key), ("GET",), ("STRLEN", key), ("SELECT", 0), ("TIME", "x"),
        ("MSETNX", key, 3, other, 4), ("MSET", key, 1, other), ("RENAMENX", key, other), ("COPY", key, other), ("COPY", key, other, "REPLACE"),
        ("COPY", key, other, "DB", 0), ("MGET", key, other, "none", third, key), ("DEL", key, other, key), ("UNLINK", key, other, third),
        ("TOUCH", key, key, other, third), ("EXISTS", key, key, other, "none"), ("PEXPIREAT", key, FAR + rng.randrange(5)), ("PEXPIREAT", key, 1),
        ("RENAME", key), ("RENAME", "none", key), ("HSET", key, "f", "x", "g", ""), ("PEXPIRETIME", key), ("APPEND", key, ""),
        ("GETEX", key, "EXAT", FAR // 1000), ("GETEX", key, "PERSIST"), ("SETRANGE", key, 1, ""), ("SET", key, 1, "KEEPTTL"), ("HDEL", key, "g", "q")])


def random_step(rng, inside, keys):
    """Returns the next random command for a connection. `inside` is true between MULTI and EXEC."""
    dice = rng.random()
    if dice < (0.16 if inside else 0.3):
        return rng.choice([("EXEC",)] * 3 + [("DISCARD",)]) if inside else rng.choice([("MULTI",), ("WATCH", rng.choice(keys)), ("WATCH", *keys)])
    if dice < 0.4:
        return rng.choice([("MULTI",), ("EXEC",), ("DISCARD",), ("WATCH", rng.choice(keys)), ("UNWATCH",), ("EXEC", "x"), ("MULTI", "x"), ("WATCH",),
                           ("RESET",)])
    return random_command(rng, keys)


def ballots(c, keys):
    groups = {c.group_of(key) for key in keys}
    return [(g["id"], g["ballot"]) for n in c.nodes for g in n.status()["groups"] if g["id"] in groups and g["leader"] == n.id]


def dialogue(env, peer, c, seed, steps, keys, coarse):
    """Sends the same commands on two connections to each server and compares the replies.

    Returns how often synod's EXEC was nil when Redis's was not. That is allowed after a leader
    change, which invalidates watches, and with `coarse`, where a log entry that writes counts as a
    write of all keys it accessed (docs/internals/two-phase-commit.md).
    """
    rng = random.Random(env.rng.random())
    theirs = [peer.conn() for _ in range(3)]
    ours = [c.nodes[(seed + i) % 3].conn() for i in range(3)]
    inside, history, nil = [False, False], [], 0
    led_by = []
    for _ in range(steps):
        if not led_by:
            expect(theirs[2].do("DEL", *keys) is not None and isinstance(ours[2].do("DEL", *keys), int), "resetting the keys failed")
            led_by = ballots(c, keys)
        client = rng.randrange(2)
        args = random_step(rng, inside[client], keys)
        want, got = theirs[client].do(*args), ours[client].do(*args)
        history.append((client, args, want, got))
        if args == ("MULTI",) and want == b"OK":
            inside[client] = True
        if args[0] in ("EXEC", "DISCARD", "RESET") and len(args) == 1:
            inside[client] = False
        if args == ("EXEC",) and got is None and want is not None and (coarse or ballots(c, keys) != led_by):
            nil, led_by = nil + 1, []
        else:
            expect(want == got, "after", *history[-SHOWN:])
    for k in theirs + ours:
        k.close()
    return nil


def dialogues(env, keys_of, coarse):
    peer, c = env.redis(), env.cluster().up()
    steps, keys = env.scale(4000, 40000), keys_of(c)
    nil = sum(dialogue(env, peer, c, seed, steps // 3, keys, coarse) for seed in range(3))
    print(f"# {steps} steps on two connections; EXEC was nil {nil} times when Redis's was not", flush=True)
    expect(nil * 100 < steps)
    c.expect_equal_digests()


def spread(c, count=4):
    """Returns `count` keys, each in a different group unless the cluster has its default layout."""
    if c.groups == "auto":
        return [f"k{i}" for i in range(count)]
    of = {c.group_of(f"k{i}"): f"k{i}" for i in range(100)}
    return sorted(of.values())[:count]


@scenario(limit=120, tag="ci")
def transactions_reply_as_redis_does(env):
    dialogues(env, lambda c: TAGGED, coarse=True)


@scenario(limit=120)
def cross_group_transactions_reply_as_redis_does(env):
    dialogues(env, spread, coarse=False)


def random_database_command(rng, keys):
    key, other, db = rng.choice(keys), rng.choice(keys), rng.choice([0, 1, 15])
    return rng.choice([
        ("SELECT", db), ("SELECT", db), ("MOVE", key, db), ("MOVE", key, rng.choice([16, -1, "x"])), ("COPY", key, other, "DB", db),
        ("COPY", key, other, "DB", db, "REPLACE"), ("RPUSH", key, *["x" * 200] * 5), ("LRANGE", key, 0, -1), ("PEXPIRETIME", key),
        ("EVAL", "redis.call('select', ARGV[1]) return redis.call('setnx', ARGV[2], 5)", 1, key, db, other),
        rng.choice([("DBSIZE",), ("EVAL", "local k = redis.call('keys', ARGV[1]) table.sort(k) return k", 1, key, rng.choice(["*", "k*"]))] * 4 +
                   [("FLUSHDB",), ("EVAL", "redis.call('flushall') return redis.call('randomkey')", 0)]),
        *(random_command(rng, keys) for _ in range(8))])


@scenario(limit=120, backends=("epoll",), tag="slow")
def numbered_databases_behave_as_in_redis(env):
    peer, c = env.redis(), env.cluster(groups=4).up()
    rng, keys, history = env.rng, spread(c, 2) + TAGGED[:2], []
    pairs = [(peer.conn(), n.conn()) for n in c.nodes]
    for _ in range(env.scale(1500, 20000)):
        client, dice, steps = rng.randrange(3), rng.random(), [random_database_command(rng, keys)]
        if dice < 0.15:
            steps = [("MULTI",), *(random_database_command(rng, keys) for _ in range(rng.randrange(6))), ("EXEC",)]
        elif dice < 0.3:
            steps = [rng.choice([("DBSIZE",), ("KEYS", "*")] * 5 + [("FLUSHDB",), ("FLUSHDB",), ("FLUSHALL",), ("RESET",)])]
        for args in steps:
            want, got = (sorted(k.do(*args)) if args[0] == "KEYS" else k.do(*args) for k in pairs[client])
            history.append((client, args, want, got))
            expect(want == got, "after", *history[-SHOWN:])
    c.expect_equal_digests()


@scenario(limit=60)
def large_and_expired_values_move_between_groups_with_their_ttl(env):
    peer, c = env.redis(), env.cluster().up()
    a, b, d, expired = spread(c)
    sides = [peer.conn(), c.nodes[0].conn()]

    def do(*args, order=lambda reply: reply):
        want, got = (order(k.do(*args)) for k in sides)
        expect(want == got, args[:3], "returned", repr(got)[:200], "but Redis returned", repr(want)[:200])
        return got

    def read_key(key):
        value = do("GET", key) if do("TYPE", key) == b"string" else do("HGETALL", key, order=lambda r: sorted(zip(r[::2], r[1::2])))
        return [do("PEXPIRETIME", key), value]
    do("SET", a, "x" * 3000000, "PXAT", FAR)
    for first in range(0, 30000, 2000):  # more than a leader returns in one batch
        do("HSET", b, *[w for i in range(first, first + 2000) for w in (f"field {i}", f"value {i} " + "y" * 60)])
    do("PEXPIREAT", b, FAR + 1)
    large = [read_key(a), read_key(b)]
    for args in (("RENAMENX", a, b), ("COPY", a, b), ("RENAME", a, d), ("COPY", b, a), ("COPY", d, b, "REPLACE"), ("RENAME", a, d)):
        do(*args)
        do("EXISTS", a, b, d)
    expect([read_key(b), read_key(d)] == large, "the two values were not swapped")
    do("COPY", d, a)
    do("HSET", a, "new", 1)
    do("HDEL", d, "field 7")
    expect((len(read_key(a)[1]), len(read_key(d)[1])) == (30001, 29999), "a copy shares data with its source")
    do("PERSIST", b), do("RENAME", b, d), read_key(d)
    for args in (("DEL", expired, expired, a), ("EXISTS", expired, expired, d), ("UNLINK", expired, expired), ("TOUCH", expired, d, d), ("RENAME", expired, d),
                 ("RENAMENX", d, expired), ("COPY", expired, d, "REPLACE"),
                 ("COPY", d, expired), ("MSETNX", expired, 1, a, 2), ("MSET", expired, 1, a, 2), ("MGET", expired, d, a, "none")):
        do("DEL", expired, a, b, d)
        do("HSET", expired, "f", "v"), do("SET", b, "it stays"), do("SET", d, "it goes", "PXAT", FAR)
        do("PEXPIRE", expired, 15)
        for k in sides:
            until(5, "the key has expired", lambda k=k: k.do("PTTL", expired) == -2, pause=0.005)
        do(*args)
        for key in (expired, b, a, d):
            read_key(key)
        do("DBSIZE")
        do("MULTI"), do("SET", a, 1), do("GET", expired), do("TYPE", d), do("EXEC")
    c.expect_equal_digests()


@scenario(limit=60)
def an_oversized_transaction_changes_nothing(env):
    c = env.cluster().up()
    a, b, d, _ = spread(c)
    k = c.nodes[1].conn()
    expect(k.do("SET", a, bytes(8 << 20)) == b"OK" and k.do("MSET", b, 1, d, 2) == b"OK")
    for what, args in (("a reply of 72 MiB", [("GET", a)] * 9), ("56 MiB in one group", [("BITOP", "NOT", f"{{{b}}}{i}", a) for i in range(7)])):
        replies = k.pipeline([("MULTI",), ("INCR", b), ("INCR", d), *args, ("EXEC",)])
        expect(isinstance(replies[-1], Err) and replies[-1].startswith("ERR"), what, "returned", repr(replies[-1])[:200])
        expect(k.do("MGET", b, d) == [b"1", b"2"] and k.do("DBSIZE") == 3, "the rejected transaction had an effect:", what)
    expect(k.pipeline([("MULTI",), ("INCR", b), ("INCR", d), ("STRLEN", a), ("EXEC",)])[-1] == [2, 3, 8 << 20], "a later transaction failed")
    c.expect_equal_digests(seconds=40)


@scenario(limit=60)
def trace_and_explain_show_the_phases_of_a_transaction(env):
    c = env.cluster().up()
    keys, n = spread(c, 3), c.nodes[1]
    args = ["MSET", *(w for key in keys for w in (key, "1"))]
    lines = run(["redis-cli", "-p", str(n.port), "TRACE", *args]).stdout.strip().splitlines()
    expect(lines[0] == "transaction over 3 groups, coordinated by node 2, tries: 1" and lines[-1] == "OK", *lines)
    for phase, count in (("LOCK", 3), ("PREPARE", 3), ("DECIDE", 1), ("FINISH", 2)):
        expect(sum(f"  {phase} " in line and "not answered" not in line for line in lines) == count, phase, *lines)
    picture = run([c.synod, "explain", "--at", f"{n.host}:{n.port}", *args]).stdout
    expect(picture.count("-- PREPARE -") == 3 and picture.count("prepared --|") == 3 and "-- DECIDE -" in picture and "applied --|" in picture, picture)
    expect(picture.endswith("reply: OK\n") and max(map(len, picture.splitlines())) <= 100, picture)
    pushed = run([c.synod, "explain", "--at", f"{n.host}:{n.port}", "RPUSH", "list", *["x"] * 200]).stdout
    expect(pushed.endswith("reply: (integer) 200\n"), "explain dropped arguments:", pushed)
    k = n.conn()
    k.pipeline([("SET", "comment", "caf\u00e9\x1b[2J\n\u009b\0")])
    shown = run([c.synod, "explain", "--at", f"{n.host}:{n.port}", "GET", "comment"]).stdout
    expect(shown.endswith("reply: caf\u00e9\\x1b[2J\\x0a\\xc2\\x9b\\x00\n"), shown)
    received = k.pipeline([("MULTI",), ("INCR", keys[0]), ("INCR", keys[1]), ("TRACE", "EXEC")])[-1]
    expect(received[-1] == [2, 2] and received[0].startswith(b"transaction over 2 groups"), received)


@scenario(limit=60, backends=("epoll",), tag="slow", real_timers=True)
def a_mixed_pipeline_does_not_deadlock_during_failovers(env):
    """Pipelines single-group, cross-group and cluster-wide commands while leaders are paused. Some
    commands are resent and later ones wait for them, which must not deadlock. A deadlock shows as
    -CLUSTERDOWN or -TXNABORT after 10 s, whereas an election takes a tenth of that.
    """
    c = env.cluster().up()
    keys, stop = spread(c, 10), threading.Event()

    def pause():
        while not stop.wait(0.5):
            n = env.rng.choice(c.nodes[1:])
            n.pause()
            stop.wait(env.rng.choice([0.3, 0.6, 1.0]))
            n.resume()
    env.cleanup(stop.set)
    pauser = threading.Thread(target=pause, daemon=True)
    pauser.start()
    history, end = {}, time.monotonic() + env.scale(8, 60)
    with c.nodes[0].conn(30) as k:
        while time.monotonic() < end:
            args = []
            for _ in range(400):
                a, b = env.rng.sample(keys, 2)
                args += [("MULTI",), ("INCR", a), ("INCR", b), ("EXEC",), ("GET", a), env.rng.choice([("MGET", *keys), ("DBSIZE",), ("EXISTS", a)])]
            for r in k.pipeline(args):
                what = r.split(" ")[0] if isinstance(r, Err) else "good"
                history[what] = history.get(what, 0) + 1
    stop.set()
    pauser.join()
    print(f"# {history}", flush=True)
    expect(not {"CLUSTERDOWN", "TXNABORT"} & set(history), history)


def kill_nodes_in_rotation(c, stop, every):
    """Kills and restarts the nodes in turn until `stop` is set. Returns the number of kills."""
    number = 0
    while not stop.wait(every):
        n = c.nodes[number % len(c.nodes)]
        number += 1
        n.kill()
        time.sleep(0.4)
        n.start()
        c.wait_ready()
    return number


def stop_later(stop, seconds, enough):
    """Sets `stop` after `seconds`, but not before enough() is true, because a busy machine may need
    longer.
    """
    def end():
        time.sleep(seconds)
        late = time.monotonic() + 40
        while not enough() and time.monotonic() < late:
            time.sleep(0.05)
        stop.set()
    threading.Thread(target=end, daemon=True).start()


def in_threads(count, work):
    threads = [threading.Thread(target=work, args=(i,)) for i in range(count)]
    for t in threads:
        t.start()
    return threads


def run_watched_counters(env, c, keys):
    """Increments counters with the usual redis-py retry loop of WATCH, GET, MULTI, SET and EXEC.
    All counters must stay equal.
    """
    done, unknown, aborted, errors, stop = [0], [0], [0], [], threading.Event()
    lock = threading.Lock()

    def increment(p):
        p.watch(*keys)
        values = [int(p.get(key) or 0) for key in keys]
        p.multi()
        for key, value in zip(keys, values):
            p.set(key, value + 1)
        p.execute()
        if len(set(values)) > 1:
            errors.append(f"EXEC succeeded although the watched counters differed: {values}")

    def note(what):
        with lock:
            what[0] += 1

    def count(i):
        r = redis_py(port=c.nodes[i % 3].port, socket_timeout=15)
        while not stop.is_set():
            try:
                with r.pipeline(transaction=True) as p:
                    increment(p)
                note(done)
            except redis.WatchError:
                note(aborted)
            except (redis.ConnectionError, redis.TimeoutError):
                note(unknown)
                time.sleep(0.05)
            except (redis.exceptions.TryAgainError, redis.exceptions.ClusterDownError):
                pass
            except redis.ResponseError as error:
                if str(error).startswith("UNKNOWN"):
                    note(unknown)
                elif not str(error).startswith("TXNABORT"):
                    errors.append(repr(error))

    threads = in_threads(6, count)
    stop_later(stop, env.scale(5, 60), lambda: done[0] > 50)
    died = kill_nodes_in_rotation(c, stop, 1.2)
    for t in threads:
        t.join()
    expect(not errors, errors[:3])
    c.wait_ready()
    values = [int(v) for v in c.execute("MGET", *keys)]
    expect(len(set(values)) == 1 and done[0] <= values[0] <= done[0] + unknown[0],
           f"{done[0]} increments were acknowledged, {unknown[0]} unknown, counters are {values}")
    expect(done[0] > 50 and aborted[0] > 0, f"{done[0]} done, {aborted[0]} aborted")
    print(f"# {done[0]} increments, {aborted[0]} aborted, {unknown[0]} unknown, while {died} nodes died; counters are {values}", flush=True)


@scenario(limit=120, real_timers=True)
def a_watched_counter_loses_no_increment(env):
    run_watched_counters(env, env.cluster(groups=4).up(), ["{t}counter"])


@scenario(limit=120, real_timers=True)
def watched_counters_in_two_groups_stay_equal(env):
    c = env.cluster(groups=4).up()
    run_watched_counters(env, c, spread(c, 2))


@scenario(limit=120, real_timers=True)
def transfers_keep_the_sum_while_leaders_die_and_groups_split(env):
    c = env.cluster(groups=2).up()
    accounts = [f"{{bank}}{i}" for i in range(10)]
    total = 1000 * len(accounts)
    c.any().do("MSET", *[w for a in accounts for w in (a, 1000)])
    stop, wrong, moved, audits = threading.Event(), [], [0], [0]

    def conn_of(i):
        while not stop.is_set():
            try:
                return c.nodes[i % 3].conn()
            except OSError:
                time.sleep(0.05)
        return None

    def work(i):
        rng, k = random.Random(i), conn_of(i)
        while not stop.is_set() and k:
            try:
                if i % 3 == 0:
                    replies = k.pipeline([("MULTI",), *[("GET", a) for a in accounts], ("EXEC",)])
                    if isinstance(replies[-1], list):
                        audits[0] += 1
                        if sum(map(int, replies[-1])) != total:
                            wrong.append(replies[-1])
                else:
                    a, b = rng.sample(accounts, 2)
                    x = rng.randrange(1, 100)
                    replies = k.pipeline([("MULTI",), ("DECRBY", a, x), ("INCRBY", b, x), ("EXEC",)])
                    moved[0] += isinstance(replies[-1], list)
            except OSError:
                k.close()
                k = conn_of(i)

    threads = in_threads(6, work)
    stop_later(stop, env.scale(5, 60), lambda: moved[0] > 100 and audits[0] > 50)
    time.sleep(1)
    group = c.group_of("{bank}0")
    c.execute("SYNOD", "GROUP", "SPLIT", group)
    died = kill_nodes_in_rotation(c, stop, 1.5)
    for t in threads:
        t.join()
    c.wait_ready()
    expect(not wrong, "wrong sums were read:", [sum(map(int, w)) for w in wrong[:5]])
    end = c.any().do("MGET", *accounts)
    expect(sum(map(int, end)) == total, "the sum at the end is", sum(map(int, end)))
    expect(moved[0] > 100 and audits[0] > 50, f"only {moved[0]} transfers and {audits[0]} audits")
    c.expect_equal_digests()
    print(f"# {moved[0]} transfers and {audits[0]} correct audits while {died} nodes died and a group split", flush=True)


if __name__ == "__main__":
    sys.exit(main())
