#!/usr/bin/env python3
"""A node's memory budget: clients that ask for much and read nothing, or send large requests and stop half-way, are refused before the
node has a fifth more than it may; others are served meanwhile. memory.py SYNOD"""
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
    """A connection that has sent this and does not read."""
    s = socket.create_connection(node.address, timeout=10)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    s.sendall(request)
    return s


def watched(nodes, connections, limit=BUDGET * 1.2 * MIB):
    """The most that any node has while these are opened one by one."""
    most = 0
    for opened in connections:
        expect(nodes[0].do("PING") == b"PONG")
        most = max(most, *(n.memory() for n in nodes))
        expect(most < limit, f"nodes of {BUDGET} MiB have {[n.memory() // MIB for n in nodes]} with {opened} clients")
    return most


def info(node, field):
    return int(node.do("INFO", "everything").split(field.encode() + b":")[1].split()[0])


def closing_error(s):
    """Returns the error that the server sent before it closed the connection; nothing if the connection was reset."""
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
    print(f"# {most // MIB} MiB at most", flush=True)

    def newcomer_is_refused():  # memory that was in use only briefly may leave room for one more reply, which then stays unread as well
        open_ones.append(asking(node, encode(("GET", "large:1"))))
        return b"memory budget" in open_ones[-1].recv(200, socket.MSG_PEEK)

    until(60, "a new client is refused", newcomer_is_refused)
    expect(info(node, "refused_memory") > 0, "INFO does not count the refusal")
    expect(max(map(peak, c.nodes)) < BUDGET * 1.2, "peaks in MiB:", [peak(n) for n in c.nodes])
    expect(info(node, "turn_longest_cpu_us") < 1e6, "one loop iteration kept PING waiting for a second of CPU time")
    for s in open_ones:
        s.close()
    until(20, "it serves again once they are gone", lambda: node.do("GET", "large:1") == b"v" * VALUE)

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
    expect(cut_off, "60 clients that sent 20 MiB of a request each: none was cut off")
    expect(all(told == b"" or b"memory budget" in told for told in cut_off), "they were told", cut_off)
    for s in open_ones:
        s.close()
    until(20, "it serves again", lambda: node.do("SET", "k", b"v" * MIB) == b"OK")
    c.expect_equal_digests()


def peak(node):
    """MiB"""
    with open(f"/proc/{node.process.pid}/status", encoding="ascii") as status:
        return int(status.read().split("VmHWM:")[1].split()[0]) // 1024


def said(s):
    """How its first reply begins that is not a mere OK or QUEUED, if that has come. Nothing is taken."""
    return re.sub(rb"^(\+\w+\r\n)*", b"", s.recv(64, socket.MSG_PEEK)) if select.select([s], [], [], 0)[0] else b""


def expect_kept(env, prepare, begin=lambda node: None, nodes=1):
    """120 clients ask for what prepare(node) gives, and read nothing; the node comes to all of them at once, or with begin(node).
    Of several nodes it is one that does not lead `a`."""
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
    if nodes == 1:  # all are answered; of a leader, replies wait for room instead
        until(20, "all have their reply", lambda: all(said(s).startswith((b"$", b"*", b"-")) for s in open_ones))
        expect(any(said(s).startswith(b"-OOM") for s in open_ones), "none was refused;", peak(node), "MiB")
    else:
        until(20, "replies have come", lambda: peak(node) > BUDGET / 2)
    most = [peak(n) for n in c.nodes]
    print(f"# {most} MiB at most", flush=True)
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
        keys = range(200)  # values of this size come with the locks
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
