#!/usr/bin/env python3
"""Runs the tests of examples/go.

Usage: go_example.py SYNOD
"""
import os
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import main, run, scenario
from programs import HERE, tool


@scenario(limit=300, backends=("epoll",))
def the_transfer_and_the_lock_survive_lost_replies(env):
    for groups in "auto", 16:
        c = env.cluster(groups=groups).up()
        run([tool("go"), "test", "-count=1", "-vet=off"], cwd=os.path.join(HERE, "../../examples/go"), timeout=600, check=True,
            env={**os.environ, "SYNOD_ADDRESS": f"127.0.0.1:{c.nodes[0].port}"})
        c.down()


if __name__ == "__main__":
    sys.exit(main())
