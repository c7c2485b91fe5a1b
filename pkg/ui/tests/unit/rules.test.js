// The parts of rules that need no page: expressions, YAML, states and backtests.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseFilter } from '../../web/common/filter.js';
import { MINUTE, SECOND } from '../../web/common/time.js';
import { readSentence } from '../../web/explore/sentence.js';
import { COUNT, formatExactly, parseValue, unitOf } from '../../web/explore/units.js';
import { parseRoute } from '../../web/page/route.js';
import { verdictOf } from '../../web/page/rule-states.js';
import { envelopeOf, proposedLimit, simulate } from '../../web/rules/backtest.js';
import { causeOf } from '../../web/rules/cause.js';
import { partsBeyond } from '../../web/rules/curve.js';
import {
  annotationsFor,
  expressionFor,
  fileYaml,
  groupNameOf,
  parseLabels,
  receiversFor,
  templateText,
  writeLabels,
  yamlText,
} from '../../web/rules/draft.js';
import { describe, split } from '../../web/rules/expression.js';
import { subjectOf } from '../../web/rules/subject.js';
import { seeded } from '../support/random.js';

/** @import { Rule } from '../../web/page/rule-states.js' */
/** @import { History } from '../../web/rules/backtest.js' */
/** @import { Choice } from '../../web/rules/draft.js' */
/** @import { Comparison } from '../../web/rules/expression.js' */

const SCHEMA = { labels: ['app', 'service_name'], service: 'service_name' };
const PARSERS = '| json | logfmt | drop __error__, __error_details__';
const LINES = 'sum(count_over_time({app="a"} [1m]))';

/**
 * @param {Comparison} op
 * @param {number} limit
 * @returns {Choice}
 */
const choice = (op, limit, isSplit = false) => ({ condition: { op, limit }, window: MINUTE, pendingFor: 0, isSplit });

/**
 * @param {string} filter
 * @param {import('../../web/page/route.js').ChartChoice} [chart]
 */
const subject = (filter, chart) =>
  subjectOf({ terms: parseFilter(filter), schema: SCHEMA, sentence: chart && readSentence(chart).sentence });

/**
 * @param {Partial<Rule>} fields
 * @returns {Rule}
 */
const rule = (fields) => ({
  type: 'alerting',
  name: 'A',
  query: LINES,
  labels: {},
  health: 'ok',
  state: 'inactive',
  lastEvaluation: new Date().toISOString(),
  ...fields,
});

/**
 * One series with a value for each second.
 * @param {(number | null)[]} points
 * @returns {History}
 */
function historyOf(points) {
  /** @type {[number, number][]} */
  const values = points.flatMap((point, turn) => (point === null ? [] : [[turn * SECOND, point]]));
  return { first: 0, last: (points.length - 1) * SECOND, step: SECOND, series: [{ labels: {}, values }], warning: '' };
}

test('a comparison with a number is the limit', () => {
  const quoted = 'rate({a="b"} |= "x > 1) or (" | n > 3 [1m])';
  /** @type {[expression: string, measured: string, op?: string, limit?: number][]} */
  const cases = [
    [`${LINES} > 5`, LINES, '>', 5],
    [`((${LINES})>=1e3) # a > 2`, LINES, '>=', 1000],
    [`0.5 > ${LINES}`, LINES, '<', 0.5],
    [`${quoted} <= -2`, quoted, '<=', -2],
    [`(${LINES}) / (${LINES}) > .1`, `(${LINES}) / (${LINES})`, '>', 0.1],
    [`(${LINES} or vector(0)) < 1`, `${LINES} or vector(0)`, '<', 1],
    [`${LINES} > 5 and ${LINES} < 9`, `${LINES} > 5 and ${LINES} < 9`],
    [`${LINES} or ${LINES} > 5`, `${LINES} or ${LINES} > 5`],
    [`${LINES} > bool 5`, `${LINES} > bool 5`],
    [`${LINES} > ${LINES}`, `${LINES} > ${LINES}`],
    [`${LINES} == 0`, `${LINES} == 0`],
    ['{a="b"} | logfmt | n > 3', '{a="b"} | logfmt | n > 3'],
  ];
  for (const [expression, measured, op, limit] of cases) {
    assert.deepEqual(split(expression), op ? { measured, condition: { op, limit } } : { measured }, expression);
  }
});

test('filters and charts become guarded expressions', () => {
  const any = { window: MINUTE, pendingFor: 0, isSplit: false };
  const p95 = subject('app=a', { show: 'p95', of: 'ms', by: 'path' });
  assert.equal(expressionFor(subject('app=a'), choice('>', 5)), `${LINES} > 5`);
  assert.equal(expressionFor(subject('app=a "panic"'), any), '{app="a"} |= "panic"');
  assert.equal(
    expressionFor(subject('app=a user=ada'), choice('>=', 1)),
    `sum(count_over_time({app="a"} ${PARSERS} | user="ada" | __error__="" [1m])) >= 1`,
  );
  assert.equal(
    expressionFor(subject('{app="a"} | json | n > 3 # slow'), choice('>', 0)),
    'sum(count_over_time({app="a"} | json | n > 3 | __error__="" [1m])) > 0',
  );
  assert.equal(expressionFor(subject('{app="a"} | json'), any), '{app="a"} | json | __error__=""');
  assert.equal(
    expressionFor(p95, choice('>', 1500, true)),
    `quantile_over_time(0.95, {app="a"} ${PARSERS} | ms!="" | path!="" | unwrap ms | __error__="" [1m]) by (path) > 1500`,
  );
  assert.equal(
    annotationsFor(p95, choice('>', 1500, true)).summary,
    'p95 of ms is {{ printf "%.6g" $value }} ms in 1 min for path {{ $labels.path }}: app = a',
  );
});

test('a typed query keeps its limit and its own handling of errors', () => {
  const typed = subjectOf({ query: 'sum(rate({a="b"} | json [5m])) > 2 # busy' });
  assert.deepEqual(typed.condition, { op: '>', limit: 2 });
  assert.equal(expressionFor(typed, choice('>', 3)), 'sum(rate({a="b"} | json | __error__="" [5m])) > 3');

  const either = 'rate({a="b"} | json | __error__!="" [5m]) or rate({a="c"} [5m])';
  assert.equal(expressionFor(subjectOf({ query: either }), choice('>', 3)), `(${either}) > 3`);
});

test('a lower limit of a count fires without any line', () => {
  const floor = `(${LINES} or vector(0)) < 5`;
  assert.equal(expressionFor(subject('app=a'), choice('<', 5)), floor);
  assert.equal(expressionFor(subjectOf({ query: floor }), choice('<', 5)), floor);
  assert.equal(expressionFor(subjectOf({ query: floor }), choice('>', 5)), `${LINES} > 5`);
  // The zero would have no labels, and so always be there.
  assert.doesNotMatch(expressionFor(subject('app=a', { by: 'app' }), choice('<', 5, true)), /vector/);
  assert.doesNotMatch(expressionFor(subjectOf({ query: `${LINES} by (pod)` }), choice('<', 5)), /vector/);
  assert.doesNotMatch(expressionFor(subjectOf({ query: 'rate({a="b"}[1m])' }), choice('<', 5)), /vector/);
});

test('text of people stays text in templates and YAML', () => {
  assert.equal(templateText('{{ query "x" }} {{{ {'), '{{ "{{" }} query "x" }} {{ "{{{" }} {');
  assert.equal(yamlText('it\'s: #1 "\\"'), "'it''s: #1 \"\\\"'");
  assert.equal(yamlText('a\nb: c\u2028\x85'), '"a\\nb: c\\u2028\\u0085"');
  assert.equal(groupNameOf('../checkout is slow'), 'checkout is slow');

  const draft = {
    group: 'A',
    interval: 30 * SECOND,
    name: 'A',
    expr: LINES,
    pendingFor: 90 * SECOND,
    keepFiringFor: 0,
  };
  const lines = [
    'groups:',
    "  - name: 'A'",
    '    interval: 30s',
    '    rules:',
    "      - alert: 'A'",
    `        expr: '${LINES}'`,
    '        for: 90s',
    '        labels:',
    "          'null': '007'",
    '',
  ];
  assert.equal(fileYaml({ ...draft, labels: { null: '007' }, annotations: {} }), lines.join('\n'));
});

test('labels are read as they are written', () => {
  const labels = { team: 'shop', note: 'a "b", \\c', none: '' };
  assert.deepEqual(parseLabels(writeLabels(labels)), labels);
  assert.deepEqual(parseLabels(' a=1, b: 2 '), { a: '1', b: '2' });
  for (const text of ['page', 'a=', '1a=b', 'a="b', '__name__=x']) assert.equal(parseLabels(text), null, text);
});

test('receivers get the alerts that have their labels', () => {
  const states = { groups: [], receivers: ['all', 'pager'], receiverLabels: { pager: { severity: 'page' } } };
  assert.deepEqual(receiversFor(states, {}), {
    told: ['all'],
    others: [{ name: 'pager', needed: { severity: 'page' } }],
  });
  assert.deepEqual(receiversFor(states, { severity: 'page' }).told, ['all', 'pager']);
  assert.deepEqual(receiversFor({ groups: [] }, {}).told, []);
});

test('limits are read in the unit of their field', () => {
  const ms = unitOf('duration_ms', 'number');
  assert.deepEqual(
    ['1.5 s', '200', '2min', '250us', '.5s'].map((text) => parseValue(text, ms)),
    [1500, 200, 120_000, 0.25, 500],
  );
  assert.deepEqual(
    ['1,200', '2k', '0'].map((text) => parseValue(text, COUNT)),
    [1200, 2000, 0],
  );
  for (const text of ['', '1,5', '0,500', '5 s', 'many', '1e999', '.'])
    assert(Number.isNaN(parseValue(text, COUNT)), text);
  assert.deepEqual(
    [formatExactly(1500, ms), formatExactly(1234, ms), formatExactly(0.5, COUNT)],
    ['1.5 s', '1234', '0.5'],
  );
});

test('rules are put into words only where those are exact', () => {
  /** @type {[expr: string, words: string][]} */
  const cases = [
    [`${LINES} > 5`, 'Lines in 1 min, above 5 for 90 s:'],
    ['sum by (a, b) (rate({a="b"}[5m])) <= 2', 'Lines per second by a, b, at most 2/s for 90 s:'],
    [
      'quantile_over_time(0.95, {a="b"} | unwrap ms [1h]) by (p) > 1500',
      'p95 of ms in 1 h by p, above 1.5 s for 90 s:',
    ],
    ['absent_over_time({a="b"}[5m])', 'No line in 5 min, for 90 s:'],
    ['{a="b"} |= "panic"', 'Any new line in'],
    ['sum(max_over_time({a="b"} | unwrap ms [1m])) > 5', 'True for 90 s:'],
    ['sum(rate({a="b"}[1m] offset 1d)) > 5', 'True for 90 s:'],
    [`${LINES} * 2 > 5`, 'True for 90 s:'],
  ];
  for (const [expr, words] of cases) assert.equal(describe(rule({ expr, duration: 90 })).words, words);
});

test('a rule that cannot tell is never calm', () => {
  const group = { name: 'g', file: 'f', interval: 60, rules: [] };
  /** @type {[Partial<Rule>, string][]} */
  const cases = [
    [{}, 'calm'],
    [{ state: 'pending' }, 'pending'],
    [{ state: 'firing', health: 'err' }, 'firing'],
    [{ health: 'err' }, 'failing'],
    [{ health: 'err', incomplete: true }, 'unknown'],
    [{ state: 'unknown', health: 'unknown', lastEvaluation: '0001-01-01T00:00:00Z' }, 'unknown'],
    [{ lastEvaluation: new Date(Date.now() - 10 * MINUTE).toISOString() }, 'unknown'],
  ];
  for (const [fields, verdict] of cases) assert.equal(verdictOf(rule(fields), group), verdict, JSON.stringify(fields));
});

test('a row says why its rule cannot tell', () => {
  const group = { name: 'g', file: 'f', interval: 60, rules: [] };
  /** @param {Partial<Rule>} fields */
  const cause = (fields) =>
    causeOf({ key: '', group, rule: rule(fields), verdict: verdictOf(rule(fields), group) }, false);
  assert.equal(cause({}), '');
  assert.equal(cause({ health: 'unknown' }), 'Not evaluated yet. The rule runs every 1 min.');
  assert.equal(cause({ health: 'unknown', state: 'firing' }), '');
  assert.equal(
    cause({ health: 'err', incomplete: true, state: 'firing', lastError: 'a log is away' }),
    'Data is incomplete: a log is away. Its alerts keep their state.',
  );
});

test('a backtest waits for the duration, and begins again after a gap', () => {
  const history = historyOf([9, 9, 5, 9, 9, null, 6, 7, 8, 6, 0, 9, 9, 9]);
  const policy = { condition: choice('>', 5).condition, pendingFor: 2 * SECOND, keepFiringFor: 0 };
  assert.deepEqual(simulate(history, policy), {
    brief: 2,
    firings: [
      { labels: {}, activeAt: 6000, firedAt: 8000, resolvedAt: 10_000, worst: 8 },
      { labels: {}, activeAt: 11_000, firedAt: 13_000, resolvedAt: undefined, worst: 9 },
    ],
  });
});

test('a backtest equals the states of an alert from turn to turn', () => {
  const draw = seeded(38);
  for (let round = 0; round < 500; round++) {
    const points = Array.from({ length: 40 }, () => [null, 0, 9, 9, 9][draw(5)]);
    const pendingFor = draw(8) * 500;
    const keepFiringFor = draw(6) * 500;

    /** @type {{ activeAt: number, firedAt?: number, missingSince?: number, resolvedAt?: number }[]} */
    const alerts = [];
    for (const [turn, point] of points.entries()) {
      const time = turn * SECOND;
      if (point === 9 && (!alerts.length || alerts[0].resolvedAt !== undefined)) alerts.unshift({ activeAt: time });
      const [alert] = alerts;
      if (!alert || alert.resolvedAt !== undefined) continue;

      alert.missingSince = point === 9 ? undefined : (alert.missingSince ?? time);
      if (alert.missingSince === undefined) {
        if (time - alert.activeAt >= pendingFor) alert.firedAt ??= time;
      } else if (alert.firedAt === undefined || time - alert.missingSince >= keepFiringFor) {
        alert.resolvedAt = time;
      }
    }

    const timesOf = (/** @type {typeof alerts} */ all) => all.map((one) => [one.activeAt, one.firedAt, one.resolvedAt]);
    const { firings } = simulate(historyOf(points), { condition: choice('>', 5).condition, pendingFor, keepFiringFor });
    assert.deepEqual(timesOf(firings), timesOf(alerts.filter((alert) => alert.firedAt !== undefined).reverse()));
  }
});

test('a curve keeps its peaks, and has colour only beyond the limit', () => {
  const history = historyOf([1, 9, null, null, 2, 3]);
  assert.deepEqual(envelopeOf(history, { most: 3, isLow: false, missing: 0 }), [9, 0, 3]);
  assert.deepEqual(envelopeOf(history, { most: 3, isLow: true, missing: null }), [1, null, 2]);
  assert.equal(proposedLimit(history, false), 10);
  assert.equal(
    JSON.stringify(partsBeyond([0, 10, 0, 5, null, 7], choice('>', 5).condition)),
    '[[[0.5,5],[1,10],[1.5,5]],[[5,7]]]',
  );
});

test('the parameter rule is a label outside the list of rules', () => {
  const { route } = parseRoute('?view=alerts&rule=A&since=6h');
  assert.deepEqual([route.rule, route.terms, route.view], ['A', null, undefined]);
  assert.deepEqual(parseRoute('?rule=A').route.terms, parseFilter('rule=A'));
  assert.equal(parseRoute('?view=alerts&embed=1').route.rule, undefined);
});
