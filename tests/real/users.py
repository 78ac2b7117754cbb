#!/usr/bin/env python3
"""ACL users, the ACL file, the audit log and the HTTP port.

Usage: users.py SYNOD
"""
import base64
import json
import os
import pathlib
import random
import re
import sys
import threading
import urllib.error
import urllib.request

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from harness import Conn, encode, expect, has_extension, main, refused, run, scenario, until
from programs import tool

DEPLOY = pathlib.Path(__file__).parent / "../../deploy"
REFERENCE = pathlib.Path(__file__).parent / "../../docs/reference"
MAKERS = {"string": "SET K V", "hash": "HSET K 1 V", "list": "RPUSH K V 1", "set": "SADD K V 1", "sorted-set": "ZADD K 1 V", "geo": "GEOADD K 1 1 V 1 1 1",
          "stream": "XADD K 1-1 1 V", "hyperloglog": "PFADD K V"}
# The metrics that the 13 panels of redis_exporter's dashboard use.
EXPORTER_DASHBOARD = """up uptime_in_seconds connected_clients blocked_clients memory_used_bytes memory_max_bytes commands_total commands_duration_seconds_total
keyspace_hits_total keyspace_misses_total net_input_bytes_total net_output_bytes_total db_keys db_keys_expiring expired_keys_total evicted_keys_total"""
CALL = "return redis.call(unpack(ARGV))"
CONTEXTS = [lambda c: [c], lambda c: [["MULTI"], c, ["EXEC"]], lambda c: [["BEGIN"], c, ["COMMIT"]], lambda c: [["EVAL", CALL, 0, *c]],
            lambda c: [["FCALL", "call", 0, *c]], lambda c: [["IDEMPOTENT", random.random(), *c]], lambda c: [["TRACE", *c]]]


def fields(pairs):
    return {k.decode(): v for k, v in zip(pairs[::2], pairs[1::2])}


def random_arguments(arguments, rng, key):
    """Yields random arguments that follow the syntax from COMMAND DOCS."""
    for a in map(fields, arguments):
        if b"optional" in a.get("flags", []) and rng.random() < 0.7:
            continue
        if "token" in a:
            yield a["token"]
        if "arguments" in a:
            yield from random_arguments([rng.choice(a["arguments"])] if a["type"] == b"oneof" else a["arguments"], rng, key)
        elif a["type"] == b"key":
            yield key()
        elif a["type"] != b"pure-token":
            yield {b"timeout": 0.001, b"pattern": "*", b"cursor": 0, b"start": 0, b"min": 0, b"index": 0}.get(a["name"], 1)


def commands_of(docs):
    for name, doc in fields(docs).items():
        doc = fields(doc)
        if "subcommands" in doc:
            yield from commands_of(doc["subcommands"])
        else:
            yield name, doc["group"].decode(), doc.get("arguments", [])


def run_on_new_connection(n, admin, commands):
    """Sends `commands` and a read of a forbidden key on a new connection, while `admin` writes a
    forbidden key. Returns all bytes received.
    """
    with authenticated(n, "ann", "pw") as k:
        k.raw(b"".join(map(encode, [*commands, ("GET", "x:string")])))
        admin.do("SET", "x:SECRET", 1)
        try:
            k.send("QUIT")
            return k.rest()
        except ConnectionError:
            return bytes(k.buffer)


@scenario(limit=300, backends=("epoll",))
def no_command_accesses_keys_outside_its_users_patterns(env):
    """The user may read r:*, write w:*, do both to b:*, and neither to x:*. Values of w:* and x:*
    must never appear in a reply or in b:*. The keys r:* and x:* must not change.
    """
    c = env.cluster(groups=4).up()
    admin, k = c.nodes[0].conn(), c.nodes[1].conn()
    admin.do("CONFIG", "SET", "notify-keyspace-events", "KEA")
    admin.do("CONFIG", "SET", "requirepass", "for who says RESET")
    admin.do("ACL", "SETUSER", "ann", "on", ">pw", "%R~r:*", "%W~w:*", "~b:*", "&*", "+@all", "-@admin", "-function")
    admin.do("FUNCTION", "LOAD", f"#!lua name=lib\nredis.register_function('call', function(_, ARGV) {CALL} end)")
    expect(k.do("AUTH", "ann", "pw") == admin.do("SET", "x:SECRET", 1) == b"OK")
    tried = allowed = 0
    for name, group, arguments in commands_of(admin.do("COMMAND", "DOCS")):
        kind = group if group in MAKERS else "list" if name.startswith("sort") else "string"
        keys = [f"{p}:{kind}" for p in "rxwb"]
        fill = [[{"K": key, "V": "SECRET" if key[0] in "wx" else "open"}.get(w, w) for w in MAKERS[kind].split()] for key in keys]
        dumps = [("DUMP", key) for key in keys]
        before = admin.pipeline([("DEL", *keys), *fill, *dumps])[-4:]
        for context in CONTEXTS * env.scale(1, 10):
            command = [*name.split("|"), *random_arguments(arguments, env.rng, lambda keys=keys: env.rng.choice(keys))]
            changes_it = group in ("connection", "transactions", "pubsub") or name.startswith(("wait", "readonly"))
            replies = repr(run_on_new_connection(c.nodes[1], admin, context(command)) if changes_it else k.pipeline(context(command)))
            after = admin.pipeline(dumps)
            expect("SECRET" not in replies + repr(after[3]) and after[:2] == before[:2], context(command), replies)
            tried, allowed = tried + 1, allowed + ("Err" not in replies and "NOPERM" not in replies)
            if after != before:
                before = admin.pipeline([("DEL", *keys), *fill, *dumps])[-4:]
    expect(k.do("DBSIZE") == 2 * len(MAKERS) and k.do("JOB", "RUN", "COUNT").startswith("NOPERM") and allowed > tried // 6, allowed, tried)
    print(f"# {tried} tried, {allowed} allowed")


@scenario(backends=("epoll",))
def a_job_accesses_only_the_keys_of_its_user(env):
    c = env.cluster(groups=4).up()
    admin, k = c.nodes[0].conn(), c.nodes[1].conn()
    admin.do("ACL", "SETUSER", "ann", "on", ">pw", "~b:*", "%R~r:*", "%W~w:*", "%R~g?:[ab]*", "+@job", "+get", "(~x:* +get)", "(~d:* +@job db=1)")
    admin.do("MSET", "b:1", 1, "r:1", 2, "r:2", 3, "w:1", 4, "x:SECRET", 5, "g1:a", 6)
    expect(k.do("AUTH", "ann", "pw") == b"OK")
    copies = "function map(key, value, emit) emit(key, value) end function reduce(key, values, emit) emit(key, values()) end"
    for pattern, total in (("r:*", b"5"), ("r:[2]", b"3"), ("b:1", b"1"), ("g?:[ab]*", b"6")):
        expect(k.do("JOB", "RUN", "SUM", "MATCH", pattern)[1][0][-1] == total, pattern)
    k.do("JOB", "SUBMIT", "b:mine", "MAP", "LUA", copies, "MATCH", "r:*", "INTO", "w:of:")
    expect(k.do("JOB", "WAIT", "b:mine") == b"done" and admin.do("GET", "w:of:r:2") == b"3")
    admin.do("JOB", "SUBMIT", "b:all", "MAP", "LUA", "function map(key) if key:find('^x') then error(key) end end", "REDUCE", "SUM")
    admin.do("JOB", "SUBMIT", "r:some", "MAP", "COUNT", "MATCH", "r:*")
    admin.do("JOB", "SUBMIT", "x:other", "MAP", "COUNT", "MATCH", "r:*")
    expect([admin.do("JOB", "WAIT", name) for name in ("b:all", "r:some", "x:other")] == [b"failed", b"done", b"done"])

    refused = [("RUN", "COUNT", "MATCH", p) for p in ("*", "r*", "r?*", "w:*", "x:*", "d:*", "[rx]:*", "g?:*")]
    refused += [("RUN", "COUNT"), ("SUBMIT", "r:new", "MAP", "COUNT", "MATCH", "r:*")]
    refused += [("SUBMIT", "b:new", "MAP", "LUA", copies, "MATCH", "r:*", "INTO", prefix) for prefix in ("w", "r:", "x:", "g?:[ab]*")]
    refused += [(what, name) for what in ("STATUS", "RESULT", "LOG", "WAIT", "CANCEL", "FORGET") for name in ("b:all", "x:other", "x:none")]
    for args in (*refused, ("FORGET", "r:some")):
        expect(str(k.do("JOB", *args)).startswith("NOPERM"), args)
    expect(k.do("JOB", "RESULT", "r:some")[1][0][-1] == b"2" and k.do("JOB", "FORGET", "b:mine") == b"OK")
    history = k.do("JOB", "HISTORY")
    expect(sorted(job[1] for job in history) == [b"b:all", b"r:some"] and "SECRET" not in repr(history) and "SECRET" in repr(admin.do("JOB", "HISTORY")), history)
    expect(b"job|forget" in repr(c.nodes[1].do("ACL", "LOG")).encode())


def node_with_acl_file(env):
    users, audit = pathlib.Path(env.dir, "users"), pathlib.Path(env.dir, "audit")
    users.write_text("# all\nuser default off\nuser admin on >sesame1 ~* &* +@all\n\nuser app on >sesame2 audit=writes ~a* +@string +eval\n", "ascii")
    c = env.cluster(nodes=1)
    n = c.nodes[0]
    n.extra = ["--aclfile", str(users), "--audit-log", str(audit), "--http", f"127.0.0.1:{n.port + 1000}"]
    n.start()
    until(20, "the node is ready", lambda: get(n, "readyz")[0] == 200)
    return n, users, audit


def authenticated(n, *credentials):
    k = n.conn()
    expect(k.do("AUTH", *credentials) == b"OK", credentials)
    return k


def get(n, path, credentials=None):
    request = urllib.request.Request(f"http://127.0.0.1:{n.port + 1000}/{path}", headers={"Authorization": b"Basic " + base64.b64encode(credentials)} if credentials else {})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=15) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, ""


@scenario(backends=("epoll",), real_timers=True)
def an_invalid_acl_file_changes_nothing_and_the_rescue_user_restores_access(env):
    n, users, _ = node_with_acl_file(env)
    k = authenticated(n, "admin", "sesame1")
    before = k.do("ACL", "LIST")
    users.write_text("user new on\n\nuser app -@nosuch\n", "ascii")
    expect("line 3" in k.do("ACL", "LOAD") and k.do("ACL", "LIST") == before)
    refused([env.synod, "server", "--data", env.dir + "/other", "--aclfile", str(users)], "line 3", "-@nosuch")
    expect(k.pipeline([("ACL", "SAVE"), ("ACL", "DELUSER", "app"), ("ACL", "LOAD"), ("ACL", "LIST")]) == [b"OK", 1, b"OK", before])
    expect(k.do("ACL", "DELUSER", "admin") == 1 and k.rest() == b"")
    n.kill()
    n.start()
    until(20, "the node is ready", lambda: get(n, "readyz")[0] == 200)
    expect(n.do("AUTH", "admin", "sesame1").startswith("WRONGPASS") and n.do("AUTH", "synod-rescue", "").startswith("WRONGPASS"))
    rescue = pathlib.Path(n.dir, "rescue")
    expect(rescue.stat().st_mode & 0o077 == 0 and authenticated(n, "synod-rescue", rescue.read_bytes()).do("ACL", "LOAD") == b"OK")
    authenticated(n, "admin", "sesame1")


@scenario(backends=("epoll",), real_timers=True)
def the_audit_log_records_users_and_commands_and_no_password_is_stored(env):
    n, _, audit = node_with_acl_file(env)
    k, monitor = authenticated(n, "admin", "sesame1"), authenticated(n, "admin", "sesame1")
    monitor.do("MONITOR")
    k.pipeline([("CONFIG", "SET", "slowlog-log-slower-than", 0, "requirepass", "sesame3"), ("ACL", "SETUSER", "bob", ">sesame4", "+get"),
                ("ACL", "SETUSER", ">sesame6"), ("ACL", "SETUSER", "bob", "nosesame"), ("ACL", "DRYRUN", "bob", "AUTH", "sesame7"),
                ("AUTH", "sesame5", "sesame5"), ("HELLO", 2, "AUTH", "admin", "sesame1")])
    authenticated(n, "app", "sesame2").pipeline([("SET", b'a"\n\xff', "value"), ("EVAL", CALL, 0, "INCR", "a2"), ("GET", "a"), ("GET", "b")])
    recorded = [["JOB", "RUN", "COUNT"], ["JOB", "SUBMIT", "j", "MAP", "COUNT"], ["SCRIPT", "FLUSH"],
                *(["JOB", verb, "j"] for verb in ("RESULT", "LOG", "CANCEL", "FORGET"))]
    k.pipeline([*recorded, ("JOB", "STATUS", "j")])
    k.do("ECHO", "end")
    seen = [monitor.reply()]
    while b'"end"' not in seen[-1]:
        seen.append(monitor.reply())
    expect(any(line.endswith(b'"GET" "a"') for line in seen), seen)
    lines = [(line["event"], line.get("user"), line["what"]) for line in map(json.loads, audit.read_text("ascii").splitlines())]
    for line in (("start", None, []), ("connect", "", []), ("auth", "app", []), ("admin", "admin", ["ACL", "SETUSER", "bob", "(redacted)", "+get"]),
                 ("write", "app", ["SET", 'a"\n\xff']), ("write", "app", ["INCR", "a2"]), ("denied", "app", ["app", "key", "b"])):
        expect(line in lines, line, lines)
    expect([what for event, _, what in lines if event == "admin" and what[0] in ("JOB", "SCRIPT")] == recorded, lines)
    expect(fields(k.do("ACL", "LOG")[0])["object"] == b"b" and not any(event == "read" for event, _, _ in lines))
    expect("sesame" not in repr([seen, lines, n.log_text(), k.pipeline([("SLOWLOG", "GET", -1), ("ACL", "LOG"), ("ACL", "LIST"), ("CONFIG", "GET", "*")])]))
    n.kill()
    results = run(["grep", "-r", "sesame", n.dir])
    expect(results.returncode == 1, results)
    n.extra[3] = "/dev/full"
    n.start()
    until(20, "the metrics report lost audit records", lambda: re.search(r"\nsynod_audit_lost_bytes_total [1-9]", get(n, "metrics", b"admin:sesame1")[1]))


@scenario()
def metrics_need_the_info_permission_and_cover_the_shipped_dashboards(env):
    n, _, _ = node_with_acl_file(env)
    silent = [Conn(("127.0.0.1", n.port + 1000)) for _ in range(100)]
    expect(authenticated(n, "app", "sesame2").do("SET", "a", 1) == b"OK" and silent[0].rest() == b"")
    expect([get(n, "metrics", credentials)[0] for credentials in (None, b"admin:", b"admin", b"app:sesame2")] == [401, 401, 401, 403])
    expect(get(n, "healthz")[0] == 200 and get(n, "missing")[0] == 404)
    text = get(n, "metrics", b"admin:sesame1")[1]
    values = {name: float(value) for name, value in (line.split() for line in text.splitlines() if line[0] != "#")}
    expect(values['redis_commands_total{cmd="set"}'] == values['redis_db_keys{db="db0"}'] == 1 and values["synod_nodes_unreachable"] == 0, text)
    used = set(re.findall(r"\b(?:redis|synod)_\w+", (DEPLOY / "alerts.yml").read_text() + (DEPLOY / "grafana.json").read_text()))
    used |= {"redis_" + name for name in EXPORTER_DASHBOARD.split()}
    lacking = used - {name.split("{")[0] for name in values}
    expect(lacking == {"synod_site_gaps_total"}, lacking)
    admin = authenticated(n, "admin", "sesame1")
    admin.pipeline([("GET", i if i % 4 else "busy") for i in range(40000)])
    expect(admin.do("SYNOD", "HOT")[0][:2] == [b"busy", 0] and values['synod_stage_duration_seconds_count{stage="peers"}'] > 0)


def check_documented(column, values, optional):
    """Checks that `values` has exactly the names in a column of metrics.md, except for the `optional` ones."""
    table = re.finditer(r"^\|(?: `(?P<field>\S+)`)? \|(?: `(?P<metric>\w+)[^`]*`)? \| (?P<kind>\w+)[^|]*\| \S.*\|$", (REFERENCE / "metrics.md").read_text(), re.M)
    rows = [(row[column], row["kind"]) for row in table if row[column]]
    undocumented = set(values)
    for name, kind in rows:
        pattern = re.sub(r"<\w+>", r"\\S+", name) + ("_(bucket|sum|count)" if kind == "histogram" else "")
        results = {key for key in values if re.fullmatch(pattern, key)}
        expect(results or name in optional, f"metrics.md lists {name}, but the node does not report it")
        undocumented -= results
    expect(not undocumented, "add these to src/node/report/info_fields.c and run tools/reference:", undocumented)


@scenario(backends=("epoll",))
def every_info_field_and_metric_is_documented(env):
    n, _, _ = node_with_acl_file(env)
    admin = authenticated(n, "admin", "sesame1")
    expect(admin.do("SET", "a", 1) == b"OK" and "WRONGTYPE" in admin.do("LPOP", "a"))  # fills Keyspace and Errorstats
    lines = admin.do("INFO", "everything").decode().splitlines()
    check_documented("field", dict(line.split(":", 1) for line in lines if line and line[0] != "#"),
                     optional={"tls_certificate_expiry", "engine_gets", "engine_last_error", "master_host", "master_port",
                               "master_link_status", "sentinel_masters", "sentinel_tilt", "master<number>"})
    text = get(n, "metrics", b"admin:sesame1")[1]
    values = dict(re.findall(r"^(\w+)\S* (\S+)$", text, re.M))
    absent = set() if has_extension("incidents") else {"synod_incident_level", "synod_incidents_total"}
    per_link = {"synod_site_" + name for name in ("silent_seconds", "lag_seconds", "pending_entries", "gaps_total", "lost_entries_total")}
    check_documented("metric", values, optional={"synod_certificate_expiry_timestamp_seconds", "synod_zone_rtt_seconds", *per_link, *absent})
    described = set(re.findall(r"^# HELP (\w+) \S", text, re.M))
    expect(all(name in described or name.rpartition("_")[0] in described for name in values), "a metric has no HELP line", text)


@scenario(backends=("epoll",))
def prometheus_finds_no_fault_in_metrics_and_rules(env):
    run([tool("promtool"), "check", "rules", DEPLOY / "alerts.yml"], check=True)
    n, _, _ = node_with_acl_file(env)
    run(["promtool", "check", "metrics"], input=get(n, "metrics", b"admin:sesame1")[1], check=True)


@scenario(backends=("epoll",), real_timers=True)
def a_node_without_a_majority_is_live_but_not_ready(env):
    c = env.cluster()
    n = c.nodes[0]
    n.extra = ["--http", f"127.0.0.1:{n.port + 1000}"]
    expect(get(c.up().nodes[0], "readyz")[0] == 200)
    for other in c.nodes[1:]:
        other.kill()
    until(20, "the node is not ready", lambda: get(n, "readyz")[0] == 503 and "\nsynod_nodes_unreachable 2" in get(n, "metrics")[1])
    expect(get(n, "healthz")[0] == 200)


@scenario()
def connections_that_linger_leave_descriptors_for_files(env):
    c = env.cluster(nodes=1)
    n = c.nodes[0]
    n.prefix = ["prlimit", "--nofile=256"]
    lingering = [c.up().nodes[0].conn()]
    for _ in range(300):
        expect(lingering[-1].do("QUIT") == b"OK")
        lingering.append(n.conn(timeout=3))
    expect(len(list(pathlib.Path(f"/proc/{n.process.pid}/fd").iterdir())) < 220)


@scenario(backends=("epoll",))
def a_thousand_users_reach_a_new_node(env):
    c, users = env.cluster(nodes=1, spares=1), pathlib.Path(env.dir, "users")
    users.write_text("".join(f"user u{i} on >{i} ~a ~{'x' * 120} +@read\n" for i in range(999)), "ascii")
    n = c.nodes[0]
    n.extra = ["--aclfile", str(users)]
    expect(authenticated(c.up().any(), "u1", 1).do("GET", "a") is None)
    until(20, "the cluster has stored the users", lambda: n.do("ACL", "SETUSER", "u1") == b"OK")
    expect("at most" in n.do("ACL", "SETUSER", "more"))
    other = c.newcomer()
    c.joined(other.start())
    until(20, "the new node has the users", lambda: other.do("AUTH", "u998", 998) == b"OK")
    expect(authenticated(other, "u998", 998).do("KEYS", "*") == [])


@scenario(backends=("epoll",))
def an_acl_file_may_be_a_pipe_that_is_written_once(env):
    c, users = env.cluster(nodes=1), pathlib.Path(env.dir, "users")
    os.mkfifo(users, 0o600)
    threading.Thread(target=users.write_text, args=("user app on >p ~* +@all\n", "ascii"), daemon=True).start()
    n = c.nodes[0]
    n.extra = ["--aclfile", str(users)]
    expect(authenticated(c.up().any(), "app", "p").do("SET", "k", "v") == b"OK")
    until(20, "the cluster has stored a user", lambda: n.do("ACL", "SETUSER", "other") == b"OK")
    expect("cannot access" in n.do("ACL", "LOAD"))
    expect(n.do("GET", "k") == b"v")


if __name__ == "__main__":
    sys.exit(main())
