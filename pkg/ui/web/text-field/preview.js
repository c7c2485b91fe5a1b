// The trial of an expression on the server: how many lines yield the field, and with which values.

import { failureOf } from '../common/api.js';
import { stripColours } from '../common/fields.js';
import { toLogql } from '../common/logql.js';
import { fieldTerm } from '../common/terms.js';
import { sleep, toTs } from '../common/time.js';
import { fill, h } from '../page/dom.js';
import { counted, number, share } from '../page/format.js';
import { withRelatedUnits } from './expression.js';

/** @import { Api } from '../common/api.js' */
/** @import { Term } from '../common/filter.js' */
/** @import { Line } from '../common/line.js' */
/** @import { Schema } from '../common/logql.js' */

/** @typedef {{ terms: Term[], title: string, schema: Schema, from: number, to: number }} Scope */

const TYPING_PAUSE = 250;
const SAMPLE_LINES = 200;
const EXAMPLES = 5;
const CONTEXT_LENGTH = 16;
const MAX_TEXT_LENGTH = 300;

/**
 * @param {Line} line
 * @param {string} value
 */
function exampleRow(line, value) {
  const text = stripColours(line.text);
  const start = Math.max(0, text.indexOf(value) - CONTEXT_LENGTH);
  const excerpt = (start ? '…' : '') + text.slice(start, start + MAX_TEXT_LENGTH);
  const shown = value ? h('b', '', value.slice(0, MAX_TEXT_LENGTH)) : h('i', 'hint', 'no value');
  return h('li', '', shown, ' ', h('span', 'hint', excerpt));
}

export class Preview {
  #verdict = h('p', { role: 'status' });
  #examples = h('ul', { 'aria-label': 'Examples' });
  element = h('div', 'trial', this.#verdict, this.#examples);
  /** @type {Api | undefined} */
  #asking;
  /** A value that the last trial has found, or ''. */
  example = '';

  /**
   * @param {Api} api
   * @param {Scope} scope
   */
  constructor(api, scope) {
    this.api = api;
    this.scope = scope;
  }

  /**
   * Ends the trial that runs.
   * @param {string} text
   */
  say(text) {
    this.#asking?.close();
    fill(this.#verdict, text);
    fill(this.#examples);
  }

  /**
   * @param {string} regexp
   * @param {string} name
   */
  async run(regexp, name) {
    this.say('Counting …');
    const api = this.api.fork();
    api.textFields = [regexp];
    this.#asking = api;
    await sleep(TYPING_PAUSE);

    try {
      await this.#ask(api, name);
    } catch (error) {
      if (!api.closed) fill(this.#verdict, h('span', 'why', failureOf(error).text));
    }
  }

  /**
   * @param {Api} api
   * @param {string} name
   */
  async #ask(api, name) {
    const { terms, title, from, to } = this.scope;
    const schema = { ...this.scope.schema, textFields: api.textFields };
    const start = toTs(from);
    const end = toTs(to);
    const yieldingTerms = [...terms, fieldTerm(name, [''], '!=')];
    const yielding = toLogql(yieldingTerms, schema);
    const anyUnit = withRelatedUnits(api.textFields[0]);
    const lacking = toLogql([...terms, fieldTerm(name, [''])], schema);
    const [inAnyUnit, count, total, found, missed] = await Promise.all([
      anyUnit ? api.count(toLogql(yieldingTerms, { ...schema, textFields: [anyUnit] }), start, end) : 0,
      api.count(yielding, start, end),
      api.count(toLogql(terms, schema), start, end),
      api.lines({ query: yielding, start, end, limit: SAMPLE_LINES, direction: 'backward' }),
      api.lines({ query: lacking, start, end, limit: 1, direction: 'backward' }),
    ]);
    if (api.closed) return;

    const byValue = new Map(found.lines.reverse().map((line) => [line.parsed?.[name] ?? '', line]));
    const rows = [...byValue].slice(0, EXAMPLES).map(([value, line]) => exampleRow(line, value));
    this.example = [...byValue.keys()][0] ?? '';
    fill(this.#examples, ...rows, ...missed.lines.map((line) => exampleRow(line, '')));
    fill(
      this.#verdict,
      h('b', '', `${number(count)} of ${counted(total, 'line')}`),
      ` of ${title} in this range match${total ? ` (${share(count, total)})` : ''}.`,
      inAnyUnit > count &&
        h('span', 'why', ` It misses ${counted(inAnyUnit - count, 'line')} in other units. Select the unit too.`),
      api.warnings.size > 0 && h('span', 'why', ` Lines may be missing: ${[...api.warnings][0]}`),
    );
  }
}
