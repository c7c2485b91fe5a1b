// The loaded lines, and the gaps that stand for the others.
//
// Invariants: items are ordered by timestamp, then by id. No line lies within a gap. Every line of
// the range that the server has returned is here once, or lies within a gap.

import { byTime, identityOf, Line, sizeOf } from '../common/line.js';
import { later, nextTs } from '../common/time.js';

/** @import { Ts } from '../common/time.js' */

/**
 * A position in the log. It stays meaningful after its line is evicted.
 * @typedef {{ ts: Ts, id: number }} Place
 */
/** @typedef {{ lines: number, size: number }} Capacity */

let lastId = 0;

/** The time from `ts` to before `end`, whose lines are not loaded. */
export class Gap {
  id = ++lastId;
  /**
   * Live lines that arrive during a query of the gap, which may miss them.
   * @type {Line[] | null}
   */
  arrivals = null;

  /**
   * @param {Ts} ts
   * @param {Ts} end
   */
  constructor(ts, end) {
    this.ts = ts;
    this.end = end;
  }
}

export class Store {
  /** @type {(Line | Gap)[]} */
  items = [];
  /** @type {Gap[]} */
  gaps = [];
  /** Characters of all lines. */
  size = 0;
  /** Lines that only stand near a match. */
  contextLines = 0;
  /** Changes whenever the items do. */
  version = 0;
  /** Live lines after this time cannot be here already. */
  #overlapEnd = '';

  /** @param {Capacity} capacity */
  constructor(capacity) {
    this.capacity = capacity;
  }

  get count() {
    return this.items.length - this.gaps.length;
  }

  lines(from = 0, to = this.items.length) {
    return this.items.slice(from, to).filter((item) => item instanceof Line);
  }

  /**
   * Forgets all lines.
   * @param {Ts} start
   * @param {Ts} end
   */
  reset(start, end) {
    this.gaps = start < end ? [new Gap(start, end)] : [];
    this.items = [...this.gaps];
    this.size = 0;
    this.contextLines = 0;
    this.version++;
  }

  /**
   * Index of the first item at or after a place.
   * @param {Ts} ts
   */
  indexOf(ts, id = 0) {
    let [low, high] = [0, this.items.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      const item = this.items[middle];
      if (item.ts < ts || (item.ts === ts && item.id < id)) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /**
   * Number of loaded matches from `start` to before `end`.
   * @param {Ts} start
   * @param {Ts} end
   */
  countBetween(start, end) {
    const from = this.indexOf(start);
    const to = this.indexOf(end);
    if (this.contextLines) return this.lines(from, to).filter((line) => !line.isContext).length;
    return to - from - this.gaps.filter((gap) => gap.ts >= start && gap.ts < end).length;
  }

  /** @param {Ts} ts */
  gapAt(ts) {
    for (const gap of this.gaps) if (gap.ts <= ts && ts < gap.end) return gap;
    return undefined;
  }

  /**
   * Announces that a tail of another number may repeat the lines up to a time.
   * @param {Ts} ts
   */
  expectRepeats(ts) {
    this.#overlapEnd = later(this.#overlapEnd, ts);
  }

  /**
   * Adds live lines, and returns those that are no repeats.
   * @param {Line[]} lines
   */
  add(lines) {
    const fresh = this.#withoutRepeats(lines.sort(byTime));
    this.#insert(
      fresh.filter((line) => {
        const gap = this.gapAt(line.ts);
        gap?.arrivals?.push(line);
        return !gap;
      }),
    );
    return fresh;
  }

  /**
   * Replaces a part of a gap with its lines.
   * @param {Gap} gap
   * @param {Ts} start
   * @param {Ts} end
   * @param {Line[]} lines
   */
  fill(gap, start, end, lines) {
    if (!this.gaps.includes(gap)) return;
    const rest = [new Gap(gap.ts, start), new Gap(end, gap.end)].filter((part) => part.ts < part.end);
    const index = this.indexOf(gap.ts);
    this.#replace(index, index + 1, rest);
    this.#insert(lines);
    this.expectRepeats(lines.at(-1)?.ts ?? '');
    this.add(gap.arrivals ?? []);
  }

  /**
   * Turns the lines furthest from a time into gaps, until the rest fits.
   * @param {Ts} viewed
   */
  evict(viewed) {
    const { items, capacity } = this;
    const centre = Math.min(this.indexOf(viewed), items.length - 1);
    let { count, size } = this;
    let [low, high] = [0, items.length];
    while ((count > capacity.lines || size > capacity.size) && high - low > 1) {
      const item = centre - low >= high - 1 - centre ? items[low++] : items[--high];
      if (item instanceof Gap) continue;
      count--;
      size -= sizeOf(item);
    }
    // A gap has whole timestamps.
    if (high < items.length) this.#forget(this.indexOf(items[high].ts), items.length);
    if (low > 0) this.#forget(0, this.indexOf(nextTs(items[Math.min(low, items.length) - 1].ts)));
  }

  /**
   * @param {number} from
   * @param {number} to
   */
  #forget(from, to) {
    const first = this.items[from - 1] instanceof Gap ? from - 1 : from;
    const end = this.items[to] instanceof Gap ? to + 1 : to;
    const last = this.items[end - 1];
    this.#replace(first, end, [new Gap(this.items[first].ts, last instanceof Gap ? last.end : nextTs(last.ts))]);
  }

  /**
   * @param {number} from
   * @param {number} to
   * @param {Gap[]} gaps
   */
  #replace(from, to, gaps) {
    for (const item of this.items.splice(from, to - from, ...gaps)) {
      if (item instanceof Gap) {
        this.gaps.splice(this.gaps.indexOf(item), 1);
      } else {
        this.size -= sizeOf(item);
        if (item.isContext) this.contextLines--;
      }
    }
    this.gaps = [...this.gaps, ...gaps].sort(byTime);
    this.version++;
  }

  /** @param {Line[]} lines ordered by time */
  #insert(lines) {
    if (!lines.length) return;
    const younger = this.items.splice(this.indexOf(lines[0].ts, Infinity));
    let next = 0;
    for (const line of lines) {
      while (next < younger.length && younger[next].ts <= line.ts) this.items.push(younger[next++]);
      line.id = ++lastId;
      this.size += sizeOf(line);
      if (line.isContext) this.contextLines++;
      this.items.push(line);
    }
    while (next < younger.length) this.items.push(younger[next++]);
    this.version++;
  }

  /**
   * Equal lines are legitimate, so each known line cancels at most one line of each tail.
   * @param {Line[]} lines ordered by time, then by tail
   */
  #withoutRepeats(lines) {
    /** @type {Map<string, Line[]>} */
    const known = new Map();
    /**
     * Known lines of the current timestamp.
     * @type {Line[]}
     */
    let group = [];
    let [ts, tail] = ['', -1];
    return lines.filter((line) => {
      if (line.ts > this.#overlapEnd) return true;
      if (line.ts !== ts || line.tail !== tail) {
        if (line.ts !== ts) group = this.lines(this.indexOf(line.ts), this.indexOf(line.ts, Infinity));
        ({ ts, tail } = line);
        known.clear();
        for (const other of group.filter((candidate) => candidate.tail !== tail)) {
          const identity = identityOf(other);
          if (!known.get(identity)?.push(other)) known.set(identity, [other]);
        }
      }
      const original = known.size ? known.get(identityOf(line))?.pop() : undefined;
      if (original) original.tail = tail;
      else group.push(line);
      return !original;
    });
  }
}
