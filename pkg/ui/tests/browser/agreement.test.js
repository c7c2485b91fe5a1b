// Numbers and their lines agree where a sample or other streams decide what a filter means.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { assertAccessible, launch, PHONE, Tab } from '../support/browser.js';
import { leadsTo, legend, placeOf, seesRows } from '../support/charts.js';
import { nanos, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */
/** @import { Value } from '../support/server.js' */

const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

/** The range has 120 steps of 5 s. */
const FROM = Math.floor(Date.now() / 60_000 - 30) * 60_000;
const iso = (/** @type {number} */ second) => new Date(FROM + second * 1000).toISOString();

/**
 * @param {number} length
 * @param {number} second
 * @param {string} text
 * @returns {Value[]}
 */
const lines = (length, second, text, metadata = {}) =>
  Array.from({ length }, (_, n) => [nanos(FROM + second * 1000, n), text, metadata]);

// Only lines that are too old for the sample of the range have the attribute.
await server.push('shop', [
  ...lines(1, 301, 'acme has paid'),
  ...lines(5, 302, 'order taken', { customer: 'acme umbrella' }),
  ...lines(300, 590, 'idle'),
]);
await server.push({ app: 'web', pod: 'web-1' }, lines(3, 10, 'served'));
await server.push('db', [...lines(30, 10, '{"pod":"db-0"}'), ...lines(10, 20, '{"pod":"db-1"}')]);
await server.push('queue', [...lines(1, -590, 'idle'), ...lines(1, -10, 'stuck'), ...lines(60, 100, 'stuck')]);

/**
 * @param {TestContext} t
 * @param {Record<string, string>} params
 * @param {Parameters<typeof Tab.create>[2]} [options]
 */
async function open(t, params, options) {
  const tab = await Tab.create(browser, t, options);
  await tab.page.goto(`${server.url}/ui/?${new URLSearchParams({ from: iso(0), to: iso(600), ...params })}`);
  return tab;
}

test('a point leads to lines that are searched as the chart was, until all attributes are asked for', async (t) => {
  const tab = await open(t, { q: 'app=shop acme', view: 'chart' });
  await tab.sees('.counts', /searchedtext only/);
  await seesRows(tab, ['no level 1']);
  await tab.page.mouse.move(...(await placeOf(tab, 60.5 / 120, 0.3)));
  await tab.sees('.tip', /Show this line/);
  await tab.page.mouse.down();
  await tab.page.mouse.up();
  await tab.shows(1);

  await tab.click('text only');
  await tab.click('Search all attributes');
  await tab.shows(6);
  await tab.page.goBack();
  await seesRows(tab, ['no level 6']);
  await tab.sees('.counts', /searchedtext and 1 attribute/);
  await assertAccessible(tab);
});

test('the links of a comparison search as it did', async (t) => {
  const tab = await open(t, { q: 'app=shop acme', view: 'chart', 'compare.from': iso(300), 'compare.to': iso(310) });
  await tab.sees('.status.paused', /searchedtext only/);
  await tab.page.locator('.comparison a[href*="text.in="]:not([href*="view="])').first().click();
  await tab.shows(1);
});

test('an empty chart and empty patterns search all attributes', async (t) => {
  await seesRows(await open(t, { q: 'app=shop umbrella', view: 'chart' }), ['no level 5']);

  const tab = await open(t, { q: 'app=shop umbrella', view: 'patterns' }, PHONE);
  await tab.sees('h1', /1 pattern in 5 lines/);
  await tab.sees('.status', /searchedtext and 1 attribute/);
  assert.equal(await tab.page.evaluate(() => document.documentElement.scrollWidth), 375);
  await tab.page.getByRole('link', { name: 'order taken' }).click();
  await tab.shows(5);
  assert.equal(new URL(tab.page.url()).searchParams.get('text.in'), 'customer');

  for (const view of ['chart', 'patterns'])
    await (await open(t, { q: 'app=shop nowhere', view })).sees(
      '.empty',
      /No other attribute contains the text in this range/,
    );
});

test('a label of other streams does not hide a field', async (t) => {
  const tab = await open(t, { q: 'app=db', view: 'chart', 'chart.by': 'pod' });
  await seesRows(tab, ['db-0 30', 'db-1 10']);
  await leadsTo(tab, () => tab.page.getByRole('link', { name: 'db-1', exact: true }).click(), 10);

  for (const q of ['pod=db-0 app=db', 'app=db pod!=db-1', 'logql:"{app=\\"db\\"}" pod=db-0'])
    await (await open(t, { q })).shows(30);

  const labelled = await open(t, { q: 'app=web pod=web-1' });
  await labelled.shows(3);
  await labelled.click('LogQL');
  assert.equal(await labelled.page.getByLabel('Query', { exact: true }).inputValue(), '{app="web", pod="web-1"}');
});

test('the three views of a link search the same attributes', async (t) => {
  const tab = await open(t, { q: 'app=shop acme', 'text.in': 'customer' });
  await tab.shows(6);
  await tab.page.getByRole('link', { name: 'Chart', exact: true }).click();
  await tab.sees('.legend tbody', /no level/);
  assert.deepEqual(await legend(tab), ['no level 6']);
  await tab.page.getByRole('link', { name: 'Patterns', exact: true }).click();
  await tab.sees('h1', /2 patterns in 6 lines/);

  await tab.enter('/', 'level>=info');
  await tab.sees('h1', /1 pattern in 1 line/);
});

test('the baseline of patterns begins with the selected streams, not with a match', async (t) => {
  for (const q of ['app=queue stuck', '{app="queue"} |= "stuck"']) {
    const tab = await open(t, { q, view: 'patterns' });
    await tab.sees('h1', /1 pattern in 60 lines/);
    assert.equal(await tab.text('tbody .change'), '60 ×', q);
  }

  const young = await open(t, { q: 'app=db pod=db-1', view: 'patterns', from: iso(15) });
  await young.sees('h1', /1 pattern in 10 lines/);
  assert.match(await young.text('.headline'), /no matching lines in the 5 s before/);
});

test('a clock for before and after means the time within the chart', async (t) => {
  const tab = await open(t, { view: 'chart', from: '2026-01-30T00:00:00Z', to: '2026-01-31T00:00:00Z' });
  await tab.sees('.empty', /No line/);
  await tab.enter('c', '11:41');
  await tab.sees('h1', /What changed/);
  assert.equal(new URL(tab.page.url()).searchParams.get('compare.from'), '2026-01-30T11:41:00.000Z');
});
