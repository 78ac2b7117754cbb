"""Uses the Python package for tests/real/libraries.py. library.js does the same in Node.js.

Usage: library.py check URL | hold URL NAME TTL-SECONDS | pop URL | load URL
"""
import json
import os
import random
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase, mock

sys.path.append(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../python"))
import redis
import synod

MODE, URL = sys.argv[1:3]
db = synod.Client(URL, decode_responses=True)
equal, raises = TestCase().assertEqual, TestCase().assertRaisesRegex
CHECKS = []
check = CHECKS.append


def fault(faults):
    """Queues faults in the proxy (tests/real/lossy_proxy.py)."""
    db.echo(f"FAULT {faults}")


def withdraw_all(tx):
    """Raises if it runs again after it was applied."""
    if tx.get("alice") == "0":
        raise ValueError("no funds")
    tx.decrby("alice", 100)
    return tx.incrby("bob", 100)


@check
def a_write_is_applied_once_and_has_its_usual_reply():
    for n, kind in enumerate(("lose-reply", "lose-request", "delay"), 1):
        fault(f"{kind}:INCR")
        equal(db.incrbyfloat("n", 0.5), n / 2)
        fault(f"{kind}:EXEC")
        equal(db.pipeline().hincrby("h", "f").hgetall("h").set("k", 1).execute(), [n, {"f": str(n)}, True])
    db.rpush("list", "a", "b")
    fault("lose-reply:LPOP lose-reply:XGROUP lose-reply:EVAL lose-reply:JSON.ARRAPPEND lose-reply:SCAN")
    equal(db.lpop("list"), "a")
    equal(db.xgroup_create("stream", "group", mkstream=True), True)
    equal(db.register_script("return redis.call('INCR', KEYS[1])")(["calls"]), 1)
    db.json().set("doc", "$", [])
    equal((db.json().arrappend("doc", "$", 1), db.json().get("doc")), ([1], [1]))
    equal(list(db.scan_iter("cal*")), ["calls"])
    equal((db.get("n"), db.eval("return 7", 0)), ("1.5", 7))


@check
def a_blocking_command_waits():
    db.xgroup_create("stream", "group", mkstream=True)
    with ThreadPoolExecutor(2) as pool:
        popped = pool.submit(db.blpop, "list", 0)
        read = pool.submit(db.xreadgroup, "group", "me", {"stream": ">"}, block=600000)
        while db.info("clients")["blocked_clients"] < 2 and not popped.done() and not read.done():
            time.sleep(0.01)
        db.pipeline().rpush("list", "a").xadd("stream", {"f": "v"}, "1-1").execute()
    equal((popped.result(), read.result()), (("list", "a"), [["stream", [("1-1", {"f": "v"})]]]))
    db.rpush("list", "b")
    fault("lose-reply:BLPOP")
    raises(synod.OutcomeUnknown, "BLPOP", db.blpop, "list", 1)
    fault("lose-reply:BLPOP")
    worker = synod.Client(URL, retry_s=3, decode_responses=True)
    with ThreadPoolExecutor(1) as pool:
        popped = pool.submit(worker.execute_command, "IDEMPOTENT", "pop", "BLPOP", "list", 0)
        time.sleep(3.2)  # longer than the retries last
        db.rpush("list", "c", "d")
    equal(popped.result(), ["list", "c"])


@check
def errors_tell_whether_a_write_may_have_been_applied():
    impatient = synod.Client(URL, retry_s=0)
    for faults, write in (("lose-reply:INCR", lambda: impatient.incr("n")),
                          ("lose-reply:INCR oom:INCR", lambda: db.incr("n")),
                          ("lose-request:INCR error:INCR", lambda: db.incr("n")),
                          ("lose-request:EXEC error:EXEC", lambda: db.pipeline().incr("n").execute()),
                          ("none:EVAL lose-reply:EVAL", lambda: db.eval("return redis.call('INCR', 'n')", 0)),
                          ("lose-reply:PUBLISH", lambda: db.publish("channel", 1)),
                          ("lose-reply:COMMIT oom:PEXPIREAT", lambda: db.transaction(lambda tx: tx.incr("n")))):
        fault(faults)
        raises(synod.OutcomeUnknown, "may or may not", write)
    equal(db.get("n"), "4")
    raises(synod.Unavailable, "not applied", synod.Client("127.0.0.1:1", retry_s=0).incr, "n")
    fault("lose-reply:LPUSH")
    raises(redis.ResponseError, "WRONGTYPE", db.lpush, "n", 1)
    raises(redis.ResponseError, "WRONGTYPE", db.pipeline().lpush("n", 1).execute)
    raises(redis.ResponseError, "unknown command", db.pipeline().incr("n").execute_command("NOPE").execute)
    for command in (("SELECT", 0), ("begin",), (b"MULTI",), ("CLIENT REPLY", "OFF")):
        raises(redis.DataError, "pooled", db.execute_command, *command)
    equal(db.get("n"), "4")


@check
def an_error_that_holds_for_all_attempts_stays_exact_after_a_lost_reply():
    db.mset({"text": "x" * 70000, "max": 2**63 - 1})
    for message, *command in (("not an integer", "INCR", "text"), ("overflow", "INCR", "max"), ("64 KiB", "GETDEL", "text"),
                              ("no such key", "RENAME", "a", "b"), ("syntax", "SET", "a", 1, "NOPE"),
                              ("no key arguments", "COMMAND", "GETKEYS", "PING", "x"),
                              ("mine", "EVAL", "return redis.error_reply('ERR mine')", 1, "a")):
        fault(f"lose-reply:{command[0]}")
        raises(redis.ResponseError, message, db.execute_command, *command)
    fault("lose-reply:FLUSHDB")  # this attempt has a token, which the node rejects
    equal(db.flushdb(), True)


@check
@mock.patch("synod.pool.FAILOVER_S_MAX", 1e9)
def a_client_leaves_its_node_unless_every_node_would_have_the_error():
    """The second address bypasses the proxy, so only a client that stays gets the second fault."""
    both = URL.replace("/3", f",127.0.0.1:{db.info('server')['tcp_port']}/3")
    for write in lambda c: c.incr("n"), lambda c: c.transaction(lambda tx: tx.incr("n")):
        for kind in "down", "no-leader", "lose-request", "loading", "budget", "oom", "conflict":
            client = synod.Client(both)
            fault(f"{kind}:INCR error:INCR")
            if kind in ("budget", "oom"):
                raises(redis.ResponseError, "budget|proxy", write, client)
            if kind in ("down", "loading", "budget"):
                write(client)
                client = db
            raises(redis.RedisError, "proxy", write, client)
    equal(db.get("n"), "6")


@check
def a_scripts_own_error_is_not_retried():
    for keys in (), ("n",):
        for code in "TRYAGAIN", "UNKNOWN", "UNKNOWN_ITEM":
            raises(redis.ResponseError, "mine", db.eval, f"redis.call('INCR', 'n') return redis.error_reply('{code} mine')", len(keys), *keys)
    equal(db.get("n"), "6")
    for code in "LOADING", "NOAUTH":
        with raises(redis.RedisError, "mine") as caught:
            db.eval(f"redis.call('INCR', 'n') return redis.error_reply('{code} mine')", 0)
        equal(isinstance(caught.exception, (synod.Unavailable, redis.AuthenticationError)), False)
    equal(db.get("n"), "8")


@check
def a_denied_pipeline_applies_nothing_and_leaves_the_pool_clean():
    for denied in "multi", "idempotent":
        db.execute_command("ACL", "SETUSER", denied, "on", ">p", "~*", "+@all", f"-{denied}")
        limited = synod.Client(URL, user=denied, password="p")
        raises(redis.ResponseError, denied, limited.pipeline().incr("n").execute)
    equal((limited.keys(), db.keys()), ([], []))
    raises(redis.DataError, "pooled", db.pipeline().watch, "n")


@check
def an_expired_token_is_renewed_only_if_it_was_not_used():
    for faults, write in (("lose-reply:INCR expired:INCR", lambda: db.incr("n")),
                          ("lose-request:COMMIT expired:PEXPIREAT", lambda: db.transaction(lambda tx: tx.incr("n")))):
        fault(faults)
        raises(synod.OutcomeUnknown, "may or may not", write)
        db._pool._clock_offset_s, db._pool._clock_due_s = 1, 1e18  # as if the cluster's clock had jumped
        write()
    equal(db.get("n"), "3")


@check
def only_writes_have_a_token_and_it_has_a_deadline():
    fault("error:PXAT")
    equal((db.get("n"), db.pipeline().hlen("h").exists("n").execute()), (None, [0, 0]))
    raises(redis.ResponseError, "proxy", db.incr, "n")


@check
def a_transaction_is_applied_once_and_returns_that_result():
    for faults in ("lose-request:INCRBY", "lose-request:COMMIT", "lose-reply:COMMIT", "delay:COMMIT",
                   "lose-request:COMMIT lose-reply:PEXPIREAT lose-reply:COMMIT lose-reply:PEXPIREAT"):
        db.pipeline().set("alice", 100, ex=1000).set("bob", 0).execute()
        fault(faults)
        equal((db.transaction(withdraw_all), db.mget("alice", "bob")), (100, ["0", "100"]))


@check
def a_transaction_is_applied_once_whatever_its_first_command_is():
    db.set("text", "x")
    for first in (("MGET", "z", "a"), ("LPUSH", "text", 1), ("SET", "a"), ("NOPE",), ("SPUBLISH", "c", 1),
                  ("EVAL", "return 1", 0), ("OBJECT ENCODING", "text")):
        def add(tx):
            try:
                tx.execute_command(*first)
            except redis.ResponseError:
                pass
            key = f"random:{random.random()}"
            return tx.incr(key) and key
        fault("lose-reply:COMMIT")
        equal([db.transaction(add)], keys := db.keys("random:*"))
        db.delete(*keys)


@check
def a_failed_first_command_in_the_same_slot_does_not_hide_the_outcome():
    def add(tx):
        raises(redis.ResponseError, "WRONGTYPE", tx.lpush, "{u}text", 1)
        return tx.incr("{u}n")
    db.set("{u}text", "x")
    for n, kind in enumerate(("lose-request", "lose-reply"), 1):
        fault(f"{kind}:COMMIT")
        equal((db.transaction(add), db.get("{u}n")), (n, str(n)))


@check
def arguments_in_the_commands_name_keep_their_case():
    db.execute_command("set user bob")
    equal((db.execute_command(b"GET user"), len(db.pipeline().get("user"))), ("bob", 1))


@check
def no_command_runs_outside_its_transaction():
    attempts = []

    def careless(tx):
        attempts.append(tx)
        for key in ("first", "second", "third"):
            try:
                tx.incr(key)
            except redis.ConnectionError:
                pass
    fault("lose-request:second")
    db.transaction(careless)
    raises(redis.DataError, "has ended", attempts[-1].incr, "first")
    equal((len(attempts), db.mget("first", "second", "third")), (2, ["1", "1", "1"]))


@check
def an_exception_applies_nothing_and_leaves_the_pool_clean():
    db.set("alice", 0)
    for kind, fail in ((ValueError, withdraw_all), (redis.ResponseError, lambda tx: tx.lpush("alice", 1)),
                       (SystemExit, lambda tx: sys.exit())):
        raises(kind, "", db.transaction, lambda tx: (tx.incr("n"), fail(tx)))
        db.incr("later")
    raises(redis.ResponseError, "TIMEOUT", db.transaction, withdraw_all, timeout_s=1e9)
    db.incr("later")
    equal(synod.Client(URL).mget("n", "later"), [None, b"4"])


@check
def an_aborted_attempt_is_retried_even_if_it_raised():
    def stale(tx):
        if tx.get("k") is None:
            db.flushdb()  # aborts the transaction
            db.set("k", 1)
            raise ValueError("a conclusion from a stale read")
        return "fresh"
    equal(db.transaction(stale), "fresh")


@check
def a_forked_process_has_its_own_connections_and_no_locks():
    with db.lock("lock") as lock:
        parent = db.client_id()
        if not (pid := os.fork()):
            lock.release()
            os._exit(lock.held or db.client_id() == parent)
        equal((os.waitpid(pid, 0)[1], db.client_id(), db.holder("lock")[1]), (0, parent, lock.token))


@check
def a_lock_survives_lost_replies_and_fences_an_old_holder():
    fault("lose-reply:acquire")
    old = db.lock("lock", label="old one", wait_s=60, ttl_s=600)
    equal(db.holder("lock"), ("old one", old.token))
    raises(synod.LockTimeout, "another client", db.lock, "lock", wait_s=0)
    db.hdel("lock", "owner")  # as if it had expired
    with db.lock("lock") as new:
        raises(synod.LockLost, f"token {old.token}", db.transaction, lambda tx: (tx.incr("n"), old.check(tx)))
        old.release()
        equal(db.transaction(lambda tx: (new.check(tx), tx.incr("n"))), (None, 1))
        fault("lose-request:release")
    equal((new.token > old.token, new.held, db.holder("lock")), (True, False, None))


@check
def a_waiter_does_not_abort_a_fenced_transaction():
    def slow(tx):
        attempts.append(lock.check(tx))
        if len(attempts) == 1:
            raises(synod.LockTimeout, "another client", db.lock, "lock", wait_s=0, ttl_s=600)
        return tx.incr("n")
    attempts = []
    with db.lock("lock", ttl_s=600) as lock:
        equal((db.transaction(slow, timeout_s=100), len(attempts)), (1, 1))


@check
def a_lock_is_not_held_after_its_time_even_before_the_renewal_notices():
    with raises(synod.LockLost, "no longer held"), db.lock("lock", ttl_s=600) as lock:
        with mock.patch("synod.lock.now_s", lambda: 1e12):
            equal(lock.held, False)


@check
def a_leader_resigns_and_is_elected_again():
    tokens = set()
    for term in db.campaign("leader", "me"):
        equal(db.holder("leader"), ("me", term.token))
        tokens.add(term.token)
        if len(tokens) == 2:
            break
    equal(db.holder("leader"), None)


def run_checks():
    for fn in CHECKS:
        db.flushdb()
        fn()
        print("ok", fn.__name__, flush=True)


def hold(name, ttl_s):
    try:
        with db.lock(name, ttl_s=float(ttl_s)) as lock:
            print(lock.token, flush=True)
            lock.wait_lost(1e6)
    except synod.LockLost:
        sys.exit(125)


def pop():
    """Prints an item, once a node that works has one."""
    raises(synod.OutcomeUnknown, "BLPOP", db.blpop, "list", 0)
    print(db.blpop("list", 0)[1])


def load():
    """Works until its input ends, and prints how many operations of each kind were acknowledged."""
    def transfer(_):
        source, target = random.sample([f"account:{i}" for i in range(8)], 2)
        entry = f"py {random.random()}"

        def move(tx):
            balances = [int(balance) for balance in tx.mget(source, target)]
            amount = min(balances[0], random.randint(1, 20))
            tx.set(source, balances[0] - amount)
            tx.set(target, balances[1] + amount)
            return tx.rpush("journal:py", entry)
        equal(db.lindex("journal:py", db.transaction(move) - 1), entry)
        return 1

    def count(done):
        equal(db.incr("count:py"), 2 * done + 1)
        equal(db.pipeline().incr("count:py").incr("batches:py").execute(), [2 * done + 2, done + 1])
        return 1

    def fenced(_):
        """The read is outside the transaction, so only the lock protects the counter."""
        applied = 0
        try:
            with db.lock("lock", ttl_s=3) as lock:
                value = int(db.get("fenced") or 0)
                time.sleep(0.02)
                db.transaction(lambda tx: (lock.check(tx), tx.set("fenced", value + 1), tx.rpush("tokens:py", lock.token)))
                applied = 1
        except synod.LockLost:
            pass
        time.sleep(0.1)  # the lock is not fair
        return applied

    def repeat(step):
        done = 0
        try:
            while not stopping.wait(0.01):
                done += step(done)
        except Exception:
            traceback.print_exc()
            os._exit(1)
        return done
    stopping = threading.Event()
    with ThreadPoolExecutor(6) as pool:
        results = pool.map(repeat, [transfer] * 3 + [fenced] * 2 + [count])
        sys.stdin.read()
        stopping.set()
        done = list(results)
    print(json.dumps({"journal": sum(done[:3]), "tokens": sum(done[3:5]), "batches": done[5]}))


{"check": run_checks, "hold": hold, "pop": pop, "load": load}[MODE](*sys.argv[3:])
