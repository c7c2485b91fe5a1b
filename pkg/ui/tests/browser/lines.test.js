// Display of lines in the viewer, and the actions on them.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { after, test } from 'node:test';
import { eventually, LONG, launch, Tab } from '../support/browser.js';
import { FILTER_CASES } from '../support/filter-cases.js';
import { assertSequence, BINARY, nanos, numbered, numbersIn, Server } from '../support/server.js';

const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

/**
 * Scrolls down by screens. Returns the text of each row that came into view, and the faults of the
 * layout: rows that overlap, leave a hole, cut their text or jump. It runs in the page.
 * @param {string} last text of the row at which it ends
 */
async function scrollThrough(last) {
  const log = /** @type {HTMLElement} */ (document.querySelector('.log'));
  /** @type {string[][]} */
  const [texts, faults] = [[], []];
  let previous = { text: '', top: 0 };
  for (let waited = 0; waited < 1000 && !previous.text.includes(last); waited++) {
    await new Promise(requestAnimationFrame);
    const view = log.getBoundingClientRect();
    const rows = [...log.querySelectorAll('.line')]
      .map((row) => ({ row, text: row.querySelector('.text')?.textContent ?? '', box: row.getBoundingClientRect() }))
      .filter(({ box }) => box.bottom > view.top && box.top < view.bottom);
    const [known, end] = [rows.findIndex(({ text }) => text === previous.text), rows.at(-1)];
    if (!end || (end.box.bottom < view.bottom - 1 && !end.text.includes(last))) continue;
    if (previous.text && rows[known]?.box.top !== previous.top) faults.push(`jumped: ${previous.text}`);
    for (const { row, text, box } of rows.slice(known + 1)) {
      const above = row.previousElementSibling?.getBoundingClientRect().bottom ?? box.top;
      const content = /** @type {Element} */ (row.querySelector('.text'));
      const isFull = content.clientHeight >= 2 * Number.parseFloat(getComputedStyle(content).lineHeight) - 1;
      if (Math.abs(above - box.top) > 0.5 || (!isFull && content.scrollHeight > content.clientHeight + 4))
        faults.push(`misplaced: ${text}`);
      texts.push(text);
      waited = 0;
    }
    log.scrollTop += view.height - 10;
    previous = { text: end.text, top: end.row.getBoundingClientRect().top };
  }
  return { texts, faults };
}

test('lines of one nanosecond appear once each', async (t) => {
  const [tab, time] = [await Tab.create(browser, t, { viewport: { width: 800, height: 3000 } }), Date.now() - 1000];
  for (const count of [4000, 12_000]) {
    const values = Array.from({ length: count + 20 }, (_, n) => [
      nanos(time, Number(n >= 10) + Number(n >= count + 10)),
      `n=${n};`,
    ]);
    await server.push(`same${count}`, /** @type {[string, string][]} */ (values));
    await tab.follow(server, `app=same${count}`);
    await tab.press('Home');
    await tab.sees('.log', /n=0;/);
    await tab.shows(count + 20);
    assertSequence(numbersIn(await tab.save(/range/)), 0, count + 20);
    const seen =
      LONG || count === 4000
        ? (await tab.page.evaluate(scrollThrough, `n=${count + 19};`)).texts.join(' ')
        : await tab.save(/loaded/);
    assertSequence(numbersIn(seen), 0, count + 20);
  }
});

test('a saved capture has the lines of the filter', async (t) => {
  const tab = await Tab.create(browser, t);
  await server.pushNumbered('captured', 0, 300);
  await server.pushTexts('uncaptured', ['n=1000']);
  await tab.follow(server, 'app=captured');
  await tab.enter(':', 'save as capture');
  const [download] = await Promise.all([tab.page.waitForEvent('download'), tab.click('Save')]);
  assert.match(download.suggestedFilename(), /^capture-[\d-]+\.tar\.zst$/);
  const entries = execFileSync(BINARY, ['capture', 'grep', '', await download.path()], { stdio: 'pipe' });
  assertSequence(numbersIn(String(entries)), 0, 300);
});

test('rows of mixed lines join exactly at five widths', async (t) => {
  const count = LONG ? 10_000 : 250;
  const pieces = [
    'word ',
    'größe ',
    '\t',
    '日本語',
    '👩‍👩‍👧',
    'e\u0301',
    '\x1b[31mred\x1b[0m',
    'x'.repeat(70),
    '\n',
    'שלום ',
    '\0',
  ];
  const mixed = (/** @type {number} */ n) =>
    Array.from({ length: n % 23 }, (_, index) => pieces[(n * 7 + index * index) % pieces.length]);
  await server.pushTexts(
    'mixed',
    Array.from({ length: count }, (_, n) => `n=${n}; ${mixed(n).join('')}.`),
  );
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=mixed');
  for (const width of [320, 700, 1000, 1400, 2200]) {
    await tab.page.setViewportSize({ width, height: 2000 });
    await tab.painted();
    await tab.press('Home');
    await eventually(async () => assert.match((await tab.visibleRows())[0].text, /n=0;/));
    const { texts, faults } = await tab.page.evaluate(scrollThrough, `n=${count - 1};`);
    assert.deepEqual(faults, []);
    assertSequence(numbersIn(texts.join(' ')), 0, count);
  }
});

test('hostile lines and labels stay text', async (t) => {
  const markup = '<img src=/stolen onerror=alert(1)><script>alert(2)</script>';
  const app = `${markup}"} |= "\\\u202e`;
  const texts = [
    `ERROR ${markup}`,
    'javascript:alert(3) data:text/html,x http://127.0.0.1/"onclick="alert(4)',
    '\x1b]8;;javascript:alert(5)\x07link\x1b[2J\x1b[8mhidden',
    'bill\u202efdp.exe \0 \x9b',
    `${'a'.repeat(1 << 20)}!`,
    '=cmd|" /C calc"!A0',
    '\x1b[31mr\x1b[32mg'.repeat(20_000),
    JSON.stringify({ msg: markup, [markup]: markup, ['__proto__']: 1 }),
  ];
  await server.pushTexts({ app, kind: 'hostile' }, texts);
  const tab = await Tab.create(browser, t);
  tab.page
    .context()
    .on(
      'request',
      (request) =>
        /^\/(ui|api|loki|prometheus)\//.test(new URL(request.url()).pathname) || tab.problems.push(request.url()),
    );
  const isHarmless = async () => {
    assert.equal(
      await tab.page.locator('body :is(img, script, [onclick], a[href]:not([href^="http:"], [href^="?"]))').count(),
      0,
    );
    assert.doesNotMatch(await tab.text('body'), /[\0\x1b\x9b\u202e]/);
    assert((await tab.page.locator('*').count()) < 2000);
  };
  await tab.overview(server);
  await isHarmless();
  await tab.page.locator('.services a', { hasText: '<img' }).click();
  await tab.shows(texts.length);
  await tab.press('F');
  await tab.painted();
  await tab.press('k', 'Enter');
  await tab.sees('.entry', /<script>/);
  await tab.press('Home');
  await tab.sees('.log', /bill\\u\{202e\}fdp\.exe \\x00/);
  await isHarmless();
  assert.match(await tab.save(/range/, 'CSV'), /,"'=cmd\|"" \/C calc""!A0",/);
  assert.deepEqual(
    (await tab.save(/range/, 'JSON'))
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line).line),
    texts,
  );
  await tab.enter('/', '/(a+)+b/');
  await tab.sees('.why', /takes too long/);
  await tab.enter('/', 'calc');
  await tab.sees('.chosen mark', /calc/);
});

test('a link shows the same line in another profile and time zone', async (t) => {
  await server.pushNumbered('linked', 0, 5000);
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=linked');
  await tab.enter('/', '"n=1234 "');
  await tab.press('Y');
  const link = await tab.copied();
  const other = await Tab.create(browser, t, { timezoneId: 'Asia/Kathmandu', viewport: { width: 1000, height: 700 } });
  await other.page.goto(link);
  await other.sees('.chosen', /n=1234 /);
  await other.painted();
  const [line, log] = await Promise.all(
    ['.chosen', '.log'].map((selector) => other.page.locator(selector).boundingBox()),
  );
  assert(line && log && Math.abs(line.y + line.height / 2 - log.y - log.height / 2) <= 20);
  assert.notEqual(await other.text('.chosen time'), await tab.text('.chosen time'));
  await other.press('T');
  await eventually(async () => assert.equal(await other.text('.chosen time'), await tab.text('.chosen time')));
  await other.page.goto(link.replace(/\.0$/, '.1'));
  await other.sees('.banner', /This line is no longer stored/);
});

test('stop, clear with undo, late lines, marks and copying', async (t) => {
  const begin = Date.now();
  await server.pushNumbered('desk', 1, 20);
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=desk');
  await tab.press('S');
  await eventually(async () => assert.doesNotMatch(await server.tails(), /desk/));
  await server.pushNumbered('desk', 20, 90);
  await tab.click('Start');
  await tab.sees('.log', /n=89 /);
  await server.pushTexts('desk', [numbered(0)], begin - 1000);
  await tab.click('1');
  await tab.sees('.chosen', /n=0 /);
  await tab.press('m', 'a');
  await tab.sees('.state', /Mark a/);
  await tab.press('C');
  await tab.shows(0, 90);
  await server.pushNumbered('desk', 90, 92);
  await tab.shows(2, 92);
  await tab.page.locator('.seam button').click();
  await tab.shows(92);
  await tab.press("'", 'a');
  await tab.sees('.chosen', /n=0 /);
  await tab.press('j', 'V', 'j', 'j', 'y');
  assertSequence(numbersIn(await tab.copied()), 1, 4);
  await tab.enter(':', 'copy all');
  await tab.sees('.state', /92 lines/);
  assertSequence(numbersIn(await tab.copied()), 0, 92);
});

test('a stack trace stays together, and opens whole under a level filter', async (t) => {
  const time = Date.now();
  const trace = ['ERROR failed', '  at one', '  at two', 'Caused by: Timeout', '\tat three'];
  await server.push(
    { app: 'java', kind: 'trace' },
    trace.map((text, index) => [nanos(time + 2 * index - 50), text]),
  );
  await server.pushTexts({ app: 'other', kind: 'trace' }, ['in between'], time - 47);
  const tab = await (await Tab.create(browser, t)).follow(server, 'kind=trace');
  await tab.sees('.text, .unfold', /^failed\n4 more lines\nin between$/);
  await tab.press('1');
  await tab.shows(1);
  await tab.press('Enter');
  await tab.sees('.text', /at two\nCaused by: Timeout\n\tat three$/);
});

test('fields of JSON, logfmt and metadata filter, count and become columns', async (t) => {
  await server.pushTexts({ app: 'json', kind: 'fields' }, [
    '{"msg":"a","status":503,"trace_id":"abc123def"}',
    '{"msg":"b","status":200}',
  ]);
  await server.pushTexts({ app: 'logfmt', kind: 'fields' }, ['msg=c status=503', 'msg=d status=none', 'plain']);
  await server.push({ app: 'otlp', kind: 'fields' }, [
    [nanos(Date.now() + 1), 'e', { status: '500', trace_id: 'abc123def' }],
  ]);
  const tab = await (await Tab.create(browser, t)).follow(server, 'kind=fields');
  await tab.enter('/', 'status>=500');
  await tab.shows(3);
  await tab.press('F');
  await tab.page.locator('summary', { hasText: 'status' }).click();
  await tab.sees('.facets', /503/);
  await tab.click('column');
  await tab.sees('.log .cells', /^503 +\n503 +\n500 +$/);
  await tab.click('count by');
  await tab.sees('.ranking :is(b, code)', /^2\n503\n1\n500$/);
  await tab.click('only');
  await tab.shows(1);
  await tab.press('r');
  await tab.sees('.lanes', /2 lines of 2 services/);
  await tab.sees('.seam', /New ones appear/);
  await tab.press('Escape');
  await tab.shows(1);
});

test('pods are chosen within their namespace, and name their lines', async (t) => {
  for (const [namespace, pod] of [
    ['shop', 'web-1'],
    ['shop', 'web-2'],
    ['shop', 'db-1'],
    ['test', 'web-9'],
  ]) {
    await server.pushTexts({ namespace, pod, app: pod.split('-')[0] }, ['started']);
  }
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${server.url}/ui/?namespace=shop`);
  await tab.shows(3);
  await tab.press('l');
  await tab.click('pod');
  await tab.sees('.options label', /^db-1\nweb-1\nweb-2$/);
  for (const name of ['web-2', 'db-1']) await tab.page.getByRole('checkbox', { name }).check();
  await tab.click('Show');
  await tab.sees('.source', /^(web-2\ndb-1|db-1\nweb-2)$/);
});

test('a wrong clock in the browser does not hide lines', async (t) => {
  const tab = await Tab.create(browser, t);
  await server.pushTexts('clock', ['recent'], Date.now() - 125_000);
  await tab.page.addInitScript('{ const now = Date.now; Date.now = () => now() + 5 * 3600_000; }');
  await tab.follow(server, 'app=clock');
  await tab.press('T', 'T');
  await tab.sees('.log time', /^2 min ago$/);
});

test('the server accepts the LogQL of every filter case', async () => {
  for (const { logql } of FILTER_CASES.cases) {
    const response = await fetch(`${server.url}/loki/api/v1/query_range?limit=1&query=${encodeURIComponent(logql)}`);
    assert.equal(response.status, 200, `${logql}: ${await response.text()}`);
  }
});

test('a rise begins with its first error, not with a stray one or a step', async (t) => {
  const step = Math.floor(Date.now() / 15_000) * 15_000 - 60_000;
  await server.push(
    'stray',
    [-20_000, -9000].map((ms) => [nanos(step + ms), 'ERROR disk slow']),
    'rise',
  );
  await server.push('cause', [[nanos(step - 5000), 'ERROR call 0 failed']], 'rise');
  await server.push(
    'effect',
    Array.from({ length: 60 }, (_, n) => [nanos(step + n * 500), `ERROR call ${n} failed`]),
    'rise',
  );
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${server.url}/ui/?tenant=rise`);
  await tab.sees('.trend p', new RegExp(`since ${new Date(step - 5000).toISOString().slice(11, 19)}, first in cause`));
});

test('a rise begins with a single new error that comes just before it', async (t) => {
  const step = Math.floor(Date.now() / 15_000) * 15_000 - 60_000;
  await server.push('orders', [[nanos(step - 5000), 'ERROR disk is full']], 'single-cause');
  await server.push(
    'gateway',
    Array.from({ length: 60 }, (_, n) => [nanos(step + n * 500), `ERROR call ${n} failed`]),
    'single-cause',
  );
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${server.url}/ui/?tenant=single-cause`);
  await tab.sees('.trend p', /first in orders/);
});
