// Asking the server for the properties of the stored lines that a filter's LogQL depends on.

import { chooseAttributes, selectionOf } from './attribute-search.js';
import { isOnlyDetected } from './fields.js';
import { fieldTerm } from './filter.js';
import { followedId, metadataHas, SERVICE_NAME, toLogql } from './logql.js';
import { REQUEST_FIELDS } from './request.js';
import { detectLines, groupLines } from './shapes.js';

/** @import { Api } from './api.js' */
/** @import { Term } from './filter.js' */
/** @import { Schema } from './logql.js' */
/** @import { Ts } from './time.js' */

/** @typedef {{ start: Ts, end: Ts, direction: 'backward' }} Newest */

export const NO_REQUESTS = 'the server cannot read the fields of access logs, perhaps because an upgrade is under way';

const SERVICE_LABELS = [SERVICE_NAME, 'app', 'service', 'job', 'container', 'namespace'];
const SAMPLE_LINES = 300;
/** A service is judged by this many lines, and then left out of the next sample. */
const LINES_PER_SERVICE = 5;
const MAX_SAMPLES = 6;

/**
 * False if the newest lines of every selected service show that parsers find the filter's fields.
 * The terminal viewer decides by the same sample.
 * @param {Api} api
 * @param {Newest} newest
 * @param {Term[]} terms
 * @param {Schema} schema
 */
async function mayHaveAccessLines(api, newest, terms, schema) {
  const fields = terms.filter((term) => term.kind === 'field');
  const names = REQUEST_FIELDS.filter((name) => !schema.labels.includes(name) && fields.some((f) => f.name === name));
  if (!names.length) return false;
  const selection = selectionOf(terms, schema);
  for (let sample = 0; sample < MAX_SAMPLES; sample++) {
    const { lines, cursor } = await api.lines({ ...newest, query: toLogql(selection, schema), limit: SAMPLE_LINES });
    if (lines.some((line) => names.some((name) => isOnlyDetected(line, name)))) return true;
    // Without any line, nothing is known of those that will come.
    if (!cursor) return sample === 0 && !lines.length;
    const services = groupLines(lines, (line) => line.stream.labels[schema.service] ?? '');
    const judged = services.flatMap(([name, own]) => (own.length >= LINES_PER_SERVICE ? name : []));
    if (!judged.length) break;
    selection.push(fieldTerm(schema.service, judged, '!='));
  }
  return true;
}

/**
 * @param {Api} api
 * @param {Ts} start
 * @param {Ts} end
 * @param {Term[]} terms
 */
export async function loadSchema(api, start, end, terms) {
  /** @type {string[]} */
  const found = (await api.json('labels', { start, end })).data ?? [];
  const labels = found.length ? found : [SERVICE_NAME];
  /** @type {Schema} */
  const schema = { labels, service: SERVICE_LABELS.find((name) => labels.includes(name)) ?? labels[0] };
  /** @type {Newest} */
  const newest = { start, end, direction: 'backward' };
  const all = toLogql([], schema);
  const id = followedId(terms);
  if (id) {
    const query = `${all} != ${JSON.stringify(id)} | ${metadataHas(id)}`;
    schema.idInMetadata = (await api.lines({ ...newest, query, limit: 1 })).lines.length > 0;
  }
  // The view reports an invalid filter.
  const isInvalid = (/** @type {{ status?: number }} */ error) =>
    error.status === 400 ? false : Promise.reject(error);
  if (await mayHaveAccessLines(api, newest, terms, schema).catch(isInvalid)) {
    const canDetect = await detectLines(api, { ...newest, query: `${all} | detect`, limit: 1 });
    schema.accessLines = canDetect ? 'detected' : 'unread';
  }
  return { ...schema, ...(await chooseAttributes(api, newest, terms, schema).catch(isInvalid)) };
}
