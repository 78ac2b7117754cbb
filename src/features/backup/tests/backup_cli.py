#!/usr/bin/env python3
"""`synod backup create`, `list`, `verify` and `prune`.

Usage: PYTHONPATH=tests/real backup_cli.py SYNOD [--long]
"""
import json
import os
import pathlib
import shutil
import socket
import subprocess
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import die_with_parent, expect, main, refused, run, scenario, until


def start(env, target, *options, nodes=1):
    c = env.cluster(nodes=nodes, groups=2, log_mib=8)
    for node in c.nodes:
        node.extra = ["--backup-target", target, "--backup-point-interval-ms", "100", *options]
    c.up()
    return c


def backup(env, *args):
    return [env.synod, "backup", *args]


def create(env, node, *args):
    return backup(env, "create", "--at", f"{node.host}:{node.port}", *args)


def clusters(env, target, *args):
    return json.loads(run(backup(env, "list", "--from", target, "--json", *args), check=True).stdout)["clusters"]


def files(target):
    return sorted(path for path in pathlib.Path(target).rglob("*") if path.is_file())


def check_damage_is_named(env, target, key):
    copy = target + "-damaged"
    shutil.copytree(target, copy)
    missing, truncated, altered = sorted(pathlib.Path(copy).glob("*/data/*"))[:3]
    index = sorted(pathlib.Path(copy).glob("*/index/*"))[-2]
    missing.unlink()
    truncated.write_bytes(truncated.read_bytes()[:-1])
    for path in altered, index:
        data = bytearray(path.read_bytes())
        data[len(data) // 2] ^= 1
        path.write_bytes(data)
    done = run(backup(env, "verify", "--from", copy, *key))
    expect(done.returncode == 1 and "intact" not in done.stdout, done.stdout, done.stderr)
    for path in missing, truncated, altered, index:
        expect(str(path.relative_to(copy)) in done.stdout, path, "is not named in", done.stdout)


def check_damage_is_listed(env, target, key):
    """Loses the bases of the first full backup, and then all data."""
    copy = target + "-lossy"
    shutil.copytree(target, copy)
    (before,) = clusters(env, copy)
    for path in pathlib.Path(copy).glob("*/data/*"):
        if int(path.name[:16], 16) <= before["fulls"][0]["id"] + 1:
            path.unlink()
    expect(run(backup(env, "verify", "--from", copy, *key)).returncode == 1)
    (after,) = clusters(env, copy)
    (good,), (bad,) = after["ranges"], after["damaged_ranges"]
    expect(bad["from_ms"] == before["ranges"][0]["from_ms"] and good["from_ms"] == bad["to_ms"] + 1 and not after["fulls"][0]["restorable"], after)
    for ms, status in (bad["to_ms"], 1), (good["from_ms"], 0):
        expect(run([env.synod, "restore", "--from", copy, *key, "--to", str(ms), "--dir", f"{env.dir}/at{ms}"]).returncode == status, ms)
    shutil.rmtree(pathlib.Path(copy, before["id"], "data"))
    run(backup(env, "verify", "--from", copy, *key))
    expect("Restorable" not in (text := run(backup(env, "list", "--from", copy)).stdout) and "DAMAGED from" in text, text)
    expect("No full backup has expired" in run(backup(env, "prune", "--from", copy, *key, "--keep", "1", "--dry-run"), check=True).stdout)
    expect("no longer warns" in run(backup(env, "resolve", "--from", copy), check=True).stdout and not clusters(env, copy)[0]["ranges"])
    shutil.copytree(target, copy, dirs_exist_ok=True)
    run(backup(env, "verify", "--from", copy, *key), check=True)
    expect(clusters(env, copy) == [before])


def check_unreadable_record(env, target, key, backup_id):
    """Only pruning depends on the record of losses."""
    record = pathlib.Path(target, backup_id, "damage")
    record.symlink_to(record)
    done = run([env.synod, "restore", "--from", target, *key, "--dir", f"{env.dir}/without-record"], check=True)
    expect("which restore points are damaged" in done.stderr, done.stderr)
    done = run(backup(env, "prune", "--from", target, *key, "--keep", "1"))
    expect(done.returncode == 1 and "cannot prune" in done.stderr, done.stderr)
    record.unlink()


def check_damaged_record(env, target, key, backup_id):
    """A verification replaces a record of losses that has a flipped bit."""
    copy = target + "-flipped"
    shutil.copytree(target, copy)
    lost = pathlib.Path(copy, backup_id, "data")
    lost.rename(aside := pathlib.Path(env.dir, "lost-data"))
    run(backup(env, "verify", "--from", copy, *key))
    aside.rename(lost)
    (record,) = pathlib.Path(copy, backup_id, "damage").iterdir()
    record.write_bytes(record.read_bytes()[:-1] + bytes([record.read_bytes()[-1] ^ 1]))
    done = run(backup(env, "list", "--from", copy))
    expect("record is damaged too" in done.stderr and "Restorable" not in done.stdout, done)
    run(backup(env, "verify", "--from", copy, *key), check=True)
    expect(not run(backup(env, "list", "--from", copy)).stderr)


def check_dispute(env, target, backup_id):
    dispute = pathlib.Path(target, backup_id, "dispute", f"{1:016x}")
    dispute.parent.mkdir(exist_ok=True)
    dispute.write_text("disputed")
    for text in "can be pruned again", "is not disputed":
        expect(text in run(backup(env, "resolve", "--from", target), check=True).stdout and not dispute.exists())


def check_pruning(env, target, key):
    fulls, before = clusters(env, target)[0]["fulls"], files(target)
    refused(backup(env, "prune", "--from", target, "--keep", "1", "--yes"), "nothing was deleted", "encrypted with master key")
    prune = backup(env, "prune", "--from", target, *key)
    refused(prune, "--keep", status=2)
    output = run([*prune, "--keep", "2", "--dry-run"], check=True).stdout
    expect(output.count("Would prune") == len(fulls) - 2 and files(target) == before, output)
    run([*prune, "--keep", "1", "--keep-for", "1h"], check=True)
    expect(clusters(env, target)[0]["fulls"] == fulls, "a backup within --keep-for was pruned")
    refused([*prune, "--keep-for", "6m"], "months or minutes", status=2)
    done = run([*prune, "--keep", "1"])
    expect(done.returncode == 1 and f"deletes {len(fulls) - 1} of {len(fulls)} full backups" in done.stdout and "--yes" in done.stderr, done)
    expect(clusters(env, target)[0]["fulls"] == fulls, "a backup was pruned without a confirmation")
    run([*prune, "--keep", "1", "--yes"], check=True)
    expect(clusters(env, target)[0]["fulls"] == fulls[-1:] and len(files(target)) < len(before), "--keep 1 kept more")
    run(backup(env, "verify", "--from", target, *key), check=True)


@scenario(backends=("epoll",), real_timers=True, tag="ci")
def backups_are_listed_verified_and_pruned_without_the_cluster(env):
    target, key = os.path.join(env.dir, "backups"), ["--encryption-key-file", os.path.join(env.dir, "key")]
    run([env.synod, "key", "generate", key[1]], check=True)
    c = start(env, target, *key)
    for i in range(3):
        c.execute("SET", f"key{i}", "value")
        output = run(create(env, c.nodes[0]), check=True).stdout
        (cluster,) = clusters(env, target)
        expect(cluster["id"] in output and len(cluster["fulls"]) > i, output, cluster)
        expect(cluster["fulls"][-1]["restorable"] and cluster["fulls"][-1]["encrypted"], cluster)
    status = run([env.synod, "status", "--at", f"{c.nodes[0].host}:{c.nodes[0].port}"]).stdout
    expect(f"backup id {cluster['id']}" in status, status)
    c.kill_all()
    text = run(backup(env, "list", "--from", target), check=True).stdout
    expect(f"Backup id {cluster['id']}" in text and "Restorable from" in text, text)
    output = run(backup(env, "verify", "--from", target, *key), check=True).stdout
    expect(output.count("can be restored") >= 3 and "is intact" in output, output)
    done = run(backup(env, "verify", "--from", target))
    expect(done.returncode == 1 and "incomplete" in done.stderr and "key" in done.stderr, done.stderr)
    check_damage_is_named(env, target, key)
    check_damage_is_listed(env, target, key)
    check_unreadable_record(env, target, key, cluster["id"])
    check_damaged_record(env, target, key, cluster["id"])
    check_dispute(env, target, cluster["id"])
    check_pruning(env, target, key)

    os.makedirs(os.path.join(target, "0" * 16, "data"))  # a cluster that never completed a backup
    expect(len(clusters(env, target)) == 2 and len(clusters(env, target, "--cluster-id", cluster["id"])) == 1)
    refused(backup(env, "verify", "--from", target), "--backup-id")
    refused(backup(env, "verify", "--from", target, "--cluster-id", "0" * 16), "no restore point")
    refused(backup(env, "list", "--from", target, "--backup-id", "1" * 16), "no backup with the id")
    refused(backup(env, "list", "--from", target + "-missing"), "No such file")


@scenario(backends=("epoll",))
def create_fails_if_backup_is_off(env):
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    c.up()
    refused(create(env, c.nodes[0]), "--backup-target")


@scenario(needs_server=False)
def a_bucket_without_an_endpoint_is_sought_at_aws(env):
    """A proxy on the loopback interface sees the host's name, and forwards nothing."""
    for bucket, region, host in (("plain", "eu-west-1", b"plain.s3.eu-west-1.amazonaws.com"),
                                 ("with.dot", "cn-north-1", b"s3.cn-north-1.amazonaws.com.cn")):
        with socket.create_server(("127.0.0.1", 0)) as proxy:
            proxy.settimeout(30)
            variables = {"https_proxy": f"http://127.0.0.1:{proxy.getsockname()[1]}", "AWS_REGION": region,
                         "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
            tool = subprocess.Popen(backup(env, "list", "--from", f"s3://{bucket}"), env=variables, stderr=subprocess.DEVNULL,
                                    preexec_fn=die_with_parent)
            env.cleanup(lambda tool=tool: (tool.kill(), tool.wait()))
            with proxy.accept()[0] as conn, conn.makefile("rb") as request:
                expect((line := request.readline()).startswith(b"CONNECT " + host + b":443 "), line)


@scenario(limit=120, backends=("epoll",), tag="slow", real_timers=True)
def create_gives_up_once_no_node_replies(env):
    c = start(env, target := os.path.join(env.dir, "backups"))
    run(create(env, c.nodes[0]), check=True)
    os.rename(target, target + "-away")
    with subprocess.Popen(create(env, c.nodes[0]), stderr=subprocess.PIPE, text=True, preexec_fn=die_with_parent) as waiting:
        env.cleanup(waiting.kill)
        expect("retrying" in waiting.stderr.readline(), "the error was not shown")
        c.kill_all()
        errors = waiting.communicate()[1]
    expect(waiting.returncode == 1 and "no node of the cluster replies" in errors, errors)


def create_reports_a_failing_target_and_survives_the_loss_of_its_node(env):
    target = os.path.join(env.dir, "backups")
    c = start(env, target, nodes=3)
    run(create(env, c.nodes[0]), check=True)
    count = len(clusters(env, target)[0]["fulls"])
    os.rename(target, target + "-away")
    until(60, "the error is known", lambda: b"No such file" in c.nodes[0].do("INFO", "backup"))
    done = run(create(env, c.nodes[0], "--timeout", "1s"))
    expect(done.returncode == 1 and "no progress" in done.stderr and "No such file" in done.stderr, done.stderr)

    with subprocess.Popen(create(env, c.nodes[0]), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                          preexec_fn=die_with_parent) as waiting:
        env.cleanup(waiting.kill)
        expect("retrying" in waiting.stderr.readline(), "the error was not shown")
        c.nodes[0].kill()
        os.rename(target + "-away", target)
        output, errors = waiting.communicate()
    expect(waiting.returncode == 0 and "is complete" in output, output, errors)
    expect(len(clusters(env, target)[0]["fulls"]) > count, "there is no new backup")


if __name__ == "__main__":
    if "--long" in sys.argv:
        scenario(limit=120, backends=("epoll",), real_timers=True)(create_reports_a_failing_target_and_survives_the_loss_of_its_node)
    sys.exit(main())
