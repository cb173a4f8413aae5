// Moving messages in the background: dead letters back to where they died, or a queue's messages to another queue.
// A replay is the same for a stretch of a stream, which keeps its messages.
import { changes, path } from '../js/api.js';
import { Change, confirm_change, to_delete, to_post } from '../js/change.js';
import { count, many, rate, visible } from '../js/format.js';
import { Check, Choice, Text, exact, useForm } from '../js/form.js';
import { html, keep, useEffect, useRef, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Badge, Countdown, Empty, Loaded, Name, QueueLink, Time } from '../js/parts.js';
import { Rows, count_column } from '../js/table.js';
import { causes_path } from './causes.js';
import { Filter, STORED_HIDDEN, filter_of } from './message_filter.js';
import { Point, point_of } from '../streams/point.js';

/** @type {(dry_runs: {messages: number, blocked?: number}[]) => number} */
export const counted_in = (dry_runs) => dry_runs.reduce((sum, { messages, blocked = 0 }) => sum + messages - blocked, 0);

/** @type {(verb: string, object: string) => string} Gives "Erase this message", and "Run this message now". */
export const phrase = (verb, object) => verb.split(' ').toSpliced(1, 0, object).join(' ');

/** @type {(verb: string) => (dry_runs: {messages: number}[]) => string} The text of a button, with the count of the dry runs. */
export const with_count = (verb) => (dry_runs) => (counted_in(dry_runs) > 0 ? phrase(verb, many(counted_in(dry_runs), 'message')) : verb);

/** Returns the words to put before the name of the source of a redrive with this filter, or "". */
const trash_of = (filter) => (['dropped', 'discarded'].includes(String(filter?.state)) ? 'the trash of ' : '');

/** With `replay`, the queue is a stream, and the form begins with its `from` and `filter`. */
export function RedriveFrom({ vhost, queue, filter, replay, children }) {
  const [v, , field] = useForm({ where: 'named', target: '', limit: '', rate: '', reset: true, from: replay?.from ?? '', to: '', exchange: '', key: '' });
  const [own, change_own] = useForm(replay?.filter ?? {});
  const names = useLive(path`queues/${vhost}` + '?page=1&page_size=500&columns=name', { every: false });
  const here = path`queues/${vhost}/${queue}/${replay ? 'replay' : 'redrive'}`;
  // A redrive takes the messages of a framework's error queue only if its filter chooses them.
  const conditions = { ...filter ?? filter_of(own), ...(!replay && !trash_of(filter) && { stored_in: queue }) };
  const target = v.where === 'exchange' ? { exchange: v.exchange, routing_key: v.key || undefined } : { target: v.where === 'origin' ? 'origin' : v.target };
  const body = { ...target, from: point_of(v.from), to: point_of(v.to), filter: conditions, limit: v.limit ? exact(v.limit) : undefined,
    rate: v.rate.trim() || undefined, reset_budget: v.reset };
  return html`
    <${Change} live action=${with_count(replay ? 'Replay' : 'Move')} ready=${counted_in} request=${() => (body.target || body.exchange ? to_post(here, body) : null)}>
      ${children}
      ${replay && html`<div class="row two">
        <${Point} label="From" placeholder="first" ...${field('from')} />
        <${Point} label="Until" placeholder="the present end" hint="in the same forms" ...${field('to')} /></div>`}
      <div class="row two">
        <${Choice} label="To" ...${field('where')} options=${[['named', 'another queue'], ['origin', 'the queue in which each died'], ...(replay ? [['exchange', 'an exchange']] : [])]} />
        ${v.where === 'exchange' && html`<${Text} label="Target exchange" is_name ...${field('exchange')} required />
          <${Text} label="With the routing key" placeholder="each message's own" ...${field('key')} />`}
        ${v.where === 'named' && html`<${Text} label="Target queue" is_name ...${field('target')} required list="redrive-names" />
          <datalist id="redrive-names">${(names.data?.items ?? []).map((q) => q.name).filter((name) => name !== queue && !name.startsWith('amq.retry-')).map((name) => html`<option key=${name} value=${name} />`)}</datalist>`}
      </div>
      <div class="row two">
        <${Text} label="Message limit" type="number" min="1" ...${field('limit')} placeholder="all" />
        <${Text} label="Rate" hint="messages per second, or such as 100/m" ...${field('rate')} placeholder="no limit" />
      </div>
      <${Check} label="Give a fresh budget of attempts" ...${field('reset')} />
      ${!filter && html`<${Filter} values=${own} change=${change_own} brief hidden=${STORED_HIDDEN} state="dead" />`}
    <//>`;
}

/**
 * A form that moves the ready messages of `queue`, or else the dead or dropped
 * ones that match `filter`. A redrive has one source, so one chooses among the queues and trashes that hold some.
 */
export function Redrive({ vhost, queue, filter }) {
  const live = useLive(filter ? causes_path(vhost, filter) : null, { every: false });
  const [chosen, choose] = useState('0');
  if (!filter) return html`<${RedriveFrom} vhost=${vhost} queue=${queue} />`;
  return html`<${Loaded} live=${live}>${({ causes }) => {
    const rows = causes.filter((row) => !filter.cause || [filter.cause].flat().some((cause) => cause === row.id || cause === row.cause));
    const holders = (row, state) => (state === 'dead' ? Object.keys(row.stored_in ?? {}) : row.dropped > 0 ? [row.queue] : []);
    const places = filter.state.flatMap((state) => rows.flatMap((row) => holders(row, state).map((name) => [row.vhost, name, state])));
    const sources = [...new Map(places.map((place) => [JSON.stringify(place), place])).values()];
    if (sources.length === 0) return html`<${Empty}>No message matches any more.<//>`;
    const { in_queue, ...of_source } = filter;   // A redrive does not know this key.
    if (in_queue && in_queue !== sources[chosen][1]) of_source.queue = in_queue;
    return html`<${RedriveFrom} vhost=${sources[chosen][0]} queue=${sources[chosen][1]} filter=${{ ...of_source, state: sources[chosen][2] }}>
      ${sources.length > 1 && html`<${Choice} label="From" value=${chosen} onChange=${choose}
        options=${sources.map(([its_vhost, name, state], i) => [String(i), trash_of({ state }) + visible(vhost ? name : `${name} in ${its_vhost}`)])} />`}<//>`;
  }}<//>`;
}

const cancel = (r) => confirm_change(`Cancel redrive ${r.id}?`, 'Cancel the redrive', to_delete(path`redrives/${String(r.id)}`));

/** The answer to a request has told the end of a redrive without a rate, unless it took longer than this. */
const ANSWERED_MS = 10000;
const END_SHOWN_MS = 10 * 60000;

const is_news = (r) => !r.finished_at || (Date.now() - r.finished_at < END_SHOWN_MS && (r.rate !== null || r.finished_at - r.started_at >= ANSWERED_MS));

/**
 * Shows the redrives that run in the background or have just ended there. Whenever one ends, the page is read again.
 * @param {{vhost: string, queue?: string}} props A `vhost` of "" means all.
 */
export function RedriveProgress({ vhost, queue }) {
  const { data } = useLive('redrives');
  const [dismissed, set_dismissed] = useState(keep.get(sessionStorage, 'redrives')?.split(' ') ?? []);
  const key_of = (r) => `${r.id}-${r.started_at}`;
  const own = (data ?? []).filter((r) => is_news(r) && (!vhost || r.vhost === vhost) && (!queue || [r.queue, r.target, r.filter.queue].includes(queue)));
  const ended = own.filter((r) => r.finished_at).map(key_of);
  const known = useRef(null);
  useEffect(() => {
    if (known.current && ended.some((key) => !known.current.includes(key))) changes.write(changes.read() + 1);
    if (data) known.current = ended;
  }, [data]);
  const dismiss = (r) => {
    const keys = [...dismissed.slice(-99), key_of(r)];
    keep.set(sessionStorage, 'redrives', keys.join(' '));
    set_dismissed(keys);
  };
  return own.filter((r) => !dismissed.includes(key_of(r))).map((r) => html`
    <p key=${r.id} class="progress ${r.state === 'stopped' || r.failed ? 'problem' : ''}" role=${r.finished_at ? 'status' : undefined}><span class="name">${visible(r.summary)}</span>
      ${r.finished_at ? html`<button class="plain" aria-label="Dismiss redrive ${r.id}" onClick=${() => dismiss(r)}>✕</button>`
        : html`<progress max=${r.matched || 1} value=${r.moved} aria-label="Progress" /><button class="small" onClick=${() => cancel(r)}>Cancel …</button>`}
    </p>`);
}

const state_kind = (r) => ({ running: 'wait', completed: r.failed ? 'bad' : 'good', stopped: 'bad', cancelled: 'warn' }[r.state] ?? '');

/** Those that run and those that ended lately. */
export function Redrives() {
  const live = useLive('redrives');
  const columns = [
    { key: 'queue', label: 'From', cell: (r) => (r.vhost ? html`${trash_of(r.filter)}<${QueueLink} vhost=${r.vhost} name=${r.queue} />${r.from !== undefined && html` <span class="quiet">replay from ${r.from} to ${r.to}</span>`}` : html`<${Name}>${r.queue}<//>`) },
    { key: 'target', label: 'To', cell: (r) => html`<${Name}>${r.target === 'origin' ? 'original queues' : r.target ?? `exchange ${r.exchange || '(default)'}`}<//>` },
    { key: 'state', label: 'State', cell: (r) => html`<${Badge} kind=${state_kind(r)}>${r.state}<//> ${r.reason !== r.state && html`<span class="quiet name">${visible(r.reason)}</span>`}` },
    count_column('moved', 'Moved'),
    count_column('skipped', 'Skipped', { title: 'Messages that do not match the filter, have no target, or whose job was cancelled or replaced after it had failed' }),
    { key: 'failed', label: 'Refused', num: true, title: 'Messages that the target refused; they stay in the source queue', cell: (r) => html`<span class=${r.failed ? 'bad' : 'zero'}>${count(r.failed)}</span>` },
    { key: 'rate', label: 'Limit /s', num: true, wide: true, cell: (r) => (r.rate === null ? 'no limit' : rate(r.rate)) },
    { key: 'begun', label: 'Started', num: true, cell: (r) => html`<${Countdown} at=${r.started_at} />` },
    { key: 'ended', label: 'Ended', num: true, wide: true, cell: (r) => html`<${Time} at=${r.finished_at} />` },
    { key: 'cancel', label: '', num: true, cell: (r) => !r.finished_at && html`<button class="small" onClick=${() => cancel(r)}>Cancel …</button>` },
  ];
  return html`<${Loaded} live=${live}>${(data) => {
    const list = data.toReversed();   // The API has the oldest first.
    return list.length === 0 ? html`<${Empty}>There are no running or recent redrives. One starts when you retry or move dead or dropped messages.<//>`
      : html`<${Rows} label="Redrives" columns=${columns} rows=${list} row_key=${(r) => String(r.id)} />`;
  }}<//>`;
}
