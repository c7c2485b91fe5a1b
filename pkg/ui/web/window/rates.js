// Lines, errors and bytes per second.

import { ERROR, rankOf } from '../common/levels.js';
import { sum } from '../common/steps.js';
import { SECOND } from '../common/time.js';

/** @import { Line } from '../common/line.js' */

/** A rate is the mean of the short period if that has enough lines, otherwise of the long one. */
const SHORT_SECONDS = 4;
const LONG_SECONDS = 60;
const ENOUGH_LINES = 100;

export class Rates {
  #start = performance.now() / SECOND;
  /** @type {{ second: number, lines: number, errors: number, bytes: number }[]} */
  #samples = [];

  /**
   * @param {Line[]} lines
   * @param {number} count all new lines, if `lines` are only a part
   */
  add(lines, count = lines.length) {
    const second = Math.floor(performance.now() / SECOND);
    let sample = this.#samples.at(-1);
    if (sample?.second !== second) {
      sample = { second, lines: 0, errors: 0, bytes: 0 };
      this.#samples = [...this.#samples.slice(-LONG_SECONDS), sample];
    }
    const weight = count / lines.length;
    sample.lines += count;
    for (const line of lines) {
      sample.bytes += line.length * weight;
      if (rankOf(line.level) <= ERROR) sample.errors += weight;
    }
  }

  perSecond() {
    const time = performance.now() / SECOND;
    /**
     * @param {'lines' | 'errors' | 'bytes'} name
     * @param {number} from
     */
    const total = (name, from) => sum(this.#samples.map((sample) => (sample.second >= from ? sample[name] : 0)));
    const second = Math.floor(time);
    // After a burst, the long mean would claim a flood for a minute.
    const isBusy =
      total('lines', second - LONG_SECONDS) >= ENOUGH_LINES * 3 ||
      total('lines', second - SHORT_SECONDS) >= ENOUGH_LINES;
    const from = second - (isBusy ? SHORT_SECONDS : LONG_SECONDS);
    const seconds = Math.max(1, time - Math.max(from, this.#start));
    return {
      lines: total('lines', from) / seconds,
      errors: total('errors', from) / seconds,
      bytes: total('bytes', from) / seconds,
    };
  }
}
