"""The demo's data set, Debian's package index, and the clients that write data and read it back."""
import os
import re
import subprocess
import time

from support import (BATCH, BUG, EXAMPLES, Client, Failure, Stopwatch, Threads, as_dict, check,
                     progress, say, text)

# A line that starts with a space or a tab continues the value, and is kept verbatim.
FIELD = re.compile(rb"^([^\s:][^:\n]*):[ \t]*(.*(?:\n[ \t].*)*)", re.MULTILINE)


def parse(index):
    """Returns {name: {field: value}}. Of repeated packages or fields, the last one counts."""
    records = (dict(FIELD.findall(paragraph))
               for paragraph in index.replace(b"\r\n", b"\n").split(b"\n\n"))
    return {record[b"Package"]: record for record in records if record.get(b"Package")}


def read_apt_cache():
    try:
        return subprocess.run(["apt-cache", "dumpavail"], env={**os.environ, "LC_ALL": "C"},
                              capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return b""


class Packages:
    """The records of `file`, or else of apt-cache, or else of the bundled sample."""

    def __init__(self, file):
        self.source = file or "apt-cache dumpavail"
        self.text = file.read_bytes() if file else read_apt_cache()
        self.records = parse(self.text)
        if not self.records and not file:
            self.source = "the bundled sample"
            self.text = (EXAMPLES / "data/packages.sample").read_bytes()
            self.records = parse(self.text)
        check(self.records, f"cannot read package records from {self.source}: the file is not in "
                            "the format of `apt-cache dumpavail`")
        self.names = list(self.records)

    def numbers(self, field):
        return [int(r[field]) for r in self.records.values() if r.get(field, b"").isdigit()]


class Pass:
    """Sends one idempotent command for each package, in the background and through all servers.

    A package counts as done only when its reply has arrived, and `on_reply` has received it.
    """

    def __init__(self, verb, packages, addresses, command_of, on_reply):
        self.verb, self.total = verb, len(packages.names)
        self.clients = [Client(addresses, i) for i in range(len(addresses()))]
        self.counts = [0] * len(self.clients)
        self.clock, self.seconds = Stopwatch(), 0
        starts = iter(range(0, self.total, BATCH))

        def run(i):
            for start in starts:
                names = packages.names[start:start + BATCH]
                for name, reply in zip(names, self.clients[i].pipeline([*map(command_of, names)])):
                    on_reply(name, reply)
                self.counts[i] += len(names)
                self.seconds = self.clock.s

        self.threads = Threads(len(self.clients), run)

    def wait(self, share=1):
        """Waits until this share of the packages is done. The clients detect hangs."""
        while self.threads.running() and (done := sum(self.counts)) < share * self.total:
            progress(self.verb, done, self.total,
                     f"{done} of {self.total}  {done / self.clock.s:.0f}/s")
            time.sleep(0.02)


def expect_integer(name, reply):
    if not isinstance(reply, int):
        raise Failure(f"unexpected reply for pkg:{text(name)}: {reply!r}")


def clear(packages, addresses):
    Pass("clearing", packages, addresses, lambda n: ("UNLINK", b"pkg:" + n), expect_integer).wait()


def start_load(packages, addresses):
    def hset(name):
        return ["HSET", b"pkg:" + name, *(x for f in packages.records[name].items() for x in f)]

    return Pass("loading", packages, addresses, hset, expect_integer)


def finish_load(load):
    load.wait()
    say(f"Loaded {load.total} records in {load.seconds:.1f} s ({load.total / load.seconds:.0f} "
        f"records/s); {sum(client.resent for client in load.clients)} requests were resent.")


def verify(packages, addresses):
    missing, different = [], []

    def compare(name, reply):
        record = packages.records[name]
        if len(reply) != 2 * len(record) or as_dict(reply) != record:
            (different if reply else missing).append(name)

    reads = Pass("checking", packages, addresses, lambda n: ("HGETALL", b"pkg:" + n), compare)
    reads.wait()
    say(f"Read back all {sum(reads.counts)} package records: {len(missing)} missing, "
        f"{len(different)} different.")
    if wrong := missing + different:
        raise Failure("acknowledged records are missing or different, for example "
                      f"pkg:{text(wrong[0])}; keep the data directories and report this bug")


class Writer:
    """Writes at a steady rate in the background, through several nodes.

    Each record has its own key and a fixed value, so a write is safe to resend until it is
    acknowledged. Its latency counts from its scheduled time, as an application would see it.
    """
    PER_S = 1000
    CONNECTIONS = 4

    def __init__(self, cluster):
        self.cluster, self.prefix = cluster, f"w:{time.time_ns() // 10**6}:"
        self.acknowledged, self.slowest_s = [], 0
        self.clock, self.stopping = Stopwatch(), False
        self.threads = Threads(self.CONNECTIONS, self.write)

    @staticmethod
    def value(record):
        return (b"record %d " % record).ljust(100, bytes([ord("a") + record % 26]))

    def write(self, first):
        client = self.cluster.client(first)
        while not self.stopping:
            due = range(first, int(self.clock.s * self.PER_S), self.CONNECTIONS)[:BATCH]
            if due:
                client.pipeline([("SET", f"{self.prefix}{n}", self.value(n)) for n in due])
                self.acknowledged += due
                self.slowest_s = max(self.slowest_s, self.clock.s - first / self.PER_S)
                first = due[-1] + self.CONNECTIONS
            if len(due) < BATCH:
                time.sleep(0.02)

    def stop_and_verify(self):
        self.stopping = True
        self.threads.join()
        missing = different = 0
        for start in range(0, len(self.acknowledged), BATCH):
            records = self.acknowledged[start:start + BATCH]
            values = self.cluster.admin.pipeline([("GET", f"{self.prefix}{n}") for n in records])
            missing += values.count(None)
            different += sum(v not in (None, self.value(n)) for n, v in zip(records, values))
        say(f"Read back all {len(self.acknowledged)} background writes: {missing} missing, "
            f"{different} different.")
        check(not missing and not different, f"acknowledged writes are missing or different; {BUG}")
