// A client whose writes are retried across failovers and applied exactly once. index.d.ts
// documents the interface.
"use strict";
const { Commands, REPEATABLE, withoutToken, word, wordsOf } = require("./commands");
const { Lock, LockLost, LockTimeout } = require("./lock");
const { CONNECT_TIMEOUT_MS, REPLY_TIMEOUT_MS, OutcomeUnknown, Pool, Retries, SynodError, Token,
  Unavailable, codeOf, parseUrl } = require("./pool");
const transaction = require("./transaction");

// These run inside MULTI, where the script's own TRYAGAIN cannot be mistaken for the cluster's.
const SCRIPTS = new Set(["EVAL", "EVALSHA", "FCALL"]);
const TOKEN_REJECTED = /IDEMPOTENT (supports only|must (have|declare) at least one key)/;
// The node would reject a token for these requests, and later commands would then pass them.
const rejectsToken = (words) => ["PUBLISH", "FLUSHDB", "FLUSHALL"].includes(words[0])
  || (SCRIPTS.has(words[0]) && Number(words[2]) === 0);
// {blocking command: the index of its timeout}
const TIMEOUT_INDEX = { BLPOP: -1, BRPOP: -1, BRPOPLPUSH: -1, BLMOVE: -1, BZPOPMIN: -1,
  BZPOPMAX: -1, BLMPOP: 1, BZMPOP: 1 };

// Returns how long the command may block, which is Infinity for the timeout 0.
function blockingMs(words) {
  let ms = words[0] in TIMEOUT_INDEX ? 1000 * words.at(TIMEOUT_INDEX[words[0]]) : NaN;
  if (words[0] === "XREAD" || words[0] === "XREADGROUP") {
    const options = words.slice(words[0] === "XREAD" ? 1 : 4).map(word);
    const at = options.slice(0, options.indexOf("STREAMS")).indexOf("BLOCK");
    if (at >= 0) ms = Number(options[at + 1]);
  }
  return ms >= 0 ? ms || Infinity : 0;
}

class Client extends Commands {
  constructor(url, { retryMs = 30000, username, password, db, tls, ...unknown } = {}) {
    super();
    for (const name in unknown) throw new SynodError(`the client has no option '${name}'`);
    const cluster = parseUrl(url, { username, password, db, tls });
    this._retryMs = retryMs;
    this._pool = new Pool(cluster, REPLY_TIMEOUT_MS);
    // A renewal must leave a frozen node long before its lock expires.
    this._lockPool = new Pool(cluster, CONNECT_TIMEOUT_MS);
  }

  close() {
    this._pool.close();
    this._lockPool.close();
  }

  async _send(words) {
    if (SCRIPTS.has(words[0])) {
      const [reply] = await this._exec([words]);
      if (reply instanceof Error) throw reply;
      return reply;
    }
    const blockMs = blockingMs(withoutToken(words));
    return this._runOnce(words[0], (connection, prefix) => connection.send([...prefix, ...words],
      blockMs), [words], blockMs > 0 ? blockMs : 0);
  }

  // Applies the commands with MULTI and EXEC, and resolves to their replies.
  async _exec(commands) {
    const replies = await this._runOnce("EXEC", (connection, prefix) => connection.sendAll(
      [["MULTI"], ...commands, [...prefix, "EXEC"]]), commands);
    return replies.at(-1);
  }

  // Resolves to request(connection, prefix). The prefix has a token if the commands need and accept
  // one. A blocking command gets none, because a token limits the size of its item.
  async _runOnce(name, request, commands, blockMs = 0) {
    const blocks = blockMs > 0;
    // A second XREAD would miss the entries that have arrived since its `$`.
    const repeatable = commands.every((words) => REPEATABLE.has(words[0])
      && !(blocks && withoutToken(words)[0] === "XREAD"));
    if (!repeatable && !blocks && !commands.every(rejectsToken)) {
      const retries = new Retries(name, this._retryMs), token = new Token(this);
      try {
        return await this._pool.run(retries, (c) => request(c, token.words(retries.uncertain)));
      } catch (error) {
        if (!codeOf(error) || !TOKEN_REJECTED.test(error.message)) throw error;
      }
    }
    return this._pool.run(new Retries(name, this._retryMs), (c) => request(c, []),
      { repeatable, exclusive: blocks, blockMs });
  }

  multi(commands) { return new Pipeline(this, commands); }

  pipeline(commands) { return new Pipeline(this, commands); }

  transaction(fn, { timeoutMs = 10000 } = {}) { return transaction.run(this, fn, timeoutMs); }

  lock(name, options) { return Lock.acquire(this, name, options); }

  async withLock(name, fn, options) {
    const lock = await this.lock(name, options);
    try {
      const result = await fn(lock);
      if (lock._wasLost) throw lock.signal.reason;
      return result;
    } finally {
      await lock.release();
    }
  }

  async* campaign(name, label, { ttlMs, signal } = {}) {
    for (;;) {
      const term = await this.lock(name, { ttlMs, label, signal });
      try {
        yield term;
      } finally {
        await term.release();
      }
    }
  }

  async holder(name) {
    const [owner, token] = await this.hmget(name, "owner", "token");
    return owner && { label: owner.slice(owner.indexOf(" ") + 1), token: Number(token) };
  }
}

// Collects commands, which exec() applies exactly once with MULTI and EXEC.
class Pipeline extends Commands {
  #client;
  #queued = [];

  constructor(client, commands = []) {
    super();
    this.#client = client;
    for (const [method, ...args] of commands) this[method](...args);
  }

  get length() { return this.#queued.length; }

  sendCommand(command) {
    this.#queued.push({ command, words: wordsOf(command) });
    return this;
  }

  async exec(callback) {
    if (callback) return this.exec().then((replies) => callback(null, replies), callback);
    const queued = this.#queued.splice(0);
    const replies = await this.#client._exec(queued.map((q) => q.words));
    return Promise.all(replies.map((reply, i) => {
      const { command } = queued[i];
      if (reply instanceof Error) command.reject(reply);
      else command.resolve(reply);
      return command.promise.then((value) => [null, value], (error) => [error, null]);
    }));
  }
}

module.exports = { Client, LockLost, LockTimeout, OutcomeUnknown, SynodError, Unavailable };
