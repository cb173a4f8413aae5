// The ready and the unacknowledged messages of a queue, and getting the oldest ones as a consumer would.
import { look, path } from '../js/api.js';
import { confirm_change, to_post } from '../js/change.js';
import { failed } from '../js/dialog.js';
import { count } from '../js/format.js';
import { Choice, Text, useForm } from '../js/form.js';
import { html, useState } from '../js/lib.js';
import { Empty, Panel } from '../js/parts.js';
import { link } from '../js/route.js';
import { MessageList } from './message_list.js';
import { MessageTable } from './message_table.js';

/** To count ready messages, a search reads them all. Above this number, the queue's own figure serves. */
const COUNTED_MAX = 10000;

const MODES = [
  ['ack_requeue_true', 'View: leave them in the queue'],
  ['ack_requeue_false', 'Remove: acknowledge them'],
  ['reject_requeue_true', 'Reject: requeue them for retry'],
  ['reject_requeue_false', 'Dead-letter: reject without requeue'],
];
const VERBS = { ack_requeue_false: 'Remove', reject_requeue_true: 'Reject', reject_requeue_false: 'Dead-letter' };

function Get({ vhost, name, q }) {
  const [v, , field] = useForm({ count: '10', mode: 'ack_requeue_true', encoding: 'auto' });
  const [got, set_got] = useState(null);
  const [busy, set_busy] = useState(false);
  const verb = VERBS[v.mode];
  async function get(event) {
    event.preventDefault();
    const [at, body] = [path`queues/${vhost}/${name}/get`, { count: Number(v.count), ackmode: v.mode, encoding: v.encoding, truncate: 50000 }];
    set_busy(true);
    const messages = verb ? (await confirm_change(`${verb} these messages?`, `${verb} them`, to_post(at, body)))?.[0].items
      : await look(at, body).catch((error) => failed(error.message));
    set_got(messages ?? got);
    set_busy(false);
  }
  return html`
    <${Panel} title="Get messages">
      <form class="inline" onSubmit=${get}>
        <${Text} label="How many" type="number" min="1" max="1000" ...${field('count')} required />
        <${Choice} label="Action" ...${field('mode')} options=${MODES} />
        <${Choice} label="Payload" ...${field('encoding')} options=${[['auto', 'as text if possible'], ['base64', 'as base64']]} />
        <button class="primary" disabled=${busy && !verb}>${verb ? 'Get …' : 'Get'}</button>
      </form>
      <p class="quiet">Gets the oldest ready messages (${count(q.messages_ready)} ready).${q.messages_waiting > 0 && ' Messages waiting for retry are in the Waiting tab.'}</p>
    <//>
    ${got && (got.length === 0 ? html`<${Empty}>No messages are ready.<//>`
      : html`<${MessageTable} messages=${got.map((m, i) => ({ ...m, id: i + 1 }))} />`)}`;
}

/** `ready` leaves out the dead letters that the queue stores. */
export function QueueMessages({ q, ready, view, ...more }) {
  const { vhost, name } = q;
  const to = (search) => link(['queues', vhost, name], search);
  if (view === 'get') return html`<${Get} vhost=${vhost} name=${name} q=${q} />`;
  return html`
    <p class="lead quiet">The newest come first. <a href=${to({ tab: 'messages', view: 'get' })}>Get, remove or reject the oldest</a></p>
    <${MessageList} ...${more} vhost=${vhost} fixed=${{ queue: name, state: 'ready', unacked: 'false' }} with_causes=${false} known=${ready > COUNTED_MAX && { ready }}
      empty=${ready < q.messages_ready ? html`This queue has only <a href=${to({ tab: 'dead', view: 'held' })}>dead letters</a>.` : 'No messages are ready.'} />`;
}

export const QueueUnacked = ({ q, ...more }) => html`
  <${MessageList} ...${more} vhost=${q.vhost} fixed=${{ queue: q.name, state: 'unacked' }} with_causes=${false} empty="No consumer is working on a message." />`;
