// Changing a rule from the list: muting, editing and deleting.

import { parseDuration, SECOND } from '../common/time.js';
import { openDialog, openMenu } from '../page/dialog.js';
import { button, form, h, setText } from '../page/dom.js';
import { counted } from '../page/format.js';
import { deleteGroup, loadGroup, mute, reasonOf, saveGroup, unmute } from './client.js';
import { MIN_WINDOW, NAMESPACE, yamlText } from './draft.js';
import { expressionOf } from './expression.js';
import { openRuleForm } from './form.js';
import { typedSubject } from './subject.js';

/** @import { Api } from '../common/api.js' */
/** @import { Group, Rule } from '../page/rule-states.js' */

/**
 * `onChange` gets a sentence that says what has happened.
 * @typedef {{ api: Api, onChange: (text: string) => unknown, onFailure: (text: string) => unknown }} Host
 */

const MUTE_LENGTHS = { '30m': '30 minutes', '2h': '2 hours', '8h': '8 hours', '1d': '1 day', '7d': '7 days' };
/** The key with all lines of its value. */
const GROUP_NAME = /^["']?name["']?\s*:.*\n(?:[ \t].*\n)*/m;
/** Keys of a group that the form would lose. */
const FURTHER_KEYS = /^(limit|query_offset|labels):/m;

/** @param {Group} group */
const placeOf = ({ file, name }) => ({ namespace: file, group: name });

/**
 * @param {Host} host
 * @param {Promise<unknown>} request
 * @param {string} done
 */
const report = ({ onChange, onFailure }, request, done) =>
  request.then(
    () => onChange(done),
    (error) => onFailure(reasonOf(error)),
  );

/**
 * @param {Host} host
 * @param {HTMLElement} anchor
 * @param {Rule} rule
 */
export function openMute(host, anchor, { name, mutedUntil }) {
  const lengths = Object.entries(MUTE_LENGTHS).map(([length, title]) => ({
    name: `For ${title}`,
    run: () => report(host, mute(host.api, name, length), `Muted “${name}” for ${title}`),
  }));
  const end = { name: 'Unmute', run: () => report(host, unmute(host.api, name), `Unmuted “${name}”`) };
  openMenu(anchor, mutedUntil ? [[end], lengths] : [lengths]);
}

/**
 * The name is not part of the text, so that saving cannot replace another group.
 * @param {Host} host
 * @param {Group} group
 * @param {string} seen
 */
function openYaml({ api, onChange }, group, seen) {
  const area = h('textarea', { class: 'input', rows: 18, 'aria-label': 'YAML', spellcheck: 'false', autofocus: true });
  const why = h('p', { class: 'why', role: 'alert' });
  area.defaultValue = seen.replace(GROUP_NAME, '');
  area.addEventListener('input', () => setText(why, ''));
  const submit = async () => {
    const text = area.value.replace(/\n?$/, '\n');
    if (GROUP_NAME.test(text)) return setText(why, 'Remove the key “name”: a group cannot be renamed.');
    if (!/^["']?rules["']?\s*:/m.test(text))
      return setText(why, 'A group needs the key “rules” at the start of a line.');

    try {
      // At the end, the name leaves the line numbers of errors as they are.
      await saveGroup(api, placeOf(group), { seen, yaml: `${text}name: ${yamlText(group.name)}\n` });
      dialog.close();
      onChange(`Saved the group “${group.name}”`);
    } catch (error) {
      setText(why, reasonOf(error));
    }
  };
  const footer = h('footer', '', h('p', '', `In the namespace ${group.file}`), h('button', 'button main', 'Save'));
  const dialog = openDialog(`Edit the group “${group.name}”`, 'wide editing', form(submit, area, why, footer));
}

/**
 * Opens the form for a rule that it could have made, and else the YAML of its group.
 * @param {Host} host
 * @param {Group} group
 * @param {Rule} rule
 */
export async function openEdit(host, group, rule) {
  const seen = await loadGroup(host.api, placeOf(group)).catch((error) => void host.onFailure(reasonOf(error)));
  if (seen === undefined || host.api.closed) return;
  if (seen === null) return host.onFailure('This group has been deleted.');

  const subject = typedSubject(expressionOf(rule));
  const editYaml = () => openYaml(host, group, seen);
  const isOwn = group.file === NAMESPACE && group.rules.length === 1 && rule.type === 'alerting';
  const hasPlainLabels = Object.values(rule.labels).every((value) => !/\{\{|\n/.test(value));
  const isPlain = hasPlainLabels && !FURTHER_KEYS.test(seen) && group.interval * SECOND >= MIN_WINDOW;
  if (!isOwn || !isPlain || !subject.condition || !isCurrent(rule, seen)) return editYaml();

  const draft = {
    group: group.name,
    interval: group.interval * SECOND,
    name: rule.name,
    expr: expressionOf(rule),
    pendingFor: (rule.duration ?? 0) * SECOND,
    keepFiringFor: (rule.keepFiringFor ?? 0) * SECOND,
    labels: rule.labels,
    annotations: rule.annotations ?? {},
  };
  openRuleForm(host.api, subject, { draft, seen, editYaml, onSaved: () => host.onChange('Saved the rule') });
}

/**
 * False if the stored group is not the one that runs yet, so that the form would undo a change.
 * Quoting and folding change only signs, so letters and digits are compared.
 * @param {Rule} rule
 * @param {string} yaml
 */
function isCurrent(rule, yaml) {
  const letters = (/** @type {string} */ text) => text.replace(/[^\p{L}\d<>]/gu, '');
  const stored = letters(yaml);
  const texts = [rule.name, ...Object.values(rule.labels), ...Object.values(rule.annotations ?? {})];
  const hasOneRule = yaml.match(/^\s*(- )?expr:/gm)?.length === 1;
  const hasExpression = stored
    .split(letters(expressionOf(rule)))
    .slice(1)
    .some((rest) => !/^\d/.test(rest));
  const hasDuration = parseDuration(/^\s+for: (\w+)$/m.exec(yaml)?.[1] ?? '0s') === (rule.duration ?? 0) * SECOND;
  return hasOneRule && hasExpression && hasDuration && texts.every((text) => stored.includes(letters(text)));
}

/**
 * @param {Host} host
 * @param {Group} group
 */
export function confirmDelete(host, group) {
  const isOne = group.rules.length === 1;
  const name = isOne ? `“${group.rules[0].name}”` : `the group “${group.name}”`;
  const remove = () => {
    dialog.close();
    report(host, deleteGroup(host.api, placeOf(group)), `Deleted ${name}`);
  };
  const consequence = isOne
    ? 'The rule is removed, and its alerts are resolved.'
    : `This removes all its ${counted(group.rules.length, 'rule')}. To remove one of them, edit the group.`;
  const keep = button({ class: 'button edged', autofocus: true }, () => dialog.close(), 'Cancel');
  const footer = h('footer', '', keep, button('button main', remove, 'Delete'));
  const dialog = openDialog(`Delete ${name}?`, 'medium', h('p', '', consequence), footer);
}
