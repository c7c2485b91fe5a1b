// Takes the manual's pictures of the demo: node tests/pictures.js ../../docs
// It needs tmux and pngquant.

import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { launch, Tab } from './support/browser.js';
import { BINARY, Server } from './support/server.js';
import { captureScreen, screenAsHtml } from './support/terminal.js';

/** The demo's payments begin to fail this long before its start. */
const INCIDENT_AGE_SECONDS = 120;

const folder = process.argv[2];
if (!folder) throw new Error('Name the folder of the manual.');
const [server, browser] = await Promise.all([new Server({ demo: true }).start(), launch()]);
const incident = Math.floor(Date.now() / 1000) - INCIDENT_AGE_SECONDS;
try {
  const tab = await Tab.create(browser, null, { colorScheme: 'dark' });
  const { page } = tab;
  /**
   * @param {string} name
   * @param {{ screenshot(): Promise<Buffer> }} area
   */
  const take = async (name, area = page) => {
    await tab.painted();
    writeFileSync(join(folder, name), execFileSync('pngquant', ['-'], { input: await area.screenshot() }));
  };

  await page.setViewportSize({ width: 1400, height: 980 });
  await tab.overview(server);
  await tab.sees('main', /What changed: /);
  await tab.sees('.alarms', /CheckoutOutOfMemory/);
  await take('web-page.png');

  await page.setViewportSize({ width: 1400, height: 684 });
  await page.getByRole('link', { name: 'payment refused: card service timeout' }).first().click();
  await tab.sees('.status', /^Live.* of /);
  await tab.sees('.log .line', /payment refused/);
  await page.mouse.move(0, 0);
  await take('images/errors.png');

  await page.locator('.log .line time').nth(-3).click();
  await tab.sees('.entry', /include/);
  await page.locator('.entry').getByText('rid', { exact: true }).hover();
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

  await page.setViewportSize({ width: 1300, height: 890 });
  await page.goto(`${page.url()}&compare.from=${incident}`);
  await tab.sees('main', /Biggest change.*The first lines.*rid=/s);
  await take('images/compare.png');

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
  await tab.sees('.rule.calm .now', /^\d+ lower threshold/m);
  await tab.sees('.rule.pending', /ApiSlow/);
  await page.mouse.move(0, 0);
  await take('images/alerts.png');

  const screen = await captureScreen([BINARY, 'view', '--addr', server.url], [/spike/, /payment refused/, /inventory/]);
  // The web page's content security policy would refuse the styles.
  await page.goto('about:blank');
  await page.setContent(screenAsHtml(screen));
  await take('images/terminal-viewer.png', page.locator('pre'));
} finally {
  await Promise.all([browser.close(), server.close()]);
}
