// What is wrong, as the broker judges it. Each line leads to the place where one can act on it.
import { may, vhost_header } from '../js/api.js';
import { count, duration, many, utc, visible } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Hidden, Loaded, QueueLink } from '../js/parts.js';
import { link } from '../js/route.js';
import { useNow } from '../js/use.js';

/** So many queues are shown until one asks for all. Notices only fill the list up to the smaller number. */
const ACTIONS_SHOWN = 8;
const ROWS_WITH_NOTICES = 6;

const queue_tab = (tab) => (item) => link(['queues', item.vhost, item.queue], { tab });
const cause_page = (item) => link(['failures'], { cause: item.cause_id, queue: item.queue, vhost: item.vhost });

function alarm_page({ text }) {
  if (text.startsWith('The disk')) return link(['queues'], { sort: 'disk_bytes', desc: 1 });
  if (text.startsWith('Memory')) return link(['queues'], { sort: 'messages_ready', desc: 1 });
  if (text.includes('password')) return link(['users']);
  return may().monitoring ? link(['logs']) : undefined;
}

/** kind -> [label, where to act] */
const KINDS = {
  alarm: ['Alarm', alarm_page],
  cluster: ['Cluster', () => (may().monitoring ? link(['cluster']) : undefined)],
  link: ['Link', ({ text }) => link(['links'], { tab: text.startsWith('The federation') && 'federation' })],
  schedule: ['Schedule', () => link(['schedules'])],
  breaker: ['Breaker open', queue_tab('flow')],
  worker: ['Failing worker', queue_tab('flow')],
  halted: ['Halted', (item) => link(['failures'], { queue: item.queue, vhost: item.vhost, halted: true })],
  stuck: ['Stuck worker', queue_tab('unacked')],
  overtaken: ['Overtaken', queue_tab('readers')],
  feed_stopped: ['Feed stopped', queue_tab('flow')],
  notifications: ['Notifications', () => link(['exchanges'])],
  no_stream: ['No stream', queue_tab('')],
  lost: ['Lost', (item) => (item.queue === null ? undefined : queue_tab('trash')(item))],
  deletion: ['Half deleted', queue_tab('trash')],
  losing: ['Losing jobs', queue_tab('trash')],
  unroutable: ['Unroutable', () => link(['exchanges'])],
  dropped: ['Dropped', queue_tab('trash')],
  no_target: ['No target', queue_tab('dead')],
  no_key: ['No key', queue_tab('flow')],
  planned: ['Held up', (item) => link(['queues', item.vhost, item.queue], { tab: 'groups', state: 'planned' })],
  dead_letters: ['Dead letters', cause_page],
  no_consumer: ['No consumer', queue_tab('')],
  backlog: ['Backlog', queue_tab('')],
  failing: ['Failing', (item) => (item.cause ? cause_page(item) : queue_tab('')(item))],
  paused: ['Paused', queue_tab('')],
  hidden: ['Other queues', () => undefined],
};

export const kind_label = (kind) => KINDS[kind]?.[0] ?? kind;

function Since({ at }) {
  const minutes = Math.floor((useNow() - at) / 60000);
  return html`<time class="since" title=${`since ${utc(at)}`}>${minutes < 1 ? 'just now' : `for ${duration(minutes * 60000)}`}</time>`;
}

function Finding({ item, with_cause }) {
  const [label, place] = KINDS[item.kind];
  const to = place(item);
  return html`
    <${to ? 'a' : 'div'} class="finding ${item.level}" href=${to}>
      <span class="kind">${label}${item.muted && ' (muted)'}</span>
      <span class="says"><span role=${item.kind === 'alarm' ? 'alert' : undefined}>${visible(item.text)}</span>
        ${with_cause && html` <span class="cause"><span class="quiet">Top cause: </span><span class="name">${visible(item.cause)}</span></span>`}</span>
      ${item.since && html`<${Since} at=${item.since} />`}
    <//>`;
}

/** Gathers the items of each queue, and those of the broker, at the place of the most urgent one. */
function by_subject(items) {
  const subjects = new Map();
  for (const item of items) {
    const key = JSON.stringify([item.vhost, item.queue]);
    subjects.set(key, [...subjects.get(key) ?? [], item]);
  }
  return [...subjects];
}

const Subjects = ({ subjects, with_vhost }) => html`
  <ul>${subjects.map(([key, items]) => html`
    <li key=${key}>
      <div class="subject">${items[0].queue === null ? 'The broker' : html`<${QueueLink} vhost=${items[0].vhost} name=${items[0].queue} />`}
        ${with_vhost && items[0].vhost && html`<span class="quiet name">in ${visible(items[0].vhost)}</span>`}</div>
      <div>${items.map((item, i) => html`
        <${Finding} key=${i} item=${item} with_cause=${item.cause !== null && item.cause !== items[i - 1]?.cause} />`)}</div>
    </li>`)}
  </ul>`;

function headline(urgent, cut) {
  const queues = urgent.filter(([, items]) => items[0].queue !== null).length;
  if (queues === 0) return 'The broker needs action';
  const who = (cut ? 'at least ' : '') + many(queues, 'queue');
  if (queues < urgent.length) return `The broker and ${who} need action`;
  return `${who[0].toUpperCase()}${who.slice(1)} ${queues === 1 ? 'needs' : 'need'} action`;
}

function Findings({ items, more, hidden }) {
  const [all, show_all] = useState(false);
  const subjects = by_subject(items);
  const urgent = subjects.filter(([, [first]]) => first.level === 'action');
  const fitting = Math.max(ROWS_WITH_NOTICES, Math.min(urgent.length, ACTIONS_SHOWN));
  const shown = all || subjects.length <= fitting + 2 ? subjects.length : fitting;   // The button would take a row itself.
  const notices = subjects.slice(urgent.length, shown);
  const with_vhost = items.some((item) => item.vhost !== null && item.vhost !== '/');
  const calm = (items.length > 0 ? 'Nothing needs action' : 'Nothing is wrong') + (hidden > 0 ? ' in what you may read' : '');
  return html`
    <section class="attention ${urgent.length > 0 ? 'urgent' : 'calm'}" aria-label="What is wrong">
      <header><h2>${urgent.length > 0 ? headline(urgent, more > 0 && items.at(-1).level === 'action') : calm}</h2>
        ${items.length + hidden === 0 && html`<span class="quiet">No failed messages, long waits, lost consumers, pauses or alarms.</span>`}</header>
      ${urgent.length > 0 && html`<${Subjects} subjects=${urgent.slice(0, shown)} with_vhost=${with_vhost} />`}
      ${notices.length > 0 && html`<h3>Worth knowing</h3><${Subjects} subjects=${notices} with_vhost=${with_vhost} />`}
      ${shown < subjects.length ? html`<footer><button class="plain" onClick=${() => show_all(true)}>Show ${count(subjects.length - shown)} more</button></footer>`
        : more > 0 && html`<footer class="quiet">${many(more, 'less urgent finding is', 'less urgent findings are')} not listed.</footer>`}
    </section>
    ${hidden > 0 && html`<${Hidden}>${many(hidden, 'queue that you may not read has', 'queues that you may not read have')} findings.<//>`}`;
}

export function Attention({ vhost }) {
  const live = useLive('attention', { headers: vhost_header(vhost) });
  return html`<${Loaded} live=${live}>${(data) => html`<${Findings} ...${data} />`}<//>`;
}
