#!/usr/bin/env python3
"""Causes the findings of `synod doctor` that need real processes, follows their advice, and sees them
clear. tests/node/remedy.h does the same for the others.

Usage: remedies.py SYNOD [--clock SO]
"""
import functools
import os
import pathlib
import shutil
import signal
import struct
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from advice import remedy
from authority import SHIFT, Authority
from harness import Skip, expect, main, run, until
from open_release import unpack


def single(env, *args, **how):
    c = env.cluster(nodes=1, groups=1, log_mib=8, **how)
    c.nodes[0].extra = list(args)
    return c.up().nodes[0]


def restart(n, *args):
    n.kill()
    n.extra = list(args)
    n.start()


@remedy("no-answer")
def a_node_that_does_not_run_is_started(env, advice):
    n = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    advice.expect(n, "start the node")
    n.start()


@remedy("node-down", tag="slow", real_timers=True)
def a_replaced_host_is_removed_with_the_printed_command(env, advice):
    c = env.cluster(groups=1, log_mib=8, spares=1).up()
    until(30, "the cluster map is written", lambda: c.nodes[0].status()["cluster"]["epoch"])
    c.nodes[2].pause()  # like a machine that is gone, it rejects no connection
    c.joined(c.newcomer(c.nodes[0]).start())
    advice.expect(c.nodes[0], "If the host is gone")
    advice.run("synod node remove")


@remedy("upgrade-unfinished")
def an_upgrade_is_finished_with_the_printed_command(env, advice):
    c, _ = unpack(env, "0.13")
    advice.expect(c.nodes[0].start(), "Upgrade all nodes")
    for n in c.nodes[1:]:
        n.start()
    until(30, "the node serves", lambda: c.nodes[0].do("EXISTS", "absent") == 0)
    advice.run("synod upgrade finish")


@remedy("caller-clock")
def the_clock_of_the_operators_machine_is_set(env, advice):
    if not env.options.clock:
        raise Skip("the clock-shifting library was not given (--clock)")
    offset = pathlib.Path(env.dir, "clock")
    offset.write_bytes(struct.pack("<q", 60 * 10**9))
    advice.variables = {"LD_PRELOAD": str(pathlib.Path(env.options.clock).resolve()), "SYNOD_TEST_CLOCK": str(offset)}
    advice.expect(single(env), "repair the NTP synchronization")
    offset.write_bytes(struct.pack("<q", 0))


# ---- security ----

@remedy("certificate-expiry")
def a_certificate_is_renewed_without_a_restart(env, advice):
    ca, n = Authority(env), env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    n.start(*ca.server_args(), "--tls-port", str(n.port + SHIFT))
    advice.expect(n, "SIGHUP")
    ca.server_args(when="-days 90")
    n.signal(signal.SIGHUP)


@remedy("bad-tls-files")
def a_key_that_does_not_match_its_certificate_is_corrected(env, advice):
    ca, n = Authority(env), env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    n.extra = [*ca.server_args(), "--tls-port", str(n.port + SHIFT)]
    n.cluster.up()
    check = [env.synod, "check", *n.command()[2:]]
    shutil.copy(ca.issue("other")[1], ca.dir / "node.key")
    advice.expect(n, "until `synod check` passes", "SIGHUP")
    expect(run(check).returncode != 0)
    ca.server_args()
    run(check, check=True)
    n.signal(signal.SIGHUP)


@remedy("bad-files")
def a_missing_secret_is_put_back(env, advice):
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    n, path = c.nodes[0], c.secret_file()
    n.start("--secret-file", path).cluster.wait_ready()
    os.rename(path, f"{path}.moved")
    advice.expect(n, "as its log says")
    until(30, "the log names the file", lambda: path in n.log_text())
    os.rename(f"{path}.moved", path)


def exposed(env, advice):
    """Returns a node that listens on all addresses of a network namespace of its own."""
    isolate = ["unshare", "--net", "--map-root-user", "sh", "-c"]
    if not shutil.which("ip") or run([*isolate, "ip link set lo up"]).returncode:
        raise Skip("network namespaces are unavailable")
    n = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    n.command = lambda extra: [*isolate, 'ip link set lo up && exec "$@"', "sh", env.synod, "server", "--data", n.dir, "--wal-segment-size", "8",
                               "--listen", f"0.0.0.0:{n.port}", "--announce", f"127.0.0.1:{n.port}", "--protected-mode", "no", *n.extra, *extra]
    advice.prefix = lambda: ["nsenter", "--target", str(n.process.pid), "--user", "--net", "--preserve-credentials"]
    return n.start()


@remedy("open-peer-port")
def the_peer_port_gets_a_secret(env, advice):
    n = exposed(env, advice)
    advice.expect(n, "--secret-file")
    restart(n, "--secret-file", n.cluster.secret_file())


@remedy("plaintext")
def the_client_port_gets_tls(env, advice):
    n, ca = exposed(env, advice), Authority(env)
    advice.expect(n, "--tls-only yes")
    restart(n, "--tls-only", "yes", *ca.server_args())
    advice.variables = {"SYNOD_CACERT": f"{ca.dir}/ca.crt"}


@remedy("key-reload-failed")
def a_key_file_is_corrected(env, advice):
    path = pathlib.Path(env.dir, "key")
    run([env.synod, "key", "generate", path], check=True)
    n, good = single(env, "--encryption-key-file", str(path)), path.read_bytes()
    path.write_bytes(b"not a key\n")
    n.signal(signal.SIGHUP)
    advice.expect(n, "Correct the key file", "SIGHUP")
    path.write_bytes(good)
    n.signal(signal.SIGHUP)


@remedy("keys-differ")
def a_rotation_reaches_the_node_that_it_has_missed(env, advice):
    old, new = (run([env.synod, "key", "generate"], check=True).stdout for _ in range(2))
    c = env.cluster(groups=1, log_mib=8)
    for n in c.nodes:
        n.key = pathlib.Path(env.dir, f"key{n.number}")
        n.key.touch(0o600), n.key.write_text(old)
        n.extra += ("--encryption-key-file", str(n.key))

    def rotate(n):
        n.key.write_text(new + old)
        n.signal(signal.SIGHUP)
        until(30, "the node rotates", lambda: "rotated the master key" in n.log_text())
    missed, *others = c.up().nodes
    for n in others:
        rotate(n)
    advice.expect(missed, "the same key file", "SIGHUP")
    until(30, "only the node with the old key is named", lambda: [f["nodes"] for f in advice.findings() if f["id"] == "keys-differ"] == [[missed.id]])
    rotate(missed)


@remedy("access-differs")
def a_node_that_admits_other_clients_gets_the_options_of_the_others(env, advice):
    ca, c = Authority(env), env.cluster(nodes=2, groups=1, log_mib=8)
    both = ca.dir / "both.crt"
    both.write_text((ca.dir / "ca.crt").read_text() + (Authority(env, "old").dir / "ca.crt").read_text())
    (ca.dir / "old").write_text("an old secret of this cluster")
    (ca.dir / "new").write_text("the new secret of this cluster")
    c.security_args = ["--secret-file", f"{ca.dir}/new"]
    for n in c.nodes:
        n.extra += (*ca.server_args(), "--tls-port", str(n.port + SHIFT), "--tls-auth-clients", "yes")
    first, second = c.up().nodes
    good = list(second.extra)
    restart(second, *good, "--tls-auth-clients", "optional", "--tls-ca-cert-file", str(both), "--other-secret-file", f"{ca.dir}/old")
    advice.expect(first, "the same value", "restart the nodes")
    for option in "tls-auth-clients", "tls-ca-cert-file", "other-secret-file":
        expect(any(option in f["text"] for f in advice.findings() if f["id"] == "access-differs"), option)
    restart(second, *good)


@remedy("audit-lost")
def the_audit_log_gets_space(env, advice):
    path = pathlib.Path(env.dir, "audit")
    path.symlink_to("/dev/full")
    n = single(env, "--audit-log", str(path))
    advice.expect(n, "Fix the free space", "restart the node")
    path.unlink()
    restart(n, *n.extra)


# ---- errors and disks ----

@remedy("internal-error")
def a_bug_is_reported_and_the_node_is_restarted(env, advice):
    n = env.cluster(nodes=1, groups=1, log_mib=8).nodes[0]
    n.prefix = ["env", "-u", "SYNOD_FATAL_ASSERTIONS"]
    n.start("--command-fault", "assert:strlen").cluster.wait_ready()
    n.do("STRLEN", "a")
    advice.expect(n, "restart the node")
    advice.run("synod doctor --bundle", check=False)
    expect("internal-error" in pathlib.Path(env.dir, "FILE").read_text(encoding="utf-8"))
    restart(n)


@remedy("files-damaged", tag="slow", real_timers=True)
def a_damaged_file_is_repaired_from_other_replicas(env, advice):
    c = env.cluster(groups=1, log_mib=8).up()
    n = c.nodes[0]
    for i in range(100):
        c.execute("SET", i, os.urandom(10000))
    c.execute("SYNOD", "GROUP", "SPLIT", 0)  # flushes the memtables

    def large_files():
        return [path for path in pathlib.Path(n.dir).glob("engine/*.sst") if path.stat().st_size > 300000]
    until(60, "the values are in files", lambda: large_files() and len(n.status()["groups"]) == 2)
    c.settled({m.id: (2, 2) for m in c.nodes})
    c.kill_all()
    damaged = large_files()
    for path in damaged:
        data = bytearray(path.read_bytes())
        data[len(data) // 4] ^= 1
        path.write_bytes(data)
    n.start()
    until(30, "a read finds the damage", lambda: "IOERR" in str(n.do("SYNOD", "DIGEST")), 0.2)
    advice.expect(n, "repairs the files from other replicas")
    for other in c.others(n):
        other.start()
    until(120, "the files are replaced", lambda: not any(path.exists() for path in damaged))


def fill_small_disks(env, advice, words):
    c = env.cluster(groups=1, log_mib=8, spares=3)
    for n in c.nodes:
        os.makedirs(n.dir, exist_ok=True)
        if run(["mount", "-t", "tmpfs", "-o", "size=70m,mode=700", "synod-test", n.dir]).returncode:
            raise Skip("a small file system cannot be mounted here")
        env.cleanup(functools.partial(run, ["umount", "-l", n.dir]))
        n.extra = ["--profile", "small"]
    n, keys = c.up().nodes[0], []

    rejected = 0
    while rejected < 50:  # a compaction frees some space again
        keys.append(len(keys))
        expect(len(keys) < 5000, "the disks do not fill up")
        rejected = 0 if n.do("SET", keys[-1], os.urandom(50000)) == b"OK" else rejected + 1
        time.sleep(0.1 if rejected else 0)
    advice.expect(n, words)
    return c, keys


@remedy("disk-full", tag="background")
def keys_are_deleted_from_full_disks(env, advice):
    c, keys = fill_small_disks(env, advice, "delete keys")
    expect(c.execute("DEL", *keys[len(keys) // 4:]) > 0)


@remedy("disk-full", tag="background")
def a_full_cluster_gets_more_nodes(env, advice):
    c, _ = fill_small_disks(env, advice, "add nodes")
    for _ in range(3):
        c.newcomer(c.nodes[0]).start("--profile", "small")


@remedy("copy-on-write", tag="background")
def a_directory_on_btrfs_is_copied_and_then_outlasts_a_full_disk(env, advice):
    volume, image = pathlib.Path(env.dir, "btrfs"), pathlib.Path(env.dir, "btrfs.img")
    volume.mkdir(), image.touch(), os.truncate(image, 300 << 20)
    if not shutil.which("mkfs.btrfs") or run(["mkfs.btrfs", "-q", image]).returncode or run(["mount", "-o", "loop", image, volume]).returncode:
        raise Skip("btrfs cannot be mounted here")
    env.cleanup(functools.partial(run, ["umount", "-l", volume]))
    n = single(env)
    with n.conn() as k:
        k.pipeline([("SET", i, os.urandom(1000)) for i in range(100)])
    n.kill()
    n.dir = shutil.copytree(n.dir, f"{volume}/old")
    advice.expect(n.start(), "`cp -a --reflink=never` into an empty one that has `chattr +C`")
    n.kill()
    run(["sh", "-ec", "mkdir new; chattr +C new; cp -a --reflink=never old/. new; rm -r old"], cwd=volume, check=True)
    n.dir = f"{volume}/new"
    n.cluster.wait_ready([n.start()])
    for i in range(4):
        run(["sh", "-c", f"head -c 300M /dev/zero > filler{i}; sync -f ."], cwd=volume)
    expect(all(n.do("DEL", i) == 1 for i in range(100)))
    for filler in volume.glob("filler*"):
        filler.unlink()


# ---- links ----

def link(env, site, centre, *options):
    return run([env.synod, "link", "--stream", "s", "--once", "--from", f"{site.host}:{site.port}", "--to", f"{centre.host}:{centre.port}", *options])


def linked(env):
    site, centre = single(env), single(env)
    site.do("XADD", "s", "*", "v", 1)
    expect(link(env, site, centre).returncode == 0)
    return site, centre


@remedy("link-stopped", tag="slow")
def a_link_that_has_stopped_at_a_gap_is_started_as_its_error_says(env, advice):
    site, centre = linked(env)
    site.do("XADD", "s", "MAXLEN", 0, "*", "v", 2)
    link(env, site, centre)
    advice.expect(centre, "start the link again")
    shown = advice.run("synod link --status", check=False)
    expect("--accept-gap" in shown, shown)
    link(env, site, centre, "--accept-gap")


@remedy("link-late", tag="background")
def a_link_that_has_not_run_for_a_minute_is_started(env, advice):
    site, centre = linked(env)
    advice.expect(centre, "Start each link")
    link(env, site, centre)


if __name__ == "__main__":
    sys.exit(main())
