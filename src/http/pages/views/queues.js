// All queues: sorted, filtered and paged by the API, so that ten thousand are as quick as ten.
import { path, vhost_header } from '../js/api.js';
import { confirm_change, to_delete } from '../js/change.js';
import { SmallChart } from '../js/chart.js';
import { bytes, count, duration, many, rate, ready_in, visible } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html, useState } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Badge, LeftOut, Name, QueueFeatures, QueueLink } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { List, VHOST_COLUMN } from '../js/table.js';
import { useStore } from '../js/use.js';
import { kind_label } from './attention.js';
import { declare_queue } from './declare_queue.js';
import { FirstSteps } from './first_steps.js';

const key_of = (q) => JSON.stringify([q.vhost, q.name]);

/** Returns two functions of a queue: how many dead letters from it are stored, and how many it stores. */
export function dead_letter_counts(failures) {
  const own = new Map(), stored = new Map();
  const add = (counts, vhost, name, n) => counts.set(key_of({ vhost, name }), (counts.get(key_of({ vhost, name })) ?? 0) + n);
  for (const row of failures?.causes ?? []) {
    add(own, row.vhost, row.queue, row.dead);
    for (const [name, n] of Object.entries(row.stored_in ?? {})) add(stored, row.vhost, name, n);
  }
  return [own, stored].map((counts) => (q) => (failures ? counts.get(key_of(q)) ?? 0 : undefined));
}

/** A queue has ready messages, and its last consumer has left. That is in order for one that stores dead letters. */
const lost_consumer = (queue, stored_dead) => Boolean(queue.type !== 'stream' && queue.messages_ready && queue.consumer_left_at && !stored_dead);

/**
 * What is wrong with a queue, in red where the overview is. Its figures speak where they can, because the list of `findings` is
 * bounded. Only the broker knows whether a consumer is missed.
 */
function Trouble({ q, findings, is_muted, stored }) {
  const troubles = {
    ...Object.fromEntries(findings.map(({ kind }) => [kind, kind_label(kind).toLowerCase()])),
    breaker: q.breaker_open > 0 ? 'breaker open' : q.groups_breaker_open > 0 && `${many(q.groups_breaker_open, 'group breaker')} open`,
    halted: q.messages_halted > 0 && `${q.groups_halted > 0 ? many(q.groups_halted, 'group') : many(q.messages_halted, 'message')} halted`,
    dropped: q.trash_messages > 0 && `${count(q.trash_messages)} in the trash`,
    muted: is_muted && 'muted',
  };
  const is_only_away = !troubles.no_consumer && lost_consumer(q, stored);
  return [...Object.values(troubles).filter(Boolean).map((text) => html` <${Badge} kind=${is_muted ? undefined : 'bad'}>${text}<//>`),
    is_only_away && html` <${Badge}>no consumer<//>`];
}

function Subject({ q, attention, stored }) {
  const own = attention?.items.filter((item) => item.queue === q.name && item.vhost === q.vhost) ?? [];
  const findings = own.filter((item) => item.level === 'action');
  const cause = findings.find((item) => item.cause)?.cause;
  const is_idle = findings.length + q.messages_ready + q.messages_unacknowledged + q.messages_delayed + q.consumers === 0;
  return html`
    <div class="tagged"><${QueueLink} vhost=${q.vhost} name=${q.name} /><${Trouble} q=${q} findings=${findings} is_muted=${own.some((item) => item.muted)} stored=${stored} />
      ${q.state === 'paused' && html` <${Badge} kind="strong">paused<//>`}
      ${q.internal && html` <${Badge} title=${`The waiting and planned messages of ${q.owner}`}>internal<//>`}
      ${stored > 0 && html` <${Badge} kind="dead">stores ${many(stored, 'dead letter')}<//>`}<${QueueFeatures} queue=${q} />
      <span class="below">${q.type === 'stream' ? `${count(q.messages_ready)} kept` : q.owner_messages_delayed > 0 ? `${count(q.owner_messages_delayed)} waiting or planned` : is_idle && 'idle'}</span></div>
    ${cause && html`<div class="below one-line name" title=${visible(cause)}>${visible(cause)}</div>`}`;
}

const failed_count = (q, state, n) => html`<a class=${state} href=${link(['failures'], { queue: q.name, vhost: q.vhost, state })}>${count(n)}</a>`;
const figure = (label, sort, say, value = (q) => q[sort]) => ({ key: label, label, sort, num: true, has: value, cell: (q) => say(value(q)) });
const moved = (label, key) => figure(label, `message_stats.${key}_details.rate`, rate, (q) => q.message_stats?.[key + '_details']?.rate);
const only_if_sorted = { has: () => false };

function columns_of([dead, stored], attention) {
  const ready = (q) => (q.type === 'stream' ? 0 : ready_in(q, stored(q)));   // A stream's messages are no backlog.
  const layers = (q) => [[stored(q) > ready(q) ? 'dead' : 'ready', q.messages_ready_details], ['waiting', q.messages_waiting_details]];
  return [
    { key: 'name', label: 'Queue', sort: 'name', cell: (q) => html`<${Subject} q=${q} attention=${attention} stored=${stored(q)} />` },
    { ...VHOST_COLUMN, has: (q) => q.vhost !== (scope.read() || '/') },
    { key: 'policy', label: 'Policy', sort: 'policy', ...only_if_sorted, cell: (q) => html`<${Name}>${q.policy}<//>` },
    { key: 'chart', label: 'Backlog', title: 'Ready and waiting messages in the last ten minutes',
      has: (q) => q.type !== 'stream' && layers(q).some(([, details]) => details?.avg > 0), cell: (q) => html`<${SmallChart} layers=${layers(q)} />` },
    { ...figure('Ready', 'messages_ready', count, ready), state: 'ready' },
    { ...figure('Oldest', 'oldest_ready_age_ms', duration), has: (q) => ready(q) && q.oldest_ready_age_ms, title: 'The age of the oldest ready message' },
    { ...figure('Unacked', 'messages_unacknowledged', count), state: 'unacked', title: 'Delivered but not yet acknowledged' },
    { ...figure('Waiting', 'messages_waiting'), state: 'waiting', title: 'Their retry delay is running', has: (q) => q.messages_delayed,
      cell: (q) => html`${q.messages_waiting > 0 && failed_count(q, 'waiting', q.messages_waiting)}${q.messages_planned > 0 && html`<div class="below">${failed_count(q, 'planned', q.messages_planned)} planned</div>`}` },
    { key: 'dead', label: 'Dead', state: 'dead', num: true, title: 'Stored dead letters that came from this queue', has: dead, cell: (q) => failed_count(q, 'dead', dead(q)) },
    figure('Consumers', 'consumers', count),
    { ...figure('Work', 'work_time_ms', duration), wide: true, title: 'How long a delivery has lately taken until it was settled' },
    { ...moved('In /s', 'publish'), wide: true }, moved('Out /s', 'deliver_get'), { ...moved('Ack /s', 'ack'), ...only_if_sorted },
    { ...figure('Disk', 'disk_bytes', bytes), ...only_if_sorted },
  ];
}
const WANTED = ['name', 'vhost', 'type', 'durable', 'exclusive', 'auto_delete', 'internal', 'owner', 'owner_messages_delayed', 'arguments', 'policy', 'flow_features',
  'state', 'breaker_open', 'groups_breaker_open', 'groups_halted', 'messages_halted', 'messages_planned', 'consumer_left_at',
  'messages_ready', 'messages_unacknowledged', 'messages_delayed', 'messages_waiting', 'consumers', 'disk_bytes', 'trash_messages', 'message_stats.publish_details',
  'message_stats.deliver_get_details', 'message_stats.ack_details', 'messages_ready_details', 'messages_waiting_details', 'oldest_ready_age_ms', 'work_time_ms'].join();

export function Queues() {
  const vhost = useStore(scope);
  const [picked, pick] = useState(new Set());
  const { search } = useStore(route);
  const failures = useLive('failures', { headers: vhost_header(vhost) }).data;
  const companions = search.companions === '1' || /amq\\?\.r/i.test(search.name ?? '');
  const columns = columns_of(dead_letter_counts(failures), useLive('attention', { headers: vhost_header(vhost) }).data);
  const to_each = (verb, part) => confirm_change(`${verb} ${many(picked.size, 'queue')}?`, `${verb} them`,
    [...picked].map((key) => JSON.parse(key)).map(([place, name]) => to_delete(path`queues/${place}/${name}` + part))).then((answers) => answers && pick(new Set()));
  const tools = picked.size > 0 && html`
    <span>${count(picked.size)} selected</span>
    <button class="danger" onClick=${() => to_each('Purge', '/contents')}>Purge …</button>
    <button class="danger" onClick=${() => to_each('Delete', '')}>Delete …</button>
    <button class="plain" onClick=${() => pick(new Set())}>Clear selection</button>`;
  const companion_choice = html`
    <label class="check" title="These internal queues show the waiting and planned messages of their owners"><input type="checkbox" checked=${companions}
      onChange=${(e) => search_for({ companions: e.target.checked ? '1' : '', page: '' }, true)} /><span>show amq.retry-*</span></label>`;
  return html`
    <${Title} tools=${html`<button onClick=${() => declare_queue()}>Declare a queue …</button>`}>Queues<//>
    <${LeftOut} of=${failures} fate="are not counted as dead letters" />
    <div class="queues"><${List} what="queues" path=${vhost ? path`queues/${vhost}` : 'queues'} columns=${columns} row_key=${key_of} row_name=${(q) => `${q.name} in ${q.vhost}`}
      sort="trouble" orders=${[{ sort: 'trouble', label: 'Trouble' }]} fixed=${{ columns: WANTED, hide_companions: String(!companions), lengths_age: 600, lengths_incr: 20 }}
      more_filters=${companion_choice} selected=${picked} onSelect=${pick} tools=${tools} instead=${html`<${FirstSteps} />`} /></div>`;
}
