// The bar below the toolbar: the name and state of the open view, its fields, and its charts.

import { addTerms, parseFilter } from '../common/filter.js';
import { groupNames, regexpStage } from '../common/logql.js';
import { openMenu } from '../page/dialog.js';
import { button, fill, h, icon, iconButton, setText } from '../page/dom.js';
import { loadPart, loadStyles } from '../page/parts.js';
import { currentRoute, go, hrefOf, routeEvents } from '../page/route.js';
import { loadTeamViews, teamViewHref } from '../page/views.js';
import { openFieldDialog } from '../text-field/dialog.js';
import { withoutFields } from '../text-field/uses.js';
import { findView, lastChange } from './client.js';
import { chartsOf, choiceOf, describeChart, isEdited, writeChart } from './content.js';
import { openForm } from './form.js';
import { openList } from './list.js';

/** @import { Explorer } from '../explore/explorer.js' */
/** @import { Viewer } from '../viewer/viewer.js' */
/** @import { Listing, SavedChart } from './content.js' */

/** The choice lasts as long as the tab. */
let showsCharts = true;

class Bar {
  #state = h('span', 'standing');
  #charts = h('div', 'tiles');
  #toggle = button('link', () => this.#toggleCharts());
  /** @type {Listing | null} */
  #listing = null;
  #feeds = new AbortController();

  /** @param {Viewer | Explorer} host */
  constructor(host) {
    const { route } = host.screen;
    this.host = host;
    this.charts = route.view ? [] : chartsOf(route);

    const title = h('b', '', route.saved || 'Unsaved view');
    const name = button(
      { class: 'button name', 'aria-haspopup': 'menu' },
      (anchor) => this.#openMenu(anchor),
      title,
      icon('down'),
    );
    const fields = (route.textFields ?? []).map((regexp) =>
      button(
        { class: 'link stage', title: regexpStage(regexp) },
        () => openFieldDialog(host, { regexp }),
        groupNames(regexp).join(', ') || regexp,
      ),
    );
    const row = h(
      'div',
      'about',
      name,
      this.#state,
      fields.length > 0 && h('span', 'stages', h('span', 'hint', 'Extracted'), ...fields),
      this.charts.length > 0 && this.#toggle,
    );
    this.element = h('section', { class: 'saved', 'aria-label': 'This view' }, row, this.#charts);
  }

  async start() {
    const { api, route, signal } = this.host.screen;
    signal.addEventListener('abort', () => this.#feeds.abort());
    routeEvents.addEventListener('layout', () => this.#drawState(), { signal });
    this.#drawCharts();

    // The address has the whole view, so the screen does without the list.
    this.#listing = route.saved ? await loadTeamViews(api).catch(() => null) : null;
    this.#drawState();
  }

  #drawState() {
    const route = currentRoute();
    const stored = findView(this.#listing, route.saved);
    const save = this.#listing?.writable !== false && button('link', this.host.commands.saveView.run, 'Save …');
    if (!stored) return fill(this.#state, this.#listing && h('span', 'hint', 'not a shared view'), save);

    const { view } = stored;
    const href = teamViewHref(view.name);
    if (view.revision !== route.revision)
      return fill(
        this.#state,
        h('span', '', `A newer version was ${lastChange(stored)}.`),
        h('a', { href }, 'Open it'),
      );
    if (isEdited(view, route)) return fill(this.#state, h('span', 'hint', 'changed'), save, h('a', { href }, 'Reset'));
    return fill(this.#state, stored.is_default && h('span', 'hint optional', `default for ${view.default_for}`));
  }

  /** @param {HTMLElement} anchor */
  #openMenu(anchor) {
    const { api, route } = this.host.screen;
    const { saved, textFields = [] } = route;
    const link = {
      name: 'Copy link by name',
      run: () => this.host.copy(teamViewHref(saved ?? ''), 'a link to this view'),
    };
    const fields = textFields.map((regexp) => ({
      name: `Field ${groupNames(regexp).join(', ')} …`,
      run: () => openFieldDialog(this.host, { regexp }),
    }));
    // The empty name keeps the default of the service away.
    const closed = { ...withoutFields(currentRoute(), textFields), columns: [], charts: [], saved: '', revision: '' };
    openMenu(anchor, [
      [
        { name: saved ? 'Edit and save …' : 'Save as shared view …', run: () => openForm(api) },
        { name: 'Add a chart', run: () => go({ view: 'chart' }) },
        ...fields,
        ...(saved ? [link] : []),
      ],
      [
        { name: 'All views', keys: ['B'], run: () => openList(api) },
        { name: 'Close this view', run: () => go(closed) },
      ],
    ]);
  }

  #toggleCharts() {
    showsCharts = !showsCharts;
    this.#drawCharts();
  }

  /** Hidden charts hold no tail, and ask nothing. */
  async #drawCharts() {
    this.#feeds.abort();
    this.#feeds = new AbortController();
    const { signal } = this.#feeds;
    setText(this.#toggle, showsCharts ? 'Hide charts' : 'Show charts');
    this.#charts.hidden = !showsCharts || !this.charts.length;
    fill(this.#charts);
    if (this.#charts.hidden) return;

    /** @type {[typeof import('../chart-tile.js'), unknown] | null} */
    const loaded = await Promise.all([loadPart('chart-tile'), loadStyles('explore')]).catch(() => null);
    if (signal.aborted) return;
    if (!loaded) return this.#charts.append(h('p', 'why', 'The charts could not be loaded. Reload the page.'));

    for (const chart of this.charts) {
      const subject = { terms: addTerms(this.host.terms, parseFilter(chart.filter ?? '')), chart: choiceOf(chart) };
      const title = chart.title ?? describeChart(chart);
      const link = h('a', { href: hrefOf({ ...subject, view: 'chart' }), title: describeChart(chart) }, title);
      const remove = iconButton('step', 'close', `Remove the chart ${title}`, () => this.#remove(chart));
      const tile = loaded[0].chartTile(this.host, subject);
      this.#charts.append(h('div', 'tile', h('header', '', h('h2', '', link), remove), ...tile.elements));
      tile.run(signal);
    }
  }

  /** @param {SavedChart} chart */
  #remove(chart) {
    go({ charts: this.charts.filter((other) => other !== chart).map(writeChart) });
  }
}

/** @param {Viewer | Explorer} host */
export function showBar(host) {
  const bar = new Bar(host);
  host.toolbar.element.after(bar.element);
  bar.start();
}
