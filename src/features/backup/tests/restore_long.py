#!/usr/bin/env python3
"""The long tests of `synod restore --dir`, for `make test JOB=backup`. They need MinIO on the PATH.

Usage: PYTHONPATH=tests/real restore_long.py SYNOD [--long]
"""
import os
import pathlib
import shutil
import sys
from unittest import mock

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import expect, main, peak_memory_mib, refused, run, scenario, until
from restore import (FAULTS, backed_up_cluster, backup_info, delete, full_backup, kill_the_coordinator, move_a_replica,
                     restore_command, small_backup, split_a_group, transfer_and_restore, wait_point)
from s3_servers import Minio


@scenario(limit=120, backends=("epoll",), real_timers=True)
def nodes_that_were_restored_to_different_times_form_no_cluster(env):
    source, times = small_backup(env)
    c = env.cluster(nodes=2, groups=1, log_mib=8)
    for n, to_ms in zip(c.nodes, times):
        run(restore_command(n, source, to_ms), check=True)
        n.start()
    rejected = until(60, "a node is rejected", lambda: next((n for n in c.nodes if not n.alive()), None))
    expect(rejected.ended() == 1 and "`synod restore`" in rejected.log_text(), rejected.log_text()[-400:])

    c.kill_all()
    shutil.rmtree(c.nodes[1].dir)
    run(restore_command(c.nodes[1], source, times[0]), check=True)
    expect(c.up(seconds=60).execute("GET", "planted-key") == b"first-planted-value")


@scenario(limit=120, backends=("epoll",), real_timers=True)
def an_encrypted_backup_needs_its_key_and_is_restored_encrypted(env):
    keys = {name: ["--encryption-key-file", f"{env.dir}/{name}.key"] for name in ("old", "new", "both")}
    for name in ("old", "new"):
        run([env.synod, "key", "generate", keys[name][1]], check=True)
    pathlib.Path(keys["both"][1]).touch(0o600)
    pathlib.Path(keys["both"][1]).write_text("".join(pathlib.Path(keys[name][1]).read_text() for name in ("new", "old")))
    source, _ = small_backup(env, *keys["old"])
    c = env.cluster(nodes=1, groups=1, log_mib=8)
    n = c.nodes[0]
    for wrong in ([], keys["new"]):
        failed = run(restore_command(n, source + wrong))
        expect(failed.returncode == 1 and "master key" in failed.stderr, failed.stderr)

    run(restore_command(n, source + keys["both"]), check=True)
    plain = [p for p in pathlib.Path(n.dir).rglob("*") if p.is_file() and b"planted-" in p.read_bytes()]
    expect(not plain, "these files are not encrypted:", plain)
    refused(n.command(), "encrypted")
    n.extra = keys["new"]
    expect(c.up().execute("GET", "planted-key") == b"second-planted-value")


@scenario(limit=900, backends=("epoll",), real_timers=True)
def restores_from_minio_to_20_random_times_have_exactly_the_transfers_of_their_time(env):
    minio = Minio(env)
    variables = mock.patch.dict(os.environ, minio.variables)
    variables.start()
    env.cleanup(variables.stop)

    def restart_minio(*_):
        minio.restart()

    def change_the_cluster_while_minio_is_down(c, rng):
        minio.kill()
        for fault in (split_a_group, move_a_replica, kill_the_coordinator):
            fault(c, rng)
        until(120, "the backup reports the outage", lambda: backup_info(c.any())["backup_last_error"])
        minio.start()
        wait_point(c)

    kinds = [*FAULTS, restart_minio, change_the_cluster_while_minio_is_down]
    faults = [fault for _ in range(4) for fault in env.rng.sample(kinds, len(kinds))]
    layouts = [[(1, env.rng.choice([1, 3])), (3, env.rng.choice([1, 2, 7]))] for _ in range(21)]
    transfer_and_restore(env, [minio.target], faults, layouts)


@scenario(limit=600, backends=("epoll",), real_timers=True)
def a_restore_stays_within_its_memory_budget(env):
    """The bases and the log each hold three times the budget, in values that do not compress."""
    budget_mib, value_bytes, batches = 128, 4096, 384
    target = [f"{env.dir}/backup"]
    c = backed_up_cluster(env, target, nodes=1, groups=2).up()
    for part in ("base", "log"):
        for batch in range(batches):
            pairs = [word for i in range(256) for word in (f"{{{batch}}}{part}:{i}", os.urandom(value_bytes))]
            until(120, "a write succeeds", lambda pairs=pairs: c.any().do("MSET", *pairs) == b"OK")
        if part == "base":
            full_backup(c)
    wait_point(c)
    delete(c)

    used_mib = peak_memory_mib([*restore_command(c.nodes[0], target), "--memory", f"{budget_mib}mb"])
    print(f"# the restore used {used_mib} MiB")
    expect(used_mib <= budget_mib, f"the restore used {used_mib} MiB")
    expect(c.up(seconds=60).execute("DBSIZE") == 2 * batches * 256)


if __name__ == "__main__":
    sys.exit(main())
