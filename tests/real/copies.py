#!/usr/bin/env python3
"""Copies of machines, changed addresses and NAT (G38, docs/how-to/addresses.md). Each host is a
network namespace, so a copy has the same configuration and ports as its original.
"""
import json
import os
import pathlib
import shutil
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
import installation
from harness import Err, Node, Skip, expect, main, run, scenario, until
from network import Network, move_into_a_namespace

PORT, PEER_PORT = 7000, 17000


class Host(Node):
    """Listens on all addresses, and announces `name` if it has one."""
    name, seeds = None, ()

    def command(self, extra=()):
        return [*self.prefix, self.cluster.synod, "server", "--data", self.dir, "--listen", f"0.0.0.0:{PORT}", "--io", self.cluster.io,
                "--seeds", ",".join(self.seeds), *(["--announce", f"{self.name}:{PORT}"] if self.name else []),
                "--cores", str(self.cores), "--memory", str(256 * self.cores), "--wal-segment-size", "8",
                *self.cluster.security_args, *self.extra, *extra]


class Site:
    """A cluster on the first `count` of twice as many machines, with a backup and one key."""

    def __init__(self, env, count, cores=1, names=Network.address):
        self.env, self.count, self.network = env, count, Network(env, 2 * count)
        self.cluster = env.cluster(addresses=[(Network.address(i), PORT) for i in range(1, 2 * count + 1)], cores=cores)
        self.target = os.path.join(env.dir, "backup")
        hosts = [Host(self.cluster, n.number, n.address, n.peer) for n in self.cluster.nodes]
        for n in hosts:
            n.prefix = self.network.prefix(n.number)
            n.name = names((n.number - 1) % count + 1)
            n.seeds = [names(i) for i in range(1, count + 1)]
            n.extra = ["--backup-target", self.target]
        self.cluster.nodes, self.others = hosts[:count], hosts[count:]
        self.hosts = self.cluster.nodes

    def up(self):
        for n in self.hosts:
            n.start()
        self.cluster.wait_ready(seconds=60)
        if self.cluster.cores > 1:
            self.cluster.await_lanes()
        expect(self.cluster.execute("SET", "order", "paid") == b"OK")
        return self

    def copy_disks(self):
        self.cluster.down()
        for original, other in zip(self.hosts, self.others):
            shutil.copytree(original.dir, other.dir)

    def backup_files(self):
        return {os.path.join(folder, name) for folder, _, names in os.walk(self.target) for name in names}

    def await_backup(self):
        before = self.backup_files()
        until(60, "the backup grows and has a restore point", lambda: self.backup_files() - before and
              "backup_state:running" in self.hosts[0].do("SYNOD", "BACKUP", "STATUS").decode())

    def await_service(self, hosts):
        """Checks that the hosts have the key, all nodes that the cluster began with, and no others."""
        ids = list(range(1, self.count * self.cluster.cores + 1))
        for n in hosts:
            until(60, f"host {n.number} serves", lambda n=n: n.do("GET", "order") == b"paid" and n.status()["cluster"]["state"] == "ok")
            expect([row["id"] for row in n.status()["nodes"]] == ids, n.status()["nodes"])

    def await_finding(self, n, finding, words):
        def found():
            done = run([self.env.synod, "doctor", "--json", "--at", f"{n.host}:{PORT}"])
            return any(f["id"] == finding and words in f["text"] for f in json.loads(done.stdout)["findings"])
        until(60, f"doctor at host {n.number} reports {finding}: {words}", found, pause=0.5)
        expect(words in n.log_text() or finding == "copy-rejected", n.log_text()[-600:])


def clones_boot_first(env, cores, keep_name):
    site = Site(env, 3, cores).up()
    site.await_backup()
    site.copy_disks()
    files = site.backup_files()
    for n in site.others:
        n.name = n.name if keep_name else None
        n.start()
    site.hosts[0].start()
    if keep_name:
        site.await_finding(site.hosts[0], "copy-rejected", "claims to be node")
        site.await_finding(site.others[1], "address-unproven", "stop it")
    else:
        site.await_finding(site.others[1], "address-unproven", f"--moved-from {site.hosts[1].peer}")
    expect(isinstance(reply := site.others[1].do("SET", "order", "void", timeout=60), Err) and reply.startswith("CLUSTERDOWN"), reply)
    expect(site.backup_files() == files, "a clone has changed the backup")
    for n in site.hosts[1:]:
        n.start()
    site.await_service(site.hosts)
    site.await_backup()


@scenario(limit=120, real_timers=True)
def clones_that_keep_their_names_do_not_harm_the_originals(env):
    clones_boot_first(env, cores=1, keep_name=True)


@scenario(limit=180, backends=("epoll",), real_timers=True, tag="slow")
def clones_with_lanes_and_their_own_addresses_do_not_harm_the_originals(env):
    clones_boot_first(env, cores=2, keep_name=False)


@scenario(limit=120, backends=("epoll",), real_timers=True)
def the_clone_of_a_single_host_serves_but_leaves_the_backup_alone(env):
    site = Site(env, 1).up()
    site.await_backup()
    site.copy_disks()
    files, clone = site.backup_files(), site.others[0]
    for clone.name, words in (clone.name, "cannot reach itself"), (None, "has changed"), (None, "has changed"):
        clone.start()
        site.await_finding(clone, "address-unproven", words)
        expect(clone.do("FLUSHALL") == b"OK" and site.backup_files() == files, "the clone has changed the backup")
        clone.kill()
    site.hosts[0].start()
    site.await_service(site.hosts)
    site.await_backup()


@scenario(limit=60, backends=("epoll",))
def a_loopback_host_on_another_machine_leaves_the_backup_alone_until_the_move_is_confirmed(env):
    if not any((card.parent / "addr_assign_type").read_text() == "0\n" for card in pathlib.Path("/sys/class/net").glob("*/device")):
        raise Skip("this machine shows no network card with a permanent address")
    site = Site(env, 1, names=lambda _: "127.0.0.1").up()
    site.await_backup()
    site.copy_disks()
    files, clone = site.backup_files(), site.others[0]
    record = os.path.join(clone.dir, "machine")
    expect(os.path.exists(record), "the host has not recorded its network cards")
    with open(record, "w", encoding="ascii") as f:
        f.write("00:00:5e:00:53:01\n")  # The namespaces share their cards, so the record must differ.
    for _ in range(2):
        clone.start()
        site.await_finding(clone, "address-unproven", f"delete {record}")
        until(60, "the clone serves", lambda: clone.do("FLUSHALL") == b"OK")
        until(60, "the backup names the cause", lambda: b"another machine" in clone.do("SYNOD", "BACKUP", "STATUS"))
        expect(site.backup_files() == files, "the clone has changed the backup")
        clone.kill()
    os.remove(record)
    site.hosts[0], site.others[0] = clone.start(), site.hosts[0]
    site.await_backup()
    clone.kill()
    clone.start()
    site.await_backup()


def move(site, indexes):
    """Follows the guide. The new machines are `site.others`."""
    for i in indexes:
        site.hosts[i].kill()
    for i in indexes:
        old, new = site.hosts[i], site.others[i]
        os.rename(old.dir, new.dir)
        new.name, site.hosts[i], site.others[i] = None, new, old
    for i in indexes:
        site.hosts[i].seeds = [n.host for n in site.hosts]
        site.hosts[i].start("--moved-from", site.others[i].host)
    site.await_service(site.hosts)
    site.await_backup()
    for n in site.hosts:
        until(30, "the map has the new addresses", lambda n=n: {row["peer"].split(":")[0] for row in n.status()["nodes"]} == {h.host for h in site.hosts})


@scenario(limit=120, backends=("epoll",), real_timers=True)
def one_host_and_then_all_hosts_change_their_addresses(env):
    site = Site(env, 3).up()
    move(site, [1])
    move(site, [0, 1, 2])
    site.cluster.down()
    for n in site.hosts:
        n.start()
    site.await_service(site.hosts)


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_single_host_with_lanes_changes_its_address(env):
    site = Site(env, 1, cores=2).up()
    site.await_backup()
    move(site, [0])


@scenario(limit=120, backends=("epoll",), real_timers=True)
def clones_become_a_separate_cluster_as_the_runbook_describes(env):
    site = Site(env, 3).up()
    site.copy_disks()
    secret = site.cluster.secret_file("staging-secret")
    for original, clone in zip(site.hosts, site.others):
        original.start()
        clone.name, clone.seeds, clone.extra = clone.host, [n.host for n in site.others], []
        clone.start("--secret-file", secret, "--moved-from", original.host)
    site.await_service(site.others)
    expect(site.others[0].do("FLUSHALL") == b"OK")
    site.await_service(site.hosts)
    site.await_backup()


@scenario(limit=120, backends=("epoll",), real_timers=True)
def clones_of_hosts_from_synod_init_become_a_separate_cluster(env):
    """These hosts have certificates instead of a secret."""
    site = installation.Site(env).up()
    originals, staging = site.nodes[:3], env.cluster(addresses=[(f"127.0.1.{i}", site.port) for i in (1, 2, 3)])
    with site.conn(originals[0]) as k:
        expect(k.do("SET", "order", "paid") == b"OK")
    originals[0].cluster.down()
    secret = staging.secret_file()
    site.init("--add", *(n.host for n in staging.nodes))
    for original, clone in zip(originals, staging.nodes):
        shutil.copytree(original.dir, clone.dir)
        etc = shutil.copytree(original.etc, original.etc.with_name(clone.host))
        for name in "node.crt", "node.key":
            shutil.copy(site.dir / clone.host / name, etc)
        lines = [line.replace(original.host, clone.host).replace(original.dir, clone.dir)
                 for line in (etc / "synod.conf").read_text().splitlines() if not line.startswith(("seeds", "backup-target"))]
        lines += [f"secret-file {secret}", f"moved-from {original.host}", "seeds " + ",".join(n.host for n in staging.nodes)]
        (etc / "synod.conf").write_text("\n".join(lines) + "\n")
        clone.command = lambda extra=(), etc=etc: [env.synod, "server", "--config", str(etc / "synod.conf")]
        clone.start()
    site.up()

    def run_at(n, *command):
        with site.conn(n) as k:
            return k.do(*command)
    for n in staging.nodes:
        until(60, f"{n.host} serves", lambda n=n: run_at(n, "GET", "order") == b"paid")
    expect(run_at(staging.nodes[0], "DEL", "order") == 1 and run_at(originals[0], "GET", "order") == b"paid")


def public_address(i):
    return f"10.78.{i}.2"


def forward(pairs):
    """Forwards each public address to a machine, except for that machine's own connections."""
    rules = [f"ip saddr != {Network.address(to)} ip daddr {public_address(i)} dnat to {Network.address(to)}" for i, to in pairs]
    run(["nft", "; ".join(["add chain ip synod nat { type nat hook prerouting priority -100; }", "flush chain ip synod nat",
                           *(f"add rule ip synod nat {rule}" for rule in rules)])], check=True)


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_cluster_works_behind_nat_without_hairpin_and_follows_an_address_that_changes_late(env):
    """The last part resembles a pod whose name still points to the old one."""
    site = Site(env, 3, names=public_address)
    forward([(1, 1), (2, 2), (3, 3)])
    site.up().await_backup()
    old, new = site.hosts[2], site.others[2]
    old.kill()
    os.rename(old.dir, new.dir)
    site.hosts[2] = new.start()
    site.await_finding(new, "address-unproven", "does not lead to it")
    forward([(1, 1), (2, 2), (3, new.number)])
    site.await_service(site.hosts)

    new.kill()
    shutil.rmtree(new.dir)
    new.start()
    until(60, "an empty node replaces it", lambda: [row["id"] for row in new.status()["nodes"]] == [1, 2, 4])


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_single_host_that_cannot_reach_itself_serves_and_names_the_option_for_its_backup(env):
    site = Site(env, 1, names=public_address).up()
    n = site.hosts[0]
    site.await_finding(n, "address-unproven", "--address-check no")
    n.kill()
    n.start("--address-check", "no")
    site.await_backup()


if __name__ == "__main__":
    move_into_a_namespace()
    sys.exit(main())
