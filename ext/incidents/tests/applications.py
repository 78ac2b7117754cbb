#!/usr/bin/env python3
"""The doctor, the history and the alerts name the applications that cause incidents.

Usage: applications.py SYNOD
"""
import json
import pathlib
import re
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from bad_clients import KINDS, SECRET, BadClients
from harness import expect, has_extension, main, run, scenario, until
from prometheus import Prometheus, with_http

ONCE = ("epoll",)


def printed(env, node):
    return run([env.synod, "history", "--at", f"{node.host}:{node.port}"], check=True).stdout


@scenario(backends=ONCE, limit=300, tag="slow", real_timers=True)
def doctor_and_the_history_name_the_client_behind_each_incident_of_an_application(env):
    c = env.cluster(nodes=3, groups=4, log_mib=8).up()
    full = c.nodes[2]  # it reaches maxclients
    bad, found = BadClients(env, c).start(), {}

    def doctor_has_named_all():
        text = run([env.synod, "doctor", "--json", "--at", f"{full.host}:{full.port}"]).stdout
        for f in json.loads(text)["findings"]:
            for kind in KINDS:
                if f"name=bad-{kind} user=tenant lib=badlib" in f["detail"] and f["severity"] in ("warning", "critical") and f["fix"]:
                    found[kind] = f
        expect(set(found) == KINDS, KINDS - set(found), text)
        return True
    until(150, "doctor has named every client", doctor_has_named_all, pause=2)
    expect(all(SECRET in found[kind]["detail"] for kind in ("hot-key", "lock-holder", "growing-queue")), found)
    expect(run([env.synod, "status", "--at", f"{full.host}:{full.port}"]).returncode == 0)

    bad.stop()
    expect(c.execute("FLUSHALL") == b"OK")
    until(60, "all incidents have ended", lambda: all(n.do("SYNOD", "INCIDENTS") == [] for n in c.nodes), pause=1)
    if not has_extension("history"):
        return
    logs = "".join(n.log_text() for n in c.nodes)
    for n in c.nodes:
        n.kill()
        expect(SECRET.encode() not in pathlib.Path(n.dir, "history").read_bytes() and SECRET not in logs, "a key is on record")
    for n in c.nodes:
        n.start()
    c.wait_ready()
    text = until(20, "all nodes print their history", lambda: (t := printed(env, full)).count("this node started") >= 6 and t)
    for kind in KINDS:
        expect(re.search(rf"node \d +{kind} .*\n +client addr=[\d.]+:\d+ name=bad-{kind} user=tenant lib=badlib", text), kind, text)
        expect(re.search(rf"incident {kind} .*name=bad-{kind}", logs), kind, logs)


@scenario(backends=ONCE, limit=240, tag="background")
def the_alerts_about_applications_fire(env):
    c = with_http(env.cluster(nodes=3, groups=1, log_mib=8)).up()
    prometheus, fired = Prometheus(env, c.nodes), set()
    wanted = KINDS | {"SynodClientIncident"}
    BadClients(env, c).start()
    until(180, "all these alerts have fired", lambda: fired.update(prometheus.firing()) or expect(wanted <= fired, wanted - fired) or True, 0.5)


if __name__ == "__main__":
    sys.exit(main())
