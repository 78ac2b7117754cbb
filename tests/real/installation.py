#!/usr/bin/env python3
"""synod init, synod check, and the mistakes in a node's files that would strike at its next start.

Usage: installation.py SYNOD
"""
import json
import os
import pathlib
import pwd
import re
import shutil
import signal
import ssl
import sys
import types

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import SHIFT, Authority
from harness import Conn, Load, Skip, expect, free_ports, main, refused, run, scenario, until
from ledger import time_text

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

    def run_script(self, n, *args, user=None):
        """Runs the folder's `install` on the node's own paths. The service manager only passes on a reload."""
        folder, stubs = (pathlib.Path(self.env.dir, name, n.host) for name in ("copy", "stubs"))
        shutil.copytree(self.dir / n.host, folder, dirs_exist_ok=True)
        stubs.mkdir(parents=True, exist_ok=True)
        for name, text in (("systemctl", f"case $1 in cat) cat synod.service;; reload-or-restart) kill -HUP {n.process and n.process.pid};; esac"),
                           ("id", "echo 0"), ("mountpoint", ""),
                           ("synod", f'[ $# = 1 ] && set check --config {n.etc}/synod.conf --user {user}; exec {self.env.synod} "$@"')):
            (stubs / name).write_text(f"#!/bin/sh\n{text}\n"), (stubs / name).chmod(0o755)
        shutil.copy(n.etc / "synod.conf", folder)
        script = (folder / "install").read_text()
        for old, new in (("/etc/synod", n.etc), ("/usr/bin/synod", self.env.synod), ("/var/lib/synod", n.dir), ("/var/log/synod", f"{n.dir}-log"), ("chown synod:", f"chown {user}:"),
                         ("-g synod", f"-g {pwd.getpwnam(user).pw_gid}" if user else "")):
            script = script.replace(old, str(new))
        (folder / "install").write_text(script)
        return run(["sh", folder / "install", *args], env={**os.environ, "PATH": f"{stubs}:{os.environ['PATH']}"})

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
    expect(k.do("SET", "k", "a-private-value") == b"OK" and all(k.do(*args).startswith("NOPERM") for args in (["FLUSHALL"], ["FUNCTION", "FLUSH"], ["DELMATCH", "*"])))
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
                       (["--add", "a=x"], "no zone"), (["--retire-ca"], "--replace-ca"), (["--replace-ca", HOSTS[0]], "all hosts"),
                       (["a", "--backup-target", "/mnt"], "/var/backups/synod"), ([], "missing HOST")):
        done = s.init(*args, check=False)
        expect(done.returncode and text in done.stderr and s.files() == before, args, done.stderr)
    s.init("--renew"), s.init("--renew", HOSTS[0]), s.init("--add", "db4", "fd00::5")
    expect(set(before.values()) < set(s.files().values()))
    expect(f"announce db4:{s.port}\nseeds {','.join(HOSTS[:3])}\nbootstrap no\n" in (s.dir / "db4/synod.conf").read_text())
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
def an_added_host_needs_a_zone_if_the_others_have_one(env):
    def init(*args):
        return run([env.synod, "init", *args], cwd=env.dir)
    init("10.0.0.1=a", "10.0.0.2=b", "10.0.0.3=c")
    expect("zones a b c" in init("--add", "10.0.0.4").stderr and not os.path.exists(f"{env.dir}/10.0.0.4"))
    expect("Warning" not in init("--add", "10.0.0.4=a").stdout and "zone aa" in init("--add", "10.0.0.5=aa").stdout)
    expect("\nzone a\n" in pathlib.Path(env.dir, "10.0.0.4/synod.conf").read_text())


# ---- missing volumes, and files of root ----


def needs_root(env):
    if os.geteuid():
        raise Skip("it needs root")
    os.chmod(env.dir, 0o755)


def mount_volume(env, path):
    os.makedirs(path, exist_ok=True)
    if run(["mount", "-t", "tmpfs", "-o", "size=200m,mode=755", "none", path]).returncode:
        raise Skip("it needs to mount a file system")
    env.cleanup(lambda: run(["umount", "-l", path]))
    os.mkdir(f"{path}/lost+found", 0o700)


@scenario(limit=180, backends=("epoll",))
def hosts_without_their_data_form_a_cluster_only_from_a_restore_or_on_purpose(env):
    s = Site(env).up()
    nodes = s.nodes[:3]
    records = [pathlib.Path(f"{n.dir}-host/cluster") for n in nodes]
    expect(s.conn(nodes[0]).do("SET", "k", "v") == b"OK")
    expect(s.synod("backup", "create").returncode == 0)
    source = "--from", f"{env.dir}/backups", "--encryption-key-file", "master.key"
    point = time_text(json.loads(s.synod("backup", "list", "--json", *source).stdout)["clusters"][0]["ranges"][-1]["to_ms"])
    first = records[0].read_text()

    def lose_data():
        for n in nodes:
            n.kill(), shutil.rmtree(n.dir), os.unlink(n.log_path)

    lose_data()
    records[0].unlink()  # the first seed is a new machine
    for n in nodes:
        n.start()
    until(30, "the first seed waits", lambda: "knows of an existing cluster" in nodes[0].log_text())
    until(30, "the others name their record", lambda: f"delete {records[1]} on every host" in nodes[1].log_text())
    records[0].write_text(first)
    nodes[0].kill(), nodes[0].start()  # its directory is no longer empty
    until(30, "the first seed waits again", lambda: "this host belongs to cluster" in nodes[0].log_text())

    lose_data()
    for n in nodes:
        done = s.synod("restore", *source, "--to", point, "--nodes", ",".join(HOSTS[:3]), "--node", n.host, "--dir", n.dir)
        expect(done.returncode == 0, done.stderr)
    expect(s.up().conn(nodes[0]).do("GET", "k") == b"v")
    expect(all(r.read_text().split()[1] == s.synod("status").stdout.split()[1] != first.split()[1] for r in records))

    lose_data()
    for record in records:
        record.unlink()
    expect(s.up().conn(nodes[0]).do("GET", "k") is None)


@scenario(backends=("epoll",))
def a_single_node_that_has_lost_its_data_does_not_start_empty(env):
    n = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    n.extra += ("--host-file", f"{env.dir}/host/cluster")
    n.cluster.up()
    n.kill(), os.rename(n.dir, f"{n.dir}-away")
    refused(n.command(), "this host belongs to cluster", f"delete {env.dir}/host/cluster")
    os.rename(f"{n.dir}-away", n.dir)
    pathlib.Path(env.dir, "host/cluster").write_text("damaged")
    n.cluster.up()
    expect(pathlib.Path(env.dir, "host/cluster").read_text().startswith("cluster "))


@scenario(limit=120, backends=("epoll",), real_timers=True)
def a_node_waits_for_its_volume_but_joins_with_a_new_one(env):
    needs_root(env)
    s = Site(env)
    n = s.nodes[2]
    mount_volume(env, n.dir)
    expect(s.up().conn(n).do("SET", "k", "v") == b"OK")
    n.kill(), run(["umount", "-l", n.dir], check=True)
    for command in n.command(), [env.synod, "check", *n.command()[2:]]:
        refused(command, f"no volume is mounted at {os.path.realpath(n.dir)}")
    expect(not os.listdir(n.dir))
    mount_volume(env, n.dir)
    n.start()
    until(60, "the old node is removed", lambda: "removing node 3" in s.nodes[0].log_text() and "3 of 3 nodes up" in s.synod("status").stdout)
    s.await_safe(True)
    expect(s.conn(n).do("GET", "k") == b"v" and "revoked" not in s.nodes[0].log_text())


@scenario(backends=("epoll",))
def install_takes_over_a_new_volume_and_check_finds_the_files_of_root(env):
    needs_root(env)
    s = Site(env, hosts=1)
    n = s.nodes[0]
    mount_volume(env, n.dir)
    for path in f"{n.dir}-host", f"{n.dir}-log", f"{env.dir}/backups":
        os.mkdir(path)
    shutil.chown(f"{n.dir}-host", "nobody"), shutil.chown(f"{env.dir}/backups", "nobody")
    edit(n, f"{n.etc}/audit.log", f"{n.dir}-log/audit.log")
    done = s.run_script(n, "--no-start", user="nobody")
    expect(done.returncode == 0, done.stderr)
    n.start("--user", "nobody")
    until(30, "the node serves", lambda: s.conn(n).do("SET", "k", "v") == b"OK")
    expect(s.synod("backup", "create").returncode == 0)
    n.kill()
    refused(n.command(), "belongs to the user", "--user")
    check = [env.synod, "check", *n.command()[2:]]
    for path in f"{n.dir}/ring", f"{n.dir}/engine/CURRENT", f"{n.dir}/engine", next(p for p in pathlib.Path(env.dir, "backups").iterdir() if p.name[0] != "."):
        shutil.chown(path, "root"), os.chmod(path, 0o700)
        for user in ["--user", "nobody"], []:
            refused(check + user, f"cannot use {path}", "chown -R")
        shutil.chown(path, "nobody")
    run(check + ["--user", "nobody"], check=True)


@scenario(backends=("epoll",))
def the_audit_log_is_synced_also_after_it_is_reopened(env):
    if not shutil.which("strace") or run(["strace", "true"]).returncode:
        raise Skip("strace does not work here")
    n = env.cluster(nodes=1, groups=1).nodes[0]
    audit, calls = pathlib.Path(env.dir, "audit"), pathlib.Path(env.dir, "calls")
    n.extra += ("--audit-log", str(audit))
    n.prefix = ["strace", "-D", "-f", "-y", "--seccomp-bpf", "-e", "trace=write,fdatasync", "-s", "999", "-o", str(calls)]
    n.cluster.up()
    for value in ("1001", "1002"):
        n.do("CONFIG", "SET", "timeout", value)
        until(30, "a sync follows the record", lambda: re.search(rf'timeout\\",\\"{value}.*fdatasync\(\d+<{audit}>', calls.read_text(), re.S))
        audit.rename(f"{audit}.{value}")
        n.signal(signal.SIGHUP)
        until(30, "the log is reopened", audit.exists)


@scenario(backends=("epoll",))
def the_logs_stay_within_their_size(env):
    n = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    audit, log = pathlib.Path(env.dir, "audit"), pathlib.Path(env.dir, "server")
    n.extra += ("--audit-log", str(audit), "--logfile", str(log), "--log-size", "8kb")
    with n.cluster.up().nodes[0].conn() as k:
        for i in range(300):
            k.do("CONFIG", "SET", "timeout", 1000 + i)
    old = pathlib.Path(f"{audit}.old").read_text()
    values = [int(e["what"][3]) for e in map(json.loads, (old + audit.read_text()).splitlines()) if e["event"] == "admin"]
    expect(4096 <= len(old) < 5000 and audit.stat().st_size < 5000 and values == list(range(values[0], 1300)), len(old), values)
    until(30, "the server log is rotated", lambda: n.do("PING") and os.path.exists(f"{log}.old") and log.stat().st_size < 4096)


@scenario(limit=120, backends=("epoll",))
def doctor_reports_a_node_with_another_password_while_that_option_counts(env):
    c = env.cluster(nodes=2, groups=1, log_mib=8)
    for n in c.nodes:
        n.extra += ("--requirepass", f"password-{n.number}")
        n.start()

    def differs(password):
        report = run([env.synod, "doctor", "--at", f"{n.host}:{n.port}"], env={**os.environ, "SYNOD_PASSWORD": password}).stdout
        expect("nodes answered" in report, report)
        return "differ in requirepass" in report
    until(30, "doctor reports it", lambda: differs(f"password-{n.number}"))
    with Conn(n.address) as k:
        expect(k.pipeline([("AUTH", f"password-{n.number}"), ("CONFIG", "SET", "requirepass", "common")]) == [b"OK"] * 2)
    expect(not differs("common"))


# ---- removed hosts, and a new CA ----


def peer_port_accepts(n, folder):
    """Returns true if the node keeps a connection with the folder's certificate open for a probe."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(folder / "node.crt", folder / "node.key")
    with Conn((n.host, n.port + 10000), tls=context) as k:
        try:
            k.sock.sendall(b"\xff" * 64)
            k.sock.recv(1)
        except ssl.SSLError as error:
            return "ALERT" not in str(error)
    return True


@scenario(limit=180, backends=("epoll",))
def a_removed_host_cannot_return_with_any_of_its_certificates(env):
    s = Site(env).up()
    s.init("--add", HOSTS[3])
    n, member, first = s.nodes[3], s.nodes[0], pathlib.Path(env.dir, "first")
    s.install(n), shutil.copytree(n.etc, first)

    n.start()
    until(30, "the host records its certificate", lambda: "certificate is recorded" in n.log_text())
    s.init("--renew", n.host)
    expect(s.run_script(n).returncode == 0)
    until(30, "the host records the next one", lambda: n.log_text().count("certificate is recorded") == 2)
    expect(peer_port_accepts(member, first) and peer_port_accepts(member, n.etc))
    for step in "drain", "remove":
        expect(s.synod("node", step, "4", "--wait").returncode == 0)
    until(30, "all members know", lambda: all(m.log_text().count("is revoked") == 2 for m in s.nodes[:3]))
    s.await_safe(True)
    n.kill(), shutil.rmtree(n.dir)
    for m in s.nodes[:3]:
        m.signal(signal.SIGTERM), m.ended()
    member.start()  # alone, so that it has only its own disk
    until(30, "the revocation has survived", lambda: not peer_port_accepts(member, first) and not peer_port_accepts(member, n.etc))
    for m in s.nodes[1:3]:
        m.start()
    n.start()
    until(30, "the host learns the remedy", lambda: "synod init --renew HOST" in n.log_text())
    s.await_safe(True)
    expect("3 of 3 nodes up" in s.synod("status").stdout)
    s.init("--renew", n.host)
    n.kill(), s.install(n), n.start()
    until(60, "a new certificate admits it", lambda: "4 of 4 nodes up" in s.synod("status").stdout)


@scenario(limit=120)
def a_removal_ends_the_client_connections_that_use_the_hosts_certificate(env):
    ca, c = Authority(env), env.cluster(nodes=1, groups=1, log_mib=8, spares=1)

    def secure(n):
        n.own = ca.issue(f"node{n.number}", "serverAuth,clientAuth")
        n.extra += ("--tls-cert-file", n.own[0], "--tls-key-file", n.own[1], "--tls-ca-cert-file", f"{ca.dir}/ca.crt", "--tls-cluster", "yes",
                    "--tls-port", str(n.port + SHIFT), "--tls-auth-clients", "yes", "--io-threads", "2")
        return n

    def works(k):
        try:
            return k().do("PING") == b"PONG"
        except (OSError, EOFError):
            return False
    member = secure(c.nodes[0])
    until(30, "the setting applies", lambda: (member.alive() or c.up()) and member.do("SYNOD", "SET", "replicas", 1) == b"OK")
    leaver = c.joined(secure(c.newcomer()).start())
    until(30, "the host records its certificate", lambda: "certificate is recorded" in leaver.log_text())
    stolen, other = ca.conn(member, leaver.own), ca.conn(member, ca.issue("app"))
    expect(all(works(lambda: stolen) for _ in range(20)))
    for step in "drain", "remove":
        run([env.synod, "node", step, str(leaver.id), "--wait", "--at", f"{member.host}:{member.port}"], check=True)
    until(30, "the open connection ends", lambda: not works(lambda: stolen))
    expect(not works(lambda: ca.conn(member, leaver.own)) and works(lambda: other))


@scenario(limit=240, backends=("epoll",))
def the_ca_is_replaced_under_load_without_an_error(env):
    s = Site(env).up()
    nodes, old, clients = s.nodes[:3], pathlib.Path(env.dir, "old"), Authority(env)
    shutil.copytree(s.dir / HOSTS[0], old)
    for n in nodes:
        with open(n.etc / "ca.crt", "a", encoding="ascii") as trusted:
            trusted.write((clients.dir / "ca.crt").read_text())
        n.signal(signal.SIGHUP)
    old_client, password = ssl.create_default_context(cafile=old / "ca.crt"), (s.dir / "app.password").read_text().strip()
    old_client.verify_flags |= ssl.VERIFY_X509_STRICT

    def connect(n, timeout):
        k = Conn(n.address, timeout, old_client)
        expect(k.do("AUTH", "app", password) == b"OK")
        return k
    targets = [types.SimpleNamespace(conn=lambda timeout=30, n=n: connect(n, timeout), alive=n.alive) for n in nodes]
    with Load(targets, threads=3, pause=0.01, reconnect_every=5) as load:
        for step in "--replace-ca", "--retire-ca":
            s.init(step)
            expect(s.init(step, check=False).returncode, step, "was repeated")
            for n in nodes:
                before = s.serial(n)
                done = s.run_script(n)
                expect(done.returncode == 0, done.stderr)
                until(30, "the certificate changes", lambda: s.serial(n) != before)
                expect(all(peer_port_accepts(a, b.etc) for a in nodes for b in nodes))
                s.await_finding("differ in tls-ca-cert-file", n is not nodes[-1])
                s.await_safe(True)
                load.wait_progress()
    load.check(targets[0], at_least=100)
    expect(not load.replies, load.replies)
    expect(not any(peer_port_accepts(n, old) for n in nodes))
    expect(all((n.etc / "ca.crt").read_text() == (s.dir / "ca.crt").read_text() + (clients.dir / "ca.crt").read_text() for n in nodes))
    nodes[0].signal(signal.SIGTERM), nodes[0].ended(), nodes[0].start()
    s.await_safe(True)
    s.init("--replace-ca")
    expect(s.run_script(nodes[0]).returncode == 0)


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
