// Why messages fail: waiting, due, dead and dropped messages counted by cause, the largest first.
import { path, query } from '../js/api.js';
import { count, many, visible } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { Ago, Count, Name } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { Rows } from '../js/table.js';
import { failed_states, sum_of } from './message_filter.js';

const CAUSES_SHOWN = 5;
const QUEUES_SHOWN = 3;

/** The path that counts failures. A `vhost` of "" means all. */
export const causes_path = (vhost, filter) => query(vhost ? path`failures/${vhost}` : 'failures', { queue: filter?.queue, in_queue: filter?.in_queue, stored_in: filter?.stored_in });

/** Sums the API's rows, of which each queue has its own, by cause. Only messages in one of `states` count. */
function by_cause(rows, states) {
  const causes = new Map();
  for (const row of rows) {
    const n = sum_of(row, states);
    if (n === 0) continue;
    const id = row.id ?? '';   // "Other errors" has none, so no filter can name it.
    if (!causes.has(id)) causes.set(id, { id, cause: row.cause, example: row.example, all: 0, waiting: 0, due: 0, dead: 0, dropped: 0, first: Infinity, last: 0, queues: [] });
    const sum = causes.get(id);
    for (const state of states) sum[state] += row[state];
    sum.all += n;
    sum.first = Math.min(sum.first, row.first_seen ?? Infinity);
    sum.last = Math.max(sum.last, row.last_seen ?? 0);
    sum.queues.push({ vhost: row.vhost, queue: row.queue, n });
  }
  return [...causes.values()].sort((a, b) => b.all - a.all);
}

/**
 * The table of causes. `rows` are the API's. Above a list of messages it gets that list's `filter`, and a tick narrows the list
 * at once, so that no action takes more than what is ticked. There it shows only the chosen or the largest causes at first.
 */
export function Causes({ rows: counted, filter: given }) {
  const rows = counted.map((row) => ({ ...row, waiting: row.failed_waiting, due: row.failed_due }));
  const filter = given ?? {};
  const [picked, pick] = useState(new Set());
  const [most, set_most] = useState(given ? null : Infinity);   // null: as few as make sense
  const { parts, search } = route.read();
  const to = (changes) => link(parts, { ...search, cursor: '', page: '', ...changes });
  const states = failed_states(filter).flatMap((state) => (state === 'waiting' ? [state, 'due'] : state))
    .filter((state) => state === 'waiting' || state === 'dead' || rows.some((row) => row[state] > 0));
  const all = by_cause(rows, states);
  const chosen = [filter.cause ?? []].flat();
  const is_chosen = (c) => chosen.includes(c.id) || chosen.includes(c.cause);
  const only_chosen = most === null && all.some(is_chosen);
  const causes = all.filter((c, i) => is_chosen(c) || (!only_chosen && i < (most ?? CAUSES_SHOWN)));
  if (causes.length === 0) return null;
  const largest = causes[0].all;
  const several_vhosts = rows.some((row) => row.vhost !== rows[0].vhost);
  const ids = causes.filter((c) => c.id && (given ? is_chosen(c) : picked.has(c.id))).map((c) => c.id);
  const narrow_list = (next) => { set_most(most ?? CAUSES_SHOWN); search_for({ cause: [...next], cursor: '', page: '' }, true); };

  const queue_of = (c, { vhost, queue, n }) => html`
    <span key=${`${vhost} ${queue}`}><${Name} to=${to({ queue, vhost, cause: given ? filter.cause : '' })}>${queue}<//>${several_vhosts && html` in <${Name}>${vhost}<//>`}
      ${c.queues.length > 1 && ` ${count(n)}`}</span>`;
  const columns = [
    { key: 'cause', label: 'Cause', cell: (c) => html`
      <div class="cause" title=${c.example && `For example: ${visible(c.example)}`} onClick=${(e) => { if (given && e.target.href) set_most(null); }}>
        <${Name} to=${c.id && !(only_chosen && causes.length === 1) && to({ cause: c.id })}>${c.cause}<//></div>
      ${c.queues.some((q) => q.queue !== (filter.queue ?? filter.in_queue)) && html`<div class="below in-queues">${c.queues.slice(0, QUEUES_SHOWN).map((q) => queue_of(c, q))}
        ${c.queues.length > QUEUES_SHOWN && html`<span>and ${many(c.queues.length - QUEUES_SHOWN, 'more queue')}</span>`}</div>`}` },
    causes.length > 1 && { key: 'share', label: 'Share', wide: true, cell: (c) => html`<div class="share" aria-hidden="true">
      ${states.map((state) => c[state] > 0 && html`<span key=${state} class=${state} style=${{ width: `${100 * c[state] / largest}%` }} />`)}</div>` },
    ...states.map((state) => ({ key: state, state, label: state === 'due' ? 'Held back' : state[0].toUpperCase() + state.slice(1), num: true,
      cell: (c) => (c[state] > 0 ? html`<b>${count(c[state])}</b>` : html`<${Count} of=${0} />`) })),
    { key: 'first', label: 'First seen', num: true, cell: (c) => html`<span class="seen"><${Ago} at=${c.first} /></span>` },
    { key: 'last', label: 'Last seen', num: true, cell: (c) => html`<span class="seen"><${Ago} at=${c.last} /></span>` },
  ].filter(Boolean);
  return html`
    <section class="causes" aria-label="Failures by cause">
      <${Rows} label="Causes" columns=${columns} rows=${causes} row_key=${(c) => c.id} row_name=${(c) => visible(c.cause)}
        selected=${only_chosen || all.length === 1 ? undefined : new Set(ids)} onSelect=${given ? narrow_list : pick} />
      ${causes.length < all.length && html`<p class="more"><button class="plain" onClick=${() => set_most(Infinity)}>Show all ${count(all.length)} causes</button></p>`}
      ${!given && ids.length > 0 && html`<div class="picked-bar"><span>${many(ids.length, 'cause')} selected</span>
        <button class="primary" onClick=${() => search_for({ cause: ids })}>Show ${ids.length === 1 ? 'its' : 'their'} messages</button></div>`}
    </section>`;
}
