// A plain client with default settings increments counters until stdin closes, while nodes restart.
// Usage: CLIENT=redis|ioredis node moving.js PORT
'use strict';
const assert = require('node:assert');

(async () => {
  const url = `redis://127.0.0.1:${process.argv[2]}`, name = process.env.CLIENT, library = require(name), errors = [];
  const client = name === 'redis' ? library.createClient({ url }) : new library.Redis(url);
  client.on('error', error => errors.push(error));
  if (name === 'redis') await client.connect();
  let over = false, sum = 0, longest = 0;
  process.stdin.on('end', () => { over = true; }).resume();
  await Promise.all(Array.from({ length: 8 }, async (_, i) => {
    for (let n = 1; !over; n++, sum++) {
      const began = Date.now();
      assert.strictEqual(await client.incr(`${name}:${i}`), n);
      longest = Math.max(longest, Date.now() - began);
    }
  }));
  assert.deepStrictEqual(errors, []);
  console.log(`${name}: ${sum} writes, each once, no error; the longest took ${longest} ms`);
  process.exit(0);
})();
