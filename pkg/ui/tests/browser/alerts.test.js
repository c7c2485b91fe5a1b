// Alerts: making a rule, its list, muting and editing, with the real ruler and a webhook.

import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { Api } from '../../web/common/api.js';
import { loadHistory, simulate } from '../../web/rules/backtest.js';
import { assertAccessible, eventually, launch, PHONE, Tab } from '../support/browser.js';
import { ReverseProxy } from '../support/proxy.js';
import { nanos, Server } from '../support/server.js';
import { Webhook } from '../support/webhook.js';

/** @import { TestContext } from 'node:test' */
/** @import { Rule } from '../../web/page/rule-states.js' */

const MINUTE = 60_000;
/** A new rule of the page has its first turn within 30 seconds. */
const FIRST_TURN = 120_000;

const webhook = await new Webhook().start();
const receivers = [{ name: 'oncall', webhook_url: webhook.url, group_wait: '1s' }];
const [server, browser] = await Promise.all([new Server({ config: { ruler: { receivers } } }).start(), launch()]);
after(() => Promise.all([browser.close(), server.close(), webhook.close()]));

/**
 * @param {string} namespace
 * @param {object} group
 */
async function postGroup(namespace, group, { url } = server) {
  const response = await fetch(`${url}/loki/api/v1/rules/${namespace}`, {
    method: 'POST',
    body: JSON.stringify(group),
  });
  assert.equal(response.status, 202, await response.text());
}

/**
 * The state of a rule, once it has had a turn.
 * @param {string} name
 * @returns {Promise<Rule>}
 */
const checkedRule = (name) =>
  eventually(async () => {
    const response = await fetch(`${server.url}/prometheus/api/v1/rules?${new URLSearchParams({ rule_name: name })}`);
    const rule = (await response.json()).data.groups[0].rules[0];
    assert.notEqual(rule.health, 'unknown');
    return rule;
  }, FIRST_TURN);

/** @param {string} name */
const firstAlert = (name) => eventually(() => webhook.alertsOf(name)[0] ?? assert.fail(`${name} is not sent`));

/**
 * @param {number} count
 * @param {string} message
 */
const errors = (count, message) => Array.from({ length: count }, (_, n) => `level=error msg="${message}" n=${n}`);

/**
 * @param {TestContext} t
 * @param {string} search
 * @param {{ url: string }} at
 */
async function open(t, search, at = server) {
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${at.url}/ui/?${search}`);
  return tab;
}

/** @param {Tab} tab */
async function openForm(tab) {
  await tab.click('Alert on this');
  await tab.sees('.backtest p', /^Would/);
}

/**
 * @param {Tab} tab
 * @param {Record<string, string>} fields
 */
async function fillIn({ page }, fields) {
  for (const [label, text] of Object.entries(fields)) await page.getByLabel(label, { exact: true }).fill(text);
}

test('more than 5 errors reach the webhook with their lines', async (t) => {
  await server.pushTexts('payment', errors(7, 'card refused'), Date.now() - 40 * MINUTE);
  await server.pushTexts('payment', errors(3, 'card refused'), Date.now() - 20 * MINUTE);
  const tab = await (await Tab.create(browser, t)).follow(server, 'service_name=payment level>=error');
  await openForm(tab);
  await tab.page.keyboard.type('5');
  await tab.sees('.backtest', /^Would have fired once in the last 24 h, for 1 min in total.*up to 7/);
  await tab.sees('.told', /^oncall/);
  // The alert must outlast the test.
  await tab.press('Tab');
  await tab.page.keyboard.type('15 min');
  await tab.sees('.backtest p', /for 15 min in total/);
  await assertAccessible(tab);
  await tab.press('Enter');

  const name = 'Many lines: payment, level ≥ error';
  await tab.sees('.rule.open h2', new RegExp(`^${name}$`));
  await checkedRule(name);
  await server.pushTexts('payment', [...errors(6, 'bank timeout'), 'level=info msg=paid']);
  const { annotations } = await firstAlert(name);
  assert.equal(annotations.summary, '6 lines in 15 min: payment, level ≥ error');
  assert.equal(annotations.lines, errors(6, 'bank timeout').slice(1).join('\n'));

  await tab.sees('.rule.firing .log', /bank timeout n=5$/);
  await tab.sees('.rule .now', /^6 threshold 5$/);
  await tab.overview(server);
  await tab.sees('.alarms', new RegExp(`^Firing${name}since`));
  await tab.page.getByRole('link', { name }).click();
  await tab.page.getByRole('link', { name: 'Show all 6 lines' }).click();
  await tab.shows(6);
});

test('braces, quotes and markup in names and filters stay text', async (t) => {
  const text = '{{ 7 }} it\'s <img src=x onerror=alert(1)> "#1": \\';
  const name = `../{{ .Value }} 100% a/b+c <b>'"`;
  await server.pushTexts('odd', [text], Date.now() - 10 * MINUTE);
  const tab = await (await Tab.create(browser, t)).follow(server, `service_name=odd ${JSON.stringify(text)}`);
  await openForm(tab);
  await tab.page.getByLabel('Comparison').selectOption('any matching line');
  await tab.sees('.backtest p', /^Would have fired at least once/);
  await fillIn(tab, { Name: name, Labels: 'team="{{ 7 }}"' });
  await tab.click('Create alert');

  assert.equal((await checkedRule(name)).expr, `{service_name="odd"} |= ${JSON.stringify(text)}`);
  await server.pushTexts('odd', [text]);
  const { labels, annotations } = await firstAlert(name);
  assert.equal(labels.team, '{{ 7 }}');
  assert.deepEqual([annotations.summary, annotations.lines], [`New lines of odd, “${text}”`, text]);
  await eventually(async () => assert.equal(await tab.text('.rule.firing.open .log .text'), text));
  assert.equal(await tab.page.locator('main img').count(), 0);

  await tab.page.goBack();
  await openForm(tab);
  await fillIn(tab, { Name: name });
  await tab.click('Create alert');
  await tab.sees('dialog .why', /^The rule .* already exists/);
  await tab.page.goForward();
  await tab.click('Delete');
  await tab.page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click();
  await tab.sees('main .empty', /^No rule has/);
});

test('a chart gives a rule with its unit, which the form edits', async (t) => {
  const start = Date.now() - 50 * MINUTE;
  /** @type {(path: string, minutes: number) => [string, string][]} */
  const slow = (path, minutes) =>
    Array.from({ length: 6 * minutes }, (_, n) => [nanos(start + n * 10_000), `path=${path} duration_ms=2400`]);
  await server.push('api', [...slow('/checkout', 6), ...slow('/search', 1), [nanos(start), '{broken']]);
  const tab = await open(t, 'service_name=api&view=chart&chart.show=p95&chart.of=duration_ms&chart.by=path');
  await openForm(tab);
  await fillIn(tab, { Threshold: 'slow', Name: 'Slow' });
  await tab.click('Create alert');
  await tab.sees('dialog .why', /^Enter the threshold as a number, such as 1.5 s/);
  await fillIn(tab, { Threshold: '1.5 s' });
  await tab.sees('.backtest', /^Would have fired once.*\/checkoutup to 2.4 s1 more peak lasted less than 2 min/);
  await tab.click('Create alert');

  await tab.sees('.rule.open .words', /^p95 of duration_ms in 1 min by path, above 1.5 s for 2 min/);
  await tab.page.getByRole('img', { name: 'The condition was met in this range' }).waitFor();
  await tab.click('Edit');
  await fillIn(tab, { Threshold: '3 s', Duration: '90 s' });
  await tab.sees('.backtest p', /^Would not have fired in the last 24 h. The highest value was 2.4 s/);
  await tab.click('Save');
  await tab.sees('.rule.open .words', /above 3 s for 90 s/);
  const stored = await (await fetch(`${server.url}/loki/api/v1/rules/page/Slow`)).text();
  assert.match(stored, /> 3000.*for: 1m30s.*__lines__/s);
});

test('the backtest has the times of the server', async () => {
  const query = 'max_over_time({service_name="timed"} | logfmt | unwrap n [1s]) by (part)';
  await postGroup('timed', { name: 'g', interval: '1s', rules: [{ alert: 'Timed', expr: `${query} > 5`, for: '2s' }] });
  await checkedRule('Timed');

  // Lines of the future are never late.
  const from = Math.ceil(Date.now() / 1000) * 1000 + 8000;
  const parts = { brief: [9, 9], exact: [9, 9, 9], broken: [9, 9, 5, 9, 9, 9, 9] };
  const lines = Object.entries(parts).flatMap(([part, values]) =>
    values.map((n, turn) => /** @type {[string, string]} */ ([nanos(from + turn * 1000), `part=${part} n=${n}`])),
  );
  await server.push('timed', lines);
  const resolved = await eventually(() => {
    const all = webhook.alertsOf('Timed').filter(({ status }) => status === 'resolved');
    assert(all.some(({ labels }) => labels.part === 'broken'));
    return new Set(
      all.map(({ labels, startsAt, endsAt }) => `${labels.part} ${Date.parse(startsAt)} ${Date.parse(endsAt)}`),
    );
  });

  const history = await loadHistory(new Api(`${server.url}/ui/`, ''), query, { from, to: from + 9000, step: 1000 });
  const { firings } = simulate(history, { condition: { op: '>', limit: 5 }, pendingFor: 2000, keepFiringFor: 0 });
  assert.equal(firings.length, 2);
  assert.deepEqual(new Set(firings.map((one) => `${one.labels.part} ${one.firedAt} ${one.resolvedAt}`)), resolved);
});

test('a burst of this moment is in the backtest, and creating its rule fails no request', async (t) => {
  await server.pushTexts('burst', errors(1, 'usual'), Date.now() - 10 * MINUTE);
  const tab = await (await Tab.create(browser, t)).follow(server, 'service_name=burst');
  /** @type {string[]} */
  const failed = [];
  tab.page.on('response', (response) => response.status() >= 400 && failed.push(response.url()));
  await server.pushTexts('burst', errors(9, 'sudden'));
  await openForm(tab);
  await fillIn(tab, { Threshold: '5', Name: 'Burst' });
  await tab.sees('.backtest', /^Would have fired once.*up to 9/);
  await tab.click('Create alert');
  await tab.sees('.rule.open h2', /^Burst$/);
  assert.deepEqual(failed, []);
});

test('the value of a recording rule is newer than its curve', async (t) => {
  const expr = 'sum(count_over_time({service_name="tally"} [1h]))';
  await postGroup('tally', { name: 'g', interval: '1s', rules: [{ record: 'tally:lines', expr }] });
  await server.pushTexts('tally', errors(2, 'first'));
  // The curve of a week has steps of many minutes.
  const tab = await open(t, 'view=alerts&rule=tally&since=7d');
  await tab.sees('.rule .now b', /^2$/);
  await server.pushTexts('tally', errors(3, 'later'));
  await tab.sees('.rule .now b', /^5$/);
});

test('keys lead through the worst rules first, and mute one behind a proxy', async (t) => {
  await server.pushTexts('shop', errors(4, 'no stock'));
  const count = 'sum(count_over_time({service_name="shop"} [1h]))';
  const rules = [
    { record: 'shop:lines', expr: count },
    { alert: 'Calm', expr: `${count} > 100` },
    { alert: 'Broken', expr: 'sum(sum_over_time({service_name="shop"} | logfmt | unwrap msg [1h])) > 1' },
    { alert: 'Waiting', expr: `${count} > 1`, for: '1h' },
    { alert: 'Loud', expr: `${count} > 1`, annotations: { runbook: '<a href="//x">read</a>' } },
  ];
  await postGroup('ordered', { name: 'all', interval: '1s', rules });
  const proxy = await new ReverseProxy(server).start();
  t.after(() => proxy.close());

  const tab = await open(t, 'view=alerts&rule=ordered', proxy);
  await tab.sees('.rule .verdict', /^Firing\nPending\nFailing\nOK\nRecording$/);
  await tab.sees('.rule h2', /^Loud\nWaiting\nBroken\nCalm\nshop:lines$/);
  await tab.sees('.cause', /Fires at .* if the condition holds\.\nEvaluation failed: .*SampleExtractionErr/);
  await tab.sees('.rule.open dd', /<a href="\/\/x">read<\/a>/);
  await tab.sees('.rule.calm .now', /^4 threshold 100$/m);
  await tab.sees('.because a', /Show all 4 lines/);
  await assertAccessible(tab);

  await tab.press('j', 'Tab', 'Tab', 'Tab', 'Tab', 'Enter');
  await tab.sees('.menu', /^For 30 minutes/);
  await tab.press('ArrowDown', 'Enter');
  await tab.sees('.rule.firing > header', /muted until/);
  const muted = Date.parse((await checkedRule('Loud')).mutedUntil ?? '') - Date.now();
  assert(muted > 110 * MINUTE && muted <= 120 * MINUTE, `${muted}`);
  await tab.press('Enter', 'Enter');
  await eventually(async () => assert.equal((await checkedRule('Loud')).mutedUntil, undefined));

  await tab.page.setViewportSize({ ...PHONE.viewport, width: 320 });
  await tab.page.emulateMedia({ colorScheme: 'dark' });
  await assertAccessible(tab);
  assert.equal(await tab.page.evaluate(() => document.documentElement.scrollWidth), 320);

  await proxy.close();
  await tab.sees('.rule .verdict', /^Firing\nPending\nFailing\nUnknown\nUnknown$/);
  await tab.sees('h1', /^Alert states as of/);
});

test('editing YAML keeps the name, and a change by somebody else', async (t) => {
  /** @param {number} limit */
  const group = (limit) => ({ name: 'a b', rules: [{ alert: 'Edited', expr: `vector(1) > ${limit}` }] });
  const stored = async () => (await fetch(`${server.url}/loki/api/v1/rules/edited`)).text();
  await postGroup('edited', group(2));
  const tab = await open(t, 'view=alerts&rule=Edited');
  await tab.click('Edit');
  const area = tab.page.getByRole('textbox', { name: 'YAML' });
  const text = await area.inputValue();
  await assertAccessible(tab);
  /** @type {[yaml: string, refusal: RegExp][]} */
  const mistakes = [
    [`name: other\n${text}`, /^Remove the key “name”/],
    [text.replace('> 2', '>'), /^Server response: .*Edited/],
  ];
  for (const [yaml, refusal] of mistakes) {
    await area.fill(yaml);
    await tab.click('Save');
    await tab.sees('dialog .why', refusal);
  }

  await postGroup('edited', group(3));
  await area.fill(text.replace('> 2', '> 4'));
  await tab.click('Save');
  await tab.sees('dialog .why', /^Someone else changed/);
  assert.match(await stored(), /> 3/);

  await tab.press('Escape');
  await tab.click('Edit');
  await area.fill(text.replace('> 2', '> 4'));
  await tab.click('Save');
  await tab.sees('.rule.open .now', /threshold 4/);
  assert.match(await stored(), /name: 'a b'.*> 4/s);
});

test('1,000 rules of files load few curves, and their dialog gives YAML', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'tailwater-rules-'));
  const rules = Array.from({ length: 1000 }, (_, n) => ({ alert: `R${n}`, expr: `rate({app="a${n}"}[1m]) > 1` }));
  mkdirSync(join(directory, 'fake'));
  writeFileSync(join(directory, 'fake/many.yaml'), JSON.stringify({ groups: [{ name: 'many', rules }] }));
  writeFileSync(join(directory, 'fake/bad.yaml'), 'gruops: []');
  const config = { ruler_storage: { backend: 'local', local: { directory } } };
  const files = await new Server({ config }).start();
  t.after(() => files.close().then(() => rmSync(directory, { recursive: true })));

  const tab = await Tab.create(browser, t);
  /** @type {Set<string>} */
  const asked = new Set();
  tab.page.on('request', (request) => {
    const url = new URL(request.url());
    if (url.pathname.endsWith('/query_range')) asked.add(url.searchParams.get('query') ?? '');
  });
  await tab.page.goto(`${files.url}/ui/?view=alerts`);
  await tab.sees('main .empty', /900 remaining/);
  await tab.sees('.banner.warn', /bad\.yaml.*gruops/);
  await tab.sees('.banner.warn', /receiver/);
  await tab.page.getByRole('img', { name: 'The condition was not met' }).nth(5).waitFor();
  await tab.enter('/', 'R999');
  await tab.sees('.rule.open h2', /^R999$/);
  await tab.page.getByRole('img', { name: 'The condition was not met' }).waitFor();
  assert(asked.size < 20, `${asked.size} curves`);
  assert.doesNotMatch(await tab.text('.because .actions'), /Edit|Delete/);

  await files.pushTexts('shop', ['sold']);
  await tab.follow(files, 'service_name=shop');
  await openForm(tab);
  await tab.sees('.told', /^Nobody\. The server has no receiver/);
  // A backtest that ends after the copy must leave the confirmation.
  const steps = new EventEmitter();
  const copied = once(steps, 'copied');
  await tab.page.route('**/query_range?*', (route) => copied.then(() => route.continue()));
  await tab.page.getByLabel('Comparison').selectOption('below');
  await fillIn(tab, { Threshold: '1', Window: '10 min' });
  await tab.click('Copy YAML');
  await tab.sees('dialog footer', /^Copied/);
  await tab.sees('.backtest p', /^Testing/);
  steps.emit('copied');
  await tab.sees('.backtest p', /^Would/);
  assert.match(await tab.text('dialog footer'), /^Copied/);
  await fillIn(tab, { Threshold: '2' });
  await tab.sees('dialog footer', /^This server reads rules from files/);

  const yaml = await tab.page.evaluate(() => navigator.clipboard.readText());
  writeFileSync(join(directory, 'fake/many.yaml'), yaml);
  await files.restart();
  await tab.page.goto(`${files.url}/ui/?view=alerts`);
  await tab.sees('.rule .words', /^Lines in 10 min, below 1: \{service_name="shop"\}$/);
});

test('a role without the right sees the states, and changes nothing', async (t) => {
  const guarded = new Server({ roles: {} });
  const admin = guarded.createToken('root', 'admin', 'shop');
  const reader = guarded.createToken('ada', 'read', 'shop');
  await guarded.start();
  t.after(() => guarded.close());
  const body = JSON.stringify({ name: 'g', interval: '1s', rules: [{ alert: 'Always', expr: 'vector(1)' }] });
  await fetch(`${guarded.url}/loki/api/v1/rules/n`, {
    method: 'POST',
    body,
    headers: { Authorization: `Bearer ${admin}` },
  });

  /** @type {[token: string, actions: RegExp][]} */
  const people = [
    [reader, /^$/],
    [admin, /^MuteEditDelete$/],
  ];
  for (const [token, actions] of people) {
    const tab = await open(t, '', guarded);
    await tab.page.getByLabel('Token', { exact: true }).fill(token);
    await tab.press('Enter');
    await tab.page.getByRole('link', { name: 'Always' }).click();
    await tab.sees('.rule.firing.open h2', /Always/);
    assert.match(await tab.text('.because .actions'), actions);
    if (token !== admin) continue;

    await tab.click('Delete');
    await tab.page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click();
    await tab.sees('main', /No rules yet.*press Alert on this/);
  }
});

test('the first screen stays as it is without the API of rules', async (t) => {
  const plain = await new Server({ config: { ruler: { enable_api: false } } }).start();
  t.after(() => plain.close());
  await plain.pushTexts('shop', errors(1, 'no stock'));
  const tab = await Tab.create(browser, t);
  await Promise.all([tab.page.waitForResponse(/prometheus/), tab.overview(plain)]);
  assert.equal(await tab.page.locator('.alarms:not([hidden]), .banner:not([hidden])').count(), 0);
  await tab.press('!');
  await tab.sees('main .empty', /API is disabled/);
});

test('a backtest copes with too many series, and admits missing lines', async (t) => {
  const small = await new Server({ limits: { max_query_series: 5 } }).start();
  t.after(() => small.close());
  const users = [...Array(20).keys(), 7, 7, 7].map((user, n) => `user=u${user} n=${n}`);
  await small.pushTexts('login', users, Date.now() - 10 * MINUTE);
  const tab = await open(t, 'service_name=login&view=chart&chart.by=user&chart.top=1', small);
  await tab.click('Alert on this');
  await fillIn(tab, { Threshold: '3' });
  await tab.sees('.backtest', /^Would have fired once.*u7up to 4/);

  await tab.page.route(/query_range/, async (route) => {
    const answer = await (await route.fetch()).json();
    await route.fulfill({ json: { ...answer, warnings: ['a log is away'] } });
  });
  await fillIn(tab, { Threshold: '4' });
  await tab.sees('.backtest', /^No firing was found.*Lines may be missing.*a log is away/);
  await tab.page.unrouteAll({ behavior: 'ignoreErrors' });
});
