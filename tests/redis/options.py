#!/usr/bin/env python3
"""Compares synod (drive.c) with real servers on every option of every data command.

    options.py DRIVE [ROUNDS [SEED [COMMAND ...]]]

The commands and their options come from COMMAND DOCS of each installed server (references.py), so a
command or option that synod lacks makes the test fail. In each round, every command gets random
requests that follow its documented grammar; some have their options reordered, repeated or
damaged. The test compares the reply, the keyspace events and the resulting contents of the keys,
and with Redis 8.8 the effect on WATCH. Each round runs in RESP2 and RESP3.
"""
import hashlib
import random
import sys
import time

import differential
import references
import versions
from contents import CONTENTS
from references import Error, encode

REQUESTS = 6  # For each command and round, on the same keys.
GROUPS = {"string", "bitmap", "hyperloglog", "hash", "list", "set", "sorted-set", "geo", "stream", "generic"}
OMITTED = {
    "migrate", "wait", "waitaof", "object|help", "xgroup|help", "xinfo|help",  # The driver has no node.
    "dump", "object|freq", "object|idletime", "object|refcount", "pfdebug", "pfselftest",  # These expose internals.
    "scan", "randomkey",  # The driver returns the partial reply of one group.
}
FAR = b"99999999999999"  # Stream ids lie in the future, so that * does not depend on the clock.
PAYLOAD = b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb"  # The string "10" in the format of DUMP.

# The commands that create the two keys of each group. K is the key and N its number.
SETUPS = {
    "string": "set K 1N; expire K 7000 {first}",
    "hyperloglog": "pfadd K a N",
    "hash": "hset K a 1 b 2 cN x",
    "list": "rpush K b a c a N",
    "set": "sadd K a b N",
    "sorted-set": "zadd K 0 a 0 b 0 cN",
    "geo": "geoadd K 13.1 38.1 a 14.N 37.3 b 15.2 39.4 cN",
    "stream": "xadd K F-1 f v; xadd K F-2 f v; xadd K F-3 f v; xadd K F-4 f v; xadd K F-5 f v; xgroup create K g 0; "
              "xreadgroup group g c count 3 streams K >; xack K g F-2; xgroup create K h F-4 {first}",
}
EXPIRING_FIELD = "; hpexpireat K 3000000000000 fields 1 b"


def named(reply):
    """Converts a flat list of names and values to a dictionary."""
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2])}


def grammars(peer):
    """Maps the name of each data command or subcommand to its group and its arguments."""
    found = {}
    for name, entry in named(peer.run([b"COMMAND", b"DOCS"])).items():
        for name, docs in named(named(entry).get("subcommands", [name.encode(), entry])).items():
            docs = named(docs)
            if docs["group"].decode() in GROUPS and name not in OMITTED:
                found[name] = docs["group"].decode(), docs.get("arguments", [])
    return dict(sorted(found.items()))


def tokens(arguments):
    """Returns the keywords of a grammar."""
    return {token for argument in map(named, arguments)
            for token in [argument.get("token", b"").upper(), *tokens(argument.get("arguments", []))] if token}


class Generator:
    """Generates random requests for one command."""

    def __init__(self, rng, name, group, arguments):
        self.rng, self.name, self.arguments = rng, name, arguments
        self.group = {"bitmap": "string"}.get(group, group)
        self.keys, self.repeats = [], 1

    def one(self, words):
        return self.rng.choice(words.split(" ")).encode()

    def key(self):
        own = self.group if self.group != "generic" else self.rng.choice(["list", "set", "sorted-set"] if "sort" in self.name else list(SETUPS))
        kind = own if self.rng.random() < 0.93 else self.rng.choice(list(SETUPS))
        if own == "geo" and kind == "sorted-set":
            kind = own  # All its members are in one place, so their order would be unspecified.
        self.keys.append(kind.encode() + self.one("1 1 2 2 3"))  # The third key does not exist.
        return self.keys[-1]

    def time(self, name):
        """Returns a time that is past, or far from all other times in the test."""
        if self.rng.random() < 0.25:
            return self.one("1 1 0" if "unix" in name else "0 0 -1")
        seconds = self.rng.randint(10, 10 ** 5) * 1000 + 4 * 10 ** 9 * ("unix" in name)
        return b"%d" % (seconds * (1000 if "milli" in name or name == "ttl" else 1))

    def stream_id(self):
        special = {"xadd": "F-* F-9 F-12 F-20", "xread": "$ + 0", "xreadgroup": "> > > > > > 0", "xrange": "- +", "xrevrange": "- +",
                   "xpending": "- +", "xautoclaim": "- 0"}.get(self.name, "F-1 F-3")
        return self.one(f"{special} {special} F-1 F-2 F-3 F-4 F-5 F-8").replace(b"F", FAR)

    def value(self, name, kind, before):
        """Returns a value for the argument `name`. `before` holds the preceding words."""
        if kind == b"key":
            return self.key()
        if name.startswith("num") and name != "num-matches":
            return b"%d" % self.repeats
        if "seconds" in name and self.name != "restore" or name == "ttl":
            return b"1" if self.name.startswith("xread") else b"%d" % self.rng.randint(1, 10 ** 9) if self.name == "xclaim" else self.time(name)
        if self.group == "stream" and (name in ("id", "start", "end") or name.endswith("-id") or name == "lastid" or b"MINID" in before[-2:]):
            return self.stream_id()
        if self.group == "sorted-set" and name in ("min", "max", "start", "stop") and kind != b"integer":
            return self.one("- + [a (b" if "lex" in self.name or self.rng.random() < 0.15 and "score" not in self.name else "0 0 1 -1 -inf (5")
        if name in VALUES:
            return self.one(VALUES[name]) if isinstance(VALUES[name], str) else VALUES[name]
        if "digest" in name:
            return self.one("0123456789abcdef " + DIGEST_OF_11)
        return self.one({b"integer": "0 1 1 2 2 3 10 -1", b"double": "0 1 2.5 -3 100"}.get(kind, "a a b b c1 11 12 5"))

    def expand(self, argument, before):
        """Returns the words for one occurrence of an argument, without its keyword."""
        if argument["type"] == b"oneof":
            return self.words(self.rng.choice(argument["arguments"]), before)
        if argument["type"] == b"block":
            return [word for part in self.parts(argument["arguments"], before) for word in part]
        if argument["type"] == b"pure-token":
            return []
        return [self.value(argument["name"].decode().lower(), argument["type"], before)]

    def words(self, argument, before):
        argument = named(argument)
        flags, token = argument.get("flags", []), [argument["token"]] if "token" in argument else []
        if "optional" in flags and self.rng.random() < 0.55:
            return []
        words = []
        for i in range(self.repeats if "multiple" in flags else 1):
            words += token if i == 0 or "multiple_token" in flags else []
            words += self.expand(argument, before + words)
        return words

    def parts(self, arguments, before):
        parts = []
        for argument in arguments:
            parts.append(self.words(argument, before + [word for part in parts for word in part]))
        return parts

    def request(self):
        """Returns a request, and true if it follows the grammar."""
        self.keys, self.repeats = [], self.rng.choice([3, 4, 5] if "geosearch" in self.name else [1, 2, 3])
        parts = [part for part in self.parts(self.arguments, []) if part]
        options = [at for at, part in enumerate(parts) if part[0].isupper()]
        damage = self.rng.random() if options else 1
        if damage < 0.15:
            parts.append(parts.pop(self.rng.choice(options)))
        elif damage < 0.22:
            at = self.rng.choice(options)
            parts.insert(at, parts[at])
        elif damage < 0.26:
            parts.append([b"junk"])
        return self.name.upper().encode().split(b"|") + [word for part in parts for word in part], damage >= 0.26


DIGEST_OF_11 = "205381dc855b977a"
VALUES = {
    "group": "g g g g g h h nosuch", "groupname": "g g h nosuch", "consumer": "c c d", "consumername": "c d", "min-idle-time": "0 100000",
    "ms": "500000 900000", "threshold": "0 1 2 3 9", "pid": "p q", "iid": "i j", "idmp-duration": "50 100", "idmp-maxsize": "1 100",
    "timeout": "0.001", "cursor": "0", "pattern": "* a* #", "by-pattern": "nosort string* hash1->*", "get-pattern": "# string*",
    "encoding": "u8 i5", "bit": "0 1", "offset": "0 1 2 9", "db": "1", "destination-db": "0 1", "serialized-value": PAYLOAD,
    "longitude": "12 12.7 13.5 14.7 15.6 16", "latitude": "36 37 37.8 38.6 40", "radius": "0 150 400 200000", "width": "150 400 900000",
    "height": "150 400 900000", "increment": "1 2 -3",
}


class Pair:
    """The driver and a reference server with equal contents."""

    def __init__(self, path, server, version):
        self.server, self.present = server, set()
        self.ours, self.theirs = differential.Driver(path, version), server.connect(version)
        for peer in (self.ours, self.theirs):
            peer.watch_events(versions.event_classes(server))
            peer.run([b"SCRIPT", b"LOAD", CONTENTS])

    def prepare(self, commands):
        for peer, prefix in ((self.ours, [b"UNCHECKED"]), (self.theirs, [])):
            peer.send(b"".join(encode(prefix + command) for command in commands))
            for command in commands:
                reply = peer.reply()
                assert not isinstance(reply, Error), (command, reply)

    def clear(self):
        self.present = set()
        self.prepare([[b"FLUSHALL"]])

    def create(self, keys):
        """Creates those keys that no request has named since the last call of `clear`."""
        for key in sorted(set(keys) - self.present):
            kind, number = key[:-1].decode(), key[-1:].decode()
            text = SETUPS[kind] + EXPIRING_FIELD * (kind == "hash" and number == "1" and versions.has_field_expiry(self.server))
            lines = [line.replace("{first}", "") for line in text.split(";") if number == "1" or number == "2" and "{first}" not in line]
            self.prepare([[key if word == "K" else word.replace("N", number).encode().replace(b"F", FAR) for word in line.split()] for line in lines])
        self.present |= set(keys)

    def run(self, request, keys):
        """Returns the reply, the events, the keys' contents and the effect on WATCH, for each server."""
        self.create(keys)
        read = [b"EVALSHA", hashlib.sha1(CONTENTS).hexdigest().encode(), b"%d" % len(keys), *keys,
                versions.detail(self.server), b"%d" % (time.time() * 1000)]
        key = differential.watched_word(request)
        self.ours.send(self.ours.observe(request, key) + encode([b"UNCHECKED"] + read))
        self.theirs.send(self.theirs.observe(request, key) + encode(read))
        results = [(*peer.observation(), peer.reply()) for peer in (self.ours, self.theirs)]
        return [(reply, events, contents, changed) for reply, events, changed, contents in results]


def is_random(request):
    """Returns true if the reply or the resulting contents are partly unspecified."""
    return (request[0] == b"SPOP" or b"ANY" in request or request[0] == b"XADD" and b"*" in request and request[1].endswith(b"3")
            or request[0].startswith(b"SORT") and b"BY" in request and (b"LIMIT" in request or not request[1].startswith(b"list"))
            or b"BYPOLYGON" in request and b"STOREDIST" in request
            or request[0] == b"SSCAN" and b"COUNT" in request or b"~" in request or request[0] == b"XREADGROUP" and (b"CLAIM", b"0") in zip(request, request[1:]))


def difference(server, request, valid, ours, theirs):
    """Returns the name of the first aspect in which the two results differ, or None."""
    both_fail = isinstance(ours[0], Error) and isinstance(theirs[0], Error)
    if is_random(request) and not both_fail:
        return None if type(ours[0]) is type(theirs[0]) or versions.forgive(server, ours[0], theirs[0], request) else "reply"
    if not (differential.agree(server, ours[0], theirs[0], request) or both_fail and not (valid and server.is_reference)):
        return "reply"
    if not differential.same_events(*(versions.events(server, request, r[1]) for r in (ours, theirs)), request, (ours[0], theirs[0])):
        return "events"
    if server.is_reference and not differential.same_change(ours[3], theirs[3], request):
        return "WATCH"
    return "contents" if ours[2] != theirs[2] and type(ours[0]) is type(theirs[0]) else None


def check_command(pair, generator, failed):
    """Runs some requests of one command. Reports each kind of difference once, and adds it to `failed`."""
    history = []
    pair.clear()
    for _ in range(REQUESTS):
        request, valid = generator.request()
        if versions.changed(pair.server, request) or not (valid or pair.server.is_reference):
            continue
        history.append(b" ".join(request).replace(FAR, b"F").decode("latin1"))
        ours, theirs = pair.run(request, sorted(set(generator.keys)))
        aspect = difference(pair.server, request, valid, ours, theirs)
        at = ("reply", "events", "contents", "WATCH").index(aspect or "reply")
        kind = (generator.name, aspect, *(str(r[0])[:25] for r in (ours, theirs) if isinstance(r[0], Error)))
        if aspect and kind not in failed:
            failed.add(kind)
            print(f"not ok {pair.server}: {aspect} after {'; '.join(history)}\n  synod: {ours[at]!r:.700}\n  other: {theirs[at]!r:.700}")
        if aspect or ours[2] != theirs[2] or is_random(request):
            history = []
            pair.clear()


def undocumented(driver, commands):
    """Returns the commands and keywords that synod's own COMMAND DOCS lacks."""
    ours = grammars(driver)
    return [f"{name} {token.decode()}".strip() for name, (_, arguments) in commands.items()
            for token in (sorted(filter(bytes.isupper, tokens(arguments) - tokens(ours[name][1]))) if name in ours else [b""])]


def compare(path, server, rounds, seed, names):
    commands = {name: grammar for name, grammar in grammars(server.connect(2)).items() if not names or name in names}
    driver = differential.Driver(path, 2)
    failed = set(undocumented(driver, commands))
    driver.stop()
    for lacking in sorted(failed):
        print(f"not ok {server}: COMMAND DOCS of synod lacks {lacking}")
    for version in (2, 3):
        pair = Pair(path, server, version)
        for name, (group, arguments) in commands.items():
            generator = Generator(random.Random(f"{name} {version} {seed}"), name, group, arguments)
            for _ in range(rounds * (1 + len(tokens(arguments)) // 2)):
                check_command(pair, generator, failed)
        pair.ours.stop()
    print(f"{'not ok' if failed else 'ok'} {server}: replies, events and contents match for the options of {len(commands)} commands")
    return not failed


def main():
    rounds = int(sys.argv[2]) if len(sys.argv) > 2 else 1
    seed = sys.argv[3] if len(sys.argv) > 3 else "1"
    return references.with_each(lambda server: compare(sys.argv[1], server, rounds, seed, set(sys.argv[4:])))


if __name__ == "__main__":
    sys.exit(main())
