#!/usr/bin/env python3
"""Bad input and faults: hostile clients and peers, corrupt, full and lost disks, and wrong
arguments.

Usage: faults.py SYNOD [--clock SO]

No fault may lose an acknowledged write, stop a node that should keep running, or leave a client
without a reply.
"""
import contextlib
import mmap
import os
import random
import resource
import select
import shutil
import socket
import struct
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from clock import Clock
from harness import Err, Load, Skip, encode, expect, free_ports, main, refused, run, scenario, until

KIB, MIB = 1 << 10, 1 << 20
BLOCK = 4096


# ---- clients ----

MALFORMED = (b"*1\r\n:1\r\n", b"*1\r\n$abc\r\nPING\r\n", b"*1\r\n$-5\r\n", b"*99999999999999999999\r\n", b"*2147483648\r\n", b"*1048577\r\n",
             b"*x\r\n", b"*1\r\n$99999999999999\r\n", b"*1\r\n$4\r\nPINGxx", b"*1\r\n+OK\r\n", b"*1\r\n$" + b"1" * 70000,
             b"SET k \"unbalanced\r\n", b"x" * 70000)


@scenario(tag="ci")
def malformed_requests_get_an_error_and_do_not_affect_other_clients(env):
    c = env.cluster(nodes=1).up()
    node, choose = c.nodes[0], random.Random(1)
    with node.conn() as good:
        for text in MALFORMED:
            with node.conn(5) as bad:
                bad.raw(text)
                reply = bad.reply()
                expect(isinstance(reply, Err) and reply.startswith("ERR Protocol error"), text[:40], "returned", reply)
                expect(bad.rest() == b"", "more data followed the error", text[:40])
            expect(good.do("PING") == b"PONG", "after", text[:40])
        for _ in range(200):
            with node.conn(5) as bad:
                bad.raw(bytes(choose.choice(b"*$+-:\r\n0123456789 \"'PINGSET\0\xff") for _ in range(choose.randint(1, 60))))
        for text in (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n"):
            with node.conn(5) as bad:
                bad.raw(text)
                expect(isinstance(bad.reply(), Err), text)
        for args in (["SET"], ["SET", "k"], ["NOSUCH", "x"], ["GET", "a", "b"], ["SET", "k", "v", "EX", "0"], ["INCRBY", "k", "x"]):
            expect(isinstance(good.do(*args), Err), args, "was not rejected")
        expect(good.do("SET", "k", "v") == b"OK")
    expect(node.alive(), node.log_text()[-300:])


@scenario()
def partial_and_slowly_sent_requests_are_served(env):
    node = env.cluster(nodes=1).up().nodes[0]
    half = [node.conn() for _ in range(50)]
    for i, conn in enumerate(half):
        conn.raw(encode(("SET", f"h{i}", "x" * 1000))[:20 + i * 10])
    with node.conn() as slow, node.conn() as quick:
        for byte in encode(("SET", "slow", "value")):
            slow.raw(bytes([byte]))
            expect(quick.do("PING") == b"PONG")
        expect(slow.reply() == b"OK")
        for conn in half[:25]:
            conn.close()  # an incomplete request must have no effect
        for i, conn in enumerate(half[25:], 25):
            conn.raw(encode(("SET", f"h{i}", "x" * 1000))[20 + i * 10:])
            expect(conn.reply() == b"OK")
        expect(quick.do("DBSIZE") == 26, "DBSIZE", quick.do("DBSIZE"))


@scenario(tag="slow")
def a_client_that_never_reads_costs_bounded_memory(env):
    """A client requests gigabytes and reads nothing. The server stops reading from it and serves
    other clients. The replies are still correct when the client finally reads them.
    """
    c = env.cluster().up()
    value = random.Random(2).randbytes(MIB)
    expect(c.nodes[0].do("SET", "big", value) == b"OK")
    leader = c.leader_of("big")
    follower = c.others(leader)[0]
    for node, forwards in ((leader, False), (follower, False), (follower, True)):
        if forwards:
            c.forward_reads()
        before = node.memory()
        unread = node.conn(10)
        unread.sock.setblocking(False)
        sent, request, end = 0, encode(("GET", "big")) * 500, time.monotonic() + 4
        while sent < 8 * len(request) and time.monotonic() < end:
            if not select.select([], [unread.sock], [], 0.5)[1]:
                break  # the server has stopped reading
            sent += unread.sock.send(request)
        with node.conn() as other:
            for i in range(100):
                expect(other.do("SET", f"o{i}", i) == b"OK")
        grown = [n.memory() for n in c.nodes]
        expect(node.memory() - before < 192 * MIB, f"node {node.number} grew by {(node.memory() - before) // MIB} MiB;", grown)
        unread.sock.setblocking(True)
        unread.sock.settimeout(10)
        for _ in range(30):
            expect(unread.reply() == value, "a delayed reply is wrong")
        unread.close()
        expect(serves_requests(node), "the node does not serve requests after the client disconnected")


@scenario(tag="slow", real_timers=True)
def unread_replies_stay_bounded_during_a_failover(env):
    """Hundreds of reads are in flight to a leader that is paused. The next leader receives all of
    them, and the client reads no reply.
    """
    c = env.cluster().up()
    c.forward_reads()
    value = random.Random(3).randbytes(MIB)
    expect(c.nodes[0].do("SET", "big", value) == b"OK")
    leader, group = c.leader_of("big"), c.group_of("big")
    rest = c.others(leader)
    before = {n.number: n.memory() for n in rest}
    leader.pause()
    unread = [n.conn(20) for n in rest]
    for conn in unread:
        conn.raw(encode(("GET", "big")) * 500)
    until(15, "another node leads", lambda: next(g["leader"] for g in rest[0].status()["groups"] if g["id"] == group) not in (0, leader.number))
    end = time.monotonic() + 2
    while time.monotonic() < end:
        for n in rest:
            grown = (n.memory() - before[n.number]) // MIB
            expect(grown < 64, f"node {n.number} grew by {grown} MiB")
        time.sleep(0.05)
    for conn in unread:
        for i in range(500):
            expect(conn.reply() == value, "reply", i, "is wrong")
        conn.close()
    leader.resume()


@scenario(backends=("epoll",), tag="slow", real_timers=True)
def many_short_commands_do_not_stall_one_loop_iteration(env):
    """Otherwise the leader would lose its leadership before it replies, and the next leader would
    receive all the commands again.
    """
    c = env.cluster(groups=1, log_mib=32).up()
    expect(c.execute("SET", "a", b"v" * (8 * MIB)) == b"OK")
    leader = c.leader_of("a")
    script = "local sum = 0 for i = 1, 600000 do sum = sum + i end return 1"
    for node, command in ((c.others(leader)[0], ("DUMP", "a")), (c.others(leader)[0], ("EVAL_RO", script, 1, "a")),
                          (leader, ("EVAL_RO", script, 1, "a")), (leader, ("EVAL_RO", script, 0))):
        conns = [node.conn() for _ in range(120)]
        expect(all(k.do("PING") == b"PONG" for k in conns) and all(n.do("CONFIG", "RESETSTAT") == b"OK" for n in c.nodes))
        node.pause()
        for k in conns:
            k.send(*command)
        node.resume()
        errors = [reply for reply in (k.reply() for k in conns) if isinstance(reply, Err)]
        # On a busy machine the last ones may reach their deadline. A change of leader would give another error.
        deadlines = "TRYAGAIN overloaded", "TRYAGAIN this command timed out behind", "ERR the script did not finish within its deadline"
        others = [e for e in errors if not e.startswith(deadlines)]
        expect(not others and len(errors) < len(conns), command, (others or errors)[:1])
        longest = [int(n.do("INFO", "eventloop").split(b"eventloop_longest_cpu_us:")[1].split()[0]) // 1000 for n in c.nodes]
        print(f"# {command[0]}: longest loop iterations {longest} ms", flush=True)
        expect(max(longest) < 150, command, "caused loop iterations of", longest, "ms")
        for k in conns:
            k.close()


def serves_requests(node):
    return node.do("PING") == b"PONG" and node.do("SET", "fine", "1") == b"OK"


@scenario()
def an_unread_reply_does_not_block_writes_to_its_key(env):
    """One client reads a large hash slowly while another writes to it."""
    node = env.cluster(nodes=1).up().nodes[0]
    with node.conn() as c:
        for at in range(0, 20000, 500):
            c.do("HSET", "h", *(w for i in range(at, at + 500) for w in (f"f{i}", "v" * 200)))
        with node.conn() as slow:
            slow.raw(encode(("HGETALL", "h")) * 5)
            for i in range(50):
                expect(c.do("HSET", "h", f"f{i}", "changed") == 0)
            first = slow.reply()
            expect(len(first) == 40000, "HGETALL has", len(first))
            for _ in range(4):
                expect(len(slow.reply()) == 40000)


@scenario(limit=90)
def ten_thousand_connections_are_served_and_the_next_is_rejected(env):
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    count = min(10000, hard * 7 // 8 - 500)  # the server reserves an eighth and 384 descriptors
    if count < 1000:
        raise Skip(f"the open file limit is only {hard}")
    node = env.cluster(nodes=1).up().nodes[0]
    before, conns = node.memory(), []
    try:
        for i in range(count):
            conns.append(node.conn(20))
            if i % 500 == 499:
                conns[-1].do("PING")  # keeps the server's accept queue from overflowing
        for at in range(0, count, 1000):
            for conn in conns[at:at + 1000]:
                conn.send("INCR", "n")
            for conn in conns[at:at + 1000]:
                expect(isinstance(conn.reply(), int))
        expect(conns[0].do("GET", "n") == b"%d" % count)
        if count == 10000:
            with node.conn(10) as extra:
                reply = extra.reply()
                expect(isinstance(reply, Err) and "max number of clients" in reply, "client 10001 received", reply)
        each = (node.memory() - before) // count
        print(f"# {count} connections, {each} bytes of memory each")
        expect(each < 32 * KIB, f"a connection takes {each} bytes")
    finally:
        for conn in conns:
            conn.close()
    until(10, "the node serves requests after the clients disconnected", lambda: serves_requests(node))


@scenario()
def keys_and_values_over_the_limits_are_refused_with_a_reason(env):
    c = env.cluster(log_mib=64).up()
    with c.nodes[0].conn(30) as a:
        key = b"k" * (64 * KIB)
        expect(a.do("SET", key, "v") == b"OK", "a key of exactly 64 KiB was rejected")
        expect(a.do("GET", key) == b"v")
        for command in (("SET", key + b"k", "v"), ("GET", key + b"k"), ("HSET", key + b"k", "f", "v")):
            reply = a.do(*command)
            expect(isinstance(reply, Err) and "64 KiB" in reply, command[0], "with an oversized key returned", reply)
        value = random.Random(3).randbytes(32 * MIB)
        reply = until(30, "a value of exactly 32 MiB is accepted", lambda: unless_retryable(a.do("SET", "big", value)))
        expect(reply == b"OK", "a value of exactly 32 MiB returned", reply)
    for n in c.nodes:
        with n.conn(30) as b:
            expect(b.do("GET", "big") == value, f"the 32 MiB value is wrong through node {n.number}")
            expect(b.do("STRLEN", "big") == 32 * MIB)
            grown = b.do("SETRANGE", "big", 512 * MIB, "x")
            expect(isinstance(grown, Err), "SETRANGE beyond the limit returned", grown)
    with c.nodes[0].conn(30) as d:
        try:
            d.send("SET", "big", value + b"x")
        except ConnectionError:
            pass  # the server rejected the declared length before the whole value was sent
        reply = d.reply()
        expect(isinstance(reply, Err) and "Protocol error" in reply, "a value over 32 MiB returned", reply)
    expect(c.nodes[1].do("STRLEN", "big") == 32 * MIB)
    expect(c.nodes[1].do("DEL", "big") == 1)
    expect(all(n.alive() for n in c.nodes))
    c.expect_equal_digests()


def unless_retryable(reply):
    """Returns None for a retryable error, which a busy machine can cause. Otherwise returns the
    reply.
    """
    return None if isinstance(reply, Err) and reply.startswith(("TRYAGAIN", "UNKNOWN")) else reply


# ---- peers ----

def hello_of_another_cluster(env):
    """Returns the first frame that a node of another cluster sends. The test poses as that node's
    peer.
    """
    sender, peer = env.cluster(nodes=2, groups=1).up().nodes
    peer.kill()
    listener = until(10, "the peer port is free", lambda: socket.create_server((peer.host, peer.port + 10000)))
    listener.settimeout(10)
    try:
        conn = listener.accept()[0]
        conn.settimeout(10)
        frame = b""
        while len(frame) < 16 or len(frame) < 16 + struct.unpack_from("<I", frame)[0]:
            part = conn.recv(4096)
            expect(part, "the node closed the connection before sending HELLO")
            frame += part
        conn.close()
        return frame
    finally:
        sender.kill()
        listener.close()


def peer_response(node, data, wait=0.3):
    """Sends `data` to the node's peer port and returns the response. Returns None if the node sends
    nothing and keeps the connection open.
    """
    host, port = node.peer.rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=5) as s:
        s.settimeout(wait)
        answer = b""
        try:
            s.sendall(data)
            while part := s.recv(65536):
                answer += part
        except socket.timeout:
            return answer or None
        except ConnectionError:
            pass
        return answer


@scenario()
def non_members_at_the_peer_port_are_rejected_and_change_nothing(env):
    hello = hello_of_another_cluster(env)
    c = env.cluster().up()
    choose = random.Random(4)
    before = c.nodes[0].status()["groups"]
    with Load(c.nodes, threads=2, pause=0.002) as load:
        for node in c.nodes:
            answer = peer_response(node, hello)
            expect(answer and b"this is cluster" in answer, "another cluster's HELLO returned", answer)
            for _ in range(10):
                peer_response(node, hello)
            expect(1 <= node.log_text().count("it belongs to another cluster") < 10, "rejections must be logged, but rate-limited")
            expect(hello[6:8] == b"\x01\x09", "the frame's type and version differ from docs/internals/formats.md:", hello[:16])
            expect(peer_response(node, hello[:7] + b"\x01" + hello[8:]) == b"", "a version 1 frame did not close the connection")
            for _ in range(40):
                at = choose.randrange(4, len(hello))
                flipped = bytearray(hello)
                flipped[at] ^= 1 << choose.randrange(8)
                answer = peer_response(node, bytes(flipped))
                expect(answer == b"", f"a HELLO with a flipped bit at {at} returned", answer)
            for garbage in (b"GET / HTTP/1.0\r\n\r\n", encode(("PING",)) * 2, choose.randbytes(4096), b"\xff" * 64, b"\0" * 64,
                            struct.pack("<I", 0xffffffff) + hello[4:]):
                expect(peer_response(node, garbage) == b"", "garbage did not close the connection:", garbage[:20])
            memory = node.memory()
            idle = []
            # declare 90 MiB and send nothing: memory may be allocated only as data arrives
            for _ in range(20):
                host, port = node.peer.rsplit(":", 1)
                s = socket.create_connection((host, int(port)))
                s.sendall(struct.pack("<I", 90 * MIB) + hello[4:16])
                idle.append(s)
            load.wait_progress(5)
            expect(node.memory() - memory < 64 * MIB, f"the declared sizes caused an allocation of {(node.memory() - memory) // MIB} MiB")
            for s in idle:
                s.close()
    load.check(c.nodes[0])
    expect(all(n.alive() for n in c.nodes), "a node exited")
    after = c.nodes[0].status()["groups"]
    expect([g["leader"] for g in before] == [g["leader"] for g in after] or load.stall < 3, "leaders changed")
    c.expect_equal_digests()


# ---- startup ----

@scenario(needs_server=False)
def wrong_arguments_are_reported_in_one_line(env):
    env.io = "auto"
    port = free_ports(4)
    base = [env.synod, "server", "--data", f"{env.dir}/w", "--listen", f"127.0.0.1:{port}"]
    for args, status, text in (
            (["--groups", "0"], 2, "groups"), (["--groups", "many"], 2, "groups"), (["--io", "kqueue"], 2, "io"), (["--nosuch"], 2, "nosuch"),
            (["--seeds", "a,,b"], 2, "--seeds"), (["--read-mode", "guess"], 2, "read-mode"),
            (["--colocate", "app:*"], 2, "must not end with *"), (["--colocate", "-bul:*:"], 2, "does not exist"),
            (["--replicas", "3"], 1, "replicas"), (["--fault", "gremlins=1"], 1, "fault"), (["--config", f"{env.dir}/none"], 1, "none")):
        refused(base + args, text, status=status)
    refused([env.synod, "server", "--data", f"{env.dir}/v", "--listen", "no.such.host.invalid:7000"], "no.such.host.invalid", status=2)
    refused([env.synod, "server", "--listen", f"127.0.0.1:{port}"], "--data", status=2)


@scenario()
def a_port_or_directory_in_use_is_reported(env):
    c = env.cluster(nodes=1).up()
    n = c.nodes[0]
    refused(n.command(), "in use by another process", str(n.process.pid))
    other = ["--data", f"{env.dir}/other", "--io", env.io]
    spare = free_ports(1)
    refused([env.synod, "server", *other, "--listen", f"127.0.0.1:{n.port}", "--peer", f"127.0.0.1:{spare + 10000}"],
            f"127.0.0.1:{n.port}", "Address already in use")
    refused([env.synod, "server", *other, "--listen", f"127.0.0.1:{spare}", "--peer", n.peer], n.peer, "Address already in use")
    expect(serves_requests(n))


@scenario(needs_server=False)
def an_inaccessible_directory_is_reported(env):
    os.chmod(env.dir, 0o755)
    binary = f"{env.dir}/synod"
    shutil.copy(env.synod, binary)
    os.mkdir(f"{env.dir}/closed", 0o700)
    os.mkdir(f"{env.dir}/readonly", 0o755)
    prefix = []
    if os.geteuid() == 0:
        if not shutil.which("setpriv"):
            raise Skip("running as root, and setpriv is not available to drop privileges")
        prefix = ["setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups"]
    else:
        os.chmod(f"{env.dir}/closed", 0)
        os.chmod(f"{env.dir}/readonly", 0o555)
    port = free_ports(1)
    for where in ("closed/data", "readonly", "readonly/data"):
        refused([*prefix, binary, "server", "--data", f"{env.dir}/{where}", "--listen", f"127.0.0.1:{port}"], where, "Permission denied")
    with open(f"{env.dir}/file", "w", encoding="ascii"):
        pass
    refused([binary, "server", "--data", f"{env.dir}/file", "--listen", f"127.0.0.1:{port}"], "file", "Not a directory")


def damage(path, at, data):
    with open(path, "r+b") as f:
        f.seek(at)
        f.write(data)


@scenario(real_timers=True)
def a_directory_of_another_format_is_refused(env):
    c = env.cluster(nodes=1).up()
    n = c.nodes[0]
    expect(n.do("SET", "a", "1") == b"OK")
    n.kill()
    kept = f"{env.dir}/kept"
    shutil.copytree(n.dir, kept)

    def again(change, *texts):
        shutil.rmtree(n.dir)
        shutil.copytree(kept, n.dir)
        change()
        refused(n.command(), *texts)

    again(lambda: damage(f"{n.dir}/log-000001", 0, b"SOMEBODY"), "log-000001")
    again(lambda: damage(f"{n.dir}/log-000001", 0, b"\0" * BLOCK), "log")
    again(lambda: damage(f"{n.dir}/identity", 0, b"\xa5" * (6 * BLOCK)), "identity", "damaged")
    again(lambda: os.unlink(f"{n.dir}/identity"), "identity")
    again(lambda: os.truncate(f"{n.dir}/identity", 100), "identity")
    again(lambda: damage(f"{n.dir}/engine/CURRENT", 0, b"MANIFEST-999999\n"), "engine")
    shutil.rmtree(n.dir)
    shutil.copytree(kept, n.dir)
    damage(f"{n.dir}/identity", 0, b"\xa5" * (4 * BLOCK))  # two of the four copies are enough
    n.start()
    c.wait_ready()
    expect(n.do("GET", "a") == b"1")


# ---- disks ----

def blocks(path):
    """Returns (sequence number, [(offset, size) of each block]) for a WAL segment
    (docs/internals/formats.md). Ignores blocks from before the segment was recycled.
    """
    with open(path, "rb") as f, mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ) as m:
        if m[:8] != b"SYNODLOG":
            return 0, []
        sequence = struct.unpack_from("<Q", m, 32)[0]
        offsets, at = [], BLOCK
        while at + 80 <= len(m) and m[at:at + 4] == b"SBLK" and struct.unpack_from("<Q", m, at + 24)[0] == sequence:
            size = 80 + struct.unpack_from("<I", m, at + 72)[0]
            offsets.append((at, size))
            at += (size + BLOCK - 1) // BLOCK * BLOCK
        return sequence, offsets


def newest_segment(directory):
    """Returns (path, [(offset, size) of each block]) for the newest WAL segment."""
    segments = []
    for name in os.listdir(directory):
        if name.startswith("log-"):
            sequence, offsets = blocks(os.path.join(directory, name))
            if offsets:
                segments.append((sequence, os.path.join(directory, name), offsets))
    expect(segments, "no WAL segment has blocks")
    return max(segments)[1:]


def has_later_write(directory, path, at):
    """Returns True if a WAL block has a higher LSN than the one at offset `at` of `path`. Two writes
    can be in flight, so a killed node may leave such a block behind a hole.
    """
    with open(path, "rb") as f:
        lsn = struct.unpack("<Q", os.pread(f.fileno(), 8, at + 40))[0]
    for name in os.listdir(directory):
        if name.startswith("log-") and os.path.getsize(os.path.join(directory, name)):
            with open(os.path.join(directory, name), "rb") as f, mmap.mmap(f.fileno(), 0, prot=mmap.PROT_READ) as m:
                if any(m[i:i + 4] == b"SBLK" and struct.unpack_from("<Q", m, i + 40)[0] > lsn for i in range(BLOCK, len(m), BLOCK)):
                    return True
    return False


@scenario(real_timers=True)
def a_torn_wal_tail_is_truncated_and_logged(env):
    """Damages a killed node's last write as a power loss could. The node must start, log the
    truncation, and converge to the same data.
    """
    c = env.cluster().up()
    with Load(c.nodes) as load:
        load.wait_progress(200)
        n = env.rng.choice(c.nodes)
        n.kill()
        load.wait_progress(50)
    for how in ("zeros", "garbage"):
        path, offsets = newest_segment(n.dir)
        while has_later_write(n.dir, path, offsets[-1][0]):  # it proves the block, so damage would be corruption
            n.start()
            c.wait_ready()
            n.kill()
            path, offsets = newest_segment(n.dir)
        at, size = offsets[-1]
        # damage checksummed bytes, not the fields that identify the block
        start = max(80, size // 2) if size > 80 else 8
        damage(path, at + start, (b"\0" if how == "zeros" else b"\xa5") * (size - start))
        checked = run([env.synod, "log", "check", n.dir])
        expect(checked.returncode == 0 and "torn tail" in checked.stdout, f"log check ({how}):", checked)
        n.start()
        c.wait_ready()
        expect("torn" in n.log_text() or "cut" in n.log_text(), f"the node did not log that it truncated a torn tail ({how}):", n.log_text()[-500:])
        c.expect_equal_digests()
        n.kill()
    n.start()
    c.wait_ready()
    load.check(n)


@scenario(real_timers=True)
def a_byte_flipped_before_the_tail_keeps_the_node_from_starting(env):
    c = env.cluster().up()
    with Load(c.nodes) as load:
        load.wait_progress(200)
        n = env.rng.choice(c.nodes)
        n.kill()
        path, offsets = newest_segment(n.dir)
        at, size = offsets[len(offsets) // 2]
        with open(path, "rb") as f:
            f.seek(at + 80 + (size - 80) // 2)
            byte = f.read(1)[0]
        damage(path, at + 80 + (size - 80) // 2, bytes([byte ^ 0x10]))
        checked = run([env.synod, "log", "check", n.dir])
        expect(checked.returncode == 1 and "damaged" in checked.stdout + checked.stderr, "log check:", checked)
        n.start()
        expect(n.ended() == 1, "the exit status is not 1")
        last = n.log_text().strip().splitlines()[-1]
        expect("corrupt" in last or "damaged" in last, "the log does not name the problem:", last)
        expect(os.path.basename(path) in last, "the log does not name the file:", last)
        expect("`synod recover`" in last and "`synod recover --set-aside`" in last, "the log does not say what to do:", last)
        load.wait_progress(50)
    load.check(c.others(n)[0])


@scenario(real_timers=True)
def a_failed_wal_write_stops_the_node_and_the_others_continue(env):
    c = env.cluster()
    n = env.rng.choice(c.nodes)
    n.extra = ["--fault", "write-eio-after=400"]
    c.up()
    with Load(c.nodes) as load:
        expect(n.ended(30) == 1, "the exit status is not 1")
        last_line = n.log_text().strip().splitlines()[-1]
        expect("nput/output error" in last_line and "log" in last_line, "the log does not name the cause:", last_line)
        load.wait_progress(100)
        n.extra = []
        n.start()
        c.wait_ready()
        load.wait_progress(100)
    load.check(n)
    c.expect_equal_digests()


@scenario(real_timers=True)
def a_node_that_lost_its_disk_returns_with_a_new_id(env):
    """With its old id and an empty directory, the node could vote twice."""
    c = env.cluster().up()
    with Load(c.nodes) as load:
        load.wait_progress(100)
        n = env.rng.choice(c.nodes)
        n.kill()
        shutil.rmtree(n.dir)
        n.start()
        until(30, "the node has a new id", lambda: n.status()["cluster"]["self"] == 4)
        load.wait_progress(100)
    load.check(n)


@scenario(limit=90, real_timers=True)
def a_full_disk_rejects_writes_until_space_is_freed(env):
    """Fills a small file system. Writes fail with -OOM while reads and deletes work. Writes succeed
    again after space is freed.
    """
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=360m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster(nodes=1, directory=f"{small}/c", log_mib=64).up()
    n = c.nodes[0]
    value = random.Random(5).randbytes(256 * KIB)
    with open(f"{small}/ballast", "wb") as ballast:
        os.posix_fallocate(ballast.fileno(), 0, 80 * MIB)
    done = fill(n, value)
    expect(len(done) >= 100, f"only {len(done)} writes before the disk was full: {n.log_text()[-300:]}")
    with n.conn() as conn:
        for at in range(0, len(done), 50):
            got = conn.pipeline([("GET", k) for k in done[at:at + 50]])
            expect(all(v == value for v in got), "a read on a full disk returned a wrong value")
        for i in range(20):
            reply = conn.do("SET", f"more{i}", value)
            expect(isinstance(reply, Err) and reply.startswith("OOM"), "a write to a full disk returned", reply)
        deleted = done[:len(done) // 2]
        for k in deleted:
            reply = conn.do("DEL", k)
            expect(reply == 1, "a delete on a full disk returned", reply)
        expect(conn.do("EXISTS", deleted[0]) == 0)
    expect("full" in n.log_text(), "the log does not report the full disk:", n.log_text()[-300:])
    n.kill()
    n.start()
    c.wait_ready()
    expect(n.do("GET", done[-1]) == value, "an acknowledged write is missing after a restart on the full disk")
    os.unlink(f"{small}/ballast")
    until(20, "writes are accepted after space is freed", lambda: n.do("SET", "again", value) == b"OK")
    n.kill()
    n.start()
    c.wait_ready()
    with n.conn() as conn:
        for k in done:
            expect(conn.do("GET", k) == (None if k in deleted else value), f"{k} is wrong after a full disk and a restart")
        expect(conn.do("GET", "again") == value)


@scenario(limit=60, real_timers=True)
def a_node_restarts_while_another_program_takes_all_free_space(env):
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=100m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster(nodes=1, directory=f"{small}/c", log_mib=8).up()
    n = c.nodes[0]

    def take_all_space():
        with open(f"{small}/ballast", "ab", buffering=0) as ballast, contextlib.suppress(OSError):
            while True:
                ballast.write(bytes(MIB))

    def flush_has_failed():
        take_all_space()
        return "flushing the memtable failed" in n.log_text()

    for i in range(3):
        expect(n.do("SET", i, "value") == b"OK")
    until(20, "a flush finds the disk full", flush_has_failed)
    for i in range(2):
        n.kill()
        take_all_space()
        n.start()
        until(20, "the node serves reads", lambda: n.alive() and n.status() and n.do("GET", 2) == b"value")
        expect(str(n.do("SET", "more", "value")).startswith("OOM"), "a write to a full disk was accepted")
        expect(n.do("DEL", i) == 1, "a delete on a full disk failed")
    os.unlink(f"{small}/ballast")
    until(20, "writes are accepted after space is freed", lambda: n.do("SET", "more", "value") == b"OK")


def fill(node, value):
    """Writes until the disk stays full: writes are rejected, the memtables are flushed, and no flush
    or merge has changed the engine for three seconds. Returns the acknowledged keys.
    """
    done, refused, engine = [], None, None
    with node.conn(20) as conn:
        for i in range(20000):
            reply = conn.do("SET", f"{{{i % 97}}}{i}", value)
            if not isinstance(reply, Err):
                done.append(f"{{{i % 97}}}{i}")
                refused = None
                continue
            expect(reply.startswith("OOM"), "unexpected error:", reply)
            info = dict(line.split(b":", 1) for line in conn.do("INFO").splitlines() if b":" in line)
            before, engine = engine, [info[name] for name in (b"engine_ingests", b"engine_disk_bytes")]
            busy = int(info[b"memtable_bytes"]) > MIB or int(info[b"engine_compactions_running"])
            refused = time.monotonic() if busy or engine != before or not refused else refused
            if time.monotonic() > refused + 3:
                return done
            time.sleep(0.01)
    raise AssertionError("the disk never filled up")


@scenario(limit=60, tag="slow")
def one_full_disk_of_three_loses_no_write_and_hangs_no_client(env):
    """The node with the full disk replies -OOM for the groups that it leads, or transfers their
    leadership. No acknowledged write is lost and no client hangs.
    """
    small = f"{env.dir}/small"
    os.mkdir(small)
    if run(["mount", "-t", "tmpfs", "-o", "size=280m", "synod-test", small]).returncode != 0:
        raise Skip("a small file system cannot be mounted here")
    env.cleanup(lambda: run(["umount", "-l", small]))
    c = env.cluster()
    n = c.nodes[0]
    n.dir = f"{small}/data"
    c.up()
    with Load(c.nodes, threads=4, value=random.Random(6).randbytes(100 * KIB), tag="f") as load:
        until(40, "the small disk is full", lambda: "full" in n.log_text() or load.fault or not n.alive())
        expect(n.alive(), "the node with the full disk exited:", n.log_text()[-300:])
        time.sleep(2)
    for key in (k for t, done in enumerate(load.acknowledged) for k in [load.key(t, i) for i in done[-5:]]):
        for other in c.nodes:
            reply = other.do("GET", key)
            expect(reply == load.value, f"{key} through node {other.number} reads", repr(reply)[:100])
    load.check(c.nodes[1])
    expect(set(load.replies) <= {"OOM", "TRYAGAIN", "UNKNOWN"}, "answers", load.replies)


@scenario(limit=120, tag="slow", real_timers=True)
def a_node_with_a_slow_disk_gives_up_its_leaderships(env):
    c = env.cluster()
    n = env.rng.choice(c.nodes)
    n.extra = ["--fault", "dsync-delay-ms=100"]
    c.up(seconds=30)
    with Load(c.nodes) as load:
        load.wait_progress(200, seconds=30)
        until(60, "the node logs that its disk is slow", lambda: "log device is slow" in n.log_text())
        until(60, "the node with the slow disk leads no group", lambda: n.status() and not any(
            g["leader"] == n.number for g in c.others(n)[0].status()["groups"]))
        load.wait_progress(50, seconds=30)
    load.check(n)
    c.expect_equal_digests()


# ---- clocks ----

@scenario(tag="slow")
def clock_jumps_neither_lose_writes_nor_revive_expired_keys(env):
    """The nodes' wall clocks jump independently by hours, for less than the minute after which the
    cluster would accept a jump. Leases are unaffected, keys keep their TTL, and expired keys stay
    expired.
    """
    c = env.cluster()
    clocks = [Clock(env, n) for n in c.nodes]
    c.up()
    keys = [f"t{i}" for i in range(30)]
    for k in keys:
        expect(c.any().do("SET", k, "v", "EX", "1000") == b"OK")
        expect(c.any().do("SET", f"dead-{k}", "v", "PX", "1") == b"OK")
        expect(c.any().do("SET", f"for-ever-{k}", "v") == b"OK")
    leaders, since = None, time.monotonic()
    # wait until leader balancing after the bootstrap has finished
    while time.monotonic() < since + 3:
        now = [g["leader"] for g in c.nodes[0].status()["groups"]]
        if now != leaders:
            leaders, since = now, time.monotonic()
        time.sleep(0.1)
    hours = 3600
    with Load(c.nodes, pause=0.001) as load:
        for jumps in ((2, 2, 2), (-3, 2, -1), (0, 0, 0), (0.0001, -0.0002, 48), (0, 0, 0)):
            for clock, jump in zip(clocks, jumps):
                clock.jump(jump * hours)
            load.wait_progress(50)
            for n in c.nodes:
                late = int(n.do("TIME")[0]) - time.time()
                expect(abs(late) < 5, f"node {n.number}'s time is off by {late:.1f} s after jumps of", jumps)
                for k in keys:
                    expect(n.do("GET", f"dead-{k}") is None, f"dead-{k} had expired, and node {n.number} shows it again after jumps of", jumps)
                    expect(n.do("GET", k) == b"v", f"{k} has a TTL of 1000 s but is missing through node {n.number} after jumps of", jumps)
                    expect(n.do("GET", f"for-ever-{k}") == b"v", f"for-ever-{k} through node {n.number}")
    load.check(c.nodes[0])
    expect(load.stall < 2, f"a client waited {load.stall:.1f} s; leases must not depend on the wall clock")
    expect([g["leader"] for g in c.nodes[0].status()["groups"]] == leaders, "leaders changed because a wall clock jumped")
    c.expect_equal_digests()


def check_first_setting(env, behind_s):
    c = env.cluster(nodes=1)
    n = c.nodes[0]
    clock = Clock(env, n)
    clock.jump(-behind_s)
    c.up()
    ends = time.time() + 300
    expect(n.do("SET", "lock", "v", "NX", "EX", "300") == b"OK")
    expect(n.do("IDEMPOTENT", "once", "PX", "300000", "INCR", "n") == 1)
    expect(n.do("SET", "ticket", "v", "EXAT", str(int(time.time()) - 3500)) == b"OK")
    expect(n.do("EXISTS", "ticket") == 1)
    clock.jump(0)
    until(90, "the absolute expiry time passes", lambda: n.do("EXISTS", "ticket") == 0)
    c.restart_all()
    at = until(20, "the node serves", lambda: n.do("EXPIRETIME", "lock"))
    expect(ends - 1 <= at <= time.time() + 301, f"the lock ends at {at} instead of {ends}")
    expect(n.do("IDEMPOTENT", "once", "PX", "300000", "INCR", "n") == 1)


@scenario()
def a_lock_and_a_token_outlast_the_setting_of_a_clock_in_1970(env):
    check_first_setting(env, time.time() - 30)


@scenario(tag="slow")
def a_lock_and_a_token_outlast_the_setting_of_a_stale_clock(env):
    check_first_setting(env, 3600)


if __name__ == "__main__":
    sys.exit(main())
