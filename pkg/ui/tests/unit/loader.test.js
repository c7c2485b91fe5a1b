// Paging through a query whose context reaches across the ends of its pages.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Api } from '../../web/common/api.js';
import { Line } from '../../web/common/line.js';
import { Loader } from '../../web/window/loader.js';
import { Store } from '../../web/window/store.js';

/** @import { LinesRequest } from '../../web/common/api.js' */

const LINES = 8000;
const STREAM = { labels: {}, key: '' };

/** @param {number} n */
const timeOf = (n) => String(n).padStart(19, '0');

/** Two streams take turns. Each match has two lines of its stream before it, and two after it. */
class ContextApi extends Api {
  /**
   * @override
   * @param {LinesRequest} request
   */
  async lines({ start, end, limit, direction }, cursor = '0') {
    /** @param {number} n */
    const isInRange = (n) => timeOf(n) >= start && timeOf(n) < end;
    const matches = [...Array(LINES).keys()].filter((n) => Math.floor(n / 2) % 5 === 2 && isInRange(n));
    if (direction === 'backward') matches.reverse();

    const next = Number(cursor) + limit;
    const page = matches.slice(Number(cursor), next);
    const numbers = page.flatMap((n) => [n - 4, n - 2, n, n + 2, n + 4]).filter(isInRange);
    const lines = numbers
      .sort((a, b) => a - b)
      .map((n) => new Line(timeOf(n), `${n}`, STREAM, 'info', page.includes(n) ? null : { __context__: 'true' }));
    return { lines, cursor: next < matches.length ? `${next}` : undefined };
  }
}

for (const direction of /** @type {const} */ (['backward', 'forward'])) {
  test(`pages ${direction} have every match and its context once`, async () => {
    const store = new Store({ lines: Infinity, size: 1 << 30 });
    store.reset(timeOf(0), timeOf(LINES));
    const loader = new Loader(new ContextApi('', ''), '', store, () => {});

    let pages = 0;
    for (; store.gaps.length && pages < 20; pages++) {
      await loader.load(direction === 'forward' ? store.gaps[0].ts : store.gaps[0].end, direction);
    }

    assert(pages > 2);
    assert.deepEqual(
      store.lines().map((line) => Number(line.text)),
      [...Array(LINES).keys()],
    );
    assert.equal(store.countBetween(timeOf(0), timeOf(LINES)), LINES / 5);
  });
}
