"""Helpers for the job tests: JOB commands, test data with its expected results, worker processes,
and checks that a job leaves nothing behind.
"""
import os
import random
import re
import signal
import threading
import time

from harness import Err, expect, until

HERE = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(HERE))
ENDED = ("done", "failed", "cancelled")
TRANSIENT = ("TRYAGAIN", "CLUSTERDOWN", "UNKNOWN")

# Lua that uses a fixed amount of CPU time, so that a test can observe a running job on any machine.
SPIN = "local function spin(ms) local t = os.clock() while (os.clock() - t) * 1000 < ms do end end\n"


def example(name):
    with open(os.path.join(ROOT, "examples", "jobs", name + ".lua"), encoding="utf-8") as f:
        return f.read()


def pairs(flat):
    return dict(zip(flat[::2], flat[1::2]))


def text(value):
    return value.decode("utf-8", "replace") if isinstance(value, bytes) else value


class Result:
    def __init__(self, reply):
        whole = pairs(reply)
        expect(set(whole) == {b"rows", b"notes"}, "expected a map of rows and notes, got", repr(reply)[:200])
        self.rows = [tuple(r) for r in whole[b"rows"]]
        self.notes = pairs(whole[b"notes"])

    def dict(self):
        expect(len({r[0] for r in self.rows}) == len(self.rows), "a key occurs twice")
        return dict(self.rows)


class Jobs:
    """Sends JOB commands through any running node and retries transient errors."""

    def __init__(self, c):
        # paused: a node that is stopped with SIGSTOP and must not be contacted
        self.c, self.paused = c, None

    def any(self):
        return next(n for n in self.c.nodes if n.alive() and n is not self.paused)

    def pause(self, n):
        n.pause()
        self.paused = n

    def resume(self):
        self.paused.resume()
        self.paused = None

    def do(self, *args, node=None, seconds=30):
        def attempt():
            reply = (node or self.any()).do("JOB", *args, timeout=max(15.0, seconds))
            return None if isinstance(reply, Err) and reply.startswith(TRANSIENT) else [reply]
        return until(seconds, "JOB " + " ".join(str(w)[:40] for w in args), attempt, pause=0.02)[0]

    def submit(self, name, *args, node=None):
        got = self.do("SUBMIT", name, *args, node=node)
        expect(isinstance(got, bytes) and re.fullmatch(rb"[0-9a-f]{16}", got), f"JOB SUBMIT {name} returned", repr(got))
        return got

    def status(self, name, node=None):
        got = self.do("STATUS", name, node=node)
        expect(isinstance(got, list), f"JOB STATUS {name} returned", repr(got))
        return {text(k): text(v) for k, v in pairs(got).items()}

    def state(self, name):
        return self.status(name)["state"]

    def log(self, name):
        return [text(line) for line in self.do("LOG", name)]

    def explain(self, name):
        return f"{self.status(name)}; " + " | ".join(self.log(name)[-12:])

    def ended(self, name, seconds=60):
        """Waits until the job ends and returns its final state."""
        def poll():
            state = self.state(name)
            return state if state in ENDED else None
        try:
            return until(seconds, f"job {name} ends", poll)
        except AssertionError as late:
            raise AssertionError(f"{late}: {self.explain(name)}") from None

    def done(self, name, seconds=60):
        state = self.ended(name, seconds)
        expect(state == "done", f"job {name} is {state}, not done:", self.explain(name))
        return self

    def failed(self, name, *texts, seconds=60):
        state = self.ended(name, seconds)
        expect(state == "failed", f"job {name} is {state}, not failed:", self.explain(name))
        error = self.status(name)["error"]
        expect(all(s in error for s in texts), f"job {name} failed with '{error}', expected", texts)
        return error

    def result(self, name):
        got = self.do("RESULT", name)
        expect(isinstance(got, list), f"JOB RESULT {name} returned", repr(got))
        return Result(got)

    def run(self, *query, node=None):
        got = self.do("RUN", *query, node=node, seconds=60)
        expect(isinstance(got, list), f"JOB RUN {' '.join(map(str, query))} returned", repr(got))
        return Result(got)

    def wait_state(self, name, *states, seconds=30):
        """Polls until the job is in one of `states` and returns that state. Returns None if the job
        ends first.
        """
        def poll():
            state = self.state(name)
            return state if state in states or state in ENDED else None
        state = until(seconds, f"job {name} is in {states}", poll, pause=0.001)
        return state if state in states else None

    def forget(self, *names):
        for name in names:
            expect(self.do("FORGET", name) == b"OK", f"JOB FORGET {name} failed")

    def owner(self):
        """Returns the node that leads group 0, which owns the jobs."""
        def known():
            return next(g["leader"] for g in self.any().status()["groups"] if g["id"] == 0)
        return self.c.by_id(until(15, "a leader of group 0 is known", known))


# ---- concurrent calls ----

def concurrently(calls):
    """Runs each call in its own thread, starting them together. Returns their results."""
    answers = [None] * len(calls)
    barrier = threading.Barrier(len(calls))

    def one(i):
        barrier.wait()
        answers[i] = calls[i]()
    threads = [threading.Thread(target=one, args=(i,)) for i in range(len(calls))]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    return answers


# ---- leaked resources ----

def children(pid):
    results = []
    try:
        for task in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{task}/children", encoding="ascii") as f:
                results += [int(p) for p in f.read().split()]
    except OSError:
        pass
    return results


def named(pids, name):
    """Returns the pids whose process name is `name`, including zombies."""
    results = []
    for pid in pids:
        try:
            with open(f"/proc/{pid}/comm", encoding="ascii") as f:
                if f.read() == name + "\n":
                    results.append(pid)
        except OSError:
            pass
    return results


def workers(node):
    """Returns the pids of a node's worker processes."""
    return named(children(node.process.pid), "job-worker")


def unnamed_files(node):
    """Returns the node's open O_TMPFILE files in its data directory: spill files and map outputs.
    """
    results = []
    for fd in os.listdir(f"/proc/{node.process.pid}/fd"):
        try:
            to = os.readlink(f"/proc/{node.process.pid}/fd/{fd}")
        except OSError:
            continue
        if re.fullmatch(re.escape(node.dir) + r"/#\d+ \(deleted\)", to):
            results.append(to)
    return results


def tasks(node):
    """Returns the node's [running tasks, waiting tasks, bytes of map output]."""
    info = dict(line.split(":") for line in text(node.do("INFO", "jobs")).split() if ":" in line)
    return [int(info[name]) for name in ("job_tasks_running", "job_tasks_waiting", "job_output_bytes")]


def expect_nothing_left(c, seconds=30):
    """Waits until no node has a job, worker, temporary file or snapshot. Finished jobs may remain
    in the history.
    """
    jobs = Jobs(c)

    def clean():
        for n in [n for n in c.nodes if n.alive()]:
            expect(jobs.do("LIST", node=n) == [], f"JOB LIST through node {n.number} shows", jobs.do("LIST", node=n))
            expect(n.do("SNAPSHOT", "LIST") == [], f"SNAPSHOT LIST through node {n.number} shows", n.do("SNAPSHOT", "LIST"))
            kept = children(n.process.pid)  # only the fork server may remain
            expect(kept == named(kept, "job-nursery")[:1], f"node {n.number} has children", kept)
            expect(unnamed_files(n) == [], f"node {n.number} has open temporary files:", unnamed_files(n))
            expect(not any(tasks(n)), f"node {n.number} has [running tasks, waiting tasks, output bytes]:", tasks(n))
        return True
    until(seconds, "the jobs have released all resources", clean, pause=0.1)


def forget_all(c):
    """Forgets all finished jobs, which exercises the deletion of their rows in group 0."""
    jobs = Jobs(c)
    jobs.forget(*[pairs(job)[b"name"] for job in jobs.do("HISTORY")])
    expect(jobs.do("HISTORY") == [], "the job history is not empty")


# ---- data ----

def load(c, commands, node=None):
    """Sends the commands in pipelines of 500 and retries those that fail."""
    commands = list(commands)
    with (node or c.any()).conn(30) as conn:
        for at in range(0, len(commands), 500):
            left = commands[at:at + 500]
            for _ in range(100):
                left = [c for c, r in zip(left, conn.pipeline(left)) if isinstance(r, Err)]
                if not left:
                    break
                time.sleep(0.05)
            expect(not left, "a command keeps failing:", repr(left[:1])[:200])


WORDS = [a + b + c for a in ("ba", "do", "ki") for b in ("lu", "me", "ra") for c in ("so", "tu", "xi", "wo")]


def documents(count, seed=7, length=20, prefix="doc:"):
    """Returns {key: ASCII text}."""
    choose = random.Random(seed)
    return {f"{prefix}{i}".encode(): ", ".join(choose.choices(WORDS, k=length)).encode() for i in range(count)}


def packages():
    """Returns the bundled package sample as {key: {field: value}}."""
    results = {}
    with open(os.path.join(ROOT, "examples", "data", "packages.sample"), "rb") as f:
        for paragraph in f.read().split(b"\n\n"):
            fields = {}
            for line in re.sub(rb"\n[ \t]", b" ", paragraph).splitlines():
                name, colon, value = line.partition(b":")
                if colon:
                    fields[name] = value.strip()
            if b"Package" in fields:
                results[b"pkg:" + fields[b"Package"]] = fields
    return results


def as_commands(data):
    for key, value in data.items():
        if isinstance(value, dict):
            yield ("HSET", key, *[w for field in value.items() for w in field])
        else:
            yield ("SET", key, value)


def word_counts(texts):
    count = {}
    for t in texts:
        for w in re.findall(rb"[A-Za-z]+", t):
            count[w.lower()] = count.get(w.lower(), 0) + 1
    return count


def as_rows(counts):
    return {k: str(v).encode() for k, v in counts.items()}


def read_prefix(node, prefix):
    """Returns {key without the prefix: value} for all string keys that start with `prefix`."""
    keys, cursor = [], b"0"
    with node.conn(30) as conn:
        while True:
            cursor, some = conn.do("SCAN", cursor, "MATCH", prefix + "*", "COUNT", 1000)
            keys += some
            if cursor == b"0":
                break
        keys = sorted(set(keys))
        values = []
        for at in range(0, len(keys), 500):
            values += conn.pipeline([("GET", k) for k in keys[at:at + 500]])
    return {k[len(prefix):]: v for k, v in zip(keys, values)}


def kill_worker(pid):
    try:
        os.kill(pid, signal.SIGKILL)
        return True
    except ProcessLookupError:
        return False


# ---- slow jobs that a test can interrupt ----

DOCS = documents(300)
COUNTS = as_rows(word_counts(DOCS.values()))


def cluster_with_docs(env):
    """Starts a cluster and loads DOCS. Returns (cluster, Jobs)."""
    c = env.cluster(groups=8).up()
    jobs = Jobs(c)
    load(c, as_commands(DOCS))
    return c, jobs
WORDS = SPIN + """
function map(k, v, emit) spin(%d) for w in v:gmatch('%%a+') do emit(w, 1) end end
function reduce(w, counts, emit)
  local n = 0
  for c in counts do n = n + c end
  spin(%d)
  emit(w, n)
end
"""
PUBLISHES = "function task(i, n, emit) for k = 1, 2000 do emit(i .. ':' .. k, ('x'):rep(1500) .. k) end end\n" \
    "function reduce(k, vs, emit) emit(k, vs()) end"
PUBLISHED = {f"{i}:{k}".encode(): b"x" * 1500 + str(k).encode() for i in range(4) for k in range(1, 2001)}


def submit_slow(jobs, name, state):
    """Submits a job that stays in `state` long enough to be observed. Returns the expected contents
    of the keys under `name:`.
    """
    if state == "committing":
        jobs.submit(name, "TASKS", 4, "LUA", PUBLISHES, "INTO", f"{name}:")
        return PUBLISHED
    ms = {"cut": (0, 0), "map": (15, 0), "reduce": (0, 60)}[state]
    jobs.submit(name, "MAP", "LUA", WORDS % ms, "MATCH", "doc:*", "PARTITIONS", 6, "INTO", f"{name}:")
    return COUNTS


def catch_job(c, jobs, state, paused=None):
    """Submits jobs until one is observed in `state`. Returns (name, expected result). For the
    snapshot state, pauses the node `paused` so that the snapshot cannot complete.
    """
    for round_number in range(20):
        name = f"{state}{round_number}"
        if state == "cut":
            jobs.pause(paused)
        expected = submit_slow(jobs, name, state)
        if jobs.wait_state(name, state):
            return name, expected
        if state == "cut":
            jobs.resume()
        jobs.done(name)
        jobs.forget(name)
    raise AssertionError(f"no job was ever seen in {state}")


def expect_exact(c, jobs, name, expected, seconds=60):
    jobs.done(name, seconds)
    got = read_prefix(c.any(), f"{name}:")
    expect(got == expected, f"{name}: got {len(got)} keys, expected {len(expected)}; differing values:", [(k, v[:40], expected.get(k, b"")[:40]) for k, v in got.items()
                                                                                      if expected.get(k) != v][:3], jobs.log(name)[-8:])
    for n in c.nodes:  # write a marker that a second publication would overwrite
        if n.alive():
            expect(n.do("SET", f"{name}:{next(iter(expected)).decode()}", "mine") == b"OK")
            break


def expect_not_republished(c, name, expected):
    key = f"{name}:{next(iter(expected)).decode()}"
    expect(c.any().do("GET", key) == b"mine", f"{key} was written again after the job was done")


def failed_cleanly(c, jobs, name):
    """Returns False if the job succeeded. Otherwise checks that it failed because its snapshot was
    lost and that it wrote nothing.
    """
    if jobs.ended(name) == "done":
        return False
    jobs.failed(name, "snapshot")
    expect(read_prefix(c.any(), f"{name}:") == {}, f"{name} failed but wrote keys")
    return True
