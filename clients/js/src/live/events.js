// Listeners, and the events that came before the first listener of their name.

/** Of these events only the latest is of use to a late listener. */
const SUPERSEDED = ['ending', 'reconnecting'];
const MAX_KEPT = 1000;

export class Events {
  /** @type {Map<string, Function[]>} */
  #listeners = new Map();
  /** @type {Map<string, unknown[][]>} */
  #kept = new Map();

  /**
   * @param {string} name
   * @param {Function} listener
   */
  add(name, listener) {
    this.#listeners.set(name, [...(this.#listeners.get(name) ?? []), listener]);
  }

  /**
   * @param {string} name
   * @param {Function} listener
   */
  remove(name, listener) {
    const listeners = this.#listeners.get(name) ?? [];
    const index = listeners.lastIndexOf(listener);
    if (index >= 0) this.#listeners.set(name, listeners.toSpliced(index, 1));
  }

  /** @param {string} name */
  has(name) {
    return Boolean(this.#listeners.get(name)?.length);
  }

  /**
   * Calls the present listeners.
   * @param {string} name
   * @param {unknown[]} args
   */
  call(name, ...args) {
    for (const listener of this.#listeners.get(name) ?? []) {
      try {
        listener(...args);
      } catch (error) {
        // The fault is the program's. It becomes an uncaught exception, and the feed stays intact.
        queueMicrotask(() => {
          throw error;
        });
      }
    }
  }

  /**
   * Calls the listeners, or keeps the event until there is one.
   * @param {string} name
   * @param {unknown[]} args
   */
  emit(name, ...args) {
    const kept = this.#kept.get(name) ?? [];
    kept.push(args);
    if (kept.length > (SUPERSEDED.includes(name) ? 1 : MAX_KEPT)) kept.shift();
    this.#kept.set(name, kept);
    this.replay();
  }

  /** Delivers the kept events that have a listener by now. */
  replay() {
    for (const [name, kept] of this.#kept) {
      if (!this.has(name)) continue;
      this.#kept.delete(name);
      for (const args of kept) this.call(name, ...args);
    }
  }

  /** @param {string} name of a kept event that is no longer true */
  forget(name) {
    this.#kept.delete(name);
  }
}
