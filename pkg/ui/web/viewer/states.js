// The sentence of each state: what is, what it means for the lines, and the one button.

import { MINUTE, now, SECOND } from '../common/time.js';
import { counted, duration, moment, number, rangeName, rate } from '../page/format.js';

/** @import { TimeRange } from '../common/range.js' */
/** @import { Status } from '../window/log-window.js' */
/** @import { TailState } from '../window/tail.js' */

/**
 * @typedef {'Pause' | 'Resume' | 'Start' | 'Try now' | 'Try again' | 'Jump to now' | 'Follow live' | 'Every line'
 *   | 'How to change that' | 'Sign in' | 'Choose a tenant'} Action
 */
/** @typedef {{ style: string, title: string, detail: string, action?: Action }} State */

/** A connection that is back sooner is not mentioned. */
export const CONNECT_GRACE = 300;

/**
 * @param {string} style
 * @param {string} title
 * @param {string} detail
 * @param {Action} [action]
 * @returns {State}
 */
const state = (style, title, detail, action) => ({ style, title, detail, action });

export const CONNECTING = state('', 'Connecting …', '');

/**
 * @param {TailState} failure
 * @param {number} since
 */
export function failureState({ kind, text }, since) {
  switch (kind) {
    case 'lost':
      if (now() - since > MINUTE)
        return state('error', 'The server is gone', `since ${moment(since)}; the lines here stay`, 'Try now');
      return state(
        'warn',
        'Connection lost',
        `${Math.floor((now() - since) / SECOND)} s ago, trying again; lines are kept by the server`,
        'Try now',
      );
    case 'refused':
      return state('error', 'The server says:', text, 'Try now');
    case 'limit':
      return state(
        'warn',
        `${text === '1' ? '1 live view is' : `${text} live views are`} open,`,
        'the limit of this tenant',
        'Try again',
      );
    case 'signed-out':
      return state('warn', 'You are signed out.', 'The lines here stay', 'Sign in');
    case 'no-tenant':
      return state('warn', 'This server needs a tenant.', '', 'Choose a tenant');
    default:
      return null;
  }
}

/**
 * @param {Status} status
 * @param {TimeRange} range
 * @param {boolean} paused
 * @returns {State}
 */
export function stateOf({ feed, failure, total, unseen }, range, paused) {
  const loadFailed =
    failure && (failure.kind === 'lost' ? state('warn', 'Connection lost;', 'trying again') : failureState(failure, 0));
  if (!feed)
    return loadFailed ?? state('', rangeName(range), total === null ? '' : counted(total, 'line'), 'Follow live');
  const { connection, backlog, behind, back, quiet } = feed;
  if (feed.stoppedAt) return state('', 'Stopped', `at ${moment(feed.stoppedAt)}`, 'Start');
  const failed = failureState(connection, feed.downSince) ?? loadFailed;
  if (failed) return failed;
  if (paused) {
    const lines = unseen + feed.waiting + (backlog ?? 0);
    const waiting = lines === 1 ? '1 new line waits' : lines ? `${number(lines)} new lines wait` : 'no new lines yet';
    const isExact = connection.kind === 'open' || connection.kind === 'connecting';
    return state(
      'paused',
      'Paused',
      isExact || !lines ? waiting : `about ${counted(lines, 'new line')}, kept by the server`,
      'Resume',
    );
  }
  if (feed.sampling)
    return state('warn', 'Live,', 'the newest 100 lines each second; the others load when you scroll', 'Every line');
  if (connection.kind === 'blocked')
    return state('warn', 'Live through polling', `every 2 s: ${connection.text}`, 'How to change that');
  if (connection.kind !== 'open' && now() - feed.downSince > CONNECT_GRACE) return CONNECTING;
  if (behind)
    return state(
      '',
      `${duration(behind)} behind`,
      `${backlog ? `${counted(backlog, 'line')} to come; none` : 'no line'} is lost`,
      'Jump to now',
    );
  if (back !== null) {
    return state(
      'live',
      'Back.',
      back === 1
        ? 'The line of the meantime is here'
        : back
          ? `The ${number(back)} lines of the meantime are here`
          : '',
      'Pause',
    );
  }
  const flow = feed.rates.lines ? `${rate(feed.rates.lines)} lines/s` : '';
  return state('live', 'Live', quiet >= MINUTE ? `nothing new for ${duration(quiet)}` : flow, 'Pause');
}
