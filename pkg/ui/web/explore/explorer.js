// The frame of the screens Chart and Patterns: toolbar, commands and status line.

import { failureOf } from '../common/api.js';
import { toLogql } from '../common/logql.js';
import { boundsOf, startOf } from '../common/range.js';
import { loadSchema } from '../common/schema.js';
import { HOUR, now } from '../common/time.js';
import { copyText } from '../page/clipboard.js';
import { bindKeys, withCommonCommands } from '../page/commands.js';
import { openMenu } from '../page/dialog.js';
import { fill, h } from '../page/dom.js';
import { go, goBack } from '../page/route.js';
import { filterTitle } from '../viewer/chips.js';
import { openLogql } from '../viewer/dialogs.js';
import { Toolbar } from '../viewer/toolbar.js';
import { comparison } from './compare.js';
import { baselineOf } from './compare-baselines.js';
import { patterns } from './patterns.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Screen } from '../main.js' */

export class Explorer {
  #main = h('main', { tabindex: -1 });
  #status = h('footer', 'status');

  /** @param {Screen} screen */
  constructor(screen) {
    const { route, api } = screen;
    this.screen = screen;
    this.terms = route.terms ?? [];
    this.range = { since: route.since ?? HOUR, from: route.from, to: route.to };
    const { start, end } = boundsOf(this.range);
    this.schema = loadSchema(api, start, end, this.terms);
    const own = {
      find: { name: 'Filter', keys: ['/'], run: () => void this.toolbar.focus() },
      logql: { name: 'LogQL', run: () => void openLogql(this) },
      back: { name: 'Take back a step', keys: ['Esc'], run: goBack },
      overview: { name: 'All services', keys: ['q'], run: () => go({ terms: null }) },
    };
    this.commands = withCommonCommands(own, api, this.range);
    this.toolbar = new Toolbar(this);
    this.element = h('div', 'screen', this.toolbar.element, this.#main, this.#status);
  }

  async start() {
    const { route, alerts, signal } = this.screen;
    alerts.setTitle(filterTitle(this.terms));
    bindKeys(Object.values(this.commands), signal);
    try {
      const query = toLogql(this.terms, await this.schema);
      const range = { from: startOf(this.range), to: this.range.to ?? now() };
      const span = route.compare && { from: route.compare.from, to: route.compare.to ?? range.to };
      const part =
        route.view === 'patterns'
          ? patterns(this.screen, { query, range })
          : span &&
            comparison(this.screen, {
              query,
              range: span,
              baseline: baselineOf(route.compare?.with).spanOf(span, range),
              exclude: [],
            });
      if (!part) return;
      fill(this.#main, part.element);
      this.#status.replaceWith(part.status);
    } catch (error) {
      fill(this.#status, failureOf(error).text);
    }
  }

  /** @param {Term[]} terms */
  setFilter(terms) {
    go({ terms });
  }

  /** @param {HTMLElement} anchor */
  openMenu(anchor) {
    const { range, logql, display, palette, help } = this.commands;
    openMenu(anchor, [
      [range, logql],
      [display, palette, help],
    ]);
  }

  focusContent() {
    this.#main.focus();
  }

  /**
   * @param {string} text
   * @param {string} _what
   */
  async copy(text, _what) {
    await copyText(text);
  }
}
