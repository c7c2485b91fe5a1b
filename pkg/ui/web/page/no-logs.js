// The empty state of a range without any lines.

import { toLogql } from '../common/logql.js';
import { loadSchema } from '../common/schema.js';
import { DAY, HOUR, now, SECOND, toMs, toTs } from '../common/time.js';
import { access, hasTenantChoice } from './access.js';
import { button, h } from './dom.js';
import { moment } from './format.js';
import { openTenant } from './pickers.js';
import { go } from './route.js';
import { serverFlags, serverOf } from './server-flags.js';

/** @import { Api } from '../common/api.js' */

/** Within the server's default `max_query_length`. */
const LOOKBACK = 29 * DAY;

/** @param {Api} api */
async function newestTime(api) {
  const [start, end] = [toTs(now() - LOOKBACK), toTs(now() + HOUR)];
  const query = toLogql([], await loadSchema(api, start, end, []));
  const [line] = (await api.lines({ query, start, end, limit: 1, direction: 'backward' })).lines;
  return line ? toMs(line.ts) : 0;
}

/**
 * Leads to the newest stored line, or tells how to send some.
 * @param {Api} api
 */
export async function explainNoLogs(api) {
  const newest = await newestTime(api).catch(() => null);
  if (newest === null) return [h('h2', '', 'No lines in this range')];
  if (newest) {
    const to = (Math.floor(newest / SECOND) + 1) * SECOND;
    return [
      h('h2', '', 'No lines in this range'),
      h('p', '', `The newest line is from ${moment(newest)}.`),
      button('', () => go({ from: to - HOUR, to }), 'Show the hour before it'),
    ];
  }
  const { control } = access;
  await control?.identify();
  const otherTenant = hasTenantChoice() && button('', openTenant, 'Choose another tenant');
  if (control?.limits) return [h('h2', '', 'No logs are visible to your role'), otherTenant];
  if (control && !control.mayPush) return [h('h2', '', 'No logs have arrived yet'), otherTenant];
  return [
    h('h2', '', 'No logs have arrived yet'),
    h(
      'p',
      '',
      'Send a file, or point Promtail, Alloy or Vector at ',
      h('code', '', `${serverOf(api)}/loki/api/v1/push`),
    ),
    h('pre', '', `tailwater push${serverFlags(api)} --label app=shop --multiline FILE`),
    otherTenant,
  ];
}
