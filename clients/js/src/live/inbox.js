// What has arrived and is not yet handed to the program.
//
// An iteration sets the pace, and listeners of `log` see each line as the iteration takes it.
// Without an iteration they get lines at once. Without either, lines wait.

import { Queue } from '../queue.js';
import { Events } from './events.js';

/** @import { TailwaterError } from '../errors.js' */

/**
 * A line or an event. `onHanded` runs as the program gets it.
 * @template T
 * @typedef {{ line?: T, event?: [name: string, value: unknown], onHanded?: () => void }} Item
 */

/** @template T */
export class Inbox {
  events = new Events();
  /** @type {Queue<Item<T>>} */
  #items = new Queue();
  /** @type {{ resolve(result: IteratorResult<T>): void, reject(error: unknown): void }[]} */
  #readers = [];
  #isIterated = false;
  #isDelivering = false;
  #isHeld = false;
  /** @type {string | undefined} */
  #endReason;
  #isEndReported = false;
  /** @type {TailwaterError | undefined} Until a listener or a caller has got it. */
  #error;
  #onChange;

  /** @param {() => void} onChange called when the length may have changed */
  constructor(onChange) {
    this.#onChange = onChange;
  }

  get length() {
    return this.#items.length;
  }

  /**
   * Adds an item, which the next call of `deliver` hands out.
   * @param {Item<T>} item
   */
  add(item) {
    this.#items.push(item);
  }

  /**
   * Runs an action once all present items are handed out. It replaces one for the same place.
   * @param {() => void} action
   */
  afterLast(action) {
    const { last } = this.#items;
    if (last) last.onHanded = action;
    else action();
  }

  /** Hands out nothing for a moment, so that code that waits for a promise runs first. */
  hold() {
    this.#isHeld = true;
    setTimeout(() => {
      this.#isHeld = false;
      this.deliver();
    });
  }

  /**
   * No more items will come. The first call decides.
   * @param {string} reason
   * @param {TailwaterError} [error]
   */
  end(reason, error) {
    if (this.#endReason === undefined) [this.#endReason, this.#error] = [reason, error];
    this.deliver();
  }

  discard() {
    this.#items.clear();
  }

  /** Returns the error that ended the feed, if nobody has got it yet. */
  takeError() {
    const error = this.#error;
    this.#error = undefined;
    return error;
  }

  /** @returns {Promise<IteratorResult<T>>} */
  next() {
    return new Promise((resolve, reject) => {
      this.#readers.push({ resolve, reject });
      this.deliver();
    });
  }

  beginIteration() {
    this.#isIterated = true;
  }

  deliver() {
    // A listener may call back, and lines must stay in order.
    if (this.#isDelivering) return;
    this.#isDelivering = true;
    this.events.replay();
    const readers = this.#readers.length;
    while (!this.#isHeld && this.#deliverFirst());
    if (this.#endReason !== undefined) {
      // The body of a loop has yet to see the line that it was just given.
      if (this.#readers.length === readers) this.#deliverEnd();
      else if (!this.length) setTimeout(() => this.deliver());
    }
    this.#isDelivering = false;
    this.#onChange();
  }

  #deliverFirst() {
    const item = this.#items.first;
    if (!item) return false;
    // Events wait for the loop too, whose body has yet to see the line before them.
    if (this.#isIterated ? !this.#readers.length : !item.event && !this.events.has('log')) return false;
    this.#items.shift();
    item.onHanded?.();
    if (item.event) this.events.emit(...item.event);
    else {
      this.#readers.shift()?.resolve({ done: false, value: /** @type {T} */ (item.line) });
      this.events.call('log', item.line);
    }
    return true;
  }

  /** The end follows the last line, unless nobody takes lines. */
  #deliverEnd() {
    if (this.length && (this.#isIterated || this.events.has('log'))) return;
    if (this.#error && this.events.has('error')) this.events.call('error', this.takeError());
    if (!this.#isEndReported && this.events.has('end')) {
      this.#isEndReported = true;
      this.events.call('end', this.#endReason);
    }
    for (const reader of this.#readers.splice(0)) {
      const error = this.takeError();
      if (error) reader.reject(error);
      else reader.resolve({ done: true, value: undefined });
    }
  }
}
