// Publishing one message, to an exchange or straight to a queue.
import { path } from '../js/api.js';
import { Change, to_post } from '../js/change.js';
import { Area, Check, Pairs, Text, object_of, rows_of, useForm, with_texts } from '../js/form.js';
import { html } from '../js/lib.js';

const PROPERTIES = {
  content_type: 'for example application/json', correlation_id: '', reply_to: '', message_id: '', app_id: '', type: '',
  priority: '0 to 255', expiration: 'milliseconds until the message expires', timestamp: 'seconds since 1970', content_encoding: '',
  user_id: 'must be the publishing user',
};
const TEXTS = ['content_type', 'correlation_id', 'reply_to', 'message_id', 'app_id', 'type', 'expiration', 'content_encoding', 'user_id', 'cluster_id'];

/** Returns the values of MessageFields for a message of the API, or for a new one. */
export function message_texts(message) {
  const { headers, delivery_mode, ...properties } = message?.properties ?? {};
  return { payload: message?.payload ?? '', base64: message?.payload_encoding === 'base64', persistent: Number(delivery_mode ?? 2) === 2,
    headers: rows_of(headers), properties: rows_of(properties) };
}

/** The reverse of message_texts. */
export const message_of = (v) => ({ payload: v.payload, payload_encoding: v.base64 ? 'base64' : 'string',
  properties: { ...object_of(with_texts(v.properties, TEXTS)), delivery_mode: v.persistent ? 2 : 1, headers: object_of(v.headers) } });

/** `more` goes to the payload's field. */
export const MessageFields = ({ values: v, change, ...more }) => html`
  <${Area} label="Payload" value=${v.payload} onChange=${(payload) => change({ payload })} ...${more} />
  <${Check} label="the payload is base64" value=${v.base64} onChange=${(base64) => change({ base64 })} />
  <${Check} label="persistent" hint="survives a restart if the queue is durable" value=${v.persistent} onChange=${(persistent) => change({ persistent })} />
  <${Pairs} label="Headers" value=${v.headers} onChange=${(headers) => change({ headers })} />
  <${Pairs} label="Properties" value=${v.properties} onChange=${(properties) => change({ properties })} known=${PROPERTIES} />`;

/** With `queue` the message goes to that queue, through the default exchange. */
export function Publish({ vhost, exchange, queue }) {
  const [v, change, field] = useForm({ key: queue ?? '', ...message_texts() });
  const request = () => to_post(path`exchanges/${vhost}/${exchange ?? 'amq.default'}/publish`, { routing_key: v.key, ...message_of(v) });
  return html`
    <${Change} action="Publish" request=${request}>
      ${queue === undefined && html`<${Text} label="Routing key" ...${field('key')} maxlength="255" />`}
      <${MessageFields} values=${v} change=${change} rows="6" data-first />
    <//>`;
}
