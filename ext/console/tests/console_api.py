#!/usr/bin/env python3
"""The server side of the web console: its security rules, and commands over HTTP.

Usage: console_api.py SYNOD
"""
import base64
import concurrent.futures
import http.client
import json
import pathlib
import ssl
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import Authority
from harness import Conn, expect, main, scenario, until

ONCE = ("epoll",)


class Browser:
    def __init__(self, node, tls=None):
        self.port, self.token, self.tls = node.port + 1000, None, tls

    def request(self, method, path, body=None, **fields):
        """Returns the status, the header fields and the body. A field set to None is left out."""
        fields = {"Content-Type": "application/json", "Authorization": self.token and f"Bearer {self.token}",
                  **{name.replace("_", "-"): value for name, value in fields.items()}}
        conn = (http.client.HTTPSConnection("127.0.0.1", self.port, timeout=30, context=self.tls) if self.tls
                else http.client.HTTPConnection("127.0.0.1", self.port, timeout=30))
        conn.request(method, path, None if body is None else json.dumps(body), {k: v for k, v in fields.items() if v})
        response = conn.getresponse()
        return response.status, response.headers, response.read()

    def login(self, **credentials):
        status, _, body = self.request("POST", "/api/login", credentials)
        self.token = json.loads(body).get("token")
        return status

    def status_of(self, *commands, **fields):
        return self.request("POST", "/api/commands", {"commands": commands}, **fields)[0]

    def run(self, *commands, db=0):
        status, _, body = self.request("POST", "/api/commands", {"commands": commands, "db": db})
        expect(status == 200, status, body)
        return json.loads(body)["replies"]


def start(env, nodes=1):
    c = env.cluster(nodes=nodes, groups=2)
    for n in c.nodes:
        n.extra = ["--http", f"127.0.0.1:{n.port + 1000}", "--http-hosts", "db.example,proxy.example",
                   "--audit-log", f"{env.dir}/audit-{n.port}"]
    browser = Browser(c.up().nodes[0])
    expect(browser.login() == 200)
    return c, browser


@scenario(backends=ONCE, tag="ci")
def other_sites_cannot_use_the_console(env):
    c, b = start(env)
    write = ["SET", "k", "v"]
    for fields, status in [({"Host": "other.example"}, 403), ({"Host": "localhost.other.example"}, 403),
                           ({"Origin": "http://other.example"}, 403), ({"Origin": "null"}, 403),
                           ({"Origin": "http://127.0.0.1:1"}, 403), ({"Content_Type": "text/plain"}, 415),
                           ({"Authorization": None}, 401), ({"Authorization": "Bearer " + "0" * 64}, 401),
                           ({"Transfer_Encoding": "chunked"}, 411), ({"Content_Length": "2000000"}, 413)]:
        expect(b.status_of(write, **fields) == status, fields)
    for method in ("GET", "OPTIONS"):
        expect(b.request(method, "/api/commands", {"commands": [write]})[0] == 405)
    expect(c.nodes[0].do("EXISTS", "k") == 0)
    proxied = [{"Host": "Proxy.example:8443", "Origin": "https://Proxy.example:8443"}, {"X_Forwarded_For": "192.0.2.1"}]
    expect([b.status_of(write, **fields) for fields in proxied] == [403, 403], "protected mode admits a proxy")
    expect([b.request("GET", path, Host="other.example")[0] for path in ("/", "/healthz", "/metrics")] == [403, 200, 200])
    status, fields, _ = b.request("GET", "/")
    expect(status == 200 and "default-src 'self'" in fields["Content-Security-Policy"])
    for request, status in [(b"GET /healthz?a=b HTTP/1.0", b"200"), (b"GET /healthz", b"400"), (b"POST /readyz HTTP/1.1", b"405"),
                            (b"GET /metrics HTTP/1.1\r\nAuthorization:Basic =", b"401"), (b"GET / HTTP/1.1\r\nHost: a\r\nHost: localhost", b"400")]:
        with Conn(("127.0.0.1", b.port)) as web:
            web.raw(request + b"\r\n\r\n")
            expect(web.rest().split()[1] == status, request)
    token = b.token
    expect(b.request("POST", "/api/logout", {})[0] == 200 and b.status_of(write, Authorization=f"Bearer {token}") == 401)
    expect(c.nodes[0].do("CONFIG", "SET", "requirepass", "sesame") == b"OK" and b.login(password="sesame") == 200)
    expect([b.status_of(write, **fields) for fields in proxied] == [200, 200])


@scenario(backends=ONCE)
def the_console_has_the_rights_of_its_user_until_the_user_changes(env):
    c, anonymous = start(env)
    admin, b = c.nodes[0].conn(), Browser(c.nodes[0])
    for change in (["SETUSER", "app", "resetpass", ">new"], ["SETUSER", "app", "off"], ["DELUSER", "app"]):
        expect(admin.do("ACL", "SETUSER", "app", "reset", "on", ">sesame", "~app:*", "+get", "+set") == b"OK")
        expect(b.login(user="app", password="wrong") == 401 and b.login(user="app", password="sesame") == 200)
        allowed, *denied = b.run(["SET", "app:1", "v"], ["GET", "other"], ["SYNOD", "NODE", "DRAIN", "1"])
        expect(allowed == {"status": "OK"} and all(r["error"].startswith("NOPERM") for r in denied), denied)
        admin.do("ACL", *change)
        expect(b.status_of(["GET", "app:1"]) == 401, change)
    expect(admin.do("CONFIG", "SET", "requirepass", "sesame") == b"OK")
    expect(anonymous.status_of(["PING"]) == 401 and anonymous.login() == 401)
    expect(anonymous.login(password="sesame") == 200 and anonymous.run(["ACL", "WHOAMI"]) == ["default"])

    anonymous.run(["ACL", "SETUSER", "last"])
    audit = pathlib.Path(f"{env.dir}/audit-{c.nodes[0].port}")
    until(10, "the audit log is written", lambda: audit.read_text().endswith('"last"]}\n'))
    lines = [json.loads(line) for line in audit.read_text().splitlines()]
    expect([line["what"][0] for line in lines if line["event"] == "console-login"] == ["default", *["app"] * 3, "default"])
    expect([line["what"][0].split(":")[0] for line in lines if line["event"] == "console-denied"] == ["127.0.0.1"] * 3)
    first_change = next(i for i, line in enumerate(lines) if line["event"] == "admin")
    expect("connect" not in [line["event"] for line in lines[first_change:]] and "sesame" not in str(lines))
    expect(lines[-1]["user"] == "default" and lines[-1]["from"].startswith("127.0.0.1:"))


@scenario(backends=ONCE)
def the_token_of_a_certificate_is_useless_without_the_certificate(env):
    ca, n = Authority(env), env.cluster(nodes=1, groups=1).nodes[0]
    n.start(*ca.server_args(), "--tls-only", "yes", "--http", f"127.0.0.1:{n.port + 1000}", "--requirepass", "sesame",
            "--tls-auth-clients", "optional", "--tls-auth-clients-user", "CN")
    admin, ann = (Browser(n, ssl.create_default_context(cafile=ca.dir / "ca.crt")) for _ in range(2))
    ann.tls.load_cert_chain(*ca.issue("ann"))
    until(20, "the node is ready", lambda: admin.request("GET", "/readyz")[0] == 200)
    expect(admin.login() == 401 and ann.login() == 401 and admin.login(password="sesame") == 200)
    until(20, "the user is created", lambda: admin.run(["ACL", "SETUSER", "ann", "on", "+acl|whoami"]) == [{"status": "OK"}])
    expect(ann.login() == 200 and ann.run(["ACL", "WHOAMI"]) == ["ann"])
    expect(admin.status_of(["ACL", "WHOAMI"], Authorization=f"Bearer {ann.token}") == 401)


@scenario()
def a_batch_can_stop_at_its_first_error(env):
    _, b = start(env)

    def run(*lines):
        body = {"commands": [line.split() for line in lines], "stop-at-error": True}
        return json.loads(b.request("POST", "/api/commands", body)[2])["replies"]

    replies = run("SET a 1", "START TRANSACTION", "FLUSHDB", "DEL a")
    expect(replies[2:] == [{"error": f"ERR command {i} did not run, because command 2 failed"} for i in (3, 4)], replies)
    replies = run("MULTI", "NOSUCH", "DEL a", "EXEC", "DEL a")
    expect(all("command 2 failed" in reply["error"] for reply in replies[2:]), replies)
    expect(run("MULTI", "INCR a", "EXEC", "GET a")[2:] == [[2], "2"])
    expect(b.run(["NOSUCH"], ["GET", "a"])[1] == "2")


@scenario()
def commands_keep_their_bytes_and_types_within_bounds(env):
    c, b = start(env)
    n = c.nodes[0]
    binary = {"base64": base64.b64encode(bytes(range(256))).decode()}
    expect(b.run(["SET", binary, binary], ["GET", binary], ["ECHO", "\0é"], ["ECHO", ""], db=1)[1:] == [binary, "\0é", ""])
    expect(b.run(["GET", binary], ["INCRBY", "n", str(2**60)], ["HSET", "h", "f", "v"], ["HGETALL", "h"], ["ZINCRBY", "z", "1.5", "m"])
           == [None, {"integer": str(2**60)}, 1, {"map": [["f", "v"]]}, {"double": "1.5"}])
    traced = b.run(["MULTI"], ["INCR", "a"], ["INCR", "b"], ["TRACE", "FIELDS", "EXEC"])[-1]
    expect(traced[-1] == [1, 1] and any(["phase", "PREPARE"] in line["map"] for line in traced[:-1]), traced)
    for command in (["subscribe", "c"], ["MONITOR"], ["CLIENT", "REPLY", "OFF"], ["AUTH", "x"], [], [1], [{"base64": "*"}]):
        expect(b.status_of(command) == 400, command)
    expect("nested too deeply" in b.run(["EVAL", "local t = {} for i = 1, 200 do t = {t} end return t", "0"])[0]["error"])
    expect(b.status_of(["MGET", *"k" * 9000]) == 200 and b.status_of(["MGET", *"k" * 10000]) == 413)
    b.run(["SET", "large", "x" * 900_000])
    replies = b.run(*[["GET", "large"]] * 8)
    expect(replies[:4] == ["x" * 900_000] * 4 and all("4 MiB" in r["error"] for r in replies[4:]))

    body = json.dumps({"commands": [["BLPOP", "queue", "0"]]})
    with Conn(("127.0.0.1", b.port)) as waiting:
        waiting.raw(f"POST /api/commands HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {b.token}\r\n"
                    f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        until(10, "the command blocks", lambda: b"cmd=blpop" in n.do("CLIENT", "LIST"))
    until(10, "closing the request ends the command", lambda: b"name=console" not in n.do("CLIENT", "LIST"))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        for end, reply in (("RPUSH", "queue", "job"), "job"), (("CLIENT", "KILL", "TYPE", "normal"), "closed the connection"):
            replies = pool.submit(b.run, ["BLPOP", "queue", "0"])
            until(10, "the command blocks", lambda: b"blocked_clients:1" in n.do("INFO", "clients"))
            n.do(*end)
            expect(reply in str(replies.result()), replies.result())


def gather(b, report):
    return dict(b.run(["SYNOD", "GATHER", report])[0]["map"])


@scenario(backends=ONCE)
def reports_cover_all_nodes_and_obey_the_rights_of_the_user(env):
    c, b = start(env, nodes=3)
    other = c.nodes[2].conn()
    until(20, "all nodes report", lambda: len(gather(b, "LOAD")) == 3)
    other.pipeline([("GET", "secret" if i % 3 else "app:1") for i in range(9000)])
    expect([dict(load["map"])["commands"] for _, load in sorted(gather(b, "LOAD").items())] == [0, 0, 9000])
    expect({key[0] for keys in gather(b, "HOT").values() for key in keys} == {"secret", "app:1"})
    expect(c.nodes[0].do("ACL", "SETUSER", "app", "on", ">sesame", "~app:*", "+synod|gather", "+synod|hot") == b"OK")
    app = Browser(c.nodes[0])
    expect(app.login(user="app", password="sesame") == 200)
    expect({key[0] for keys in gather(app, "HOT").values() for key in keys} == {"app:1"})
    expect(all(r["error"].startswith("NOPERM") for r in app.run(*[["SYNOD", "GATHER", name] for name in ("LOAD", "SLOWLOG", "TXNS")])))
    other.do("CONFIG", "SET", "slowlog-log-slower-than", 0)
    other.pipeline([("ECHO", "slow"), ("BEGIN",), ("SET", "k", "v")])
    expect(["ECHO", "slow"] in [entry[3] for entry in gather(b, "SLOWLOG")[3]])
    expect("its client" in [dict(t["map"])["waits-for"] for t in gather(b, "TXNS")[3]])
    holder = next(dict(t["map"])["id"] for t in gather(b, "TXNS")[3])
    c.nodes[1].conn().send("SET", "k", "w")
    until(20, "the blocked command names its cause", lambda: f"transaction {holder}, which has locked the key k" in
          [dict(t["map"])["waits-for"] for entries in gather(b, "TXNS").values() for t in entries])
    expect(b.run(["SYNOD", "SET", "replicas", "2", "FORCE"], ["SYNOD", "NODE", "DRAIN", "2"]) == [{"status": "OK"}] * 2)
    until(20, "another node shows the drain", lambda: "node 2 is draining" in str(c.nodes[2].do("SYNOD", "EVENTS")))


@scenario(backends=ONCE)
def polling_stays_out_of_the_slow_log_but_hides_nothing_else(env):
    c, b = start(env)
    k = c.nodes[0].conn()

    def logged():
        return [b" ".join(entry[3]).decode() for entry in k.pipeline([("SLOWLOG", "GET", -1), ("SLOWLOG", "RESET")])[0]
                if entry[5] == b"console"]

    k.pipeline([("CONFIG", "SET", "slowlog-log-slower-than", 0), ("SLOWLOG", "RESET")])
    for poll in ("SYNOD STATUS", "synod gather storage", "SYNOD EVENTS", "SYNOD SITES", "JOB LIST", "JOB HISTORY"):
        b.run(poll.split())
    expect(logged() == [])
    b.run(["KEYS", "*"])
    b.run(["SYNOD", "STATUS"], ["DBSIZE"])
    c.nodes[0].conn().pipeline([("CLIENT", "SETNAME", "console"), ("SYNOD", "EVENTS")])
    expect({"KEYS *", "SYNOD STATUS", "DBSIZE", "SYNOD EVENTS"} <= set(logged()))
    until(30, "a flood of polls is logged", lambda: [b.run(["SYNOD", "EVENTS"]) for _ in range(100)] and logged())


def plain(reply):
    if isinstance(reply, dict):
        return {key: plain(value) for key, value in reply["map"]}
    return [plain(item) for item in reply] if isinstance(reply, list) else reply


@scenario(backends=ONCE)
def the_reports_of_commands_and_space_are_exact_and_need_their_rights(env):
    c, b = start(env)
    k = c.nodes[0].conn()
    k.pipeline([("SET", f"key:{i}", "x" * i) for i in range(100)] + [("INCR", "key:1"), ("INCR",), ("SELECT", 3), ("SET", "a", 1)])
    commands = {row["command"]: row for row in plain(gather(b, "COMMANDS")[1])["commands"]}
    expect([(commands[name]["calls"], commands[name]["errors"]) for name in ("set", "incr")] == [(101, 0), (2, 2)], commands)
    expect(sum(calls for _, calls in commands["set"]["latency-us"]) == 101 and "synod|status" not in commands)
    keys = b.run(["SCAN", "0", "COUNT", "1000", "WITHSIZES"])[0][1]
    slots = plain(gather(b, "SLOTS")[1])
    expect(slots["slots"] == 16384 and [(d["db"], d["keys"]) for d in slots["databases"]] == [(0, 100), (3, 1)], slots)
    expect(slots["databases"][0]["bytes"] == sum(size for _, _, size, _ in keys))
    expect(slots["databases"][0]["fullest"] == [[slot, 1, size] for _, _, size, slot in sorted(keys, key=lambda key: -key[2])[:17]])
    info = c.nodes[0].do("INFO").decode()
    expect(all(f"\n{name}:" in info for name in plain(gather(b, "STORAGE")[1]).keys() - {"uptime-ms", "repairs"}))
    expect(k.do("ACL", "SETUSER", "app", "on", ">sesame", "~app:*", "+@all", "-info") == b"OK" and b.login(user="app", password="sesame") == 200)
    replies = b.run(*[["SYNOD", "GATHER", name] for name in ("COMMANDS", "STORAGE", "SLOTS", "BACKUP")])
    expect(all(reply["error"].startswith("NOPERM") for reply in replies), replies)


@scenario(backends=ONCE, real_timers=True)
def the_console_works_without_a_majority_and_after_a_restart(env):
    c, b = start(env, nodes=3)
    for other in c.nodes[1:]:
        other.kill()
    until(20, "the outage is shown", lambda: json.loads(b.run(["SYNOD", "STATUS"])[0])["cluster"]["state"] == "failing")
    until(20, "the events show it", lambda: {"leader", "node", "outage"} <= {dict(e["map"])["kind"] for e in b.run(["SYNOD", "EVENTS"])[0]})
    expect(list(gather(b, "LOAD")) == [1] and b.run(["SYNOD", "EVENTS", "99999"]) == [[]])
    until(20, "the summary names the nodes", lambda: "nodes 2 and 3 are unreachable" in c.nodes[0].status()["cluster"]["summary"])
    c.nodes[0].kill()
    c.nodes[0].start()
    until(20, "the old token is rejected", lambda: b.status_of(["PING"]) == 401)
    expect(b.login() == 200 and b.run(["PING"]) == [{"status": "PONG"}])


if __name__ == "__main__":
    sys.exit(main())
