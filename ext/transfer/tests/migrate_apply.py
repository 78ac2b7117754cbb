#!/usr/bin/env python3
"""The applier of `synod migrate`, with real sources: unusual commands, commands that fail, values
and transactions beyond synod's limits, lost replies, and flushes and slot moves in a source cluster.
"""
import collections
import os
import signal
import socket
import sys
import threading

from harness import Err, expect, free_ports, main, run, scenario, until
from migration import Migration
from sources import KINDS, REDIS_7, REDIS_8, VALKEY, Server, SourceCluster, contents, expect_equal, info

LIBRARY = "#!lua name={0}\nredis.register_function('{1}', function() return 1 end)"


def follow(env, source, masters=None, groups="auto"):
    """Starts a migration into a new cluster, and waits until it follows the source."""
    cluster = env.cluster(nodes=1, groups=groups, log_mib=64).up()
    migration = Migration(env, cluster, source.url).start()
    migration.wait_caught_up(masters or [source])
    return cluster.nodes[0], migration


def send(server, lines):
    """Runs one command per line on one connection. None of them may fail."""
    with server.conn() as c:
        for line in filter(str.strip, lines.splitlines()):
            reply = c.do(*line.split())
            expect(not isinstance(reply, Err), line, reply)


def checkpoints(node):
    return [row[1] for row in node.do("SYNOD", "FOLLOW", "STATUS")[5]]


def has_stale_keys(node):
    return any(b"\n" in checkpoint for checkpoint in checkpoints(node))


def expect_converged(migration, node, *masters):
    migration.wait_caught_up(masters)
    migration.wait("no key is stale", lambda: not has_stale_keys(node))
    expect_equal(contents(*masters), contents(node))


def full_copies(*masters):
    return sum(int(m.info("stats")["sync_full"]) for m in masters)


COMMANDS = """
XADD x MAXLEN ~ 5 LIMIT 100 * limit 1
XADD x NOMKSTREAM MINID ~ 0 * f v
XADD x MAXLEN 1 * f v
XGROUP CREATE x g 0
XREADGROUP GROUP g reader STREAMS x >
XAUTOCLAIM x g other 0 0
XSETID x 99999999999999-0
MULTI
SELECT 3
RPUSH l a b c
SELECT 0
SET gone 1
FLUSHDB
INCR n
SELECT 4
SET moved 1 EX 9000
MOVE moved 5
EXEC
SWAPDB 3 4
COPY l l DB 6
SELECT 0
XADD x * f v
XGROUP CREATE x g 0
XREADGROUP GROUP g reader STREAMS x >
XDEL x 0-1
SADD s a b c d
SPOP s 2
PFADD hll a b
PFCOUNT hll
SORT s BY nosort STORE sorted
"""
FIELDS = """
HSET h a 1 b 2 c 3
HEXPIRE h 9000 NX FIELDS 2 a b
HSETEX h FNX EX 9000 FIELDS 1 d 4
HINCRBYFLOAT h a 1.5
HINCRBY h b 1
HGETEX h PERSIST FIELDS 1 b
MSETEX 2 m1 a m2 b EX 9000
SET m1 c IFEQ a GET
"""
OWN = {REDIS_7: "", VALKEY: FIELDS + "DELIFEQ m2 b", REDIS_8: FIELDS + """
XADD i IDMP producer token * f 1
XADD i IDMP producer token * f 2
XADD i IDMPAUTO producer MAXLEN ~ 9 * f 3
XADD i IDMPAUTO producer MAXLEN ~ 9 * f 3
XCFGSET i IDMP-MAXSIZE 50
XGROUP CREATE i g 0
XADD i 99999999999999-1 f 4
XREADGROUP GROUP g reader STREAMS i >
XNACK i g FAIL IDS 1 99999999999999-1
XACKDEL i g IDS 1 99999999999999-1
XTRIM i MAXLEN 1 ACKED
INCREX n
ZADD z 1 a
ZUNIONSTORE z2 2 z z AGGREGATE COUNT
DELEX m2 IFEQ b
"""}


def check_commands(env, kind):
    source = Server(env, kind)
    node, migration = follow(env, source, groups=4)
    with node.conn() as subscriber:
        subscriber.do("SUBSCRIBE", "news")
        send(source, "SET flushed 1\nFLUSHALL ASYNC\n" + COMMANDS + OWN[kind] + "\nPUBLISH news hello")
        expect(subscriber.reply() == [b"message", b"news", b"hello"])
    with source.conn() as c:
        for key in c.do("KEYS", "*"):
            expect(c.do("RESTORE", b"restored:" + key, 9000000, c.do("DUMP", key)) == b"OK")
        c.do("FUNCTION", "LOAD", LIBRARY.format("first", "f"))
        payload = c.do("FUNCTION", "DUMP")
        c.pipeline([("FUNCTION", "FLUSH"), ("MULTI",), ("FUNCTION", "LOAD", LIBRARY.format("second", "f")), ("INCR", "n"), ("EXEC",),
                    ("FUNCTION", "DELETE", "second"), ("FUNCTION", "LOAD", LIBRARY.format("third", "g")), ("FUNCTION", "RESTORE", payload)])
    expect_converged(migration, node, source)
    expect("cannot apply" not in migration.output() and full_copies(source) == 1, migration.output())


def for_each_kind(check, name, limit=60):
    for kind in KINDS:
        def one(env, kind=kind):
            check(env, kind)
        one.__name__ = f"{name}_with_{kind}"
        scenario(limit=limit, real_timers=True)(one)


for_each_kind(check_commands, "unusual_commands_are_applied_without_a_fetch")


class Writer:
    """Repeats a pipeline at the source until the `with` block ends."""

    def __init__(self, source, pipeline):
        self.source, self.pipeline, self.rounds = source, pipeline, 0
        self.stopping, self.thread = threading.Event(), threading.Thread(target=self._run, daemon=True)

    def _run(self):
        with self.source.conn() as c:
            while not self.stopping.wait(0.002):
                c.pipeline(self.pipeline(self.rounds))
                self.rounds += 1

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join()

    def wait(self, rounds):
        goal = self.rounds + rounds
        until(60, "the writer makes progress", lambda: self.rounds >= goal, pause=0.01)


@scenario(limit=120)
def a_key_that_fails_is_fetched_again_while_it_changes_and_the_migration_is_killed(env):
    source = Server(env, REDIS_7)
    node, migration = follow(env, source, groups=4)
    with Writer(source, lambda i: [("RPUSH", f"list{k}", i) for k in range(8)] + [("LMOVE", f"list{i % 8}", "other", "LEFT", "RIGHT"), ("INCR", "n")]) as writer:
        for k in range(8):
            with node.conn() as c:
                until(30, "a connection is attached", lambda c=c: c.pipeline([("SYNOD", "FOLLOW", "ATTACH"), ("SET", f"list{k}", "wrong type")])[1] == b"OK")
            writer.wait(env.rng.randrange(1, 20))
            if k % 2:
                migration.kill()
                writer.wait(50)
                migration.start()
            migration.wait("the key is a list again", lambda k=k: node.do("TYPE", f"list{k}") == b"list")
    expect_converged(migration, node, source)
    expect("WRONGTYPE" in migration.log.read_text() and full_copies(source) == 1, migration.log.read_text())


@scenario()
def commands_on_which_replicas_diverge_are_fetched(env):
    source = Server(env, VALKEY)
    node, migration = follow(env, source)
    source.do("SADD", "s", *(f"member{i}" for i in range(300)))
    send(source, "SORT s BY missing* ALPHA STORE sorted\nRENAME sorted renamed\nRPUSH renamed last\n"
         "SET k get\nSET k v IFEQ get GET\nAPPEND k w\nSET j get\nSET j v IFEQ get KEEPTTL GET")
    expect_converged(migration, node, source)


@scenario()
def a_key_that_synod_cannot_store_is_reported_until_it_is_deleted(env):
    source = Server(env, REDIS_8, "databases 100")
    node, migration = follow(env, source)
    send(source, "MULTI\nARSET array 0 x\nINCR n\nEXEC\nRENAME array renamed\nSELECT 70\nINCR high\nINCR high\nSELECT 0\nINCR n")
    migration.wait_caught_up([source])
    migration.kill()
    migration.start().wait_caught_up([source])
    migration.wait("only the two keys are listed", lambda: checkpoints(node)[0].endswith((b"\x01\x07renamed\x46\x01\x04high", b"\x01\x04high\x00\x01\x07renamed")))
    expect(node.do("GET", "n") == b"2" and not node.do("EXISTS", "high"))
    refusal = run(migration.command("--promote"))
    expect(refusal.returncode != 0 and "renamed" in refusal.stdout + refusal.stderr, refusal)
    send(source, "DEL renamed\nSELECT 70\nDEL high")
    expect_converged(migration, node, source)
    migration.promote()


@scenario(limit=240)
def values_and_transactions_beyond_the_limits(env):
    source = Server(env, REDIS_7, "repl-backlog-size 256mb")
    node, migration = follow(env, source)
    mebibyte = os.urandom(1 << 20)
    with source.conn() as c:
        c.do("RPUSH", "list", *[mebibyte] * 36)
        c.do("RPUSH", "list", "last")
        c.do("MSET", "too large", mebibyte * 33, "small", "value")
        migration.wait("the small value arrives", lambda: node.do("GET", "small") == b"value")
        migration.wait("the large value arrives in ranges", lambda: node.do("GETRANGE", "too large", 31 << 20, -1) == mebibyte * 2)
        c.do("SET", "too large", "no longer")
        c.pipeline([("MULTI",), *(command for i in range(45) for command in [("SET", f"k{i}", mebibyte), ("INCR", "n")]), ("EXEC",)])
        # The next transaction is short, but writes more than one log entry can hold.
        c.pipeline([("MULTI",), *(command for i in range(60) for command in [("COPY", "k0", f"copy{i}"), ("INCR", "n")]), ("EXEC",)])
    migration.wait("a part of a transaction is committed", lambda: node.do("EXISTS", "n"))
    migration.kill()
    expect_converged(migration.start(), node, source)
    expect("in parts" in migration.log.read_text() and full_copies(source) == 1, migration.output())


@scenario(limit=240)
def a_request_that_makes_a_small_node_close_the_connection_is_fetched(env):
    source, cluster = Server(env, REDIS_7), env.cluster(nodes=1, groups="auto")
    cluster.nodes[0].extra = ["--profile", "small"]
    migration = Migration(env, cluster.up(), source.url).start()
    migration.wait_caught_up([source])
    source.do("RPUSH", "list", *[os.urandom(100000)] * 90)
    source.do("RPUSH", "list", "last")
    migration.wait("the list is complete", lambda: cluster.nodes[0].do("LINDEX", "list", 90) == b"last" and not has_stale_keys(cluster.nodes[0]))
    expect(cluster.nodes[0].do("LLEN", "list") == 91)


@scenario()
def failures_that_overflow_the_list_are_counted_until_a_new_copy(env):
    source = Server(env, REDIS_8)
    node, migration = follow(env, source)
    source.do("EVAL", "for i = 1, 400 do redis.call('ARSET', string.rep('k', 100) .. i, 0, 'x') end", 0)
    source.do("EVAL", "for i = 1, 400 do redis.call('DEL', string.rep('k', 100) .. i) end", 0)
    migration.wait_caught_up([source])
    migration.wait("the remedy is shown", lambda: "--recopy" in migration.output())
    expect(run(migration.command("--promote")).returncode != 0)
    migration.kill()
    migration.options = ["--recopy"]
    expect_converged(migration.start(), node, source)


@scenario(limit=240)
def a_large_flush_is_applied_in_its_batch_and_a_large_swap_by_a_new_copy(env):
    source = Server(env, REDIS_7)
    node, migration = follow(env, source)
    fill = "for i = 1, ARGV[1] do redis.call('SET', 'key' .. i, i) end"
    send(source, "SELECT 1\nSET kept 1")
    source.do("EVAL", fill, 0, 51000)
    send(source, "MULTI\nFLUSHDB\nINCR n\nEXEC")
    expect_converged(migration, node, source)
    expect(full_copies(source) == 1 and "in parts" not in migration.output(), migration.output())
    source.do("EVAL", fill, 0, 21000)
    source.do("SWAPDB", 0, 1)
    migration.wait_caught_up([source])
    expect(node.do("GET", "kept") == b"1" and "SWAPDB" in migration.output(), migration.output())


@scenario(real_timers=True)
def a_batch_loads_the_cold_keys_of_any_database_at_once(env):
    cluster = env.cluster(nodes=1, groups="auto")
    cluster.nodes[0].extra = ["--memory", "256mb"]
    node, batch = cluster.nodes[0], [("MULTI",), ("SET", "first", 1), ("SELECT", 5), *(("SET", f"key{i}", i) for i in range(200)), ("SELECT", 0), ("EXEC",)]
    misses = []
    # The first round writes the keys. Background work can also miss the cache, so one exact round suffices.
    while len(misses) < 2 or not 1 <= misses[-1] <= 2:
        expect(len(misses) < 6, misses)
        cluster.up()
        with node.conn() as c:
            before = int(info(c, "stats")["read_cache_misses"])
            expect(c.pipeline(batch)[-1] == [b"OK"] * 203)
            misses.append(int(info(c, "stats")["read_cache_misses"]) - before)
            # These writes move the keys from the memtable into RocksDB.
            c.pipeline([("SET", f"filler{i}", bytes(50000)) for i in range(2000)])
        node.signal(signal.SIGTERM)
        node.ended()


class LossyProxy:
    """Forwards connections to a node, and breaks them at transactions that advance a checkpoint. In
    turn, it drops the request, drops the reply, or delivers the request after the next one.
    """

    def __init__(self, env, node):
        self.node, self.port, self.faults, self.delayed = node, free_ports(1), collections.Counter(), []
        self.listener, self.rng = socket.create_server(("127.0.0.1", self.port)), env.rng
        env.cleanup(self.listener.close)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        while True:
            try:
                client = self.listener.accept()[0]
            except OSError:
                return
            server = socket.create_connection(self.node.address)
            for pump in (self._requests, self._replies):
                threading.Thread(target=self._guarded, args=(pump, client, server), daemon=True).start()

    @staticmethod
    def _guarded(pump, client, server):
        try:
            pump(client, server)
        except OSError:
            pass

    @staticmethod
    def _replies(client, server):
        while data := server.recv(1 << 16):
            client.sendall(data)

    def _requests(self, client, server):
        # The tool must not learn the node's own address.
        while data := client.recv(1 << 20).replace(b"\r\nSLOTS\r\n", b"\r\nSLOTZ\r\n"):
            is_batch = b"ADVANCE" in data and b"MULTI" in data and data.endswith(b"EXEC\r\n")
            fault = self.rng.choice(["request", "reply", "late", None, None]) if is_batch else None
            if fault:
                self.faults[fault] += 1
                client.shutdown(socket.SHUT_RDWR)
                if fault == "reply":
                    server.sendall(data)
                self.delayed += [(server, data if fault == "late" else b"")]
                return
            while is_batch and self.delayed:
                late_server, late_data = self.delayed.pop()
                late_server.sendall(late_data)
            server.sendall(data)


@scenario(limit=120)
def each_write_is_applied_once_when_requests_and_replies_are_lost(env):
    source, cluster = Server(env, REDIS_7), env.cluster(nodes=1, groups=4).up()
    node = cluster.nodes[0]
    proxy = LossyProxy(env, node)
    migration = Migration(env, cluster, source.url, "--at", f"127.0.0.1:{proxy.port}").start()
    migration.wait_caught_up([source])
    with Writer(source, lambda i: [("MULTI",), ("INCR", "n"), ("RPUSH", f"list{i % 5}", i), ("EXEC",)]):
        migration.wait("each fault has occurred often", lambda: len(proxy.faults) == 3 and min(proxy.faults.values()) >= 15)
    expect_converged(migration, node, source)
    expect(source.info("stats")["sync_partial_ok"] == "0" and "taken over" not in migration.output(), migration.output())


def fill_cluster(source, count):
    for master in source.masters():
        with master.conn() as c:
            c.pipeline([("RPUSH", f"key{i}", i) for i in range(count)])


@scenario(real_timers=True)
def a_flush_at_one_shard_deletes_only_its_slots(env):
    source = SourceCluster(env, VALKEY, replicas=0)
    masters = source.masters()
    node, migration = follow(env, source, masters)
    fill_cluster(source, 5000)
    masters[0].do("FLUSHALL")
    expect(source.master_of("key1").do("CLUSTER", "FLUSHSLOT", masters[0].do("CLUSTER", "KEYSLOT", "key1")) == b"OK")
    expect_converged(migration, node, *masters)
    expect(node.do("DBSIZE") > 3000 and full_copies(*masters) == 3 and "cannot apply" not in migration.output(), migration.output())


def move_slot(kind, slot, old, new):
    old_id, new_id = old.do("CLUSTER", "MYID"), new.do("CLUSTER", "MYID")
    if kind == REDIS_8:
        reply = new.do("CLUSTER", "MIGRATION", "IMPORT", slot, slot)
    elif kind == VALKEY:
        reply = old.do("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", new_id)
    else:
        new.do("CLUSTER", "SETSLOT", slot, "IMPORTING", old_id)
        old.do("CLUSTER", "SETSLOT", slot, "MIGRATING", new_id)
        reply = old.do("MIGRATE", *new.address, "", 0, 5000, "KEYS", *old.do("CLUSTER", "GETKEYSINSLOT", slot, 1000))
        for server in (new, old):
            server.do("CLUSTER", "SETSLOT", slot, "NODE", new_id)
    expect(not isinstance(reply, Err), reply)


def check_slot_move(env, kind):
    source = SourceCluster(env, kind, shards=2, replicas=0)
    masters = source.masters()
    node, migration = follow(env, source, masters)
    fill_cluster(source, 100)
    old = source.master_of("key1")
    new = next(m for m in masters if m is not old)
    migration.wait_caught_up(masters)
    move_slot(kind, old.do("CLUSTER", "KEYSLOT", "key1"), old, new)
    until(60, "the slot has moved", lambda: new.do("RPUSH", "key1", "moved") == 2)
    until(60, "the old master has dropped the slot", lambda: b"key1" not in old.do("KEYS", "key1"))
    migration.continue_after_slot_move()
    expect_converged(migration, node, *masters)


for_each_kind(check_slot_move, "a_slot_move_loses_no_key", limit=120)

if __name__ == "__main__":
    sys.exit(main(__doc__))
