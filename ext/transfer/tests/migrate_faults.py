#!/usr/bin/env python3
"""Live migration under a random workload, while the migration is killed ten times, a synod leader
is killed and the source fails over.

Usage: migrate_faults.py SYNOD [--long]

The default is one small migration from Debian's Redis that is killed once. --long runs all faults
for each kind of source.
"""
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import Authority
from harness import expect, main, scenario
from migration import Auditor, Migration, Workload, expect_same_data
from sources import REDIS_7, REDIS_8, VALKEY, Replicated, Server, SourceCluster, contents, expect_equal


def full_copies(source):
    """Returns the number of dumps that the source's running servers have sent."""
    return sum(int(s.info("stats")["sync_full"]) for s in source.servers if s.alive())


def kill_and_restart(env, migration, workload):
    """Kills the migration at a random moment while it applies writes. The source goes on without it,
    so the next process applies commands whose short TTLs have already passed.
    """
    migration.wait_caught_up(workload.source.masters())
    workload.send_long_transaction()
    workload.wait_progress(env.rng.randrange(300))
    migration.kill()
    workload.wait_progress(env.rng.randrange(600))
    migration.start()


def kill_during_first_copy(migration, source):
    for master in source.masters():
        expect(master.do("EVAL", "for i = 1, 3000 do redis.pcall('SET', 'old' .. i, i) end", 0) is None)
        expect(master.do("CONFIG", "SET", "rdb-key-save-delay", 2000) == b"OK")
    before = full_copies(source)
    migration.start().wait("the first copy begins", lambda: full_copies(source) > before)
    migration.kill()
    for master in source.masters():
        master.do("CONFIG", "SET", "rdb-key-save-delay", 0)
    migration.start().wait_caught_up(source.masters())


def survive_crashes(env, cluster, source, migration, workload):
    """No new copy may happen here, because it would repair a write that was lost or applied twice."""
    copies = full_copies(source)
    with Auditor(cluster, workload) as auditor:
        for kill in range(7):
            kill_and_restart(env, migration, workload)
            if kill == 3:
                migration.wait_caught_up(source.masters())
                leader = cluster.leader_of(workload.prefixes[0] + "count1")
                leader.kill()
                migration.wait_caught_up(source.masters())
                leader.start()
        workload.expect_coverage()
    auditor.expect_atomic()
    with workload.running:
        migration.wait_caught_up(source.masters())
        expect(full_copies(source) == copies, "the migration copied again instead of resuming:", migration.log.read_text()[-1500:])
        expect_same_data(source, cluster.any())
        workload.drop_late_fields()
    expect(cluster.any().do("SET", "stray", 1).startswith("READONLY"))


def cut_off_replica(source, migration, workload):
    """Lets synod apply writes that the replica lacks, and that the failover will therefore lose."""
    replica = next(s for s in source.servers if not s.is_master())
    expect(replica.do("CONFIG", "SET", "masterauth", "wrong") == b"OK" and replica.do("CLIENT", "KILL", "TYPE", "master") == 1)
    expect(source.master().do("SET", "lost", 1) == b"OK")
    workload.wait_progress(200)
    migration.wait_caught_up(source.masters())


def survive_failover(env, cluster, source, migration, workload, loses_writes):
    """A failover may lose writes by chance too. The new copy that follows is not atomic."""
    earlier = len(migration.log.read_text())  # the kill during the first copy may also cause a new one
    with Auditor(cluster, workload) as auditor:
        workload.wait_progress(200)
        if loses_writes:
            cut_off_replica(source, migration, workload)
        source.fail_over()
        migration.kill()
        has_stopped = migration.start().continue_after_failover()
        expect(has_stopped or not loses_writes, "the migration discarded writes that the failover lost:", migration.output()[-1500:])
        workload.wait_progress(200)
        for _ in range(2):
            kill_and_restart(env, migration, workload)
        migration.wait_caught_up(source.masters())
    log = migration.log.read_text()
    expect("cannot apply" not in log, "fetching a key again would hide a wrong value:", log[log.find("cannot apply"):][:500])
    if "copied again" in log[earlier:]:
        expect("lost" in log[earlier:], "the migration copied again although the failover lost nothing:", log[-1500:])
    elif not has_stopped:
        auditor.expect_atomic()


def migrate_under_faults(env, kind, source, cluster, url, *options, loses_writes=False):
    migration = Migration(env, cluster.up(), url, *options)
    with Workload(env, source, kind) as workload:
        workload.wait_progress(500)
        kill_during_first_copy(migration, source)
        survive_crashes(env, cluster, source, migration, workload)
        survive_failover(env, cluster, source, migration, workload, loses_writes)
        workload.wait_progress(200)
        migration.promote()  # while the workload is still writing
    keys = len(expect_same_data(source, cluster.any()))
    expect(cluster.execute("SET", "written", "on synod") == b"OK")
    cluster.expect_equal_digests()
    print(f"# {workload.succeeded.total()} writes or transactions, {keys} keys")


def sentinel_url(source):
    return f"{source.sentinel.url}?master={source.NAME}"


def redis_7_behind_sentinel_is_migrated_exactly(env):
    source = Replicated(env, REDIS_7)
    migrate_under_faults(env, REDIS_7, source, env.cluster(groups="auto"), sentinel_url(source))


def redis_8_with_tls_and_passwords_is_migrated_exactly(env):
    """The failover loses writes that synod has applied."""
    authority = Authority(env)
    source = Replicated(env, REDIS_8, password="sesame", authority=authority)
    migrate_under_faults(env, REDIS_8, source, env.cluster(groups=4), sentinel_url(source), "--source-cacert", f"{authority.dir}/ca.crt",
                         loses_writes=True)


def valkey_with_a_list_of_servers_is_migrated_exactly(env):
    """The migration does not know the Sentinel, and finds the new master among the URL's hosts."""
    source = Replicated(env, VALKEY)
    migrate_under_faults(env, VALKEY, source, env.cluster(groups=4), "redis://" + ",".join(f"{s.host}:{s.port}" for s in source.servers))


def a_redis_cluster_is_migrated_exactly(env):
    source = SourceCluster(env, REDIS_8)
    migrate_under_faults(env, REDIS_8, source, env.cluster(groups=4), source.url)


@scenario()
def a_killed_migration_resumes_and_is_promoted(env):
    source, cluster = Server(env, REDIS_7), env.cluster(nodes=1, groups=1).up()
    source.do("RPUSH", "queue", "copied")
    migration = Migration(env, cluster, source.url).start()
    migration.wait_caught_up([source])
    source.do("RPUSH", "queue", "followed")
    migration.kill()
    with source.conn() as c:
        c.pipeline([("MULTI",), ("RPUSH", "queue", "resumed"), ("SET", "late", 5, "PX", 1), ("PERSIST", "late"), ("EXEC",)])
    migration.start().wait_caught_up([source])
    migration.promote()
    expect(source.info("stats")["sync_full"] == "1", "the migration copied again instead of resuming")
    expect_equal(contents(source), contents(cluster.any()))
    expect(cluster.any().do("RPUSH", "queue", "promoted") == 4)


if __name__ == "__main__":
    if "--long" in sys.argv:
        for test in (redis_7_behind_sentinel_is_migrated_exactly, redis_8_with_tls_and_passwords_is_migrated_exactly,
                     valkey_with_a_list_of_servers_is_migrated_exactly, a_redis_cluster_is_migrated_exactly):
            scenario(limit=120, real_timers=True)(test)
    sys.exit(main())
