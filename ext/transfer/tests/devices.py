#!/usr/bin/env python3
"""Links of devices that nobody attends: patterns, gaps, traffic, wrong clocks, and the centre's reports."""
import collections
import os
import re
import shutil
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from clock import Clock
from harness import Err, Skip, expect, main, run, scenario, until
from link_tools import WRITER, Link, Wire, do, entries, login, start, wait_equal
from outages import http, http_address

STREAM_READER = "+role +multi +exec +xinfo +xread +xrange +xrevrange +scan +feed|info +feed|ack +feed|trim".split()  # as in edge-sites.md
YEAR = 365 * 86400
Site = collections.namedtuple("Site", "name state error db silent_ms lag_ms delay_ms pending gaps lost")


def sites(centre):
    return {row[0].decode(): Site(*row) for row in do(centre, "SYNOD", "SITES")}


def gaps(centre, link):
    """Returns (stream, cause, entries) for each recorded gap."""
    return [(f[1].decode(), f[3].decode(), int(f[7])) for _, f in entries(centre, link + ":{synod-link}:gaps")]


def values(node, key):
    return [int(fields[1]) for _, fields in entries(node, key)]


def add(node, key, numbers, *options, id_="*"):
    with node.conn() as c:
        c.pipeline([("XADD", key, *options, id_, "v", n) for n in numbers])


def leave_free(node, mib):
    run(["mount", "-o", f"remount,size={shutil.disk_usage(node.dir).used + (mib << 20)}", node.dir], check=True)
    until(40, "the node notices", lambda: isinstance(node.do("SET", "probe", 1), Err) == (mib < 100))


def start_on_tmpfs(env):
    node = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    os.mkdir(node.dir)
    if run(["mount", "-t", "tmpfs", "-o", "size=100m", "synod-test", node.dir]).returncode:
        raise Skip("cannot mount a tmpfs")
    env.cleanup(lambda: run(["umount", "--lazy", node.dir]))
    node.start("--profile", "small").cluster.wait_ready()
    return node


@scenario(limit=120)
def one_link_forwards_all_matching_streams_and_records_each_kind_of_gap(env):
    site, centre = start(env, 2)
    user = login(env, centre, "to", "d", "~d:*", *WRITER)
    link = Link(env, site, centre, "--streams", "d:*", "--on-gap", "skip", *user)
    do(site, "SET", "d:text", 1), add(site, "other", [1])
    for i in range(600):  # more than one batch takes
        add(site, f"d:{i}", [i])
    link.start()
    until(40, "the streams arrive", lambda: do(centre, "DBSIZE") == 601)
    add(site, "d:new", [1, 2])
    until(40, "a new stream arrives", lambda: values(centre, "d:new") == [1, 2])
    link.kill()

    add(site, "d:0", range(1, 11), "MAXLEN", 4)
    do(site, "DEL", "d:1", "d:2"), add(site, "d:2", [7], id_="5-*")
    do(site, "XADD", "d:3", "*", *range(10000)), add(site, "d:3", [8])
    do(centre, "DEL", "d:4"), add(site, "d:4", [9])
    add(site, "d:5", [6], "MAXLEN", 1)  # only a delivered entry is trimmed
    Link(env, site, centre, "--streams", "d:*").refuses("--on-gap skip")
    expect(sites(centre)["d:*"].state == b"stopped")
    link.once()
    add(site, "d:2", [8], id_="5-*")
    link.once()
    expect([values(centre, f"d:{i}") for i in range(6)] == [[0, 7, 8, 9, 10], [1], [2, 8], [3, 8], [9], [5, 6]])
    expected = [("d:0", "trimmed", 6), ("d:1", "deleted", 0), ("d:2", "replaced", 1), ("d:3", "too-large", 1), ("d:4", "destination-changed", 0)]
    expect(sorted(gaps(centre, "d:*")) == expected, gaps(centre, "d:*"))
    expect(sites(centre)["d:*"][-3:] == (0, 5, 8), sites(centre))
    Link(env, site, centre, "--streams", "d:1*").refuses("another link writes")


@scenario(limit=120, tag="slow")
def a_tenants_keys_hide_no_stopped_link(env):
    centre, = start(env, 1, small=False)
    fill = "for i = ARGV[1], ARGV[1] + 4999 do redis.call('HSET', i .. ':{synod-link}', unpack(ARGV, 2)) end"
    for first in range(0, 30000, 5000):
        do(centre, "EVAL", fill, 0, first, "version", 1, "current-ms", 1, "delay-ms", 10**13)
    for i in range(10):
        do(centre, "HSET", f"pump{i}:{{synod-link}}", "version", 1, "error", "a gap", db=i % 2)
    listed = sites(centre)
    expect(len(listed) <= 10010 and sum(s.state == b"stopped" for s in listed.values()) == 10, len(listed))
    for first in range(30000, 205000, 5000):
        do(centre, "EVAL", fill, 0, first, "other", 1)
    expect(sites(centre)["(unlisted)"].state == b"stopped")


@scenario(limit=120)
def a_stream_that_begins_and_ends_while_no_link_runs_is_a_gap(env):
    site, centre = start(env, 2, groups=4)
    link = Link(env, site, centre, "--streams", "d:*")
    add(site, "d:seen", [1, 2])
    link.once()
    for key, count in ("d:gone", 3), ("d:again", 5), ("d:expired", 2), ("d:renamed", 4), ("d:text", 900), ("d:seen", 6), ("d:kept", 1), ("other", 1):
        add(site, key, range(count))
    do(site, "DEL", "d:gone", "d:again", "d:seen", "other"), add(site, "d:again", [7, 8]), do(site, "DEL", "d:again"), add(site, "d:again", [9])
    do(site, "PEXPIREAT", "d:expired", 1), do(site, "RENAME", "d:renamed", "other"), do(site, "SET", "d:text", 1)
    for _ in range(2):
        link.refuses("deleted entries", "--accept-gap")
    link.once("--accept-gap"), link.once()
    expected = [("d:again", "replaced", 7), ("d:expired", "deleted", 2), ("d:gone", "deleted", 3), ("d:renamed", "deleted", 4),
                ("d:seen", "deleted", 6), ("d:text", "deleted", 900)]
    expect(sorted(gaps(centre, "d:*")) == expected, gaps(centre, "d:*"))
    expect(values(centre, "d:again") == [9] and values(centre, "d:kept") == [0])
    feed, = do(site, "FEED", "LIST")
    expect(do(site, "XLEN", b"__feed__:" + feed) == 1 and do(site, "FEED", "READERS", feed)[0][1:3] == [b"current", 0], "the feed keeps the names")

    with site.conn() as c:  # more than one read and one batch take
        c.pipeline([command for i in range(1200) for command in (("XADD", f"d:{i}", "*", "v", 1), ("DEL", f"d:{i}"))])
    link.once("--accept-gap")
    expect(sorted(gaps(centre, "d:*")[6:]) == sorted((f"d:{i}", "deleted", 1) for i in range(1200)))


@scenario(limit=60)
def a_link_that_has_never_reached_its_destination_misses_no_stream(env):
    site, centre = start(env, 2)
    centre.kill()
    link = Link(env, site, centre, "--streams", "d:*", "--on-gap", "skip").start()
    link.wait_log("retrying"), link.kill()
    add(site, "d:gone", range(3)), do(site, "DEL", "d:gone")
    centre.start().cluster.wait_ready()
    link.once()
    expect(gaps(centre, "d:*") == [("d:gone", "deleted", 3)], gaps(centre, "d:*"))


@scenario(limit=90)
def a_link_that_cannot_know_which_streams_have_ended_stops_or_records_a_gap(env):
    site, centre = start(env, 2, groups=4)
    user = login(env, site, "from", "u", "~d:*", "%R~__feed__:ends*", *STREAM_READER)
    link, expected = Link(env, site, centre, "--streams", "d:*", *user), []

    def has_gap(cause, *texts):
        link.refuses(*texts)
        link.once("--accept-gap"), link.once("--accept-gap")
        expected.append(("d:*", cause, 0))
        expect(gaps(centre, "d:*") == expected, gaps(centre, "d:*"))

    has_gap("unwatched", "NOPERM", "FEED CREATE ends.0.")
    create = "FEED", "CREATE", "ends", "MATCH", "d:*", "DB", 0, "STREAMENDS"
    do(site, *create)
    link.options += ["--ends-feed", "ends"]
    expect("rejected" not in link.once())
    add(site, "d:1", [1]), do(site, "FLUSHALL")
    has_gap("flushed", "flushed")
    do(site, "FEED", "DROP", "ends"), do(site, *create, "MAXLEN", 2)
    has_gap("unwatched", "no position")
    position = do(centre, "HGET", "d:*:{synod-link}", "position")
    for _ in range(3):
        add(site, "d:1", [1]), do(site, "DEL", "d:1")
    until(20, "the first event is gone", lambda: do(site, "XINFO", "STREAM", "__feed__:ends")[9].split(b"-") > position.split(b"-"))
    link.refuses("no position")
    link.once("--accept-gap")
    expect(gaps(centre, "d:*")[3] == ("d:*", "unwatched", 0), gaps(centre, "d:*"))
    Link(env, site, centre, "--streams", "e:*", "--ends-feed", "ends").refuses("does not cover")


@scenario(limit=60)
def a_stream_with_the_counters_of_its_predecessor_is_recognized_after_a_gap(env):
    site, centre = start(env, 2)
    link = Link(env, site, centre, "--stream", "s")
    add(site, "s", range(3), id_="5-*"), do(site, "XTRIM", "s", "MAXLEN", 0)
    link.once("--accept-gap")
    # After the first and the third gap, the source lacks the entry at the mark.
    for numbers, cap, id_ in (range(10, 15), 2, "5-*"), (range(20, 23), 9, "1-*"), (range(30, 34), 9, "1-*"):
        do(site, "DEL", "s"), add(site, "s", numbers, "MAXLEN", cap, id_=id_)
        link.refuses("may have been replaced")
        link.once("--accept-gap"), link.once()
    expect(gaps(centre, "s") == [("s", "trimmed", 3)] + [("s", "replaced", 3)] * 3, gaps(centre, "s"))
    expect(values(centre, "s") == [13, 14, 33], values(centre, "s"))


@scenario(limit=90, tag="slow")
def a_busy_link_notices_a_stream_that_was_replaced_by_one_with_lower_ids(env):
    site, centre = start(env, 2)
    add(site, "d:flow", [0], id_="900-*")
    Link(env, site, centre, "--streams", "d:*", "--on-gap", "skip").start()
    until(40, "the stream arrives", lambda: add(site, "d:busy", [1]) or values(centre, "d:flow"))
    with site.conn() as c:
        c.pipeline([("MULTI",), ("DEL", "d:flow"), ("XADD", "d:flow", "5-1", "v", 1), ("EXEC",)])
    until(40, "the gap is recorded", lambda: add(site, "d:busy", [1]) or gaps(centre, "d:*") == [("d:flow", "replaced", 1)])


@scenario(limit=60)
def a_stream_that_is_replaced_between_its_read_and_its_trim_is_not_trimmed(env):
    class Replacing(Wire):
        def _pass(self, data, to, first):
            if b"\r\nEVAL" in data[:32] and values(site, "s")[0] == 0:
                do(site, "DEL", "s"), add(site, "s", range(1, 301), id_="5-*")
            super()._pass(data, to, first)

    site, centre = start(env, 2)
    add(site, "s", [0], id_="900-*")
    Link(env, site, centre, "--stream", "s", "--trim-after", "1h").once()
    do(centre, "HSET", "s:{synod-link}", "trim:s", "900-0 1")  # delivered in 1970
    Link(env, site, Replacing(env, centre.address), "--stream", "s", "--trim-after", "1h").once()
    expect(values(site, "s") == list(range(1, 301)), "undelivered entries were trimmed")


@scenario(limit=60)
def a_full_source_is_trimmed_and_its_writers_do_not_wait_for_the_links_round_trip(env):
    class Writing(Wire):
        def _pass(self, data, to, first):
            if b"XTRIM" in data:
                do(site, "XDEL", "s", do(site, "XRANGE", "s", "-", "+", "COUNT", 1)[0][0])  # would abort a transaction that has read the stream
            super()._pass(data, to, first)

    site, centre = start(env, 2)
    add(site, "s", range(1000), id_="5-*")
    Link(env, site, centre, "--stream", "s", "--trim-after", "1h").once()
    do(site, "CONFIG", "SET", "maxmemory", "1kb")
    until(20, "the source is full", lambda: isinstance(site.do("SET", "probe", 1), Err))
    do(centre, "HSET", "s:{synod-link}", "trim:s", "5-999 1")  # delivered in 1970
    Link(env, Writing(env, site.address), centre, "--stream", "s", "--trim-after", "1h").once()
    expect(do(site, "XLEN", "s") < 200)


@scenario(limit=90, tag="slow")
def large_entries_are_delivered_and_trimmed_beside_streams_of_small_ones(env):
    site, centre = start(env, 1)[0], start(env, 1, small=False)[0]
    for key in "s:a", "s:b", "s:c":
        add(site, key, range(3))
    link = Link(env, site, centre, "--streams", "s:*", "--trim-after", "1h")
    link.once()
    for key in "s:a", "s:b", "s:c":
        add(site, key, range(300))
    for key in "s:a", "s:c":
        do(site, "XADD", key, "*", "photo", env.rng.randbytes(5 << 20))
    link.start("--trim-after", "1s")
    until(60, "the entries are delivered and trimmed", lambda: all(do(centre, "XLEN", k) == 304 > 2 * do(site, "XLEN", k) for k in ("s:a", "s:c")))


@scenario(limit=120)
def a_source_with_a_full_disk_is_trimmed_unless_its_stream_has_been_replaced(env):
    class Replacing(Wire):
        def _pass(self, data, to, first):
            if f"\r\n{key}\r\n".upper().encode() in data[:32]:
                leave_free(site, 100), do(site, "DEL", key), add(site, key, range(1000), id_="1-*"), leave_free(site, 2)
            super()._pass(data, to, first)

    centre, site = start(env, 1)[0], start_on_tmpfs(env)
    user = login(env, site, "from", "u", "~*", *"+role +multi +exec +xinfo +xread +xrange +xrevrange +xtrim +eval".split())
    keys = "eval", "plain"  # a stream is replaced just before the command that has its name
    for key in keys:
        add(site, key, range(1000), id_="5-*")
        Link(env, site, centre, "--stream", key, "--trim-after", "1h").once()
        do(centre, "HSET", key + ":{synod-link}", "trim:" + key, "5-999 1")  # delivered in 1970
    leave_free(site, 2)
    for key in keys:
        log = Link(env, Replacing(env, site.address), centre, "--stream", key, "--trim-after", "1h", *user).once()
        left = entries(site, key)
        expect(len(left) < 200 if key == "plain" else left and left[0][0] == b"1-0", key, len(left), log)


@scenario(limit=120, tag="slow")
def a_backlog_that_exceeds_the_memory_of_one_command_is_trimmed(env):
    site, centre = start(env, 2)
    for _ in range(60):
        add(site, "s", ["x" * 30000] * 20, id_="5-*")
    link = Link(env, site, centre, "--stream", "s", "--trim-after", "1s")
    link.once("--trim-after", "1h")
    link.start()
    until(40, "the entries are trimmed", lambda: site.do("XLEN", "s") == 1)
    expect(do(centre, "XLEN", "s") == 1200)


@scenario(limit=60)
def a_rejected_trim_does_not_stop_delivery(env):
    site, centre = start(env, 2)
    add(site, "s", range(1000), id_="5-*")
    link = Link(env, site, centre, "--stream", "s", "--trim-after", "1h", *login(env, site, "from", "u", "~*", "+@all", "-xtrim"))
    link.once()
    do(centre, "HSET", "s:{synod-link}", "trim:s", "5-999 1")  # delivered in 1970
    add(site, "s", [1000], id_="5-*")
    link.once()
    expect(do(site, "XLEN", "s") == do(centre, "XLEN", "s") == 1001)


@scenario(limit=120, tag="slow")
def the_marks_of_deleted_streams_are_removed_and_do_not_count_towards_the_limit(env):
    site, centre = start(env, 2)
    link = Link(env, site, centre, "--streams", "d:*", "--on-gap", "skip")
    link.once()
    for first in range(0, 10001, 1000):
        do(centre, "HSET", "d:*:{synod-link}", *(x for i in range(first, first + 1000) for x in (f"stream:d:{i}", "1-1 1 1")))
    add(site, "d:new", [1])
    link.start()
    until(100, "the marks are removed", lambda: expect(link.process.poll() is None, link.log()) or do(centre, "HLEN", "d:*:{synod-link}") < 20)
    until(40, "the new stream arrives", lambda: values(centre, "d:new") == [1])


@scenario(limit=60)
def a_stream_that_returns_after_its_deletion_arrives_whole_and_other_skipped_entries_count_as_lost(env):
    site, centre = start(env, 2)
    link = Link(env, site, centre, "--streams", "d:*", "--on-gap", "skip")
    for key in "d:count", "d:low", "d:same", "d:shared":
        add(site, key, [1, 2], id_="5-*")
    link.once()
    do(site, "DEL", "d:count", "d:low", "d:same")
    link.once()
    add(site, "d:count", [3, 4, 5], id_="5-*"), add(site, "d:low", [3, 4], id_="1-*"), add(site, "d:same", [1, 2, 3], id_="5-*")
    add(centre, "d:shared", [0], id_="5-*"), add(site, "d:shared", [3, 4], id_="5-*")
    link.once()
    got = [values(centre, f"d:{name}") for name in ("count", "low", "same", "shared")]
    expect(got == [[1, 2, 3, 4, 5], [1, 2, 3, 4], [1, 2, 3], [1, 2, 0, 4]], got)
    expect(sorted((key, lost) for key, _, lost in gaps(centre, "d:*") if lost) == [("d:same", 2), ("d:shared", 1)], gaps(centre, "d:*"))

    do(site, "DEL", "d:count", "d:low"), do(centre, "DEL", "d:*:{synod-link}")
    link.once()
    expect(values(centre, "d:same") == [1, 2, 3] and sites(centre)["d:*"].lost == 0, "a lost checkpoint repeats or loses entries")


@scenario(limit=60)
def streams_that_return_together_need_few_round_trips(env):
    site, centre = start(env, 2)
    wire, keys = Wire(env, centre.address), [f"d:{i}" for i in range(30)]
    link = Link(env, site, wire, "--streams", "d:*", "--on-gap", "skip")
    for value in 1, 2:
        do(site, "DEL", *keys)
        link.once()
        with site.conn() as c:
            c.pipeline([("XADD", key, "*", "v", value) for key in keys])
        before = wire.round_trips
        link.once()
    expect(wire.round_trips - before < len(keys), wire.round_trips - before)
    expect(all(values(centre, key) == [1, 2] for key in keys))


@scenario(limit=60)
def a_key_of_another_type_is_a_deleted_stream_at_the_source_and_is_named_at_the_destination(env):
    site, centre = start(env, 2)
    link = Link(env, site, centre, "--streams", "d:*", "--on-gap", "skip")
    add(site, "d:a", [1]), add(site, "d:state", [1])
    link.once()
    do(site, "SET", "d:state", "off"), add(site, "d:a", [2])
    Link(env, site, centre, "--streams", "d:*").refuses('"d:state"', "--on-gap skip")
    link.once()
    expect(values(centre, "d:a") == [1, 2] and gaps(centre, "d:*") == [("d:state", "deleted", 0)], gaps(centre, "d:*"))
    do(centre, "SET", "d:a", "mine"), add(site, "d:a", [3])
    link.refuses('"d:a" is not a stream')


@scenario(limit=120, tag="slow")
def a_full_copy_gets_the_deletions_that_wait_behind_a_batch_that_does_not_fit(env):
    source, copy = start(env, 2, groups=2)
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(source, "MSET", "k:kept", 1, "k:large", "x" * 400000)
    wire = Wire(env, source.address)
    link = Link(env, wire, copy, "--feed", "f", *login(env, copy, "to", "k", "~k:*", *WRITER)).start()
    until(30, "the link follows", lambda: sites(copy)["k:f"].state == b"following")
    do(copy, "SET", "ballast", "x" * 400000), do(copy, "CONFIG", "SET", "maxmemory", "200kb")
    until(20, "the copy is full", lambda: isinstance(copy.do("SET", "probe", 1), Err))
    do(source, "MSET", *(x for i in range(100) for x in (f"k:{i}", "v" * 1000)))
    link.wait_log("OOM")
    before = wire.bytes
    do(source, "DEL", "k:large")
    until(40, "the key is deleted", lambda: not do(copy, "EXISTS", "k:large"))
    expect(sites(copy)["k:f"].state == b"converging" and do(copy, "GET", "k:kept"), sites(copy))
    expect(wire.bytes - before < 100000, "each retry reads the batch again")
    link.kill()
    do(copy, "DEL", "ballast")
    link.start()
    until(40, "the link follows again", lambda: sites(copy)["k:f"].state == b"following")
    wait_equal(source, copy, "k:*", seconds=0)


@scenario(limit=120, tag="slow")
def a_full_copy_gets_the_smaller_values_that_wait_behind_a_batch_that_does_not_fit(env):
    source, copy = start(env, 2, groups=2)
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(source, "MSET", *(x for i in range(300) for x in (f"k:{i}", "x" * 1000))), do(source, "RPUSH", "k:list", *range(20000))
    link = Link(env, source, copy, "--feed", "f", *login(env, copy, "to", "k", "~k:*", *WRITER)).start()
    until(30, "the link follows", lambda: sites(copy)["k:f"].state == b"following")
    do(copy, "CONFIG", "SET", "maxmemory", "200kb")
    until(20, "the copy is full", lambda: isinstance(copy.do("SET", "probe", 1), Err))
    do(source, "SET", "k:new", 1)
    link.wait_log("OOM")
    do(source, "LTRIM", "k:list", 0, 9), do(source, "MSET", *(x for i in range(300) for x in (f"k:{i}", "y" * 100)))
    until(60, "the link follows again", lambda: do(copy, "GET", "k:new") and sites(copy)["k:f"].state == b"following")
    wait_equal(source, copy, "k:*")


@scenario(limit=120, tag="slow")
def a_copy_on_a_full_disk_gives_up_the_values_that_have_shrunk_and_gets_them_again(env):
    source, copy = start(env, 1)[0], start_on_tmpfs(env)
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(source, "MSET", "k:kept", 1, "k:small", "x" * 100000, "k:large", env.rng.randbytes(900000))
    link = Link(env, source, copy, "--feed", "f").start()
    until(30, "the link follows", lambda: sites(copy)["k:f"].state == b"following")
    leave_free(copy, 2)
    do(source, "MSET", "k:new", "x" * 4000)
    link.wait_log("OOM")
    do(source, "MSET", "k:small", "y", "k:large", env.rng.randbytes(600000))
    until(60, "the link makes room", lambda: do(copy, "MGET", "k:kept", "k:small", "k:large") == [b"1", b"y", None])
    link.kill(), leave_free(copy, 100)
    expect(sites(copy)["k:f"].state == b"converging" and "to make room" in link.once())
    wait_equal(source, copy, "k:*", seconds=0)


@scenario(limit=120, tag="slow")
def a_link_names_a_full_disk_as_a_cause_of_a_feed_that_has_stopped(env):
    copy, source = start(env, 1)[0], start_on_tmpfs(env)
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0), do(source, "SET", "k:1", 1)
    link = Link(env, source, copy, "--feed", "f", "--timeout", "2s").start()
    until(30, "the link follows", lambda: sites(copy)["k:f"].state == b"following")
    leave_free(source, 0)
    do(source, "DEL", "k:1")  # The feed has no space for this event.
    link.wait_log("full disk")


@scenario(limit=90, tag="slow", real_timers=True)
def the_centre_shows_that_a_feed_has_overflowed_until_it_is_created_again(env):
    site, centre = start(env, 2)
    create = "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0
    do(site, *create)
    link = Link(env, site, centre, "--feed", "f", "--replace")
    link.once()
    site.kill()
    site.extra.append("--restored-from-backup")  # which ends the feed like an overflow
    site.start().cluster.wait_ready()
    link.start()
    until(40, "the centre shows the error", lambda: b"overflowed" in sites(centre)["k:f"].error)
    do(site, "FEED", "DROP", "f"), do(site, *create), do(site, "SET", "k:new", 1)
    until(40, "the link continues", lambda: do(centre, "GET", "k:new") and not sites(centre)["k:f"].error)


@scenario(limit=60)
def a_sample_costs_under_200_bytes_alone_and_under_20_in_a_batch_of_60(env):
    site, centre = start(env, 2)
    wire, sent = Wire(env, centre.address), []

    def cost(count):
        before = wire.bytes
        with site.conn() as c:
            new = [("XADD", "shop17:temp", f"{1767158400000 + 1000 * (len(sent) + i) + env.rng.randrange(9)}-0", "v",
                    f"{env.rng.uniform(20, 23):.1f}") for i in range(count)]
            sent.extend(c.pipeline([("MULTI",), *new, ("EXEC",)])[-1])
        until(20, "the samples arrive", lambda: do(centre, "XLEN", "shop17:temp") == len(sent))
        return (wire.bytes - before) / count

    Link(env, site, wire, "--stream", "shop17:temp").start()
    cost(1)
    alone, together = (sorted(cost(count) for _ in range(5))[2] for count in (1, 60))  # a heartbeat may fall into one
    print(f"# {alone:.0f} bytes alone, and {together:.1f} in a batch of 60")
    expect(alone < 200 and together < 20 and entries(centre, "shop17:temp") == entries(site, "shop17:temp"))


@scenario(limit=90)
def a_copy_has_documents_and_the_expiry_of_fields_and_is_repaired_after_foreign_writes(env):
    source, copy = start(env, 2)
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(source, "MSET", "k:doc", 1, "k:evicted", 2, "k:changed", 3)
    do(source, "HSET", "k:large", *range(2000))
    link = Link(env, source, copy, "--feed", "f", *login(env, copy, "to", "k", "~k:*", *WRITER)).start()
    until(30, "the link follows", lambda: sites(copy)["k:f"].state == b"following")
    ahead = do(copy, "HGET", "k:f:{synod-link}", "ahead-ms")
    do(source, "DEL", "k:doc"), do(source, "JSON.SET", "k:doc", "$", '{"n":0.1,"big":12345678901234567890}')
    do(source, "HSETEX", "k:small", "PXAT", 4102444800000, "FIELDS", 2, "a", 1, "b", 2), do(source, "HPERSIST", "k:small", "FIELDS", 1, "b")
    do(source, "HPEXPIREAT", "k:large", 4102444800001, "FIELDS", 1, 0)
    until(30, "the changes arrive", lambda: do(copy, "HPEXPIRETIME", "k:large", "FIELDS", 2, 0, 2) == [4102444800001, -1])
    expect(do(copy, "HPEXPIRETIME", "k:small", "FIELDS", 2, "a", "b") == [4102444800000, -1])
    expect(do(copy, "JSON.GET", "k:doc") == do(source, "JSON.GET", "k:doc"))
    expect(do(copy, "HGET", "k:f:{synod-link}", "ahead-ms") == ahead, "the link has fetched a value, so the copy was no cut")

    do(source, "DEL", "k:doc"), do(copy, "DEL", "k:evicted"), do(copy, "MSET", "k:changed", 0, "k:foreign", 0)
    link.kill().start("--verify-every", "1s").wait_log("evicted or changed")
    until(30, "the copy is repaired", lambda: do(copy, "MGET", "k:doc", "k:evicted", "k:changed", "k:foreign") == [None, b"2", b"3", None])
    wait_equal(source, copy, "k:*")


@scenario(limit=120, tag="slow", backends=("epoll",), real_timers=True)
def a_copy_keeps_its_lifetimes_whatever_the_sources_clock_shows(env):
    centre = start(env, 1)[0]
    site = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    clock, link, day = Clock(env, site), Link(env, site, centre, "--feed", "f", "--replace"), 86400

    def boot(offset):
        clock.jump(offset)
        site.start().cluster.wait_ready()

    def deliver(value):
        link.once()
        expect(do(centre, "GET", "k:n") == do(centre, "HGET", "k:h", "f") == value)
        for seconds in do(centre, "TTL", "k:n"), do(centre, "HTTL", "k:h", "FIELDS", 1, "f")[0]:
            expect(29 * day < seconds < 33 * day, seconds)

    def write():
        do(site, "INCR", "k:n"), do(site, "HINCRBY", "k:h", "f", 1)

    boot(0)
    do(site, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(site, "SET", "k:n", 0, "EX", 30 * day), do(site, "HSETEX", "k:h", "EX", 30 * day, "FIELDS", 1, "f", 0)
    site.kill(), boot(-2 * YEAR)
    deliver(b"0")  # as dumps
    link.start("--verify-every", "1s")
    comparisons = set()
    until(40, "two comparisons", lambda: comparisons.add(do(centre, "HGET", "k:f:{synod-link}", "verified-ms")) or len(comparisons) > 2)
    expect("evicted or changed" not in link.kill().log(), link.log())
    write(), deliver(b"1")  # as events
    write(), site.kill(), boot(0), deliver(b"2")  # as events from before the correction
    write(), site.kill(), boot(-2 * YEAR), deliver(b"3")  # as events from before the error


@scenario(limit=270, backends=("epoll",), real_timers=True)
def the_centre_reports_a_site_by_its_own_clock_and_a_wrong_clock_does_no_lasting_harm(env):
    centre = start(env, 1, extra=lambda n: ["--http", http_address(n)])[0]
    site = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    clock, link = Clock(env, site), Link(env, site, centre, "--streams", "d:*", "--trim-after", "1s")
    in_1970 = 86400 - time.time()
    # With an unset clock, a node continues from the last time in its data.
    for offset, used_offset in (in_1970, in_1970), (14 * YEAR, 14 * YEAR), (in_1970, 14 * YEAR), (0, 0):
        clock.jump(offset)
        site.start().cluster.wait_ready()
        expect(abs(int(do(site, "TIME")[0]) - time.time() - used_offset) < 60, "the clock is not shifted")
        add(site, "d:old", range(300))
        link.start()
        until(40, "the site is trimmed", lambda: do(site, "XLEN", "d:old") < 150)
        expect(0 <= sites(centre)["d:*"].lag_ms < 60000, sites(centre))
        link.kill(), site.kill()
    expect(values(centre, "d:old") == list(range(300)) * 4)
    site.start().cluster.wait_ready()
    expect(abs(int(do(site, "XADD", "d:new", "*", "v", 1).split(b"-")[0]) / 1000 - time.time()) < 60)

    do(centre, "HINCRBY", "d:*:{synod-link}", "current-ms", -120000), do(centre, "HSET", "d:*:{synod-link}", "gaps", 2)
    do(centre, "HSET", 'x"\n\xff:{synod-link}', "version", 1, "pending", 1 << 62, "error", "e" * 5000, db=3)
    until(30, "the metrics show the sites", lambda: "\nsynod_sites_late 2\n" in http(http_address(centre), "metrics")[1])
    text = http(http_address(centre), "metrics")[1]
    expect('synod_site_gaps_total{db="db0",link="d:*"} 2\n' in text and re.search(r'pending_entries\{db="db3",link="x%22%0A[%\w]+"\} 0', text), text[-1500:])
    shown = run([env.synod, "link", "--status", "--to", f"{centre.host}:{centre.port}"])
    expect(shown.returncode == 1 and "lagging" in shown.stdout, shown.stdout)
    report = run([env.synod, "doctor", "--at", f"{centre.host}:{centre.port}"]).stdout
    expect("2 of 2 links are more than a minute late" in report and "1 of 2 links have stopped" in report, report)


@scenario(limit=900, tag="background", real_timers=True)
def fifty_sites_survive_outages_power_losses_and_wrong_clocks_without_help(env):
    centre, count = start(env, 1, groups=4, small=False)[0], 50
    nodes = [env.cluster(nodes=1, groups=1, log_mib=8).nodes[0] for _ in range(count)]
    wires, clocks, links, serial = [Wire(env, centre.address, faults=0.05) for _ in nodes], [], [], 0
    for i, node in enumerate(nodes):
        node.number, node.extra = node.number + 100 * i, ["--profile", "small"]  # each needs its own clock
        clocks.append(Clock(env, node))
        node.start().cluster.wait_ready()
        links.append(Link(env, node, wires[i], "--streams", f"d{i}:*", "--on-gap", "skip", "--trim-after", "2s", "--timeout", "3s", "--delay", "1s"))
        links[i].prefix = node.prefix
        links[i].start()
    for _ in range(env.scale(4, 12)):
        for i, node in enumerate(nodes):
            wires[i].cut = env.rng.random() < 0.3
            if env.rng.random() < 0.3:
                links[i].kill(), node.kill()
                clocks[i].jump(env.rng.choice([0, 0, 14 * YEAR, 86400 - time.time()]))
                links[i].start(), node.start().cluster.wait_ready()
        for _ in range(4):
            for i, node in enumerate(nodes):
                for sensor in "ab":
                    add(node, f"d{i}:{sensor}", range(serial, serial + 10), "MAXLEN", 25)
            serial += 10
            time.sleep(1)
    for wire in wires:
        wire.cut = False
    for i in range(count):
        for key in f"d{i}:a", f"d{i}:b":
            until(120, f"{key} has caught up", lambda key=key: values(centre, key)[-1:] == [serial - 1], pause=0.3)
            got, lost = values(centre, key), sum(n for stream, _, n in gaps(centre, f"d{i}:*") if stream == key)
            expect(got == sorted(set(got)) and len(got) + lost == serial, key, len(got), "samples and", lost, "lost ones of", serial)
        links[i].kill()
    total = sites(centre).values()
    print(f"# {2 * count * serial} samples, of which {sum(s.lost for s in total)} are in {sum(s.gaps for s in total)} gaps")
    expect(len(total) == count and any(s.gaps for s in total))


if __name__ == "__main__":
    sys.exit(main())
