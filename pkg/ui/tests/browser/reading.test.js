// Reading lines: columns, attributes, the opened line, copies, order and context.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { assertAccessible, eventually, launch, PHONE, Tab } from '../support/browser.js';
import { assertSequence, nanos, numbersIn, Server } from '../support/server.js';

const TRACE_URL = 'https://traces.example/trace/{trace_id}?from={from}&q={"a":1}';
const [server, browser] = await Promise.all([
  new Server({ config: { server: { trace_url: TRACE_URL } } }).start(),
  launch(),
]);
after(() => Promise.all([browser.close(), server.close()]));

const TRACE_ID = '4bf92f3577b34da6a3ce929d0e0e4736';
const STACK = [
  'Traceback (most recent call last):',
  '  File "/app/mailer/jobs.py", line 48, in order_paid',
  '    send(order)',
  '  File "/usr/lib/python3.12/smtplib.py", line 908, in sendmail',
  '    raise SMTPDataError(code, resp)',
  'smtplib.SMTPDataError: SMTP 421 try later',
].join('\n');
const start = Date.now() - 120_000;

/** @param {Record<string, string>} values */
const attributes = (values) => Object.entries(values).map(([key, stringValue]) => ({ key, value: { stringValue } }));

const resource = {
  'service.name': 'mailer',
  'service.version': '1.8.0',
  'host.name': 'node-7',
  'telemetry.sdk.language': 'python',
  'process.runtime.name': 'cpython',
};
const logRecords = [
  {
    timeUnixNano: nanos(start),
    severityText: 'INFO',
    body: { stringValue: 'sending mail' },
    attributes: attributes({ template: 'order-paid', order: '8871' }),
  },
  {
    timeUnixNano: nanos(start + 1),
    severityText: 'ERROR',
    body: { stringValue: 'email send failed' },
    traceId: TRACE_ID,
    attributes: attributes({
      order: '8871',
      'exception.type': 'SMTPDataError',
      'exception.message': 'SMTP 421 try later',
      'exception.stacktrace': STACK,
    }),
  },
];
await fetch(`${server.url}/otlp/v1/logs`, {
  method: 'POST',
  headers: { 'Content-Type': 'application/json' },
  body: JSON.stringify({
    resourceLogs: [{ resource: { attributes: attributes(resource) }, scopeLogs: [{ logRecords }] }],
  }),
});
await server.push('jobs', [[nanos(start + 2), 'job done', { customer: 'Umbrella Corp', trace_id: 'a/b?c&d' }]]);
await server.pushTexts('relay', ['upstream said smtp 421'], start + 3);
// The values of `took` are 1 to 2500 in a mixed order.
await server.pushTexts(
  'api',
  Array.from({ length: 2500 }, (_, n) =>
    JSON.stringify({ level: 'info', msg: 'served', n, route: `/r${n % 3}`, took: ((n * 7) % 2500) + 1 }),
  ),
  start + 10,
);

/**
 * @param {Tab} tab
 * @param {string} search
 */
async function open(tab, search) {
  await tab.page.goto(`${server.url}/ui/?${search}`);
  await tab.sees('.log .line', /./);
  return tab;
}

/** @param {Tab} tab */
const visibleNumbers = async (tab) => numbersIn((await tab.visibleRows()).map((row) => row.text).join('\n'));

/** @param {Tab} tab */
const paramsOf = (tab) => new URL(tab.page.url()).searchParams;

test('columns stay in the link, replace the other fields, and belong to their service', async (t) => {
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=api');
  await tab.enter(':', 'choose columns');
  await tab.page.getByLabel('Field', { exact: true }).fill('rout');
  await tab.press('Enter');
  await tab.click('Add a column');
  await tab.page.getByRole('checkbox', { name: /^took/ }).check();
  await assertAccessible(tab);
  await tab.click('Done');
  assert.match((await tab.page.getByRole('link', { name: 'Chart' }).getAttribute('href')) ?? '', /columns=route,took/);
  assert.equal(paramsOf(tab).get('lines.columns'), 'route,took');

  await tab.page.reload();
  await tab.sees('.log .line:last-child :is(.cells, .text)', /^\/r0 2494 \nserved$/);
  await assertAccessible(tab);
  await tab.click('Whole lines');
  await tab.sees('.log .line:last-child .text', /^served took=2494 n=2499 route=\/r0$/);
  assert.equal(paramsOf(tab).get('lines.text'), 'whole');

  await tab.click('took');
  await tab.page.getByRole('menuitem', { name: 'Move left' }).press('Enter');
  await tab.sees('.heading .cells', /^took route $/);
  await tab.enter('/', 'route=/r1');
  await tab.sees('.log .line:last-child .cells', /^2480 \/r1 $/);
  await tab.enter('/', 'app=relay');
  await tab.sees('.empty', /No line/);
  assert.equal(paramsOf(tab).get('lines.columns'), null);
});

test('the field list gives the spread of a number, and calls a sample a sample', async (t) => {
  await server.pushTexts(
    'timed',
    Array.from({ length: 100 }, (_, n) => `took=${n < 50 ? `${n + 1}ms` : `${n + 1}s`} user_id=${n}`),
  );
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=timed');
  await tab.press('F');
  await tab.page.locator('summary', { hasText: 'took' }).click();
  await tab.page.locator('summary', { hasText: 'user_id' }).click();
  await tab.sees('.facets .spread', /^p5050ms\np9595s\nmax100s$/);
  await tab.sees('.facets .hint', /^of 100 lines$/);
  await assertAccessible(tab);
  await tab.click(/^p95/);
  await tab.shows(6);

  await tab.follow(server, 'app=api');
  await tab.sees('.facets .hint', /^of a sample of [\d,]+ lines$/);
});

test('attributes of a record are in its row and its copy, and those of its sender are not', async (t) => {
  const tab = await (await Tab.create(browser, t)).follow(server, 'service_name=mailer');
  await tab.sees('.log .text', /^sending mail order=8871 template=order-paid\n/);
  await tab.sees('.log .text', /\nemail send failed: SMTP 421 try later order=8871$/);
  await tab.press('y');
  const copied = await tab.copied();
  assert.match(copied, /email send failed exception_message="SMTP 421 try later" .*order=8871 trace_id=4bf9/);
  assert(copied.endsWith(`\nexception_stacktrace: ${STACK}\n`), copied);
  assert.doesNotMatch(copied, /cpython|node-7|severity/);

  await tab.enter('/', 'smtplib.py');
  await tab.sees('.matches output', /^1 of 1$/);
});

test('a search of all logs finds text in attributes, and says where it searched', async (t) => {
  const tab = await (await Tab.create(browser, t)).overview(server);
  await tab.enter('/', 'SMTP 421');
  await tab.shows(2);
  await tab.sees('.log .text', /^email send failed: SMTP 421.*\nupstream said smtp 421$/);
  await tab.click(/^text and \d+ attributes$/);
  await tab.sees('dialog', /exception_message.*resource attributes.*are not searched/);
  await assertAccessible(tab);

  await tab.follow(server, 'service_name=mailer -"try later"');
  await tab.sees('.log .text', /^sending mail[^\n]*$/);
  await tab.follow(server, 'app=api served');
  await tab.sees('.counts', /searchedtext only/);
  await tab.click('LogQL');
  assert.equal(await tab.page.getByLabel('Query', { exact: true }).inputValue(), '{app="api"} |~ "(?i)served"');
});

test('among many lines, a filter reads attributes only if one has its text', async (t) => {
  const tab = await Tab.create(browser, t);
  await tab.page.route('**/index/stats?*', (route) => route.fulfill({ json: { entries: 5_000_000 } }));
  await tab.follow(server, '"try later"');
  await tab.sees('.log .text', /^email send failed[^\n]*$/);
  await tab.follow(server, 'upstream');
  await tab.click('text only');
  await tab.sees('dialog', /no line had the text in these attributes:exception_message/);
  await tab.click('Search all attributes');
  await tab.sees('dialog', /No other attribute contains the text in this range/);
});

test('an empty result searches the attributes that the sample lacks', async (t) => {
  const tab = await (await Tab.create(browser, t)).follow(server, 'umbrella');
  await tab.sees('.log .text', /^job done customer="Umbrella Corp"$/);
  await tab.follow(server, 'nowhere');
  await tab.sees('.empty', /No other attribute contains the text in this range/);
});

for (const [name, options] of Object.entries({ desktop: {}, phone: PHONE })) {
  test(`on a ${name}, the opened line is grouped, and keeps the lines of its trace`, async (t) => {
    const tab = await (await Tab.create(browser, t, options)).follow(server, 'service_name=mailer');
    await tab.press('Enter');
    await tab.sees('.entry h2', /^Exception\nTrace\nFields\nLabels$/);
    assert.equal(await tab.page.locator('.stack td').innerText(), STACK);
    await tab.sees('.stack .rest', /^ {2}File "\/usr\/lib.*\n {4}raise SMTPDataError\(code, resp\)$/);
    await tab.sees('.group:last-child th', /^service_name\nhost_name\nservice_version$/m);
    await tab.click(/^\d more \(host/);
    await tab.sees('.fields tr:focus', /^process_runtime_namecpython/);

    const cutNames = await tab.page
      .locator('.entry th')
      .evaluateAll((all) => all.filter((th) => th.scrollWidth > th.clientWidth).map((th) => th.textContent));
    assert.deepEqual(cutNames, []);
    assert(await tab.page.locator('.log').evaluate((log) => log.scrollWidth <= log.clientWidth));
    await assertAccessible(tab);
  });
}

test('the trace of a JSON line is shown once, with its line breaks', async (t) => {
  await server.pushTexts('pino', [JSON.stringify({ level: 'error', msg: 'failed', stack: STACK })]);
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=pino');
  await tab.press('Enter');
  await tab.sees('.entry tr', /^stackTraceback \(most recent call last\): …/m);
  assert((await tab.text('.log .text')).endsWith(`\nstack: ${STACK}`));
  assert.equal(await tab.page.locator('.stack').count(), 0);
});

test('an alert on found text sees it in attributes', async (t) => {
  await server.push('alerted', [[nanos(Date.now()), 'sent', { answer: 'accepted' }]]);
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=alerted');
  await tab.enter('/', 'mailbox full');
  await tab.press('A');
  await eventually(async () => assert.match(await server.tails(), /answer=~/));
  await server.push('alerted', [[nanos(Date.now()), 'sent', { answer: 'Mailbox full' }]]);
  await eventually(async () => assert.match(await tab.page.title(), /^\(1\)/));
});

test('a trace ID leads to the trace viewer, and its value is escaped', async (t) => {
  const tab = await (await Tab.create(browser, t)).follow(server, 'service_name=mailer');
  const link = tab.page.getByRole('link', { name: 'Open the trace' });
  await tab.press('Enter');
  const from = start + 1 - 1_800_000;
  assert.equal(await link.getAttribute('href'), `https://traces.example/trace/${TRACE_ID}?from=${from}&q={"a":1}`);
  await tab.press('r');
  await tab.sees('.lanes a', /^Open the trace$/);

  await tab.follow(server, 'app=jobs');
  await tab.press('Enter');
  assert.match((await link.getAttribute('href')) ?? '', /\/trace\/a%2Fb%3Fc%26d\?/);
  await tab.follow(server, 'app=relay');
  await tab.press('R');
  await tab.sees('.state', /no trace ID/);
});

test('streams without a service are named by what differs', async (t) => {
  for (const filename of ['/var/log/a/app.log', '/var/log/b/app.log', '/var/log/syslog']) {
    await server.pushTexts({ host: 'one', filename }, ['started']);
  }
  const tab = await (await Tab.create(browser, t)).follow(server, 'host=one');
  await tab.sees('.log .source', /^a\/app.log\nb\/app.log\nsyslog$/);
  await tab.overview(server);
  await tab.sees('.newest-lines .source', /a\/app.log\nb\/app.log\nsyslog$/);
  await tab.sees('.choices', /filenames/);
});

test('rows that are selected with the mouse are copied as one line each', async (t) => {
  await server.pushTexts('copy', ['level=warn msg=one', 'level=warn msg=two', 'level=warn msg=three']);
  const tab = await Tab.create(browser, t);
  /** @param {number} rows from the end */
  const copyRows = async (rows) => {
    const from = await tab.page.locator('.log time').nth(-rows).boundingBox();
    const to = await tab.page.locator('.log .text').last().boundingBox();
    assert(from && to);
    await tab.page.mouse.move(from.x + 1, from.y + 8);
    await tab.page.mouse.down();
    await tab.page.mouse.move(to.x + to.width - 5, to.y + 8, { steps: 4 });
    await tab.page.mouse.up();
    await tab.press('Control+c');
  };
  /** @param {RegExp} pattern */
  const hasCopied = (pattern) =>
    eventually(async () => assert.match(await tab.page.evaluate(() => navigator.clipboard.readText()), pattern));

  await tab.overview(server);
  await tab.page.locator('.log .text').last().scrollIntoViewIfNeeded();
  await copyRows(3);
  await hasCopied(/^[\d:.]+ WARN copy one\n[\d:.]+ WARN copy two\n[\d:.]+ WARN copy three$/);
  await tab.follow(server, 'app=copy');
  await copyRows(1);
  await hasCopied(/^[\d:.]+ WARN copy three$/);
  await tab.follow(server, 'app=copy');
  await copyRows(3);
  await hasCopied(/^(\S+ WARN +copy level=warn msg=\w+\n){3}$/);
});

test('newest first follows at the top, pauses, pages and keeps its keys', async (t) => {
  await server.pushNumbered('turned', 0, 1500);
  const tab = await (await Tab.create(browser, t)).follow(server, 'app=turned');
  /** @param {number} n */
  const startsWith = (n) =>
    eventually(async () => {
      const numbers = await visibleNumbers(tab);
      assertSequence(numbers.reverse(), n + 1 - Math.max(numbers.length, 5), n + 1);
    });
  await tab.press('o');
  await startsWith(1499);
  assert.equal(paramsOf(tab).get('lines.order'), 'newest');
  await server.pushNumbered('turned', 1500, 1510);
  await startsWith(1509);

  await tab.page.mouse.move(700, 500);
  await tab.page.mouse.wheel(0, 400);
  await tab.sees('.state', /^Paused/);
  await eventually(async () => assert((await visibleNumbers(tab))[0] < 1505));
  const paused = await tab.visibleRows();
  await server.pushNumbered('turned', 1510, 1515);
  await tab.sees('.state', /5 new lines waiting/);
  assert.deepEqual(await tab.visibleRows(), paused);
  await tab.page.mouse.wheel(0, -2000);
  await startsWith(1514);
  await tab.sees('.log li', /n=1510 .*\nYou paused here. 5 lines arrived since\n.*n=1509 /);

  await tab.press('j', 'j', 'j');
  await tab.sees('.line[aria-current]', /n=1512 /);
  await tab.press('e');
  await tab.sees('.line[aria-current]', /n=1500 /);
  await tab.press('e');
  await tab.sees('.line[aria-current]', /n=1400 /);
  await tab.press('Shift+ArrowDown', 'y');
  assert.deepEqual(numbersIn(await tab.copied()), [1400, 1399]);
  await assertAccessible(tab);

  await tab.press('w', 'End');
  await eventually(async () => assert.equal((await visibleNumbers(tab)).at(-1), 0));
  await tab.painted();
  const rows = (await visibleNumbers(tab)).length;
  // Upwards, the rows cross the gap between the pages of both ends.
  for (let top = (await visibleNumbers(tab))[0]; top < 1400;) {
    await tab.page.locator('.log').evaluate((log) => log.scrollBy(0, -log.clientHeight * 0.9));
    top = await eventually(async () => {
      const numbers = (await visibleNumbers(tab)).reverse();
      assertSequence(numbers, numbers[0], numbers[0] + Math.max(numbers.length, rows - 1));
      assert(numbers[0] <= top + 1 && numbers[numbers.length - 1] > top, `${numbers} after ${top}`);
      return numbers[numbers.length - 1];
    });
  }
  await tab.press('Home');
  await startsWith(1514);
  await tab.sees('.state', /^Live/);
});

test('newest first opens a past range at its end, also on a phone with columns', async (t) => {
  const range = `from=${start}&to=${start + 1000}`;
  const tab = await open(
    await Tab.create(browser, t, PHONE),
    `app=api&${range}&lines.order=newest&lines.columns=n,took`,
  );
  await eventually(async () => assert.match((await tab.visibleRows())[0].text ?? '', /2499 2494 served$/));
  assert(await tab.page.locator('.log').evaluate((log) => log.scrollWidth <= log.clientWidth));
  await assertAccessible(tab);
});

test('context is quiet, complete across pages, and counted apart', async (t) => {
  // Each stream has a match in every fifth line, and the streams take turns.
  for (const pod of [0, 1]) {
    const values = Array.from({ length: 1000 }, (_, index) => {
      const n = 2 * index + pod;
      return /** @type {[string, string]} */ ([nanos(start, n), `${index % 5 === 2 ? 'panic' : 'calm'} n=${n}`]);
    });
    await server.push({ app: 'near', pod: `${pod}` }, values);
  }
  const tab = await (await Tab.create(browser, t)).follow(server, '{app="near"} |= "panic" | context 2');
  await tab.sees('.log .line:not(.context) .text', /^(panic n=\d+\n?)+$/);
  await tab.sees('.log .context .text', /^(calm n=\d+\n?)+$/);
  await tab.page.locator('.log').evaluate((log) => log.scrollTo(0, 0));
  await tab.shows(400);
  await tab.sees('.counts', /context1,600/);

  await server.pushTexts({ app: 'near', pod: '0' }, ['calm n=2000', 'panic n=2001', 'calm n=2002']);
  await tab.press('G');
  await tab.shows(401);
  await tab.sees('.counts', /context1,602late0/);
  await tab.enter(':', 'copy all');
  assertSequence(numbersIn(await tab.copied()), 0, 2003);
  await assertAccessible(tab);
});
