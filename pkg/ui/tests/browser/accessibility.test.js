// The rules of axe-core, contrast, and small screens.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import axe from 'axe-core';
import { launch, PHONE, Tab } from '../support/browser.js';
import { Server } from '../support/server.js';
import { VIEWS } from '../support/views.js';

const [server, browser] = await Promise.all([new Server({ demo: true }).start(), launch()]);
after(() => Promise.all([browser.close(), server.close()]));

const TEXTS = [
  'ink',
  'muted',
  'accent',
  'error',
  'warn',
  'info',
  'green',
  'magenta',
  ...[1, 2, 3, 4, 5, 6, 7, 8].map((n) => `source-${n}`),
];
const GROUNDS = ['surface', 'page', 'selected'];
/** @type {[colours: string[], grounds: string[], contrast: number][]} */
const CONTRASTS = [
  [TEXTS, GROUNDS, 4.5],
  [['surface'], ['fatal', 'accent'], 4.5],
  [['ink'], ['found'], 4.5],
  [['current-ink'], ['current'], 4.5],
  [['border'], GROUNDS, 3],
  [['fatal', 'error', 'warn', 'info', 'debug', 'unknown'].map((level) => `${level}-fill`), ['surface'], 3],
];

/**
 * Relative luminance of a colour token, as in WCAG 2. It runs in the page.
 * @param {string} token
 */
function luminance(token) {
  document.head.style.color = `var(--${token})`;
  const [red, green, blue] = (getComputedStyle(document.head).color.match(/\d+/g) ?? [])
    .map((part) => Number(part) / 255)
    .map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
}

for (const colorScheme of /** @type {const} */ (['light', 'dark'])) {
  test(`axe-core finds nothing in the ${colorScheme} theme`, async (t) => {
    const tab = await Tab.create(browser, t, { colorScheme, viewport: { width: 1100, height: 700 } });
    const findings = [];
    for (const [name, show] of Object.entries(VIEWS)) {
      await show(tab, server);
      if (!(await tab.page.evaluate('"axe" in window'))) await tab.page.evaluate(axe.source);
      /** @type {axe.Result[]} */
      const violations = await tab.page.evaluate(
        'axe.run({ preload: false, resultTypes: ["violations"] }).then((all) => all.violations)',
      );
      findings.push(...violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html.slice(0, 200)}`));
    }
    assert.deepEqual(findings, []);
  });

  test(`the colours of the ${colorScheme} theme have enough contrast`, async (t) => {
    const { page } = await (await Tab.create(browser, t, { colorScheme })).overview(server);
    for (const [colours, grounds, least] of CONTRASTS) {
      for (const pair of colours.flatMap((colour) => grounds.map((ground) => [colour, ground]))) {
        const both = await Promise.all(pair.map((token) => page.evaluate(luminance, token)));
        assert((Math.max(...both) + 0.05) / (Math.min(...both) + 0.05) >= least, pair.join(' on '));
      }
    }
  });
}

/**
 * Areas that are wider than their room, and buttons too small for a finger. It runs in the page.
 */
function misfits() {
  const wide = [...document.querySelectorAll('html, dialog, .log, .facets, .lanes, .status, .toolbar')].filter(
    (area) => area.scrollWidth > Math.min(area.clientWidth, screen.width) + 1,
  );
  const small = [...document.querySelectorAll('.button, .item, .step, .chip button')].filter(
    (target) => target.checkVisibility() && target.getBoundingClientRect().height < 44,
  );
  return [...wide, ...(matchMedia('(pointer: coarse)').matches ? small : [])].map(
    (element) => `${element.localName}.${element.className}`,
  );
}

for (const { name, screen, fontSize } of [
  { name: 'a phone of 320 px', screen: { ...PHONE, viewport: { width: 320, height: 640 } }, fontSize: 16 },
  { name: '320 px with text of 200 %', screen: { viewport: { width: 320, height: 900 } }, fontSize: 32 },
]) {
  test(`every view fits ${name}`, async (t) => {
    const tab = await Tab.create(browser, t, screen);
    const session = await tab.page.context().newCDPSession(tab.page);
    await session.send('Page.setFontSizes', { fontSizes: { standard: fontSize } });
    const findings = [];
    for (const [view, show] of Object.entries(VIEWS)) {
      await show(tab, server);
      assert.equal(await tab.page.evaluate(() => getComputedStyle(document.documentElement).fontSize), `${fontSize}px`);
      findings.push(...(await tab.page.evaluate(misfits)).map((misfit) => `${view}: ${misfit}`));
    }
    assert.deepEqual(findings, []);
  });
}

test('touch alone leads from the overview to the link of a line', async (t) => {
  const tab = await (await Tab.create(browser, t, PHONE)).overview(server);
  await tab.page.getByText('Open errors').tap();
  await tab.page.getByRole('button', { name: 'Pause' }).tap();
  await tab.page.locator('.view .level').nth(-2).tap();
  await tab.page.getByLabel('Actions for this line').tap();
  await tab.page.getByText('Copy link to the line').tap();
  assert.match(await tab.copied(), /line=/);
});
