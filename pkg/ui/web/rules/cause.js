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
  const held = state === 'firing' || state === 'pending' ? ' Its alerts keep their state.' : '';
  const reason = lastError.replace(/\.?$/, '.');
  if (health === 'err') return `${incomplete ? 'Data is incomplete' : 'Evaluation failed'}: ${reason}${held}`;
  // A line can start an alert before the first turn.
  if (health !== 'ok' && verdict === 'firing') return '';
  if (health !== 'ok') return `Not evaluated yet. The rule runs every ${lengthName(group.interval * SECOND)}.`;
  if (verdict === 'unknown')
    return `${isStale ? 'Last known evaluation' : 'Last evaluated'} at ${moment(Date.parse(lastEvaluation))}.`;

  const firesAt = sinceOf(rule, 'pending') + duration * SECOND;
  if (verdict !== 'pending' || firesAt === Infinity) return rule.warning ? `Warning: ${rule.warning}.` : '';
  return firesAt > now()
    ? `Fires at ${moment(firesAt)} if the condition holds.`
    : 'Fires at the next evaluation if the condition holds.';
}
