"""Kills or freezes a leader while applications use another node."""
import signal
import time

from harness import until

KILL_AND_FREEZE = [signal.SIGKILL, signal.SIGSTOP]


def leaders(c):
    return {g["leader"] for g in c.nodes[0].status()["groups"]}


def make_leader(c, victim):
    """Transfers all groups that have a replica on the victim, and waits until it leads half of them."""
    def leads():
        groups = [g for g in c.nodes[0].status()["groups"] if any(r["node"] == victim.id for r in g["replicas"])]
        missing = [g["id"] for g in groups if g["leader"] != victim.id]
        for group in missing:
            c.nodes[0].do("SYNOD", "GROUP", "TRANSFER", group, victim.id)
        return len(missing) <= len(groups) // 2
    until(60, f"node {victim.number} leads", leads, pause=0.2)


def fail_leader(env, apps, victim, number):
    """Sends the signal to a leader under load, and brings the node back. The applications rest
    between faults, to save CPU time.
    """
    c = victim.cluster
    make_leader(c, victim)
    apps.run()
    time.sleep(env.rng.uniform(0, 0.05))  # varies the progress of the pipelines
    victim.signal(number)
    until(60, "other nodes lead all groups", lambda: leaders(c) <= {n.id for n in c.others(victim)})
    if number == signal.SIGSTOP:
        if env.rng.random() < 0.5:
            apps.run()
        victim.resume()  # it now reads the commands that were sent to it before
    apps.run()
    apps.rest()
    if number != signal.SIGSTOP:
        victim.ended(60)
        victim.start()
    c.wait_ready(seconds=60)
