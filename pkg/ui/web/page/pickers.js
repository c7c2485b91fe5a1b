// Dialogs of every screen: time range, saving a view, display and tenant.

import { access } from './access.js';
import { openDialog, radioGroup } from './dialog.js';
import { button, form, h, setText, textInput } from './dom.js';
import { loadPart, reportUnloaded } from './parts.js';
import { currentRoute, go } from './route.js';
import { changeSettings, settings } from './settings.js';
import { keepView, MAX_SAVED } from './views.js';

/** @import { TimeRange } from '../common/range.js' */

const MAX_NAME_LENGTH = 100;

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
export const field = (label, control) => h('label', 'field', label, control);

/**
 * Asks for one text.
 * @param {{ title: string, label: string, hint: string, value?: string, action?: string }} texts
 * @param {(text: string) => string | undefined} accept returns what is wrong
 */
export function ask({ title, label, hint, value, action = 'Show' }, accept) {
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
    form(submit, field(label, input), why, h('footer', '', hint, h('button', 'button main', action))),
  );
}

/** @param {TimeRange} range */
export function openRange(range) {
  const { href } = location;
  loadPart('time-range', { styles: true }).then(
    (part) => href === location.href && part.openRange(range),
    () => reportUnloaded('Time range'),
  );
}

export function openSaveView() {
  const hint = 'In this browser. The empty search field lists it.';
  ask({ title: 'Save this view', label: 'Name', hint, action: 'Save' }, (name) => {
    if (!name) return 'Give the view a name.';
    if (keepView(name.slice(0, MAX_NAME_LENGTH))) return undefined;
    return `The browser has no room for it, or already keeps ${MAX_SAVED} views. Forget one, or bookmark the address.`;
  });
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
