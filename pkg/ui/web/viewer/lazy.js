// The viewer's side of the parts that load when they are first used.

import { followedId, searchesAttributes, servicesOf } from '../common/logql.js';
import { button, h, setText } from '../page/dom.js';
import { counted } from '../page/format.js';
import { loadPart, loadRules, reportUnloaded, withSavedViews } from '../page/parts.js';
import { loadTeamViews } from '../page/views.js';

/** @import { Schema } from '../common/logql.js' */
/** @import { Explorer } from '../explore/explorer.js' */
/** @import { Origin } from '../rules/subject.js' */
/** @import { Details } from '../window/navigation.js' */
/** @import { Searching } from './searched.js' */
/** @import { Viewer } from './viewer.js' */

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

/**
 * Shows the bar of a screen with a saved view, fields from text or charts. A screen without columns
 * of its own gets the default of its service. The lines wait for neither.
 * @param {Viewer | Explorer} host
 */
export async function showSavedView(host) {
  const { api, route } = host.screen;
  if (route.embed) return;
  if (route.saved || route.textFields?.length || route.charts?.length)
    return withSavedViews(api, (part) => part.showBar(host));

  const services = servicesOf(host.terms);
  if (services.length !== 1 || route.saved === '' || route.columns?.length || followedId(host.terms)) return;
  const { href } = location;
  const listing = await loadTeamViews(api).catch(() => null);
  const found = listing?.views.find(({ view, is_default }) => is_default && view.default_for === services[0]);
  if (!found) return;
  withSavedViews(api, (part) => {
    // A new screen would take away what the user has begun meanwhile.
    const isUntouched = href === location.href && !host.toolbar.input.value && !document.querySelector('dialog[open]');
    if (isUntouched) part.openDefault(found.view);
  });
}

/**
 * Opens the dialog "Field from text".
 * @param {Viewer} viewer
 * @param {Details} line
 */
export function makeField(viewer, line) {
  const { selectedText } = viewer.cursor;
  const selection = selectedText?.ts === line.ts ? selectedText : undefined;
  withSavedViews(viewer.screen.api, (part) => part.openFieldDialog(viewer, { line, selection }));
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

  const title = button({ title: 'Search scope' }, () => withReports(view, (part) => part.openSearched(view)), 'text');
  view.schema.then((schema) => setText(title, searchedTitle(schema)));
  return h('div', '', h('dt', '', 'searched'), h('dd', '', title));
}
