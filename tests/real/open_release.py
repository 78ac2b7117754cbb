#!/usr/bin/env python3
"""Opens the data directories of clusters of earlier releases, because every later release must be able to.

Usage: open_release.py SYNOD
       open_release.py SYNOD --only record    add the archive of this release, if it has none

An archive has three nodes that were stopped with SIGTERM. Node 3 was stopped first, so it must
catch up from log entries that the release wrote, including those of cross-group transactions. A JSON file
has read commands with the replies of the original cluster. As in restore_release.py, no reply
depends on the date.

One archive has a cluster that the release before 0.13 wrote, and whose upgrade 0.13 finished. It
still has rows in formats that 0.13 no longer writes.
"""
import json
import os
import pathlib
import re
import signal
import sys
import tarfile

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, require_extension, reserve_ports, scenario, until
from restore_release import contents, new_archive, replies_to, without_owner, write

ARCHIVES = pathlib.Path(__file__).resolve().parents[1] / "previous_version"
# The nodes find each other at the addresses in their cluster map.
ADDRESSES = [(f"127.0.12.{i}", 7390) for i in (1, 2, 3)]
TOKEN = ("IDEMPOTENT", "token", "INCR", "once")


def cluster_at_recorded_addresses(env):
    until(120, "no other test uses the recorded addresses", lambda: reserve_ports([ADDRESSES[0][1]]))
    return env.cluster(groups=4, addresses=list(ADDRESSES), log_mib=8)


def expect_replies(node, reads):
    commands, expected = zip(*reads)
    for command, wanted, got in zip(commands, expected, replies_to(node, commands)):
        expect(got == wanted, f"node {node.number}:", command, f"replied {got[:300]} instead of {wanted[:300]}")


def expect_derived_data_is_maintained(c):
    def reported():
        return any(b"log:account:new" in fields for _, fields in c.execute("XREVRANGE", "__feed__:log", "+", "-", "COUNT", 20))
    expect(c.execute("MSET", "log:account:new", 1, "{a}", 1, "{b}", 1) == b"OK")
    until(30, "the old feed reports a new write", reported)
    expect(c.execute("HSET", "base:doc:new", "title", "recent") == 1)
    expect(c.execute("FT.SEARCH", "base", "recent", "NOCONTENT") == [1, b"base:doc:new"])
    expect(c.execute("DEL", "base:doc:new", "log:account:new") == 2)


def open_and_compare(env, path):
    require_extension("search")
    c = cluster_at_recorded_addresses(env)
    with tarfile.open(path) as archive:
        archive.extractall(c.dir)
    reads = json.loads(pathlib.Path(c.dir, "reads.json").read_text())
    c.up()
    for n in c.nodes:
        expect_replies(n, reads)
    c.expect_equal_digests()
    once = c.execute(*TOKEN)
    expect(once in (1, 2), "a token is kept for a day, after which its request runs once more; got", once)
    expect_derived_data_is_maintained(c)

    c.restart_all()
    expect_replies(c.nodes[2], reads)
    expect(c.execute(*TOKEN) == once)
    c.expect_equal_digests()
    return c


@scenario(limit=120, backends=("epoll",), tag="ci")
def the_data_directories_of_the_first_supported_release_are_opened(env):
    open_and_compare(env, ARCHIVES / "release-0.13.tar.xz")


@scenario(limit=120, backends=("epoll",), tag="ci")
def the_data_directories_of_release_1_0_are_opened(env):
    require_extension("bloom")
    open_and_compare(env, ARCHIVES / "release-1.0.tar.xz")


@scenario(limit=120, backends=("epoll",))
def a_cluster_that_was_upgraded_to_that_release_is_opened_and_shows_its_slots_until_the_operator_decides(env):
    n = open_and_compare(env, ARCHIVES / "release-0.13-upgraded.tar.xz").any()
    expect(isinstance(n.do("CLUSTER", "SLOTS"), list), "cluster clients are locked out")
    expect(n.do("CONFIG", "SET", "cluster-clients", "no") == b"OK" and isinstance(n.do("CLUSTER", "SLOTS"), Err))


# ---- making the archive ----

def without_diagnostics(member):
    return None if os.path.basename(member.name).startswith(("LOG", "OPTIONS")) else without_owner(member)


@scenario(limit=300, backends=("epoll",))
def record_the_archive(env):
    destination = new_archive(env, ARCHIVES)
    c = cluster_at_recorded_addresses(env).up()
    (base_writes, base_reads), (log_writes, log_reads) = contents("base"), contents("log")
    write(c, [*base_writes, ("SELECT", 2), ("SET", "flushed", 1)])
    script = c.execute("SCRIPT", "LOAD", "return 'script'").decode()
    c.execute("SYNOD", "GROUP", "SPLIT", 1)
    c.settled({n.id: (5, 5) for n in c.nodes})
    c.expect_equal_digests()
    c.nodes[2].signal(signal.SIGTERM)
    expect(c.nodes[2].ended() == 0)
    c.wait_ready(c.nodes[:2])
    write(c, [*log_writes, TOKEN, ("DEL", "base:doc:1"), ("LPOP", "base:700:list"), ("SET", "expired", 1, "PX", 1),
              ("BEGIN",), ("SET", "{a}committed", 1), ("SET", "{b}committed", 2), ("COMMIT",),
              ("CONFIG", "SET", "slowlog-max-len", 77), ("SELECT", 2), ("FLUSHDB",)])
    reads = [*base_reads, *log_reads, ("MGET", "{a}committed", "{b}committed", "{a}open", "{b}open", "expired"),
             ("EVALSHA", script, 0), ("CONFIG", "GET", "slowlog-max-len"), ("SELECT", 2), ("DBSIZE",)]
    replies = replies_to(c.any(), reads)
    errors = [(command, reply) for command, reply in zip(reads, replies) if re.match("-[A-Z]", reply)]
    expect(not errors, errors)
    with c.any().conn() as unfinished:
        expect(not any(isinstance(reply, Err) for reply in unfinished.pipeline([("BEGIN",), ("MSET", "{a}open", 1, "{b}open", 1)])))
        c.down()
    pathlib.Path(c.dir, "reads.json").write_text(json.dumps(list(zip(reads, replies))))
    with tarfile.open(destination, "w:xz", preset=9) as archive:
        for name in ("reads.json", *(os.path.basename(n.dir) for n in c.nodes)):
            archive.add(os.path.join(c.dir, name), name, filter=without_diagnostics)


if __name__ == "__main__":
    sys.exit(main(__doc__))
