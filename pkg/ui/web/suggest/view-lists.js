// The list of an empty field: saved and recent views, and the names by which lines can be filtered.

import { writeFilter } from '../common/filter.js';
import { MINUTE, now } from '../common/time.js';
import { h } from '../page/dom.js';
import { duration } from '../page/format.js';
import { openSaveView } from '../page/pickers.js';
import { hrefOf, parseRoute, visit } from '../page/route.js';
import { forgetView, storedViews } from '../page/views.js';
import { filterLists } from './filter-lists.js';
import { marked } from './list.js';
import { containing } from './near.js';

/** @import { View } from '../page/views.js' */
/** @import { Group, List, Option, Question } from './list.js' */

export const RECENT = 'Recent';
const MAX_RECENT = 8;
const MAX_NAMED = 3;

/**
 * @param {View} view
 * @returns {Option}
 */
function viewOption(view) {
  const { route } = parseRoute(view.search);
  const { show, of, by } = route.chart ?? {};
  const filter = writeFilter(route.terms ?? []) || 'everything';
  const chart = route.view === 'chart' && [show, of && `of ${of}`, by && `by ${by}`].filter(Boolean).join(' ');
  const age = now() - view.at;
  const actions = { run: () => visit(new URL(view.search, location.href).href), forget: () => forgetView(view) };
  if (view.name)
    return {
      ...actions,
      label: [h('span', '', view.name)],
      note: chart ? `${filter}, ${chart}` : filter,
      count: route.view ?? 'lines',
    };
  return {
    ...actions,
    label: [marked(filter, '')],
    note: chart || route.view,
    count: age < MINUTE ? 'just now' : `${duration(age)} ago`,
  };
}

/**
 * The saved views whose names contain a text.
 * @param {string} text
 * @returns {Group}
 */
export function namedViews(text) {
  const saved = text.trim().length < 2 ? [] : storedViews().filter((view) => view.name);
  const options = containing(text.trim(), saved, (view) => view.name ?? '').map(viewOption);
  return { title: 'Saved', options: options.slice(0, MAX_NAMED) };
}

/**
 * @param {Question} question
 * @returns {AsyncGenerator<List>}
 */
export async function* viewLists(question) {
  const views = storedViews();
  const current = new URL(hrefOf({})).search;
  const saved = views.filter((view) => view.name);
  const recent = views.filter((view) => !view.name && view.search !== current).slice(0, MAX_RECENT);
  const canSave = question.field.screen.route.terms && !saved.some((view) => view.search === current);
  /** @type {List} */
  const list = {
    groups: [
      {
        title: 'Saved',
        options: [...saved.map(viewOption), ...(canSave ? [{ label: ['Save this view …'], run: openSaveView }] : [])],
      },
      { title: RECENT, options: recent.map(viewOption) },
    ],
    keys: [
      ['↑ ↓', 'choose'],
      ['Enter', 'open'],
      ['Delete', 'forget'],
    ],
  };
  yield list;
  for await (const { groups } of filterLists(question)) yield { ...list, groups: [...list.groups, ...groups] };
}
