#!/usr/bin/env python3
"""`synod doctor` on healthy, broken and locked clusters, its bundle, and the slow log's times.

Usage: doctor.py SYNOD [--clock SO] [--before SYNOD]
"""
import base64
import json
import os
import pathlib
import shutil
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import SHIFT, Authority
from clock import Clock
from harness import Err, Skip, expect, free_ports, has_extension, main, require_extension, run, scenario, until

CHECKS = {"tolerance", "disk", "backup", "erasure", "tokens", "passwords", "tls", "config", "clocks", "sync", "latency", "errors", "hot-keys", "sharding", "sites", "clients"}
MACHINE = ["--skip", "sync", "--skip", "disk", "--skip", "latency"]  # these depend on the machine that runs the test


class Report:
    def __init__(self, env, nodes, *args, shift=0, **variables):
        at = [word for n in nodes for word in ("--at", f"{n.host}:{n.port + shift}")]
        done = run([env.synod, "doctor", "--json", *at, *args], env={**os.environ, **variables}, timeout=40)
        self.status, self.text, self.findings = done.returncode, done.stdout, json.loads(done.stdout)["findings"]
        self.state = json.loads(done.stdout)["state"]

    def find(self, severity, check, text=""):
        return [f for f in self.findings if f["severity"] == severity and check in f["checks"] and text in f["text"] + f["detail"]]

    def checks(self, severity):
        return {check for f in self.findings if f["severity"] == severity for check in f["checks"]}


def until_report(what, condition, *args, **kwargs):
    def attempt():
        report = Report(*args, **kwargs)
        expect(condition(report), report.text)
        return report
    return until(40, what, attempt, pause=0.3)


@scenario(limit=180, real_timers=True, tag="ci")
def doctor_follows_a_cluster_from_health_into_an_outage(env):
    c = env.cluster(groups=4, log_mib=8).up()
    a, b, d = c.nodes
    report = until_report("all is well", lambda r: r.status == 0, env, [a], *MACHINE)
    expect(report.checks("advice") - {"errors"} == {"backup", "passwords"} and report.find("ok", "tolerance", "loss of 1 node"), report.text)

    with a.conn() as k:
        until(60, "the hot key is named", lambda: k.pipeline([("INCR", "popular")] * 10000) and "popular" in Report(env, [b]).text)

    d.kill()
    report = until_report("the crash is reported", lambda r: r.status == 3 and r.find("warning", "tolerance", "is down"), env, [a], *MACHINE)
    expect("one more failure" in report.findings[0]["text"] and "clocks" not in report.checks("ok"), report.text)

    b.pause()
    report = until_report("the outage is reported", lambda r: r.find("critical", "tolerance", "hangs"), env, [b, a], "--timeout", "1s")
    expect(report.status == 1 and "4 of 4 groups have lost their majority" in report.findings[0]["text"], report.text)
    expect([f["nodes"] for f in report.find("critical", "tolerance")] == [[], [2], [3]], report.text)
    expect(all(f["fix"] for f in report.findings if f["severity"] in ("critical", "warning")), report.text)
    report = Report(env, [b, d], "--timeout", "200ms")
    expect(report.status == 1 and report.checks("unchecked") == CHECKS - {"tolerance"} and not report.checks("ok"), report.text)


@scenario(limit=120, tag="slow", backends=("epoll",), real_timers=True)
def doctor_names_a_different_secret_as_the_cause(env):
    c = env.cluster(groups=1, log_mib=8)
    for n in c.nodes:
        n.extra = ["--secret-file", os.path.join(c.dir, "secret")]
    c.secret_file()
    a, b, d = c.up().nodes
    for n, state, severity in (d, "degraded", "warning"), (b, "failing", "critical"):
        n.kill()
        n.extra = ["--secret-file", c.secret_file(f"other{n.id}")]
        n.start()
        report = until_report("the secret is named", lambda r, s=state, v=severity, n=n: r.state == s and any(
            n.id in f["nodes"] for f in r.find(v, "tolerance", "different cluster secrets")), env, [a], *MACHINE)
    expect(report.findings[0]["text"].startswith("nodes 2, 3 fail the peer handshake, so"), report.text)
    d.kill()
    until_report("the old cause is dropped", lambda r: r.find("critical", "tolerance", "is down"), env, [a], *MACHINE)


@scenario(limit=120)
def doctor_reports_open_ports_and_never_passes_what_it_may_not_see(env):
    ca, c = Authority(env), env.cluster(nodes=2, groups=1, log_mib=8)
    files = ca.server_args()
    for n in c.nodes:
        n.extra = [*files, "--tls-port", str(n.port + SHIFT)]
    a = c.up().nodes[0]
    tls = {"shift": SHIFT, "SYNOD_CACERT": f"{ca.dir}/ca.crt"}
    report = until_report("both nodes answer over TLS", lambda r: not r.checks("unchecked"), env, [a], **tls)
    # All 20 days are left during the second in which the certificate was issued.
    expiring = [f for days in (19, 20) for f in report.find("warning", "tls", f"expires in {days}d")]
    expect(sorted(node for f in expiring for node in f["nodes"]) == [1, 2], report.text)
    expect(report.find("warning", "tolerance", "survive no failure"), report.text)

    for name, rules in (("nobody", ["+ping"]), ("metrics", ["+info"]), ("tenant", ["~mine:*", "+@all"])):
        expect(c.execute("ACL", "SETUSER", name, "on", ">secret", *rules) == b"OK")

    def as_user(name, password="secret"):
        return Report(env, [a], SYNOD_USER=name, SYNOD_PASSWORD=password, **tls)
    for report in (as_user("nobody"), as_user("tenant", "wrong")):
        expect(report.status == 4 and report.checks("unchecked") == CHECKS and not report.checks("ok"), report.text)
    report = as_user("metrics")
    expect(report.find("unchecked", "tolerance", "+synod|status") and not report.checks("ok"), report.text)
    report = as_user("tenant")
    expect(not report.checks("unchecked"), report.text)

    expect(c.execute("ACL", "SETUSER", "admin", "on", ">secret", "~*", "+@all") == b"OK" and as_user("admin").find("advice", "passwords"))
    guide = (pathlib.Path(__file__).parent / "../../docs/reference/status.md").read_text()
    (documented,) = [line for line in guide.splitlines() if line.startswith("ACL SETUSER doctor")]
    absent = {f"+synod|{name}" for name in ("history", "incidents") if not has_extension(name)}
    expect(c.execute(*(word for word in documented.split() if word not in absent)) == b"OK")
    expect(not as_user("doctor", "PASSWORD").checks("unchecked"), as_user("doctor", "PASSWORD").text)
    expect(c.execute("ACL", "SETUSER", "default", "-@all", "+ping") == b"OK")
    expect(as_user("admin").find("ok", "passwords"), "a default user without rights counts as open")


@scenario(backends=("epoll",))
def doctor_draws_no_conclusions_from_a_sentinel_port(env):
    require_extension("sentinel")
    c, port = env.cluster(nodes=1, groups=1, log_mib=8), free_ports(1)
    c.nodes[0].extra = ["--sentinel-port", str(port)]
    report = Report(env, c.up().nodes, shift=port - c.nodes[0].port)
    expect(report.checks("unchecked") == CHECKS and all("a Sentinel port" in f["detail"] for f in report.findings), report.text)


@scenario(tag="background")
def doctor_finds_a_node_that_other_machines_can_use_without_a_password(env):
    """The node listens on all addresses of a network namespace of its own."""
    isolate = ["unshare", "--net", "--map-root-user", "sh", "-c"]
    if not shutil.which("ip") or run([*isolate, "ip link set lo up"]).returncode:
        raise Skip("network namespaces are unavailable")
    ca = Authority(env)
    cert, key = ca.issue("client")
    both = pathlib.Path(env.dir, "client.pem")
    both.write_text(pathlib.Path(cert).read_text() + pathlib.Path(key).read_text())
    mutual = " ".join(ca.server_args(when="-days 90")) + " --tls-only yes --protected-mode no --peer 127.0.0.1:16379"

    def findings(options):
        login = {"SYNOD_CACERT": f"{ca.dir}/ca.crt", "SYNOD_CERT": str(both)} if "--tls" in options else {"SYNOD_PASSWORD": "secret"}
        done = run([*isolate, f"""ip link set lo up
            {env.synod} server --data $(mktemp -d -p {env.dir}) --listen 0.0.0.0:6379 --announce 127.0.0.1:6379 \
                --wal-segment-size 8 {options} >/dev/null 2>&1 &
            for i in $(seq 200); do {env.synod} status >/dev/null 2>&1 && break; sleep 0.1; done
            {env.synod} doctor --json; kill $!; wait"""], env={**os.environ, **login})
        return [(f["severity"], *f["checks"]) for f in json.loads(done.stdout)["findings"] if f["checks"] in (["passwords"], ["tls"])]
    for options, expected in (("", [("advice", "passwords"), ("ok", "tls")]),
                              ("--protected-mode no --peer 127.0.0.1:16379", [("critical", "passwords"), ("warning", "tls")]),
                              (mutual, [("critical", "passwords"), ("ok", "tls")]),
                              (mutual + " --tls-auth-clients yes", [("ok", "passwords"), ("ok", "tls")]),
                              ("--requirepass secret", [("warning", "tls"), ("ok", "passwords")]),
                              ("--requirepass secret --protected-mode no", [("warning", "tls"), ("ok", "passwords")]),
                              ("--requirepass secret --protected-mode no --peer 0.0.0.0:16379", [("critical", "passwords"), ("warning", "tls")])):
        found = findings(options)
        expect(found == expected, options, found)


@scenario(tag="background")
def doctor_names_the_node_with_the_wrong_clock(env):
    c = env.cluster(groups=1, log_mib=8)
    for n, seconds in zip(c.nodes, (0, -2, 600)):
        Clock(env, n).jump(seconds)
    c.up()
    until_report("both clocks are reported", lambda r: [(f["nodes"], f["text"].split()[5]) for f in r.find("warning", "clocks", "cluster's")]
                 == [([2], "behind"), ([3], "ahead")], env, c.nodes[:1])


def plant_markers(k, mark):
    """Sends the marker through every place in which a node could remember a client's text."""
    for command in (
            ("CONFIG", "SET", "slowlog-log-slower-than", 0, "migrate-targets", f"{mark}:1", *(("sentinel-master-names", mark) if has_extension("sentinel") else ())),
            ("ACL", "SETUSER", f"{mark}user", "on", f">{mark}pass", f"~{mark}*"),
            ("CLIENT", "SETNAME", f"{mark}client"), ("CLIENT", "SETINFO", "LIB-NAME", f"{mark}lib"),
            ("SET", f"{mark}key", f"{mark}value"), ("HSET", f"{mark}:hash", f"{mark}field", mark),
            ("SCRIPT", "LOAD", f"return '{mark}script'"), ("EVAL", f"redis.log(redis.LOG_WARNING, '{mark}log')", 0),
            ("FUNCTION", "LOAD", f"#!lua name={mark}lib\nredis.register_function('{mark}fn', function() return 1 end)"),
            ("FCALL", f"{mark}fn", 0), ("PUBLISH", f"{mark}channel", f"{mark}message"),
            *([("FT.CREATE", f"{mark}index", "PREFIX", 1, f"{mark}:", "SCHEMA", f"{mark}field", "TAG")] if has_extension("search") else []),
            ("JOB", "SUBMIT", f"{mark}job", "MAP", "COUNT", "MATCH", f"{mark}*")):
        reply = k.do(*command)
        expect(not isinstance(reply, Err), command, reply)
    for command in (("EVAL", f"return redis.error_reply('{mark.upper()} failed')", 0), (f"{mark}command",), ("AUTH", mark, mark),
                    ("EVAL", f"return redis.error_reply('OOM:{mark} failed')", 0)):
        expect(isinstance(k.do(*command), Err), command)


@scenario(limit=120)
def a_bundle_has_no_keys_values_or_secrets(env):
    mark, path = "zqmark", os.path.join(env.dir, "bundle.json")
    c = env.cluster(nodes=1, groups=2, log_mib=8, directory=os.path.join(env.dir, f"{mark}dir"))
    (n,) = c.nodes
    n.prefix = ["env", f"AWS_ACCESS_KEY_ID={mark}id", f"AWS_SECRET_ACCESS_KEY={mark}secret"]
    n.extra = ["--backup-target", f"s3://{mark}bucket/{mark}prefix", "--backup-s3-endpoint", "http://127.0.0.1:1"]
    c.up()
    with n.conn() as k, n.conn() as subscriber:
        subscriber.do("SUBSCRIBE", f"{mark}channel")
        plant_markers(k, mark)
        until(60, "the backup fails", lambda: mark in n.status()["cluster"]["backup"]["error"])
        expect(k.do("CONFIG", "SET", "requirepass", f"{mark}password") == b"OK")

    def report_with_hot_key():  # the counts of hot keys are sampled, and decay
        with n.conn() as k:
            expect(k.do("AUTH", f"{mark}password") == b"OK")
            calls = k.pipeline([("INCR", f"{mark}hot")] * 20000)[-1]
        report = Report(env, [n], "--bundle", path, "--timeout", "20s", SYNOD_PASSWORD=f"{mark}password")
        return f"{mark}hot" in report.text and (report, calls)
    report, calls = until(80, "the hot key is named", report_with_hot_key)
    expect(report.find("critical", "backup", f"{mark}bucket"), report.text)

    text = pathlib.Path(path).read_text()
    for form in (mark, mark.encode().hex(), base64.b64encode(mark.encode()).decode()):
        expect(form.lower() not in text.lower(), [line for line in text.splitlines() if form.lower() in line.lower()])
    bundle = json.loads(text)
    (node,) = bundle["nodes"]
    expect(len(bundle["findings"]) == len(report.findings) and len(node["status"]["groups"]) == 2, bundle["findings"])
    expect(f"calls={calls}," in node["info"]["cmdstat_incr"] and node["config"]["slowlog-log-slower-than"] == "0", node["info"])
    expect({"command": "incr", "count": calls}.items() <= next(row for row in node["slow_log"] if row["command"] == "incr").items())
    if has_extension("history"):
        expect("disk_free_bytes" in node["history_week"]["series"], node["history_week"])


@scenario(limit=120)
def the_slow_log_separates_computing_from_waiting_on_any_node(env):
    c = env.cluster(groups=2, log_mib=8).up()
    c.forward_reads()
    expect(c.execute("MSET", "a", "x" * 1500, "b", "y" * 1500) == b"OK")  # a and b are in different groups
    expect(c.execute("CONFIG", "SET", "slowlog-log-slower-than", 0) == b"OK")
    loop = "for i = 1, %d do end return redis.call('strlen', KEYS[1])"
    for n in c.nodes:  # as the leader, and as a node that forwards
        for command in (("EVAL", loop % 1000000, 1, "a"), ("EVAL", loop % 5000000, 1, "a"), ("EVAL", loop % 1000000, 2, "a", "b"),
                        ("LCS", "a", "a", "LEN"), ("LCS", "a", "b", "LEN"), ("DEBUG", "SLEEP", 0.05)):
            n.do("SLOWLOG", "RESET")
            c.execute(*command, node=n)
            reports = n.do("SYNOD", "GATHER", "SLOW")
            rows = [dict(zip(row[::2], row[1::2])) for row in dict(zip(reports[::2], reports[1::2]))[n.id]]
            (row,) = [row for row in rows if row[b"command"].startswith(command[0].lower().encode())]
            if command[0] == "DEBUG":
                expect(row[b"wait-us"] >= 40000, n.id, row)
            else:
                expect(row[b"compute-us"] >= 300, n.id, row)


if __name__ == "__main__":
    sys.exit(main())
