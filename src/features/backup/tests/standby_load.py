#!/usr/bin/env python3
"""Runs a standby's applier under load, with large values and with a store that does not answer.

Usage: PYTHONPATH=tests/real standby_load.py SYNOD
"""
import http.server
import os
import signal
import sys
import threading
import time
import urllib.parse

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, run, scenario, until
from ledger import Ledger
from restore import SMALL, backed_up_cluster, restore_command, wait_point
from standby import Auditors, address, catch_up, create_standby, cut_off, fails_with, info, reconnect, standby


def pair(env, primary_nodes, standby_nodes, primary_log_mib=8):
    """Returns a primary, its standby, and the standby's own link to the backup."""
    target, link = f"{env.dir}/east", f"{env.dir}/link"
    east = backed_up_cluster(env, [target], nodes=primary_nodes, groups=4)
    east.log_mib = primary_log_mib
    east.up(seconds=60)
    os.symlink(target, link)
    return east, create_standby(env, east, link, f"{env.dir}/west", nodes=standby_nodes, groups=3), link


def expect_same(east, west, *commands):
    for command in commands:
        expect(east.execute(*command) == west.execute(*command), command, "differs")


@scenario(limit=300, backends=("epoll",), tag="background")
def a_backlog_is_applied_while_readers_and_an_idle_transaction_use_the_standby(env):
    east, west, link = pair(env, 1, 3)
    with Ledger(east, tellers=2, pause=0.01):
        catch_up(west)
        cut_off(link)
        run([env.synod, "bench", "--at", address(east), "--mix", "set=4,hset=1", "--keys", "30000", "--requests", "60000",
             "--pipeline", "50", "--clients", "8"], timeout=200, check=True)
    wait_point(east)
    with west.any().conn() as idle, Auditors(west) as auditors:
        expect(idle.do("BEGIN") == b"OK" and idle.do("GET", "k") is None)
        began = time.monotonic()
        reconnect(link)
        catch_up(west)
        print(f"# 60,000 writes in {time.monotonic() - began:.1f} s, with {auditors.reads[west]} audits")
        auditors.wait_progress(west)
        expect(fails_with(idle.do("COMMIT"), "TXNABORT"))
    expect_same(east, west, ["DBSIZE"], *(["DUMP", east.execute("RANDOMKEY")] for _ in range(200)))


@scenario(limit=300, backends=("epoll",), tag="background", real_timers=True)
def a_write_larger_than_the_standbys_log_entries_survives_the_loss_of_the_applier(env):
    east, west, _ = pair(env, 1, 3, primary_log_mib=64)
    keys = [f"{{tag}}{i}" for i in range(5000)]
    expect(east.execute("SET", "string", os.urandom(20 << 20)) == b"OK")
    catch_up(west)
    expect(east.execute("MSET", *(word for key in keys for word in (key, os.urandom(3000)))) == b"OK")
    until(60, "the standby is loading", lambda: fails_with(west.any().do("EXISTS", keys[0]), "LOADING"), 0.002)
    west.restart_all()

    seen = set()

    def loaded():
        reply = west.any().do("EXISTS", keys[0], keys[-1])
        seen.add("error" if isinstance(reply, Err) else reply)
        return reply == 2
    until(60, "the standby has loaded", loaded, 0.002)
    expect(seen <= {"error", 2}, "readers saw", seen)
    expect_same(east, west, ["DBSIZE"], ["GET", "string"], ["MGET", *keys[::100]])


def use_profile(c, profile, log_mib):
    c.log_mib = log_mib
    for n in c.nodes:
        n.extra = [word for word in n.extra if word not in (*SMALL, "--profile", "small")] + profile


@scenario(limit=300, backends=("epoll",), tag="background", real_timers=True)
def a_row_that_is_too_large_for_a_small_standby_arrives_after_the_remedy_in_the_status(env):
    east, west, _ = pair(env, 1, 1, primary_log_mib=64)
    # The first row fits in no log entry. The second strains the node's memory, and may arrive nevertheless.
    for mib, log_mib in ((7, 8), (20, 64)):
        use_profile(west, ["--profile", "small"], log_mib)
        west.restart_all()
        row = os.urandom(mib << 20)
        # Such rows take the primary close to its memory budget, where it asks for a retry.
        [reply] = until(30, "the primary has memory for the row",
                        lambda: not (isinstance(r := east.execute("HSET", f"hash{mib}", "field", row), Err) and r.startswith("OOM")) and [r], 0.5)
        expect(reply == 1, "HSET returned", reply)
        until(60, "the row or the remedy appears", lambda: "--memory and a larger --wal-segment-size" in info(west.any())["standby_last_error"]
              or west.any().do("EXISTS", f"hash{mib}") == 1)
        print(f"# {mib} MiB:", info(west.any())["standby_last_error"])
        use_profile(west, SMALL, 64)
        west.restart_all()
        catch_up(west)
        until(60, "the row is readable", lambda: west.any().do("EXISTS", f"hash{mib}") == 1)
        expect_same(east, west, ["HGET", f"hash{mib}", "field"])


def serve_as_s3(env, directory, hangs, downloads=None):
    """Serves a directory as a read-only bucket, and returns the URL. No request is answered while `hangs` is set.
    The list `downloads` receives the path and size of each object that is sent.
    """
    os.environ.update(AWS_ACCESS_KEY_ID="id", AWS_SECRET_ACCESS_KEY="secret", no_proxy="127.0.0.1")
    ended = threading.Event()

    class Handler(http.server.BaseHTTPRequestHandler):
        def listing(self, prefix, after):
            folder, start = os.path.split(prefix)
            items = []
            for entry in sorted(os.scandir(f"{directory}/{folder}"), key=lambda e: e.name) if os.path.isdir(f"{directory}/{folder}") else []:
                name = os.path.join(folder, entry.name)
                if entry.name.startswith(start) and name > after:
                    items.append(f"<CommonPrefixes><Prefix>{name}/</Prefix></CommonPrefixes>" if entry.is_dir() else
                                 f"<Contents><Key>{name}</Key><Size>{entry.stat().st_size}</Size></Contents>")
            return f"<ListBucketResult><IsTruncated>false</IsTruncated>{''.join(items)}</ListBucketResult>".encode()

        def serve(self):
            if hangs.is_set():
                ended.wait()
                return
            url = urllib.parse.urlsplit(self.path)
            query, path = dict(urllib.parse.parse_qsl(url.query)), directory + url.path.removeprefix("/bucket")
            if "list-type" in query:
                status, body = 200, self.listing(query.get("prefix", ""), query.get("start-after", ""))
            elif os.path.isfile(path):
                with open(path, "rb") as file:
                    status, body = 200, file.read()
                if downloads is not None:
                    downloads.append((path, len(body)))
            else:
                status, body = 404, b"<Error><Code>NoSuchKey</Code></Error>"
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.send_header("etag", '"1"')
            self.end_headers()
            self.wfile.write(body)
        do_GET = do_PUT = serve

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    env.cleanup(lambda: (ended.set(), server.shutdown(), server.server_close()))
    return f"http://127.0.0.1:{server.server_port}"


@scenario(limit=120, backends=("epoll",), tag="background", real_timers=True)
def neither_a_stop_nor_a_forced_promotion_waits_for_a_store_that_hangs(env):
    hangs = threading.Event()
    east = backed_up_cluster(env, [f"{env.dir}/east"], nodes=1, groups=2).up(seconds=60)
    west = backed_up_cluster(env, [f"{env.dir}/west"], nodes=1, groups=3)
    source = ["s3://bucket", "--s3-endpoint", serve_as_s3(env, f"{env.dir}/east", hangs)]
    run([*restore_command(west.nodes[0], source, wait_point(east)), "--standby"], check=True)
    west.up(seconds=60)
    expect(east.execute("SET", "k", "v") == b"OK")
    catch_up(west)
    hangs.set()
    until(60, "the lag grows", lambda: int(info(west.any())["standby_lag_ms"]) > 1000)
    west.nodes[0].signal(signal.SIGTERM)
    expect(west.nodes[0].ended(10) == 0)
    west.up(seconds=60)
    began = time.monotonic()
    run(standby(west, "promote", "--force"), timeout=60, check=True)
    print(f"# the promotion took {time.monotonic() - began:.1f} s")
    expect(west.execute("APPEND", "k", "w") == 2)


@scenario(limit=300, backends=("epoll",), tag="background")
def a_small_standby_applies_a_backlog_of_full_objects(env):
    downloads, target = [], f"{env.dir}/east"
    east = backed_up_cluster(env, [target], nodes=3, groups=6)
    east.log_mib = 64
    east.up(seconds=60)
    west = backed_up_cluster(env, [f"{env.dir}/west"], nodes=1, groups=2)
    source = ["s3://bucket", "--s3-endpoint", serve_as_s3(env, target, threading.Event(), downloads)]
    run([*restore_command(west.nodes[0], source, wait_point(east)), "--standby"], check=True)
    cut_off(target)  # The log accumulates, and then fills whole objects.
    with east.any().conn(60) as conn:
        for _ in range(60):
            replies = conn.pipeline([("SET", f"k{i}", os.urandom(16000)) for i in range(120)])
            expect(set(replies) == {b"OK"}, replies)
    reconnect(target)
    wait_point(east)
    downloads.clear()
    use_profile(west, ["--profile", "small"], 8)
    catch_up(west.up(seconds=60))
    sizes = dict(downloads).values()
    ratio = sum(size for _, size in downloads) / sum(sizes)
    print(f"# {sum(sizes) >> 20} MiB in objects of up to {max(sizes) >> 20} MiB were downloaded {ratio:.2f} times")
    expect_same(east, west, ["MGET", *(f"k{i}" for i in range(120))])


@scenario(limit=600, backends=("epoll",), tag="background", real_timers=True)
def a_forced_promotion_with_many_keys_is_quick(env):
    keys = env.scale(100_000, 500_000)
    east, west, _ = pair(env, 1, 3)
    with east.any().conn(60) as conn:
        for first in range(0, keys, 1000):
            expect(conn.do("MSET", *(word for i in range(first, first + 1000) for word in (f"k{i}", f"{i:0100}"))) == b"OK")
    point_ms = wait_point(east)
    until(300, "the standby catches up", lambda: int(info(west.any())["standby_point_ms"]) >= point_ms)
    east.kill_all()
    began = time.monotonic()
    run(standby(west, "promote", "--force"), check=True)
    expect(west.execute("SET", "new", "v") == b"OK")
    print(f"# with {keys} keys, the first write succeeded after {time.monotonic() - began:.1f} s")
    expect(west.execute("DBSIZE") == keys + 1)


if __name__ == "__main__":
    sys.exit(main())
