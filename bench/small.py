#!/usr/bin/env python3
"""Measures the disk and peak memory of a node with --profile small.

Measures an empty node, writes N megabytes of incompressible values, kills the node, restarts it,
verifies a sample of the values, and copies the data to a second node. Exits with 1 if a figure
exceeds its limit.
"""
import hashlib
import os
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from compare import environment, parser_of, start_synod
from harness import expect, until

MB = 10**6
BATCH_BYTES = 200_000
SAMPLE_BATCHES = 100


def disk_bytes(directory):
    files = [os.stat(os.path.join(parent, name)) for parent, _, names in os.walk(directory) for name in names]
    return sum(max(f.st_size, f.st_blocks * 512) for f in files)


def batch(number, value_bytes):
    """Returns the keys and values of one batch. The keys of all batches are interleaved."""
    data = hashlib.shake_128(b"%d" % number).digest(BATCH_BYTES)
    return [(b"%06d:%08d" % (at, number), data[at:at + value_bytes])
            for at in range(0, BATCH_BYTES - value_bytes + 1, value_bytes)]


def within(name, size, limit_mb):
    print(f"{name}: {size / MB:.1f} MB (limit {limit_mb} MB)", flush=True)
    return size <= limit_mb * MB


def measure_transfer(sender):
    """Adds a second node, and waits until it has received a snapshot of every group."""
    expect(sender.cluster.execute("SYNOD", "SET", "replicas", 2) == b"OK")
    receiver = sender.cluster.newcomer().start(*sender.extra)
    until(3600, "the second node has all groups", pause=1, check=lambda: not receiver.alive() or all(
        {r["role"] for r in g["replicas"]} == {"leader", "follower"} for g in sender.status()["groups"]))
    expect(receiver.alive(), "the second node exited:", receiver.log_text()[-400:])
    print(f"snapshot, receiver's disk: {disk_bytes(receiver.dir) / MB:.0f} MB")
    return (within("snapshot, sender's peak memory", sender.peak_memory(), 160) &
            within("snapshot, receiver's peak memory", receiver.peak_memory(), 160))


def main():
    parser = parser_of(__doc__)
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--value-bytes", type=int, default=1000)
    args = parser.parse_args()
    batches = args.megabytes * MB // BATCH_BYTES
    with environment(args.synod) as env:
        node, = start_synod(env, 1, "--profile", "small", spares=1).servers
        expect(node.do("SET", "first", 1) == b"OK")
        time.sleep(2)  # Include the spare WAL segment and the background threads.
        ok = within("empty node, disk", disk_bytes(node.dir), 48)
        ok &= within("empty node, peak memory", node.peak_memory(), 48)
        with node.conn(None) as conn:
            for number in range(batches):
                reply = conn.do("MSET", *(word for row in batch(number, args.value_bytes) for word in row))
                expect(reply == b"OK", reply)
        ok &= within("writing, peak memory", node.peak_memory(), 160)
        print(f"after writing, disk: {disk_bytes(node.dir) / MB:.0f} MB", flush=True)
        node.cluster.restart_all()
        with node.conn(None) as conn:
            for number in range(0, batches, max(1, batches // SAMPLE_BATCHES)):
                keys, values = zip(*batch(number, args.value_bytes))
                expect(conn.pipeline([("GET", key) for key in keys]) == list(values), f"batch {number} has changed")
        ok &= within("recovery and reading, peak memory", node.peak_memory(), 160)
        ok &= measure_transfer(node)
    return 0 if ok else 1


if __name__ == "__main__":
    sys.exit(main())
