import assert from 'node:assert/strict';
import { after, describe, it } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  assertAlternation,
  assertSequence,
  CONCURRENT,
  collect,
  flood,
  LONG,
  numbered,
  record,
  until,
} from './support/checks.js';
import { CuttingProxy } from './support/proxy.js';
import { Server } from './support/server.js';

/** @import { TestContext } from 'node:test' */
/** @import { ClientOptions, Line } from '@tailwater/client' */

const [server, open] = await Promise.all([Server.start(), Server.start({ auth: false })]);
const client = server.client();

/** @param {Line[]} lines */
const texts = (lines) => lines.map(({ line }) => line);

/**
 * A tail through a proxy, after its first token has come.
 * @param {TestContext} test
 * @param {string} query
 * @param {ClientOptions} [options]
 */
async function proxiedTail(test, query, options, target = { url: server.url }) {
  const proxy = await CuttingProxy.start(test, target);
  const tail = server.client({ url: proxy.url, ...options }).tail(query);
  test.after(() => tail.close());
  await until(() => tail.resumeToken);
  return { proxy, tail };
}

describe('tails', CONCURRENT, () => {
  after(() => Promise.all([server.close(), open.close()]));

  it('gives history and live lines, and resumes from a stored token', async () => {
    await client.push({ app: 'plain' }, [...numbered(0, 4), { line: '4', metadata: { order: '17' } }]);
    const first = client.tail('{app="plain"}', { limit: 2 });
    const history = await collect(first, 2);
    assert.deepEqual(texts(history), ['3 odd', '4']);
    assert.equal(history[1].labels.order, '17');
    assert.equal(typeof history[1].timestamp, 'bigint');
    await client.push({ app: 'plain' }, ['5']);
    assert.deepEqual(texts(await collect(client.tail(first.query, { resume: first.resumeToken }), 1)), ['5']);
  });

  it('gives the history of several streams oldest first', async () => {
    for (const [index, line] of numbered(0, 6).entries())
      await client.push({ app: 'mixed', n: `${index % 2}` }, [line]);
    assertSequence(texts(await collect(client.tail('{app="mixed"}'), 6)), 6);
  });

  it('delivers every line once although the socket is cut', async (test) => {
    const { proxy, tail } = await proxiedTail(test, '{app="cut"}');
    const [lines, attempts] = [record(tail, 'log'), record(tail, 'reconnecting')];
    const stop = flood(client, 'cut');
    const cuts = LONG ? 100 : 4;
    for (let cut = 1; cut <= cuts; cut++) {
      const before = lines.length;
      await until(() => lines.length > before && proxy.upgrades === cut);
      proxy.cut();
      await until(() => attempts.length === cut);
    }
    const end = await stop();
    await until(() => lines.length >= end);
    assertSequence(texts(lines), end);
    assert.deepEqual(attempts, Array(cuts).fill(1));
    const upgrades = proxy.requests.filter((request) => request.includes('/tail'));
    assert(upgrades.every((request) => request.includes('ticket=') && !request.includes(String(server.token))));
  });

  it('misses nothing after a quiet tail was cut', async (test) => {
    const { proxy, tail } = await proxiedTail(test, '{app="quiet"}');
    proxy.goDown();
    await client.push({ app: 'quiet' }, numbered(0, 300));
    proxy.isDown = false;
    assertSequence(texts(await collect(tail, 300)), 300);
  });

  it('replaces a silent link', async (test) => {
    const { proxy, tail } = await proxiedTail(test, '{app="silent"}', { timeoutMs: 3000 });
    proxy.mute();
    await client.push({ app: 'silent' }, ['0']);
    assertSequence(texts(await collect(tail, 1)), 1);
  });

  it('gives all lines to a slow loop', async (test) => {
    const { tail } = await proxiedTail(test, '{app="slow"}');
    const end = LONG ? 100_000 : 15_000;
    for (let first = 0; first < end; first += 5000) await client.push({ app: 'slow' }, numbered(first, first + 5000));
    const lines = [];
    for await (const { line } of tail) {
      if (lines.push(line) === end) break;
      if (LONG || lines.length % 100 === 0) await sleep(1);
    }
    assertSequence(lines, end);
  });

  it('judges each line once while the query changes', async (test) => {
    const queries = ['{app="switch"} |= "even"', '{app="switch"} |= "odd"'];
    const { proxy, tail } = await proxiedTail(test, queries[0]);
    /** @type {string[][]} */
    const parts = [[]];
    tail.on('log', ({ line }) => parts.at(-1)?.push(line));
    const stop = flood(client, 'switch');
    for (let change = 1; change <= (LONG ? 100 : 4); change++) {
      await until(() => parts.at(-1)?.length);
      if (LONG) await sleep(1100);
      // The server takes this change, but its answer is lost.
      if (change % 3 === 0) proxy.mute();
      const switched = tail.setQuery(queries[change % 2]);
      if (change % 3 === 0) await sleep(100).then(() => proxy.cut());
      await switched;
      parts.push([]);
    }
    const end = await stop();
    await client.push({ app: 'switch' }, numbered(end, end + 1));
    await until(() => parts.at(-1)?.at(-1) === `${end} even`);
    assertAlternation(parts, end + 1);
  });

  it('keeps the query after a refused change', async (test) => {
    const { tail } = await proxiedTail(test, '{app="kept"}');
    await assert.rejects(tail.setQuery('{app='), { code: 'bad_request', message: /parse error/ });
    await assert.rejects(tail.setQuery('x'.repeat(70_000)), { code: 'bad_request' });
    await client.push({ app: 'kept' }, ['0']);
    assertSequence(texts(await collect(tail, 1)), 1);
    await assert.rejects(tail.setQuery('{app="late"}'), { code: 'closed' });
  });

  it('asks a token function once more after a 401', async (test) => {
    const tokens = [await server.createToken('old', 'read'), String(server.token)];
    let calls = 0;
    const { proxy, tail } = await proxiedTail(test, '{app="renew"}', { token: async () => tokens[calls++] });
    proxy.goDown();
    await server.revokeToken('old', tokens[0]);
    await client.push({ app: 'renew' }, ['0']);
    proxy.isDown = false;
    assertSequence(texts(await collect(tail, 1)), 1);
    assert.equal(calls, 2);
  });

  it('ends with an error if the second token is refused too', async () => {
    let calls = 0;
    const tail = server.client({ token: () => `twt_wrong${calls++}` }).tail('{app="none"}');
    const [errors, ends] = [record(tail, 'error'), record(tail, 'end')];
    assert.deepEqual(await collect(tail), []);
    assert.deepEqual([errors.map(({ status }) => status), ends, calls], [[401], ['error'], 2]);
  });

  it('does not reconnect after its token is revoked', async (test) => {
    const token = await server.createToken('revoked', 'read');
    const { tail } = await proxiedTail(test, '{app="none"}', { token });
    await server.revokeToken('revoked', token);
    await assert.rejects(collect(tail), { code: 'token_revoked' });
  });

  it('throws refusals from the loop', async () => {
    await assert.rejects(collect(client.tail('{app=')), { status: 400, message: /parse error/ });
    await assert.rejects(collect(client.tail('rate({app="x"}[1m])')), { status: 400, message: /only log selector/ });
    await assert.rejects(collect(client.tail('{app="x"}', { resume: 'AAAA' })), { status: 400, message: /resume/ });
    await assert.rejects(collect(server.client({ tenant: 'other' }).tail('{app="x"}')), { status: 403 });
  });

  it('begins again if a server does not know its token', async (test) => {
    const target = { url: server.url };
    const { proxy, tail } = await proxiedTail(test, '{app="moved"}', {}, target);
    const missing = record(tail, 'missing');
    target.url = open.url;
    proxy.goDown();
    await open.client().push({ app: 'moved' }, ['0']);
    proxy.isDown = false;
    assertSequence(texts(await collect(tail, 1)), 1);
    assert.deepEqual(
      missing.map(({ reason }) => reason),
      ['resume_refused'],
    );
  });

  it('names the tenant without access control', async () => {
    await open.client({ tenant: 'a' }).push({ app: 'tenants' }, ['of a']);
    await open.client({ tenant: 'b' }).push({ app: 'tenants' }, ['of b']);
    assert.deepEqual(texts(await collect(open.client({ tenant: 'b' }).tail('{app="tenants"}'), 1)), ['of b']);
  });

  it('ends when the signal aborts', async () => {
    for (const signal of [AbortSignal.abort(), AbortSignal.timeout(200)]) {
      const tail = client.tail('{app="none"}', { signal });
      assert.deepEqual(await collect(tail), []);
      const ends = record(tail, 'end');
      await until(() => ends[0] === 'closed');
    }
  });
});
