#!/usr/bin/env python3
"""A server that is started with a redis.conf.

Usage: redis_conf.py SYNOD [--long]
"""
import os
import signal
import socket
import stat
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Err, Skip, encode, expect, free_ports, main, refused, require_extension, scenario, until

DEBIAN_FILE = "/etc/redis/redis.conf"


def start(env, port, *args):
    process = env.spawn("server", [env.synod, "server", *args, "--port", port, "--io", env.io, "--wal-segment-size", "8mb"]).process
    return process, until(30, "the server listens", lambda: Conn(("127.0.0.1", port)))


def write(path, text):
    with open(path, "w", encoding="utf-8") as file:
        file.write(text)
    return path


def read(path):
    with open(path, encoding="utf-8") as file:
        return file.read()


@scenario(backends=("epoll",))
def debians_default_file_starts_a_node_with_one_warning(env):
    if not os.access(DEBIAN_FILE, os.R_OK):
        raise Skip(f"{DEBIAN_FILE} is not readable")
    _, k = start(env, free_ports(1), DEBIAN_FILE, "--dir", env.dir, "--logfile", "log", "--pidfile", "")
    expect(k.do("SET", "a", 1) == b"OK" and k.do("CONFIG", "GET", "appendfsync") == [b"appendfsync", b"always"])
    expect("DEBUG command not allowed" in k.do("DEBUG", "SLEEP", 0))
    warnings = [line for line in read(f"{env.dir}/log").splitlines() if "ignoring directives" in line]
    expect(len(warnings) == 1 and "daemonize" in warnings[0] and "appendfsync" in warnings[0], warnings)


@scenario(backends=("epoll",))
def a_pid_file_that_cannot_be_written_is_a_warning(env):
    _, k = start(env, free_ports(1), "--dir", env.dir, "--logfile", "log", "--pidfile", f"{env.dir}/missing/pid")
    expect(k.do("SET", "a", 1) == b"OK")
    until(10, "the log has the warning", lambda: "cannot write the pidfile" in read(f"{env.dir}/log"))


@scenario()
def directives_for_addresses_users_and_files_take_effect(env):
    port, path = free_ports(1), f"{env.dir}/s"
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(path)
    conf = write(f"{env.dir}/redis.conf", f"""
        dir "{env.dir}"
        bind 127.0.0.1 127.0.0.2 -192.0.2.1
        unixsocket s
        unixsocketperm 770
        pidfile pid
        logfile log
        loglevel warning
        databases 2
        timeout 77
        enable-debug-command local
        user default on nopass sanitize-payload ~* &* +@all
        user ann on >sesame ~a* +get
        """)
    process, k = start(env, port, conf)
    expect(k.do("SET", "a", 1) == b"OK" and k.do("CONFIG", "GET", "dir") == [b"dir", env.dir.encode()])
    for name, value in (("timeout", b"77"), ("databases", b"2"), ("loglevel", b"warning")):
        expect(k.do("CONFIG", "GET", name)[1] == value, name)
    expect(k.do("DEBUG", "SLEEP", 0) == b"OK")
    with Conn(("127.0.0.2", port)) as ann:
        expect(ann.do("AUTH", "ann", "sesame") == b"OK" and ann.do("GET", "a") == b"1" and isinstance(ann.do("GET", "b"), Err))
    with socket.socket(socket.AF_UNIX) as local:
        local.connect(path)
        local.sendall(encode(["GET", "a"]))
        expect(local.recv(7, socket.MSG_WAITALL) == b"$1\r\n1\r\n")
    expect(stat.S_IMODE(os.stat(path).st_mode) == 0o770 and read(f"{env.dir}/pid") == f"{process.pid}\n")
    expect(" INFO " not in read(f"{env.dir}/log") and k.do("CONFIG", "SET", "loglevel", "notice") == b"OK")
    k.close()
    process.send_signal(signal.SIGTERM)
    expect(process.wait(30) == 0 and "INFO  stopped" in read(f"{env.dir}/log"))
    expect(not os.path.exists(path) and not os.path.exists(f"{env.dir}/pid"))


@scenario(backends=("epoll",))
def a_start_that_would_serve_an_empty_database_or_a_guessable_password_is_refused(env):
    port, data = free_ports(1), f"{env.dir}/data"
    server = [env.synod, "server", "--port", str(port), "--wal-segment-size", "8mb"]
    for path, cause in ((f"file://{data}", "a URL"), ("%h/synod", "a specifier"), (data + "\\", "a backslash")):
        refused([*server, "--data", path], cause, status=2)
    for line in f"data {data} (SSD)", f"dir {data} -- SSD", f"backup-target {data} (NAS)":
        refused([*server, "--config", write(f"{env.dir}/synod.conf", line)], "a blank", status=2)
    refused(["env", 'SYNOD_REQUIREPASS="${PASSWORD}"', *server, "--data", data], "unexpanded variable", status=2)
    refused([*server, "--data", data, "--requirepass", "$(PASSWORD)"], "unexpanded variable", status=2)
    refused([*server, "--data", data, "--cluster-enabled", "yes", "--cluster-node-timeout", "5000"], "--seeds")
    for command in "server", "check":
        refused([env.synod, command, "--dir", f"{env.dir}/unmounted"], "does not exist")
    conf = write(f"{env.dir}/redis.conf", f"dir {env.dir}\nbind 127.0.0.1\ncluster-enabled yes\n")
    refused([*server[:2], conf, *server[2:]], "--seeds")
    start(env, port, conf, "--seeds", f"127.0.0.1:{port + 10000}")
    until(30, "the node serves", lambda: Conn(("127.0.0.1", port)).do("SET", "k", "v") == b"OK")


@scenario(backends=("epoll",))
def acl_users_defines_several_users_and_refuses_an_empty_password(env):
    port, users = free_ports(1), "user default on nopass ~* +@all -@admin\nuser admin on ~* +@all >"
    done = subprocess.run([env.synod, "server", "--acl-users", users], capture_output=True, text=True, timeout=60, check=False)
    expect(done.returncode == 2 and "empty password" in done.stderr, done.stderr)
    _, k = start(env, port, "--dir", env.dir, "--acl-users", users + "sesame")
    expect(k.do("CONFIG", "SET", "timeout", 5).startswith("NOPERM"))
    expect(k.do("AUTH", "admin", "sesame") == b"OK" and k.do("CONFIG", "SET", "timeout", 5) == b"OK")


@scenario(backends=("epoll",))
def the_limit_of_a_cache_applies_until_config_set_overrides_it(env):
    port = free_ports(1)

    def restart(process, limit):
        if process:
            process.send_signal(signal.SIGTERM)
            process.wait(30)
        return start(env, port, write(f"{env.dir}/redis.conf", f"dir {env.dir}\nbind 127.0.0.1\nlogfile log\n{limit}"))

    def await_limit(k, size, policy):
        until(20, f"the limit is {size}", lambda: [k.do("CONFIG", "GET", name)[1] for name in ("maxmemory", "maxmemory-policy")] == [size, policy])

    process, k = restart(None, "maxmemory 5mb\nmaxmemory-policy allkeys-lru")
    await_limit(k, b"5242880", b"allkeys-lru")
    process, k = restart(process, "maxmemory 6mb")
    await_limit(k, b"6291456", b"noeviction")
    expect(k.do("CONFIG", "SET", "maxmemory", 7000000) == b"OK")
    process, k = restart(process, "maxmemory 8mb")
    until(20, "the log names the difference", lambda: "the cluster's value '7000000' stays in force" in read(f"{env.dir}/log"))
    await_limit(k, b"7000000", b"noeviction")


@scenario(backends=("epoll",))
def a_search_setting_that_would_change_results_is_refused(env):
    require_extension("search")
    refused([env.synod, "check", write(f"{env.dir}/redis.conf", "search-default-dialect 2")], "redis.conf:1", "add DIALECT", status=2)


@scenario(backends=("epoll",))
def a_restart_deletes_a_removed_user_but_refuses_an_emptied_file(env):
    port, users = free_ports(1), f"{env.dir}/users.acl"
    options = ["--dir", env.dir, "--aclfile", users]
    for text, reply in ("user stays on >a\nuser leaves on >a ~* +set", "OK"), ("\ufeffuser stays on >a\r\n", "WRONGPASS"):
        write(users, text)
        process, k = start(env, port, *options)
        expect(reply in str(k.do("AUTH", "leaves", "a")) and k.do("SET", "a", 1) == b"OK" and k.do("AUTH", "stays", "a") == b"OK")
        process.send_signal(signal.SIGTERM)
        process.wait(30)
    write(users, "\n")
    refused([env.synod, "server", *options, "--port", str(port)], "the ACL file is empty")


@scenario(backends=("epoll",))
def removing_the_last_user_line_never_leaves_its_login_unnoticed(env):
    port, conf, process = free_ports(1), f"{env.dir}/redis.conf", None

    def configure(text):
        if process:
            process.send_signal(signal.SIGTERM)
            process.wait(30)
        return write(conf, f"dir {env.dir}\nbind 127.0.0.1\nlogfile log\n{text}")

    def restart(text, works, fails=(), edits=True):
        nonlocal process
        path, log = configure(text), write(f"{env.dir}/log", "")
        process, k = start(env, port, path)
        for login in fails:
            expect("WRONGPASS" in str(k.do("AUTH", *login.split())), text, login)
        expect(k.do("AUTH", *works.split()) == b"OK" and k.do("SET", "a", 1) == b"OK", text)
        if edits:
            until(20, "the cluster has the edit", lambda: "applied the edit" in read(log))
        return k

    restart("user default on >old ~* +@all", "old", edits=False)
    restart("requirepass new", "new", ["old"])
    restart("requirepass newer\nuser a on >a ~* +set", "a a", ["old", "new"])
    configure("")
    refused([env.synod, "server", "--dir", env.dir, "--port", str(port), "--wal-segment-size", "8mb"], "#delete", "#keep")
    refused([env.synod, "server", "--dir", env.dir, "--port", str(port), "--wal-segment-size", "8mb", "--acl-users", "#KEEP"], "#delete")
    restart("requirepass newer\nacl-users '#delete'", "newer", ["a a"])
    restart("user b on >b ~* +set", "b b", ["new"])
    restart("acl-users '#keep'", "b b", edits=False)
    restart("", "b b", edits=False)
    expect(restart("user c on >c", "newer").do("ACL", "DELUSER", "c") == 1)
    restart("", "b b", ["c c"])


@scenario(backends=("epoll",))
def a_new_node_does_not_hide_the_data_of_redis(env):
    conf = write(f"{env.dir}/redis.conf", f"dir {env.dir}\nbind 127.0.0.1\nport {free_ports(1)}\ndbfilename old.rdb\n")
    for name in ("old.rdb", "appendonly.aof"):
        refused([env.synod, "server", conf], write(f"{env.dir}/{name}", "data"), "synod import")
    expect(not os.path.exists(f"{env.dir}/synod-data"))
    seeds = [env.synod, "server", conf, "--seeds", "127.0.0.1", "--wal-segment-size", "8"]
    refused(seeds, "synod import")  # it could create an empty cluster
    node = env.spawn("joiner", [*seeds, "--bootstrap", "no"])
    until(30, "a node that can only join starts", lambda: "waiting for a cluster" in node.log_text())


if __name__ == "__main__":
    sys.exit(main())
