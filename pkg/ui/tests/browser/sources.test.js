// A debug build serves the unlinked modules, as in `cargo run -- demo`. CI runs all other tests on
// the linked files, whose modules may be evaluated in another order.

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after, test } from 'node:test';
import { launch, Tab } from '../support/browser.js';
import { Server } from '../support/server.js';

const NO_PARTS = ['start.js', 'main.js', 'worker.js', 'matcher.js'];

delete process.env.TAILWATER_TEST_EMBEDDED_UI;
const [server, browser] = await Promise.all([new Server().start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

test('the sources show the overview and live lines, and every part loads', async (t) => {
  await server.pushNumbered('shop', 0, 10);
  const tab = await Tab.create(browser, t);
  const main = tab.page.waitForRequest('**/main.js');
  await tab.overview(server);
  await tab.follow(server, 'app=shop');
  await tab.shows(10);

  const files = readdirSync(new URL('../../web', import.meta.url));
  const parts = files.filter((name) => name.endsWith('.js') && !NO_PARTS.includes(name));
  assert(parts.length > 0);
  for (const part of parts) {
    const url = new URL(part, (await main).url());
    await tab.page.evaluate(`import(${JSON.stringify(url)}).then(() => {})`);
  }
});
