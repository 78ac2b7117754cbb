// The connections of a Client, and the rules for retrying a request on them. ioredis never
// reconnects (tests/assumptions/ioredis-reconnect-forgets-watch.sh) or resends on these connections.
"use strict";
const { randomUUID } = require("node:crypto");
const { setTimeout: sleep } = require("node:timers/promises");
const { Redis, ReplyError } = require("ioredis");

const REPLY_TIMEOUT_MS = 15000; // longer than the 10 s for which a node waits for a leader
const CONNECT_TIMEOUT_MS = 3000;
const TIMER_MS_MAX = 2 ** 31 - 1;
const TOKEN_SPARE_MS = 30000; // a token outlives its request's retry period by this much
const TOKEN_LIFETIME_MS_MAX = 3000000; // synod never drops the reply of a token under an hour
const CLOCK_AGE_MS_MAX = 60000; // after this time, a pool reads the cluster's clock again
const FAILOVER_MS_MAX = 5000; // a request that has failed for longer blames its node
const IDLE_MAX = 32;
const TRANSIENT_CODES = ["TRYAGAIN", "CLUSTERDOWN", "UNKNOWN", "TXNABORT", "IOERR", "LOADING"];
const TOO_MANY_CLIENTS = "ERR max number of clients";
// These errors hold for all attempts of a request, because the node stores them under the token, or
// because the arguments cause them. Any other error may concern only one attempt.
const FINAL_ERRORS = new RegExp("^(ERR )?("
  + "WRONGTYPE |NOGROUP |BUSYGROUP |BUSYKEY |(hash )?value is |increment |no such key"
  + "|index out of range|The ID specified in XADD|the reply .* for an idempotency token"
  + "|syntax error|wrong number of arguments|Invalid (command|number of arguments|arguments)"
  + "|The command has no key arguments|(this |a .* with )?IDEMPOTENT )");
const URL_PARTS = /^(?:redis(s?):\/\/)?(?:([^:@/]*):([^/]*)@)?([^@/]+)(?:\/(\d*))?$/;
const ADDRESS = /^(?:\[([\da-f:.]+)\]|([\w.-]+)):(\d{1,5})$/i;

class SynodError extends Error {
  get name() { return this.constructor.name; }
}
class Unavailable extends SynodError {}
class OutcomeUnknown extends SynodError {}

// Returns the first word of an error reply, or null if the error is not a reply.
const codeOf = (error) => (error instanceof ReplyError ? error.message.split(" ")[0] : null);
// Returns true if a request that was sent may have been applied despite the error (G5).
const isUncertain = (error) => [null, "UNKNOWN"].includes(codeOf(error));
const isTokenExpired = (error) => error.message.includes("the idempotency token has expired");
const isRetryable = (error) => (codeOf(error)
  ? TRANSIENT_CODES.includes(codeOf(error)) || error.message.startsWith(TOO_MANY_CLIENTS)
    || isTokenExpired(error)
  : !(error instanceof SynodError || /CERT|_SIGNATURE/.test(error.code)));

// Returns true if another node may not have this error. A conflict would occur at any node. So
// would the errors of a failover, whose failed leader may well be the next address.
function blamesNode(error, retries) {
  if (["ETIMEDOUT", "CLUSTERDOWN", "LOADING", "IOERR"].includes(codeOf(error) ?? error.code)) {
    return true;
  }
  return isRetryable(error)
    ? retries.ageMs > FAILOVER_MS_MAX && !/conflict|a writer waited/.test(error.message)
    : /^OOM .*memory budget/.test(error.message);
}

// An idempotency token with a deadline, after which synod rejects every copy of its request.
class Token {
  name = randomUUID();
  #client;
  #deadlineMs;

  constructor(client) { this.#client = client; }

  // Returns the prefix of a request. The lifetime starts again unless `mayBeUsed`.
  words(mayBeUsed = true) {
    if (!(mayBeUsed && this.#deadlineMs)) {
      const lifetimeMs = Math.min(this.#client._retryMs + TOKEN_SPARE_MS, TOKEN_LIFETIME_MS_MAX);
      this.#deadlineMs = Math.round(this.#client._pool.timeMs + lifetimeMs);
    }
    return ["IDEMPOTENT", this.name, "PXAT", this.#deadlineMs];
  }
}

// Paces and ends the retries of one request. `name` describes the request in errors.
class Retries {
  #pauseMs = 5;
  #startedAt = performance.now();

  constructor(name, retryMs, { uncertain = false } = {}) {
    this.name = name;
    this.retryMs = retryMs;
    this.uncertain = uncertain;
  }

  get ageMs() { return performance.now() - this.#startedAt; }

  // Does not count the time for which a blocking command has waited for data.
  exclude(waitedMs) { this.#startedAt += waitedMs; }

  unknown(cause) {
    return new OutcomeUnknown(`${this.name} may or may not have been applied; read its keys before `
      + `you repeat it (last error: ${cause.message})`, { cause });
  }

  // Resolves when the request should be sent again after `cause`. Otherwise rejects.
  async pause(cause) {
    if (isRetryable(cause) && !(this.uncertain && isTokenExpired(cause))) {
      await sleep(Math.random() * this.#pauseMs);
      this.#pauseMs = Math.min(2 * this.#pauseMs, 500);
      if (this.ageMs < this.retryMs) return;
    } else if (!this.uncertain || FINAL_ERRORS.test(cause.message)) {
      throw cause;
    }
    if (this.uncertain) throw this.unknown(cause);
    throw new Unavailable(`${this.name} was not applied, and its retries have ended; check `
      + `\`synod status\` (last error: ${cause.message})`, { cause });
  }
}

function parseUrl(url, { username, password, db, tls }) {
  const parts = URL_PARTS.exec(url);
  const nodes = parts?.[4].split(",").map((address) => ADDRESS.exec(address));
  if (!nodes?.every(Boolean)) { // the message omits the URL, because it may contain a password
    throw new SynodError("invalid URL; use redis://HOST:PORT, or in full "
      + "redis[s]://USER:PASSWORD@HOST:PORT,HOST:PORT/DB");
  }
  if (tls && !parts[1]) {
    throw new SynodError("TLS options were given for a URL without TLS; start it with rediss://");
  }
  username ||= decodeURIComponent(parts[2] ?? "");
  password ||= decodeURIComponent(parts[3] ?? "");
  db ??= Number(parts[5] ?? 0);
  return {
    nodes: nodes.map((node) => ({ host: node[1] ?? node[2], port: Number(node[3]) })),
    clock: { offsetMs: 0, dueAt: 0 }, // the cluster's time minus Date.now(), and its next reading
    tls: parts[1] ? tls ?? {} : undefined,
    handshake: [password && ["AUTH", username || "default", password], db && ["SELECT", db]]
      .filter(Boolean),
  };
}

// One socket. Once it has failed, all requests on it fail.
class Connection {
  users = 0; // the callers that have taken it from the pool
  #redis;
  #failure = null;
  #inFlight = 0;
  #timer = null; // restarts with each reply, because a long backlog is not a failure

  // A frozen node's kernel still accepts connections, so the handshake has a shorter timeout.
  constructor(node, cluster, timeoutMs, handshakeMs = CONNECT_TIMEOUT_MS) {
    const { tls, handshake } = cluster;
    this.node = node;
    this.cluster = cluster;
    this.timeoutMs = handshakeMs;
    this.#redis = new Redis({
      ...node, tls, protocol: 2, lazyConnect: true, retryStrategy: null, enableOfflineQueue: false,
      enableReadyCheck: false, disableClientInfo: true, maintNotifications: "disabled",
      connectTimeout: CONNECT_TIMEOUT_MS, disconnectTimeout: 0, keepAlive: 15000,
    }).on("error", (error) => this.close(error));
    // With ioredis's own handshake, a rejected SELECT would leave the connection in database 0
    // (tests/assumptions/ioredis-rejected-select-writes-to-db0.sh).
    this.ready = this.#redis.connect().then(async () => {
      await this.sendAll(handshake);
      // If MULTI were denied later, the commands behind it would run one by one.
      await this.sendAll([["MULTI"], ["DISCARD"]]);
      await this.readClock();
      this.timeoutMs = timeoutMs;
    }).catch((error) => {
      this.close(error);
      throw this.#failure;
    });
  }

  get isOpen() { return !this.#failure && this.#redis.status !== "end"; }

  // Resolves to the reply, with buffers for strings. words[0] must be in upper case, because
  // ioredis converts the arguments and replies of some commands in lower case.
  async send(words, blockMs = 0) {
    if (this.#failure) throw this.#failure;
    const waitMs = this.timeoutMs + blockMs;
    if (this.#inFlight++ === 0) {
      this.#timer = waitMs > TIMER_MS_MAX ? null : setTimeout(() => this.close(Object.assign(
        new Error(`no reply from ${this.node.host}:${this.node.port} within ${waitMs} ms`),
        { code: "ETIMEDOUT" })), waitMs);
    }
    const probes = blockMs && setInterval(() => this.#probe(), this.timeoutMs);
    try {
      return await this.#redis.callBuffer(words[0], words.slice(1));
    } catch (error) {
      throw codeOf(error) ? error : this.#failure ?? error;
    } finally {
      if (--this.#inFlight) this.#timer?.refresh();
      else clearTimeout(this.#timer);
      clearInterval(probes);
    }
  }

  // Reads the cluster's clock. The offset stays if the node rejects TIME.
  async readClock() {
    const { clock } = this.cluster;
    clock.dueAt = performance.now() + CLOCK_AGE_MS_MAX;
    await this.send(["TIME"]).then(([seconds, micros]) => {
      clock.offsetMs = Number(seconds) * 1000 + Number(micros) / 1000 - Date.now();
    }, (error) => {
      if (!codeOf(error)) throw error;
    });
  }

  // A frozen node keeps its connections open. While a command blocks, the node must therefore
  // complete a handshake now and then, or reject it.
  #probe() {
    const probe = new Connection(this.node, this.cluster, this.timeoutMs, this.timeoutMs);
    probe.ready.then(() => probe.close(), (error) => {
      if (error.code === "ETIMEDOUT") this.close(error);
    });
  }

  // Sends the commands as a pipeline. After all replies, rejects with the first error, unless the
  // last reply was lost.
  async sendAll(commands) {
    const results = await Promise.allSettled(commands.map((words) => this.send(words)));
    const errors = results.filter((r) => r.status === "rejected").map((r) => r.reason);
    if (errors.length) throw errors.find((error) => !codeOf(error)) ?? errors[0];
    return results.map((r) => r.value);
  }

  close(cause = new Error("the connection was closed")) {
    if (this.isOpen) this.#redis.disconnect();
    this.#failure ??= cause;
  }
}

// Connections to one node, which is replaced by the next address when it fails.
class Pool {
  #at = 0;
  #idle = [];
  #all = new Set();
  #shared = null;
  closed = false;

  constructor(cluster, timeoutMs) {
    this.cluster = cluster;
    this.timeoutMs = timeoutMs;
  }

  // The cluster's Unix time. Unlike performance.now(), Date.now() advances during a suspend.
  get timeMs() { return Date.now() + this.cluster.clock.offsetMs; }

  // Resolves to a connection, which the caller must pass to giveBack. Unless it is `exclusive`,
  // other requests use the connection at the same time.
  async take(exclusive) {
    if (this.closed) throw new SynodError("the client is closed");
    const node = this.cluster.nodes[this.#at];
    let connection = exclusive ? this.#idle.pop() : this.#shared;
    if (!connection?.isOpen || (exclusive && connection.node !== node)) {
      connection?.close();
      connection = new Connection(node, this.cluster, this.timeoutMs);
      for (const old of this.#all) if (!old.isOpen) this.#all.delete(old);
      this.#all.add(connection);
      connection.exclusive = exclusive;
      if (!exclusive) this.#shared = connection;
    }
    connection.users++;
    await connection.ready.catch((error) => {
      this.#leave(connection);
      throw error;
    });
    if (performance.now() >= this.cluster.clock.dueAt) {
      const read = connection.readClock().catch(() => {});
      if (exclusive) await read; // on a shared connection, later requests would pass this one
    }
    return connection;
  }

  // Keeps the connection unless `error`, the failure of its last request, has spoiled it.
  giveBack(connection, error, retries) {
    connection.users--;
    if (error && isTokenExpired(error)) this.cluster.clock.dueAt = 0;
    if (error && blamesNode(error, retries)) this.#leave(connection);
    if (error && [null, "UNKNOWN", "CLUSTERDOWN"].includes(codeOf(error))) {
      connection.close();
    } else if (connection.exclusive) {
      if (this.#idle.push(connection) > IDLE_MAX) this.#idle.shift().close();
    } else if (connection !== this.#shared && !connection.users) {
      connection.close(); // closing it earlier would lose the replies of its other users
    }
  }

  // Resolves to request(connection), with retries. A request that is not `repeatable` is retried
  // only while it certainly was not applied.
  async run(retries, request, { repeatable = true, exclusive = false, blockMs = 0 } = {}) {
    for (;;) {
      let connection, sentAt;
      try {
        connection = await this.take(exclusive);
        sentAt = performance.now();
        const reply = await request(connection);
        this.giveBack(connection);
        return reply;
      } catch (error) {
        if (connection) this.giveBack(connection, error, retries);
        if (retries.uncertain && !connection && !isRetryable(error)) throw retries.unknown(error);
        if (connection && isUncertain(error)) {
          retries.uncertain = true;
          if (!repeatable) throw retries.unknown(error);
        }
        if (sentAt && repeatable) retries.exclude(Math.min(performance.now() - sentAt, blockMs));
        await retries.pause(error);
      }
    }
  }

  close() {
    this.closed = true;
    for (const connection of this.#all) connection.close(new SynodError("the client is closed"));
  }

  #leave(connection) {
    const { nodes } = this.cluster;
    if (connection.node === nodes[this.#at]) this.#at = (this.#at + 1) % nodes.length;
    if (connection === this.#shared && connection.node !== nodes[this.#at]) this.#shared = null;
  }
}

module.exports = { CONNECT_TIMEOUT_MS, REPLY_TIMEOUT_MS, OutcomeUnknown, Pool, Retries, SynodError,
  Token, Unavailable, codeOf, isRetryable, isUncertain, parseUrl };
