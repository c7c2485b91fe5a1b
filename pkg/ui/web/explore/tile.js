// A small chart above the lines of a view, on their range.

import { failureOf } from '../common/api.js';
import { metricQueryOf } from '../common/filter.js';
import { boundsOf } from '../common/range.js';
import { loadSchema } from '../common/schema.js';
import { SECOND, sleep } from '../common/time.js';
import { fill, h, update } from '../page/dom.js';
import { settingsEvents } from '../page/settings.js';
import { ChartCursor } from './cursor.js';
import { Feed } from './feed.js';
import { Graph } from './graph.js';
import { hasValues } from './plot.js';
import { lineTermsOf } from './query-source.js';
import { readSentence } from './sentence.js';
import { withFields } from './sentence-source.js';
import { loadSource } from './sources.js';
import { COUNTING, chartState } from './status.js';
import { formatValue } from './units.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Schema } from '../common/logql.js' */
/** @import { ChartChoice } from '../page/route.js' */
/** @import { Viewer } from '../viewer/viewer.js' */
/** @import { Series } from './plot.js' */

const RETRY_DELAY = 5 * SECOND;

export class ChartTile {
  #graph = new Graph('small');
  #cursor = new ChartCursor(this.#graph, null, () => {});
  #keys = h('p', 'series');
  #note = h('p', 'hint', COUNTING.title);
  elements = [this.#note, this.#graph.element, this.#keys];

  /**
   * @param {Pick<Viewer, 'screen' | 'range' | 'schema' | 'fixedRange'>} host
   * @param {{ terms: Term[], chart: ChartChoice }} subject
   */
  constructor(host, subject) {
    this.host = host;
    this.subject = subject;
    this.api = host.screen.api.fork();
    this.api.keepsParsed = subject.terms.some((term) => term.kind === 'logql');
    this.#cursor.screen = { ...subject, view: 'chart' };
    this.#graph.element.hidden = true;
  }

  /** @param {AbortSignal} signal */
  async run(signal) {
    signal.addEventListener('abort', () => this.api.close());
    while (!signal.aborted) {
      try {
        await this.#follow(signal);
      } catch (error) {
        this.#say('why', failureOf(error).text);
        await sleep(RETRY_DELAY);
      }
    }
  }

  /** @param {AbortSignal} signal */
  async #follow(signal) {
    const { api, host } = this;
    const { terms, chart } = this.subject;
    const { sentence } = readSentence(chart);
    const { start, end } = boundsOf(host.range);
    const named = metricQueryOf(terms) ? lineTermsOf(terms) : withFields(terms, sentence.of, sentence.by);
    const schema = await loadSchema(
      api,
      start,
      end,
      named,
      (await host.schema).attributes ?? host.screen.route.searched,
    );
    const source = await loadSource(api, { terms, schema, sentence }, host.fixedRange());

    /** @type {Feed} */
    const feed = new Feed(api, source, host.range, () => document.hidden || this.#draw(feed, schema));
    const resizes = new ResizeObserver(() => requestAnimationFrame(feed.onChange));
    resizes.observe(this.#graph.frame);
    signal.addEventListener('abort', () => resizes.disconnect());
    document.addEventListener('visibilitychange', feed.onChange, { signal });
    settingsEvents.addEventListener('change', feed.onChange, { signal });
    await feed.run(signal);
  }

  /**
   * @param {'why' | 'hint'} style
   * @param {string} text
   */
  #say(style, text) {
    update(fill(this.#note, text), { class: style, hidden: !text });
  }

  /**
   * @param {Feed} feed
   * @param {Schema} schema
   */
  #draw(feed, schema) {
    const { plot, size, isLive, incomplete } = feed;
    const { style, title, detail = '' } = chartState(feed, schema);
    const isDrawn = plot !== null && hasValues(plot);
    const lacking = plot?.without.at(-1)?.name;
    if (style === 'error' || style === 'warn' || !plot) this.#say(feed.failure ? 'why' : 'hint', `${title} ${detail}`);
    else if (isDrawn) this.#say('hint', '');
    else
      this.#say(
        'hint',
        lacking ? `No lines in this range have a value for ${lacking}.` : 'No lines match in this range.',
      );

    this.#graph.element.hidden = !isDrawn;
    this.#keys.hidden = !isDrawn;
    // A narrow page hides the charts beside an opened line.
    if (!isDrawn || !this.#graph.frame.offsetWidth) return;

    this.#graph.draw({ plot, size, isLive, incomplete });
    this.#cursor.draw(plot);
    // A typed query has no value of the whole range.
    const keys = plot.series.map((series) =>
      keyOf(series, plot.kind === 'query' ? '' : formatValue(series.whole, plot.unit)),
    );
    fill(this.#keys, ...keys);
  }
}

/**
 * @param {Series} series
 * @param {string} whole
 */
const keyOf = ({ key, style, mark, name }, whole) =>
  h('span', style, h('i', '', mark), ` ${!key && name === 'all' ? 'whole range' : name} `, h('b', '', whole));
