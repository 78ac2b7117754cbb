#!/usr/bin/env python3
"""Access control: passwords, the cluster secret and protected mode.

Usage: auth.py SYNOD
"""
import os
import pathlib
import socket
import sys

sys.dont_write_bytecode = True  # the source tree stays as it is
from harness import Conn, expect, main, options_parse, refused, run, scenario, until
from network import Network, move_into_a_namespace


@scenario(backends=("epoll",))
def a_password_is_asked_of_clients_and_of_the_program_itself(env):
    c = env.cluster(nodes=1)
    n = c.nodes[0].start("--requirepass", "open sesame", "--scripting", "no")
    until(20, "the node requires the password", lambda: n.do("GET", "a").startswith("NOAUTH"))
    with n.conn() as k:
        expect(k.pipeline([("AUTH", "open sesame"), ("SET", "a", "x" * 100000)]) == [b"OK", b"OK"])
        expect("scripting is disabled" in k.do("EVAL", "return 1", 0))
    words = [env.synod, "status", "--at", f"{n.host}:{n.port}"]
    refused(words, "SYNOD_PASSWORD")
    refused(["env", "SYNOD_PASSWORD=shut", *words], "WRONGPASS")
    run(["env", "SYNOD_PASSWORD=open sesame", env.synod, "export", os.path.join(env.dir, "all.rdb"), *words[2:]], check=True)
    expect("sesame" not in n.said(), n.said())


@scenario(backends=("epoll",))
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
    for before, after, said in ((0o755, 0o700, "except its owner"), (0o1777, 0o1777, "stays open")):
        data.chmod(before)
        n.start()
        until(20, f"the log contains '{said}'", lambda said=said: said in n.said())
        n.kill()
        expect(data.stat().st_mode & 0o7777 == after, oct(data.stat().st_mode))


@scenario()
def only_who_has_the_secret_joins(env):
    c = env.cluster(nodes=2, groups=2, spares=1)
    right = c.guard = ["--secret-file", c.secret_file()]
    c.up()
    n = c.newcomer()
    for c.guard in ([], ["--secret-file", c.secret_file("another")]):
        refused(n.command(), "same --secret-file")
    expect(len(c.any().status()["nodes"]) == 2)
    c.guard = ["--secret-file", "/dev/null"]
    refused(n.command(), "16 to 1024 bytes")
    c.guard = right
    silent = [socket.create_connection((n.host, c.any().port + 10000), 20) for _ in range(300)]
    expect(silent[0].recv(1) == b"", "the oldest idle connection was not closed to admit a new one")
    c.joined(n.start())
    expect(n.do("SET", "a", 1) == b"OK")


@scenario(backends=("epoll",))
def without_either_other_machines_get_nothing(env):
    net = Network(env, 2)
    c = env.cluster(addresses=[(net.address(i), 7001) for i in (1, 2)])
    c.guard = []
    n = c.nodes[0]
    n.prefix = net.prefix(1)
    refused(n.command(), "--secret-file")
    n.how = []
    n.start()
    until(20, "clients receive DENIED", lambda: n.conn().reply().startswith("DENIED"))
    expect("loopback only" in n.said(), n.said())
    try:
        Conn((n.host, 17001))
    except ConnectionRefusedError:
        return
    expect(False, "the peer port is reachable")


if __name__ == "__main__":
    options = options_parse(__doc__)  # wrong arguments are told before anything moves
    if not options.at_once or options.io != "both":  # else each of the two moves by itself
        move_into_a_namespace()
    sys.exit(main())
