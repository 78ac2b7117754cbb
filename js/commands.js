// The command methods of ioredis, without its connections and retries.
"use strict";
const { Redis } = require("ioredis");
const { SynodError } = require("./pool");

// These commands change their connection, which the next request may not get.
const STATEFUL = new Set(["AUTH", "HELLO", "SELECT", "RESET", "QUIT", "READONLY", "MULTI", "EXEC",
  "DISCARD", "WATCH", "UNWATCH", "BEGIN", "COMMIT", "ROLLBACK", "SUBSCRIBE", "PSUBSCRIBE",
  "SSUBSCRIBE", "MONITOR", "SYNC", "PSYNC", "CLIENT REPLY", "CLIENT TRACKING"]);
// These commands need no token, mostly because they only read.
const REPEATABLE = new Set(`
  BF.CARD BF.DEBUG BF.EXISTS BF.INFO BF.MEXISTS BF.SCANDUMP
  BITCOUNT BITFIELD_RO BITPOS COMMAND DBSIZE DIGEST DUMP ECHO EVALSHA_RO EVAL_RO EXISTS EXPIRETIME
  FCALL_RO FT.AGGREGATE FT.HYBRID FT.INFO FT.SEARCH FT.TAGVALS FT._LIST GEODIST GEOHASH GEOPOS
  GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GET GETBIT GETRANGE HEXISTS HEXPIRETIME HGET HGETALL
  HKEYS HLEN HMGET HPEXPIRETIME HPTTL HRANDFIELD HSCAN HSTRLEN HTTL HVALS IDEMPOTENT INFO
  JSON.ARRINDEX JSON.ARRLEN JSON.DEBUG JSON.GET JSON.MGET JSON.OBJKEYS JSON.OBJLEN JSON.RESP
  JSON.STRLEN JSON.TYPE KEYS LCS LINDEX LLEN LOLWUT LPOS LRANGE MEMORY MGET OBJECT PEXPIRETIME
  PFCOUNT PING PTTL RANDOMKEY SCAN SCARD SCRIPT SDIFF SDIFFCARD SINTER SINTERCARD SISMEMBER SMEMBERS
  SMISMEMBER SORT_RO SRANDMEMBER SSCAN STRLEN SUBSTR SUNION SUNIONCARD TIME TOUCH TTL TYPE XINFO
  XLEN XPENDING XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZDIFF ZINTER ZINTERCARD ZLEXCOUNT ZMSCORE
  ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE
  ZREVRANK ZSCAN ZSCORE ZUNION
`.trim().split(/\s+/));

const word = (argument) => String(argument).toUpperCase();

// Returns the command that follows the caller's own IDEMPOTENT prefix, or `words`.
function withoutToken(words) {
  if (words[0] !== "IDEMPOTENT") return words;
  const [name, ...args] = words.slice(/^PX(AT)?$/.test(word(words[2])) ? 4 : 2);
  return [word(name), ...args];
}

// Returns the name of an ioredis Command in upper case, followed by its arguments. Throws for a
// command in STATEFUL.
function wordsOf(command) {
  const words = [word(command.name), ...command.args];
  const [first, second] = withoutToken(words);
  const name = first === "CLIENT" ? `CLIENT ${word(second)}` : first;
  if (STATEFUL.has(name) && !(name === "ROLLBACK" && second)) { // ROLLBACK TO is harmless
    throw new SynodError(`${name} is not allowed on a pooled connection; put the database and the `
      + "password in the URL, use transaction() or multi(), or use a plain ioredis client");
  }
  return words;
}

// Each method builds an ioredis Command and passes it to sendCommand. A subclass defines
// _send(words), and the Command converts its reply to ioredis's usual type.
class Commands {
  options = {};

  sendCommand(command) {
    const send = async () => this._send(wordsOf(command));
    send().then((reply) => command.resolve(reply), (error) => command.reject(error));
    return command.promise;
  }
}

for (const name of ["call", ...Redis.prototype.getBuiltinCommands()]) {
  for (const method of name === "multi" || name === "exec" ? [] : [name, `${name}Buffer`]) {
    Commands.prototype[method] = Redis.prototype[method];
  }
}

module.exports = { Commands, REPEATABLE, withoutToken, word, wordsOf };
