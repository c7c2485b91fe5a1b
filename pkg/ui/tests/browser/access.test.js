// Access control: signing in and out, roles, tenants, and what a restricted role never sees.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { assertAccessible, eventually, launch, PLAIN_HOST, Tab } from '../support/browser.js';
import { ReverseProxy } from '../support/proxy.js';
import { nanos, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */

const CARD = '4539148803436467';
const SHOP = { app: 'checkout', team: 'shop' };

const server = new Server({ roles: { support: { rights: ['read'], select: ['{team="shop"}'], redact: ['all'] } } });
const tokens = {
  support: server.createToken('ada', 'support', 'shop'),
  revoked: server.createToken('bob', 'read', 'live'),
  renewed: server.createToken('bob', 'read', 'live'),
  two: server.createToken('eve', 'read', 'shop', 'blue'),
  all: server.createToken('root', 'admin', '*'),
  push: server.createToken('agent', 'push', 'shop'),
};
const [browser] = await Promise.all([launch(), server.start()]);
after(() => Promise.all([browser.close(), server.close()]));

/**
 * @param {string} tenant
 * @param {string} text
 */
const push = (tenant, text, labels = SHOP) => server.push(labels, [[nanos(Date.now()), text]], tenant);
await push('shop', `level=info msg="order paid" order=70412 card=${CARD} by=ada@example.com`);
await push('shop', `{"level":"error","msg":"refund failed","order":70412,"card":${CARD}}`);
await push('shop', 'level=info msg="order paid" order=70413');
await push('shop', 'salary raised, order=70412', { app: 'payroll', team: 'hr' });
await push('blue', 'a blue line');

/**
 * @param {Tab} tab
 * @param {string} token
 */
async function signIn(tab, token) {
  await tab.page.getByLabel('Token', { exact: true }).fill(token);
  await tab.press('Enter');
}

/**
 * @param {TestContext} t
 * @param {string} url
 * @param {string} [token]
 */
async function open(t, url, token) {
  const tab = await Tab.create(browser, t);
  await tab.page.goto(url);
  if (token) await signIn(tab, token);
  return tab;
}

/** @param {TestContext} t */
async function startProxy(t) {
  const proxy = await new ReverseProxy(server).start();
  t.after(() => proxy.close());
  return proxy;
}

test('support signs in, finds an order, and never sees a card number', async (t) => {
  const tab = await open(t, `${server.url}/ui/`, `${tokens.support.slice(0, -1)}-`);
  await tab.sees('.why', /^The token is not valid\.$/);
  await assertAccessible(tab);
  await signIn(tab, tokens.support);
  await tab.sees('.banner', /support sees only \{team="shop"\}, and has card numbers, e-mail addresses and/);
  await tab.sees('.services', /checkout/);
  assert.doesNotMatch(await tab.text('body'), new RegExp(`${CARD}|payroll`));

  await tab.enter('/', '70412');
  await tab.shows(2);
  assert.equal(await tab.text('.redacted'), '[REDACTED:cc]\n[REDACTED:email]\n[REDACTED:cc]');
  await tab.page.locator('.log time').first().click();
  await tab.sees('.entry', /Raw text/);
  assert.doesNotMatch((await tab.text('body')) + (await tab.save(/all/)), new RegExp(`${CARD}|ada@|salary`));

  await tab.press(':');
  assert.doesNotMatch(await tab.text('dialog[open]'), /Tenant/);
  await tab.enter('End', 'role');
  await tab.sees('dialog[open]', /Role support.*ada.*shop.*card numbers, e-mail addresses, JWTs/);
  await assertAccessible(tab);
  const kept = await tab.page.evaluate(() =>
    JSON.stringify([localStorage, sessionStorage, document.cookie, location.href, history.state]),
  );
  assert.doesNotMatch(kept, /twt_|tailwater_session/);

  await tab.page.goto(`${server.url}/ui/?q=${CARD}`);
  await tab.sees('.empty', /No lines .* Filters cannot match hidden data/);
});

test('a revoked token keeps the lines, and a new one of the same person continues', async (t) => {
  await push('live', 'first');
  const tab = await open(t, `${server.url}/ui/?q=`, tokens.revoked);
  await tab.shows(1);
  await tab.sees('.state', /^Live/);
  server.revokeToken(tokens.revoked);
  await tab.sees('.status', /^You are signed out\. Loaded lines are kept.*Sign in/);
  await tab.sees('.role', /Signed out/);
  await push('live', 'second');
  assert.match(await tab.text('.log .text'), /^first$/);
  await tab.click('Sign in');
  await signIn(tab, tokens.renewed);
  await tab.sees('.state', /^Reconnected\. Caught up on 1 line/);
  await tab.shows(2);
});

test('views of a person who did not sign out are hidden from the next one', async (t) => {
  const tab = await open(t, `${server.url}/ui/?q=refund`, tokens.support);
  const stored = () => tab.page.evaluate(() => localStorage.getItem('tailwater.views') ?? '');
  await eventually(async () => assert.match(await stored(), /"owner":"ada".*refund/));

  await tab.page.evaluate(
    (text) => localStorage.setItem('tailwater.views', text),
    (await stored()).replace('ada', 'bo'),
  );
  await tab.overview(server);
  await eventually(async () => assert.equal(await stored(), '{"owner":"ada","views":[]}'));
});

test('behind a proxy the cookie opens tails and long queries, and signing out empties all tabs', async (t) => {
  const proxy = await startProxy(t);
  const filter = `-${'x'.repeat(4100)}`;
  const tab = await open(t, `${proxy.url}/ui/?q=${filter}`, tokens.support);
  await tab.shows(3);
  await eventually(() => assert.equal(proxy.sockets.size, 1));
  await tab.page.evaluate(() => localStorage.setItem('tailwater.settings', '{"columns":["order"],"theme":"dark"}'));
  const other = await new Tab(await tab.page.context().newPage()).follow(proxy, 'refund');
  await other.enter('b', 'orders');
  assert.match(await other.page.evaluate(() => localStorage.getItem('tailwater.views') ?? ''), /refund.*orders/);
  await other.press('A');
  await other.click(/^Role support/);
  await other.click('Sign out');
  for (const { page } of [tab, other]) {
    await page.getByLabel('Token', { exact: true }).waitFor();
    assert.equal(page.url(), `${proxy.url}/ui/`);
  }
  assert.doesNotMatch(await other.page.evaluate(() => JSON.stringify([localStorage, sessionStorage])), /order|refund/);
  await eventually(() => assert.equal(proxy.sockets.size, 0));
  assert.deepEqual(await tab.page.context().cookies(), []);
});

test('a token chooses among its tenants, and the next person gets none of its lines', async (t) => {
  const tab = await open(t, `${server.url}/ui/?q=-paid&tenant=red`, tokens.two);
  await tab.sees('.gate', /has no access to the tenant red\.(shopblue|blueshop)$/);
  await tab.click('blue');
  await tab.shows(1);
  await tab.click('blue');
  await tab.click('shop');
  await tab.sees('.log', /salary/);
  await tab.sees('.state', /^Live (?!\(polling)/);

  await tab.page.context().clearCookies();
  await tab.page.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
  await tab.click('Signed out');
  await signIn(tab, tokens.support);
  await tab.page.waitForURL(`${server.url}/ui/`);
  await tab.sees('.services', /checkout/);
  assert.doesNotMatch(await tab.text('body'), /salary|payroll/);
});

test('a token that may not read is replaced by one for all tenants', async (t) => {
  const tab = await open(t, `${server.url}/ui/?q=line`, tokens.push);
  await tab.sees('.gate', /The role push has no permission to view logs/);
  await signIn(tab, tokens.all);
  await tab.page.getByLabel('Name').fill('blue');
  await tab.press('Enter');
  await tab.shows(1);
});

test('with the credential of a proxy, tails use tickets and nobody signs out', async (t) => {
  const proxy = await startProxy(t);
  proxy.token = tokens.support;
  const tab = await open(t, `${proxy.url}/ui/?q=`);
  await eventually(() => assert.equal(proxy.sockets.size, 1));
  await tab.click(/^Role support/);
  await tab.sees('dialog footer', /^You are signed in through a proxy\.$/);
});

test('plain HTTP to another host asks for no token', async (t) => {
  const proxy = await startProxy(t);
  const tab = await open(t, `${proxy.url.replace('127.0.0.1', PLAIN_HOST)}/ui/`);
  await tab.sees('.gate', /Signing in needs HTTPS/);
  assert.equal(await tab.page.locator('input').count(), 0);
});
