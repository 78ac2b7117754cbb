#!/usr/bin/env python3
"""The way back from synod to Redis or Valkey: --promote --reversible, --mirror and --switch-back.

Usage: migrate_mirror.py SYNOD [--long]
"""
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, has_extension, main, run, scenario, until
from migration import Auditor, Migration, Workload, expect_same_data, lines
from sources import REDIS_7, REDIS_8, Replicated, Server, SourceCluster, contents, expect_equal, for_kinds

# Changes of collections that are too large to be stored inline, so that they travel as edits.
EDITS = """
RPUSH @biglist1 $value $member $member; LPUSH @biglist1 $member $number $member
LPOP @biglist1; RPOP @biglist1 2
LMOVE @biglist1 @biglist1 LEFT RIGHT; LMOVE @biglist1 @biglist2 RIGHT LEFT; RPOPLPUSH @biglist2 @biglist1
LMOVEM @biglist1 @biglist2 LEFT LEFT COUNT 3 OBO; LMOVEM @biglist2 @biglist1 RIGHT RIGHT COUNT 3 BULK
LSET @biglist1 $index $value
LINSERT @biglist1 AFTER $member $number
LREM @biglist1 -1 $member
LTRIM @biglist1 1 -2
SADD @bigset1 $member $number $value; SREM @bigset1 $member $number
SPOP @bigset1; SPOP @bigset1 2; SMOVE @bigset1 @bigset2 $member
ZADD @bigzset1 $float $member -inf $number $float $value; ZINCRBY @bigzset1 $float $member
ZREM @bigzset1 $member; ZPOPMAX @bigzset1; ZREMRANGEBYRANK @bigzset1 $index $index
HSET @bighash1 $field $value $number $member; HINCRBY @bighash1 n 1; HDEL @bighash1 $field $number
XADD @bigstream1 * f $value; XADD @bigstream1 MAXLEN 400 * f $number
XREADGROUP GROUP g $member COUNT 2 STREAMS @bigstream1 >
XAUTOCLAIM @bigstream1 g $member 0 0 COUNT 2
EVAL $settle 1 @bigstream1 XACK
EVAL $settle 1 @bigstream1 XDEL
XGROUP CREATE @bigstream1 $member 0; XGROUP DESTROY @bigstream1 $member; XGROUP DELCONSUMER @bigstream1 g $member
SETRANGE @bigtext1 $number $value; APPEND @bigtext1 $member; SETBIT @bigtext1 $number 1
PEXPIRE @biglist1 7200000; PERSIST @bigset1; EXPIRE @bigset1 7200; PERSIST @biglist1
COPY @bigstream1 @bigstream2 REPLACE
"""
FILL = """
for i = 1, 400 do
    for _, list in ipairs{'biglist1', 'biglist2'} do redis.call('RPUSH', ARGV[1] .. list, 'element' .. i) end
    for _, set in ipairs{'bigset1', 'bigset2'} do redis.call('SADD', ARGV[1] .. set, 'element' .. i) end
    redis.call('ZADD', ARGV[1] .. 'bigzset1', i / 7, 'element' .. i, i / 3, 'more' .. i, -i, 'low' .. i)
    redis.call('HSET', ARGV[1] .. 'bighash1', 'element' .. i, i)
    redis.call('XADD', ARGV[1] .. 'bigstream1', '*', 'n', i)
end
redis.call('XGROUP', 'CREATE', ARGV[1] .. 'bigstream1', 'g', 0)
redis.call('SETRANGE', ARGV[1] .. 'bigtext1', 100000, 'end')"""


class AsSource:
    """Lets a workload or an auditor use the server that `find` returns."""

    def __init__(self, find):
        self.any = find

    def masters(self):
        return [self.any()]

    def master_of(self, _key):
        return self.any()


class Mirror(Migration):
    def __init__(self, env, cluster, server, *options):
        super().__init__(env, cluster, server.url)
        self.start_options = ("--mirror", *options)

    def command(self, *more):
        return super().command(*(more or self.start_options))

    def wait_current(self, server):
        mark = b"%d" % self.env.rng.getrandbits(60)
        until(60, "synod accepts a write", lambda: self.cluster.any().do("SET", "mark", mark) == b"OK")
        self.wait("the mirror has the write", lambda: server.do("GET", "mark") == mark and not server.do("EXISTS", "synod:mirror:stale"))

    def switch(self, *options):
        return run(self.command("--switch-back", *options), timeout=120)

    def expect_refusal(self, server, text, *options):
        done = self.switch(*options)
        expect(done.returncode == 1 and text in done.stderr, done)
        expect(self.cluster.any().do("SET", "open", 1) == b"OK", "synod stays closed")
        expect(isinstance(server.do("SET", "open", 1), Err), "the mirror is open")

    def expect_stop(self, text):
        expect(self.process.wait(60) == 1 and text in self.output(), self.output())


def small_cluster(env):
    return env.cluster(nodes=1, groups=2).up()


def promote(env, cluster, server):
    migration = Migration(env, cluster, server.url).start()
    migration.wait_caught_up(server.masters() if hasattr(server, "masters") else [server])
    expect("--mirror" in migration.run("--promote", "--reversible").stdout)
    expect(migration.process.wait(60) == 0, migration.output())
    return Mirror(env, cluster, server)


def commands_run(server):
    return {name[8:]: int(text.split(",")[0][6:]) for name, text in server.info("commandstats").items()}


def every_write_returns_through_kills_and_a_failover(env, kind):
    server, cluster = Server(env, kind), env.cluster(groups=4).up()
    server.do("SET", "old", 1)
    mirror = promote(env, cluster, server).start()
    workload = Workload(env, AsSource(cluster.any), REDIS_7 if kind == REDIS_7 else REDIS_8)
    workload.lines += 6 * lines(EDITS)
    for prefix in workload.prefixes:
        expect(not isinstance(reply := cluster.any().do("EVAL", FILL, 0, prefix), Err), reply)
    with workload:
        for turn in range(4):
            workload.wait_progress(500)
            mirror.kill()
            if turn == 1:
                cluster.nodes[0].kill()
            workload.wait_progress(100)
            mirror.start()
        workload.expect_coverage()
    mirror.wait_current(server)  # a mirror that has written nothing before the switch exits with an error
    done = mirror.switch()
    expect(done.returncode == 0 and "switched back" in done.stdout, done, mirror.output())
    expect(mirror.process.wait(60) == 0, mirror.output())
    expect(server.do("FCALL", "transfer", 3, "a", "b", "c", 0) == 0 and server.do("DEL", "a", "b", "c") == 3)
    expect(str(cluster.any().do("SET", "late", 1)).startswith("READONLY") and cluster.any().do("FEED", "LIST") == [])
    expect(len(expect_same_data(AsSource(lambda: server), cluster.any())) > 0)
    expect("flushall" not in commands_run(server), "the mirror needed a new copy")


for_kinds(every_write_returns_through_kills_and_a_failover, limit=240)


def edits_of_large_collections_need_no_copy(env, kind):
    server, cluster = Server(env, kind), small_cluster(env)
    node, mirror = cluster.any(), Mirror(env, cluster, server).start()
    workload = Workload(env, AsSource(cluster.any), REDIS_7)
    workload.prefixes, workload.lines = ["p:"], [line for line in lines(EDITS) if not line.startswith("COPY")]
    node.do("EVAL", FILL, 0, "p:")
    mirror.wait("the first copy is complete", lambda: "mirroring" in mirror.output())
    mirror.wait_current(server)
    server.do("CONFIG", "RESETSTAT")
    with workload:
        workload.wait_progress(600)
        workload.expect_coverage()
    mirror.wait_current(server)
    expect("del" not in commands_run(server) and "ltrim" in commands_run(server), commands_run(server))
    expect(mirror.switch().returncode == 0)
    expect_equal(contents(node), contents(server))


for_kinds(edits_of_large_collections_need_no_copy)


@scenario(120, real_timers=True)
def readers_of_the_mirror_see_whole_transactions(env):
    server, cluster = Server(env, REDIS_7), env.cluster(groups=4).up()
    mirror = promote(env, cluster, server).start()
    workload = Workload(env, AsSource(cluster.any), REDIS_7)
    workload.lines = [line for line in workload.lines if "$account" in line]
    with workload, Auditor(AsSource(lambda: server), workload) as auditor:
        until(100, "the reader has seen many states", lambda: len(auditor.states) > 30)
    auditor.expect_atomic()
    mirror.wait_current(server)
    mirror.expect_refusal(server, "still runs", "--without-synod")
    for node in cluster.nodes:
        node.kill()
    done = run([env.synod, "migrate", server.url, "--switch-back", "--without-synod"])
    expect(done.returncode == 0 and "It has the writes up to 20" in done.stdout and server.do("SET", "k", 1) == b"OK", done)


@scenario(120)
def a_switch_under_load_keeps_every_acknowledged_write(env):
    server, cluster = Server(env, REDIS_7), env.cluster(groups=4).up()
    mirror, acknowledged = promote(env, cluster, server).start(), []

    def write(node):
        with node.conn() as c:
            for i in range(10**6):
                name = b"%d-%d" % (node.port, i)
                reply = c.do("EVAL", "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('SADD', KEYS[2], ARGV[1])", 2, "a", "b", name)
                if "READONLY" in str(reply):
                    return
                if reply == 1:
                    acknowledged.append(name)

    writers = [threading.Thread(target=write, args=(node,), daemon=True) for node in cluster.nodes]
    for writer in writers:
        writer.start()
    until(60, "the collections are large", lambda: len(acknowledged) > 300)
    expect((done := mirror.switch()).returncode == 0, done)
    until(30, "synod rejects the writers", lambda: not any(writer.is_alive() for writer in writers))
    stored = server.do("LRANGE", "a", 0, -1)
    expect(sorted(stored) == sorted(server.do("SMEMBERS", "b")) and set(stored) >= set(acknowledged), len(stored), len(acknowledged))


@scenario(180)
def a_new_copy_includes_busy_and_large_keys_of_all_databases(env):
    server, cluster = Server(env, REDIS_8), small_cluster(env)
    node, stopping = cluster.any(), threading.Event()
    with node.conn() as c:
        c.pipeline([("MSET", *(x for i in range(500) for x in (f"k{n}:{i}", i))) for n in range(10)])
        c.pipeline([("RPUSH", "huge", *(b"%01000d" % i for i in range(1000))) for _ in range(40)])
        c.pipeline([("SETRANGE", "text", 3 << 20, "x"), ("SELECT", 5), *(("RPUSH", "busy", "x" * 100) for _ in range(2000)),
                    ("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"), ("XCFGSET", "s", "IDMP-DURATION", 9999), ("XADD", "s", "IDMP", "p", "t", "*", "f", 1),
                    ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")])
        c.do("XNACK", "s", "g", "FAIL", "IDS", 1, c.do("XRANGE", "s", "-", "+")[0][0])

    def write():
        with node.conn() as c:
            while not stopping.wait(0.002):
                c.pipeline([("SELECT", 5), ("LMOVE", "busy", "busy", "LEFT", "RIGHT"), ("RPUSH", "busy", time.time()), ("SELECT", 0), ("LPOP", "huge"), ("RPUSH", "huge", "y")])
                if env.rng.random() < 0.02:
                    c.do("SET", "page", env.rng.randbytes(1100000))

    server.do("SET", "foreign", 1)
    Mirror(env, cluster, server, "--recopy").start().expect_stop("has keys")
    server.do("FLUSHALL")
    writer = threading.Thread(target=write)
    writer.start()
    env.cleanup(stopping.set)
    mirror = Mirror(env, cluster, server).start()
    mirror.wait("the busy key has arrived", lambda: "db5" in server.info("keyspace") and server.info("keyspace")["db5"].startswith("keys=2"))
    done = mirror.switch("--timeout", "100s")
    stopping.set(), writer.join()
    expect(done.returncode == 0, done)
    expect_equal(contents(node), contents(server))
    Mirror(env, cluster, server, "--recopy").start().expect_stop("read-only")
    with server.conn() as c:
        expect(c.pipeline([("SELECT", 5), ("XADD", "s", "IDMP", "p", "t", "*", "f", 1), ("XLEN", "s")])[2] == 1, "the token is lost")


@scenario(120)
def the_switch_refuses_what_the_server_cannot_store(env):
    server, cluster = Server(env, REDIS_7, "databases 2"), small_cluster(env)
    node, mirror = cluster.any(), promote(env, cluster, server).start()
    with node.conn() as c:
        c.pipeline([("JSON.SET", "doc", "$", "{}"), ("HSETEX", "h", "EX", 9999, "FIELDS", 1, "f", 1), ("SELECT", 3), ("SET", "far", 1)])
        mirror.wait("the keys are reported", lambda: "keys refused" in mirror.output() and '"doc"' in mirror.output().replace("'", '"'))
        mirror.expect_refusal(server, "lacks 3 keys")
        c.pipeline([("DEL", "far"), ("SELECT", 0), ("DEL", "doc"), ("HPERSIST", "h", "FIELDS", 1, "f"), ("FT.CREATE", "i", "SCHEMA", "t", "TAG")])
    node.do("SET", "synod:mirror", "mine")
    mirror.expect_refusal(server, "rename them")
    node.do("DEL", "synod:mirror")
    if has_extension("search"):
        mirror.expect_refusal(server, "search indexes")
    with node.conn() as c:
        c.pipeline([("ACL", "SETUSER", "writer", "on", "nopass", "~*", "+@write"), ("AUTH", "writer", "any")])
        expect(str(c.do("FEED", "COPY", "h", 1, 0, 1000)).startswith("NOPERM"))
    expect(mirror.switch("--force").returncode == 0 and server.do("HGET", "h", "f") == b"1")


@scenario(120)
def a_full_server_delays_the_mirror_and_one_that_evicts_is_refused(env):
    server, cluster = Server(env, REDIS_7), small_cluster(env)
    node, mirror = cluster.any(), promote(env, cluster, server).start()
    server.do("CONFIG", "SET", "maxmemory", 1)
    node.do("SET", "k", 1)
    mirror.wait("the cause is reported", lambda: "OOM" in mirror.output())
    mirror.expect_refusal(server, "OOM", "--timeout", "2s")
    server.do("CONFIG", "SET", "maxmemory", 0)
    mirror.wait_current(server)
    node.do("SET", "brief", "x" * 100000, "EX", 9999)
    mirror.wait_current(server)
    server.do("CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", 1)
    until(30, "the key is evicted", lambda: not server.do("EXISTS", "brief"))
    server.do("CONFIG", "SET", "maxmemory", 0)
    mirror.wait_current(server)
    server.do("SAVE"), server.kill(), server.start()
    mirror.expect_refusal(server, "evicted")


@scenario(120)
def a_restarted_server_continues_but_one_with_own_writes_is_left_alone(env):
    server, cluster = Server(env, REDIS_7), small_cluster(env)
    node, mirror = cluster.any(), promote(env, cluster, server).start()
    node.do("EVAL", FILL, 0, "")
    mirror.wait_current(server)
    server.do("SAVE")
    node.do("LPOP", "biglist1")
    mirror.wait_current(server)
    server.kill(), server.start()
    mirror.wait_current(server)
    expect(server.do("LLEN", "biglist1") == 399 and "flushall" not in commands_run(server) and isinstance(server.do("SET", "k", 1), Err))
    server.kill(), (server.dir / "dump.rdb").unlink(), server.start()
    mirror.wait("the empty server has a new copy", lambda: server.do("LLEN", "biglist1") == 399)
    mirror.kill()
    with server.conn() as c:
        c.pipeline([("CONFIG", "SET", "min-replicas-to-write", 0), ("SET", "own", 1)])
    mirror.start().expect_stop("has been open for writes")
    expect(mirror.switch().returncode == 1 and server.do("INCR", "own") == 2)
    server.do("CONFIG", "SET", "min-replicas-to-write", 1000000)
    mirror.expect_refusal(server, "1 keys more")
    expect("already been promoted" in run(mirror.command("--replace"), cwd=env.dir).stderr and node.do("LLEN", "biglist1") == 399)
    mirror = Mirror(env, cluster, server, "--recopy").start()
    mirror.wait_current(server)
    server.do("SAVE")
    expect(mirror.switch().returncode == 0)
    expect_equal(contents(node), contents(server))
    server.kill(), server.start()
    expect(mirror.switch().returncode == 1 and str(node.do("SET", "k", 1)).startswith("READONLY"), "a repeated switch has opened synod")


@scenario(120)
def a_key_that_expires_at_the_server_returns_whole_after_an_extension(env):
    server, cluster = Server(env, REDIS_7), small_cluster(env)
    node = cluster.any()
    server.do("EVAL", FILL, 0, "")
    mirror = promote(env, cluster, server)
    node.do("EVAL", "redis.call('RPUSH', KEYS[1], 1); redis.call('PEXPIRE', KEYS[1], 60000)", 1, "biglist1")
    mirror.start().wait_current(server)
    mirror.kill()
    with server.conn() as c:  # as if the time had passed
        c.pipeline([("CONFIG", "SET", "min-replicas-to-write", 0), ("DEL", "biglist1"), ("CONFIG", "SET", "min-replicas-to-write", 1000000)])
    node.do("RPUSH", "biglist1", 2), node.do("PERSIST", "biglist1")
    expect(mirror.switch().returncode == 0)
    expect_equal(contents(node), contents(server))


@scenario(120)
def a_worker_that_is_still_blocked_at_the_server_takes_no_job(env):
    server, cluster = Server(env, REDIS_7), small_cluster(env)
    with server.conn() as worker:
        worker.send("BLPOP", "jobs", 0)
        until(30, "the worker is blocked", lambda: server.info("clients")["blocked_clients"] == "1")
        mirror = promote(env, cluster, server).start()
        cluster.any().do("RPUSH", "jobs", 1)
        mirror.wait_current(server)
        expect(isinstance(worker.reply(), Err) and server.do("LLEN", "jobs") == 1)


@scenario(240, real_timers=True)
def the_mirror_follows_a_failover_of_its_server(env):
    servers, cluster = Replicated(env, REDIS_7), small_cluster(env)
    servers.url = f"{servers.sentinel.url}?master={servers.NAME}"
    node, mirror = cluster.any(), promote(env, cluster, servers).start()
    node.do("EVAL", FILL, 0, "")
    mirror.wait_current(servers.servers[1])
    old = servers.fail_over()
    node.do("LPOP", "biglist1")
    mirror.wait_current(servers.master())
    expect(mirror.switch().returncode == 0 and servers.master() is not old)
    expect_equal(contents(node), contents(servers.master()))


@scenario(120, real_timers=True)
def a_mirror_is_registered_from_its_promotion_on_and_holds_no_erasure_back(env):
    server, cluster = Server(env, REDIS_7), small_cluster(env)
    node, mirror = cluster.any(), promote(env, cluster, server)
    expect([r[3] for r in node.do("FEED", "READERS", "mirror")] == [b"0-0"])
    mirror.start().wait_current(server)
    run([env.synod, "erase", "--wait", "--at", f"{node.host}:{node.port}"], check=True)
    mirror.wait_current(server)
    expect([r[1] for r in node.do("FEED", "READERS", "mirror")] == [b"current"])


@scenario(60)
def a_feed_is_trimmed_by_mirrors_that_each_run_for_less_than_two_hours(env):
    server, cluster = Server(env, REDIS_7), small_cluster(env)
    node, mirror = cluster.any(), promote(env, cluster, server).start()
    node.do("MSET", *(x for i in range(2500) for x in (f"k:{i}", i)))
    mirror.wait_current(server)
    expect(node.do("XLEN", "__feed__:mirror") > 2500, "the events were trimmed on delivery")
    for _ in range(2):
        mirror.kill()
        with server.conn() as c:  # Two hours pass. The checkpoint ends with the time of the next trim.
            *rest, planned_ms = c.do("GET", "synod:mirror").split()
            older = b" ".join([*rest, b"%d " % (int(planned_ms) - 7200000)])
            fence = c.do("CONFIG", "GET", "min-replicas-to-write")
            c.pipeline([("CONFIG", "SET", fence[0], 0), ("SET", "synod:mirror", older), ("CONFIG", "SET", *fence)])
        mirror.start().wait_current(server)
    until(30, "the feed is trimmed", lambda: node.do("XLEN", "__feed__:mirror") < 2500)


@scenario(120, real_timers=True)
def mistakes_change_nothing(env):
    server, cluster, other = Server(env, REDIS_7), small_cluster(env), small_cluster(env)
    sharded = SourceCluster(env, REDIS_7, shards=1, replicas=0)
    Mirror(env, cluster, sharded).start().expect_stop("a cluster")
    expect("not a mirror" in Mirror(env, cluster, server).switch().stderr and server.do("SET", "k", 1) == b"OK")
    mirror = promote(env, cluster, server).start()
    mirror.wait_current(server)
    Mirror(env, other, server).start().expect_stop("another cluster")
    second = Mirror(env, cluster, server).start()
    for _ in range(3):
        cluster.any().do("EVAL", FILL.replace("redis.call('XGROUP'", "redis.pcall('XGROUP'"), 0, "")
        second.wait_current(server)
    expect(server.do("LLEN", "biglist1") == 1200)
    cluster.any().do("FEED", "DROP", "mirror")
    expect(mirror.process.wait(60) == 0 and second.process.wait(60) == 0, mirror.output())


if __name__ == "__main__":
    sys.exit(main(__doc__))
