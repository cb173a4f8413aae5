// Declaring a queue, with its retries as fields rather than as names to remember.
import { path } from '../js/api.js';
import { Change, add, to_put } from '../js/change.js';
import { Check, Choice, NameAndVhost, Pairs, Text, object_of, useForm, with_texts } from '../js/form.js';
import { html, useState } from '../js/lib.js';
import { own_vhost } from '../js/live.js';
import { FLOW_KEYS, Preview, RetryFields, SUGGESTED_RETRY, argument_of, retry_values } from './schedule.js';

export const QUEUE_ARGUMENTS = {
  'x-dead-letter-exchange': 'exchange that receives dead letters; empty is the default exchange',
  'x-dead-letter-routing-key': 'routing key for dead letters; by default they keep their own',
  'x-message-ttl': 'milliseconds until a message expires',
  'x-expires': 'milliseconds until an unused queue is deleted',
  'x-max-length': 'maximum number of ready messages',
  'x-max-length-bytes': 'maximum total size of ready messages, in bytes',
  'x-overflow': 'behavior at the length limit: drop-head, reject-publish or reject-publish-dlx',
  'x-max-priority': 'highest message priority, up to 255',
  'x-single-active-consumer': 'if true, only one consumer receives messages at a time',
  'x-delivery-limit': 'maximum number of redeliveries before a message is dead-lettered',
  'x-stream-source': 'stream that feeds this queue',
  'x-stream-offset': 'where the feed begins: first, last, next, an offset, or an age such as 2h',
  ...Object.fromEntries(FLOW_KEYS.filter(([key]) => key !== 'retry_rejected')   // It is no argument.
    .map(([key, , hint]) => [key === 'rate' ? 'x-rate-limit' : `x-${key.replaceAll('_', '-')}`, hint])),
};

const NAMES = ['x-dead-letter-exchange', 'x-dead-letter-routing-key', 'x-stream-source'];
const TYPES = [['', 'the default of the vhost'], ['classic', 'classic'], ['quorum', 'quorum: stores every message'], ['stream', 'stream: keeps messages for many readers']];
const STREAM_ARGUMENTS = { 'x-max-length': 'number of messages to keep', 'x-stream-max-segment-size-bytes': 'size of the segments, which retention removes whole' };

function DeclareQueue() {
  const [v, , field] = useForm({ vhost: own_vhost(), name: '', type: '', age: '', mib: '', durable: true, auto_delete: false, dead: '', rows: [] });
  const [retries, set_retries] = useState(false);
  const [retry, set_retry] = useState({ ...SUGGESTED_RETRY, limit: '10' });
  const stream = v.type === 'stream';
  const request = () => {
    const args = object_of(with_texts(v.rows, NAMES));
    if (v.type) args['x-queue-type'] = v.type;
    if (stream && v.age.trim()) args['x-max-age'] = v.age.trim();
    if (stream && v.mib) args['x-max-length-bytes'] = Number(v.mib) * 2 ** 20;
    if (!stream && v.dead) {
      args['x-dead-letter-exchange'] = '';
      args['x-dead-letter-routing-key'] = v.dead;
    }
    if (!stream && retries) for (const [key, value] of Object.entries(retry_values(retry))) args[argument_of(key)] = value;
    return to_put(path`queues/${v.vhost}/${v.name}`, { durable: stream || v.durable, auto_delete: !stream && v.auto_delete, arguments: args });
  };
  return html`
    <${Change} action="Declare" request=${request}>
      <${NameAndVhost} field=${field} />
      <${Choice} label="Queue type" ...${field('type')} options=${TYPES} />
      ${stream ? html`<div class="row two">
        <${Text} label="Keep for" placeholder="no limit" hint="such as 12h, 7d, 3M (months) or 1Y" ...${field('age')} />
        <${Text} label="Keep at most, in MiB" placeholder="no limit" type="number" min="1" ...${field('mib')} />
      </div>` : html`
      <${Check} label="durable" hint="the queue and its persistent messages survive a restart" ...${field('durable')} />
      <${Check} label="auto-delete" hint="deleted when its last consumer unsubscribes" ...${field('auto_delete')} />
      <${Text} label="Dead-letter queue" ...${field('dead')} is_name
        hint="declare that queue separately; without one, a message that uses up its attempts is kept only for a while, in the trash" />
      <${Check} label="retries" hint="rejected messages are redelivered after a delay" value=${retries} onChange=${set_retries} />
      ${retries && html`<fieldset class="inset"><legend>Retries</legend>
        <${RetryFields} values=${retry} change=${(changes) => set_retry({ ...retry, ...changes })} />
        <${Preview} texts=${retry} /></fieldset>`}`}
      <${Pairs} label="More arguments" ...${field('rows')} known=${stream ? STREAM_ARGUMENTS : QUEUE_ARGUMENTS} />
    <//>`;
}

export const declare_queue = () => add('Declare a queue', html`<${DeclareQueue} />`);
