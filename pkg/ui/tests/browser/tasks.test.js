// Ten common tasks, each within its number of steps, by mouse and by keys alone.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { eventually, launch, Tab } from '../support/browser.js';
import { nanos, Server } from '../support/server.js';

/**
 * A click, a key, a drag or a typed word.
 * @typedef {(tab: Tab) => Promise<unknown>} Step
 */

const HISTOGRAM_STEP = 30_000;

const browser = await launch();
after(() => browser.close());

/** @type {Server} */
let server;
let [rise, riseText] = [0, ''];

/**
 * @param {string} app
 * @param {number} from second
 * @param {number} offset
 * @param {(n: number) => string} text
 */
const everySecond = (app, from, offset, text) =>
  server.push(
    app,
    Array.from({ length: 120 - from }, (_, index) => [
      nanos(rise + (from + index) * 1000 + offset),
      text(1000 + from + index),
    ]),
  );

/** Ten calm minutes, then payments fail. The overview judges by age, so each test has new lines. */
async function startIncident() {
  server = await new Server().start();
  rise = Math.floor(Date.now() / HISTOGRAM_STEP) * HISTOGRAM_STEP - 120_000;
  riseText = new Date(rise).toISOString().slice(11, 19);
  await everySecond('checkout', 0, 5, (n) => `ERROR payment ${n} refused: card service timeout rid=req-${n}`);
  await everySecond('checkout', -600, 1, (n) => `INFO order ${n} received rid=req-${n}`);
  await everySecond('frontend', -600, 9, (n) => `INFO GET /cart took ${n % 50} ms rid=req-${n}`);
}

/**
 * @param {string} name
 * @returns {Step}
 */
const key = (name) => (tab) => tab.press(name);
/**
 * @param {string} selector
 * @param {'Control'[]} modifiers
 * @returns {Step}
 */
const click =
  (selector, ...modifiers) =>
  (tab) =>
    tab.page.locator(selector).last().click({ modifiers });
/**
 * @param {Step} step
 * @returns {Step}
 */
const thenALineArrives = (step) => async (tab) => {
  await step(tab);
  await server.pushTexts('frontend', ['INFO GET /cart took 77 ms rid=req-1119']);
  await tab.sees('.state', /Paused 1 new line waiting/);
};
/** @param {Tab} tab */
const dragOverRise = async ({ page }) => {
  // The bars move when a step begins, which must not happen between aiming and releasing.
  await eventually(() => assert((Date.now() + 4000) % HISTOGRAM_STEP > 7000));
  const bars = await page.locator('.histogram path.error').evaluate((path) => path.getBoundingClientRect().toJSON());
  await page.mouse.move(bars.x, bars.y + 2);
  await page.mouse.down();
  await page.mouse.move(bars.x + bars.width / 3, bars.y + 2);
  await page.mouse.up();
};
/**
 * @param {string} name
 * @returns {Step}
 */
const keyOverLine = (name) => async (tab) => {
  await tab.page.locator('.log .line', { hasText: 'GET /cart' }).nth(-3).hover();
  await tab.press(name);
};
/**
 * @param {Tab} tab
 * @param {string[]} sources
 */
const showsSources = (tab, ...sources) =>
  eventually(async () => assert.deepEqual([...new Set((await tab.text('.view .source')).split('\n'))].sort(), sources));
/** @type {Step[]} */
const findAndContext = [(tab) => tab.page.keyboard.type('req-1000'), key('Enter'), key('c')];

/** @type {{ name: string, fromOverview?: true, limits: number[], mouse: Step[], keys: Step[], done: Step }[]} */
const TASKS = [
  {
    name: 'see what is broken, and since when',
    fromOverview: true,
    limits: [0, 0],
    mouse: [],
    keys: [],
    done: (tab) =>
      tab.sees('.errors', new RegExp(`^120 errors.*since ${riseText}, first in checkout.*payment … refused`)),
  },
  {
    name: 'read the errors of the worst service',
    fromOverview: true,
    limits: [1, 1],
    mouse: [click('.services tr:first-child .newest')],
    keys: [key('Enter')],
    done: (tab) => Promise.all([tab.shows(120), showsSources(tab, 'checkout')]),
  },
  {
    name: 'follow one service',
    fromOverview: true,
    limits: [1, 2],
    mouse: [click('.services a:text("checkout")')],
    keys: [key('ArrowDown'), key('Enter')],
    done: (tab) => tab.sees('.status', /^Live.* of 840/),
  },
  {
    name: 'follow two services in one stream',
    fromOverview: true,
    limits: [2, 4],
    mouse: [click('.services a:text("checkout")', 'Control'), click('.services a:text("frontend")')],
    keys: ['Space', 'ArrowDown', 'Space', 'Enter'].map(key),
    done: (tab) => Promise.all([tab.sees('.chip', /^checkout\nfrontend$/), showsSources(tab, 'checkout', 'frontend')]),
  },
  {
    name: 'pause, and go on without a gap',
    limits: [2, 2],
    mouse: [thenALineArrives(click('button:text-is("Pause")')), click('button:text("Resume")')],
    keys: [thenALineArrives(key('Space')), key('Space')],
    done: (tab) => tab.sees('.log li', /You paused here.*\n.*took 77 ms.*$/),
  },
  {
    name: 'find a word, then what was around it',
    limits: [4, 4],
    mouse: [click('.query input'), ...findAndContext],
    keys: [key('/'), ...findAndContext],
    async done(tab) {
      await showsSources(tab, 'frontend');
      await tab.sees('.chosen, .chosen + .line', /req-1000\n.*req-1001/);
    },
  },
  {
    name: 'follow a request through all services',
    limits: [1, 1],
    mouse: [click('.log a')],
    keys: [key('r')],
    done: (tab) => tab.sees('.lanes', /^Request req-11191 error in \d lines of 2 services/),
  },
  {
    name: 'see only the minute in which it began',
    limits: [1, 3],
    mouse: [dragOverRise],
    keys: ['h', 'Shift+ArrowRight', 'Enter'].map(key),
    done: (tab) => Promise.all([tab.shows(180), tab.sees('.log time', new RegExp(`^${riseText}`))]),
  },
  {
    name: 'hide the noisiest line',
    limits: [1, 1],
    mouse: [keyOverLine('x')],
    keys: [key('x')],
    done: (tab) => tab.sees('.counts', / of 840/),
  },
  {
    name: 'show a line to a colleague',
    limits: [1, 1],
    mouse: [keyOverLine('Y')],
    keys: [key('Y')],
    done: async (tab) => assert.match(await tab.copied(), /\/ui\/\?q=&from=\d.*Z&to=\d.*Z&line=\d{19}\.[\da-f]{8}\.0$/),
  },
];

for (const [index, device] of /** @type {const} */ (['mouse', 'keys']).entries()) {
  test(`tasks by ${device}`, async (t) => {
    const tab = await Tab.create(browser, t);
    await startIncident();
    t.after(() => server.close());
    for (const task of TASKS) {
      await t.test(`${task.name}: ${task[device].length} of ${task.limits[index]} steps`, async () => {
        assert(task[device].length <= task.limits[index]);
        await (task.fromOverview ? tab.overview(server) : tab.follow(server, ''));
        for (const step of task[device]) await step(tab);
        await task.done(tab);
      });
    }
  });
}
