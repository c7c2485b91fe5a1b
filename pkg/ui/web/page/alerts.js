// The alert of this tab: a notification, or a sound where there are none, and a count in the title.

import { writeFilter } from '../common/filter.js';
import { toLogql } from '../common/logql.js';
import { MINUTE } from '../common/time.js';
import { openMenu } from './dialog.js';
import { button, h, icon, setText, update } from './dom.js';
import { counted, number } from './format.js';
import { go, lastRange } from './route.js';

/** @import { Server } from '../worker.js' */
/** @import { Term } from '../common/filter.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { AlertEvent } from '../window/alert.js' */
/** @import { WorkerClient } from './worker-client.js' */

/** @typedef {{ server: Server, terms: Term[], query: string, name: string, lines?: number }} Definition */

const STORAGE_KEY = 'tailwater.alert';

/**
 * Keeps the alert across a reload of the tab.
 * @param {Definition | null} definition
 */
function store(definition) {
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify(definition));
  } catch {
    // The storage is disabled, so the alert ends with a reload.
  }
}

/** @returns {Definition | null} */
function stored() {
  try {
    return JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? 'null');
  } catch {
    return null;
  }
}

function beep() {
  const audio = new AudioContext();
  const tone = new OscillatorNode(audio, { frequency: 880 });
  tone.connect(new GainNode(audio, { gain: 0.1 })).connect(audio.destination);
  tone.onended = () => audio.close();
  tone.start();
  tone.stop(0.2);
}

export class Alerts {
  /** @type {Definition & { lines: number, working: boolean } | null} */
  #alert = null;
  #unnotified = { lines: 0, text: '' };
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #rest;
  #title = 'Tailwater';
  #label = h('span');
  element = button(
    { class: 'button', 'aria-haspopup': 'menu', hidden: true },
    (anchor) =>
      openMenu(anchor, [
        [
          { name: `Show ${this.#alert?.name}`, run: () => this.#show() },
          { name: 'Stop notifications', run: () => this.end() },
        ],
      ]),
    icon('bell'),
    this.#label,
  );

  /** @param {WorkerClient} worker */
  constructor(worker) {
    this.worker = worker;
    const definition = stored();
    if (definition) this.#start(definition);
  }

  /** @param {string} subject */
  setTitle(subject) {
    this.#title = `Tailwater: ${subject}`;
    this.#draw();
  }

  /**
   * Sets the alert, or ends it if it has these terms. Returns what it did.
   * @param {Server} server
   * @param {Term[]} terms
   * @param {Schema} schema
   * @param {string} name
   */
  toggle({ page, tenant }, terms, schema, name) {
    if (this.#alert && writeFilter(this.#alert.terms) === writeFilter(terms)) {
      this.end();
      return 'Notifications are off';
    }
    globalThis.Notification?.requestPermission();
    const replaced = this.#alert ? `, instead of ${this.#alert.name}` : '';
    this.#start({ server: { page, tenant }, terms, query: toLogql(terms, schema), name });
    return `Alert on ${name}${replaced}, while this tab is open`;
  }

  /** @param {Definition} definition */
  #start(definition) {
    this.#reset();
    this.#alert = { lines: 0, ...definition, working: true };
    this.worker.setAlert(definition.server, definition.query, (event) => this.#report(event));
    this.#draw();
  }

  end() {
    if (this.#alert) this.worker.setAlert(this.#alert.server, '', () => {});
    this.#alert = null;
    this.#draw();
  }

  #show() {
    if (!this.#alert) return;
    this.#alert.lines = 0;
    focus();
    go({ terms: this.#alert.terms, tenant: this.#alert.server.tenant, ...lastRange(undefined) });
  }

  /** @param {AlertEvent} event */
  #report(event) {
    const alert = this.#alert;
    if (!alert) return;
    if ('working' in event) alert.working = event.working;
    else {
      alert.lines += event.lines;
      this.#unnotified = { lines: this.#unnotified.lines + event.lines, text: event.text };
      if (!this.#rest) this.#notify();
    }
    this.#draw();
  }

  /** Notifies at most once a minute. */
  #notify() {
    const [alert, { lines, text }] = [this.#alert, this.#unnotified];
    this.#reset();
    if (!alert || !lines) return;
    this.#rest = setTimeout(() => this.#notify(), MINUTE);
    try {
      const notification = new Notification(`${counted(lines, 'new line')}: ${alert.name}`, {
        body: text,
      });
      notification.onclick = () => this.#show();
      notification.onerror = beep;
    } catch {
      beep();
    }
  }

  #reset() {
    clearTimeout(this.#rest);
    [this.#rest, this.#unnotified] = [undefined, { lines: 0, text: '' }];
  }

  #draw() {
    const alert = this.#alert;
    store(alert);
    document.title = (alert?.lines ? `(${number(alert.lines)}) ` : '') + this.#title;
    update(this.element, { hidden: !alert, title: alert?.name });
    update(this.#label, { class: (alert?.lines || !alert?.working) && 'bad' });
    setText(
      this.#label,
      !alert?.working ? 'Alert not connected' : alert.lines ? `${number(alert.lines)} new` : 'Alert on',
    );
  }
}
