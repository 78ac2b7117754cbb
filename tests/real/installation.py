#!/usr/bin/env python3
"""synod init, synod check, and the mistakes in a node's files that would strike at its next start.

Usage: installation.py SYNOD
"""
import json
import os
import pathlib
import shutil
import signal
import ssl
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import Authority
from harness import Conn, expect, free_ports, main, refused, run, scenario, until

HOSTS = [f"127.0.0.{i}" for i in (1, 2, 3, 4)]


class Site:
    """The directory of `synod init`, and nodes that run from its folders. Only the paths differ
    from a real installation, which package.sh tests.
    """

    def __init__(self, env, hosts=3):
        self.env, self.port, self.dir = env, free_ports(1), pathlib.Path(env.dir, "admin")
        self.dir.mkdir()
        self.printed = self.init(*HOSTS[:hosts], "--port", str(self.port), "--name", "db.example.com",
                                 "--backup-target", "/var/backups/synod").stdout
        self.nodes = env.cluster(addresses=[(host, self.port) for host in HOSTS]).nodes
        for n in self.nodes[:hosts]:
            self.install(n)

    def init(self, *args, check=True):
        return run([self.env.synod, "init", *args], cwd=self.dir, check=check)

    def install(self, n):
        n.etc = pathlib.Path(self.env.dir, "etc", n.host)
        shutil.copytree(self.dir / n.host, n.etc, dirs_exist_ok=True)
        for path, own in (("/etc/synod", n.etc), ("/var/log/synod", n.etc), ("/var/lib/synod", n.dir),
                          ("/var/backups/synod", f"{self.env.dir}/backups"), ("\nhttp ", "\nprofile small\n# ")):
            edit(n, path, str(own))
        n.command = lambda extra=(): [self.env.synod, "server", "--config", str(n.etc / "synod.conf"), *extra]

    def up(self):
        for n in self.nodes[:3]:
            n.start()
        self.await_safe(True)
        return self

    def synod(self, *args):
        return run(["sh", "-c", '. ./admin.env && "$@"', "sh", self.env.synod, *args], cwd=self.dir)

    def conn(self, n, user="app"):
        context = ssl.create_default_context(cafile=self.dir / "ca.crt")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        k = Conn(n.address, tls=context)
        expect(not user or k.do("AUTH", user, (self.dir / f"{user}.password").read_text().strip()) == b"OK")
        return k

    def serial(self, n):
        with self.conn(n) as k:
            return k.sock.getpeercert()["serialNumber"]

    def await_safe(self, safe, reason=""):
        def has_verdict():
            return any(line.startswith(f"safe to stop a node: {'yes' if safe else 'no'}") and reason in line
                       for line in self.synod("status").stdout.splitlines())
        until(60, f"safe to stop: {safe} {reason}", has_verdict, pause=0.2)

    def await_finding(self, text, present=True):
        until(30, f"doctor reports '{text}': {present}",
              lambda: (text in json.dumps(json.loads(self.synod("doctor", "--json").stdout)["findings"])) == present, pause=0.2)

    def files(self):
        return {path: path.read_bytes() for path in self.dir.rglob("*") if path.is_file()}


def edit(n, old, new):
    path = n.etc / "synod.conf"
    expect(old in path.read_text(), old)
    path.write_text(path.read_text().replace(old, new))


def reload_from(n, folder, *names):
    for name in names:
        shutil.copy(folder / name, n.etc)
    n.signal(signal.SIGHUP)


@scenario(limit=120, backends=("epoll",))
def a_prepared_cluster_is_private_and_admits_only_a_host_with_its_key_and_target(env):
    s = Site(env).up()
    expect("master.key" in s.printed and "ca.key" in s.printed and not list(s.dir.glob("*/ca.key")), s.printed)
    expect(s.conn(s.nodes[0], None).do("GET", "k").startswith("NOAUTH"))
    k = s.conn(s.nodes[1])
    expect(k.do("SET", "k", "a-private-value") == b"OK" and all(k.do(*args).startswith("NOPERM") for args in (["FLUSHALL"], ["FUNCTION", "FLUSH"])))
    until(30, "the backup works", lambda: "last restore point" in s.synod("status").stdout)
    links = s.synod("link", "--status", "--to", f"{HOSTS[0]}:{s.port}")
    expect("no link" in (links.stdout + links.stderr).lower(), links)
    s.init("--add", HOSTS[3])
    new = s.nodes[3]
    run([env.synod, "key", "generate", f"{env.dir}/other.key"], check=True)
    for old, mistake, reason in (("\nencryption-key-file", "\n#", "encryption is 'no' on this node"),
                                 ("\nbackup-target", "\n#", "backup-target is 'none' on this node"),
                                 ("\nseeds", f"\nencryption-key-file {env.dir}/other.key\nseeds", "lacks the master key")):
        s.install(new)
        edit(new, old, mistake)
        expect(new.start().ended(30) == 1 and reason in new.log_text(), new.log_text()[-400:])
        shutil.rmtree(new.dir)
    s.install(new)
    new.start()
    until(30, "the new host serves", lambda: s.conn(new).do("GET", "k") == b"a-private-value")
    found = run(["grep", "-rl", "a-private-value", env.dir])  # it may also report files that have just been renamed
    expect(not found.stdout, found)
    before = s.serial(new)
    s.init("--renew")
    for n in s.nodes:
        reload_from(n, s.dir / n.host, "node.crt", "node.key")
    until(10, "the certificate changes", lambda: s.serial(new) != before)
    expect(("DNS", "db.example.com") in s.conn(new).sock.getpeercert()["subjectAltName"])
    s.await_safe(True)
    until(30, "the refused disks leave no node behind", lambda: "4 of 4 nodes up" in s.synod("status").stdout, pause=0.2)


@scenario(backends=("epoll",))
def init_overwrites_nothing_and_rejects_bad_arguments(env):
    s = Site(env)
    before = s.files()
    expect(all(path.stat().st_mode & 0o077 == 0 for path in before))
    for args, text in ((["10.0.0.9"], "exists"), (["--add", "10.0.0.9", HOSTS[0]], "exists"), (["--renew", "10.0.0.9"], "--add"),
                       (["--add", "../a"], "not the IP"), (["--add", "a:1"], "--port"), (["--add", "0.0.0.0"], "not the IP"),
                       (["--add", "10.0.0.256"], "not the IP"), (["--add", "a", "A"], "twice"), (["a=x", "b"], "every host"),
                       (["a", "--backup-target", "/mnt"], "/var/backups/synod"), ([], "missing HOST")):
        done = s.init(*args, check=False)
        expect(done.returncode and text in done.stderr and s.files() == before, args, done.stderr)
    s.init("--renew"), s.init("--renew", HOSTS[0]), s.init("--add", "db4=east", "fd00::5=west")
    expect(set(before.values()) < set(s.files().values()))
    expect(f"announce db4:{s.port}\nzone east\nseeds {','.join(HOSTS[:3])}\nbootstrap no\n" in (s.dir / "db4/synod.conf").read_text())
    expect(f"listen [fd00::5]:{s.port}\n" in (s.dir / "fd00::5/synod.conf").read_text())
    shutil.copy(s.dir / "db4/node.key", s.dir / "ca.key")
    expect("not the key" in s.init("--renew", check=False).stderr)


@scenario(backends=("epoll",))
def check_finds_each_mistake_without_starting_the_node(env):
    s = Site(env, hosts=1)
    n = s.nodes[0]
    check = [env.synod, "check", *n.command()[2:]]
    expect("works" in run(check, check=True).stdout and not os.path.exists(n.dir) and not os.path.exists(f"{env.dir}/backups"))
    n.start()
    until(30, "the node serves", lambda: s.conn(n).do("SET", "k", "v") == b"OK")
    run(check, check=True)
    run([env.synod, "key", "generate", f"{env.dir}/other.key"], check=True)
    for option, value, text in (("encryption-key-file", f"{env.dir}/other.key", "wrong encryption key"),
                                ("tls-ca-cert-file", Authority(env).dir / "ca.crt", "no node could verify"),
                                ("tls-key-file", s.dir / "ca.key", "ca.key"), ("aclfile", s.dir / "names", "--aclfile"),
                                ("secret-file", s.dir / "names", "16 to 1024"), ("backup-target", s.dir / "names/x", "--backup-target"),
                                ("audit-log", s.dir / "missing/log", "--audit-log"), ("listen", "192.0.2.1:6379", "not an address of this")):
        refused([*check, f"--{option}", str(value)], text)


@scenario(limit=120, backends=("epoll",))
def stopping_is_unsafe_while_the_files_of_a_node_would_fail_at_its_next_start(env):
    s = Site(env).up()
    n, foreign = s.nodes[2], Authority(env)
    foreign.issue("node", "serverAuth", address=n.host)
    serial = s.serial(n)
    for mistake, text in ((lambda: edit(n, "\nseeds", "\nsedes"), "sedes"),
                          (lambda: edit(n, "\nbackup-target", "\n#"), "agreed-change backup-target"),
                          (lambda: edit(n, "\nlisten", "\n#"), "could not reach this node"),
                          (lambda: ((n.etc / "master.key").write_text("0" * 64), n.signal(signal.SIGHUP)), "wrong encryption key"),
                          (lambda: reload_from(n, s.dir / HOSTS[1], "node.crt", "node.key"), "not valid for this node's address"),
                          (lambda: reload_from(n, foreign.dir, "node.crt", "node.key"), "no node could verify")):
        mistake()
        s.await_finding(text)
        s.await_safe(False, "node 3 might not reconnect")
        expect(s.serial(n) == serial)
        s.install(n)
        s.await_safe(True)
    s.await_finding("next start", present=False)


@scenario(limit=120, backends=("epoll",))
def new_handshakes_reveal_a_certificate_that_only_its_own_node_trusts(env):
    s = Site(env).up()
    n, foreign = s.nodes[2], Authority(env)
    foreign.issue("node", "serverAuth", address=n.host)
    reload_from(n, foreign.dir, "node.crt", "node.key", "ca.crt")
    until(30, "the node warns", lambda: "a new connection to node 1 fails" in n.log_text())
    s.await_safe(False, "node 3")
    reload_from(n, s.dir / n.host, "node.crt", "node.key", "ca.crt")
    s.await_safe(True)


@scenario(backends=("epoll",))
def the_reported_expiry_covers_the_ca_and_a_revocation_list_near_its_end(env):
    ca = Authority(env)  # valid for 1,000 days
    n = env.cluster(nodes=1, groups=1).nodes[0]

    def days_left():
        return round((n.status()["cluster"]["certificate_expiry_s"] - int(n.do("TIME")[0])) / 86400)

    ca.openssl("ca -config conf -gencrl -crldays 7 -out crl")
    n.extra = [*ca.server_args(when="-days 2000"), "--tls-cluster", "yes", "--tls-crl-file", f"{ca.dir}/crl"]
    n.cluster.up()
    expect(days_left() == 1000)
    ca.openssl("ca -config conf -gencrl -crl_lastupdate 20200101000000Z -crldays 2 -out crl")
    n.signal(signal.SIGHUP)
    until(10, "the list counts", lambda: days_left() == 2)


if __name__ == "__main__":
    sys.exit(main())
