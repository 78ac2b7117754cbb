"""The steps that kill, restart, add and remove nodes under load, and the checks of the replicas."""
import collections
import itertools
import random
import shutil
import subprocess
import time

import packages
from support import (BUG, EXAMPLES, MAY_HAVE_RUN, Error, Failure, Stopwatch, Threads, check,
                     progress, say, wait_until)

INCREMENTS = 200
QUEUE_SLOT_KEY = "queue:default"  # Sidekiq's default queue, whose leader the demo kills.
QUEUE = "{" + QUEUE_SLOT_KEY + "}jobs"
WORKERS = 4
FINISH_JOBS = ("for _, job in ipairs(redis.call('lpop', KEYS[1], 100) or {}) do "
               "redis.call('zincrby', KEYS[2], 1, job) end")
ACCOUNTS = [f"account:{i}" for i in range(100)]
BALANCE = 1000
TELLERS = 8
BANK_PHASE_S = 2
DEAD_NODE_TIMEOUT_S = 2


def status_with_leaders(cluster):
    return wait_until("every group has a leader", lambda: (status := cluster.status()) and
                      all(group["leader"] for group in status.groups.values()) and status)


# ---- failover ----

def kill_leader_of_counter(cluster):
    """Kills the node that leads the most groups, while redis-cli increments one of its keys."""
    status = status_with_leaders(cluster)
    (leader, led), = collections.Counter(g["leader"] for g in status.groups.values()).most_common(1)
    key = next(key for key in map("demo:counter:{}".format, itertools.count())
               if status.group_of(key)["leader"] == leader)
    victim = status.number(leader)
    killed = f"Killed node {victim} (kill -9), the leader of {led} groups."
    command = (f"redis-cli --raw -p {cluster.port_of(cluster.other_than(victim))} "
               f"-r {INCREMENTS} INCR {key}")
    if not shutil.which("redis-cli"):
        cluster.kill(victim)
        say(f"{killed}\n  Skipped `{command}`, because redis-cli is not installed.")
        return victim

    cluster.admin.call("DEL", key)
    times = []
    with subprocess.Popen(command.split(), stdout=subprocess.PIPE, text=True) as counter:
        for count, line in enumerate(counter.stdout, 1):
            times.append(time.monotonic())
            check(line == f"{count}\n",
                  f"`{command}` printed '{line.strip()}' instead of {count}; see the node logs")
            if count == 1:
                cluster.kill(victim)
                say(killed)
    check(counter.returncode == 0 and len(times) == INCREMENTS,
          f"`{command}` ended after {len(times)} replies; see the node logs")
    pause_s = max(later - earlier for earlier, later in zip(times, times[1:]))
    say(f"`{command}` was writing to one of those groups.")
    say(f"It paused for {pause_s * 1000:.0f} ms, and counted to {INCREMENTS} with no error, gap or "
        "repeat.")
    return victim


def failover(demo):
    cluster = demo.cluster
    load = demo.start_load(cluster.addresses)
    load.wait(1 / 2)
    victim = kill_leader_of_counter(cluster)
    load.wait(3 / 4)
    cluster.start(victim)
    say(f"Restarted node {victim}.")
    packages.finish_load(load)
    cluster.up()
    packages.verify(demo.packages, cluster.addresses)
    compare_replicas(cluster)


# ---- job queue ----

class Queue:
    """Workers that count each job in the sorted set jobs:done, and a producer of jobs."""

    def __init__(self, cluster):
        self.cluster, self.enqueued, self.errors = cluster, 0, []
        self.producing = self.working = True

    def send(self, client, *command):
        replies = client.send([command])
        self.errors += [reply for reply in replies if isinstance(reply, Error)]
        return replies

    def work(self, i):
        """BLMOVE keeps a job in a list until it is counted, so a lost connection loses no job."""
        client, taken = self.cluster.client(i), f"jobs:taken:{i}"
        while self.working:
            self.send(client, "BLMOVE", QUEUE, taken, "RIGHT", "LEFT", 1)
            self.send(client, "EVAL", FINISH_JOBS, 2, taken, "jobs:done")

    def produce(self, _):
        """Resends a job that got no reply. That is safe because a node that shuts down cleanly
        replies to every command that it has executed."""
        client = self.cluster.client()
        while self.producing:
            self.enqueued += len(self.send(client, "LPUSH", QUEUE, self.enqueued))
            time.sleep(0.004)


def start_sidekiq(port):
    """Returns the process of examples/sidekiq once its workers wait for jobs, or None."""
    if not shutil.which("sidekiq"):
        return None
    sidekiq = subprocess.Popen(["ruby", EXAMPLES / "sidekiq/jobs.rb", str(port), "500", "0"],
                               stdout=subprocess.PIPE, text=True)
    if "ready\n" in sidekiq.stdout:
        return sidekiq
    say(f"Skipped Sidekiq, because it exited with status {sidekiq.wait()} at its start.")
    return None


def kill_leader_of_queue(cluster):
    status = status_with_leaders(cluster)
    leader = status.number(status.group_of(QUEUE_SLOT_KEY)["leader"])
    sidekiq = start_sidekiq(cluster.port_of(cluster.other_than(leader)))
    cluster.kill(leader)
    say(f"While {WORKERS} workers{' and 10 Sidekiq threads' if sidekiq else ''} waited for jobs, "
        f"killed the queue's leader, node {leader}.")
    if sidekiq:
        for line in sidekiq.stdout:
            say(f"Unmodified Sidekiq: {line.strip()}.")
        check(sidekiq.wait() == 0, "examples/sidekiq/jobs.rb failed; see the node logs")
    cluster.start(leader)


def job_queue(demo):
    cluster, queue = demo.cluster, Queue(demo.cluster)
    lists = [QUEUE, *(f"jobs:taken:{i}" for i in range(WORKERS))]
    cluster.admin.call("DEL", *lists, "jobs:done")
    workers = Threads(WORKERS, queue.work)
    kill_leader_of_queue(cluster)
    say("Restarted that node. Now restarting all nodes, one at a time, while jobs arrive.")
    producer = Threads(1, queue.produce)
    cluster.manage("restart")
    queue.producing = False
    producer.join()
    wait_until("the workers have run all jobs",
               lambda: workers.running() and not cluster.admin.call("EXISTS", *lists))
    queue.working = False
    workers.join()
    once = cluster.admin.call("ZCOUNT", "jobs:done", 1, 1)
    say(f"Enqueued {queue.enqueued} jobs; {once} ran exactly once, "
        f"with {len(queue.errors)} errors.")
    check(not queue.errors, f"the cluster rejected commands: {queue.errors[:3]}; {BUG}")
    check(once == queue.enqueued, f"jobs were lost or repeated during the rolling restart; {BUG}")


# ---- changes of the cluster ----

class Change:
    """Measures one change of the cluster, and the background writes during it."""

    def __init__(self, demo):
        self.demo, self.writer, self.clock = demo, demo.writer, Stopwatch()
        self.writes_before, self.writer.slowest_s = len(self.writer.acknowledged), 0

    def watch(self, what, is_complete, verb, steps=lambda status: (0, 1)):
        """Waits until is_complete(status), and returns that status. `steps` gives the progress."""
        def poll():
            self.writer.threads.running()
            status = self.demo.cluster.status()
            progress(verb, *steps(status), f"moves in progress: {status.moves}; "
                                           f"{len(self.writer.acknowledged)} writes acknowledged")
            return is_complete(status) and status

        return wait_until(what, poll)

    def report(self, outcome):
        say(f"{outcome} in {self.clock.s:.1f} s "
            f"(slowest write: {self.writer.slowest_s * 1000:.0f} ms).")
        if self.clock.s >= 1:
            rate = (len(self.writer.acknowledged) - self.writes_before) / self.clock.s
            self.demo.detail(f"  The client wrote {rate:.0f} records/s meanwhile.")


def request(cluster, command_of):
    """Sends the SYNOD command that command_of(status) returns, until the cluster accepts it. The
    cluster rejects a change of a group while its balancer is changing that group."""
    def attempt():
        status = cluster.status()
        if status.moves or status.cluster["state"] != "ok" or not (command := command_of(status)):
            return None
        reply = cluster.admin.once("SYNOD", *command, errors_allowed=True)
        if not isinstance(reply, Error):
            return command, reply
        check(reply.code not in MAY_HAVE_RUN, f"SYNOD {command[0]} {command[1]} failed: {reply}")
        errors.append(reply)
        return None

    errors = ["none"]
    try:
        return wait_until("the cluster accepts a change of a group", attempt)
    except Failure as failure:
        raise Failure(f"{failure}; last rejection: {errors[-1]}") from None


def add_node(demo):
    cluster, change = demo.cluster, Change(demo)
    number = cluster.add()

    def received(status):
        return status.replica_count(status.node_id(number))

    def share(status):
        return sum(len(g["replicas"]) for g in status.groups.values()) // len(cluster.running)

    def is_balanced(status):
        is_serving = status.nodes.get(status.node_id(number), {}).get("status") == "up"
        return (is_serving and not status.moves and
                cluster.admin.call("SYNOD", "PLAN").startswith(b"0 groups change"))

    status = change.watch(f"node {number} has its share of the replicas", is_balanced, "joining",
                          lambda status: (received(status), share(status)))
    change.report(f"Node {number} joined and received {received(status)} replicas")


def drain_node(demo):
    cluster, change, status = demo.cluster, Change(demo), demo.cluster.status()
    number = cluster.running[1]
    node = status.node_id(number)
    had = status.replica_count(node)
    cluster.admin.call("SYNOD", "NODE", "DRAIN", node)
    change.watch(f"node {number} has no replicas", lambda s: not s.replica_count(node), "draining",
                 lambda s: (had - s.replica_count(node), had))
    cluster.remove(number)
    change.report(f"Node {number} handed over its {had} replicas and left")


def lose_node(demo):
    cluster, change, status = demo.cluster, Change(demo), demo.cluster.status()
    number = cluster.running[1]
    node = status.node_id(number)
    had = status.replica_count(node)
    cluster.kill(number)
    say(f"Killed node {number} permanently, with the dead-node timeout lowered to "
        f"{DEAD_NODE_TIMEOUT_S} s.")
    # The short timeout applies only as long as necessary, because a busy node could exceed it too.
    cluster.admin.call("SYNOD", "SET", "dead-node-timeout-ms", DEAD_NODE_TIMEOUT_S * 1000)
    try:
        change.watch(f"node {number} counts as dead",
                     lambda s: node not in s.nodes or s.nodes[node]["status"] == "dead", "waiting")
    finally:
        cluster.admin.call("SYNOD", "SET", "dead-node-timeout-ms",
                           status.cluster["dead_node_timeout_ms"])
    demo.detail(f"  After {change.clock.s:.1f} s, the cluster considers the node dead.")
    change.watch(f"the replicas of node {number} are rebuilt",
                 lambda s: not s.replica_count(node) and not s.moves, "rebuilding",
                 lambda s: (had - s.replica_count(node), had))
    cluster.remove(number)
    change.report(f"The cluster rebuilt its {had} replicas automatically")


def split_and_merge(demo):
    def split_largest(status):
        # Group 0 holds the cluster map, and cannot be merged again after a split.
        return "GROUP", "SPLIT", max(status.groups,
                                     key=lambda g: (g != 0, status.groups[g].get("keys", 0)))

    def is_split(status):
        return (child in status.groups and status.groups[child]["leader"] and
                not status.groups[group].get("splits_at"))

    change = Change(demo)
    (_, _, group), child = request(demo.cluster, split_largest)
    change.watch(f"group {group} is split", is_split, "splitting")
    change.report(f"Split group {group} into groups {group} and {child}")

    change = Change(demo)
    request(demo.cluster, lambda _: ("GROUP", "MERGE", group))
    change.watch(f"group {child} is merged",
                 lambda s: child not in s.groups and not s.groups[group].get("merges_with"),
                 "merging")
    change.report("Merged the two groups again")


def scaling(demo):
    add_node(demo)
    drain_node(demo)
    lose_node(demo)
    split_and_merge(demo)


# ---- transactions ----

class Bank:
    """Tellers that transfer money between accounts, and an auditor that adds up all balances."""

    def __init__(self, cluster):
        self.cluster, self.open, self.audits = cluster, True, 0
        self.outcomes, self.slowest_s = [], 0

    @property
    def committed(self):
        return self.outcomes.count("committed")

    def transfer(self, i):
        client = self.cluster.client(i)
        while self.open:
            (source, target), amount = random.sample(ACCOUNTS, 2), random.randint(1, 10)
            clock = Stopwatch()
            replies = client.send([("MULTI",), ("DECRBY", source, amount),
                                   ("INCRBY", target, amount), ("EXEC",)])
            if len(replies) < 4 or getattr(replies[3], "code", None) in MAY_HAVE_RUN:
                self.outcomes.append("unknown")
            else:
                self.outcomes.append("committed" if isinstance(replies[3], list) else "rejected")
                self.slowest_s = max(self.slowest_s, clock.s)
            time.sleep(0.005)

    def audit(self, client):
        total = sum(int(balance or 0) for balance in client.call("MGET", *ACCOUNTS))
        check(total == len(ACCOUNTS) * BALANCE,
              f"the balances total {total} instead of {len(ACCOUNTS) * BALANCE}; {BUG}")
        self.audits += 1

    def keep_auditing(self, _):
        client = self.cluster.client()
        while self.open:
            self.audit(client)
            time.sleep(0.05)

    def trade(self, auditor):
        """Lets the transfers run for one phase, in which some of them must commit."""
        clock, before = Stopwatch(), self.committed

        def is_over():
            progress("transfers", int(clock.s * 10), BANK_PHASE_S * 10,
                     f"{self.committed} committed, total unchanged")
            return auditor.running() and clock.s > BANK_PHASE_S and self.committed > before

        wait_until("a transfer commits", is_over)


def trace_one_transfer(demo):
    status = demo.cluster.status()
    other = next((account for account in ACCOUNTS
                  if status.group_of(account) is not status.group_of(ACCOUNTS[0])), ACCOUNTS[1])
    transfer = f"redis.call('DECR', '{ACCOUNTS[0]}') return redis.call('INCR', '{other}')"
    diagram = demo.cluster.synod("explain", "--at", demo.cluster.at, "EVAL", transfer, 2,
                                 ACCOUNTS[0], other)
    demo.detail(f"One transfer, as `synod explain` draws it: {transfer}\n\n{diagram}\n"
                "  Both groups lock their key and replicate a prepare record. The transfer is then "
                "committed,\n  even if a node fails, so the client gets its reply before the "
                "decision is recorded.")


def move_replica(cluster, bank):
    """Moves a replica away from its group's leader. The cluster holds it there for a while."""
    def move(status):
        free = [i for i, node in status.nodes.items() if node["status"] == "up" and
                not node.get("witness") and i not in status.holders(group)]
        leader = status.groups[group]["leader"]
        return leader and free and ("GROUP", "MOVE", group, leader, free[0])

    def has_moved():
        status = cluster.status()
        votes = {r["node"]: r["role"] != "learner" for r in status.groups[group]["replicas"]}
        has_leader = status.groups[group]["leader"]
        return votes.get(target) and source not in votes and has_leader and status

    status = cluster.status()
    group = status.group_of(ACCOUNTS[0])["id"]
    if status.cluster["replicas"] >= len(cluster.running):
        say(f"Skipped moving a replica, because every node has one of group {group}.")
        return
    (*_, source, target), _ = request(cluster, move)
    clock, before = Stopwatch(), bank.committed
    status = wait_until(f"a replica of group {group} has moved", has_moved)
    say(f"Moved a replica of group {group} from node {status.number(source)} to node "
        f"{status.number(target)} in {clock.s:.1f} s, during {bank.committed - before} transfers.")


def transactions(demo):
    cluster, bank = demo.cluster, Bank(demo.cluster)
    demo.writer = packages.Writer(cluster)
    say(f"From now on, a background client also writes {demo.writer.PER_S} records/s.")
    add_node(demo)
    say(f"{TELLERS} clients use MULTI/EXEC on {len(ACCOUNTS)} accounts that are spread over all "
        "groups.")
    cluster.admin.call("MSET", *(x for account in ACCOUNTS for x in (account, BALANCE)))
    trace_one_transfer(demo)

    tellers, auditor = Threads(TELLERS, bank.transfer), Threads(1, bank.keep_auditing)
    victim = cluster.running[1]
    bank.trade(auditor)
    cluster.kill(victim)
    say(f"Killed node {victim}, which was coordinating transfers.")
    bank.trade(auditor)
    cluster.start(victim)
    say(f"Restarted node {victim}.")
    move_replica(cluster, bank)
    bank.trade(auditor)
    bank.open = False
    tellers.join()
    auditor.join()

    cluster.up()
    bank.audit(cluster.admin)
    say(f"{bank.committed} transfers committed, {bank.outcomes.count('rejected')} were rejected, "
        f"and {bank.outcomes.count('unknown')} had an unknown outcome.")
    say(f"The total was {len(ACCOUNTS) * BALANCE} in all {bank.audits} audits. The slowest "
        f"transfer took {bank.slowest_s * 1000:.0f} ms.")


# ---- verification ----

def compare_replicas(cluster):
    """Checks that the replicas of each group have the same checksum at the same log position.

    A checksum reads the whole group, so the demo requests one at a time. Otherwise a node would be
    busy long enough to lose its leaderships, and each election would advance the positions again.
    """
    clients = {number: cluster.client_of(number) for number in cluster.running}

    def agree(group):
        status = cluster.status()
        # A reply is "GROUP POSITION CHECKSUM", unless the replica has just moved away.
        replies = [clients[status.number(node)].call("SYNOD", "DIGEST", group, errors_allowed=True)
                   for node in status.holders(group)]
        digests = [reply.split() if isinstance(reply, bytes) else [] for reply in replies]
        if not all(digests) or len({digest[1] for digest in digests}) != 1:
            return False
        check(len({digest[2] for digest in digests}) == 1,
              f"the replicas of group {group} have different data at the same log position; {BUG}")
        return True

    groups = cluster.status().groups
    for group in groups:
        wait_until(f"the replicas of group {group} reach one log position", lambda: agree(group))
    say(f"All replicas have identical checksums in {len(groups)} of {len(groups)} groups.")


def check_slot_map(cluster):
    if not shutil.which("redis-cli"):
        say("Skipped `redis-cli --cluster check`, because redis-cli is not installed.")
        return

    def passes():
        output = subprocess.getoutput(f"redis-cli --cluster check {cluster.at}")
        return ("All 16384 slots covered" in output and "All nodes agree" in output and
                "[ERR]" not in output and "[WARNING]" not in output)

    # redis-cli refuses to check a node that presents itself as a standalone server.
    cluster.admin.call("CONFIG", "SET", "cluster-enabled", "yes")
    try:
        # It reads the nodes one after another, so they disagree if a leader changes meanwhile.
        wait_until(f"`redis-cli --cluster check {cluster.at}` passes", passes, 1)
    finally:
        cluster.admin.call("CONFIG", "SET", "cluster-enabled", "no")
    say("`redis-cli --cluster check` confirms that all nodes agree and all 16384 slots are "
        "covered.")


def verification(demo):
    demo.writer.stop_and_verify()
    packages.verify(demo.packages, demo.cluster.addresses)
    compare_replicas(demo.cluster)
    check_slot_map(demo.cluster)
