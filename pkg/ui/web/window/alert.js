// An alert: a tail of its own that reports new lines, whatever the page shows meanwhile.

import { decodeLines } from '../common/line.js';
import { present, textOf } from '../common/runs.js';
import { SECOND } from '../common/time.js';
import { Tail } from './tail.js';

/** @import { Api } from '../common/api.js' */
/** @import { Frame } from './tail.js' */

/** @typedef {{ lines: number, text: string } | { working: boolean }} AlertEvent */

export class Alert {
  #unreported = { lines: 0, text: '' };
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #rest;

  /**
   * @param {Api} api
   * @param {string} query
   * @param {(event: AlertEvent) => void} report
   */
  constructor(api, query, report) {
    this.report = report;
    this.tail = new Tail(api, query, this);
    this.tail.start();
  }

  close() {
    clearTimeout(this.#rest);
    this.tail.stop();
  }

  onOpen() {
    this.report({ working: true });
  }

  onChange() {
    if (!['open', 'connecting', 'closed'].includes(this.tail.state.kind)) this.report({ working: false });
  }

  /** @param {Frame} frame */
  onFrame(frame) {
    const lines = decodeLines(frame.streams ?? []);
    if (!lines.length) return;
    const service = lines[lines.length - 1].stream.labels.service_name;
    const { runs } = present(lines.slice(-1), { layout: true, maxLines: 1, maxLength: 200 });
    this.#unreported = {
      lines: this.#unreported.lines + lines.length,
      text: (service ? `${service}: ` : '') + textOf(runs),
    };
    if (!this.#rest) this.#flush();
  }

  /** Reports at most once a second. */
  #flush() {
    this.#rest = undefined;
    if (!this.#unreported.lines) return;
    this.report(this.#unreported);
    this.#unreported = { lines: 0, text: '' };
    this.#rest = setTimeout(() => this.#flush(), SECOND);
  }
}
