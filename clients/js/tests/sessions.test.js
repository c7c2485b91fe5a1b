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
/** @import { LogMessage, StreamOptions } from '@tailwater/client' */

const server = await Server.start({ config: { sessions: { max_per_user: 100 } } });
const client = server.client();

/** @param {LogMessage[]} logs */
const texts = (logs) => logs.map(({ message }) => message);

/**
 * @param {TestContext} test
 * @param {string} app
 * @param {StreamOptions} [options]
 */
async function proxiedStream(test, app, options) {
  const proxy = await CuttingProxy.start(test, server);
  const stream = await server.client({ url: proxy.url }).startStream({ selector: `{app="${app}"}`, ...options });
  test.after(() => stream.close());
  return { proxy, stream };
}

describe('sessions', CONCURRENT, () => {
  after(() => server.close());

  it('gives the history and the live lines of an agent', async () => {
    const agent = await server.startAgent('edge');
    agent.write('level=error msg=before', 'level=info msg=unwanted');
    const options = { agentId: 'edge', historySeconds: 60, timeout: 120, reason: 'INC-1' };
    const stream = await client.startStream({ ...options, filters: { level: ['ERROR'] } });
    const [logs, ends] = [record(stream, 'log'), record(stream, 'end')];
    await until(() => logs.length === 1);
    agent.write('level=warn msg=unwanted', 'level=error msg=live');
    await until(() => logs.length === 2);
    await stream.setFilter({ level: 'WARN' });
    agent.write('level=warn msg=wanted');
    await until(() => logs.length === 3);
    assert.deepEqual(texts(logs), ['level=error msg=before', 'level=error msg=live', 'level=warn msg=wanted']);
    assert.deepEqual(Object.keys(logs[2]).sort(), ['level', 'message', 'metadata', 'source', 'timestamp', 'type']);
    assert.deepEqual([logs[2].level, logs[2].source], ['WARN', 'edge']);

    const session = (await client.sessions()).find(({ id }) => id === stream.session.id);
    assert.deepEqual([session?.agentId, session?.agentName, session?.reason], [agent.id, 'edge', 'INC-1']);
    assert.equal(Math.round((Number(session?.expiresAt) - Number(session?.startedAt)) / 10_000), 12);
    await stream.stop();
    await stream.stop();
    await until(() => ends.length);
    assert.deepEqual([ends, stream.session.status], [['stopped'], 'stopped']);
  });

  it('keeps lines and events for late listeners', async () => {
    await client.push({ app: 'late' }, numbered(0, 3));
    const stream = await client.startStream({ selector: '{app="late"}', timeout: 29, historySeconds: 60 });
    // The answer comes after the history.
    await stream.setFilter({});
    await stream.stop();
    /** @type {unknown[]} */
    const seen = [];
    stream.on('end', (reason) => seen.push(reason));
    stream.on('ending', (seconds) => seen.push(seconds < 30));
    stream.on('log', ({ message }) => seen.push(message));
    await until(() => seen.includes('stopped'));
    assert.deepEqual(seen, [true, ...numbered(0, 3), 'stopped']);
  });

  it('ends at its timeout', async () => {
    const stream = await client.startStream({ selector: '{app="none"}', timeout: 2 });
    const ends = record(stream, 'end');
    assert.deepEqual([await collect(stream), ends, stream.session.status], [[], ['timeout'], 'expired']);
  });

  it('extends, lets others join, and ends their loops', async () => {
    const stream = await client.startStream({ selector: '{app="shared"}', timeout: 100 });
    await client.push({ app: 'shared' }, ['0']);
    const guest = await server
      .client({ token: await server.createToken('guest', 'read') })
      .joinStream(stream.session.id);
    const [logs, ends, all] = [record(guest, 'log'), record(guest, 'end'), collect(guest)];
    const before = stream.session.expiresAt;
    const { expiresAt } = await stream.extend(600);
    assert(expiresAt > before);
    await until(() => Number(guest.session.expiresAt) === Number(expiresAt) && logs.length);
    await assert.rejects(guest.stop(), { status: 403 });
    stream.close();
    assert.equal((await stream.extend()).status, 'active');
    await stream.stop();
    assert.deepEqual([texts(await all), ends], [['0'], ['stopped']]);
    await assert.rejects(client.joinStream(stream.session.id), { code: 'session_ended' });
  });

  it('delivers every line once although the socket is cut', async (test) => {
    const { proxy, stream } = await proxiedStream(test, 'cut');
    const [logs, attempts] = [record(stream, 'log'), record(stream, 'reconnecting')];
    const stop = flood(client, 'cut');
    for (let cut = 1; cut <= (LONG ? 100 : 4); cut++) {
      const before = logs.length;
      await until(() => logs.length > before && proxy.upgrades === cut);
      proxy.cut();
      await until(() => attempts.length === cut);
    }
    const end = await stop();
    await until(() => logs.length >= end);
    assertSequence(texts(logs), end);
  });

  it('judges each line once while the filter changes', async (test) => {
    const { proxy, stream } = await proxiedStream(test, 'switch', { filters: { pattern: 'even' } });
    /** @type {string[][]} */
    const parts = [[]];
    stream.on('filter', () => parts.push([]));
    const loop = (async () => {
      for await (const { message } of stream) parts.at(-1)?.push(message);
    })();
    const stop = flood(client, 'switch');
    for (let change = 1; change <= (LONG ? 100 : 4); change++) {
      await until(() => parts[change - 1]?.length);
      if (LONG) await sleep(1100);
      // The server takes this change, but its answer is lost.
      if (change % 3 === 0) proxy.mute();
      const switched = stream.setFilter({ pattern: change % 2 ? 'odd' : 'even' });
      if (change % 3 === 0) await sleep(100).then(() => proxy.cut());
      await switched;
      // The next socket has only the token to learn the filter from.
      if (change % 3 === 1) proxy.cut();
    }
    const end = await stop();
    await client.push({ app: 'switch' }, numbered(end, end + 1));
    await until(() => parts.at(-1)?.at(-1) === `${end} even`);
    await stream.stop();
    await loop;
    assertAlternation(parts, end + 1);
  });

  it('keeps the filter after a refused change', async (test) => {
    const { stream } = await proxiedStream(test, 'kept', { filters: { pattern: 'odd' } });
    await assert.rejects(stream.setFilter({ regex: '(' }), { code: 'bad_request' });
    await client.push({ app: 'kept' }, numbered(0, 2));
    assert.deepEqual(texts(await collect(stream, 1)), ['1 odd']);
  });

  it('ends normally if the session was stopped between two sockets', async (test) => {
    const { proxy, stream } = await proxiedStream(test, 'gone');
    const [missing, ends] = [record(stream, 'missing'), record(stream, 'end')];
    proxy.goDown();
    await (await client.joinStream(stream.session.id)).stop();
    proxy.isDown = false;
    assert.deepEqual(await collect(stream), []);
    assert.deepEqual([missing.map(({ reason }) => reason), ends], [['session_ended'], ['stopped']]);
  });

  it('gives up at the end of the session if the server stays away', async (test) => {
    const { proxy, stream } = await proxiedStream(test, 'away', { timeout: 3 });
    const ends = record(stream, 'end');
    proxy.goDown();
    assert.deepEqual([await collect(stream), ends], [[], ['timeout']]);
  });

  it('ends when the token of the owner is revoked', async () => {
    const token = await server.createToken('owner', 'read');
    const stream = await server.client({ token }).startStream({ selector: '{app="none"}' });
    const guest = await client.joinStream(stream.session.id);
    const ends = [record(stream, 'end'), record(guest, 'end')];
    await server.revokeToken('owner', token);
    await Promise.all([collect(stream), collect(guest)]);
    assert.deepEqual(ends, [['revoked'], ['revoked']]);
  });

  it('does not repeat a start whose answer was lost', async (test) => {
    const proxy = await CuttingProxy.start(test, server);
    proxy.losesAnswerTo = /stream\/start/;
    const started = server.client({ url: proxy.url }).startStream({ selector: '{app="none"}', reason: 'once' });
    await assert.rejects(started, { code: 'network' });
    assert.equal((await client.sessions()).filter(({ reason }) => reason === 'once').length, 1);
  });

  it('throws the refusals of the server', async () => {
    await assert.rejects(client.startStream({ agentId: 'nobody' }), { status: 404, code: 'agent_unknown' });
    await assert.rejects(client.startStream({ selector: '{a="b"}', timeout: 3601 }), { code: 'bad_request' });
    await assert.rejects(client.joinStream('sess_unknown'), { status: 404, code: 'session_unknown' });
    await assert.rejects(client.startStream({ agentId: 'edge', signal: AbortSignal.abort() }), { code: 'aborted' });
  });
});
