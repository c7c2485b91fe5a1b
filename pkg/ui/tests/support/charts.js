// A chart as a user reads and operates it.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { eventually } from './browser.js';

/** @import { Tab } from './browser.js' */

/**
 * The rows of the legend: each name with the cells of some columns.
 * @param {Tab} tab
 * @param {string} columns a selector
 */
export function legend({ page }, columns = '.final') {
  return page.evaluate(
    (selector) =>
      [...document.querySelectorAll('.legend:not([hidden]) tbody tr')].map((row) =>
        [row.querySelector('th a'), ...row.querySelectorAll(selector)].map((cell) => cell?.textContent).join(' '),
      ),
    columns,
  );
}

/**
 * @param {Tab} tab
 * @param {string[]} rows
 * @param {string} [columns]
 * @param {number} [timeout]
 */
export const seesRows = (tab, rows, columns, timeout) =>
  eventually(async () => assert.deepEqual(await legend(tab, columns), rows), timeout);

/**
 * Fills a blank of the sentence with one of its choices.
 * @param {Tab} tab
 * @param {string} blank
 * @param {string} choice
 */
export async function choose({ page }, blank, choice) {
  await page.getByTitle(blank).click();
  await page.locator('.blanks .item b').getByText(choice, { exact: true }).click();
}

/**
 * The place on the screen of a part of the graph, from 0 to 1 rightwards and downwards.
 * @param {Tab} tab
 * @param {number} x
 * @param {number} y
 * @returns {Promise<[number, number]>}
 */
export async function placeOf({ page }, x, y) {
  const box = await page.locator('.graph > div').boundingBox();
  assert(box);
  return [box.x + x * box.width, box.y + y * box.height];
}

/**
 * Follows a link, checks the total of the lines there, and returns to the chart.
 * @param {Tab} tab
 * @param {() => Promise<unknown>} follow
 * @param {number} lines
 */
export async function leadsTo(tab, follow, lines) {
  await follow();
  await tab.sees('.view .counts dd', new RegExp(` of ${lines.toLocaleString('en')}$`, 'm'));
  await tab.page.goBack();
  await tab.sees('.legend:not([hidden]) tbody', /\d/);
}

/**
 * The rows of a saved file.
 * @param {Tab} tab
 * @param {string} button
 */
export async function savedRows(tab, button) {
  const [download] = await Promise.all([tab.page.waitForEvent('download'), tab.click(button)]);
  const text = readFileSync(await download.path(), 'utf8');
  assert.equal(text[0], '\ufeff');
  return text.slice(1).trimEnd().split('\r\n');
}
