// What tails and sessions share: a connection that fills an inbox, and changes of the filter.
//
// A new socket resumes after the last frame in the inbox. The inbox outlives sockets, so the
// program sees no gap and no repeat.

import { badRequest, TailwaterError } from '../errors.js';
import { onAbort } from '../time.js';
import { Connection } from './connection.js';
import { Inbox } from './inbox.js';
import { Repeats } from './repeats.js';

/** @import { Api } from '../http/api.js' */
/** @import { Protocol } from './connection.js' */

const PAUSE_AT = 10_000;
const RESUME_AT = 5000;
/** The server closes a socket that sends more. */
const MAX_MESSAGE_BYTES = 64 << 10;

/** @template {object} T a line */
export class Feed {
  /** @type {Inbox<T>} */
  inbox = new Inbox(() => this.#regulate());
  repeats = new Repeats();
  isOver = false;
  /** @type {{ text: string, resolve(): void, reject(error: Error): void }[]} Oldest first. */
  #changes = [];
  #connection;
  #isFull = false;
  #isFinishing = false;
  #forgetSignal = () => {};
  #onAttempted = () => {};
  #onOver = () => {};
  /** Resolves when the first socket has opened or failed. @type {Promise<void>} */
  attempted = new Promise((resolve) => {
    this.#onAttempted = resolve;
  });

  /**
   * @param {Api} api
   * @param {Protocol} protocol
   */
  constructor(api, protocol) {
    const onOpen = () => {
      this.repeats.rewind();
      // The resume token is from before these changes, whether the server got them or not.
      for (const { text } of this.#changes) this.#connection.send(text);
      protocol.onOpen();
      this.#onAttempted();
    };
    /** @param {unknown} json */
    const onMessage = (json) => {
      protocol.onMessage(json);
      this.inbox.deliver();
    };
    this.#connection = new Connection(
      api,
      { ...protocol, onOpen, onMessage },
      {
        onRetry: (attempt, cause) => {
          this.inbox.events.emit('reconnecting', attempt, cause);
          this.#onAttempted();
        },
        onFatal: (error) => this.end('error', error),
      },
    );
  }

  /** @param {AbortSignal} [signal] */
  start(signal) {
    this.#forgetSignal = onAbort(signal, () => this.close());
    this.#connection.run();
  }

  /**
   * @param {string} name
   * @param {Function} listener
   */
  on(name, listener) {
    this.inbox.events.add(name, listener);
    // The listeners of one chain of calls must all be there before the first event.
    queueMicrotask(() => this.inbox.deliver());
  }

  /** @returns {AsyncIterableIterator<T>} */
  iterate() {
    this.inbox.beginIteration();
    return {
      next: () => this.inbox.next(),
      return: async () => {
        this.close();
        return { done: true, value: undefined };
      },
      [Symbol.asyncIterator]() {
        return this;
      },
    };
  }

  /**
   * @param {T} line
   * @param {boolean} isCovered a resume token follows in the same frame
   */
  addLine(line, isCovered) {
    if (!this.repeats.isRepeat(line, isCovered)) this.inbox.add({ line });
  }

  /**
   * Adds an event at its place between the lines.
   * @param {string} name
   * @param {unknown} value
   */
  addEvent(name, value) {
    this.inbox.add({ event: [name, value] });
  }

  /**
   * Sends a change of the filter, and waits for its answer.
   * @param {object} message
   * @returns {Promise<void>}
   */
  change(message) {
    return new Promise((resolve, reject) => {
      if (this.isOver) throw this.inbox.takeError() ?? closed();
      const text = JSON.stringify(message);
      if (new TextEncoder().encode(text).length > MAX_MESSAGE_BYTES) throw badRequest('the change exceeds 64 KiB');
      this.#changes.push({ text, resolve, reject });
      this.#connection.send(text);
      this.#regulate();
    });
  }

  /**
   * The server has answered the oldest change.
   * @param {TailwaterError} [error]
   */
  answer(error) {
    const change = this.#changes.shift();
    if (error) return change?.reject(error);
    // Listeners get the last old line before the caller continues, and the first new one after it.
    this.inbox.deliver();
    this.inbox.hold();
    change?.resolve();
  }

  /**
   * Reads on until the server closes the socket, and then ends.
   * @param {string} reason
   * @param {number} limitMs
   */
  async finish(reason, limitMs) {
    if (!this.#connection.isOpen) return this.end(reason);
    this.#isFinishing = true;
    const timer = setTimeout(() => this.end(reason), limitMs);
    await new Promise((resolve) => {
      const earlier = this.#onOver;
      this.#onOver = () => resolve(earlier());
      this.#regulate();
    });
    clearTimeout(timer);
  }

  /**
   * Ends the connection. The lines that wait are still handed out.
   * @param {string} reason
   * @param {TailwaterError} [error]
   */
  end(reason, error) {
    this.isOver = true;
    this.#connection.close();
    for (const { reject } of this.#changes.splice(0)) reject(error ?? closed());
    this.inbox.end(reason, error);
    this.#onAttempted();
    this.#onOver();
    if (!this.inbox.length) this.#forgetSignal();
  }

  close() {
    this.inbox.discard();
    this.end('closed');
  }

  #regulate() {
    this.#isFull = this.inbox.length >= (this.#isFull ? RESUME_AT : PAUSE_AT);
    // The body of a loop may wait for an answer that stands behind further lines.
    this.#connection.setPaused(this.#isFull && !this.#changes.length && !this.#isFinishing);
  }
}

const closed = () => new TailwaterError('the connection has ended', { code: 'closed' });
