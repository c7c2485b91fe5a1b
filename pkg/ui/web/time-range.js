// Entry of the dialog that chooses the time range. It loads when it is opened.

import { shifted, startOf, zoomedOut } from './common/range.js';
import { DAY, HOUR, MINUTE, now, SECOND } from './common/time.js';
import { openDialog } from './page/dialog.js';
import { button, form, h, setText, textInput } from './page/dom.js';
import {
  dateTime,
  dayOf,
  duration,
  notATime,
  parseEnd,
  parseTime,
  rangeName,
  startOfDay,
  zoneName,
} from './page/format.js';
import { field } from './page/pickers.js';
import { go, lastRange } from './page/route.js';
import { Calendar } from './time-range/calendar.js';

/** @import { TimeRange } from './common/range.js' */

const RANGES = [5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR, DAY, 7 * DAY];

/** @param {TimeRange} range */
function choicesOf(range) {
  const isRelative = range.from === undefined && range.to === undefined;
  const lengths = RANGES.map((since) =>
    button(
      { class: 'button', 'aria-pressed': String(isRelative && since === range.since) },
      () => go(lastRange(since)),
      duration(since),
    ),
  );
  const moves = [
    button('button edged', () => go(shifted(range, -1)), 'Earlier'),
    button('button edged', () => go(zoomedOut(range)), 'Zoom out'),
    button({ class: 'button edged', disabled: range.to === undefined }, () => go(shifted(range, 1)), 'Later'),
  ];
  return [h('div', 'choices', ...lengths), h('div', 'moves', ...moves)];
}

/** @param {TimeRange} range */
export function openRange(range) {
  const first = range.from ?? Math.floor(startOf(range) / SECOND) * SECOND;
  const start = textInput({ class: 'input', value: dateTime(first) });
  const end = textInput({ class: 'input', value: range.to === undefined ? 'now' : dateTime(range.to) });
  const why = h('p', { class: 'why', role: 'alert' });
  const preview = h('output');

  /** Text that was not edited keeps its instant, also in the hour that clocks show twice. */
  const read = () => {
    const from = start.value === start.defaultValue ? first : parseTime(start.value);
    if (from === undefined) return notATime(start.value);
    const isLive = /^\s*(now)?\s*$/i.test(end.value);
    const to = isLive ? now() : end.value === end.defaultValue ? range.to : parseEnd(end.value, from);
    if (to === undefined) return notATime(end.value);
    return from < to ? { from, to: isLive ? undefined : to } : 'The range ends before it begins.';
  };
  const draw = () => {
    const chosen = read();
    setText(why, '');
    setText(preview, typeof chosen === 'string' ? '' : rangeName({ ...range, ...chosen }));
    if (typeof chosen !== 'string') calendar.mark(dayOf(chosen.from), dayOf((chosen.to ?? now()) - 1));
  };
  const calendar = new Calendar((firstDay, lastDay) => {
    const to = startOfDay(lastDay + 1);
    start.value = dateTime(startOfDay(firstDay));
    end.value = to > now() ? 'now' : dateTime(to);
    draw();
  });
  const submit = () => {
    const chosen = read();
    if (typeof chosen === 'string') setText(why, chosen);
    else go(chosen);
  };

  for (const input of [start, end]) input.addEventListener('input', draw);
  draw();
  const examples = h('p', 'hint examples', `${zoneName()}. Also: yesterday 14:00, fri 9:30, 2h ago`);
  const footer = h('footer', '', preview, h('button', 'button main', 'Show'));
  openDialog(
    'Time range',
    'time-range',
    ...choicesOf(range),
    form(submit, field('From', start), field('To', end), examples, why, calendar.element, footer),
  );
}
