#!/usr/bin/env python3
"""Access control: passwords, the cluster secret and protected mode.

Usage: auth.py SYNOD
"""
import os
import pathlib
import select
import shutil
import signal
import socket
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Skip, expect, free_ports, main, options_parse, refused, run, scenario, until
from network import Network, move_into_a_namespace


@scenario(backends=("epoll",), tag="ci")
def clients_and_the_cli_need_the_password(env):
    c = env.cluster(nodes=1)
    n = c.nodes[0].start("--requirepass", "open sesame", "--scripting", "no")
    until(20, "the node requires the password", lambda: n.do("GET", "a").startswith("NOAUTH"))
    with n.conn() as k:
        expect(k.pipeline([("AUTH", "open sesame"), ("SET", "a", "x" * 100000)]) == [b"OK", b"OK"])
        expect("scripting is disabled" in k.do("EVAL", "return 1", 0))
    args = [env.synod, "status", "--at", f"{n.host}:{n.port}"]
    refused(args, "SYNOD_PASSWORD")
    refused(["env", "SYNOD_PASSWORD=shut", *args], "WRONGPASS")
    run(["env", "SYNOD_PASSWORD=open sesame", env.synod, "export", os.path.join(env.dir, "all.rdb"), *args[2:]], check=True)
    expect("sesame" not in n.log_text(), n.log_text())
    shown = pathlib.Path(f"/proc/{n.process.pid}/cmdline").read_text()
    expect("--requirepass" in shown and "sesame" not in shown, shown)


@scenario(backends=("epoll",), tag="ci")
def a_node_that_restarts_itself_keeps_and_hides_its_password(env):
    """Nodes restart once while they form a cluster."""
    nodes = [n.start("--requirepass=open sesame") for n in env.cluster(groups=1).nodes]
    for n in nodes:
        until(60, f"{n} restarts", lambda n=n: "restarts as node" in n.log_text())
        until(60, f"{n} accepts the password", lambda n=n: n.do("AUTH", "open sesame") == b"OK")
        shown = pathlib.Path(f"/proc/{n.process.pid}/cmdline").read_text()
        expect("--requirepass=*" in shown and "sesame" not in shown, shown)


@scenario(backends=("epoll",), tag="ci")
def a_single_host_with_a_password_accepts_no_peer_without_its_secret(env):
    def launch(name, port, *options):
        return env.spawn(name, [env.synod, "server", "--data", f"{env.dir}/{name}", "--listen", f"127.0.0.1:{port}", "--memory", "512mb", "--wal-segment-size", "8mb", *options], port)

    def card(node):
        with node.conn() as k:
            return k.pipeline([("AUTH", "sesame"), ("GET", "card")])[1]

    for cores in 1, 2:
        port, name = free_ports(8), f"owner{cores}"
        joins = ["--seeds", f"127.0.0.1:{port + 10000}", "--requirepass", "sesame"]
        owner = launch(name, port, "--cores", cores)
        until(30, "the host has data", lambda owner=owner: owner.do("SET", "card", "4111") == b"OK")
        until(30, "the host has a password", lambda owner=owner: owner.do("CONFIG", "SET", "requirepass", "sesame") == b"OK")
        for restarts in range(2):
            if restarts:
                owner.signal(signal.SIGTERM)
                owner.ended(30)
                owner = launch(name, port, "--cores", cores)
            until(30, "the host serves", lambda owner=owner: card(owner) == b"4111")
            stranger = launch(f"stranger{cores}{restarts}", port + 5, *joins)
            stranger.ended(30)
            expect("accepts only peers that have its secret" in stranger.log_text(), stranger.log_text())
        owner.signal(signal.SIGTERM)
        owner.ended(30)
    secret = ["--secret-file", pathlib.Path(env.dir, "secret")]
    secret[1].write_text("0123456789abcdef")
    launch(name, port, "--cores", 2, *secret)
    windows = pathlib.Path(env.dir, "windows")
    windows.write_bytes(b"\xef\xbb\xbf0123456789abcdef\r\n")
    friend = launch("friend", port + 5, *joins, "--secret-file", windows)
    until(30, "a node with the secret joins", lambda: card(friend) == b"4111")


@scenario(backends=("epoll", "uring"), tag="ci")
def hosts_with_a_password_and_no_secret_accept_only_their_own_system_user(env):
    if os.geteuid() or not shutil.which("setpriv"):
        raise Skip("running a node as another user needs root and setpriv")
    nodes = [n.start("--requirepass", "sesame") for n in env.cluster(nodes=2, groups=1).nodes]

    def send(node, *command):
        with node.conn() as k:
            return k.pipeline([("AUTH", "sesame"), command])[1]

    until(60, "the cluster has data", lambda: send(nodes[0], "SET", "card", "4111") == b"OK")
    os.chmod(env.dir, 0o1777)
    program = shutil.copy(env.synod, env.dir)

    def join(name, *prefix):
        port = free_ports(1)
        return env.spawn(name, [*prefix, program, "server", "--data", f"{env.dir}/{name}", "--listen", f"127.0.0.1:{port}", "--memory", "512mb",
                                "--wal-segment-size", "8mb", "--seeds", f"{nodes[0].host}:{nodes[0].port + 10000}", "--requirepass", "sesame"], port)

    stranger = join("stranger", "setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups")
    stranger.ended(30)
    expect("only peers of its own system user" in stranger.log_text(), stranger.log_text())
    friend = join("friend")
    until(30, "a node of the same user joins", lambda: send(friend, "GET", "card") == b"4111")


@scenario(backends=("epoll",), tag="ci")
def a_restart_does_not_take_acl_save_for_an_edit(env):
    for cores, password in (1, "second"), (2, "second"):
        port, users = free_ports(8), pathlib.Path(env.dir, f"users{cores}")
        users.write_text("user app on >old\n")
        args = [env.synod, "server", "--data", f"{users}.data", "--port", port, "--memory", "512mb", "--wal-segment-size", "8mb", "--cores", cores, "--aclfile", users]
        n = env.spawn(f"before{cores}", [*args, "--requirepass", "first"], port)
        until(30, "the host serves", lambda n=n: n.do("AUTH", "first") == b"OK")
        with n.conn() as k:
            k.pipeline([("AUTH", "first")])
            until(30, "a user is added", lambda k=k: k.pipeline([("ACL", "SETUSER", "gone", "on", ">saved")]) == [b"OK"])
            time.sleep(3)  # until every lane has joined, and has recorded its files
            steps = ["ACL SETUSER app resetpass >saved", "ACL SAVE", "ACL DELUSER gone", "ACL SETUSER app resetpass >new"]
            expect(k.pipeline([step.split() for step in steps]) == [b"OK", b"OK", 1, b"OK"])
        n.signal(signal.SIGTERM)
        n.ended(30)
        n = env.spawn(f"after{cores}", [*args, "--requirepass", password], port)
        until(30, "requirepass applies", lambda n=n, password=password: n.do("AUTH", password) == b"OK")
        time.sleep(3)  # an edit would now have been applied
        expect(n.do("AUTH", "app", "new") == b"OK" and n.do("AUTH", "gone", "saved") != b"OK", n.log_text())
        expect(n.do("AUTH", password) == b"OK" and n.do("AUTH", "first") != b"OK", n.log_text())
        with n.conn() as k:
            expect(k.pipeline([("AUTH", password), ("CONFIG", "SET", "agreed-change", "requirepass")]) == [b"OK", b"OK"])
        n.signal(signal.SIGTERM)
        n.ended(30)
        n = env.spawn(f"without{cores}", args, port)
        until(30, "the saved password replaces the option", lambda n=n: n.do("AUTH", "first") == b"OK")
        expect(str(n.do("GET", "a")).startswith("NOAUTH"))


@scenario(backends=("epoll",), tag="ci")
def passwords_in_variables_may_end_with_a_newline(env):
    port = free_ports(1)
    variables = dict(os.environ, SYNOD_USER="admin\n", SYNOD_PASSWORD="\ufeffroot\r\n", SYNOD_REQUIREPASS="app\n", SYNOD_PROFILE="small\n",
                     SYNOD_ACL_USERS="user default on nopass ~* +@all -@admin\nuser admin on ~* +@all >\ufeffroot\r\n")
    n = env.spawn("node", [env.synod, "server", "--data", f"{env.dir}/data", "--port", port], port, env=variables)
    until(30, "the application logs in", lambda: n.do("AUTH", "app") == b"OK")
    expect(n.do("AUTH", "app\n") == b"OK" and n.do("AUTH", "").startswith("WRONGPASS"))
    run([env.synod, "node", "list", "--at", f"127.0.0.1:{port}"], env=variables, check=True)


@scenario(backends=("epoll",), real_timers=True)
def other_accounts_can_read_neither_data_nor_exports(env):
    umask = os.umask(0)
    env.cleanup(lambda: os.umask(umask))
    c = env.cluster(nodes=1, groups=1).up()
    n, dump = c.nodes[0], pathlib.Path(env.dir, "all.rdb")
    data = pathlib.Path(n.dir)
    pathlib.Path(f"{dump}.part").touch(0o666)
    run([env.synod, "export", dump, "--at", f"{n.host}:{n.port}"], check=True)
    n.kill()
    exposed = [path for path in (dump, data, *data.rglob("*")) if path.stat().st_mode & 0o077]
    expect(not exposed and (data / "engine/CURRENT").exists(), exposed)
    for before, after, text in ((0o755, 0o700, "except its owner"), (0o1777, 0o1777, "stays open")):
        data.chmod(before)
        n.start()
        until(20, f"the log contains '{text}'", lambda text=text: text in n.log_text())
        n.kill()
        expect(data.stat().st_mode & 0o7777 == after, oct(data.stat().st_mode))


@scenario()
def only_nodes_with_the_secret_can_join(env):
    c = env.cluster(nodes=2, groups=2, spares=1)
    right = c.security_args = ["--secret-file", c.secret_file()]
    c.up()
    n = c.newcomer()
    for c.security_args in ([], ["--secret-file", c.secret_file("another")]):
        before = n.log_text().count("same --secret-file")
        n.start()
        until(20, "the log names the cause", lambda: n.log_text().count("same --secret-file") > before)
        n.kill()
    expect(len(c.any().status()["nodes"]) == 2)
    c.security_args = ["--secret-file", "/dev/null"]
    refused(n.command(), "16 to 1024 bytes")
    c.security_args = right
    silent = [socket.create_connection((n.host, c.any().port + 10000), 20) for _ in range(300)]
    for conn in silent:
        conn.send(b"x")  # not TLS, so the connection awaits a frame
    expect(select.select(silent, [], [], 20)[0], "no idle connection was closed to admit a new one")
    c.joined(n.start())
    expect(n.do("SET", "a", 1) == b"OK")


@scenario(backends=("epoll",), real_timers=True)
def remote_hosts_are_rejected_without_a_password_or_secret(env):
    net = Network(env, 2)
    c = env.cluster(addresses=[(net.address(i), 7001) for i in (1, 2)])
    c.security_args = []
    n = c.nodes[0]
    n.prefix = net.prefix(1)
    refused(n.command(), "--secret-file")
    n.start_args = []
    n.start("--http", f"{n.host}:8001")
    until(20, "clients receive DENIED", lambda: n.conn().reply().startswith("DENIED"))
    for request, response in ((b"POST /api/login", b"DENIED"), (b"GET /metrics", b"401")):
        web = until(20, "the HTTP port is open", lambda: Conn((n.host, 8001)))
        web.raw(request + b" HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}")
        expect(response in web.rest(), request)
    expect("loopback only" in n.log_text(), n.log_text())
    try:
        Conn((n.host, 17001))
    except ConnectionRefusedError:
        return
    expect(False, "the peer port is reachable")


if __name__ == "__main__":
    options_parse(__doc__)  # report usage errors before entering the namespace
    move_into_a_namespace()
    sys.exit(main())
