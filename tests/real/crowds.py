#!/usr/bin/env python3
"""Tests the memory budget with many connections (G19): output that one command causes for all of
them, and requests that all of them send at once. Each load is several times the budget.

Usage: crowds.py SYNOD
"""
import resource
import socket
import sys

from authority import SHIFT, Authority
from harness import Conn, Err, Skip, encode, expect, main, scenario, until

BUDGET = 128  # MiB
CLIENTS = 1000
LARGE = bytes(range(256)) * 2000


def start(env, *options, nodes=1):
    """Returns a cluster with one group, and a node that does not lead it, if there is one."""
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    if files_max < 4 * CLIENTS:
        raise Skip("the limit on open files is too low")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    c = env.cluster(nodes=nodes, groups=1)
    for n in c.nodes:
        n.extra = ["--memory", str(BUDGET), *(option(n) if callable(option) else option for option in options)]
    c.up()
    return c, c.nodes[0] if nodes == 1 else c.others(c.leader_of("k"))[0]


def crowd(env, node, count=CLIENTS, connect=None):
    """Opens connections whose sockets hold little, so that unread output stays in the node."""
    conns = [connect() if connect else Conn(node.address, timeout=60) for _ in range(count)]
    for k in conns:
        k.sock.settimeout(60)
        k.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
        env.cleanup(k.close)
    return conns


def prepare(conns, commands_of):
    """Runs commands_of(i) on the i-th connection, and discards the replies."""
    for i, k in enumerate(conns):
        k.raw(b"".join(map(encode, commands_of(i))))
    for i, k in enumerate(conns):
        for _ in commands_of(i):
            skip_reply(k)


def skip_reply(k):
    """Like Conn.reply, but also for RESP3."""
    line = b""
    while not line.endswith(b"\r\n"):
        line += k.take(1)
    expect(not line.startswith(b"-"), line)
    if line.startswith(b"$"):
        k.take(int(line[1:]) + 2)
    for _ in range({b"*": 1, b">": 1, b"%": 2}.get(line[:1], 0) and int(line[1:]) * (1 + line.startswith(b"%"))):
        skip_reply(k)


def expect_output(conns, output_of):
    for i, k in enumerate(conns):
        want = output_of(i)
        got = k.take(len(want))
        expect(got == want, f"client {i} received", got[:100])


def expect_within_budget(c, closed=0):
    peaks = [n.peak_memory() >> 20 for n in c.nodes]
    print(f"# peak {peaks} MiB", flush=True)
    expect(max(peaks) < BUDGET * 1.2, "the peaks are", peaks, "MiB")
    for n in c.nodes:
        expect(closed or b"\nslow_clients_closed:0\r" in n.do("INFO", "everything"), "a client was disconnected")


def subscription(i):
    """Every pattern is different, and every third client uses RESP3."""
    return [("HELLO", 3)] * (i % 3 == 0) + [("PSUBSCRIBE", f"[n{i}]ews") if i % 2 else ("SUBSCRIBE", "news")]


def message(i, payload):
    text = encode(("pmessage", f"[n{i}]ews", "news", payload) if i % 2 else ("message", "news", payload))
    return b">" + text[1:] if i % 3 == 0 else text


def publish_to(c, conns):
    payloads = LARGE, b"small", LARGE[1:], LARGE[:1000]
    prepare(conns, subscription)
    for payload in payloads:
        expect(c.leader_of("k").do("PUBLISH", "news", payload) == len(conns))
    expect_output(conns, lambda i: b"".join(message(i, payload) for payload in payloads))
    expect_within_budget(c)


@scenario(limit=180)
def all_subscribers_receive_large_messages(env):
    c, node = start(env, nodes=3)
    publish_to(c, crowd(env, node))


@scenario(limit=180)
def all_subscribers_receive_large_messages_over_tls(env):
    ca = Authority(env)
    c, node = start(env, *ca.server_args(), "--tls-port", lambda n: str(n.port + SHIFT))
    publish_to(c, crowd(env, node, CLIENTS // 2, lambda: ca.conn(node)))


@scenario(limit=180, backends=("uring",))
def the_buffers_of_sent_messages_return_to_the_kernel(env):
    c, node = start(env)
    conns, payload = [node.conn(60) for _ in range(100)], LARGE * 4
    prepare(conns, lambda i: [("SUBSCRIBE", "news")])
    output = encode(("message", "news", payload))
    for _ in range(4):
        expect(node.do("PUBLISH", "news", payload) == len(conns))
        expect_output(conns, lambda i: output)
    expect_within_budget(c)


@scenario(limit=180, backends=("uring",), tag="slow")
def all_readers_of_a_stream_receive_a_large_entry(env):
    c, follower = start(env, nodes=3)
    for number, node in enumerate((c.leader_of("k"), follower), 1):
        conns = crowd(env, node)
        for k in conns:
            k.send("XREAD", "BLOCK", 0, "STREAMS", "k", "$")
        until(60, "all clients wait", lambda node=node: f"\nblocked_clients:{CLIENTS}\r".encode() in node.do("INFO", "clients"))
        entry = f"{number}-1".encode()
        expect(node.do("XADD", "k", entry, "f", LARGE) == entry)
        for k in conns:
            got = k.reply()
            expect(got == [[b"k", [[entry, [b"f", LARGE]]]]], str(got)[:100])
    expect_within_budget(c)


@scenario(limit=180, backends=("epoll",))
def all_tracking_clients_and_monitors_learn_of_a_large_write(env):
    c, node = start(env)
    keys = [b"%03d" % i + b"k" * 1000 for i in range(400)]
    trackers, monitors = crowd(env, node), crowd(env, node)
    prepare(trackers, lambda i: [("HELLO", 3), ("CLIENT", "TRACKING", "on", "BCAST")])
    prepare(monitors, lambda i: [("MONITOR",)])
    expect(node.do("MSET", *(word for key in keys for word in (key, 1))) == b"OK")
    expect_output(trackers, lambda i: b">2\r\n$10\r\ninvalidate\r\n")
    for k in trackers:  # A node that is short of memory invalidates all keys.
        first = k.take(1)
        rest = b"\r\n" if first == b"_" else encode(keys)[1:]
        expect(k.take(len(rest)) == rest)
    for k in monitors:
        expect(k.reply().endswith(keys[-1] + b'" "1"'))
    expect_within_budget(c)


@scenario(limit=300, backends=("uring",), tag="slow")
def subscribers_that_never_read_small_messages_are_disconnected_but_not_the_others(env):
    c, node = start(env)
    reader, *idle = crowd(env, node, CLIENTS // 2)
    prepare([reader, *idle], lambda i: [("SUBSCRIBE", "news")])
    publisher, payload = node.conn(60), LARGE[:400]

    def publish():
        counts = [got for got in publisher.pipeline([("PUBLISH", "news", payload)] * 100) if not isinstance(got, Err)]
        expect_output([reader], lambda i: encode(("message", "news", payload)) * len(counts))
        return counts and counts[-1] < len(idle)

    until(240, "subscribers are disconnected, and the node accepts messages again", publish, pause=0)
    expect_within_budget(c, closed=True)


@scenario(limit=180)
def incomplete_requests_are_rejected_and_their_connections_stay_usable(env):
    c, node = start(env, nodes=3)
    conns, request = crowd(env, node), encode(("SET", "k", LARGE))
    for k in conns:
        k.raw(request[:-10])
    for k in conns:
        k.raw(request[-10:] + encode(("ECHO", "next")))
    replies = [k.reply() for k in conns]
    expect(all(r == b"OK" or (isinstance(r, Err) and r.startswith(("OOM", "TRYAGAIN"))) for r in replies), set(replies))
    expect(all(k.reply() == b"next" for k in conns))
    expect_within_budget(c)
    until(30, "the node accepts writes again", lambda: node.do("SET", "k", LARGE) == b"OK")


@scenario(limit=180)
def pipelines_behind_blocked_commands_stay_in_the_sockets(env):
    c, node = start(env)
    conns = crowd(env, node, 3 * CLIENTS)
    node.pause()
    for k in conns:
        k.raw(encode(("BLPOP", "k", 0)) + encode(("ECHO", LARGE[:60000])))
    node.resume()
    until(60, "all clients wait", lambda: f"\nblocked_clients:{len(conns)}\r".encode() in node.do("INFO", "clients"))
    expect_within_budget(c)


if __name__ == "__main__":
    sys.exit(main())
