#!/usr/bin/env python3
"""Starts a local cluster and loads this machine's package index into it. Runs job queues, scripts,
queries and transactions while nodes are killed, added and removed, and checks that no acknowledged
write is lost. The cluster keeps running unless --exit is given. To save disk space, a new cluster
has 8 MiB WAL segments, so one command can write at most 6 MiB."""
import argparse
import http.client
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True

import data_steps
import fault_steps
import packages
from cluster import Cluster
from support import EXAMPLES, HANG_S, Failure, Stopwatch, check, erase_progress, say

CLUSTER_DEFAULTS = {"exit": False, "dir": Path("synod-data"), "port": 7001, "nodes": 3,
                    "groups": 16, "io": None, "read_mode": None}


class Demo:
    """The state that the steps share."""

    def __init__(self, options):
        self.options, self.packages = options, packages.Packages(options.file)
        self.cluster = self.writer = None
        self.is_new = False

    def detail(self, line):
        if self.options.verbose:
            say(line)

    def start_load(self, addresses):
        say(f"Loading {len(self.packages.names)} package records "
            f"({len(self.packages.text) / 1e6:.1f} MB) from {self.packages.source}.")
        if not self.is_new:
            packages.clear(self.packages, addresses)
        return packages.start_load(self.packages, addresses)


def start(demo):
    cluster = demo.cluster
    demo.is_new = not cluster.conf.exists()
    if demo.is_new:
        cluster.create(demo.options)
    cluster.up()
    say(f"{len(cluster.running)} nodes are running, the first at {cluster.at}, with their data in "
        f"{demo.options.dir}.")


STEPS = [
    (start, "Start", "Each node is a local process, and each group of keys has its own leader."),
    (fault_steps.failover, "Failover",
     "A leader dies during a bulk load, and no acknowledged write may be lost."),
    (data_steps.data_types, "Data types",
     "The packages go into a sorted set, a list and a stream, as in Redis."),
    (data_steps.search, "Search",
     "An index finds packages by text and by filter, in all groups at once."),
    (fault_steps.job_queue, "Job queue",
     "Workers must run each job once, despite a failover and restarts."),
    (data_steps.script, "Lua script",
     "A script is one transaction, even if its keys are on different nodes."),
    (data_steps.analytics, "Analytics",
     "Queries and map-reduce jobs read a consistent snapshot of all data."),
    (fault_steps.transactions, "Transactions",
     "Money moves between accounts, and the total must never change."),
    (fault_steps.scaling, "Scaling", "Nodes join, leave and fail while a client keeps writing."),
    (data_steps.restore, "Restore", "Keys are deleted by mistake, and come back from the backup."),
    (fault_steps.verification, "Verification",
     "Every acknowledged write must be there, and all replicas must agree."),
]


def print_plan():
    print("\nThis demo starts a synod cluster on this machine, kills nodes while clients use it, "
          "and\nchecks that no data is lost. It takes about two minutes. The plan:")
    titles = [f" {number:2}. {title:12}" for number, (_, title, _) in enumerate(STEPS, 1)]
    for first in range(0, len(titles), 4):
        print("".join(titles[first:first + 4]).rstrip(), flush=True)


def run_steps(demo):
    cluster, clock = demo.cluster, Stopwatch()
    for number, (step, title, explanation) in enumerate(STEPS, 1):
        print(f"\n[{number}/{len(STEPS)}] {title}. {explanation}", flush=True)
        step(demo)
    for number in cluster.left:
        shutil.rmtree(cluster.dir / f"node{number}", ignore_errors=True)  # Its log stays.
    records = len(demo.packages.names) + len(demo.writer.acknowledged)
    print(f"\nSummary: all checks passed in {clock.s:.0f} s. "
          f"Nodes were killed {cluster.kills} times.")
    print(f"No acknowledged write was lost: all {records} records were read back unchanged.")


def print_next_steps(cluster):
    port = cluster.port_of(cluster.running[0])
    print(f"The cluster is still running. Try: redis-cli -p {port} HGETALL pkg:bash")
    web = http.client.HTTPConnection("127.0.0.1", port + 1000, timeout=HANG_S)
    web.request("GET", "/")
    if web.getresponse().status == 404:
        print("This synod was built without the web console.")
    else:
        print(f"Web console: http://127.0.0.1:{port + 1000}/")


def run_on_local_cluster(options):
    check(os.access(options.synod, os.X_OK), f"cannot run {options.synod}; run `make program`")
    print_plan()
    demo = Demo(options)
    demo.cluster = Cluster(options.synod.absolute(), options.dir)
    stop = f"To stop it: {options.synod} cluster down"
    if options.dir != CLUSTER_DEFAULTS["dir"]:
        stop += f" --dir {options.dir}"
    try:
        run_steps(demo)
    except BaseException as error:
        if demo.cluster.running and not options.exit:
            error.advice = f"The cluster is still running. Its logs are in {options.dir}.\n{stop}"
        raise
    finally:
        if demo.cluster.running and options.exit:
            demo.cluster.manage("down")
    if not options.exit:
        print_next_steps(demo.cluster)
        print(stop)


def run_on_servers(options):
    for host, port in options.at:
        try:
            socket.create_connection((host, port), HANG_S).close()
            break
        except OSError as error:
            problem = f"cannot connect to {host}:{port}: {error}; check --at"
    else:
        raise Failure(problem)
    demo = Demo(options)
    packages.finish_load(demo.start_load(lambda: options.at))
    packages.verify(demo.packages, lambda: options.at)


def number_in(low, high):
    def parse(value):
        if not value.isdigit() or not low <= int(value) <= high:
            raise argparse.ArgumentTypeError(f"expects a number from {low} to {high}")
        return int(value)

    return parse


def address_list(value):
    addresses = [address.rpartition(":") for address in value.split(",")]
    if not all(host and port.isdigit() and int(port) < 65536 for host, _, port in addresses):
        raise argparse.ArgumentTypeError(f"expects HOST:PORT,..., not '{value}'")
    return [(host.strip("[]"), int(port)) for host, _, port in addresses]


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--exit", action="store_true", default=None, help="Stop the cluster when the demo ends.")
    add("--verbose", action="store_true",
        help="Also print result tables and a diagram of one transaction.")
    add("--dir", type=Path,
        help="The directory for the cluster's data and logs. Default: ./synod-data.")
    add("--port", type=number_in(1, 55500),
        help="The client port of the first node. Default: 7001.")
    add("--nodes", type=number_in(3, 30), metavar="N",
        help="The initial number of nodes. Default: 3.")
    add("--groups", type=number_in(1, 16384), metavar="N",
        help="The initial number of groups. Default: 16.")
    add("--file", type=Path, help="Read package records from FILE instead of apt-cache.")
    add("--at", type=address_list, metavar="HOST:PORT,...",
        help="Only load these running servers and read the records back.")
    add("--io", metavar="BACKEND", help="The --io option for the nodes of a new cluster.")
    add("--read-mode", choices=("lease", "quorum"),
        help="The --read-mode option for the nodes of a new cluster.")
    add("--synod", type=Path, metavar="PROGRAM",
        default=os.path.relpath(EXAMPLES.parent / "build/synod"),
        help="The synod program. Default: build/synod.")
    options = parser.parse_args()
    for name, default in CLUSTER_DEFAULTS.items():
        if getattr(options, name) is None:
            setattr(options, name, default)
        elif options.at:
            parser.error(f"--{name.replace('_', '-')} cannot be combined with --at")
    return options


def main():
    options = parse_options()
    os.umask(0o077)
    try:
        (run_on_servers if options.at else run_on_local_cluster)(options)
        return 0
    except (Failure, OSError, subprocess.TimeoutExpired, KeyboardInterrupt) as error:
        erase_progress()
        print(f"The demo failed: {str(error) or 'it was interrupted'}", file=sys.stderr)
        if hasattr(error, "advice"):
            print(error.advice, file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main())
