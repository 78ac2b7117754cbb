// Runs a function between BEGIN and COMMIT, exactly once (docs/internals/libraries.md).
"use strict";
const { Commands } = require("./commands");
const { Retries, SynodError, Token, codeOf, isRetryable, isUncertain } = require("./pool");

const TOKEN_USED = "token was already used";
const ABORTING_CODES = ["OOM", "NOPERM", "READONLY", "MASTERDOWN", "MOVED", "NOAUTH", "WRONGPASS",
  "DENIED"];
const NO_KEYS = /no key arguments|Invalid (command|number of arguments|arguments)/;

// One attempt, on a connection of its own. After a failure, every command fails in the same way.
class Transaction extends Commands {
  _connection = null;
  _failure = null;
  _open = true;
  _sent = [];
  _beforeCommit = [];

  async _send(words) {
    if (!this._open) {
      throw new SynodError("the transaction has ended; await its commands inside its function");
    }
    if (this._failure) throw this._failure;
    const entry = { words, succeeded: false };
    this._sent.push(entry);
    try {
      const reply = await this._connection.send(words);
      entry.succeeded = true;
      return reply;
    } catch (error) {
      // After an error by the command's own fault, the transaction stays open.
      const code = codeOf(error);
      if (!code || isRetryable(error) || ABORTING_CODES.includes(code)) this._failure ??= error;
      throw error;
    }
  }

  sendCommand(command) {
    // An abort rejects all commands in flight, and the function may await only the first of them.
    // Only other errors should count as unhandled.
    const { reject } = command;
    command.reject = (error) => {
      if (this._failure) command.promise.catch(() => {});
      reject(error);
    };
    return super.sendCommand(command);
  }

  // Sends commands that end the transaction. Resolves to true if they succeeded.
  _finish(...commands) {
    this._open = false;
    return this._connection.sendAll(commands).then(() => true, (error) => {
      // Only the reply of COMMIT tells whether the outcome is uncertain.
      this._failure = isUncertain(error) ? error : this._failure ?? error;
      return false;
    });
  }
}

// Resolves to {isFinal, committing, result, error}. `committing` is true if the token
// was sent. Unless the attempt is final, tx._failure has the cause.
async function attempt(tx, fn, token, begin) {
  let result;
  try {
    await tx._connection.sendAll([begin, ["SAVEPOINT", token.name]]).catch((error) => {
      throw (tx._failure = error);
    });
    result = await fn(tx);
    for (const check of tx._beforeCommit) await check();
  } catch (error) {
    // The function may have drawn its conclusion from replies that only a COMMIT confirms.
    if (!tx._failure && !codeOf(error)) {
      return { error, isFinal: await tx._finish(["ROLLBACK", "TO", token.name], ["COMMIT"]) };
    }
    const isFinal = !tx._failure;
    await rollBack(tx);
    return { error, isFinal };
  }
  if (tx._failure) return rollBack(tx).then(() => ({}));
  return { result, committing: true, isFinal: await tx._finish([...token.words(), "COMMIT"]) };
}

async function rollBack(tx) {
  tx._open = false;
  await tx._connection.send(["ROLLBACK"]).catch(() => tx._connection.close());
}

async function run(client, fn, timeoutMs) {
  const retries = new Retries("the transaction", client._retryMs);
  for (let age = []; ;) {
    const tx = new Transaction(), token = new Token(client);
    tx._connection = await client._pool.take(true).catch((error) => void (tx._failure = error));
    if (tx._connection) {
      const outcome = await attempt(tx, fn, token, ["BEGIN", "TIMEOUT", timeoutMs, ...age]);
      client._pool.giveBack(tx._connection, tx._failure, retries);
      if (outcome.isFinal && !outcome.committing) throw outcome.error;
      if (outcome.isFinal || (outcome.committing && isUncertain(tx._failure)
          && await wasCommitted(client, tx, token, retries))) return outcome.result;
    }
    const found = /BEGIN RETRY (\d+)/.exec(tx._failure.message);
    if (found) age = ["RETRY", found[1]];
    await retries.pause(tx._failure);
  }
}

// Decides the outcome of a COMMIT whose reply was lost, by sending its token with a write that
// changes nothing. Either the COMMIT has used the token, or it never can.
//
// The token is beside the smallest key of the first command with keys that the node accepted. A
// command that failed may or may not have been accepted, so its key is tried too. That attempt
// then uses the token itself, for all keys of its slot.
async function wasCommitted(client, tx, token, retries) {
  const tried = [];
  try {
    for (const { words, succeeded } of tx._sent) {
      const keys = await client._send(["COMMAND", "GETKEYS", ...words]).catch((error) => {
        if (codeOf(error) && NO_KEYS.test(error.message)) return [];
        throw error;
      });
      const [key] = keys.sort(Buffer.compare);
      if (!key) continue;
      if (await isUsed(client, token, key) && !await sharesSlot(client, key, tried)) return true;
      if (succeeded) return false;
      tried.push(key);
    }
  } catch (error) {
    throw retries.unknown(error);
  }
  throw retries.unknown(tx._failure);
}

// Uses the token in the key's slot. Resolves to true if another request has used it there.
function isUsed(client, token, key) {
  const fence = [...token.words(), "PEXPIREAT", key, 0, "GT"];
  const retries = new Retries("PEXPIREAT", client._retryMs, { uncertain: true });
  // The write may wait for the transaction's locks, so it must not delay other commands.
  return client._pool.run(retries, (c) => c.send(fence),
    { exclusive: true }).then(() => false, (error) => {
    if (error.message.includes(TOKEN_USED)) return true;
    throw error;
  });
}

// Only the cluster knows its colocation rules, so a new token reveals a common slot.
async function sharesSlot(client, key, others) {
  const token = new Token(client);
  for (const other of others) await isUsed(client, token, other);
  return others.length > 0 && isUsed(client, token, key);
}

module.exports = { run };
