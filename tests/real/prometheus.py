"""Runs Prometheus with the shipped alert rules against the nodes of a scenario."""
import json
import pathlib
import re
import subprocess
import urllib.error
import urllib.parse
import urllib.request

from harness import die_with_parent, free_ports, until
from programs import tool

ALERTS = pathlib.Path(__file__).parent / "../../deploy/alerts.yml"
PANELS = {panel["title"]: panel for panel in json.loads(ALERTS.with_name("grafana.json").read_text())["panels"]}
OUTAGE_ALERTS = {"node-down", "outage", "SynodClusterAbsent"}


def http(address, path):
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/{path}", timeout=5) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, ""


def http_address(n):
    return f"{n.host}:{n.port + 1000}"


def with_http(c):
    for n in c.nodes:
        n.extra += ["--http", http_address(n)]
    return c


class Prometheus:
    """Scrapes the nodes every second and evaluates the shipped expressions. Only their waiting times and ranges are shortened."""

    def __init__(self, env, nodes, edit=lambda rules: rules):
        tool("prometheus")
        self.address = f"127.0.0.1:{free_ports(1)}"
        rules, config = pathlib.Path(env.dir, "alerts.yml"), pathlib.Path(env.dir, "prometheus.yml")
        rules.write_text(re.sub(r"\[\d+[mhd]\]", "[20s]", re.sub(r"for: [1-9]\w+", "for: 3s", edit(ALERTS.read_text()))))
        config.write_text(json.dumps({"global": {"scrape_interval": "1s", "evaluation_interval": "1s"}, "rule_files": [str(rules)],
                                      "scrape_configs": [{"job_name": "synod", "static_configs": [{"targets": [http_address(n) for n in nodes]}]}]}))
        process = subprocess.Popen(["prometheus", f"--config.file={config}", f"--storage.tsdb.path={env.dir}/tsdb", f"--web.listen-address={self.address}"],
                                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, preexec_fn=die_with_parent)
        env.cleanup(lambda: (process.kill(), process.wait()))
        until(60, "Prometheus has scraped every node", lambda: len(self.execute("query?query=count_over_time(redis_up[1m])%3E1")["result"]) == len(nodes), 0.5)

    def execute(self, path):
        return json.loads(http(self.address, f"api/v1/{path}")[1])["data"]

    def panel(self, title):
        """Returns the present value of each line of a panel of the shipped dashboard, by its legend."""
        [target] = PANELS[title]["targets"]
        query = urllib.parse.quote(target["expr"].replace("$__rate_interval", "20s"))
        return {re.sub(r"{{(\w+)}}", lambda label: line["metric"][label[1]], target["legendFormat"]): float(line["value"][1])
                for line in self.execute(f"query?query={query}")["result"]}

    def firing(self):
        """An alert about a finding appears as the finding's id."""
        return {a["labels"].get("finding", a["labels"]["alertname"]) for a in self.execute("alerts")["alerts"] if a["state"] == "firing"}

    def expect_outage_alerts(self, *names):
        until(60, f"the outage alerts are exactly {names}", lambda: self.firing() & OUTAGE_ALERTS == set(names), 0.5)

    def expect_fires(self, name, provoke, keep_up=lambda: None):
        until(60, f"{name} is quiet before its fault", lambda: name not in self.firing(), 0.5)
        provoke()
        until(60, f"{name} fires", lambda: (keep_up(), name in self.firing())[1], 0.5)
