// The parts of suggestions that need no server, and moving a range.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hasStrayOr } from '../../web/common/filter.js';
import { shifted, zoomedOut } from '../../web/common/range.js';
import { HOUR } from '../../web/common/time.js';
import { nearValues } from '../../web/suggest/corrections.js';
import { spotAt } from '../../web/suggest/filter-lists.js';
import { rewritesOf } from '../../web/suggest/habits.js';
import { placeAt, repairLogql } from '../../web/suggest/logql-text.js';
import { containing, nearest, nearNames } from '../../web/suggest/near.js';
import { randomText, seeded } from '../support/random.js';

/**
 * A text without its `§`, and the place of that.
 * @param {string} marked
 * @returns {[string, number]}
 */
const withCaret = (marked) => [marked.replace('§', ''), marked.includes('§') ? marked.indexOf('§') : marked.length];

test('the filter at the caret is found', () => {
  for (const [marked, ...expected] of [
    ['po', '', '', 'po', 'po'],
    ['app=api -po', '', '', 'po', '-po'],
    ['slow http.route=/ca', 'http_route', '=', '/ca', 'http.route=/ca'],
    ['app=api,"a b",ch', 'app', '=', 'ch', 'app=api,"a b",ch'],
    ['app=a§pi,db slow', 'app', '=', 'a', 'app=api,db'],
    ['msg="a b=c', 'msg', '=', 'a b=c', 'msg="a b=c'],
    ['status >= 5', 'status', '>=', '5', 'status >= 5'],
  ]) {
    const [text, caret] = withCaret(marked);
    const { name, op, part, start, end } = spotAt(text, caret) ?? assert.fail(marked);
    assert.deepEqual([name, op, part, text.slice(start, end)], expected, marked);
  }
  assert.equal(spotAt('"say app=a', 10), null);
});

test('the place in LogQL says what may stand there, and of which lines', () => {
  for (const [marked, ...expected] of [
    ['{', 'label', '', ''],
    ['{app="a", po', 'label', 'po', '{app="a"}'],
    ['{pod="ch§", app="a"}', 'value', 'ch', '{app="a"}'],
    ['{pod="ch§}', 'value', 'ch', ''],
    ['{app="a"', 'close', '', '{app="a"}'],
    ['{app="a"} ', 'pipe', '', ''],
    ['{app="a"} |= "x" | js', 'stage', 'js', '{app="a"} |= "x"'],
    ['{app="a"} |= "x | y', 'none', 'x | y', ''],
    ['{app="a"} != "x', 'none', 'x', ''],
    ['{app="a"} | json != "x', 'none', 'x', ''],
    ['{app="a"} | json | route="/c', 'value', '/c', '{app="a"} | json'],
    ['{app="a"} | json | a="b" or ro', 'condition', 'ro', '{app="a"} | json'],
    ['{app="a"} | json | drop a, ', 'name', '', '{app="a"} | json'],
    ['{app="a"} # | js', 'none', '', ''],
    ['sum(cou', 'function', 'cou', ''],
    ['sum b', 'grouping', 'b', ''],
    ['sum by (', 'name', '', ''],
    ['sum by (a, ro§) (rate({app="a"} | json [5m]))', 'name', 'ro', '{app="a"} | json'],
    ['rate({app="b"}[1m]) / sum(rate({app="a"} | logfmt [5m])) by (', 'name', '', '{app="a"} | logfmt'],
    ['avg_over_time({app="a"} | json | unwrap ms [5m]) by (', 'name', '', '{app="a"} | json'],
    ['avg_over_time({app="a"} | json | unwrap d', 'unwrap', 'd', '{app="a"} | json'],
    ['rate({app="a"}[', 'range', '', ''],
  ]) {
    const { kind, part, query } = placeAt(...withCaret(marked));
    assert.deepEqual([kind, part, query], expected, marked);
  }
  assert.equal(placeAt(...withCaret('{pod="c§h", app="a"}')).end, '{pod="ch"'.length);
});

test('slips in LogQL are repaired', () => {
  for (const [text, repaired] of [
    ['{app="a"} |= timeout | json', '{app="a"} |= "timeout" | json'],
    ['{app="a"} |= timed out', '{app="a"} |= "timed out"'],
    ["{app=web-1, pod=='b'}", '{app="web-1", pod="b"}'],
    ['{app="a" pod:"b"}', '{app="a", pod="b"}'],
    ['{app="a', '{app="a"}'],
    ['{app="a}', '{app="a"}'],
    ['{app="a"} | jsno | method=GET | status>=500', '{app="a"} | json | method="GET" | status>=500'],
    ['sum(count_overtime({app="a"}[5m]', 'sum(count_over_time({app="a"}[5m]))'],
  ]) {
    assert.equal(repairLogql(text), repaired);
    assert.equal(repairLogql(repaired), repaired);
  }
});

test('habits get the filter that they mean', () => {
  const names = ['app', 'namespace', 'status', 'error', 'http'];
  for (const [text, ...meant] of [
    ['status:500', 'status=500'],
    ['status:>=500', 'status>=500'],
    ['namspace:shop', 'namespace=shop'],
    ['status=5xx', 'status=5*'],
    ['time*out', '/time.*out/i'],
    ['timeout*', 'timeout'],
    ['a or b', 'a OR b', 'a "or"i b'],
    ['app=a OR b', 'app=a,b'],
    ['slow (a OR b)', 'slow AND a OR b'],
    ['timeout NOT healthz', 'timeout -healthz', 'timeout "NOT"i healthz'],
    ['card declined', 'card declined'],
    ['ERROR:root'],
    ['http://shop/cart'],
    ['"status:500"'],
    ['app=api'],
    ['a OR b'],
  ]) {
    assert.deepEqual(
      rewritesOf(text, names).map((rewrite) => rewrite.text),
      meant,
      text,
    );
  }
  for (const text of ['a=1 OR b=2', 'a=1 OR text', '-a OR b', '(a OR b) c']) assert(hasStrayOr(text), text);
  for (const text of ['a OR b', 'a=1 OR a=2', 'a OR', 'a or b', 'a=1 "OR"i b=2']) assert(!hasStrayOr(text), text);
});

test('near names and values come nearest first', () => {
  assert.deepEqual(nearest('chekcout', ['cart', 'checkouts', 'checkout']), ['checkout', 'checkouts']);
  assert.deepEqual(nearest('get', ['GET', 'POST']), ['GET']);
  assert.deepEqual(nearest('500', ['504']), []);
  assert.deepEqual(nearNames('service', ['pod', 'service_name']), ['service_name']);
  assert.deepEqual(containing('po', ['export', 'a_pool', 'pod', 'app', 'PO'], String), [
    'PO',
    'pod',
    'a_pool',
    'export',
  ]);

  const pods = ['checkout-1-a', 'checkout-2-b', 'cart-1-c'];
  assert.deepEqual(nearValues('check', pods), ['check*']);
  assert.deepEqual(nearValues('chekout', pods), ['checkout-*']);
  assert.equal(nearValues('chekout-*', pods)[0], 'checkout-*');
  assert.deepEqual(nearValues('mailer', pods), []);
});

test('any text has a place, a repair and rewrites', () => {
  const random = seeded(3);
  const pieces = [...'{}()[]|=!~"`\'\\#,:* \n', 'app', 'sum', ' by ', ' OR ', 'json', 'unwrap', 'constructor', '5m'];
  for (let round = 0; round < 5000; round++) {
    const text = randomText(random, pieces);
    const caret = round % (text.length + 1);
    for (const span of [placeAt(text, caret), spotAt(text, caret)])
      assert(!span || (span.start <= caret && caret <= span.end && span.end <= text.length), JSON.stringify(text));
    assert.equal(typeof repairLogql(text), 'string');
    assert(rewritesOf(text, ['app']).length <= 2);
  }
});

test('a range shifts by its length, and is live when it reaches the present', (t) => {
  t.mock.timers.enable({ apis: ['Date'], now: 100 * HOUR });
  const live = { since: HOUR, from: undefined, to: undefined };
  const before = { since: HOUR, from: 98 * HOUR, to: 99 * HOUR };
  assert.deepEqual(shifted(live, -1), before);
  assert.deepEqual(shifted(shifted(before, -1), 1), before);
  assert.deepEqual(shifted(before, 1), live);
  assert.deepEqual(zoomedOut(before), { since: 2 * HOUR, from: 97.5 * HOUR, to: 99.5 * HOUR });
  assert.deepEqual(zoomedOut(live), { ...live, since: 2 * HOUR });
});
