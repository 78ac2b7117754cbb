"""Runs a function between BEGIN and COMMIT, exactly once (docs/internals/libraries.md)."""
import re

import redis

from .commands import Commands, split_command
from .pool import Retries, Token, code_of, exchange_all, is_retryable, is_uncertain

TOKEN_USED = "token was already used"
ABORTING_CODES = ("OOM", "NOPERM", "READONLY", "MASTERDOWN", "MOVED")


class Transaction(Commands):
    """One attempt, on a connection of its own. After a failure, every command raises that failure,
    because redis-py would otherwise reconnect and run the command outside the transaction.
    """

    def __init__(self, client):
        super().__init__(client._codec)
        self._pool, self._connection = client._pool, None
        self._open, self._failure = False, None
        self._sent = []  # [arguments, whether the command succeeded]
        self._before_commit = []  # functions

    def execute_command(self, *args, **options):
        entry = [split_command(args), False]

        def request(connection):
            self._sent.append(entry)
            connection.send_command(*entry[0])
            return self._codec.parse_response(connection, args[0], **options)
        if not self._open:
            raise redis.DataError("the transaction has ended; use it only inside its function")
        reply = self._request(request)
        entry[1] = True
        return reply

    def _request(self, request):
        if self._failure:
            raise self._failure
        try:
            self._connection = self._connection or self._pool.take()
            return request(self._connection)
        except redis.DataError:  # an invalid argument, so nothing was sent
            raise
        except BaseException as error:
            # After an error by the command's own fault, the transaction stays open.
            aborts = code_of(error) in ABORTING_CODES
            if aborts or is_retryable(error) or not isinstance(error, redis.ResponseError):
                self._failure = error
            raise

    def _control(self, *commands):
        """Sends commands that begin or end the transaction. Returns true if they succeeded."""
        try:
            self._request(lambda connection: exchange_all(connection, commands))
        except Exception as error:
            self._failure = error
        return not self._failure

    def _finish(self, *commands):
        """Like _control, for commands that end the transaction whatever their reply is."""
        self._open = bool(self._failure)
        return self._control(*commands)

    def _close(self, retries):
        failure = self._failure
        if self._open and self._connection and (not failure or code_of(failure)):
            try:
                exchange_all(self._connection, [("ROLLBACK",)])
            except redis.RedisError as error:
                self._connection.disconnect()  # which also rolls back
                if not isinstance(error, redis.ResponseError):
                    failure = error
        self._open = False
        if self._connection:
            self._pool.give_back(self._connection, failure, retries)


def run_transaction(client, fn, timeout_s):
    retries, age = Retries("the transaction", client.retry_s), ()
    while True:
        tx, token, result, committing = Transaction(client), Token(client), None, False
        try:
            tx._open = True
            if tx._control(("BEGIN", "TIMEOUT", round(timeout_s * 1000), *age),
                           ("SAVEPOINT", token.name)):
                result = fn(tx)
                for check in tx._before_commit:
                    check()
                committing = not tx._failure
                if tx._finish((*token.words(), "COMMIT")):
                    return result
        except Exception as error:
            # The function may have drawn its conclusion from replies that only a COMMIT confirms.
            if not tx._failure and (isinstance(error, redis.RedisError)
                                    or tx._finish(("ROLLBACK", "TO", token.name), ("COMMIT",))):
                raise
        finally:
            tx._close(retries)
        if committing and is_uncertain(tx._failure) and was_committed(client, tx, token, retries):
            return result
        if found := re.search(r"BEGIN RETRY (\d+)", str(tx._failure)):
            age = ("RETRY", found[1])
        retries.pause(tx._failure)


def was_committed(client, tx, token, retries):
    """Decides the outcome of a COMMIT whose reply was lost, by sending its token with a write that
    changes nothing. Either the COMMIT has used the token, or it never can.

    The token is beside the smallest key of the first command with keys that the node accepted. A
    command that failed may or may not have been accepted, so its key is tried too. That attempt
    then uses the token itself, for all keys of its slot.
    """
    tried = []
    try:
        for words, succeeded in tx._sent:
            if keys := keys_of(client, words):
                if is_used(client, token, min(keys)) and not shares_slot(client, min(keys), tried):
                    return True
                if succeeded:
                    return False
                tried.append(min(keys))
    except redis.RedisError as error:
        raise retries.unknown(error) from error
    raise retries.unknown(tx._failure)


def is_used(client, token, key):
    """Uses the token in the key's slot. Returns true if another request has used it there."""
    fence = (*token.words(), "PEXPIREAT", key, 0, "GT")
    try:
        client._pool.run(Retries("PEXPIREAT", client.retry_s, uncertain=True),
                         lambda connection: exchange_all(connection, [fence]))
    except redis.RedisError as error:
        if TOKEN_USED in str(error):
            return True
        raise
    return False


def shares_slot(client, key, others):
    """Only the cluster knows its colocation rules, so a new token reveals a common slot."""
    token = Token(client)
    for other in others:
        is_used(client, token, other)
    return bool(others) and is_used(client, token, key)


def keys_of(client, words):
    def request(connection):
        connection.send_command("COMMAND", "GETKEYS", *words)
        return connection.read_response(disable_decoding=True)
    try:
        return client._pool.run(Retries("COMMAND GETKEYS", client.retry_s), request)
    except redis.ResponseError as error:
        if not re.search("no key arguments|Invalid (command|number of arguments|arguments)",
                         str(error)):
            raise
        return []
