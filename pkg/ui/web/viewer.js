// Entry of the log viewer. A link to lines loads it at once, and the first screen when it is idle.

import { Viewer } from './viewer/viewer.js';

/** @import { Screen } from './main.js' */

/** @param {Screen} screen */
export const viewerScreen = (screen) => new Viewer(screen);
