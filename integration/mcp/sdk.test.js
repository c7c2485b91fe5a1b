// The tools, with the SDK for TypeScript as the client.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { after, test } from 'node:test';
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client';
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio';

const binary = process.env.TAILWATER_BIN ?? 'tailwater';
const folder = mkdtempSync(`${tmpdir()}/tailwater-`);
const server = spawn(binary, ['serve', '--log-level=error', `--data-dir=${folder}`, '--http-listen=127.0.0.1:0']);
after(async () => {
  server.kill();
  await once(server, 'exit');
  rmSync(folder, { recursive: true });
});

/**
 * Returns the first group of the first match.
 * @param {RegExp} pattern
 * @param {string} text
 */
function find(pattern, text) {
  const found = pattern.exec(text)?.[1];
  assert.ok(found, `no ${pattern} in:\n${text}`);
  return found;
}

/**
 * @param {Client} client
 * @param {string} name
 * @param {Record<string, unknown>} args
 */
async function ask(client, name, args = {}) {
  const { content, isError } = await client.callTool({ name, arguments: args });
  assert.ok(content[0]?.type === 'text' && !isError, JSON.stringify(content));
  return content[0].text;
}

/**
 * Looks for the cause of a rise of errors. It knows nothing but what the answers say.
 * @param {Client} client
 */
async function investigate(client) {
  const overview = await ask(client, 'overview');
  const comparison = await ask(client, 'compare', { at: find(/call compare with at=(\S+)/, overview) });

  const id = find(/^\| .*: error ".*\n\| {3}first .* trace_id=(\w+)/m, comparison);
  const timeline = await ask(client, 'request', { id });
  const service = find(/^\| \S+ (?:warn|error) ([\w-]+)/m, timeline);

  const shape = find(new RegExp(`^\\| .*: \\S+ (".*")\\n\\|   first \\S+ ${service}: `, 'm'), comparison);
  const lines = await ask(client, 'search', { query: `service_name=${service} detected_shape=${shape}` });
  return [overview, comparison, timeline, lines];
}

const url = `http://${find(/http=(\S+)/, String(await once(server.stderr, 'data')))}`;
const cause = execFileSync('python3', ['incident.py', url], { encoding: 'utf8' }).trim();
const transports = {
  stdio: () => new StdioClientTransport({ command: binary, args: ['mcp', '--addr', url] }),
  http: () => new StreamableHTTPClientTransport(new URL(`${url}/mcp`)),
};

for (const [name, transport] of Object.entries(transports)) {
  for (const mode of /** @type {const} */ (['legacy', 'auto'])) {
    test(`all tools answer over ${name}, negotiated as ${mode}`, async (t) => {
      const client = new Client({ name: 'test', version: '1' }, { versionNegotiation: { mode } });
      await client.connect(transport());
      t.after(() => client.close());

      const { tools } = await client.listTools();
      assert.equal(tools.filter((tool) => tool.annotations?.readOnlyHint).length, 9);

      const answers = await investigate(client);
      assert.ok(answers.at(-1)?.includes(cause), answers.at(-1));
      assert.ok(answers.length <= 6 && Buffer.byteLength(answers.join('')) <= 30_000);

      assert.match(await ask(client, 'fields', { query: 'service_name=checkout' }), /^\| user \(number, /m);
      assert.match(await ask(client, 'measure', { query: 'service_name=gateway', by: 'status' }), /: status=502$/m);

      const mark = find(/^Mark: (\S+)$/m, await ask(client, 'mark'));
      const waiting = ask(client, 'wait', { query: 'deployed', after: mark });
      execFileSync(binary, ['push', '--addr', url, '--label', 'app=ci'], { input: 'deployed\n', stdio: 'pipe' });
      assert.match(await waiting, /^Arrived: 1 matching line/m);
      assert.match(await ask(client, 'since', { after: mark }), /: deployed$/m);
    });
  }
}
