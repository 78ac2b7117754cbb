#!/usr/bin/env python3
"""The history that a node keeps of its metrics and incidents, and `synod history`.

Usage: timeline.py SYNOD
"""
import contextlib
import json
import os
import pathlib
import shutil
import signal
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, Skip, expect, main, refused, run, scenario, until

ONCE = ("epoll",)


def report(node):
    return json.loads(node.do("SYNOD", "HISTORY", "FROM", -600000))


def kinds(node, of="periods"):
    return [item["kind"] for item in report(node)[of]]


def printed(env, node, *args):
    return run([env.synod, "history", "--at", f"{node.host}:{node.port}", *args], check=True).stdout


@scenario(backends=ONCE, real_timers=True, tag="ci")
def a_clean_stop_is_recorded_and_a_damaged_file_does_not_stop_the_node(env):
    c = env.cluster(nodes=1, groups=1).up()
    node = c.nodes[0]
    expect(isinstance(node.do("NO-SUCH-COMMAND"), Err))
    node.signal(signal.SIGTERM)
    expect(node.ended() == 0)
    node.start()
    c.wait_ready()
    text = printed(env, node, "--since", "1h")
    expect("after a clean shutdown" in text and "crash" not in text and " ERR " in text, text)
    expect("CPU %" in printed(env, node, "--metrics"))
    refused([env.synod, "history", "--since", "yesterday"], "give a time as 12h", status=2)

    for size in (8 << 20, 1000):
        node.kill()
        pathlib.Path(node.dir, "history").write_bytes(os.urandom(size))
        node.start()
        c.wait_ready()
        expect(kinds(node, "events").count("start") == 1 and report(node)["error"] == "")
        expect(os.path.getsize(f"{node.dir}/history") == 8 << 20)


@scenario(backends=ONCE, real_timers=True)
def a_failed_disk_write_is_recorded_once_with_its_cause(env):
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    node = c.nodes[0]
    node.extra = ["--fault", "write-eio-after=100"]
    c.up()
    with contextlib.suppress(OSError, EOFError), node.conn() as k:
        while k.do("INCR", "a"):
            pass
    expect(node.ended() == 1)
    node.extra = []
    for _ in range(2):
        node.start()
        c.wait_ready()
        causes = [e["text"] for e in report(node)["events"] if e["kind"] == "fatal"]
        expect(len(causes) == 1 and "nput/output error" in causes[0], printed(env, node))
        node.kill()


@scenario(backends=ONCE, tag="background", limit=180, real_timers=True)
def a_full_disk_is_recorded_on_that_disk_and_a_missing_file_waits_for_space(env):
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=300m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster(nodes=1, groups=1, directory=f"{small}/c", log_mib=8).up()
    node = c.nodes[0]
    report(node)  # the file exists once the node has answered

    def fill(name):
        run(["fallocate", "--length", str(shutil.disk_usage(small).free - (1 << 20)), f"{small}/{name}"], check=True)

    def restart():
        node.start()
        until(30, "the node answers", lambda: report(node))

    fill("ballast")
    until(60, "a write is rejected", lambda: "OOM" in str(node.do("SET", "a", os.urandom(1 << 20))))
    until(30, "the period is recorded", lambda: "disk-full" in kinds(node))
    node.signal(signal.SIGTERM)
    node.ended()
    restart()
    expect("disk-full" in kinds(node) and "OOM" in report(node)["errors"], printed(env, node))

    node.kill()
    os.remove(f"{node.dir}/history")
    fill("more")
    restart()
    expect("cannot write its history: No space left" in printed(env, node) and "start" in kinds(node, "events"))
    os.remove(f"{small}/ballast")
    until(60, "the file is written again", lambda: report(node)["error"] == "" and report(node)["oldest_event_ms"])


if __name__ == "__main__":
    sys.exit(main())
