// Dialogs of every screen: time range, display and tenant.

import { startOf } from '../common/range.js';
import { DAY, HOUR, MINUTE, now, SECOND } from '../common/time.js';
import { access } from './access.js';
import { openDialog, radioGroup } from './dialog.js';
import { button, form, h, setText, textInput } from './dom.js';
import { dateTime, duration, notATime, parseTime, zoneName } from './format.js';
import { currentRoute, go, lastRange } from './route.js';
import { changeSettings, settings } from './settings.js';

/** @import { TimeRange } from '../common/range.js' */

const RANGES = [5 * MINUTE, 15 * MINUTE, HOUR, 6 * HOUR, DAY, 7 * DAY];

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
const field = (label, control) => h('label', 'field', label, control);

/**
 * Asks for one text.
 * @param {{ title: string, label: string, hint: string, value?: string }} texts
 * @param {(text: string) => string | undefined} accept returns what is wrong
 */
export function ask({ title, label, hint, value }, accept) {
  const input = textInput({ class: 'input', value, autofocus: true });
  const why = h('p', { class: 'why', role: 'alert' });
  const submit = () => {
    const problem = accept(input.value.trim());
    if (problem) setText(why, problem);
    else dialog.close();
  };
  const dialog = openDialog(
    title,
    '',
    form(submit, field(label, input), why, h('footer', '', hint, h('button', 'button main', 'Show'))),
  );
}

/** @param {TimeRange} range */
export function openRange(range) {
  const isRelative = range.from === undefined && range.to === undefined;
  const choices = RANGES.map((since) =>
    button(
      { class: 'button', 'aria-pressed': String(isRelative && since === range.since) },
      () => go(lastRange(since)),
      duration(since),
    ),
  );
  const start = textInput({
    class: 'input',
    value: dateTime(range.from ?? Math.floor(startOf(range) / SECOND) * SECOND),
  });
  const end = textInput({ class: 'input', value: range.to === undefined ? 'now' : dateTime(range.to) });
  const why = h('p', { class: 'why', role: 'alert' });
  const submit = () => {
    const from = parseTime(start.value);
    const isLive = /^\s*(now)?\s*$/.test(end.value);
    const to = isLive ? now() : parseTime(end.value, from);
    if (from === undefined || to === undefined) setText(why, notATime((from === undefined ? start : end).value));
    else if (from >= to) setText(why, 'The range ends before it begins.');
    else go({ from, to: isLive ? undefined : to });
  };
  const footer = h('footer', '', zoneName(), h('button', 'button main', 'Show'));
  openDialog(
    'Time range',
    '',
    h('div', 'choices', ...choices),
    form(submit, field('From', start), field('To', end), why, footer),
  );
}

export function openDisplay() {
  const zone = textInput({
    class: 'input',
    value: settings.zone,
    placeholder: 'Local time, or type a city',
    list: 'zones',
  });
  const names = ['UTC', ...Intl.supportedValuesOf('timeZone')];
  const why = h('p', { class: 'why', role: 'alert' });
  zone.addEventListener('change', () => {
    const city = `/${zone.value.trim().toLowerCase().replace(/ /g, '_')}`;
    const timeZone = names.find((name) => `/${name}`.toLowerCase().endsWith(city)) ?? zone.value.trim();
    try {
      if (timeZone) Intl.DateTimeFormat('en', { timeZone });
      zone.value = timeZone;
      setText(why, '');
      changeSettings({ zone: timeZone });
    } catch {
      setText(why, 'This zone is unknown. Write UTC or Europe/Berlin, or nothing for local time.');
    }
  });
  /**
   * @param {string} label
   * @param {string} value
   */
  const preset = (label, value) =>
    button(
      'button link',
      () => {
        zone.value = value;
        zone.dispatchEvent(new Event('change'));
      },
      label,
    );
  /**
   * @param {'wrap' | 'layout' | 'source' | 'keys'} name
   * @param {string} label
   */
  const toggle = (name, label) => {
    const input = h('input', { type: 'checkbox', checked: settings[name] });
    input.addEventListener('change', () => changeSettings({ [name]: input.checked }));
    return h('label', '', input, label);
  };
  openDialog(
    'Display',
    'medium inline',
    h('div', 'choices', preset('Local time', ''), preset('UTC', 'UTC')),
    field('Time zone', zone),
    h('datalist', { id: 'zones' }, ...names.map((value) => h('option', { value }))),
    why,
    radioGroup(
      'Time',
      { clock: 'of day', ago: 'ago', delta: 'since last line', hidden: 'hidden' },
      settings.time,
      (time) => changeSettings({ time }),
    ),
    radioGroup('Theme', { system: 'system', light: 'light', dark: 'dark' }, settings.theme, (theme) =>
      changeSettings({ theme }),
    ),
    radioGroup('Rows', { compact: 'compact', normal: 'normal', roomy: 'roomy' }, settings.density, (density) =>
      changeSettings({ density }),
    ),
    h(
      'fieldset',
      '',
      h('legend', '', 'Lines'),
      toggle('wrap', 'wrap'),
      toggle('layout', 'lay out JSON and logfmt'),
      toggle('source', 'source'),
    ),
    h('fieldset', '', h('legend', '', 'Keyboard'), toggle('keys', 'keys of one character')),
  );
}

export function openTenant() {
  if (access.control) return access.control.openTenant();
  ask({ title: 'Tenant', label: 'Name', hint: 'As in X-Scope-OrgID', value: currentRoute().tenant }, (tenant) => {
    if (/[^!-~]/.test(tenant)) return 'The name of a tenant has only ASCII letters, digits and signs.';
    go({ tenant });
    return undefined;
  });
}

/** The sign-in of a proxy happens in another tab, so that the lines of this one stay. */
export const signIn = () =>
  access.control?.needsToken ? access.control.openSignIn() : open(location.href, '_blank', 'noopener');
