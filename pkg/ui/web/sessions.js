// Entry of the screens of sessions and agents. It loads when the address names one of them.
//
// This entry is linked apart from `main.js`, with copies of what it imports. What depends on the
// state of the page, such as its settings, its clock and its navigation, comes from the `Host`.

import { Client } from './sessions/client.js';
import { SessionList } from './sessions/list.js';
import { SessionView } from './sessions/view.js';

/** @import { Screen } from './main.js' */

/** @typedef {typeof import('./page/host.js').host} Host */
/** @typedef {Screen & { host: Host, client: Client }} Context */

/**
 * @param {Screen} screen
 * @param {Host} host
 */
export function sessionScreen(screen, host) {
  const context = { ...screen, host, client: new Client(screen.api) };
  const { session } = screen.route;
  return session ? new SessionView(context, session) : new SessionList(context);
}
