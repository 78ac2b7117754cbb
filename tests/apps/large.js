// Makes single BullMQ calls that touch very many keys.   node large.js CALL PORT COUNT PREFIX
// CALL is "flow" (one parent with COUNT children) or "drain" (of COUNT waiting jobs). PREFIX is
// BullMQ's key prefix. The program fails unless the call has its full effect.
'use strict';
const assert = require('node:assert');
const { once } = require('node:events');
const { FlowProducer, Queue, Worker } = require('bullmq');
const Redis = require('ioredis');

const [call, port, size, prefix] = process.argv.slice(2), count = Number(size);
const connection = { host: '127.0.0.1', port: Number(port) }, options = { connection, prefix };
const numbers = [...Array(count).keys()];
const fail = error => { console.error(error.stack); process.exit(1); }; // its other fields hold the whole script

async function timed(action) {
  const began = Date.now();
  await action();
  console.log(`${call} of ${count}: ${Date.now() - began} ms`);
}

const calls = {
  // The parent and the children are in different queues, which may be in different groups.
  async flow() {
    const children = numbers.map(n => ({ name: 'child', queueName: 'children', data: { n } }));
    await timed(() => new FlowProducer(options).on('error', fail).add({ name: 'parent', queueName: 'parents', children }));
    assert.strictEqual(await new Queue('children', options).getWaitingCount(), count);
    const work = (name, run) => new Worker(name, run, { ...options, concurrency: 10 }).on('error', fail).on('failed', (_, error) => fail(error));
    work('children', async job => job.data.n);
    const [, results] = await once(work('parents', async job => Object.values(await job.getChildrenValues())), 'completed');
    assert.deepStrictEqual(results.sort((a, b) => a - b), numbers);
  },

  async drain() {
    const queue = new Queue('jobs', options).on('error', fail), redis = new Redis(connection);
    for (let at = 0; at < count; at += 1000) await queue.addBulk(numbers.slice(at, at + 1000).map(n => ({ name: 'job', data: { n } })));
    assert.strictEqual(await queue.getWaitingCount(), count);
    assert(await redis.dbsize() > count);
    await timed(() => queue.drain());
    assert.strictEqual(await queue.getWaitingCount(), 0);
    assert(await redis.dbsize() < 10, 'the keys of some jobs remain');
  },
};

calls[call]().then(() => process.exit(0), fail);
