"""A TCP proxy that loses chosen requests or replies.

A client queues faults with ECHO "FAULT kind:WORD ...". The first fault in the queue hits the next
request that contains its WORD. The first three kinds close the client's connection:

  lose-request  The node does not receive the request.
  lose-reply    The node completes the request first.
  delay         The node receives the request just after the next request with a token.
  oom           The proxy replies -OOM, and the node does not receive the request.
  full, error   The same, with the error at maxclients or with another one.
  budget, loading, no-leader, down, conflict, expired
                The same, with a node's error for that cause.
  none          The request passes, so that the next fault hits a later one.
"""
import contextlib
import re
import select
import socket
import threading

from harness import Conn

REPLIES = {b"oom": b"-OOM rejected by the proxy\r\n", b"full": b"-ERR max number of clients reached\r\n",
           b"error": b"-ERR rejected by the proxy\r\n",
           b"budget": b"-OOM this node has used up its memory budget (node-memory)\r\n",
           b"loading": b"-LOADING rejected by the proxy\r\n",
           b"no-leader": b"-TXNABORT one of its commands timed out after 10 s while it waited for a leader\r\n",
           b"down": b"-CLUSTERDOWN rejected by the proxy\r\n",
           b"expired": b"-ERR the idempotency token has expired\r\n",
           b"conflict": b"-TXNABORT it lost a lock conflict with an older transaction or command\r\n"}


class LossyProxy:
    def __init__(self, env, node):
        self.node, self.faults, self.delayed = node, [], []
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        env.cleanup(self.listener.close)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, client):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError), client, Conn(self.node.address, timeout=60) as server:
            while True:
                source = select.select([client, server.sock], [], [])[0][0]
                if not (data := source.recv(1 << 20)):
                    return
                if source is server.sock:
                    client.sendall(data)
                elif not self.forward(data, client, server):
                    return

    def forward(self, data, client, server):
        """Returns false to close the connection."""
        kind = b"none"
        if queued := re.search(rb"FAULT (.*)\r\n", data):
            self.faults += [fault.split(b":") for fault in queued[1].split()]
        elif self.faults and self.faults[0][1] in data:
            kind = self.faults.pop(0)[0]
        if kind in REPLIES:
            client.sendall(REPLIES[kind] * (1 + data.count(b"\r\n*")))
        elif kind == b"delay":
            self.delayed.append((server.sock.dup(), data))
        elif kind == b"lose-reply":
            server.raw(data)
            finish(server.sock)
        elif kind == b"none":
            server.raw(data)
            if self.delayed and b"IDEMPOTENT" in data:
                late, request = self.delayed.pop()
                with late:
                    late.sendall(request)
                    finish(late)
        return kind == b"none" or kind in REPLIES


def finish(sock):
    """Discards the replies to all requests that were sent."""
    sock.sendall(b"ECHO end-of-replies\r\n")
    replies = b""
    while b"end-of-replies" not in replies and (data := sock.recv(1 << 16)):
        replies += data
