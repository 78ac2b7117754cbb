#!/usr/bin/env python3
"""Tests `synod job` against fake nodes. Their replies to JOB are scripted, so a test can drop a
node at any point, return rare errors, and predict the output. job_cli.py uses real nodes.

Usage: PYTHONPATH=tests/real cli_jobs.py SYNOD

Prints "ok name" or "not ok name" for each case.
"""
import fcntl
import json
import os
import pty
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Err, encode_reply

SYNOD = os.path.abspath(sys.argv[1])
failed = False


def case(name, good, *detail):
    global failed
    print(f"{'ok' if good else 'not ok'} {name}", flush=True)
    if not good:
        failed = True
        print("   ", *detail)


# ---- nodes ----

class Node:
    """A fake node that replies to each command with `answer(node, args)`. If that raises Dies, the
    node closes all its sockets.
    """

    class Dies(Exception):
        pass

    def __init__(self, answer):
        self.answer, self.open = answer, []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    @property
    def at(self):
        return f"127.0.0.1:{self.port}"

    def accept(self):
        while True:
            try:
                conn, _ = self.listener.accept()
            except OSError:
                return
            self.open.append(conn)
            threading.Thread(target=self.serve, args=(conn,), daemon=True).start()

    def serve(self, conn):
        stream = conn.makefile("rb")
        try:
            while line := stream.readline():
                args = [stream.read(int(stream.readline()[1:]) + 2)[:-2].decode() for _ in range(int(line[1:]))]
                conn.sendall(encode_reply(self.answer(self, args)))
        except self.Dies:
            self.end()
        except (OSError, ValueError):
            pass

    def end(self):
        """Closes all sockets. Calls shutdown first, because close alone does not wake a thread that
        is blocked in accept or read.
        """
        for s in [self.listener, *self.open]:
            try:
                s.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
            s.close()


class FakeCluster:
    """A fake cluster that runs one job. Each STATUS returns the next item of `statuses`, and the last
    item repeats.
    """

    def __init__(self, statuses, nodes=1, **answers):
        self.statuses, self.answers, self.requests, self.lock = list(statuses), answers, [], threading.Lock()
        self.dies_at = None  # number of STATUS requests before the first node dies
        self.nodes = [Node(self.answer) for _ in range(nodes)]
        self.at = self.nodes[0].at

    def answer(self, node, args):
        if args[:2] == ["CLIENT", "CAPA"]:
            return "OK"
        with self.lock:
            self.requests.append((self.nodes.index(node), args))
            if args[:2] == ["CLUSTER", "SLOTS"]:
                return [[0, 16383, *[["127.0.0.1", n.port, "id"] for n in self.nodes]]]
            verb = args[1].lower()
            if verb == "status":
                if self.dies_at == 0 and node is self.nodes[0]:
                    raise Node.Dies
                self.dies_at = None if self.dies_at is None else self.dies_at - 1
                job_status = self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
                return job_status if isinstance(job_status, Err) else {"name": args[2], "id": "00000000000000aa", **job_status}
            reply = self.answers.get(verb, "aaaaaaaaaaaaaaaa" if verb == "submit" else True)
            return reply.pop(0) if isinstance(reply, list) and verb == "submit" else reply

    def sent_args(self, verb):
        return [w for _, w in self.requests if w[:1] == ["JOB"] and w[1] == verb]

    def end(self):
        for n in self.nodes:
            n.end()


def job_status(state, maps_done=0, reduces_done=0, maps=10, reduces=2, **more):
    return {"state": state, "owner": 1, "maps": maps, "maps-done": maps_done, "reduces": reduces, "reduces-done": reduces_done,
            "running": 3, "failures": 0, "records": maps_done * 1000, "bytes": maps_done * 1000000, "submitted-ms": 1, "spent-ms": 2500,
            "snapshot": "", "error": "", "a-word-of-tomorrow": ["x"], **more}


A_JOB = [job_status("submitted", maps=0, reduces=0), job_status("cut", maps=0, reduces=0), *[job_status("map", n) for n in (0, 2, 4, 6, 8)],
         job_status("reduce", 10, 0), job_status("reduce", 10, 1), job_status("committing", 10, 2), job_status("done", 10, 2, failures=1)]
RESULT = {"rows": [["libc6", "31000"], ["zlib1g", "9000"], ["perl:any", "70"]], "notes": {"records": "63000", "method": "exact"}}


def synod(*args, timeout=60):
    return subprocess.run([SYNOD, "job", *args], capture_output=True, text=True, timeout=timeout, check=False)


# ---- cases ----

def check_usage():
    for args, status in (([], 2), (["nonsense"], 2), (["run"], 2), (["run", "a", "b"], 2), (["query"], 2),
                         (["status"], 2), (["list", "x"], 2), (["status", "x", "--rows", "3"], 2), (["wait", "x", "--json"], 2),
                         (["query", "COUNT", "--tasks", "3"], 2), (["run", SYNOD, "--partitions", "0"], 2),
                         (["run", "/nonexistent.lua"], 1), (["run", "/dev/null"], 1), (["run", "/"], 1),
                         (["status", "x", "--at", "127.0.0.1:1"], 1), (["--help"], 0), (["run", "--help"], 0)):
        done = synod(*args)
        one_line = status == 0 or (len(done.stderr.strip().splitlines()) == 1 and not done.stdout)
        case(f"exit status {status} of synod job {' '.join(args)}", done.returncode == status and one_line, done)


def check_limits(lua):
    for text in ("memory", "memory=", "memory=12xb", "memory=-1", "memory=1m=2", "memory=99999999999999999999", "memory=18014398509481984kb",
                 "heap=1mb", "time=3mb", "=3", "memory=1mb,", "cpu=1.5ms", "cpu=1500"):
        done = synod("run", lua, "--limit", text)
        case(f"--limit {text} is rejected before any request is sent", done.returncode == 2 and "--limit" in done.stderr, done)


def check_run(lua):
    fake = FakeCluster(A_JOB, result=RESULT)
    done = synod("run", lua, "--at", fake.at, "--match", "pkg:*", "--type", "hash", "--partitions", "4", "--reduce", "sum", "--rows", "2",
                 "--limit", "memory=256mb", "--limit", "time=10m,cpu=1500ms")
    sent = fake.sent_args("SUBMIT")[0]
    case("run sends its file and options as arguments of JOB SUBMIT", sent[3:] == [
        "MAP", "LUA", "-- the source\n", "REDUCE", "sum", "MATCH", "pkg:*", "TYPE", "hash", "PARTITIONS", "4", "LIMITS", "MEMORY",
        str(256 << 20), "TIME", "600000", "CPU", "1500"], sent)
    case("the default job name derives from the file name", re.fullmatch(r"top_x-[0-9a-f]{8}", sent[2]) is not None, sent[2])
    lines = done.stdout.splitlines()
    steps = [line.split()[0] for line in lines if "%" in line]
    case("without a terminal there is a line for each step", list(dict.fromkeys(steps)) == ["snapshot", "map", "reduce", "publish"], done)
    case("columns are aligned, numbers are right-aligned, and rows beyond --rows are counted", lines[-4:] == [
        "libc6   31000", "zlib1g   9000", "... and 1 more row", "(records: 63000, method: exact)"], done)
    case("the summary reports failed attempts", "done after 2.5 s: 10000 records, 10.0 MB; 1 attempt failed" in done.stdout, done)
    case("an unnamed job is forgotten once, after its result is read", done.returncode == 0 and
         [w[1] for _, w in fake.requests if w[0] == "JOB" and w[1] != "STATUS"] == ["SUBMIT", "RESULT", "FORGET"] and
         fake.sent_args("FORGET")[0][2] == sent[2], fake.requests)
    fake.end()

    fake = FakeCluster(A_JOB, result={"rows": [["a", b"\x00\xff"], ["tab\t", "é"]], "notes": {}})
    done = synod("run", lua, "--at", fake.at, "--name", "mine", "--tasks", "7", "--json")
    case("--json prints one object on stdout, with binary values in hex", done.returncode == 0 and json.loads(done.stdout) == {
        "rows": [["a", {"hex": "00ff"}], ["tab\t", "é"]], "notes": {}} and "map" in done.stderr, done)
    case("a named job is kept, and --tasks becomes TASKS", not fake.sent_args("FORGET") and
         fake.sent_args("SUBMIT")[0][2:] == ["mine", "TASKS", "7", "LUA", "-- the source\n"], fake.requests)
    fake.end()

    for more, expected in ((["--json"], '{"rows": [], "notes": {"into": "out:"}}'), ([], "the result is in the keys that begin with 'out:'")):
        fake = FakeCluster(A_JOB, result=Err("ERR not a job with rows"))
        done = synod("run", lua, "--at", fake.at, "--into", "out:", *more)
        case("no result is requested for a job with INTO", done.returncode == 0 and done.stdout.splitlines()[-1] == expected and not fake.sent_args("RESULT") and
             fake.sent_args("SUBMIT")[0][-2:] == ["INTO", "out:"] and len(fake.sent_args("FORGET")) == 1, done)
        fake.end()

    fake = FakeCluster([job_status("done")], result={"rows": [["\x1b[31mred", "x" * 100]], "notes": {}})
    done = synod("result", "mine", "--at", fake.at)
    case("control characters are escaped and long values are truncated", done.stdout == "\\x1b[31mred  " + "x" * 57 + "...\n", done)
    fake.end()


def check_query():
    fake = FakeCluster([job_status("done", 10, 2)], result={"rows": [["42"]], "notes": {"records": "42"}})
    done = synod("query", "SUM", "FIELD", "Installed-Size", "MATCH", "pkg:*", "--at", fake.at)
    sent = fake.sent_args("SUBMIT")[0]
    case("a query's arguments are forwarded under a generated job name", sent[3:] == ["MAP", "SUM", "FIELD", "Installed-Size", "MATCH", "pkg:*"] and
         sent[2].startswith("query-"), sent)
    case("a query prints its rows and is then forgotten", done.returncode == 0 and "42\n(records: 42)\n" in done.stdout and fake.sent_args("FORGET"), done)
    fake.end()
    fake = FakeCluster([job_status("done")], submit=Err("ERR unknown query 'MEDIAN'; expected COUNT, SUM"))
    done = synod("query", "MEDIAN", "--at", fake.at)
    case("a node's error message is printed unchanged", done.returncode == 1 and
         done.stderr == "synod: unknown query 'MEDIAN'; expected COUNT, SUM\n" and not fake.sent_args("STATUS"), done)
    fake.end()


def check_failures(lua):
    fake = FakeCluster([job_status("map", 4), job_status("failed", 4, error="map failed at key 'k1': map:3: no (task 4, attempt 5)")])
    done = synod("run", lua, "--at", fake.at)
    case("a failed job exits with status 1 and prints the reason", done.returncode == 1 and "map failed at key 'k1'" in done.stderr and
         "synod job log top_x-" in done.stderr and not fake.sent_args("RESULT") and not fake.sent_args("FORGET"), done)
    fake.end()
    fake = FakeCluster([job_status("map", 4), job_status("cancelled", 4)])
    done = synod("wait", "x", "--at", fake.at)
    case("a cancelled job exits with status 1", done.returncode == 1 and "was cancelled" in done.stderr, done)
    fake.end()
    fake = FakeCluster([job_status("map", 4)])
    done = synod("wait", "x", "--at", fake.at, "--timeout", "1s")
    case("wait stops at its timeout", done.returncode == 1 and "not ended after 1 s" in done.stderr, done)
    fake.end()
    fake = FakeCluster([Err("NOJOB there is no job with that name")], forget=Err("NOJOB there is no job with that name"))
    done = synod("status", "x", "--at", fake.at)
    case("an unknown job is reported", done.returncode == 1 and "there is no job 'x'" in done.stderr, done)
    fake.end()
    fake = FakeCluster([job_status("done")], result=RESULT, forget=Err("NOJOB there is no job with that name"))
    case("run succeeds if another client has already forgotten the job", synod("run", lua, "--at", fake.at).returncode == 0 and fake.sent_args("FORGET"))
    fake.end()
    fake = FakeCluster([{"state": "dreaming"}])
    done = synod("wait", "x", "--at", fake.at)
    case("an unknown job state is an error", done.returncode == 1 and "same version" in done.stderr, done)
    fake.end()


def check_lost_nodes(lua):
    fake = FakeCluster(A_JOB, nodes=3, result=RESULT)
    fake.dies_at = 4
    done = synod("run", lua, "--at", fake.at)
    case("the command switches to another node when its node dies", done.returncode == 0 and "lost the connection" in done.stdout and
         f"continuing with the node at {fake.nodes[1].at}" in done.stdout and "libc6" in done.stdout, done)
    case("the next node comes from CLUSTER SLOTS, and the job is not submitted again", len(fake.sent_args("SUBMIT")) == 1 and
         {n for n, w in fake.requests if w[1] == "RESULT"} == {1}, fake.requests)
    fake.end()

    fake = FakeCluster(A_JOB, result=RESULT, submit=[Err("TRYAGAIN later"), Err("UNKNOWN whether it was done"), Err("CLUSTERDOWN"), "aaaaaaaaaaaaaaaa"])
    done = synod("run", lua, "--at", fake.at)
    case("transient errors are retried with the same job name", done.returncode == 0 and len({w[2] for w in fake.sent_args("SUBMIT")}) == 1 and
         len(fake.sent_args("SUBMIT")) == 4, done, fake.requests)
    fake.end()


def read_terminal(args, columns, interrupt_at=None):
    """Runs `synod job` on a pseudo-terminal and returns (raw output, exit status). Sends Ctrl-C
    when the output contains `interrupt_at`.
    """
    pid, fd = pty.fork()
    if pid == 0:
        os.execv(SYNOD, [SYNOD, "job", *args])
    fcntl.ioctl(fd, termios.TIOCSWINSZ, struct.pack("HHHH", 30, columns, 0, 0))
    text, end = b"", time.monotonic() + 30
    while time.monotonic() < end:
        try:
            part = os.read(fd, 65536)
        except OSError:
            break
        if not part:
            break
        text += part
        if interrupt_at and interrupt_at in text:
            os.write(fd, b"\x03")
            interrupt_at = None
    os.close(fd)
    _, status = os.waitpid(pid, 0)
    return text.decode(), os.waitstatus_to_exitcode(status)


def screen_of(text):
    """Replays terminal output and returns the final screen as a list of lines."""
    lines, row, column = [""], 0, 0
    for token in re.findall(r"\x1b\[\d*[A-Z]|.", text, re.DOTALL):
        if token == "\r":
            column = 0
        elif token == "\n":
            row += 1
            lines += [""] * (row + 1 - len(lines))
        elif token.endswith("A") and len(token) > 1:
            row -= int(token[2:-1])
        elif token == "\x1b[K":
            lines[row] = lines[row][:column]
        elif token == "\x1b[J":
            lines[row:] = [lines[row][:column]]
        else:
            lines[row] = lines[row][:column].ljust(column) + token + lines[row][column + 1:]
            column += 1
    return [line.rstrip() for line in lines]


def check_terminal(lua):
    fake = FakeCluster([*A_JOB[:4], *[job_status("map", 4)] * 4, *A_JOB[4:]], nodes=2, result=RESULT)
    fake.dies_at = 6
    text, status = read_terminal(["run", lua, "--at", fake.at], 130)
    screen = screen_of(text)
    bars = [line for line in screen if "[" in line]
    case("on a terminal there are four bars at the end, all full", status == 0 and len(bars) == 4 and
         [b.split()[0] for b in bars] == ["snapshot", "map", "reduce", "publish"] and all("[" + "#" * 40 + "] 100 %" in b for b in bars), screen)
    case("a message appears once, above the bars", sum("continuing with" in line for line in screen) == 1 and
         screen.index(bars[0]) > [i for i, line in enumerate(screen) if "continuing with" in line][0], screen)
    case("a partly filled bar shows the tasks and the remaining time", "[" + "#" * 16 + "-" * 24 + "]  40 %  4 of 10 tasks, 3 run" in text
         and re.search(r"about \d+ s left", text) and re.search(r"\d+ records/s, \d+\.\d MB/s", text), text)
    fake.end()

    fake = FakeCluster([job_status("map", 4)], result=RESULT)
    text, status = read_terminal(["run", lua, "--at", fake.at], 45, interrupt_at=b" 40 %")
    screen = screen_of(text)
    bars = [line for line in screen if "[" in line]
    case("no bar is wider than the terminal", len(bars) == 4 and max(map(len, bars)) == 44, screen)
    case("Ctrl-C stops watching, reports that the job continues, and sends no further request", status == 130 and
         "The job keeps running" in text and "synod job cancel top_x-" in text and {w[1] for _, w in fake.requests} == {"SLOTS", "SUBMIT", "STATUS"},
         status, screen, fake.requests)
    fake.end()


def check_inspection():
    list_of = [{"name": "a", "id": "1", "state": "map", "submitted-ms": 1700000000000, "spent-ms": 1500, "maps": 4, "maps-done": 1,
                "reduces": 2, "reduces-done": 0, "error": ""},
               {"name": "b\x1b", "id": "2", "state": "failed", "submitted-ms": 1700000000000, "spent-ms": 99000, "maps": 4,
                "maps-done": 1, "reduces": 2, "reduces-done": 0, "error": "it broke"}]
    fake = FakeCluster([job_status("map", 4, snapshot="00000000000000ff")], list=list_of, history=[], log=["one", "two\x1b"], cancel=True,
                       forget=Err("ERR it has not ended"), result=Err("JOBRUNS it has not ended; JOB WAIT waits"))
    at = ["--at", fake.at]
    done = synod("list", *at)
    case("list prints one line per job", done.returncode == 0 and re.search(r"^map +\S+ \S+ +1\.5 +1/4 +0/2  a$", done.stdout, re.M) and
         re.search(r"^failed .* 99\.0 .*b\\x1b: it broke$", done.stdout, re.M), done)
    case("list --json prints the node's reply", json.loads(synod("list", "--json", *at).stdout) == list_of)
    case("an empty history is printed as empty", synod("history", *at).stdout == "(none)\n" and synod("history", "--json", *at).stdout == "[]\n")
    case("log prints the job's log lines", synod("log", "x", *at).stdout == "one\ntwo\\x1b\n")
    done = synod("status", "x", *at)
    case("status prints the progress and the snapshot", "4 of 10 maps, 0 of 2 reduces; 3 running, 0 failed" in done.stdout and "00000000000000ff" in done.stdout, done)
    case("status --json prints the progress", json.loads(synod("status", "x", "--json", *at).stdout)["maps-done"] == 4)
    case("cancel sends JOB CANCEL", synod("cancel", "x", *at).stdout == "job x is being cancelled\n" and fake.sent_args("CANCEL") == [["JOB", "CANCEL", "x"]])
    done = synod("forget", "x", *at)
    case("forget fails for a running job", done.returncode == 1 and "it has not ended" in done.stderr, done)
    done = synod("result", "x", *at)
    case("result fails for a running job", done.returncode == 1 and "it has not ended" in done.stderr, done)
    fake.end()


def main():
    signal.alarm(300)
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        lua = os.path.join(directory, "top_x.lua")
        with open(lua, "w", encoding="utf-8") as out:
            out.write("-- the source\n")
        check_usage()
        check_limits(lua)
        check_run(lua)
        check_query()
        check_failures(lua)
        check_lost_nodes(lua)
        check_terminal(lua)
        check_inspection()
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
