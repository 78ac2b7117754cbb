#!/usr/bin/env python3
"""Tests `synod job` on real clusters. Its output must match a Python loop or awk over the same
data, even while nodes die. cli_jobs.py covers the cases that need fake nodes.

Usage: PYTHONPATH=tests/real job_cli.py SYNOD
"""
import collections
import json
import os
import random
import re
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Cluster, expect, main, run, scenario, until

EXAMPLES = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../../../examples", "jobs")


def job(cluster, *args, node=None, status=0):
    at = node or cluster.any()
    done = run([cluster.synod, "job", *args, "--at", f"{at.host}:{at.port}"], timeout=120)
    expect(done.returncode == status, f"synod job {' '.join(args)} exited with {done.returncode}:", done.stderr, done.stdout[-800:])
    return done


def started(cluster, *args):
    """Starts a job command in the background."""
    at = cluster.any()
    return subprocess.Popen([cluster.synod, "job", *args, "--at", f"{at.host}:{at.port}"], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def rows(done):
    return json.loads(done.stdout)["rows"]


def load(cluster, records):
    with cluster.any().conn() as c:
        items = list(records.items())
        for at in range(0, len(items), 500):
            replies = c.pipeline([("HSET", key, *[w for pair in fields.items() for w in pair]) for key, fields in items[at:at + 500]])
            expect(all(isinstance(r, int) and not isinstance(r, bool) for r in replies), replies[:3])


def packages(count, seed):
    """Returns {"pkg:NAME": fields}. Dependencies concentrate on a few names, which gives a ranking
    with ties at its end.
    """
    draw = random.Random(seed)
    created = {}
    for i in range(count):
        needs = [f"lib{int(draw.paretovariate(0.8)) % 40}" for _ in range(draw.randrange(5))]
        text = ", ".join(n + draw.choice(["", " (>= 1.2)", ":any", " | other"]) for n in needs)
        created[f"pkg:p{i}"] = {"Package": f"p{i}", "Size": str(draw.randrange(10000)), "Section": draw.choice("abc"), **({"Depends": text} if text else {})}
    return created


def ranking(records):
    count = collections.Counter()
    for fields in records.values():
        count.update({n for part in re.split(r"[,|]", fields.get("Depends", "")) if (n := re.match(r"[\w.+-]*", part.strip()).group())})
    return [[f"{i + 1:2d} {name}", str(n)] for i, (name, n) in enumerate(sorted(count.items(), key=lambda x: (-x[1], x[0]))[:10])]


def by_awk(env, records):
    path = os.path.join(env.dir, "packages")
    with open(path, "w", encoding="ascii") as out:
        for fields in records.values():
            out.write("".join(f"{name}: {value}\n" for name, value in fields.items()) + "\n")
    command = f"awk -f '{EXAMPLES}/top_dependencies.awk' '{path}' | sort -k1,1nr -k2,2 | sed -n 1,10p"
    output = subprocess.run(command, shell=True, check=True, capture_output=True, text=True, env={**os.environ, "LC_ALL": "C"}).stdout
    return [[f"{i + 1:2d} {line.split()[1]}", line.split()[0]] for i, line in enumerate(output.splitlines())]


@scenario(limit=120, tag="ci")
def a_ranking_matches_awk_and_a_python_loop(env):
    c = Cluster(env).up()
    records = packages(3000, 1)
    load(c, records)
    load(c, {f"noise:{i}": {"Depends": "lib1"} for i in range(50)})
    expected = ranking(records)
    expect(by_awk(env, records) == expected, "awk and Python differ", by_awk(env, records), expected)
    done = job(c, "run", f"{EXAMPLES}/top_dependencies.lua", "--match", "pkg:*", "--type", "hash", "--partitions", "1", "--json")
    expect(rows(done) == expected, done.stdout, expected)
    text = job(c, "run", f"{EXAMPLES}/top_dependencies.lua", "--match", "pkg:*", "--partitions", "1", "--rows", "3").stdout
    expect("... and 7 more rows" in text and re.search(rf"^{re.escape(expected[0][0])} +{expected[0][1]}$", text, re.M), text)
    expect(json.loads(job(c, "history", "--json").stdout) == [], "an unnamed job is in the history")
    total = sum(int(r["Size"]) for r in records.values())
    got = rows(job(c, "query", "SUM", "FIELD", "Size", "MATCH", "pkg:*", "--json"))
    expect(got[0][-1] == str(total), got, total)
    got = rows(job(c, "query", "COUNT", "BY", "Section", "--match", "pkg:*", "--json"))
    expect(dict(got) == {k: str(n) for k, n in collections.Counter(r["Section"] for r in records.values()).items()}, got)


@scenario(limit=120)
def a_named_job_is_kept_and_publishes_its_keys(env):
    c = Cluster(env).up()
    records = packages(500, 2)
    load(c, records)
    source = os.path.join(env.dir, "sections.lua")
    with open(source, "w", encoding="ascii") as out:
        out.write("function map(key, p, emit) emit(p.Section, tonumber(p.Size)) end")
    output = job(c, "run", source, "--match", "pkg:*", "--reduce", "sum", "--combine", "sum", "--into", "size:", "--name", "sizes").stdout
    expect("the result is in the keys that begin with 'size:'" in output, output)
    sums = collections.Counter()
    for r in records.values():
        sums[r["Section"]] += int(r["Size"])
    got = {k: c.any().do("GET", f"size:{k}") for k in sums}
    expect(got == {k: str(n).encode() for k, n in sums.items()}, got, sums)
    expect([j["name"] for j in json.loads(job(c, "history", "--json").stdout)] == ["sizes"], "the history does not list the job")
    expect("state      done" in job(c, "status", "sizes").stdout and job(c, "log", "sizes").stdout, "the status or the log is wrong")
    job(c, "result", "sizes", status=1)
    # a different job with the same name
    job(c, "run", source, "--match", "*", "--reduce", "sum", "--name", "sizes", status=1)
    expect("is removed from the history" in job(c, "forget", "sizes").stdout, "forget")
    expect("there is no job" in job(c, "status", "sizes", status=1).stderr, "a forgotten job still has a status")


@scenario(limit=120)
def errors_in_user_code_are_reported_and_a_cancelled_job_writes_nothing(env):
    c = Cluster(env, groups=4).up()
    load(c, packages(100, 3))
    bad, slow = os.path.join(env.dir, "bad.lua"), os.path.join(env.dir, "slow.lua")
    with open(bad, "w", encoding="ascii") as out:
        out.write("function map(key, p, emit)\n  if key == 'pkg:p7' then error('I do not like it') end\nend\nfunction reduce(k, v, emit) end")
    with open(slow, "w", encoding="ascii") as out:
        out.write("function task(i, n, emit) emit('k', 1) while true do end end\nfunction reduce(k, v, emit) emit(k, 1) end")
    output = job(c, "run", bad, "--match", "pkg:*", status=1).stderr
    expect("failed: map failed at key 'pkg:p7'" in output and "I do not like it" in output, output)
    expect("failed" in job(c, "history").stdout, "the history does not list the failed unnamed job")
    output = job(c, "query", "MEDIAN", status=1).stderr
    expect("expected COUNT" in output, output)
    runs = started(c, "run", slow, "--tasks", "2", "--into", "out:", "--name", "slow", "--limit", "cpu=10m")
    until(30, "the job is running", lambda: json.loads(job(c, "status", "slow", "--json").stdout)["running"])
    job(c, "forget", "slow", status=1)
    job(c, "result", "slow", status=1)
    job(c, "wait", "slow", "--timeout", "1s", status=1)
    job(c, "cancel", "slow")
    _, errors = runs.communicate(timeout=60)
    expect(runs.returncode == 1 and "was cancelled" in errors, runs.returncode, errors)
    expect(c.any().do("GET", "out:k") is None, "a cancelled job wrote a key")


@scenario(limit=120, backends=("epoll",), tag="background")
def a_sample_with_an_endless_loop_ends_at_its_cpu_limit(env):
    c = Cluster(env, nodes=1, groups=1).up()
    c.execute("SET", "k", "v")
    with open(source := os.path.join(env.dir, "loop.lua"), "w", encoding="ascii") as out:
        out.write("function map() while true do end end")
    done = job(c, "run", source, "--reduce", "sum", "--sample", "1", status=1)
    expect('map("k"' in done.stdout and "more than 10 s of CPU time" in done.stderr, done)


@scenario(limit=120)
def a_sample_shows_each_call_writes_nothing_and_obeys_permissions(env):
    c = Cluster(env, groups=1).up()
    with c.any().conn() as k:
        k.pipeline([("SELECT", 3), ("JSON.SET", "a:doc", "$", '{"size": 9, "none": null, "tags": []}'), ("HSET", "a:hash", "f", "v"),
                    ("RPUSH", "a:list", "x", "y"), ("SADD", "a:set", "m"), ("ZADD", "a:zset", 1.5, "m"), ("XADD", "a:stream", "1-1", "f", "v"),
                    ("SET", "b:secret", "hidden"), ("ACL", "SETUSER", "a", "on", ">p", "~a:*", "+@read", "+@connection", "+job")])
    source = os.path.join(env.dir, "copy.lua")
    with open(source, "w", encoding="ascii") as out:
        out.write("function map(key, value, emit, kind)\n  if ARGS.fail then error(ARGS.fail) end\n  log(kind)\n  emit(key, {value})\nend\n"
                  "function reduce(key, values, emit) emit(key, values()) end")
    output = job(c, "run", source, "--db", "3", "--sample", "10", "--into", "out:").stdout
    expect('map("a:doc", {"size":9,"tags":[]})\n  log: json\n  emit("a:doc", [{"size":9,"tags":[]}])\n' in output, output)
    expect(c.any().do("JOB", "HISTORY") == [] and b"db3:keys=7," in c.any().do("INFO", "keyspace"), "the sample wrote something")
    done = job(c, "run", source, "--db", "3", "--json")
    expect(len(rows(done)) == 7 and ": stream" in done.stderr, done.stdout, done.stderr)
    expect(output.endswith("".join(f"  out:{key}  {value}\n" for key, value in rows(done))), "the job differs from its sample", output, done.stdout)
    output = job(c, "run", source, "--db", "3", "--match", "a:set", "--sample", "1", "--arg", "fail=a=b", status=1).stderr
    expect("map failed at key 'a:set': copy.lua:2: a=b" in output, output)
    done = job(c, "run", f"{EXAMPLES}/maintainers.lua", "--db", "3", "--match", "a:doc", "--arg", "min=8", "--sample", "1")
    expect(done.stdout.endswith('(none)  {"count":1,"mean":9}\n'), done.stdout)
    expect("check --match" in job(c, "run", source, "--sample", "1", status=1).stderr, "an empty sample is not explained")

    def as_user(*args):
        return subprocess.run([c.synod, "job", "run", source, "--db", "3", *args, "--at", f"{c.any().host}:{c.any().port}"],
                              env={**os.environ, "SYNOD_USER": "a", "SYNOD_PASSWORD": "p"}, capture_output=True, text=True, timeout=60)
    done = as_user("--sample", "10")
    expect("result for 6 keys" in done.stdout and "secret" not in done.stdout, done.stdout, done.stderr)
    done = as_user("--match", "a:*")
    expect(done.returncode == 1 and "pass a --name" in done.stderr, done.stderr)


@scenario(limit=180, tag="slow", real_timers=True)
def job_run_continues_when_the_owner_and_the_contacted_node_die(env):
    c = Cluster(env).up()
    records = packages(4000, 4)
    load(c, records)
    with open(f"{EXAMPLES}/top_dependencies.lua", encoding="ascii") as example:
        source = example.read().replace("local seen", "local t = os.clock() while os.clock() < t + 0.002 do end\n  local seen")
    path = os.path.join(env.dir, "slow.lua")
    with open(path, "w", encoding="ascii") as out:
        out.write(source)
    # connects to node 1
    runs = started(c, "run", path, "--match", "pkg:*", "--partitions", "1", "--name", "slow")

    def half():
        v = json.loads(job(c, "status", "slow", "--json", node=c.nodes[1]).stdout)
        return v if v["state"] == "map" and v["maps-done"] > 3 else None
    owner = c.by_id(until(60, "some maps are done", half)["owner"])
    owner.kill()
    time.sleep(2)  # let another node take over the job
    owner.start()
    c.wait_ready()
    if owner is not c.nodes[0]:
        c.nodes[0].kill()
    output, errors = runs.communicate(timeout=120)
    expect(runs.returncode == 0 and "continuing with the node at" in output, runs.returncode, output, errors)
    shown = [list(m.groups()) for line in output.splitlines() if (m := re.fullmatch(r"([ \d]\d \w+) +(\d+)", line))]
    expect(shown == ranking(records), output, ranking(records))


if __name__ == "__main__":
    sys.exit(main())
