import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { assertSequence, CONCURRENT, collect, eventually, numbered } from './support/checks.js';
import { CuttingProxy } from './support/proxy.js';
import { Server } from './support/server.js';

/** @import { QueryOptions } from '@tailwater/client' */

const server = await Server.start({ limits: { max_entries_limit_per_query: 400, max_line_size: '1KB' } });
const client = server.client();

/**
 * @param {string} app
 * @param {QueryOptions} [options]
 */
async function stored(app, options) {
  return (await collect(client.query(`{app="${app}"}`, { direction: 'forward', ...options }))).map(({ line }) => line);
}

describe('queries and pushes', CONCURRENT, () => {
  after(() => server.close());

  it('pages through several streams in both directions', async () => {
    const base = BigInt(Date.now() - 60_000) * 1_000_000n;
    const entries = numbered(0, 1200).map((line, index) => ({ line, timestamp: base + BigInt(index) }));
    for (const n of [0, 1, 2])
      await client.push(
        { app: 'pages', n: `${n}` },
        entries.filter((_, index) => index % 3 === n),
      );
    assertSequence(await stored('pages'), 1200);
    assertSequence((await stored('pages', { direction: undefined })).reverse(), 1200);
    assertSequence(await stored('pages', { limit: 450 }), 450);
    assert.deepEqual(await stored('pages', { start: base + 5n, end: base + 7n }), numbered(5, 7));
    assertSequence(await stored('pages', { start: new Date(Date.now() - 86_400_000) }), 1200);
  });

  it('pages through the lines of one timestamp', async () => {
    const timestamp = new Date(Date.now() - 1000);
    await client.push(
      { app: 'same' },
      numbered(0, 900).map((line) => ({ line, timestamp })),
    );
    assert.deepEqual((await stored('same')).sort(), numbered(0, 900).sort());
  });

  it('gives metrics and labels', async () => {
    const timestamp = new Date(Date.now() - 120_000);
    await client.push(
      { app: 'counted' },
      ['a', 'b'].map((line) => ({ line, timestamp })),
    );
    const count = 'sum by (app) (count_over_time({app="counted"}[10m]))';
    const [series] = await client.metrics(count, { step: 60 });
    assert.deepEqual([series.labels, series.values[0][1], series.values[0][0] % 60], [{ app: 'counted' }, 2, 0]);
    assert.equal((await client.metrics(`${count} * 1e308`, { step: 60 }))[0].values[0][1], Infinity);
    assert((await client.labels()).includes('app'));
    assert((await client.labelValues('app')).includes('counted'));
    assert.deepEqual(await client.labelValues('absent'), []);
    await assert.rejects(collect(client.query(count)), { code: 'bad_request' });
    await assert.rejects(client.metrics('{app="counted"}'), { code: 'bad_request' });
    await assert.rejects(collect(client.query('{app=')), { status: 400, message: /parse error/ });
  });

  it('shares one call of the token function among requests', async () => {
    let calls = 0;
    const renewing = server.client({ token: async () => (calls++ ? String(server.token) : 'twt_old') });
    await Promise.all([renewing.labels(), renewing.labels(), renewing.labels()]);
    assert.equal(calls, 2);
  });

  it('stores equal lines once each although an answer is lost', async (test) => {
    const proxy = await CuttingProxy.start(test, server);
    proxy.losesAnswerTo = /push/;
    const pushing = server.client({ url: proxy.url });
    await pushing.push({ app: 'twice' }, ['same', 'same']);
    await pushing.push({ app: 'twice' }, ['same']);
    assert.equal(proxy.requests.length, 3);
    assert.deepEqual(await stored('twice'), ['same', 'same', 'same']);
  });

  it('does not repeat a refused push', async (test) => {
    const proxy = await CuttingProxy.start(test, server);
    const pushed = server.client({ url: proxy.url }).push({ app: 'long' }, ['x'.repeat(2000)]);
    await assert.rejects(pushed, { status: 400, message: /max entry size/i });
    assert.equal(proxy.requests.length, 1);
    await assert.rejects(client.push({ app: 'long' }, [{ line: '', timestamp: new Date(NaN) }]), {
      code: 'bad_request',
    });
  });

  it('sends batches when they are full or old', async (test) => {
    const proxy = await CuttingProxy.start(test, server);
    const pusher = server.client({ url: proxy.url }).pusher({ app: 'batches' }, { maxBatch: 100, maxWaitMs: 50 });
    for (const line of numbered(0, 250)) assert(pusher.log(line));
    await eventually(async () => assertSequence(await stored('batches'), 250));
    await pusher.close();
    assert.deepEqual([proxy.requests.length, pusher.log('late'), pusher.dropped], [3, false, 1]);
  });

  it('drops the oldest lines while the server is away', async (test) => {
    const proxy = await CuttingProxy.start(test, server);
    proxy.goDown();
    const away = server.client({ url: proxy.url, timeoutMs: 1000 });
    const pusher = away.pusher({ app: 'full' }, { maxBatch: 5, maxBuffered: 10 });
    const answers = numbered(0, 20).map((line) => pusher.log(line));
    assert.deepEqual([answers.indexOf(false), pusher.dropped], [15, 5]);
    await assert.rejects(pusher.flush(), { name: 'TailwaterError' });
    proxy.isDown = false;
    await eventually(async () => assert.deepEqual(await stored('full'), [...numbered(0, 5), ...numbered(10, 20)]));
    await eventually(() => pusher.flush());
    proxy.goDown();
    pusher.log('lost');
    await assert.rejects(pusher.close(), { name: 'TailwaterError' });
    assert.equal(pusher.dropped, 6);
  });

  it('counts refused lines, and goes on', async () => {
    const pusher = client.pusher({ app: 'partly' }, { maxBatch: 2 });
    for (const line of ['0', 'x'.repeat(2000), '1']) pusher.log(line);
    await assert.rejects(pusher.flush(), { status: 400 });
    await pusher.close();
    assert.deepEqual([await stored('partly'), pusher.dropped], [['0', '1'], 1]);
  });
});
