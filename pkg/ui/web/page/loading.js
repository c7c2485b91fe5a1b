// Progress of a server that `tailwater open` is still filling, and the new start of the screen at
// its end.

import { SECOND, sleep } from '../common/time.js';
import { h, setText } from './dom.js';
import { currentRoute, hrefOf, parseRoute, routeEvents } from './route.js';

const POLL_INTERVAL = SECOND / 2;

const element = h('p', { class: 'banner warn loading', role: 'status' });
let isWatching = false;

/** @returns {Promise<{ view: string, progress: string | null } | null>} null if the server is gone */
async function load() {
  const response = await fetch(`${location.origin}${location.pathname}loading`, { cache: 'no-store' }).catch(
    () => null,
  );
  return response?.ok ? response.json().catch(() => null) : null;
}

/** @param {string} view */
function rangeOf(view) {
  const { from, to } = parseRoute(view).route;
  return { from, to };
}

/** Shows the progress until loading ends. */
export async function watchLoading() {
  if (isWatching) return;
  isWatching = true;

  let state = await load();
  const opened = currentRoute();
  const estimate = state && rangeOf(state.view);
  while (state?.progress) {
    setText(element, state.progress);
    if (!element.isConnected) document.body.append(element);
    await sleep(POLL_INTERVAL);
    state = await load();
  }

  // A new screen would take away a dialog, or a text that is being typed.
  element.remove();
  while (document.querySelector('dialog[open], input:focus:not(:placeholder-shown)')) await sleep(POLL_INTERVAL);
  isWatching = false;
  if (!state) return;

  routeEvents.dispatchEvent(new Event('leave'));
  const { from, to, line } = currentRoute();
  const isEstimate = [opened, estimate].some((range) => range?.from === from && range?.to === to);
  if (isEstimate) history.replaceState(history.state, '', hrefOf({ ...rangeOf(state.view), line }));
  routeEvents.dispatchEvent(new Event('change'));
}
