#!/usr/bin/env python3
"""Compares the program with the recorded interface that 1.x keeps (docs/reference/stability.md).

Usage: interface.py SYNOD
       interface.py SYNOD --only record    add what is new to the file; this never removes anything

Each line of the file has a subject, a tab, and facts that are separated by tabs. The program must
still show every recorded fact, and may show more. The facts about a reply or a JSON document are the
paths and types of its values, in a sample from one healthy node.
"""
import collections
import contextlib
import json
import pathlib
import re
import sys
import urllib.request

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, Skip, WaitTimeout, expect, free_ports, main, require_extension, run, scenario, until
from restore import backed_up_cluster, wait_point

RECORD = pathlib.Path(__file__).resolve().parents[1] / "previous_version/interface.tsv"
EXTENSIONS = ("bloom", "console", "history", "incidents", "oidc", "recover", "search", "sentinel", "transfer")
ADVICE = """Users of 1.x rely on these. Restore them, and add the new behaviour under a new name. Only if
docs/reference/stability.md allows the change, as for an experimental feature: delete the facts from
tests/previous_version/interface.tsv, run this file with `--only record`, and extend CHANGELOG.md."""

# Commands that Redis lacks, in the order in which they run. ID stands for the id of the snapshot.
# "+" marks a command that only prepares the next ones.
REQUESTS = """
+HSET doc:1 n 1; +SET text a; +XADD stream 1-1 f v; DELMATCH none:*; XRESTORE stream GROUP readers 0-0 0
BEGIN; SAVEPOINT s; ROLLBACK TO s; +INCR n; COMMIT; BEGIN READ ONLY; ROLLBACK
IDEMPOTENT token INCR n; IDEMPOTENT token DECR n; TXN LIST; CONFIG RESET timeout
SNAPSHOT CREATE; SNAPSHOT INFO ID; SNAPSHOT LIST; SNAPSHOT RENEW ID 600; SNAPSHOT SPLITS ID 1
SNAPSHOT DATABASES ID 0-16383; SNAPSHOT SCAN ID 0-16383 0 MATCH doc:* COUNT 20000
SNAPSHOT SCAN ID 0-16383 0 MATCH doc:* COUNT 20000 WITHVALUES
SNAPSHOT SCAN ID 0-16383 0 MATCH doc:* COUNT 20000 WITHDUMPS; SNAPSHOT DROP ID; SNAPSHOT INFO ID
JOB SUBMIT job MAP COUNT; JOB WAIT job; JOB STATUS job; JOB RESULT job; JOB RESULT job CURSOR 0 COUNT 1
JOB LOG job; JOB LIST; JOB HISTORY; JOB RUN COUNT; JOB STATUS none
FEED CREATE feed MATCH doc:*; FEED ACK feed reader 0-0; FEED INFO feed; FEED READERS feed; FEED LIST
FEED TRIM feed 0-0; FEED FORGET feed reader; FEED DROP feed
SYNOD BACKUP STATUS; SYNOD BACKUP CREATE; SYNOD DIGEST; SYNOD STANDBY STATUS; SYNOD FOLLOW STATUS
SYNOD NODE CAPACITY 1 100; SYNOD SET moves-max 2; SYNOD INCIDENTS
"""

# Each runs with --json. AT is the node's address, TARGET its backup, KEY a master key, and COPY the
# destination of its link.
JSON_COMMANDS = """
status --at AT; doctor --at AT; node list --at AT; group list --at AT; set --at AT; set replicas --at AT
history --at AT; backup list --from TARGET; key list --encryption-key-file KEY
job query COUNT --at AT; job status job --at AT; job result job --at AT
job list --at AT; job history --at AT; bench --at AT --clients 1 --requests 10 --mix get
link --status --to COPY
"""
# These paths depend on timing: the counts of errors and the samples in the history, and a job's log lines.
VOLATILE = re.compile(r"json history .*\t.*\.(errors\.|series\.\w+\[)|reply JOB LOG .*\t\[[1-9]")


def split(script):
    return [command.split() for command in re.split(r"[;\n]", script) if command.strip()]


# ---- the program's tables ----

def command_facts(node):
    def rows(commands):
        for name, arity, flags, first, last, step, categories, _, _, subcommands in commands:
            subject = f"command {name.decode()}"
            yield subject, f"arity={arity}"
            yield subject, f"keys={first},{last},{step}"
            yield subject, "flags=" + b",".join(sorted(flags)).decode()
            yield subject, "acl=" + b",".join(sorted(categories)).decode()
            yield from rows(subcommands)

    def keywords(name, description):
        fields = dict(zip(description[::2], description[1::2]))
        if b"token" in fields:
            yield f"command {name.decode()}", fields[b"token"].decode()
        for argument in fields.get(b"arguments", []):
            yield from keywords(name, argument)
        yield from documented(fields.get(b"subcommands", []))

    def documented(commands):
        for name, description in zip(commands[::2], commands[1::2]):
            yield from keywords(name, description)

    return [*rows(node.do("COMMAND")), *documented(node.do("COMMAND", "DOCS"))]


def default_and_range(description):
    return re.findall(r"\b((?:Default|Range): .*?)\.(?: |$)", description)


def option_facts(synod):
    def rows(*args):
        _, *sections = re.split(r"(?m)^[A-Z][a-z ]+:$", run([synod, *args], check=True).stdout)
        return re.findall(r"(?m)^  (\S+)(?: \S+)?\s\s+(.*(?:\n   .*)*)", "".join(sections))

    for command in {name for name, _ in rows("--help")} - {"help", "version"}:
        yield "subcommands", command
        for option, description in rows(command, "--help-all"):
            yield f"options {command}", option
            if command == "server":
                yield from ((f"option {option}", fact) for fact in default_and_range(" ".join(description.split())))


def setting_facts(build):
    for line in run([build / "tests/node/config_reference"], check=True).stdout.splitlines():
        name, scope, description = line.split("\t")
        yield from ((f"setting {name}", fact) for fact in (scope, *default_and_range(description)))


def metric_facts(build):
    """The table also has the metrics that a healthy node omits."""
    table = run([build / "tests/node/info_reference"], check=True).stdout
    for field, metric, kind in re.findall(r"(?m)^\|(?: `(.*?)`)? \|(?: `(.*?)`)? \| (.*?) \|", table):
        if field:
            yield f"info {field}", kind
        if metric:
            yield f"metric {metric}", kind.split(",")[0] if field else kind


# ---- samples from a node ----

class TypedConn(Conn):
    """Reads RESP3, and returns each scalar as (type, value)."""

    def reply(self):
        line = self._line()
        kind, text = line[:1].decode(), line[1:].decode()
        if kind == "%":
            return {self.reply()[1]: self.reply() for _ in range(int(text))}
        if kind in "*~":
            return [self.reply() for _ in range(int(text))]
        if kind in "$=":
            return "string", self.take(int(text) + 2)[:-2].decode(errors="replace")
        if kind in "+-":
            return kind + text.split()[0], text
        return {":": "integer", ",": "double", "_": "null", "#": "boolean"}[kind], text


def shape(value, path="", is_json=False):
    """Yields "PATH:TYPE" for each value. An element of a reply keeps its position, and one of JSON does not."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield from shape(member, f"{path}.{name}", is_json)
    elif isinstance(value, list):
        yield f"{path}:array"
        for i, element in enumerate(value):
            yield from shape(element, f"{path}[{'' if is_json else i}]", is_json)
    elif is_json:
        yield f"{path}:" + {str: "string", bool: "boolean", int: "number", float: "number", type(None): "null"}[type(value)]
    else:
        yield f"{path}:{value[0]}"


def reply_facts(node, script):
    with TypedConn(node.address, 60) as conn:
        conn.do("HELLO", 3)
        snapshot = None
        for request in split(script):
            reply = conn.do(*(snapshot if word == "ID" else word.lstrip("+") for word in request))
            snapshot = reply[1] if request == ["SNAPSHOT", "CREATE"] else snapshot
            if not request[0].startswith("+"):
                yield from ((f"reply {' '.join(request)}", fact) for fact in shape(reply))


def json_facts(synod, values):
    for command in split(JSON_COMMANDS):
        done = run([synod, *(values.get(word, word) for word in command), "--json"])
        expect(done.stdout, "synod", *command, "--json printed nothing:", done.stderr)
        yield from ((f"json {' '.join(command)}", fact) for fact in shape(json.loads(done.stdout), is_json=True))


def label_facts(address):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/metrics", timeout=60) as answer:
        for name, labels in re.findall(r"(?m)^(\w+)\{(.*)\} ", answer.read().decode()):
            yield f"labels {name}", ",".join(sorted(re.findall(r'(\w+)="[^"]*"', labels)))


def observe(env, expected):
    """Returns the program's facts, as a set of (subject, fact). Some figures appear only after a timer,
    so the reports are read again until they have the `expected` facts.
    """
    for name in EXTENSIONS:
        require_extension(name)
    build, http = pathlib.Path(env.synod).parent, f"127.0.0.1:{free_ports(1)}"
    c = backed_up_cluster(env, [f"{env.dir}/backup"], "--http", http, nodes=1, groups=1).up()
    node, copy = c.any(), env.cluster(nodes=1, groups=1, log_mib=8).up().any()
    values = {"AT": f"{node.host}:{node.port}", "COPY": f"{copy.host}:{copy.port}", "TARGET": f"{env.dir}/backup", "KEY": f"{env.dir}/key"}
    facts = {*command_facts(node), *option_facts(env.synod), *setting_facts(build), *metric_facts(build)}
    wait_point(c)
    facts.update(reply_facts(node, REQUESTS))
    run([env.synod, "key", "generate", values["KEY"]], check=True)
    run([env.synod, "link", "--stream", "stream", "--from", values["AT"], "--to", values["COPY"], "--once"], check=True)

    def reports_are_complete():
        facts.update(json_facts(env.synod, values), label_facts(http))
        return not any(subject.startswith(("json ", "labels ")) for subject, _ in expected - facts)
    with contextlib.suppress(WaitTimeout):  # The caller reports what is missing.
        until(15, "the reports are complete", reports_are_complete, pause=1)
    facts.update(reply_facts(copy, "SYNOD SITES"), reply_facts(node, "JOB FORGET job; SYNOD ERASE"))
    return {fact for fact in facts if not VOLATILE.match("\t".join(fact))}


# ---- the recorded file ----

def recorded():
    lines = (line.split("\t") for line in RECORD.read_text().splitlines())
    return {(subject, fact) for subject, *facts in lines for fact in facts}


def by_subject(facts):
    subjects = collections.defaultdict(list)
    for subject, fact in sorted(facts):
        subjects[subject].append(fact)
    return subjects


@scenario(limit=120, backends=("epoll",), tag="ci")
def the_program_keeps_the_interface_of_earlier_releases(env):
    old = recorded()
    now = observe(env, old)
    added = by_subject(now - old)
    lost = [f"{subject}: lost {facts}" + (f", and now has {added[subject]}" if subject in added else "")
            for subject, facts in by_subject(old - now).items()]
    expect(old and not lost, "\n".join(["the interface has changed:", *lost, ADVICE]))


@scenario(limit=120, backends=("epoll",))
def record_the_interface(env):
    if env.options.only != "record":
        raise Skip("runs only with --only record")
    subjects = by_subject(recorded() | observe(env, set()))
    RECORD.write_text("".join("\t".join([subject, *facts]) + "\n" for subject, facts in subjects.items()))


if __name__ == "__main__":
    sys.exit(main(__doc__))
