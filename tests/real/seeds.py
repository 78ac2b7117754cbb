#!/usr/bin/env python3
"""Real processes that all start with the same --seeds."""
import shutil
import signal
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, scenario, until


def states(node):
    return {n["id"]: bool(n["up"]) for n in node.status()["nodes"] if n["status"] != "removed"}


def await_members(node, *ids):
    until(60, f"the members are {ids}", lambda: states(node) == dict.fromkeys(ids, True))


@scenario(limit=120)
def one_command_line_bootstraps_joins_restarts_and_replaces(env):
    c = env.cluster(nodes=4)
    a, b, lost, fourth = c.nodes
    c.bootstrap_args = ["--seeds", ",".join(n.peer for n in (a, b, lost))]
    a.start()
    until(30, "the first seed waits", lambda: "waiting for a cluster" in a.log_text())
    a.signal(signal.SIGTERM)
    expect(a.ended() == 0, "a waiting node stops cleanly")
    for node in c.nodes:
        node.start()
    await_members(a, 1, 2, 3, 4)
    until(30, "a write succeeds", lambda: a.do("SET", "k", "v") == b"OK")
    fourth.kill()
    fourth.start()
    lost.kill()
    shutil.rmtree(lost.dir)
    lost.start()
    await_members(a, 1, 2, 4, 5)
    until(30, "the new node serves the data", lambda: lost.do("GET", "k") == b"v")


if __name__ == "__main__":
    sys.exit(main())
