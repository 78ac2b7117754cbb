#!/usr/bin/env python3
"""Real processes that all start with the same --seeds. Nothing here depends on the I/O backend."""
import json
import os
import pathlib
import shutil
import signal
import sys
import urllib.error
import urllib.request

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Skip, expect, main, refused, require_extension, scenario, until

ONE_BACKEND = ("epoll",)


def seeded(env, nodes, seeds, *args):
    c = env.cluster(nodes=nodes, log_mib=8)
    c.bootstrap_args = ["--seeds", ",".join(n.peer for n in c.nodes[:seeds]), *args]
    for n in c.nodes:
        n.extra = ["--http", f"{n.host}:{n.port + 1000}"]
    return c


def http_status(node, path):
    try:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{node.host}:{node.port + 1000}{path}", timeout=15) as reply:
            return reply.status
    except urllib.error.HTTPError as error:
        return error.code


def states(node):
    return {n["id"]: bool(n["up"]) for n in node.status()["nodes"] if n["status"] != "removed"}


def await_members(node, *ids):
    until(60, f"the members are {ids}", lambda: states(node) == dict.fromkeys(ids, True))


def await_log(node, text):
    until(30, f"node {node.number} logs '{text}'", lambda: text in node.log_text())


def await_safe_to_stop(*nodes):
    until(60, "a node may be stopped", lambda: all(http_status(n, "/safe-to-stop") == 200 for n in nodes))


def lose_disk(node):
    node.kill()
    shutil.rmtree(node.dir)


def expect_alive_but_not_ready(node):
    found = [http_status(node, path) for path in ("/healthz", "/readyz", "/safe-to-stop")]
    expect(found == [200, 503, 503], "the probes of a waiting node return", found)


@scenario(backends=ONE_BACKEND, tag="ci")
def a_new_cluster_reports_no_crash(env):
    require_extension("history")
    c = seeded(env, 2, 2).up()
    for n in c.nodes:
        def history(n=n):
            report = json.loads(n.do("SYNOD", "HISTORY"))
            return any("restarts as node" in e["text"] for e in report["events"]) and report
        report = until(30, "the history has the restart", history)
        kinds = {entry["kind"] for entry in report["events"] + report["periods"]}
        expect(not kinds & {"crash", "crashed", "fatal"}, kinds)


@scenario(limit=180, backends=ONE_BACKEND, real_timers=True)
def one_command_line_bootstraps_joins_replaces_and_rejoins(env):
    c = seeded(env, 4, 4, "--initial-size", "3")
    a, b, lost, fourth = c.nodes
    for node in (a, b, fourth):
        node.start()
    await_log(a, f"waiting for a cluster: seed {lost.peer} does not answer")
    expect_alive_but_not_ready(a)
    fourth.signal(signal.SIGTERM)
    expect(fourth.ended() == 0, "a waiting node stops cleanly")
    lost.start()
    await_members(a, 1, 2, 3)
    until(30, "a write succeeds", lambda: a.do("SET", "k", "v") == b"OK")

    lose_disk(lost)
    lost.start()
    await_members(a, 1, 2, 4)
    await_safe_to_stop(a, b, lost)
    expect(lost.do("GET", "k") == b"v", "the new node serves the data")

    fourth.start()
    await_members(a, 1, 2, 4, 5)
    c.execute("SYNOD", "NODE", "DRAIN", 5, node=a)
    until(60, "the drained node is removed", lambda: a.do("SYNOD", "NODE", "REMOVE", 5) == b"OK")
    fourth.kill()
    data = pathlib.Path(fourth.dir)
    for name in ("aside-kept", "aside-" + "f" * 16, "aside-" + "0" * 16):
        (data / name / "engine").mkdir(parents=True)
        for file in ("identity", "ring", "log-000001", "engine/CURRENT"):
            (data / name / file).touch()
    (data / "lost+found").mkdir()
    fourth.start()
    await_members(a, 1, 2, 4, 6)
    expect(len(list(data.glob("aside-*/engine"))) == 4, "all old data is kept")
    expect((data / "lost+found").exists(), "lost+found stays in place")


@scenario(limit=120, backends=ONE_BACKEND, real_timers=True)
def a_witness_is_replaced_and_a_running_node_is_not(env):
    c = seeded(env, 4, 3)
    a, b, witness, duplicate = c.nodes
    c.security_args = ["--secret-file", c.secret_file()]
    witness.extra.append("--witness")
    for node in (a, b, witness):
        node.start()
    await_members(a, 1, 2, 3)
    await_safe_to_stop(a, b, witness)
    lose_disk(witness)
    witness.start()
    await_members(a, 1, 2, 4)
    await_safe_to_stop(a, b, witness)

    # An empty node announces the peer address of b, but listens on another host.
    duplicate.host, duplicate.peer = "127.0.0.2", b.peer.replace("127.0.0.1", "127.0.0.2")
    duplicate.start("--announce", f"127.0.0.1:{duplicate.port}")
    await_log(duplicate, "INUSE")
    expect(duplicate.alive() and states(a) == {1: True, 2: True, 4: True}, "the running node stays a member")
    duplicate.kill()
    b.kill()
    until(30, "the new witness completes a majority", lambda: a.do("SET", "k", "v") == b"OK")


@scenario(limit=60, backends=ONE_BACKEND, real_timers=True)
def a_node_waits_until_its_own_name_resolves_to_this_machine(env):
    if os.system("unshare --map-root-user --mount true 2>/dev/null"):
        raise Skip("needs a mount namespace")
    node = seeded(env, 1, 1).nodes[0]
    hosts, switch = pathlib.Path(env.dir, "hosts"), pathlib.Path(env.dir, "nsswitch.conf")
    hosts.touch()
    switch.write_text("hosts: files\n")
    node.prefix = ["unshare", "--map-root-user", "--mount", "sh", "-c",
                   f'mount --bind {hosts} /etc/hosts && mount --bind {switch} /etc/nsswitch.conf && exec "$@"', "sh"]
    node.peer = node.peer.replace("127.0.0.1", "db-0.test")
    node.start_args = ["--seeds", "db-0.test"]
    node.start()
    await_log(node, "db-0.test, which does not resolve")
    node.signal(signal.SIGTERM)
    expect(node.ended() == 0, "a waiting node stops cleanly")
    hosts.write_text("192.0.2.1 db-0.test\n")
    node.start()
    await_log(node, "db-0.test, which resolves to another machine")
    hosts.write_text("127.0.0.1 db-0.test\n")
    await_members(node, 1)


@scenario(limit=60, backends=ONE_BACKEND)
def seeds_with_different_secrets_create_no_cluster(env):
    c = seeded(env, 2, 2)
    for node in c.nodes:
        node.start("--secret-file", c.secret_file(f"secret{node.number}"))
    await_log(c.nodes[0], f"seed {c.nodes[1].peer} rejects this node")
    expect_alive_but_not_ready(c.nodes[0])


@scenario(backends=ONE_BACKEND)
def unusable_seed_lists_are_rejected(env):
    node = seeded(env, 1, 1).nodes[0]
    node.start_args = ["--seeds", ",".join(f"db-{i}{'.subdomain' * 20}" for i in range(6))]
    expect(node.start().ended() == 1 and "smaller --initial-size" in node.log_text(), node.log_text())
    refused([env.synod, "server", "--data", env.dir, "--listen", "0.0.0.0:6379", "--seeds", "localhost"], "add --announce", status=2)


if __name__ == "__main__":
    sys.exit(main())
