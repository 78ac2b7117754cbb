"""The steps that work with data: types, search, a script, analytics and a restore."""
import importlib.util
import os
import re
import subprocess
import sys
import time
from datetime import datetime, timezone

from support import (BATCH, BUG, EXAMPLES, HANG_S, Error, Stopwatch, as_dict, check, progress, say,
                     text, wait_until)

SCRIPT = "for i = 1, 20 do redis.call('DECR', 'shelf:' .. i) redis.call('INCR', 'cart') end"


def data_types(demo):
    client, names = demo.cluster.admin, demo.packages.names
    size = {name: record.get(b"Size", b"0") for name, record in demo.packages.records.items()}
    client.call("DEL", "sizes", "queue", "changes", "taken")
    for start in range(0, len(names), 500):
        batch = names[start:start + 500]
        client.call("ZADD", "sizes", *(x for name in batch for x in (size[name], name)))
        client.once("RPUSH", "queue", *batch)
    for name in names[:200]:
        client.once("XADD", "changes", "*", "package", name, "size", size[name])

    top = as_dict(client.call("ZREVRANGE", "sizes", 0, 1, "WITHSCORES"))
    say("ZREVRANGE sizes 0 1 WITHSCORES -> " +
        ", ".join(f"{text(name)} ({text(score)})" for name, score in top.items()))
    middle, clock = names[len(names) // 2], Stopwatch()
    rank = client.call("ZREVRANK", "sizes", middle)
    say(f"ZREVRANK sizes {text(middle)} -> {rank} (in {clock.s * 1000:.1f} ms)")
    check(rank is not None, f"the sorted set lacks a package; {BUG}")

    taken = client.once("LMOVE", "queue", "taken", "LEFT", "RIGHT")
    left = client.call("LLEN", "queue")
    check((taken, left) == (names[0], len(names) - 1), f"the list has other items; {BUG}")
    say(f"LMOVE queue taken LEFT RIGHT -> {text(taken)} ({left} items remain)")
    client.call("DEL", "taken")

    read = "XREADGROUP GROUP readers one COUNT 3 STREAMS changes >"
    client.once("XGROUP", "CREATE", "changes", "readers", 0)
    streams, pending = client.once(*read.split()), client.call("XPENDING", "changes", "readers")[0]
    check(streams and len(streams[0][1]) == pending, f"the stream has other entries; {BUG}")
    say(f"{read} -> {len(streams[0][1])} entries ({pending} pending)")


def search(demo):
    """Indexes the records, and compares the number of matches with a scan of the input."""
    client, clock = demo.cluster.admin, Stopwatch()
    create = "FT.CREATE packages PREFIX 1 pkg: SCHEMA Description TEXT Section TAG Size NUMERIC"
    reply = client.call(*create.split(), errors_allowed=True)
    if isinstance(reply, Error) and "unknown command" in reply:
        say("Skipped, because this synod was built without the search extension.")
        return
    check(reply == b"OK" or "Index already exists" in reply, f"FT.CREATE failed: {reply}")
    # A search fails with a transient error until the index has all records.
    count = client.call("FT.SEARCH", "packages", "*", "LIMIT", 0, 0)[0]
    say(f"FT.CREATE packages ... -> {count} records indexed in {clock.s:.1f} s")

    def mentions_editing(record):
        return re.search(rb"(?i)(?<![\w\x80-\xff])edit", record.get(b"Description", b""))

    def is_large_game(record):
        size = record.get(b"Size", b"")
        return record.get(b"Section") == b"games" and size.isdigit() and int(size) >= 5000000

    for query, matches in (("edit*", mentions_editing),
                           ("@Section:{games} @Size:[5000000 +inf]", is_large_game)):
        found, *keys = client.call("FT.SEARCH", "packages", query, "NOCONTENT")
        first = f", first {text(keys[0])}" if keys else ""
        say(f"FT.SEARCH packages '{query}' -> {found} found{first}")
        expected = sum(1 for record in demo.packages.records.values() if matches(record))
        check(found == expected, f"a scan finds {expected} records; {BUG}")


def script(demo):
    """Runs a script over keys in many groups, and then again with an error at its end."""
    client, shelves = demo.cluster.admin, [f"shelf:{i}" for i in range(1, 21)]
    say(f"The script moves one item from each of 20 shelves into a cart:\n    {SCRIPT}")
    client.call("MSET", "cart", 0, *(x for shelf in shelves for x in (shelf, 10)))
    clock = Stopwatch()
    *trace, cart = client.once("TRACE", "EVAL", SCRIPT + " return redis.call('GET', 'cart')", 0)
    check(cart == b"20", f"the script returned {cart!r} instead of 20; {BUG}")
    groups = sorted(int(m[1]) for line in trace if (m := re.match(rb"group (\d+): slots", line)))
    say(f"It committed across {len(groups)} groups in {clock.s * 1000:.0f} ms.")
    demo.detail(f"The groups were {', '.join(map(str, groups))}.")

    reply = client.once("EVAL", SCRIPT + " error('out of bags')", 0, errors_allowed=True)
    check(isinstance(reply, Error), f"a script that raises an error replied {reply!r}; {BUG}")
    demo.detail(f"With an error at its end, it replies: {reply}")
    check(client.call("MGET", "cart", *shelves) == [b"20"] + [b"9"] * 20,
          f"a failed script changed keys; {BUG}")
    say("A second run raised an error at its end, and all its writes were rolled back.")


def show_table(demo, lines, shown=12):
    for line in lines[:shown]:
        demo.detail("  " + line)
    if lines[shown:]:
        demo.detail(f"  ... and {len(lines) - shown} more")


def queries(demo):
    expected = {"COUNT": len(demo.packages.names),
                "SUM FIELD Installed-Size": sum(demo.packages.numbers(b"Installed-Size"))}
    for query in (*expected, "TOP 10 FIELD Installed-Size",
                  "GROUP AVG FIELD Installed-Size BY Priority", "QUANTILES FIELD Installed-Size"):
        clock = Stopwatch()
        reply = demo.cluster.admin.call("JOB", "RUN", *query.split(), "MATCH", "pkg:*")
        rows = as_dict(reply)[b"rows"]
        if query in expected:
            check(len(rows) == 1 and rows[0][-1] == b"%d" % expected[query],
                  f"JOB RUN {query} returned {rows}, but the input gives {expected[query]}; {BUG}")
            say(f"JOB RUN {query} -> {expected[query]}, matching the input ({clock.s:.2f} s)")
        else:
            say(f"JOB RUN {query} -> {len(rows)} rows ({clock.s:.2f} s)")
            show_table(demo, [" ".join(f"{text(x):36}" for x in row).rstrip() for row in rows])


def rank_by_job(cluster):
    """Runs a Lua job, and kills its coordinator during the map phase. Returns [(name, count)]."""
    client, name, kills = cluster.admin, f"top_dependencies-{os.urandom(4).hex()}", cluster.kills
    client.call("JOB", "SUBMIT", name, "MAP", "LUA",
                (EXAMPLES / "jobs/top_dependencies.lua").read_bytes(),
                "MATCH", "pkg:*", "TYPE", "hash", "PARTITIONS", 1)

    def is_done():
        job = as_dict(client.call("JOB", "STATUS", name))
        state, maps, done = text(job[b"state"]), int(job[b"maps"]), int(job[b"maps-done"])
        check(state not in ("failed", "cancelled"), f"the job {state}; see `synod job log {name}`")
        progress("computing", done, maps + 1, state)
        if cluster.kills == kills and state == "map" and done * 8 >= maps and int(job[b"owner"]):
            owner = cluster.status().number(int(job[b"owner"]))
            cluster.kill(owner)
            say(f"Killed node {owner}, the job's coordinator. It is restarted after the job.")
        return state == "done"

    def result():
        # The connected node may lag behind the one that reported the job as done.
        reply = client.call("JOB", "RESULT", name, errors_allowed=True)
        check(not isinstance(reply, Error) or reply.code == "JOBRUNS", f"JOB RESULT: {reply}")
        return not isinstance(reply, Error) and as_dict(reply)

    wait_until(f"job {name} is done", is_done)
    # The rows are like [" 1 libc6", "21815"].
    rows = [(*text(key).split(), int(count))
            for key, count in wait_until("the job has a result", result)[b"rows"]]
    check(rows and [row[0] for row in rows] == [str(i + 1) for i in range(len(rows))],
          "the job's result is not a ranking; check examples/jobs/top_dependencies.lua")
    if cluster.kills == kills:
        say("The job finished too quickly for a node to be killed during it.")
    reply = client.call("JOB", "FORGET", name, errors_allowed=True)
    check(reply == b"OK" or reply.code == "NOJOB", f"JOB FORGET failed: {reply}")
    return [row[1:] for row in rows]


def rank_by_awk(packages):
    done = subprocess.run(["awk", "-f", EXAMPLES / "jobs/top_dependencies.awk"], check=False,
                          input=packages.text, stdout=subprocess.PIPE,
                          env={**os.environ, "LC_ALL": "C"})
    check(done.returncode == 0, "awk failed on examples/jobs/top_dependencies.awk")
    rows = [(name, int(count)) for count, name in map(str.split, text(done.stdout).splitlines())]
    return sorted(rows, key=lambda row: (-row[1], row[0]))[:10]


def map_reduce(demo):
    say("A Lua map-reduce job now finds the packages that most others depend on.")
    clock = Stopwatch()
    job, job_s = rank_by_job(demo.cluster), clock.s
    awk, awk_s = rank_by_awk(demo.packages), clock.s - job_s
    check(job == awk, f"the job computed {job}, but awk {awk}; {BUG}")
    show_table(demo, [f"{i + 1:2}  {name:24} {count:8}" for i, (name, count) in enumerate(job)])
    say(f"The job took {job_s:.1f} s. Its top {len(job)}, led by {job[0][0]}, match those of awk "
        f"({awk_s:.1f} s).")
    demo.cluster.up()


def dask(demo):
    if not importlib.util.find_spec("distributed"):
        say("Skipped Dask; to include it, run `tools/deps --demo`.")
        return
    program, log, clock = EXAMPLES / "dask/sections.py", demo.cluster.dir / "dask.log", Stopwatch()
    with log.open("w") as errors:
        done = subprocess.run([sys.executable, program, "--at", demo.cluster.at], text=True,
                              stdout=subprocess.PIPE, stderr=errors, timeout=HANG_S, check=False)
    check(done.returncode == 0,
          f"{program} failed with exit status {done.returncode}; its error output is in {log}")
    demo.detail("Dask computes these tables. It counts only the first of alternative dependencies.")
    for table in done.stdout.split("\n\n"):
        show_table(demo, table.splitlines(), 11)
    say(f"Dask's workers read a snapshot in parallel in {clock.s:.1f} s (examples/dask).")


def analytics(demo):
    queries(demo)
    map_reduce(demo)
    dask(demo)


def restore(demo):
    """Deletes records, and restores them. The final verification compares their contents."""
    cluster, client = demo.cluster, demo.cluster.admin
    if not cluster.status().cluster.get("backup"):
        say("Skipped, because this cluster was created without a backup target.")
        return

    def wait_for_point(unix_ms):
        wait_until("the backup makes a restore point",
                   lambda: cluster.status().cluster["backup"].get("last_point_ms", 0) >= unix_ms)

    # A package index from --file may have no name that starts with "a".
    pattern = "pkg:a*" if any(name[:1] == b"a" for name in demo.packages.names) else "pkg:*"
    wait_for_point(1)
    keys, before_ms, resent = client.call("KEYS", pattern), time.time_ns() // 10**6, client.resent
    time.sleep(0.002)
    deleted = sum(sum(client.pipeline([("DEL", key) for key in keys[start:start + BATCH]]))
                  for start in range(0, len(keys), BATCH))
    # A DEL that was resent may find its key deleted already.
    check(len(keys) - deleted <= client.resent - resent and not client.call("KEYS", pattern),
          f"DEL deleted {deleted} of {len(keys)} keys; {BUG}")
    say(f"Deleted all {len(keys)} keys that match {pattern}.")

    clock, second = Stopwatch(), datetime.fromtimestamp(before_ms // 1000, timezone.utc)
    moment = f"{second:%Y-%m-%dT%H:%M:%S}.{before_ms % 1000:03}Z"
    wait_for_point(before_ms)
    say(f"Running: synod restore --to {moment} --match '{pattern}' ...")
    cluster.synod("restore", "--from", cluster.dir / "backup", "--to", moment, "--at", cluster.at,
                  "--match", pattern)
    restored = client.call("KEYS", pattern)
    say(f"After {clock.s:.1f} s, {len(restored)} of them are back. The cluster served throughout.")
    check(sorted(restored) == sorted(keys), f"keys are missing after the restore; {BUG}")
