#!/usr/bin/env python3
"""Measures the disk and peak memory of a node with --profile small.

Usage: bench/small.py SYNOD [--megabytes N] [--value-bytes N] [--port N]

Measures an empty node, writes N megabytes of incompressible values, kills the node, restarts it,
verifies a sample of the values, and copies the data to a second node. Exits with 1 if a figure
exceeds its limit.
"""
import argparse
import hashlib
import json
import os
import socket
import subprocess
import sys
import tempfile
import time

MB = 10**6
BATCH_BYTES = 200_000
SAMPLE_BATCHES = 100


class Node:
    def __init__(self, program, directory, port, *options):
        self.process = subprocess.Popen(
            [program, "server", "--profile", "small", "--data", directory, "--listen", f"127.0.0.1:{port}", *options],
            stdout=subprocess.DEVNULL)
        while True:
            if self.process.poll() is not None:
                sys.exit("the node exited during startup")
            try:
                self.socket = socket.create_connection(("127.0.0.1", port))
                # With io_uring, a killed process's port accepts connections for a moment longer.
                self.socket.sendall(b"PING\r\n")
                if self.socket.recv(7, socket.MSG_WAITALL) == b"+PONG\r\n":
                    break
            except ConnectionError:
                time.sleep(0.05)
        self.replies = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def run(self, commands, expected):
        self.socket.sendall(commands)
        for reply in expected:
            line = self.replies.readline()
            if line.startswith(b"-") or line + self.replies.read(max(0, len(reply) - len(line))) != reply:
                sys.exit(f"unexpected reply: {line!r}")

    def groups(self):
        self.socket.sendall(b"SYNOD STATUS\r\n")
        return json.loads(self.replies.read(int(self.replies.readline()[1:]) + 2))["groups"]

    def peak_bytes(self):
        with open(f"/proc/{self.process.pid}/status") as status:
            return next(int(line.split()[1]) * 1024 for line in status if line.startswith("VmHWM"))


def disk_bytes(directory):
    files = [os.stat(os.path.join(parent, name)) for parent, _, names in os.walk(directory) for name in names]
    return sum(max(f.st_size, f.st_blocks * 512) for f in files)


def batch(number, value_bytes):
    """Returns the keys and values of one batch. The keys of all batches are interleaved."""
    data = hashlib.shake_128(b"%d" % number).digest(BATCH_BYTES)
    return [(b"%06d:%08d" % (at, number), data[at:at + value_bytes])
            for at in range(0, BATCH_BYTES - value_bytes + 1, value_bytes)]


def bulk(value):
    return b"$%d\r\n%s\r\n" % (len(value), value)


def within(name, size, limit_mb):
    print(f"{name}: {size / MB:.1f} MB (limit {limit_mb} MB)", flush=True)
    return size <= limit_mb * MB


def measure_transfer(args, sender):
    """Adds a second node, and waits until it has received a snapshot of every group."""
    sender.run(b"SYNOD SET replicas 2\r\n", [b"+OK\r\n"])
    join = ["--join", f"127.0.0.1:{args.port + 10000}"]
    with tempfile.TemporaryDirectory() as directory, Node(args.synod, directory, args.port + 1, *join) as receiver:
        while not all({r["role"] for r in g["replicas"]} == {"leader", "follower"} for g in sender.groups()):
            if receiver.process.poll() is not None:
                sys.exit("the second node exited")
            time.sleep(1)
        print(f"snapshot, receiver's disk: {disk_bytes(directory) / MB:.0f} MB")
        return (within("snapshot, sender's peak memory", sender.peak_bytes(), 160) &
                within("snapshot, receiver's peak memory", receiver.peak_bytes(), 160))


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("synod")
    parser.add_argument("--megabytes", type=int, default=1000)
    parser.add_argument("--value-bytes", type=int, default=1000)
    parser.add_argument("--port", type=int, default=7400)
    args = parser.parse_args()
    batches = args.megabytes * MB // BATCH_BYTES
    with tempfile.TemporaryDirectory() as directory:
        with Node(args.synod, directory, args.port) as node:
            node.run(b"SET first 1\r\n", [b"+OK\r\n"])
            time.sleep(2)  # Include the spare WAL segment and the background threads.
            ok = within("empty node, disk", disk_bytes(directory), 48)
            ok &= within("empty node, peak memory", node.peak_bytes(), 48)
            for number in range(batches):
                rows = batch(number, args.value_bytes)
                node.run(b"*%d\r\n$4\r\nMSET\r\n" % (2 * len(rows) + 1) +
                         b"".join(bulk(k) + bulk(v) for k, v in rows), [b"+OK\r\n"])
            ok &= within("writing, peak memory", node.peak_bytes(), 160)
            print(f"after writing, disk: {disk_bytes(directory) / MB:.0f} MB", flush=True)
        with Node(args.synod, directory, args.port) as node:
            for number in range(0, batches, max(1, batches // SAMPLE_BATCHES)):
                rows = batch(number, args.value_bytes)
                node.run(b"".join(b"GET %s\r\n" % k for k, _ in rows), [bulk(v) for _, v in rows])
            ok &= within("recovery and reading, peak memory", node.peak_bytes(), 160)
            ok &= measure_transfer(args, node)
    return 0 if ok else 1


if __name__ == "__main__":
    sys.exit(main())
