// Dialogs of the viewer: LogQL, going to a time, saving, and help with proxies.

import { isMetricQuery } from '../common/filter.js';
import { toLogql } from '../common/logql.js';
import { sum } from '../common/steps.js';
import { now, toMs, toTs } from '../common/time.js';
import { openDialog, radioGroup } from '../page/dialog.js';
import { button, fill, form, h, setText } from '../page/dom.js';
import { bytes, counted, dateTime, notATime, number, parseTime } from '../page/format.js';
import { ask } from '../page/pickers.js';
import { suggestIn } from '../page/query-field.js';
import { explainRefusal } from './refusal.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Format } from '../window/export.js' */
/** @import { FilterScreen } from './toolbar.js' */
/** @import { Viewer } from './viewer.js' */

const NGINX = [
  'proxy_http_version 1.1;',
  'proxy_set_header Upgrade $http_upgrade;',
  'proxy_set_header Connection "upgrade";',
];

/**
 * @param {FilterScreen & Pick<Viewer, 'copy'>} viewer
 * @param {string} [shown] the query, if it is not that of the filters
 */
export async function openLogql(viewer, shown) {
  const query = shown ?? toLogql(viewer.terms, await viewer.schema);
  const area = h('textarea', { class: 'input', rows: 5, 'aria-label': 'Query', spellcheck: 'false', autofocus: true });
  const why = h('p', { class: 'why', role: 'alert' });
  area.defaultValue = query;
  const submit = async () => {
    const value = area.value.trim();
    if (value === query) return dialog.close();
    /** @type {Term[]} */
    const terms = [{ kind: 'logql', value, not: false }];
    const refusal =
      value.startsWith('{') || isMetricQuery(value)
        ? await explainRefusal(viewer, terms)
        : ['A log query begins with {, and a metric query with a function such as sum( or rate(.'];
    if (!refusal) return viewer.setFilter(terms);
    fill(why, ...refusal);
    area.dispatchEvent(new Event('refused'));
  };
  const suggestions = h('div');
  suggestIn({ input: area, parent: suggestions, screen: viewer.screen, range: viewer.range, terms: [], submit });
  area.addEventListener('input', () => fill(why));
  area.addEventListener('keydown', (event) => {
    if (event.key !== 'Enter' || event.shiftKey) return;
    event.preventDefault();
    submit();
  });
  const copy = button('button edged', () => viewer.copy(area.value, 'the query').then(() => dialog.close()), 'Copy');
  const dialog = openDialog(
    'LogQL',
    'broad',
    form(submit, area, why, suggestions, h('footer', '', copy, h('button', 'button main', 'Show'))),
  );
}

/** @param {Viewer} viewer */
export function openGoTo(viewer) {
  const viewed = viewer.cursor.target()?.row.ts;
  ask({ title: 'Go to a time', label: 'Time', hint: '14:32, yesterday 14:00, 2h ago' }, (text) => {
    const ms = parseTime(text, viewed ? toMs(viewed) : now());
    if (ms === undefined) return notATime(text);
    viewer.goToAnyTime(toTs(Math.min(ms, now())));
    return undefined;
  });
}

/**
 * @param {Blob[]} parts
 * @param {string} name
 */
export function download(parts, name) {
  const href = URL.createObjectURL(new Blob(parts, { type: 'application/octet-stream' }));
  h('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/**
 * @param {Viewer} viewer
 * @param {boolean} [asCapture]
 */
export function openSave(viewer, asCapture) {
  const { shown = 0, total = null, cleared = false } = viewer.status ?? {};
  const options = {
    format: /** @type {Format} */ (asCapture ? 'tar.zst' : 'txt'),
    whole: true,
    columns: viewer.columns.names,
  };
  const progress = h('span', { role: 'status' });
  const action = h('button', { class: 'button main', autofocus: true }, 'Save');
  let [running, stopped] = [false, false];
  const save = async () => {
    stopped = running;
    if (running) return;
    running = true;
    setText(action, 'Stop');
    await viewer.call('startExport', options);
    const parts = [];
    let [lines, incomplete] = [0, ''];
    while (dialog.open && !incomplete) {
      const next = await viewer.call('nextExportPart');
      if (!next) break;
      parts.push(next.part);
      [lines, incomplete] = [next.lines, next.incomplete ?? (stopped ? 'stopped' : '')];
      setText(progress, `${counted(lines, 'line')}, ${bytes(sum(parts.map((part) => part.size)))}`);
    }
    viewer.call('startExport', null);
    if (!dialog.open) return;
    const time = dateTime(now()).slice(0, 19).replace(/\D/g, '-');
    if (lines || !incomplete)
      download(parts, `${asCapture ? 'capture' : 'tailwater'}-${time}${incomplete && '-incomplete'}.${options.format}`);
    running = false;
    setText(action, 'Save');
    if (incomplete) return setText(progress, `Saved only ${counted(lines, 'line')}: ${incomplete}`);
    dialog.close();
    viewer.statusLine.say(`Saved ${counted(lines, 'line')}`);
  };
  const all = cleared ? 'all since clearing' : `all ${total === null ? '' : `${number(total)} `}of the range`;
  const choices = asCapture
    ? [
        h('p', '', `One file with the lines that the filter selects: ${all}. It opens on any machine with:`),
        h('pre', '', 'tailwater capture open FILE'),
      ]
    : [
        radioGroup('What', { all, loaded: `the ${number(shown)} loaded` }, 'all', (what) =>
          Object.assign(options, { whole: what === 'all' }),
        ),
        radioGroup('As', { txt: 'text', jsonl: 'JSON lines', csv: 'CSV' }, 'txt', (format) =>
          Object.assign(options, { format }),
        ),
      ];
  const title = asCapture ? 'Save as capture' : 'Save lines';
  const dialog = openDialog(title, '', form(save, ...choices, h('footer', '', progress, action)));
}

/** @param {Viewer} viewer */
export function openProxyHelp({ screen }) {
  const lines = screen.route.tenant ? [...NGINX, 'proxy_set_header X-Scope-OrgID TENANT;'] : NGINX;
  openDialog(
    'Live without polling',
    'broad',
    h('p', '', 'Lines appear at once if the proxy passes WebSockets. For nginx, add these lines beside proxy_pass:'),
    h('pre', '', lines.join('\n')),
    screen.route.tenant &&
      h('p', '', 'With auth_enabled, a proxy must name the tenant, because a browser’s WebSocket has no headers.'),
  );
}
