// What `../sessions.js` needs of the state of this page. Its own copies of these modules would
// have their own state.

import { now } from '../common/time.js';
import { access, accessEvents } from './access.js';
import { bindKeys, withCommonCommands } from './commands.js';
import { clock, moment } from './format.js';
import { openTenant, signIn } from './pickers.js';
import { go, hrefOf } from './route.js';
import { settings, settingsEvents } from './settings.js';

export const host = {
  access,
  accessEvents,
  bindKeys,
  clock,
  go,
  hrefOf,
  moment,
  now,
  openTenant,
  settings,
  settingsEvents,
  signIn,
  withCommonCommands,
};
