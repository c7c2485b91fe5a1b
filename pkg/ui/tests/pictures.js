// Takes the manual's pictures of the demo: node tests/pictures.js ../../docs
// Afterwards, `pngquant --force --ext .png` makes them smaller.

import { join } from 'node:path';
import { launch, Tab } from './support/browser.js';
import { Server } from './support/server.js';

const folder = process.argv[2];
if (!folder) throw new Error('Name the folder of the manual.');
const [server, browser] = await Promise.all([new Server({ demo: true }).start(), launch()]);
try {
  const tab = await Tab.create(browser, null, { colorScheme: 'dark' });
  const { page } = tab;
  /** @param {string} name */
  const take = async (name) => {
    await tab.painted();
    await page.screenshot({ path: join(folder, name) });
  };

  await page.setViewportSize({ width: 1400, height: 980 });
  await tab.overview(server);
  await tab.sees('main', /What is different: /);
  await tab.sees('.alarms', /CheckoutOutOfMemory/);
  await take('web-page.png');

  await page.setViewportSize({ width: 1200, height: 680 });
  await page.getByRole('link', { name: 'payment refused: card service timeout' }).first().click();
  await tab.sees('.status', /^Live.* of /);
  await tab.sees('.log .line', /payment refused/);
  await page.mouse.move(0, 0);
  await take('images/errors.png');

  await page.locator('.log .line time').nth(-3).click();
  await tab.sees('.entry', /only this/);
  await page.locator('.entry').getByText('user', { exact: true }).hover();
  await take('images/opened-line.png');

  await tab.press('r');
  await tab.sees('.seam', /New ones appear/);
  await tab.sees('.lanes', /6 services/);
  await page.mouse.move(0, 0);
  await take('images/request.png');

  await page.setViewportSize({ width: 1200, height: 830 });
  await page.goto(`${server.url}/ui/?service_name=api&view=chart&since=15m`);
  await page.getByText('p95 of ms by URL').click();
  await tab.sees('.legend tbody', /\d m?s/);
  await tab.sees('.asked', /5xx by URL/);
  await page.mouse.move(0, 0);
  await tab.press('h', 'ArrowLeft', 'PageUp', 'PageUp', 'PageUp', 'PageUp');
  await tab.sees('.tip', /Show th/);
  await take('images/chart.png');

  const slow = 'quantile_over_time(0.95, {service_name="api"} | json | logfmt | unwrap ms | __error__="" [1m]) by ()';
  const rules = [
    { alert: 'ApiSlow', expr: `${slow} > 1000`, for: '10m' },
    { alert: 'NoStockUpdates', expr: '(sum(count_over_time({service_name="inventory"} [1m])) or vector(0)) < 50' },
  ];
  const body = JSON.stringify({ name: 'shop', interval: '5s', rules });
  await fetch(`${server.url}/loki/api/v1/rules/examples`, { method: 'POST', body });
  await page.setViewportSize({ width: 1200, height: 830 });
  await page.goto(`${server.url}/ui/?view=alerts&since=15m`);
  await tab.sees('.because a', /Show all \d/);
  await tab.sees('.rule.calm .now', /^\d+ lower limit/m);
  await tab.sees('.rule.pending', /ApiSlow/);
  await page.mouse.move(0, 0);
  await take('images/alerts.png');
} finally {
  await Promise.all([browser.close(), server.close()]);
}
