#!/usr/bin/env python3
"""The small profile, alone and beside nodes with larger WAL segments.

Usage: small.py SYNOD
"""
import os
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import BACKENDS, Err, encode, expect, main, run, scenario, until
from jobkit import Jobs

MIB = 1 << 20


def wal_sizes(node):
    """Returns the sizes of the node's WAL files."""
    sizes = []
    for entry in os.scandir(node.dir):
        try:
            if entry.name.startswith("log-"):
                sizes.append(entry.stat().st_size)
        except FileNotFoundError:
            pass  # the node has just deleted the file
    return sizes


def use_small_profile(node):
    """Replaces the harness's explicit segment size, which would override the profile."""
    command = node.command()
    at = command.index("--wal-segment-size")
    command[at:at + 2] = ["--profile", "small"]
    node.command = lambda extra=(): [*command, *extra]


@scenario(backends=BACKENDS[:1])
def an_empty_small_node_fits_in_32_mb_of_disk_and_limits_a_command(env):
    c = env.cluster(nodes=1, groups="auto")
    node = c.nodes[0]
    use_small_profile(node)
    c.up()
    until(20, "the spare WAL segment exists", lambda: wal_sizes(node) == [8 * MIB] * 2)
    files = [os.stat(os.path.join(parent, name)) for parent, _, names in os.walk(node.dir) for name in names]
    disk = sum(max(f.st_size, f.st_blocks * 512) for f in files)
    expect(disk <= 32e6, "the data directory has", disk, "bytes")
    expect(node.do("CONFIG", "GET", "node-memory")[1] == b"%d" % (128 * MIB), "the budget is not 128 MiB")
    expect(isinstance(node.do("APPEND", "k", b"x" * 7 * MIB), Err), "an APPEND of 7 MiB was accepted")


def create_hash(c):
    """A new value may be written in several log entries, but a change of this hash takes one."""
    c.execute("HSET", "k", *(part for i in range(1000) for part in (i, b"v" * 100)))


def expect_error(reply, text):
    expect(isinstance(reply, Err) and text in reply, "expected an error with", text, "but got", repr(reply)[:200])


@scenario(backends=BACKENDS[:1], real_timers=True)
def a_small_budget_lowers_the_size_limits_until_it_is_raised(env):
    c = env.cluster(nodes=1, groups=4)
    node = c.nodes[0]
    use_small_profile(node)
    c.up()
    for key in "ab":
        c.execute("SETRANGE", key, 5 * MIB, "v")
    too_large = [(("MGET", "a", "a"), "larger than 8 MiB"),
                 (("MGET", "a", "b"), "larger than 8 MiB"),  # across groups
                 (("EVAL", "return #string.rep('v', 9e6)", 0), "memory")]
    for command, text in too_large:
        expect_error(node.do(*command), text)
    with node.conn() as k:
        expect_error(k.pipeline([("MULTI",), ("SET", "k", b"v" * 5 * MIB)])[1], "4 MiB")
    with node.conn() as k:
        k.raw(encode(("SET", "k", b"v" * 9 * MIB))[:8 * MIB + 1])
        expect_error(k.reply(), "the limit is 8 MiB")
    jobs = Jobs(c)
    jobs.submit("hoard", "TASKS", 1, "LUA", "function task() local s = string.rep('v', 2e7) end", "REDUCE", "SUM")
    jobs.failed("hoard", "gives a task at most 16 MiB")
    expect(node.do("CONFIG", "SET", "node-memory", "256mb") == b"OK")
    for command, _ in too_large:
        expect(not isinstance(node.do(*command), Err), command[0], "failed with a budget of 256 MiB")


@scenario(limit=120, backends=BACKENDS[:1], real_timers=True)
def a_data_directory_keeps_its_data_when_the_profile_changes(env):
    c = env.cluster(nodes=1, groups=1, log_mib=12)
    node = c.nodes[0]
    usual_command = node.command
    use_small_profile(node)
    written = {}
    for command, size, count in [(node.command, 8, 1), (usual_command, 12, 10), (node.command, 8, 14)]:
        node.command = command
        c.up()
        expect(all(node.do("GET", str(key)) == value for key, value in written.items()), "a value was lost")
        for key in range(count):  # enough to reach a segment of the new size
            written[size, count, key] = os.urandom(900_000)
            c.execute("SET", str((size, count, key)), written[size, count, key])
        expect(size * MIB in wal_sizes(node), "no WAL file has the new size")
        node.kill()


@scenario(limit=240, backends=BACKENDS[:1], real_timers=True)
def a_small_witness_recovers_an_entry_larger_than_its_segments(env):
    c = env.cluster(nodes=2, groups=1, spares=1, log_mib=32).up()
    witness = c.newcomer()
    witness.extra = ["--witness"]
    use_small_profile(witness)
    c.joined(witness.start())
    until(60, "the witness has a replica", lambda: "3:witness" in run([env.synod, "group", "list", "--at", f"{witness.host}:{witness.port}"]).stdout)
    create_hash(c)
    c.nodes[1].kill()
    fields = [part for i in range(1000) for part in (i, os.urandom(10_000))]

    def is_written():
        c.nodes[0].do("HSET", "k", *fields)  # On a busy machine, the outcome may be unknown.
        return c.execute("HGET", "k", 999, node=c.nodes[0]) == fields[-1]

    until(90, "the large entry is chosen", is_written)
    expect(max(wal_sizes(witness)) > 8 * MIB, "the witness has no oversized file")
    # The second data node can now get the entry only from the witness's disk.
    c.nodes[0].kill()
    witness.kill()
    witness.start()
    c.nodes[1].start()
    expect(c.execute("HGET", "k", 999, node=c.nodes[1], seconds=60) == fields[-1], "the entry was lost")


@scenario(limit=120, backends=BACKENDS[:1], real_timers=True)
def a_small_follower_stores_and_recovers_an_entry_larger_than_its_segments(env):
    c = env.cluster(groups=1, log_mib=32)
    small = c.nodes[2]
    use_small_profile(small)
    c.up()
    create_hash(c)

    def oversized_file_exists():
        fields = [part for i in range(1000) for part in (i, os.urandom(10_000))]
        c.nodes[0].do("HSET", "k", *fields)
        c.expect_equal_digests()
        if max(wal_sizes(small)) > 8 * MIB:
            return True
        small.kill()  # It may be the leader, which keeps entries within its own segment size.
        c.execute("SET", "other", "1", node=c.nodes[0])
        small.start()
        c.wait_ready()
        return False

    until(60, "the small node stores an oversized entry", oversized_file_exists)
    small.kill()
    small.start()
    c.wait_ready()
    c.expect_equal_digests()


if __name__ == "__main__":
    sys.exit(main())
