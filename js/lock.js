// A lock with renewal and a fencing token. docs/internals/libraries.md has the protocol, which the
// Python package and `synod lock` share.
"use strict";
const { randomUUID } = require("node:crypto");
const { hostname } = require("node:os");
const { setTimeout: sleep } = require("node:timers/promises");
const { OutcomeUnknown, Retries, SynodError, Unavailable } = require("./pool");

const TTL_MS = 15000;
const TTL_MS_MAX = 24 * 3600 * 1000;
const RENEW_SHARE = 0.2; // of the TTL, between renewals
const VALID_SHARE = 0.9; // of the TTL, for which a renewal is trusted; the rest covers clock errors
const POLL_MS = 100;
const SCRIPT = `\
local verb, owner = ARGV[1], redis.call('HGET', KEYS[1], 'owner')
if owner ~= ARGV[2] and (owner or verb ~= 'acquire') then return 0 end
if verb == 'release' then return redis.call('HDEL', KEYS[1], 'owner') end
local last = tonumber(redis.call('HGET', KEYS[1], 'token') or 0)
if owner then
  redis.call('HPEXPIRE', KEYS[1], ARGV[3], 'GT', 'FIELDS', 1, 'owner')
  return last
end
redis.call('HSETEX', KEYS[1], 'PX', ARGV[3], 'FIELDS', 1, 'owner', ARGV[2])
local now = redis.call('HPEXPIRETIME', KEYS[1], 'FIELDS', 1, 'owner')[1] - ARGV[3]
return redis.call('HINCRBY', KEYS[1], 'token', math.max(1, now * 1000 - last))
`;

class LockTimeout extends SynodError {}
class LockLost extends SynodError {}

class Lock {
  #client; #ttlMs; #owner; #timer;
  #validUntil = 0;
  #ended = new AbortController();
  #released = null;
  signal = this.#ended.signal;
  token = 0;

  constructor(client, name, ttlMs, label) {
    this.name = name;
    this.#client = client;
    this.#ttlMs = ttlMs;
    this.#owner = `${randomUUID()} ${label || `${hostname()}:${process.pid}`}`;
  }

  static async acquire(client, name, { ttlMs = TTL_MS, waitMs = Infinity, label, signal } = {}) {
    if (!(ttlMs >= 1000 && ttlMs <= TTL_MS_MAX)) {
      throw new RangeError(`ttlMs must be from 1000 to ${TTL_MS_MAX} ms`);
    }
    const lock = new Lock(client, name, Math.round(ttlMs), label), end = performance.now() + waitMs;
    for (;; await sleep(POLL_MS * (0.5 + Math.random()))) {
      signal?.throwIfAborted();
      let cause;
      try {
        const { token, sent } = await lock.#call("acquire", ttlMs * RENEW_SHARE);
        if (token && performance.now() - sent < ttlMs / 2) {
          lock.token = token;
          lock.#extend(sent);
          lock.#renew();
          return lock;
        }
        cause = token ? "the reply came too late" : "another client holds it";
      } catch (error) {
        if (!(error instanceof Unavailable || error instanceof OutcomeUnknown)) throw error;
        cause = error.cause.message;
      }
      if (performance.now() >= end) {
        throw new LockTimeout(`lock '${name}' was not acquired within ${waitMs} ms: ${cause}`);
      }
    }
  }

  // Reads the clock, because the timer has not fired yet just after a pause.
  get held() {
    if (performance.now() >= this.#validUntil) this.#end();
    return !this.signal.aborted;
  }

  get _wasLost() { return !this.held && !this.#released; }

  // An earlier read would block renewals and waiters, which then abort the transaction.
  async check(tx) {
    tx._beforeCommit.push(async () => {
      const [owner, token] = await tx.hmget(this.name, "owner", "token");
      if (owner !== this.#owner || Number(token) !== this.token) throw this.#lost();
    });
  }

  async release() {
    this.#released ??= this.#call("release", this.#ttlMs * RENEW_SHARE).catch(() => {});
    this.#end();
    await this.#released;
  }

  #lost() {
    return new LockLost(`lock '${this.name}' with token ${this.token} is no longer held; stop the `
      + "work that it protects");
  }

  #end() {
    clearTimeout(this.#timer);
    if (!this.signal.aborted) this.#ended.abort(this.#lost());
  }

  #extend(sent) {
    this.#validUntil = sent + this.#ttlMs * VALID_SHARE;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#end(), this.#validUntil - performance.now());
  }

  // Resolves to the script's reply, and the time at which the request with that reply was sent.
  #call(verb, retryMs) {
    const words = ["EVAL", SCRIPT, 1, this.name, verb, this.#owner, this.#ttlMs];
    return this.#client._lockPool.run(new Retries(`${verb} of lock '${this.name}'`, retryMs),
      async (connection) => ({ sent: performance.now(), token: await connection.send(words) }),
      { exclusive: true });
  }

  async #renew() {
    for (let failed = false; ;) {
      const pauseMs = failed ? POLL_MS : this.#ttlMs * RENEW_SHARE;
      await sleep(pauseMs, null, { signal: this.signal }).catch(() => {});
      if (!this.held) return;
      const reply = await this.#call("renew", 0).catch(() => null);
      failed = !reply;
      if (reply ? reply.token !== this.token : this.#client._lockPool.closed) this.#end();
      else if (reply && this.held) this.#extend(reply.sent);
    }
  }
}

module.exports = { Lock, LockLost, LockTimeout };
