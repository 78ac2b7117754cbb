#!/usr/bin/env python3
"""TLS between nodes with the cluster secret as the key, and the rejection of a plaintext handshake.

Usage: peer_tls.py SYNOD
"""
import contextlib
import ctypes
import hmac
import os
import pathlib
import select
import socket
import struct
import sys
import threading

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import Authority
from harness import expect, main, run, scenario, until

TLS = b"\x16"  # the first byte of a TLS connection
AUTH, WIRE_VERSION = 19, 9


def with_secret(env, **kwargs):
    c = env.cluster(groups=1, log_mib=8, **kwargs)
    c.security_args = ["--secret-file", c.secret_file()]
    return c


def peer_address(n, host="127.0.0.1"):
    return host, n.port + 10000


def answers_the_plaintext_handshake(n):
    """Sends the challenge with which that handshake begins."""
    xxh3 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
    xxh3.restype, xxh3.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]
    challenge = os.urandom(32)

    def reply():  # retried, because the listener of a killed process may still reset a connection
        with socket.create_connection(peer_address(n), 30) as conn:
            conn.sendall(struct.pack("<I2sBBQ", 32, b"sy", AUTH, WIRE_VERSION, xxh3(challenge, 32, AUTH)) + challenge)
            return [conn.recv(16)]
    return until(30, "the node answers or closes the connection", reply)[0][6:7] == bytes([AUTH])


class Proxy:
    """Forwards connections from `address` to `target`. While `rejects_tls` is set, it closes TLS
    connections at once.
    """

    def __init__(self, env, address, target, rejects_tls=False):
        self.target, self.rejects_tls = target, rejects_tls
        self.open, self.ended = {}, []  # the first byte of each connection
        self.listener = until(20, "the address is free", lambda: socket.create_server(address))
        env.cleanup(lambda: self.listener.shutdown(socket.SHUT_RDWR))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError), self.listener:
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, conn):
        with contextlib.suppress(OSError), conn:
            first = self.open[conn] = conn.recv(1, socket.MSG_PEEK)
            if first == TLS and self.rejects_tls:
                conn.shutdown(socket.SHUT_WR)
                while conn.recv(1 << 16):
                    pass
            else:
                self.forward(conn)
        self.ended.append(self.open.pop(conn, b""))

    def forward(self, conn):
        with socket.create_connection(self.target) as other:
            while True:
                source = select.select([conn, other], [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                (other if source is conn else conn).sendall(data)

    def plaintext_count(self):
        return sum(first not in (TLS, b"") for first in list(self.open.values()))


def join_behind_proxy(env, c):
    n = c.newcomer(c.nodes[0])
    proxy = Proxy(env, peer_address(n, "127.0.0.2"), peer_address(n))
    n.extra = ["--announce", f"127.0.0.2:{n.port}"]
    c.joined(n.start())
    return n, proxy


@scenario(real_timers=True, tag="ci")
def the_plaintext_handshake_is_refused_also_after_a_restart_and_without_a_map(env):
    c = with_secret(env, nodes=2)
    n = c.nodes[0].start()
    expect(not answers_the_plaintext_handshake(n), "accepted before the cluster has formed")
    c.nodes[1].start()
    ring = pathlib.Path(n.dir, "ring")
    until(30, "the node has saved a cluster map", ring.exists)
    expect(not answers_the_plaintext_handshake(n))
    until(20, "the node logs the reason", lambda: "uses a plaintext handshake" in n.log_text())
    c.kill_all()
    expect(not answers_the_plaintext_handshake(n.start()), "accepted after a restart")
    n.kill()
    ring.unlink()
    expect(not answers_the_plaintext_handshake(n.start()), "accepted without a cluster map")


@scenario(backends=("epoll",), real_timers=True)
def a_node_does_not_fall_back_to_plaintext_also_after_a_restart(env):
    c = with_secret(env, nodes=1, spares=1).up()
    stopped, n = c.nodes[0], c.joined(c.newcomer().start())
    stopped.kill()
    proxy = Proxy(env, peer_address(stopped), peer_address(n), rejects_tls=True)
    until(30, "the node redials", lambda: len(proxy.ended) >= 3)
    n.kill()
    count = len(proxy.ended)
    n.start()
    until(30, "the node redials after a restart", lambda: len(proxy.ended) >= count + 4)
    expect(set(proxy.ended) <= {TLS, b""} and not proxy.plaintext_count(), proxy.ended)
    until(20, "the node logs the reason", lambda: "does not accept TLS with the cluster secret" in n.log_text())


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_forwarded_connection_does_not_replace_the_connection_to_another_node(env):
    c = with_secret(env, nodes=1, spares=2).up()
    target, proxy = join_behind_proxy(env, c)
    stopped = c.joined(c.newcomer().start())
    stopped.kill()
    forwarder = Proxy(env, peer_address(stopped), peer_address(target))

    def survives():  # a busy machine may also end a connection, so this is repeated
        before, count = set(proxy.open.copy()), len(forwarder.ended)
        until(30, "connections are forwarded", lambda: len(forwarder.ended) >= count + 8)
        return before and before <= set(proxy.open.copy())
    until(30, "the first node's connection outlives forwarded ones", survives)


@scenario(backends=("epoll",))
def another_tls_client_needs_the_documented_key(env):
    c = with_secret(env, nodes=1).up()
    secret = pathlib.Path(c.security_args[1]).read_bytes().strip()
    key, identity = (hmac.digest(secret, b"synod peer " + label, "sha256").hex() for label in (b"key", b"identity"))

    def connects(*args):
        return run(["openssl", "s_client", "-connect", c.any().peer, *args]).returncode == 0
    expect(connects("-psk_identity", identity[:32], "-psk", key))
    expect(not connects("-psk_identity", identity[:32], "-psk", os.urandom(32).hex()), "the identity alone is accepted")
    expect(not connects("-psk_identity", identity[:32], "-psk", key, "-tls1_2"), "TLS 1.2 is accepted")
    expect(not connects(), "a client without a key is accepted")


@scenario(backends=("epoll",), real_timers=True)
def a_certificate_does_not_replace_the_secret_and_tls_cluster_still_checks_both(env):
    c = with_secret(env, nodes=1, spares=1)
    certificates = [*Authority(env).server_args(), "--tls-cluster", "yes"]
    c.nodes[0].extra = certificates
    n = c.up().newcomer().start()
    until(20, "the node rejects the member's certificate", lambda: "the same --tls-cluster" in n.log_text())
    n.kill()
    right, c.security_args = c.security_args, ["--secret-file", c.secret_file("another")]
    n.start(*certificates)
    until(20, "the member rejects the node's secret", lambda: "same --secret-file" in n.log_text())
    n.kill()
    c.security_args = right
    c.joined(n.start(*certificates))


@scenario(backends=("epoll",))
def migrate_reaches_a_target_without_tls(env):
    source, target = with_secret(env, nodes=1).up(), env.cluster(nodes=1, groups=1, log_mib=8).up()
    expect(source.execute("SET", "k", "v") == source.execute("MIGRATE", *target.any().address, "k", 0, 30000) == b"OK")
    expect(target.execute("GET", "k") == b"v")


if __name__ == "__main__":
    sys.exit(main())
