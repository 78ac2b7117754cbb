#!/usr/bin/env python3
"""TLS for clients and between nodes, with and without faults.

Usage: tls.py SYNOD [--node-modules DIR]
"""
import os
import pathlib
import select
import signal
import socket
import ssl
import sys
import threading
import time

import redis

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import SHIFT, Authority
from harness import Conn, Load, encode, expect, free_ports, main, require_extension, run, scenario, until
from programs import npm_folder, tool


def secured(env, ca, *more, **kwargs):
    c, files = env.cluster(**kwargs), ca.server_args()
    for n in c.nodes:
        n.extra = [*files, "--tls-cluster", "yes", "--tls-port", str(n.port + SHIFT), *more]
    return c.up()


def expect_rejected(n, connect, why):
    def is_logged():
        try:
            expect(False, "the connection was accepted:", connect().do("PING"))
        except OSError:
            return why in n.log_text()
        return False
    until(10, f"the log contains '{why}'", is_logged, pause=0.3)


@scenario(limit=120, real_timers=True)
def small_and_large_values_pass_over_both_tls_versions_and_between_nodes(env):
    ca = Authority(env)
    c = secured(env, ca)
    silent, value = Conn((c.nodes[0].host, c.nodes[0].port + SHIFT), timeout=30), os.urandom(3 << 20)
    for n, version in zip(c.nodes, (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)):
        k = ca.conn(n, version=version)
        wrong = [(i, got) for i, got in enumerate(k.pipeline([("INCR", n.id)] * 5000), 1) if got != i]
        expect(not wrong and k.do("SET", "v", value) == b"OK", wrong[:2])
        expect({row[2][1] - SHIFT for row in k.topology("SLOTS")} <= {m.port for m in c.nodes})
        k.raw(encode(("GET", "v")) * 8 + encode(["QUIT"]))
        time.sleep(0.3)
        expect([k.reply() for _ in range(9)] == [value] * 8 + [b"OK"] and k.rest() == b"")
    c.nodes[2].kill()
    c.nodes[2].start()
    expect(c.wait_ready().execute("GET", "v", node=c.nodes[2]) == value and silent.rest() == b"")


@scenario(backends=("epoll",), real_timers=True)
def only_the_configured_versions_and_ciphers_are_used(env):
    ca = Authority(env)
    n = secured(env, ca, "--tls-protocols", "TLSv1.3", "--tls-ciphersuites", "TLS_AES_128_GCM_SHA256", nodes=1).nodes[0]
    expect(ca.conn(n).sock.cipher()[0] == "TLS_AES_128_GCM_SHA256")
    expect_rejected(n, lambda: ca.conn(n, version=ssl.TLSVersion.TLSv1_2), "unsupported protocol")
    n.kill()
    n.extra[-4:] = ["--tls-protocols", "TLSv1.2", "--tls-ciphers", "ECDHE+CHACHA20"]
    n.start()
    until(10, "the node uses TLS 1.2", lambda: ca.conn(n).sock.cipher()[0] == "ECDHE-ECDSA-CHACHA20-POLY1305")


@scenario()
def aborted_handshakes_and_plaintext_do_not_affect_other_clients(env):
    ca = Authority(env)
    n = secured(env, ca, nodes=1).nodes[0]
    k, hello = ca.conn(n), ssl.MemoryBIO()
    try:
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    except ssl.SSLWantReadError:
        hello = hello.read()
    for size in [*range(0, len(hello), 20), *[len(hello)] * 30]:
        with Conn((n.host, n.port + SHIFT)) as hasty, ca.conn(n) as changed:
            hasty.raw(hello[:size])
            os.write(changed.sock.fileno(), b"SET injected 1\r\n")
        expect(k.do("EXISTS", "injected") == 0)
    expect_rejected(n, lambda: Conn((n.host, n.port + SHIFT)), "wrong version number")
    until(10, "the broken connections are closed", lambda: b"connected_clients:1\r" in k.do("INFO", "clients"))


@scenario()
def unfinished_large_handshakes_use_bounded_memory_and_block_no_client(env):
    ca = Authority(env)
    n = secured(env, ca, nodes=1, groups=1).nodes[0]
    large, out = ssl.create_default_context(cafile=ca.dir / "ca.crt"), ssl.MemoryBIO()
    large.set_alpn_protocols([f"{i:0200}" for i in range(100)])  # a valid ClientHello of two records
    try:
        large.wrap_bio(ssl.MemoryBIO(), out, server_hostname=n.host).do_handshake()
    except ssl.SSLWantReadError:
        hello = out.read()
    slow, closed = [Conn((n.host, n.port + SHIFT)) for _ in range(300)], select.poll()
    for k in slow:
        k.raw(hello[:-1])
        closed.register(k.sock, select.POLLIN)
    until(9, "the handshakes beyond 32 MiB are closed", lambda: len(closed.poll(0)) >= 100)  # all time out after 10 s
    expect("too many large handshakes" in n.log_text() and ca.conn(n).do("PING") == b"PONG")
    for k in slow:
        k.close()
    until(20, "a large handshake succeeds again", lambda: Conn((n.host, n.port + SHIFT), tls=large).do("PING") == b"PONG")


@scenario(backends=("epoll",), real_timers=True)
def a_certificate_selects_its_user_and_each_bad_one_logs_its_own_reason(env):
    ca = Authority(env)
    ann, revoked = ca.issue("ann"), ca.issue("revoked")
    ca.openssl("ca -config conf -revoke revoked.crt")
    ca.openssl("ca -config conf -gencrl -crldays 9 -out crl")
    n = secured(env, ca, "--tls-auth-clients", "yes", "--tls-auth-clients-user", "CN", "--tls-crl-file", f"{ca.dir}/crl", nodes=1).nodes[0]
    n.do("ACL", "SETUSER", "ann", "on", "+acl")
    expect(ca.conn(n, ann).do("ACL", "WHOAMI") == b"ann")
    past, future = "-startdate 200101000000Z -enddate 210101000000Z", "-startdate 480101000000Z -enddate 490101000000Z"
    for own, shift, why in ((None, SHIFT, "did not return a certificate"), (revoked, SHIFT, "revoked"), (ca.issue("old", when=past), SHIFT, "has expired"),
                            (Authority(env, "theirs").issue("ann"), SHIFT, "issuer"), (ann, 10000, "purpose"), (ca.issue("any", None), 10000, "node certificate")):
        expect_rejected(n, lambda own=own, shift=shift: ca.conn(n, own, shift), why)
    for count, when in enumerate((past, future), 1):
        ca.server_args(when=when)
        reply = n.do("CONFIG", "SET", "tls-cert-file", f"{ca.dir}/node.crt")
        expect("node.crt" in str(reply) and "clock" in str(reply), reply)
        n.kill()
        n.start().cluster.wait_ready()
        expect(n.log_text().count("clock; starting anyway") == count, "the node has not warned at startup")


@scenario(backends=("epoll",), real_timers=True)
def certificates_are_reloaded_without_a_restart(env):
    ca = Authority(env)
    n = secured(env, ca, nodes=1).nodes[0]
    k, status = ca.conn(n), [env.synod, "status", "--at", f"{n.host}:{n.port}"]
    expect("this port uses TLS" in run([env.synod, "status", "--at", f"{n.host}:{n.port + SHIFT}"]).stderr)
    expect("expires in" in n.log_text() and "expires in" in run(status).stdout)
    os.truncate(ca.dir / "node.crt", 200)
    n.signal(signal.SIGHUP)
    until(10, "the truncated certificate is rejected", lambda: "old certificates stay in use" in n.log_text())
    expect(ca.conn(n).sock.getpeercert() == k.sock.getpeercert())
    ca.server_args(when="-days 300")
    n.signal(signal.SIGHUP)
    until(10, "the node presents the new certificate", lambda: ca.conn(n).sock.getpeercert() != k.sock.getpeercert())
    expect(k.do("PING") == b"PONG" and "expires in" not in run(status).stdout)


@scenario(backends=("epoll",), real_timers=True)
def config_set_changes_tls_settings_atomically(env):
    ca = Authority(env)
    n = secured(env, ca, "--audit-log", env.dir + "/audit", nodes=1).nodes[0]
    k, (cert, key) = ca.conn(n), ca.issue("next", "serverAuth")
    ca.openssl("pkey -in next.key -out locked.key -aes256 -passout pass:sesame")
    locked, before = f"{ca.dir}/locked.key", k.do("CONFIG", "GET", "tls-*")
    for wrong in (["tls-cert-file", cert], ["tls-cert-file", cert, "tls-key-file", locked], ["tls-key-file", ""], ["tls-ca-cert-file", ""], ["tls-ciphers", "none"],
                  ["tls-auth-clients", "maybe"], ["tls-prefer-server-ciphers", "1"], ["tls-protocols", "TLSv1.3\0"], ["tls-crl-file", "x" * 5000],
                  ["tls-protocols", "TLSv1.2", "no-such", 1]):
        expect(k.do("CONFIG", "SET", *wrong).startswith("ERR") and k.do("CONFIG", "GET", "tls-*") == before, wrong)
    expect(ca.conn(n).sock.getpeercert() == k.sock.getpeercert())
    expect(k.do("CONFIG", "SET", "tls-cert-file", cert, "tls-key-file", locked, "tls-key-file-pass", "sesame", "tls-protocols", "TLSv1.2") == b"OK")
    n.signal(signal.SIGHUP)
    until(10, "the node reloads the new files", lambda: "reloaded the TLS certificates" in n.log_text())
    now = ca.conn(n).sock
    expect("next" in repr(now.getpeercert()) and now.version() == "TLSv1.2" and k.do("CONFIG", "GET", "tls-key-file")[1].decode() == locked)
    expect("sesame" not in repr(k.do("CONFIG", "GET", "*")) + pathlib.Path(env.dir, "audit").read_text("ascii"))
    expect(k.do("CONFIG", "SET", "tls-auth-clients", "yes", "tls-key-file", key) == b"OK")
    expect_rejected(n, lambda: ca.conn(n), "did not return a certificate")


@scenario(limit=120, backends=("epoll",), real_timers=True)
def the_ca_is_rotated_under_load_and_a_node_with_an_old_certificate_is_rejected(env):
    old, new, c = Authority(env), Authority(env, "new"), env.cluster()
    was, will = old.server_args()[1::2], new.server_args()[1::2]

    def install_certificates(n, own, *trusted):
        for name, files in (("crt", own[:1]), ("key", own[1:2]), ("ca", [t[2] for t in trusted])):
            pathlib.Path(f"{n.dir}.{name}").write_bytes(b"".join(pathlib.Path(f).read_bytes() for f in files))
        if n.alive():
            n.signal(signal.SIGHUP)

    for n in c.nodes:
        install_certificates(n, was, was)
        n.extra = ["--tls-cert-file", f"{n.dir}.crt", "--tls-key-file", f"{n.dir}.key", "--tls-ca-cert-file", f"{n.dir}.ca", "--tls-cluster", "yes"]
    with Load(c.up().nodes, threads=2, pause=0.01) as load:
        for step in ((was, was, will), (will, was, will), (will, will)):
            for n in c.nodes:
                install_certificates(n, *step)
            load.wait_progress()
    load.check(c.nodes[0])
    expect(not load.replies, load.replies)
    last = c.nodes[2]
    last.kill()
    install_certificates(last, was, was, will)
    last.start()
    until(20, "the peers reject the node", lambda: any("issuer" in n.log_text() for n in c.others(last)))
    expect(c.execute("SET", "k", "v") == b"OK")
    until(20, "the node reaches no peer", lambda: b"cluster_nodes_unreachable:2" in last.do("INFO", "cluster"))
    install_certificates(last, will, will)
    expect(c.wait_ready().execute("GET", "k", node=last) == b"v")


@scenario(backends=("epoll",))
def a_sentinel_gives_tls_ports_to_tls_clients(env):
    require_extension("sentinel")
    ca = Authority(env)
    c = secured(env, ca, "--tls-auth-clients", "no", groups=1)
    with ca.conn(c.nodes[2]) as secure, c.nodes[2].conn() as plain:
        for conn, shift in ((secure, SHIFT), (plain, 0)):
            ports = {b"%d" % (n.port + shift) for n in c.nodes}
            expect(conn.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] in ports)
            expect({row[row.index(b"port") + 1] for row in conn.do("SENTINEL", "SENTINELS", "mymaster")} < ports)
            conn.do("SUBSCRIBE", "+switch-master")
        until(20, "the master changes", lambda: c.nodes[2].do("SENTINEL", "FAILOVER", "mymaster") == b"OK")
        with_tls, without = secure.reply()[2].split(), plain.reply()[2].split()
        expect(all(int(with_tls[i]) == int(without[i]) + SHIFT for i in (2, 4)), with_tls, without)


def proxy(listener, port, traffic, corrupt_every=0):
    """Proxies connections to `port` and records the traffic. If `corrupt_every` is not 0, flips a
    bit after each interval of that many bytes.
    """
    def forward(source, sink):
        try:
            while data := source.recv(1 << 16):
                traffic.extend(data)
                flips = corrupt_every and len(traffic) % corrupt_every < len(data)
                sink.sendall(data[:-1] + bytes([data[-1] ^ 1]) if flips else data)
            sink.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass  # the cluster has stopped
    while True:
        ends = listener.accept()[0], socket.create_connection(("127.0.0.1", port))
        for way in (ends, ends[::-1]):
            threading.Thread(target=forward, args=way, daemon=True).start()


@scenario(backends=("epoll",), real_timers=True)
def an_eavesdropper_between_nodes_sees_no_plaintext(env):
    for args in ([], [*Authority(env).server_args(), "--tls-cluster", "yes"], ["--secret-file"]):
        c, traffic = env.cluster(nodes=1, groups=1, spares=1), bytearray()
        c.security_args = [*args, c.secret_file()] if args == ["--secret-file"] else args
        other = c.up().newcomer()
        threading.Thread(target=proxy, args=(socket.create_server(("127.0.0.2", other.port + 10000)), other.port + 10000, traffic), daemon=True).start()
        c.joined(other.start("--announce", f"127.0.0.2:{other.port}"))
        expect(c.execute("SET", "k", "planted" * 9000, node=c.nodes[0]) == b"OK" and c.execute("GET", "k", node=other))
        until(30, "the value has been replicated", lambda traffic=traffic: len(traffic) > 63000)
        expect((b"planted" in traffic) == (not args))
        c.down()


@scenario(limit=120, backends=("epoll",))
def traffic_modified_between_nodes_is_rejected(env):
    c, traffic = env.cluster(nodes=1, groups=1, spares=1), bytearray()
    c.security_args = [*Authority(env).server_args(), "--tls-cluster", "yes"]
    other = c.up().newcomer()
    threading.Thread(target=proxy, args=(socket.create_server(("127.0.0.2", other.port + 10000)), other.port + 10000, traffic, 100000), daemon=True).start()
    c.joined(other.start("--announce", f"127.0.0.2:{other.port}"))
    c.settled({}, replicas=2)
    for i in range(40):
        expect(c.execute("SET", i, "planted" * 1000) == b"OK")
    c.expect_equal_digests()
    expect(len(traffic) > 200000 and "bad record mac" in c.nodes[0].log_text() + other.log_text(), len(traffic), other.log_text())


@scenario(backends=("epoll",))
def client_and_http_traffic_cannot_be_read_or_modified(env):
    ca, n = Authority(env), env.cluster(nodes=1).nodes[0]
    n.start(*ca.server_args(), "--tls-only", "yes", "--http", f"127.0.0.1:{n.port + 1000}")
    k, context = until(20, "the node listens", lambda: ca.conn(n, shift=0)), ssl.create_default_context(cafile=ca.dir / "ca.crt")
    for port, args, answer in ((n.port, lambda v: encode(("SET", v[:7], v)) + b"QUIT\r\n", b"+OK"),
                               (n.port + 1000, lambda v: b"GET /metrics HTTP/1.1\r\nX: %s\r\n\r\n" % v, b"redis_up")):
        traffic, listener = bytearray(), socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=proxy, args=(listener, port, traffic), daemon=True).start()
        with Conn(listener.getsockname(), tls=context) as through:
            through.raw(args(b"planted" * 100))
            expect(answer in through.rest() and len(traffic) > 700 and b"planted" not in traffic and b"redis_up" not in traffic)
        traffic, listener = bytearray(), socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=proxy, args=(listener, port, traffic, 5000), daemon=True).start()
        with Conn(listener.getsockname(), tls=context) as through:
            through.raw(args(b"changed" * 1000))
            try:
                expect(False, "the corrupted request got a reply:", through.rest())
            except ssl.SSLError as error:
                expect("BAD_RECORD_MAC" in str(error), error)
    expect(k.do("KEYS", "*") == [b"planted"])


@scenario(backends=("epoll",))
def with_a_secret_a_server_certificate_of_the_ca_is_not_enough_to_join(env):
    c, certificate = env.cluster(nodes=1, groups=1, spares=1), [*Authority(env).server_args(), "--tls-cluster", "yes"]
    right = c.security_args = [*certificate, "--secret-file", c.secret_file()]
    n = c.up().newcomer()
    c.security_args = certificate
    n.start()
    until(20, "the log names the cause", lambda: "same --secret-file" in n.log_text())
    n.kill()
    expect(len(c.nodes[0].status()["nodes"]) == 1)
    c.security_args = right
    c.joined(n.start())


@scenario(limit=120, backends=("epoll",), real_timers=True)
def the_secret_is_rotated_node_by_node(env):
    c = env.cluster()
    old, new = c.secret_file("old"), c.secret_file("new")
    c.security_args = ["--secret-file", old, "--other-secret-file", new]
    c.up()
    for c.security_args in (["--secret-file", new, "--other-secret-file", old], ["--secret-file", new]):
        for n in c.nodes:
            n.kill()
            n.start()
            c.wait_ready()


@scenario(limit=270, backends=("epoll",))
def cluster_up_secure_accepts_clients_with_rediss_urls(env):
    where, port, home = npm_folder(env), free_ports(3), pathlib.Path(env.dir, "local")
    env.cleanup(lambda: run([env.synod, "cluster", "down", "--dir", home]))
    run([env.synod, "cluster", "up", "--secure", "--dir", home, "--port", str(port)], check=True)
    ca, app, admin = str(home / "secure/ca.crt"), *((home / "secure" / name).read_text().strip() for name in ("app", "admin"))
    url = f"rediss://app:{app}@127.0.0.1:{port}"
    own = {**os.environ, "NODE_EXTRA_CA_CERTS": ca, "SSL_CERT_FILE": ca, "SYNOD_CACERT": ca, "SYNOD_USER": "admin", "SYNOD_PASSWORD": admin}
    for command in (["redis-cli", "--cacert", ca, "-u", url, "incr", "n"],
                    ["node", "-e", f"new (require('ioredis-5'))('{url}').incr('n').then(() => process.exit())"],
                    ["node", "-e", f"require('redis-5').createClient({{url: '{url}'}}).connect().then(c => c.incr('n')).then(() => process.exit())"],
                    ["ruby", "-rredis", "-e", f"Redis.new(url: '{url}').incr('n')"],
                    ["php", "-r", f"require 'Predis/Autoloader.php'; Predis\\Autoloader::register(); (new Predis\\Client('{url}'))->incr('n');"],
                    [env.synod, "export", home / "all.rdb", "--at", f"127.0.0.1:{port}"]):
        run(command, cwd=where, env=own, check=True)
    run(["redis-cli", "--cacert", ca, "-u", f"rediss://admin:{admin}@127.0.0.1:{port}", "config", "set", "cluster-enabled", "yes"], check=True)
    expect(redis.RedisCluster.from_url(url, ssl_ca_certs=ca).incr("n") == 6)
    expect("NOAUTH" in run(["redis-cli", "--tls", "--cacert", ca, "-p", str(port), "get", "n"]).stdout)
    web = Conn(("127.0.0.1", port + 1000), tls=ssl.create_default_context(cafile=ca))
    web.raw(b"GET /metrics HTTP/1.1\r\n\r\n")
    expect(web.rest().startswith(b"HTTP/1.1 401"))


if __name__ == "__main__":
    sys.exit(main())
