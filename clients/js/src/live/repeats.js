// Recognizes the lines that a resumed socket repeats.
//
// A frame may lack a resume token. A socket that resumes from an older token sends its lines again.

const MAX_LINES = 20_000;

export class Repeats {
  /** @type {string[]} Lines of this socket since its last token. */
  #uncovered = [];
  /** @type {Map<string, number>} Lines of earlier sockets that will come again, with counts. */
  #expected = new Map();

  /** A new socket begins at the last token. */
  rewind() {
    for (const key of this.#uncovered.splice(0)) this.#expected.set(key, (this.#expected.get(key) ?? 0) + 1);
    for (const key of this.#expected.keys()) {
      if (this.#expected.size <= 2 * MAX_LINES) break;
      this.#expected.delete(key);
    }
  }

  /** A token has arrived. */
  cover() {
    this.#uncovered.length = 0;
  }

  /**
   * @param {object} line
   * @param {boolean} isCovered a token follows in the same frame
   */
  isRepeat(line, isCovered) {
    if (isCovered && !this.#expected.size) return false;
    const key = JSON.stringify(line, (_, value) => (typeof value === 'bigint' ? String(value) : value));
    if (!isCovered && this.#uncovered.push(key) >= 2 * MAX_LINES) this.#uncovered.splice(0, MAX_LINES);
    const count = this.#expected.get(key);
    if (count === 1) this.#expected.delete(key);
    else if (count) this.#expected.set(key, count - 1);
    return count !== undefined;
  }
}
