#!/usr/bin/env python3
"""Tests the memory budget. Clients request large replies without reading them, or send half of a
large request. The node must reject them before it exceeds its budget by 20 %, and must keep serving
other clients.

Usage: memory.py SYNOD
"""
import os
import re
import select
import signal
import socket
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, encode, expect, main, scenario, until

MIB = 1 << 20
BUDGET = 512  # MiB
VALUE = 12 * MIB


def non_reading_client(node, request):
    """Returns a socket that has sent `request` and does not read."""
    s = socket.create_connection(node.address, timeout=10)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    s.sendall(request)
    return s


def peak_while_opening(nodes, connections, limit=BUDGET * 1.2 * MIB):
    """Returns the peak memory of any node while the iterator `connections` opens its connections.
    """
    most = 0
    for opened in connections:
        expect(nodes[0].do("PING") == b"PONG")
        most = max(most, *(n.memory() for n in nodes))
        expect(most < limit, f"nodes with a budget of {BUDGET} MiB use {[n.memory() // MIB for n in nodes]} MiB with {opened} clients")
    return most


def info(node, field):
    return int(node.do("INFO", "everything").split(field.encode() + b":")[1].split()[0])


def closing_error(s):
    """Returns the error that the server sent before it closed the connection, or b"" if the
    connection was reset.
    """
    try:
        return s.recv(1000)
    except ConnectionError:
        return b""


@scenario(limit=240, tag="slow")
def a_node_stays_within_its_memory_budget(env):
    c = env.cluster(groups=4, log_mib=64)
    for n in c.nodes:
        n.extra = ["--memory", str(BUDGET)]
    c.up()
    node = c.nodes[0]
    for i in range(8):
        expect(node.do("SET", f"large:{i}", b"v" * VALUE) == b"OK")
    sockets = []

    def readers():
        for i in range(120):
            sockets.append(non_reading_client(node, encode(("GET", f"large:{i % 8}"))))
            yield i + 1

    most = peak_while_opening(c.nodes, readers())
    print(f"# peak {most // MIB} MiB", flush=True)

    # freed temporary memory may admit one more reply, which then also stays unread
    def newcomer_is_refused():
        sockets.append(non_reading_client(node, encode(("GET", "large:1"))))
        return b"memory budget" in sockets[-1].recv(200, socket.MSG_PEEK)

    until(60, "a new client is rejected", newcomer_is_refused)
    expect(info(node, "refused_memory") > 0, "INFO does not count the rejection")
    expect(max(map(peak, c.nodes)) < BUDGET * 1.2, "peaks in MiB:", [peak(n) for n in c.nodes])
    expect(info(node, "eventloop_longest_cpu_us") < 1e6, "one loop iteration kept PING waiting for a second of CPU time")
    for s in sockets:
        s.close()
    until(20, "the node serves large values after the clients disconnected", lambda: node.do("GET", "large:1") == b"v" * VALUE)

    half = encode(("SET", "half", b"v" * (30 * MIB)))[:20 * MIB]
    disconnected, sockets = [], []

    def writers():
        for i in range(60):
            try:
                sockets.append(non_reading_client(node, half))
            except ConnectionError:
                disconnected.append(b"")
            yield i + 1

    peak_while_opening(c.nodes, writers())
    disconnected += [closing_error(s) for s in select.select(sockets, [], [], 0 if disconnected else 60)[0]]
    expect(disconnected, "none of 60 clients that each sent 20 MiB of a request was disconnected")
    expect(all(received == b"" or b"memory budget" in received for received in disconnected), "the disconnected clients received", disconnected)
    for s in sockets:
        s.close()
    until(20, "the node accepts writes again", lambda: node.do("SET", "k", b"v" * MIB) == b"OK")
    c.expect_equal_digests()


def peak(node):
    """Returns the node's peak resident memory in MiB."""
    return node.peak_memory() >> 20


@scenario(backends=("epoll",), limit=240, tag="slow")
def a_full_value_cache_returns_its_memory_before_commands_are_rejected(env):
    c = env.cluster(nodes=1, groups=1, log_mib=64)
    node = c.nodes[0]
    node.extra = ["--memory", str(BUDGET)]
    expect(c.up().execute("SET", "large", b"v" * VALUE) == b"OK")
    for batch in range(180):
        expect(node.do("MSET", *(part for i in range(250) for part in (f"{batch}:{i}", b"v" * 4000))) == b"OK")
    until(60, "the flushes have filled the cache", lambda: info(node, "value_cache_bytes") > BUDGET / 5 * MIB)
    sockets = []
    while not sockets or sockets[-1].recv(1, socket.MSG_PEEK) == b"$":
        expect(len(sockets) < BUDGET * MIB / VALUE, "no request was rejected")
        sockets.append(non_reading_client(node, encode(("GET", "large"))))
    cached = info(node, "value_cache_bytes")
    print(f"# {len(sockets) - 1} unread replies, peak {peak(node)} MiB", flush=True)
    expect(cached <= 8 * MIB, "a request was rejected while the cache had", cached, "bytes")
    expect(len(sockets) * VALUE > BUDGET / 3 * MIB, "only", len(sockets), "replies fit in the budget")
    expect(peak(node) < BUDGET, "the peak is", peak(node), "MiB")
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as status:
        until(20, "the node stops using huge pages", lambda: status.seek(0) or "THP_enabled:\t0" in status.read())
    for s in sockets:
        s.close()
    until(60, "the cache may grow again", lambda: node.do("GET", "0:0") and info(node, "value_cache_limit_bytes") > BUDGET // 5 * MIB)


def store_and_read_large_elements(env, key_of):
    """Stores 24 hash values of 20 MiB on a node with 256 MiB, restarts it, and reads them at once."""
    budget, size, count = 256, 20 * MIB, 24
    c = env.cluster(nodes=1, groups=1, log_mib=64)
    node = c.nodes[0]
    node.extra = ["--memory", str(budget)]
    c.up()
    value = os.urandom(size)

    def eventually(*command):
        """Retries while the node lacks memory or time."""
        return until(120, command[0], lambda: not (isinstance(r := c.execute(*command), Err) and r.startswith(("OOM", "TRYAGAIN"))) and [r], 0.2)[0]

    for i in range(count):
        expect(eventually("HSET", key_of(i), i, value) == 1)
    peaks = [peak(node)]
    node.signal(signal.SIGTERM)
    node.ended()
    node.start().cluster.wait_ready()
    sockets = [non_reading_client(node, encode(("HSTRLEN", key_of(i), i))) for i in range(count)]
    until(60, "every client has a reply", lambda: all(map(first_reply, sockets)))
    expect(eventually("HGET", key_of(0), 0) == value)
    peaks.append(peak(node))
    print(f"# peak {peaks} MiB", flush=True)
    expect(max(peaks) < budget * 1.2, "the peaks before and after the restart are", peaks, "MiB")


@scenario(backends=("epoll",), limit=400, tag="slow")
def many_hashes_with_a_large_value_stay_within_the_budget(env):
    store_and_read_large_elements(env, lambda i: f"hash{i}")


@scenario(backends=("epoll",), limit=400, tag="slow")
def one_hash_with_many_large_values_stays_within_the_budget(env):
    store_and_read_large_elements(env, lambda i: "hash")


def first_reply(s):
    """Returns the start of the first reply that is not a simple string such as OK or QUEUED,
    without consuming it. Returns b"" if none has arrived.
    """
    return re.sub(rb"^(\+\w+\r\n)*", b"", s.recv(64, socket.MSG_PEEK)) if select.select([s], [], [], 0)[0] else b""


def expect_within_budget(env, prepare, begin=lambda node: None, nodes=1):
    """Checks the budget while 120 clients send the request that prepare(node) returns and read
    nothing. The node processes all requests at once, or when begin(node) runs. In a cluster, the
    clients use a node that does not lead the key `a`.
    """
    c = env.cluster(nodes=nodes, groups=4 if nodes == 1 else 1, log_mib=32)
    for n in c.nodes:
        n.extra = ["--memory", str(BUDGET)]
    expect(c.up().execute("MSET", "a", b"v" * VALUE, "b", 1) == b"OK")
    node = c.nodes[0] if nodes == 1 else c.others(c.leader_of("a"))[0]
    commands = prepare(node)
    request = b"".join(map(encode, commands if isinstance(commands, list) else [commands]))
    sockets = [non_reading_client(node, b"") for _ in range(120)]
    expect(node.do("PING") == b"PONG")
    node.pause()
    for s in sockets:
        s.sendall(request)
    node.resume()
    expect(node.do("PING") == b"PONG")
    begin(node)
    # every client gets a reply; forwarded replies would wait for reply credit instead
    if nodes == 1:
        until(20, "every client has a reply", lambda: all(first_reply(s).startswith((b"$", b"*", b"-")) for s in sockets))
        # On a busy machine, long reads reach their deadline before their turn.
        replies = {first_reply(s)[:40] for s in sockets}
        expect(any(r.startswith((b"-OOM", b"-TRYAGAIN")) for r in replies), "no request was rejected:", replies)
    else:
        until(20, "the replies have arrived", lambda: peak(node) > BUDGET / 2)
    most = [peak(n) for n in c.nodes]
    print(f"# peak {most} MiB", flush=True)
    expect(max(most) < BUDGET * 1.2, request[:40], most, "MiB")


@scenario(backends=("epoll",), real_timers=True)
def reads_forwarded_in_one_frame_stay_within_the_budget(env):
    def prepare(node):
        node.cluster.forward_reads()
        return "GET", "a"
    expect_within_budget(env, prepare, nodes=3)


@scenario(backends=("uring",), real_timers=True)
def reads_at_a_follower_stay_within_the_budget(env):
    expect_within_budget(env, lambda node: ("GET", "a"), nodes=3)


@scenario(backends=("epoll",), real_timers=True)
def reads_from_disk_stay_within_the_budget(env):
    def prepare(node):
        node.signal(signal.SIGTERM)
        node.ended()
        node.start().cluster.wait_ready()
        return "GET", "a"
    expect_within_budget(env, prepare)


@scenario(backends=("uring",), real_timers=True)
def scripts_blocked_after_a_large_partial_reply_stay_within_the_budget(env):
    holder = []

    def prepare(node):
        holder.append(node.conn())
        expect(holder[0].pipeline([("BEGIN",), ("SET", "{a}locked", 1)]) == [b"OK", b"OK"])
        return [("MULTI",), ("GET", "a"), ("EVAL", "return redis.call('INCR', '{a}locked')", 0), ("EXEC",)]
    expect_within_budget(env, prepare, lambda node: holder[0].do("ROLLBACK"))


@scenario(backends=("epoll",), real_timers=True)
def cross_group_scripts_that_generate_large_replies_stay_within_the_budget(env):
    expect_within_budget(env, lambda node: ("EVAL_RO", f"return string.rep('v', {VALUE})", 2, "c", "d"))


@scenario(backends=("uring",), real_timers=True)
def function_list_replies_stay_within_the_budget(env):
    def prepare(node):
        for i in range(8):
            code = f"#!lua name=l{i}\nredis.register_function('f{i}', function() end) --" + "v" * 900000
            expect(node.do("FUNCTION", "LOAD", code) == f"l{i}".encode())
        return "FUNCTION", "LIST", "WITHCODE"
    expect_within_budget(env, prepare)


@scenario(backends=("uring",), real_timers=True)
def concurrent_long_reads_stay_within_the_budget(env):
    def prepare(node):
        for _ in range(60):
            node.do("RPUSH", "list", *[b"v" * 200] * 1000)
        return "LRANGE", "list", 0, -1
    expect_within_budget(env, prepare)


@scenario(backends=("uring",), real_timers=True)
def snapshot_scans_stay_within_the_budget(env):
    expect_within_budget(env, lambda node: ("SNAPSHOT", "SCAN", node.do("SNAPSHOT", "CREATE"), "12288-16383", 0, "WITHVALUES"))


@scenario(backends=("epoll",), real_timers=True)
def cross_group_transactions_stay_within_the_budget(env):
    def prepare(node):
        keys = range(200)  # values of this size are returned with the lock replies
        expect(node.do("MSET", *(word for key in keys for word in (key, b"v" * 60000))) == b"OK")
        return "MGET", *keys
    expect_within_budget(env, prepare)


@scenario(backends=("epoll",), real_timers=True)
def reads_released_by_one_lock_stay_within_the_budget(env):
    holder = []

    def prepare(node):
        holder.append(node.conn())
        expect(holder[0].pipeline([("BEGIN",), ("PERSIST", "a")]) == [b"OK", 0])
        return "GETEX", "a"
    expect_within_budget(env, prepare, lambda node: holder[0].do("ROLLBACK"))


@scenario(backends=("epoll",), limit=120, real_timers=True)
def job_results_stay_within_the_budget(env):
    def prepare(node):
        node.do("JOB", "SUBMIT", "large", "TASKS", 1, "LUA", "function task(i, n, emit) emit('k', string.rep('v', 8000000)) end", "REDUCE", "LUA",
                "function reduce(key, values, emit) emit(key, values()) end")
        expect(node.do("JOB", "WAIT", "large") == b"done")
        return "JOB", "RESULT", "large"
    expect_within_budget(env, prepare)


if __name__ == "__main__":
    sys.exit(main())
