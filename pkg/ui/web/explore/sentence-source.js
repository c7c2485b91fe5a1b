// The chart of a sentence.
//
// Invariants:
// * Every number is counted with the filters that its link has, so the lines there agree with it.
// * `offset 1ns` makes a window include its start and not its end, as a range of lines does.
// * The series are chosen by one `topk` over the range, and then asked for by name. No answer thus
//   reaches the server's limit of series.
// * "Other" is computed from its lines. Lines that lack a field are counted apart.

import { addTerms, fieldTerm } from '../common/filter.js';
import { LEVEL_TITLES, LEVELS, rankOf, UNKNOWN } from '../common/levels.js';
import { toLogql } from '../common/logql.js';
import { VALUE_FORMS } from '../common/measures.js';
import { SHAPE, shapeTitle } from '../common/shapes.js';
import { sum } from '../common/steps.js';
import { SECOND, writeDuration } from '../common/time.js';
import { counted, duration } from '../page/format.js';
import { inPlaces, placeStyle } from './plot.js';
import { keyOf } from './samples.js';
import { add, fieldTitle, LEVEL, measureOf, measureTitle, sentenceTitle } from './sentence.js';
import { COUNT, PLAIN, unitOf } from './units.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Labels } from '../common/line.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { ValueForm } from '../common/measures.js' */
/** @import { AskRange, Plot, Sample, Series, Source, Step } from './plot.js' */
/** @import { Samples } from './samples.js' */
/** @import { Sentence } from './sentence.js' */

/** @typedef {{ terms: Term[], schema: Schema, sentence: Sentence, form: ValueForm }} Subject */
/** @typedef {{ name: 'top' | 'other', terms: Term[], by: string }} Group */
/** @typedef {{ samples: Samples, steps: Step[], whole: Sample[] }} Answers */

/** The label that tells the parts of a query apart. */
const PART = '__part__';
const CONVERSIONS = { number: '', duration: 'duration', size: 'bytes' };

/** @param {string} name */
const labelOf = (name) => (name === LEVEL ? 'detected_level' : name);

/** @param {number} ms */
const exactWindow = (ms) => `[${ms}ms] offset 1ns`;

/** @param {Record<string, string>} parts queries by their names */
const joined = (parts) =>
  Object.entries(parts)
    .map(([name, query]) => `label_replace(${query}, "${PART}", "${name}", "", "")`)
    .join(' or ');

/**
 * The filters with a term for each field of the sentence, as its schema must be loaded with.
 * @param {Term[]} terms
 * @param {string[]} names
 */
export const withFields = (terms, ...names) => [
  ...terms,
  ...names.filter((name) => name && name !== LEVEL).map((name) => fieldTerm(name, [''], '!=')),
];

/** @implements {Source} */
export class SentenceSource {
  /** @type {string[]} */
  #placedLevels = [];

  /**
   * @param {Subject} subject
   * @param {string[]} values those of `by` that have a series
   */
  constructor(subject, values = []) {
    const { terms, sentence, form } = subject;
    this.subject = subject;
    this.values = values;
    this.measure = measureOf(sentence);
    /** @type {boolean} */
    this.isTailEnough = this.measure.merge !== undefined;
    /** Levels are few, so each has a series. */
    this.isRanked = sentence.by !== '' && sentence.by !== LEVEL;

    const isNumeric = this.measure.reads === 'numbers';
    this.measured = isNumeric
      ? [...terms, fieldTerm(sentence.of, [VALUE_FORMS[form]], '=~')]
      : withFields(terms, sentence.of);

    /** @type {{ name: string, terms: Term[] }[]} */
    this.lacking = [];
    if (sentence.of && sentence.of !== LEVEL) {
      const term = isNumeric ? fieldTerm(sentence.of, [VALUE_FORMS[form]], '!~') : fieldTerm(sentence.of, ['']);
      this.lacking.push({ name: sentence.of, terms: [...terms, term] });
    }
    if (this.isRanked)
      this.lacking.push({ name: sentence.by, terms: [...this.measured, fieldTerm(sentence.by, [''])] });
  }

  /** @param {number} size */
  stepSize = (size) => size;

  tick = () => SECOND;

  /**
   * @param {Term[]} terms
   * @param {string} rest the text after the log query
   */
  #logRange(terms, rest) {
    const query = toLogql(terms, this.subject.schema);
    // The lines of a written parser's errors are shown, so they are counted too.
    const keepsErrors = terms.some((term) => term.kind === 'logql' && /\|\s*\w/.test(term.value));
    return `${query}${query.includes('#') ? '\n' : ' '}${keepsErrors ? '| drop __error__, __error_details__ ' : ''}${rest}`;
  }

  /**
   * @param {Term[]} terms
   * @param {string} by labels
   * @param {string} window
   */
  #lines(terms, by, window, call = 'count_over_time') {
    return `sum${by && ` by (${by}) `}(${call}(${this.#logRange(terms, window)}))`;
  }

  /**
   * @param {Term[]} terms
   * @param {string} by a label
   * @param {string} window
   */
  #value(terms, by, window) {
    const { sentence, form } = this.subject;
    const of = labelOf(sentence.of);
    const grouping = by && ` by (${by}) `;
    if (this.measure.reads === 'lines') return this.#lines(terms, by, window);
    if (this.measure.reads === 'values')
      return `count${grouping}(${this.#lines(terms, by ? `${by}, ${of}` : of, window)})`;

    const unwrapped = CONVERSIONS[form] ? `${CONVERSIONS[form]}(${of})` : of;
    const call = `${this.measure.call}${this.#logRange(terms, `| unwrap ${unwrapped} | __error__="" ${window}`)})`;
    return sentence.show === 'sum' ? `sum${grouping}(${call})` : `${call} by (${by})`;
  }

  /** @returns {Group[]} */
  get #groups() {
    const { by } = this.subject.sentence;
    if (!this.isRanked) return [{ name: 'top', terms: this.measured, by: labelOf(by) }];

    /** @type {Group} */
    const other = { name: 'other', terms: [...this.measured, fieldTerm(by, [...this.values, ''], '!=')], by: '' };
    if (!this.values.length) return [other];
    return [{ name: 'top', terms: [...this.measured, fieldTerm(by, this.values)], by }, other];
  }

  /**
   * Series keep their places, and new ones take those that are free.
   * @param {AskRange} ask
   * @returns {Promise<Source>}
   */
  async ranked(ask) {
    const { by, top } = this.subject.sentence;
    if (!this.isRanked || this.values.length >= top) return this;

    const terms = withFields(this.measured, by);
    const best = await ask((window) => `topk(${top}, ${this.#value(terms, by, exactWindow(window))})`);
    const ranking = inPlaces(
      best.map(({ labels, value }) => ({ key: labels[by], whole: value })),
      [],
      top,
    );
    const values = new Set([...this.values, ...ranking.map(({ key }) => key)]);
    return new SentenceSource(this.subject, [...values].slice(0, top));
  }

  /**
   * @param {number} ms
   * @param {boolean} withValues
   */
  #partsQuery(ms, withValues) {
    const window = exactWindow(ms);
    /** @type {Record<string, string>} */
    const parts = {};
    for (const { name, terms, by } of this.#groups) {
      parts[`${name} lines`] = this.#lines(terms, by, window);
      if (withValues && this.measure.reads !== 'lines') parts[`${name} value`] = this.#value(terms, by, window);
    }
    for (const { name, terms } of this.lacking) parts[`without ${name} lines`] = this.#lines(terms, '', window);
    return joined(parts);
  }

  /** @param {number} window */
  stepQuery = (window) => this.#partsQuery(window, true);

  /** @param {number} tick */
  tailQuery = (tick) => this.#partsQuery(tick, this.isTailEnough);

  /** @param {number} ms */
  rangeQuery(ms) {
    const { by: field, top } = this.subject.sentence;
    const window = exactWindow(ms);
    /** @type {Record<string, string>} */
    const parts = {};
    for (const { name, terms, by } of this.#groups) {
      const isOther = name === 'other';
      if (isOther && this.values.length < top) continue;
      if (!this.isTailEnough) parts[`${name} value`] = this.#value(terms, by, window);
      if (isOther) parts['other values'] = `count(${this.#lines(terms, field, window)})`;
    }
    return joined(parts);
  }

  /** @type {Source['merge']} */
  merge = (labels, before, added) =>
    (labels[PART].endsWith('lines') ? add : (this.measure.merge ?? add))(before, added);

  /** @param {Sample[]} samples */
  needsRanking = (samples) =>
    this.values.length < this.subject.sentence.top && samples.some(({ labels }) => labels[PART] === 'other lines');

  /**
   * @param {Answers} answers
   * @param {Group['name']} group
   * @param {Labels} labels
   * @returns {Pick<Series, 'points' | 'lines' | 'whole'>}
   */
  #numbers({ samples, steps, whole }, group, labels) {
    const lines = samples.points({ ...labels, [PART]: `${group} lines` }, steps).map((count) => count ?? 0);
    const { show } = this.subject.sentence;
    if (show === 'count') return { points: lines, lines, whole: sum(lines) };
    if (show === 'rate') {
      const seconds = steps.map(({ from, to }) => (to - from) / SECOND);
      return { points: lines.map((count, step) => count / seconds[step]), lines, whole: sum(lines) / sum(seconds) };
    }

    const valueLabels = { ...labels, [PART]: `${group} value` };
    const found = samples.points(valueLabels, steps);
    const points = show === 'distinct' ? found.map((point, step) => point ?? (lines[step] ? null : 0)) : found;
    const { merge } = this.measure;
    const values = points.filter((point) => point !== null);
    if (merge) return { points, lines, whole: values.length ? values.reduce((a, b) => merge(a, b)) : null };
    return { points, lines, whole: whole.find((sample) => keyOf(sample.labels) === keyOf(valueLabels))?.value ?? null };
  }

  /**
   * @param {Answers} answers
   * @returns {Series[]}
   */
  #levelSeries(answers) {
    const all = [...answers.samples.series.values()].filter(({ labels }) => labels[PART] === 'top lines');
    const levels = all.map(({ labels }) => labels.detected_level ?? '');
    const series = levels.map((level) => {
      const rank = rankOf(level);
      // A filter by rank would include `trace` with `debug`.
      const isWholeRank = levels.every((other) => other === level || rankOf(other) !== rank);
      /** @type {Term[]} */
      const only = [isWholeRank ? { kind: 'level', ranks: [rank] } : fieldTerm('detected_level', [level])];
      return {
        key: level,
        name: !level || level === LEVELS[UNKNOWN] ? LEVEL_TITLES[UNKNOWN] : level,
        style: `by-level ${LEVELS[rank]}`,
        terms: addTerms(this.measured, only),
        filters: { only, not: [fieldTerm('detected_level', [level], '!=')] },
        ...this.#numbers(answers, 'top', level ? { detected_level: level } : {}),
      };
    });
    return inPlaces(series, this.#placedLevels, Infinity).map((one, place) => ({ ...placeStyle(place), ...one }));
  }

  /**
   * @param {Answers} answers
   * @returns {Series[]}
   */
  #series(answers) {
    const { sentence } = this.subject;
    const { by } = sentence;
    if (by === LEVEL) return this.#levelSeries(answers);
    if (!by)
      return [{ key: '', name: 'all', ...placeStyle(0), terms: this.measured, ...this.#numbers(answers, 'top', {}) }];

    /** @type {Series[]} */
    const series = this.values.map((value, place) => ({
      key: `=${value}`,
      name: by === SHAPE ? shapeTitle(value) : value,
      ...placeStyle(place),
      terms: addTerms(this.measured, [fieldTerm(by, [value])]),
      filters: { only: [fieldTerm(by, [value])], not: [fieldTerm(by, [value], '!=')] },
      ...this.#numbers(answers, 'top', { [by]: value }),
    }));

    const numbers = this.#numbers(answers, 'other', {});
    if (!numbers.lines?.some(Boolean)) return series;
    const values = answers.whole.find(({ labels }) => labels[PART] === 'other values')?.value;
    const note = values ? counted(values, 'value') : undefined;
    const { terms } = this.#groups[this.#groups.length - 1];
    return [...series, { key: 'other', name: 'other', note, mark: '+', style: 'other', terms, ...numbers }];
  }

  /**
   * @param {Samples} samples
   * @param {Step[]} steps
   * @param {Sample[]} whole
   * @param {number} size
   * @returns {Plot}
   */
  plot(samples, steps, whole, size) {
    const { sentence, form } = this.subject;
    const { show, of, by } = sentence;
    const countUnit = show === 'rate' ? { ...PLAIN, suffix: '/s' } : COUNT;
    /** @type {Record<string, string>} */
    const summed = { count: 'lines', distinct: 'different values', sum: 'sum' };
    const without = this.lacking.map(({ name, terms }) => {
      const counts = samples.points({ [PART]: `without ${name} lines` }, steps);
      return { name: fieldTitle(name), terms, lines: sum(counts.map((count) => count ?? 0)) };
    });
    return {
      kind: show === 'count' ? 'count' : 'measure',
      title: sentenceTitle(sentence),
      heading: by ? fieldTitle(by) : measureTitle(sentence),
      caption: summed[show] ? `${summed[show]} in ${duration(size)}` : '',
      unit: this.measure.reads === 'numbers' ? unitOf(of, form) : countUnit,
      steps,
      series: this.#series({ samples, steps, whole }),
      undrawn: [],
      without: without.filter(({ lines }) => lines > 0),
      linesOf: (first, last) => ({ from: first.from, to: last.to }),
    };
  }

  /** @param {number} size */
  logql(size) {
    const { terms, sentence } = this.subject;
    const selected = withFields(terms, sentence.of, sentence.by);
    const by = labelOf(sentence.by);
    const window = `[${size % SECOND ? `${size}ms` : writeDuration(size)}]`;
    const query =
      sentence.show === 'rate' ? this.#lines(selected, by, window, 'rate') : this.#value(selected, by, window);
    return this.values.length < sentence.top ? query : `topk(${sentence.top}, ${query})`;
  }
}
