// The charts that the overview and a queue share: what is held, what moves and what fails.
import { Chart } from '../js/chart.js';
import { count, duration, rate } from '../js/format.js';
import { RANGES, useHistory } from '../js/history.js';
import { html } from '../js/lib.js';
import { Panel } from '../js/parts.js';
import { route, search_for } from '../js/route.js';
import { useStore } from '../js/use.js';

/** The range that the address names, or the shortest. */
export function useRange() {
  const { search } = useStore(route);
  return Object.hasOwn(RANGES, search.range) ? search.range : '10m';
}

const RangeChoice = ({ range }) => html`
  <span class="choice" role="group" aria-label="Time range">
    ${Object.entries(RANGES).map(([key, [name]]) => html`
      <button key=${key} aria-pressed=${key === range} onClick=${() => search_for({ range: key === '10m' ? '' : key }, true)}>${name}</button>`)}
  </span>`;

const stat = (of, key) => of?.message_stats?.[key + '_details'];
const line = (label, colour, key, dash) => ({
  label, colour, dash, rate: true, value: (o) => stat(o, key)?.rate, details: (o) => stat(o, key),
});
const gauge = (label, colour, key, of) => ({
  label, colour, value: (o) => of(o)?.[key], details: (o) => of(o)?.[key + '_details'],
});

const MOVES = [
  line('published', 'ready', 'publish'),
  line('delivered', 'unacked', 'deliver_get'),
  line('acked', 'good', 'ack'),
  line('redelivered', 'unacked', 'redeliver', true),
];
const STREAM_MOVES = MOVES.slice(0, 3);
const FAILURES = [
  line('rejected', 'waiting', 'reject'),
  line('retries scheduled', 'waiting', 'retry_scheduled', true),
  line('dead letters', 'dead', 'dead_lettered'),
  line('dropped', 'bad', 'dropped'),
];
const held = (of) => [
  gauge('ready', 'ready', 'messages_ready', of),
  gauge('unacked', 'unacked', 'messages_unacknowledged', of),
  gauge('waiting', 'waiting', 'messages_delayed', of),
];
const IN_TOTALS = held((o) => o?.queue_totals);
const IN_OBJECT = held((o) => o);
const IN_STREAM = [gauge('kept', 'ready', 'messages_ready', (o) => o)];

const lines_of = (wanted, history) => wanted.map((w, i) => ({ ...w, values: history.columns[i] ?? [] }));

/** `live` is that of a queue, or with `totals` that of the overview; read with sample_query(range). */
export function RateCharts({ id, live, range, totals = false, stream = false }) {
  const gauges = totals ? IN_TOTALS : stream ? IN_STREAM : IN_OBJECT;
  const rates = stream ? STREAM_MOVES : MOVES;
  const depth = useHistory(id + ' held', live, range, gauges);
  const moves = useHistory(id + ' moves', live, range, rates);
  // Three dead letters in an hour would be lost among rates, so these are counts.
  const [, , step_s] = RANGES[range];
  const failed = useHistory(id + ' fails', live, range, FAILURES);
  const failures = lines_of(FAILURES, failed).map((one) => ({ ...one, values: one.values.map((value) => value && value * step_s),
    total: one.values.slice(1).reduce((sum, value) => sum + value * step_s, 0) }));
  return html`
    <div class="section-head"><h2>Over time</h2><${RangeChoice} range=${range} /></div>
    <div class="columns even">
      <${Panel}><${Chart} title="Messages" times=${depth.times} lines=${lines_of(gauges, depth)} say=${count} whole /><//>
      <${Panel}><${Chart} title="Messages per second" times=${moves.times} lines=${lines_of(rates, moves)} say=${(v) => rate(v) + '/s'} /><//>
    </div>
    ${failures.some((one) => one.values.some(Boolean)) && html`
      <${Panel}><${Chart} title="Failures per ${duration(step_s * 1000)}" times=${failed.times} lines=${failures} say=${count} whole /><//>`}
    ${stat(live.data, 'publish')?.partial && html`<p class="quiet">At times, more queues were active than the broker keeps figures for, so these charts may have gaps.</p>`}`;
}
