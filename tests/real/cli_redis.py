#!/usr/bin/env python3
"""Tests synod's client programs against a real redis-server.

Usage: cli_redis.py SYNOD SAMPLE

Prints "ok name" or "not ok name" for each case.
"""
import concurrent.futures
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Redis

SYNOD, SAMPLE = sys.argv[1], sys.argv[2]
SKIP = 77
failed = False


def case(name, good, detail=""):
    global failed
    print(f"{'ok' if good else 'not ok'} {name}")
    if not good:
        failed = True
        print("   ", detail)


def synod(*args, timeout=60):
    return subprocess.run([SYNOD, *args], capture_output=True, text=True, timeout=timeout, check=False)


def demo(*args):
    program = os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../examples/demo/demo.py")
    return subprocess.run([sys.executable, program, *args], capture_output=True, text=True, timeout=60, check=False)


def redis(port, *args):
    return subprocess.run(["redis-cli", "-p", str(port), *args], capture_output=True, text=True, check=False).stdout.strip()


def check_usage():
    for args, status in ((["nonsense"], 2), ([], 2), (["server"], 2), (["cluster", "kill"], 2), (["help"], 0),
                         (["version"], 0), (["server", "--help"], 0), (["status", "--at", "127.0.0.1:1"], 1),
                         (["cluster", "down", "--dir", "/nonexistent"], 1)):
        done = synod(*args)
        one_line = status == 0 or len(done.stderr.strip().splitlines()) == 1
        case(f"exit status {status} of synod {' '.join(args)}", done.returncode == status and one_line, done)


def check_hints():
    """Usage errors suggest the nearest name, and explain an invalid size or duration."""
    with tempfile.NamedTemporaryFile("w") as config:
        config.write("data d\nmemroy 1gb\n")
        config.flush()
        for line, hint in (("statsu", "did you mean 'status'?"),
                           ("node drian 1", "did you mean 'drain'?"),
                           ("group recovr", "did you mean 'recover'?"),
                           ("cluster restrat", "did you mean 'restart'?"),
                           ("job cancle x", "did you mean 'cancel'?"),
                           ("log chek d", "did you mean 'check'?"),
                           ("set replica 3", "did you mean 'replicas'?"),
                           ("explain --txet GET a", "did you mean '--text'?"),
                           ("server --intial-size 3", "did you mean '--initial-size'?"),
                           ("server --io epol", "did you mean 'epoll'?"),
                           ("job query COUNT --limit memroy=1gb", "did you mean 'memory'?"),
                           (f"server --config {config.name}", ":2: unknown option 'memroy' (did you mean 'memory'?)"),
                           ("server --memory 2xb", "unknown unit 'xb'"),
                           ("server --memory 2", "from 128mb to 16tb, not '2'; a bare number is in MiB"),
                           ("server --dead-node-timeout 1500ms", "not a whole number of seconds"),
                           ("set dead-node-timeout 250ms", "from 1s to 1d")):
            done = synod(*line.split())
            case(f"synod {' '.join(line.split()[:2])} prints: {hint}", done.returncode == 2 and hint in done.stderr, done)


def check_lost_connections(port, pid):
    def interrupted(program, *args):
        """Closes the program's connections while its first writes wait."""
        redis(port, "client", "pause", "60000", "write")
        with concurrent.futures.ThreadPoolExecutor() as pool:
            done = pool.submit(program, *args, "--at", f"127.0.0.1:{port}")
            while "blocked_clients:0" in redis(port, "info", "clients") and not done.done():
                time.sleep(0.02)
            redis(port, "client", "kill", "type", "normal"), redis(port, "client", "unpause")
            return done.result()

    done = interrupted(demo, "--file", SAMPLE)
    case("the demo repeats the writes of a lost connection", done.returncode == 0 and "0 missing, 0 different" in done.stdout, done)
    done = interrupted(synod, "bench", "--json", "--clients", "1", "--requests", "100", "--mix", "set", "--pids", str(pid))
    report = json.loads(done.stdout)
    case("the load generator counts a lost connection and continues", report["errors"] == {"CONNECTION": 1} and report["ops"] >= 99, done)
    case("the load generator measures the server's process", report["memory_bytes"] > 2**20, done)
    redis(port, "flushall")


def check_package_parser(port):
    with tempfile.NamedTemporaryFile("w") as index:
        index.write("\nPackage: a\nVersion: 1\nOld: x\n\n\n"
                    "Package: b\nDescription: short\n long line\n .\n\tend\nTag:\n one,\n two\n\n"
                    "Nameless: y\n\n"
                    "Package: a\nVersion: 2\nVersion: 3\nstray\n Colon: in a stray line")
        index.flush()
        done = demo("--at", f"127.0.0.1:{port}", "--file", index.name)
    got = [redis(port, "dbsize"), redis(port, "hgetall", "pkg:a"), redis(port, "hmget", "pkg:b", "Description", "Tag")]
    case("the last version of a package wins, and long values stay whole",
         got == ["2", "Package\na\nVersion\n3", "short\n long line\n .\n\tend\n\n one,\n two"], (got, done))
    redis(port, "flushall")


def check_against_redis(port):
    at = f"127.0.0.1:{port}"
    done = demo("--at", at, "--file", SAMPLE)
    case("the demo loads and reads back all records", done.returncode == 0 and "0 missing, 0 different" in done.stdout, done)
    case("each record is one key", redis(port, "dbsize") == "300", redis(port, "dbsize"))
    with open(SAMPLE, encoding="utf-8") as sample:
        field = [line for line in sample.read().split("Package: bash\n")[1].split("\n\n")[0].splitlines()
                 if line.startswith("Version: ")][0]
    case("hash fields match the record", redis(port, "hget", "pkg:bash", "Version") == field[len("Version: "):])

    done = synod("bench", "--at", at, "--json", "--duration", "0.5s", "--warmup", "0", "--pipeline", "7", "--mix",
                 "set=2,get=1,hset=1,hget=1,incr=1,ping=1,transfer=1", "--zipf", "0.99")
    report = json.loads(done.stdout)
    case("the load generator runs every operation of its mix", report["ops"] > 1000 and report["errors"] == {}, done)
    done = synod("bench", "--at", at, "--fill", "--keys", "1234", "--prefix", "fill:")
    count = redis(port, "eval", "return #redis.call('keys', 'fill:*')", "0")
    case("a fill writes each key once", done.returncode == 0 and count == "1234", (done, count))

    redis(port, "config", "set", "maxmemory", "1")
    done = synod("bench", "--at", at, "--json", "--duration", "300ms", "--warmup", "0", "--mix", "set")
    case("errors are counted by kind and not as operations", done.returncode == 1 and
         json.loads(done.stdout)["ops"] == 0 and json.loads(done.stdout)["errors"].get("OOM", 0) > 0, done)
    done = demo("--at", at, "--file", SAMPLE)
    case("the demo fails when a write is rejected permanently", done.returncode == 1 and "OOM" in done.stderr, done)
    case("status fails against a server that is not synod", synod("status", "--at", at).returncode == 1)


def check_without_a_server():
    with socket.socket() as unused:  # bound, so that no server can take the port
        unused.bind(("127.0.0.1", 0))
        done = synod("bench", "--at", f"127.0.0.1:{unused.getsockname()[1]}", "--fill")
    case("a fill ends if no server listens", done.returncode == 1 and "check that a server listens" in done.stderr, done)


def main():
    check_usage()
    check_hints()
    check_without_a_server()
    if not shutil.which("redis-server") or not shutil.which("redis-cli"):
        return 1 if failed else SKIP
    with Redis() as server:
        check_lost_connections(server.port, server.process.pid)
        check_package_parser(server.port)
        check_against_redis(server.port)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
