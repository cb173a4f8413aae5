// Getting messages from a queue: to look at them, or to take them away.
import { path, post } from '../js/api.js';
import { confirm, failed } from '../js/dialog.js';
import { count } from '../js/format.js';
import { Choice, Text, useForm } from '../js/form.js';
import { html, useState } from '../js/lib.js';
import { Empty, Panel } from '../js/parts.js';
import { MessageCard } from './message.js';

const MODES = [
  ['ack_requeue_true', 'View: leave them in the queue'],
  ['ack_requeue_false', 'Remove: acknowledge them'],
  ['reject_requeue_true', 'Reject: requeue them for retry'],
  ['reject_requeue_false', 'Dead-letter: reject without requeue'],
];
const ASKED = {
  ack_requeue_false: ['Remove these messages?', 'They are shown here once and removed from the queue.', 'Remove them'],
  reject_requeue_true: ['Reject these messages?', 'Each rejection counts as a failed delivery. The message is requeued, after a delay if the queue has retries, or is dead-lettered if it has exceeded the delivery limit.', 'Reject them'],
  reject_requeue_false: ['Dead-letter these messages?', 'They go to the dead-letter exchange, or are lost for good if the queue has none.', 'Dead-letter them'],
};

export function QueueMessages({ vhost, name, q, done }) {
  const [v, change] = useForm({ count: '10', mode: 'ack_requeue_true', encoding: 'auto' });
  const [got, set_got] = useState(null);
  const [busy, set_busy] = useState(false);
  async function get(event) {
    event.preventDefault();
    const asked = ASKED[v.mode];
    if (asked && !(await confirm({ title: asked[0], text: `${asked[1]} (Up to ${v.count}, oldest first.)`, action: asked[2] }))) return;
    set_busy(true);
    try {
      set_got(await post(path`queues/${vhost}/${name}/get`, { count: Number(v.count), ackmode: v.mode, encoding: v.encoding, truncate: 50000 }));
      done();
    } catch (error) {
      failed(error.message);
    }
    set_busy(false);
  }
  return html`
    <${Panel} title="Get messages">
      <form class="inline" onSubmit=${get}>
        <${Text} label="How many" type="number" min="1" max="1000" value=${v.count} onChange=${(n) => change({ count: n })} required />
        <${Choice} label="Action" value=${v.mode} onChange=${(mode) => change({ mode })} options=${MODES} />
        <${Choice} label="Payload" value=${v.encoding} onChange=${(encoding) => change({ encoding })} options=${[['auto', 'as text if possible'], ['base64', 'as base64']]} />
        <button class="primary" disabled=${busy}>${ASKED[v.mode] ? 'Get …' : 'Get'}</button>
      </form>
      <p class="quiet">Gets the oldest ready messages (${count(q.messages_ready)} ready).${q.messages_delayed > 0 && ' Messages waiting for retry are in the Waiting tab.'}</p>
    <//>
    ${got && (got.length === 0 ? html`<${Empty}>No messages are ready.<//>`
      : got.map((m, i) => html`<${MessageCard} key=${i} m=${m} number=${i + 1} />`))}`;
}
