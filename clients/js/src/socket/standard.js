// A socket over the `WebSocket` of browsers, or over a class like it.

import { aborted, TailwaterError } from '../errors.js';
import { onAbort } from '../time.js';

/** @import { Closure, SocketListener } from './socket.js' */

/**
 * @param {typeof WebSocket} Implementation
 * @param {string} url with `http` or `https`
 * @param {SocketListener} listener
 * @param {AbortSignal} signal
 * @returns {Promise<Closure | undefined>} undefined if the upgrade has failed
 */
export function runStandardSocket(Implementation, url, listener, signal) {
  return new Promise((resolve) => {
    if (signal.aborted) throw aborted();
    const socket = create(Implementation, url.replace(/^http/, 'ws'));
    let isOpen = false;
    /** @param {Closure | undefined} closure */
    const finish = (closure) => {
      socket.onopen = socket.onmessage = socket.onclose = null;
      forget();
      resolve(closure);
    };
    const forget = onAbort(signal, () => {
      finish({ code: 1000, reason: '' });
      socket.close(1000);
    });
    socket.onopen = () => {
      isOpen = true;
      listener.onOpen({ send: (text) => socket.send(text), seesPings: false });
    };
    socket.onmessage = ({ data }) => {
      listener.onActivity();
      if (typeof data === 'string') listener.onText(data);
    };
    // Some implementations send no `close` after a failed upgrade.
    socket.onerror = () => isOpen || finish(undefined);
    socket.onclose = ({ code, reason }) => finish(isOpen ? { code, reason } : undefined);
  });
}

/**
 * @param {typeof WebSocket} Implementation
 * @param {string} url
 */
function create(Implementation, url) {
  try {
    return new Implementation(url);
  } catch (error) {
    // The message may quote the address, and with it a token.
    throw new TailwaterError(`no WebSocket can be created: ${Object(error).name}`, { code: 'unsupported' });
  }
}
