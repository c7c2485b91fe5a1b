// The sentence as a form: each of its blanks opens a list of choices.

import { labelName } from '../common/fields.js';
import { ROUTE } from '../common/request.js';
import { SHAPE } from '../common/shapes.js';
import { closeDialog, showBelow } from '../page/dialog.js';
import { button, fill, form, h, icon, textInput } from '../page/dom.js';
import { counted, number } from '../page/format.js';
import { currentRoute, go } from '../page/route.js';
import { describeFields, isUnique, numericFields } from './fields.js';
import { fieldTitle, LEVEL, MAX_TOP, MEASURES, measureOf } from './sentence.js';

/** @import { ChartChoice } from '../page/route.js' */
/** @import { FieldInfo, Fields } from './fields.js' */
/** @import { Sentence } from './sentence.js' */

/**
 * @typedef {object} Choice
 * @property {string} value
 * @property {string} title
 * @property {string} [hint]
 * @property {number} [count]
 * @property {boolean} [isName]
 */
/** @typedef {{ title: string, note?: string, choices: Choice[] }} ChoiceGroup */
/** @typedef {keyof ChartChoice} Blank */

const TOPS = [3, 5, 8, 10, MAX_TOP];
const MAX_CHOICES = 100;
const MAX_EXAMPLE_LENGTH = 24;
const LABELS = { show: 'Aggregation', of: 'Field to aggregate', by: 'Split by', top: 'Series limit' };

/**
 * The blank that was filled last. It has the focus in the chart that follows.
 * @type {Blank | null}
 */
let lastFilled = null;

/**
 * @param {Blank} blank
 * @param {ChartChoice} changes
 */
function choose(blank, changes) {
  closeDialog();
  lastFilled = blank;
  go({ chart: { ...currentRoute().chart, ...changes } });
}

/**
 * @param {HTMLElement} anchor
 * @param {Blank} blank
 * @param {ChoiceGroup[]} groups
 * @param {string} chosen
 * @param {(value: string) => void} onChoice
 */
function openChoices(anchor, blank, groups, chosen, onChoice) {
  const takesNames = blank === 'of' || blank === 'by';
  const input = textInput({ class: 'input', 'aria-label': 'Field', placeholder: 'Type any field', 'data-stop': true });
  const list = h('div', 'options');
  /** @param {Choice} choice */
  const item = ({ value, title, hint, count, isName }) =>
    button(
      {
        class: 'item',
        'data-stop': true,
        'aria-current': value === chosen && 'true',
        autofocus: !takesNames && value === chosen,
      },
      () => onChoice(value),
      h('b', isName ? 'mono' : '', title),
      ' ',
      h('span', 'quiet', hint),
      count !== undefined && h('small', '', number(count)),
    );

  const draw = () => {
    const typed = input.value.trim();
    const wanted = labelName(typed).toLowerCase();
    /** @param {Choice} choice */
    const isExact = ({ title }) => labelName(title).toLowerCase() === wanted;
    const matching = groups.map((group) => ({
      ...group,
      choices: group.choices
        .filter(({ title }) => !typed || labelName(title).toLowerCase().includes(wanted))
        .sort((a, b) => Number(isExact(b)) - Number(isExact(a))),
    }));
    if (typed && !matching.some(({ choices }) => choices.some(isExact))) {
      const name = labelName(typed);
      matching.push({ title: 'Not in the sample', choices: [{ value: name, title: name, isName: true }] });
    }
    const sections = matching.filter(({ choices }) => choices.length);
    fill(
      list,
      ...sections.flatMap(({ title, note, choices }) => [
        h('h2', '', title, h('span', '', note)),
        ...choices.slice(0, MAX_CHOICES).map(item),
      ]),
    );
  };
  input.addEventListener('input', draw);
  draw();

  const search = takesNames && form(() => list.querySelector('button')?.click(), input);
  showBelow(anchor, h('dialog', { class: 'menu blanks', 'aria-label': LABELS[blank] }, search, list), 'left');
}

/**
 * @param {FieldInfo} field
 * @returns {Choice}
 */
function fieldChoice(field) {
  const { name, values } = field;
  const examples = values.slice(0, 2).map((value) => value.slice(0, MAX_EXAMPLE_LENGTH));
  const hint = examples.join(', ') + (values.length > 2 ? ' …' : '');
  return { value: name, title: fieldTitle(name), hint, count: values.length, isName: true };
}

/**
 * Fields that split the lines into a few groups come first.
 * @param {FieldInfo[]} fields
 */
function groupingChoices(fields) {
  /** @param {FieldInfo} field */
  const rank = (field) => (field.values.length < 2 ? 2 : Number(isUnique(field) || field.isMeasure));
  const own = fields.filter(({ name }) => name !== ROUTE);
  const route = { value: ROUTE, title: fieldTitle(ROUTE), hint: 'without query and IDs' };
  return [
    { value: LEVEL, title: 'level', hint: 'error, warn, info …' },
    { value: SHAPE, title: fieldTitle(SHAPE), hint: 'grouped by pattern' },
    ...(own.length < fields.length ? [route] : []),
    ...own.toSorted((a, b) => rank(a) - rank(b)).map(fieldChoice),
  ];
}

export class Slots {
  /** @type {Map<Blank, HTMLElement>} */
  #buttons = new Map();

  /**
   * @param {Sentence} sentence
   * @param {Promise<Fields[]>} sample
   */
  constructor(sentence, sample) {
    this.sentence = sentence;
    this.sample = sample;
  }

  /**
   * @param {Blank} blank
   * @param {string} text
   * @param {(anchor: HTMLElement) => unknown} open
   */
  #slot(blank, text, open) {
    const attributes = { class: 'slot', 'aria-haspopup': 'dialog', title: LABELS[blank] };
    const element = button(attributes, open, h('span', '', text), icon('down'));
    this.#buttons.set(blank, element);
    return element;
  }

  words() {
    const { of, by } = this.sentence;
    const measure = measureOf(this.sentence);
    const isRanked = by !== '' && by !== LEVEL;
    const ofSlot = this.#slot('of', of ? fieldTitle(of) : 'a field', (anchor) => this.#openField(anchor, 'of'));
    const bySlot = this.#slot('by', by ? fieldTitle(by) : 'nothing', (anchor) => this.#openField(anchor, 'by'));
    const showSlot = this.#slot('show', measure.title, (anchor) => this.#openMeasures(anchor));
    return [
      h('span', '', 'Show ', showSlot),
      ...(measure.reads === 'lines' ? [] : [' ', h('span', '', 'of ', ofSlot)]),
      ' ',
      h('span', '', 'by ', bySlot, isRanked && ','),
      ...(isRanked ? [' ', this.top()] : []),
    ];
  }

  top() {
    const top = String(this.sentence.top);
    const choices = TOPS.map((count) => ({ value: String(count), title: String(count) }));
    /** @param {HTMLElement} anchor */
    const open = (anchor) =>
      openChoices(anchor, 'top', [{ title: 'Top series', choices }], top, (value) => choose('top', { top: value }));
    return h('span', '', 'top ', this.#slot('top', top, open));
  }

  /** Returns false unless this chart follows from a blank. */
  restoreFocus() {
    const slot = lastFilled && this.#buttons.get(lastFilled);
    lastFilled = null;
    slot?.focus();
    return Boolean(slot);
  }

  /** @param {HTMLElement} anchor */
  #openMeasures(anchor) {
    const all = [...MEASURES].map(([value, { title, hint, reads }]) => ({ value, title, hint, reads }));
    const groups = [
      { title: 'Count', choices: all.filter(({ reads }) => reads !== 'numbers') },
      { title: 'Numeric fields', choices: all.filter(({ reads }) => reads === 'numbers') },
    ];
    openChoices(anchor, 'show', groups, this.sentence.show, async (show) => {
      const { reads } = measureOf({ show });
      const keepsField = reads === measureOf(this.sentence).reads;
      const guesses = reads === 'numbers' && !keepsField ? numericFields(describeFields(await this.sample)) : [];
      choose('show', { show, of: (keepsField && this.sentence.of) || guesses.find((field) => field.isMeasure)?.name });
    });
  }

  /**
   * @param {HTMLElement} anchor
   * @param {'of' | 'by'} blank
   */
  async #openField(anchor, blank) {
    const sample = await this.sample;
    if (!anchor.isConnected) return;

    const fields = describeFields(sample);
    const needsNumbers = blank === 'of' && measureOf(this.sentence).reads === 'numbers';
    const all = needsNumbers ? numericFields(fields).map(fieldChoice) : groupingChoices(fields);
    const choices =
      blank === 'by'
        ? [{ value: '', title: 'nothing' }, ...all.filter(({ value }) => value !== this.sentence.of)]
        : all;
    const group = { title: LABELS[blank], note: `values in a sample of ${counted(sample.length, 'line')}`, choices };
    openChoices(anchor, blank, [group], this.sentence[blank], (value) => choose(blank, { [blank]: value }));
  }
}
