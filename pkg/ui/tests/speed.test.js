// Size, speed and memory of the page. It prints its figures, and needs Linux and an idle machine.
//
// With TAILWATER_TEST_LONG=1 it has the full durations. `integration/bench interfaces` also runs it
// with a baseline binary, so the texts that it waits for must match that release too.

import assert from 'node:assert/strict';
import { appendFileSync, readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, LONG, launch, Tab } from './support/browser.js';
import { assertSequence, BATCH_LINES, numbersIn, Server } from './support/server.js';
import { launchUnrecorded } from './support/unrecorded.js';

/** @import { TestContext } from 'node:test' */

/** The file that takes the figures, if the caller judges them. */
const FIGURES = process.env.TAILWATER_TEST_FIGURES;
const TIMES_ONLY = Boolean(process.env.TAILWATER_TEST_TIMES_ONLY);
/** Figures in these units depend on the machine's speed. */
const TIME_UNITS = ['ms', '%'];
const KEPT = 200_000;

/**
 * @param {TestContext} t
 * @param {string} name
 * @param {number} value
 * @param {number} bound
 * @param {string} unit
 */
async function report(t, name, value, bound, unit = '') {
  const text = `${name}: ${Number(value.toFixed(1))} ${unit} (bound ${Number(bound.toFixed(1))})`;
  if (FIGURES) {
    const figure = { name: `${t.name}: ${name}`, value, bound, unit, depends_on_machine: TIME_UNITS.includes(unit) };
    appendFileSync(FIGURES, `${JSON.stringify(figure)}\n`);
    t.diagnostic(text);
  } else {
    await t.test(text, () => assert(value <= bound));
  }
}

/** @param {number[]} values */
const median = (values) => [...values].sort((a, b) => a - b)[values.length >> 1];

/**
 * Counts the lines that the worker takes in, and the frames of the display. It runs in the page.
 */
function instrument() {
  const probe = { received: 0, frames: 0, late: 0, firstLineAt: 0, counting: false };
  globalThis.Worker = class extends Worker {
    /** @param {ConstructorParameters<typeof Worker>} args */
    constructor(...args) {
      super(...args);
      this.addEventListener('message', ({ data }) => {
        probe.received = data.status?.received.lines ?? probe.received;
      });
    }
  };
  const countFrames = (last = 0) =>
    requestAnimationFrame((time) => {
      probe.frames++;
      if (last && time - last > 20) probe.late++;
      if (probe.counting) countFrames(time);
    });
  new MutationObserver((_, observer) => {
    if (!document.querySelector('.log .text')) return;
    probe.firstLineAt = performance.now();
    observer.disconnect();
  }).observe(document, { childList: true, subtree: true });
  Object.assign(globalThis, { probe, countFrames });
}

/** @param {Tab} tab */
async function metricsOf({ page }) {
  await page.addInitScript(instrument);
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  return async (/** @type {string} */ name) =>
    (await session.send('Performance.getMetrics')).metrics.find((metric) => metric.name === name)?.value ?? Number.NaN;
}

/**
 * A server and a browser of their own, so that memory is that of one page.
 * @param {TestContext} t
 */
async function setUp(t) {
  const browser = await launchUnrecorded(t);
  const server = await new Server().start();
  t.after(() => server.close());
  const tab = await Tab.create(browser, t);
  const [metric, system] = [await metricsOf(tab), await browser.newBrowserCDPSession()];
  const peak = { memory: 0, nodes: 0 };
  /**
   * Megabytes of the renderer. Growth is that of `Pss_Anon`, which other browsers do not affect.
   */
  const memory = async (kind = 'Pss') => {
    const renderers = (await system.send('SystemInfo.getProcessInfo')).processInfo.filter(
      ({ type }) => type === 'renderer',
    );
    const [{ id }] = renderers.sort((a, b) => b.cpuTime - a.cpuTime);
    const size =
      Number(new RegExp(`^${kind}: +(\\d+)`, 'm').exec(readFileSync(`/proc/${id}/smaps_rollup`, 'utf8'))?.[1]) / 1024;
    Object.assign(peak, { memory: Math.max(peak.memory, size), nodes: Math.max(peak.nodes, await metric('Nodes')) });
    return size;
  };
  /**
   * Waits, and returns the memory of each second.
   * @param {number} seconds
   */
  const watch = async (seconds, kind = 'Pss') => {
    const sizes = [];
    while (sizes.length < seconds) sizes.push((await Promise.all([memory(kind), sleep(1000)]))[0]);
    return sizes;
  };
  /**
   * Processor time of the main thread per frame, and the share of late frames.
   * @param {() => Promise<unknown>} action
   */
  const frames = async (action) => {
    await tab.page.evaluate('Object.assign(probe, { frames: 0, late: 0, counting: true }); countFrames()');
    const before = await metric('TaskDuration');
    await action();
    /** @type {{ frames: number, late: number }} */
    const probe = await tab.page.evaluate('Object.assign(probe, { counting: false })');
    return {
      ms: (((await metric('TaskDuration')) - before) * 1000) / probe.frames,
      late: (probe.late / probe.frames) * 100,
    };
  };
  /**
   * The newest lines are loaded in order, and every line was received and counted once.
   * @param {number} pushed
   */
  const isExact = async (pushed) => {
    await tab.shows(Math.min(pushed, KEPT), pushed);
    await eventually(async () => assert.equal(await tab.page.evaluate('probe.received'), pushed));
    await tab.sees('.levels .error', new RegExp(` ${Math.ceil(pushed / 100).toLocaleString('en')}$`));
    assertSequence(numbersIn(await tab.save(/loaded/)), Math.max(0, pushed - KEPT), pushed);
  };
  await server.pushTexts('other', ['so that the label exists']);
  await tab.follow(server, 'app=load');
  return { server, tab, peak, memory, watch, frames, isExact };
}

/**
 * Milliseconds from an input event until an element has each of some texts.
 * @param {Tab} tab
 * @param {() => Promise<unknown>} input
 * @param {string} selector
 * @param {string[]} patterns
 */
async function reaction({ page }, input, selector, ...patterns) {
  const pending = await page.evaluateHandle(
    ([watched, ...expected]) => {
      let begin = 0;
      for (const type of ['keydown', 'beforeinput']) {
        addEventListener(
          type,
          (event) => {
            begin ||= event.timeStamp;
          },
          { capture: true, once: true },
        );
      }
      return expected.map(
        (pattern) =>
          new Promise((resolve) => {
            new MutationObserver((_, observer) => {
              if (!begin || !new RegExp(pattern).test(document.querySelector(watched)?.textContent ?? '')) return;
              observer.disconnect();
              resolve(performance.now() - begin);
            }).observe(document.body, { subtree: true, childList: true, characterData: true, attributes: true });
            setTimeout(resolve, 10_000, Infinity);
          }),
      );
    },
    [selector, ...patterns],
  );
  await input();
  return /** @type {Promise<number[]>} */ (pending.evaluate((all) => Promise.all(all)));
}

test('first load', async (t) => {
  const [server, browser] = await Promise.all([new Server({ demo: true }).start(), launch()]);
  t.after(() => Promise.all([browser.close(), server.close()]));
  for (const [name, search] of [
    ['overview', ''],
    ['live view', '?q='],
  ]) {
    const times = [];
    /** @type {Set<string>} */
    const files = new Set();
    while (times.length < (LONG ? 7 : 3)) {
      const { page } = await Tab.create(browser, t);
      await page.addInitScript(instrument);
      // The start of a new profile slows the first second, so the measurement waits for it.
      await page.goto(`${server.url}/ready`);
      await sleep(1500);
      page.on('request', (request) => request.url().includes('/ui/') && files.add(request.url()));
      await page.goto(`${server.url}/ui/${search}`);
      await sleep(300);
      times.push(
        Number(await (await page.waitForFunction(() => Reflect.get(globalThis, 'probe').firstLineAt)).jsonValue()),
      );
      await page.context().close();
    }
    // The overview fetches the viewer and its worker when it is idle, after its first line.
    if (!search) for (const url of files) if (/\/(viewer|worker)\.(js|css)$/.test(url)) files.delete(url);
    let size = 0;
    for (const url of files)
      size += Number((await fetch(url, { method: 'HEAD' })).headers.get('Content-Length') ?? Number.NaN);
    await report(t, `${name}, size`, size / 1000, search ? 128 : 65, 'KB');
    await report(t, `${name}, requests for files`, files.size, 16);
    await report(t, `${name}, first line`, median(times), 300, 'ms');
  }
});

test('20,000 lines/s, then 200,000 lines at rest', async (t) => {
  const { server, tab, peak, memory, watch, frames, isExact } = await setUp(t);
  const stopOther = server.flood('other', 20_000);
  const empty = await frames(() => watch(LONG ? 20 : 2));
  await stopOther();
  const stop = server.flood('load', 20_000);
  const live = await frames(() => watch(LONG ? 60 : 10));
  const sent = await stop();
  const pushed = Math.max(sent, KEPT);
  await server.pushNumbered('load', sent, pushed);
  await report(t, 'main thread per frame', live.ms, 3, 'ms');
  await report(t, 'late frames', live.late, empty.late + 2, '%');
  await watch(10);
  await report(t, 'memory 10 s after the last line', await memory(), 250, 'MB');

  await tab.shows(KEPT, pushed);
  await tab.page.mouse.move(700, 500);
  const scrolling = await frames(async () => {
    for (let event = 1; event <= (LONG ? 300 : 100); event++)
      await tab.page.mouse.wheel(0, event % 20 ? -120 : -250_000);
  });
  await report(t, 'main thread per frame while scrolling', scrolling.ms, 6, 'ms');
  await report(t, 'late frames while scrolling', scrolling.late, empty.late + 2, '%');
  await eventually(async () => assert(numbersIn((await tab.visibleRows())[0].text)[0] < pushed - 50_000));

  await tab.press('/');
  const [first, all] = await reaction(
    tab,
    () => tab.page.keyboard.insertText('error'),
    '.query output',
    '^[1-9]',
    '^2,000 found(?! …)',
  );
  await report(t, 'first match', first, 50, 'ms');
  await report(t, 'all matches', all, 300, 'ms');
  await memory();
  await report(t, 'most memory', peak.memory, 400, 'MB');
  await report(t, 'most nodes', peak.nodes, 2000);
  await tab.press('Escape');
  await t.test(`none of ${pushed} lines is missing or repeated`, () => isExact(pushed));
});

test('50,000 lines/s', async (t) => {
  const { server, tab, peak, watch, isExact } = await setUp(t);
  const stop = server.flood('load', 50_000);
  await tab.sees('.log .text', /^request/);
  const times = [];
  for (let round = 0; round < (LONG ? 20 : 5); round++) {
    await watch(LONG ? 3 : 1);
    // This key needs the worker, which is busy with the lines.
    times.push(...(await reaction(tab, () => tab.press('p'), '.log .text', round % 2 ? '^request' : '^level=')));
  }
  await tab.sees(
    '.banner:not([hidden])',
    /^Too fast to read\.Errors only \(\d+\/s\)Hide the (top pattern|loudest shape) \(100 %\)/,
  );
  const pushed = await stop();
  await report(
    t,
    `${LONG ? 'slowest' : 'median'} answer to a key`,
    LONG ? Math.max(...times) : median(times),
    100,
    'ms',
  );
  await report(t, 'most memory', peak.memory, 400, 'MB');
  await report(t, 'most nodes', peak.nodes, 2000);
  await t.test(`the counts of ${pushed} lines are exact`, () => isExact(pushed));
});

test('paused at 50,000 lines/s', { skip: TIMES_ONLY }, async (t) => {
  const { server, tab, memory, watch } = await setUp(t);
  const stop = server.flood('load', 50_000);
  await watch(5);
  await tab.sees('.banner', /Too fast/);
  await tab.press('Space');
  await tab.painted();
  const [rows, before] = [await tab.visibleRows(), await memory('Pss_Anon')];
  const [lastSeen] = numbersIn(rows[rows.length - 1].text);
  await watch(LONG ? 300 : 4);
  // The count may omit the rest of one millisecond. A slow machine puts a whole batch into that.
  const sent = await stop();
  const pushed = Math.max(sent, lastSeen + 1 + 100 * BATCH_LINES);
  await server.pushNumbered('load', sent, pushed);
  await eventually(async () => {
    const count = /about ([\d,]+) new lines, kept by the server/
      .exec(await tab.text('.state'))?.[1]
      .replaceAll(',', '');
    assert(Math.abs(Number(count) / (pushed - lastSeen - 1) - 1) <= 0.01, `${count} of ${pushed - lastSeen - 1}`);
  });
  await eventually(async () => assert.doesNotMatch(await server.tails(), /load/));
  await report(t, 'growth of memory', (await memory('Pss_Anon')) - before, 40, 'MB');
  const top = (await tab.visibleRows()).find(({ text }) => text === rows[0].text)?.top ?? Number.NaN;
  await report(t, 'movement of the top line', Math.abs(top - rows[0].top), 0, 'px');

  await tab.press('Space');
  await tab.sees('.log', new RegExp(`n=${pushed - 1} `));
  await tab.click('Back to the pause');
  await tab.sees('.log li', new RegExp(`n=${lastSeen} .*\nYou paused here\n.*n=${lastSeen + 1} `));
});

if (LONG && !TIMES_ONLY) {
  test('15 minutes at 8,000 lines/s', async (t) => {
    const { server, peak, watch } = await setUp(t);
    const stop = server.flood('load', 8000);
    const sizes = await watch(900, 'Pss_Anon');
    await stop();
    t.diagnostic(
      `MB per minute: ${Array.from({ length: 15 }, (_, n) => median(sizes.slice(n * 60, n * 60 + 60)).toFixed())}`,
    );
    // Garbage collection makes a sawtooth, so medians are compared, with room for its noise.
    await report(
      t,
      'growth of memory from minute 5 on',
      median(sizes.slice(-180)) - median(sizes.slice(240, 420)),
      10,
      'MB',
    );
    await report(t, 'most nodes', peak.nodes, 2000);
  });
}
