// Compiled, never run: the declarations describe the source, and allow the usual calls.

import type * as declared from '@tailwater/client';
import * as source from '../src/index.js';

export const library: typeof declared = source;

export async function use(client: declared.LogFleetClient): Promise<bigint | undefined> {
  const stream = await client.startStream({ agentId: 'a', timeout: 300, filters: { level: ['ERROR'] } });
  stream.on('log', (log) => log.metadata.line?.toFixed()).on('ending', (seconds) => seconds.toFixed());
  // @ts-expect-error: there is no such level
  await stream.setFilter({ level: 'LOUD' });
  // @ts-expect-error: there is no such event
  stream.on('line', () => {});
  for await (const { timestamp } of client.tail('{a="b"}')) return timestamp;
}
