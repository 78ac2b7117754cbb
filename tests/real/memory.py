#!/usr/bin/env python3
"""Tests the memory budget. Clients request large replies without reading them, or send half of a
large request. The node must reject them before it exceeds its budget by 20 %, and must keep serving
other clients.

Usage: memory.py SYNOD
"""
import re
import select
import signal
import socket
import sys

sys.dont_write_bytecode = True  # the source tree stays as it is
from harness import encode, expect, main, scenario, until

MIB = 1 << 20
BUDGET = 512  # MiB
VALUE = 12 * MIB


def asking(node, request):
    """Returns a socket that has sent `request` and does not read."""
    s = socket.create_connection(node.address, timeout=10)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    s.sendall(request)
    return s


def watched(nodes, connections, limit=BUDGET * 1.2 * MIB):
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


@scenario(limit=240)
def a_node_keeps_its_memory_budget(env):
    c = env.cluster(groups=4, log_mib=64)
    for n in c.nodes:
        n.extra = ["--memory", str(BUDGET)]
    c.up()
    node = c.nodes[0]
    for i in range(8):
        expect(node.do("SET", f"large:{i}", b"v" * VALUE) == b"OK")
    open_ones = []

    def readers():
        for i in range(120):
            open_ones.append(asking(node, encode(("GET", f"large:{i % 8}"))))
            yield i + 1

    most = watched(c.nodes, readers())
    print(f"# peak {most // MIB} MiB", flush=True)

    # freed temporary memory may admit one more reply, which then also stays unread
    def newcomer_is_refused():
        open_ones.append(asking(node, encode(("GET", "large:1"))))
        return b"memory budget" in open_ones[-1].recv(200, socket.MSG_PEEK)

    until(60, "a new client is rejected", newcomer_is_refused)
    expect(info(node, "refused_memory") > 0, "INFO does not count the rejection")
    expect(max(map(peak, c.nodes)) < BUDGET * 1.2, "peaks in MiB:", [peak(n) for n in c.nodes])
    expect(info(node, "eventloop_longest_cpu_us") < 1e6, "one loop iteration kept PING waiting for a second of CPU time")
    for s in open_ones:
        s.close()
    until(20, "the node serves large values after the clients disconnected", lambda: node.do("GET", "large:1") == b"v" * VALUE)

    half = encode(("SET", "half", b"v" * (30 * MIB)))[:20 * MIB]
    cut_off, open_ones = [], []

    def writers():
        for i in range(60):
            try:
                open_ones.append(asking(node, half))
            except ConnectionError:
                cut_off.append(b"")
            yield i + 1

    watched(c.nodes, writers())
    cut_off += [closing_error(s) for s in select.select(open_ones, [], [], 0 if cut_off else 60)[0]]
    expect(cut_off, "none of 60 clients that each sent 20 MiB of a request was disconnected")
    expect(all(told == b"" or b"memory budget" in told for told in cut_off), "the disconnected clients received", cut_off)
    for s in open_ones:
        s.close()
    until(20, "the node accepts writes again", lambda: node.do("SET", "k", b"v" * MIB) == b"OK")
    c.expect_equal_digests()


def peak(node):
    """Returns the node's peak resident memory in MiB."""
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as status:
        return int(status.read().split("VmHWM:")[1].split()[0]) // 1024


def said(s):
    """Returns the start of the first reply that is not a simple string such as OK or QUEUED,
    without consuming it. Returns b"" if none has arrived.
    """
    return re.sub(rb"^(\+\w+\r\n)*", b"", s.recv(64, socket.MSG_PEEK)) if select.select([s], [], [], 0)[0] else b""


def expect_kept(env, prepare, begin=lambda node: None, nodes=1):
    """Checks the budget while 120 clients send the request that prepare(node) returns and read
    nothing. The node processes all requests at once, or when begin(node) runs. In a cluster, the
    clients use a node that does not lead the key `a`.
    """
    c = env.cluster(nodes=nodes, groups=4 if nodes == 1 else 1, log_mib=32)
    for n in c.nodes:
        n.extra = ["--memory", str(BUDGET)]
    expect(c.up().ask("MSET", "a", b"v" * VALUE, "b", 1) == b"OK")
    node = c.nodes[0] if nodes == 1 else c.others(c.leader_of("a"))[0]
    asked = prepare(node)
    request = b"".join(map(encode, asked if isinstance(asked, list) else [asked]))
    open_ones = [asking(node, b"") for _ in range(120)]
    expect(node.do("PING") == b"PONG")
    node.pause()
    for s in open_ones:
        s.sendall(request)
    node.resume()
    expect(node.do("PING") == b"PONG")
    begin(node)
    # every client gets a reply; forwarded replies would wait for reply credit instead
    if nodes == 1:
        until(20, "every client has a reply", lambda: all(said(s).startswith((b"$", b"*", b"-")) for s in open_ones))
        expect(any(said(s).startswith(b"-OOM") for s in open_ones), "no request was rejected; peak", peak(node), "MiB")
    else:
        until(20, "the replies have arrived", lambda: peak(node) > BUDGET / 2)
    most = [peak(n) for n in c.nodes]
    print(f"# peak {most} MiB", flush=True)
    expect(max(most) < BUDGET * 1.2, request[:40], most, "MiB")


@scenario(backends=("epoll",))
def so_does_a_leader_that_gets_them_all_in_one_frame(env):
    expect_kept(env, lambda node: ("GET", "a"), nodes=3)


@scenario(backends=("epoll",))
def so_do_reads_of_a_value_that_is_on_disk_only(env):
    def prepare(node):
        node.signal(signal.SIGTERM)
        node.ended()
        node.start().cluster.wait_ready()
        return "GET", "a"
    expect_kept(env, prepare)


@scenario(backends=("uring",))
def so_do_scripts_that_meet_a_lock_with_much_of_their_reply_made(env):
    holder = []

    def prepare(node):
        holder.append(node.conn())
        expect(holder[0].pipeline([("BEGIN",), ("SET", "{a}locked", 1)]) == [b"OK", b"OK"])
        return [("MULTI",), ("GET", "a"), ("EVAL", "return redis.call('INCR', '{a}locked')", 0), ("EXEC",)]
    expect_kept(env, prepare, lambda node: holder[0].do("ROLLBACK"))


@scenario(backends=("epoll",))
def so_do_scripts_over_groups_whose_replies_come_of_nothing(env):
    expect_kept(env, lambda node: ("EVAL_RO", f"return string.rep('v', {VALUE})", 2, "c", "d"))


@scenario(backends=("uring",))
def so_do_lists_of_libraries(env):
    def prepare(node):
        for i in range(8):
            code = f"#!lua name=l{i}\nredis.register_function('f{i}', function() end) --" + "v" * 900000
            expect(node.do("FUNCTION", "LOAD", code) == f"l{i}".encode())
        return "FUNCTION", "LIST", "WITHCODE"
    expect_kept(env, prepare)


@scenario(backends=("uring",))
def so_do_long_reads_that_come_all_at_once(env):
    def prepare(node):
        for _ in range(60):
            node.do("RPUSH", "list", *[b"v" * 200] * 1000)
        return "LRANGE", "list", 0, -1
    expect_kept(env, prepare)


@scenario(backends=("uring",))
def so_do_scans_of_a_snapshot(env):
    expect_kept(env, lambda node: ("SNAPSHOT", "SCAN", node.do("SNAPSHOT", "CREATE"), "12288-16383", 0, "WITHVALUES"))


@scenario(backends=("epoll",))
def so_do_transactions_over_groups(env):
    def prepare(node):
        keys = range(200)  # values of this size are returned with the lock replies
        expect(node.do("MSET", *(word for key in keys for word in (key, b"v" * 60000))) == b"OK")
        return "MGET", *keys
    expect_kept(env, prepare)


@scenario(backends=("epoll",))
def so_do_reads_that_have_waited_for_one_lock(env):
    holder = []

    def prepare(node):
        holder.append(node.conn())
        expect(holder[0].pipeline([("BEGIN",), ("PERSIST", "a")]) == [b"OK", 0])
        return "GETEX", "a"
    expect_kept(env, prepare, lambda node: holder[0].do("ROLLBACK"))


@scenario(backends=("epoll",), limit=120)
def so_do_results_of_a_job(env):
    def prepare(node):
        node.do("JOB", "SUBMIT", "large", "TASKS", 1, "LUA", "function task(i, n, emit) emit('k', string.rep('v', 8000000)) end", "REDUCE", "LUA",
                "function reduce(key, values, emit) emit(key, values()) end")
        expect(node.do("JOB", "WAIT", "large") == b"done")
        return "JOB", "RESULT", "large"
    expect_kept(env, prepare)


if __name__ == "__main__":
    sys.exit(main())
