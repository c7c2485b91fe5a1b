// Translation of filters to LogQL. Values enter a query only as quoted strings.

import { ID_NAMES, labelName } from './fields.js';
import { ranksOf } from './filter.js';
import { DETECTED_LEVELS, INFO, LEVELS } from './levels.js';

/** @import { Api } from './api.js' */
/** @import { FieldTerm, Term } from './filter.js' */
/** @import { Ts } from './time.js' */

/**
 * Properties of the stored lines that the translation depends on.
 * @typedef {object} Schema
 * @property {string[]} labels names of stream labels
 * @property {string} service the label that names a service
 * @property {boolean} [idInMetadata] some lines have the followed id only as structured metadata
 */

/** The server gives this label to every stream, unless `discover_service_name` is empty. */
export const SERVICE_NAME = 'service_name';
const SERVICE_LABELS = [SERVICE_NAME, 'app', 'service', 'job', 'container', 'namespace'];

/** Both parsers, because one field may be JSON in one service and logfmt in the next. */
export const PARSERS = '| json | logfmt | drop __error__, __error_details__';

/** @param {string} text */
const quote = (text) => JSON.stringify(text);

/** @param {string} text */
export const escapeRegex = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');

/** @param {string} id */
const metadataHas = (id) => ID_NAMES.map((name) => `${labelName(name)}=${quote(id)}`).join(' or ');

/**
 * @param {Api} api
 * @param {Ts} start
 * @param {Ts} end
 * @param {Term[]} terms
 * @returns {Promise<Schema>}
 */
export async function loadSchema(api, start, end, terms) {
  /** @type {string[]} */
  const found = (await api.json('labels', { start, end })).data ?? [];
  const labels = found.length ? found : [SERVICE_NAME];
  const service = SERVICE_LABELS.find((name) => labels.includes(name)) ?? labels[0];
  const id = followedId(terms);
  if (!id) return { labels, service };
  const query = `{${service}=~".+"} != ${quote(id)} | ${metadataHas(id)}`;
  const { lines } = await api.lines({ query, start, end, limit: 1, direction: 'backward' });
  return { labels, service, idInMetadata: lines.length > 0 };
}

/** @param {Term[]} terms */
export const followedId = (terms) =>
  terms.flatMap((term) => (term.kind === 'id' && !term.not ? term.value : []))[0] ?? '';

/** @param {FieldTerm} term */
function matcher({ name, op, values }) {
  if (values.length === 1) return name + op + quote(values[0]);
  return `${name}${op[0]}~${quote(values.map(escapeRegex).join('|'))}`;
}

/** @param {number[]} ranks */
function levelStage(ranks) {
  if (ranks.length === LEVELS.length) return [];
  // Info stands for all unknown levels, so with it the stage names what to leave out.
  const hasInfo = ranks.includes(INFO);
  const names = DETECTED_LEVELS.filter((_, rank) => ranks.includes(rank) !== hasInfo).flat();
  return [`| detected_level${hasInfo ? '!' : '='}~${quote(names.join('|'))}`];
}

/**
 * @param {Term} term
 * @param {Schema} schema
 * @returns {string | never[]}
 */
function lineStage(term, schema) {
  if (!('value' in term) || term.kind === 'logql') return [];
  const sign = term.not ? '!' : '|';
  if (term.kind === 'like') return `${sign}> ${quote(term.value)}`;
  if (term.kind === 'id' && !term.not && schema.idInMetadata) {
    return `| regexp ${quote(`(?P<id_in_line>${escapeRegex(term.value)})`)} | id_in_line!="" or ${metadataHas(term.value)}`;
  }
  const flags =
    'anyCase' in term && term.anyCase && term.value.toLowerCase() !== term.value.toUpperCase() ? '(?i)' : '';
  if (term.kind === 'regex') return `${sign}~ ${quote(flags + term.value)}`;
  return flags ? `${sign}~ ${quote(flags + escapeRegex(term.value))}` : `${sign}= ${quote(term.value)}`;
}

/**
 * @param {Term[]} terms
 * @param {Schema} schema
 */
export function toLogql(terms, schema) {
  const written = terms.flatMap((term) => (term.kind === 'logql' ? term.value : []))[0];
  const fields = terms.filter((term) => term.kind === 'field');
  const selecting = fields.filter(({ name, op }) => !written && schema.labels.includes(name) && !/[<>]/.test(op));
  const matchers = selecting.map(matcher);
  if (!selecting.some(({ op, values }) => op === '=' && !values.includes('')))
    matchers.unshift(`${schema.service}=~".+"`);

  const stages = [...terms.flatMap((term) => lineStage(term, schema)), ...levelStage(ranksOf(terms))];
  if (fields.some(({ name }) => !schema.labels.includes(name))) stages.push(PARSERS);
  for (const term of fields.filter((field) => !selecting.includes(field))) {
    // LogQL keeps a line whose value is no number, and marks it as an error.
    stages.push(
      /[<>]/.test(term.op) ? `| ${term.name} ${term.op} ${term.values[0]} | __error__=""` : `| ${matcher(term)}`,
    );
  }
  return [written ?? `{${matchers.join(', ')}}`, ...stages].join(written?.includes('#') ? '\n' : ' ');
}
