#!/usr/bin/env python3
"""`synod server --cores`: the supervisor, the shared ports, and a host as one unit for the operator.

Usage: cores.py SYNOD
"""
import os
import re
import shutil
import signal
import socket
import sys
import time
import urllib.request

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import Authority
from harness import Conn, Err, Load, expect, free_ports, has_extension, main, refused, run, scenario, until

KEYS = [f"key:{i}" for i in range(200)]


def info(conn, *sections):
    return dict(line.split(":", 1) for line in conn.do("INFO", *sections).decode().splitlines() if ":" in line)


def lane_pids(n):
    """Returns the process ids of the host's lanes, by index."""
    pids = {}
    for lane in n.lanes():
        host, port = lane["address"].rsplit(":", 1)
        with Conn((host, int(port))) as k:
            pids[lane["lane"]["index"]] = int(info(k, "server")["process_id"])
    return pids


def is_running(pid):
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii") as stat:
            return stat.read().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False


def write_keys(c):
    expect(c.execute("MSET", *(word for key in KEYS for word in (key, key))) == b"OK")


def expect_keys(c):
    expect(c.execute("MGET", *KEYS) == [key.encode() for key in KEYS], "keys are lost")


def stop(n):
    n.signal(signal.SIGTERM)
    expect(n.ended() == 0, n.log_text()[-600:])


def connect_to_each_lane(connect, count):
    """Returns one connection to the shared port for each lane, in the order of their node ids."""
    found = {}

    def has_all():
        k = connect()
        if found.setdefault(int(info(k, "server")["node_id"]), k) is not k:
            k.close()
        return len(found) == count
    until(20, f"{count} lanes accept connections", has_all, pause=0)
    return [found[node] for node in sorted(found)]


@scenario(real_timers=True, tag="ci")
def the_lanes_of_a_host_look_like_one_server(env):
    c = env.cluster(nodes=1, groups="auto", cores=3)
    n = c.nodes[0]
    n.extra = ["--http", f"127.0.0.1:{n.port + 1000}"]
    c.up()
    a, b, third = connect_to_each_lane(n.conn, 3)
    write_keys(c)
    expect({row[2][1] for row in a.topology("SLOTS")} == {n.port + 1, n.port + 2, n.port + 3})

    expect(b.do("CONFIG", "RESETSTAT") == b"OK")
    for k in (a, b, third):
        k.do("ECHO", "x")
    every = info(third, "everything")
    expect(every["cmdstat_echo"].startswith("calls=3,") and "cmdstat_mset" not in every, every["cmdstat_echo"])
    until(10, "INFO counts all keys", lambda: info(a, "keyspace")["db0"].startswith(f"keys={len(KEYS)},"))
    expect(every["lanes_up"] == "3" and int(every["node_memory_budget"]) == 3 * 256 << 20 and int(every["tcp_port"]) == n.port)
    with Conn((n.host, n.port + 2)) as own:
        expect(info(own)["lanes_up"] == "1" and int(info(own)["node_memory_budget"]) == 256 << 20)
    with urllib.request.urlopen(f"http://127.0.0.1:{n.port + 1000}/metrics", timeout=10) as page:
        metrics = page.read().decode()
    expect(sum(map(int, re.findall(r'^redis_db_keys\{lane="\d",db="db0"\} (\d+)', metrics, re.M))) == len(KEYS), metrics[-600:])
    expect(len(re.findall(r'^redis_up\{lane="\d"\} 1', metrics, re.M)) == 3 and metrics.count("# TYPE redis_up ") == 1)

    expect(a.do("CONFIG", "SET", "snapshot-rate", "1000") == b"OK" and b.do("CONFIG", "GET", "snapshot-rate")[1] == b"1000")
    expect(b.do("EVALSHA", a.do("SCRIPT", "LOAD", "return 7"), 0) == 7)
    cursor, seen = b"0", set()
    for turn in range(1000):
        cursor, keys = (a, b, third)[turn % 3].do("SCAN", cursor, "COUNT", 20)
        seen.update(keys)
        if cursor == b"0":
            break
    expect(len(seen) == len(KEYS), len(seen))
    blocked = b.do("CLIENT", "ID")
    b.send("BLPOP", "empty", 0)
    until(10, "another lane unblocks the client", lambda: a.do("CLIENT", "UNBLOCK", blocked) == 1)
    expect(b.reply() is None and b.do("SUBSCRIBE", "__redis__:invalidate")[0] == b"subscribe")
    expect(a.do("CLIENT", "TRACKING", "ON", "REDIRECT", blocked) == b"OK" and a.do("GET", KEYS[0]))
    expect(third.do("SET", KEYS[0], "new") == b"OK" and b.reply()[2] == [KEYS[0].encode()])
    if has_extension("sentinel"):
        expect(third.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] == b"%d" % n.port)

    def shows_one_host():
        table = run([c.synod, "status", "--at", f"{n.host}:{n.port}"], check=True).stdout
        return re.search(rf"^ +1  127.0.0.1:{n.port} .* {len(KEYS)} .*lanes: 1 2 3$", table, re.M) and "1 host, 3 of 3" in table
    until(10, "the status has one row with all keys", shows_one_host)
    pids = lane_pids(n)
    third.send("SHUTDOWN")
    expect(n.ended() == 0 and not any(map(is_running, pids.values())), n.log_text()[-600:])


@scenario(real_timers=True)
def a_lane_is_restarted_and_dies_with_its_supervisor(env):
    c = env.cluster(nodes=1, groups=4, cores=2).up()
    n = c.nodes[0]
    write_keys(c)
    for index in (0, 1):
        old = lane_pids(n)[index]
        os.kill(old, signal.SIGKILL)
        until(20, "the lane runs again", lambda index=index, old=old: lane_pids(n)[index] != old)
        expect_keys(c)
    expect("lane 1 ended with signal 9" in n.log_text() and " lane 1: synod " in n.log_text(), n.log_text()[-600:])
    pids = lane_pids(n).values()
    env.cleanup(lambda: [os.kill(pid, signal.SIGKILL) for pid in pids if is_running(pid)])
    n.kill()
    until(10, "the lanes have died", lambda: not any(map(is_running, pids)))


@scenario(limit=120, real_timers=True)
def changing_the_number_of_cores_keeps_all_data(env):
    c = env.cluster(nodes=1, groups=6, cores=3)
    n = c.nodes[0]
    for cores in (1, 3, 1, 2):
        n.cores = cores
        n.start()
        c.wait_ready()
        if not os.path.exists(os.path.join(n.dir, "host")) and cores == 1:
            write_keys(c)
        c.await_lanes()
        wanted = [f"lane-{i}" for i in range(1, cores)]
        until(20, f"only {wanted} exist", lambda wanted=wanted: sorted(d for d in os.listdir(n.dir) if d.startswith("lane")) == wanted)
        expect_keys(c)
        if os.path.exists(os.path.join(n.dir, "aside-lane-1")) and cores == 1:
            until(20, "status names the lane that was kept", lambda: "aside-lane-1" in str(n.status()))
        stop(n)
        if cores == 3:  # Lane 2 has nothing to keep.
            open(os.path.join(n.dir, "lane-1", "forked-0-999"), "w").close()
    expect([d for d in os.listdir(n.dir) if d.startswith("aside")] == ["aside-lane-1"], os.listdir(n.dir))
    n.port = free_ports(3)  # no lane is at the address that the cluster map has for it
    n.peer, n.start_args = f"{n.host}:{n.port + 10000}", []
    n.start()
    c.wait_ready()
    expect_keys(c)


@scenario(backends=("epoll",), real_timers=True)
def mistakes_get_clear_errors(env):
    c = env.cluster(nodes=1, groups=2, cores=2)
    n = c.nodes[0]
    refused(n.command(["--memory", "200"]), "at least 256 MiB", status=2)
    refused([c.synod, "server", "--data", n.dir, "--cores", "2", "--witness", "--seeds", "127.0.0.1:1"], "remove --cores", status=2)
    with socket.create_server((n.host, n.port + 2)):
        expect(n.start().ended() == 1 and f"lane 1: cannot listen on 127.0.0.1:{n.port + 2}" in n.log_text(), n.log_text()[-600:])
    c.up()
    refused(n.command(), "in use by another process")
    second = run(n.command(["--data", n.dir + "-second"]))
    expect(second.returncode == 1 and "cannot listen" in second.stderr, "a second server shares the port:", second.stderr)
    stop(n)
    os.remove(os.path.join(n.dir, "host"))
    refused(n.command(), "host is missing or damaged")
    os.remove(os.path.join(n.dir, "identity"))
    refused(n.command(), "not the files of lane 0")


@scenario(backends=("epoll",), real_timers=True)
def a_config_file_with_tls_and_a_password_serves_all_lanes(env):
    ca, c = Authority(env), env.cluster(nodes=1, groups=2, cores=5)
    n, files = c.nodes[0], ca.server_args()
    log, pid_file, path = (os.path.join(env.dir, name) for name in ("log", "pid", "synod.conf"))
    with open(path, "w", encoding="ascii") as out:
        out.write(f"data {n.dir}\ntls-port {n.port + 1}\ncores 2\nmemory 512mb\nwal-segment-size 8mb\ngroups 2\n"
                  f"listen 0.0.0.0:{n.port}\nannounce 127.0.0.2:{n.port}\n"  # without a secret, the peer ports are closed there
                  f"requirepass sesame\nlogfile {log}\npidfile {pid_file}\n")
        out.writelines(f"{name[2:]} {value}\n" for name, value in zip(files[::2], files[1::2]))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(os.path.join(env.dir, "notify"))
        systemd.settimeout(30)
        n.command = lambda extra: ["env", f"NOTIFY_SOCKET={env.dir}/notify", c.synod, "server", "--config", path]
        n.start()
        expect(systemd.recv(100) == b"READY=1")
    with open(pid_file, encoding="ascii") as pid, open(os.path.join(n.dir, "rescue"), encoding="ascii") as rescue:
        expect(int(pid.read()) == n.process.pid)
        emergency = rescue.read().strip()

    def connect():
        k = ca.conn(n, shift=1)
        expect(isinstance(k.do("GET", "x"), Err) and k.do("AUTH", "sesame") == b"OK")
        return k
    lanes = connect_to_each_lane(connect, 2)
    until(30, "both lanes lead", lambda: {row[2][1] for row in lanes[0].topology("SLOTS")} == {n.port + 3, n.port + 5})
    expect(all(k.do("AUTH", "synod-rescue", emergency) == b"OK" for k in lanes))
    os.rename(log, log + ".old")
    n.signal(signal.SIGHUP)

    def has_reloaded():
        with open(log, encoding="ascii") as lines:
            return len(re.findall(r"lane \d: SIGHUP: reloaded the TLS", lines.read())) == 2
    until(10, "both lanes log to the new file", has_reloaded)
    stop(n)
    expect(not os.path.exists(pid_file))


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def a_rolled_back_lane_0_rejoins_beside_the_other_lanes(env):
    c = env.cluster(groups=2, cores=2).up()
    n, old = c.nodes[2], os.path.join(env.dir, "identity")
    write_keys(c)
    stop(n)
    shutil.copy(os.path.join(n.dir, "identity"), old)
    c.wait_ready([n.start()])
    until(20, "all peers have recorded the start", lambda: n.status()["cluster"]["safe_to_stop"]["safe"])
    before = {lane["id"] for lane in n.lanes()}
    stop(n)
    shutil.copy(old, os.path.join(n.dir, "identity"))
    n.start()

    def is_replaced():
        ids = {lane["id"] for lane in n.lanes()}  # once, because each call may reach another lane
        return len(ids) == 2 and len(ids & before) == 1
    until(60, "lane 0 is replaced", is_replaced)
    expect(os.path.exists(os.path.join(n.dir, "lane-1", "identity")))
    expect_keys(c)


@scenario(limit=240, real_timers=True)
def a_volume_that_returns_after_its_replacement_keeps_the_data_of_every_lane(env):
    c = env.cluster(groups=4, cores=2).up()
    n, volume = c.nodes[2], os.path.join(c.dir, "volume")
    c.await_lanes()
    write_keys(c)
    before = {lane["id"] for lane in n.lanes()}
    stop(n)
    os.rename(n.dir, volume)
    n.start()
    until(120, "the old lanes are removed", lambda: all(
        node["id"] not in before or node["status"] == "removed" for node in c.nodes[0].status()["nodes"]))
    stop(n)
    shutil.rmtree(n.dir)
    os.rename(volume, n.dir)
    n.start()
    until(30, "lane 1 is set aside", lambda: os.path.exists(os.path.join(n.dir, "aside-lane-1", "engine")))


@scenario(limit=120, backends=("epoll",), real_timers=True)
def no_lane_of_a_host_without_its_volume_receives_the_only_copy_of_a_group(env):
    c = env.cluster(nodes=2, groups=4, replicas=1, cores=2)
    c.wait_ready([host.start() for host in c.nodes])
    until(40, "each lane has a group", lambda: {g["leader"] for g in c.any().status()["groups"] if "target" not in g} == {1, 2, 3, 4})
    leaders = {g["id"]: g["leader"] for g in c.any().status()["groups"]}
    first, n = sorted(c.nodes, key=lambda host: all(lane["id"] != leaders[0] for lane in host.lanes()))
    idle = n.lanes()[1]["id"]
    group = next(g for g, leader in leaders.items() if leader == idle)
    expect(first.do("SYNOD", "SET", "moves-max", 0) == b"OK")
    expect(first.do("SYNOD", "GROUP", "MOVE", group, idle, leaders[0]) == b"OK")
    until(30, "a lane has no group", lambda: all(r["node"] != idle for g in first.status()["groups"] for r in g["replicas"]))
    stop(n)
    os.rename(n.dir, f"{c.dir}/volume")
    n.start()
    until(30, "both lanes are replaced", lambda: max(node["id"] for node in first.status()["nodes"]) == 6)
    expect(first.do("SYNOD", "SET", "moves-max", 2) == b"OK")
    time.sleep(12)  # The balancer would have moved a group by now.
    stop(n)
    shutil.rmtree(n.dir)
    os.rename(f"{c.dir}/volume", n.dir)
    n.start()
    until(30, "all groups serve", lambda: all(g["leader"] for g in first.status()["groups"]))


@scenario(limit=240, tag="slow", real_timers=True)
def hosts_join_fail_stop_and_leave_under_load(env):
    c = env.cluster(nodes=1, groups=8, cores=2, spares=3).up()
    first, at = c.nodes[0], ["--at", f"127.0.0.1:{c.nodes[0].port}"]
    with Load([first], threads=2, pause=0.005, reconnect_every=20) as load:
        for _ in range(3):
            c.joined(c.newcomer(first).start())
            c.await_lanes()
        c.nodes[1].kill()
        load.wait_progress(100)
        c.nodes[1].start()
        until(60, "a host may stop", lambda: first.status()["cluster"]["safe_to_stop"]["safe"])
        leaving = {lane["id"] for lane in c.nodes[2].lanes()}
        stop(c.nodes[2])
        expect(all(g["leader"] not in leaving for g in first.status()["groups"]), "the host has kept a leadership")
        c.wait_ready([c.nodes[2].start()])
        until(60, "a host may stop", lambda: first.status()["cluster"]["safe_to_stop"]["safe"])
        for verb in ("drain", "remove"):
            run([c.synod, "node", verb, f"127.0.0.1:{c.nodes[2].port}", "--wait", *at], timeout=120, check=True)
        until(20, "the host logs its removal", lambda: re.search(r"lane 0: .*was removed", c.nodes[2].log_text()))
        c.nodes[2].kill()
        c.nodes[2].start_args = []
        expect(c.nodes[2].start().ended() == 1 and "this host was removed" in c.nodes[2].log_text(), c.nodes[2].log_text()[-600:])
        until(10, "six nodes remain", lambda: len(first.status()["nodes"]) == 6)
        refused([c.synod, "node", "drain", "self", *at], "would leave 2 hosts")
    load.check(first, at_least=100)


if __name__ == "__main__":
    sys.exit(main())
