// The viewer's side of `../reports.js` and `../rules.js`, which load when they are first used.

import { searchesAttributes } from '../common/logql.js';
import { button, h, setText } from '../page/dom.js';
import { counted } from '../page/format.js';
import { loadPart, loadRules, reportUnloaded } from '../page/parts.js';

/** @import { Schema } from '../common/logql.js' */
/** @import { Origin } from '../rules/subject.js' */
/** @import { Searching } from './searched.js' */

/**
 * Runs `use` once the part is there, unless the screen has gone by then.
 * @param {Pick<Searching, 'screen'>} view
 * @param {(reports: typeof import('../reports.js').reports) => unknown} use
 * @param {() => unknown} [onFailure]
 */
export function withReports({ screen: { signal } }, use, onFailure = () => reportUnloaded('Not loaded')) {
  loadPart('reports').then(
    ({ reports }) => signal.aborted || use(reports),
    () => signal.aborted || onFailure(),
  );
}

/**
 * Opens the dialog "Alert on this".
 * @param {Pick<Searching, 'screen'>} view
 * @param {Origin | Promise<Origin>} origin
 */
export function openNewRule({ screen: { api, signal } }, origin) {
  Promise.all([loadRules(), origin]).then(
    ([part, known]) => signal.aborted || part.alertOn(api, known),
    () => signal.aborted || reportUnloaded('Alert on this'),
  );
}

/** @param {Schema} schema */
const searchedTitle = ({ attributes }) =>
  attributes ? `text and ${counted(attributes.length, 'attribute')}` : 'text only';

/**
 * The entry of a status line that says where text is searched, if a filter has text.
 * @param {Searching} view
 */
export function searchedFigure(view) {
  if (!view.terms.some(searchesAttributes)) return null;

  const title = button(
    { title: 'Where text is searched' },
    () => withReports(view, (part) => part.openSearched(view)),
    'text',
  );
  view.schema.then((schema) => setText(title, searchedTitle(schema)));
  return h('div', '', h('dt', '', 'searched'), h('dd', '', title));
}
