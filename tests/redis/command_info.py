#!/usr/bin/env python3
"""Compares what COMMAND reports for every command with Redis 8.8, or with Valkey 9.1 for its additions.

    command_info.py DRIVE

The flags noscript and no_multi come from the checks that admit a command, so this also compares which
commands scripts and transactions may contain. The test is skipped if neither server is installed.
"""
import subprocess
import sys

import references
from references import Error, Peer

# These flags describe states that only Redis has, such as loading a dump or being blocked by a script.
IGNORED_FLAGS = {"loading", "stale", "allow_busy", "no_async_loading", "skip_monitor", "skip_slowlog", "asking", "sentinel",
                 "only_sentinel", "all_dbs"}

CLUSTER_COMMANDS = " ".join("cluster|" + name for name in (
    "addslots addslotsrange bumpepoch count-failure-reports countkeysinslot delslots delslotsrange failover flushslots "
    "forget getkeysinslot links meet myid myshardid nodes replicas replicate saveconfig set-config-epoch setslot shards slaves slots").split())

# The intended differences, which docs/reference/compatibility.md lists. "+x" means that only synod reports x.
EXPECTED = {
    "+noscript": CLUSTER_COMMANDS + " asking readonly readwrite slowlog|get slowlog|len slowlog|reset "
                 "commandlog|get commandlog|len commandlog|reset migrate",
    "+no_multi": "client|reply monitor cluster|countkeysinslot cluster|getkeysinslot migrate",
    "-denyoom": "subscribe psubscribe ssubscribe",  # Subscriptions take no disk space.
    "arity": "readonly",  # It has the option MAXLAG.
}

REQUESTS = """
set a b; set a b get; set a b nx ex 1; delex a; delex a ifeq b; bitfield a get u1 0; bitfield a set u1 0 1
sort a; sort a by b store c; sort_ro a by b; georadius a 1 1 1 m; georadius a 1 1 1 m store b; georadiusbymember a m 1 m storedist b
zunionstore a 2 b c weights 1 2; zunion 2 a b; lmpop 2 a b left; blmpop 0 1 a left; msetex 2 a 1 b 2; eval x 0; eval x 5; eval x 1 a b
fcall_ro f 2 a b; xread count 1 streams a b 0 0; xreadgroup group g c streams a >; spublish a b; ping; nosuch a; get a b
"""


def describe(peer):
    """Returns the entries of COMMAND by full name, including those of subcommands."""
    return {entry[0].decode().lower(): entry for top in peer.run([b"COMMAND"]) for entry in [top] + top[9]}


def specifications(entry):
    maps = [dict(zip(spec[::2], spec[1::2])) for spec in entry[8]]
    return [(sorted(m[b"flags"]), m[b"begin_search"], m[b"find_keys"]) for m in maps]


def differences(ours, theirs):
    """Yields a word for each difference between two entries of COMMAND."""
    for index in 2, 6:  # flags and categories
        a, b = set(ours[index]) - IGNORED_FLAGS, set(theirs[index]) - IGNORED_FLAGS
        yield from ["+" + name for name in a - b] + ["-" + name for name in b - a]
    for word, part in ("arity", lambda e: e[1]), ("positions", lambda e: e[3:6]), ("specifications", specifications):
        if part(ours) != part(theirs):
            yield word


def key_arguments(docs):
    """Returns the specification indexes that a command's documented arguments refer to."""
    docs = dict(zip(docs[::2], docs[1::2]))
    own = {docs[b"key_spec_index"]} if docs.get(b"type") == b"key" else set()
    return own.union(*map(key_arguments, docs.get(b"arguments", [])))


def documentation(peer, name):
    """Returns the parts of COMMAND DOCS that are not prose."""
    docs = peer.run([b"COMMAND", b"DOCS", name.encode()])[1]
    fields = dict(zip(docs[::2], docs[1::2]))
    return fields[b"group"], fields[b"since"].split()[-1].removesuffix(b".0").removesuffix(b".0"), key_arguments(docs)


def requests_for(name, entry):
    """Returns a request with distinct arguments, if the command's keys have fixed positions."""
    if not entry[3] or "movablekeys" in entry[2]:
        return []
    words = name.encode().split(b"|")
    count = entry[1] if entry[1] > 0 else 2 - entry[1]
    return [words + [b"k%d" % i for i in range(len(words), count)]] if name not in ("bitfield", "delex") else []


def compare_command(name, ours, theirs, synod, peer):
    found = set(differences(ours, theirs))
    expected = {word for word, names in EXPECTED.items() if name in names.split()}
    faults = [f"{name}: {word}" for word in found - expected] + [f"{name}: no longer {word}" for word in expected - found]
    docs = [documentation(p, name) for p in (synod, peer)]
    if docs[0] != docs[1]:
        faults.append(f"{name}: COMMAND DOCS has {docs[0]} instead of {docs[1]}")
    return faults + [fault for request in requests_for(name, theirs) for fault in compare_keys(request, synod, peer)]


def compare_keys(request, synod, peer):
    for subcommand in b"GETKEYS", b"GETKEYSANDFLAGS":
        ours, theirs = (p.run([b"COMMAND", subcommand] + request) for p in (synod, peer))
        if ours != theirs:
            yield f"{subcommand} {request}: {ours} instead of {theirs}"


def is_explained(name, synod):
    """Returns true if synod says that it does not support a command that it lacks."""
    reply = synod.run(name.encode().split(b"|"))
    return isinstance(reply, Error) and "not supported" in reply


def compare(server, synod):
    if not server.is_reference and not (server.is_valkey and server.release == (9, 1)):
        return None
    peer = server.connect(2)
    ours, theirs = describe(synod), describe(peer)
    faults = [f"{name}: neither implemented nor reported as unsupported" for name in theirs
              if name not in ours and not is_explained(name, synod)]
    names = [name for name in theirs if name in ours]
    if server.is_valkey:
        names = [name for name in names if b"Valkey" in synod.run([b"COMMAND", b"DOCS", name.encode()])[1][3]]
    else:
        faults += [fault for line in REQUESTS.replace("\n", ";").split(";") if line
                   for fault in compare_keys(line.encode().split(), synod, peer)]
    faults += [fault for name in names for fault in compare_command(name, ours[name], theirs[name], synod, peer)]
    print(*sorted(faults), f"{server}: {len(names)} commands, {len(faults)} faults", sep="\n")
    return not faults


def main():
    results = []
    with subprocess.Popen([sys.argv[1]], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as driver:
        references.with_each(lambda server: results.append(compare(server, Peer(driver.stdin, driver.stdout))))
    if all(result is None for result in results):
        print("skipped: neither Redis 8.8 nor Valkey 9.1 is installed (`make test JOB=compat` installs them)")
        return references.SKIP
    return int(False in results)


if __name__ == "__main__":
    sys.exit(main())
