#!/usr/bin/env python3
"""How libraries find out what kind of server they have reached, on the client and Sentinel ports.

Usage: client_modes.py SYNOD

StackExchange.Redis cannot be installed from the project's package sources, so its handshake is
replayed. Predis connects with its example from docs/how-to/sentinel.md.
"""
import pathlib
import re
import ssl
import sys

sys.dont_write_bytecode = True  # keep __pycache__ out of the source tree
from authority import SHIFT, Authority
from harness import Conn, Err, Skip, expect, free_ports, main, run, scenario, until
from programs import tool

GUIDE = pathlib.Path(__file__).resolve().parents[3] / "docs/how-to/sentinel.md"
PREDIS = "/usr/share/php/Predis/Autoloader.php"


def pairs(reply):
    return dict(zip(reply[::2], reply[1::2]))


def mode_for_dotnet(conn, *first):
    """Returns the mode that StackExchange.Redis 2.x detects for a user without @admin."""
    *_, databases, _, _, server, nodes = conn.pipeline([*first, ("CONFIG", "GET", "databases"), ("SENTINEL", "MASTERS"),
                                                        ("INFO", "replication"), ("INFO", "server"), ("CLUSTER", "NODES")])
    expect(isinstance(databases, Err), databases)
    return re.search(rb"redis_mode:(\w+)", server)[1] if isinstance(nodes, Err) else b"cluster"


@scenario(backends=("epoll",), tag="ci")
def each_port_shows_the_mode_that_its_clients_need(env):
    ca, c = Authority(env), env.cluster(groups=1)
    tls, files = ssl.create_default_context(cafile=ca.dir / "ca.crt"), ca.server_args()
    ports = {n: free_ports(2) for n in c.nodes[:2]}  # the third node has no Sentinel port
    for n in c.nodes:
        n.extra = [*files, "--tls-port", str(n.port + SHIFT), "--tls-auth-clients", "no"]
        n.extra += ["--sentinel-port", str(ports[n]), "--tls-sentinel-port", str(ports[n] + 1)] if n in ports else []
    one, two, three = c.up().nodes
    admin, login = one.conn(), ("AUTH", "app", "secret")
    admin.do("ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-@admin", "+role")
    expect(admin.do("CONFIG", "SET", "requirepass", "other") == b"OK")

    expect(mode_for_dotnet(one.conn(), login) == b"standalone")

    def sentinels(conn):
        return {int(pairs(row)[b"port"]) for row in conn.do("SENTINEL", "SENTINELS", "mymaster")}
    until(20, "the peers are known", lambda: sentinels(admin) == {ports[two], three.port})
    listeners = []
    for secure in (0, 1):
        s = Conn((one.host, ports[one] + secure), tls=tls if secure else None)
        expect(s.do("SENTINEL", "MASTERS").startswith("NOAUTH"))
        expect(mode_for_dotnet(s, login) == pairs(s.do("HELLO", 2))[b"mode"] == b"sentinel")
        expect(s.do("ROLE") == [b"sentinel", [b"mymaster"]] and sentinels(s) == {ports[two] + secure})
        expect(b"master0:name=mymaster,status=ok" in s.do("INFO") and b"role:" not in s.do("INFO"))
        expect(int(s.do("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1]) - secure * SHIFT in {n.port for n in c.nodes})
        expect(s.do("SENTINEL", "FAILOVER", "mymaster").startswith("NOPERM"))
        for command in (("GET", "k"), ("MULTI",), ("IDEMPOTENT", "t", "SET", "k", 1), ("EVAL", "return 1", 0), ("PUBLISH", "c", "m")):
            expect("on the Sentinel port" in s.do(*command), command)
        expect(s.do("CLIENT", "SETNAME", "web") == s.do("CLIENT", "SETINFO", "lib-ver", "1") == b"OK")
        expect(s.do("CLIENT", "GETNAME") == b"web" and s.do("ACL", "WHOAMI") == b"app" and s.do("CLIENT", "ID") > 0)
        s.do("AUTH", "other")
        for command in (("CONFIG", "RESET", "maxmemory"), ("SLOWLOG", "RESET")):  # RESET itself is allowed
            expect("on the Sentinel port" in str(s.do(*command)), command)
        s.do("PSUBSCRIBE", "*")
        listeners.append(s)
    expect(b"# Sentinel" not in admin.do("INFO", "everything"))

    admin.do("PUBLISH", "private", "text")
    admin.do("CONFIG", "SET", "sentinel-close-clients", "yes")
    until(20, "the master changes", lambda: admin.do("SENTINEL", "FAILOVER", "mymaster") == b"OK")
    for s in listeners:
        while (channel := s.reply()[2]) != b"+switch-master":
            expect(channel != b"private", "a Sentinel port delivered an application's message")

    def in_cluster_mode():
        with two.conn() as conn:
            conn.pipeline([("AUTH", "other"), ("CONFIG", "SET", "cluster-clients", "app")])
            return mode_for_dotnet(conn, login) == b"cluster"
    until(20, "the setting selects cluster mode", in_cluster_mode)


@scenario(backends=("epoll",))
def predis_reads_and_writes_through_sentinel(env):
    if not pathlib.Path(PREDIS).exists():
        raise Skip("php-predis is not installed")
    c = env.cluster(groups=1)
    first = free_ports(3)
    for n in c.nodes:
        n.extra = ["--sentinel-port", str(first + n.number - 1)]
    admin = c.up().nodes[0].conn()
    admin.do("CONFIG", "SET", "requirepass", "secret")
    code = re.search(r"^### Predis\n.*?```php\n(.*?)^```", GUIDE.read_text(), re.M | re.S)[1]
    code = re.sub(r"10\.0\.0\.(\d):26379", lambda m: f"127.0.0.1:{first + int(m[1]) - 1}", code)
    script = f"require '{PREDIS}'; Predis\\Autoloader::register(); {code} echo (int)$client->get('n'), $client->incr('n');"
    for count, replicas in enumerate(("no", "yes")):
        admin.do("CONFIG", "SET", "sentinel-replica-role", replicas)
        until(20, "the master changes", lambda: admin.do("SENTINEL", "FAILOVER", "mymaster") == b"OK")
        output = run([tool("php"), "-d", "error_reporting=1", "-r", script], check=True).stdout
        expect(output == f"{count}{count + 1}", output)


if __name__ == "__main__":
    sys.exit(main())
