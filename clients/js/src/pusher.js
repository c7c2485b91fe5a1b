// Collects lines, and sends them in batches, one push at a time.

import { badRequest, isTransient, TailwaterError } from './errors.js';
import { push, toValue } from './push.js';
import { Queue } from './queue.js';
import { MAX_TIMER_MS, pauseAfter } from './time.js';

/** @import * as types from '../index.js' */
/** @import { Api } from './http/api.js' */
/** @import { Value } from './push.js' */

/** A push above the tenant's burst size, by default 6 MiB, would be refused every time. */
const MAX_BATCH_CHARACTERS = 1 << 20;

/** @implements {types.Pusher} */
export class Pusher {
  #api;
  #labels;
  #limits;
  /** @type {Queue<Value>} */
  #waiting = new Queue();
  /** @type {Value[]} Sent or about to be sent. It stays until the server has decided on it. */
  #batch = [];
  /** Lines are numbered from 0. This is the number of the next one. */
  #logged = 0;
  /** Number of the first line of the batch. */
  #batchStart = 0;
  #dropped = 0;
  #failures = 0;
  #closed = false;
  /** @type {unknown} The first refusal that no call has thrown yet. */
  #refusal;
  /** @type {Promise<void> | undefined} */
  #sending;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {Api} api
   * @param {Record<string, string>} labels
   * @param {types.PusherOptions} options
   */
  constructor(api, labels, { maxBatch = 1000, maxWaitMs = 1000, maxBuffered = 100_000 }) {
    if (!(maxBatch >= 1 && maxBuffered >= 1)) throw badRequest('maxBatch and maxBuffered must be at least 1');
    this.#api = api;
    this.#labels = { ...labels };
    this.#limits = {
      batch: Math.min(maxBatch, maxBuffered),
      waitMs: Math.min(maxWaitMs, MAX_TIMER_MS),
      buffered: maxBuffered,
    };
  }

  get dropped() {
    return this.#dropped;
  }

  /** @param {types.Entry | string} entry */
  log(entry) {
    if (this.#closed) {
      this.#dropped++;
      return false;
    }
    this.#waiting.push(toValue(entry));
    this.#logged++;
    const hasRoom = this.#waiting.length <= this.#limits.buffered;
    if (!hasRoom) {
      this.#waiting.shift();
      this.#dropped++;
    }
    this.#schedule();
    return hasRoom;
  }

  async flush() {
    // Later lines are not waited for, or a busy program would never get its answer.
    const end = this.#logged;
    while ((this.#batch.length ? this.#batchStart : this.#logged - this.#waiting.length) < end) await this.#send();
    const refusal = this.#refusal;
    this.#refusal = undefined;
    if (refusal) throw refusal;
  }

  async close() {
    this.#closed = true;
    try {
      await this.flush();
    } finally {
      this.#clearTimer();
      this.#dropped += this.#batch.length + this.#waiting.length;
      this.#batch = [];
      this.#waiting.clear();
    }
  }

  #schedule() {
    if (this.#sending || this.#failures || this.#closed || !this.#waiting.length) return;
    if (this.#waiting.length >= this.#limits.batch) this.#sendInBackground();
    else this.#timer ??= setTimeout(() => this.#sendInBackground(), this.#limits.waitMs);
  }

  #sendInBackground() {
    // The batch is kept after such a failure, and a timer repeats it.
    this.#send().catch(() => {});
  }

  /** Sends a batch, or joins the push under way. Rejects if the batch has to be sent again. */
  #send() {
    this.#clearTimer();
    this.#sending ??= this.#pushBatch().finally(() => {
      this.#sending = undefined;
      this.#schedule();
    });
    return this.#sending;
  }

  async #pushBatch() {
    if (!this.#batch.length) this.#fillBatch();
    try {
      await push(this.#api, this.#labels, this.#batch);
    } catch (error) {
      if (error instanceof TailwaterError && isTransient(error)) {
        this.#timer = setTimeout(() => this.#sendInBackground(), pauseAfter(++this.#failures, error));
        // A server that stays away must not keep a finished program running.
        this.#timer.unref?.();
        throw error;
      }
      this.#dropped += (error instanceof TailwaterError ? error.refusedLines : undefined) ?? this.#batch.length;
      this.#refusal ??= error;
    }
    this.#batch = [];
    this.#failures = 0;
  }

  #fillBatch() {
    this.#batchStart = this.#logged - this.#waiting.length;
    for (let size = 0; this.#batch.length < this.#limits.batch && size < MAX_BATCH_CHARACTERS;) {
      const value = this.#waiting.shift();
      if (!value) return;
      this.#batch.push(value);
      size += value[1].length + (value[2] ? JSON.stringify(value[2]).length : 0);
    }
  }

  #clearTimer() {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }
}
