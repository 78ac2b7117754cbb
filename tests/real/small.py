#!/usr/bin/env python3
"""The small profile, alone and beside nodes with larger WAL segments.

Usage: small.py SYNOD
"""
import os
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import BACKENDS, Err, expect, main, scenario, until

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
    at = command.index("--log-segment")
    command[at:at + 2] = ["--profile", "small"]
    node.command = lambda extra=(): [*command, *extra]


@scenario(backends=BACKENDS[:1])
def an_empty_small_node_fits_in_48_mb_of_disk_and_limits_a_command(env):
    c = env.cluster(nodes=1, groups="auto")
    node = c.nodes[0]
    use_small_profile(node)
    c.up()
    until(20, "the spare WAL segment exists", lambda: wal_sizes(node) == [8 * MIB] * 2)
    files = [os.stat(os.path.join(parent, name)) for parent, _, names in os.walk(node.dir) for name in names]
    disk = sum(max(f.st_size, f.st_blocks * 512) for f in files)
    expect(disk <= 48e6, "the data directory has", disk, "bytes")
    expect(node.do("CONFIG", "GET", "node-memory")[1] == b"%d" % (128 * MIB), "the budget is not 128 MiB")
    expect(isinstance(node.do("APPEND", "k", b"x" * 7 * MIB), Err), "an APPEND of 7 MiB was accepted")


@scenario(limit=120, backends=BACKENDS[:1])
def a_small_follower_stores_and_recovers_an_entry_larger_than_its_segments(env):
    c = env.cluster(groups=1, log_mib=32)
    small = c.nodes[2]
    use_small_profile(small)
    c.up()

    def oversized_file_exists():
        # A long string would be written in several entries, but a hash is written in one.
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
