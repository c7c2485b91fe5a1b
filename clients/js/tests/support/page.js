// The part of the browser test that runs in the page. It posts what it saw.

import { TailwaterClient } from '@tailwater/client';

const { url, token, lines } = await (await fetch('/settings')).json();
const client = new TailwaterClient({ url, token });

/** @param {() => unknown} condition */
async function until(condition) {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 20));
}

/** Takes nothing until the library has closed the socket for lack of room. */
async function slowTail() {
  /** @type {WebSocket[]} */
  const sockets = [];
  class Watched extends WebSocket {
    /** @param {string | URL} address */
    constructor(address) {
      super(address);
      sockets.push(this);
    }
  }
  const tail = new TailwaterClient({ url, token, WebSocket: Watched }).tail('{app="slow"}');
  await until(() => tail.resumeToken);
  const pusher = client.pusher({ app: 'slow' });
  for (let number = 0; number < lines; number++) pusher.log(String(number));
  await pusher.close();
  await until(() => sockets[0].readyState > WebSocket.OPEN);
  let inOrder = 0;
  for await (const { line } of tail) if (line !== String(inOrder) || ++inOrder === lines) break;
  return { inOrder, sockets: sockets.length > 1, showsToken: sockets.some((socket) => socket.url.includes(token)) };
}

async function refusedTail() {
  const error = await new Promise((resolve) => client.tail('{app=').on('error', resolve));
  return [error.status, error.message.includes('parse error')];
}

async function session() {
  const stream = await client.startStream({ selector: '{app="page"}', filters: { pattern: 'first' } });
  await stream.setFilter({ pattern: 'second' });
  await client.push({ app: 'page' }, ['first', 'second']);
  /** @type {string[]} */
  const seen = [];
  stream.on('end', (reason) => seen.push(reason));
  for await (const { message } of stream) {
    seen.push(message);
    await stream.stop();
  }
  for await (const { line } of client.query('{app="page"}', { limit: 1 })) seen.push(line);
  return seen;
}

/** The session ends before its socket opens, so the upgrade gets a 410 that the page cannot see. */
async function endedSession() {
  const { session } = await client.startStream({ selector: '{app="none"}' });
  /** @type {typeof fetch} */
  const stopping = async (address, options) => {
    if (String(address).endsWith('/ticket')) await (await client.joinStream(session.id)).stop();
    return fetch(address, options);
  };
  const stream = await new TailwaterClient({ url, token, fetch: stopping }).joinStream(session.id);
  return new Promise((resolve) => stream.on('end', resolve));
}

const result = await Promise.all([slowTail(), refusedTail(), session(), endedSession()]).catch((error) => error.stack);
await fetch('/result', { method: 'POST', body: JSON.stringify(result) });
