// Charts that follow new lines, and charts whose lines are not all there.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, readdirSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { assertAccessible, eventually, launch, Tab } from '../support/browser.js';
import { leadsTo, legend, savedRows, seesRows } from '../support/charts.js';
import { ReverseProxy } from '../support/proxy.js';
import { BINARY, Server } from '../support/server.js';

const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

/** Less than the time after which a chart queries its whole range again. */
const SOON = 20_000;

/**
 * @param {string} app
 * @param {string} text
 * @param {number} lines
 */
const push = (app, text, lines, ms = Date.now()) => server.pushTexts(app, Array(lines).fill(text), ms);

test('a metric tail adds new lines, and series keep their places', async (t) => {
  await push('shop', 'route=/a', 3, Date.now() - 60_000);
  const tab = await Tab.create(browser, t);
  /** @type {string[]} */
  const frames = [];
  tab.page.on('websocket', (socket) => socket.on('framereceived', ({ payload }) => frames.push(String(payload))));
  await tab.page.goto(`${server.url}/ui/?q=app=shop&view=chart&chart.by=route&chart.top=2`);
  await seesRows(tab, ['/a 3']);
  await eventually(() => assert(frames.length > 2));

  await push('shop', 'route=/b', 10);
  await seesRows(tab, ['/a 3', '/b 10'], undefined, SOON);
  await push('shop', 'route=/c', 20);
  await seesRows(tab, ['/a 3', '/b 10', 'other 20'], undefined, SOON);

  // With queries held back, only the tail can bring these. They are stamped ahead, so none is late.
  frames.length = 0;
  await eventually(() => assert(frames.length > 4));
  await tab.page.route('**/query*', () => {});
  await push('shop', 'route=/a', 4, Date.now() + 2000);
  await seesRows(tab, ['/a 7', '/b 10', 'other 20'], undefined, SOON);
  await tab.page.unrouteAll({ behavior: 'ignoreErrors' });
  await tab.sees('.graph', /in progress/);
  await leadsTo(tab, () => tab.page.getByRole('link', { name: '/a' }).click(), 7);
  await seesRows(tab, ['/c 20', '/b 10', 'other 7']);
});

test('late lines and percentiles are counted again', async (t) => {
  await push('late', 'took=10ms', 1, Date.now() - 60_000);
  const tab = await Tab.create(browser, t);
  let frames = 0;
  tab.page.on('websocket', (socket) => socket.on('framereceived', () => frames++));
  await tab.page.goto(`${server.url}/ui/?q=app=late&view=chart&chart.show=median&chart.of=took`);
  await seesRows(tab, ['all 10 ms 1'], '.whole, .final');
  await eventually(() => assert(frames > 6));

  await push('late', 'took=2s', 2, Date.now() - 4000);
  await seesRows(tab, ['all 2 s 3'], '.whole, .final', SOON);
  await push('late', 'took=5s', 4);
  await seesRows(tab, ['all 5 s 7'], '.whole, .final', SOON);
});

test('a typed query is live, and its tail ends with the view', async (t) => {
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${server.url}/ui/?q=${encodeURIComponent('sum(count_over_time({app="typed"}[10m]))')}`);
  await tab.sees('.empty', /no data/);
  await push('typed', 'a line', 6);
  await seesRows(tab, ['value 6'], undefined, SOON);
  await eventually(async () => assert.match(await server.tails(), /typed/));

  await tab.click('Pause');
  await tab.sees('.status', /Follow live/);
  await eventually(async () => assert.doesNotMatch(await server.tails(), /typed/));
});

test('different values are estimated only if their count does not fit', async (t) => {
  const small = await new Server({ config: { querier: { query_memory_mb: 1 } } }).start();
  t.after(() => small.close());
  const visits = Array.from({ length: 6000 }, (_, number) => `user=u${number} shop=s${number % 7}`);
  await small.pushTexts('visits', visits, Date.now() - 60_000);
  const tab = await Tab.create(browser, t);
  const url = `${small.url}/ui/?q=app=visits&view=chart&chart.show=distinct`;

  await tab.page.goto(`${url}&chart.of=shop`);
  await seesRows(tab, ['all 7'], '.whole');
  await tab.page.goto(`${url}&chart.of=user`);
  await eventually(async () => assert.match((await legend(tab, '.whole'))[0], /^all ≈ (5,9|6,0)\d\d$/));
  await tab.page.getByText(/^unique values in .*, estimated$/).waitFor();
});

test('without WebSockets a chart polls, and after an outage it catches up', async (t) => {
  const proxy = await new ReverseProxy(server).start();
  t.after(() => proxy.close());
  proxy.fault = 'no-upgrade';
  await push('polled', 'level=warn', 2, Date.now() - 5000);
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${proxy.url}/ui/?q=app=polled&view=chart`);
  await tab.sees('.state', /Live \(polling\): the proxy does not forward WebSockets/);
  await push('polled', 'level=warn', 3);
  await seesRows(tab, ['warn 5'], undefined, SOON);

  proxy.fault = 'down';
  await tab.sees('.state', /Connection lost/);
  await push('polled', 'level=error', 1);
  assert.deepEqual(await legend(tab), ['warn 5']);
  proxy.fault = 'none';
  await seesRows(tab, ['warn 5', 'error 1']);
});

test('a warning hatches the time for which the server gives it', async (t) => {
  const from = Math.floor(Date.now() / 60_000 - 20) * 60_000;
  const iso = (/** @type {number} */ second) => new Date(from + second * 1000).toISOString();
  for (let second = 0; second < 600; second += 60) await push('damaged', 'level=info', 1, from + second * 1000);
  let damage = { from: from + 121_000, to: from + 179_000 };

  const tab = await Tab.create(browser, t);
  /** @type {string[]} */
  let excluded = [];
  await tab.page.route(/\/v1\/(query|compare)/, async (route) => {
    const params = new URL(route.request().url()).searchParams;
    if (params.has('baseline_start')) excluded = params.getAll('exclude');
    const window = Number(/\[(\d+)ms\]/.exec(params.get('query') ?? '')?.[1]);
    if (!window) return route.continue();

    const time = (/** @type {string} */ name) => Number((params.get(name) ?? params.get('time') ?? '').slice(0, 13));
    const reads = time('start') - window < damage.to && damage.from < time('end');
    const body = await (await route.fetch()).json();
    return route.fulfill({
      json: { ...body, ...(reads && { warnings: ['the answer is partial: a block is damaged'] }) },
    });
  });
  const address = `${server.url}/ui/?q=app=damaged&view=chart&from=${iso(0)}&to=${iso(600)}`;
  await tab.page.goto(address);
  await tab.sees(
    '.state',
    new RegExp(`${iso(120).slice(11, 16)} to .*${iso(180).slice(11, 16)} is incomplete: a block is damaged`),
  );
  const hatch = tab.page.locator('.hatched');
  assert.deepEqual([await hatch.getAttribute('x'), await hatch.getAttribute('width')], ['20.00%', '10.00%']);
  assert.equal(await tab.page.locator('.graph .partial').count(), 1);
  assert.equal((await savedRows(tab, 'CSV')).filter((row) => row.endsWith('false')).length, 12);

  await tab.page.goto(`${address}&compare.from=${iso(300)}`);
  await eventually(() => assert.deepEqual(excluded, [`${from + 120_000}000000,${from + 180_000}000000`]));

  damage = { from: 0, to: Infinity };
  await tab.page.goto(address);
  await tab.sees('.state', /Lines may be missing at any time/);
  assert.equal(await hatch.getAttribute('width'), '100.00%');

  damage = { from: 0, to: 0 };
  await tab.click('Try again');
  await eventually(async () => assert.equal(await hatch.count(), 0));
});

test('a damaged block marks its own time, and no other', async (t) => {
  const stored = await new Server().start();
  t.after(() => stored.close());
  const from = Math.floor(Date.now() / 60_000 - 20) * 60_000;
  const blocks = () =>
    readdirSync(stored.dataFolder, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.blk'));
  for (const [flushed, second] of [1, 301, 541].entries()) {
    for (const later of [0, 58]) await stored.pushTexts('stored', ['level=info'], from + (second + later) * 1000);
    await fetch(`${stored.url}/flush`, { method: 'POST' });
    await eventually(() => assert.equal(blocks().length, flushed + 1));
  }
  await stored.stop();
  truncateSync(join(stored.dataFolder, blocks().sort()[1]), 20);
  await stored.start();

  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${stored.url}/ui/?view=chart&from=${from}&to=${from + 600_000}`);
  await seesRows(tab, ['info 4']);
  await tab.sees('.state', /is incomplete/);
  const hatch = tab.page.locator('.hatched');
  assert.deepEqual([await hatch.getAttribute('x'), await hatch.getAttribute('width')], ['50.00%', '10.00%']);
  await assertAccessible(tab);
});

test('under open, a chart is incomplete until the files are loaded', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'tailwater-'));
  /** @type {(second: number, path: string, status: number) => string} */
  const line = (second, path, status) =>
    `10.0.0.1 - - [04/Mar/2020:05:06:${second} +0000] "GET ${path} HTTP/1.1" ${status} 9\n`;
  writeFileSync(join(folder, 'access.log'), line(10, '/a', 500) + line(11, '/b', 200) + line(59, '/a', 503));
  const command = spawn(BINARY, ['open', '--web', 'access.log', '-'], { cwd: folder });
  t.after(() => {
    command.kill();
    rmSync(folder, { recursive: true });
  });
  let messages = '';
  command.stderr.on('data', (text) => {
    messages += text;
  });
  const address = await eventually(() => /Web UI: +(\S+)\n/.exec(messages)?.[1] ?? assert.fail(messages));

  const tab = await Tab.create(browser, t);
  await tab.page.goto(address);
  await tab.page.getByRole('link', { name: 'Chart' }).click();
  await tab.page.getByRole('link', { name: '5xx by URL' }).click();
  await seesRows(tab, ['/a 2']);
  await tab.sees('.state', /Lines may be missing.*loading/);

  command.stdin.end(line(30, '/c', 502));
  await seesRows(tab, ['/a 2', '/c 1']);
  assert.equal(await tab.page.locator('.hatched').count(), 0);
  await leadsTo(tab, () => tab.page.getByRole('link', { name: '/a' }).click(), 2);
});

test('durations in text are charted and filtered, and their absence is told', async (t) => {
  await push('texts', 'INFO the query took 12 ms', 3, Date.now() - 60_000);
  await push('texts', 'INFO finished in 2s', 1, Date.now() - 50_000);
  await push('wordy', 'INFO nothing to measure', 1, Date.now() - 50_000);
  const tab = await Tab.create(browser, t);
  const median = `${server.url}/ui/?view=chart&chart.show=median`;

  await tab.page.goto(`${median}&chart.of=detected_duration&q=app=texts`);
  await seesRows(tab, ['all 12 ms 4'], '.whole, .final');
  await tab.page.goto(`${median}&chart.of=detected_duration&q=app=texts detected_duration>500ms`);
  await seesRows(tab, ['all 2 s 1'], '.whole, .final');
  await tab.page.goto(`${median}&q=app=wordy`);
  await tab.sees('.empty', /no duration, size or other numeric field/);
});
