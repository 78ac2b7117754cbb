#!/usr/bin/env python3
"""Injects bugs into commands with --command-fault to test contained assertions and crash reports.

Usage: crashes.py SYNOD
"""
import re
import resource
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, expect, main, scenario, until
from tls import Authority, secured

SECRET = "private-key-or-value"
CONTAINED = ["env", "-u", "SYNOD_FATAL_ASSERTIONS"]
LONG_TEXT = "x" * 3000  # LCS of two such strings runs on another thread

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def cluster_with(env, fault, nodes=1, prefix=()):
    c = env.cluster(nodes=nodes, groups=1)
    for n in c.nodes:
        n.prefix, n.extra = list(prefix), ["--command-fault", fault]
    return c.up()


def counter(node, name):
    return int(re.search(rb"\n%s:(\d+)" % name.encode(), node.do("INFO", "everything"))[1])


def try_command(node, *command):
    """Returns the reply, or None if the connection ends first."""
    try:
        return node.do(*command)
    except ConnectionError:
        return None


@scenario(backends=("epoll",), real_timers=True, tag="ci")
def a_failed_assertion_in_a_command_fails_only_its_request(env):
    n = cluster_with(env, "assert:lcs", prefix=CONTAINED).any()
    expect(n.do("MSET", SECRET, SECRET, "long", LONG_TEXT) == b"OK")
    script = "redis.call('set', 'written', 1) pcall(redis.call, 'lcs', KEYS[1], KEYS[1]) return 1"
    for command in (("LCS", SECRET, SECRET), ("LCS", "long", "long"), ("EVAL", script, 1, SECRET)):
        reply = n.do(*command)
        expect(isinstance(reply, Err) and reply.startswith("ERR internal error"), command[0], reply)
    expect(n.do("EXISTS", "written") == 0 and counter(n, "internal_errors") == 3)
    log = n.log_text()
    expect(re.search(r"ERROR .*command 'lcs' failed the assertion", log) and re.search(r"#\d+ contain_run ", log), log)
    expect(SECRET not in log, log)


@scenario(backends=("epoll",), real_timers=True)
def a_crash_leaves_a_report_without_user_data(env):
    for fault, signal_name, key, thread in (("assert", "SIGABRT", SECRET, "the event loop"), ("segfault", "SIG(SEGV|ILL|TRAP)", SECRET, "the event loop"),
                                            ("overflow", "SIGSEGV", SECRET, "the event loop"), ("overflow", "SIGSEGV", "long", "a background thread")):
        n = cluster_with(env, fault + ":lcs").any()
        expect(n.do("MSET", SECRET, SECRET, "long", LONG_TEXT) == b"OK")
        version = re.search(r"synod (\S+): ", n.log_text())[1]
        reply = try_command(n, "LCS", key, key)
        expect(thread != "the event loop" or "the node crashed" in str(reply), reply)
        expect(n.ended() < 0, "the node did not die of a signal")
        log = n.log_text()
        expect(re.search(rf"version: {version}\nsignal: {signal_name}, in {thread}\ncommand: lcs\n", log), log)
        expect(re.search(rf"#\d+ fault_{fault}\b", log) and "end of the crash report" in log and SECRET not in log, log)


def stable_follower(c):
    """Stores the key "a", and returns a node that stays a follower."""
    expect(c.execute("SET", "a", 1) == b"OK")
    leader = c.nodes[0]  # once the cluster map names this node, it stays the leader
    expect(not isinstance(c.execute("SYNOD", "GROUP", "TRANSFER", 0, leader.id), Err))
    until(20, "node 1 leads", lambda: c.leaders() == [[leader.id]] * 3)
    return c.others(leader)[0]


def expect_one_crash(c):
    """Checks that a crashing read that is forwarded kills only one node. The read before it in the
    pipeline is resent if its reply was lost.
    """
    follower = stable_follower(c)
    c.forward_reads()
    with follower.conn() as k:
        expect(k.do("GET", "a") == b"1")
        replies = k.pipeline([("GET", "a"), ("STRLEN", "a")])
        expect(replies[0] == b"1" and "the node crashed" in replies[1], replies)
        expect(k.do("INCR", "a") == 2)
    until(20, "exactly one node has ended", lambda: sum(n.alive() for n in c.nodes) == 2)


@scenario(real_timers=True)
def a_read_that_crashes_its_leader_is_not_sent_to_the_next_one(env):
    expect_one_crash(cluster_with(env, "segfault:strlen", nodes=3))


@scenario(backends=("epoll",), real_timers=True)
def a_pipeline_of_writes_that_crash_their_leader_ends_only_one_node(env):
    c = cluster_with(env, "segfault:append", nodes=3)
    with stable_follower(c).conn() as k:
        replies = k.pipeline([("APPEND", "a", "x")] * 3)
        expect("the node crashed" in replies[0] and all(r.startswith("TRYAGAIN") for r in replies[1:]), replies)
        expect(k.do("INCR", "a") == 2)
    until(20, "exactly one node has ended", lambda: sum(n.alive() for n in c.nodes) == 2)


@scenario(backends=("epoll",), real_timers=True)
def a_read_that_crashes_a_follower_gets_an_error_behind_the_earlier_replies(env):
    c = cluster_with(env, "segfault:strlen", nodes=3)
    follower = stable_follower(c)
    until(20, "the follower serves reads", lambda: follower.do("GET", "a") == b"1" and counter(follower, "read_index_reads"))
    with follower.conn() as k:
        replies = k.pipeline([("GET", "a"), ("PING",), ("STRLEN", "a")])
    expect(replies[:2] == [b"1", b"PONG"] and "the node crashed" in replies[2], replies)
    # A follower that lags forwards the read, so either node may have run it.
    until(20, "one node has ended", lambda: sum(n.alive() for n in c.nodes) == 2)


@scenario(backends=("epoll",), real_timers=True)
def a_read_that_crashes_its_leader_is_not_resent_over_tls(env):
    expect_one_crash(secured(env, Authority(env), "--command-fault", "segfault:strlen", groups=1))


if __name__ == "__main__":
    sys.exit(main())
