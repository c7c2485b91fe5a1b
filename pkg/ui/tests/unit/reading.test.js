// Magnitudes, trace IDs, the layout in links, and the filters of the Kubernetes tree.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { chooseAttributes } from '../../web/common/attribute-search.js';
import { attributeNames } from '../../web/common/attributes.js';
import { parseFilter, writeFilter } from '../../web/common/filter.js';
import { Line } from '../../web/common/line.js';
import { magnitudeOf, operandOf } from '../../web/common/magnitude.js';
import { parseRoute } from '../../web/page/route.js';
import { buildTree, termsOf } from '../../web/pods/nodes.js';
import { traceIdOf } from '../../web/window/trace-id.js';

const TRACE = '4bf92f3577b34da6a3ce929d0e0e4736';

test('numbers, durations and sizes have magnitudes', () => {
  const values = ['-1.5', '1e3', '250ms', '1m30s', '2 kB', '1KiB', '7B', '', '12 apples', '0x10'];
  assert.deepEqual(values.map(magnitudeOf), [-1.5, 1000, 0.25, 90, 2000, 1024, 7, Number.NaN, Number.NaN, Number.NaN]);
  assert.deepEqual(['1e-3', '2 kB', '1m30s'].map(operandOf), ['0.001', '2kB', '1m30s']);
});

test('only the IDs of traces lead to a trace viewer', () => {
  for (const [text, id] of [
    [`{"trace":{"id":"${TRACE}"},"request_id":"abc123"}`, TRACE],
    [`{"@tr":"${TRACE}"}`, TRACE],
    ['msg=paid traceID=7f3a9c2e1b4d5f60', '7f3a9c2e1b4d5f60'],
    [`INFO [shop,${TRACE},b9b5ab1236246a81] paid`, TRACE],
    [`got traceparent 00-${TRACE}-b9b5ab1236246a81-01`, TRACE],
    [`msg=paid request_id=${TRACE}`, ''],
    [`trace_id=${'0'.repeat(32)}`, ''],
    ['trace_id=..', ''],
  ]) {
    assert.equal(traceIdOf(new Line('0'.repeat(19), text, { labels: {}, key: '' }, 'info', null)), id, text);
  }
});

test('links have columns, an order and embed, whose other values are labels', () => {
  const { route, problem } = parseRoute('?app=a&lines.columns=http.route,,took,took&lines.order=newest&embed=1');
  assert.deepEqual([route.columns, route.newestFirst, route.embed, problem], [['http_route', 'took'], true, true, '']);
  assert.deepEqual(route.terms, parseFilter('app=a'));
  assert.deepEqual(parseRoute('?embed=video').route.terms, parseFilter('embed=video'));
  assert.match(parseRoute('?q=&lines.order=up').problem, /newest or oldest/);
});

test('a written query searches attributes if its own streams have few lines', async () => {
  const line = new Line('0'.repeat(19), 'paid', { labels: {}, key: '' }, 'info', { customer: 'ada' });
  const api = {
    lines: async (/** @type {{ query: string }} */ { query }) => ({ lines: query.includes('\n') ? [] : [line] }),
    json: async (/** @type {string} */ _, /** @type {{ query: string }} */ { query }) => ({
      entries: query === '{app="shop"}' ? 1 : 1e9,
    }),
  };
  const chosen = await chooseAttributes(
    /** @type {never} */ (api),
    { start: '0', end: '1', direction: 'backward' },
    parseFilter(String.raw`logql:"{app=\"shop\"} | json" acme`),
    { labels: ['app'], service: 'app' },
  );
  assert.deepEqual(chosen, { attributes: ['customer'] });
});

/** @param {Record<string, string>[]} streams */
function treeOf(streams) {
  const tallies = streams.map((labels) => ({ labels, hasHiddenPod: false, lines: 1, errors: 0 }));
  const [{ children }] = buildTree(tallies);
  /** @param {string[]} names */
  const filterOf = (...names) => {
    const nodes = children.filter((node) => names.includes(node.name));
    return writeFilter(termsOf(nodes, tallies, { labels: ['namespace', 'pod', 'app'], service: 'service_name' }));
  };
  return { names: children.map((node) => node.name), filterOf };
}

test('workloads follow from the names of their pods', () => {
  const pods = ['api-7d9f6c5b8-x2x8q', 'backup-29451840-b8wkd', 'db-12', 'kube-proxy-q7n2v', 'etcd-control'];
  const { names, filterOf } = treeOf(pods.map((pod) => ({ namespace: 'a', pod })));
  assert.deepEqual(names, ['api', 'backup', 'db', 'etcd-control', 'kube-proxy']);
  assert.equal(filterOf('db', 'etcd-control'), 'namespace=a pod=~"db-[0-9]+|etcd-control"');
});

test('the filter of a workload selects no neighbour', () => {
  const { filterOf } = treeOf([
    { namespace: 'a', app: 'api', pod: 'api-7d9f6c5b8-x2x8q' },
    { namespace: 'a', app: 'web', pod: 'web-7d9f6c5b8-x2x8q' },
    // The pattern of the pods of `web` and its label `app` both fit this one.
    { namespace: 'a', app: 'web', pod: 'web-agent-q7n2v' },
  ]);
  assert.equal(filterOf('api'), 'namespace=a app=api');
  assert.equal(filterOf('web'), 'namespace=a pod=web-7d9f6c5b8-x2x8q');
});

test('attributes of a record are told from those of its sender as in the terminal', () => {
  const { ofRecord, ofSender } = JSON.parse(readFileSync(new URL('../attribute-cases.json', import.meta.url), 'utf8'));
  const metadata = Object.fromEntries([...ofSender, ...ofRecord].map((name) => [name, 'x']));
  assert.deepEqual(attributeNames([{ metadata }]), ofRecord);
});
