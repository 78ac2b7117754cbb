"""Runs unmodified Celery, RQ or django-redis against synod, in the same way as apps.js.

Usage: pyapps.py NAME PORT JOBS PAUSE-MS [PORT]
"""
import atexit
import os
import subprocess
import sys
import tempfile
import time

from celery import Celery

URL = os.environ.get("URL") or f"redis://127.0.0.1:{sys.argv[2]}"
app = Celery(broker=URL + "/0", backend=URL + "/1")


def job(n):
    with open(os.environ["DONE"], "a", encoding="ascii") as done:
        done.write(f"{n}\n")
    return n + 2


task = app.task(job, name="job")


def worker(*args):
    far = f"redis://127.0.0.1:{(sys.argv[5:] or sys.argv[2:])[0]}"
    process = subprocess.Popen([sys.executable, "-B", *args], cwd=os.path.dirname(os.path.abspath(__file__)), stdout=sys.stderr,
                               env={**os.environ, "URL": far, "RQ_REDIS_URL": far})
    atexit.register(process.kill)


# Each setup function returns two functions: one submits job n and returns a handle, and the other
# returns the result for a handle.

def celery():
    worker("-m", "celery", "-A", "pyapps", "-q", "worker", "--pool", "solo", "--prefetch-multiplier", "0")
    return task.delay, lambda handles: handles.get(timeout=40)


def rq():
    from redis import Redis
    from rq import Queue
    worker("-c", "from rq.cli import main; main()", "worker", "-q", "-w", "rq.SimpleWorker", "a", "b")
    queues = [Queue(name, connection=Redis.from_url(URL)) for name in "ab"]

    def result(handles):
        limit = time.monotonic() + 40
        while not handles.is_finished and time.monotonic() < limit:
            time.sleep(0.01)
        return handles.return_value()
    return lambda n: queues[n % 2].enqueue("pyapps.job", n), result


def django():
    from django.conf import settings
    settings.configure(CACHES={name: {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/{db}"} for name, db in (("default", 1), ("other", 2))})
    from django.core.cache import cache, caches

    def submit(n):
        with cache.lock("lock", timeout=30):
            cache.set_many({f"a{n}": job(n) - 1, f"b{n}": [n]})
            cache.incr(f"a{n}")
        if n % 100 == 0:
            caches["other"].set("a", 1)
            caches["other"].clear()
            assert cache.delete_pattern("b*") and not caches["other"].get("a")
        return f"a{n}"
    return submit, cache.get


def main(name, jobs, pause):
    with tempfile.NamedTemporaryFile() as done:
        os.environ["DONE"] = done.name
        submit, result = {"celery": celery, "rq": rq, "django-redis": django}[name]()
        assert result(submit(-1)) == 1
        print("ready", flush=True)
        time.sleep(1)
        began, handles = time.monotonic(), []
        for n in range(jobs):
            handles.append(submit(n))
            time.sleep(pause)
        for n, it in enumerate(handles):
            assert result(it) == n + 2, f"job {n} has no result, or a wrong one"
        assert sorted(map(int, done.read().split())) == list(range(-1, jobs))
        print(f"{jobs} done, each once: {jobs / (time.monotonic() - began):.0f} a second")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[3]), int(sys.argv[4]) / 1000)
