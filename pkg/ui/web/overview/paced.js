// A costly answer that is reused for a while.

import { now, restAfter } from '../common/time.js';

/** @template T */
export class Paced {
  #key = '';
  #dueAt = 0;
  /** @type {Promise<T | undefined> | undefined} */
  #answer;

  /** @param {number} interval the least time between two requests */
  constructor(interval) {
    this.interval = interval;
  }

  /**
   * The last answer, or a new one if the key has changed or one is due. A failure gives undefined.
   * @param {string} key
   * @param {() => Promise<T>} load
   */
  async get(key, load) {
    if (key !== this.#key || now() >= this.#dueAt) {
      const begin = now();
      this.#key = key;
      this.#dueAt = Infinity;
      this.#answer = load()
        .catch(() => undefined)
        .finally(() => {
          this.#dueAt = now() + Math.max(this.interval, restAfter(now() - begin));
        });
    }
    return this.#answer;
  }
}
