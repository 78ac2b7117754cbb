#!/usr/bin/env python3
"""Searches everything that a node writes for planted keys, values and password hashes.

Usage: encrypted_files.py SYNOD

The same search must find the secrets on an unencrypted node, which proves that it works.
"""
import contextlib
import glob
import hashlib
import os
import pathlib
import re
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Closed, expect, main, run, scenario, until
from jobkit import Jobs, tasks
from zstd import zstd_frames

# The secrets are random. LZ4, which compresses SSTs, therefore stores them unchanged at least once.
KEY, VALUE, PASSWORD = (hashlib.sha256(name).hexdigest()[:24].encode() for name in (b"key", b"value", b"password"))
SECRETS = {"key": KEY, "value": VALUE, "password": PASSWORD, "hash": hashlib.sha256(PASSWORD).digest()}
KEYS = 300
MIB = 1 << 20
SPILLS = "function map(k, v, emit) for i = 1, 400 do emit(k, v:rep(60)) end while true do end end"
EMITS = "function map(k, v, emit) for i = 1, 70 do emit(k, v:rep(60)) end end"
SPINS = "function reduce(k, values, emit) while true do end end"


# ---- searching ----

def secrets_in(data):
    """Returns the names of the secrets that occur as they are, in hexadecimal, or in a zstd frame."""
    texts = [data, *zstd_frames(data)]
    return {name for name, secret in SECRETS.items() for form in (secret, secret.hex().encode(), secret.hex().upper().encode())
            if any(form in text for text in texts)}


def search(directory, pattern="**/*"):
    """Returns {relative path: names of secrets} for the matching files. Their writer may be running."""
    found = {}
    for path in pathlib.Path(directory).glob(pattern):
        with contextlib.suppress(IsADirectoryError, FileNotFoundError):
            found[str(path.relative_to(directory))] = secrets_in(path.read_bytes())
    return found


def expect_no_secrets(found):
    expect(found and not any(found.values()), "secrets were found:", {name: secrets for name, secrets in found.items() if secrets})


def unnamed_files(node):
    """Returns the contents of the node's temporary files."""
    contents = []
    for link in glob.glob(f"/proc/{node.process.pid}/fd/*"):
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(link).startswith(node.dir + "/#"):
                contents.append(pathlib.Path(link).read_bytes())
    return contents


# ---- making a node write its files ----

def key_options(env):
    path = os.path.join(env.dir, "master-key")
    run([env.synod, "key", "generate", path], check=True)
    return ["--encryption-key-file", path]


def field(node, section, name):
    return int(re.search(rf"^{name}:(\d+)".encode(), node.do("INFO", section), re.M)[1])


def row(i):
    return b"%s:%d" % (KEY, i), VALUE + hashlib.shake_128(b"%d" % i).digest(500)


def plant(c):
    expect(c.execute("ACL", "SETUSER", "planted", "on", b">" + PASSWORD, "~*", "+@all") == b"OK")
    for first in range(0, KEYS, 100):
        expect(c.execute("MSET", *(word for i in range(first, first + 100) for word in row(i))) == b"OK")


def expect_planted(c, node):
    expect(c.execute("MGET", *(row(i)[0] for i in range(KEYS)), node=node) == [row(i)[1] for i in range(KEYS)], "values differ")


def flush(c):
    """Splits the only group of a single node, which flushes its memtable."""
    c.execute("SYNOD", "GROUP", "SPLIT", 0)
    c.settled({1: (2, 2)}, replicas=1)
    until(60, "the memtable is flushed", lambda: any(os.path.getsize(path) > KEYS * 500 for path in glob.glob(c.any().dir + "/engine/*.sst")))


def wait_backup(node, name, ms):
    until(120, f"{name} reaches {ms}", lambda: field(node, "backup", name) >= ms)


def write_all_files(env, options):
    """Returns the directory with a node's data, its output up to a crash, its backup and a restored copy."""
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    node, target = c.nodes[0], os.path.join(c.dir, "backup")
    node.extra = [*options, "--backup-target", target, "--backup-point-interval-ms", "100", "--log-level", "debug",
                  "--command-fault", "segfault:append"]
    c.up()
    wait_backup(node, "backup_last_point_ms", 1)
    plant(c)
    wait_backup(node, "backup_last_point_ms", time.time_ns() // 10**6 + 1)
    flush(c)
    wait_backup(node, "backup_last_full_ms", c.execute("SYNOD", "BACKUP", "CREATE"))
    with contextlib.suppress(Closed, ConnectionError):
        node.do("APPEND", *row(0))
    node.ended()
    expect("synod crash report" in node.log_text(), "the node did not crash")
    run([env.synod, "restore", "--from", target, "--dir", os.path.join(c.dir, "restored"), *options], check=True)
    return c.dir


@scenario(limit=180, backends=("epoll",), real_timers=True)
def the_secrets_are_found_in_the_files_and_backups_of_a_plain_node_and_not_of_an_encrypted_one(env):
    plain, everything = write_all_files(env, []), {"key", "value", "hash"}
    for pattern, expected in {"node1/log-*": everything, "node1/engine/*.sst": everything, "node1/ring": {"hash"},
                              "backup/*/data/*": everything, "restored/engine/*.sst": everything}.items():
        found = set().union(*search(plain, pattern).values())
        expect(found == expected, f"the search of the unencrypted {pattern} found {found}")
    objects = [path.read_bytes() for path in pathlib.Path(plain).glob("backup/*/data/*")]
    expect(any(VALUE in frame for data in objects for frame in zstd_frames(data)), "the search decompressed nothing")

    expect_no_secrets(search(write_all_files(env, key_options(env))))


@scenario(limit=120, backends=("epoll",), real_timers=True)
def the_temporary_files_of_jobs_hold_no_secrets_even_without_a_master_key(env):
    c = env.cluster(nodes=1, groups=1, log_mib=8).up()
    node, jobs = c.any(), Jobs(c)
    c.execute("SET", *row(0))
    for name, steps, written in (("spill", ["MAP", "LUA", SPILLS, "REDUCE", "COUNT"], lambda: True),
                                 ("output", ["MAP", "LUA", EMITS, "REDUCE", "LUA", SPINS], lambda: tasks(node)[2] > MIB)):
        jobs.submit(name, *steps, "LIMITS", "MEMORY", "16m")
        files = until(60, f"the {name} file is written", lambda w=written: w() and [data for data in unnamed_files(node) if len(data) > MIB])
        expect_no_secrets({f"{name} {i}": secrets_in(data) for i, data in enumerate(files)})
        jobs.do("CANCEL", name)
        until(60, "the files are deleted", lambda: not unnamed_files(node))


@scenario(limit=240, backends=("epoll",), real_timers=True)
def snapshots_pass_between_encrypted_and_plain_nodes_and_repair_an_altered_file(env):
    c = env.cluster(nodes=1, groups=1, log_mib=8, spares=2)
    encrypted = c.nodes[0]
    encrypted.extra = [*key_options(env), "--encryption-allow-core-dumps"]  # permits reading /proc/PID/fd
    plant(c.up())
    flush(c)
    c.execute("CONFIG", "SET", "agreed-change", "encryption")
    plain = [c.joined(c.newcomer(encrypted).start()) for _ in range(2)]
    c.settled({n.id: (2, 2) for n in c.nodes})
    expect(field(encrypted, "all", "snapshots_sent") > 0, "the encrypted node sent no snapshot")
    until(60, "the plain node has an SST with the values", lambda: any("value" in found for found in search(plain[0].dir, "engine/*.sst").values()))

    encrypted.kill()
    # A kill during a compaction leaves several files with the values, and only one of them is live.
    altered = [path for path in pathlib.Path(encrypted.dir).glob("engine/*.sst") if path.stat().st_size > KEYS * 500]
    for path in altered:
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.write_bytes(data)
    sent = sum(field(n, "all", "catchup_snapshot_bytes") for n in plain)
    encrypted.start()

    def is_reported():
        encrypted.do("SYNOD", "DIGEST")  # reads all rows, and a failed read starts the scrub
        return any(f"SST file {path.stem} of the storage engine is damaged" in encrypted.log_text() for path in altered)
    until(60, "the node reports the altered file", is_reported, pause=0.2)
    until(120, "the altered files are removed", lambda: not any(path.exists() for path in altered))
    c.wait_ready(seconds=60)
    # A replica has no digest until it is rebuilt, so equal digests alone would prove nothing.
    until(120, "both replicas are rebuilt", lambda: len(encrypted.digests()) == 2, pause=0.2)
    c.expect_equal_digests(seconds=120)
    expect(sum(field(n, "all", "catchup_snapshot_bytes") for n in plain) > sent, "no plain node sent rows")
    expect_planted(c, encrypted)
    expect_no_secrets(search(encrypted.dir))


if __name__ == "__main__":
    sys.exit(main())
