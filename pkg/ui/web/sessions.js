// Entry of the screens of sessions and agents. It loads when the address names one of them.

import { Client } from './sessions/client.js';
import { SessionList } from './sessions/list.js';
import { SessionView } from './sessions/view.js';

/** @import { Screen } from './main.js' */

/** @typedef {Screen & { client: Client }} Context */

/** @param {Screen} screen */
export function sessionScreen(screen) {
  const context = { ...screen, client: new Client(screen.api) };
  const { session } = screen.route;
  return session ? new SessionView(context, session) : new SessionList(context);
}
