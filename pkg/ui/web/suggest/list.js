// Lists of suggestions, and the parts that those of filters and of LogQL share.

import { isMeasure } from '../common/measures.js';
import { sleep } from '../common/time.js';
import { h } from '../page/dom.js';
import { counted, number } from '../page/format.js';
import { sampledValues } from './catalog.js';
import { containing } from './near.js';

/** @import { Child } from '../page/dom.js' */
/** @import { QueryField } from '../page/query-field.js' */
/** @import { Catalog, Sample, SampledField, Subject, Value } from './catalog.js' */

/**
 * The text of the field, and the place of its caret.
 * @typedef {{ text: string, caret: number }} Edit
 */

/**
 * Without `edit` and `run`, an option does what Enter does.
 * @typedef {object} Option
 * @property {Child[]} label
 * @property {string} [note]
 * @property {string | (() => Promise<string>)} [count] a function is called if the option is shown
 * @property {Edit} [edit]
 * @property {boolean} [submits] the edit is a whole filter
 * @property {boolean} [isGuess] Tab takes it only if it is chosen
 * @property {boolean} [isChosen] at first
 * @property {() => unknown} [run]
 * @property {() => unknown} [forget]
 */

/** @typedef {{ title?: string, unit?: string, options: Option[] }} Group */

/**
 * @typedef {object} List
 * @property {Group[]} groups
 * @property {string} [problem] why Enter does not take the text
 * @property {string} [note]
 * @property {[key: string, action: string][]} [keys]
 */

/** @typedef {Edit & { field: QueryField, catalog: Catalog, isRefused: boolean }} Question */

/**
 * The values that contain a text. `total` is the number of all values, if that is known.
 * @typedef {object} Found
 * @property {Value[]} values
 * @property {boolean} isComplete
 * @property {number} [total]
 * @property {number} [sample]
 * @property {unknown} [failure]
 */

/** An answer within this time is shown at once, without a first list from a sample. */
const PATIENCE = 250;
const MAX_SHOWN_LENGTH = 200;
/** @type {Sample} */
export const NO_SAMPLE = { lines: 0, fields: new Map() };

/**
 * The result, if it comes soon.
 * @template T
 * @param {Promise<T>} promise
 */
export const soon = (promise) => Promise.race([promise, sleep(PATIENCE)]);

/**
 * A text with its typed part in bold.
 * @param {string} text
 * @param {string} part
 * @param {string} [before] is not searched
 */
export function marked(text, part, before = '') {
  const shown = text.length > MAX_SHOWN_LENGTH ? `${text.slice(0, MAX_SHOWN_LENGTH)}…` : text;
  const at = part ? shown.toLowerCase().indexOf(part.toLowerCase()) : -1;
  if (at < 0) return h('span', 'mono', before + shown);
  const end = at + part.length;
  return h('span', 'mono', before + shown.slice(0, at), h('b', '', shown.slice(at, end)), shown.slice(end));
}

/**
 * @param {string} text
 * @param {{ start: number, end: number }} span
 * @param {string} inserted
 * @returns {Edit}
 */
export const replaced = (text, { start, end }, inserted) => ({
  text: text.slice(0, start) + inserted + text.slice(end),
  caret: start + inserted.length,
});

/**
 * @param {Catalog} catalog
 * @param {Subject} subject
 */
export const countOf = (catalog, subject) => () => catalog.count(subject).then(number);

/**
 * @param {Catalog} catalog
 * @param {Subject} subject
 */
export const linesOf = (catalog, subject) => () => catalog.count(subject).then((lines) => counted(lines, 'line'));

/**
 * @param {string} name
 * @param {SampledField | undefined} field
 */
export function kindOf(name, field) {
  const values = [...(field?.values.keys() ?? [])];
  if (values.every((value) => /^-?\d+(\.\d+)?$/.test(value))) return 'number';
  if (!values.every((value) => isMeasure(name, value))) return 'text';
  return values.some((value) => /b$/i.test(value)) ? 'size' : 'duration';
}

/**
 * The values of a name that contain a text. While they are counted, and if the server cannot count
 * them, they come from a sample.
 * @param {Catalog} catalog
 * @param {{ counted: Subject, sampled: Subject, name: string, part: string }} wanted
 * @returns {AsyncGenerator<Found>}
 */
export async function* findValues(catalog, { counted: subject, sampled, name, part }) {
  /** @param {Value[]} values */
  const fitting = (values) =>
    containing(
      part,
      values.filter(({ value }) => value),
      ({ value }) => value,
    );
  /** @returns {Promise<Found>} */
  const count = async () => {
    const all = await catalog.values(subject, name);
    const { values, isComplete } = all.isComplete || !part ? all : await catalog.values(subject, name, part);
    const total = all.isComplete ? all.values.filter(({ value }) => value).length : undefined;
    return { values: fitting(values), isComplete, total };
  };
  /** @returns {Promise<Found>} */
  const estimate = async () => {
    const sample = await catalog.sample(sampled);
    return { values: fitting(sampledValues(sample, name)), isComplete: false, sample: sample.lines };
  };

  const counting = count().catch(async (failure) => ({ ...(await estimate()), failure }));
  const first = (await soon(counting)) ?? (await Promise.race([counting, estimate()]));
  yield first;
  if (first !== (await counting)) yield await counting;
}

/**
 * The heading of values.
 * @param {string} name
 * @param {Found} found
 */
export function valuesHeading(name, { values, total, sample }) {
  if (sample !== undefined) return { title: `Values of ${name}`, unit: `in a sample of ${counted(sample, 'line')}` };
  if (total === undefined) return { title: `Most frequent values of ${name}`, unit: 'lines' };
  const some = values.length < total ? `${number(values.length)} of ` : '';
  return { title: `${some}${counted(total, 'value')} of ${name}`, unit: 'lines' };
}
