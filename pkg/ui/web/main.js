// Entry of the page: shows the screen that the address names.

import { Api } from './common/api.js';
import { MINUTE } from './common/time.js';
import { Overview } from './overview/overview.js';
import { Alerts } from './page/alerts.js';
import { closeDialog } from './page/dialog.js';
import { closest, fill, h } from './page/dom.js';
import { resolveIdLink } from './page/line-view.js';
import { parseRoute, routeEvents, visit } from './page/route.js';
import { loadSettings } from './page/settings.js';
import { WorkerClient } from './page/worker-client.js';
import { Viewer } from './viewer/viewer.js';

/** @import { Route } from './page/route.js' */

/**
 * The context of a screen. Every navigation makes a new screen, and aborts the signal of the old
 * one.
 * @typedef {{ route: Route, problem: string, api: Api, worker: WorkerClient, alerts: Alerts, signal: AbortSignal }} Screen
 */

const worker = new WorkerClient(new URL('worker.js', import.meta.url), () => {
  lifetime.abort();
  fill(document.body, h('p', 'empty', 'A part of the page could not be loaded. It tries again in a minute.'));
  setTimeout(() => location.reload(), MINUTE);
});
const alerts = new Alerts(worker);
let lifetime = new AbortController();

function show() {
  closeDialog();
  lifetime.abort();
  lifetime = new AbortController();
  worker.close();
  const { route, problem } = parseRoute(location.search);
  // Without the user and password of the address, which `fetch` refuses.
  const api = new Api(location.origin + location.pathname, route.tenant);
  lifetime.signal.addEventListener('abort', () => api.close());
  const screen = new (route.terms ? Viewer : Overview)({
    route,
    problem,
    api,
    worker,
    alerts,
    signal: lifetime.signal,
  });
  fill(document.body, screen.element);
  screen.start();
}

for (const type of ['pointerover', 'pointerdown', 'click']) document.addEventListener(type, resolveIdLink, true);
document.addEventListener('click', (event) => {
  const href = closest(event, 'a:not([target], [download])')?.getAttribute('href');
  if (!href || event.defaultPrevented || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  visit(href);
});
addEventListener('popstate', show);
routeEvents.addEventListener('change', show);
loadSettings();
show();
