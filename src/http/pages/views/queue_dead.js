// The dead letters of a queue, both ways: those that it gave up (and where they are now), and those that it holds. Those
// that no queue took are in its trash.
import { path } from '../js/api.js';
import { count, many, visible } from '../js/format.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { ExchangeLink, Loaded, Name, QueueLink, Tabs } from '../js/parts.js';
import { link, route } from '../js/route.js';
import { useStore } from '../js/use.js';
import { causes_path } from './causes.js';
import { REASONS } from './message_filter.js';
import { MessageList } from './message_list.js';

/** {exchange, key} that a queue's dead letters go to; null: they are dropped. */
function dead_letter_way(q) {
  const own = q.arguments ?? {};
  const policy = q.effective_policy_definition ?? {};
  const exchange = q.dead_letter_exchange;
  if (exchange === null) return null;
  return { exchange, key: q.dead_letter_queue ?? own['x-dead-letter-routing-key'] ?? policy['dead-letter-routing-key'] };
}

/** Names of the queues that a way leads to, as far as its bindings tell; undefined while they are read. */
function useTargets(vhost, way) {
  const direct = way && way.exchange === '' && way.key !== undefined;
  const bindings = useLive(way && way.exchange !== '' ? path`exchanges/${vhost}/${way.exchange}/bindings/source?columns=destination,destination_type,routing_key` : null);
  if (!way) return [];
  if (direct) return [way.key];
  if (way.exchange === '') return [];
  if (!bindings.data) return bindings.error ? [] : undefined;
  const to_queues = bindings.data.filter((b) => b.destination_type === 'queue');
  // With a key that is given: the bindings with that key and those with a pattern, if any has it; else all may fit.
  const exact = way.key !== undefined && to_queues.some((b) => b.routing_key === way.key);
  const fitting = exact ? to_queues.filter((b) => b.routing_key === way.key || /[*#]/.test(b.routing_key)) : to_queues;
  return [...new Set(fitting.map((b) => b.destination))];
}

const listed = (counts) => Object.entries(counts ?? {}).map(([reason, n]) => `${count(n)} (${REASONS[reason] ?? reason})`).join(', ');

/** Says where the dead letters of a queue go, and whether any were lost on the way. */
function Way({ vhost, q, causes }) {
  const way = dead_letter_way(q);
  const targets = useTargets(vhost, way);
  const is_direct = way?.exchange === '' && targets.length > 0;
  const target = useLive(is_direct ? path`queues/${vhost}/${targets[0]}?columns=name` : null, { every: false });
  const [sent, dropped] = [q.retry_stats?.dead_lettered, q.retry_stats?.dropped].map(listed);
  if (!way && !dropped && causes.some((row) => row.reasons?.error_queue)) return html`<p class="quiet lead">The workers' framework has moved these messages to its own error queue.</p>`;
  const loss = !way ? 'This queue has no dead-letter exchange, so its dead letters are dropped. Name a dead-letter queue in a retry rule or an override to keep them.'
    : targets?.length === 0 ? 'No queue is bound to that exchange with a matching key, so dead letters are dropped. Bind a queue to keep them.'
      : is_direct && target.error?.status === 404 && `The queue ${visible(targets[0])} does not exist, so dead letters are ${q.dead_letter_queue ? 'kept in this queue' : 'dropped'}. Declare it to keep them.`;
  return html`
    ${way && html`<p class="quiet lead">Dead letters go${!is_direct && html` through exchange <${ExchangeLink} vhost=${vhost} name=${way.exchange} />
      ${way.key === undefined ? ' with their own key' : html` with key <${Name}>${way.key}<//>`}`}${(targets ?? []).slice(0, 5).map((name, i) => html`${i ? ',' : ' to'} <${QueueLink} vhost=${vhost} name=${name} tab="dead" />`)}.
      ${sent && ` Dead-lettered since the broker started: ${sent}.`}</p>`}
    ${(loss || dropped) && html`<p class="caution lead">${loss} ${dropped && `Dropped or lost since the broker started: ${dropped}.`}</p>`}`;
}

export function QueueDead({ vhost, name, q }) {
  const { search } = useStore(route);
  const died = useLive(causes_path(vhost, { queue: name }), { every: false });
  const held = useLive(causes_path(vhost, { stored_in: name }), { every: false });
  return html`<${Loaded} live=${died}>${() => html`<${Loaded} live=${held}>${() => {
    const view = search.view ?? (held.data.dead > 0 && died.data.dead === 0 ? 'held' : 'died');
    return html`
      ${held.data.dead > 0 && died.data.dead > 0 && html`<${Tabs} label="Which dead letters" tabs=${[['died', 'Died in this queue'], ['held', 'Stored in this queue']]} now=${view}
        at=${(key) => link(['queues', vhost, name], { tab: 'dead', view: key })} />`}
      ${view === 'held' ? html`<p class="quiet lead">These dead letters are stored in this queue.</p>` : html`<${Way} vhost=${vhost} q=${q} causes=${died.data.causes} />`}
      <${MessageList} key=${view} vhost=${vhost} fixed=${{ [view === 'held' ? 'stored_in' : 'queue']: name, state: 'dead' }}
        empty=${html`${view === 'held' ? 'This queue holds no dead letters.' : 'No dead letters of this queue are stored.'} ${q.messages_ready > 0
          && html`<a href=${link(['failures'], { stored_in: name, vhost, state: 'any' })}>Show all its messages</a>`}`} />`;
  }}<//>`}<//>`;
}

export const QueueTrash = ({ vhost, name, q }) => html`
  <p class="quiet lead">The trash has the messages that the broker gave up on and no queue took. It keeps them for a limited time, and the oldest go when it is full.
    ${!q.internal && html` <a href=${link(['queues', vhost, name], { tab: 'dead' })}>See where dead letters go.</a>`}</p>
  ${q.retry_stats?.trash_lost > 0 && html`<p class="caution lead">Since the broker started, ${many(q.retry_stats.trash_lost, 'message was', 'messages were')} lost that the trash could not keep.
    ${' '}The settings trash_max_bytes, trash_max_disk_percent and trash_max_age_ms bound it.</p>`}
  <${MessageList} vhost=${vhost} fixed=${{ queue: name, state: 'dropped' }} empty="The trash of this queue is empty." />`;

export const QueueDiscarded = ({ vhost, name }) => html`
  <p class="quiet lead">These messages were purged, deleted with the queue, rejected for good, or removed by its TTL or length limit.
    ${' '}The trash keeps them for a limited time, and they are the first to go when it is full.</p>
  <${MessageList} vhost=${vhost} fixed=${{ queue: name, state: 'discarded' }} with_causes=${false} empty="The trash has no discarded messages of this queue." />`;
