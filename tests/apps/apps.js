// Libraries of npm, unmodified.   node apps.js NAME PORT JOBS PAUSE-MS [PORT]
// Each is set up by a function that returns how to give it job n. Who receives is at the second port, if there is one.
// Says "ready", gives the jobs (without a pause: 16 at a time), and fails unless each was done once and no error was told.
'use strict';
const assert = require('node:assert');
const { once } = require('node:events');
const { setTimeout: rest } = require('node:timers/promises');
const Redis = require('ioredis');

const name = process.argv[2], [port, jobs, pause, far = port] = process.argv.slice(3).map(Number);
const host = '127.0.0.1', here = { host, port }, there = { host, port: far };
const seen = [], errors = [], awaited = [];
const did = n => { seen.push(n); };
const heed = it => it.on('error', error => errors.push(error));
const later = n => (pause && n % 10 === 0 ? 200 : 0);

async function sockets(adapterAt) {
  const { Server } = require('socket.io'), http = require('node:http').createServer().listen(0, host);
  const sender = new Server({ adapter: adapterAt(here) });
  new Server(http, { adapter: adapterAt(there) }).on('connection', socket => socket.join('room'));
  await once(http, 'listening');
  await once(require('socket.io-client').io(`http://${host}:${http.address().port}`, { transports: ['websocket'] }).on('job', did), 'connect');
  await rest(500);
  assert.strictEqual((await sender.in('room').fetchSockets()).length, 1);
  return n => sender.to('room').emit('job', n);
}

const apps = {
  async bullmq(called = 'jobs') {
    const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');
    const queue = heed(new Queue(called, { connection: here }));
    let ticks = 0, told = 0;
    heed(new Worker(called, async job => {
      if (job.name === 'tick') return ticks++;
      if (job.name === 'child') return job.data.n;
      return did(job.name === 'parent' ? Object.values(await job.getChildrenValues())[0] : job.data.n);
    }, { connection: there, concurrency: 10 })).on('failed', (_, error) => errors.push(error));
    if (!pause) return n => queue.add('job', { n });
    const flows = heed(new FlowProducer({ connection: here }));
    await heed(new QueueEvents(called, { connection: here })).on('completed', () => told++).waitUntilReady();
    await queue.upsertJobScheduler('tick', { every: 500 }, { name: 'tick' });
    awaited.push(() => ticks >= 3 && told >= jobs);
    return n => (n % 7 ? queue.add('job', { n }, { delay: later(n), priority: n % 3 })
      : flows.add({ name: 'parent', queueName: called, children: [{ name: 'child', queueName: called, data: { n } }] }));
  },

  'bullmq-tagged': () => apps.bullmq('{jobs}'),

  async bull() {
    const Bull = require('bull'), queue = heed(new Bull('old', { redis: here }));
    heed(new Bull('old', { redis: there })).on('failed', (_, error) => errors.push(error)).process(10, async job => did(job.data.n));
    return n => queue.add({ n }, { delay: later(n) });
  },

  async 'bee-queue'() {
    const Bee = require('bee-queue'), queue = heed(new Bee('jobs', { redis: here, isWorker: false }));
    let told = 0;
    heed(new Bee('jobs', { redis: there })).process(10, async job => did(job.data.n));
    await queue.on('job succeeded', () => told++).ready();
    awaited.push(() => told === jobs);
    return n => queue.createJob({ n }).save();
  },

  async 'node-resque'() {
    const { Queue, Scheduler, Worker } = require('node-resque'), kinds = { job: { perform: async n => did(n) } };
    const queue = heed(new Queue({ connection: here }, kinds));
    await queue.connect();
    for (const it of [new Worker({ connection: there, queues: ['a', 'b'], timeout: 50 }, kinds), new Scheduler({ connection: there, timeout: 100 })]) {
      await heed(it).connect();
      it.start();
    }
    return n => (later(n) ? queue.enqueueIn(1000, 'a', 'job', [n]) : queue.enqueue('b', 'job', [n]));
  },

  'socket.io': () => sockets(at => require('@socket.io/redis-adapter').createAdapter(heed(new Redis(at)), heed(new Redis(at)))),
  'socket.io-streams': () => sockets(at => require('@socket.io/redis-streams-adapter').createAdapter(heed(new Redis(at)))),

  async nestjs() {
    require('reflect-metadata');
    const { ClientRedis, ServerRedis } = require('@nestjs/microservices'), { firstValueFrom } = require('rxjs');
    const server = new ServerRedis(there), client = new ClientRedis(here);
    server.addHandler('job', async ({ n }) => (did(n), n + 1));
    await new Promise(resolve => server.listen(resolve));
    await client.connect();
    return async n => assert.strictEqual(await firstValueFrom(client.send('job', { n })), n + 1);
  },

  async graphql() {
    const { buildSchema, parse, subscribe } = require('graphql'), { RedisPubSub } = require('graphql-redis-subscriptions');
    const bus = new RedisPubSub({ publisher: heed(new Redis(here)), subscriber: heed(new Redis(there)) });
    const results = await subscribe({
      schema: buildSchema('type Query { none: Int } type Subscription { job: Int }'),
      document: parse('subscription { job }'),
      rootValue: { job: () => bus.asyncIterator('job') },
    });
    (async () => { for await (const { data } of results) did(data.job); })();
    return job => bus.publish('job', { job });
  },
};

(async () => {
  const give = await apps[name]();
  console.log('ready');
  await rest(1000);
  const began = Date.now();
  let given = 0;
  await Promise.all(Array.from({ length: pause ? 1 : 16 }, async () => {
    while (given < jobs) {
      await give(given++);
      if (pause) await rest(pause);
    }
  }));
  for (const limit = Date.now() + 40000; seen.length < jobs || !awaited.every(is => is()); await rest(5))
    assert(Date.now() < limit && !errors.length, `${seen.length} of ${jobs} are done ${errors}`);
  const took = Date.now() - began;
  await rest(300);
  assert.deepStrictEqual(errors, []);
  assert.deepStrictEqual(seen.sort((a, b) => a - b), [...Array(jobs).keys()]);
  console.log(`${jobs} done, each once: ${Math.round(jobs * 1000 / took)} a second`);
  process.exit(0);
})();
