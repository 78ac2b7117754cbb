// The client of bench/applications, which describes the workloads. Each line of input is a step in
// JSON, and gets one line of output with its result or error.
const assert = require("node:assert"),
  { randomBytes, randomUUID } = require("node:crypto"),
  Redis = require("ioredis");
const same = assert.strictEqual,
  pick = (n) => Math.floor(Math.random() * n),
  times = (n, f) => Promise.all(Array.from({ length: n }, (_, i) => f(i)));
const noise = randomBytes(1 << 20).toString("hex"),
  text = (size) => noise.substr(pick(2e6), size),
  sum = (list) => list.reduce((a, b) => a + Number(b), 0);
const exec = async (batch) =>
  (await batch.exec()).map(([error, reply]) => {
    if (error) throw error;
    return reply;
  });
const keys = (prefix, n) => Array.from({ length: n }, (_, i) => prefix + i);
let serial = 0;

// Lets a producer wait until a consumer has its item. An item that arrives twice is an error, and a lost one ends in a timeout.
class Deliveries extends Map {
  expect(id) {
    return new Promise((resolve) => this.set(String(id), resolve));
  }
  arrived(id) {
    assert(this.has(id), `item ${id} arrived twice`);
    this.get(id)();
    this.delete(id);
  }
}

// Each row prepares a sample, and returns the number of callers, one operation, and a check that gets the number of operations.
const rows = {
  async bullmq(s) {
    const { Queue, Worker } = require("bullmq"),
      [a] = await s.connect(1),
      jobs = new Deliveries(),
      names = ["mail", "images", "reports", "hooks"];
    const added = async () => sum(await a.mget(names.map((name) => `bull:${name}:id`))),
      before = await added(),
      queues = names.map((name) => new Queue(name, { connection: a }));
    const workers = (await s.connect(names.length)).map((connection, i) =>
      new Worker(names[i], async (job) => job.data.id, { connection, concurrency: 8 })
        .on("completed", (_, id) => jobs.arrived(id))
        .on("failed", (_, error) => s.fail(error))
        .on("error", s.fail),
    );
    s.close = () => Promise.all(workers.map((w) => w.close(true)));
    await Promise.all([...queues, ...workers].map((x) => x.waitUntilReady()));
    return [
      32,
      () => {
        const id = `j${++serial}`;
        return Promise.all([
          jobs.expect(id),
          queues[pick(names.length)].add("send", { id, body: text(200) }, { removeOnComplete: 200 }),
        ]);
      },
      async (n) => {
        same((await added()) - before, n);
        for (const q of queues) same(sum(Object.values(await q.getJobCounts("waiting", "active", "failed"))), 0);
      },
    ];
  },
  async sidekiq(s) {
    const producers = await s.connect(8),
      jobs = new Deliveries(),
      queues = ["queue:critical", "queue:default", "queue:low"];
    await s.workers(24, async (c) => {
      const got = await c.brpop(...queues, 2);
      if (got) jobs.arrived(got[1].split(" ")[0]);
    });
    return [
      8,
      (i) => {
        const id = ++serial,
          queue = queues[[0, 1, 1, 1, 2][id % 5]];
        return Promise.all([
          jobs.expect(id),
          exec(
            producers[i]
              .multi()
              .sadd("queues", queue)
              .lpush(queue, `${id} ${text(250)}`),
          ),
        ]);
      },
      async () => same(await producers[0].exists(queues), 0),
    ];
  },
  async stream(s) {
    const [c] = await s.connect(1),
      entries = new Deliveries();
    if (s.first) {
      await times(10000, () => c.xadd("events", "*", "id", 0, "body", text(100)));
      await c.xgroup("CREATE", "events", "g", "$");
    }
    await s.workers(4, async (w, i) => {
      const got = (
        await w.xreadgroup("GROUP", "g", `c${i}`, "COUNT", 10, "BLOCK", 2000, "STREAMS", "events", ">")
      )?.[0][1];
      if (got) {
        same(await w.xack("events", "g", ...got.map((e) => e[0])), got.length);
        got.forEach((e) => entries.arrived(e[1][1]));
      }
    });
    return [
      32,
      () =>
        Promise.all([
          entries.expect(++serial),
          c.xadd("events", "MAXLEN", "~", 10000, "*", "id", serial, "body", text(100)),
        ]),
      async () => same((await c.xpending("events", "g"))[0], 0),
    ];
  },
  async limiter(s) {
    // Each user's clock advances by one per request, so the window always has 50 entries.
    const [c] = await s.connect(1),
      clock = (s.kept.clock ??= Array(500).fill(50)),
      member = (t) => `request-${1e12 + t}`;
    const sha = await c.script(
      "LOAD",
      `redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', ARGV[1] - 50)
      local used = redis.call('ZCARD', KEYS[1])
      if used < 100 then redis.call('ZADD', KEYS[1], ARGV[1], ARGV[2]) redis.call('PEXPIRE', KEYS[1], 3600000) end
      return used`,
    );
    if (s.first)
      await times(500, (u) =>
        c.zadd(
          `limit:${u}`,
          keys(1, 50).flatMap((t) => [t, member(t)]),
        ),
      );
    return [
      64,
      async () => {
        const u = pick(500),
          t = ++clock[u];
        same(await c.evalsha(sha, 1, `limit:${u}`, t, member(t)), 49);
      },
      () => times(20, async (u) => same((await c.zrange(`limit:${u}`, -1, -1))[0], member(clock[u]))),
    ];
  },
  async leaderboard(s) {
    const all = await s.connect(32),
      score = (s.kept.score ??= keys(0, 100000).map(() => pick(1e6)));
    for (let i = 0; s.first && i < 100000; i += 500)
      await all[0].zadd(
        "board",
        keys(i, 500).flatMap((p) => [score[p], `player:${p}`]),
      );
    return [
      32,
      async (i) => {
        const p = 32 * pick(3125) + i,
          points = 1 + pick(1000);
        const [now, rank, best] = await exec(
          all[i]
            .pipeline()
            .zincrby("board", points, `player:${p}`)
            .zrevrank("board", `player:${p}`)
            .zrevrange("board", 0, 9, "WITHSCORES"),
        );
        same(Number(now), (score[p] += points));
        assert(rank !== null && best.length === 20);
      },
      async () => same(await all[0].zcount("board", 500000, "+inf"), score.filter((x) => x >= 500000).length),
    ];
  },
  async sessions(s) {
    const [c] = await s.connect(1),
      data = (s.kept.data ??= keys(0, 6400).map(() => text(1000)));
    if (s.first) await times(6400, (u) => c.set(`session:${u}`, data[u], "EX", 3600));
    return [
      64,
      async (i) => {
        const u = 64 * pick(100) + i,
          key = `session:${u}`;
        same(await c.get(key), data[u]);
        pick(5) ? same(await c.expire(key, 3600), 1) : same(await c.set(key, (data[u] = text(1000)), "EX", 3600), "OK");
      },
      async () => assert.deepStrictEqual(await c.mget(keys("session:", 100)), data.slice(0, 100)),
    ];
  },
  async files(s) {
    const all = await s.connect(16),
      entries = async () => sum(await times(16, (i) => all[0].hlen(`d${i}`))),
      before = await entries();
    return [
      16,
      async (i) => {
        const c = all[i],
          inode = 100 + ++serial;
        for (;;) {
          await c.watch(`i${i}`, `d${i}`);
          await c.get(`i${i}`);
          same(await c.hget(`d${i}`, `file-${inode}`), null);
          const done = await c
            .multi()
            .hset(`d${i}`, `file-${inode}`, text(9))
            .set(`i${i}`, text(72))
            .set(`i${inode}`, text(72))
            .incrby("usedSpace", 4096)
            .incr("totalInodes")
            .exec();
          if (done) return assert(done.every(([error]) => !error));
        }
      },
      async (n) => {
        same(await entries(), before + n);
        same(Number(await all[0].get("totalInodes")), before + n);
      },
    ];
  },
  async tokens(s) {
    const [c] = await s.connect(1),
      count = (s.kept.count ??= Array(1000).fill(0));
    return [
      64,
      async () => {
        const u = pick(1000),
          n = ++count[u];
        same(await c.call(...(s.synod ? ["IDEMPOTENT", randomUUID()] : []), "INCR", `count:${u}`), n);
      },
      async () => same(sum(await c.mget(keys("count:", 1000))), sum(count)),
    ];
  },
  async web(s) {
    const [c, listener] = await s.connect(2),
      hits = (s.kept.hits ??= Array(1000).fill(0)),
      items = new Deliveries(),
      page = noise.slice(0, 300);
    if (s.first) await times(1000, (u) => c.set(`page:${u}`, page));
    await listener.on("message", (_, id) => items.arrived(id)).subscribe("news");
    await s.workers(4, async (w) => {
      const got = await w.brpop("mail", 2);
      if (got) items.arrived(got[1]);
    });
    return [
      64,
      async () => {
        const u = pick(1000),
          id = ++serial;
        same(await c.get(`page:${u}`), page);
        same(++hits[u], (await exec(c.multi().incr(`hits:${u}`).expire(`hits:${u}`, 3600)))[0]);
        if (id % 5 === 0) await Promise.all([items.expect(id), id % 10 ? c.publish("news", id) : c.lpush("mail", id)]);
      },
      async () => same(sum(await c.mget(keys("hits:", 1000))), sum(hits)),
    ];
  },
  async import(s) {
    const [c] = await s.connect(1),
      before = await c.zcard("by-date");
    s.weight = 100;
    return [
      1,
      async () => {
        const batch = c.pipeline();
        for (let i = 0; i < 100; i++) {
          const key = `order:${++serial}`;
          batch
            .hset(
              key,
              keys("field", 8).flatMap((f) => [f, text(20)]),
            )
            .expire(key, 86400)
            .zadd("by-date", serial, key);
        }
        same(sum(await exec(batch)), 1000);
      },
      async (n) => same(await c.zcard("by-date"), before + n),
    ];
  },
};

const READS = "get mget hget hlen exists watch zrange zrevrank zrevrange zcard zcount xpending publish subscribe info client quit".split(" ");

// Delays the replies to writes until one replica has them. All writes of one tick share a WAIT.
function awaitReplica(c) {
  const send = c.sendCommand.bind(c);
  let replicated;
  c.sendCommand = (command, stream) => {
    if (!READS.includes(command.name)) {
      const resolve = command.resolve;
      const wait = (replicated ??= new Promise(setImmediate).then(() => {
        replicated = null;
        return send(new Redis.Command("wait", [1, 0]));
      }));
      wait.catch(() => {});
      command.resolve = (reply) => wait.then(() => resolve(reply), command.reject);
    }
    return send(command, stream);
  };
}

const kept = {};
let s;
const steps = {
  async prepare({ row, ports, synod, server, waits }) {
    const own = (s = {
      synod,
      first: !kept[row + server],
      kept: (kept[row + server] ??= {}),
      open: [],
      weight: 1,
      count: 0,
    });
    (own.failure = new Promise((_, reject) => {
      own.fail = reject;
    })).catch(() => {});
    own.connect = (n) =>
      times(n, async () => {
        const c = new Redis(ports[own.open.length % ports.length], "127.0.0.1", {
          lazyConnect: true,
          retryStrategy: null,
          maxRetriesPerRequest: null,
          enableReadyCheck: false,
        });
        own.open.push(c.on("error", own.fail));
        if (waits) awaitReplica(c);
        return c.connect().then(() => c);
      });
    own.workers = async (n, step) =>
      (await own.connect(n)).forEach(async (c, i) => {
        try {
          for (;;) await step(c, i);
        } catch (error) {
          own.fail(error);
        }
      });
    [own.callers, own.operation, own.check] = await rows[row](own);
  },
  async run({ seconds }) {
    const own = s,
      began = performance.now();
    await times(own.callers, async (i) => {
      do {
        await own.operation(i);
        own.count += own.weight;
      } while (performance.now() < began + 1000 * seconds);
    });
    return [own.count, (performance.now() - began) / 1000];
  },
  async check() {
    await s.check(s.count);
  },
  async close() {
    s.failure = new Promise(() => {});
    await s.close?.();
    s.open.forEach((c) => c.disconnect());
  },
};
process.on("uncaughtException", (error) => s.fail(error));
require("node:readline")
  .createInterface({ input: process.stdin })
  .on("close", () => process.exit())
  .on("line", async (line) => {
    const request = JSON.parse(line),
      late = new Promise((_, reject) => setTimeout(reject, 1000 * (40 + (request.seconds ?? 0)), "no reply"));
    console.log(
      JSON.stringify(
        await Promise.race([steps[request.step](request), s.failure, late]).then(
          (result) => ({ result }),
          (error) => ({ error: String(error) }),
        ),
      ),
    );
  });
