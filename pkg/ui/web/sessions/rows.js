// The rows of a session: its newest lines, and the seams between them.
//
// Rows wait in a queue until they are drawn. Queue and document have the same bound, so what is
// dropped is always older than all that is shown after a pause.

import { Line } from '../common/line.js';
import { present } from '../common/runs.js';
import { toTs } from '../common/time.js';
import { button, h, setText } from '../page/dom.js';
import { clock, counted, number } from '../page/format.js';
import { LineView, levelStyle, MAX_SOURCE_LENGTH } from '../page/line-view.js';
import { settings, settingsEvents } from '../page/settings.js';
import { oneLine } from './words.js';

/** @import { Context } from '../sessions.js' */
/** @import { LogMessage } from './socket.js' */

/** @typedef {{ ms: number, level: string, source: string, text: string, cut: number }} LineItem */
/** @typedef {LineItem | { style: string, seam: string }} Item */

export const MAX_ROWS = 1000;
/** Characters of a line that are kept, and that are shown before it is unfolded. */
const MAX_KEPT_LENGTH = 16_000;
const MAX_SHOWN_LENGTH = 2000;
const MAX_SHOWN_LINES = 2;
const MIN_DRAW_INTERVAL = 50;
const MAX_DRAW_INTERVAL = 700;
/** Pixels from the end that still count as the end. */
const END_SLACK = 4;
const NO_STREAM = { labels: {}, key: '' };

export class Rows {
  #list = h('ol');
  #droppedText = h('span');
  #droppedSeam = h('p', { class: 'seam', hidden: true }, this.#droppedText);
  /** Lines that have arrived, and those of them that are drawn or dropped. */
  received = 0;
  #passed = 0;
  #shownLines = 0;
  /** Time of the oldest line. */
  oldest = Infinity;
  isPaused = false;
  /** @type {Item[]} */
  #queue = [];
  /** @type {Item[]} */
  #shown = [];
  #sourceWidth = 0;
  #scrollTop = 0;
  #nextDrawAt = 0;
  #isScheduled = false;

  /**
   * @param {Context} context
   * @param {HTMLElement} placeholder stands below the rows
   * @param {() => void} onChange
   */
  constructor(context, placeholder, onChange) {
    const { signal } = context;
    this.onChange = onChange;
    this.storedLink = h('a', { class: 'link', hidden: true }, 'Stored lines');
    this.#droppedSeam.append(this.storedLink);
    const attributes = { class: 'log', role: 'region', 'aria-label': 'Lines', tabindex: 0 };
    this.element = h('div', attributes, this.#droppedSeam, this.#list, placeholder);
    this.element.addEventListener('scroll', () => this.#onScroll());
    const resizes = new ResizeObserver(() => this.isPaused || this.#toEnd());
    resizes.observe(this.element);
    signal.addEventListener('abort', () => resizes.disconnect());
    settingsEvents.addEventListener('change', () => this.#drawAgain(), { signal });
  }

  /** Lines that wait for the end of a pause. */
  get waiting() {
    return this.received - this.#passed;
  }

  /** @param {LogMessage} message */
  addLine({ timestamp, level, source, message }) {
    const [ms, cut] = [Date.parse(timestamp), Math.max(0, message.length - MAX_KEPT_LENGTH)];
    // A slice would keep all of the text alive.
    const text = cut ? structuredClone(message.slice(0, MAX_KEPT_LENGTH)) : message;
    this.received++;
    this.oldest = Math.min(this.oldest, ms);
    this.#add({ ms, level: level.toLowerCase(), source: oneLine(source), text, cut });
  }

  /**
   * @param {string} style
   * @param {string} seam
   */
  addSeam(style, seam) {
    this.#add({ style, seam });
  }

  clear() {
    [this.#queue, this.#shown, this.received, this.#passed, this.#shownLines] = [[], [], 0, 0, 0];
    this.#list.replaceChildren();
    this.resume();
  }

  pause() {
    this.isPaused = true;
    this.onChange();
  }

  resume() {
    this.isPaused = false;
    this.#draw();
  }

  /** @param {Item} item */
  #add(item) {
    if (this.#queue.push(item) >= 2 * MAX_ROWS) this.#queue.splice(0, MAX_ROWS);
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    const draw = () => {
      this.#isScheduled = false;
      // The event of a scroll may still be on its way.
      this.#onScroll();
      if (this.isPaused) this.onChange();
      else this.#draw();
    };
    setTimeout(() => requestAnimationFrame(draw), this.#nextDrawAt - performance.now());
  }

  #onScroll() {
    const { scrollTop, scrollHeight, clientHeight } = this.element;
    const [isAtEnd, step] = [scrollHeight - scrollTop - clientHeight <= END_SLACK, scrollTop - this.#scrollTop];
    this.#scrollTop = scrollTop;
    if (step < 0 && !isAtEnd && !this.isPaused) this.pause();
    else if (step > 0 && isAtEnd && this.isPaused) this.resume();
  }

  #toEnd() {
    this.element.scrollTop = this.element.scrollHeight;
    this.#scrollTop = this.element.scrollTop;
  }

  #draw() {
    const begin = performance.now();
    const items = this.#queue.splice(0).slice(-MAX_ROWS);
    const dropped = this.#shown.splice(0, this.#shown.length + items.length - MAX_ROWS);
    for (const _ of dropped) this.#list.firstElementChild?.remove();
    /** @param {Item[]} some */
    const lines = (some) => some.filter((item) => 'text' in item).length;
    this.#shown.push(...items);
    this.#shownLines += lines(items) - lines(dropped);
    this.#passed = this.received;
    this.#list.append(...items.map((item) => this.#elementOf(item)));
    const gone = this.received - this.#shownLines;
    this.#droppedSeam.hidden = !gone;
    setText(this.#droppedText, `${counted(gone, 'older line')} dropped: the web UI keeps ${number(MAX_ROWS)} rows`);
    this.onChange();
    this.#toEnd();
    // Under a flood, drawing leaves most of the time to the keys and the socket.
    const rest = Math.min(MAX_DRAW_INTERVAL, 3 * (performance.now() - begin));
    this.#nextDrawAt = performance.now() + Math.max(MIN_DRAW_INTERVAL, rest);
  }

  #drawAgain() {
    this.#list.replaceChildren(...this.#shown.map((item) => this.#elementOf(item)));
    if (!this.isPaused) this.#toEnd();
  }

  /**
   * @param {Item} item
   * @returns {HTMLElement}
   */
  #elementOf(item, isUnfolded = false) {
    if ('seam' in item) return h('li', `seam ${item.style}`, h('span', '', item.seam));
    const { ms, level, source, text, cut } = item;
    const { runs, hiddenLines, hiddenLength } = present([new Line(toTs(ms), text, NO_STREAM, level, null)], {
      layout: settings.layout,
      maxLines: isUnfolded ? MAX_KEPT_LENGTH : MAX_SHOWN_LINES,
      maxLength: isUnfolded ? Infinity : MAX_SHOWN_LENGTH,
    });
    const view = new LineView();
    const { element } = view;
    element.className = `line ${levelStyle(level)}`;
    setText(view.time, clock(ms, 12));
    view.draw({ level, source, runs });
    if (hiddenLines || hiddenLength) {
      const unfold = () => {
        this.pause();
        element.replaceWith(this.#elementOf(item, true));
        this.element.focus();
      };
      const hidden = hiddenLines ? counted(hiddenLines, 'more line') : counted(hiddenLength + cut, 'more character');
      element.append(button('unfold', unfold, hidden));
    } else if (cut) {
      element.append(h('span', 'text hint', `${counted(cut, 'more character')} in the stored line`));
    }
    const width = Math.min(MAX_SOURCE_LENGTH, source.length);
    if (width > this.#sourceWidth) {
      this.#sourceWidth = width;
      this.element.style.setProperty('--source', `${width}ch`);
    }
    return element;
  }
}
