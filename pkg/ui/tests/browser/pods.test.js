// The tree of Kubernetes, with more pods than one query may count.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { assertAccessible, launch, PHONE, Tab } from '../support/browser.js';
import { nanos, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */

const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

const RANDOM = 'bcdfghjklmnpqrstvwxz2456789';
const time = nanos(Date.now() - 10_000);

/**
 * @param {Record<string, string>} stream
 * @param {string[]} levels
 * @param {Record<string, string>} [metadata]
 */
const lines = (stream, levels, metadata = {}) => ({
  stream,
  values: levels.map((level, index) => [time, `level=${level} msg=work n=${index}`, metadata]),
});

const bulk = Array.from({ length: 1500 }, (_, n) => {
  const suffix = [0, 1, 2].map((digit) => RANDOM[Math.floor(n / 27 ** digit) % 27]).reverse();
  const app = `job${n % 50}`;
  return lines({ namespace: 'bulk', app, pod: `${app}-7d9f6c5b8-xx${suffix.join('')}`, container: 'main' }, ['info']);
});
const shop = { namespace: 'shop', container: 'app' };
const streams = [
  ...bulk,
  lines({ ...shop, pod: 'checkout-7d9f6c5b8-x2x8q' }, ['error', 'error', 'info']),
  lines({ ...shop, pod: 'checkout-7d9f6c5b8-x2x8q', container: 'proxy' }, ['info']),
  lines({ ...shop, pod: 'checkout-5f8c7d6b4-m4tzc' }, ['fatal']),
  lines({ ...shop, pod: 'checkout-worker-5f8c7d6b4-q7n2v' }, ['info']),
  lines({ ...shop, pod: 'db-0' }, ['warn']),
  lines({ ...shop, pod: 'db-1' }, ['info', 'info']),
  lines({ namespace: 'blog', container: 'app', pod: 'db-0' }, ['info', 'info', 'info', 'info']),
  lines({ namespace: 'blog', container: 'app', pod: 'db-1' }, Array(8).fill('info')),
  lines({ namespace: 'edge', container: 'nginx', app: 'gate' }, ['info', 'warn'], { pod: 'gate-b8wkd' }),
  lines(
    { k8s_namespace_name: 'shop', k8s_deployment_name: 'mailer', k8s_pod_name: 'm-1', k8s_container_name: 'mail' },
    ['error'],
  ),
];
const pushed = await fetch(`${server.url}/loki/api/v1/push`, {
  method: 'POST',
  headers: { 'Content-Type': 'application/json' },
  body: JSON.stringify({ streams }),
});
assert.equal(pushed.status, 204);

/**
 * @param {TestContext} t
 * @param {object} [options]
 */
async function openTree(t, options) {
  const tab = await Tab.create(browser, t, options);
  await tab.page.goto(`${server.url}/ui/`);
  await tab.click('Kubernetes tree');
  await tab.sees('.tree', /bulk/);
  return tab;
}

/** @param {Tab} tab */
const rowsOf = (tab) =>
  tab.page
    .getByRole('treeitem')
    .evaluateAll((rows) =>
      rows.map((row) => `${row.querySelector('.name')?.textContent}, ${row.getAttribute('aria-description')}`),
    );

/** @param {Tab} tab */
const filterOf = (tab) => new URL(tab.page.url()).searchParams.get('q');

test('the tree counts all pods in all spellings, and its keys follow a workload', async (t) => {
  const tab = await openTree(t);
  assert.deepEqual(await rowsOf(tab), [
    'shop, namespace, 4 errors, 10 lines',
    'blog, namespace, 0 errors, 12 lines',
    'bulk, namespace, 0 errors, 1,500 lines',
    'edge, namespace, 0 errors, 2 lines',
  ]);
  await tab.press('ArrowDown', 'ArrowRight', 'ArrowRight', 'ArrowRight', 'ArrowDown', 'ArrowRight');
  assert.deepEqual((await rowsOf(tab)).slice(1, 9), [
    'checkout, workload, 3 errors, 5 lines',
    'checkout-7d9f6c5b8-x2x8q, pod, 2 errors, 4 lines',
    'app, container, 2 errors, 3 lines',
    'proxy, container, 0 errors, 1 line',
    'checkout-5f8c7d6b4-m4tzc, pod, 1 error, 1 line',
    'mailer, workload, 1 error, 1 line',
    'checkout-worker, workload, 0 errors, 1 line',
    'db, workload, 0 errors, 3 lines',
  ]);
  await assertAccessible(tab);

  await tab.press('ArrowLeft', 'ArrowLeft', 'Enter');
  await tab.shows(5);
  await server.pushTexts({ ...shop, pod: 'checkout-6b4d5f8c7-z3l6p' }, ['a new pod']);
  await tab.sees('.log .line:last-child', /checkout-6…z3l6pa new pod/);
});

test('ticked nodes give exactly their lines', async (t) => {
  const tab = await openTree(t);
  /** @param {string} words */
  const tick = async (words) => {
    await tab.page.getByLabel('Filter the tree').fill(words);
    await tab.press('ArrowDown', 'Space');
  };
  await tick('shop db-0');
  await tick('blog db-1');
  await tick('mailer');
  await tab.press('Enter');
  await tab.shows(10);

  await tab.press('K');
  await tab.sees('.tree', /bulk/);
  await tick('blog db-0');
  await tick('blog db-1');
  await tab.click('Follow');
  await tab.shows(12);
  assert.equal(filterOf(tab), 'namespace=blog pod=db-0,db-1');

  await tab.enter('K', 'gate-b8');
  await tab.shows(2);
  assert.equal(filterOf(tab), '{namespace="edge"} | (namespace="edge" and pod="gate-b8wkd")');
});

test('on a phone, a count of errors leads to as many lines', async (t) => {
  const tab = await openTree(t, PHONE);
  await tab.page.getByLabel('Filter the tree').fill('xx');
  assert.equal(await tab.page.getByRole('treeitem').count(), 1551);
  await tab.page.getByLabel('Filter the tree').fill('proxy');
  assert(await tab.page.locator('.tree').evaluate((tree) => tree.scrollWidth <= tree.clientWidth));
  await assertAccessible(tab);
  await tab.page.locator('.tree .bad').first().click();
  await tab.shows(4);
});

test('the tree counts with the filters that following keeps', async (t) => {
  const tab = await (await Tab.create(browser, t)).follow(server, 'namespace=blog "n=1"');
  await tab.press('K');
  await tab.sees('dialog', /Counted with "n=1"/);
  assert.deepEqual(await rowsOf(tab), [
    'shop, namespace, 1 error, 2 lines',
    'blog, namespace, 0 errors, 2 lines',
    'bulk, namespace, 0 errors, 0 lines',
    'edge, namespace, 0 errors, 1 line',
  ]);
  await tab.page.getByLabel('Filter the tree').fill('edge');
  await tab.press('Enter');
  await tab.shows(1);
});

test('the errors of the tree are among the lines that it counts', async (t) => {
  const tab = await (await Tab.create(browser, t)).follow(server, 'namespace=shop level=fatal,warn');
  await tab.press('K');
  await tab.sees('dialog', /Counted with level=fatal,warn/);
  assert.equal((await rowsOf(tab))[0], 'shop, namespace, 1 error, 2 lines');
  await tab.click('Follow errors');
  await tab.shows(1);
});
