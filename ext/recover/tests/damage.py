#!/usr/bin/env python3
"""Each kind of file in a data directory, with each kind of harm.

For each pair, the node is started three times, and every tool is run. Neither a refused start nor a
tool that inspects may change a file. Each refusal must name a remedy, which the test follows, and
every key that is still readable must then have its value. The same holds for collections,
functions, indexes, tokens and users, and no remedy may lose what a command returned before it.

Pairs of mishaps combine a flipped bit in any region of a file with a lost CURRENT or wal-end, a
bad block of the log, a log that ends before the last flush, or bad records.

The kinds come from the files that a node has written, so a new one is covered at once.

Usage: damage.py SYNOD
"""
import itertools
import json
import pathlib
import random
import re
import shutil
import zlib

from advice import remedy
from harness import Err, expect, main, run, scenario, until

EPOLL = ("epoll",)
BLOCK = 4096
HARMS = ("missing", "empty", "cut short", "zeroed at its end", "flipped", "older")
ENCRYPTED_KINDS = ("keys", "ring", "log", "engine/CURRENT", "engine/MANIFEST-N", "engine/ingest/MANIFEST-N", "engine/ingest/planes", "rows", "records")
SECOND_MISHAPS = ("no CURRENT", "bad log block", "bad records", "lost log end", "no wal-end")

LIBRARY = "#!lua name=l\nredis.register_function{function_name='f',callback=function() return 1 end,flags={'no-writes'}}"
STREAM = """redis.call('xadd', KEYS[1], '1-1', 'f', 'v') redis.call('xgroup', 'create', KEYS[1], 'g', 0)
for _, name in ipairs(ARGV) do redis.call('xgroup', 'createconsumer', KEYS[1], 'g', name) end return 1"""
GONE = "IOERR|ERR Function not found|NOSCRIPT|.*(no such index|not found)"


def value(key):
    return random.Random(key).randbytes(80000 if key.startswith("large") else 500)


def used_bytes(path):
    return len(path.read_bytes().rstrip(b"\0"))


def files_of(folder):
    """The lock file only names the last process, and .new-* are files of zeros that a kill has left."""
    return {str(p.relative_to(folder)): (p.stat().st_size, zlib.crc32(p.read_bytes()))
            for p in pathlib.Path(folder).rglob("*") if p.is_file() and p != pathlib.Path(folder, "LOCK") and not p.name.startswith(".new-")}


def kind_of(folder, name):
    path = folder / name
    if name.startswith("log-"):
        return "log" if used_bytes(path) else "spare log"
    if name.endswith(".sst"):
        return "records" if path.stat().st_size < 2500 else "rows"
    return re.sub(r"\d+", "N", name)


class Subject:
    """A stopped node whose keys are in three places: only in the store, in the store and the log, and
    only in the log. `older` is a copy of its directory from before most of them. The store still has
    overwritten values, and ranges that FLUSHALL and DEL have dropped.
    """

    def __init__(self, env, encrypted=False, nodes=1, groups=1):
        self.env, self.encrypted, self.cluster = env, encrypted, env.cluster(nodes=nodes, groups=groups, log_mib=8)
        self.node, self.keys, self.log_end, self.reads = self.cluster.nodes[-1], [], {}, {}
        self.dir = pathlib.Path(self.node.dir)
        self.older, self.intact = (self.dir.with_name(name) for name in ("older", "intact"))
        key_file = self.dir.with_name("master.key")
        key_file.write_text(env.rng.randbytes(32).hex())
        key_file.chmod(0o600)
        self.key_options = ["--encryption-key-file", str(key_file)] * encrypted
        for n in self.cluster.nodes:
            n.extra = ["--profile", "small", *self.key_options]
        self.cluster.up()
        self.past = {}  # the earlier replies to which a key may return if the log loses writes
        self.add_hash("cleared"), self.erase(), self.do("FLUSHALL")
        self.write("old", 20), self.erase(), self.node.kill()
        shutil.copytree(self.dir, self.older)
        self.serve("--store-scale", "1024")
        self.write("stored", 60), self.write_other_kinds(), self.add_hash("deleted")
        self.do("SET", "flushed:0", "overwritten"), self.do("SET", "logged3:0", "overwritten")
        self.past["logged3:0"] = [b"overwritten"]
        self.do("SETRANGE", "changing text", 0, value("large text")), self.do("RPUSH", "changing list", *[b"element" * 30] * 100)
        self.erase()
        self.erased_files = {p.name for p in self.dir.glob("engine/*.sst")}
        self.do("SET", "flushed:1", "overwritten"), self.do("DEL", "flushed:0"), self.write("early", 1)
        self.early_end = self.log_bytes()
        self.do("DEL", "deleted"), self.write("flushed", 30), self.flush("large")
        self.flushed_end = self.log_bytes()
        self.node.kill()
        self.serve()
        self.do("EXPIRE", "{app}sparse", 99999), self.do("EXPIRE", "{app}filter", 99999)
        for i in range(12):
            self.change(i)
            self.write(f"logged{i}", 1)
            self.log_end[self.keys[-1]] = self.log_bytes()
        self.cluster.down() if nodes == 1 else self.node.kill()
        shutil.copytree(self.dir, self.intact)
        self.kinds = {}
        for name in sorted(files_of(self.intact)):
            self.kinds.setdefault(kind_of(self.intact, name), []).append(name)
        self.kinds["engine"] = ["engine"]
        expect({"identity", "log", "spare log", "rows", "records", "engine/MANIFEST-N"} <= set(self.kinds), self.kinds)

    def do(self, *command):
        expect(not isinstance(reply := self.cluster.execute(*command), Err), command[0], reply)
        return reply

    def add_hash(self, key):
        """It is large enough for the store to drop its range."""
        self.do("HSET", key, *(word for i in range(3) for word in (i, value(f"large {key}{i}"))))

    def change(self, step):
        """Each step writes other rows of values that are in the store."""
        for key, write, read in (("stored text", ("SETRANGE", "changing text", step * 6500, "changed"), ("GET", "changing text")),
                                 ("stored list", ("LSET", "changing list", step * 8, "changed"), ("LRANGE", "changing list", 0, -1))):
            self.past.setdefault(key, []).append(self.do(*read))
            self.do(*write)
            self.reads[key] = read, self.do(*read)
            self.keys += [key] * (not step)

    def write(self, name, count):
        for key in (f"{name}:{i}" for i in range(count)):
            expect(self.cluster.execute("SET", key, value(key)) == b"OK")
            self.keys.append(key)

    def write_other_kinds(self):
        """Slot 0, which has the tag 06S, and the slot of the tag app each fill many blocks."""
        members = [value(f"member{i}")[:200] for i in range(100)]
        scored = [word for i in range(100) for word in (i, value(f"scored{i}")[:200])]
        consumers = [value(f"consumer{i}")[:200] for i in range(100)]
        token = ("IDEMPOTENT", "token", "SET", "{app}once", 1, "NX")
        self.write("stored{06S}", 40), self.write("stored{app}", 60)
        sha = self.cluster.execute("SCRIPT", "LOAD", "return 2")
        self.cluster.execute("HSET", "{app}document", "t", "x")
        for name, write, read in (
                ("set", ("SADD", "{app}set", *members), ("SORT_RO", "{app}set", "ALPHA")),
                ("sorted set", ("ZADD", "{app}zset", *scored), ("ZRANGE", "{app}zset", 0, -1)),
                ("stream", ("EVAL", STREAM, 1, "{app}stream", *consumers), ("XRANGE", "{app}stream", "-", "+")),
                ("sparse string", ("SETRANGE", "{app}sparse", 900000, "x"), ("BITCOUNT", "{app}sparse")),
                ("filter", ("BF.INSERT", "{app}filter", "CAPACITY", 100000, "ITEMS", "a"), ("BF.EXISTS", "{app}filter", "a")),
                ("function", ("FUNCTION", "LOAD", LIBRARY), ("FCALL_RO", "f", 0)),
                ("script", ("PING",), ("EVALSHA", sha, 0)),
                ("user", ("ACL", "SETUSER", "u", "on"), ("ACL", "USERS")),
                ("index", ("FT.CREATE", "i", "PREFIX", 1, "{app}doc", "SCHEMA", "t", "TAG"), ("FT.SEARCH", "i", "@t:{x}")),
                ("token", token, token)):
            replies = self.cluster.execute(*write), self.cluster.execute(*read)
            expect(all(r and not isinstance(r, Err) for r in replies), name, replies)
            self.reads[f"stored {name}"] = read, replies[1]
            self.keys.append(f"stored {name}")

    def flush(self, name):
        """With --store-scale 1024, one large value fills the memtable."""
        self.write(name, 1)
        until(30, "the memtable is flushed", lambda: int(re.search(rb"\nmemtable_bytes:(\d+)", self.node.do("INFO", "everything"))[1]) < 60000)

    def log_bytes(self):
        return max(map(used_bytes, self.dir.glob("log-*")))

    def synod(self, *args):
        done = run([self.env.synod, *map(str, args)], timeout=300)
        expect(done.returncode in (0, 1) and "crash report" not in done.stderr, done)
        return done

    def admin(self, *args):
        return self.synod(*args, "--at", f"{self.node.host}:{self.node.port}")

    def erase(self):
        expect(self.admin("erase", "--wait").returncode == 0)

    def recover(self, *options):
        return self.synod("recover", "--data", self.dir, *self.key_options, *options)

    def start(self, *options):
        """Returns the node's refusal, or None once it serves or has reported that it lacks slot 0."""
        self.log_start = len(self.node.log_text())
        self.node.start(*options)
        until(60, "the node serves or exits", pause=0.01, check=lambda: not self.node.alive() or self.lacks_slot_0() or
              not re.match("LOADING|TRYAGAIN|CLUSTERDOWN", str(self.node.do("EXISTS", "logged0:0", timeout=1))))
        if self.node.alive():
            return None
        said = self.node.log_text()[self.log_start:]
        expect(self.node.process.returncode == 1 and "crash report" not in said, said)
        return said.strip().splitlines()[-1]

    def lacks_slot_0(self):
        """That slot has the cluster map, without which the node serves no key."""
        return re.search(r"no replica can read some keys of the slots 0\b.*`synod repair`", self.node.log_text()[self.log_start:])

    def serve(self, *options):
        expect(not (refusal := self.start(*options)), refusal)

    def served(self):
        """Returns {key: reply} for the keys that lack their value. No key may have another one."""
        wrong = {}
        with self.node.conn() as k:
            doubtful = [key for key in self.keys if key in self.reads or k.do("GET", key) != value(key)]
            expect(1 not in (k.do("EXISTS", "cleared"), k.do("EXISTS", "deleted")), "a deleted key has returned")
        for key in doubtful:
            read, right = self.reads.get(key) or (("GET", key), value(key))
            if (reply := self.cluster.execute(*read, node=self.node)) != right:
                expect(re.match(GONE, reply) if isinstance(reply, Err) else reply in (None, 0, [], [0], [b"default"], *self.past.get(key, ())), key, reply)
                wrong[key] = reply if isinstance(reply, Err) and reply.startswith("IOERR") else None
        return wrong

    def flip(self, needle, folder=None):
        """Spoils the block that has these bytes."""
        (path,) = [p for p in (folder or self.dir).glob("engine/*.sst") if needle in p.read_bytes()]
        data = bytearray(path.read_bytes())
        data[data.index(needle)] ^= 1
        path.write_bytes(data)

    def cells(self):
        """An SST is never rewritten, and the only harm to an empty file is to remove it."""
        for kind, harm in itertools.product(self.kinds, HARMS):
            path = self.intact / self.kinds[kind][0]
            applies = (harm == "older" if kind == "engine" else path.stat().st_size and (harm != "older" or self.older_file(kind)))
            if applies or harm == "missing" and kind != "engine":
                yield kind, harm

    def older_file(self, kind):
        names = [name for name in files_of(self.older) if kind_of(self.older, name) == kind and kind not in ("rows", "records")]
        return names and self.older / max(names)

    def reset(self):
        self.node.kill()
        shutil.rmtree(self.dir)
        shutil.copytree(self.intact, self.dir)

    def harm(self, kind, harm):
        """Sets up the directory. Returns the harmed file, and the range of its bytes that are lost."""
        rng = random.Random(f"{self.env.options.seed} {kind} {harm}")
        self.reset()
        path = self.dir / rng.choice(self.kinds[kind])
        if kind == "engine":
            shutil.rmtree(path)
            shutil.copytree(self.older / "engine", path)
            return path, range(0)
        data = bytearray(path.read_bytes())
        size, used = len(data), used_bytes(path) or len(data)
        end = used - rng.randint(1, min(used, 10 * BLOCK if kind == "log" else 200)) if used else 0
        lost = range(size)
        match harm:
            case "missing":
                path.unlink()
                return path, lost
            case "empty":
                data.clear()
            case "cut short":
                data, lost = data[:end], range(end, size)
            case "zeroed at its end":
                data, lost = data[:end].ljust(size, b"\0"), range(end, size)
            case "flipped":
                at = rng.choice([i for i in range(used) if data[i]] if used < size and any(data[:used]) else range(used))
                data[at] ^= 1 << rng.randrange(8)
                lost = range(at, at + 1)
            case "older":
                data = self.older_file(kind).read_bytes()
        path.write_bytes(data)
        return path, lost

    def may_lose(self, kind, path, lost):
        """Returns the keys whose only copy is harmed, or which the harmed bytes may have changed."""
        stored = {key for key in self.keys if key not in self.log_end}
        if kind == "log":
            start = 0 if self.encrypted and lost.start < BLOCK else self.flushed_end
            logged = {key for key, end in self.log_end.items() if lost.start < end and lost.stop > start}
            return logged and logged | set(self.past) - set(self.log_end)
        if kind == "engine":
            return {key for key in self.keys if not key.startswith("old")}
        if kind == "rows":
            return {key for key in stored if path.name not in self.erased_files or key.startswith(("old", "stored"))}
        return set()


def inspect(s):
    """Runs the tools that only read, and returns the result of the dry run."""
    before = files_of(s.dir), (s.dir / "LOCK").read_bytes()
    s.synod("check", *s.node.command()[2:])
    s.synod("log", "check", s.dir, *s.key_options)
    s.synod("group", "recover", s.dir, *s.key_options)
    plan = s.recover("--dry-run")
    expect((files_of(s.dir), (s.dir / "LOCK").read_bytes()) == before, "a tool has changed a file")
    return plan


def follow(s, refusal, path):
    """Does what the refusal says. Returns false if only the intact file helps."""
    expect("`synod recover" in refusal or re.search("put .*back", refusal), refusal)
    before = files_of(s.dir)
    plan, done = s.recover("--dry-run"), s.recover("--yes")
    expect(done.returncode == plan.returncode, plan, done)
    if done.returncode and "--salvage" in done.stderr:
        expect(files_of(s.dir) == before, "a refused recovery has changed a file")
        done = s.recover("--yes", "--salvage")
    if done.returncode:
        expect(re.search("put .*back", done.stderr) and files_of(s.dir) == before, done)
        shutil.copy(s.intact / path.relative_to(s.dir), path)
        return False
    kept = files_of(s.dir) | files_of(s.dir / "aside-recovery-1")
    expect(before.items() <= kept.items(), "the recovery has not kept", dict(before.items() - kept.items()))
    return True


def check_salvage(s, absent):
    """Salvages the running node, which lacks the keys `absent`, and then returns to its old files."""
    s.node.kill()
    shutil.copytree(s.dir, saved := s.dir.with_name("saved"), dirs_exist_ok=True)
    (s.dir / "engine/CURRENT").unlink()
    expect((done := s.recover("--yes", "--salvage")).returncode == 0, done)
    s.serve()
    lost = s.served()
    s.node.kill()
    shutil.rmtree(s.dir)
    saved.rename(s.dir)
    expect(set(lost) <= set(absent), "the salvage has lost what was readable:", sorted(set(lost) - set(absent)))
    return done.stdout


def check_cell(s, kind, harm):
    path, lost = s.harm(kind, harm)
    harmed, refusals = files_of(s.dir), []
    plan = inspect(s)
    for _ in range(3):
        refusals.append(s.start())
        s.node.kill()
    expect(all(refusals) or not any(refusals), refusals)
    expect(not refusals[0] or files_of(s.dir) == harmed, "a refused start has changed", harmed.items() ^ files_of(s.dir).items())
    expect(refusals[0] or plan.returncode, "the plan recovers a node that starts:", plan.stdout)
    recovered = refusals[0] and follow(s, refusals[0], path)
    if not refusals[0]:
        before = files_of(s.dir)
        expect(s.recover("--yes").returncode == 1 and files_of(s.dir) == before, "a node that starts needs no recovery")
    expect(recovered or not refusals[0] or kind == "keys", "only the intact file helps:", refusals[0])
    s.serve()
    if s.lacks_slot_0() and (refusal := s.admin("repair", "--accept-loss", "--yes")).returncode:
        s.node.kill()
        recovered = follow(s, refusal.stderr, path)
        s.serve()
    absent = s.served()
    expect(set(absent) <= s.may_lose(kind, path, lost), len(absent), "keys are lost, such as", next(iter(absent), None))
    expect(recovered or all(absent.values()), "keys have disappeared without a refusal:", list(absent))
    expect(not recovered or "aside-recovery-1" in s.admin("status").stdout, "status does not name the old files")
    if absent and not recovered:
        check_salvage(s, absent), s.serve()
    repair = s.admin("repair", "--accept-loss", "--yes")
    expect(set(s.served()) <= set(absent), "the repair has lost readable keys:", repair)


def check_cells(s, cells, check=check_cell):
    failures = []
    for what, harm in cells:
        try:
            check(s, what, harm)
        except AssertionError as error:
            failures.append(f"{what}, {harm}: {str(error)[:900]}")
    expect(not failures, "\n    ".join(failures))


def flip_at(path, at):
    data = bytearray(path.read_bytes())
    data[at] ^= 1
    path.write_bytes(data)


def zero_from(path, at):
    data = path.read_bytes()
    path.write_bytes(data[:at // BLOCK * BLOCK].ljust(len(data), b"\0"))


def places(s, rng):
    """Yields (kind, name, offset). The filter, index, properties and footer are at the end of an SST."""
    for kind, names in s.kinds.items():
        for name in names if kind not in ("engine", "spare log", "keys", "LOCK", "engine/reserve") else ():
            used = used_bytes(s.intact / name)
            ends = (20, 100, 400, 900, 1300, 1700, 2200, 3000) if kind == "rows" else (20, 600) if kind == "records" else ()
            offsets = {min(8, used - 1), rng.randrange(used), *(used - end for end in ends if end < used)} if used else ()
            yield from ((kind, name, at) for at in sorted(offsets))


def add_mishap(s, mishap, spared):
    """Returns the keys that it may cost. The file `spared` already has a flipped bit."""
    if mishap == "no CURRENT":
        (s.dir / "engine/CURRENT").unlink()
    if mishap == "bad records":
        for name in set(s.kinds["records"]) - {spared}:
            flip_at(s.dir / name, 8)
    if mishap == "no wal-end":
        (s.dir / "wal-end").unlink()
    if mishap == "lost log end":
        zero_from(max(s.dir.glob("log-*"), key=used_bytes), s.early_end + BLOCK)
        return set(s.log_end) | set(s.past)
    if mishap != "bad log block":
        return set()
    for before in (100, 400):  # The last bytes may belong to a record without a write.
        flip_at(max(s.dir.glob("log-*"), key=used_bytes), s.log_end["logged5:0"] - before)
    return set(s.log_end) | set(s.past)


def obtain(s, path):
    """Follows the remedies, and returns the keys that then lack their value."""
    if refusal := s.start():
        expect(follow(s, refusal, path), "only the intact file helps:", refusal)
        s.serve()
    if s.lacks_slot_0():
        s.node.kill()
        expect((done := s.recover("--yes", "--salvage")).returncode == 0, done)
        s.serve()
    return set(s.served())


def check_pair(s, place, mishap):
    """The second mishap may cost only its own keys, whatever the flipped bit has cost alone."""
    kind, name, at = place
    s.reset(), flip_at(s.dir / name, at)
    allowed = obtain(s, s.dir / name)
    expect(allowed <= s.may_lose(kind, s.dir / name, range(at, at + 1)), "the bit alone has cost", sorted(allowed))
    s.reset(), flip_at(s.dir / name, at)
    allowed |= add_mishap(s, mishap, name)
    if (kind, mishap) in (("log", "bad records"), ("wal-end", "bad records"), ("records", "no wal-end")):
        allowed |= set(s.log_end) | set(s.past)
    if (kind, mishap) == ("rows", "lost log end"):
        allowed |= s.may_lose(kind, s.dir / name, range(at, at + 1))
    expect((lost := obtain(s, s.dir / name)) <= allowed, len(lost - allowed), "readable keys are lost:", sorted(lost - allowed))


@scenario(limit=120, backends=EPOLL, tag="ci", real_timers=True)
def a_sample_of_harmed_files_costs_no_readable_key(env):
    """The repair of a whole file of rows takes an election for each 256 slots, so that is left out."""
    s = Subject(env)
    cells = [(kind, harm) for kind, harm in s.cells() if kind in (*ENCRYPTED_KINDS, "identity") and (kind != "rows" or harm == "flipped")]
    s.flip(value("stored{app}:7")[200:232]), s.flip(value("stored{06S}:7")[200:232])
    s.serve()
    expect(0 < len(absent := s.served()) < 40, list(absent))
    expect("function libraries" in check_salvage(s, absent))
    check_cells(s, env.rng.sample(cells, 4))


@scenario(limit=900, backends=EPOLL, tag="slow", real_timers=True)
def no_harm_to_any_file_costs_a_readable_key(env):
    s = Subject(env)
    check_cells(s, s.cells())


@scenario(limit=600, backends=EPOLL, tag="slow", real_timers=True)
def no_harm_to_an_encrypted_file_costs_a_readable_key(env):
    s = Subject(env, encrypted=True)
    check_cells(s, [cell for cell in s.cells() if cell[0] in ENCRYPTED_KINDS])


@scenario(limit=600, backends=EPOLL, real_timers=True)
def a_sample_of_pairs_of_mishaps_costs_no_readable_key(env):
    s = Subject(env, encrypted=env.rng.random() < 0.5)
    pairs = list(itertools.product(places(s, env.rng), SECOND_MISHAPS))
    check_cells(s, env.rng.sample(pairs, 10), check_pair)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_salvage_without_records_and_with_a_gap_in_the_log_mixes_no_value(env):
    s = Subject(env)
    allowed = add_mishap(s, "bad records", None) | add_mishap(s, "bad log block", None)
    said = s.recover("--yes", "--salvage").stdout
    expect("EARLIER WRITES" in said and 'the latest writes to the key "changing text"' in said, said)
    s.serve()
    expect(set(s.served()) <= allowed and s.do("GET", "changing text") == value("large text"))


@scenario(limit=180, backends=EPOLL, real_timers=True)
def a_log_that_may_end_before_the_rows_replaces_none_of_them(env):
    s = Subject(env)
    for mishaps in (["lost log end"], ["lost log end", "no wal-end"]):
        s.reset()
        allowed = set().union(*(add_mishap(s, m, None) for m in ("bad records", *mishaps)))
        said = s.recover("--yes", "--salvage").stdout
        s.serve()
        expect((lost := set(s.served())) <= allowed, mishaps, sorted(lost - allowed))
        expect("ONLY ADDS KEYS" in said, said)
    s.reset(), add_mishap(s, "bad records", None), add_mishap(s, "no wal-end", None)
    s.serve("--auto-recover", "salvage")
    expect("deleted keys may return" in (said := s.admin("status").stdout), said)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def damage_to_superseded_records_needs_no_salvage(env):
    s = Subject(env)
    expect(len(s.kinds["records"]) > 1, s.kinds)
    add_mishap(s, "bad records", s.kinds["records"][-1])
    expect("`synod recover" in s.start() and (done := s.recover("--yes")).returncode == 0, done)
    s.serve()
    expect(not s.served())


@scenario(limit=240, backends=EPOLL, real_timers=True)
def a_salvage_without_records_follows_the_log_through_splits_and_merges(env):
    """A kill right after the change mostly precedes its flush. The map may be older than both."""
    s = Subject(env, groups=3)

    def slots():
        return s.node.status()["groups"][1]["slots"]

    for change, waits in itertools.product(("SPLIT", "MERGE"), (False, True)):
        s.reset(), s.serve()
        old_map, keys = (s.dir / "ring").read_bytes(), [f"{change}:{i}" for i in range(120)]
        before = slots()
        for key in keys:
            s.do("SET", key, "before")
        until(30, "the change is accepted", lambda change=change: not isinstance(s.node.do("SYNOD", "GROUP", change, 1), Err))
        until(30, "the slots change", lambda before=before: slots() != before, pause=0)
        for key in keys[:60 * waits]:
            s.do("SET", key, "after")
        s.node.kill()
        for path in s.dir.glob("engine/*.sst"):
            if b"\xff\xff\xffa" in path.read_bytes():
                flip_at(path, 8)
        if waits:
            (s.dir / "ring").write_bytes(old_map)
        expect("records of the replicas" in s.recover("--yes").stderr)
        expect((done := s.recover("--yes", "--salvage")).returncode == 0 and not re.search("the start|STILL WHOLE", done.stdout), done)
        s.serve()
        wrong = [key for i, key in enumerate(keys) if s.do("GET", key) != (b"after" if i < 60 * waits else b"before")]
        expect(not wrong and not s.served(), change, waits, wrong, done.stdout)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_lone_node_without_records_is_salvaged_without_its_map_or_its_identity_too(env):
    s = Subject(env)
    for name in ("ring", "identity"):
        s.reset(), add_mishap(s, "bad records", None), (s.dir / name).unlink()
        expect(not (lost := obtain(s, s.dir / name)), name, lost)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_damaged_member_of_a_cluster_rejoins_as_its_refusal_says(env):
    s = Subject(env, nodes=3)
    s.harm("engine", "older")
    expect("`synod recover --set-aside`" in s.start())
    expect("no majority is lost" in s.recover("--yes").stderr and s.recover("--set-aside").returncode == 0)
    s.serve()
    expect(not s.served())
    first = s.cluster.nodes[0]
    until(30, "another node's status names the old files", lambda: "aside-recovery-1" in s.synod("status", "--at", f"{first.host}:{first.port}").stdout)


@scenario(limit=120, backends=EPOLL)
def a_salvage_keeps_the_whole_values_of_the_slots_of_a_lost_file_and_no_others(env):
    s = Subject(env)
    s.serve()
    members = [value(f"member{i}")[:200] for i in range(100)]
    for name in ("{z}torn", "{z}whole"):
        s.node.do("SADD", name, *members)
        s.node.do("SET", f"{name}-text", "x" * 200000, "EX", 5000)
        s.node.do("SETRANGE", f"{name}-text", 0, "x")  # divides the string into chunks
        if name == "{z}torn":
            s.erase()
    s.node.do("SADD", "{z}torn", "later")
    s.node.do("SETRANGE", "{z}torn-text", 199999, "yz")
    s.node.kill()
    max(s.dir.glob("engine/*.sst"), key=lambda p: p.stat().st_size).unlink()
    done = s.recover("--yes", "--salvage")
    expect("ONLY THE KEYS THAT ARE STILL WHOLE" in done.stdout, done)
    s.serve()
    expect((keys := sorted(s.node.do("KEYS", "{z}*"))) == [b"{z}whole", b"{z}whole-text"], keys)
    expect(set(s.node.do("SMEMBERS", "{z}whole")) == set(members) and s.node.do("GET", "{z}whole-text") == b"x" * 200000)
    expect(0 < s.node.do("TTL", "{z}whole-text") <= 5000)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_salvage_names_an_incomplete_set_and_keeps_the_entries_of_a_stream_without_its_groups(env):
    s = Subject(env)
    s.flip(value("member50")[100:116]), s.flip(value("consumer50")[100:116])
    s.serve()
    expect({"stored set"} <= set(absent := s.served()) and "stored stream" not in absent, absent)
    said = check_salvage(s, absent)
    expect('Lost: the key "{app}set"' in said and 'consumer groups of the key "{app}stream"' in said, said)


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_salvage_combines_survivors_with_different_bad_blocks(env):
    s = Subject(env, nodes=3)
    other = pathlib.Path(s.cluster.nodes[0].dir)
    s.serve()
    expect(s.node.do("DEL", deleted := "stored{app}:9") == 1 and s.node.do("WAIT", 2, 0) == 2)
    s.cluster.kill_all()
    rows = b"".join(p.read_bytes() for p in other.glob("engine/*.sst"))
    needles = sorted((value(f"stored{{app}}:{i}")[200:232] for i in range(60)), key=rows.index)
    s.flip(needles[10]), s.flip(needles[45], other)
    expect("STILL WHOLE" in (done := s.recover("--yes", "--salvage", other)).stdout, done)
    s.serve()
    expect(list(absent := s.served()) == [deleted], absent)


@remedy("set-aside")
def files_that_a_short_manifest_lacks_are_kept_until_the_operator_deletes_them(env, advice):
    s = Subject(env)
    s.serve("--store-scale", "1024")
    s.flush("large-last"), s.node.kill()
    (manifest,) = s.dir.glob("engine/MANIFEST-*")
    before = {p.read_bytes() for p in s.dir.glob("engine/*.sst")}
    manifest.write_bytes(manifest.read_bytes()[:-20])
    s.serve()
    (aside,) = s.dir.glob("aside-*")
    expect(not s.served() and aside.name in s.admin("status").stdout)
    expect((kept := {p.read_bytes() for p in aside.glob("engine/*.sst")}) and kept <= before)
    advice.expect(s.node, "delete the folder")
    expect(aside.name in advice.finding["detail"])
    shutil.rmtree(aside)


@remedy("self-recovered")
def a_device_recovers_by_itself_and_reports_its_loss_until_the_old_files_are_deleted(env, advice):
    s = Subject(env)
    path, _ = s.harm("log", "older")
    data = bytearray((s.intact / path.name).read_bytes())
    at = s.log_end["logged8:0"] // BLOCK * BLOCK
    data[at - BLOCK:at + BLOCK] = bytes(2 * BLOCK)
    path.write_bytes(data)
    expect("`synod recover`" in s.start())
    s.serve("--auto-recover", "yes")
    expect({"logged8:0"} <= set(s.served()) <= {"stored text", "stored list", *(f"logged{i}:0" for i in range(7, 12))})
    s.node.kill()
    s.serve("--auto-recover", "yes")
    expect("has lost all writes after" in s.admin("status").stdout)
    advice.expect(s.node, "delete the folder")
    expect(advice.finding["severity"] == "warning" and "all writes after" in json.dumps(advice.finding))
    (aside,) = s.dir.glob("aside-*")
    shutil.rmtree(aside)


@scenario(limit=180, backends=EPOLL, real_timers=True)
def a_device_with_several_groups_and_an_intact_log_recovers_by_itself_without_a_loss(env):
    s = Subject(env, groups=4)
    for kind in ("identity", "engine/CURRENT"):
        s.harm(kind, "missing")
        s.serve("--auto-recover", "yes")
        expect(not (missing := s.served()), (kind, missing))
        s.node.kill()


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_lone_node_that_never_flushed_does_not_start_empty_without_its_log_and_its_map(env):
    c = env.cluster(nodes=1, groups=1)
    c.up()
    expect(c.execute("SET", "k", "v") == b"OK")
    (node,) = c.nodes
    folder = pathlib.Path(node.dir)
    until(40, "the node has recorded its log's end", lambda: any((folder / "wal-end").read_bytes()[24:32]))
    node.kill()
    for path in (folder / "ring", *folder.glob("log-*")):
        path.unlink()
    node.start()
    until(30, "the node exits", lambda: not node.alive())
    expect("the write-ahead log is missing" in node.log_text())


@scenario(limit=120, backends=EPOLL, real_timers=True)
def a_node_that_had_peers_never_recovers_by_itself(env):
    s = Subject(env, nodes=3)
    s.cluster.kill_all()
    s.harm("engine/CURRENT", "missing")
    before, s.node.start_args = files_of(s.dir), []
    expect("other nodes" in s.start("--auto-recover", "salvage") and files_of(s.dir) == before)


if __name__ == "__main__":
    main()
