// The scrolling area of the log. It holds the rows near the visible ones, in the normal flow of the
// document, on a spacer that stands for all others.
//
// The browser lays the rows out, so no height is computed. The spacer is an estimate that only
// serves the scroll bar. Whatever changes, a visible line keeps its position on the screen.
// The end of the log is its newest line, which is at the top if `newestFirst` is set.

import { arrange, h } from '../page/dom.js';
import { settings } from '../page/settings.js';

/** @import { LineRow, RowsRequest, rowsAround } from '../window/rows.js' */
/** @import { Place } from '../window/store.js' */

/** @typedef {Awaited<ReturnType<typeof rowsAround>>} Frame */
/** @typedef {{ row: LineRow, element: HTMLElement }} DrawnLine */
/** @typedef {Pick<RowsRequest, 'at' | 'above' | 'below' | 'width'>} Extent */

/**
 * @typedef {object} RowSource
 * @property {boolean} newestFirst
 * @property {(extent: Extent) => Promise<Frame>} fetch
 * @property {(frame: Frame) => { elements: HTMLElement[], lines: DrawnLine[] }} draw
 * @property {() => void} onLeaveEnd the user has scrolled away from the newest line
 * @property {() => void} onReachEnd
 */

/** Browsers limit the height of an element. */
const MAX_HEIGHT = 8_000_000;
/** Rows beyond each edge, in screens. */
const OVERSCAN = 0.5;
/** Setting `scrollTop` ends a smooth scroll, so it waits until scrolling has rested this long. */
const REST_MS = 200;

export class Scroller {
  #list = h('ol');
  #spacer = h('div', 'spacer', this.#list);
  element = h(
    'div',
    { class: 'log', role: 'log', 'aria-live': 'off', 'aria-label': 'Lines', tabindex: 0 },
    this.#spacer,
  );
  /** The view stays at the newest line. */
  atEnd = true;
  /** A jump is looking for its line. Until then an empty view stays empty. */
  expectsTarget = false;
  /** @type {DrawnLine[]} */
  lines = [];
  /** @type {Frame | null} */
  #frame = null;
  /** @type {{ place: Place, done: () => void } | null} */
  #target = null;
  /** Offset of the list within the spacer. */
  #top = 0;
  #scrollTop = 0;
  #scrolledAt = -Infinity;
  /**
   * The top line, and its position on the screen.
   * @type {{ element: HTMLElement, y: number } | null}
   */
  #pinned = null;
  #metrics = { row: 20, letter: 8, width: 0 };
  #stale = false;
  /** @type {Promise<void> | null} */
  #updating = null;
  #pressed = false;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #resting;

  /**
   * @param {RowSource} source
   * @param {AbortSignal} signal
   */
  constructor(source, signal) {
    this.source = source;
    const { element } = this;
    element.addEventListener('scroll', () => this.#onScroll());
    element.addEventListener(
      'wheel',
      ({ deltaX, deltaY, ctrlKey, shiftKey }) => {
        if (ctrlKey || shiftKey || Math.abs(deltaX) > Math.abs(deltaY)) return;
        const towardsEnd = source.newestFirst ? -deltaY : deltaY;
        if (towardsEnd < 0 && this.atEnd && element.scrollHeight > element.clientHeight) source.onLeaveEnd();
        else if (towardsEnd > 0 && this.#showsEnd) source.onReachEnd();
      },
      { passive: true },
    );
    // Live rows stand still from press to release, so that a click hits what it aimed at.
    this.#list.addEventListener('pointerdown', ({ button }) => {
      this.#pressed = button === 0;
    });
    for (const type of ['pointerup', 'pointercancel', 'blur']) {
      addEventListener(
        type,
        () => {
          this.#pressed = false;
          this.refresh();
        },
        { signal },
      );
    }
    const observer = new ResizeObserver(() => this.relayout());
    observer.observe(element);
    signal.addEventListener('abort', () => observer.disconnect());
  }

  /** A view that was paused before its first lines has no place to keep. */
  get #needsEnd() {
    return this.atEnd || !(this.lines.length || this.#target || this.expectsTarget);
  }

  get #showsEnd() {
    return this.source.newestFirst ? !this.#frame?.first && this.element.scrollTop < 2 : this.#showsBottom;
  }

  get #showsBottom() {
    const { scrollTop, scrollHeight, clientHeight } = this.element;
    return this.#frame?.end === this.#frame?.items && scrollHeight - scrollTop - clientHeight < 2;
  }

  /**
   * Distance of a row from the top of the view.
   * @param {HTMLElement} row
   */
  #offsetOf(row) {
    return this.#top + row.offsetTop - this.element.scrollTop;
  }

  /**
   * Some drawn lines, oldest first.
   * @param {DrawnLine[]} lines
   */
  byTime(lines) {
    return this.source.newestFirst ? [...lines].reverse() : lines;
  }

  visibleLines() {
    const [top, height] = [this.element.scrollTop - this.#top, this.element.clientHeight];
    return this.lines.filter(
      ({ element }) => element.offsetTop + element.offsetHeight > top + 2 && element.offsetTop < top + height - 2,
    );
  }

  /**
   * The first of some lines that is not above the view, or else the last.
   * @param {DrawnLine[]} lines
   */
  #topOf(lines) {
    const top = this.element.scrollTop - this.#top;
    return lines.find(({ element }) => element.offsetTop + element.offsetHeight > top + 2) ?? lines.at(-1);
  }

  /**
   * Scrolls as little as needed to show a row.
   * @param {HTMLElement} row
   */
  reveal(row) {
    const offset = this.#offsetOf(row);
    this.scrollBy(Math.min(offset, Math.max(0, offset + row.offsetHeight - this.element.clientHeight)));
  }

  /** @param {number} pixels */
  scrollBy(pixels) {
    this.#scrollTo(this.element.scrollTop + pixels);
    this.refresh();
  }

  /**
   * Puts a line in the middle.
   * @param {Place} place
   * @returns {Promise<void>}
   */
  centre(place) {
    return new Promise((done) => {
      this.#target?.done();
      this.#target = { place, done };
      this.refresh();
    });
  }

  /** Keeps the top line in place after sizes have changed. */
  relayout() {
    const style = getComputedStyle(this.element);
    const width = this.element.clientWidth;
    // Rows wrap anew, so the spacer must not keep the heights that it has absorbed.
    if (width !== this.#metrics.width) this.#scrolledAt = -Infinity;
    this.#metrics = {
      width,
      row: Number.parseFloat(style.lineHeight) || 20,
      letter: (Number.parseFloat(style.fontSize) || 13) * 0.55,
    };
    const pinned = this.#pinned;
    if (this.atEnd) this.#position(null, 0);
    else if (pinned) this.#position(pinned.element, pinned.y - this.element.getBoundingClientRect().top);
    this.refresh();
  }

  /** Fetches and draws the rows, at most once per frame of the display. */
  refresh() {
    this.#stale = true;
    this.#updating ??= this.#updateWhileStale();
    return this.#updating;
  }

  async #updateWhileStale() {
    try {
      while (this.#stale) {
        this.#stale = false;
        await this.#update();
        await new Promise(requestAnimationFrame);
      }
    } finally {
      this.#updating = null;
    }
  }

  async #update() {
    const [target, scrollTop] = [this.#target, this.element.scrollTop];
    const extent = this.#extent();
    if (!extent) return;
    const atEnd = extent.at === 'end';
    const frame = await this.source.fetch(extent);
    this.#onScroll();
    if (this.atEnd && this.#pressed) return;
    if (atEnd !== this.#needsEnd || target !== this.#target) {
      this.#stale = true;
      return;
    }
    const ids = new Set(frame.rows.map((row) => row.id));
    const kept = atEnd ? undefined : this.#topOf(this.lines.filter(({ row }) => ids.has(row.id)));
    const offset = kept ? this.#offsetOf(kept.element) : scrollTop - this.element.scrollTop;
    const { elements, lines } = this.source.draw(frame);
    arrange(this.#list, elements);
    [this.#frame, this.lines, this.#target] = [frame, lines, null];

    const anchor = (lines.find(({ row }) => row.id === frame.anchor) ?? lines[0])?.element;
    if (atEnd || !anchor) this.#position(null, 0);
    else if (target)
      this.#position(anchor, Math.max(0, Math.round((this.element.clientHeight - anchor.offsetHeight) / 2)));
    else this.#position(kept?.element ?? anchor, offset);
    target?.done();
  }

  /**
   * The rows that the view needs.
   * @returns {Extent | null}
   */
  #extent() {
    const { clientHeight: height, clientWidth, scrollTop, scrollHeight } = this.element;
    /**
     * @param {Extent['at']} at
     * @param {number} offset of the anchor from the top of the view
     */
    const around = (at, offset) => ({
      at,
      above: (offset + height * OVERSCAN) / this.#metrics.row,
      below: at === 'end' ? 0 : (height * (1 + OVERSCAN) - offset) / this.#metrics.row,
      width: settings.wrap ? Math.max(1, clientWidth / this.#metrics.letter) : Infinity,
    });
    if (this.#needsEnd) {
      const extent = around('end', height * (1.1 - OVERSCAN));
      return this.source.newestFirst ? { ...extent, above: 0, below: extent.above } : extent;
    }
    if (this.#target) return around(this.#target.place, height / 2);
    const [frame, line] = [this.#frame, this.#topOf(this.lines)];
    if (!frame) return null;
    if (!line) return around(frame.first, 0);
    const bottom = this.#top + this.#list.offsetHeight;
    // After a jump with the scroll bar, its position tells the index.
    if (scrollTop < this.#top - height) return around(Math.floor((frame.first * scrollTop) / this.#top), 0);
    if (scrollTop > bottom) {
      return around(
        frame.end + Math.floor(((frame.items - frame.end) * (scrollTop - bottom)) / (scrollHeight - height - bottom)),
        0,
      );
    }
    return around({ ts: line.row.ts, id: line.row.id }, this.#offsetOf(line.element));
  }

  /**
   * Puts a row at an offset from the top of the view. Without a row, shows the end.
   * @param {HTMLElement | null} row
   * @param {number} offset
   */
  #position(row, offset) {
    if (!this.#frame) return;
    const { first, end, items } = this.#frame;
    const { scrollTop, clientHeight } = this.element;
    const [height, rowTop] = [this.#list.offsetHeight, row?.offsetTop ?? 0];
    const unit = Math.min(this.#metrics.row, MAX_HEIGHT / items);
    let [above, below] = [Math.round(first * unit), Math.round((items - end) * unit)];
    if (row && performance.now() - this.#scrolledAt < REST_MS) {
      // The spacer absorbs the error of the estimate, as long as it has room.
      const steadyAbove = Math.round(scrollTop + offset - rowTop);
      if (first > 0 && steadyAbove > Math.min(above / 2, clientHeight)) above = steadyAbove;
      const steadyBelow = this.#spacer.offsetHeight - above - height;
      if (end < items && steadyBelow > Math.min(below / 2, clientHeight)) below = steadyBelow;
    }
    const wanted = above + rowTop - offset;
    // If the view grows at its end, blank space keeps the lines in place.
    if (row && row === this.#pinned?.element)
      below = Math.max(below, Math.min(wanted + clientHeight - above - height, clientHeight / 4));
    this.#top = above;
    this.#list.style.top = `${above}px`;
    this.#spacer.style.height = `${above + height + below}px`;
    this.#scrollTo(row ? wanted : this.source.newestFirst ? 0 : above + height + below);
  }

  /** @param {number} scrollTop */
  #scrollTo(scrollTop) {
    if (Math.abs(this.element.scrollTop - scrollTop) >= 1) this.element.scrollTop = scrollTop;
    this.#scrollTop = this.element.scrollTop;
    const element = this.#topOf(this.lines)?.element;
    this.#pinned = element ? { element, y: this.#offsetOf(element) + this.element.getBoundingClientRect().top } : null;
  }

  #onScroll() {
    const { scrollTop, scrollHeight, clientHeight } = this.element;
    const moved = scrollTop - this.#scrollTop;
    // A view that grows moves up by itself.
    if (Math.abs(moved) < 1 || (moved < 0 && this.#showsBottom && !this.source.newestFirst)) return;
    this.#scrolledAt = performance.now();
    this.#scrollTo(scrollTop);
    const towardsEnd = this.source.newestFirst ? -moved : moved;
    const distanceToEnd = this.source.newestFirst ? scrollTop : scrollHeight - scrollTop - clientHeight;
    if (towardsEnd < 0 && this.atEnd) this.source.onLeaveEnd();
    else if (towardsEnd > 0 && distanceToEnd < 2) this.source.onReachEnd();
    const reserve = Math.min(scrollTop - this.#top, this.#top + this.#list.offsetHeight - scrollTop - clientHeight);
    if (reserve < clientHeight * OVERSCAN * 0.6) this.refresh();
    clearTimeout(this.#resting);
    this.#resting = setTimeout(() => this.refresh(), 2 * REST_MS);
  }
}
