// A writer for ext/sentinel/tests/sentinel.py, which describes the protocol: node sentinel.js NAME
'use strict';
const fs = require('fs');
const AsyncFunction = (async () => {}).constructor;

(async () => {
  const client = await new AsyncFunction('require', `${process.env.CONNECT}; return client;`)(require);
  client.on('error', () => {});
  const add = (client.sadd || client.sAdd).bind(client);
  for (let n = 1; !fs.existsSync(process.env.STOP); n++) {
    try {
      await add(`done:${process.argv[2]}`, String(n));
      console.log(`ok ${n} ${/tcp_port:(\d+)/.exec(await client.info('server'))[1]}`);
    } catch (error) {
      console.log(`error ${error.name}: ${error.message}`);
    }
    await new Promise(resolve => setTimeout(resolve, 50));
  }
  console.log('stopped');
})();
