"""A writer for ext/sentinel/tests/sentinel.py, which describes the protocol: sentinel_writer.py NAME"""
import contextlib
import itertools
import os
import re
import socket
import subprocess
import sys
import time

import redis

example = {}
exec(os.environ["CONNECT"], example)
app = example.get("app")


def job(n):
    with open(os.environ["DONE"], "a", encoding="ascii") as done:
        done.write(f"{n}\n")


task = app and app.task(job, name="job")


def record_deliveries():
    """Appends to $DELIVERED the number of each job that a node has sent to this worker. When one of
    its connections ends, Celery closes all of them without reading the reply to a pending BRPOP."""
    read_response, disconnect = redis.Connection.read_response, redis.Connection.disconnect

    def record(reply):
        with open(os.environ["DELIVERED"], "a", encoding="ascii") as delivered:
            delivered.writelines(f"{n}\n" for n in re.findall(r'"argsrepr": "\((\d+),', repr(reply)))
        return reply

    def read_rest_and_disconnect(self, *args):
        if self._sock:
            with contextlib.suppress(OSError):
                self._sock.shutdown(socket.SHUT_WR)
            with contextlib.suppress(OSError):
                self._sock.settimeout(15)
                record(b"".join(iter(lambda: self._sock.recv(65536), b"")))
        disconnect(self, *args)

    redis.Connection.read_response = lambda *args, **options: record(read_response(*args, **options))
    redis.Connection.disconnect = read_rest_and_disconnect


def write(n):
    """Submits job or write `n`. Returns the port of the node, or 0 if it is unknown."""
    if app:
        task.delay(n)
        return 0
    example["client"].sadd("done:redis-py", n)
    return example["client"].info("server")["tcp_port"]


def main():
    worker = app and subprocess.Popen([sys.executable, "-B", "-m", "celery", "-A", "sentinel_writer", "-q", "worker", "--pool", "solo",
                                       "--without-mingle"], cwd=os.path.dirname(os.path.abspath(__file__)), stdout=sys.stderr)
    for n in itertools.count(1):
        if os.path.exists(os.environ["STOP"]):
            break
        try:
            print("ok", n, write(n), flush=True)
        except Exception as error:  # the test judges every kind of error
            print(f"error {type(error).__name__}: {error}", flush=True)
        time.sleep(0.05)
    print("stopped", flush=True)
    if worker:
        worker.wait()


if __name__ == "__main__":
    main()
else:
    record_deliveries()
