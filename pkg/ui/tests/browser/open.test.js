// The page of `tailwater open`, while files load and afterwards.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { eventually, launch, Tab } from '../support/browser.js';
import { BINARY } from '../support/server.js';

const browser = await launch();
after(() => browser.close());

test('counts are marked until loading ends, and then cover the whole range', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'tailwater-'));
  writeFileSync(join(folder, 'app.log'), '2020-03-04T05:06:07Z INFO first\n');
  const command = spawn(BINARY, ['open', '--web', 'app.log', '-'], { cwd: folder });
  t.after(() => {
    command.kill();
    rmSync(folder, { recursive: true });
  });
  let messages = '';
  command.stderr.on('data', (text) => {
    messages += text;
  });
  const address = await eventually(() => /Web UI: +(\S+)\n/.exec(messages)?.[1] ?? assert.fail(messages));

  const tab = await Tab.create(browser, t);
  await tab.page.goto(address);
  await tab.sees('.log .line', /first/);
  await tab.sees('.banner.loading', /1 line\. Counts are incomplete/);
  await tab.sees('.banners', /still loading/);

  command.stdin.end('2020-03-01T00:00:00Z ERROR earlier\n');
  await tab.sees('.log .line', /earlier[\s\S]*first/);
  assert.doesNotMatch(await tab.text('.banner'), /loading/i);
  assert.match(tab.page.url(), /from=2020-03-01T00:00:00.000Z&to=2020-03-04T05:06:08.000Z/);
});
