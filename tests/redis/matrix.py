#!/usr/bin/env python3
"""Runs every command against every type and encoding, in each key position.

    matrix.py DRIVE [COMMAND ...]

The list of commands comes from COMMAND, and the test fails if a command with keys has no template
in matrix_templates.py. Each key of each template is put into every state of STATES in turn. Then
each number that is marked with # is replaced by extreme values. The reply and the resulting
contents of the keys must equal those of each installed server (references.py), and an expired key
must behave like a missing one. Commands that a server lacks get only the expiry check and the
driver's own checks (world.h).
"""
import hashlib
import os
import re
import sys
import time

import differential
import references
import versions
from contents import CONTENTS
from matrix_templates import NEEDS_A_NODE, TEMPLATES, WITHOUT_KEYS
from references import Error, encode

EXTREMES = [b"0", b"-1", b"2147483648", b"-2147483649", b"4294967296", b"4611686018427387904", b"9223372036854775807",
            b"-9223372036854775807", b"-9223372036854775808", b"18446744073709551615", b"1e308", b"-inf", b"nan", b""]
LARGE = 140  # Enough elements for several rows in synod, and too many for a listpack in Redis.
LONG = b"x" * 600  # An element that is large enough to get its own row.
DOCUMENT = b'{"a":[1,2,3],"n":4,"s":"%s","t":true}'

SCRIPT = b"return redis.pcall('strlen', KEYS[1])"
LIBRARY = (b"#!lua name=matrix\nredis.register_function{function_name='length', flags={'no-writes'}, "
           b"callback=function(keys) return redis.pcall('strlen', keys[1]) end}")
WORDS = {"SCRIPT": SCRIPT, "SHA": hashlib.sha1(SCRIPT).hexdigest().encode(), "PAYLOAD": b"\x00\xc0\n\n\x00n\x9fWE\x0e\xaec\xbb"}

STREAM = (b"for i = 1, ARGV[1] do redis.call('xadd', KEYS[1], i .. '-1', 'field', i) end "
          b"redis.call('xgroup', 'create', KEYS[1], 'g', 0, 'mkstream') redis.call('xgroup', 'createconsumer', KEYS[1], 'g', 'c') "
          b"redis.call('xreadgroup', 'group', 'g', 'c', 'count', 2, 'streams', KEYS[1], '>')")


def numbers(count, each=lambda n: [n]):
    return [word for n in range(1, count + 1) for word in each(b"%d" % n)]


def places(count):
    return numbers(count, lambda n: [b"%g" % (int(n) ** 0.7), b"%g" % (int(n) ** 0.6), n])


# Maps (type, encoding) to a command that creates such a key. None stands for the key.
VALUES = {
    ("string", "small"): [b"set", None, b"12"],
    ("string", "empty"): [b"set", None, b""],
    ("string", "large"): [b"setrange", None, b"70000", b"end"],
    ("hyperloglog", "small"): [b"pfadd", None, b"a", b"b"],
    # Dense; all registers are 1.
    ("hyperloglog", "large"): [b"set", None, b"HYLL" + b"\0" * 11 + b"\x80" + b"\x41\x10\x04" * 4096],
    ("hash", "small"): [b"hset", None] + numbers(3, lambda n: [n, n]),
    ("hash", "large"): [b"hset", None, b"long", LONG] + numbers(LARGE, lambda n: [n, n]),
    ("list", "small"): [b"rpush", None] + numbers(3),
    ("list", "large"): [b"rpush", None] + numbers(LARGE) + [b"0" * 600],
    ("set", "small"): [b"sadd", None] + numbers(3),
    ("set", "large"): [b"sadd", None, LONG] + numbers(LARGE),
    ("zset", "small"): [b"zadd", None] + numbers(3, lambda n: [n, n]),
    ("zset", "large"): [b"zadd", None, b"0", LONG] + numbers(LARGE, lambda n: [n, n]),
    ("geo", "small"): [b"geoadd", None] + places(3),
    ("geo", "large"): [b"geoadd", None] + places(LARGE),
    ("stream", "small"): [b"eval", STREAM, b"1", None, b"3"],
    ("stream", "empty"): [b"eval", STREAM, b"1", None, b"0"],
    ("stream", "large"): [b"eval", STREAM, b"1", None, b"60"],
    ("json", "small"): [b"json.set", None, b"$", DOCUMENT % b"x"],
    ("json", "large"): [b"json.set", None, b"$", DOCUMENT % (b"x" * 70000)],
    ("bloom", "small"): [b"bf.madd", None] + numbers(3),
    ("bloom", "large"): [b"bf.madd", None] + numbers(LARGE),
}
if not os.path.isdir(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../ext/bloom")):
    del VALUES["bloom", "small"], VALUES["bloom", "large"], TEMPLATES["bloom"]
MISSING = ("missing", "", False)
STATES = [MISSING] + [(kind, size, expired) for kind, size in VALUES for expired in (False, True)
                      if not (expired and (size == "empty" or kind in ("geo", "hyperloglog")))]


class Template:
    def __init__(self, kind, text):
        self.kind, self.text = kind, text
        words = text.split()
        self.mark = words.pop(0) if words[0].startswith("!") else ""
        self.keys = {at: word[2:] or kind for at, word in enumerate(words) if re.fullmatch(r"K(:\w+)?", word)}
        self.numbers = [at for at, word in enumerate(words) if re.match(r"#.", word)]
        self.words = [b"k%d" % at if at in self.keys else word[1:].encode() if at in self.numbers else WORDS.get(word, word.encode())
                      for at, word in enumerate(words)]

    def name(self, table):
        both = b"|".join(self.words[:2]).decode("latin1")
        return both if both in table else self.words[0].decode()

    def states(self, size="small"):
        return {at: MISSING if kind == "missing" else (kind, size, False) for at, kind in self.keys.items()}

    def cases(self):
        """Yields each request with the states of its keys by position. The case with a missing key
        precedes the cases with an expired key.
        """
        for at in self.keys or [0]:
            for state in STATES:
                yield self.words, {**self.states(), at: state}
        for at in self.numbers:
            for size in ("small", "large"):
                for number in EXTREMES:
                    yield self.words[:at] + [number] + self.words[at + 1:], self.states(size)


def split(text):
    return [line.strip() for line in re.split(r"[;\n]", text) if line.strip()]


def table_of(server):
    """Maps the name of every command and subcommand to (has keys, flags)."""
    rows = server.run([b"command"])
    return {row[0].decode(): (bool(row[8]), row[2]) for top in rows for row in [top] + top[9]}


class Server:
    """Runs cases on the driver or on redis-server."""

    def __init__(self, peer, is_driver, detail):
        self.detail = detail
        self.peer, self.is_driver, self.setups, self.pending = peer, is_driver, {}, 0
        for command in ([b"script", b"load", SCRIPT], [b"function", b"load", b"replace", LIBRARY]):
            assert not isinstance(peer.run(command), Error)
        self.contents = peer.run([b"script", b"load", CONTENTS])

    def setup(self, at, state):
        """Returns the encoded commands that put a key into a state."""
        if (at, state) not in self.setups:
            kind, size, expired = state
            key = b"k%d" % at
            commands = [] if state == MISSING else [[key if word is None else word for word in VALUES[kind, size]]]
            if expired:
                commands = commands + [[b"backdate", key]] if self.is_driver else []
            self.setups[at, state] = [encode([b"unchecked"] * self.is_driver + command) for command in commands]
        return self.setups[at, state]

    def begin(self, request, states, flags, now):
        commands = [encode([b"unchecked"] * self.is_driver + [b"flushall"])]
        commands += [command for at, state in states.items() for command in self.setup(at, state)]
        self.pending = len(commands)
        # Redis does not block inside MULTI.
        self.queued = "blocking" in flags and not self.is_driver
        self.writes = "write" in flags
        commands += [encode([b"multi"]), encode(request), encode([b"exec"])] if self.queued else [encode(request)]
        if self.writes:
            keys = [b"k%d" % at for at in states]
            commands.append(encode([b"unchecked"] * self.is_driver + [b"evalsha", self.contents, b"%d" % len(keys)] + keys + [self.detail, now]))
        self.peer.send(b"".join(commands))

    def finish(self):
        """Returns the reply and the contents of the keys."""
        for _ in range(self.pending + 2 * self.queued):
            reply = self.peer.reply()
            assert not isinstance(reply, Error), reply
        reply = self.peer.reply()
        return reply[0] if self.queued else reply, self.peer.reply() if self.writes else None


def is_intended(ours, theirs, request):
    """Returns true for intended differences that do not occur in differential.py."""
    name = request[0]
    if name in (b"dump", b"memory"):
        return type(ours) is type(theirs)  # Encodings and sizes differ between the servers.
    if name in (b"blmove", b"brpoplpush") and theirs is None:
        # Redis returns a nil array after a timeout too, but not inside MULTI.
        return ours == "nil array"
    if name == b"zrandmember" and request[2:] == [b"-3"] and isinstance(theirs, list):
        return isinstance(ours, list) and len(ours) == len(theirs)
    if name == b"scan":
        return [b"%d" % ours[0], ours[2]] == theirs  # The driver returns one group's partial reply.
    if name == b"dbsize":
        # An expired key counts until it is deleted, as in Redis. The reference server never had it.
        return ours - theirs in (0, 1)
    if name == b"lcs" and "transient memory" in str(theirs):
        return "transient memory" in str(ours)  # synod's error names its own limit.
    return False


def rejects_overflow(ours, request):
    """Redis lets these numbers overflow. synod rejects them."""
    return isinstance(ours, Error) and (request[0] in (b"lpos", b"lrem") and b"-9223372036854775808" in request and "out of range" in ours
                                        or request[0] == b"lset" and len(request[2]) >= 10 and ours == "ERR index out of range"
                                        or request[0] == b"restore" and request[2] == b"9223372036854775807" and "expire time" in ours)


def agree(server, ours, theirs, request, states):
    if differential.is_unlisted_own_error(ours[0], theirs[0], request):
        return False
    if rejects_overflow(ours[0], request):
        return True
    command = [word.upper() if word == b"claim" else word for word in [request[0].upper()] + request[1:]]
    same = differential.agree(server, ours[0], theirs[0], command, any(size == "large" for _, size, _ in states.values()))
    return (same or is_intended(ours[0], theirs[0], request)) and ours[1] == theirs[1]


def report(problem, request, states, *results):
    print(f"not ok {b' '.join(word[:30] for word in request).decode('latin1')!r}: {problem}")
    print("  keys: " + ", ".join(f"k{at} {'expired ' * expired}{size} {kind}" for at, (kind, size, expired) in states.items()))
    for result in results:
        print(f"  {result[0]!r:.200}, then {result[1]!r:.200}")


def check(template, flags, reference, ours, server_of_reference):
    """Returns the numbers of cases and of failures."""
    cases = failures = 0
    if_missing, now = None, b"%d" % (time.time() * 1000)
    for request, states in template.cases():
        cases += 1
        # The reference servers have no modules.
        theirs = server_of_reference if all(kind not in ("json", "bloom") for kind, _, _ in states.values()) else None
        for server in filter(None, (ours, theirs)):
            server.begin(request, states, flags, now)
        try:
            got = ours.finish()
        except EOFError:
            report("the driver crashed", request, states)
            raise
        expected = theirs.finish() if theirs else got
        if request is template.words and cases % len(STATES) == 1:
            if_missing = got
        if theirs and versions.changed(reference, [word.upper() for word in request]):
            continue
        if theirs and not agree(reference, got, expected, request, states):
            report(f"synod (first) and {reference} differ", request, states, got, expected)
        elif any(expired for _, _, expired in states.values()) and not server_of_reference and not same_without_reference(got, if_missing, request):
            report("an expired key (first) differs from a missing one", request, states, got, if_missing)
        elif states == template.states() and request is template.words and isinstance(got[0], Error) and template.mark != "!!":
            report("the template is not a valid request", request, states, got)
        else:
            continue
        failures += 1
    return cases, failures


def same_without_reference(a, b, request):
    # A new stream id may come from the clock, and SCAN and DBSIZE count expired keys.
    return request[0] in (b"xadd", b"scan", b"dbsize") or a == b


def check_coverage(templates, table, driver):
    """Checks that each command with keys has a template, and that K marks exactly its keys."""
    lacking = {name for name, (has_keys, _) in table.items() if has_keys} - {t.name(table) for t in templates} - NEEDS_A_NODE
    for name in sorted(lacking):
        print(f"not ok {name} has no template in matrix_templates.py")
    wrong = [t for t in templates if t.keys and sorted(driver.run([b"command", b"getkeys"] + t.words)) != sorted(t.words[at] for at in t.keys)]
    for template in wrong:
        print(f"not ok K does not mark the keys of {template.text!r}")
    return not lacking and not wrong


def run(driver_path, redis, names):
    templates = [Template(kind, text) for kind, texts in TEMPLATES.items() for text in split(texts)]
    templates += [Template("string", text) for text in split(WITHOUT_KEYS)]
    driver = differential.Driver(driver_path, 2)
    table = table_of(driver)
    covered = check_coverage(templates, table, driver)
    detail = versions.detail(redis) if redis else b"all"
    ours, theirs = Server(driver, True, detail), redis and Server(redis.connect(2), False, detail)
    known = table_of(theirs.peer) if theirs else {}
    cases = compared = failures = 0
    for template in templates:
        name = template.name(table)
        if names and name not in names:
            continue
        reference = theirs if name in known and template.mark in ("", "!" * redis.is_reference) else None
        count, failed = check(template, table[name][1], redis, ours, reference)
        cases, compared, failures = cases + count, compared + count * bool(reference), failures + failed
    driver.stop()
    print(f"{'not ok' if failures else 'ok'} {cases} cases of {len(templates)} templates, {compared} compared with {redis}, {failures} failed")
    return covered and not failures


def main():
    if not references.programs():
        print("skip the comparison of replies: it needs redis-server")
        return 0 if run(sys.argv[1], None, set(sys.argv[2:])) else 1
    return references.with_each(lambda server: run(sys.argv[1], server, set(sys.argv[2:])))


if __name__ == "__main__":
    sys.exit(main())
