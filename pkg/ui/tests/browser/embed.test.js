// The log in a frame of another console.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { assertAccessible, eventually, launch, PHONE, Tab } from '../support/browser.js';
import { nanos, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */
/** @import { AddressInfo } from 'node:net' */

/** A console that frames the address after its `?`. */
async function startConsole() {
  const site = createServer((request, response) => {
    const source = decodeURIComponent(request.url?.slice(2) ?? '');
    response.setHeader('Content-Type', 'text/html');
    response.end(`<input autofocus><iframe width="900" height="300" src="${source}"></iframe>`);
  });
  await once(site.listen(0, '127.0.0.1'), 'listening');
  after(() => site.close());
  return /** @type {AddressInfo} */ (site.address()).port;
}

const [allowedPort, refusedPort] = await Promise.all([startConsole(), startConsole()]);
const SAME_SITE = `http://127.0.0.1:${allowedPort}`;
const OTHER_SITE = `http://localhost:${allowedPort}`;
const config = { server: { allowed_frame_origins: [SAME_SITE, OTHER_SITE] } };
const guarded = new Server({ config, roles: {} });
const token = guarded.createToken('ada', 'read', 'shop');
const [server, unlisted, browser] = await Promise.all([
  new Server({ config }).start(),
  new Server().start(),
  launch(),
  guarded.start(),
]);
after(() => Promise.all([browser.close(), server.close(), unlisted.close(), guarded.close()]));

await server.pushTexts('api', ['level=error msg=failed request_id=abc12345', 'level=info msg=served']);
await guarded.push('api', [[nanos(Date.now()), 'only for ada']], 'shop');

/**
 * @param {TestContext} t
 * @param {string} parent
 * @param {string} source
 * @param {Tab} [known]
 */
async function frame(t, parent, source, known) {
  const tab = known ?? (await Tab.create(browser, t));
  await tab.page.goto(`${parent}/?${encodeURIComponent(source)}`);
  return { tab, inside: tab.page.frameLocator('iframe') };
}

test('an allowed console shows the live log, and keeps its focus', async (t) => {
  for (const parent of [SAME_SITE, OTHER_SITE]) {
    const { tab, inside } = await frame(t, parent, `${server.url}/ui/?app=api&embed=1`);
    await inside.getByText('served').waitFor();
    await server.pushTexts('api', [`seen from ${parent}`]);
    await inside.getByText(`seen from ${parent}`).waitFor();
    assert.equal(await inside.locator('.toolbar, .histogram').filter({ visible: true }).count(), 0);
    assert.notEqual(await tab.page.evaluate(() => document.activeElement?.localName), 'iframe');
  }
});

test('other consoles, other views and the default are refused', async (t) => {
  for (const [parent, source] of [
    [`http://127.0.0.1:${refusedPort}`, `${server.url}/ui/?app=api&embed=1`],
    [SAME_SITE, `${server.url}/ui/?app=api`],
    [SAME_SITE, `${unlisted.url}/ui/?app=api&embed=1`],
  ]) {
    const { tab } = await frame(t, parent, source);
    await eventually(() => assert.match(tab.problems.join(), /frame-ancestors/));
    assert.doesNotMatch(tab.page.frames()[1].url(), /\/ui\//);
    tab.problems.length = 0;
  }
});

test('the embedded log stays embedded, and its links are not', async (t) => {
  const tab = await Tab.create(browser, t, PHONE);
  await tab.page.goto(`${server.url}/ui/?embed=1&sessions`);
  await tab.sees('.log .text', /failed/);
  await assertAccessible(tab);
  await tab.enter('/', 'level>=error');
  await tab.shows(1);
  await tab.press('r');
  await tab.sees('.lanes', /Request abc12345.*1 error/);
  await tab.shows(1);
  await tab.press('q', 'a', 'Y');
  assert.doesNotMatch(await tab.copied(), /embed/);
  assert.match(tab.page.url(), /q=id:abc12345.*embed=1/);

  await tab.click('Back');
  await eventually(() => assert.match(tab.page.url(), /q=level.*embed=1/));
  assert.doesNotMatch(
    (await tab.page.getByRole('link', { name: 'Open in Tailwater' }).getAttribute('href')) ?? '',
    /embed/,
  );
  assert.equal(await tab.page.locator('.toolbar').isVisible(), false);
});

test('the link of an embedded chart is not embedded', async (t) => {
  const tab = await Tab.create(browser, t);
  await tab.page.goto(`${server.url}/ui/?${new URLSearchParams({ embed: '1', q: 'sum(rate({app="api"}[1m]))' })}`);
  await tab.sees('.slot.typed', /rate/);
  await tab.press('Y');
  assert.doesNotMatch(await tab.copied(), /embed/);
});

test('a sign-in holds in consoles of the same site, and other sites are told why not', async (t) => {
  const source = `${guarded.url}/ui/?app=api&embed=1`;
  const { tab, inside } = await frame(t, SAME_SITE, source);
  await inside.getByLabel('Token', { exact: true }).fill(token);
  await tab.press('Enter');
  await inside.getByText('only for ada').waitFor();
  await guarded.push('api', [[nanos(Date.now()), 'live for ada']], 'shop');
  await inside.getByText('live for ada').waitFor();

  await frame(t, OTHER_SITE, source, tab);
  await inside.getByText('Sign-in does not work in a cross-site frame').waitFor();
  assert.equal(await inside.getByText('only for ada').count(), 0);
  const [own] = await Promise.all([tab.page.waitForEvent('popup'), inside.getByText('open it in its own tab').click()]);
  await own.getByText('only for ada').waitFor();
});
