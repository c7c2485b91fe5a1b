// The words for a rule that cannot tell, or is about to fire.

import { now, SECOND } from '../common/time.js';
import { moment } from '../page/format.js';
import { sinceOf } from '../page/rule-states.js';
import { lengthName } from './expression.js';

/** @import { Entry } from './row.js' */

/**
 * The sentence that says why a rule cannot tell, or when it will fire; else ''.
 * @param {Entry} entry
 * @param {boolean} isStale the server has not answered since
 */
export function causeOf({ rule, group, verdict }, isStale) {
  const { health, incomplete, lastError = '', lastEvaluation, duration = 0, state } = rule;
  const held = state === 'firing' || state === 'pending' ? ' Its alerts are held.' : '';
  const reason = lastError.replace(/\.?$/, '.');
  if (health === 'err') return `${incomplete ? 'Data is incomplete' : 'The rule cannot run'}: ${reason}${held}`;
  // A line can start an alert before the first turn.
  if (health !== 'ok' && verdict === 'firing') return '';
  if (health !== 'ok') return `It has not been checked yet. Checks come every ${lengthName(group.interval * SECOND)}.`;
  if (verdict === 'unknown')
    return `${isStale ? 'Its last known check was' : 'It was last checked'} at ${moment(Date.parse(lastEvaluation))}.`;

  const firesAt = sinceOf(rule, 'pending') + duration * SECOND;
  if (verdict !== 'pending' || firesAt === Infinity) return rule.warning ? `Warning: ${rule.warning}.` : '';
  return firesAt > now() ? `Fires at ${moment(firesAt)} if it stays.` : 'Fires at its next check if it stays.';
}
