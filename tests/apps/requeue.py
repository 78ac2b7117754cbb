"""Lets unmodified Dramatiq requeue the unacknowledged messages of a dead worker, which it does in
one script call.

Usage: requeue.py PORT MESSAGES
"""
import sys
import time

from dramatiq import Message
from dramatiq.brokers.redis import RedisBroker

ALWAYS = 1000000  # Dramatiq gives the chance of a maintenance run in millionths


def broker(port, **options):
    it = RedisBroker(host="127.0.0.1", port=port, middleware=[], **options)
    it.declare_queue("default")
    return it


def take(source, count):
    """Fetches `count` messages without acknowledging them, and returns their numbers."""
    consumer, numbers = source.consume("default", prefetch=count, timeout=100), []
    limit = time.monotonic() + 120
    while len(numbers) < count:
        assert time.monotonic() < limit, f"only {len(numbers)} of {count} messages arrived"
        if message := next(consumer):
            numbers.append(message.args[0])
    return sorted(numbers)


def main(port, count):
    dead = broker(port, maintenance_chance=0)
    for n in range(count):
        dead.enqueue(Message(queue_name="default", actor_name="job", args=(n,), kwargs={}, options={}))
    assert take(dead, count) == list(range(count))
    time.sleep(1.1)  # longer than the heartbeat timeout below
    began = time.monotonic()
    assert take(broker(port, maintenance_chance=ALWAYS, heartbeat_timeout=1000), count) == list(range(count))
    print(f"requeue of {count}: {(time.monotonic() - began) * 1000:.0f} ms")


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
