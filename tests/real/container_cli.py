#!/usr/bin/env python3
"""The commands that containers rely on: options from the environment, long host names,
`synod health`, and nodes by name.
"""
import os
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, scenario, until


def synod(env, *args, **variables):
    """Runs the program with additional environment variables. Returns (exit status, output)."""
    done = subprocess.run([env.synod, *args], env={**os.environ, **variables}, text=True, check=False,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
    return done.returncode, done.stdout


def long_name(label):
    return ".".join([label, "a" * 60, "b" * 60, "c" * 60, "invalid"])


@scenario(limit=60, backends=("epoll",))
def health_reports_each_check_and_nodes_are_found_by_name(env):
    c = env.cluster(nodes=2, groups=1, spares=1)
    a, b = c.nodes
    http, at = f"{a.host}:{a.port + 1000}", f"{a.host}:{a.port}"
    a.prefix = ["env", f"SYNOD_HTTP={http}"]
    status, text = synod(env, "health", SYNOD_HTTP=http)
    expect(status == 1 and "cannot connect" in text, status, text)
    a.start()
    expect(synod(env, "health", "--live", "--wait", "60s", SYNOD_HTTP=http) == (0, "live\n"))
    expect(synod(env, "health", "--http", http)[0] == 1, "a node without a majority is not ready")
    b.start()
    expect(synod(env, "health", "--wait", "60s", "--http", http) == (0, "ready\n"))
    status, text = synod(env, "health", "--safe-to-stop", "--http", http)
    expect(status == 1 and text.startswith("not safe to stop a node: "), "two nodes can spare none:", text)
    status, text = synod(env, "health", "--tls", "--http", http)
    expect(status == 1 and "sent no HTTP reply" in text, status, text)

    third = c.joined(c.newcomer().start())
    status, text = synod(env, "node", "capacity", a.host, "5", "--at", at)
    expect(status == 1 and "both have the name" in text, status, text)
    status, text = synod(env, "node", "capacity", "self", "150", "--at", f"{b.host}:{b.port}")
    expect(status == 0 and "node 2 now has capacity 150" in text, status, text)
    for verb in ("drain", "remove"):
        status, text = synod(env, "node", verb, third.peer, "--wait", "--at", at)
        expect(status == 0 and "node 3 is" in text, status, text)
    until(30, "the name is unknown", lambda: "no node has the name" in synod(env, "node", "drain", third.peer, "--at", at)[1])
    status, text = synod(env, "node", "remove", third.peer, "--if-exists", "--at", at)
    expect(status == 0 and "nothing was changed" in text, status, text)


@scenario(limit=60, backends=("epoll",))
def a_long_host_name_is_advertised_whole(env):
    c = env.cluster(nodes=1, groups=1)
    node, = c.nodes
    address = f"{long_name('db-0')}:{node.port}"
    c.bootstrap_args, node.extra = [], ["--announce", address]
    c.up()
    c.restart_all()
    expect(address.encode() in node.do("CLUSTER", "NODES"), node.do("CLUSTER", "NODES"))
    status, text = synod(env, "node", "capacity", "db-0", "7", "--at", f"{node.host}:{node.port}")
    expect(status == 0 and "node 1 now has capacity 7" in text, status, text)
    c.down()
    for option, value, error in (("--announce", "x" * 252 + ":7000", "exceeds 255 bytes"), ("--zone", "z" * 32, "exceeds 31 bytes")):
        expect(node.start(option, value).ended() == 1 and error in node.log_text(), node.log_text()[-300:])


if __name__ == "__main__":
    sys.exit(main())
