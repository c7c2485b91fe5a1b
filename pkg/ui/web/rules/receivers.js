// The receivers of a server, and how to add one.

import { openDialog } from '../page/dialog.js';
import { h } from '../page/dom.js';
import { writeLabels } from './draft.js';

/** @import { States } from '../page/rule-states.js' */

const EXAMPLE = ['ruler:', '  receivers:', '    - name: oncall', '      slack_url: https://hooks.slack.com/services/…'];

export const receiversHelp = () => [
  h('p', '', 'Define receivers in the server configuration, then restart the server:'),
  h('pre', '', EXAMPLE.join('\n')),
  h('p', '', 'For a webhook, use webhook_url instead. For Alertmanager, set ruler.alertmanager_url.'),
];

/** @param {States} states */
export function openReceivers({ receivers = [], receiverLabels = {} }) {
  const rows = receivers.map((name) => {
    const needed = Object.hasOwn(receiverLabels, name) && writeLabels(receiverLabels[name]);
    return h('li', '', h('b', '', name), needed && ` gets the alerts with ${needed}`);
  });
  openDialog(
    'Receivers',
    'broad receivers',
    rows.length
      ? h('ul', '', ...rows)
      : h('p', 'warnings', 'No receivers are configured, so alerts show only in the web UI.'),
    ...receiversHelp(),
  );
}
