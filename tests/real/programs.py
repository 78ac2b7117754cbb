"""Finds and installs the third-party programs and libraries that the client tests need."""
import fcntl
import filecmp
import glob
import os
import shutil
import sys
import tempfile

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from harness import Skip, run

HERE = os.path.dirname(os.path.abspath(__file__))
NPM = os.path.join(os.path.dirname(HERE), "clients")
APPS = os.path.join(os.path.dirname(HERE), "apps")
APPLICATIONS = {  # library: its busiest key, or "any" if it only publishes
    "bullmq": "bull:jobs:marker", "bullmq-tagged": "{jobs}", "bullmq-spread": "spread:jobs:marker",
    "bull": "bull:old:wait", "bee-queue": "bq:jobs:waiting", "node-resque": "resque:queue:b",
    "sidekiq": "queue:default", "celery": "celery", "rq": "rq:queue:a", "django-redis": ":1:lock",
    "socket.io": "any", "socket.io-streams": "socket.io", "nestjs": "any", "graphql": "any"}


def redis_py(**kwargs):
    """Returns a redis-py client that never retries. Since version 6.0, redis-py resends commands
    after a broken connection by default.
    """
    return redis.Redis(retry=Retry(NoBackoff(), 0), **kwargs)


def tool(name):
    if not shutil.which(name):
        raise Skip(f"{name} is not installed")
    return name


def build_java(source, output, main_class="Apps"):
    """Compiles a folder against the libraries in its pom.xml, and returns the command that runs it."""
    run([tool("mvn"), "-q", "-B", "validate", "dependency:build-classpath", f"-Dmdep.outputFile={output}/jars"], cwd=source, timeout=900, check=True)
    with open(f"{output}/jars", encoding="utf-8") as jars:
        path = f"{output}:{jars.read()}"
    run([tool("javac"), "--release", "25", "-cp", path, "-d", output, *glob.glob(f"{source}/*.java")], timeout=900, check=True)
    return [tool("java"), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", path, main_class]


def npm_folder(env, source=NPM):
    """Returns the directory with the npm packages. Installs the versions in the lock file on first
    use.
    """
    tool("npm")
    where = env.options.node_modules or os.path.join(tempfile.gettempdir(), f"synod-npm-{os.getpid()}")
    os.makedirs(where, exist_ok=True)
    with open(os.path.join(where, ".lock"), "w", encoding="ascii") as lock_file:
        fcntl.flock(lock_file, fcntl.LOCK_EX)  # two tests share the directory
        install(source, where)
    if not env.options.node_modules:
        env.cleanup(lambda: shutil.rmtree(where, ignore_errors=True))
    return where


def install(source, where):
    lock = os.path.join(where, "package-lock.json")
    fresh = not os.path.exists(os.path.join(where, "complete")) or not filecmp.cmp(os.path.join(source, "package-lock.json"), lock, shallow=False)
    for name in os.listdir(source):
        original, copy = os.path.join(source, name), os.path.join(where, name)
        # Copying empties the file for a moment, and a program may be starting from it.
        if name.endswith((".js", ".json")) and not (os.path.exists(copy) and filecmp.cmp(original, copy, shallow=False)):
            shutil.copy(original, copy)
    if fresh:
        done = run(["npm", "ci", "--no-audit", "--no-fund", "--ignore-scripts", "--fetch-retries=1", "--fetch-timeout=20000"], timeout=180, cwd=where)
        if done.returncode != 0:
            raise Skip("npm cannot install the libraries: " + " ".join(done.stderr.split())[-200:])
        with open(os.path.join(where, "complete"), "w", encoding="ascii"):
            pass


def application(env, name):
    """Returns the command that tests the library, without the arguments PORT JOBS PAUSE-MS."""
    if name == "sidekiq":
        tool("sidekiq")
        return ["ruby", os.path.join(HERE, "../../examples/sidekiq/jobs.rb")]
    if name in ("celery", "rq", "django-redis"):
        return [sys.executable, "-B", os.path.join(APPS, "pyapps.py"), name]
    return ["node", os.path.join(npm_folder(env, APPS), "apps.js"), name]
