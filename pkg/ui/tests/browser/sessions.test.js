// Sessions and agents: the lists, starting and joining, the filter, broken connections, and roles.

import assert from 'node:assert/strict';
import { after, describe, test } from 'node:test';
import axe from 'axe-core';
import { Agent } from '../support/agent.js';
import { launch, PHONE, Tab } from '../support/browser.js';
import { ReverseProxy } from '../support/proxy.js';
import { assertSequence, nanos, numbersIn, Server } from '../support/server.js';

/** @import { TestContext } from 'node:test' */
/** @import { BrowserContextOptions } from 'playwright-core' */

const open = new Server({ config: { agents: { report_interval: '1s' } } });
const guarded = new Server({ roles: { reader: { rights: ['read'] } } });
const tokens = {
  ada: guarded.createToken('ada', 'read', 'shop'),
  bob: guarded.createToken('bob', 'read', 'blue', 'shop'),
  reader: guarded.createToken('eve', 'reader', 'shop'),
};
const [browser] = await Promise.all([launch(), open.start(), guarded.start()]);
after(() => Promise.all([browser.close(), open.close(), guarded.close()]));

/**
 * Returns the ID of the session.
 * @param {Server} server
 * @param {'start' | 'extend' | 'stop'} action
 * @param {object} fields
 * @returns {Promise<string>}
 */
async function change(server, action, fields) {
  const headers = server === guarded ? { Authorization: `Bearer ${tokens.ada}` } : undefined;
  const body = JSON.stringify(fields);
  const answer = await (await fetch(`${server.url}/api/v1/stream/${action}`, { method: 'POST', headers, body })).json();
  return answer.session?.id ?? assert.fail(answer.error);
}

/**
 * @param {TestContext} t
 * @param {string} url
 * @param {BrowserContextOptions} [options]
 */
async function visit(t, url, options) {
  const tab = await Tab.create(browser, t, { viewport: { width: 1000, height: 600 }, ...options });
  await tab.page.goto(url);
  return tab;
}

/**
 * @param {TestContext} t
 * @param {Server} server
 */
async function startProxy(t, server) {
  const proxy = await new ReverseProxy(server).start();
  t.after(() => proxy.close());
  return proxy;
}

/**
 * @param {Tab} tab
 * @param {string} token
 */
async function signIn(tab, token) {
  await tab.page.getByLabel('Token', { exact: true }).fill(token);
  await tab.press('Enter');
}

/**
 * The rules of axe-core hold, and nothing is wider than the screen.
 * @param {Tab} tab
 */
async function assertUsable({ page }) {
  if (!(await page.evaluate('"axe" in window'))) await page.evaluate(axe.source);
  const run = 'axe.run({ preload: false, resultTypes: ["violations"] }).then((all) => all.violations.map((v) => v.id))';
  assert.deepEqual(await page.evaluate(run), []);
  const wide = await page.evaluate(() =>
    [...document.querySelectorAll('html, dialog, .log, .status, .toolbar')]
      .filter((area) => area.scrollWidth > Math.min(area.clientWidth, screen.width) + 1)
      .map((area) => area.className),
  );
  assert.deepEqual(wide, []);
}

describe('sessions', { concurrency: true }, () => {
  test('from the overview to the lines of an agent, through a new filter, to the end', async (t) => {
    const agent = new Agent(open, 'edge-01', ['api', 'nginx']).start();
    t.after(() => agent.close());
    const tab = await visit(t, `${open.url}/ui/`);
    const loaded = 'performance.getEntriesByType("resource").some(({ name }) => name.includes("sessions.js"))';
    assert.equal(await tab.page.evaluate(loaded), false);
    await tab.page.getByRole('link', { name: 'Sessions' }).click();
    await tab.sees('.agents tbody', /edge-01onlineon demand/);
    agent.write('api', 'level=error msg=earlier');

    await tab.enter('/', 'edge');
    await tab.page.getByLabel('Level').selectOption('error');
    await tab.page.getByLabel('History').selectOption('60');
    await tab.page.getByLabel('Regex').check();
    await tab.page.getByLabel('Pattern').fill('(');
    await tab.press('Enter');
    await tab.sees('dialog .why', /^The filter.*missing closing \).*\.$/);
    await tab.page.getByLabel('Pattern').fill('');
    await tab.press('Enter');
    await tab.sees('.log .line', /^[\d:.]{12}ERRORapiearlier$/);
    agent.write('nginx', 'level=info msg=unwanted', 'level=error msg="<img src=x> \x07"');
    await tab.sees('.log .text', /^earlier\n<img src=x> \\x07$/);

    await tab.page.getByLabel('Level').selectOption('');
    await tab.page.getByLabel('Source').fill('nginx');
    await tab.press('Enter');
    await tab.sees('li.seam', /^Filter from here on: source nginx$/);
    agent.write('api', 'level=error msg=unwanted');
    agent.write('nginx', 'level=info msg=wanted');
    await tab.sees('.log li', /x07\nFilter from.*\n.*INFOnginxwanted$/);
    await tab.click('Copy link');
    assert.match(await tab.copied(), /\/ui\/\?session=sess_\w{12}$/);

    await agent.stop();
    await tab.sees('.state', /^The agent is offline/);
    agent.start();
    await tab.sees('.seam', /agent is offline\n(.*\n)?.*agent is online/);
    await tab.click('Stop');
    await tab.sees('.state', /^Ended\. It was stopped\.$/);
    await tab.page.getByRole('link', { name: 'Stored lines' }).first().click();
    await tab.sees('.log .text', /^earlier\n.*\nwanted$/s);
  });

  test('behind a proxy, each line shows once through cuts, a pause and the bound of rows', async (t) => {
    const proxy = await startProxy(t, open);
    const id = await change(open, 'start', { selector: '{app="cut"}' });
    /** @type {(first: number, end: number) => Promise<void>} */
    const push = (first, end) =>
      open.pushTexts(
        'cut',
        Array.from({ length: end - first }, (_, index) => `line n=${first + index}`),
      );
    await push(0, 100);
    const tab = await visit(t, `${proxy.url}/ui/?session=${id}`);
    await tab.sees('.counts', /lines100missing0/);
    proxy.fault = 'down';
    proxy.cut();
    await tab.sees('.state', /^Connection lost/);
    await push(100, 200);
    proxy.fault = 'none';
    await tab.sees('.log li:last-child', /n=199$/);
    await push(200, 300);
    proxy.cut();
    await tab.sees('.log li:last-child', /n=299$/);
    await tab.sees('.state', /^Live/);
    assertSequence(numbersIn(await tab.text('.log .text')), 0, 300);

    proxy.inject([{ type: 'control', event: 'lines_missing', reason: 'agent_buffer', count: 1200 }]);
    await tab.sees('.seam.missing', /^1,200 lines are missing: the agent read faster than it could send$/);
    await tab.page.mouse.move(400, 300);
    await tab.page.mouse.wheel(0, -500);
    await tab.sees('.state', /^Paused/);
    await push(300, 1400);
    await tab.sees('.state', /^Paused\. 1,100 new lines; the newest 1,000 are kept/);
    assertSequence(numbersIn(await tab.text('.log .text')), 0, 300);
    await tab.press('Space');
    await tab.sees('.log > .seam', /^400 older lines dropped/);
    assertSequence(numbersIn(await tab.text('.log .text')), 400, 1400);
    await tab.sees('.counts', /lines1,400missing1,200/);
  });

  test('on a phone, the owner is warned, extends, and learns that the time ran out', async (t) => {
    const reason = `two\nlines \x1b[31m<b>${'long'.repeat(30)}`;
    const id = await change(open, 'start', { selector: '{app="phone"}', reason });
    await open.pushTexts('phone', ['level=error msg=one']);
    const screen = { ...PHONE, viewport: { width: 320, height: 640 } };
    const tab = await visit(t, `${open.url}/ui/?session=${id}`, { ...screen, colorScheme: 'dark' });
    await tab.sees('.about', /^two\\x0alines \\x1b\[31m<b>long/);
    await tab.click('Filter');
    await change(open, 'extend', { session_id: id, timeout_seconds: 30 });
    await tab.sees('.ending:not([hidden])', /^The session ends in \d+ s\.Extend$/);
    await assertUsable(tab);
    await tab.click('Extend');
    await tab.sees('.counts', /time left(4:5|5:0)/);
    assert.equal(await tab.text('.ending:not([hidden])'), '');
    await change(open, 'extend', { session_id: id, timeout_seconds: 1 });
    await tab.sees('.state', /^Ended\. It timed out\.$/);

    await tab.page.getByLabel('All sessions').tap();
    await tab.page.getByLabel('Show ended').check();
    await tab.sees('.running .ended', /"phone"\}two\\x0alines \\x1b\[31m<b>(long)+expired/);
    await assertUsable(tab);
  });

  test('a link survives signing in, and only the owner changes a session', async (t) => {
    const proxy = await startProxy(t, guarded);
    const id = await change(guarded, 'start', { selector: '{app="shop"}', reason: 'INC-4711' });
    await guarded.push('shop', [[nanos(Date.now()), 'paid']], 'shop');
    const bob = await visit(t, `${proxy.url}/ui/?session=${id}`);
    await signIn(bob, tokens.reader);
    await bob.sees('.gate', /cannot view sessions/);
    await bob.page.getByText('Go to the overview').click();
    await bob.sees('.services', /shop/);
    assert.equal(await bob.page.getByRole('link', { name: 'Sessions' }).count(), 0);
    await bob.page.goBack();
    await signIn(bob, tokens.bob);
    await bob.click('shop');
    await bob.sees('.log .text', /^paid$/);
    assert.equal(await bob.page.getByRole('button', { name: /Stop|Extend/ }).count(), 0);
    assert.doesNotMatch(await bob.text('body'), /INC-4711/);

    const ada = await visit(t, `${proxy.url}/ui/?sessions`);
    await signIn(ada, tokens.ada);
    await ada.sees('.running tbody', /^\{app="shop"\}adaINC-4711\d:\d\d114\.0 B/);
    await ada.sees('.empty', /tailwater agent --on-demand --addr http:\S+\/a\/b .*--role agent/);
    await ada.click('Extend');
    await ada.page.getByRole('menuitem', { name: 'End 15 min from now' }).click();
    await bob.sees('.counts', /time left1[45]:/);
    await ada.click('Stop');
    await ada.click('Stop for everybody');
    await ada.sees('.note', /^No session is running/);
    await bob.sees('.state', /^Ended\. It was stopped\.$/);
  });

  test('of 10,000 agents, those with errors come first and a search finds the others', async (t) => {
    const agents = Array.from({ length: 10_000 }, (_, n) => ({
      id: `id-${n}`,
      name: `kiosk-${n}`,
      status: n % 10 ? 'online' : 'offline',
      last_seen: new Date().toISOString(),
      on_demand: true,
      rates: [{ source: 'pos', bytes_per_second: 90, lines_per_second: { info: 2, error: n === 7777 ? 0.5 : 0 } }],
    }));
    const tab = await visit(t, `${open.url}/ui/?session=sess_unknown`);
    await tab.sees('.empty', /^There is no such session/);
    await tab.page.route('**/api/v1/agents', (route) => route.fulfill({ json: { agents } }));
    await tab.press('q');
    await tab.sees('.agents tbody tr', /^kiosk-7777onlineon demandpos2\.5 lines\/s90 B\/s30 errors\/min.*\nkiosk-1on/);
    await tab.sees('.note', /9,950 more agents/);
    await tab.enter('/', 'kiosk-420');
    await tab.sees('dialog h2', /on kiosk-420$/);
    assert(await tab.page.getByLabel('Wait for the agent').isChecked());
    await tab.click('Start');
    await tab.sees('dialog .why', /^There is no agent 'id-420'\.$/);
  });
});
