// The page in headless Chromium, as a user sees and operates it.

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import axe from 'axe-core';
import { chromium } from 'playwright-core';

/** @import { TestContext } from 'node:test' */
/** @import { Browser, BrowserContextOptions, Page } from 'playwright-core' */

/** The full durations and repetitions. */
export const LONG = Boolean(process.env.TAILWATER_TEST_LONG);
export const PHONE = { viewport: { width: 375, height: 812 }, hasTouch: true, isMobile: true };
/** A name of 127.0.0.1 that the browser does not take for loopback. */
export const PLAIN_HOST = 'logs.test';
const TIMEOUT = 60_000;

/** The headless shell comes first, because it needs less processor time than a whole browser. */
const BROWSERS = ['chromium-headless-shell', 'chromium', 'chromium-browser', 'google-chrome'];

/** @param {string[]} extraArgs */
export function launch(extraArgs = []) {
  const candidates = BROWSERS.flatMap((name) =>
    (process.env.PATH ?? '').split(delimiter).map((folder) => join(folder, name)),
  );
  const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
  assert(executablePath, 'Chromium is not on the PATH. Install it, or set CHROMIUM.');
  const args = ['--disable-gpu', '--disable-quic', `--host-resolver-rules=MAP ${PLAIN_HOST} 127.0.0.1`];
  return chromium.launch({ executablePath, args: [...args, ...extraArgs] });
}

/**
 * Retries a check until it passes.
 * @template T
 * @param {() => T | Promise<T>} check
 */
export async function eventually(check, timeout = TIMEOUT) {
  const began = Date.now();
  for (;;) {
    try {
      return await check();
    } catch (error) {
      const waited = Date.now() - began;
      if (waited > timeout) throw error;
      // Quick polls in a long wait would take the processor from the page and the server.
      await sleep(Math.min(25 + waited / 8, 200));
    }
  }
}

export class Tab {
  /**
   * Uncaught errors, dialogs and violations of the content security policy.
   * @type {string[]}
   */
  problems = [];

  /** @param {Page} page */
  constructor(page) {
    this.page = page;
    page.setDefaultTimeout(TIMEOUT);
    page.on('pageerror', (error) => this.problems.push(String(error.stack)));
    page.on('dialog', (dialog) => this.problems.push(`dialog: ${dialog.message()}`));
    page.on(
      'console',
      (message) =>
        /Content.Security|Trusted|Uncaught|attribute/.test(message.text()) && this.problems.push(message.text()),
    );
  }

  /**
   * A tab of a new profile. At the end of the test it must have had no problems.
   * @param {Browser} browser
   * @param {TestContext | null} test
   * @param {BrowserContextOptions} [options]
   */
  static async create(browser, test, options) {
    const context = await browser.newContext({
      viewport: { width: 1400, height: 900 },
      permissions: ['clipboard-read', 'clipboard-write'],
      timezoneId: 'UTC',
      reducedMotion: 'reduce',
      ...options,
    });
    const tab = new Tab(await context.newPage());
    test?.after(async () => {
      await context.close();
      assert.deepEqual(tab.problems, []);
    });
    return tab;
  }

  /**
   * Opens a filter and waits until it is live, counted and drawn.
   * @param {{ url: string }} server
   * @param {string} filter
   */
  async follow({ url }, filter) {
    await this.page.goto(`${url}/ui/?q=${encodeURIComponent(filter)}`);
    await this.sees('.status', /^Live.* of /);
    await this.#drawn();
    return this;
  }

  /** The counts arrive before the rows, and keys act on rows. */
  #drawn() {
    return this.sees('.log .line, .empty:not([hidden])', /./);
  }

  /** Waits until the page has reacted to changed sizes, which it does before it paints. */
  painted() {
    return this.page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
  }

  /** @param {{ url: string }} server */
  async overview({ url }) {
    await this.page.goto(`${url}/ui/`);
    await this.sees('.services tr:last-child time', /\d/);
    await this.sees('.trend p', /\w/);
    return this;
  }

  /**
   * The texts of the matching elements, one on each line.
   * @param {string} selector
   */
  text(selector) {
    return this.page.evaluate(
      (all) => [...document.querySelectorAll(all)].map((element) => element.textContent).join('\n'),
      selector,
    );
  }

  /**
   * @param {string} selector
   * @param {RegExp} pattern
   * @param {number} [timeout]
   */
  sees(selector, pattern, timeout) {
    return eventually(async () => assert.match(await this.text(selector), pattern), timeout);
  }

  /**
   * Waits for the counts of the status line, and for the first rows.
   * @param {number} shown
   * @param {number} total
   */
  async shows(shown, total = shown) {
    await this.sees('.counts dd', new RegExp(`^${shown.toLocaleString('en')} of ${total.toLocaleString('en')}$`, 'm'));
    if (shown) await this.#drawn();
  }

  /** @param {string[]} keys */
  async press(...keys) {
    for (const key of keys) await this.page.keyboard.press(key);
  }

  /**
   * Presses a key that opens a field, types into it, and presses Enter.
   * @param {string} key
   * @param {string} text
   */
  async enter(key, text) {
    await this.press(key);
    await this.page.keyboard.insertText(text);
    await this.press('Enter');
  }

  /** @param {string | RegExp} name */
  click(name) {
    return this.page.getByRole('button', { name, exact: true }).last().click();
  }

  async copied() {
    await this.sees('.state', /^Copied/);
    return this.page.evaluate(() => navigator.clipboard.readText());
  }

  /**
   * The content of a saved file.
   * @param {RegExp} what
   */
  async save(what, format = 'text') {
    await this.press('s');
    await this.page.getByRole('radio', { name: what }).check();
    await this.page.getByRole('radio', { name: format }).check();
    const [download] = await Promise.all([this.page.waitForEvent('download'), this.click('Save')]);
    return readFileSync(await download.path(), 'utf8');
  }

  /** The rows in view, with their positions on the screen. */
  visibleRows() {
    return this.page.evaluate(() => {
      const view = document.querySelector('.log')?.getBoundingClientRect() ?? new DOMRect();
      return [...document.querySelectorAll('.log li')]
        .map((row) => ({
          text: row.textContent,
          top: row.getBoundingClientRect().top,
          bottom: row.getBoundingClientRect().bottom,
        }))
        .filter(({ top, bottom }) => bottom > view.top + 2 && top < view.bottom - 2);
    });
  }
}

/** @param {Tab} tab */
export async function assertAccessible({ page }) {
  await page.evaluate(axe.source);
  const run = 'axe.run({ preload: false, resultTypes: ["violations"] }).then((all) => all.violations.map((v) => v.id))';
  assert.deepEqual(await page.evaluate(run), []);
}
