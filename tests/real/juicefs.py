#!/usr/bin/env python3
"""Runs JuiceFS with its metadata in synod, and its data in a local directory. Copies, renames and
deletes synod's source tree while leaders are killed. No system call may fail meanwhile.

Usage: juicefs.py SYNOD [--long]

Needs root and /dev/fuse. `make test JOB=apps` installs JuiceFS.
"""
import concurrent.futures
import contextlib
import errno
import os
import pathlib
import re
import shutil
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Skip, die_with_parent, expect, main, run, scenario, until
from leader_faults import make_leader
from lossy_proxy import LossyProxy
from programs import tool

SOURCE = pathlib.Path(__file__).resolve().parents[2] / "src"
DATABASE = 1
THREADS = 4


def url(node):
    return f"redis://127.0.0.1:{node.port}/{DATABASE}"


@contextlib.contextmanager
def mounted(env, node):
    path = pathlib.Path(env.dir, f"mount{node.port}")
    with open(f"{path}.log", "ab") as log:
        process = subprocess.Popen(["juicefs", "mount", "--no-usage-report", "--no-agent", "--cache-size", "0", "--metrics", "127.0.0.1:0",
                                    url(node), path], stdout=log, stderr=log, preexec_fn=die_with_parent)
    env.cleanup(process.kill)
    try:
        until(60, "the file system is mounted", path.is_mount)
        yield path
    finally:
        run(["umount", "--lazy", path])
        process.wait(60)


def apply_through_kills(env, c, operation, items):
    """Applies the operation to all items. Each kill happens halfway through a batch of them."""
    kills = env.scale(1, 4)
    for batch in (items[i::kills] for i in range(kills)):
        victim = env.rng.choice(c.nodes[1:])
        make_leader(c, victim)
        with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
            futures = [pool.submit(operation, item) for item in batch]
            futures[len(batch) // 2].result()
            victim.kill()
            for future in futures:
                future.result()
        victim.start()
        c.wait_ready(seconds=60)


def fsck(*args):
    output = run(["juicefs", "fsck", "--no-agent", *args], timeout=120, check=True).stderr
    expect(not re.search("<(WARNING|ERROR)>(?!: Set storage tier)", output), output[-2000:])


def cluster_with_volume(env, groups):
    tool("juicefs")
    if os.geteuid() or not os.path.exists("/dev/fuse"):
        raise Skip("a mount needs root and /dev/fuse")
    c = env.cluster(groups=groups).up()
    run(["juicefs", "format", "--no-agent", "--bucket", f"{env.dir}/objects/", "--trash-days", "0", url(c.nodes[0]), "tree"], check=True)
    return c


def check_file_system(env, groups):
    paths = [path.relative_to(SOURCE) for path in sorted(SOURCE.rglob("*"))]
    files = [path for path in paths if (SOURCE / path).is_file()]
    c = cluster_with_volume(env, groups)
    with mounted(env, c.nodes[0]) as root:
        def copy(name):
            for tree in "copied", "deleted":
                (root / tree / name).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(SOURCE / name, root / tree / name)

        def rename(name):
            (root / "renamed" / name).parent.mkdir(parents=True, exist_ok=True)
            (root / "copied" / name).rename(root / "renamed" / name)
        for operation in copy, rename, lambda name: (root / "deleted" / name).unlink():
            apply_through_kills(env, c, operation, files)
        run(["find", root / "copied", root / "deleted", "-type", "d", "-delete"], check=True)  # fails if a file is left
        (root / "renamed").rename(root / "final")

    with mounted(env, c.nodes[1]) as root:  # a new client has nothing cached
        run(["diff", "--recursive", SOURCE, root / "final"], timeout=120, check=True)
    fsck(url(c.nodes[2]))
    fsck("--path", "/", "--recursive", url(c.nodes[2]))
    with c.nodes[0].conn() as db:
        # INCRBY maintains this counter, so it shows a repeated transaction. It omits the root.
        _, counted, inodes = db.pipeline([("SELECT", DATABASE), ("GET", "totalInodes"), ("KEYS", "i[0-9]*")])
    expect(int(counted) == len(inodes) - 1 == len(paths) + 1, f"{len(paths)} paths, {len(inodes)} inodes, totalInodes {counted}")
    hit = sum(map(int, re.findall(rb"\n(?:replies_recovered|writes_resent):(\d+)", c.nodes[0].do("INFO", "everything"))))
    print(f"# {len(files)} files, {hit} writes recovered or resent", flush=True)
    c.expect_equal_digests(60)


@scenario(limit=200, backends=("epoll",), real_timers=True)
def a_source_tree_survives_failovers_of_one_group(env):
    check_file_system(env, "auto")


@scenario(limit=200, backends=("epoll",), real_timers=True)
def a_source_tree_survives_failovers_of_16_groups(env):
    check_file_system(env, 16)


@scenario(backends=("epoll",))
def a_lost_reply_fails_one_system_call_although_it_was_applied(env):
    c = cluster_with_volume(env, "auto")
    proxy = LossyProxy(env, c.nodes[0])
    with mounted(env, proxy) as root, Conn(("127.0.0.1", proxy.port)) as control:
        control.do("ECHO", "FAULT lose-reply:the-target")
        try:
            (root / "link").symlink_to("the-target")
            expect(False, "the call succeeded")
        except OSError as error:
            expect(error.errno == errno.EIO, error)
        expect(os.readlink(root / "link") == "the-target")
        (root / "link").unlink()


if __name__ == "__main__":
    sys.exit(main())
