#!/usr/bin/env python3
"""Runs the test of examples/java through a proxy that loses replies.

Usage: java_example.py SYNOD
"""
import os
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, run, scenario
from lossy_proxy import LossyProxy
from programs import HERE, build_java

EXAMPLE = os.path.join(HERE, "../../examples/java")
FAULTS = "lose-reply:DECRBY delay:DECRBY down:DECRBY lose-reply:FCALL lose-reply:HMGET lose-reply:unlock"


@scenario(limit=300, backends=("epoll",))
def the_transfer_and_the_lock_survive_lost_replies(env):
    command = build_java(EXAMPLE, env.dir, "ExampleTest")
    for groups in "auto", 16:
        c = env.cluster(groups=groups).up()
        proxy = LossyProxy(env, c.nodes[0])
        proxy.faults += [fault.split(b":") for fault in FAULTS.encode().split()]
        run([*command, f"redis://127.0.0.1:{proxy.port}"], cwd=EXAMPLE, timeout=120, check=True)
        expect(not proxy.faults, "these faults did not occur:", proxy.faults)
        c.down()


if __name__ == "__main__":
    sys.exit(main())
