#!/usr/bin/env python3
"""Cross-group transactions (bank.py) while nodes die, pause, change leadership and join.

Usage: transfers.py SYNOD [--long]
"""
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from bank import Bank, recovery_seconds
from harness import expect, main, scenario, until


@scenario(limit=120, real_timers=True, tag="ci")
def transfers_stay_atomic_while_nodes_are_killed_and_paused(env):
    c = env.cluster(groups=8).up()
    with Bank(c) as bank:
        bank.wait_progress(100)
        killed = []
        for n in c.nodes * env.scale(1, 8):
            n.kill()
            killed.append(recovery_seconds(bank, c.others(n)))
            bank.wait_progress()
            n.start()
            c.wait_ready()
            bank.wait_progress()
        n = env.rng.choice(c.nodes)
        n.pause()
        stopped = recovery_seconds(bank, c.others(n))
        c.wait_ready(c.others(n))
        time.sleep(2)  # the node resumes its transactions long after the others have resolved them
        n.resume()
        c.wait_ready()
        bank.wait_progress()
    bank.check()
    print(f"# {bank.summary()}; service resumed {', '.join(f'{s:.2f}' for s in killed)} s after kill -9, "
          f"{stopped:.2f} s after SIGSTOP", flush=True)


@scenario(limit=120, real_timers=True)
def transfers_stay_atomic_while_nodes_stop_gracefully(env):
    c = env.cluster(groups=8).up()
    with Bank(c, protocol=3) as bank:
        for n in c.nodes * env.scale(2, 8):
            bank.wait_progress(100)
            n.process.terminate()
            expect(n.ended() == 0, n.log_text()[-300:])
            n.start()
            c.wait_ready()
    recovery_seconds(bank, c.nodes)
    bank.check()


@scenario(limit=90, real_timers=True)
def the_locks_of_a_dead_coordinator_are_released_soon(env):
    """The coordinator leads no group, so no election is needed and clients wait only for its locks.
    """
    c = env.cluster(groups=4).up()
    victim, *rest = c.nodes

    def leads_nothing():
        led = [g["id"] for g in rest[0].status()["groups"] if g["leader"] not in (rest[0].id, rest[1].id)]
        for group in led:
            c.execute("SYNOD", "GROUP", "TRANSFER", group, env.rng.choice(rest).id, node=rest[0])
        return not led
    with Bank(c, [victim]) as bank:
        took = []
        for _ in range(env.scale(3, 30)):
            until(30, "the victim leads no group", leads_nothing)
            bank.wait_progress()
            victim.kill()
            took.append(recovery_seconds(bank, rest))
            victim.start()
            c.wait_ready()
        bank.wait_progress()
    bank.check()
    print(f"# {bank.summary()}; service resumed {', '.join(f'{s:.2f}' for s in took)} s after kill -9 of the coordinator", flush=True)


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def transfers_stay_atomic_while_groups_split_merge_and_move(env):
    c = env.cluster(groups=4, spares=1).up()
    with Bank(c) as bank:
        bank.wait_progress(100)
        for group in (0, 2):
            child = c.execute("SYNOD", "GROUP", "SPLIT", group)
            expect(isinstance(child, int), f"SPLIT {group} returned", child)
            bank.wait_progress()
        for g in c.any().status()["groups"]:
            c.execute("SYNOD", "GROUP", "TRANSFER", g["id"], env.rng.choice(c.nodes).id)
        bank.wait_progress()
        until(20, "two groups merge", lambda: isinstance(c.execute("SYNOD", "GROUP", "MERGE", 1), int))
        until(30, "the merge has finished", lambda: len(c.any().status()["groups"]) == 5)
        bank.wait_progress()
        c.joined(c.newcomer().start())
        bank.nodes = c.nodes
        c.settled({i: (3, 4) for i in (1, 2, 3, 4)})
        bank.wait_progress()
        c.nodes[0].kill()
        wait = recovery_seconds(bank, c.nodes[1:])
        c.nodes[0].start()
        c.wait_ready()
        bank.wait_progress()
    bank.check()
    print(f"# {bank.summary()}; service resumed {wait:.2f} s after kill -9", flush=True)


if __name__ == "__main__":
    sys.exit(main())
