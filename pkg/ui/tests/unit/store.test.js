// Store and loader against a model of the server: whatever the order of pushes, pages, frames and
// evictions, each line is loaded once or lies within a gap.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as settle } from 'node:timers/promises';
import { Api } from '../../web/common/api.js';
import { byTime, Line } from '../../web/common/line.js';
import { sum } from '../../web/common/steps.js';
import { toTs } from '../../web/common/time.js';
import { Loader } from '../../web/window/loader.js';
import { Store } from '../../web/window/store.js';
import { seeded } from '../support/random.js';

/** @typedef {{ ts: string, text: string }} Entry */

const STREAM = { labels: {}, key: '' };
const PAGE = 4;

/** @param {Entry} entry */
const lineOf = ({ ts, text }) => new Line(ts, text, STREAM, 'info', null);

/** Reads at once and answers later. */
class Model extends Api {
  /** @type {Entry[]} */
  entries = [];
  /** @type {(() => void)[]} */
  answers = [];

  /** @type {Api['lines']} */
  lines({ start, end, direction }, cursor = '0') {
    const all = this.entries.filter(({ ts }) => ts >= start && ts < end).sort(byTime);
    const page = direction === 'forward' ? all.slice(Number(cursor)).slice(0, PAGE) : all.slice(-PAGE);
    const result = {
      lines: page.map(lineOf),
      cursor: page.length === PAGE ? String(Number(cursor) + PAGE) : undefined,
    };
    return new Promise((resolve) => this.answers.push(() => resolve(result)));
  }
}

/** @param {number} seed */
async function run(seed) {
  const random = seeded(seed);
  const [model, store] = [new Model('', ''), new Store({ lines: 60, size: 1000 })];
  const loader = new Loader(model, '', store, () => {});
  /**
   * Pushes that the tail has not delivered yet, and those since its last token.
   * @type {Entry[][][]}
   */
  let [undelivered, pastToken] = [[], []];
  let tail = 1;
  const deliver = (/** @type {number} */ count) => {
    const pushes = undelivered.splice(0, count);
    pastToken = random(2) ? [] : [...pastToken, ...pushes];
    store.add(pushes.flat().map((entry) => Object.assign(lineOf(entry), { tail })));
  };
  store.reset(toTs(0), toTs(100));
  for (let step = 0; step < 300; step++) {
    const [action, ts] = [random(10), toTs(random(60))];
    if (action < 3) {
      // Equal lines of one push all count.
      const push = Array(1 + random(2)).fill({ ts, text: `push ${step}` });
      model.entries.push(...push);
      undelivered.push(push);
    } else if (action === 3) deliver(random(6));
    else if (action === 4) loader.load(ts, random(2) ? 'forward' : 'backward');
    else if (action === 5) store.evict(ts);
    else if (action === 6 && !random(4)) {
      [undelivered, pastToken, tail] = [[...pastToken, ...undelivered], [], tail + 1];
      store.expectRepeats(toTs(100));
    } else model.answers.shift()?.();
    await settle();
  }
  deliver(Infinity);
  const keys = (/** @type {Entry[]} */ entries) => entries.map(({ ts, text }) => ts + text).sort();
  assert.deepEqual(keys(store.lines()), keys(model.entries.filter(({ ts }) => !store.gapAt(ts))), `seed ${seed}`);
  assert.deepEqual(
    store.items.map(({ ts, id }) => store.indexOf(ts, id)),
    [...store.items.keys()],
  );
  assert.equal(store.size, sum(store.lines().map((line) => line.text.length)));
  assert.equal(loader.failure, null);
  return store.count;
}

test('each line is loaded once or lies within a gap', async () => {
  let loaded = 0;
  for (let seed = 1; seed <= 300; seed++) loaded += await run(seed);
  assert(loaded > 300 * 20, 'the runs load too few lines to show anything');
});
