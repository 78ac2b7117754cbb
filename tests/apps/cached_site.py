"""A Django site whose cache is in database 1, and whose Celery jobs are in database 0.

Usage: cached_site.py PORT DIR

Each request reads a popular page and a new one through the cache, and submits a job to the queue
"backlog". The first requests also fill the queue "idle", which then becomes the least recently used
key of all. These two queues get their worker only at the end. Every tenth request also submits a
job to the queue "live", which has a worker throughout.

Requests continue until DIR/stop exists. Each one that succeeds prints "ok NUMBER". At the end the
program prints "stopped". Workers append "QUEUE NUMBER" to DIR/done.
"""
import itertools
import os
import subprocess
import sys

import django
from celery import Celery
from django.conf import settings
from django.core.cache import cache
from django.http import HttpResponse
from django.test import Client
from django.urls import path

if __name__ == "__main__":
    os.environ.update(URL=f"redis://127.0.0.1:{sys.argv[1]}", DIR=sys.argv[2])
URL, DIR = os.environ["URL"], os.environ["DIR"]
PAGE_BYTES = 20000

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test",
                   CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": f"{URL}/1", "TIMEOUT": None}})
app = Celery(broker=f"{URL}/0")
app.conf.worker_prefetch_multiplier = 1


@app.task(name="job")
def job(queue, n):
    with open(os.path.join(DIR, "done"), "a", encoding="ascii") as done:
        done.write(f"{queue} {n}\n")


def render(name):
    return name.ljust(PAGE_BYTES, ".")


def page(_request, n):
    pages = [cache.get_or_set(name, lambda name=name: render(name)) for name in ("popular", f"page{n}")]
    for queue, wanted in (("backlog", True), ("idle", n <= 20), ("live", n % 10 == 0)):
        if wanted:
            job.apply_async((queue, n), queue=queue)
    return HttpResponse("".join(pages))


urlpatterns = [path("<int:n>", page)]


def worker(queues):
    return subprocess.Popen([sys.executable, "-B", "-m", "celery", "-A", "cached_site", "-q", "worker", "--pool", "solo", "-Q", queues, "-n", queues[:4],
                             "--without-mingle"], cwd=os.path.dirname(os.path.abspath(__file__)), stdout=sys.stderr)


def main():
    django.setup()
    live, client = worker("live"), Client(raise_request_exception=False)
    for n in itertools.count(1):
        if os.path.exists(os.path.join(DIR, "stop")):
            break
        response = client.get(f"/{n}")
        if response.status_code == 200:
            assert response.content.decode() == render("popular") + render(f"page{n}"), f"page {n} is wrong"
            print("ok", n, flush=True)
        else:
            print("error", repr(response.exc_info[1]), flush=True)
    print("stopped", flush=True)
    worker("idle,backlog").wait()
    live.wait()


if __name__ == "__main__":
    main()
