"""The address of a cluster, and connections that move to another node when one fails."""
import re
import time
from urllib.parse import unquote

import redis
from redis import exceptions

RETRY_S = 30  # how long a request is retried while every node fails
REPLY_TIMEOUT_S = 15  # longer than the 10 s for which a node waits for a leader
CONNECT_TIMEOUT_S = 3
# Error codes after which a retry can succeed (docs/reference/errors.md).
TRANSIENT_CODES = ("TRYAGAIN", "CLUSTERDOWN", "UNKNOWN", "TXNABORT", "IOERR")
RESP2 = {"protocol": 2} if redis.VERSION[0] >= 5 else {}
URL = re.compile(r"(?:redis(?P<tls>s?)://)?(?:(?P<user>[^:@/]*):(?P<password>[^/]*)@)?"
                 r"(?P<nodes>[^@/]+)(?:/(?P<db>\d*))?")
ADDRESS = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[\w.-]+):\d{1,5}")


class SynodError(Exception):
    """A failure with a one-line message for the user."""


class Rejected(SynodError):
    """A node rejected a request for a reason that a retry does not change."""

    def __init__(self, message, reply=""):
        super().__init__(message)
        self.reply = reply


class Retry(Exception):
    """Raised by a request to have Session.run repeat it at the next node."""


class Cluster:
    """The settings for connecting to a cluster. They hold no connection and can be pickled.

    `url` is [redis[s]://][[USER]:PASSWORD@]HOST:PORT[,HOST:PORT...][/DB]. The other arguments
    override its parts. TLS verifies each node's certificate and name against `tls_ca_cert` and the
    system's authorities. The files must exist on every machine that connects.
    """

    def __init__(self, url, *, user=None, password=None, db=None,
                 tls_ca_cert=None, tls_cert=None, tls_key=None):
        parts = URL.fullmatch(url)
        if not parts or not all(ADDRESS.fullmatch(a) for a in parts["nodes"].split(",")):
            # The message omits the URL, because it may contain a password.
            raise SynodError("invalid URL; use redis://HOST:PORT, or in full "
                             "redis[s]://USER:PASSWORD@HOST:PORT,HOST:PORT/DB")
        if (tls_ca_cert or tls_cert or tls_key) and not parts["tls"]:
            raise SynodError("TLS files were given for a URL without TLS; start it with rediss://")
        self.addresses = parts["nodes"].split(",")
        self.db = int(parts["db"] or 0) if db is None else db
        self._user = user or unquote(parts["user"] or "") or None
        self._password = password or unquote(parts["password"] or "") or None
        self._tls = None
        if parts["tls"]:
            self._tls = {"ssl_ca_certs": tls_ca_cert, "ssl_certfile": tls_cert,
                         "ssl_keyfile": tls_key, "ssl_cert_reqs": "required",
                         "ssl_check_hostname": True}

    def connection(self, address, **overrides):
        """Returns a connection to HOST:PORT that is opened at its first use. `overrides` are
        arguments of redis.Connection.
        """
        host, _, port = address.rpartition(":")
        settings = {"host": host.strip("[]"), "port": int(port), "db": self.db,
                    "username": self._user, "password": self._password,
                    "socket_timeout": REPLY_TIMEOUT_S, "socket_connect_timeout": CONNECT_TIMEOUT_S}
        settings.update(RESP2, **overrides)
        if self._tls:
            return redis.SSLConnection(**settings, **self._tls)
        return redis.Connection(**settings)


def is_transient(error):
    if isinstance(error, exceptions.AuthenticationError):  # a subclass of ConnectionError
        return False
    if isinstance(error, (exceptions.TryAgainError, exceptions.ClusterDownError)):
        return True
    if isinstance(error, redis.ResponseError):
        return str(error).partition(" ")[0] in TRANSIENT_CODES
    return "CERTIFICATE_VERIFY_FAILED" not in str(error)


def exchange(connection, *commands):
    """Sends the commands as a pipeline and returns their replies. Raises the first error reply,
    which leaves the connection unusable.
    """
    connection.send_packed_command(connection.pack_commands(commands))
    return [connection.read_response() for _ in commands]


def cluster_time_s(connection):
    """Returns the cluster's Unix time, or this machine's if the node rejects TIME."""
    try:
        seconds, micros = exchange(connection, ("TIME",))[0]
    except redis.ResponseError:
        return time.time()
    return int(seconds) + int(micros) / 1e6


class Session:
    """One connection to the first of `addresses` that works, for use by one thread."""

    def __init__(self, cluster, addresses=None):
        self.cluster = cluster
        self.addresses = list(addresses or cluster.addresses)  # the current node is first
        self._connection = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        if self._connection:
            self._connection.disconnect()
        self._connection = None

    def run(self, name, request, retry_s=RETRY_S):
        """Returns request(connection), which must be safe to repeat. Tries the nodes in turn.

        Raises Rejected on a permanent error. Raises SynodError once every node has failed and
        retry_s seconds have passed. `name` describes the request in these errors.
        """
        end, failures = time.monotonic() + retry_s, 0
        while True:
            address = self.addresses[0]
            try:
                self._connection = self._connection or self.cluster.connection(address)
                return request(self._connection)
            except (redis.RedisError, OSError, Retry) as error:
                self.close()
                if not is_transient(error):
                    raise Rejected(f"{name} failed at {address}: {error}", str(error)) from None
                failures += 1
                if failures >= len(self.addresses) and time.monotonic() >= end:
                    nodes = ", ".join(self.addresses)
                    raise SynodError(f"{name} failed at {nodes}: {error}") from None
            self.addresses.append(self.addresses.pop(0))
            if failures % len(self.addresses) == 0:
                time.sleep(0.1)

    def call(self, *command, retry_s=RETRY_S):
        """Runs one command that is safe to repeat, and returns its reply."""
        name = " ".join(map(str, command[:2]))
        return self.run(name, lambda connection: exchange(connection, command)[0], retry_s)
