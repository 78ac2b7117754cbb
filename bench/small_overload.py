#!/usr/bin/env python3
"""Overloads nodes with --profile small, and checks that they peak at 160 MB and then serve again.

Usage: bench/small_overload.py SYNOD [--only TEXT]
"""
import os
import socket
import sys
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
sys.path.insert(0, os.path.join(os.path.dirname(__file__), "..", "tests", "real"))
from harness import encode, expect, main, scenario, until

MIB = 1 << 20
SECONDS = 3
LARGE = os.urandom(7 * MIB)


def flood(node, request, reads, deadline):
    """Sends the request again and again until the deadline, or until the node disconnects."""
    def drain():
        try:
            while s.recv(MIB):
                pass
        except OSError:
            pass

    with socket.create_connection(node.address, timeout=SECONDS) as s:
        if reads:
            threading.Thread(target=drain, daemon=True).start()
        try:
            while time.monotonic() < deadline:
                s.sendall(request)
                time.sleep(0.02)
        except OSError:
            pass


def overload(env, commands, clients=100, reads=True, nodes=1):
    """Fills the caches, and then floods the first node with `commands` (a list, or raw bytes)."""
    c = env.cluster(nodes=nodes, groups=4, log_mib=8)
    for n in c.nodes:
        n.extra = ["--profile", "small"]
    c.up()
    for i in range(8):
        c.execute("RPUSH", f"list{i % 2}", *(os.urandom(10_000) for _ in range(400)))
    c.execute("SET", "large", LARGE)
    request = commands if isinstance(commands, bytes) else b"".join(map(encode, commands))
    arguments = (c.nodes[0], request, reads, time.monotonic() + SECONDS)
    threads = [threading.Thread(target=flood, args=arguments) for _ in range(clients)]
    for t in threads:
        t.start()
    for t in threads:
        t.join()
    until(60, "the node serves again", lambda: c.nodes[0].do("SET", "after", 1) == b"OK")
    peaks = [n.peak_memory() for n in c.nodes]
    print("# peak MB:", *(f"{p / 1e6:.0f}" for p in peaks), flush=True)
    expect(max(peaks) <= 160e6, "a node exceeded 160 MB")


def attack(name, commands, **options):
    def run(env):
        overload(env, commands, **options)
    run.__name__ = name
    scenario(limit=120, backends=("uring", "epoll"))(run)


HOARD = "local t = {} for i = 1, 1e6 do t[i] = string.rep('v', 1e5) .. i redis.call('GET', i) end"
attack("large_writes", [("SET", "k", LARGE)])
attack("oversized_writes", [("SET", "k", LARGE * 4)], clients=20)
attack("large_writes_to_three_nodes", [("SET", key, LARGE) for key in "abcd"], nodes=3, clients=30)
attack("unfinished_requests", encode(("SET", "k", LARGE))[:900_000], clients=900)
attack("many_arguments", [("DEL", *["k"] * 1_000_000)], clients=20)
attack("pipelined_writes", [("SET", i, os.urandom(1000)) for i in range(2000)])
attack("unread_pipelines", [("LRANGE", "list0", 0, 2)] * 5000, reads=False)
attack("unread_large_replies", [("GET", "large")], reads=False)
attack("forwarded_large_replies", [("GET", "large"), ("LRANGE", "list0", 0, 700), ("LRANGE", "list1", 0, 700)], nodes=3)
attack("oversized_replies", [("LRANGE", "list0", 0, -1), ("MGET", *["large"] * 9, "a", "b")])
attack("sorts", [("SORT", "list0", "ALPHA", "STORE", "sorted")])
attack("sparse_strings", [("SETRANGE", "s", 31 * MIB, "v"), ("BITOP", "NOT", "t", "s"), ("COPY", "s", "u", "REPLACE"), ("DUMP", "s")])
attack("scripts", [("EVAL", HOARD, 0)])
attack("open_transactions", [("MULTI",)] + [("SET", i, LARGE[:100_000]) for i in range(35)])
attack("slow_subscribers", [("HELLO", 3), ("SUBSCRIBE", "c"), ("PUBLISH", "c", LARGE[:MIB])], reads=False)

if __name__ == "__main__":
    sys.exit(main())
