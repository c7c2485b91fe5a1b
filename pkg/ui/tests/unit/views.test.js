// Expressions for selected values, their LogQL, and the content of saved views.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseFilter, writeFilter } from '../../web/common/filter.js';
import { toLogql, withAllFields } from '../../web/common/logql.js';
import { parseRoute } from '../../web/page/route.js';
import { chartsOf, differences, isEdited, routeOf, viewOf } from '../../web/saved-views/content.js';
import { expressionOf, locate, propose, proposeName, tidied } from '../../web/text-field/expression.js';
import { withField, withoutFields } from '../../web/text-field/uses.js';

const TOOK = String.raw`took (?P<took>\d+)`;

/** @param {string} marked a line with its value in «» */
const read = (marked) => ({
  text: marked.replace(/[«»]/g, ''),
  part: { start: marked.indexOf('«'), end: marked.indexOf('»') - 1 },
});

/** The value of the first line is selected. The others must yield theirs, or none. */
const CASES = [
  ['12:00:01.5 UTC [71] LOG:  duration: «285.9» ms  statement: SELECT 1', '[9] LOG: duration: «3» ms', 'duration: 2 s'],
  [
    '10.0.0.1 - - [01/Mar/2026:12:00:01 +0000] "GET /a HTTP/1.1" 200 612 "-" "curl/8.5" «0.026»',
    '::1 - ada [01/Apr/2026:12:00:02 +0000] "POST /b?c=1 HTTP/2.0" 502 0 "http://a/" "Mozilla/5.0 (X11; Linux)" «1.500»',
    '2026/03/01 12:00:01 [error] 7#7: *1 connect() failed (111: Connection refused) 3',
  ],
  ['a - - [1 +0] "GET «/a» HTTP/1.1" 200', 'b - - [2 +0] "POST «/b/c?d=1» HTTP/1.1" 404'],
  ['web srv/a 0/0/1/«12»/13 200', 'api pool/b-2 5/-1/0/«340»/345 503'],
  ['Failed password for root from «10.1.2.3» port 22', 'Failed password for invalid user a from «::1» port 9'],
  ['job 7 done in «12ms», 3 left', 'job 8 done in «1m3.5s», 0 left', 'stuck in queue'],
  ['sync: 9 of 12, «40» rows', '«1200» rows', '7 files'],
  ['no such user "«Ada L»" here', 'no such user "«bob»"'],
  ['read size 1 write size «2»', 'read size 30 write size «40»'],
  ['{"msg":"cache of «shop» is cold","n":1}', '{"n":2,"msg":"cache of «blue-2» is cold"}'],
  ['\x1b[32mtook\x1b[0m «5» ms', '\x1b[31mtook\x1b[0m «900» ms'],
  ['Größe: «12» 🙂', 'die Größe: «7»'],
  ['a;b c;«x»;9', ';d;«y-1»;10'],
  ['failed, reason: «disk is full»\n  at a', 'reason: «timeout»'],
];

test('the first proposal finds the value in other lines', () => {
  for (const lines of CASES) {
    const { text, part } = read(lines[0]);
    const regexp = expressionOf(propose(text, part)[0], 'v');
    for (const line of lines) {
      const found = new RegExp(regexp.replace('?P<', '?<'), 'u').exec(read(line).text)?.groups?.v;
      assert.equal(found, /«(.*)»/.exec(line)?.[1], `${regexp} on ${line}`);
    }
  }
});

test('no selection makes an invalid expression', () => {
  const text = 'a-b ^[x]\\ "q (1.5)" `$`|{2}\t\0 é🙂?*';
  for (let start = 0; start < text.length; start++) {
    for (let end = start + 1; end <= text.length; end++) assert.doesNotThrow(() => propose(text, { start, end }));
  }
});

test('a selection is completed, found among equal texts, and named', () => {
  const { text, part } = read('{"tries":112,"port":12,"m":"duration: «12» ms"}');
  assert.deepEqual(locate(text, { text: '12 ', before: '12:00 info duration: ' }), part);
  assert.equal(locate(text, { text: 'absent', before: '' }), null);
  assert.deepEqual(tidied('in 0.026 s', { start: 5, end: 9 }), { start: 3, end: 8 });
  assert.equal(proposeName(text, part), 'duration_ms');
});

test('a query has the stage of a field only where it needs it, and no parser for it', () => {
  const schema = { labels: ['app'], service: 'app', textFields: [TOOK] };
  const lines = `{app="a"} | regexp \`${TOOK}\``;
  assert.equal(toLogql(parseFilter('app=a'), schema), '{app="a"}');
  assert.equal(toLogql(parseFilter('app=a'), withAllFields(schema)), lines);
  assert.equal(toLogql(parseFilter(lines), withAllFields(schema)), lines);
  assert.equal(toLogql(parseFilter('app=a took>5'), schema), `${lines} | took > 5 | __error__=""`);
});

const VIEW = {
  name: 'a',
  filter: 'app=a  took>5',
  since: '6h',
  columns: ['took', 'pod'],
  fields: [{ regexp: TOOK }],
  charts: [{ show: 'p95', of: 'took', title: 'A & B' }, { by: '', top: 3, filter: 'level>=error' }, {}],
};

test('a view comes back from its route, and only its content is an edit', () => {
  const route = routeOf(VIEW);
  assert.deepEqual(differences(VIEW, viewOf(route, 'a')), []);
  assert(!isEdited(VIEW, { ...route, since: 1000, view: 'chart' }));
  assert(isEdited(VIEW, { ...route, columns: ['pod'] }));

  const chart = viewOf(parseRoute('?q=a&view=chart&chart.show=max&chart.of=ms').route, 'b');
  assert.deepEqual([routeOf(chart).view, routeOf(chart).chart?.of], ['chart', 'ms']);
});

test('filters, columns and charts follow a renamed or removed field', () => {
  const route = { terms: [], tenant: '', ...routeOf(VIEW) };
  const renamed = withField(route, TOOK, '(?P<ms>.)');
  assert.deepEqual(
    [writeFilter(renamed.terms), renamed.columns, chartsOf(renamed)[0].of],
    ['app=a ms>5', ['ms', 'pod'], 'ms'],
  );

  const removed = withoutFields(route, [TOOK]);
  assert.deepEqual([writeFilter(removed.terms), removed.columns, removed.charts.length], ['app=a', ['pod'], 2]);
});
