#!/usr/bin/env python3
"""Opens the data directories of clusters of earlier releases, because every later release must be able to.

Usage: open_release.py SYNOD
       open_release.py SYNOD --only record    add the archive of this release, if it has none

An archive has three nodes that were stopped with SIGTERM. Node 3 was stopped first, so it must
catch up from log entries that the release wrote, including those of cross-group transactions. A JSON file
has read commands with the replies of the original cluster. As in restore_release.py, no reply
depends on the date.

Two archives began as that of 0.12. In 0.12-unfinished, release 0.13 has written more, and split a group,
without finishing the upgrade. In 0.13-upgraded it has finished it.

Releases before 0.12 move their data by an export. An archive named export-RELEASE has the directory
of a single node, the dump that its own program exported, and the replies of that node.
"""
import json
import os
import pathlib
import re
import signal
import sys
import tarfile

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, require_extension, reserve_ports, run, scenario, until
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


def expect_old_values_can_change(c):
    """Collections of 0.13 and earlier lack the order of their elements, and streams the index by time."""
    for p in ("base:3", "base:700"):
        members, fields = set(c.execute("SMEMBERS", f"{p}:set")), set(c.execute("HKEYS", f"{p}:hash"))
        expect(c.execute("SADD", f"{p}:set", "new", 7, "item-0001") == 2 and c.execute("SREM", f"{p}:set", "item-0000") == 1)
        expect(sorted(c.execute("SMEMBERS", f"{p}:set")) == sorted(members - {b"item-0000"} | {b"new", b"7"}))
        expect(c.execute("HSET", f"{p}:hash", "new", 1, "0.0", 2) == 1 and c.execute("HDEL", f"{p}:hash", "0.25") == 1)
        expect(sorted(c.execute("HKEYS", f"{p}:hash")) == sorted(fields - {b"0.25"} | {b"new"}))
        claimed = c.execute("XREADGROUP", "GROUP", "workers", "second", "COUNT", 2, "CLAIM", 0, "STREAMS", f"{p}:stream", ">")
        expect([entry[0] for entry in claimed[0][1]] == [b"2-1", b"3-1"], claimed)


def expect_slots_until_the_operator_decides(n):
    expect(isinstance(n.do("CLUSTER", "SLOTS"), list), "cluster clients are locked out")
    expect(n.do("CONFIG", "SET", "cluster-clients", "no") == b"OK" and isinstance(n.do("CLUSTER", "SLOTS"), Err))


def unpack(env, release):
    """Returns the cluster, which is not started yet, and the recorded reads."""
    require_extension("search")
    c = cluster_at_recorded_addresses(env)
    with tarfile.open(ARCHIVES / f"release-{release}.tar.xz") as archive:
        archive.extractall(c.dir)
    reads = json.loads(pathlib.Path(c.dir, "reads.json").read_text())
    return c, reads


def open_and_compare(env, release):
    c, reads = unpack(env, release)
    c.up()
    for n in c.nodes:
        until(30, "the node serves", lambda n=n: not isinstance(n.do("DBSIZE"), Err))
        expect_replies(n, reads)
    c.expect_equal_digests()
    once = c.execute(*TOKEN)
    expect(once in (1, 2), "a token is kept for a day, after which its request runs once more; got", once)
    expect_derived_data_is_maintained(c)

    c.restart_all()
    expect_replies(c.nodes[2], reads)
    expect(c.execute(*TOKEN) == once)
    expect_old_values_can_change(c)
    c.expect_equal_digests()
    return c


@scenario(limit=300, backends=("epoll",), tag="ci")
def the_data_directories_of_0_12_are_opened(env):
    expect_slots_until_the_operator_decides(open_and_compare(env, "0.12").any())


@scenario(limit=300, backends=("epoll",))
def the_data_directories_of_an_unfinished_upgrade_from_0_12_are_opened(env):
    expect_slots_until_the_operator_decides(open_and_compare(env, "0.12-unfinished").any())


@scenario(limit=300, backends=("epoll",))
def the_data_directories_of_a_finished_upgrade_from_0_12_are_opened(env):
    expect_slots_until_the_operator_decides(open_and_compare(env, "0.13-upgraded").any())


@scenario(limit=300, backends=("epoll",), tag="ci")
def the_data_directories_of_0_13_are_opened(env):
    expect(isinstance(open_and_compare(env, "0.13").any().do("CLUSTER", "SLOTS"), Err))


@scenario(limit=300, backends=("epoll",))
def the_first_data_directories_of_cluster_version_27_are_opened(env):
    require_extension("bloom")
    open_and_compare(env, "1.0")


@scenario(limit=300, backends=("epoll",), tag="ci")
def the_data_directories_of_1_0_0_rc_1_are_opened(env):
    require_extension("bloom")
    open_and_compare(env, "1.0.0-rc.1")


# ---- data that is too old ----

def expect_refusal(n):
    """Starts the node twice. The file LOCK only names the last process."""
    def files():
        return {path: path.is_file() and path.read_bytes() for path in pathlib.Path(n.dir).rglob("*") if path.name != "LOCK"}
    before = files()
    for _ in range(2):
        done = run(n.command(), timeout=60)
        expect(done.returncode == 1 and "`synod export`" in done.stderr and "`synod import`" in done.stderr, done.stderr)
        changed = {path for path, _ in before.items() ^ files().items()}
        expect(not changed, "the refusal has changed", changed)


@scenario(limit=300, backends=("epoll",), tag="ci")
def older_directories_are_refused_untouched_and_their_exports_are_imported_whole(env):
    require_extension("search")
    for release in ("0.9", "0.10", "0.11"):
        c = env.cluster(nodes=1, groups=2, log_mib=8)
        (n,) = c.nodes
        with tarfile.open(ARCHIVES / f"export-{release}.tar.xz") as archive:
            archive.extractall(c.dir)
        os.rename(f"{c.dir}/data", n.dir)
        expect_refusal(n)
        os.rename(n.dir, f"{c.dir}/data")
        c.up()
        run([env.synod, "import", f"{c.dir}/dump.rdb", "--at", f"{n.host}:{n.port}"], check=True)
        until(60, "the indexes are built", lambda: not any(isinstance(n.do("FT.SEARCH", name, "*"), Err) for name in n.do("FT._LIST")))
        expect_replies(n, json.loads(pathlib.Path(c.dir, "reads.json").read_text()))


@scenario(backends=("epoll",))
def directories_of_other_unreadable_versions_are_refused_untouched(env):
    archives = sorted(ARCHIVES.glob("unsupported-*.tar.xz"))
    expect(archives)
    for path in archives:
        (n,) = env.cluster(nodes=1, groups=2, log_mib=8).nodes
        with tarfile.open(path) as archive:
            archive.extractall(n.dir)
        expect_refusal(n)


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
