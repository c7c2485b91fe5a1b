import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { json } from 'node:stream/consumers';
import { it } from 'node:test';
import { CONCURRENT } from './support/checks.js';
import { startMock } from './support/mock.js';
import { ENV, Server } from './support/server.js';

const LINES = 12_000;
const LIBRARY = import.meta.resolve('@tailwater/client/package.json');
const PAGE = `<!doctype html>
<script type="importmap">{"imports":{"@tailwater/client":"/src/index.js"}}</script>
<script>onerror = (text) => fetch('/result', { method: 'POST', body: JSON.stringify(String(text)) })</script>
<script type="module" src="/page.js" onerror="window.onerror('the modules cannot be loaded')"></script>`;
const FLAGS = [
  '--headless',
  // The sandbox does not start as root or in most containers.
  '--no-sandbox',
  '--disable-gpu',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-dev-shm-usage',
  '--no-first-run',
  '--no-proxy-server',
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
];

function findChromium() {
  const folders = (process.env.PATH ?? '').split(delimiter);
  const names = ['chromium-headless-shell', 'chromium', 'chromium-browser', 'google-chrome'];
  const found = process.env.CHROMIUM ?? names.flatMap((name) => folders.map((at) => join(at, name))).find(existsSync);
  return found ?? assert.fail('Chromium is not on the PATH. Install it, or set CHROMIUM.');
}

it('works in Chromium, from another origin', CONCURRENT, async (test) => {
  const chromium = findChromium();
  /** @type {(result: unknown) => void} */
  let report;
  const result = new Promise((resolve) => {
    report = resolve;
  });
  const origin = await startMock(test, {
    async request(request, response) {
      const path = request.url ?? '';
      /** @param {URL} file */
      const sendScript = (file) => response.setHeader('content-type', 'text/javascript').end(readFileSync(file));
      if (path === '/') response.setHeader('content-type', 'text/html').end(PAGE);
      else if (path === '/settings')
        response.end(JSON.stringify({ url: server.url, token: server.token, lines: LINES }));
      else if (path === '/page.js') sendScript(new URL('support/page.js', import.meta.url));
      else if (/^\/src\/[\w/]+\.js$/.test(path)) sendScript(new URL(`.${path}`, LIBRARY));
      else if (path === '/result') report(await json(request));
      else response.writeHead(404).end();
    },
  });
  const server = await Server.start({ config: { server: { allowed_origins: [origin] } } });
  const browser = spawn(chromium, [...FLAGS, `--user-data-dir=${join(server.folder, 'profile')}`, origin], {
    // A process group of its own, so that its children end with it.
    detached: true,
    stdio: 'ignore',
    env: { ...ENV, HOME: server.folder, TMPDIR: server.folder },
  });
  const exit = once(browser, 'exit');
  test.after(async () => {
    if (browser.pid && browser.exitCode === null) process.kill(-browser.pid, 'SIGKILL');
    await exit;
    await server.close();
  });
  assert.deepEqual(await Promise.race([result, exit.then(() => 'Chromium has ended')]), [
    { inOrder: LINES, sockets: true, showsToken: false },
    [400, true],
    ['second', 'stopped', 'second'],
    'stopped',
  ]);
});
