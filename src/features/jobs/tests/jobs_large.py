#!/usr/bin/env python3
"""Jobs with large results: INTO at its limit, and results that only pages can return.

Usage: PYTHONPATH=tests/real jobs_large.py SYNOD [--long]
"""
import json
import os
import pathlib
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, has_extension, main, run, scenario, until
from jobkit import Jobs, expect_nothing_left, load, pairs, text

INTO_KEYS = 100_000
INTO_VALUE_BYTES = 96  # with their feed events, 100,000 keys nearly fill one log entry
PREFIX = "report:2026:"
large = scenario(limit=900, backends=("epoll",), tag="background", real_timers=True)


def rows_source(rows, value_bytes):
    """Returns a job of one task. Its reduce emits keys in another order than it receives them."""
    return (f"function task(i, n, emit) for k = 0, {rows - 1} do emit(k, k) end end\n"
            f"function reduce(k, _, emit) local id = ('%08d'):format(k * 7919 % {rows})\n"
            f"  emit('customer:' .. id, id:rep({value_bytes // 8})) end")


def row(i, value_bytes):
    return [b"customer:%08d" % i, b"%08d" % i * (value_bytes // 8)]


def info(node, section):
    return dict(line.split(":", 1) for line in text(node.do("INFO", section, timeout=60)).split("\r\n") if ":" in line)


def expect_all_or_nothing(c):
    """Returns whether the result's keys exist. One MGET reads them at one instant."""
    sample = range(0, INTO_KEYS, 997)
    got = c.execute("MGET", *[PREFIX.encode() + row(i, INTO_VALUE_BYTES)[0] for i in sample], seconds=120)
    expect(got in ([None] * len(sample), [row(i, INTO_VALUE_BYTES)[1] for i in sample]), "a part of the result is visible")
    return got[0] is not None


def store_with_all_features(env, groups, kills):
    c = env.cluster(groups=groups, log_mib=64)
    for n in c.nodes:
        n.extra = ["--backup-target", os.path.join(c.dir, "backup")]
    jobs = Jobs(c.up(60))
    c.execute("FEED", "CREATE", "reports", "MATCH", PREFIX + "*", "DB", 0, seconds=90)
    if has_extension("search"):
        c.execute("FT.CREATE", "reports", "PREFIX", 1, PREFIX, "SCHEMA", "name", "TAG", seconds=90)
    c.execute("HSET", PREFIX + "customer:00000001", "name", "old")
    jobs.submit("j", "TASKS", 1, "LUA", rows_source(INTO_KEYS, INTO_VALUE_BYTES), "INTO", PREFIX)
    if kills:
        def publishing():
            owner = jobs.owner()
            return jobs.state("j") in ("done", "failed") or b"prepared" in repr(owner.do("TXN", "LIST")).encode() or (
                groups == 1 and b"open" in repr(owner.do("TXN", "LIST")).encode())
        until(300, "the job publishes", publishing, pause=0.03)
        victim = jobs.owner()
        print(f"# killing the owner in the state {jobs.state('j')}", flush=True)
        victim.kill()
    until(600, "the result appears", lambda: expect_all_or_nothing(c) or jobs.state("j") == "failed", pause=0.3)
    jobs.done("j", 120)
    expect(c.execute("DBSIZE") == INTO_KEYS and expect_all_or_nothing(c))
    if has_extension("search"):
        expect(c.execute("FT.SEARCH", "reports", "*") == [0], "the index has a hash that INTO replaced")
    until(300, "the feed has every key", lambda: c.execute("XLEN", "__feed__:reports") > INTO_KEYS, pause=1)
    for n in [n for n in c.nodes if n.alive()]:
        loop = info(n, "eventloop")
        print(f"# node {n.number}: longest iteration {loop['eventloop_longest_cpu_us']} us of CPU time "
              f"({loop['eventloop_longest_activity']})", flush=True)


@large
def into_stores_100000_keys_in_one_group(env):
    store_with_all_features(env, 1, kills=False)


@large
def into_stores_100000_keys_in_16_groups(env):
    store_with_all_features(env, 16, kills=False)


@large
def into_in_one_group_survives_killing_the_owner(env):
    store_with_all_features(env, 1, kills=True)


@large
def into_in_16_groups_survives_killing_the_owner(env):
    store_with_all_features(env, 16, kills=True)


def expect_pages(jobs, name, rows, value_bytes):
    cursor, at = None, 0
    while cursor != b"0":
        page = pairs(jobs.do("RESULT", name, "CURSOR", cursor or 0, "COUNT", 10000, seconds=120))
        cursor, got = page[b"cursor"], page[b"rows"]
        expect(got and got == [row(i, value_bytes) for i in range(at, at + len(got))], f"the page from row {at} is wrong")
        at += len(got)
    expect(at == rows, f"the pages have {at} rows, not {rows}")


@large
def a_result_larger_than_the_memory_budget_is_read_in_pages(env):
    c = env.cluster(nodes=1, groups=1)
    c.nodes[0].extra = ["--memory", "256mb"]
    jobs = Jobs(c.up(60))
    for name, rows, value_bytes, partitions in (("many", 300_000, 1024, 4), ("wide", 40, 2 << 20, 40)):
        jobs.submit(name, "TASKS", 1, "LUA", rows_source(rows, value_bytes), "PARTITIONS", partitions, "INTO", "x:")
        jobs.failed(name, "MiB, the limit for INTO", "JOB RESULT", seconds=600)
        whole = jobs.do("RESULT", name)
        expect(isinstance(whole, Err) and f"JOB RESULT {name} CURSOR 0" in whole, str(whole)[:200])
        expect_pages(jobs, name, rows, value_bytes)
    expect(c.execute("DBSIZE") == 0)


@large
def three_million_groups_need_only_16_mib_per_task(env):
    """The hash tag gives half of the groups to one map task."""
    c, groups = env.cluster(nodes=1, groups=1).up(), 3_000_000
    jobs = Jobs(c)
    load(c, (("SET", f"{'{a}' * (i % 2)}{i}", str(list(range(10 ** 7 + i, 10 ** 7 + groups, 600)))) for i in range(600)))
    jobs.submit("j", "MAP", "COUNT", "BY", "$[*]", "LIMITS", "MEMORY", "16m")
    jobs.done("j", 600)
    cursor, at = None, 0
    while cursor != b"0":
        page = pairs(jobs.do("RESULT", "j", "CURSOR", cursor or 0, "COUNT", 10000))
        cursor, got = page[b"cursor"], page[b"rows"]
        expect(got == [[b"%d" % (10 ** 7 + i), b"1"] for i in range(at, at + len(got))], f"the page from row {at} is wrong")
        at += len(got)
    expect(at == groups and page[b"notes"] == [b"groups", b"%d" % groups, b"records", b"600"], at, page[b"notes"])
    expect_nothing_left(c)


def computes(node):
    """Returns true if one of the threads for jobs, which are SCHED_IDLE, is runnable."""
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").iterdir()
    return any(os.sched_getscheduler(int(t.name)) == os.SCHED_IDLE and ") R " in (t / "stat").read_text() for t in threads)


@large
def a_query_stops_within_one_value_when_cancelled_or_at_its_cpu_limit(env):
    """TOP copies and compares the long key for each of three million equal values."""
    c = env.cluster(nodes=1, groups=1, log_mib=64).up()
    jobs, query = Jobs(c), ("MAP", "TOP", 1, "FIELD", "$[*]")
    c.execute("SET", "k" * 65000, str([1] * 3_000_000))

    def cpu_seconds():
        return float(info(c.any(), "cpu")["used_cpu_user"])
    before = cpu_seconds()
    jobs.submit("cancelled", *query)
    until(300, "the query computes", lambda: cpu_seconds() > before + 1, pause=0.1)
    expect(jobs.do("CANCEL", "cancelled") == b"OK" and jobs.ended("cancelled") == "cancelled")
    before = cpu_seconds()
    until(300, "no job thread computes", lambda: not computes(c.any()), pause=0.1)
    expect(cpu_seconds() < before + 1, "the query continued for", cpu_seconds() - before)
    jobs.submit("limited", *query, "LIMITS", "CPU", 1000)
    jobs.failed("limited", "more than 1000 ms of CPU time", seconds=600)


@scenario(backends=("epoll",), real_timers=True)
def the_cli_prints_all_pages_of_a_result(env):
    c = env.cluster(nodes=1, groups=1).up()
    rows = 10_050  # two pages
    Jobs(c).submit("j", "TASKS", 1, "LUA", rows_source(rows, 8))
    Jobs(c).done("j")
    command = [env.synod, "job", "result", "j", "--at", "%s:%d" % c.nodes[0].address]
    printed = json.loads(run([*command, "--json"], check=True).stdout)
    expect(printed == {"rows": [[text(cell) for cell in row(i, 8)] for i in range(rows)], "notes": {}})
    table = run([*command, "--rows", "2"], check=True).stdout.splitlines()
    expect(len(table) == 3 and table[2] == f"... and {rows - 2} more rows", table)


if __name__ == "__main__":
    sys.exit(main())
