// Programs as users write them, each in a process of its own that must end by itself.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { after, describe, it } from 'node:test';
import { promisify } from 'node:util';
import { CONCURRENT } from './support/checks.js';
import { ENV, Server } from './support/server.js';

const server = await Server.start();
const agent = await server.startAgent('edge-01');
agent.write('level=error msg="upstream timed out"');

/**
 * @param {string} program
 * @param {object} env
 */
async function run(program, env) {
  const options = { env: { ...ENV, ...env }, timeout: 60_000 };
  const { stdout, stderr } = await promisify(execFile)(
    process.execPath,
    ['--input-type=module', '-e', program],
    options,
  );
  assert.equal(stderr, '');
  return stdout;
}

describe('examples', CONCURRENT, () => {
  after(() => server.close());

  it('runs the examples of the README', async () => {
    const readme = readFileSync(new URL('README.md', import.meta.resolve('@tailwater/client/package.json')), 'utf8');
    const examples = [...readme.matchAll(/^```js\n(.*?)^```/gms)].map((match) => match[1]);
    const program = examples.join("console.log('---');\n");
    const outputs = (await run(program, { TAILWATER_ADDR: server.url, TAILWATER_TOKEN: server.token })).split('---\n');
    const expected = [
      /^order 17 paid$/m,
      /^\[ERROR\] edge-01: .*timed out/,
      /^\d{19}n shop order 17 paid/,
      /^order 17 paid$.*'shop'/ms,
      /^0 lines dropped/,
      /^order 30 paid/,
      /^404 agent_unknown/,
      /edge-01 is online/,
    ];
    assert.equal(outputs.length, expected.length);
    for (const [index, output] of outputs.entries()) assert.match(output, expected[index]);
  });

  it('runs a program written for LogFleet', async () => {
    const program = `
      import { LogFleetClient } from '@logfleet/client';
      const client = new LogFleetClient({ token: '${server.token}' });
      const stream = await client.startStream({ agentId: '${agent.id}', timeout: 300, filters: { level: ['ERROR'] } });
      stream.on('log', (log) => console.log(log.level, log.message));
      stream.on('ending', (seconds) => console.log(seconds));
      await stream.stop();`;
    await run(program, { TAILWATER_ADDR: server.url });
  });

  it("takes Loki's variables, and sends waiting lines before the process ends", async () => {
    const program = `
      import { TailwaterClient } from '@tailwater/client';
      new TailwaterClient().pusher({ app: 'exit' }, { maxWaitMs: 50 }).log('last words');`;
    await run(program, { LOKI_ADDR: server.url, LOKI_BEARER_TOKEN: server.token });
    assert((await server.client().labelValues('app')).includes('exit'));
  });
});
