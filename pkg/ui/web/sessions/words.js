// The words for sessions, filters and losses.

import { counted } from '../page/format.js';

/** @import { Filter, Session } from './client.js' */

/** The levels that a filter can begin at. */
export const THRESHOLDS = new Map([
  ['debug', 'debug and worse'],
  ['info', 'info and worse'],
  ['warn', 'warnings and worse'],
  ['error', 'errors and worse'],
]);

const LOSS_REASONS = new Map([
  ['agent_buffer', 'the agent read faster than it could send'],
  ['agent_restarted', 'the agent restarted before it had sent them'],
  ['refused', 'the limits of the server refused them'],
  ['history_incomplete', 'the history does not reach back as far as asked'],
  ['not_requested', 'nobody had this filter while you were away'],
  ['session_ended', 'the session ended while they were waiting'],
  ['log_trimmed', 'trimmed before they could be read'],
  ['log_away', 'their log node did not answer'],
  ['log_gone', 'their log is gone'],
  ['log_unavailable', 'their log could not be read'],
]);

/** By the status of a session. */
export const END_REASONS = new Map([
  ['stopped', 'It was stopped'],
  ['expired', 'Its time ran out'],
  ['revoked', 'The token of its owner was revoked or has expired'],
]);

/**
 * Lines may have line breaks and tabs. In a name or a reason they are codes, like other controls.
 * @param {string} text
 */
export const oneLine = (text) => text.replaceAll('\n', '\\x0a').replaceAll('\t', '\\x09');

/** @param {Session} session */
export const subjectOf = (session) => oneLine(session.agent_name ?? session.selector ?? 'A selector');

/**
 * `4:05`
 * @param {number} ms
 */
export function countdown(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`;
}

/** @param {Filter} filter */
export const sourcesOf = ({ source, sources }) => (source ? [source] : (sources ?? []));

/** @param {Filter} filter */
export function levelText({ level }) {
  if (!level?.length) return '';
  if (typeof level !== 'string') return `only ${level.join(', ').toLowerCase()}`;
  return THRESHOLDS.get(level.toLowerCase()) ?? `${level.toLowerCase()} and worse`;
}

/**
 * '' for all lines.
 * @param {Filter} filter
 */
export function filterText(filter) {
  const [{ pattern, regex }, sources] = [filter, sourcesOf(filter).join(' or ')];
  const parts = [levelText(filter), sources && `source ${sources}`, pattern && `with “${pattern}”`];
  return oneLine([...parts, regex && `matching /${regex}/`].filter(Boolean).join(', '));
}

/**
 * @param {number | undefined} count
 * @param {string} reason
 */
export function lossText(count, reason) {
  const subject = count ? `${counted(count, 'line')} ${count === 1 ? 'is' : 'are'}` : 'Lines are';
  return `${subject} missing: ${LOSS_REASONS.get(reason) ?? oneLine(reason)}`;
}
