// The comparison of a span, and the patterns of a range, with planted causes.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { assertAccessible, eventually, launch, PHONE, Tab } from '../support/browser.js';
import { pushIncident } from '../support/incidents.js';
import { nanos, Server } from '../support/server.js';

/** @import { Cause } from '../support/incidents.js' */
/** @import { Value } from '../support/server.js' */

const MINUTE = 60_000;
const COMPARE = '**/api/v1/compare?*';

const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

const end = Math.floor(Date.now() / MINUTE) * MINUTE - MINUTE;
const range = { from: end - 20 * MINUTE, to: end };
const incident = { from: end - 8 * MINUTE, to: end - 4 * MINUTE };

/** @type {Record<Cause, RegExp>} */
const HEADLINES = {
  version: /^Biggest change: version=4\.19\.0: in \d\d % of the lines here, and in none of the rest of the range$/,
  pod: /^Biggest change: pod=checkout-9: /,
  message: /^Biggest change: the new pattern card pool is full, … waiting: \d+ lines here, and none in /,
  route: /^Biggest change: route=\/checkout and duration_ms>=\d+: /,
  url: /^Biggest change: .*\/offers/,
  none: /^No field or pattern stands out\. There are 150 lines a minute here, and 150 in /,
};
const CAUSES = /** @type {Cause[]} */ (Object.keys(HEADLINES));
const lines = new Map();
for (const cause of CAUSES) lines.set(cause, await pushIncident(server, cause, range, incident));

/**
 * The lines of an incident that have a text.
 * @param {Cause} cause
 * @param {string} text
 * @returns {{ ms: number }[]}
 */
const during = (cause, text) =>
  lines
    .get(cause)
    .filter((/** @type {{ isDuring: boolean, text: string }} */ line) => line.isDuring && line.text.includes(text));

/**
 * @param {Tab} tab
 * @param {Record<string, string | number>} params
 */
async function open(tab, params) {
  const pairs = Object.entries(params).map(([name, value]) => [name, String(value)]);
  await tab.page.goto(`${server.url}/ui/?${new URLSearchParams(pairs)}`);
}

/**
 * @param {Tab} tab
 * @param {string} tenant
 * @param {Record<string, string | number>} [params]
 */
const openComparison = (tab, tenant, params) =>
  open(tab, { tenant, view: 'chart', ...range, 'compare.from': incident.from, 'compare.to': incident.to, ...params });

/**
 * Waits until the view of lines has counted so many that pass its filters.
 * @param {Tab} tab
 * @param {string | number} count
 */
const hasLines = (tab, count) => tab.sees('.counts dd', new RegExp(` of ${count.toLocaleString('en')}$`, 'm'));

/** @param {Tab} tab */
const isTooWide = (tab) => tab.page.evaluate(() => document.documentElement.scrollWidth > screen.width);

test('the headline says what fell or ended', async (t) => {
  const tab = await Tab.create(browser, t);
  for (const [tenant, period, headline] of /** @type {const} */ ([
    ['ended', Infinity, /^Biggest change: the lines with outcome=timeout are gone: in none of /],
    ['fell', 100, /^Biggest change: fewer lines have outcome=timeout: in 1(\.0)? % of /],
  ])) {
    /** @type {Value[]} */
    const values = Array.from({ length: 3000 }, (_, n) => {
      const ms = range.from + 400 * n;
      const isDuring = ms >= incident.from && ms < incident.to;
      return [nanos(ms), `msg=served outcome=${n % (isDuring ? period : 10) ? 'fine' : 'timeout'}`];
    });
    await server.push('api', values, tenant);
    await openComparison(tab, tenant);
    await tab.sees('.headline', headline);
  }
});

test('the headline names the planted cause', async (t) => {
  const tab = await Tab.create(browser, t);
  for (const cause of CAUSES) {
    await openComparison(tab, cause);
    await tab.sees('.headline', HEADLINES[cause]);
    assert.doesNotMatch(await tab.text('.halves tbody'), /trace_id|country/);
  }
  await tab.sees('.halves p', /^About the same: /m);
  await tab.sees('.status', /^Comparing 4 min with 16 minhere600 linesrest2,400 lines/);
});

test('each row leads to as many lines as it counts', async (t) => {
  const tab = await Tab.create(browser, t);
  for (const cause of /** @type {Cause[]} */ (['version', 'pod', 'route', 'url'])) {
    await openComparison(tab, cause);
    await tab.sees('.headline', HEADLINES[cause]);
    const links = await tab.page
      .locator('.halves tbody th a')
      .evaluateAll((all) => all.map((link) => [link.getAttribute('href') ?? '', link.getAttribute('title') ?? '']));
    assert(links.length > 0);
    for (const [href, title] of links) {
      const [, here, there] = /\n([\d,]+) lines? here, ([\d,]+) in/.exec(title) ?? [];
      await tab.page.goto(href);
      await hasLines(tab, here === '0' ? there : here);
    }
  }
});

test('a link has filters, unless a name is a label of some lines and a field of others', async (t) => {
  const tab = await Tab.create(browser, t);
  await openComparison(tab, 'pod');
  const chosen = tab.page.locator('tr.chosen a');
  await eventually(async () => assert.match((await chosen.getAttribute('href')) ?? '', /[?]q=pod=checkout-9&/));

  /**
   * @param {number} ms
   * @param {string} text
   * @returns {Value[]}
   */
  const hundred = (ms, text) => Array.from({ length: 100 }, (_, n) => [nanos(ms + n), text]);
  for (const [ms, zone] of /** @type {const} */ ([
    [range.from, 'a'],
    [incident.from, 'b'],
  ])) {
    await server.push({ app: 'labelled', zone }, hundred(ms, 'msg=served'), 'mixed');
    await server.push('plain', hundred(ms, `msg=served zone=${zone}`), 'mixed');
  }
  await openComparison(tab, 'mixed');
  await tab.sees('.evidence header', /zone=bShow all 200$/);
  await tab.page.waitForLoadState('networkidle');
  await chosen.click();
  await hasLines(tab, 200);
});

test('the first lines are the evidence, and keys choose another row', async (t) => {
  const tab = await Tab.create(browser, t);
  const deployed = during('version', '4.19.0');
  await openComparison(tab, 'version');
  await tab.sees(
    '.evidence header',
    new RegExp(`^The first lines here with version=4.19.0Show all ${deployed.length}$`),
  );
  const times = deployed.slice(0, 5).map(({ ms }) => new Date(ms).toISOString().slice(11, 23));
  assert.equal(await tab.text('.evidence time'), times.join('\n'));
  await tab.sees('.evidence mark', /^version=4.19.0$/m);
  await assertAccessible(tab);

  await tab.page.getByRole('region', { name: 'Fields' }).getByRole('link').last().focus();
  await tab.press('ArrowDown');
  await tab.sees('.evidence h2', /^The first lines here like payment … refused$/);
  await tab.press('Enter');
  await hasLines(tab, during('version', 'refused').length);
});

test('only this and not this narrow the comparison', async (t) => {
  const tab = await Tab.create(browser, t);
  const deployed = during('version', '4.19.0').length;
  await openComparison(tab, 'version');
  await tab.page.locator('tr.chosen').getByRole('button', { name: 'exclude' }).click();
  await tab.sees('.status', new RegExp(`here${600 - deployed} lines`));
  await tab.page.goBack();
  await tab.page.locator('tr.chosen', { hasText: '4.19.0' }).getByRole('button', { name: 'include' }).click();
  await tab.sees('.headline', /^Nothing to compare with\. There are no lines in the rest of the range$/);
  await tab.page.getByRole('link', { name: `Show these ${deployed} lines` }).click();
  await hasLines(tab, deployed);
});

test('another baseline stays in the link', async (t) => {
  const tab = await Tab.create(browser, t);
  await openComparison(tab, 'version');
  await tab.sees('.headline', HEADLINES.version);
  await tab.click('the rest of the range');
  await tab.page.getByRole('menuitem', { name: 'the previous period' }).click();
  await tab.page.reload();
  await tab.sees('.status', /^Comparing 4 min with 4 minhere600 linesbefore600 lines/);
  await openComparison(tab, 'version', { 'compare.with': 'week' });
  await tab.sees('.headline', /^Nothing to compare with\. There are no lines in the same time a week earlier$/);
  await openComparison(tab, 'version', { q: 'version=4.18.2 app=checkout' });
  await tab.sees('.headline', /^There are no lines here, but [\d,]+ in /);
});

test('young logs are compared from their first line, and the page says so', async (t) => {
  const tab = await Tab.create(browser, t);
  await openComparison(tab, 'none', { from: end - 60 * MINUTE });
  await tab.sees('.headline', HEADLINES.none);
  await tab.sees('.comparison .banner', /^These logs begin at .*, so earlier times are excluded\.$/);
});

test('routes with names are one row, which leads to its lines', async (t) => {
  /** @type {Value[]} */
  const values = Array.from({ length: 1200 }, (_, n) => {
    const ms = range.from + 1000 * n;
    const name = [n % 11, n % 7].map((letter) => 'ghjklmnpqrs'[letter]).join('u');
    const path = n % 4 ? '/' : `/users/${name}/cart`;
    const status = path !== '/' && ms >= incident.from && ms < incident.to ? 500 : 200;
    return [nanos(ms), `10.0.0.1 - - [01/Mar/2026:10:00:00 +0000] "GET ${path} HTTP/1.1" ${status} 13 "-" "curl"`];
  });
  await server.push('web', values, 'carts');

  const tab = await Tab.create(browser, t);
  await openComparison(tab, 'carts');
  await tab.sees('.headline', /^Biggest change: URL=\/users\/…\/cart and level=error: /);
  await tab.page.locator('tr.chosen').getByRole('button', { name: 'exclude' }).click();
  await tab.sees('.status', /here180 lines/);
  await openComparison(tab, 'carts');
  await tab.page.locator('tr.chosen a').click();
  await hasLines(tab, 60);
});

test('samples, warnings and failures are told', async (t) => {
  const tab = await Tab.create(browser, t);
  await tab.page.route(COMPARE, async (route) => {
    const body = await (await route.fetch()).json();
    await route.fulfill({
      json: { ...body, warnings: ['log 7 is away'], data: { ...body.data, sample: 'One in ten.' } },
    });
  });
  await openComparison(tab, 'version');
  await tab.sees('.comparison .banner', /log 7 is away\nThis is a sample\. One in ten\.$/);
  await tab.sees('.state', /^Comparing a sample of /);

  await tab.page.route(COMPARE, (route) => route.fulfill({ status: 404, body: 'not found' }));
  await open(tab, { tenant: 'message', view: 'patterns' });
  await tab.sees('[role=alert]', /This server cannot list patterns/);
  await openComparison(tab, 'version');
  await tab.sees('[role=alert]', /This server cannot compare/);
  await assertAccessible(tab);
  await tab.page.unrouteAll();
  await tab.click('Try again');
  await tab.sees('.headline', HEADLINES.version);
});

test('patterns count the whole range, and mark what is new', async (t) => {
  const tab = await Tab.create(browser, t);
  const waiting = during('message', 'waiting');
  const params = { tenant: 'message', q: '', from: end - 10 * MINUTE, to: end };
  await open(tab, params);
  await hasLines(tab, 1500);
  await tab.press('z');
  await tab.sees('h1', /^3 patterns in 1,500 lines$/);
  await tab.sees('.headline', /^1 is new: not among the 1,500 lines of the 10 min before/);
  await assertAccessible(tab);

  await tab.click('New patterns first');
  const first = new Date(waiting[0].ms).toISOString().slice(11, 19);
  await tab.sees(
    'tbody tr',
    new RegExp(`^newINFOcard pool is full, … waiting${waiting.length}\\d+ %.*${first}onlyhide\n`),
  );
  const curve = await tab.page.locator('tbody .counted').first().getAttribute('d');
  const steps = [...(curve ?? '').matchAll(/M(\d+)/g)].map((match) => Number(match[1]));
  assert.deepEqual(steps, [...new Set(waiting.map(({ ms }) => Math.floor((ms - params.from) / 5000)))]);

  await tab.press('j', 'Enter');
  await hasLines(tab, waiting.length);
  await tab.page.goBack();
  await tab.page.locator('tr', { hasText: 'waiting' }).getByRole('button', { name: 'hide' }).click();
  await tab.sees('h1', new RegExp(`^2 patterns in ${(1500 - waiting.length).toLocaleString('en')} lines$`));
  await tab.page.locator('tr', { hasText: 'refused' }).getByRole('button', { name: 'only' }).click();
  await tab.sees('.log .text', /^(payment \d+ refused.*\n?)+$/);

  await open(tab, { tenant: 'message', view: 'patterns', from: incident.to, to: end });
  await tab.sees('h1', /^2 patterns in 600 lines$/);
  await open(tab, { tenant: 'message', view: 'patterns', ...range });
  await tab.sees('.headline', /^There are no matching lines in the 20 min before, so no pattern is marked as new/);
  await open(tab, { tenant: 'message', view: 'patterns', q: 'nowhere', ...range });
  await tab.sees('h1', /^No lines$/);
});

test('patterns of young logs are compared with the time that has lines', async (t) => {
  const tab = await Tab.create(browser, t);
  await open(tab, { tenant: 'message', view: 'patterns', from: range.from + 2 * MINUTE, to: end });
  await tab.sees('.headline', /^1 is new: not among the 300 lines of the [12] min before\. These logs begin at /);
  assert.doesNotMatch(await tab.text('tbody .change'), /×|more/);
});

test('live patterns stay fresh with few requests, and keep the focus', async (t) => {
  const tab = await Tab.create(browser, t);
  let requests = 0;
  tab.page.on('request', (request) => {
    if (request.url().includes('/api/v1/compare')) requests++;
  });
  await server.pushTexts('jobs', ['job 1 done', 'job 2 done'], Date.now() - 1000);
  await open(tab, { view: 'patterns' });
  await tab.sees('h1', /^1 pattern in 2 lines$/);
  await tab.press('j');
  await server.pushTexts('jobs', ['queue 1 stalled', 'queue 2 stalled', 'queue 3 stalled']);
  await tab.sees('h1', /^2 patterns in 5 lines$/);
  assert.equal(requests, 2);
  assert.equal(await tab.text('tbody th'), 'job … done\nqueue … stalled');
  assert.equal(await tab.text(':focus'), 'job … done');
});

test('rarer patterns are counted, and listed on request', async (t) => {
  const word = (/** @type {number} */ n) =>
    [n % 12, Math.floor(n / 12)].map((letter) => 'ghjklmnpqrst'[letter]).join('u');
  const texts = Array.from({ length: 130 }, (_, n) => Array(4).fill(word(n)).join(' '));
  await server.push(
    'tasks',
    texts.map((text) => [nanos(end - 1000), text]),
    'rare',
  );
  const tab = await Tab.create(browser, t);
  await open(tab, { tenant: 'rare', view: 'patterns', ...range });
  await tab.sees('h1', /^130 patterns in 130 lines$/);
  await tab.sees('.rest-of', /^30 lines of rarer patterns are not listed/);
  await tab.click('Show more');
  await tab.page.locator('tbody tr').nth(129).waitFor();
  assert.equal(await tab.page.locator('tbody tr').count(), 130);
});

test('on a phone, a tap chooses a row and shows its filters', async (t) => {
  const tab = await Tab.create(browser, t, PHONE);
  await openComparison(tab, 'version');
  const row = tab.page.locator('.halves tr', { hasText: 'refused' });
  await row.locator('.num').first().tap();
  await tab.sees('.evidence h2', /like payment … refused/);
  assert.equal(await isTooWide(tab), false);
  await assertAccessible(tab);
  await row.getByRole('button', { name: 'include' }).tap();
  await tab.sees('.state', /^Comparing 4 min/);
  await tab.page.getByRole('link', { name: 'Patterns' }).tap();
  await tab.sees('h1', /^1 pattern in /);
  assert.equal(await isTooWide(tab), false);
  await assertAccessible(tab);
});
