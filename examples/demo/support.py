"""The demo's tools: output, waiting, background threads and a client that resends commands.

Every wait is for a state that lasts once it is reached, so a slow machine makes the demo slower but
cannot make it fail.
"""
import shutil
import sys
import threading
import time
from pathlib import Path

import redis

EXAMPLES = Path(__file__).resolve().parent.parent
HANG_S = 300  # Limits every wait. It detects hangs, not slowness.
BATCH = 128  # Commands per pipeline.
BUG = "this is a bug in synod, so keep the data directories and report it"
NOT_RUN = {"TRYAGAIN", "CLUSTERDOWN", "TXNABORT", "LOADING", "BUSY", "MASTERDOWN"}
MAY_HAVE_RUN = {"UNKNOWN", "TIMEOUT"}


class Failure(Exception):
    """Ends the demo with a message."""


def check(condition, message):
    if not condition:
        raise Failure(message)


def text(data):
    return data.decode(errors="replace")


def erase_progress():
    if sys.stdout.isatty():
        print("\r\033[K", end="", flush=True)


def say(line):
    """Prints one indented result of the current step."""
    erase_progress()
    print("  " + line, flush=True)


def progress(verb, done, total, note=""):
    """Redraws the progress bar, if the output is a terminal."""
    if sys.stdout.isatty():
        filled = 40 * min(done, total) // total if total else 40
        line = f"  {verb} [{'#' * filled:-<40}] {note}"
        # A line that wraps cannot be redrawn in place.
        print("\r\033[K" + line[:shutil.get_terminal_size().columns - 1], end="", flush=True)


def wait_until(what, condition, interval_s=0.1):
    """Polls `condition` until it returns a true value, and returns that value."""
    deadline = time.monotonic() + HANG_S
    while not (value := condition()):
        check(time.monotonic() < deadline,
              f"timed out after {HANG_S} s waiting until {what}; check `synod status`")
        time.sleep(interval_s)
    return value


class Stopwatch:
    def __init__(self):
        self.began = time.monotonic()

    @property
    def s(self):
        return time.monotonic() - self.began


class Threads:
    """Runs function(0) to function(count - 1) in the background, and keeps their exceptions."""

    def __init__(self, count, function):
        self.errors = []
        self.threads = [threading.Thread(target=self.run, args=(function, i), daemon=True)
                        for i in range(count)]
        for thread in self.threads:
            thread.start()

    def run(self, function, index):
        try:
            function(index)
        except Exception as error:
            self.errors.append(error)

    def running(self):
        """Returns whether any thread still runs. Raises the first exception of a thread."""
        alive = any(thread.is_alive() for thread in self.threads)
        if self.errors:
            raise self.errors[0]
        return alive

    def join(self):
        wait_until("the demo's clients finish", lambda: not self.running(), 0.02)


class Error(str):
    """An error reply."""

    @property
    def code(self):
        return self.partition(" ")[0]


def read_reply(connection):
    try:
        return connection.read_response()
    except redis.ResponseError as error:  # redis-py removes the codes that it knows from the text
        code = f"{error.status_code} " if error.status_code else ""
        return Error(code + str(error).removeprefix(code))


def as_dict(reply):
    """Converts a reply of alternating names and values."""
    return dict(zip(reply[::2], reply[1::2]))


class Client:
    """A connection for one thread. After a failure, it connects to the next of the servers.

    `addresses` is a function that returns the current list of (host, port).
    """

    def __init__(self, addresses, first=0):
        self.addresses, self.index = addresses, first
        self.connection = None
        self.resent = 0
        self.problem = ""  # The last connection failure or transient error.

    def connect(self):
        addresses = self.addresses()
        host, port = addresses[self.index % len(addresses)]
        self.connection = redis.Connection(host, port, protocol=2, socket_timeout=HANG_S,
                                           socket_connect_timeout=HANG_S)

    def send(self, commands):
        """Sends a pipeline once. Returns fewer replies than commands if the connection fails."""
        replies = []
        try:
            if not self.connection:
                self.connect()
            self.connection.send_packed_command(self.connection.pack_commands(commands))
            for _ in commands:
                replies.append(read_reply(self.connection))
        except redis.InvalidResponse as error:
            raise Failure(f"the server does not speak the Redis protocol: {error}") from None
        except (redis.ConnectionError, redis.TimeoutError) as error:
            self.problem = str(error)
            self.connection = None
            self.index += 1
            time.sleep(0.02)
        return replies

    def pipeline(self, commands, errors_allowed=False):
        """Returns the replies to idempotent commands. Resends each until its outcome is known."""
        results, pending = {}, range(len(commands))
        waited = Stopwatch()
        while True:
            for i, reply in zip(pending, self.send([commands[i] for i in pending])):
                if isinstance(reply, Error) and reply.code in NOT_RUN | MAY_HAVE_RUN:
                    self.problem = reply
                    continue
                if isinstance(reply, Error) and not errors_allowed:
                    raise Failure(f"the server rejected {commands[i][0]}: {reply}")
                results[i] = reply
            pending = [i for i in pending if i not in results]
            if not pending:
                return [results[i] for i in range(len(commands))]
            check(waited.s < HANG_S, f"{commands[pending[0]][0]} did not complete within "
                                     f"{HANG_S} s; last error: {self.problem}")
            self.resent += len(pending)
            time.sleep(0.02)

    def call(self, *command, errors_allowed=False):
        """Runs one idempotent command, as `pipeline` does."""
        return self.pipeline([command], errors_allowed)[0]

    def once(self, *command, errors_allowed=False):
        """Runs a command that must not run twice. Resends it only if it certainly did not run."""
        self.call("PING")  # Replaces a connection to a node that has been killed.

        def attempt():
            replies = self.send([command])
            check(replies, f"{command[0]} got no reply: {self.problem}")
            return not (isinstance(replies[0], Error) and replies[0].code in NOT_RUN) and replies

        reply, = wait_until(f"the cluster accepts {command[0]}", attempt)
        check(errors_allowed or not isinstance(reply, Error), f"{command[0]} failed: {reply}")
        return reply
