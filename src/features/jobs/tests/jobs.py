#!/usr/bin/env python3
"""Jobs on real clusters. Compares the example jobs and every built-in query with Python loops over
the same data, and checks the replies of the JOB commands.

Usage: PYTHONPATH=tests/real jobs.py SYNOD [--long]
"""
import math
import random
import re
import sys
import threading
from collections import Counter, defaultdict
from fractions import Fraction

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, scenario, until
from jobkit import (Jobs, as_commands, as_rows, concurrently, documents, example, forget_all, load, expect_nothing_left, packages, pairs, read_prefix, word_counts)


# ---- the examples ----

def needed(data):
    count = Counter()
    for fields in data.values():
        count.update(set(re.findall(rb"([A-Za-z0-9.+-]+)[^,|]*", fields.get(b"Depends", b""))))
    best = sorted(count, key=lambda name: (-count[name], name))[:10]
    return [(b"%2d %s" % (i, name), b"%d" % count[name]) for i, name in enumerate(best, 1)]


def index(docs):
    keys = defaultdict(set)
    for key, content in docs.items():
        for word in re.findall(rb"[A-Za-z]+", content.lower()):
            keys[word].add(key)
    return {word: b" ".join(sorted(k)) for word, k in keys.items()}


def shop(users, orders):
    choose = random.Random(3)
    data = {b"user:%d" % u: {b"id": b"u%d" % u, b"name": b"name%d" % u} for u in range(users)}
    for o in range(orders):  # some orders refer to users that do not exist
        data[b"order:%d" % o] = {b"user": b"u%d" % choose.randrange(users + 2), b"sum": b"%d" % choose.randrange(10000)}
    return data


def bills(data):
    names = {v[b"id"]: v[b"name"] for k, v in data.items() if k.startswith(b"user:")}
    return {k[6:]: names[v[b"user"]] + b" owes " + v[b"sum"] for k, v in data.items() if k.startswith(b"order:") and v[b"user"] in names}


@scenario(limit=90, tag="slow", real_timers=True)
def the_example_jobs_match_python_loops(env):
    c = env.cluster(groups=8).up()
    jobs = Jobs(c)
    pkgs, docs, sales = packages(), documents(400), shop(40, 300)
    for data in (pkgs, docs, sales):
        load(c, as_commands(data))
    jobs.submit("words", "MAP", "LUA", example("word_count"), "COMBINE", "SUM", "REDUCE", "SUM", "MATCH", "doc:*", "INTO", "count:")
    jobs.submit("words2", "MAP", "LUA", example("word_count"), "MATCH", "pkg:*", node=c.nodes[1])
    jobs.submit("index", "MAP", "LUA", example("inverted_index"), "MATCH", "doc:*", "TYPE", "string", "INTO", "word:", node=c.nodes[2])
    jobs.submit("needed", "MAP", "LUA", example("top_dependencies"), "MATCH", "pkg:*", "PARTITIONS", 1, "RETURN")
    jobs.submit("joined", "MAP", "LUA", example("join"), "MATCH", "*:*", "TYPE", "hash", "INTO", "bill:")
    jobs.submit("pi", "TASKS", 6, "LUA", example("monte_carlo_pi"))
    jobs.submit("pi again", "TASKS", 6, "LUA", example("monte_carlo_pi"), "PARTITIONS", 2)
    for name in ("words", "words2", "index", "needed", "joined", "pi", "pi again"):
        jobs.done(name)
    expect(read_prefix(c.nodes[0], "count:") == as_rows(word_counts(docs.values())), "words")
    counts = word_counts(v for fields in pkgs.values() for v in fields.values())
    expect(jobs.result("words2").dict() == as_rows(counts), "wrong word counts for hashes")
    expect(jobs.result("words2").rows == sorted(jobs.result("words2").rows), "the rows are not sorted by key")
    expect(read_prefix(c.nodes[1], "word:") == index(docs), "index")
    expect(jobs.result("needed").rows == needed(pkgs), "needed:", jobs.result("needed").rows, needed(pkgs))
    expect(read_prefix(c.nodes[2], "bill:") == bills(sales), "joined")
    pi = jobs.result("pi").dict()
    expect(pi == jobs.result("pi again").dict(), "two runs with the same random numbers gave different results")
    expect(abs(float(pi[b"pi"]) - math.pi) < 5 * 1.642 / math.sqrt(6e6), pi)
    expect_nothing_left(c)
    forget_all(c)
    c.expect_equal_digests()


# ---- queries ----

def number(value):
    try:
        return Fraction(value.decode()) if re.fullmatch(rb"-?\d+(\.\d+)?", value) else None
    except UnicodeDecodeError:
        return None


def format_double(v):
    """Formats a double as synod does."""
    return repr(int(v)).encode() if v == int(v) else repr(float(v)).encode()


def values_of(data, field):
    return [(k, v[field]) for k, v in sorted(data.items()) if field in v]


def near(a, b):
    return math.isclose(float(a), float(b), rel_tol=1e-14)


def check_numbers(jobs, data, run_query):
    sizes = [int(number(v)) for _, v in values_of(data, b"Size")]
    expect(len(sizes) > 100, "the sample has too few sizes")
    records = str(len(data)).encode()
    for op, expected in (("SUM", sum(sizes)), ("MIN", min(sizes)), ("MAX", max(sizes))):
        got = run_query(op, "FIELD", "Size")
        expect(got.rows == [(op.lower().encode(), str(expected).encode())], op, got.rows, expected)
        expect(got.notes[b"records"] == records and got.notes[b"values"] == b"%d" % len(sizes), got.notes)
    got = run_query("AVG", "FIELD", "Size")
    expect(got.rows[0][0] == b"avg" and near(got.rows[0][1], Fraction(sum(sizes), len(sizes))), "AVG", got.rows)
    expect(run_query("COUNT").rows == [(b"count", records)], "COUNT")
    expect(run_query("COUNT", "FIELD", "Tag").rows == [(b"count", b"%d" % len(values_of(data, b"Tag")))], "COUNT FIELD")
    skips = run_query("SUM", "FIELD", "Version")  # only some versions are numbers
    versions = [number(v) for _, v in values_of(data, b"Version")]
    expect(near(skips.rows[0][1], sum(v for v in versions if v is not None)), "SUM of versions", skips.rows)
    expect(skips.notes[b"skipped"] == b"%d" % sum(v is None for v in versions), skips.notes)
    ranks = sorted(sizes)
    got = run_query("QUANTILES", "FIELD", "Size")
    expect(got.notes[b"method"] == b"exact" and len(got.rows) == 12, got.notes)
    for q, v in got.rows:
        at = max(0, math.ceil(float(q) * len(ranks)) - 1)
        expect(int(v) == ranks[at], f"quantile {q} is {v}, not {ranks[at]}")
    got = run_query("HISTOGRAM", "STEP", 50000, "FIELD", "Size")
    width = int(got.notes[b"width"])
    expected = Counter(s // width * width for s in sizes)
    expect(width % 50000 == 0 and [(int(a), int(n)) for a, n in got.rows] == sorted(expected.items()), "HISTOGRAM", got.rows)


def check_groups(data, run_query):
    size = {k: int(v) for k, v in values_of(data, b"Size")}
    groups = defaultdict(list)
    for key, section in values_of(data, b"Section"):
        groups[section].append(key)
    for op, fn in (("COUNT", len), ("SUM", lambda k: sum(size[x] for x in k)), ("MIN", lambda k: min(size[x] for x in k)),
                   ("MAX", lambda k: max(size[x] for x in k))):
        args = (op, "BY", "Section") if op == "COUNT" else (op, "FIELD", "Size", "BY", "Section")
        got = run_query(*args)
        expected = [(s, b"%d" % fn(k)) for s, k in sorted(groups.items())]
        expect(got.rows == expected, args, got.rows[:4], expected[:4])
    expect(run_query("GROUP", "BY", "Section").rows == [(s, b"%d" % len(k)) for s, k in sorted(groups.items())], "GROUP")
    parts = Counter(k.split(b":")[0] for k in data)
    expect(run_query("GROUP", "COUNT", "BY", "PART", 1).rows == [(p, b"%d" % n) for p, n in sorted(parts.items())], "BY PART")


def check_rows(data, run_query):
    top = sorted(((-int(v), k) for k, v in values_of(data, b"Size")))[:25]
    expect(run_query("TOP", 25, "FIELD", "Size").rows == [(k, b"Size", b"%d" % -v) for v, k in top], "TOP")
    sections = {v for _, v in values_of(data, b"Section")}
    got = run_query("DISTINCT", "FIELD", "Section")
    expect(got.rows == [(b"distinct", b"%d" % len(sections))] and got.notes[b"method"] == b"exact", "DISTINCT", got.rows)
    got = run_query("GREP", "game", "FIELD", "Tag")
    expect([r[0] for r in got.rows] == [k for k, v in values_of(data, b"Tag") if b"game" in v], "GREP", got.rows)
    expect(all(r[1] == b"Tag" and b"game" in r[2] for r in got.rows) and got.rows, "GREP shows", got.rows[:2])


@scenario(limit=120, real_timers=True, tag="ci")
def each_query_matches_a_python_loop(env):
    c = env.cluster(groups=8).up()
    jobs = Jobs(c)
    data, sales = packages(), shop(30, 200)
    load(c, as_commands(data))
    load(c, as_commands(sales))
    load(c, (("SET", f"pkg:{i}", i) for i in range(50)))  # strings, which TYPE hash must exclude
    at = iter(range(1 << 30))

    def run_query(*query):
        return jobs.run(*query, "MATCH", "pkg:*", "TYPE", "hash", node=c.nodes[next(at) % 3])
    check_numbers(jobs, data, run_query)
    check_groups(data, run_query)
    check_rows(data, run_query)
    expect_nothing_left(c)
    expect(jobs.do("HISTORY") == [], "JOB RUN left entries in the history:", jobs.do("HISTORY"))
    jobs.submit("q", "MAP", "SUM", "FIELD", "Size", "BY", "Section", "MATCH", "pkg:*", "TYPE", "hash", "PARTITIONS", 5, "INTO", "sum:")
    sums = Counter()
    for key, section in values_of(data, b"Section"):
        sums[section] += int(data[key].get(b"Size", 0))
    jobs.done("q")
    expect(read_prefix(c.nodes[1], "sum:") == as_rows(sums), "a query's rows INTO keys")
    expect_nothing_left(c)


@scenario(limit=90, backends=("epoll",), real_timers=True)
def queries_over_many_strings_are_exact_or_within_their_error_bound(env):
    c = env.cluster(groups=8).up()
    jobs, choose = Jobs(c), random.Random(11)
    values = [choose.randrange(-10**15, 10**15) for _ in range(30000)]
    load(c, (("SET", f"n:{i}", v) for i, v in enumerate(values)))
    expect(jobs.run("SUM", "MATCH", "n:*").rows == [(b"sum", b"%d" % sum(values))], "the sum of integers is not exact")
    expect(jobs.run("COUNT").rows == [(b"count", b"30000")])
    top = sorted(((-v, f"n:{i}".encode()) for i, v in enumerate(values)))[:1000]
    expect([(r[0], int(r[2])) for r in jobs.run("TOP", 1000).rows] == [(k, -v) for v, k in top], "TOP 1000")
    ranks = sorted(values)
    for q, v in jobs.run("QUANTILES").rows:
        lo = sum(1 for x in ranks if x < float(v)) / len(ranks)
        expect(abs(lo - float(q)) <= 0.006, f"quantile {q}: {v} has rank {lo}")
    expect(jobs.run("DISTINCT").rows == [(b"distinct", b"%d" % len(set(values)))])
    groups = Counter(k.split(b":")[1][:0] + k.split(b":")[0] for k in (f"n:{i}".encode() for i in range(30000)))
    expect(jobs.run("GROUP", "BY", "PART", 1).rows == [(b"n", b"%d" % groups[b"n"])])
    # one group per key: a large result that is sent in many pieces
    got = jobs.run("GROUP", "SUM", "BY", "PART", 2, "MATCH", "n:1*")
    expected = sorted((f"{i}".encode(), b"%d" % v) for i, v in enumerate(values) if str(i).startswith("1"))
    expect(got.rows == expected, "wrong result with one group per key", len(got.rows), len(expected))
    expect_nothing_left(c)


# ---- binary data ----

@scenario(limit=60, real_timers=True)
def keys_and_values_may_be_any_bytes(env):
    c = env.cluster(groups=4).up()
    jobs, choose = Jobs(c), random.Random(5)
    odd = [b"\xff\xfe", b"\x00", b"\r\n", b"\xc3\x28", b"\xed\xa0\x80", b"\xf0\x9f\x92", b"$-1\r\n", b" ", b"'\"\\", b""]
    data = {b"b:" + k: k[::-1] for k in odd}
    data.update({b"b:" + choose.randbytes(choose.randrange(1, 300)): choose.randbytes(choose.randrange(5000)) for _ in range(300)})
    load(c, as_commands(data))
    jobs.submit(b"\xffname\x00", "MAP", "LUA", "function map(k, v, emit) emit(k, v) end\nfunction reduce(k, vs, emit) "
                "for v in vs do emit(k, v) end end", "MATCH", "b:*", "INTO", b"\xfe:")
    jobs.done(b"\xffname\x00")
    with c.nodes[1].conn() as conn:
        got = conn.pipeline([("GET", b"\xfe:" + k) for k in data])
    expect(got == list(data.values()), "the job changed binary data")
    expect(jobs.run("COUNT", "MATCH", b"b:\xff*").rows == [(b"count", b"%d" % sum(k.startswith(b"b:\xff") for k in data))])
    grep = jobs.run("GREP", b"\xff\xfe"[::-1], "MATCH", "b:*")
    expect([r[0] for r in grep.rows] == sorted(k for k, v in data.items() if b"\xfe\xff" in v), "GREP of bytes", grep.rows[:2])
    expect_nothing_left(c)


# ---- commands ----

WRONG = (
    (("SUBMIT",), "wrong number of arguments"), (("SUBMIT", "x"), "wrong number of arguments", "the job has no MAP or TASKS clause"),
    (("SUBMIT", "", "MAP", "COUNT"), "name is empty"), (("SUBMIT", "n" * 129, "MAP", "COUNT"), "too long"),
    (("SUBMIT", "x", "MAP"), "wrong number of arguments"), (("SUBMIT", "x", "MAP", "MEDIAN"), "unknown query"), (("SUBMIT", "x", "MAP", "LUA"), "LUA"),
    (("SUBMIT", "x", "MAP", "LUA", ""), "empty source"), (("SUBMIT", "x", "MAP", "LUA", b"\x1bLJ"), "bytecode"),
    (("SUBMIT", "x", "REDUCE", "SUM"), "the job has no MAP or TASKS clause"), (("SUBMIT", "x", "MAP", "COUNT", "REDUCE", "SUM"), "cannot be used with a built-in query"),
    (("SUBMIT", "x", "MAP", "COUNT", "PARTITIONS", 0), "out of range"), (("SUBMIT", "x", "MAP", "COUNT", "PARTITIONS", "two"), "not an integer"),
    (("SUBMIT", "x", "TASKS", 0, "LUA", "s"), "out of range"), (("SUBMIT", "x", "TASKS", 3, "LUA", "s", "MATCH", "a*"), "cannot be used with TASKS"),
    (("SUBMIT", "x", "MAP", "COUNT", "LIMITS"), "LIMITS requires"), (("SUBMIT", "x", "MAP", "COUNT", "LIMITS", "MEMORY", "1k"), "out of range"),
    (("SUBMIT", "x", "MAP", "COUNT", "INTO"), "INTO"), (("SUBMIT", "x", "MAP", "COUNT", "SNAPSHOT", "abc"), "invalid snapshot id"),
    (("RUN",), "wrong number of arguments"), (("RUN", "MEDIAN"), "unknown query 'MEDIAN'"), (("RUN", "TOP", 0), "out of range"),
    (("RUN", "COUNT", "INTO", "x"), "unknown option 'INTO'"), (("RUN", "COUNT", "TYPE", "table"), "unknown type"),
    (("RUN", "GROUP"), "requires a BY clause"), (("RUN", "TOP", 5, "BY", "f"), "BY cannot be used with"), (("RUN", "JOIN", "a*"), "JOIN was removed"),
    (("STATUS",), "wrong number of arguments"), (("STATUS", "a", "b"), "wrong number of arguments"), (("STATUS", "none"), "NOJOB"),
    (("LIST", "x"), "wrong number of arguments"), (("HISTORY", "x"), "wrong number of arguments"),
    (("CANCEL",), "wrong number of arguments"), (("CANCEL", "none"), "NOJOB"), (("CANCEL", "a", "b"), "wrong number of arguments"),
    (("RESULT",), "wrong number of arguments"), (("RESULT", "none"), "NOJOB"), (("LOG",), "wrong number of arguments"), (("LOG", "none"), "NOJOB"),
    (("WAIT",), "wrong number of arguments"), (("WAIT", "none"), "NOJOB"), (("WAIT", "none", "soon"), "milliseconds"),
    (("WAIT", "none", -1), "milliseconds"), (("WAIT", "none", 1, 2), "milliseconds", "wrong number"), (("FORGET",), "wrong number of arguments"),
    (("FORGET", "none"), "NOJOB"), (("DANCE",), "unknown subcommand"), ((), "wrong number of arguments"))


@scenario(limit=60, backends=("uring",), real_timers=True)
def invalid_job_commands_get_specific_errors(env):
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    for i, (args, *texts) in enumerate(WRONG):
        got = c.nodes[i % 3].do("JOB", *args)
        expect(isinstance(got, Err) and any(s.lower() in got.lower() for s in texts), "JOB", *args, "returned", repr(got), "expected one of", texts)
    expect(isinstance(jobs.do("HELP"), list), "JOB HELP")
    unknown = c.nodes[0].do("JOB", "RUN", "COUNT", "SNAPSHOT", "00000000deadbeef")
    expect(isinstance(unknown, Err) and unknown.startswith("JOBFAILED") and "snapshot" in unknown, "a job on an unknown snapshot returned", unknown)
    jobs.submit("slow", "TASKS", 1, "LUA", "function task(i, n, emit) local t = os.clock() while os.clock() - t < 3 do end emit('a', 1) end",
                "REDUCE", "SUM")
    for args, texts in ((("RESULT", "slow"), "JOBRUNS"), (("FORGET", "slow"), "JOBRUNS")):
        got = jobs.do(*args)
        expect(isinstance(got, Err) and got.startswith(texts), args, got)
    expect(jobs.do("WAIT", "slow", 50) is None, "WAIT did not time out")
    expect([pairs(j)[b"name"] for j in jobs.do("LIST")] == [b"slow"], "LIST does not show the running job")
    expect(jobs.do("WAIT", "slow", 20000) == b"done", "WAIT did not return the final state")
    got = jobs.do("CANCEL", "slow")
    expect(isinstance(got, Err) and "ended" in got, "CANCEL of a finished job returned", got)
    expect(jobs.result("slow").dict() == {b"a": b"1"})
    jobs.submit("into", "MAP", "COUNT", "INTO", "k:")
    jobs.done("into")
    got = jobs.do("RESULT", "into")
    expect(isinstance(got, Err) and "'k:'" in got, "RESULT of a job with INTO returned", got)
    jobs.forget("slow", "into")
    expect(jobs.do("STATUS", "slow").startswith("NOJOB"))
    expect_nothing_left(c)


@scenario(limit=60, backends=("epoll",), real_timers=True)
def repeated_submissions_of_a_name_create_one_job(env):
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    load(c, (("SET", f"k:{i}", i) for i in range(100)))
    first = jobs.submit("j", "MAP", "COUNT", "MATCH", "k:*")
    expect(jobs.submit("j", "MAP", "COUNT", "MATCH", "k:*", node=c.nodes[2]) == first, "an identical submission created another job")
    other = jobs.do("SUBMIT", "j", "MAP", "COUNT", "MATCH", "l:*")
    expect(isinstance(other, Err) and other.startswith("JOBEXISTS"), "a different job with the same name returned", other)
    jobs.done("j")
    expect(jobs.submit("j", "MAP", "COUNT", "MATCH", "k:*") == first, "an identical submission after the job finished created another job")
    for round_number in range(env.scale(5, 30)):
        same = concurrently([lambda n=n: jobs.do("SUBMIT", f"same{round_number}", "MAP", "COUNT", "MATCH", "k:*", node=n) for n in c.nodes + c.nodes])
        expect(len(set(same)) == 1 and isinstance(same[0], bytes), "concurrent identical submissions returned", same)
        differ = concurrently([lambda n=n: jobs.do("SUBMIT", f"differ{round_number}", "MAP", "COUNT", "MATCH", f"k:{n.number}*", node=n) for n in c.nodes])
        won = [d for d in differ if not isinstance(d, Err)]
        expect(len(won) == 1 and all(d.startswith("JOBEXISTS") for d in differ if isinstance(d, Err)), "concurrent different submissions returned", differ)
        winner = next(n for n, d in zip(c.nodes, differ) if not isinstance(d, Err))
        jobs.done(f"same{round_number}").done(f"differ{round_number}")
        expect(jobs.result(f"same{round_number}").rows == [(b"count", b"100")])
        expected = sum(str(i).startswith(str(winner.number)) for i in range(100))
        expect(jobs.result(f"differ{round_number}").rows == [(b"count", b"%d" % expected)], "the result does not match the accepted submission")
        jobs.forget(f"same{round_number}", f"differ{round_number}")
    jobs.forget("j")
    again = jobs.submit("j", "MAP", "COUNT", "MATCH", "l:*")
    expect(again != first, "a forgotten name still refers to the old job")
    jobs.done("j")
    expect_nothing_left(c)


@scenario(limit=60, backends=("epoll",), real_timers=True)
def a_job_reads_a_consistent_snapshot_and_does_not_drop_a_given_one(env):
    c = env.cluster(groups=8).up()
    jobs = Jobs(c)
    load(c, (("SET", f"k:{i}", i) for i in range(2000)))
    snapshot = c.nodes[0].do("SNAPSHOT", "CREATE")
    expect(not isinstance(snapshot, Err), snapshot)
    load(c, (("SET", f"k:{i}", 1000000) for i in range(2000)))
    load(c, (("SET", f"k:{i}", 1000000) for i in range(2000, 2500)))
    for n in c.nodes:
        expect(jobs.run("SUM", "MATCH", "k:*", "SNAPSHOT", snapshot, node=n).rows == [(b"sum", b"%d" % sum(range(2000)))], "wrong sum in the given snapshot")
        expect(jobs.run("SUM", "MATCH", "k:*", node=n).rows == [(b"sum", b"2500000000")], "wrong sum of the current data")
    # A job drops its own snapshot shortly after its reply.
    until(20, "only the given snapshot is left", lambda: [s[1] for s in c.nodes[1].do("SNAPSHOT", "LIST")] == [snapshot])
    expect(c.nodes[2].do("SNAPSHOT", "DROP", snapshot) == 1)
    stop = threading.Event()

    def swap():  # transfers between two keys that sum to 100
        with c.nodes[1].conn() as conn:
            while not stop.is_set():
                conn.pipeline([("MULTI",), ("DECRBY", "t:{a}", 7), ("INCRBY", "t:{b}", 7), ("EXEC",)])
    load(c, [("SET", "t:{a}", 60), ("SET", "t:{b}", 40)])
    thread = threading.Thread(target=swap)
    thread.start()
    try:
        for _ in range(env.scale(10, 100)):
            expect(jobs.run("SUM", "MATCH", "t:*").rows == [(b"sum", b"100")], "a job saw part of a transaction")
    finally:
        stop.set()
        thread.join()
    expect_nothing_left(c)


@scenario(limit=60, backends=("uring",), real_timers=True)
def jobs_run_when_no_node_has_all_the_data(env):
    """Each group is on three of four nodes. Map tasks must run where their ranges are, and reduce
    tasks must fetch from other nodes.
    """
    c = env.cluster(nodes=4, groups=16).up()
    jobs = Jobs(c)
    docs = documents(1500)
    load(c, as_commands(docs))
    jobs.submit("w", "MAP", "LUA", example("word_count"), "MATCH", "doc:*", "PARTITIONS", 9)
    jobs.done("w")
    expect(jobs.result("w").dict() == as_rows(word_counts(docs.values())), "words")
    expect(jobs.run("COUNT").rows == [(b"count", b"1500")])
    down = next(n for n in c.nodes if n is not jobs.owner())
    down.kill()
    jobs.submit("w2", "MAP", "LUA", example("word_count"), "MATCH", "doc:*", "PARTITIONS", 5)
    jobs.done("w2")
    expect(jobs.result("w2").dict() == as_rows(word_counts(docs.values())), "wrong word counts with a node down")
    down.start()
    c.wait_ready()
    expect_nothing_left(c)


if __name__ == "__main__":
    sys.exit(main())
