#!/usr/bin/env python3
"""Creates standby clusters with `synod restore --standby`, and promotes them with `synod standby`.

Usage: PYTHONPATH=tests/real standby.py SYNOD [--long]
"""
import datetime
import os
import pathlib
import random
import re
import signal
import subprocess
import sys
import textwrap
import threading
import time
import urllib.error
import urllib.request
from unittest import mock

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, ThreadGroup, expect, free_ports, main, refused, require_extension, run, scenario, until
from ledger import ACCOUNTS, OPENING_BALANCE, Ledger, now_ms
from restore import backed_up_cluster, restore, restore_command, wait_point
from s3_servers import Minio

GUIDE = pathlib.Path(__file__).resolve().parents[4] / "docs/how-to/standby.md"


def address(c):
    return f"127.0.0.1:{c.any().port}"


def standby(c, *words):
    return [c.synod, "standby", *words, "--at", address(c)]


def info(node):
    return dict(line.split(":", 1) for line in node.do("INFO", "standby").decode().splitlines() if ":" in line)


def wait_role(c, role):
    until(60, f"all nodes report the role {role}", lambda: all(info(n)["standby_role"] == role for n in c.nodes))


def catch_up(c):
    ms = now_ms()
    until(60, "the standby catches up", lambda: int(info(c.any())["standby_point_ms"]) >= ms)
    return ms


def fails_with(reply, code):
    return isinstance(reply, Err) and reply.startswith(code)


def create_standby(env, primary, source, target, *options, **layout):
    c, to_ms = backed_up_cluster(env, [target], *options, **layout), wait_point(primary)
    for n in c.nodes:
        run([*restore_command(n, [source], to_ms), "--standby", *options], check=True)
    return c.up(seconds=60)


class Auditors(ThreadGroup):
    """Reads all accounts through random nodes of both clusters, whatever their roles are."""

    def __init__(self, *clusters):
        self.stopping, self.wrong, self.reads = threading.Event(), [], dict.fromkeys(clusters, 0)
        self.threads = [threading.Thread(target=self.audit, args=(c,), daemon=True) for c in clusters]

    def audit(self, c):
        while not self.stopping.wait(0.005) and not self.wrong:
            try:
                reply = random.choice(c.nodes).do("MGET", *ACCOUNTS)
            except OSError:
                continue
            if isinstance(reply, Err):
                self.wrong += [] if reply.startswith(("TRYAGAIN", "CLUSTERDOWN", "TXNABORT", "LOADING")) else [reply]
            elif None in reply or sum(map(int, reply)) != OPENING_BALANCE * len(ACCOUNTS):
                self.wrong.append(reply)
            else:
                self.reads[c] += 1

    def wait_progress(self, c):
        before = self.reads[c]
        until(60, "the auditors read the total", lambda: self.wrong or self.reads[c] >= before + 10)
        expect(not self.wrong, "an auditor received", self.wrong)


class BothClusters:
    """Lets the tellers choose among the nodes of both clusters, so a second writer would be used."""

    def __init__(self, primary, *others):
        self.execute, self.nodes = primary.execute, [n for c in (primary, *others) for n in c.nodes]


def switch_over(to, old, ledger, auditors):
    until(120, "the backups run", lambda: all(c.any().status()["cluster"]["backup"]["state"] == "running" for c in (to, old)))
    print("#", run(standby(to, "promote", "--primary", address(old)), timeout=150, check=True).stdout.splitlines()[-1])
    expect(fails_with(old.execute("SET", "k", "v"), "READONLY"))
    ledger.wait_progress()
    catch_up(old)
    auditors.wait_progress(old)


def cut_off(target):
    os.rename(target, f"{target}.away")


def reconnect(target):
    os.rename(f"{target}.away", target)


def transfer_and_promote(env, east_nodes, west_nodes):
    east_target, west_target, link = (f"{env.dir}/{name}" for name in ("east", "west", "link"))
    east = backed_up_cluster(env, [east_target], nodes=east_nodes, groups=4).up(seconds=60)
    both = BothClusters(east)
    ledger = Ledger(both, tellers=3, pause=0.01)
    os.symlink(east_target, link)  # the standby's own way to the backup, which can fail alone
    with ledger:
        west = create_standby(env, east, link, west_target, nodes=west_nodes, groups=3)
        both.nodes += west.nodes
        with Auditors(east, west) as auditors:
            ledger.wait_progress()
            cut_off(link)
            until(60, "the standby reports the outage", lambda: info(west.any())["standby_failing"] == "1")
            auditors.wait_progress(west)
            west.restart_all()
            auditors.wait_progress(west)
            reconnect(link)
            until(60, "the error ends", lambda: info(west.any())["standby_failing"] == "0")

            switch_over(west, east, ledger, auditors)
            switch_over(east, west, ledger, auditors)
            caught_up_ms = catch_up(west)
            east.kill_all()
            cut_off(east_target)
            expect(ledger.ended(), "a teller is still waiting")
            began = time.monotonic()
            forced = run(standby(west, "promote", "--force"), check=True)
            print(f"# {ledger.done} transfers; the forced promotion took {time.monotonic() - began:.1f} s")
            auditors.wait_progress(west)
    expect("both accept writes" in forced.stderr and "not yet marked" in forced.stderr, forced.stderr)
    point_ms = round(1000 * datetime.datetime.fromisoformat(re.search(r"up to (\S+)Z", forced.stdout)[1] + "+00:00").timestamp())
    expect(point_ms >= caught_up_ms, forced.stdout)
    ledger.check(west.any(), point_ms)  # It has exactly the transfers of that time, from all three periods.
    expect(west.execute("SET", "k", "v") == b"OK")

    west.restart_all()  # It still owes the mark.
    reconnect(east_target)
    east.up(seconds=60)
    wait_role(east, "retired")
    until(60, "the old primary rejects writes", lambda: fails_with(east.execute("SET", "k", "v"), "READONLY"))
    west.expect_equal_digests()


@scenario(limit=180, backends=("epoll",), real_timers=True, tag="ci")
def a_standby_is_promoted_and_back_and_by_force_under_transfers(env):
    transfer_and_promote(env, 1, 3)


@scenario(limit=300, backends=("epoll",), tag="background", real_timers=True)
def a_smaller_standby_of_a_sharded_cluster_is_promoted_under_transfers(env):
    transfer_and_promote(env, 4, 1)


@scenario(limit=300, backends=("epoll",), tag="slow", real_timers=True)
def hosts_of_lanes_are_restored_promoted_and_recovered_with_one_replica_each(env):
    east_target, west_target = f"{env.dir}/east", f"{env.dir}/west"
    east = backed_up_cluster(env, [east_target], nodes=1, groups=4, cores=2).up(seconds=60)
    with Ledger(east, tellers=2, pause=0.01) as ledger:
        ledger.wait_progress()
    west = create_standby(env, east, east_target, west_target, groups=4, cores=2, spares=2)
    catch_up(west)
    east.kill_all()
    run(standby(west, "promote", "--force"), check=True)
    west.await_lanes()  # It fails if a host has two voters of a group.
    ledger.check(west.any(), now_ms())

    west.kill_all()
    survivor, *lost = west.nodes
    for directory in (survivor.dir, f"{survivor.dir}/lane-1"):
        run([env.synod, "group", "recover", directory, "all", "--in-place", "--yes"], check=True)
    west.wait_ready([survivor.start()])
    ledger.check(survivor, now_ms())
    for _ in range(2):
        new = west.newcomer(survivor)
        new.extra = survivor.extra
        west.joined(new.start())
    for n in lost:
        west.nodes.remove(n)
        run([env.synod, "node", "remove", f"{n.host}:{n.port}", "--wait", "--if-exists", "--at", address(west)], timeout=120, check=True)
    west.await_lanes()
    ledger.check(west.nodes[1], now_ms())


def probe(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=15) as reply:
            return reply.status
    except urllib.error.HTTPError as error:
        return error.code


@scenario(limit=180, backends=("epoll",), tag="background", real_timers=True)
def an_encrypted_standby_grows_explains_mistakes_and_survives_killed_commands(env):
    key = ["--encryption-key-file", f"{env.dir}/key"]
    run([env.synod, "key", "generate", key[1]], check=True)
    east = backed_up_cluster(env, [f"{env.dir}/east"], *key, nodes=1, groups=2).up()
    ledger = Ledger(both := BothClusters(east), tellers=2, pause=0.01)
    west = create_standby(env, east, f"{env.dir}/east", f"{env.dir}/west", *key, nodes=1, groups=2, spares=1)
    new, http = west.newcomer(), free_ports(1)
    new.extra = [*west.nodes[0].extra, "--http", f"127.0.0.1:{http}"]
    west.joined(new.start())
    wait_role(west, "standby")
    both.nodes += west.nodes
    expect((probe(http, "/readyz"), probe(http, "/primary")) == (200, 503))
    expect("read-only standby" in run([env.synod, "status", "--at", address(west)], check=True).stdout)

    refused(standby(west, "promote"), "either --primary", status=2)
    refused(standby(west, "promote", "--primary", address(west)), "same cluster")
    refused(standby(east, "promote", "--primary", address(env.cluster(nodes=1, groups=1, log_mib=8).up())), "primary already")
    refused(standby(east, "promote", "--force"), "primary already")
    expect("Nothing was changed" in run(standby(east, "promote", "--primary", address(west)), check=True).stdout)
    refused(standby(west, "abandon"), "not a primary")

    old, to = east, west
    with ledger:
        for _ in range(env.scale(3, 11)):
            with subprocess.Popen(standby(to, "promote", "--primary", address(old)), stdout=subprocess.DEVNULL) as command:
                time.sleep(env.rng.uniform(0, 0.6))
                command.kill()
            env.rng.choice([old, to]).restart_all()
            until(120, "the promotion completes", lambda: not run(standby(to, "promote", "--primary", address(old)), timeout=150).returncode, 0.5)
            ledger.wait_progress()
            old, to = to, old
    ledger.check(west.any(), now_ms())
    ledger.check(east.any(), catch_up(east))
    until(60, "the probe follows", lambda: probe(http, "/primary") == 200)


@scenario(limit=240, backends=("epoll",), tag="background", real_timers=True)
def a_second_standby_follows_a_planned_promotion_and_reports_a_forced_one(env):
    east = backed_up_cluster(env, [f"{env.dir}/east"], nodes=1, groups=2).up()
    ledger = Ledger(both := BothClusters(east), tellers=2, pause=0.01)
    west, north = (create_standby(env, east, f"{env.dir}/east", f"{env.dir}/{name}", nodes=1, groups=groups)
                   for name, groups in (("west", 3), ("north", 1)))
    both.nodes += west.nodes + north.nodes
    with ledger, Auditors(east, west, north) as auditors:
        switch_over(west, east, ledger, auditors)
        auditors.wait_progress(north)
        refused(standby(north, "promote", "--primary", address(west)), "follows the backup")
        refused(standby(north, "promote", "--primary", address(east)), "not a primary")
        switch_over(east, west, ledger, auditors)
        auditors.wait_progress(north)
    ledger.check(north.any(), catch_up(north))

    run(standby(west, "promote", "--force"), check=True)  # The primary still runs.
    wait_role(east, "retired")
    until(60, "the other standby learns of it", lambda: info(north.any())["standby_successor_id"])
    refused(standby(north, "promote", "--force"), "has taken over", "--ignore-successor")
    east.kill_all(), west.kill_all()
    cut_off(f"{env.dir}/east")
    expect("not yet marked" in run(standby(north, "promote", "--force", "--ignore-successor"), check=True).stderr)
    expect("yet to mark" in run(standby(north, "status"), check=True).stdout)
    run(standby(north, "forget"), check=True)
    expect("yet to mark" not in run(standby(north, "status"), check=True).stdout)


@scenario(limit=300, backends=("epoll",), tag="background")
def a_standby_follows_through_an_outage_of_minio_and_is_promoted(env):
    minio = Minio(env)
    variables = mock.patch.dict(os.environ, minio.variables)
    variables.start()
    env.cleanup(variables.stop)
    east = backed_up_cluster(env, [f"{minio.target}/east"], nodes=1, groups=2).up()
    ledger = Ledger(both := BothClusters(east), tellers=2, pause=0.01)
    west = create_standby(env, east, f"{minio.target}/east", f"{minio.target}/west", nodes=1, groups=3)
    both.nodes += west.nodes
    with ledger, Auditors(east, west) as auditors:
        catch_up(west)
        minio.kill()
        until(120, "the standby reports the outage", lambda: info(west.any())["standby_failing"] == "1")
        auditors.wait_progress(west)
        minio.start()
        catch_up(west)
        switch_over(west, east, ledger, auditors)
    ledger.check(east.any(), catch_up(east))
    run(standby(east, "promote", "--force"), check=True)
    wait_role(west, "retired")


@scenario(limit=300, backends=("epoll",), tag="background", real_timers=True)
def a_standby_with_a_witness_survives_the_loss_of_any_node_and_is_promoted(env):
    east = backed_up_cluster(env, [f"{env.dir}/east"], nodes=1, groups=2).up()
    ledger = Ledger(both := BothClusters(east), tellers=2, pause=0.01)
    west = create_standby(env, east, f"{env.dir}/east", f"{env.dir}/west", nodes=2, groups=2, spares=1)
    witness = west.newcomer()
    witness.extra = [*west.nodes[0].extra, "--witness"]
    both.nodes += west.nodes
    with ledger:
        west.joined(witness.start())
        west.settled({n.id: (2, 2) for n in west.nodes})
        wait_role(west, "standby")
        with Auditors(east, west) as auditors:
            for n in west.nodes:
                n.kill()
                catch_up(west)
                auditors.wait_progress(west)
                west.wait_ready([n.start()])
                catch_up(west)
            switch_over(west, east, ledger, auditors)
            switch_over(east, west, ledger, auditors)
    caught_up_ms = catch_up(west)
    east.kill_all(), west.nodes[0].kill()
    run(standby(west, "promote", "--force"), check=True)
    ledger.check(west.nodes[1], caught_up_ms)
    expect(west.execute("SET", "k", "v") == b"OK")


@scenario(limit=180, backends=("epoll",), tag="background", real_timers=True)
def a_standby_reports_its_last_role_without_a_majority_and_is_not_ready_while_damaged(env):
    east = backed_up_cluster(env, [f"{env.dir}/east"], nodes=1, groups=1).up()
    os.symlink(f"{env.dir}/east", link := f"{env.dir}/link")
    west, http = create_standby(env, east, link, f"{env.dir}/west", nodes=3, groups=2), free_ports(1)
    first, second, stale = west.nodes
    wait_role(west, "standby")
    stale.kill()
    expect(east.execute("SET", "k", "v") == b"OK")
    catch_up(west)
    until(60, "the first node knows the point", lambda: int(info(first)["standby_point_ms"]))
    second.kill()
    until(60, "group 0 has no leader", lambda: not first.status()["groups"][0]["leader"])
    shown = run([env.synod, "standby", "status", "--at", f"127.0.0.1:{first.port}"], check=True).stdout
    expect("role: standby" in shown and "may be out of date" in shown and "writes up to" in shown, shown)

    first.kill()
    run([env.synod, "group", "recover", first.dir, "0", "--in-place", "--yes"], check=True)
    run([env.synod, "group", "recover", stale.dir, "1", "--in-place", "--yes"], check=True)
    cut_off(link)  # otherwise it reloads its data at once
    first.start("--http", f"127.0.0.1:{http}"), stale.start()
    west.wait_ready([first, stale], seconds=60)
    until(60, "the standby is damaged", lambda: str(first.do("GET", "k")).startswith("LOADING"))
    until(10, "the next report of the role ends the readiness", lambda: probe(http, "/readyz") == 503)
    expect(probe(http, "/healthz") == 200)
    reconnect(link)
    until(60, "the node is ready", lambda: probe(http, "/readyz") == 200)
    expect(west.execute("GET", "k") == b"v")


@scenario(limit=120, backends=("epoll",), tag="background", real_timers=True)
def the_commands_of_the_guide_work_as_written(env):
    script, shown, first = [], [], free_ports(2)
    text = GUIDE.read_text().replace("7001", str(first)).replace("7002", str(first + 1))
    for language, block in re.findall(r"```(sh|console)\n(.*?)```", text, re.S):
        for line in textwrap.dedent(block).splitlines():
            (script if language == "sh" or line.startswith("$ ") else shown).append(line.removeprefix("$ "))
    path = f"{os.path.dirname(os.path.abspath(env.synod))}:{os.environ['PATH']}"
    script.append(f"sleep 3; redis-cli -p {first} GET greeting; kill $(jobs -p)")
    with open(f"{env.dir}/output", "w", encoding="utf-8") as out:
        shell = subprocess.Popen(["bash", "-e", "-c", "\n".join(script)], cwd=env.dir, env={**os.environ, "PATH": path},
                                 stdout=out, stderr=out, start_new_session=True)
    env.cleanup(lambda: run(["kill", f"-{signal.SIGKILL:d}", "--", f"-{shell.pid}"]))
    status, output = shell.wait(100), pathlib.Path(env.dir, "output").read_text()
    expect(status == 0 and output.endswith("hola\n"), output)
    for line in shown:
        pattern = re.sub(r"[0-9a-f]{16}|\d+", "[0-9a-f]+", re.escape(line.strip('"')))
        expect(line == "..." or re.search(pattern, output), f"the guide shows {line!r}, but the output is", output)


@scenario(180, tag="background", real_timers=True)
def indexes_are_built_again_after_each_promotion_and_restore(env):
    require_extension("search")
    def write(c, tag):
        with c.any().conn(60) as conn:
            replies = conn.pipeline([("JSON.SET", f"doc:{i}", "$", f'{{"t":"{tag}"}}') for i in range(3000)])
        expect(set(replies) == {b"OK"}, set(replies))

    def check(c, tag):
        replies = []
        def answers():
            replies[:] = [c.execute("FT.SEARCH", "i", query, "LIMIT", 0, 0) for query in (f"@t:{{{tag}}}", f"-@t:{{{tag}}}")]
            return not any(isinstance(reply, Err) for reply in replies)
        until(60, "the index is built", answers)
        expect(replies == [[3000], [0]], replies)

    def promote(to, old):
        until(120, "the backups run", lambda: all(c.any().status()["cluster"]["backup"]["state"] == "running" for c in (to, old)))
        run(standby(to, "promote", "--primary", address(old)), timeout=150, check=True)

    east_target, west_target = f"{env.dir}/east", f"{env.dir}/west"
    east = backed_up_cluster(env, [east_target], nodes=1, groups=4).up(seconds=60)
    east.execute("FT.CREATE", "i", "ON", "JSON", "SCHEMA", "$.t", "AS", "t", "TAG")
    write(east, "first")
    west = create_standby(env, east, east_target, west_target, nodes=3, groups=3)
    catch_up(west)
    check(west, "first")
    promote(west, east)
    west.nodes[0].kill()
    check(west, "first")
    write(west, "second")
    west.nodes[0].start()
    west.wait_ready(seconds=60)
    promote(east, west)
    check(east, "second")
    to_ms = wait_point(east)
    check(restore(env.cluster(nodes=1, groups=7), [east_target], to_ms), "second")


if __name__ == "__main__":
    sys.exit(main())
