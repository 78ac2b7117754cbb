"""Applications that cause each kind of incident (docs/reference/incidents.md) on a cluster of three nodes.

Each has the name `bad-KIND`, and all their keys contain SECRET."""
import contextlib
import threading

from harness import Closed, expect

SECRET = "private"
KINDS = {"connections", "reconnects", "lock-holder", "maxmemory", "hot-key", "slow-script", "keys-loop", "slow-reader", "growing-queue"}


class BadClients:
    def __init__(self, env, cluster):
        self.nodes, self.stopping, self.threads, self.conns = cluster.nodes, threading.Event(), [], []
        env.cleanup(self.stop)
        expect(cluster.execute("ACL", "SETUSER", "tenant", "on", ">secret", "~*", "&*", "+@all", "-@admin") == b"OK")
        expect(cluster.execute("CONFIG", "SET", "maxclients", 100, "maxmemory-db1", "1mb") == b"OK")

    def connect(self, node, kind):
        k = self.nodes[node].conn()
        k.send("HELLO", 2, "AUTH", "tenant", "secret", "SETNAME", f"bad-{kind}")
        k.send("CLIENT", "SETINFO", "LIB-NAME", "badlib")
        return k

    def reconnect(self, node):
        for k in [self.connect(node, "reconnects") for _ in range(30)]:
            with k:
                k.reply(), k.reply()

    def keep(self, node, kind, *commands):
        self.conns.append(k := self.connect(node, kind))
        k.reply(), k.reply(), k.pipeline(commands)
        return k

    def repeat(self, pause_s, step):
        def loop():
            with contextlib.suppress(OSError, Closed):
                while not self.stopping.wait(pause_s):
                    step()
        self.threads.append(threading.Thread(target=loop, daemon=True))
        self.threads[-1].start()

    def repeat_commands(self, node, kind, pause_s, commands, first=()):
        k = self.keep(node, kind, *first)
        self.repeat(pause_s, lambda: k.pipeline(commands))

    def start(self):
        self.repeat_commands(0, "hot-key", 0.02, [("GET", f"{SECRET}:hot")] * 200)
        self.repeat(0.05, lambda: self.reconnect(0))
        self.keep(0, "lock-holder", ("BEGIN", "TIMEOUT", 600000), ("INCR", f"{SECRET}:lock"))
        self.repeat_commands(1, "victim", 0.1, [("INCR", f"{SECRET}:lock")])
        self.repeat_commands(1, "slow-script", 0.3, [("EVAL", "for i = 1, 1.5e7 do end", 1, f"{SECRET}:script")])
        self.repeat_commands(1, "keys-loop", 0.2, [("KEYS", f"{SECRET}:*")], first=[("SELECT", 2)])
        self.repeat_commands(1, "growing-queue", 0.2, [("MULTI",), ("RPUSH", f"{SECRET}:jobs", *range(50)), ("EXEC",)])
        self.keep(1, "slow-reader", ("SUBSCRIBE", SECRET))
        self.repeat_commands(1, "publisher", 0.1, [("PUBLISH", SECRET, b"m" * 100_000)])
        self.repeat_commands(2, "maxmemory", 0.2, [("APPEND", f"{SECRET}:log", b"v" * 8000)], first=[("SELECT", 1)])
        with contextlib.suppress(OSError, Closed):
            for _ in range(110):
                self.keep(2, "connections")
        return self

    def stop(self):
        self.stopping.set()
        for k in self.conns:
            k.close()
        for thread in self.threads:
            thread.join()
