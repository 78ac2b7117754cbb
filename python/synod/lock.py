"""A lock with renewal and a fencing token. docs/internals/libraries.md has the protocol, which the
npm package and `synod lock` share.
"""
import contextlib
import os
import random
import socket
import threading
import time
import uuid

import redis

from .cluster import SynodError, exchange
from .pool import OutcomeUnknown, Retries, Unavailable, now_s

TTL_S = 15
RENEW_SHARE = 0.2  # of the TTL, between renewals
VALID_SHARE = 0.9  # of the TTL, for which a renewal is trusted; the rest covers clock errors
POLL_S = 0.1
SCRIPT = """\
local verb, owner = ARGV[1], redis.call('HGET', KEYS[1], 'owner')
if owner ~= ARGV[2] and (owner or verb ~= 'acquire') then return 0 end
if verb == 'release' then return redis.call('HDEL', KEYS[1], 'owner') end
local last = tonumber(redis.call('HGET', KEYS[1], 'token') or 0)
if owner then
  redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'GT', 'FIELDS', 1, 'owner')
  return last
end
redis.call('HSETEX', KEYS[1], 'PX', ARGV[3], 'FIELDS', 1, 'owner', ARGV[2])
local now = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, 'owner')[1] - ARGV[3]
return redis.call('HINCRBY', KEYS[1], 'token', math.max(1, now * 1000 - last))
"""


class LockTimeout(SynodError):
    """The lock was not acquired in time."""


class LockLost(SynodError):
    """The lock has expired or was released, so another client may hold it."""


def text(reply):
    return reply.decode() if isinstance(reply, bytes) else reply


class Lock:
    """One acquisition of a lock, which a thread renews until release(). `token` is greater than the
    tokens of all earlier holders. Leaving a `with` block releases the lock, and raises LockLost if
    it was lost inside the block.
    """

    def __init__(self, client, name, ttl_s, label):
        self.name, self.token = name, 0
        self._client, self._ttl_s, self._pid = client, ttl_s, os.getpid()
        self._owner = f"{uuid.uuid4().hex} {label or f'{socket.gethostname()}:{self._pid}'}"
        self._valid_until, self._ended, self._released = 0, threading.Event(), False

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        was_lost = not self.held and not self._released and self._pid == os.getpid()
        self.release()
        if was_lost and not kind:
            raise self._lost()

    @property
    def held(self):
        """Becomes false for good once the lock may have expired. It reads the clock, so it is right
        at once after a pause. A forked process does not hold its parent's locks.
        """
        if self._pid != os.getpid():
            return False
        if now_s() >= self._valid_until:
            self._ended.set()
        return not self._ended.is_set()

    def wait_lost(self, timeout_s):
        """Sleeps for `timeout_s` seconds, but returns true as soon as the lock is not held."""
        end = now_s() + timeout_s
        while self.held and (left_s := end - now_s()) > 0:
            # Event.wait follows the wall clock in builds of Python that lack sem_clockwait.
            time.sleep(max(0, min(left_s, self._valid_until - now_s(), POLL_S)))
        return not self.held

    def check(self, tx):
        """Makes the transaction `tx` raise LockLost instead of committing, unless the lock is held.
        It is thus ordered before all transactions of later holders, however long this process
        pauses.
        """
        def fence():
            owner, token = map(text, tx.hmget(self.name, "owner", "token"))
            if (owner, token) != (self._owner, str(self.token)):
                raise self._lost()
        # An earlier read would block renewals and waiters, which then abort the transaction.
        tx._before_commit.append(fence)

    def release(self):
        """Releases the lock. If no node replies, the lock expires instead."""
        if self._pid == os.getpid() and not self._released:
            self._released = True
            self._ended.set()
            with contextlib.suppress(redis.RedisError):
                self._call("release", self._ttl_s * RENEW_SHARE)

    def _lost(self):
        return LockLost(f"lock {self.name!r} with token {self.token} is no longer held; stop the "
                        "work that it protects")

    def _call(self, verb, retry_s):
        """Returns the script's reply, and when the request with that reply was sent."""
        def request(connection):
            sent = now_s()
            return exchange(connection, ("EVAL", SCRIPT, 1, self.name, verb, self._owner,
                                         round(self._ttl_s * 1000)))[0], sent
        retries = Retries(f"{verb} of lock {self.name!r}", retry_s)
        return self._client._lock_pool.run(retries, request)

    def _renew(self):
        pause_s = self._ttl_s * RENEW_SHARE
        while not self.wait_lost(pause_s):
            try:
                token, sent = self._call("renew", 0)
            except redis.RedisError:
                pause_s = POLL_S
                continue
            if token != self.token:
                self._ended.set()
            elif self.held:
                self._valid_until = sent + self._ttl_s * VALID_SHARE
            pause_s = self._ttl_s * RENEW_SHARE


def acquire(client, name, ttl_s, wait_s, label):
    if not ttl_s >= 1:
        raise ValueError("ttl_s must be at least 1 second")
    lock, end = Lock(client, name, ttl_s, label), now_s() + wait_s
    while True:
        try:
            lock.token, sent = lock._call("acquire", ttl_s * RENEW_SHARE)
            if lock.token and now_s() - sent < ttl_s / 2:
                break
            cause = "the reply came too late" if lock.token else "another client holds it"
        except (Unavailable, OutcomeUnknown) as error:
            cause = error.__cause__
        if now_s() >= end:
            raise LockTimeout(f"lock {name!r} was not acquired within {wait_s} s: {cause}")
        time.sleep(POLL_S * random.uniform(0.5, 1.5))
    lock._valid_until = sent + ttl_s * VALID_SHARE
    threading.Thread(target=lock._renew, name="synod lock renewal", daemon=True).start()
    return lock
