// A scripted server, for answers that the real one gives rarely or never.

import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';

/** @import { IncomingMessage, RequestListener } from 'node:http' */
/** @import { AddressInfo, Socket } from 'node:net' */
/** @import { TestContext } from 'node:test' */

/**
 * @param {number} head the first byte: 0x81 is a whole text
 * @param {string | Buffer} content of less than 64 KiB
 */
export function frame(head, content) {
  const payload = Buffer.from(content);
  const length = payload.length < 126 ? [payload.length] : [126, payload.length >> 8, payload.length & 0xff];
  return Buffer.concat([Buffer.from([head, ...length]), payload]);
}

/** @param {unknown} json */
export const textFrame = (json) => frame(0x81, JSON.stringify(json));

/**
 * @param {TestContext} test
 * @param {object} script
 * @param {RequestListener} [script.request] by default all requests get 404
 * @param {(socket: Socket, request: IncomingMessage, index: number) => void} [script.socket]
 * @param {(socket: Socket) => void} [script.upgrade] answers in place of the handshake
 */
export async function startMock(test, script) {
  const server = createServer(script.request ?? ((_, response) => response.writeHead(404).end()));
  /** @type {Socket[]} */
  const sockets = [];
  server.on('upgrade', (request, /** @type {Socket} */ socket) => {
    const key = `${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
    const accept = createHash('sha1').update(key).digest('base64');
    socket.on('error', () => {}).setNoDelay(true);
    const index = sockets.push(socket) - 1;
    if (script.upgrade) return script.upgrade(socket);

    socket.write(
      `HTTP/1.1 101 \r\nupgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-accept: ${accept}\r\n\r\n`,
    );
    script.socket?.(socket, request, index);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  test.after(() => {
    server.close().closeAllConnections();
    for (const socket of sockets) socket.destroy();
  });
  return `http://127.0.0.1:${/** @type {AddressInfo} */ (server.address()).port}`;
}
