"""The parts of an end-to-end test of live migration: the `synod migrate` process, a random workload
for the source, and a reader that checks on synod that the source's transactions are atomic.
"""
import collections
import os
import pathlib
import random
import subprocess
import threading
import time

from harness import Err, ThreadGroup, die_with_parent, expect, run, until
from sources import REDIS_7, REDIS_8, VALKEY, SourceCluster, contents, expect_equal

# The options that only the copying process accepts, each with its number of words.
START_OPTIONS = {"--replace": 1, "--scan": 1, "--once": 1, "--spool-dir": 2, "--spool-max": 2, "--psync-command": 2}


class Migration:
    """`synod migrate URL` into a synod cluster. Each start uses the first node that is running."""

    def __init__(self, env, cluster, url, *options):
        self.env, self.cluster, self.url, self.options = env, cluster, url, options
        self.log, self.process, self.log_start = pathlib.Path(env.dir, "migrate.log"), None, 0
        self.log.touch()
        env.cleanup(self.kill)

    def command(self, *more):
        node, options = self.cluster.any(), list(self.options)
        if {"--verify", "--promote", "--abandon", "--mirror", "--switch-back"} & set(more):
            for name, words in START_OPTIONS.items():
                if name in options:
                    del options[options.index(name):options.index(name) + words]
        at = [] if "--at" in options else ["--at", f"{node.host}:{node.port}"]
        return [self.env.synod, "migrate", self.url, *at, *options, *more]

    def start(self):
        self.log_start = os.path.getsize(self.log)
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(self.command(), cwd=self.env.dir, stdin=subprocess.DEVNULL, stdout=log, stderr=log, preexec_fn=die_with_parent)
        return self

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def output(self):
        """Returns what the latest process has printed."""
        return self.log.read_bytes()[self.log_start:].decode(errors="replace")

    def wait(self, what, check, seconds=120):
        """Like until(), but fails at once if the process exits."""
        try:
            until(seconds, what, lambda: self.process.poll() is not None or check())
        except AssertionError as error:
            raise AssertionError(f"{error}; output: {self.output()[-1500:]}") from None
        expect(self.process.poll() is None, f"the migration exited with {self.process.returncode} before {what}: {self.output()[-1500:]}")

    def continue_after_failover(self):
        """Waits until a migration that was started after a failover follows the new master. If it
        stops because the failover may have lost writes, accepts that loss and returns True.
        """
        until(120, "the migration follows or stops", lambda: self.process.poll() is not None or "following:" in self.output())
        if self.process.poll() is None:
            return False
        expect("may have restarted or lost data" in self.output(), self.output()[-1500:])
        options, self.options = self.options, (*self.options, "--recopy")
        self.start().wait("the new copy is complete", lambda: "following:" in self.output())
        self.options = options
        return True

    def continue_after_slot_move(self):
        """Expects the migration to stop with synod's keys intact, and then copies all data again."""
        expect(self.process.wait(120) == 1 and "moved slots" in self.output() and self.cluster.any().do("DBSIZE"), self.output()[-1500:])
        options, self.options = self.options, (*self.options, "--recopy")
        self.start().wait("the new copy is complete", lambda: "following:" in self.output())
        self.options = options

    def wait_caught_up(self, masters):
        """Waits until synod has all writes that the masters have executed so far. The first mark may
        arrive with a copy that is still incomplete, but the second cannot.
        """
        for mark in (os.urandom(8).hex().encode() for _ in range(2)):
            keys = [next(key for key in (f"mark{i}" for i in range(1000)) if master.do("SET", key, mark) == b"OK") for master in masters]
            self.wait("synod has caught up", lambda keys=keys, mark=mark: self.cluster.any().do("MGET", *keys) == [mark] * len(keys))

    def run(self, *options):
        """Runs a second process, as for --verify, which must succeed."""
        return run(self.command(*options), timeout=300, check=True, cwd=self.env.dir)

    def promote(self):
        self.run("--promote")
        expect(self.process.wait(60) == 0, "after --promote, the migration failed:", self.output()[-1500:])


# ---- the workload ----

SHORT_MS, FAMILIES, ACCOUNTS = 1500, 6, 8
TRANSFER = """
redis.call('DECRBY', KEYS[1], ARGV[1])
redis.call('APPEND', KEYS[3], redis.call('TIME')[2]:sub(-1))
return redis.call('INCRBY', KEYS[2], ARGV[1])"""
LONG_TRANSFER = "redis.call('DECR', KEYS[1]); for _ = 1, 5000 do redis.call('INCR', KEYS[3]) end; redis.call('INCR', KEYS[2])"
LIBRARY = f"#!lua name=bank\nredis.register_function('transfer', function(KEYS, ARGV) {TRANSFER} end)"

# Each line is sent as a whole, and ";" separates its commands. @name is one of three keys with that
# name, and @name1 is always the same one. The other placeholders are in Workload.word().
#
# The first lines are not idempotent, and their keys are never reset or trimmed, so a write that is
# lost or applied twice shows in any later comparison.
LEDGER = """
INCR @count1
APPEND @text1 $member
RPUSH @queue1 $number
HINCRBY @totals1 $field $number
ZINCRBY @ranks1 $number $member
XADD @events1 * n $number
MULTI; DECRBY $account 7; RPUSH @queue1 t; INCRBY $account 7; EXEC
EVAL $transfer 3 $account $account @text1 $number
FCALL transfer 3 $account $account @text1 $number
"""
COMMON = """
SET @s $value
SET @s $number PX $short
SET @s $number EX 7200 GET
SET @s $value KEEPTTL
SET @s $value NX
SET @late1 5 PX 100; PERSIST @late1; INCR @late1; RENAME @late1 @kept
SET @late2 5 PX 100; PEXPIRE @late2 7200000; APPEND @late2 x
SET @brief $number PX $short
INCR @brief
PSETEX @s $short $value
MSET @s $value @s $value
GETSET @s $value
GETDEL @s
GETEX @s PX $short
GETEX @s PERSIST
APPEND @s $value
SETRANGE @s $index $member
INCRBYFLOAT @float $float
SETBIT @bits $number 1
BITFIELD @bits INCRBY u8 $index $number
BITOP XOR @bits @bits @s
PFADD @hll $number $member
PFMERGE @hll @hll
PFCOUNT @hll
RPUSH @l $value $member $number
LPUSH @l $member $member
LPOP @l
RPOP @l 2
RPUSH @l1 x; BLPOP @l1 1
RPUSH @l1 y; BLMOVE @l1 @l LEFT RIGHT 1
LMPOP 2 @l @l RIGHT COUNT 2
RPUSH @l1 z; LSET @l1 0 $value
LINSERT @l BEFORE $member $number
LREM @l 1 $member
LTRIM @l 0 50
SORT @l ALPHA STORE @l
SADD @set $member $number $member
SREM @set $member
SPOP @set
SPOP @set 3
SMOVE @set @set $member
SUNIONSTORE @set @set @set
SDIFFSTORE @set @set @set
ZADD @z $float $member $number $value
ZADD @z GT CH $float $member
ZINCRBY @z $float $member
ZREM @z $member
ZPOPMIN @z
ZADD @z1 1 a; BZPOPMAX @z1 1
ZMPOP 1 @z MAX COUNT 2
ZREMRANGEBYRANK @z 40 -1
ZUNIONSTORE @z 2 @z @z AGGREGATE MAX
ZRANGESTORE @z @z 0 20
GEOADD @geo $float $float $member
GEOSEARCHSTORE @geo @geo FROMLONLAT 10 10 BYRADIUS 3000 km
HSET @h $field $value $brief_field $number
HSETNX @h $field $number
HDEL @h $field
HINCRBY @h count $number
HINCRBYFLOAT @h float $float
XADD @x * f $value
XADD @x MAXLEN ~ 120 * f $number
XTRIM @x MAXLEN 150
XADD @x1 * f v; XTRIM @x1 MINID ~ 1 LIMIT 10
XGROUP CREATE @x g 0 MKSTREAM
XREADGROUP GROUP g $member COUNT 2 STREAMS @x >
XREADGROUP GROUP g $member COUNT 1 NOACK STREAMS @x >
XAUTOCLAIM @x g $member 0 0 COUNT 2
XGROUP DELCONSUMER @x g $member
EVAL $settle 1 @x XACK
EVAL $settle 1 @x XDEL
EVAL $restore 2 @z @z
PEXPIRE $any $short
EXPIRE $any 7200 NX
PERSIST $any
DEL $any
UNLINK $any
COPY @h @h REPLACE
SADD @set1 r; RENAME @set1 @set
MULTI; SET @s $value PX $short; LPUSH @l $number; SPOP @set; HINCRBY @h count 1; EXEC
PUBLISH news $value
"""
DATABASES = """
SELECT 1; INCR @count1; SET @s $value PX $short; SELECT 0
MULTI; SELECT 2; RPUSH @l $number; SELECT 0; INCR @count1; EXEC
MOVE @l 2
COPY @z @z DB 3 REPLACE
"""
RARE_DATABASES = """
SWAPDB 2 3
SELECT 3; FLUSHDB; SELECT 0
"""
EXPIRING_FIELDS = """
HPEXPIRE @h $short FIELDS 2 $brief_field $brief_field
HEXPIRE @h 7200 NX FIELDS 2 $field float
HPERSIST @h FIELDS 1 $field
HSETEX @h PX $short FIELDS 1 $brief_field $value
HSETEX @h EX 7200 FIELDS 1 count 1
HGETEX @h EX 9000 FIELDS 1 $field
HGETDEL @h FIELDS 1 $field
MSETEX 2 @s $value @s $number PX $short
"""
# A replica of Redis 8.8 that lags loses such a field, so these keys must be gone before a failover.
LATE_FIELDS = """
HSETEX @fields1 PX 100 FIELDS 1 f 5; HPERSIST @fields1 FIELDS 1 f; HINCRBY @fields1 f 1
"""
OWN = {REDIS_7: "", REDIS_8: EXPIRING_FIELDS + "DELEX @s IFNE $member\nINCREX @count1", VALKEY: EXPIRING_FIELDS + "DELIFEQ @s $member"}
SCRIPTS = {
    "transfer": TRANSFER,
    "settle": """local first = redis.call('XPENDING', KEYS[1], 'g')[2]
                 if first and ARGV[1] == 'XACK' then redis.call('XACK', KEYS[1], 'g', first) elseif first then redis.call('XDEL', KEYS[1], first) end""",
    "restore": "local value = redis.call('DUMP', KEYS[1]); if value then redis.call('RESTORE', KEYS[2], 7200000, value, 'REPLACE') end",
}


def lines(text):
    return [line for line in text.splitlines() if line]


class Workload(ThreadGroup):
    """Sends random writes to the current masters of a Replicated or a SourceCluster.

    The keys of one command belong to one of FAMILIES families. In a cluster each family has a hash
    tag. Otherwise its keys are spread over synod's groups. A family's accounts always add up to 0.
    """

    def __init__(self, env, source, kind):
        self.source, self.rng = source, random.Random(env.rng.random())
        clustered = isinstance(source, SourceCluster)
        self.prefixes = [f"{{family{i}}}" if clustered else f"family{i}:" for i in range(FAMILIES)]
        self.lines = 3 * (3 * lines(LEDGER) + lines(COMMON + OWN[kind]) + ([] if clustered else lines(DATABASES)))
        self.lines += ([] if clustered else lines(RARE_DATABASES)) + (3 * lines(LATE_FIELDS) if kind != REDIS_7 else [])
        self.succeeded, self.errors, self.conns = collections.Counter(), {}, {}
        self.running, self.stopping, self.is_awaited = threading.Lock(), threading.Event(), False
        self.threads = [threading.Thread(target=self._run, daemon=True)]
        for master in source.masters():
            expect(master.do("FUNCTION", "LOAD", LIBRARY) == b"bank")

    def accounts(self, prefix):
        return [f"{prefix}account{i}" for i in range(ACCOUNTS)]

    def word(self, word, prefix):
        r = self.rng
        if word == "$any":
            word = "@" + r.choice(["s", "l", "set", "z", "h", "x", "hll", "bits", "geo"])
        if word[0] == "@":
            return prefix + word[1:] + ("" if word[-1].isdigit() else str(r.randint(1, 3)))
        if word[0] != "$":
            return word
        return SCRIPTS.get(word[1:]) or {
            "$value": lambda: r.randbytes(r.choice([0, 3, 20, 100, 2000])), "$number": lambda: r.randint(1, 999), "$index": lambda: r.randrange(40),
            "$float": lambda: round(r.uniform(-40, 40), 3), "$member": lambda: f"m{r.randrange(12)}", "$field": lambda: f"f{r.randrange(8)}",
            "$brief_field": lambda: f"b{r.randrange(4)}", "$short": lambda: r.randint(1, SHORT_MS), "$account": lambda: r.choice(self.accounts(prefix)),
        }[word]()

    def _send_batch(self, prefix):
        if prefix not in self.conns:
            self.conns[prefix] = self.source.master_of(prefix).conn()
        batch = [(line, command.split()) for line in self.rng.choices(self.lines, k=20) for command in line.split(";")]
        replies = self.conns[prefix].pipeline([[self.word(w, prefix) for w in words] for _, words in batch])
        errors = {line: reply for (line, _), reply in zip(batch, replies) if isinstance(reply, Err)}
        self.errors.update(errors)
        self.succeeded.update({line for line, _ in batch} - errors.keys())
        if any(reply.startswith(("MOVED", "READONLY", "CLUSTERDOWN")) for reply in errors.values()):
            raise ConnectionError("the server is no longer the master")

    def _run(self):
        """Slows down unless a test waits for it, so that a migration on a busy machine catches up."""
        while not self.stopping.wait(0.02 if self.is_awaited else 0.1):
            prefix = self.rng.choice(self.prefixes)
            with self.running:
                try:
                    self._send_batch(prefix)
                except (OSError, StopIteration):  # a cluster may list no master during a failover
                    if conn := self.conns.pop(prefix, None):
                        conn.close()

    def wait_progress(self, by):
        """Waits until `by` more lines have succeeded."""
        goal = self.succeeded.total() + by
        self.is_awaited = True
        until(120, "the workload makes progress", lambda: self.succeeded.total() >= goal, pause=0.02)
        self.is_awaited = False

    def send_long_transaction(self):
        """Sends a transfer that is longer than a batch of the migration, which must not split it."""
        prefix = self.rng.choice(self.prefixes)
        reply = self.source.master_of(prefix).do("EVAL", LONG_TRANSFER, 3, *self.accounts(prefix)[:2], prefix + "count1")
        expect(not isinstance(reply, Err), reply)

    def expect_coverage(self):
        """Fails if a line of the workload is always refused, because it would then test nothing."""
        missing = lambda: {line: self.errors.get(line) for line in self.lines if not self.succeeded[line]}
        try:
            until(120, "each line of the workload has succeeded", lambda: not missing())
        except AssertionError:
            raise AssertionError(f"these lines never succeeded: {missing()}") from None

    def drop_late_fields(self):
        """The caller must hold `running`."""
        self.lines = [line for line in self.lines if line not in lines(LATE_FIELDS)]
        for prefix in self.prefixes:
            self.source.master_of(prefix).do("DEL", prefix + "fields1")


def expect_same_data(source, node):
    """Compares both sides once the workload's short TTLs have passed. Writes must have stopped."""
    time.sleep(SHORT_MS / 1000)
    wanted = contents(*source.masters())
    expect_equal(wanted, contents(node))
    return wanted


class Auditor(ThreadGroup):
    """Reads each family's accounts from synod, and records sums other than 0 in `torn`."""

    def __init__(self, cluster, workload):
        self.cluster, self.workload = cluster, workload
        self.states, self.torn, self.stopping = set(), [], threading.Event()
        self.threads = [threading.Thread(target=self._run, daemon=True)]

    def _run(self):
        while not self.stopping.wait(0.01):
            try:
                with self.cluster.any().conn() as c:
                    replies = c.pipeline([("MGET", *self.workload.accounts(prefix)) for prefix in self.workload.prefixes])
            except OSError:
                continue
            for balances in (tuple(int(b or 0) for b in reply) for reply in replies if not isinstance(reply, Err)):
                self.states.add(balances)
                if sum(balances):
                    self.torn.append(balances)

    def expect_atomic(self):
        expect(not self.torn, "a reader saw a part of a source transaction:", self.torn[:3])
        expect(len(self.states) > 2 * FAMILIES, "the reader saw too few states:", len(self.states))
