// A hidden tab. This test waits for a minute, so it has a file of its own to run beside others.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, launch, Tab } from '../support/browser.js';
import { assertSequence, numbersIn, Server } from '../support/server.js';

const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

/**
 * Headless tabs are always visible.
 * @param {boolean} value
 */
function setHidden(value) {
  Object.defineProperty(document, 'hidden', { value, configurable: true });
  document.dispatchEvent(new Event('visibilitychange'));
}

test('a hidden tab closes its tail, keeps its alert, and returns without a gap', async (t) => {
  await server.pushNumbered('viewed', 0, 10);
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=watched');
  await tab.press('A');
  await tab.sees('.toolbar', /Alert on(?! this)/);
  await tab.enter('/', 'app=viewed');
  await tab.shows(10);
  await tab.page.reload();
  await tab.sees('.status', /^Live.* of /);
  await tab.shows(10);
  await tab.page.evaluate(setHidden, true);
  await eventually(async () => assert.match(await server.tails(), /viewed/));
  await sleep(60_000);
  await eventually(async () => assert.doesNotMatch(await server.tails(), /viewed/));

  await server.pushNumbered('viewed', 10, 500);
  await server.pushTexts('watched', ['one', 'two']);
  await tab.sees('title', /^\(2\) /);
  await server.pushTexts('watched', ['three']);
  await tab.sees('title', /^\(3\) /);
  await tab.page.evaluate(setHidden, false);
  await tab.shows(500);
  assertSequence(numbersIn(await tab.save(/loaded/)), 0, 500);
  await tab.page.reload();
  await tab.sees('title', /^\(3\) /);
});
