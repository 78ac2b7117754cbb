#!/usr/bin/env python3
"""Status, metrics, readiness and logs during real outages. --long adds more kinds of outage, and a
real Prometheus that evaluates deploy/alerts.yml while the test provokes each rule's fault.

Usage: outages.py SYNOD [--clock LIBRARY] [--long]
"""
import datetime
import itertools
import json
import os
import pathlib
import shutil
import signal
import struct
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Skip, expect, free_ports, main, options_parse, require_extension, run, scenario, until
from network import Network, move_into_a_namespace
from programs import tool
from prometheus import PANELS, Prometheus, http, http_address, with_http

ONE = ("epoll",)  # nothing here depends on the I/O backend


def long_scenario(fn):
    return scenario(backends=ONE, real_timers=True)(fn) if "--long" in sys.argv else fn


# ---- lost majorities ----

def expect_reports(env, n, lost, total=16):
    """Every interface of the node reports that exactly the groups in `lost` are unavailable."""
    args = [env.synod, "status", "--at", f"{n.host}:{n.port}"]
    text, as_json = run(args), run([*args, "--json"])
    status = json.loads(as_json.stdout)
    expect({g["id"] for g in status["groups"] if not g["leader"]} == lost, as_json.stdout)
    expect((status["cluster"]["state"] == "failing") == bool(lost), status["cluster"])
    expect(f"{total - len(lost)} of {total} groups have a leader" in text.stdout, text.stdout)
    expect(text.returncode == as_json.returncode == (1 if lost else 0), "exit statuses", text.returncode, as_json.returncode)
    info = n.topology("INFO").decode()
    expect(f"cluster_state:{'fail' if lost else 'ok'}" in info and f"cluster_groups_without_leader:{len(lost)}\r" in info, info)
    expect(f"\nsynod_groups_without_leader {len(lost)}\n" in http(http_address(n), "metrics")[1], "the metric differs")
    expect(http(http_address(n), "readyz")[0] == (200 if len(lost) < total else 503), "readiness")
    return True


def lose_two_of_five(env, c, group, fail, repair):
    """Two nodes of the group fail, one after the other. All groups with replicas on both lose their majority."""
    with_http(c).up(seconds=60)
    until(60, "the cluster map is written", lambda: all(n.status()["cluster"]["epoch"] for n in c.nodes))
    run([env.synod, "set", "moves-max", "0", "--at", f"{c.any().host}:{c.any().port}"], check=True)
    until(60, "no replica moves", lambda: all(s["cluster"]["moves_max"] == 0 and not any("target" in g for g in s["groups"]) for s in (n.status() for n in c.nodes)))
    first, second = (c.by_id(r["node"]) for r in c.any().status()["groups"][group]["replicas"][:2])
    survivors = c.others(first, second)
    lost = {g["id"] for g in c.any().status()["groups"] if {first.id, second.id} <= {r["node"] for r in g["replicas"]}}
    prometheus = Prometheus(env, c.nodes) if env.long else None

    def expect_everywhere(groups, *alerts):
        for n in survivors:
            until(30, f"node {n.number} reports groups {groups} as unavailable", lambda n=n: expect_reports(env, n, groups), 0.2)
        if prometheus:
            prometheus.expect_outage_alerts(*alerts)

    expect_everywhere(set())
    fail(first)
    expect_everywhere(set(), "node-down")
    fail(second)
    expect_everywhere(lost, "node-down", "outage")
    for n in survivors:
        until(30, "the log reports the loss", lambda n=n: all(f"ERROR group {g}: unavailable, no majority" in n.log_text() for g in lost))
    repair(first), repair(second)
    expect_everywhere(set())
    for n in survivors:
        until(30, "the log reports the recovery", lambda n=n: all(f"INFO  group {g}: available again" in n.log_text() for g in lost))


def five(env):
    return env.cluster(nodes=5, replicas=3, log_mib=8)


def terminate(n):
    n.signal(signal.SIGTERM)
    expect(n.ended() == 0, n.log_text()[-300:])


@scenario(limit=120, backends=ONE, real_timers=True)
def survivors_report_the_groups_that_two_stopped_nodes_took_down(env):
    lose_two_of_five(env, five(env), 3, terminate, lambda n: n.start())


@long_scenario
def survivors_report_two_killed_nodes_and_the_loss_of_group_0(env):
    lose_two_of_five(env, five(env), 0, lambda n: n.kill(), lambda n: n.start())


@long_scenario
def survivors_report_two_paused_nodes(env):
    lose_two_of_five(env, five(env), 1, lambda n: n.pause(), lambda n: n.resume())


@long_scenario
def survivors_report_two_partitioned_nodes_that_prometheus_still_scrapes(env):
    net = Network(env, 5)
    c = env.cluster(addresses=[(net.address(i), 7001) for i in range(1, 6)], replicas=3, log_mib=8)
    for n in c.nodes:
        n.prefix = net.prefix(n.number)

    def isolate(n):
        net.cut([pair for other in c.others(n) for pair in ((n.number, other.number), (other.number, n.number))])
        until(30, "the isolated node reports that it serves nothing", lambda: expect_reports(env, n, set(range(16))), 0.2)
    lose_two_of_five(env, c, 2, isolate, lambda _: net.heal())


@long_scenario
def an_alert_fires_despite_a_node_that_waits_to_join_and_when_no_member_is_left(env):
    c = env.cluster(spares=1, log_mib=8)
    newcomer = c.newcomer(via=c.nodes[2])
    members = with_http(c).others(newcomer)
    for n in members:
        n.start()
    c.wait_ready(members)
    members[1].kill(), members[2].kill()
    newcomer.start()
    prometheus = Prometheus(env, [members[0], newcomer])
    prometheus.expect_outage_alerts("node-down", "outage")
    expect(run([env.synod, "status", "--at", f"{newcomer.host}:{newcomer.port}"]).returncode == 1)
    members[0].kill()
    prometheus.expect_outage_alerts("SynodClusterAbsent")


# ---- the other alerts ----

def restart(n, *args):
    n.kill()
    n.start(*args)
    n.cluster.wait_ready([n], seconds=60)


@long_scenario
def the_alerts_about_disks_fire(env):
    require_extension("history")
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=200m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    n = with_http(env.cluster(nodes=1, directory=f"{small}/c", log_mib=8)).up().nodes[0]
    prometheus = Prometheus(env, [n])

    def take(size):
        run(["fallocate", "--length", str(size), f"{small}/ballast{len(os.listdir(small))}"], check=True)

    def write():
        n.do("SET", "a", os.urandom(1 << 20))
    prometheus.expect_fires("slow-sync", lambda: restart(n, "--fault", "dsync-delay-ms=100"), lambda: n.do("INCR", "n"))
    prometheus.expect_fires("disk-full", lambda: take(shutil.disk_usage(small).free - (1 << 20)), write)


@long_scenario
def the_alerts_about_sick_nodes_elections_latency_and_errors_fire(env):
    require_extension("history")
    c = with_http(env.cluster(groups=1, log_mib=8)).up()
    n, turns = c.nodes[0], itertools.cycle(c.nodes)
    prometheus = Prometheus(env, c.nodes)

    def pause(node):
        node.pause()
        time.sleep(0.6)
        node.resume()

    def transfer():
        n.do("SYNOD", "GROUP", "TRANSFER", 0, next(turns).number)
        time.sleep(1)
    prometheus.expect_fires("SynodErrorRateHigh", lambda: None, lambda: [n.do("INCRBY", "a", "x") for _ in range(20)])
    prometheus.expect_fires("SynodElectionsFrequent", lambda: None, transfer)
    prometheus.expect_fires("node-starved", lambda: None, lambda: (pause(n), time.sleep(1)))
    prometheus.expect_fires("most-nodes-starved", lambda: None, lambda: pause(next(turns)))
    prometheus.expect_fires("slow-commands", lambda: [restart(m, "--fault", "dsync-delay-ms=600") for m in c.nodes],
                            lambda: [n.do("SET", "a", 1) for _ in range(5)])


@long_scenario
def the_alerts_about_security_replicas_and_memory_fire(env):
    c = with_http(env.cluster(nodes=1, log_mib=64))
    n = c.nodes[0].start("--audit-log", f"{env.dir}/audit")
    c.wait_ready()
    prometheus = Prometheus(env, [n])
    prometheus.expect_fires("SynodAuditLost", lambda: restart(n))  # the audit log is now disabled
    prometheus.expect_fires("SynodPasswordsGuessed", lambda: None, lambda: [n.do("AUTH", os.urandom(8).hex(), "wrong") for _ in range(5)])
    prometheus.expect_fires("SynodAuditLost", lambda: restart(n, "--audit-log", "/dev/full"), lambda: n.do("PING"))

    cert, key = f"{env.dir}/node.crt", f"{env.dir}/node.key"
    run([tool("openssl"), *"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 20 -subj /CN=node".split(), "-keyout", key, "-out", cert], check=True)
    prometheus.expect_fires("certificate-expiry", lambda: restart(
        n, "--memory", "256", "--tls-port", str(free_ports(1)), "--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert))

    unread = []

    def request_without_reading():
        for _ in range(4):
            unread.append(n.conn())
            unread[-1].send("GET", "large")
    prometheus.expect_fires("SynodMemoryUsedUp", lambda: n.do("SET", "large", b"v" * (20 << 20)), request_without_reading)
    for k in unread:
        k.close()
    prometheus.expect_fires("rebuilding", lambda: n.do("SYNOD", "REBUILD", 1))  # there is no peer to rebuild it from


@long_scenario
def the_alert_about_zones_fires_when_the_third_zone_is_lost(env):
    c = with_http(env.cluster(groups=1, log_mib=8))
    for n, zone in zip(c.nodes, "abc"):
        n.extra += ["--zone", zone]
    c.up()
    until(30, "the metrics have a round-trip time", lambda: 'synod_zone_rtt_seconds{from="a",to="c"}' in http(http_address(c.nodes[0]), "metrics")[1])
    Prometheus(env, c.nodes).expect_fires("zone-at-risk", c.nodes[2].kill)


@long_scenario
def the_alert_about_a_contained_assertion_fires(env):
    n = with_http(env.cluster(nodes=1, log_mib=8)).nodes[0]
    n.prefix = ["env", "-u", "SYNOD_FATAL_ASSERTIONS"]
    n.start("--command-fault", "assert:strlen").cluster.wait_ready()
    Prometheus(env, [n]).expect_fires("internal-error", lambda: n.do("STRLEN", "a"))


@long_scenario
def the_alert_about_the_backup_fires_when_its_target_is_lost(env):
    n, target = with_http(env.cluster(nodes=1, groups=2, log_mib=8)).nodes[0], pathlib.Path(env.dir, "backup")
    n.start("--backup-target", str(target)).cluster.wait_ready()
    until(60, "a restore point exists", lambda: n.status()["cluster"]["backup"]["last_point_ms"])
    prometheus = Prometheus(env, [n])
    prometheus.expect_fires("backup-failing", lambda: (target.rename(f"{target}.lost"), target.touch()))
    expect(n.status()["cluster"]["backup"]["error"], "the status has no error")


@long_scenario
def the_dashboard_shows_the_age_of_the_backup_and_the_lag_of_a_node_that_is_down(env):
    c, target = with_http(env.cluster(groups=2, log_mib=8)), pathlib.Path(env.dir, "backup")
    for n in c.nodes:
        n.extra += ["--backup-target", str(target)]
    n, _, last = c.up().nodes
    until(60, "a restore point exists", lambda: n.status()["cluster"]["backup"]["last_point_ms"])
    prometheus = Prometheus(env, c.nodes)

    def age():
        return prometheus.panel("Age of the backup")["newest restore point"]

    def lagging():
        lag = prometheus.panel("Replica lag")
        return len(lag) == 3 and [name for name, entries in lag.items() if entries >= 200]
    until(60, "every panel has data", lambda: (n.do("SET", "a", 1), all(map(prometheus.panel, PANELS)))[1], 0.5)
    until(60, "the backup is recent, and no node lags", lambda: age() <= 3 and lagging() == [], 0.5)
    last.kill()
    target.rename(f"{target}.lost"), target.touch()
    until(60, "only the dead node lags", lambda: ([n.do("SET", "a", 1) for _ in range(100)], lagging() == ["node 3"])[1], 0.5)
    until(60, "the backup ages", lambda: age() >= 8, 0.5)
    last.start()
    until(60, "the node has caught up", lambda: lagging() == [], 0.5)
    expect(age() >= 8, "the restart of a node has hidden the age")


@long_scenario
def the_alert_about_damage_fires_when_the_backup_loses_its_data(env):
    n, target = with_http(env.cluster(nodes=1, groups=2, log_mib=8)).nodes[0], pathlib.Path(env.dir, "backup")
    n.start("--backup-target", str(target)).cluster.wait_ready()
    until(60, "a restore point exists", lambda: n.status()["cluster"]["backup"]["last_point_ms"])
    Prometheus(env, [n]).expect_fires("SynodBackupDamaged", lambda: [path.unlink() for path in target.glob("*/data/[0-9a-f]*")])


@long_scenario
def the_alert_about_a_standby_fires_when_it_loses_the_backup_of_its_primary(env):
    primary, target = env.cluster(nodes=1, groups=2, log_mib=8).nodes[0], pathlib.Path(env.dir, "backup")
    primary.start("--backup-target", str(target)).cluster.wait_ready()
    until(60, "a restore point exists", lambda: primary.status()["cluster"]["backup"]["last_point_ms"])
    n = with_http(env.cluster(nodes=1, groups=2, log_mib=8)).nodes[0]
    run([env.synod, "restore", "--from", str(target), "--dir", n.dir, "--standby"], check=True)
    n.cluster.up()
    Prometheus(env, [n]).expect_fires("standby-behind", lambda: (target.rename(f"{target}.lost"), target.touch()))


@long_scenario
def the_alerts_about_a_feed_fire_when_its_stream_is_unavailable(env):
    c = with_http(env.cluster(nodes=2, replicas=1, groups=4, log_mib=8)).up()

    def owner(key):
        slot = c.execute("CLUSTER", "KEYSLOT", key)
        port = next(node[1] for low, high, node, *_ in c.any().topology("SLOTS") if low <= slot <= high)
        return next(n for n in c.nodes if n.port == port)

    expect(c.execute("FEED", "CREATE", "f", "MATCH", "*", "BACKLOG", 4096) == b"OK")
    lost = owner("__feed__:f")
    key = next(f"key{i}" for i in range(100) if owner(f"key{i}") is not lost)
    survivor, prometheus = owner(key), Prometheus(env, c.nodes)
    prometheus.expect_fires("SynodFeedBehind", lambda: (lost.kill(), expect(survivor.do("SET", key, 0) == b"OK")))
    prometheus.expect_fires("SynodFeedStopped", lambda: [expect(survivor.do("SET", key, i) == b"OK") for i in range(100)])
    expect("the feed f has stopped" in survivor.log_text(), survivor.log_text()[-300:])


@long_scenario
def the_alerts_about_sites_fire_for_a_gap_and_for_a_link_that_has_stopped(env):
    centre, site = with_http(env.cluster(nodes=1, groups=2, log_mib=8)).up().nodes[0], env.cluster(nodes=1, groups=1, log_mib=8).up().nodes[0]

    def link(*options):
        site.do("XADD", "s", "MAXLEN", 0, "*", "v", 1)
        run([env.synod, "link", "--stream", "s", "--once", "--from", f"{site.host}:{site.port}", "--to", f"{centre.host}:{centre.port}", *options])

    link("--accept-gap")
    until(30, "the site has metrics", lambda: "synod_site_gaps_total{" in http(http_address(centre), "metrics")[1])
    prometheus = Prometheus(env, [centre], lambda rules: rules.replace(":1m]", ":1s]"))
    prometheus.expect_fires("SynodSiteGap", lambda: link("--accept-gap"))
    prometheus.expect_fires("link-stopped", link)


@long_scenario
def the_alert_about_a_wrong_clock_fires(env):
    if not env.options.clock:
        raise Skip("the clock-shifting library was not given (--clock)")
    c, offset = with_http(env.cluster(log_mib=8)).up(), pathlib.Path(env.dir, "clock")
    offset.write_bytes(struct.pack("<q", 30 * 10**9))
    c.nodes[0].prefix = ["env", f"LD_PRELOAD={env.options.clock}", f"SYNOD_TEST_CLOCK={offset}"]
    Prometheus(env, c.nodes).expect_fires("clock-skew", lambda: restart(c.nodes[0]))


@long_scenario
def the_alert_about_a_clock_that_was_ahead_fires(env):
    if not env.options.clock:
        raise Skip("the clock-shifting library was not given (--clock)")
    c, offset = with_http(env.cluster(nodes=1, log_mib=8)), pathlib.Path(env.dir, "clock")
    offset.write_bytes(struct.pack("<q", 3600 * 10**9))
    c.nodes[0].prefix = ["env", f"LD_PRELOAD={env.options.clock}", f"SYNOD_TEST_CLOCK={offset}"]
    c.up().execute("SET", "key", 1)
    c.nodes[0].prefix = []
    Prometheus(env, c.nodes).expect_fires("clock-was-ahead", lambda: restart(c.nodes[0]))


# ---- the log, and a lost disk ----

@scenario(backends=ONE, real_timers=True)
def the_log_honours_its_level_and_format(env):
    c = env.cluster(nodes=1, log_mib=8)
    n = c.nodes[0]
    n.prefix = ["env", "TZ=XXX-9"]
    n.start("--log-level", "warn", "--log-format", "json")
    c.wait_ready()
    n.do("EVAL", "redis.log(redis.LOG_NOTICE, 'hidden') redis.log(redis.LOG_WARNING, ARGV[1])", 0, 'shown\n"')
    terminate(n)
    lines = [json.loads(line) for line in n.log_text().splitlines()]
    expect({line["level"] for line in lines} == {"warn"} and sum("shown" in line["message"] for line in lines) == 1, lines)
    at = datetime.datetime.strptime(lines[-1]["time"], "%Y-%m-%dT%H:%M:%S.%f%z")
    expect(abs(datetime.datetime.now(datetime.timezone.utc) - at) < datetime.timedelta(hours=1), "not UTC:", at)


@long_scenario
def the_removal_of_a_replaced_node_does_not_advise_deleting_its_successor(env):
    c = env.cluster(log_mib=8).up()
    n = c.nodes[2]
    until(20, "the cluster map is written", lambda: n.status()["cluster"]["epoch"])
    expect(n.do("SET", "a", "kept") == b"OK")
    n.kill()
    shutil.rmtree(n.dir)
    n.start()
    until(60, "the node joins with a new id", lambda: n.status()["cluster"]["self"] == 4 and n.do("GET", "a") == b"kept")
    expect("id is outside the valid range" not in n.log_text(), n.log_text())
    removed = run([env.synod, "node", "remove", "3", "--wait", "--at", f"{n.host}:{n.port}"], check=True).stdout
    expect("keep the process and the data directory" in removed and "can delete" not in removed, "the new node uses the old one's directory:", removed)


@long_scenario
def a_node_that_cannot_join_names_the_cause(env):
    c = env.cluster(log_mib=8, groups=1).up()
    survivor, n, other = c.nodes
    until(20, "the cluster map is written", lambda: survivor.status()["cluster"]["epoch"])
    n.kill(), other.kill()
    until(20, "group 0 has no leader", lambda: survivor.status()["cluster"]["state"] == "failing")
    shutil.rmtree(n.dir)
    n.start()
    until(40, "the log names group 0", lambda: "no node can join while group 0" in n.log_text())
    status = run([env.synod, "status", "--at", f"{n.host}:{n.port}"])
    expect(status.returncode == 1 and "state joining" in status.stdout and "moves-max" not in status.stdout, status.stdout)


@scenario(backends=ONE, real_timers=True)
def a_node_logs_that_it_bootstraps_its_own_cluster(env):
    c = env.cluster(nodes=1, log_mib=8)
    n = c.nodes[0]
    n.start()
    c.wait_ready()
    terminate(n)
    n.start()
    c.wait_ready()
    expect(n.log_text().count("bootstrapping a new cluster of one node") == 1, n.log_text())


if __name__ == "__main__":
    if options_parse(__doc__).long:
        move_into_a_namespace()
    sys.exit(main())
