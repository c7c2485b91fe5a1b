// Saying where text filters have searched, and searching all other attributes.

import { Api, failureOf } from '../common/api.js';
import { foundNames, selectionOf } from '../common/attribute-search.js';
import { attributesMatch, searchesAttributes, toLogql } from '../common/logql.js';
import { boundsOf } from '../common/range.js';
import { SECOND } from '../common/time.js';
import { openDialog } from '../page/dialog.js';
import { button, fill, h } from '../page/dom.js';
import { counted } from '../page/format.js';
import { routeEvents } from '../page/route.js';

/** @import { TextTerm } from '../common/filter.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { Viewer } from './viewer.js' */

/** A search that nobody has asked for reads the lines for this long. */
const UNASKED_TIME = 5 * SECOND;
const MAX_FOUND_LINES = 100;
const MAX_FOUND_NAMES = 40;

/** @param {Viewer} viewer */
export const wantedTexts = ({ terms }) => terms.filter(searchesAttributes).filter((term) => !term.not);

/** @param {Schema} schema */
export const searchedTitle = ({ attributes }) =>
  attributes ? `text and ${counted(attributes.length, 'attribute')}` : 'text only';

/**
 * The names of the attributes that have a text where the filter does not find it.
 * @param {Api} api
 * @param {Viewer} viewer
 * @param {TextTerm} term
 */
async function findNames(api, viewer, term) {
  const schema = await viewer.schema;
  const missed = toLogql([...selectionOf(viewer.terms, schema), { ...term, not: true }], schema);
  const template = String.raw`{{range .}}{{.}}\n{{end}}`;
  const labels = [...new Set([...schema.labels, 'detected_level'])].filter((name) => /^[a-z_]\w*$/i.test(name));
  const search = `| drop ${labels} | label_format all_attributes="${template}" | ${attributesMatch(term, ['all_attributes'])}`;
  const request = { ...boundsOf(viewer.range), direction: /** @type {const} */ ('backward') };
  const { lines } = await api.lines({ ...request, query: `${missed}\n${search}`, limit: MAX_FOUND_LINES });

  // A regular expression may run for ever here, so it takes all names of its lines.
  const text = term.kind === 'text' ? term.value.toLowerCase() : '';
  const pairs = lines.flatMap((line) => Object.entries(line.metadata ?? {}));
  return pairs.filter(([, value]) => value.toLowerCase().includes(text)).map(([name]) => name);
}

/**
 * Reads all attributes of the range. If the filter has missed some, the view is shown again with
 * them. Otherwise the element gets the result.
 * @param {Viewer} viewer
 * @param {HTMLElement} element
 * @param {boolean} isAsked
 */
export async function searchAllAttributes(viewer, element, isAsked) {
  const { api: shared, signal } = viewer.screen;
  const api = new Api(shared.page, shared.tenant);
  signal.addEventListener('abort', () => api.close());
  const timeout = isAsked ? undefined : setTimeout(() => api.close(), UNASKED_TIME);
  const again = button('link', () => searchAllAttributes(viewer, element, true), 'Search all attributes');
  fill(element, 'Searching all attributes …');

  try {
    const names = (await Promise.all(wantedTexts(viewer).map((term) => findNames(api, viewer, term)))).flat();
    const fresh = names.filter((name) => !foundNames.has(name));
    for (const name of fresh) if (foundNames.size < MAX_FOUND_NAMES) foundNames.add(name);

    const [warning] = api.warnings;
    if (fresh.some((name) => foundNames.has(name))) routeEvents.dispatchEvent(new Event('change'));
    else if (names.length) fill(element, `It is also in ${[...new Set(names)].join(', ')}. Filter by that name.`);
    else fill(element, warning ? `Lines may be absent: ${warning}.` : 'No other attribute of this range has the text.');
  } catch (error) {
    const reason = api.closed ? 'the range has many lines' : failureOf(error).text;
    fill(element, `Not all attributes were searched: ${reason}. `, again);
  } finally {
    clearTimeout(timeout);
  }
}

/** @param {Viewer} viewer */
export async function openSearched(viewer) {
  const { attributes, checkedAttributes } = await viewer.schema;
  const result = h('p', { role: 'status' });
  const search = button('button edged', () => searchAllAttributes(viewer, result, true), 'Search all attributes');
  const names = (attributes ?? checkedAttributes)?.join(', ');

  openDialog(
    'Where text is searched',
    'medium',
    h('p', '', attributes ? 'In the text of the lines, and in these attributes:' : 'In the text of the lines.'),
    checkedAttributes && h('p', '', 'When this view was opened, no line had the text in these attributes:'),
    names ? h('pre', '', names) : h('p', '', 'A sample of the lines has no attributes of its own.'),
    h('p', 'hint', 'Labels, attributes of the sender, and attributes that the sample lacks are not searched.'),
    result,
    wantedTexts(viewer).length > 0 && h('footer', '', 'This reads every line of the range.', search),
  );
}
