"""A writer for tests/real/sentinel.py, which describes the protocol: sentinel_writer.py NAME"""
import itertools
import os
import subprocess
import sys
import time

example = {}
exec(os.environ["CONNECT"], example)
app = example.get("app")


def job(n):
    with open(os.environ["DONE"], "a", encoding="ascii") as done:
        done.write(f"{n}\n")


task = app and app.task(job, name="job")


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
