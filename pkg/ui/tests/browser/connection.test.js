// Broken connections, proxies and limits: no line is lost, and the page says what is.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, LONG, launch, PLAIN_HOST, Tab } from '../support/browser.js';
import { ReverseProxy } from '../support/proxy.js';
import { assertSequence, nanos, numbered, numbersIn, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */

const browser = await launch();
after(() => browser.close());

/**
 * A server with ten lines, behind a proxy.
 * @param {TestContext} t
 * @param {ConstructorParameters<typeof Server>[0]} [options]
 */
async function setUp(t, options) {
  const server = await new Server(options).start();
  const proxy = await new ReverseProxy(server).start();
  t.after(() => Promise.all([proxy.close(), server.close()]));
  if (!options?.config) await server.pushNumbered('a', 0, 10);
  return { server, proxy, tab: await Tab.create(browser, t) };
}

/**
 * @param {Tab} tab
 * @param {number} count
 */
async function hasAll(tab, count) {
  await tab.shows(count);
  assertSequence(numbersIn(await tab.save(/loaded/)), 0, count);
}

test('a socket that is cut again and again loses and repeats nothing', async (t) => {
  const { server, proxy, tab } = await setUp(t);
  await tab.follow(proxy, '');
  const stop = server.flood('a', 5000, 10);
  const outages = [];
  for (let cut = 0; cut < (LONG ? 100 : 15); cut++) {
    await sleep(60 + (cut % 5) * 20);
    const begin = performance.now();
    proxy.cut();
    await eventually(() => assert.equal(proxy.sockets.size, 1));
    outages.push(performance.now() - begin);
  }
  await hasAll(tab, await stop());
  outages.sort((a, b) => b - a);
  t.diagnostic(`longest of ${outages.length} outages: ${outages[0].toFixed()} ms`);
  if (LONG) assert(outages[0] <= 1000);
});

test('the page works below a prefix, and keeps its lines while signed out', async (t) => {
  const { server, proxy, tab } = await setUp(t);
  await tab.page.goto(`${proxy.url}/?app=a`);
  await tab.sees('.status', /^Live.* of /);
  await tab.shows(10);
  await eventually(() => assert.equal(proxy.sockets.size, 1));
  proxy.fault = 'signed-out';
  proxy.cut();
  await tab.sees('.status', /^You are signed out\. Loaded lines are kept.*Sign in/);
  await server.pushNumbered('a', 10, 351);
  assertSequence(numbersIn(await tab.text('.log')), 0, 10);
  proxy.fault = 'none';
  await tab.sees('.state', /^Reconnected\. Caught up on 341 lines/);
  await hasAll(tab, 351);
});

test('without WebSockets the page polls, says so, and finds late lines', async (t) => {
  const { server, proxy, tab } = await setUp(t);
  proxy.fault = 'no-upgrade';
  await tab.follow(proxy, '');
  await tab.sees('.state', /^Live \(polling\) every 2 s: the proxy does not forward WebSockets/);
  const late = Date.now();
  await sleep(5);
  await server.pushNumbered('a', 11, 50);
  await tab.shows(49);
  await server.pushTexts('a', [numbered(10)], late);
  await hasAll(tab, 50);
  await server.pushNumbered('a', 50, 3000);
  await tab.sees('.log', /n=2999 /);
  await tab.sees('.counts', / of 3,000/);
});

test('a restart of the server leaves no gap', async (t) => {
  const { server, proxy, tab } = await setUp(t);
  await tab.follow(proxy, '');
  proxy.fault = 'down';
  await server.stop();
  await tab.sees('.state', /^Connection lost \d+ s ago/);
  await server.start();
  await server.pushNumbered('a', 10, 900);
  proxy.fault = 'none';
  await hasAll(tab, 900);
});

test('a slow link is shown as behind, and a jump to now keeps the count', async (t) => {
  const { server, proxy, tab } = await setUp(t);
  await tab.follow(proxy, '');
  proxy.bandwidth = 500_000;
  await server.pushNumbered('a', 10, 60_000);
  await tab.sees('.state', /^\d+ s behind [\d,]+ lines pending; none lost/);
  await tab.click('Jump to now');
  await tab.sees('.log', /n=59999 /);
  await tab.sees('.status', /^Live.* of 60,000/);
});

test('lines that wait for an overloaded ingester are shown as behind, despite heartbeats', async (t) => {
  const { proxy, tab } = await setUp(t);
  await tab.follow(proxy, '');
  await eventually(() => assert.equal(proxy.sockets.size, 1));
  // The server's own ledger frames have no lag, so one injection could be overwritten.
  const timer = setInterval(() => {
    proxy.inject({ streams: [], behind_ms: 80_000, now: nanos(Date.now()) });
    proxy.inject({ streams: [] });
  }, 200);
  t.after(() => clearInterval(timer));
  await tab.sees('.state', / behind/);
});

test('missing lines and silent nodes are shown, also after clearing', async (t) => {
  const { proxy, tab } = await setUp(t);
  await tab.follow(proxy, '');
  await eventually(() => assert.equal(proxy.sockets.size, 1));
  const dropped = { timestamp: nanos(Date.now()), labels: { dropped_lines: '1310', reason: 'log_trimmed' } };
  proxy.inject({ streams: [], dropped_entries: [dropped], notices: [{ type: 'away', what: 'log' }] });
  await tab.sees('.banner', /One ingester is unreachable/);
  proxy.inject({ streams: [], notices: [{ type: 'away', what: 'log', member: 'ingester-2' }] });
  await tab.sees('.banner', /ingester-2 is unreachable/);
  await tab.sees('.counts', /missing1,310/);
  await tab.press('C');
  await tab.sees('.seam', /Cleared/);
  await tab.sees('.seam', /1,310 lines are missing: trimmed before they could be read/);

  proxy.inject({ streams: [], notices: [{ type: 'back', what: 'log' }] });
  const expired = { timestamp: nanos(Date.now()), labels: { cause: 'retention', reason: 'log_trimmed' } };
  proxy.inject({ streams: [], dropped_entries: [expired], notices: [{ type: 'away', what: 'store' }] });
  await tab.sees('.seam', /Lines may be missing: removed by retention/);
  await tab.sees('.banner', /The object store is unreachable/);
});

test('the limits of a tenant are named or worked around', async (t) => {
  const limits = { max_concurrent_tail_requests: 1, max_entries_limit_per_query: 4 };
  const { server, tab } = await setUp(t, { limits });
  await hasAll(await tab.follow(server, ''), 10);
  const second = await Tab.create(browser, t);
  await second.page.goto(tab.page.url());
  await second.sees('.state', /^1 live tail is open, the tenant limit/);
  await tab.press('S');
  await second.sees('.state', /^Live/);
});

for (const [config, state] of /** @type {const} */ ([
  [{}, /^Live (?!\(polling)/],
  [{ auth_enabled: true }, /cannot set the tenant/],
])) {
  test(`a tenant can be chosen with ${JSON.stringify(config)}`, async (t) => {
    const { server, tab } = await setUp(t, { config });
    await server.push('a', [[nanos(Date.now()), 'first']], 'blue');
    await tab.page.goto(`${server.url}/ui/`);
    await tab.click(/^Choose .* tenant/);
    await tab.enter('End', 'blue');
    await tab.press('G');
    await tab.shows(1);
    await server.push('a', [[nanos(Date.now()), 'second']], 'blue');
    await tab.shows(2);
    await tab.sees('.state', state);
  });
}

for (const [button, next] of [
  ['Pause', 'Resume'],
  ['Stop', 'Start'],
]) {
  test(`${button} before the first page still shows the newest lines`, async (t) => {
    const { server, proxy, tab } = await setUp(t);
    await server.pushNumbered('a', 10, 200);
    const release = proxy.holdQueries();
    await tab.page.goto(`${proxy.url}/ui/?q=`);
    await eventually(() => assert.equal(proxy.sockets.size, 1));
    await tab.click(button);
    assert.equal(await tab.text('.log .line'), '');
    release();
    await eventually(async () => assert.match((await tab.visibleRows()).at(-1)?.text ?? '', /n=199 /));
    await server.pushNumbered('a', 200, 205);
    await tab.sees('.state', button === 'Pause' ? /^Paused 5 new lines waiting/ : /^Stopped/);
    assert.doesNotMatch(await tab.text('.log'), /n=200 /);
    await tab.click(next);
    await hasAll(tab, 205);
  });
}

test('without access control, the page asks for nothing of it', async (t) => {
  const { server, tab } = await setUp(t);
  /** @type {string[]} */
  const urls = [];
  tab.page.on('request', (request) => urls.push(request.url()));
  await tab.follow(server, '');
  assert.doesNotMatch(urls.join(' '), /(?<!\/style)\/session|\/ticket|(?<!\/page)\/access\.js/);
  assert.equal(await tab.page.locator('.role:visible').count(), 0);
});

test('a view that opens during an outage recovers', async (t) => {
  const { proxy, tab } = await setUp(t);
  // This fetches the viewer, which the first screen would do only when it is idle.
  await tab.follow(proxy, '');
  await tab.press('q');
  await tab.sees('.services tr:last-child time', /\d/);
  proxy.fault = 'down';
  await tab.press('G');
  await tab.sees('.state', /^Connection lost/);
  proxy.fault = 'none';
  await hasAll(tab, 10);
});

test('parts that fail to load during an outage come within seconds of its end', async (t) => {
  const { proxy, tab } = await setUp(t);
  await tab.follow(proxy, 'app=a');
  await tab.page.route('**/time-range.js', (route) => route.abort(), { times: 1 });
  await tab.click(/Last 1 h/);
  await tab.sees('dialog', /failed to load/);
  await tab.press('Escape');
  await tab.click(/Last 1 h/);
  await tab.sees('dialog', /Zoom out/);
  await tab.press('Escape');

  proxy.fault = 'down';
  await tab.page.getByRole('link', { name: 'Chart', exact: true }).click();
  await tab.sees('.empty', /failed to load/);
  await sleep(2500);
  assert.match(await tab.text('.empty'), /Retrying/);
  proxy.fault = 'none';
  await tab.sees('.legend tbody', /10/, 25_000);
});

test('a worker that fails to load ahead of its use is loaded again for the lines', async (t) => {
  const { server, tab } = await setUp(t);
  await tab.page.addInitScript(() => {
    let isFirst = true;
    globalThis.Worker = class extends Worker {
      /** @param {ConstructorParameters<typeof Worker>} args */
      constructor(...args) {
        super(...args);
        if (!isFirst) return;
        isFirst = false;
        this.terminate();
        queueMicrotask(() => {
          this.dispatchEvent(new Event('error'));
          Object.assign(globalThis, { hasFailed: true });
        });
      }
    };
  });
  await tab.overview(server);
  await eventually(async () => assert(await tab.page.evaluate('globalThis.hasFailed')));
  await tab.press('G');
  await hasAll(tab, 10);
});

test('a name that points at a local server needs a proxy', async (t) => {
  const { server, proxy } = await setUp(t);
  const page = await browser.newPage();
  t.after(() => page.close());
  const direct = await page.goto(`${server.url.replace('127.0.0.1', PLAIN_HOST)}/ui/`);
  assert.equal(direct?.status(), 403);
  const headers = { 'X-Forwarded-For': '192.0.2.1', Via: '1.1 proxy', Connection: 'close', 'User-Agent': 'curl' };
  const forged = await page.evaluate(async (init) => (await fetch('/loki/api/v1/labels', init)).status, { headers });
  assert.equal(forged, 403);
  const proxied = await page.goto(`${proxy.url.replace('127.0.0.1', PLAIN_HOST)}/ui/`);
  assert.equal(proxied?.status(), 200);
});
