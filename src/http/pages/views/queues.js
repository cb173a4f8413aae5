// All queues: sorted, filtered and paged by the API, so that ten thousand are as quick as ten.
import { del, path, vhost_header } from '../js/api.js';
import { ask, confirm, done, failed } from '../js/dialog.js';
import { count, many, retries_in } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html, useEffect, useState } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Badge, Bytes, Count, QueueFeatures, QueueLink, Rate, lost_consumer } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { List } from '../js/table.js';
import { useStore } from '../js/use.js';
import { DeclareQueue } from './declare_queue.js';
import { trash_warning } from './queue_dead.js';

const moved = (key) => (q) => html`<${Rate} of=${q.message_stats?.[key + '_details']?.rate ?? 0} />`;

/** Why a queue delivers nothing, or not to every group. */
const Holds = ({ q }) => html`
  ${q.state === 'paused' && html` <${Badge} kind="warn">paused<//>`}
  ${q.breaker_open > 0 && html` <${Badge} kind="bad">breaker open<//>`}
  ${q.groups_breaker_open > 0 && html` <${Badge} kind="bad">${many(q.groups_breaker_open, 'group breaker')} open<//>`}
  ${q.messages_halted > 0 && html` <${Badge} kind="bad">${q.groups_halted > 0 ? many(q.groups_halted, 'group') : many(q.messages_halted, 'message')} halted<//>`}`;

const key_of = (q) => JSON.stringify([q.vhost, q.name]);

/** Returns two functions of a queue: how many dead letters from it are stored, and how many it stores. */
function dead_letter_counts(failures) {
  const own = new Map(), stored = new Map();
  const add = (counts, vhost, name, n) => counts.set(key_of({ vhost, name }), (counts.get(key_of({ vhost, name })) ?? 0) + n);
  for (const row of failures?.causes ?? []) {
    add(own, row.vhost, row.queue, row.dead);
    for (const [name, n] of Object.entries(row.stored_in ?? {})) add(stored, row.vhost, name, n);
  }
  return [own, stored].map((counts) => (q) => (failures ? counts.get(key_of(q)) ?? 0 : undefined));
}

const failed_count = (q, state, n) => (n > 0 ? html`<a href=${link(['failures'], { queue: q.name, vhost: q.vhost, state })}>${count(n)}</a>` : html`<${Count} of=${n} />`);

const columns_of = ([dead, stored]) => [
  { key: 'name', label: 'Queue', sort: 'name', cell: (q) => html`<${QueueLink} vhost=${q.vhost} name=${q.name} />${q.internal && html` <${Badge} title=${`Waiting messages of ${q.owner}`}>internal<//>`}${stored(q) > 0 && html` <${Badge} title=${`It stores ${many(stored(q), 'dead letter')}`}>dead letters<//>`}<${Holds} q=${q} />
    ${q.trash_messages > 0 && html` <${Badge} kind="bad">${count(q.trash_messages)} in the trash<//>`}` },
  { key: 'vhost', label: 'Vhost', sort: 'vhost', cell: (q) => html`<span class="name">${q.vhost}</span>` },
  { key: 'features', label: 'Features', wide: true, cell: (q) => html`<${QueueFeatures} queue=${q} />${q.policy && html` <${Badge} kind="given" title="Policy">${q.policy}<//>`}` },
  { key: 'ready', label: 'Ready', sort: 'messages_ready', num: true, always: true,
    cell: (q) => (q.type === 'stream' ? html`<span class="quiet" title="A stream keeps its messages, so they are no backlog">${count(q.messages_ready)} kept</span>` : html`<${Count} of=${q.messages_ready} />`) },
  { key: 'unacked', label: 'Unacked', sort: 'messages_unacknowledged', num: true, title: 'Delivered but not yet acknowledged',
    cell: (q) => html`<${Count} of=${q.messages_unacknowledged} />` },
  { key: 'waiting', label: 'Waiting', sort: 'messages_delayed', num: true, title: 'Rejected and waiting for retry',
    cell: (q) => html`${failed_count(q, 'waiting', retries_in(q))}${q.messages_planned > 0 && html`<div class="below">${failed_count(q, 'planned', q.messages_planned)} planned</div>`}` },
  { key: 'dead', label: 'Dead', num: true, title: 'Stored dead letters that came from this queue', cell: (q) => failed_count(q, 'dead', dead(q)) },
  { key: 'consumers', label: 'Consumers', sort: 'consumers', num: true,
    cell: (q) => (lost_consumer(q, stored(q)) ? html`<span class="bad" title="Messages are ready, and the last consumer has left">0</span>` : html`<${Count} of=${q.consumers} />`) },
  { key: 'publish', label: 'In /s', sort: 'message_stats.publish_details.rate', num: true, cell: moved('publish') },
  { key: 'deliver', label: 'Out /s', sort: 'message_stats.deliver_get_details.rate', num: true, cell: moved('deliver_get') },
  { key: 'ack', label: 'Ack /s', sort: 'message_stats.ack_details.rate', num: true, wide: true, cell: moved('ack') },
  { key: 'disk', label: 'Disk', sort: 'disk_bytes', num: true, wide: true, cell: (q) => html`<${Bytes} of=${q.disk_bytes ?? 0} />` },
];
const WANTED = ['name', 'vhost', 'type', 'durable', 'exclusive', 'auto_delete', 'internal', 'owner', 'arguments', 'policy', 'operator_policy',
  'retry_enabled', 'retry_rule', 'state', 'breaker_open', 'groups_breaker_open', 'groups_halted', 'messages_halted', 'messages_planned', 'consumer_left_at',
  'messages_ready', 'messages_unacknowledged', 'messages_delayed', 'consumers', 'disk_bytes', 'trash_messages', 'message_stats.publish_details',
  'message_stats.deliver_get_details', 'message_stats.ack_details'].join();

/** The same to each of them, a few at once; tells how many it did not work for, and why. */
async function to_each(keys, work, what) {
  const left = [...keys];
  const problems = [];
  const worker = async () => {
    for (let key = left.pop(); key !== undefined; key = left.pop()) {
      const [vhost, name] = JSON.parse(key);
      try { await work(vhost, name); } catch (error) { problems.push(`${name}: ${error.message}`); }
    }
  };
  await Promise.all([worker(), worker(), worker(), worker()]);
  const worked = keys.size - problems.length;
  if (worked) done(`${many(worked, 'queue')} ${what}.`);
  if (problems.length) failed(`${count(problems.length)} not ${what}. ${problems.slice(0, 3).join(' · ')}`);
}

export function Queues() {
  const vhost = useStore(scope);
  const [picked, pick] = useState(new Set());
  const { search } = useStore(route);
  const failures = useLive('failures', { headers: vhost_header(vhost) }).data;
  const companions = search.companions === '1' || /amq\\?\.r/i.test(search.name ?? '');
  const one_vhost = useLive('vhosts?columns=name', { every: false }).data?.length === 1 || vhost !== '';
  const columns = columns_of(dead_letter_counts(failures)).filter((c) => c.key !== 'vhost' || !one_vhost);
  const list = {};
  useEffect(() => pick(new Set()), [vhost]);

  const declare = async () => {
    const made = await ask('Declare a queue', (close) => html`<${DeclareQueue} close=${close} vhost=${vhost || '/'} />`);
    if (made) { done(`Queue ${made.name} was declared.`); list.again?.(); }
  };
  const each = async (verb, text, work, what) => {
    const names = [...picked].map((key) => JSON.parse(key)[1]);
    const sure = await confirm({ title: `${verb} ${many(picked.size, 'queue')}?`, action: `${verb} them`,
      text: html`<p>${text}</p><ul class="plain-list">${names.slice(0, 10).map((n) => html`<li key=${n} class="name">${n}</li>`)}
        ${names.length > 10 && html`<li>and ${count(names.length - 10)} more</li>`}</ul>` });
    if (!sure) return;
    await to_each(picked, work, what);
    pick(new Set());
    list.again?.();
  };
  const remove = async () => {
    const trash = await trash_warning(vhost ? path`queues/${vhost}` : 'queues', (q) => picked.has(key_of(q)));
    await each('Delete', `The queues, their bindings and all their messages will be lost.${trash}`, (v, n) => del(path`queues/${v}/${n}`), 'deleted');
  };
  const tools = picked.size > 0 && html`
    <span>${count(picked.size)} selected</span>
    <button onClick=${() => each('Purge', 'All messages that are ready, planned or waiting for retry will be lost.', (v, n) => del(path`queues/${v}/${n}/contents`), 'purged')}>Purge …</button>
    <button onClick=${remove}>Delete …</button>
    <button class="plain" onClick=${() => pick(new Set())}>Clear selection</button>`;
  const companion_choice = html`
    <label class="check" title="These internal queues list the waiting retries of their owners once more"><input type="checkbox" checked=${companions}
      onChange=${(e) => search_for({ companions: e.target.checked ? '1' : '', page: '' }, true)} /><span>show amq.retry-*</span></label>`;
  return html`
    <${Title} tools=${html`<button onClick=${declare}>Declare a queue …</button>`}>Queues<//>
    <${List} what="queues" path=${vhost ? path`queues/${vhost}` : 'queues'} columns=${columns} row_key=${key_of} sort="name" live_out=${list}
      fixed=${{ columns: WANTED, hide_companions: !companions }} more_filters=${companion_choice} selected=${picked} onSelect=${pick} tools=${tools}
      empty="There are no queues yet. Declare one here or from a client (queue.declare)." />`;
}
