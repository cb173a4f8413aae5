// Moving messages in the background: dead letters back to where they died, or a queue's messages to another queue.
// A replay is the same for a stretch of a stream, which keeps its messages.
import { del, path, post } from '../js/api.js';
import { Form, attempt, confirm } from '../js/dialog.js';
import { count, many, rate, visible } from '../js/format.js';
import { Check, Choice, Text, useForm } from '../js/form.js';
import { html, useEffect, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Badge, Count, Countdown, Empty, Loaded, Name, Problem, QueueLink, Time } from '../js/parts.js';
import { Rows } from '../js/table.js';
import { useSettled } from '../js/use.js';
import { causes_path } from './causes.js';
import { Filter, STORED_HIDDEN, filter_of } from './message_filter.js';
import { Point, point_of } from '../streams/point.js';

/** Calls `run(signal)` whenever `options` have settled. `ready` says that `data` is the answer for the present options. */
export function useDryRun(options, run) {
  const now = JSON.stringify(options);
  const settled = useSettled(now, 300);
  const [state, set] = useState({ data: null, error: null, of: null });
  useEffect(() => {
    if (settled !== now) return undefined;
    const controller = new AbortController();
    const end = (result) => { if (!controller.signal.aborted) set({ data: null, error: null, ...result, of: now }); };
    run(controller.signal).then((data) => end({ data }), (error) => end({ error }));
    return () => controller.abort();
  }, [settled, now]);
  return { ...state, busy: state.of !== now, ready: state.of === now && !state.error };
}

export const DryRun = ({ dry, children }) => (dry.error && !dry.busy ? html`<${Problem} error=${dry.error} />` : html`
  <div class="dry-run ${dry.busy ? 'old' : ''}" role="status" aria-busy=${dry.busy}>${dry.data ? children(dry.data) : html`<p>Counting …</p>`}</div>`);

/** Returns the words to put before the name of the source of a redrive with this filter, or "". */
const trash_of = (filter) => (String(filter?.state) === 'dropped' ? 'the trash of ' : '');

/** With `replay`, the queue is a stream, and the form begins with its `from` and `filter`. */
export function RedriveFrom({ close, vhost, queue, filter, replay, children }) {
  const [v, change] = useForm({ where: 'named', target: '', limit: '', rate: '', reset: true, from: replay?.from ?? '', to: '', exchange: '', key: '' });
  const [own, change_own] = useForm(replay?.filter ?? {});
  const names = useLive(path`queues/${vhost}` + '?page=1&page_size=500&columns=name', { every: false });
  const here = path`queues/${vhost}/${queue}/${replay ? 'replay' : 'redrive'}`;
  const limit = Number(v.limit) || undefined;
  // A redrive takes the messages of a framework's error queue only if its filter chooses them.
  const conditions = { ...filter ?? filter_of(own), ...(!replay && !trash_of(filter) && { stored_in: queue }) };
  const source = html`${trash_of(filter)}<${Name}>${queue}<//>`;
  const target = v.where === 'exchange' ? { exchange: v.exchange, routing_key: v.key || undefined } : { target: v.where === 'origin' ? 'origin' : v.target };
  const body = { ...target, from: point_of(v.from), to: point_of(v.to), filter: conditions, limit };
  const [verb, effect] = replay ? ['Replay', 'be copied from'] : ['Move', 'leave'];
  const dry = useDryRun([here, body], async (signal) => (body.target || body.exchange ? post(here, { ...body, dry_run: true }, { signal }) : {}));
  const n = Math.min(dry.data?.matched ?? 0, limit ?? Infinity);
  // The oldest go first, so this limit keeps out what has arrived since the dry run.
  const send = async () => (await post(here, { ...body, limit: n, rate: v.rate.trim() || undefined, reset_budget: v.reset })).id;
  return html`
    <${Form} close=${close} action=${n > 0 ? `${verb} ${many(n, 'message')}` : verb} send=${send} ready=${dry.ready && n > 0}>
      <${DryRun} dry=${dry}>${({ matched, reason }) => (matched === undefined ? html`<p>Choose a target to see how many messages would ${effect} ${source}.</p>` : html`
        <p>${many(n, replay || trash_of(filter) ? 'message' : filter ? 'dead letter' : 'ready message')} will ${effect} ${source}, the oldest first.</p>
        ${reason && html`<p class="caution">${visible(reason)}</p>`}`)}<//>
      ${children}
      ${replay && html`<div class="row two">
        <${Point} label="From" placeholder="first" value=${v.from} onChange=${(from) => change({ from })} />
        <${Point} label="Until" placeholder="the present end" hint="in the same forms" value=${v.to} onChange=${(to) => change({ to })} /></div>`}
      <div class="row two">
        <${Choice} label="To" value=${v.where} onChange=${(where) => change({ where })} options=${[['named', 'another queue'], ['origin', 'the queue in which each died'], ...(replay ? [['exchange', 'an exchange']] : [])]} />
        ${v.where === 'exchange' && html`<${Text} label="Target exchange" value=${v.exchange} onChange=${(exchange) => change({ exchange })} required />
          <${Text} label="With the routing key" placeholder="each message's own" value=${v.key} onChange=${(key) => change({ key })} />`}
        ${v.where === 'named' && html`<${Text} label="Target queue" value=${v.target} onChange=${(target) => change({ target })} required list="redrive-names" />
          <datalist id="redrive-names">${(names.data?.items ?? []).map((q) => q.name).filter((name) => name !== queue && !name.startsWith('amq.retry-')).map((name) => html`<option key=${name} value=${name} />`)}</datalist>`}
      </div>
      <div class="row two">
        <${Text} label="Message limit" type="number" min="1" value=${v.limit} onChange=${(most) => change({ limit: most })} placeholder="all" />
        <${Text} label="Rate" hint="messages per second, or such as 100/m" value=${v.rate} onChange=${(r) => change({ rate: r })} placeholder="no limit" />
      </div>
      <${Check} label="Give a fresh budget of attempts" value=${v.reset} onChange=${(reset) => change({ reset })} />
      ${!filter && html`<${Filter} values=${own} change=${change_own} brief hidden=${STORED_HIDDEN} state="dead" />`}
    <//>`;
}

/**
 * A form in a dialog, which closes with the redrive's id. It moves the ready messages of `queue`, or else the dead or dropped
 * ones that match `filter`. A redrive has one source, so one chooses among the queues and trashes that hold some.
 */
export function Redrive({ close, vhost, queue, filter }) {
  const live = useLive(filter ? causes_path(vhost, filter) : null, { every: false });
  const [chosen, choose] = useState('0');
  if (!filter) return html`<${RedriveFrom} close=${close} vhost=${vhost} queue=${queue} />`;
  return html`<${Loaded} live=${live}>${({ causes }) => {
    const rows = causes.filter((row) => !filter.cause || [filter.cause].flat().some((cause) => cause === row.id || cause === row.cause));
    const holders = (row, state) => (state === 'dead' ? Object.keys(row.stored_in ?? {}) : row.dropped > 0 ? [row.queue] : []);
    const places = filter.state.flatMap((state) => rows.flatMap((row) => holders(row, state).map((name) => [row.vhost, name, state])));
    const sources = [...new Map(places.map((place) => [JSON.stringify(place), place])).values()];
    if (sources.length === 0) return html`<${Empty}>No message matches any more.<//>`;
    const { in_queue, ...of_source } = filter;   // A redrive does not know this key.
    if (in_queue && in_queue !== sources[chosen][1]) of_source.queue = in_queue;
    return html`<${RedriveFrom} close=${close} vhost=${sources[chosen][0]} queue=${sources[chosen][1]} filter=${{ ...of_source, state: sources[chosen][2] }}>
      ${sources.length > 1 && html`<${Choice} label="From" value=${chosen} onChange=${choose}
        options=${sources.map(([its_vhost, name, state], i) => [String(i), trash_of({ state }) + visible(vhost ? name : `${name} in ${its_vhost}`)])} />`}<//>`;
  }}<//>`;
}

async function cancel(r, live) {
  const sure = await confirm({ title: 'Cancel this redrive?', text: `The messages already moved (${count(r.moved)}) stay where they are now. The rest stay in ${trash_of(r.filter)}${visible(r.queue)}.`, action: 'Cancel the redrive' });
  if (sure && await attempt(() => del(path`redrives/${String(r.id)}`), 'Redrive cancelled.')) live.again();
}

/** The sentences behind the first one of a reason say what is left to do. */
const what_is_left = (r) => (r.state === 'stopped' || r.failed ? r.reason : r.reason.split('. ').slice(1).join('. '));

/** Follows the redrives with these ids, and calls `ended` when the last of them has. */
export function RedriveProgress({ ids, ended }) {
  const [settled, settle] = useState(0);   // how many of them are known to have ended
  const live = useLive(ids.length > settled ? 'redrives' : null);
  const own = (live.data ?? []).filter((r) => ids.includes(r.id));
  useEffect(() => {
    if (ids.length === settled || !own.some((r) => r.id === ids.at(-1)) || own.some((r) => !r.finished_at)) return;
    settle(ids.length);
    ended();
  }, [live.data]);
  return own.map((r) => html`
    <p key=${r.id} class=${r.state === 'stopped' || r.failed ? 'problem' : 'progress'} role="status">
      <span>${r.finished_at ? `The redrive ${r.state !== 'completed' ? `was ${r.state}` : r.failed ? 'has ended' : 'is complete'}` : 'A redrive is running'}:
        ${' '}${many(r.moved, trash_of(r.filter) ? 'message' : 'dead letter')} ${r.moved === 1 ? 'has' : 'have'} left ${trash_of(r.filter)}<${Name}>${r.queue}<//>.${what_is_left(r) && ` ${visible(what_is_left(r))}`}</span>
      ${!r.finished_at && html`<progress max=${r.matched || 1} value=${r.moved} aria-label="Progress" /><button class="small" onClick=${() => cancel(r, live)}>Cancel …</button>`}
    </p>`);
}

const state_kind = (r) => ({ running: 'wait', completed: r.failed ? 'bad' : 'good', stopped: 'bad', cancelled: 'warn' }[r.state] ?? '');

/** Those that run and those that ended lately. */
export function Redrives() {
  const live = useLive('redrives');
  const columns = [
    { key: 'queue', label: 'From', cell: (r) => (r.vhost ? html`${trash_of(r.filter)}<${QueueLink} vhost=${r.vhost} name=${r.queue} />${r.from !== undefined && html` <span class="quiet">replay from ${r.from} to ${r.to}</span>`}` : html`<${Name}>${r.queue}<//>`) },
    { key: 'target', label: 'To', cell: (r) => html`<${Name}>${r.target === 'origin' ? 'original queues' : r.target ?? `exchange ${r.exchange || '(default)'}`}<//>` },
    { key: 'state', label: 'State', cell: (r) => html`<${Badge} kind=${state_kind(r)}>${r.state}<//> ${r.reason && html`<span class="quiet name">${visible(r.reason)}</span>`}` },
    { key: 'moved', label: 'Moved', num: true, cell: (r) => html`<${Count} of=${r.moved} />` },
    { key: 'skipped', label: 'Skipped', num: true, title: 'Messages that do not match the filter, have no target, or whose job was cancelled or replaced after it had failed', cell: (r) => html`<${Count} of=${r.skipped} />` },
    { key: 'failed', label: 'Refused', num: true, title: 'Messages that the target refused; they stay in the source queue', cell: (r) => html`<span class=${r.failed ? 'bad' : 'zero'}>${count(r.failed)}</span>` },
    { key: 'rate', label: 'Limit /s', num: true, wide: true, cell: (r) => (r.rate === null ? 'no limit' : rate(r.rate)) },
    { key: 'begun', label: 'Started', num: true, cell: (r) => html`<${Countdown} at=${r.started_at} />` },
    { key: 'ended', label: 'Ended', num: true, wide: true, cell: (r) => html`<${Time} at=${r.finished_at} />` },
    { key: 'cancel', label: '', num: true, cell: (r) => !r.finished_at && html`<button class="small" onClick=${() => cancel(r, live)}>Cancel …</button>` },
  ];
  return html`<${Loaded} live=${live} missing="This broker does not support redrives.">${(data) => {
    const list = (data.items ?? data).slice().reverse();   // the API tells the oldest first
    return list.length === 0 ? html`<${Empty}>There are no running or recent redrives. One starts when you retry or move dead or dropped messages.<//>`
      : html`<${Rows} label="Redrives" columns=${columns} rows=${list} row_key=${(r) => String(r.id)} />`;
  }}<//>`;
}
