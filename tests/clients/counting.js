// An application that counts with a library's default settings. counting.py describes it.
// Usage: node counting.js ioredis|node-redis PORT PIPELINE_WRITES
'use strict';
const { deepStrictEqual: check } = require('assert');
const { setTimeout: sleep } = require('timers/promises');
const library = process.argv[2], [port, pipelineWrites] = process.argv.slice(3).map(Number);
const KEYS = 8;

function fail(subject, error) {
  console.log(`${subject}: ${error}`.replace(/\s+/g, ' '));
  process.exit(1);
}

// Returns one interface to both libraries. `multi` returns null if a watched key has changed.
async function connect() {
  if (library === 'ioredis') {
    const c = new (require('ioredis'))(port, '127.0.0.1');
    const values = replies => replies && replies.map(([error, value]) => error || value);
    return {
      call: (...words) => c.call(...words),
      multi: (...commands) => c.multi(commands).exec().then(values),
      pipeline: commands => c.pipeline(commands).exec().then(values),
    };
  }
  const { createClient, WatchError } = require('redis');
  const c = await createClient({ url: `redis://127.0.0.1:${port}` }).on('error', error => fail(library, error)).connect();
  const batch = commands => commands.reduce((m, words) => m.addCommand(words), c.multi());
  return {
    call: (...words) => words[0] === 'watch' ? c.watch(words[1]) : c.sendCommand(words),
    multi: (...commands) => batch(commands).exec().catch(error => error instanceof WatchError ? null : Promise.reject(error)),
    pipeline: commands => batch(commands).execAsPipeline(),
  };
}

const CALLS = {
  async plain(db, key, n) {
    check(await db.call('incr', key), n);
  },
  async multi(db, key, n) {
    check(await db.multi(['incr', key], ['get', key]), [n, `${n}`]);
  },
  async watch(db, key, n) {
    let replies = null;
    while (!replies) {
      await db.call('watch', key);
      const value = Number(await db.call('get', key));
      replies = await db.multi(['set', key, `${value + 1}`], ['get', key]);
    }
    check(replies, ['OK', `${n}`]);
  },
  async script(db, key, n) {
    check(await db.call('eval', "return redis.call('INCR', KEYS[1])", '1', key), n);
  },
  async pop(db, key, n) {
    const queue = `${key}:queue`;
    db.consumer ??= await connect();
    check(await Promise.all([db.consumer.call('blpop', queue, '60'), db.call('rpush', queue, `${n}`)]), [[queue, `${n}`], 1]);
    await CALLS.plain(db, key, n);
  },
  async cross_group(db, key, n) {
    check(await db.multi(['incr', key], ['decr', `from:${key}`], ['incr', `to:${key}`]), [n, -n, n]);
  },
  async pipeline(db, key, n) {
    const commands = [], expected = [], steps = pipelineWrites / 2;
    for (const part of [`first:${key}`, `second:${key}`]) {
      for (let value = (n - 1) * steps + 1; value <= n * steps; value++) {
        commands.push(['incr', part], ['get', part]);
        expected.push(value, `${value}`);
      }
    }
    const replies = await db.pipeline([...commands, ['incr', key]]);
    [...expected, n].forEach((value, i) => check(replies[i], value));
  },
};

const counters = {};
let running = false;

async function work(worker) {
  for (; running; worker.calls++) {
    const key = `${library}:${worker.kind}:${worker.calls % KEYS}`;
    counters[key] = (counters[key] || 0) + 1;
    await CALLS[worker.kind](worker.db, key, counters[key]).catch(error => fail(key, error));
  }
}

(async () => {
  const workers = await Promise.all(Object.keys(CALLS).map(async kind => ({ kind, db: await connect(), calls: 0 })));
  let loops = [];
  for await (const line of require('readline').createInterface({ input: process.stdin })) {
    const goals = workers.map(w => w.calls + (running ? 2 : 1)), wasRunning = running;
    running = line === 'run';
    if (running && !wasRunning) loops = workers.map(work);
    while (running && workers.some((w, i) => w.calls < goals[i])) await sleep(10);
    if (!running) await Promise.all(loops);
    console.log(JSON.stringify(counters));
  }
  process.exit(0);
})().catch(error => fail(library, error));
