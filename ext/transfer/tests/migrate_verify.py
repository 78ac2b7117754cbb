#!/usr/bin/env python3
"""Checks `synod migrate --verify`, `--promote` and `--scan`, and the ways to name a source.

Usage: migrate_verify.py SYNOD
"""
import concurrent.futures
import contextlib
import os
import pathlib
import signal
import socket
import struct
import subprocess
import sys
import threading
import urllib.parse

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../tests/rdb"))
from authority import Authority
from harness import Err, Skip, ThreadGroup, die_with_parent, expect, free_ports, main, run, scenario, until
from migration import Migration, Workload, expect_same_data
from random_states import random_commands
from sources import KINDS, REDIS_7, Replicated, Server, SourceCluster, contents, expect_equal, programs

LATER_MS = 4_000_000_000_000
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return %d end)"
NO_CONFIG = 'rename-command CONFIG ""'


def synod(env):
    return env.cluster(nodes=1, groups=2).up()


def following(env, cluster, url, *options):
    m = Migration(env, cluster, url, *options).start()
    m.wait("the first copy is complete", lambda: "following:" in m.output())
    return m


def tool(m, *options, status=0, has=(), **how):
    """Runs a second process, and returns its output."""
    done = run(m.command(*options), timeout=300, cwd=m.env.dir, **how)
    output = done.stdout + done.stderr
    expect(done.returncode == status and all(text in output for text in has), f"{options} exited with {done.returncode}, expected {has}:", output[-1500:])
    return output


def findings(output):
    return {line for line in output.splitlines() if line.startswith(("database ", "function library "))}


def do_all(conn, script):
    """Runs commands that are separated by semicolons."""
    for command in script.split(";"):
        reply = conn.do(*command.split())
        expect(not isinstance(reply, Err), command, reply)


def attached(cluster):
    conn = cluster.any().conn()
    do_all(conn, "SYNOD FOLLOW ATTACH")
    return conn


def is_read_only(cluster):
    return str(cluster.any().do("DEL", "no such key")).startswith("READONLY")


def installed():
    return [kind for kind in KINDS if kind in programs()]


class Counters(ThreadGroup):
    """Clients that each increment a key until they get an error, and remember the last reply."""

    def __init__(self, source, count=4):
        self.stopping, self.last, self.errors = threading.Event(), {}, []
        self.threads = [threading.Thread(target=self._run, args=(source, f"counter{i}"), daemon=True) for i in range(count)]

    def _run(self, source, key):
        with (source if isinstance(source, Server) else source.master_of(key)).conn(120) as c:
            while not self.stopping.wait(0.001):
                if isinstance(reply := c.do("INCR", key), Err):
                    return self.errors.append(reply)
                self.last[key] = reply

    def promote(self, m):
        until(60, "all clients write", lambda: len(self.last) == len(self.threads))
        m.promote()
        until(60, "all clients have failed", lambda: len(self.errors) == len(self.threads))
        expect(all(error.startswith("NOREPLICAS") for error in self.errors), self.errors)
        got = {key: m.cluster.any().do("INCRBY", key, 0) for key in self.last}
        expect(got == self.last, "the source acknowledged", self.last, "but synod has", got)


# ---- verification ----

STREAM = "XADD @ 1 a b; XADD @ 2 a b; XGROUP CREATE @ g 0; XREADGROUP GROUP g c COUNT 1 STREAMS @ >"
# Each key's commands at the source, the change in synod, and the finding. @ is the key.
DAMAGE = {
    "missing": ("SET @ 1", "DEL @", "is missing in synod"),
    "extra": ("PING", "SET @ 1", "exists only in synod"),
    "type": ("RPUSH @ a", "DEL @; SADD @ a", "has a different type"),
    "string": ("SET @ a", "SET @ b", "has a different value"),
    "list": ("RPUSH @ a b", "LMOVE @ @ LEFT RIGHT", "has a different value"),
    "numbers": ("RPUSH @ 100 207", "LSET @ 0 200; LSET @ 1 107", "has a different value"),  # equal sums under seeds 0 and 1
    "set": ("SADD @ a b", "SREM @ a; SADD @ c", "has a different value"),
    "hash": ("HSET @ a 1 b 2", "HSET @ a 2 b 1", "has a different value"),
    "zset": ("ZADD @ 1 a", "ZADD @ 1.0000000000000002 a", "has a different value"),
    "hll": ("PFADD @ a", "PFADD @ b", "has a different value"),
    "persistent": (f"SET @ 1 PXAT {LATER_MS}", "PERSIST @", "has a different expiry time"),
    "later": (f"SET @ 1 PXAT {LATER_MS}", f"PEXPIREAT @ {LATER_MS + 1}", "has a different expiry time"),
    "field": ("HSET @ a 1", f"HPEXPIREAT @ {LATER_MS} FIELDS 1 a", "has different expiry times of fields"),
    "entry": (STREAM, "XDEL @ 2", "has a different value"),
    "last-id": (STREAM, "XSETID @ 9", "has a different last id or count of added entries"),
    "group": (STREAM, "XGROUP SETID @ g 2", "has different consumer groups"),
    "acked": (STREAM, "XACK @ g 1", "has different pending entries"),
    "owner": (STREAM, "XCLAIM @ g other 0 1", "has different pending entries"),
    # Real replicas differ in these ways too.
    "deliveries": (STREAM, "XCLAIM @ g c 0 1 RETRYCOUNT 9; XGROUP CREATECONSUMER @ g idle; XGROUP SETID @ g 1 ENTRIESREAD 0", None),
    "dense": ("PFADD @ a b c; PFCOUNT @", "PFDEBUG TODENSE @", None),
}


@scenario(limit=300)
def verify_names_each_difference_and_repairs_it(env):
    cluster, source = synod(env), Server(env, REDIS_7)
    with source.conn() as c:
        do_all(c, "SELECT 3;" + ";".join(setup.replace("@", key) for key, (setup, _, _) in DAMAGE.items()))
        c.do("RPUSH", "large", *(env.rng.randbytes(1000) for _ in range(1000)))
    m = following(env, cluster, source.url)
    tool(m, "--verify", has=[f"compared {len(DAMAGE)} keys", "no differences"])
    with attached(cluster) as c:
        do_all(c, "SELECT 3;" + ";".join(change.replace("@", key) for key, (_, change, _) in DAMAGE.items()))
        do_all(c, "LSET large 999 x; SELECT 9; SET far 1")
    wanted = {f'database 3, key "{key}" {finding}' for key, (_, _, finding) in DAMAGE.items() if finding}
    wanted |= {'database 9, key "far" exists only in synod', 'database 3, key "large" has a different value'}
    got = findings(tool(m, "--verify", status=1, has=[f"{len(wanted)} differ"]))
    expect(got == wanted, got ^ wanted)
    tool(m, "--verify", "--repair", has=[f"after {len(wanted)} repairs"])
    expect_equal(contents(source), contents(cluster.any()))

    for name in ("lost", "changed"):
        source.do("FUNCTION", "LOAD", LIBRARY % (name, name, 1))
    tool(m, "--verify", has=["2 function libraries: no differences"])
    with attached(cluster) as c:
        c.pipeline([("FUNCTION", "DELETE", "lost"), *(("FUNCTION", "LOAD", "REPLACE", LIBRARY % (name, name, 2)) for name in ("changed", "new"))])
    tool(m, "--verify", status=1, has=['"lost" is missing in synod', '"changed" has different code', '"new" exists only in synod'])

    m.kill()
    source.do("SET", "unsent", 1)
    tool(m, "--verify", "--timeout", "300ms", status=1, has=["bytes behind", "synod migrate is running"])


@scenario(limit=600, real_timers=True)
def random_states_are_equal_after_either_kind_of_copy(env):
    for kind in installed():
        source = Server(env, kind)
        with source.conn() as c:
            c.pipeline(random_commands(env.rng, 300))
        for options in ([], ["--scan"]):
            cluster = synod(env)
            m = following(env, cluster, source.url, *options)
            output = tool(m, "--verify", has=[f"compared {source.do('DBSIZE')} keys"])
            expect(not findings(output), kind, output)
            m.kill()
            cluster.down()


@scenario(limit=300, backends=("epoll",), real_timers=True)
def verify_names_only_real_differences_after_the_clock_was_ahead(env):
    if not env.options.clock:
        raise Skip("the clock-shifting library was not given (--clock)")
    cluster, source, offset = env.cluster(nodes=1, groups=2), Server(env, REDIS_7), pathlib.Path(env.dir, "clock")
    offset.write_bytes(struct.pack("<q", 3600 * 10**9))
    node = cluster.nodes[0]
    node.prefix = ["env", f"LD_PRELOAD={env.options.clock}", f"SYNOD_TEST_CLOCK={offset}"]
    cluster.up()
    for i in range(20):
        cluster.execute("SET", i, 1), cluster.execute("DEL", i)
    cluster.down()
    node.prefix = []
    cluster.up()
    with source.conn() as c:
        c.pipeline([*(("SET", i, 1, "PX", 3_000_000 + i) for i in range(200)), ("SET", "late", 1, "PXAT", LATER_MS)])
    m = following(env, cluster, source.url)
    tool(m, "--verify", has=["clocks were ahead", "compared 201 keys", "no differences"])
    with attached(cluster) as c:
        do_all(c, f"PERSIST 7; PEXPIREAT late {LATER_MS + 1}")
    tool(m, "--verify", status=1, has=['"7" has a different expiry time', '"late" has a different expiry time', "2 differ"])


@scenario(limit=120)
def verify_reports_a_key_that_it_may_not_read(env):
    cluster, source = synod(env), Server(env, REDIS_7)
    source.do("MSET", "open", 1, "secret", 2)
    m = following(env, cluster, source.url)
    source.do("ACL", "SETUSER", "default", "resetkeys", "~open")
    output = tool(m, "--verify", status=1)
    expect([("secret" in line, "cannot be compared" in line) for line in findings(output)] == [(True, True)], output)


@scenario(limit=120)
def a_migration_finds_existing_keys_although_it_gets_few_connections(env):
    cluster, source = synod(env), Server(env, REDIS_7)
    with cluster.any().conn() as c:
        do_all(c, "SELECT 15; MSET a 1 b 2 c 3; CONFIG SET maxclients 6")
        for _ in range(10):  # its connections race for the last place
            until(10, "the earlier connections have ended", lambda: b"connected_clients:1\r" in c.do("INFO", "clients"))
            tool(Migration(env, cluster, source.url), status=1, has=["already has keys"])


@scenario(limit=600)
def a_value_that_exceeds_one_reply_is_compared(env):
    cluster, source = synod(env), Server(env, REDIS_7)
    with source.conn() as c:
        c.pipeline([("SELECT", 1), *(("RPUSH", "large", env.rng.randbytes(1 << 20)) for _ in range(70)), ("PEXPIREAT", "large", LATER_MS)])
    m = following(env, cluster, source.url, "--scan")
    tool(m, "--verify", has=["compared 1 keys", "no differences"])
    with attached(cluster) as c:
        do_all(c, "SELECT 1; LSET large 69 x")
        expect(isinstance(c.do("DUMP", "large"), Err), "the value fits into one reply")
    tool(m, "--verify", status=1, has=["has a different value"])
    expect(cluster.any().do("SNAPSHOT", "LIST") == [])


@scenario(limit=900, real_timers=True)
def verify_under_load_reports_only_the_real_difference(env):
    for kind, shape in zip(installed(), (Replicated, Replicated, SourceCluster)):
        cluster, source = synod(env), shape(env, kind)
        source.master_of("quiet").do("SET", "quiet", 1)
        m = following(env, cluster, source.url if shape is SourceCluster else source.sentinel.url)
        with attached(cluster) as c:
            do_all(c, "SET quiet 2")
        with Workload(env, source, kind) as workload, Counters(source):
            for _ in range(env.scale(2, 5)):
                workload.wait_progress(500)
                got = {line for line in findings(tool(m, "--verify", status=1)) if "changes all the time" not in line}
                expect(got == {'database 0, key "quiet" has a different value'}, kind, got)
        m.kill()
        cluster.down()


# ---- promotion ----

@scenario(limit=600, real_timers=True)
def no_write_is_acknowledged_and_lost(env):
    for kind in installed():
        cluster, source = synod(env), Replicated(env, kind)
        m = following(env, cluster, source.sentinel.url)
        with Counters(source) as counters:
            counters.promote(m)
        tool(m, "--promote", has=["already ended"])
        tool(m, "--verify", has=["no differences"])
        tool(m, "--verify", "--repair", status=1, has=["needs a running migration"])
        replica = next(s for s in source.servers if not s.is_master())
        replica.do("REPLICAOF", "NO", "ONE")
        expect(str(replica.do("SET", "late", 1)).startswith(("NOREPLICAS", "READONLY")), "a promoted replica accepts writes")
        cluster.down()


def is_paused(source):
    try:
        with source.conn(0.5) as c:
            return c.do("DEL", "no such key") != 0
    except TimeoutError:
        return True


class Gate:
    """A proxy before the source that calls hook() before it forwards the first request that contains
    `word`. This places an event at an exact step of the promotion.
    """

    def __init__(self, env, source, word, hook):
        self.source, self.word, self.hook = source, word, hook
        self.listener = socket.create_server(("127.0.0.1", free_ports(1)))
        self.url = f"redis://127.0.0.1:{self.listener.getsockname()[1]}"
        env.cleanup(self.listener.close)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self):
        with contextlib.suppress(OSError):
            while client := self.listener.accept()[0]:
                server = socket.create_connection(self.source.address)
                for ends in ((client, server, True), (server, client, False)):
                    threading.Thread(target=self._forward, args=ends, daemon=True).start()

    def _forward(self, reader, writer, is_request):
        with contextlib.suppress(OSError):
            while data := reader.recv(1 << 16):
                if is_request and self.hook and self.word in data:
                    hook, self.hook = self.hook, None
                    hook()
                if not is_request:  # a client that reconnects uses the addresses in CLUSTER SLOTS
                    data = data.replace(b":%d\r\n" % self.source.address[1], b":%d\r\n" % self.listener.getsockname()[1])
                writer.sendall(data)
        with contextlib.suppress(OSError):
            writer.shutdown(socket.SHUT_RDWR)


def promote_with(m, source, word, hook, *options):
    """Runs --promote, and calls hook(process) before the source receives `word`."""
    started = concurrent.futures.Future()
    gate = Gate(m.env, source, word, lambda: hook(started.result()))
    command = [gate.url if arg == m.url else arg for arg in m.command("--promote", *options)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, preexec_fn=die_with_parent) as process:
        started.set_result(process)
        output = process.communicate(timeout=120)[0]
    expect(gate.hook is None, "the promotion never sent", word, output)
    return process.returncode, output


@scenario(limit=300)
def a_failed_promotion_reopens_the_source(env):
    cluster, master = synod(env), Server(env, REDIS_7, "min-replicas-max-lag 0")
    replica = Server(env, REDIS_7, f"replicaof {master.host} {master.port}")
    replica.wait_linked()
    m = following(env, cluster, master.url)

    def expect_failure(result, text):
        expect(result[0] == 1 and text in result[1], result)
        expect(master.do("SET", "open", 1) == b"OK" and is_read_only(cluster), "the source must be open, and synod closed")
        expect(replica.do("CONFIG", "GET", "min-replicas-to-write")[1] == b"0" and master.do("CONFIG", "GET", "min-replicas-max-lag")[1] == b"0")

    for word in (b"PAUSE", b"SET\r\n"):
        expect_failure(promote_with(m, master, word, lambda p: p.send_signal(signal.SIGINT), "--timeout", "100s"), "interrupted")

    def fall_behind(_):
        m.kill()
        master.do("INCR", "unsent")
    expect_failure(promote_with(m, master, b"PAUSE", fall_behind, "--timeout", "5s"), "bytes behind")
    m.start()

    # A promotion that is killed after the fence can be repeated, and still knows how to undo it.
    promote_with(m, master, b"SET\r\n", lambda p: p.kill(), "--timeout", "60s")
    until(30, "the source is fenced", lambda: master.do("CONFIG", "GET", "min-replicas-to-write")[1] != b"0")
    master.do("CLIENT", "UNPAUSE")
    expect(str(master.do("SET", "closed", 1)).startswith("NOREPLICAS") and is_read_only(cluster))
    tool(m, "--promote", has=["min-replicas-to-write 0"])
    expect(cluster.any().do("INCR", "unsent") == 2)


@scenario(limit=300)
def promotion_survives_the_end_of_the_pause_and_notices_a_failover(env):
    cluster, master = synod(env), Server(env, REDIS_7)
    replica = Server(env, REDIS_7, f"replicaof {master.host} {master.port}")
    replica.wait_linked()
    m = following(env, cluster, master.url)

    def fail_over(_):
        replica.do("REPLICAOF", "NO", "ONE")
        replica.do("INCR", "diverged")
    status, output = promote_with(m, master, b"PAUSE", fail_over)
    expect(status == 1 and "failing over" in output and is_read_only(cluster) and master.do("SET", "open", 1) == b"OK", output)
    replica.kill()

    def write_late(_):
        master.do("CLIENT", "UNPAUSE")
        m.process.send_signal(signal.SIGSTOP)
        master.do("INCR", "late")
        threading.Timer(1, m.process.send_signal, [signal.SIGCONT]).start()
    status, output = promote_with(m, master, b"SET\r\n", write_late)
    expect(status == 0 and cluster.any().do("GET", "late") == b"1", output)


@scenario(limit=300)
def only_force_accepts_a_loss(env):
    cluster, source = synod(env), Server(env, REDIS_7)
    tool(Migration(env, cluster, source.url), "--promote", "--force", status=1, has=["no complete copy"])
    source.do("RPUSH", "huge", bytes(33 << 20))
    source.do("SET", "kept", 1)
    m = following(env, cluster, source.url, "--scan")
    tool(m, "--promote", status=1, has=['key "huge"', "could not be migrated", "--force"])
    source.do("DEL", "huge")
    tool(m, "--verify")
    source.kill()
    tool(m, "--promote", status=1, has=["cannot connect", "--force"])
    expect(is_read_only(cluster))
    output = tool(m, "--promote", "--force", has=["are lost", "promoted"])
    expect("could not be migrated" not in output, output)
    expect(m.process.wait(60) == 0 and cluster.any().do("INCR", "kept") == 2, m.output())


# ---- the fallback ----

@scenario(limit=900, real_timers=True)
def the_fallback_survives_restarts_and_failovers(env):
    for kind, shape in [(kind, Replicated) for kind in installed()] + [(installed()[-1], SourceCluster)]:
        cluster, source = env.cluster(groups=2).up(), shape(env, kind)
        url = ",".join([source.url, *(f"{s.host}:{s.port}" for s in source.servers)]) if shape is SourceCluster else source.sentinel.url
        m = following(env, cluster, url, "--scan")
        expect("cannot guarantee" in m.output())
        with Workload(env, source, kind) as workload:
            workload.wait_progress(1000)
            m.kill()
            # Each flush starts a new copy, which would hide a missed change. On a busy machine, no
            # copy would end before the next flush.
            workload.lines = [line for line in workload.lines if "FLUSHDB" not in line and "SWAPDB" not in line]
            workload.wait_progress(500)
            m.start()
            with workload.running:
                workload.drop_late_fields()
            m.wait("the second copy is complete", lambda m=m: "following:" in m.output())
            source.fail_over()
            expect(m.process.wait(120) == 1 and m.start().continue_after_failover(), m.output())
            workload.wait_progress(700)
            verified = run(m.command("--verify"), timeout=300)
            expect(verified.returncode in (0, 3), "--verify failed:", verified.stdout[-1500:], verified.stderr[-500:])
            cluster.nodes[0].kill()
            workload.wait_progress(2000)
            with Counters(source) as counters:
                counters.promote(m)
        expect_same_data(source, cluster.any())
        cluster.down()
        for server in source.servers:
            server.kill()


@scenario(limit=300)
def the_fallback_notices_changes_without_notifications(env):
    cluster, source = synod(env), Server(env, REDIS_7, 'rename-command PSYNC ""', 'rename-command SYNC ""')
    m = following(env, cluster, source.url)
    changes = [STREAM.replace("@", "x"), "XCLAIM x g c 0 1; XACK x g 1", "XREADGROUP GROUP g c STREAMS x >", "SELECT 1; SET a 1", "SWAPDB 1 2",
               "SELECT 2; FLUSHDB", "CLIENT KILL TYPE pubsub; SET b 1", "CONFIG SET notify-keyspace-events K; SET c 1"]
    for change in changes:
        with source.conn() as c:
            do_all(c, change)
        tool(m, "--verify", has=["no differences"])
    for command in (("LOAD", LIBRARY % ("f", "f", 1)), ("DELETE", "f")):
        source.do("FUNCTION", *command)
        tool(m, "--verify", has=["no differences"])
    second = Migration(env, cluster, source.url, "--scan", "--spool-dir", "second").start()
    expect(m.process.wait(60) == 1 and "taken over" in m.output(), m.output())
    second.wait("the second copy is complete", lambda: "following:" in second.output())
    second.promote()


@scenario(limit=300)
def a_source_without_config(env):
    silent = Server(env, REDIS_7, NO_CONFIG, "notify-keyspace-events Eg$")
    tool(Migration(env, synod(env), silent.url), "--scan", status=1, has=["notify-keyspace-events to EA"])

    cluster, source = synod(env), Server(env, REDIS_7, NO_CONFIG, "notify-keyspace-events EA")
    m = following(env, cluster, source.url, "--scan")
    source.do("SET", "a", 1)
    tool(m, "--promote", has=["only paused"])
    expect(cluster.any().do("KEYS", "*") == [b"a"] == source.do("KEYS", "*") and is_paused(source))


@scenario(limit=300)
def a_change_that_the_fallback_has_missed_stops_the_promotion(env):
    cluster, source = synod(env), Server(env, REDIS_7, "user mover on >p ~* &* +@all -config", "notify-keyspace-events EA")
    m = following(env, cluster, f"redis://mover:p@{source.host}:{source.port}", "--scan")
    with source.conn() as c:
        do_all(c, "MULTI; CONFIG SET notify-keyspace-events K; SET missed 1; CONFIG SET notify-keyspace-events EA; EXEC")
    tool(m, "--promote", status=1, has=["missed", "--verify --repair"])
    expect(source.do("SET", "later", 1) == b"OK")
    tool(m, "--verify", "--repair")
    tool(m, "--promote")
    expect(cluster.any().do("EXISTS", "missed", "later") == 2)


# ---- URLs and credentials ----

@scenario(limit=300)
def credentials_and_certificates(env):
    cluster, authority, secret = synod(env), Authority(env), "s3cr/t@:%x"
    source = Server(env, REDIS_7, f"user mover on >{secret} ~* &* +@all", password="other", authority=authority)
    sentinel = Server(env, REDIS_7, f"sentinel monitor a {source.host} {source.port} 1", f"sentinel monitor b {source.host} 1 1",
                      sentinel=True, password="watch", authority=authority)
    source.do("CONFIG", "SET", "tls-auth-clients", "yes")
    cert, key = authority.issue("client")
    ca, own = ["--source-cacert", f"{authority.dir}/ca.crt"], ["--source-cert", cert, "--source-key", key]
    at, escaped = f"{source.host}:{source.port}", urllib.parse.quote(secret, safe="")
    pathlib.Path(env.dir, "password").write_text(secret + "\n")

    def check(url, options, text, status=1, **variables):
        output = tool(Migration(env, cluster, url), "--verify", *options, status=status, has=[text], env={**os.environ, **variables})
        expect("s3cr" not in output, "the password was printed:", output)

    check(f"rediss://mover:{escaped}@{at}", ca + own, "no differences", 0)
    check(f"rediss://127.0.0.1:1,{at}/", ca + own, "no differences", 0, SYNOD_SOURCE_USER="mover", SYNOD_SOURCE_PASSWORD=secret)
    check(f"rediss://mover:@{at}", ca + own + ["--source-password-file", "password"], "no differences", 0)
    through = f"rediss://mover:{escaped}@{sentinel.host}:{sentinel.port}"
    check(through + "?master=a", ca + own, "no differences", 0, SYNOD_SENTINEL_PASSWORD="watch")
    check(through, ca + own, "?master=NAME", SYNOD_SENTINEL_PASSWORD="watch")
    check(through + "?master=a", ca + own, "SYNOD_SENTINEL_PASSWORD")
    check(f"rediss://mover:s3cr-wrong@{at}", ca + own, "WRONGPASS")
    check(f"rediss://{at}", ca + own, "requires a password")
    check(f"rediss://mover:{escaped}@{at}", ca, "--source-cert")
    check(f"rediss://mover:{escaped}@{at}", own, "--source-cacert")
    check(f"redis://mover:{escaped}@{at}", [], "rediss://")
    for url, text in ((f"redis://:s3cr%@{at}", "%25"), (f"redis://:s3cr@{at}/2", "all databases"), ("redis://:s3cr@", "HOST[:PORT]"), (":s3cr@host", "redis://")):
        check(url, [], text, 2)
    first, second = Server(env, REDIS_7), Server(env, REDIS_7)
    check(f"{first.url},{second.host}:{second.port}", [], "are masters")

    m = following(env, cluster, f"rediss://mover:{escaped}@{at}", *ca, *own)
    expect(b"s3cr" not in pathlib.Path(f"/proc/{m.process.pid}/cmdline").read_bytes(), "the process list shows the password")
    m.promote()


if __name__ == "__main__":
    sys.exit(main())
