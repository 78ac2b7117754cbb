#!/usr/bin/env python3
"""The commands that containers rely on: options from the environment, long host names,
`synod health`, and nodes by name.
"""
import os
import pathlib
import socket
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, scenario, until
from authority import Authority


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
    expect(status == 1 and "uses TLS" in text, status, text)

    third = c.joined(c.newcomer().start())
    until(30, "a group needs only two nodes", lambda: synod(env, "set", "replicas", "2", "--force", "--at", at)[0] == 0)
    status, text = synod(env, "node", "capacity", a.host, "5", "--at", at)
    expect(status == 1 and "both have the name" in text, status, text)
    status, text = synod(env, "node", "capacity", "self", "150", "--at", f"{b.host}:{b.port}",
                         SYNOD_CACERT="")  # an empty variable counts as unset
    expect(status == 0 and "node 2 now has capacity 150" in text, status, text)
    for verb in ("drain", "remove"):
        status, text = synod(env, "node", verb, third.peer, "--wait", "--at", at)
        expect(status == 0 and "node 3 is" in text, status, text)
    until(30, "the name is unknown", lambda: "no node has the name" in synod(env, "node", "drain", third.peer, "--at", at)[1])
    status, text = synod(env, "node", "remove", third.peer, "--if-exists", "--at", at)
    expect(status == 0 and "nothing was changed" in text, status, text)


@scenario(limit=90, backends=("epoll",), real_timers=True)
def health_presents_a_suitable_client_certificate(env):
    ca = Authority(env)
    node, = env.cluster(nodes=1, groups=1).nodes
    client = pathlib.Path(env.dir, "client.pem")
    client.write_text("".join(pathlib.Path(part).read_text() for part in ca.issue("probe")))

    def identity(name, use):
        return dict(zip(("SYNOD_TLS_CERT_FILE", "SYNOD_TLS_KEY_FILE"), ca.issue(name, use)))

    shared = {"SYNOD_HTTP": f"{node.host}:{node.port + 1000}", "SYNOD_TLS_ONLY": "yes",
              "SYNOD_TLS_CA_CERT_FILE": f"{ca.dir}/ca.crt", **identity("node", "serverAuth")}

    def health(*args, **more):
        return synod(env, "health", "--live", *args, **shared | more)

    node.prefix = ["env", *(f"{name}={value}" for name, value in shared.items())]
    node.start("--tls-auth-clients", "optional")
    expect(health("--wait", "30s") == (0, "live\n"), "a certificate for servers only must not be presented")
    node.kill()
    node.start("--tls-auth-clients", "yes")
    expect(health("--wait", "30s", SYNOD_CERT=str(client)) == (0, "live\n"))
    expect(health("--wait", "30s", **identity("both", "serverAuth,clientAuth")) == (0, "live\n"))
    until(20, "the error names the remedy", lambda: "set SYNOD_CERT" in health()[1])


@scenario(needs_server=False)
def health_reports_a_timeout(env):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        status, text = synod(env, "health", "--http", f"127.0.0.1:{silent.getsockname()[1]}")
    expect(status == 1 and "did not reply within 3 s" in text, status, text)


@scenario(limit=60, backends=("epoll",), real_timers=True)
def a_long_host_name_is_advertised_whole(env):
    c = env.cluster(nodes=1, groups=1)
    node, = c.nodes
    address = f"{long_name('db-0')}:{node.port}"
    c.bootstrap_args, node.extra = [], ["--announce", address]
    c.up()
    c.restart_all()
    expect(address.encode() in node.topology("NODES"), node.topology("NODES"))
    status, text = synod(env, "node", "capacity", "db-0", "7", "--at", f"{node.host}:{node.port}")
    expect(status == 0 and "node 1 now has capacity 7" in text, status, text)
    c.down()
    for option, value, error in (("--announce", "x" * 252 + ":7000", "exceeds 255 bytes"), ("--zone", "z" * 32, "exceeds 31 bytes")):
        expect(node.start(option, value).ended() == 1 and error in node.log_text(), node.log_text()[-300:])


if __name__ == "__main__":
    sys.exit(main())
