#!/usr/bin/env python3
"""Encryption at rest: no plaintext on disk, wrong keys, turning it on, and key rotation.

Usage: encryption.py SYNOD
"""
import datetime
import hashlib
import os
import pathlib
import shutil
import signal
import sys
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Load, Skip, expect, main, refused, run, scenario, until

KEYS = 200
PASSWORD = b"planted-password"
DIGEST = hashlib.sha256(PASSWORD)
PLANTED = [b"planted-key", b"planted-value", b"planted-user", DIGEST.digest(), DIGEST.hexdigest().encode()]


def new_key(env, name):
    """Returns the path and the id of a new master key."""
    path = os.path.join(env.dir, name)
    run([env.synod, "key", "generate", path], check=True)
    return path, run([env.synod, "key", "list", "--encryption-key-file", path], check=True).stdout.split()[0]


def plant(c):
    c.execute("ACL", "SETUSER", "planted-user", "on", b">" + PASSWORD, "~*", "+@all")
    for i in range(KEYS):
        expect(c.execute("SET", f"planted-key{i}", f"planted-value{i}") == b"OK", "SET failed")


def expect_planted_data(c, node):
    for i in range(KEYS):
        expect(c.execute("GET", f"planted-key{i}", node=node) == f"planted-value{i}".encode(), f"key {i} is wrong")
    expect(node.do("AUTH", "planted-user", PASSWORD) == b"OK", "the user is lost")


def contents(node):
    """Returns {name: bytes} for the files of a node, which may be running. Omits the process id in LOCK."""
    found = {}
    for path in pathlib.Path(node.dir).rglob("*"):
        try:
            found[str(path.relative_to(node.dir))] = path.read_bytes()
        except (IsADirectoryError, FileNotFoundError):
            pass
    found.pop("LOCK", None)
    return found


def leaks(node):
    return sorted(name for name, data in contents(node).items() if any(text in data for text in PLANTED))


def info(node, section="persistence"):
    return dict(line.split(":", 1) for line in node.do("INFO", section).decode().splitlines() if ":" in line)


def status_text(env, node):
    return run([env.synod, "status", "--at", f"{node.host}:{node.port}"]).stdout


def wait_encrypted(node):
    until(40, "the node is fully encrypted", lambda: info(node)["encrypted_ppm"] == "1000000")


def expect_rescue_login(env, node, key):
    password = run([env.synod, "key", "rescue", node.dir, "--encryption-key-file", key], check=True).stdout.strip()
    expect(node.do("AUTH", "synod-rescue", password) == b"OK", "the rescue password is rejected")
    expect(password.encode() not in pathlib.Path(node.dir, "rescue").read_bytes(), "the rescue password is on disk")


@scenario(backends=("epoll",), real_timers=True, tag="ci")
def an_idle_node_encrypts_its_old_files_and_then_refuses_a_wrong_or_missing_key(env):
    (key, key_id), (wrong, _) = new_key(env, "key"), new_key(env, "wrong")
    c = env.cluster(nodes=1, groups=2, log_mib=8).up()
    node = c.nodes[0]
    plant(c)
    until(20, "the search finds the plaintext", lambda: {"ring", "log-000001"} <= set(leaks(node)))
    node.kill()
    ring = pathlib.Path(node.dir, "ring")
    plain_ring = ring.read_bytes()
    # Quarantines are copies of the data directory; disk_rollback.py tests how they come about.
    plain_aside, encrypted_aside = (os.path.join(node.dir, "aside-" + digit * 16) for digit in "01")
    shutil.copytree(node.dir, plain_aside)
    node.start("--encryption-key-file", key)
    until(40, "the live files are encrypted", lambda: "completely encrypted" in node.log_text())
    expect(info(node)["encryption_plaintext_dirs"] == "1" and "holds unencrypted data" in node.log_text(), "the quarantine is not reported")
    expect(info(node)["encrypted_ppm"] != "1000000", "the share ignores the quarantine")
    plain_engine = shutil.move(os.path.join(plain_aside, "engine"), env.dir)
    shutil.rmtree(plain_aside)
    wait_encrypted(node)
    expect_rescue_login(env, node, key)
    refused([env.synod, "key", "rescue", node.dir, "--encryption-key-file", wrong], key_id)
    expect(not leaks(node), "plaintext remains in", leaks(node))
    until(20, "the status shows it", lambda: f"100 % on all nodes, master key {key_id}" in status_text(env, node))
    plant(c)
    node.kill()

    before = contents(node)
    expect(not leaks(node), "plaintext was written to", leaks(node))
    for command in (node.command(["--log-level", "error"]), [env.synod, "log", "check", node.dir], [env.synod, "group", "recover", node.dir]):
        refused(command, "no key was given", key_id)
        refused([*command, "--encryption-key-file", wrong], "wrong encryption key", key_id)
    os.chmod(wrong, 0o644)
    refused(node.command(["--encryption-key-file", wrong]), "chmod o-rwx")
    refused([env.synod, "key", "generate", key], "File exists")
    expect(contents(node) == before, "a refused start changed the data directory")
    run([env.synod, "log", "check", node.dir, "--encryption-key-file", key], check=True)
    run([env.synod, "group", "recover", node.dir, "--encryption-key-file", key], check=True)

    start = node.command(["--log-level", "error", "--encryption-key-file", key])
    ring.write_bytes(plain_ring)
    refused(start, "'ring' is not encrypted")
    ring.write_bytes(before["ring"])
    engine = os.path.join(node.dir, "engine")
    os.rename(engine, engine + ".real")
    os.rename(plain_engine, engine)
    refused(start, "cannot decrypt the storage engine")
    shutil.rmtree(engine)
    os.rename(engine + ".real", engine)
    shutil.copytree(node.dir, encrypted_aside)
    node.start("--encryption-key-command", f"cat {key}")
    c.wait_ready()
    expect_planted_data(c, node)
    expect(info(node)["encrypted_ppm"] == "1000000", "an encrypted quarantine counts as plaintext")


@scenario(limit=120, backends=("uring",), real_timers=True)
def a_cluster_turns_encryption_on_node_by_node_and_rotates_its_key_under_load(env):
    (key, key_id), (new, new_id) = new_key(env, "key"), new_key(env, "new")
    key_file, new_text = pathlib.Path(key), pathlib.Path(new).read_text(encoding="ascii")
    old_text = key_file.read_text(encoding="ascii")
    c = env.cluster(groups=2, log_mib=8).up()
    first = c.nodes[0]
    plant(c)
    with Load(c.nodes, threads=1, value=b"planted-value", pause=0.02) as load:
        for node in c.nodes:
            until(20, "the status shows the node as off", lambda n=node: n is first or f"node {n.id}: off" in status_text(env, n))
            node.kill()
            node.start("--encryption-key-file", key)
            c.wait_ready()
        until(60, "all nodes are encrypted", lambda: f"100 % on all nodes, master key {key_id}" in status_text(env, first))

        key_file.write_text("not a key\n", encoding="ascii")
        first.signal(signal.SIGHUP)
        until(20, "the reload fails", lambda: info(first)["encryption_reload_failed"] == "1")
        expect(info(first)["encryption_key_id"] == key_id, "a failed reload changed the key")
        key_file.write_text(new_text + old_text, encoding="ascii")
        for node in c.nodes:
            node.signal(signal.SIGHUP)
        until(20, "all nodes use the new key", lambda: f"all nodes, master key {new_id}" in status_text(env, first))
        until(20, "the failure is cleared", lambda: info(first)["encryption_reload_failed"] == "0")
        load.wait_progress(5)
    expect_rescue_login(env, first, new)
    c.kill_all()
    for node in c.nodes:
        expect(not leaks(node), f"node {node.number} has plaintext in", leaks(node))
        node.start("--encryption-key-file", new)
    c.wait_ready()
    load.check(first)
    expect_planted_data(c, first)


@scenario(backends=("epoll",), real_timers=True)
def a_rotation_includes_the_data_that_was_set_aside(env):
    keys = [new_key(env, name) for name in ("first", "second", "third")]
    key_file = pathlib.Path(keys[0][0])
    texts = [pathlib.Path(path).read_text(encoding="ascii") for path, _ in keys]
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    node = c.nodes[0]
    node.extra = ["--encryption-key-file", str(key_file)]
    c.up()
    node.kill()
    copy = shutil.copytree(node.dir, f"{env.dir}/copy")
    folders = [shutil.copytree(copy, f"{node.dir}/{name}") for name in ("aside-recovery-1", "aside-recovery-1/lane-1")]

    def expect_readable(key):
        for folder in folders:
            run([env.synod, "log", "check", folder, "--encryption-key-file", key], check=True)

    key_file.write_text(texts[1] + texts[0], encoding="ascii")
    node.start()
    c.wait_ready()
    expect_readable(keys[1][0])

    os.mkdir(obstacle := f"{folders[1]}/keys.new")
    key_file.write_text(texts[2] + texts[1], encoding="ascii")
    node.signal(signal.SIGHUP)
    until(20, "the folder is named", lambda: folders[1] in node.log_text())

    def is_finished():
        fields = info(node)
        return fields["encryption_reload_failed"] == "0" or fields["encrypted_ppm"] == "1000000"

    def reload(text, message):
        before = node.log_text().count(message)
        key_file.write_text(text, encoding="ascii")
        node.signal(signal.SIGHUP)
        until(20, message, lambda: node.log_text().count(message) > before)

    # Each of the two keys is now the only one of some folder.
    reload(texts[1], "is missing; list it after the new key")
    expect(not is_finished())
    os.rmdir(obstacle)
    reload(texts[2], "a previous key is still needed")
    expect(not is_finished())
    node.kill(), node.start()
    c.wait_ready()
    expect(not is_finished())
    reload(texts[2] + texts[1], "reloaded the encryption keys")
    until(20, "the rotation is finished", is_finished)
    expect_readable(keys[2][0])


def write_and_back_up(c, value):
    """Returns a restorable time at which the key "step" has `value`."""
    expect(c.execute("SET", "step", value) == b"OK", "SET failed")
    ms = int(time.time() * 1000) + 1
    until(60, "the backup has the write", lambda: int(info(c.any(), "backup")["backup_last_point_ms"]) > ms)
    return datetime.datetime.fromtimestamp(ms // 1000, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%S") + f".{ms % 1000:03}Z"


@scenario(limit=240, backends=("epoll",), real_timers=True)
def backups_stay_restorable_while_encryption_is_turned_on_and_the_key_is_rotated(env):
    if not env.options.long:
        raise Skip("make test JOB=backup runs this")
    (key, key_id), (new, new_id) = new_key(env, "key"), new_key(env, "new")
    old, target = shutil.copy(key, key + ".old"), os.path.join(env.dir, "backups")
    os.mkdir(target)
    c = env.cluster(groups=2, log_mib=8)
    for node in c.nodes:
        node.extra = ["--backup-target", target, "--backup-point-interval-ms", "200"]
    first = c.up().any()

    def restore(to, keys, *options):
        restored = env.cluster(nodes=1, groups=1, log_mib=8)
        node = restored.nodes[0]
        node.extra = ["--encryption-key-file", keys] if keys else []
        done = run([env.synod, "restore", "--from", target, "--to", to, "--dir", node.dir, *node.extra, *options])
        return done.stderr if done.returncode else restored.up().execute("GET", "step")

    with Load(c.nodes, threads=1, pause=0.02):
        until(60, "the first full backup is complete", lambda: int(info(first, "backup")["backup_last_point_ms"]))
        plain = write_and_back_up(c, "plain")
        for node in c.nodes:
            node.kill()
            node.start("--encryption-key-file", key)
            c.wait_ready()
            wait_encrypted(node)
        encrypted = write_and_back_up(c, "old key")
        trust = ["--trust-unsigned-until", encrypted]
        pathlib.Path(key).write_bytes(pathlib.Path(new).read_bytes() + pathlib.Path(old).read_bytes())
        for node in c.nodes:
            node.signal(signal.SIGHUP)
        until(20, "all nodes use the new key", lambda: f"all nodes, master key {new_id}" in status_text(env, first))
        rotated = write_and_back_up(c, "new key")
        run([env.synod, "backup", "create", "--at", f"{first.host}:{first.port}"], timeout=120, check=True)
        after_full = write_and_back_up(c, "full backup")
    expect(info(first, "backup")["backup_gaps"] == "0", "the backup has a gap")
    c.kill_all()
    run([env.synod, "backup", "verify", "--from", target, "--encryption-key-file", key, *trust], check=True)
    for to, keys, value in ((plain, None, b"plain"), (encrypted, key, b"old key"), (rotated, key, b"new key"), (after_full, new, b"full backup")):
        got = restore(to, keys, *([] if to == after_full else trust))
        expect(got == value, "expected", value, "but got", got)
    expect("may be forged" in str(restore(plain, key)), "a restore with a key accepts unsigned indexes")
    expect(key_id in str(restore(encrypted, new, *trust)) and new_id in str(restore(after_full, old)), "a restore does not name the missing key")


if __name__ == "__main__":
    sys.exit(main())
