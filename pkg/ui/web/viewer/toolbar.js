// The toolbar of the viewer. Its one field finds text as it is typed, and adds filters on Enter.

import { addTerms, filterOf, searchOf } from '../common/filter.js';
import { followedId } from '../common/logql.js';
import { access } from '../page/access.js';
import { button, fill, h, icon, iconButton, setText, textInput, update } from '../page/dom.js';
import { number, rangeName, zoneName } from '../page/format.js';
import { goBack } from '../page/route.js';
import { settingsEvents } from '../page/settings.js';
import { chipsOf, filterTitle } from './chips.js';
import { explainRefusal } from './refusal.js';
import { viewTabs } from './tabs.js';

/** @import { Term, TextTerm } from '../common/filter.js' */
/** @import { MenuItem } from '../page/dialog.js' */
/** @import { Status } from '../window/log-window.js' */
/** @import { Viewer } from './viewer.js' */

/**
 * A screen with this toolbar: the lines, the chart or the patterns. `lineTerms` are the filters of
 * the other views, if they differ.
 * @typedef {Pick<Viewer, 'screen' | 'terms' | 'range' | 'schema' | 'setFilter' | 'openMenu' | 'focusContent'> & {
 *   commands: Record<'resources' | 'display' | 'range' | 'tenant' | 'logql' | 'overview', MenuItem>,
 *   lineTerms?: Term[],
 * }} FilterScreen
 */

export class Toolbar {
  input = textInput({
    type: 'search',
    placeholder: 'Find or filter',
    'aria-label': 'Find or filter',
    enterkeyhint: 'search',
  });
  #count = h('output', { 'aria-live': 'off' });
  #why = h('p', { class: 'why', role: 'alert' });
  #keep = button({ class: 'link', title: 'Shift-Enter' }, () => this.#filter(), 'Only these');
  #searchFailure = '';

  /**
   * @param {FilterScreen} viewer
   * @param {Viewer} [finder] finds text among its lines; without one, text is a filter too
   */
  constructor(viewer, finder) {
    this.viewer = viewer;
    this.finder = finder;
    const { commands, terms, range, screen } = viewer;
    const chips = chipsOf(terms).map(({ title, rest }) =>
      h(
        'li',
        { class: 'chip', title },
        h('span', '', title),
        iconButton('', 'close', `Remove ${title}`, () => viewer.setFilter(rest)),
      ),
    );
    this.steps = [
      iconButton('step', 'up', 'Previous match', () => finder?.commands.previousMatch.run()),
      iconButton('step', 'down', 'Next match', () => finder?.commands.nextMatch.run()),
    ];
    this.query = h(
      'div',
      { class: 'query', role: 'search' },
      chips.length > 0 && h('ul', { class: 'chips', 'aria-label': 'Filters' }, ...chips),
      iconButton('step', 'plus', commands.resources.name, commands.resources.run),
      this.input,
      h('div', 'matches', this.#count, ...this.steps, this.#keep),
    );
    this.folded = button(
      { class: 'button folded', 'aria-expanded': 'false' },
      () => this.#unfold(),
      icon('search'),
      h('span', '', filterTitle(terms)),
      icon('down'),
    );
    // A request and the lines around a line lead back to where they were opened.
    const isDetour = history.state?.canGoBack && (followedId(terms) || history.state.context);
    const zoneButton = button('button optional', commands.display.run, zoneName(), icon('down'));
    const rangeButton = button('button optional', commands.range.run, rangeName(range), icon('down'));
    this.element = h(
      'header',
      'toolbar',
      isDetour
        ? iconButton('button', 'back', 'Back', goBack)
        : iconButton('button', 'back', 'All services', commands.overview.run),
      viewTabs(screen.route, viewer.lineTerms),
      this.folded,
      this.query,
      h(
        'div',
        'tools',
        screen.alerts.element,
        screen.route.tenant && button('button optional tenant', commands.tenant.run, screen.route.tenant, icon('down')),
        button('button optional', commands.logql.run, 'LogQL'),
        rangeButton,
        zoneButton,
        access.button,
        iconButton('button', 'more', 'More', (anchor) => viewer.openMenu(anchor)),
      ),
      this.#why,
    );
    settingsEvents.addEventListener(
      'change',
      () => {
        setText(rangeButton, rangeName(range));
        setText(zoneButton, zoneName());
      },
      { signal: screen.signal },
    );
    this.input.addEventListener('input', () => this.#onInput());
    this.input.addEventListener('keydown', (event) => this.#onKey(event));
    this.#onInput();
  }

  /**
   * The highlighted term: the search, or else the text that the filter asks for.
   * @returns {TextTerm | null}
   */
  get search() {
    return (
      searchOf(this.input.value) ??
      this.viewer.terms.filter((term) => 'anyCase' in term).findLast((term) => !term.not) ??
      null
    );
  }

  focus() {
    this.#unfold(true);
    this.input.focus();
    this.input.select();
  }

  clear() {
    this.input.value = '';
    this.#onInput();
  }

  /** @param {Status} status */
  draw({ search, gaps }) {
    if (!search || !searchOf(this.input.value)) return;
    const { position, count, done, failure } = search;
    const found = position ? `${number(position)} of ${number(count)}` : `${number(count)} found`;
    setText(this.#count, failure ? '' : !done ? `${found} …` : gaps ? `${found} in loaded lines` : found);
    update(this.#count, { title: gaps > 0 && 'In the loaded lines. The arrows also search the rest of the range' });
    if (failure !== this.#searchFailure) fill(this.#why, failure);
    this.#searchFailure = failure;
  }

  /**
   * On a narrow page the field is behind a button.
   * @param {boolean} [isOpen]
   */
  #unfold(isOpen) {
    update(this.folded, { 'aria-expanded': String(this.element.classList.toggle('unfolded', isOpen)) });
  }

  #onInput() {
    const text = this.input.value;
    const isSearch = this.finder !== undefined && searchOf(text) !== null;
    for (const element of [...this.steps, this.#keep]) element.hidden = !isSearch;
    setText(this.#count, !isSearch && text.trim() ? 'Enter adds this filter' : '');
    this.query.classList.remove('wrong');
    this.element.classList.toggle('searching', isSearch);
    this.#searchFailure = '';
    fill(this.#why);
    this.finder?.call('search', this.search);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.isComposing || (event.key !== 'Enter' && event.key !== 'Escape')) return;
    event.preventDefault();
    if (event.key === 'Escape') this.clear();
    else if (this.finder && searchOf(this.input.value) && !event.shiftKey) this.finder.seek('match', -1);
    else if (this.input.value.trim()) return void this.#filter();
    this.viewer.focusContent();
  }

  async #filter() {
    const terms = addTerms(this.viewer.terms, filterOf(this.input.value));
    const refusal = await explainRefusal(this.viewer, terms);
    if (refusal) {
      this.query.classList.add('wrong');
      setText(this.#count, '');
      fill(this.#why, ...refusal);
    } else if (!this.viewer.screen.signal.aborted) {
      this.viewer.setFilter(terms);
    }
  }
}
