// The charts that the overview and a queue share: what is held, what moves and what fails.
import { Chart } from '../js/chart.js';
import { clock, count, duration, rate } from '../js/format.js';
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

/**
 * Subtracts the samples of the counter `part` from those of `whole`. Both are from one answer, so they have the same times, newest
 * first. The stored past of `whole` is only an estimate, which must not make the result fall.
 */
function without(whole, part) {
  let later = Infinity;
  return whole?.samples && part?.samples
    && { ...whole, samples: whole.samples.map((s, i) => ({ ...s, sample: later = Math.min(later, s.sample - part.samples[i].sample) })) };
}

/** The broker also counts a snooze as a rejection and as a scheduled retry. */
const failure_line = (label, colour, key, dash) => ({
  ...line(label, colour, key, dash),
  value: (o) => Math.max(0, (stat(o, key)?.rate ?? 0) - (stat(o, 'snooze')?.rate ?? 0)), details: (o) => without(stat(o, key), stat(o, 'snooze')),
});

const MOVES = [
  line('published', 'ready', 'publish'),
  line('delivered', 'unacked', 'deliver_get'),
  line('acked', 'good', 'ack'),
  line('redelivered', 'unacked', 'redeliver', true),
];
const STREAM_MOVES = MOVES.slice(0, 3);
const FAILURES = [
  failure_line('rejected', 'waiting', 'reject'),
  failure_line('retries scheduled', 'waiting', 'retry_scheduled', true),
  line('dead letters', 'dead', 'dead_lettered'),
  line('dropped', 'bad', 'dropped'),
];
const held = (of) => [
  gauge('ready', 'ready', 'messages_ready', of),
  gauge('unacked', 'unacked', 'messages_unacknowledged', of),
  gauge('waiting', 'waiting', 'messages_waiting', of),
  gauge('waiting or planned', 'quiet', 'messages_delayed', of),
];
const IN_TOTALS = held((o) => o?.queue_totals);
const IN_OBJECT = held((o) => o);
const IN_STREAM = [gauge('kept', 'ready', 'messages_ready', (o) => o)];

const lines_of = (wanted, history) => wanted.map((w, i) => ({ ...w, values: history.columns[i] ?? [] }));

/** Splits the line of all delayed messages. The stored past has only their sum, so that stays where the waiting ones are unknown. */
function with_planned([ready, unacked, waiting, delayed]) {
  const is_split = (i) => (waiting.values[i] ?? null) !== null;
  const planned = { label: 'planned', colour: 'quiet', values: delayed.values.map((n, i) => (is_split(i) ? Math.max(0, n - waiting.values[i]) : null)) };
  const unsplit = { ...delayed, dash: true, values: delayed.values.map((n, i) => (is_split(i) && (i === 0 || is_split(i - 1)) ? null : n)) };
  return [ready, unacked, waiting, ...[planned, unsplit].filter((one) => one.values.some(Boolean))];
}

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
  const held_lines = stream ? lines_of(gauges, depth) : with_planned(lines_of(gauges, depth));
  const snoozes_since = live.data?.message_stats?.snooze > 0 && stat(live.data, 'snooze').since;
  const may_show_snoozes = failures[0].values.some((value, i) => value > 0 && failed.times[i] < snoozes_since);
  return html`
    <div class="section-head"><h2>Over time</h2><${RangeChoice} range=${range} /></div>
    <div class="columns even">
      <${Panel}><${Chart} title="Messages" times=${depth.times} lines=${held_lines} say=${count} whole /><//>
      <${Panel}><${Chart} title="Messages per second" times=${moves.times} lines=${lines_of(rates, moves)} say=${(v) => rate(v) + '/s'} /><//>
    </div>
    ${failures.some((one) => one.values.some(Boolean)) && html`
      <${Panel}><${Chart} title="Failures per ${duration(step_s * 1000)}" times=${failed.times} lines=${failures} say=${count} whole />
        ${may_show_snoozes && html`<p class="quiet">Before ${clock(snoozes_since)}, the stored figures do not tell snoozes from rejections.</p>`}<//>`}
    ${stat(live.data, 'publish')?.partial && html`<p class="quiet">At times, more queues were active than the broker keeps figures for, so these charts may have gaps.</p>`}`;
}
