"""An application with redis-py. real_issuers.py describes its arguments and its output."""
import os
import pathlib
import sys
import threading
import time

import redis
from redis.auth.token import SimpleToken
from redis.credentials import CredentialProvider, StreamingCredentialProvider

host, port, path, name, mode = sys.argv[1:]


class Plain(CredentialProvider):
    def get_credentials(self):
        return (pathlib.Path(path).read_text("ascii"),)


class Streaming(Plain, StreamingCredentialProvider):
    def __init__(self):
        self.callback = None
        threading.Thread(target=self.watch).start()

    def on_next(self, callback):
        self.callback = callback

    def on_error(self, callback):
        pass

    def is_streaming(self):
        return True

    def watch(self):
        last = self.get_credentials()
        while not time.sleep(0.1):
            if self.callback and last != (last := self.get_credentials()):
                try:  # redis-py sends the claim `oid` as the user name.
                    self.callback(SimpleToken(last[0], -1, 0, {"oid": "default"}))
                except redis.RedisError as error:
                    report("error renewal", error)


def renew_subscriber():
    """Unlike redis-py's own renewal, this leaves the reply to the thread that reads the messages."""
    while not time.sleep(1):
        subscriber.execute_command("AUTH", *Plain().get_credentials())


def report(*words):
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def connect(provider):
    return redis.Redis(host, int(port), protocol=3, socket_timeout=None, credential_provider=provider())


def next_message():
    message = subscriber.get_message(timeout=0.1)
    return message and message["type"] == "message" and message["data"].decode()


def repeat(kind, call, pause_s):
    while not time.sleep(pause_s):
        try:
            if value := call():
                report(kind, value)
        except redis.RedisError as error:
            report("error", kind, error)


writer, worker = (connect(Plain if mode == "plain" else Streaming) for _ in range(2))
subscriber = connect(Streaming if mode == "streaming" else Plain).pubsub()
subscriber.subscribe("news")
if mode == "manual":
    threading.Thread(target=renew_subscriber).start()
threading.Thread(target=repeat, args=("write", lambda: writer.incr(f"count:{name}"), 0.02)).start()
threading.Thread(target=repeat, args=("item", lambda: worker.blpop(f"queue:{name}", 0)[1].decode(), 0.02)).start()
repeat("message", next_message, 0)
