#!/usr/bin/env python3
"""`synod link` between real clusters (guarantee G33)."""
import json
import itertools
import random
import sys
import threading
import time
import types

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import SHIFT, Authority
from harness import SANITIZED, Err, ThreadGroup, expect, main, run, scenario, until
from feeds import MIRROR, random_write
from link_tools import READER, WRITER, Link, Wire, contents, do, entries, login, restore_disk, save_disk, start, wait_equal
from restore import backed_up_cluster, restore, wait_point
from standby import catch_up, create_standby, standby, wait_role


class Writers(ThreadGroup):
    """One thread for each (node, function). The function gets a connection and a serial number."""

    def __init__(self, *work, pause=0.005):
        self.stopping, self.pause, self.done = threading.Event(), pause, 0
        self.threads = [threading.Thread(target=self._run, args=w, daemon=True) for w in work]

    def _run(self, node, write):
        serials = itertools.count()
        while not self.stopping.is_set():
            try:
                with node.conn() as c:
                    while not self.stopping.wait(self.pause):
                        write(c, next(serials))
                        self.done += 1
            except OSError:
                time.sleep(0.05)

    def wait(self, writes):
        goal = self.done + writes
        until(60, f"{writes} more writes are done", lambda: self.done >= goal)


def add(node, key, count, value="x"):
    with node.conn() as c:
        return c.pipeline([("XADD", key, "*", "n", i, "v", value) for i in range(count)])


def ids(node, key):
    return [e[0] for e in entries(node, key)]


def stream_id(text):
    return tuple(map(int, text.split(b"-")))


def status(env, node, *more):
    return run([env.synod, "link", "--status", "--to", f"{node.host}:{node.port}", *more])


@scenario(limit=60, tag="ci")
def a_stream_and_a_feed_arrive_despite_lost_replies_and_late_repeats(env):
    site, centre = start(env, 2)
    user = login(env, centre, "to", "shop17", "~shop17:*", *WRITER)
    wire = Wire(env, centre.address, faults=0.4)
    do(site, "HSET", "shop17:stock:old", "f", "v")
    do(site, "FEED", "CREATE", "stock", "MATCH", "shop17:stock:*", "DB", 0)
    links = [Link(env, site, wire, *what, *user).start() for what in (("--stream", "shop17:events"), ("--feed", "stock"))]
    with Writers((site, lambda c, i: c.pipeline([("XADD", "shop17:events", "*", "n", i), ("INCR", f"shop17:stock:{i % 7}")]))):
        until(60, "faults have happened", lambda: wire.lost >= 3 and wire.late >= 3)
        wire.faults = 0
    until(40, "the stream has arrived", lambda: entries(centre, "shop17:events") == entries(site, "shop17:events"))
    wait_equal(site, centre, "shop17:*")
    with centre.conn() as c:
        for batch in wire.batches[::-1]:
            c.raw(batch)
            expect(c.reply() == b"changed", "an old batch was applied again")
    links[0].kill()
    do(site, "XDEL", "shop17:events", add(site, "shop17:events", 3)[1])
    links[0].refuses("trimmed or deleted", "--accept-gap")
    shown = status(env, centre)
    expect(shown.returncode == 1 and "stopped" in shown.stdout and "shop17:stock:stock " in shown.stdout, shown.stdout)


@scenario(limit=60)
def a_link_that_would_undo_writes_or_share_keys_stops_before_it_writes(env):
    a, b = start(env, 2)
    do(a, "FEED", "CREATE", "down", "MATCH", "k:*", "DB", 0)
    do(a, "FEED", "CREATE", "narrow", "MATCH", "k:n:*", "DB", 0)
    do(a, "FEED", "CREATE", "own", "MATCH", "own:*", "DB", 0)
    do(b, "FEED", "CREATE", "up", "MATCH", "k:*", "DB", 0)
    Link(env, a, b, "--feed", "down").once()
    do(a, "SET", "k:new", 1)
    Link(env, b, a, "--feed", "up", "--replace").refuses("would undo writes", "k:down:{synod-link}")
    Link(env, a, b, "--feed", "narrow", "--replace").refuses("another link writes", "k:down:{synod-link}")
    Link(env, a, Wire(env, a.address), "--feed", "own").refuses("would undo writes")
    expect(do(a, "GET", "k:new") == b"1")


@scenario(limit=90)
def a_loop_over_several_clusters_is_refused_in_any_order_of_its_links(env):
    nodes = a, b, c, d = start(env, 4)
    for node in nodes:
        do(node, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(a, "SET", "k:1", 1)
    chain = [Link(env, source, to, "--feed", "f", "--replace") for source, to in ((c, d), (b, c), (a, b))]
    for link in chain:  # The running links must learn of those that start later.
        link.start().wait_log("the copy is complete")
    until(40, "the last link knows the first", lambda: (do(d, "HGET", "k:f:{synod-link}", "upstream") or b"").count(b"k:*") == 3)
    for source in c, d:
        Link(env, source, a, "--feed", "f", "--replace").refuses("would undo writes")
        do(a, "SET", f"k:{source.port}", 1)
        wait_equal(a, d, "k:*")
    for link in chain:
        link.kill().once()  # The checkpoint of a refused link stops no other.

    do(a, "DEL", "k:f:{synod-link}"), do(b, "DEL", "k:f:{synod-link}")  # The first link is retired.
    chain[1].once(), chain[0].once()
    Link(env, d, a, "--feed", "f", "--replace").once()


@scenario(limit=60)
def a_feed_is_trimmed_by_processes_that_each_run_for_less_than_the_delay(env):
    a, b = start(env, 2)
    do(a, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    link = Link(env, a, b, "--feed", "f", "--trim-after", "1h")
    link.once()
    do(a, "MSET", *(x for i in range(2500) for x in (f"k:{i}", i)))
    link.once()
    expect(do(a, "XLEN", "__feed__:f") > 2500, "the events were trimmed on delivery")
    for _ in range(2):
        do(b, "HINCRBY", "k:f:{synod-link}", "trim-next-ms", -3600000)  # An hour passes.
        link.once()
    expect(do(a, "XLEN", "__feed__:f") < 100)


@scenario(limit=60)
def readers_of_values_refuse_a_feed_with_commands(env):
    a, b = start(env, 2)
    do(a, "FEED", "CREATE", "f", "MATCH", "k:*", "COMMANDS"), do(a, "HSET", "k:h", "f", 1)
    Link(env, a, b, "--feed", "f").refuses("COMMANDS")
    done = run([sys.executable, MIRROR, "f", f"{env.dir}/copy.db", f"redis://{a.host}:{a.port}", "--once"])
    expect(done.returncode == 1 and "unknown form" in done.stderr and not do(b, "DBSIZE"), done)


@scenario(limit=120, tag="background")
def a_chain_and_a_neighbouring_stream_are_allowed_but_a_second_source_is_not(env):
    a, b, c = start(env, 3)
    for node in a, b:
        do(node, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(a, "SET", "k:1", 1), add(a, "k", 1)
    Link(env, a, b, "--stream", "k").once()
    Link(env, a, b, "--feed", "f").once()
    first = Link(env, b, c, "--feed", "f", "--replace").start()
    wait_equal(a, c, "k:*")
    Link(env, a, c, "--feed", "f", "--replace").start()
    first.wait_log("another source has taken over")


@scenario(limit=120, tag="background")
def a_flush_and_a_burst_above_the_batch_size_arrive_as_whole_transactions(env):
    source, copy = start(env, 1, groups=4, small=False)[0], start(env, 1)[0]
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(copy, "SET", "other", 1)
    link = Link(env, source, copy, "--feed", "f", "--batch-size", "16kb")
    while do(copy, "HGET", "k:f:{synod-link}", "state") != b"following":
        link.once()
    for turn, flush in enumerate([("PING",), ("FLUSHDB",), ("FLUSHALL",)]):
        with source.conn() as c:
            c.do("SET", f"k:old{turn}", 1)
            c.pipeline([("MULTI",), flush, ("MSET", *(x for i in range(300) for x in (f"k:{turn}:{i:030}", "v" * 50))), ("EXEC",)])
        log = link.once()
        expect("part of a transaction" not in log and "copying" not in log, log)
        wait_equal(source, copy, "k:*", seconds=0)
    do(source, "FLUSHDB")
    expect("the source was flushed" in link.once("--batch-size", "4kb"), "the keys are too many for one transaction")
    wait_equal(source, copy, "k:*", seconds=0)
    expect(do(copy, "GET", "other") == b"1")


@scenario(limit=120, tag="background")
def a_batch_that_exhausts_the_destinations_memory_is_divided(env):
    class ShortOfMemory(Wire):
        """A real node gives this error only at a size that depends on its other work."""

        def _requests(self, client, server, state):
            size = 0
            while data := client.recv(1 << 16):
                size = len(data) + (0 if b"\r\nEVAL" in data[:32] else size)
                if size < 1500000:
                    server.sendall(data)
                elif size - len(data) < 1500000:
                    client.sendall(b"-OOM this node has used up its memory budget (node-memory)\r\n")

    source, copy = start(env, 2)
    sent = add(source, "s", 80, "x" * 50000)
    log = Link(env, source, ShortOfMemory(env, copy.address), "--stream", "s", "--batch-size", "4mb", "--timeout", "2s").once()
    expect("smaller batches" in log and ids(copy, "s") == sent, log)


@scenario(limit=240, tag="background")
def links_continue_with_a_promoted_standby_and_a_restored_source(env):
    targets, site = [f"{env.dir}/{name}" for name in ("east", "west")], start(env, 1)[0]
    east = backed_up_cluster(env, targets[:1], nodes=1, groups=2).up(seconds=60)
    west = create_standby(env, east, targets[0], targets[1], nodes=1, groups=3)
    old, new = east.any(), west.any()
    both = f"{old.host}:{old.port},{new.host}:{new.port}"
    do(site, "FEED", "CREATE", "stock", "MATCH", "stock:*", "DB", 0)
    do(old, "FEED", "CREATE", "price", "MATCH", "price:*", "DB", 0)
    links = [Link(env, site, old, "--to", both, "--stream", "sales"), Link(env, site, old, "--to", both, "--feed", "stock"),
             Link(env, old, site, "--from", both, "--feed", "price", "--replace"), Link(env, old, site, "--from", both, "--stream", "news")]
    sales, news = [], []

    def exchange(centre, turn):
        sales.extend(add(site, "sales", 10)), news.extend(add(centre, "news", 10))
        do(site, "SET", f"stock:{turn}", 1), do(centre, "SET", f"price:{turn}", 1)
        for link in links:
            link.once()
        expect(ids(centre, "sales") == sales and ids(site, "news") == news, "entries are lost or repeated in turn", turn)
        wait_equal(site, centre, "stock:*", seconds=0), wait_equal(centre, site, "price:*", seconds=0)

    exchange(old, 0)
    saved_ms = wait_point(east)
    catch_up(west)
    run(standby(west, "promote", "--force"), check=True)
    wait_role(east, "retired")
    do(new, "FEED", "CREATE", "price", "MATCH", "price:*", "DB", 0)
    exchange(new, 1)
    do(site, "XTRIM", "sales", "MAXLEN", 1)  # The retired cluster's checkpoint now looks like a gap.
    exchange(new, 2)

    restored = restore(env.cluster(nodes=1, groups=1), targets[:1], saved_ms).any()
    news.extend(add(restored, "news", 5))
    expect("keeps 20 entries" in Link(env, restored, site, "--stream", "news").once() and ids(site, "news") == news)
    do(restored, "FEED", "CREATE", "price", "MATCH", "price:*", "DB", 0)
    Link(env, restored, site, "--feed", "price").refuses("replaced or restored")
    Link(env, site, restored, "--stream", "sales").refuses("trimmed or deleted")


@scenario(limit=120, tag="background", real_timers=True)
def a_feed_without_markers_is_reported_and_the_status_shows_the_lag(env):
    source, copy = env.cluster(nodes=2, groups=4, replicas=1).up(), start(env, 1)[0]
    home = source.leader_of("k:0")
    names = (f"f{i}" for i in itertools.count())
    name = next(n for n in names if source.leader_of("__feed__:" + n) is home)
    source.execute("FEED", "CREATE", name, "MATCH", "k:*", "DB", 0)
    link = Link(env, home, copy, "--feed", name, "--timeout", "2s").start()
    until(30, "the link follows", lambda: do(copy, "HGET", f"k:{name}:{{synod-link}}", "state") == b"following")
    source.others(home)[0].kill()
    link.wait_log("no new marker")
    silent = Wire(env, copy.address)
    silent.cut = True
    shown = run([env.synod, "link", "--status", "--max-lag", "1s", "--timeout", "2s", "--to", f"{silent.host}:{silent.port},{copy.host}:{copy.port}"])
    expect(shown.returncode == 1 and "lagging" in shown.stdout, shown.stdout, shown.stderr)
    shown = status(env, copy, "--max-lag", "1s", "--json")
    expect(shown.returncode == 1 and any(row["state"] == "lagging" and row["lag_ms"] > 1000 for row in json.loads(shown.stdout)), shown)


@scenario(limit=120, tag="background", real_timers=True)
def three_sites_are_cut_off_and_restarted_and_the_centre_has_each_entry_once(env):
    centre = env.cluster(nodes=3, groups=4).up()
    sites, acknowledged = start(env, 3), [[], [], []]
    wires = [[Wire(env, n.address, faults=0.05) for n in centre.nodes] for _ in sites]
    links = [Link(env, site, wires[i][0], "--to", ",".join(f"{w.host}:{w.port}" for w in wires[i]), "--stream", f"shop{i}:events",
                  "--timeout", "2s", "--trim-after", "1s", *login(env, centre.nodes[0], "to", f"shop{i}", f"~shop{i}:*", *WRITER)).start()
             for i, site in enumerate(sites)]
    second = Link(env, sites[0], centre.nodes[1], "--stream", "shop0:events", "--trim-after", "1s").start()

    def writer(i):
        def write(c, serial):
            if isinstance(c.do("XADD", f"shop{i}:events", "*", "n", serial), bytes):
                acknowledged[i].append(serial)
        return sites[i], write

    rounds = env.scale(1, 5)  # Each restarts every link, whose new process may log a burst of lines.
    with Writers(*map(writer, range(3)), pause=0.01) as load:
        for i in list(range(3)) * rounds:
            for w in wires[i]:
                w.cut = True
            load.wait(300)
            sites[i].kill()
            links[(i + 1) % 3].kill().start()
            centre.nodes[i].kill()
            sites[i].start().cluster.wait_ready()
            before = len(acknowledged[i])
            until(30, "the site accepts writes while it is cut off", lambda i=i, before=before: len(acknowledged[i]) > before + 100)
            centre.nodes[i].start()
            for w in wires[i]:
                w.cut = False
            centre.wait_ready()
            load.wait(300)
    for i, site in enumerate(sites):
        key = f"shop{i}:events"
        last = do(site, "XADD", key, "*", "n", 1 << 40)
        until(90, "the centre has caught up", lambda key=key, last=last: ids(centre.any(), key)[-1:] == [last], pause=0.3)
        got = [int(fields[1]) for _, fields in entries(centre.any(), key)]
        expect(got == sorted(set(got)) and set(got) >= set(acknowledged[i]), f"site {i}: entries are lost, repeated or reordered")
        expect(len(got) == do(site, "XINFO", "STREAM", key)[11], "the centre lacks an entry that was not acknowledged")
        until(40, "the site is trimmed", lambda site=site, key=key: do(site, "XLEN", key) == 1)
        expect(len(links[i].kill().log().splitlines()) < 30 * (1 + rounds), "the log is flooded:", links[i].log()[-900:])
        print(f"# site {i}: {len(got)} entries, {sum(w.lost for w in wires[i])} lost replies, {sum(w.late for w in wires[i])} late batches")
    expect("runs twice" in second.kill().log() + links[0].log())


@scenario(limit=120, tag="background", real_timers=True)
def the_copies_of_a_bank_always_show_the_exact_total(env):
    centre, sites = start(env, 1, groups=8, small=False)[0], start(env, 2)
    strings, rng, seen = [f"bank:{i}" for i in range(20)], random.Random(1), [set(), set()]
    do(centre, "MSET", *(x for k in strings for x in (k, 100)))
    do(centre, "HSET", "bank:vault", *(x for i in range(1000) for x in (i, 0)))
    do(centre, "FEED", "CREATE", "bank", "MATCH", "bank:*", "DB", 0)
    user = login(env, centre, "from", "sites", "%R~bank:*", "%R~__feed__:bank", *READER)
    links = [Link(env, centre, Wire(env, site.address, faults=0.15), "--feed", "bank", "--replace", *user).start() for site in sites]
    links.append(Link(env, centre, sites[0], "--feed", "bank", "--replace", *user).start())

    def transfer(c, _):
        a, b = rng.sample(strings, 2)
        c.pipeline([("MULTI",), ("DECRBY", a, 3), ("INCRBY", b, 2), ("HINCRBY", "bank:vault", rng.randrange(1000), 1), ("EXEC",)])

    def audit(number):
        def read(c, _):
            reply = c.pipeline([("MULTI",), ("HGET", "bank:bank:{synod-link}", "state"), ("MGET", *strings), ("HVALS", "bank:vault"), ("EXEC",)])[-1]
            if not isinstance(reply, Err) and (reply[0] == b"following" or seen[number]):
                seen[number].add((sum(map(int, reply[1] + reply[2])), tuple(reply[1])))
            time.sleep(0.05)
        return sites[number], read

    with Writers(*[(centre, transfer)] * 4, audit(0), audit(1), pause=0.001):
        for turn in range(env.scale(5, 20)):
            until(60, "the copies change", lambda turn=turn: min(map(len, seen)) > 3 * turn + 3)
            links[turn % 3].kill().start()
            if turn == 2:
                centre.cluster.restart_all()
    totals = {total for s in seen for total, _ in s}
    expect(totals == {2000}, "the totals were", totals)
    for site in sites:
        wait_equal(centre, site, "bank:*")


@scenario(limit=120, tag="background", real_timers=True)
def a_stream_link_recovers_from_lost_writes_or_stops_with_a_remedy(env):
    site, centre = start(env, 2)
    link = Link(env, site, centre, "--stream", "s")
    sent = add(site, "s", 100)
    link.once()
    save_disk(site), save_disk(centre)

    link.start()
    sent += add(site, "s", 100)
    until(20, "the entries arrive", lambda: ids(centre, "s") == sent)
    restore_disk(centre)
    link.wait_log("the destination has lost its last writes")
    until(20, "the entries arrive again", lambda: ids(centre, "s") == sent)
    restore_disk(site)
    link.wait_log("the destination keeps 100 entries that the source lacks")
    sent += add(site, "s", 150)
    until(20, "the new entries follow the lost ones", lambda: ids(centre, "s") == sent)
    link.kill()

    def stops(text, then_sends):
        link.refuses(text, "--accept-gap")
        link.refuses(text)
        expect(ids(centre, "s") == sent, "the link wrote past the fault:", text)
        link.once("--accept-gap")
        link.once()
        sent.extend(then_sends)
        expect(ids(centre, "s") == sent, "wrong entries after accepting:", text)

    new = add(site, "s", 10)
    do(site, "XTRIM", "s", "MAXLEN", 9)
    stops("trimmed or deleted", new[1:])
    new = add(site, "s", 500)
    do(site, "XDEL", "s", new[400])
    stops("trimmed or deleted", new[:400] + new[401:])
    do(site, "XGROUP", "CREATE", "s", "local", 0)
    new = add(site, "s", 9000)  # More than one read returns.
    do(site, "XREADGROUP", "GROUP", "local", "c", "STREAMS", "s", ">")
    do(site, "XACK", "s", "local", new[5])
    expect(do(site, "XTRIM", "s", "MINID", new[6], "ACKED") == 1)
    stops("trimmed or deleted", new[:5] + new[6:])
    delivered = do(site, "XINFO", "STREAM", "s")[11]
    do(site, "DEL", "s")
    new = add(site, "s", delivered + 3)
    do(site, "XTRIM", "s", "MAXLEN", 3)
    stops("may have been replaced", new[-3:])
    restore_disk(site, empty=True)
    stops("replaced or restored", add(site, "s", 1000))
    do(centre, "DEL", "s:{synod-link}")
    stops("does not end at the checkpoint", add(site, "s", 3))
    do(centre, "DEL", "s")
    sent.clear()
    stops("does not end at the checkpoint", add(site, "s", 3))
    do(site, "XTRIM", "s", "MAXLEN", 2)
    restore_disk(centre, empty=True)
    sent.clear()
    stops("trimmed or deleted", ids(site, "s"))
    expect(status(env, centre).returncode == 0)


@scenario(limit=120, tag="background")
def trimming_counts_from_delivery_and_spares_consumer_groups(env):
    site, centre = start(env, 2)
    user = login(env, site, "from", "link", "~s", *"+role +multi +exec +xinfo +xread +xrange +xrevrange +xtrim +eval".split())
    link = Link(env, site, centre, "--stream", "s", "--trim-after", "1h", *user)
    for i in range(1, 11):
        do(site, "XADD", "s", f"{i}-1", "n", i)
    link.once(), link.once()
    expect(do(site, "XLEN", "s") == do(centre, "XLEN", "s") == 10, "old entries were trimmed on delivery")
    do(site, "XGROUP", "CREATE", "s", "local", "4-1")
    until(20, "the source is trimmed", lambda: link.once("--trim-after", "1s") is None or do(site, "XLEN", "s") < 10, pause=0.5)
    expect(ids(site, "s")[0] == b"5-1", ids(site, "s"))


@scenario(limit=120, tag="background")
def a_copy_converges_under_all_kinds_of_writes(env):
    source, copy = start(env, 1, groups=4, small=False)[0], start(env, 1)[0]
    rng = random.Random(env.rng.random())
    do(source, "FEED", "CREATE", "k", "MATCH", "k:*")
    for db, key in (3, "other"), (0, "k:other"):
        do(copy, "SET", key, "mine", db=db)
    link = Link(env, source, Wire(env, copy.address, faults=0.1), "--feed", "k", "--db", 3, "--batch-size", "128kb",
                *login(env, copy, "to", "k", "~k:*", "db=3", *WRITER)).start()

    def write(c, i):
        other = rng.choice([("RPUSH", "k:list", i), ("SADD", f"k:s{i % 200}", i), ("ZADD", "k:zset", i, i % 9), ("XADD", "k:log", "*", "n", i),
                            ("RENAME", "k:list", f"k:h{i % 200}"), ("RENAME", f"k:s{i % 200}", "gone"), ("MOVE", f"k:h{i % 200}", 1),
                            ("PERSIST", f"k:h{i % 200}"), ("SET", f"k:s{i % 200}", i, "EX", 9999)])
        c.pipeline([("SELECT", rng.choice((0, 3, 3, 3))), *random_write(rng, i), other])

    for flush in (), ("FLUSHDB",), ("FLUSHALL",):
        with Writers((source, write), pause=0.002) as load:
            load.wait(400)
            if flush:
                do(source, *flush, db=3)
            link.kill().start()
            load.wait(600)
        wait_equal(source, copy, "k:*", db=3)
    expect(do(copy, "GET", "other", db=3) == do(copy, "GET", "k:other") == b"mine", "the link touched keys that it does not own")


@scenario(limit=120, tag="background")
def a_hash_that_expired_or_was_evicted_at_the_site_returns_whole(env):
    centre, site = start(env, 2)
    do(centre, "FEED", "CREATE", "p", "MATCH", "p:*", "DB", 0)
    link = Link(env, centre, site, "--feed", "p")
    for key in "p:extended", "p:evicted", "p:field":
        do(centre, "HSET", key, *(x for i in range(2000) for x in (i, "v" * 20)))
    do(centre, "PEXPIRE", "p:extended", 6000)
    do(centre, "HPEXPIRE", "p:field", 6000, "FIELDS", 2, 1, 2)
    link.once()
    expect(do(centre, "PEXPIRE", "p:extended", 600000) == 1 and do(site, "PTTL", "p:extended") > 0, "the machine is too slow")
    do(centre, "HPERSIST", "p:field", "FIELDS", 1, 1)
    do(centre, "HPEXPIRE", "p:field", 600000, "FIELDS", 1, 2)
    do(centre, "HSET", "p:evicted", 1, "new")
    do(site, "DEL", "p:evicted")
    until(20, "the hash and the fields expire at the site", lambda: not do(site, "EXISTS", "p:extended") and not do(site, "HEXISTS", "p:field", 1))
    link.once()
    wait_equal(centre, site, "p:*", seconds=0)


@scenario(limit=120, tag="background", real_timers=True)
def a_feed_link_copies_again_when_that_is_safe_and_otherwise_stops(env):
    source, copy = start(env, 2)
    create = ("FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0, "MAXLEN", 50)
    link = Link(env, source, copy, "--feed", "f").start()
    do(copy, "SET", "k:foreign", 1)
    link.wait_log("NOFEED")
    do(source, "MSET", *(x for i in range(3000) for x in (f"k:{i}", i)))
    do(source, *create)
    link.wait_log('such as "k:foreign"')
    link.once("--replace"), link.once()
    wait_equal(source, copy, "k:*", seconds=0)
    save_disk(source), save_disk(copy)

    def overrun_feed(*command):
        last = do(source, "XINFO", "STREAM", "__feed__:f")[7]
        do(source, *command)
        until(20, "the feed is trimmed", lambda: stream_id(do(source, "XINFO", "STREAM", "__feed__:f")[9]) > stream_id(last))

    link.start()
    do(source, "SET", "k:connected", 1)
    until(20, "the link follows", lambda: do(copy, "GET", "k:connected"))
    overrun_feed("DEL", *(f"k:{i}" for i in range(100)))
    link.wait_log("no longer has the events")
    wait_equal(source, copy, "k:*")
    link.kill().once()

    before = contents(copy, "k:*")
    restore_disk(source)
    overrun_feed("MSET", *(x for i in range(100) for x in (f"k:{i}", "other")))
    link.refuses("rolled back", "--replace")
    expect(contents(copy, "k:*") == before, "the link changed the copy")
    link.once("--replace"), link.once()
    restore_disk(copy)
    link.refuses("rolled back", "--replace")
    link.once("--replace"), link.once()
    wait_equal(source, copy, "k:*", seconds=0)

    def replace_source():
        restore_disk(source, empty=True)
        do(source, *create)
        do(source, "MSET", *(x for i in range(100) for x in (f"k:{i}", "new")))
        until(20, "the feed is trimmed", lambda: do(source, "XINFO", "STREAM", "__feed__:f")[9] != b"0-0")

    for lose in lambda: restore_disk(source), lambda: (do(source, "FEED", "DROP", "f"), do(source, *create)), replace_source:
        before = contents(copy, "k:*")
        lose()
        link.refuses("replaced or restored", "--replace")
        expect(contents(copy, "k:*") == before, "the link changed the copy")
        link.once("--replace"), link.once()
        wait_equal(source, copy, "k:*", seconds=0)

    do(source, "XADD", "k:events", "*", "n", 1)
    Link(env, source, copy, "--stream", "k:events").once()
    link.refuses("a link of its own")


@scenario(limit=120, tag="background")
def a_full_destination_delays_the_link_and_an_evicting_one_gets_no_partial_hash(env):
    source, copy = start(env, 2)
    do(source, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    do(copy, "SET", "ballast", "x" * 400000)
    do(copy, "CONFIG", "SET", "maxmemory", "200kb")
    until(20, "the destination is full", lambda: isinstance(copy.do("SET", "probe", 1), Err))
    sent = add(source, "s", 100)
    links = [Link(env, source, copy, *what).start() for what in (("--stream", "s"), ("--feed", "f", "--replace"))]
    for link in links:
        link.wait_log("OOM")
    do(copy, "DEL", "ballast")
    until(40, "the entries arrive", lambda: ids(copy, "s") == sent)
    links[0].kill()
    do(copy, "CONFIG", "SET", "maxmemory-policy", "volatile-random")
    for i in range(12):
        do(source, "HSET", f"k:{i}", *(x for f in range(1000) for x in (f, "v" * 30)))
        do(source, "EXPIRE", f"k:{i}", 9999)
    for turn in range(3):
        for i in range(12):
            do(source, "HSET", f"k:{i}", 0, turn)
        links[1].kill().once()
        links[1].start()
        expect(all(do(copy, "HLEN", f"k:{i}") in (0, 1000) for i in range(12)), "a hash is incomplete")
    expect(b"evicted_keys:0\r" not in do(copy, "INFO", "stats"), "nothing was evicted")
    do(copy, "CONFIG", "SET", "maxmemory", "20kb", "maxmemory-policy", "allkeys-random")
    with Writers((source, lambda c, i: c.do("HSET", f"k:{i % 12}", 0, i))):
        until(120, "the link stops copying again and again", lambda: links[1].process.poll() == 1)
    links[1].wait_log("keeps losing the checkpoint")


@scenario(limit=180, tag="background")
def large_data_passes_in_bounded_memory_and_what_cannot_pass_is_named(env):
    centre, site = start(env, 1, small=False)[0], start(env, 1)[0]
    rng = random.Random(1)
    do(centre, "FEED", "CREATE", "f", "MATCH", "k:*", "DB", 0)
    stream, feed = Link(env, centre, site, "--stream", "s"), Link(env, centre, site, "--feed", "f")
    feed.once()
    add(centre, "s", 5000)
    for _ in range(20):
        add(centre, "s", 1, rng.randbytes(2 << 20))
    do(centre, "MSET", *(x for i in range(20000) for x in (f"k:{i}", "v" * 200)))
    for i in range(20):
        do(centre, "SET", f"k:large{i}", rng.randbytes(2 << 20))
    do(centre, "HSET", "hash", *(x for i in range(50000) for x in (i, i)))
    do(centre, "RENAME", "hash", "k:hash")
    stream.start(), feed.start()
    until(120, "the stream arrives", lambda: do(site, "XLEN", "s") == 5020 or expect(stream.process.poll() is None, stream.log()), pause=0.5)
    until(120, "the keys arrive", lambda: do(site, "HLEN", "k:hash") == 50000 or expect(feed.process.poll() is None, feed.log()), pause=0.5)
    wait_equal(centre, site, "k:*")
    feed.wait_log("part of a transaction")
    print(f"# peak memory: {stream.peak_mib()} MiB for the stream, {feed.peak_mib()} MiB for the feed")
    expect(SANITIZED or max(stream.peak_mib(), feed.peak_mib()) < 64)
    stream.kill(), feed.kill()

    for size in 7 << 20, 20 << 20:
        do(centre, "SET", "k:huge", rng.randbytes(size))
        feed.refuses('"k:huge"')
    do(centre, "DEL", "k:huge")
    feed.once()
    for fields in ("v", rng.randbytes(9 << 20)), range(10000):
        poison, after = do(centre, "XADD", "s", "*", *fields), add(centre, "s", 1)
        stream.refuses(poison.decode(), "XDEL")
        do(centre, "XDEL", "s", poison)
        stream.once("--accept-gap"), stream.once()
        expect(do(site, "XREVRANGE", "s", "+", "-", "COUNT", 1)[0][0] == after[0])


@scenario(limit=120, tag="background")
def a_batch_takes_one_distant_round_trip_and_crosses_a_thin_link(env):
    site, centre = start(env, 2)
    for name, source, to in ("up", site, centre), ("down", centre, site):
        do(source, "FEED", "CREATE", name, "MATCH", f"{name}:k:*", "DB", 0)
        for what, checkpoint in (("--stream", f"{name}:s"), f"{name}:s:{{synod-link}}"), (("--feed", name), f"{name}:k:{name}:{{synod-link}}"):
            wire = Wire(env, centre.address, delay=0.075)
            Link(env, source, to, *what).once()
            link = Link(env, *((site, wire) if name == "up" else (wire, site)), *what).start()

            def counts(to=to, wire=wire, checkpoint=checkpoint):
                return wire.round_trips, int(do(to, "HGET", checkpoint, "batches"))
            link.wait_log("delivering")
            with Writers((source, lambda c, i, name=name: c.pipeline([("XADD", f"{name}:s", "*", "n", i), ("SET", f"{name}:k:{i}", i)]))):
                first = counts()
                until(40, "batches arrive", lambda first=first: counts()[1] >= first[1] + 8)
                trips, batches = (b - a for a, b in zip(first, counts()))
            print(f"# {what[0]} {name}: {trips} distant round trips for {batches} batches")
            expect(trips <= 2 * batches + 2)
            link.kill()
    sent = add(site, "thin", 1, env.rng.randbytes(300000))
    log = Link(env, site, Wire(env, centre.address, rate=50000), "--stream", "thin", "--timeout", "3s").once()
    expect(ids(centre, "thin") == sent and "retrying" not in log, log)


@scenario(limit=60, tag="background")
def a_link_uses_tls_and_explains_wrong_credentials(env):
    ca, other = Authority(env), Authority(env, "other")
    files = ca.server_args()
    site, centre = start(env, 2, extra=lambda n: [*files, "--tls-port", str(n.port + SHIFT)])
    cert, key = ca.issue("shop17")
    tls = [x for side in ("from", "to") for x in (f"--{side}-cacert", ca.dir / "ca.crt", f"--{side}-cert", cert, f"--{side}-key", key)]
    ends = [types.SimpleNamespace(host=n.host, port=n.port + SHIFT) for n in (site, centre)]
    user = login(env, centre, "to", "shop17", "~shop17:*", *WRITER)
    for name in "shop17:events", "shop18:events":
        sent = add(site, name, 3000, "x" * 500)
    Link(env, *ends, "--stream", "shop17:events", *tls, *user).once()
    expect(do(centre, "XLEN", "shop17:events") == len(sent))
    Link(env, *ends, "--stream", "shop18:events", *tls, *user).refuses("NOPERM")
    quick = ["--stream", "shop17:events", "--timeout", "2s"]
    Link(env, *ends, *quick, *tls, "--to-cacert", other.dir / "ca.crt").refuses("--to-cacert")
    Link(env, *ends, *quick).refuses("--to-cacert")
    link = Link(env, *ends, *quick, *tls, *user)
    do(centre, "ACL", "SETUSER", "shop17", "resetpass", ">rotated")
    link.start().wait_log("--to-password-file")
    with open(user[-1], "w", encoding="ascii") as out:
        out.write("rotated")
    link.wait_log("delivering again")
    expect("secret-" not in link.log())


@scenario(limit=150, tag="slow")
def the_source_keeps_what_a_link_lacks_and_erases_or_trims_the_rest(env):
    centre, site = start(env, 2)
    do(centre, "FEED", "CREATE", "prices", "MATCH", "price:*", "DB", 0)
    link = Link(env, centre, site, "--feed", "prices", *login(env, centre, "from", "shop", "%R~price:*", "%R~__feed__:prices", *READER))
    erase = [env.synod, "erase", "--at", f"{centre.host}:{centre.port}"]

    def retains(text):
        return text in str(entries(centre, "__feed__:prices"))

    link.once()
    do(centre, "SET", "price:tea", "first")
    until(40, "the feed has the event", lambda: retains("first"))
    do(centre, "XGROUP", "CREATE", "__feed__:prices", "indexer", "$")
    expect("FEED READERS" in run(erase).stdout and retains("first"))
    do(centre, "XGROUP", "DESTROY", "__feed__:prices", "indexer")
    link.start()
    run([*erase, "--wait"], check=True)
    expect(not retains("first") and do(site, "GET", "price:tea") == b"first")

    do(centre, "ACL", "SETUSER", "shop", "+feed|trim")
    link.kill().start("--trim-after", "1s")
    do(centre, "SET", "price:tea", "second")
    until(60, "the delivered event is trimmed", lambda: do(site, "GET", "price:tea") == b"second" and not retains("second"))
    expect([r[4] for r in do(centre, "FEED", "READERS", "prices")] == [b"shop"], "a restart keeps the link's name")


if __name__ == "__main__":
    sys.exit(main())
