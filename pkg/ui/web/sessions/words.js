// The words for sessions, filters and losses.

import { counted } from '../page/format.js';

/** @import { Filter, Session } from './client.js' */

/** The levels that a filter can begin at. */
export const THRESHOLDS = new Map([
  ['debug', 'debug and above'],
  ['info', 'info and above'],
  ['warn', 'warnings and above'],
  ['error', 'errors and above'],
]);

const LOSS_REASONS = new Map([
  ['agent_buffer', 'the agent read faster than it could send'],
  ['agent_restarted', 'the agent restarted before it had sent them'],
  ['refused', 'rejected by server limits'],
  ['history_incomplete', 'the history is shorter than requested'],
  ['not_requested', 'no viewer had this filter while you were disconnected'],
  ['session_ended', 'the session ended while they were queued'],
  ['log_trimmed', 'trimmed before they could be read'],
  ['log_away', 'their ingester was unreachable'],
  ['log_gone', 'their WAL no longer exists'],
  ['log_unavailable', 'their WAL could not be read'],
]);

/** By the status of a session. */
export const END_REASONS = new Map([
  ['stopped', 'It was stopped'],
  ['expired', 'It timed out'],
  ['revoked', 'The owner’s token was revoked or has expired'],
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
  return THRESHOLDS.get(level.toLowerCase()) ?? `${level.toLowerCase()} and above`;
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
