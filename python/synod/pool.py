"""The connections of a Client, and the rules for retrying a request on them.

redis-py never resends on these connections. Every retry is decided here.
"""
import collections
import os
import random
import re
import time
import uuid

import redis

from .cluster import (CONNECT_TIMEOUT_S, REPLY_TIMEOUT_S, SynodError, cluster_time_s, exchange,
                      is_transient)

TOKEN_SPARE_S = 30  # a token outlives its request's retry period by this much
TOKEN_LIFETIME_S_MAX = 3000  # synod never drops the reply of a token that lives for under an hour
TOKEN_EXPIRED = "the idempotency token has expired"
CLOCK_AGE_S_MAX = 60  # after this time, a pool reads the cluster's clock again
FAILOVER_S_MAX = 5  # a request that has failed for longer blames its node
# These errors hold for all attempts of a request, because the node stores them under the token, or
# because the arguments cause them. Any other error may concern only one attempt.
FINAL_ERRORS = re.compile(
    "WRONGTYPE |NOGROUP |BUSYGROUP |BUSYKEY |(hash )?value is |increment |no such key"
    "|index out of range|The ID specified in XADD|the reply .* for an idempotency token"
    "|syntax error|wrong number of arguments|Invalid (command|number of arguments|arguments)"
    "|The command has no key arguments|(this |a .* with )?IDEMPOTENT ")
# redis-py removes these codes from the message. Version 4.3 lacks some of the classes.
CODES = {"OutOfMemoryError": "OOM", "NoPermissionError": "NOPERM", "ReadOnlyError": "READONLY",
         "MasterDownError": "MASTERDOWN", "NoScriptError": "NOSCRIPT", "MovedError": "MOVED",
         "TryAgainError": "TRYAGAIN", "ClusterDownError": "CLUSTERDOWN",
         "BusyLoadingError": "LOADING", "AuthenticationError": "NOAUTH"}


class Unavailable(SynodError, redis.ConnectionError):
    """The request failed until its retries ended. It was not applied."""


class OutcomeUnknown(SynodError, redis.RedisError):
    """The request may or may not have been applied. It was not applied twice."""


def now_s():
    """Returns a time that never jumps. On Linux, it advances while the machine is suspended."""
    if hasattr(time, "CLOCK_BOOTTIME"):
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


def code_of(error):
    """Returns the first word of an error reply, or None if the error is not a reply."""
    if isinstance(error, redis.ResponseError):
        return CODES.get(type(error).__name__) or str(error).partition(" ")[0]
    return CODES.get(type(error).__name__)


def is_uncertain(error):
    """Returns true if a request that was sent may have been applied despite the error (G5)."""
    return code_of(error) in (None, "UNKNOWN")


def is_retryable(error):
    kinds = (redis.ConnectionError, redis.TimeoutError, redis.ResponseError)
    return isinstance(error, kinds) and (is_transient(error) or TOKEN_EXPIRED in str(error))


def blames_node(error, retries):
    """Returns true if another node may not have this error. A conflict would occur at any node. So
    would the errors of a failover, whose failed leader may well be the next address.
    """
    code = code_of(error)
    if isinstance(error, redis.TimeoutError) or code in ("CLUSTERDOWN", "LOADING", "IOERR"):
        return True
    if is_retryable(error):
        is_conflict = re.search("conflict|a writer waited", str(error))
        return retries.age_s() > FAILOVER_S_MAX and not is_conflict
    return code == "OOM" and "memory budget" in str(error)


class Token:
    """An idempotency token with a deadline, after which synod rejects every copy of its request."""

    def __init__(self, client):
        self.name, self._client, self._deadline_ms = uuid.uuid4().hex, client, None

    def words(self, may_be_used=True):
        """Returns the prefix of a request. The lifetime starts again unless `may_be_used`."""
        if not (may_be_used and self._deadline_ms):
            lifetime_s = min(self._client.retry_s + TOKEN_SPARE_S, TOKEN_LIFETIME_S_MAX)
            self._deadline_ms = round((self._client._pool.time_s() + lifetime_s) * 1000)
        return "IDEMPOTENT", self.name, "PXAT", self._deadline_ms


class Retries:
    """Paces and ends the retries of one request. `name` describes the request in errors."""

    def __init__(self, name, retry_s, uncertain=False):
        self.name, self.uncertain = name, uncertain
        self._started, self._retry_s, self._pause_s = now_s(), retry_s, 0.005

    def age_s(self):
        return now_s() - self._started

    def exclude(self, waited_s):
        """Does not count the time for which a blocking command has waited for data."""
        self._started += waited_s

    def unknown(self, error):
        return OutcomeUnknown(f"{self.name} may or may not have been applied; read its keys before "
                              f"you repeat it (last error: {error})")

    def pause(self, error):
        """Returns when the request should be sent again after `error`. Otherwise raises."""
        if is_retryable(error) and not (self.uncertain and TOKEN_EXPIRED in str(error)):
            time.sleep(random.uniform(0, self._pause_s))
            self._pause_s = min(2 * self._pause_s, 0.5)
            if self.age_s() < self._retry_s:
                return
        elif not self.uncertain or FINAL_ERRORS.match(str(error)):
            raise error
        if self.uncertain:
            raise self.unknown(error) from error
        raise Unavailable(f"{self.name} was not applied, and its retries have ended; check "
                          f"`synod status` (last error: {error})") from error


class Pool:
    """Connections to one node, which is replaced by the next address when it fails. Threads may
    share a pool. A forked process opens its own connections.
    """

    def __init__(self, cluster, **settings):
        self._cluster, self._settings = cluster, settings
        self._address = self._probed = cluster.addresses[0]
        self._idle = collections.deque()  # needs no mutex, which a fork could leave locked
        self._clock_offset_s = self._clock_due_s = 0

    def time_s(self):
        """Returns the cluster's Unix time. Call take() first."""
        return now_s() + self._clock_offset_s

    def take(self):
        """Returns an open connection, which the caller must pass to give_back."""
        connection = self._take_idle()
        try:
            if not connection:
                address = self._address
                connection = self._cluster.connection(address, **self._settings)
                connection.address = address
                if address != self._probed:
                    self._probe(address, CONNECT_TIMEOUT_S)
                    self._probed = address
                # If MULTI were denied later, the commands behind it would run one by one.
                exchange(connection, ("MULTI",), ("DISCARD",))
            if now_s() >= self._clock_due_s:
                self._clock_offset_s = cluster_time_s(connection) - now_s()
                self._clock_due_s = now_s() + CLOCK_AGE_S_MAX
        except BaseException:
            if connection:
                connection.disconnect()
                self._leave(connection.address)
            raise
        return connection

    def _take_idle(self):
        while connection := self._pop():
            try:
                # An idle connection is readable only if the node has closed it.
                if (connection.pid == os.getpid() and connection.address == self._address
                        and not connection.can_read()):
                    return connection
            except (redis.RedisError, OSError):
                pass
            connection.disconnect()
        return None

    def give_back(self, connection, error=None, retries=None):
        """Keeps the connection unless `error`, the failure of its last request, has spoiled it."""
        is_intact = error is None or isinstance(error, (redis.ResponseError, redis.DataError))
        if is_intact and code_of(error) not in ("UNKNOWN", "CLUSTERDOWN"):
            self._idle.append(connection)
        else:
            connection.disconnect()
        if error and TOKEN_EXPIRED in str(error):
            self._clock_due_s = 0
        if error and blames_node(error, retries):
            self._leave(connection.address)

    def run(self, retries, request, repeatable=True, block_s=0):
        """Returns request(connection), with retries. A request that is not `repeatable` is retried
        only while it certainly was not applied. It may wait `block_s` for data.
        """
        while True:
            connection = None
            try:
                connection = self.take()
                sent_s = now_s()
                reply = request(connection)
            except BaseException as error:
                if connection:
                    self.give_back(connection, error, retries)
                if not isinstance(error, redis.RedisError):
                    raise
                if retries.uncertain and not connection and not is_retryable(error):
                    raise retries.unknown(error) from error
                if connection and is_retryable(error) and is_uncertain(error):
                    retries.uncertain = True
                    if not repeatable:
                        raise retries.unknown(error) from error
                if connection and repeatable:
                    retries.exclude(min(now_s() - sent_s, block_s))
                retries.pause(error)
            else:
                self.give_back(connection)
                return reply

    def await_reply(self, connection, block_s):
        """Waits for the reply of a blocking command. A frozen node keeps its connections open, so
        it must answer a PING on another connection now and then.
        """
        end = now_s() + block_s
        while not connection.can_read(REPLY_TIMEOUT_S) and now_s() < end:
            self._probe(connection.address, REPLY_TIMEOUT_S)

    def close(self):
        while connection := self._pop():
            connection.disconnect()

    def _probe(self, address, timeout_s):
        """Raises redis.TimeoutError if the node is frozen. Its kernel still accepts connections."""
        probe = self._cluster.connection(address, socket_timeout=timeout_s)
        try:
            exchange(probe, ("PING",))
        except redis.TimeoutError:
            raise
        except redis.RedisError:  # such as a reached maxclients
            pass
        finally:
            probe.disconnect()

    def _pop(self):
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def _leave(self, address):
        addresses = self._cluster.addresses
        if address == self._address:
            self._address = addresses[(addresses.index(address) + 1) % len(addresses)]


def exchange_all(connection, commands):
    """Sends the commands as a pipeline and returns their replies. Raises the first error reply
    only after reading all replies, so that the connection stays usable.
    """
    connection.send_packed_command(connection.pack_commands(commands))
    replies, errors = [], []
    for command in commands:
        try:
            replies.append(connection.read_response())
        except redis.ResponseError as error:
            errors.append(error)
        except redis.ConnectionError as error:
            # redis-py also raises a script's own LOADING or NOAUTH from inside the reply of EXEC.
            if command[-1] == "EXEC" and code_of(error):
                raise redis.ConnectionError(f"the reply of EXEC has the error '{error}'") from error
            raise
    if errors:
        raise errors[0]
    return replies
