// Uses the npm package for tests/real/libraries.py. library.py does the same in Python.
// Usage: library.js check URL | hold URL NAME TTL-SECONDS | pop URL | load URL
"use strict";
const { deepStrictEqual: equal, rejects } = require("node:assert");
const { once } = require("node:events");
const { setTimeout: sleep } = require("node:timers/promises");
const { Client, LockLost, LockTimeout, OutcomeUnknown, Unavailable } = require("synod");

const [mode, url, ...args] = process.argv.slice(2);
const db = new Client(url);
// Queues faults in the proxy (tests/real/lossy_proxy.py).
const fault = (faults) => db.echo(`FAULT ${faults}`);

// Throws if it runs again after it was applied.
async function withdrawAll(tx) {
  if (await tx.get("alice") === "0") throw new Error("no funds");
  await tx.decrby("alice", 100);
  return tx.incrby("bob", 100);
}

async function using(client, fn) {
  return fn(client).finally(() => client.close());
}

const checks = {
  async a_write_is_applied_once_and_has_its_usual_reply() {
    for (const [i, kind] of ["lose-reply", "lose-request", "delay"].entries()) {
      await fault(`${kind}:INCR`);
      equal(await db.incr("n"), i + 1);
      await fault(`${kind}:EXEC`);
      equal(await db.multi().hincrby("h", "f", 1).hgetall("h").mset({ k: 1 }).exec(),
        [[null, i + 1], [null, { f: `${i + 1}` }], [null, "OK"]]);
    }
    await fault("lose-reply:EXEC lose-reply:SCAN");
    equal(await db.eval("return redis.call('INCR', KEYS[1])", 1, "calls"), 1);
    equal(await db.scan(0, "MATCH", "cal*", "COUNT", 1000).then((reply) => reply.length), 2);
    await db.set("bytes", Buffer.from([255, 0]));
    equal(await Promise.all([db.getBuffer("bytes"), db.hgetall("h"), db.eval("return 7", 0)]),
      [Buffer.from([255, 0]), { f: "3" }, 7]);
    await fault("lose-reply:INCR");
    await Promise.all(Array.from({ length: 50 }, () => db.incr("n")));
    equal(await db.get("n"), "53");
  },

  async a_blocking_command_waits_without_delaying_others() {
    await db.xgroup("CREATE", "stream", "group", "$", "MKSTREAM");
    const waits = [db.blpop("list", 0),
      db.xreadgroup("GROUP", "group", "me", "BLOCK", 600000, "STREAMS", "stream", ">")];
    let ended = false;
    Promise.race(waits).then(() => { ended = true; });
    while (!ended && !(await db.info("clients")).includes("blocked_clients:2")) await sleep(10);
    await db.multi().rpush("list", "a", "b").xadd("stream", "1-1", "f", "v").exec();
    equal(await Promise.all(waits), [["list", "a"], [["stream", [["1-1", ["f", "v"]]]]]]);
    await fault("lose-reply:BLPOP");
    await rejects(db.blpop("list", 1), OutcomeUnknown);
    await fault("lose-reply:BLPOP");
    const once = using(new Client(url, { retryMs: 3000 }),
      (c) => c.call("IDEMPOTENT", "pop", "PX", 60000, "BLPOP", "list", 0));
    while (!(await db.info("clients")).includes("blocked_clients:1")) await sleep(10);
    await sleep(3200); // longer than the retries last
    await db.rpush("list", "c", "d");
    equal(await once, ["list", "c"]);
  },

  async errors_tell_whether_a_write_may_have_been_applied() {
    for (const [faults, write] of [
      ["lose-reply:INCR", () => using(new Client(url, { retryMs: 0 }), (c) => c.incr("n"))],
      ["lose-reply:INCR oom:INCR", () => db.incr("n")],
      ["lose-request:INCR error:INCR", () => db.incr("n")],
      ["lose-reply:EXEC", () => db.eval("return redis.call('INCR', 'n')", 0)],
      ["lose-reply:PUBLISH", () => db.publish("channel", "1")],
      ["lose-reply:COMMIT oom:PEXPIREAT", () => db.transaction((tx) => tx.incr("n"))]]) {
      await fault(faults);
      await rejects(write, OutcomeUnknown);
    }
    await rejects(new Client("127.0.0.1:1", { retryMs: 0 }).incr("n"), Unavailable);
    await rejects(new Client(url, { password: "wrong" }).incr("n"), /WRONGPASS/);
    await rejects(new Client(url, { db: 9999 }).incr("n"), /out of range/);
    await fault("lose-reply:LPUSH");
    await rejects(db.lpush("n", 1), /WRONGTYPE/);
    equal((await db.multi().lpush("n", 1).exec())[0][0].name, "ReplyError");
    await rejects(db.multi().incr("n").call("NOPE").exec(), /unknown command/);
    for (const command of [["SELECT", 0], ["begin"], ["MULTI"], ["client", "reply", "off"]]) {
      await rejects(db.call(...command), /pooled/);
    }
    equal(await db.get("n"), "4");
  },

  async an_error_that_holds_for_all_attempts_stays_exact_after_a_lost_reply() {
    await db.mset({ text: "x".repeat(70000), max: 2n ** 63n - 1n });
    for (const [message, ...command] of [[/not an integer/, "INCR", "text"], [/overflow/, "INCR", "max"],
      [/64 KiB/, "GETDEL", "text"], [/no such key/, "RENAME", "a", "b"], [/syntax/, "SET", "a", 1, "NOPE"],
      [/no key arguments/, "COMMAND", "GETKEYS", "PING", "x"]]) {
      await fault(`lose-reply:${command[0]}`);
      await rejects(db.call(...command), { name: "ReplyError", message });
    }
    await fault("lose-reply:EXEC");
    await rejects(db.eval("return redis.error_reply('ERR mine')", 1, "a"), { name: "ReplyError" });
    await fault("lose-reply:LASTSAVE"); // this attempt has a token, which the node rejects
    equal(typeof await db.lastsave(), "number");
  },

  // The second address bypasses the proxy, so only a client that stays gets the second fault.
  async a_client_leaves_its_node_unless_every_node_would_have_the_error() {
    const both = url.replace("/3", `,127.0.0.1:${/tcp_port:(\d+)/.exec(await db.info("server"))[1]}/3`);
    const stoppedAt = performance.now();
    performance.now = () => stoppedAt; // a slow request would leave its node in any case
    for (const write of [(c) => c.incr("n"), (c) => c.transaction((tx) => tx.incr("n"))]) {
      for (const kind of ["down", "no-leader", "lose-request", "loading", "budget", "oom", "conflict"]) {
        await using(new Client(both), async (client) => {
          const stays = !["down", "loading", "budget"].includes(kind);
          await fault(`${kind}:INCR error:INCR`);
          if (["budget", "oom"].includes(kind)) await rejects(write(client), /OOM/);
          if (!stays) await write(client);
          await rejects(write(stays ? client : db), /ERR rejected/);
        });
      }
    }
    delete performance.now;
    equal(await db.get("n"), "6");
  },

  async a_scripts_own_error_is_not_retried() {
    for (const keys of [[], ["n"]]) {
      for (const code of ["TRYAGAIN", "UNKNOWN"]) {
        await rejects(db.eval(`redis.call('INCR', 'n') return redis.error_reply('${code} mine')`, keys.length, ...keys),
          { name: "ReplyError", message: /mine/ });
      }
    }
    equal(await db.get("n"), "4");
  },

  async a_denied_pipeline_applies_nothing_and_leaves_the_pool_clean() {
    for (const username of ["multi", "idempotent"]) {
      await db.acl("SETUSER", username, "on", ">p", "~*", "+@all", `-${username}`);
      await using(new Client(url, { username, password: "p" }), async (limited) => {
        await rejects(limited.multi().incr("n").exec(), /NOPERM/);
        equal(await (username === "multi" ? db : limited).keys("*"), []);
      });
    }
  },

  async a_pipeline_accepts_an_array() {
    equal(await db.pipeline([["set", "k", 1], ["incr", "k"]]).exec(), [[null, "OK"], [null, 2]]);
    equal(await db.multi([["get", "k"]]).exec(), [[null, "2"]]);
  },

  async an_expired_token_is_renewed_only_if_it_was_not_used() {
    for (const [faults, write] of [["lose-reply:INCR expired:INCR", () => db.incr("n")],
      ["lose-request:COMMIT expired:PEXPIREAT", () => db.transaction((tx) => tx.incr("n"))]]) {
      await fault(faults);
      await rejects(write(), OutcomeUnknown);
      db._pool.cluster.clock = { offsetMs: -86400000, dueAt: Infinity }; // as if a clock had jumped
      await write();
    }
    equal(await db.get("n"), "3");
  },

  async only_writes_have_a_token_and_it_has_a_deadline() {
    await fault("error:PXAT");
    equal([await db.get("n"), await db.multi().hlen("h").exec()], [null, [[null, 0]]]);
    await rejects(db.incr("n"), /ERR rejected/);
  },

  async a_transaction_is_applied_once_and_returns_that_result() {
    for (const faults of ["lose-request:INCRBY", "lose-request:COMMIT", "lose-reply:COMMIT",
      "delay:COMMIT", "lose-request:COMMIT lose-reply:PEXPIREAT lose-reply:COMMIT lose-reply:PEXPIREAT"]) {
      await db.multi().set("alice", 100, "EX", 1000).set("bob", 0).exec();
      await fault(faults);
      equal([await db.transaction(withdrawAll), await db.mget("alice", "bob")], [100, ["0", "100"]]);
    }
  },

  async a_transaction_is_applied_once_whatever_its_first_command_is() {
    await db.set("text", "x");
    for (const first of [["MGET", "z", "a"], ["LPUSH", "text", 1], ["SET", "a"], ["NOPE"],
      ["SPUBLISH", "c", 1], ["EVAL", "return 1", 0], ["OBJECT", "ENCODING", "text"]]) {
      await fault("lose-reply:COMMIT");
      const written = await db.transaction(async (tx) => {
        const key = `random:${Math.random()}`;
        await tx.call(...first).catch(() => {});
        return await tx.incr(key) && key;
      });
      equal(await db.keys("random:*"), [written]);
      await db.del(written);
    }
  },

  async a_failed_first_command_in_the_same_slot_does_not_hide_the_outcome() {
    await db.set("{u}text", "x");
    for (const [i, kind] of ["lose-request", "lose-reply"].entries()) {
      await fault(`${kind}:COMMIT`);
      const n = await db.transaction(async (tx) => {
        await rejects(tx.lpush("{u}text", 1), /WRONGTYPE/);
        return tx.incr("{u}n");
      });
      equal([n, await db.get("{u}n")], [i + 1, `${i + 1}`]);
    }
  },

  async commands_without_a_token_keep_their_order() {
    await Promise.all([db.flushdb(), db.set("a", 1), db.eval("redis.call('SET', 'b', 1)", 0), db.set("b", 2)]);
    equal(await db.mget("a", "b"), ["1", "2"]);
  },

  async a_full_node_does_not_hide_that_a_write_was_applied() {
    await fault("lose-reply:INCR full:AUTH");
    equal(await db.incr("n"), 1);
    await fault("lose-reply:INCR error:AUTH");
    await rejects(db.incr("n"), OutcomeUnknown);
    equal(await db.get("n"), "2");
  },

  // The timer is fake, so the test does not depend on the machine's speed.
  async a_backlog_has_one_timeout_which_each_reply_restarts() {
    await db.ping();
    const { setTimeout: real } = globalThis, timers = [];
    globalThis.setTimeout = () => timers[timers.push({ restarts: 0, refresh() { this.restarts++; } }) - 1];
    await Promise.all(Array.from({ length: 100 }, () => db.incr("n")));
    globalThis.setTimeout = real;
    equal(timers.map((timer) => timer.restarts), [99]);
  },

  async no_command_runs_outside_its_transaction() {
    const attempts = [];
    await fault("lose-request:second");
    await db.transaction(async (tx) => {
      attempts.push(tx);
      await tx.incr("first");
      await tx.incr("second").catch(() => {});
      tx.incr("third"); // not awaited
    });
    await rejects(attempts[1].incr("first"), /has ended/);
    equal([attempts.length, await db.mget("first", "second", "third")], [2, ["1", "1", "1"]]);
  },

  async an_exception_applies_nothing_and_leaves_the_pool_clean() {
    await db.set("alice", 0);
    for (const [error, fail] of [[/no funds/, withdrawAll], [/WRONGTYPE/, (tx) => tx.lpush("alice", 1)]]) {
      await rejects(db.transaction((tx) => tx.incr("n").then(() => fail(tx))), error);
      await db.rpush("list", "a");
      await db.blmove("list", "later", "LEFT", "LEFT", 0); // uses the transaction's connection
    }
    await rejects(db.transaction(withdrawAll, { timeoutMs: 1e12 }), /TIMEOUT/);
    equal([await db.get("n"), await db.llen("later")], [null, 2]);
  },

  async an_aborted_attempt_is_retried_even_if_it_threw() {
    equal(await db.transaction(async (tx) => {
      if (await tx.get("k")) return "fresh";
      await db.flushdb(); // aborts the transaction
      await db.set("k", 1);
      throw new Error("a conclusion from a stale read");
    }), "fresh");
  },

  async a_lock_survives_lost_replies_and_fences_an_old_holder() {
    await fault("lose-reply:acquire");
    const old = await db.lock("lock", { label: "old one", waitMs: 60000, ttlMs: 600000 });
    equal(await db.holder("lock"), { label: "old one", token: old.token });
    await rejects(db.lock("lock", { waitMs: 0 }), LockTimeout);
    await rejects(db.lock("lock", { signal: AbortSignal.timeout(1) }), { name: "TimeoutError" });
    await db.hdel("lock", "owner"); // as if it had expired
    const last = await db.withLock("lock", async (lock) => {
      await rejects(db.transaction((tx) => tx.incr("n").then(() => old.check(tx))), LockLost);
      await old.release();
      equal(await db.transaction((tx) => lock.check(tx).then(() => tx.incr("n"))), 1);
      await fault("lose-request:release");
      return lock;
    });
    equal([last.token > old.token, last.held, await db.holder("lock")], [true, false, null]);
  },

  async a_waiter_does_not_abort_a_fenced_transaction() {
    let attempts = 0;
    await db.withLock("lock", (lock) => db.transaction(async (tx) => {
      await lock.check(tx);
      if (++attempts === 1) await rejects(db.lock("lock", { waitMs: 0, ttlMs: 600000 }), LockTimeout);
      await tx.incr("n");
    }, { timeoutMs: 100000 }), { ttlMs: 600000 });
    equal([attempts, await db.get("n")], [1, "1"]);
  },

  async a_lock_is_not_held_after_its_time_even_before_the_renewal_notices() {
    await rejects(db.withLock("lock", (lock) => {
      performance.now = () => 1e15;
      equal(lock.held, false);
      delete performance.now;
    }, { ttlMs: 600000 }), LockLost);
  },

  async a_leader_resigns_and_is_elected_again() {
    const tokens = new Set();
    for await (const term of db.campaign("leader", "me")) {
      equal(await db.holder("leader"), { label: "me", token: term.token });
      if (tokens.add(term.token).size === 2) break;
    }
    equal(await db.holder("leader"), null);
  },
};

async function check() {
  for (const [name, fn] of Object.entries(checks)) {
    await db.flushdb();
    await fn();
    console.log("ok", name);
  }
}

async function hold(name, ttlSeconds) {
  await rejects(db.withLock(name, (lock) => {
    console.log(`${lock.token}`);
    return once(lock.signal, "abort");
  }, { ttlMs: ttlSeconds * 1000 }), LockLost);
  process.exitCode = 125;
}

// Prints an item, once a node that works has one.
async function pop() {
  await rejects(db.blpop("list", 0), OutcomeUnknown);
  console.log((await db.blpop("list", 0))[1]);
}

// Works until its input ends, and prints how many operations of each kind were acknowledged.
async function load() {
  const below = (n) => Math.floor(Math.random() * n);
  const steps = {
    async journal() {
      const i = below(8), source = `account:${i}`, target = `account:${(i + 1 + below(7)) % 8}`;
      const entry = `js ${Math.random()}`;
      const length = await db.transaction(async (tx) => {
        const balances = (await tx.mget(source, target)).map(Number);
        const amount = Math.min(balances[0], 1 + below(20));
        await Promise.all([tx.set(source, balances[0] - amount), tx.set(target, balances[1] + amount)]);
        return tx.rpush("journal:js", entry);
      });
      equal(await db.lindex("journal:js", length - 1), entry);
      done.journal++;
    },
    // The read is outside the transaction, so only the lock protects the counter.
    async tokens() {
      await db.withLock("lock", async (lock) => {
        const value = Number(await db.get("fenced"));
        await sleep(20);
        await db.transaction(async (tx) => {
          await lock.check(tx);
          await tx.set("fenced", value + 1);
          await tx.rpush("tokens:js", lock.token);
        });
        done.tokens++;
      }, { ttlMs: 3000 }).catch((error) => { if (!(error instanceof LockLost)) throw error; });
      await sleep(100); // the lock is not fair
    },
    async batches() {
      equal(await db.incr("count:js"), 2 * done.batches + 1);
      equal(await db.multi().incr("count:js").incr("batches:js").exec(),
        [[null, 2 * done.batches + 2], [null, ++done.batches]]);
    },
  };
  const done = { journal: 0, tokens: 0, batches: 0 };
  process.stdin.resume();
  await Promise.all(["journal", "journal", "journal", "tokens", "tokens", "batches"].map(async (kind) => {
    for (; !process.stdin.readableEnded; await sleep(10)) await steps[kind]();
  }));
  console.log(JSON.stringify(done));
}

({ check, hold, pop, load })[mode](...args).then(() => db.close());
