// Entry of the dialog with the tree of Kubernetes, which is loaded on demand.

import { failureOf } from './common/api.js';
import { writeFilter } from './common/filter.js';
import { SPELLINGS } from './common/kubernetes.js';
import { alignedStart, boundsOf, spanOf } from './common/range.js';
import { loadSchema } from './common/schema.js';
import { HISTOGRAM_STEPS, stepSize } from './common/steps.js';
import { toTs } from './common/time.js';
import { openDialog } from './page/dialog.js';
import { button, fill, form, h, setText, textInput } from './page/dom.js';
import { counted, number, rangeName } from './page/format.js';
import { currentRoute, go } from './page/route.js';
import { Census, errorsAmong } from './pods/census.js';
import { buildTree, termsOf } from './pods/nodes.js';
import { TreeView } from './pods/tree-view.js';

/** @import { Api } from './common/api.js' */
/** @import { Term } from './common/filter.js' */
/** @import { Schema } from './common/logql.js' */
/** @import { TimeRange } from './common/range.js' */

const MAX_NAMED = 3;

/**
 * The filters of the view that do not choose streams, such as those for text and levels.
 * @param {Schema} schema
 */
function otherTerms({ labels }) {
  /** @param {Term} term */
  const choosesStreams = (term) =>
    term.kind === 'field' ? [...labels, ...SPELLINGS.pod].includes(term.name) : ['logql', 'id'].includes(term.kind);
  return (currentRoute().terms ?? []).filter((term) => !choosesStreams(term));
}

/**
 * @param {Api} screenApi
 * @param {TimeRange} range
 */
export async function openPods(screenApi, range) {
  // Its own requests end with the dialog, and their warnings are its own.
  const api = screenApi.fork();
  const input = textInput({
    class: 'input',
    'aria-label': 'Filter the tree',
    placeholder: 'Filter the tree',
    autofocus: true,
  });
  const body = h('div');
  const notice = h('p', { class: 'hint', role: 'status' }, 'Counting …');
  const summary = h('span');
  /** @type {TreeView | undefined} */
  let tree;

  // Enter may come before the counts.
  const follow = async (onlyErrors = false) => {
    await loaded;
    if (dialog.open) tree?.follow(onlyErrors);
  };
  const footer = h(
    'footer',
    '',
    summary,
    button('button edged', () => follow(true), 'Follow errors'),
    h('button', 'button main', 'Follow'),
  );
  const dialog = openDialog('Kubernetes', 'broad pods', form(follow, input, body, notice, footer));
  dialog.addEventListener('close', () => api.close());
  input.addEventListener('input', () => tree?.narrow(input.value));
  input.addEventListener('keydown', (event) => {
    if (event.key !== 'ArrowDown') return;
    event.preventDefault();
    tree?.focus();
  });

  const load = async () => {
    // The lines begin with a whole step, so the counts there agree.
    const start = toTs(alignedStart(range, stepSize(spanOf(range), HISTOGRAM_STEPS)));
    const { end } = boundsOf(range);
    const unfiltered = await loadSchema(api, start, end, []);
    const filters = otherTerms(unfiltered);
    const schema = filters.length ? await loadSchema(api, start, end, filters) : unfiltered;
    const census = new Census(api, schema, { start, end }, filters);
    const tallies = await census.count();

    const changed = () => {
      const chosen = view.chosen.size ? [...view.chosen] : view.current ? [view.current] : [];
      const names = chosen.slice(0, MAX_NAMED).map((node) => node.name);
      setText(summary, names.join(', ') + (chosen.length > MAX_NAMED ? ` and ${chosen.length - MAX_NAMED} more` : ''));
      const notes = [
        filters.length > 0 && `Counted with ${writeFilter(filters)}.`,
        !tallies.length && 'No lines in this range have a namespace label.',
        tallies.length > 0 && !view.shown.length && 'No matching names.',
        view.omitted > 0 && `${counted(view.omitted, 'more row')}. Type to filter the tree.`,
        census.isPartial && `Only ${number(tallies.length)} containers are counted. Choose a shorter range.`,
        ...[...api.warnings].map((warning) => `Lines may be missing: ${warning}.`),
      ];
      setText(notice, notes.filter(Boolean).join(' '));
    };
    /** @type {TreeView} */
    const view = new TreeView(buildTree(tallies), {
      follow(nodes, onlyErrors) {
        const terms = [...termsOf(nodes, tallies, schema), ...filters];
        go({ terms: onlyErrors ? errorsAmong(terms) : terms, searched: schema.attributes ?? [] });
      },
      leave: () => input.focus(),
      changed,
    });

    const titles = [h('span', 'title', rangeName(range)), h('span', 'figure', 'errors'), h('span', 'figure', 'lines')];
    fill(body, h('div', 'tree-heading', ...titles), view.element);
    view.narrow(input.value);
    tree = view;
  };
  const loaded = load().catch((error) => setText(notice, `Server response: ${failureOf(error).text}`));
}
