// Signing in at a real provider of OpenID Connect, with the examples of docs/sign-in.md.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { assertAccessible, eventually, launch, Tab } from '../support/browser.js';
import { CLIENT_SECRET, ID_TOKEN_SECONDS, Provider } from '../support/provider.js';
import { ReverseProxy } from '../support/proxy.js';
import { BINARY, nanos, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */

const CARD = '4539148803436467';
const MANUAL = readFileSync(new URL('../../../../docs/sign-in.md', import.meta.url), 'utf8');
const REALM_ROLES = { roles: ['offline_access', 'uma_authorization', 'default-roles-company'] };

const ACCOUNTS = {
  Keycloak: {
    ada: { preferred_username: 'ada.l', typ: 'ID', groups: ['/staff', '/support'], realm_access: REALM_ROLES },
    bob: { preferred_username: 'bob.k', typ: 'ID', groups: ['/support', '/oncall'], realm_access: REALM_ROLES },
    eve: { preferred_username: 'eve.s', typ: 'ID', groups: ['/sales'], realm_access: REALM_ROLES },
  },
  'Entra ID': {
    ada: {
      preferred_username: 'ada@company.example',
      ver: '2.0',
      oid: '0b6f7c1e-55d0-4f0a-9d52-3c1a8e2b7f44',
      roles: ['Logs.Read'],
      groups: Array.from({ length: 200 }, () => crypto.randomUUID()),
    },
  },
};

const browser = await launch();
after(() => browser.close());

/**
 * The example below a heading of the manual, for this provider.
 * @param {string} heading
 * @param {Provider} provider
 */
function example(heading, { issuer }) {
  const yaml = MANUAL.split(`### ${heading}\n`)[1].split(/```(?:yaml)?\n/)[1];
  return yaml
    .replace(/issuer: .*/, `issuer: ${issuer}\n    leeway: 2s`)
    .replace('DEVICE_APPLICATION_ID', 'public')
    .replace('APPLICATION_ID', 'tailwater');
}

/**
 * A provider, and a server that has a line of the shop and one of another team.
 * @param {TestContext} t
 * @param {keyof typeof ACCOUNTS} product
 */
async function startBoth(t, product, options = {}) {
  const provider = await new Provider(ACCOUNTS[product], options).start();
  const files = { 'config.yaml': example(product, provider), 'client-secret': `\ufeff${CLIENT_SECRET}\r\n` };
  const server = await new Server({ roles: {}, files }).start();
  t.after(() => Promise.all([provider.close(), server.close()]));

  provider.register(server);
  await server.push({ app: 'checkout', team: 'shop' }, [[nanos(Date.now()), `order 7 paid with ${CARD}`]], 'fake');
  await server.push({ app: 'payroll', team: 'hr' }, [[nanos(Date.now()), 'order 7 of salaries']], 'fake');
  return { provider, server };
}

/**
 * @param {TestContext} t
 * @param {string} url
 */
async function open(t, url) {
  const tab = await Tab.create(browser, t);
  await tab.page.goto(url);
  return tab;
}

/**
 * Fills in the form of the provider.
 * @param {Tab} tab
 * @param {string} account
 */
async function authenticate(tab, account) {
  await tab.page.getByLabel('Account').fill(account);
  await tab.click('Continue');
}

/**
 * @param {Tab} tab
 * @param {string} account
 */
async function signIn(tab, account) {
  await tab.click(/^Sign in with localhost/);
  await authenticate(tab, account);
}

/**
 * Runs commands as one user.
 * @param {TestContext} t
 * @param {Server} server
 */
function terminal(t, server) {
  const home = mkdtempSync(join(tmpdir(), 'tailwater-home-'));
  t.after(() => rmSync(home, { recursive: true }));

  /** @param {string[]} args */
  const start = (...args) => {
    const child = spawn(BINARY, args, { env: { HOME: home, LOKI_ADDR: server.url } });
    t.after(() => child.kill());
    /** @type {{ output: string, done: Promise<string> }} */
    const run = { output: '', done: once(child, 'close').then(([code]) => `${code} ${run.output}`) };
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (data) => {
        run.output += data;
      });
    }
    return run;
  };

  /** @param {string} account */
  const logIn = async (account) => {
    const run = start('login');
    await eventually(() => assert.match(run.output, /Waiting/));
    const [, url = '', code] = /\n {2}(http\S+)\s+Confirm the code (\S+) /.exec(run.output) ?? [];

    const tab = await open(t, url);
    await tab.sees('h1', new RegExp(`^${code}$`));
    await tab.click('Confirm');
    await authenticate(tab, account);
    return run.done;
  };

  return {
    start,
    logIn,
    run: (/** @type {string[]} */ ...args) => start(...args).done,
    folder: join(home, '.local/state/tailwater/logins'),
  };
}

test('a group gets its redacted role, and the page returns to the link that was opened', async (t) => {
  const { provider, server } = await startBoth(t, 'Keycloak');
  const link = `${server.url}/ui/?q=order&since=2h`;
  const tab = await open(t, link);
  await tab.sees('.gate', /^Sign inSign in with localhost:\d+Use another accountUse a token instead/);
  await assertAccessible(tab);

  await signIn(tab, 'ada');
  await tab.shows(1);

  assert.equal(tab.page.url(), link);
  assert.match(await tab.text('.log .text'), /^order 7 paid with \[REDACTED:cc\]$/);
  const asked = provider.requests.find(({ pathname }) => pathname === '/auth')?.searchParams;
  assert.equal(asked?.get('code_challenge_method'), 'S256');
  assert.equal(asked?.get('scope'), 'openid profile');
  assert.match(`${asked?.get('state')} ${asked?.get('nonce')}`, /^sign-in\.\S{43} \S{43}$/);
  assert.doesNotMatch(await tab.page.evaluate(() => JSON.stringify([localStorage, sessionStorage])), /secret|eyJ/);

  await tab.click(/^Role support/);
  await tab.sees('dialog[open]', /Signed in asada\.l/);
  await tab.click('Sign out');
  await tab.sees('h1', /^Sign in$/);
});

test('a sign-in outlasts its ID token, a rotation of keys, an outage and a restart', async (t) => {
  const { provider, server } = await startBoth(t, 'Keycloak');
  const first = await open(t, `${server.url}/ui/?q=order`);
  await signIn(first, 'ada');
  await first.shows(1);

  const second = await open(t, `${server.url}/ui/?q=order&tenant=fake`);
  provider.rotateKey();
  await signIn(second, 'bob');
  await second.shows(2);
  await second.sees('.role', /admin/);

  provider.isAway = true;
  const newcomer = await open(t, `${server.url}/ui/?q=order`);
  await newcomer.click(/^Sign in with/);
  await newcomer.sees('.provider .why', /^The identity provider cannot be reached: http:\/\/localhost/);

  await sleep(2000 * ID_TOKEN_SECONDS);
  await server.restart();
  await first.page.reload();
  await first.shows(1);

  provider.isAway = false;
  await signIn(newcomer, 'ada');
  await newcomer.shows(1);
});

test('somebody without a role learns why, and can choose another account or a token', async (t) => {
  const { server } = await startBoth(t, 'Keycloak');
  const link = `${server.url}/ui/?q=order`;
  const tab = await open(t, link);

  await signIn(tab, 'nobody');
  await tab.sees('.provider .why', /^The identity provider did not sign you in: No <b>entry\.$/);

  await signIn(tab, 'eve');
  await tab.sees('.provider .why', /^No role for eve\.s: the claim groups is \["\/sales"\], and no rule/);
  assert.equal(tab.page.url(), link);
  assert.match(server.log, /a sign-in has failed: no role for eve\.s/);

  await tab.click('Use another account');
  await authenticate(tab, 'ada');
  await tab.shows(1);

  const other = await open(t, link);
  await other.page.getByText('Use a token instead').click();
  const token = server.createToken('spare', 'read', 'fake');
  await eventually(async () => {
    await other.page.getByLabel('Token', { exact: true }).fill(token);
    await other.press('Enter');
    await other.sees('.role', /read/, 3000);
  });
});

test('the code of one attempt signs no other browser in', async (t) => {
  const { server } = await startBoth(t, 'Keycloak');
  const victim = await open(t, `${server.url}/ui/`);
  await victim.page.route(`${server.url}/session?*`, (route) => route.abort());
  const returned = victim.page.waitForRequest((request) => request.url().includes('/ui/?code='));
  await signIn(victim, 'bob');
  const stolen = new URL((await returned).url());

  const thief = await open(t, stolen.href);
  await thief.sees('.provider .why', /started in another tab/);

  await thief.click(/^Sign in with/);
  await thief.page.getByLabel('Account').waitFor();
  await thief.page.goto(stolen.href);
  await thief.sees('.provider .why', /started in another tab/);

  const leaving = thief.page.waitForRequest((request) => request.url().includes('/auth?'));
  await thief.click(/^Sign in with/);
  stolen.searchParams.set('state', new URL((await leaving).url()).searchParams.get('state') ?? '');
  await thief.page.getByLabel('Account').waitFor();
  await thief.page.goto(stolen.href);
  await thief.sees('.provider .why', /the provider returned invalid_grant/);
});

test('behind a proxy with a prefix, a changed rule signs out, and a new tab signs in again', async (t) => {
  const { provider, server } = await startBoth(t, 'Keycloak', { hasThinTokens: true });
  const proxy = await new ReverseProxy(server).start();
  t.after(() => proxy.close());
  provider.register(proxy);
  const tab = await open(t, `${proxy.url}/ui/?q=order`);
  await signIn(tab, 'ada');
  await tab.shows(1);
  assert(provider.requests.some(({ pathname }) => pathname === '/me'));

  server.write('config.yaml', example('Keycloak', provider).replace('claim: /support', 'claim: /staff'));
  await server.restart();
  await tab.sees('.status', /^You are signed out\. Loaded lines are kept/);

  await tab.click('Sign in');
  await assertAccessible(tab);
  await tab.page.getByRole('link', { name: /^Sign in with/ }).click();
  await tab.sees('.role', /support/);
  await tab.sees('.state', /^(Reconnected|Live)/);
  assert.equal(await tab.text('dialog[open]'), '');
});

test('the command line signs in, needs no provider afterwards, and signs out', async (t) => {
  const { provider, server } = await startBoth(t, 'Keycloak');
  const { logIn, run, folder } = terminal(t, server);
  assert.match(await run('query', '{app=~".+"}'), /^1 .*a token is needed.*`tailwater login`/s);

  const [refused, accepted] = await Promise.all([terminal(t, server).logIn('eve'), logIn('ada')]);
  assert.match(refused, /^1 .*error: no role for eve\.s/s);
  assert.match(accepted, /^0 .*Signed in as ada\.l with the role support for the tenant fake, until \d{4}-/s);
  const file = join(folder, readdirSync(folder)[0]);
  const token = readFileSync(file, 'utf8').trim();
  assert.equal(statSync(file).mode & 0o777, 0o600);
  assert(!accepted.includes(token) && !server.log.includes(token));

  const waiting = terminal(t, server).start('login');
  await eventually(() => assert.match(waiting.output, /Waiting/));
  provider.isAway = true;
  await eventually(() =>
    assert.match(waiting.output, /warning: the identity provider cannot be reached.*trying again/),
  );

  await server.restart();
  assert.equal(await run('query', '-q', '-o', 'raw', '{app=~".+"}'), '0 order 7 paid with [REDACTED:cc]\n');
  assert.match(await run('login'), /^1 error: the identity provider cannot be reached/);
  const otherName = server.url.replace('127.0.0.1', 'localhost');
  assert.match(await run('query', '--addr', otherName, '{app=~".+"}'), /^1 .*a token is needed/s);

  assert.match(await run('logout'), /^0 Signed out of/);
  assert.deepEqual(readdirSync(folder), []);
  assert.match(
    await run('query', '--bearer-token', token, '{app=~".+"}'),
    /^1 .*sign in again with `tailwater login`/s,
  );
});

test('app roles of Entra ID work beside 200 groups, with a public client for the command line', async (t) => {
  const { server } = await startBoth(t, 'Entra ID');
  const tab = await open(t, `${server.url}/ui/?q=order`);
  await signIn(tab, 'ada');
  await tab.shows(2);

  server.write('client-secret', 'wrong');
  const { logIn } = terminal(t, server);
  assert.match(await logIn('ada'), /^0 .*Signed in as ada@company\.example with the role read/s);

  const other = await open(t, `${server.url}/ui/`);
  await signIn(other, 'ada');
  await other.sees('.provider .why', /do not fit the identity provider: the provider returned invalid_client/);
});
