#!/usr/bin/env python3
"""Change feeds on real processes. examples/feed/mirror.py, which uses redis-py, rebuilds a copy of
strings and hashes while writers run and nodes fail. `make test JOB=feed` runs the long variants.
"""
import os
import random
import sqlite3
import subprocess
import sys
import threading
import time

from harness import Err, Skip, ThreadGroup, die_with_parent, expect, main, run, scenario, until

MIRROR = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../../examples/feed/mirror.py")
SCRIPT = "redis.call('SET', KEYS[1], ARGV[1]); return redis.call('HSET', ARGV[2], 'script', ARGV[1])"


def random_write(rng, serial):
    """Returns the commands of one request. The keys once:* are never written again, so that no
    later event can hide the loss of theirs.
    """
    s, s2, h, h2 = (f"k:{kind}{rng.randrange(200)}" for kind in "sshh")
    field, ttl_ms = f"f{rng.randrange(20)}", rng.randrange(1, 1500)
    value = serial if rng.randrange(20) else f"{serial}{'x' * rng.choice((100, 5000, 70000))}"
    return rng.choice([
        [("SET", s, value)], [("SET", s, value, "PX", ttl_ms)], [("APPEND", s, "a")], [("INCR", s)],
        [("SET", f"k:once:{serial}", serial)], [("HSET", f"k:once:{serial}", field, serial)],
        [("HSET", h, field, value)], [("HDEL", h, field)], [("HPEXPIRE", h, ttl_ms, "FIELDS", 1, field)],
        [("HSET", h, *(x for i in range(rng.choice((2, 5, 5, 600))) for x in (f"f{i}", serial)))],
        [("DEL", rng.choice((s, h)))], [("PEXPIRE", rng.choice((s, h)), ttl_ms)], [("SET", "other", serial)],
        [("RENAME", rng.choice((s, h)), rng.choice((s2, h2)))], [("COPY", h, h2, "REPLACE")],
        [("MSET", s, value, s2, value)], [("EVAL", SCRIPT, 1, s, serial, h)],
        [("MULTI",), ("SET", s, value), ("DEL", h), ("HSET", h, field, serial), ("EXEC",)]])


class Writers(ThreadGroup):
    def __init__(self, env, cluster):
        self.cluster, self.stopping, self.done = cluster, threading.Event(), 0
        self.threads = [threading.Thread(target=self._run, args=(t, random.Random(env.rng.random())), daemon=True)
                        for t in range(2)]

    def _run(self, number, rng):
        while not self.stopping.is_set():
            try:
                with rng.choice(self.cluster.nodes).conn(25) as conn:
                    for _ in range(20):
                        replies = conn.pipeline(random_write(rng, rng.getrandbits(48) * 2 + number))
                        self.done += not isinstance(replies[-1], Err)
                        time.sleep(0.002)
            except OSError:
                time.sleep(0.02)

    def wait_progress(self, by):
        goal = self.done + by
        until(90, f"{by} more writes are acknowledged", lambda: self.done >= goal)


class Mirror:
    def __init__(self, env, cluster, feed):
        self.cluster, self.feed, self.file, self.process = cluster, feed, os.path.join(env.dir, feed + ".db"), None

    def command(self):
        return [sys.executable, MIRROR, self.feed, self.file, *(f"redis://{n.host}:{n.port}" for n in self.cluster.nodes)]

    def start(self):
        self.process = subprocess.Popen(self.command(), stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent)
        self.cluster.processes.append(self.process)
        return self

    def kill(self):
        if self.process.poll() is not None:
            expect(False, f"the consumer of {self.feed} exited:", self.process.stderr.read()[-500:])
        self.process.kill()
        self.process.communicate()

    def catch_up(self):
        """Returns the copy once a marker has promised all changes up to the time of this call."""
        run([*self.command(), "--once"], timeout=120, check=True)
        db = sqlite3.connect(self.file)
        copy = dict(db.execute("SELECT key, value FROM strings"))
        for key, field, value in db.execute("SELECT key, field, value FROM hashes"):
            copy.setdefault(key, {})[field] = value
        db.close()
        return copy


def contents(cluster):
    with cluster.any().conn(30) as conn:
        keys, data = conn.do("KEYS", "k:*"), {}
        for at in range(0, len(keys), 500):
            part = keys[at:at + 500]
            replies = conn.pipeline([(command, key) for key in part for command in ("GET", "HGETALL")])
            for key, string, pairs in zip(part, replies[::2], replies[1::2]):
                data[key] = dict(zip(pairs[::2], pairs[1::2])) if isinstance(pairs, list) else string
        return data


def expect_equal(cluster, *mirrors):
    """Compares the copies with a state that stayed the same while they caught up. Keys may still
    expire, but a difference from an unchanged state is final.
    """
    def stable():
        before = contents(cluster)
        copies = [m.catch_up() for m in mirrors]
        return before == contents(cluster) and (before, copies)
    data, copies = until(120, "the data stops changing", stable)
    for mirror, copy in zip(mirrors, copies):
        wrong = sorted(key for key in {*data, *copy} if data.get(key) != copy.get(key))
        expect(not wrong, f"{len(wrong)} of {len(data)} keys differ in the copy from {mirror.feed}:",
               *(f"{k}: {data.get(k)!r:.150} != {copy.get(k)!r:.150}" for k in wrong[:3]))
    return len(data)


def create(cluster, name, *options):
    reply = cluster.execute("FEED", "CREATE", name, "MATCH", "k:*", "DB", 0, *options, seconds=90)
    expect(reply == b"OK", "FEED CREATE returned", reply)


def kill_a_leader(env, c, writers):
    victim = c.leader_of(env.rng.choice(("__feed__:early", "__feed__:late", "k:s1")))
    victim.kill()
    writers.wait_progress(200)
    c.wait_ready([victim.start()], seconds=60)


def change_membership(env, c, writers):
    """Adds a node, splits a group, and removes the node that leads a feed's stream."""
    c.joined(c.newcomer().start(), seconds=60)
    group = c.group_of("__feed__:early")
    until(90, "a group is split", lambda: isinstance(c.execute("SYNOD", "GROUP", "SPLIT", group), int))
    kill_a_leader(env, c, writers)
    until(90, "the groups are merged", lambda: isinstance(c.execute("SYNOD", "GROUP", "MERGE", group), int))
    victim = c.leader_of("__feed__:early")
    via = c.others(victim)[0]
    expect(c.execute("SYNOD", "NODE", "DRAIN", victim.id, node=via) == b"OK")
    until(180, "the node is removed", lambda: c.execute("SYNOD", "NODE", "REMOVE", victim.id, node=via) == b"OK", pause=0.5)
    victim.kill_after_removal(60)
    c.nodes = c.others(victim)


@scenario(limit=60, real_timers=True, tag="ci")
def a_copy_from_a_feed_equals_the_database_after_the_leader_dies(env):
    c = env.cluster(groups=2).up()
    for i in range(50):
        expect(c.execute("SET", f"k:old:{i}", i) == b"OK")
    create(c, "small", "SNAPSHOT")
    writes = [command for i in range(200) for command in random_write(env.rng, i) if "PEXPIRE" not in command[0] and "PX" not in command]

    def most_writes_succeed():  # Some fail because of the key's type, or during an election.
        with c.any().conn() as conn:
            return sum(isinstance(reply, Err) for reply in conn.pipeline(writes)) < len(writes) / 2
    until(40, "most of the random writes succeed", most_writes_succeed)
    c.leader_of("__feed__:small").kill()
    expect(c.execute("SET", "k:last", 1) == b"OK")
    expect(expect_equal(c, Mirror(env, c, "small")) > 51, "the random writes left no key")


@scenario(limit=200, real_timers=True)
def copies_survive_kills_and_changes_of_membership(env):
    if not env.long:
        raise Skip("only with --long")
    c = env.cluster(groups=4, spares=1).up()
    create(c, "early")
    mirrors = [Mirror(env, c, "early").start()]
    with Writers(env, c) as writers:
        writers.wait_progress(300)
        expect(c.execute("FLUSHALL") == b"OK")
        writers.wait_progress(1500)
        create(c, "late", "SNAPSHOT", "MAXVALUE", 64)
        mirrors.append(Mirror(env, c, "late").start())
        for fault in (kill_a_leader, kill_a_leader, change_membership, lambda *_: c.restart_all(), kill_a_leader):
            fault(env, c, writers)
            writers.wait_progress(300)
            mirror = env.rng.choice(mirrors)
            mirror.kill()
            mirror.start()
    for mirror in mirrors:
        mirror.kill()
    keys = expect_equal(c, *mirrors)
    print(f"# {writers.done} writes, {keys} keys, {c.execute('XLEN', '__feed__:early')} entries", flush=True)
    c.expect_equal_digests()


def expect_error(reply, word):
    expect(isinstance(reply, Err) and reply.startswith(word), f"expected {word}, got", repr(reply)[:300])


@scenario(limit=60)
def every_way_to_a_feed_obeys_the_readers_rights(env):
    if not env.long:
        raise Skip("only with --long")
    c = env.cluster(groups=4).up()
    key = "__feed__:all"
    create(c, "all")
    expect(c.execute("SET", "k:secret", "hidden-value") == b"OK")
    expect(c.execute("XGROUP", "CREATE", key, "g", 0) == b"OK")
    until(20, "the event arrives", lambda: "hidden-value" in str(c.execute("XRANGE", key, "-", "+")))
    for name, keys in (("narrow", "~k:public*"), ("wide", "%R~k:*")):
        expect(c.execute("ACL", "SETUSER", name, "on", ">pw", "+@all", "~__feed__:*", "~tmp*", keys) == b"OK")
    read = ("XREAD", "STREAMS", key, 0)
    others = [("GET", f"tmp{i}") for i in range(8)]  # these make a transaction span groups
    ways = [[read], [("XREAD", "BLOCK", 1000, "STREAMS", key, 0)], [("XREAD", "STREAMS", *(k for _, k in others), key, *[0] * 9)],
            [("MULTI",), read, ("EXEC",)], [("MULTI",), *others, read, ("EXEC",)], [("BEGIN",), read, ("COMMIT",)],
            [("EVAL", "return redis.call(unpack(ARGV))", 0, *read)], [("XINFO", "STREAM", key, "FULL")],
            [("XREADGROUP", "GROUP", "g", "c", "BLOCK", 1000, "STREAMS", key, ">"), ("XAUTOCLAIM", key, "g", "d", 0, 0)]]
    for node in c.nodes:
        for commands in ways:
            for name in ("narrow", "wide"):
                with node.conn() as conn:
                    until(20, "the node knows the user", lambda: conn.do("AUTH", name, "pw") == b"OK")
                    text = str(conn.pipeline(commands))
                expect(("hidden-value" in text, "NOPERM" in text) == (name == "wide", name == "narrow"), name, commands, text[:300])
    expect(c.execute("KEYS", "*") == [b"k:secret"] and c.execute("DUMP", key) is None and c.execute("DBSIZE") == 1)


@scenario(limit=60)
def readers_get_an_error_when_they_fall_behind_or_the_feed_is_dropped(env):
    if not env.long:
        raise Skip("only with --long")
    c = env.cluster(groups=2).up()
    create(c, "short", "MAXLEN", 20)
    mirror = Mirror(env, c, "short")
    mirror.catch_up()
    for i in range(50):
        expect(c.execute("SET", f"k:{i}", i) == b"OK")
    until(20, "the events arrive", lambda: "k:49" in str(c.execute("XRANGE", "__feed__:short", "-", "+")))
    done = run(mirror.command())
    expect(done.returncode == 1 and done.stderr.startswith("FEEDGAP"), done)
    with c.any().conn(30) as conn:
        conn.send("XREAD", "BLOCK", 0, "STREAMS", "__feed__:short", "$")
        expect(c.execute("FEED", "DROP", "short") == b"OK")
        while not isinstance(reply := conn.reply(), Err):  # a marker came first
            conn.send("XREAD", "BLOCK", 0, "STREAMS", "__feed__:short", "$")
        expect_error(reply, "NOFEED")
    create(c, "short")
    done = run(mirror.command())
    expect(done.returncode == 1 and "created again" in done.stderr, done)


if __name__ == "__main__":
    sys.exit(main())
