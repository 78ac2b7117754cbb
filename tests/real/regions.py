#!/usr/bin/env python3
"""One cluster over three regions, with delayed links between them (docs/how-to/regions.md).

Usage: regions.py SYNOD [--long]
"""
import shutil
import subprocess
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from bank import Bank, recovery_seconds
from harness import Conn, die_with_parent, expect, free_ports, main, refused, run, scenario, until
from sources import REDIS_7, Server

ZONES = ["east", "east", "central", "central", "west"]


def three_regions(env, rtt_ms):
    """Returns a cluster that survives the loss of a zone, and has all its leaders in the east."""
    c = env.cluster(nodes=len(ZONES), groups=8, log_mib=8)
    for n, zone in zip(c.nodes, ZONES):
        distant = [f"delay-port={m.port + 10000}" for m, other in zip(c.nodes, ZONES) if other != zone]
        n.extra = ["--zone", zone, "--fault", ",".join([f"delay-us={rtt_ms * 500}", *distant])]
    c.up(60)
    expect(c.execute("SYNOD", "SET", "survive", "zone") == b"OK")
    expect(c.execute("SYNOD", "SET", "leader-zones", "east,central") == b"OK")
    wait_for_leaders(c.nodes[0], "east")
    return c


def wait_for_leaders(n, zone):
    until(60, f"all leaders are in {zone}", lambda: all(g["leader"] and ZONES[g["leader"] - 1] == zone for g in n.status()["groups"]))


def destroy_a_region(env, lost, next_leaders):
    c = three_regions(env, 30)
    gone = [n for n, zone in zip(c.nodes, ZONES) if zone == lost]
    left = c.others(*gone)
    expect(c.nodes[0].status()["cluster"]["zones"]["survives_zone_loss"])
    with Bank(c) as bank:
        bank.wait_progress(20, 60)
        for n in gone:
            n.process.kill()
        for n in gone:
            n.process.wait()
            shutil.rmtree(n.dir)
        took = recovery_seconds(bank, left)
        bank.wait_progress(20, 60)
    c.nodes = left
    bank.check()
    wait_for_leaders(left[0], next_leaders)
    zones = left[0].status()["cluster"]["zones"]
    expect(not zones["survives_zone_loss"] and zones["reason"], "the status hides the lost zone:", zones)
    print(f"# without {lost}, all nodes served again after {took:.2f} s; {bank.summary()}")


@scenario(limit=240, real_timers=True)
def nothing_acknowledged_is_lost_with_the_region_of_the_leaders(env):
    destroy_a_region(env, "east", "central")


@scenario(limit=240, tag="background", real_timers=True)
def nothing_acknowledged_is_lost_with_the_second_region(env):
    destroy_a_region(env, "central", "east")


@scenario(limit=240, tag="background", real_timers=True)
def nothing_acknowledged_is_lost_with_the_third_region(env):
    destroy_a_region(env, "west", "east")


def shortest_write_ms(port):
    with Conn(("127.0.0.1", port), 30) as k:
        def timed():
            began = time.monotonic()
            return k.do("SET", "k", 1) == b"OK" and 1000 * (time.monotonic() - began)
        return min(until(30, "a write succeeds", timed) for _ in range(5))


@scenario(limit=120, real_timers=True)
def cluster_up_delays_the_links_between_zones_and_remembers_them(env):
    port = free_ports(4)
    cluster = [env.synod, "cluster", "--dir", f"{env.dir}/cluster"]
    env.cleanup(lambda: run([*cluster, "down"], timeout=30))
    refused([*cluster, "up", "--rtt", "70ms"], "needs --zones", status=2)
    refused([*cluster, "up", "--zones", "east,,west"], "--zones needs names", status=2)
    refused([*cluster, "up", "--zones", "a,b", "--zone", "c"], "contradicts", status=2)
    output = run([*cluster, "up", "--zones", "east,central,west", "--rtt", "70ms", "--port", str(port), "--profile", "small"], check=True).stdout
    expect([line.split()[-1] for line in output.splitlines()[:3]] == ["east", "central", "west"], output)
    expect(shortest_write_ms(port) >= 70, "a write took less than a round trip")
    refused([*cluster, "up", "--zones", "a,b,c"], "other zones")
    refused([*cluster, "up", "--rtt", "10ms"], "while nodes run")
    run([*cluster, "down"], check=True)
    run([*cluster, "up"], check=True)
    expect(shortest_write_ms(port) >= 70, "the delay was forgotten")
    expect("zone east" in run([*cluster, "add"], check=True).stdout, "a fourth node must repeat the list")


@scenario(limit=180, backends=("epoll",), tag="background", real_timers=True)
def a_setting_and_a_migration_succeed_right_after_the_start_of_a_very_distant_cluster(env):
    source = Server(env, REDIS_7)
    source.do("SET", "a", 1)
    port = free_ports(3)
    cluster = [env.synod, "cluster", "--dir", f"{env.dir}/cluster"]
    env.cleanup(lambda: run([*cluster, "down"], timeout=30))
    run([*cluster, "up", "--zones", "a,b,c", "--rtt", "600ms", "--port", str(port), "--groups", "8"], check=True, timeout=60)
    run([env.synod, "set", "survive", "zone", "--at", f"127.0.0.1:{port}"], check=True, timeout=60)
    migration = subprocess.Popen([env.synod, "migrate", source.url, "--at", f"127.0.0.1:{port + 2}"], cwd=env.dir,
                                 stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, preexec_fn=die_with_parent)
    env.cleanup(lambda: (migration.kill(), migration.wait()))
    with Conn(("127.0.0.1", port), 30) as conn:
        until(90, "the key is copied", lambda: conn.do("GET", "a") == b"1")


if __name__ == "__main__":
    sys.exit(main())
