// A BullMQ application that ext/transfer/tests/migrate_bullmq.py moves from Redis to synod.
//
// Usage: node moved.js PORT FIRST COUNT LOG
//
// Adds the jobs FIRST to FIRST + COUNT - 1 while a worker processes the queue, and prints "added".
// Each run of a job appends a line to the file LOG. SIGTERM stops the worker after its active jobs.
'use strict';
const { appendFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { FlowProducer, Queue, Worker } = require('bullmq');

const [port, first, count] = process.argv.slice(2, 5).map(Number);
const log = process.argv[5];
const connection = { host: '127.0.0.1', port };

async function work(job) {
  if (job.data.failsOnce && job.attemptsMade === 0) throw new Error('the first attempt fails');
  appendFileSync(log, `${job.name} ${port}\n`);
  await sleep(100);
}

function add(queue, flows, n) {
  const name = `job${n}`;
  switch (n % 5) {
    case 0: return queue.add(name, {}, { delay: 10 * (n % 400) });
    case 1: return queue.add(name, {}, { priority: 1 + (n % 7) });
    case 2: return queue.add(name, { failsOnce: true }, { attempts: 2, backoff: 500 });
    case 3: return flows.add({ name, queueName: 'jobs', children: [{ name: `child${n}`, queueName: 'jobs' }] });
    default: return queue.add(name, {}, { removeOnComplete: true });
  }
}

async function main() {
  const queue = new Queue('jobs', { connection });
  const flows = new FlowProducer({ connection });
  const worker = new Worker('jobs', work, { connection, concurrency: 4 });
  worker.on('error', (error) => { console.error(error); process.exit(1); });
  process.on('SIGTERM', () => worker.close().then(() => process.exit(0)));
  for (let n = first; n < first + count; n++) {
    await add(queue, flows, n);
    await sleep(10);
  }
  console.log('added');
}

main().catch((error) => { console.error(error); process.exit(1); });
