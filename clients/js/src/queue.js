/**
 * A queue whose `shift` takes constant time. That of a long array copies all elements.
 * @template T
 */
export class Queue {
  /** @type {T[]} The oldest items, in reverse order. */
  #front = [];
  /** @type {T[]} */
  #back = [];

  get length() {
    return this.#front.length + this.#back.length;
  }

  /** @returns {T | undefined} */
  get first() {
    return this.#front.length ? this.#front.at(-1) : this.#back[0];
  }

  /** @returns {T | undefined} */
  get last() {
    return this.#back.length ? this.#back.at(-1) : this.#front[0];
  }

  /** @param {T} item */
  push(item) {
    this.#back.push(item);
  }

  shift() {
    if (!this.#front.length) [this.#front, this.#back] = [this.#back.reverse(), this.#front];
    return this.#front.pop();
  }

  clear() {
    [this.#front, this.#back] = [[], []];
  }
}
