// Takes screenshots of every view, in both themes and three widths: node tests/screenshots.js FOLDER

import { join } from 'node:path';
import { launch, PHONE, Tab } from './support/browser.js';
import { Server } from './support/server.js';
import { SESSION_VIEWS, VIEWS } from './support/views.js';

const SCREENS = [{ viewport: { width: 1400, height: 900 } }, { viewport: { width: 1000, height: 700 } }, PHONE];

const folder = process.argv[2];
if (!folder) throw new Error('Name the folder for the screenshots.');
const [server, browser] = await Promise.all([new Server({ demo: true }).start(), launch()]);
try {
  for (const screen of SCREENS) {
    for (const colorScheme of /** @type {const} */ (['dark', 'light'])) {
      const tab = await Tab.create(browser, null, { ...screen, colorScheme });
      for (const [name, show] of Object.entries({ ...VIEWS, ...SESSION_VIEWS })) {
        await show(tab, server);
        await tab.page.screenshot({ path: join(folder, `${name}-${colorScheme}-${screen.viewport.width}.png`) });
      }
      await tab.page.close();
    }
  }
} finally {
  await Promise.all([browser.close(), server.close()]);
}
