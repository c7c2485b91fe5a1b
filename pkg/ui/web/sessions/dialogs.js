// Starting, extending and stopping a session.

import { HOUR, MINUTE, SECOND } from '../common/time.js';
import { closeDialog, openDialog, openMenu } from '../page/dialog.js';
import { button, form, h, setText, textInput } from '../page/dom.js';
import { counted, duration } from '../page/format.js';
import { go } from '../page/route.js';
import { problemOf } from './client.js';
import { FilterFields } from './filter-fields.js';
import { oneLine, subjectOf } from './words.js';

/** @import { Context } from '../sessions.js' */
/** @import { Filter, Session } from './client.js' */

/**
 * Without an agent, the dialog asks for a selector.
 * @typedef {object} Draft
 * @property {{ id: string, name: string, isOffline?: boolean, sources?: string[] }} [agent]
 * @property {string} [selector]
 * @property {Filter} [filters]
 * @property {string} [reason]
 */

const TIMEOUTS = [MINUTE, 5 * MINUTE, 15 * MINUTE, 30 * MINUTE, HOUR];
const HISTORIES = [MINUTE, 5 * MINUTE, 15 * MINUTE];

/**
 * @param {string} label
 * @param {HTMLElement} control
 */
const field = (label, control) => h('label', 'field', label, control);

/**
 * A choice of seconds. The first option leaves the field out of the request.
 * @param {string} label
 * @param {string} first
 * @param {number[]} times
 */
const timeChoice = (label, first, times) =>
  h(
    'select',
    { class: 'input', 'aria-label': label },
    h('option', { value: '' }, first),
    ...times.map((ms) => h('option', { value: ms / SECOND }, duration(ms))),
  );

/**
 * @param {Context} context
 * @param {Draft} draft
 */
export function openStart({ client }, { agent, selector: given, filters, reason: givenReason }) {
  const fields = new FilterFields(filters ?? {});
  for (const source of agent?.sources ?? []) fields.suggest(source);
  fields.level.autofocus = Boolean(agent);
  const selector = textInput({ class: 'input', value: given, placeholder: '{app="shop"}', autofocus: true });
  selector.required = true;
  const timeout = timeChoice('Timeout', 'Server default', TIMEOUTS);
  const history = timeChoice('History', 'None', HISTORIES);
  const reason = textInput({ class: 'input', value: givenReason, placeholder: 'Purpose or ticket ID' });
  const wait = h('input', { type: 'checkbox', checked: agent?.isOffline });
  const why = h('p', { class: 'why', role: 'alert' });
  let isBusy = false;
  const submit = async () => {
    if (isBusy) return;
    isBusy = true;
    setText(why, '');
    try {
      const { id } = await client.change('start', {
        ...(agent ? { agent_id: agent.id, wait: wait.checked } : { selector: selector.value.trim() }),
        filters: fields.get(),
        timeout_seconds: Number(timeout.value) || undefined,
        history_seconds: Number(history.value) || undefined,
        reason: reason.value.trim() || undefined,
      });
      go({ session: id });
    } catch (error) {
      setText(why, oneLine(problemOf(error).text));
    }
    isBusy = false;
  };
  openDialog(
    agent ? `Start a session on ${oneLine(agent.name)}` : 'Start a session on a selector',
    'medium start',
    form(
      submit,
      !agent && field('Selector', selector),
      field('Level', fields.level),
      field('Source', fields.source),
      fields.suggestions,
      h('div', 'with-tick', field('Pattern', fields.pattern), fields.regex),
      field('Timeout', timeout),
      field('History', history),
      field('Reason', reason),
      agent && h('label', 'tick', wait, 'Wait for the agent if it is offline'),
      why,
      h('footer', '', 'Others can see and join it.', h('button', 'button main', 'Start')),
    ),
  );
}

/**
 * The server counts from now, so only times that move the end later are offered.
 * @param {HTMLElement} anchor
 * @param {number} left milliseconds
 * @param {(seconds: number) => unknown} extend
 */
export function openExtend(anchor, left, extend) {
  const times = TIMEOUTS.filter((ms) => ms > left || ms === HOUR);
  openMenu(anchor, [times.map((ms) => ({ name: `End ${duration(ms)} from now`, run: () => extend(ms / SECOND) }))]);
}

/**
 * Asks first if that would cut somebody else off.
 * @param {Session} session
 * @param {number} others its viewers without this page
 * @param {() => unknown} stop
 */
export function confirmStop(session, others, stop) {
  if (others < 1) return void stop();
  const confirm = () => {
    closeDialog();
    stop();
  };
  openDialog(
    'Stop the session?',
    '',
    h('p', '', `The session on ${subjectOf(session)} also ends for ${counted(others, 'other viewer')}.`),
    h('footer', '', h('span'), button({ class: 'button main', autofocus: true }, confirm, 'Stop for everybody')),
  );
}
