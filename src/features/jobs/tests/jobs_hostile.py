#!/usr/bin/env python3
"""Hostile user code in jobs on real clusters. Every job must fail with a clear error or return the
exact result. It must leave nothing behind and must not delay other clients.

Usage: PYTHONPATH=tests/real jobs_hostile.py SYNOD [--long]
"""
import re
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, scenario
from jobkit import SPIN, Jobs, as_commands, as_rows, documents, forget_all, load, expect_nothing_left, word_counts

COUNT_ALL = "function map(k, v, emit) emit('all', 1) end\n"
FIRST = "function reduce(k, vs, emit) emit(k, vs()) end\n"
ONE = ("CPU", 1000, "MEMORY", "16m")

HOSTILE = (  # (job name, Lua source, accepted error texts)
    ("endless", "function map() while true do end end", ("used more than 1000 ms of CPU time",)),
    ("endless source", "while true do end", ("used more than 1000 ms of CPU time",)),
    ("memory", "function map() local t = {} for i = 1, 1e9 do t[i] = i .. 'x' end end", ("not enough memory", "LIMITS MEMORY")),
    ("one string", "function map() local s = string.rep('x', 1e9) end", ("not enough memory",)),
    ("rep bomb", "function map() return (('x'):rep(1e6)):rep(1e6) end", ("not enough memory", "string", "string length overflow")),
    ("recursion", "function map() local function f() return 1 + f() end f() end", ("stack overflow",)),
    ("pattern", "function map() return (('a'):rep(200000)):find(('a*'):rep(30) .. 'b') end", ("CPU time", "pattern")),
    ("output", "function map(k, v, emit) while true do emit('k', ('x'):rep(60000)) end end", ("would be spilled", "more than")),
    ("files", "function map() io.open('/etc/passwd') end", ("'io'",)),
    ("processes", "function map() os.execute('true') end", ("os", "execute")),
    ("no map", "function mop() end", ("the Lua source defines no function map",)),
    ("syntax", "function map( end", ("loading the Lua source failed: map:1:",)),
    ("a function", "function map(k, v, emit) emit(k, {map}) end", ("emit was given a function",)),
    ("long key", "function map(k, v, emit) emit(('x'):rep(70000), 1) end", ("key",)),
    ("no string", "function map() error({}) end", ("an error value that is not a string",)),
)


def hostile(jobs, name, source, texts):
    # The source's top level runs in every map task, even one without keys. Each attempt at an
    # endless source uses a second of low-priority CPU time, so run only one task.
    maps = ("TASKS", 1, "LUA", source) if name == "endless source" else ("MAP", "LUA", source, "MATCH", "doc:1")
    jobs.submit(name, *maps, "REDUCE", "COUNT", "LIMITS", *ONE, "SPILL", "8m")
    error = jobs.failed(name, seconds=240)
    expect(any(s in error for s in texts), f"{name} failed with '{error}', expected one of", texts)
    expect(error.startswith(("map failed", "loading the Lua source failed", "the task", "more than")) or "map" in error, f"{name}: the error does not name the failed step:", error)
    return error


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def hostile_maps_fail_with_a_clear_error(env):
    """Runs four hostile jobs at a time, alongside ordinary commands and a valid job."""
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    docs = documents(50)
    load(c, as_commands(docs))
    faults, worst, stop = [], [0.0], threading.Event()

    def write_meanwhile():
        with c.nodes[0].conn(30) as conn:
            while not stop.is_set():
                began = time.monotonic()
                if conn.do("SET", "other", "v") != b"OK":
                    faults.append("a SET was rejected")
                worst[0] = max(worst[0], time.monotonic() - began)
                time.sleep(0.005)

    def run_jobs(part):
        for name, source, texts in part:
            try:
                hostile(jobs, name, source, texts)
            except Exception as error:
                faults.append(f"{name}: {error}")
    threads = [threading.Thread(target=run_jobs, args=(HOSTILE[i::4],)) for i in range(4)]
    writer = threading.Thread(target=write_meanwhile)
    for t in [*threads, writer]:
        t.start()
    jobs.submit("good", "MAP", "LUA", COUNT_ALL, "COMBINE", "SUM", "REDUCE", "SUM", "MATCH", "doc:*")
    jobs.done("good", seconds=240)
    for t in threads:
        t.join()
    stop.set()
    writer.join()
    print(f"# longest SET latency during the hostile jobs: {worst[0]:.2f} s", flush=True)
    expect(not faults, *faults)
    expect(jobs.result("good").dict() == {b"all": b"50"}, "the valid job has a wrong result")
    expect(all(n.alive() for n in c.nodes))
    got = jobs.do("RESULT", "endless")
    expect(isinstance(got, Err) and got.startswith("JOBFAILED") and "CPU time" in got, "RESULT of a failed job returned", got)
    expect_nothing_left(c)
    forget_all(c)


@scenario(limit=90, real_timers=True)
def the_error_names_the_one_bad_record(env):
    c = env.cluster(groups=8).up()
    jobs = Jobs(c)
    load(c, as_commands(documents(2000)))
    jobs.submit("bad", "MAP", "LUA", "function map(key, value, emit)\n  if key == 'doc:777' then\n    error('I do not like it')\n  end\n"
                "  emit('n', 1)\nend", "COMBINE", "SUM", "REDUCE", "SUM", "MATCH", "doc:*", "INTO", "out:")
    error = jobs.failed("bad", "map failed at key 'doc:777'", "map:3:", "I do not like it", "attempt", "task")
    log = jobs.log("bad")
    attempts = [line for line in log if "on node" in line and "I do not like it" in line]
    if any("owns the job (epoch 1)" in line for line in log):  # a later owner logs only its own attempts
        expect(len(attempts) == 5, f"{len(attempts)} attempts, not five:", attempts)
        expect(len({re.search(r"on node (\d+)", line).group(1) for line in attempts}) >= 2, "all attempts were on one node:", attempts)
    expect(attempts, "the log names no attempt:", log)
    expect(c.nodes[1].do("EXISTS", "out:n") == 0, "a failed job wrote a key:", error)
    jobs.submit("bad reduce", "MAP", "LUA", COUNT_ALL + "function reduce(key, values, emit)\n local v = nil + 1 end", "MATCH", "doc:*")
    jobs.failed("bad reduce", "reduce failed at key 'all'", "map:3:", "arithmetic")
    jobs.submit("bad combine", "MAP", "LUA", COUNT_ALL + FIRST + "function combine(key, values, emit) error('not so') end", "MATCH", "doc:*")
    jobs.failed("bad combine", "combine failed", "not so")
    jobs.submit("no reduce", "MAP", "LUA", COUNT_ALL, "MATCH", "doc:5")
    jobs.failed("no reduce", "the Lua source defines no function reduce; define it", "add REDUCE SUM")
    expect_nothing_left(c)
    forget_all(c)


GIANT = """
function map(k, v, emit) for i = 1, 100 do emit('all', ('%s,%d;'):format(k, i) .. ('x'):rep(2000)) end emit(k, 1) end
function reduce(k, values, emit)
  local n, size = 0, 0
  for v in values do n = n + 1 if k == 'all' then size = size + #v end end
  emit(k, n) if k == 'all' then emit('size', size) end
end
"""


@scenario(limit=90, backends=("epoll",), tag="slow", real_timers=True)
def a_key_with_more_values_than_memory_is_reduced(env):
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    docs = documents(400, length=1)
    load(c, as_commands(docs))
    jobs.submit("giant", "MAP", "LUA", GIANT, "MATCH", "doc:*", "LIMITS", "MEMORY", "16m")
    jobs.done("giant", seconds=60)
    expected = {k: b"1" for k in docs}
    expected[b"all"] = b"40000"
    expected[b"size"] = b"%d" % sum(len(b"%s,%d;" % (k, i)) + 2000 for k in docs for i in range(1, 101))
    expect(int(expected[b"size"]) > 4 * (16 << 20), "the values do not exceed the memory limit")
    expect(jobs.result("giant").dict() == expected, "wrong result for the giant key")
    jobs.submit("keeps", "MAP", "LUA", GIANT.replace("local n, size = 0, 0", "local n, size, kept = 0, 0, {}")
                .replace("n = n + 1", "n = n + 1 kept[n] = v"), "MATCH", "doc:*", "LIMITS", "MEMORY", "16m")
    jobs.failed("keeps", "reduce failed at key 'all'", "not enough memory")
    jobs.submit("spill", "MAP", "LUA", GIANT, "MATCH", "doc:*", "LIMITS", "MEMORY", "16m", "SPILL", "1m")
    jobs.failed("spill", "more than 1048576 bytes")
    expect_nothing_left(c)
    forget_all(c)


@scenario(limit=90, backends=("uring",), real_timers=True)
def outputs_are_bounded_and_large_results_refused(env):
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    load(c, as_commands(documents(100)))
    jobs.submit("much", "TASKS", 2, "LUA", "function task(i, n, emit) emit('a', i) end\n"
                "function reduce(k, vs, emit) while true do emit(k, ('x'):rep(1000)) end end", "LIMITS", "OUTPUT", "1m", "CPU", 5000)
    jobs.failed("much", "1048576")
    many = "function task(i, n, emit) for k = 1, 2600 do emit(i .. ':' .. k, k) end end\n" + FIRST
    jobs.submit("keys", "TASKS", 4, "LUA", many.replace("2600", "25001"), "INTO", "many:")
    jobs.failed("keys", "more than 100000 keys", "JOB RESULT")
    expect(no_keys_with_prefix(c, "many:"), "a rejected publication wrote keys")
    jobs.submit("rows", "TASKS", 4, "LUA", many)
    jobs.done("rows")
    expected = {f"{i}:{k}".encode(): str(k).encode() for i in range(4) for k in range(1, 2601)}
    expect(jobs.result("rows").dict() == expected, "the returned rows are incomplete")
    fits = many.replace("2600", "2400")
    jobs.submit("fits", "TASKS", 4, "LUA", fits, "INTO", "fits:")
    jobs.done("fits")
    with c.nodes[2].conn() as conn:
        got = conn.pipeline([("GET", f"fits:{i}:{k}") for i in range(4) for k in range(1, 2401)])
    expect(got == [str(k).encode() for _ in range(4) for k in range(1, 2401)], "the 9600 published keys are wrong")
    expect_nothing_left(c)
    forget_all(c)


def no_keys_with_prefix(c, prefix):
    cursor, keys = b"0", []
    while True:
        cursor, run_jobs = c.nodes[0].do("SCAN", cursor, "MATCH", prefix + "*", "COUNT", 1000)
        keys += run_jobs
        if cursor == b"0":
            return not keys


@scenario(limit=90, backends=("uring",), tag="slow", real_timers=True)
def the_time_limit_fails_a_job_and_excess_jobs_queue(env):
    """A job fails when its TIME limit expires, even if its code is still running. Jobs queue when there
    are more of them than worker slots.
    """
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    docs = documents(60)
    load(c, as_commands(docs))
    jobs.submit("late", "MAP", "LUA", SPIN + "function map(k, v, emit) spin(3000) emit(k, 1) end", "REDUCE", "SUM", "MATCH", "doc:*",
                "LIMITS", "TIME", 3000)
    jobs.failed("late", "LIMITS TIME", seconds=20)
    expected = as_rows(word_counts(docs.values()))
    source = SPIN + "function map(k, v, emit) spin(2) for w in v:gmatch('%a+') do emit(w, 1) end end"
    names = [f"j{i}" for i in range(12)]
    for i, name in enumerate(names):
        jobs.submit(name, "MAP", "LUA", source, "COMBINE", "SUM", "REDUCE", "SUM", "MATCH", "doc:*", node=c.nodes[i % 3])
    for name in names:
        jobs.done(name, seconds=80)
        expect(jobs.result(name).dict() == expected, name)
    expect_nothing_left(c)
    forget_all(c)


@scenario(limit=60, backends=("epoll",), tag="slow", real_timers=True)
def the_numbers_of_running_and_finished_jobs_are_bounded(env):
    c = env.cluster(groups=4).up()
    jobs = Jobs(c)
    task = "function task(i, n, emit) while true do end end\n" + FIRST
    quick = "function task(i, n, emit) emit('a', n) end\n" + FIRST
    for i in range(16):
        jobs.submit(f"j{i}", "TASKS", 1, "LUA", task)
    got = jobs.do("SUBMIT", "one more", "TASKS", 1, "LUA", task)
    expect(isinstance(got, Err) and "16" in got, "the 17th", got)
    for i in range(16):
        expect(jobs.do("CANCEL", f"j{i}") == b"OK")
    for i in range(16):
        expect(jobs.ended(f"j{i}") == "cancelled")
    jobs.submit("one more", "TASKS", 1, "LUA", quick)
    jobs.done("one more")
    expect_nothing_left(c)
    for round_number in range(70):  # the number of finished jobs is bounded too
        jobs.submit(f"h{round_number}", "TASKS", 1, "LUA", quick)
        jobs.done(f"h{round_number}")
    have = len(jobs.do("HISTORY"))
    expect(have <= 65, f"{have} finished jobs are kept")
    forget_all(c)


if __name__ == "__main__":
    sys.exit(main())
