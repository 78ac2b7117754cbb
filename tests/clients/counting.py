"""An application that counts with redis-py's default settings, for tests/real/failover.py.

Usage: counting.py NAME PORT PIPELINE_WRITES

Each kind of call has one worker and its own keys. A call adds 1 to a counter, so the worker knows the
true reply. The program answers each line on stdin with a line of JSON: {key: number of calls}.
"run" starts the workers, and waits until each has begun and completed a call. "rest" stops them.
The first error or wrong reply ends the program. counting.js is the same program for Node.js.
"""
import concurrent.futures
import json
import os
import sys
import threading
import time

import redis

NAME, PORT, PIPELINE_WRITES = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
KEYS = 8
db = redis.Redis("127.0.0.1", PORT)
consumer = concurrent.futures.ThreadPoolExecutor(1)
increment = db.register_script("return redis.call('INCR', KEYS[1])")


def check(got, expected):
    if got != expected:
        raise AssertionError(f"got {got!r}, expected {expected!r}")


def plain(key, n):
    check(db.incr(key), n)


def multi(key, n):
    check(db.pipeline().incr(key).get(key).execute(), [n, b"%d" % n])


def watch(key, n):
    def add(pipe):
        value = int(pipe.get(key) or 0)
        pipe.multi()
        pipe.set(key, value + 1).get(key)
    check(db.transaction(add, key), [True, b"%d" % n])


def script(key, n):
    check(increment([key]), n)


def pop(key, n):
    popped = consumer.submit(db.blpop, f"{key}:queue", 0)
    check(db.rpush(f"{key}:queue", n), 1)
    check(popped.result(60)[1], b"%d" % n)
    plain(key, n)


def cross_group(key, n):
    check(db.pipeline().incr(key).decr(f"from:{key}").incr(f"to:{key}").execute(), [n, -n, n])


def pipeline(key, n):
    pipe, expected, steps = db.pipeline(transaction=False), [], PIPELINE_WRITES // 2
    for part in f"first:{key}", f"second:{key}":
        for value in range((n - 1) * steps + 1, n * steps + 1):
            pipe.incr(part).get(part)
            expected += [value, b"%d" % value]
    for got, value in zip(pipe.incr(key).execute(), [*expected, n], strict=True):
        check(got, value)


calls = dict.fromkeys((plain, multi, watch, script, pop, cross_group, pipeline), 0)
counters, running = {}, threading.Event()


def work(call):
    while running.is_set():
        key = f"{NAME}:{call.__name__}:{calls[call] % KEYS}"
        counters[key] = counters.get(key, 0) + 1
        try:
            call(key, counters[key])
        except Exception as error:
            print(f"{key}: {error!r}", flush=True)
            os._exit(1)
        calls[call] += 1


def main():
    workers = []
    for line in sys.stdin:
        if line == "run\n":
            goals = {call: count + 1 + bool(workers) for call, count in calls.items()}
            running.set()
            if not workers:
                workers = [threading.Thread(target=work, args=(call,), daemon=True) for call in calls]
                for worker in workers:
                    worker.start()
            while any(calls[call] < goal for call, goal in goals.items()):
                time.sleep(0.01)
        else:
            running.clear()
            while workers:
                workers.pop().join()
        print(json.dumps(counters.copy()), flush=True)


main()
