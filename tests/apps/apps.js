// Runs unmodified npm libraries against synod.   node apps.js NAME PORT JOBS PAUSE-MS [PORT]
// Each library has a setup function, which returns a function that submits job n. Consumers
// connect to the second port, if there is one. The program prints "ready", submits the jobs (16 at
// a time if PAUSE-MS is 0), and fails unless each job ran exactly once and no error occurred.
'use strict';
const assert = require('node:assert');
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const Redis = require('ioredis');

const name = process.argv[2], [port, jobs, pause, far = port] = process.argv.slice(3).map(Number);
const host = '127.0.0.1', here = { host, port }, there = { host, port: far };
const seen = [], errors = [], awaited = [];
const recordDone = n => { seen.push(n); };
const trackErrors = it => it.on('error', error => errors.push(error));
const delayOf = n => (pause && n % 10 === 0 ? 200 : 0);

async function sockets(adapterAt) {
  const { Server } = require('socket.io'), http = require('node:http').createServer().listen(0, host);
  const sender = new Server({ adapter: adapterAt(here) });
  new Server(http, { adapter: adapterAt(there) }).on('connection', socket => socket.join('room'));
  await once(http, 'listening');
  await once(require('socket.io-client').io(`http://${host}:${http.address().port}`, { transports: ['websocket'] }).on('job', recordDone), 'connect');
  await sleep(500);
  assert.strictEqual((await sender.in('room').fetchSockets()).length, 1);
  return n => sender.to('room').emit('job', n);
}

const apps = {
  async bullmq(queueName = 'jobs', prefix = 'bull') {
    const { FlowProducer, Queue, QueueEvents, Worker } = require('bullmq');
    const queue = trackErrors(new Queue(queueName, { connection: here, prefix }));
    let ticks = 0, completed = 0;
    trackErrors(new Worker(queueName, async job => {
      if (job.name === 'tick') return ticks++;
      if (job.name === 'child') return job.data.n;
      return recordDone(job.name === 'parent' ? Object.values(await job.getChildrenValues())[0] : job.data.n);
    }, { connection: there, prefix, concurrency: 10 })).on('failed', (_, error) => errors.push(error));
    if (!pause) return n => queue.add('job', { n });
    const flows = trackErrors(new FlowProducer({ connection: here, prefix }));
    await trackErrors(new QueueEvents(queueName, { connection: here, prefix })).on('completed', () => completed++).waitUntilReady();
    await queue.upsertJobScheduler('tick', { every: 500 }, { name: 'tick' });
    awaited.push(() => ticks >= 3 && completed >= jobs);
    return n => (n % 7 ? queue.add('job', { n }, { delay: delayOf(n), priority: n % 3 })
      : flows.add({ name: 'parent', queueName, children: [{ name: 'child', queueName, data: { n } }] }));
  },

  'bullmq-tagged': () => apps.bullmq('{jobs}'),
  // No colocation rule covers this prefix, so each step is a cross-group transaction.
  'bullmq-spread': () => apps.bullmq('jobs', 'spread'),

  async bull() {
    const Bull = require('bull'), queue = trackErrors(new Bull('old', { redis: here }));
    trackErrors(new Bull('old', { redis: there })).on('failed', (_, error) => errors.push(error)).process(10, async job => recordDone(job.data.n));
    return n => queue.add({ n }, { delay: delayOf(n) });
  },

  async 'bee-queue'() {
    const Bee = require('bee-queue'), queue = trackErrors(new Bee('jobs', { redis: here, isWorker: false }));
    let completed = 0;
    trackErrors(new Bee('jobs', { redis: there })).process(10, async job => recordDone(job.data.n));
    await queue.on('job succeeded', () => completed++).ready();
    awaited.push(() => completed === jobs);
    return n => queue.createJob({ n }).save();
  },

  async 'node-resque'() {
    const { Queue, Scheduler, Worker } = require('node-resque'), kinds = { job: { perform: async n => recordDone(n) } };
    const queue = trackErrors(new Queue({ connection: here }, kinds));
    await queue.connect();
    for (const it of [new Worker({ connection: there, queues: ['a', 'b'], timeout: 50 }, kinds), new Scheduler({ connection: there, timeout: 100 })]) {
      await trackErrors(it).connect();
      it.start();
    }
    return n => (delayOf(n) ? queue.enqueueIn(1000, 'a', 'job', [n]) : queue.enqueue('b', 'job', [n]));
  },

  'socket.io': () => sockets(at => require('@socket.io/redis-adapter').createAdapter(trackErrors(new Redis(at)), trackErrors(new Redis(at)))),
  'socket.io-streams': () => sockets(at => require('@socket.io/redis-streams-adapter').createAdapter(trackErrors(new Redis(at)))),

  async nestjs() {
    require('reflect-metadata');
    const { ClientRedis, ServerRedis } = require('@nestjs/microservices'), { firstValueFrom } = require('rxjs');
    const server = new ServerRedis(there), client = new ClientRedis(here);
    server.addHandler('job', async ({ n }) => (recordDone(n), n + 1));
    await new Promise(resolve => server.listen(resolve));
    await client.connect();
    return async n => assert.strictEqual(await firstValueFrom(client.send('job', { n })), n + 1);
  },

  async graphql() {
    const { buildSchema, parse, subscribe } = require('graphql'), { RedisPubSub } = require('graphql-redis-subscriptions');
    const bus = new RedisPubSub({ publisher: trackErrors(new Redis(here)), subscriber: trackErrors(new Redis(there)) });
    const results = await subscribe({
      schema: buildSchema('type Query { none: Int } type Subscription { job: Int }'),
      document: parse('subscription { job }'),
      rootValue: { job: () => bus.asyncIterator('job') },
    });
    (async () => { for await (const { data } of results) recordDone(data.job); })();
    return job => bus.publish('job', { job });
  },
};

(async () => {
  const submit = await apps[name]();
  console.log('ready');
  await sleep(1000);
  const began = Date.now();
  let submitted = 0;
  await Promise.all(Array.from({ length: pause ? 1 : 16 }, async () => {
    while (submitted < jobs) {
      await submit(submitted++);
      if (pause) await sleep(pause);
    }
  }));
  for (const limit = Date.now() + 40000; seen.length < jobs || !awaited.every(is => is()); await sleep(5))
    assert(Date.now() < limit && !errors.length, `${seen.length} of ${jobs} are done ${errors}`);
  const took = Date.now() - began;
  await sleep(300);
  assert.deepStrictEqual(errors, []);
  assert.deepStrictEqual(seen.sort((a, b) => a - b), [...Array(jobs).keys()]);
  console.log(`${jobs} done, each once: ${Math.round(jobs * 1000 / took)} a second`);
  process.exit(0);
})();
