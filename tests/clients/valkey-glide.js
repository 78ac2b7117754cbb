// valkey-glide against a three-node cluster, its plain client and its cluster client: node valkey-glide.js PORT PORT PORT
'use strict';
const { Batch, ClusterBatch, Decoder, GlideClient, GlideClusterClient, Logger, ProtocolVersion, Script, TimeUnit } = require('@valkey/valkey-glide');
const { assert, ports, runAll } = require('./common.js');

Logger.setLoggerConfig('off'); // otherwise it logs every expected error
const addresses = ports.map(port => ({ host: '127.0.0.1', port }));
const keys = (name, count) => Array.from({ length: count }, (_, i) => `vg:${name}:${i}`);

const tests = {};
for (const [version, protocol] of [[2, ProtocolVersion.RESP2], [3, ProtocolVersion.RESP3]]) {
  const options = { protocol, requestTimeout: 15000 };

  tests[`valkey-glide works through different nodes (RESP${version})`] = async () => {
    const [a, b] = await Promise.all([0, 1].map(i => GlideClient.createClient({ ...options, addresses: [addresses[i]] })));
    assert.strictEqual(await a.set('vg:k', 'v', { expiry: { type: TimeUnit.Seconds, count: 100 } }), 'OK');
    assert.strictEqual(await b.get('vg:k'), 'v');
    assert(await b.ttl('vg:k') > 90);
    await assert.rejects(a.incr('vg:k'), /not an integer/);
    const binary = Buffer.from([0, 255, 13, 10, 128]);
    await a.set('vg:bin', binary);
    assert.deepStrictEqual(await b.get('vg:bin', { decoder: Decoder.Bytes }), binary);
    await a.del(['vg:h']);
    assert.strictEqual(await a.hset('vg:h', { a: '1', b: '' }), 2);
    assert.deepStrictEqual((await b.hgetall('vg:h')).map(e => [e.field, e.value]).sort(), [['a', '1'], ['b', '']]);
    const all = keys(`any${version}`, 30);
    const incremented = await a.exec(all.reduce((batch, key) => batch.incr(key), new Batch(true)), true);
    assert.deepStrictEqual(incremented, all.map(() => 1));
    assert.deepStrictEqual(await b.mget(all), all.map(() => '1'));
    assert.strictEqual(await b.del(all), 30);
    assert.strictEqual(await a.invokeScript(new Script('return redis.call("get", KEYS[1])'), { keys: ['vg:k'] }), 'v');
    a.close(), b.close();
  };

  tests[`the cluster client of valkey-glide finds every slot (RESP${version})`] = async () => {
    const c = await GlideClusterClient.createClient({ ...options, addresses });
    const all = keys(`c${version}`, 300);
    await Promise.all(all.map(key => c.set(key, key)));
    assert.deepStrictEqual(await Promise.all(all.map(key => c.get(key))), all);
    assert.deepStrictEqual(await c.mget(all), all);
    assert.deepStrictEqual(await c.exec(new ClusterBatch(true).incr('{vg:t}n').incr('{vg:t}n').del(['{vg:t}n']), true), [1, 2, 1]);
    assert.strictEqual(await c.del(all), 300);
    c.close();
  };
}
runAll(tests);
