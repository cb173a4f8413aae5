// What a stream has in place of a backlog: offsets, retention and readers.
import { path, query } from '../js/api.js';
import { Change, confirm_change, to_delete, to_post, to_put } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { bytes, count, many, visible } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Ago, Badge, Figure, Figures, Name, QueueLink } from '../js/parts.js';
import { link } from '../js/route.js';
import { List, buttons_column, count_column } from '../js/table.js';
import { Point, point_of } from './point.js';

export function Retention({ q }) {
  const settings = useLive(path`queues/${q.vhost}/${q.name}/settings`).data?.settings;
  const limits = Object.entries({ 'max-age': visible, 'max-length-bytes': bytes, 'max-length': (n) => many(n, 'message') }).flatMap(([key, say]) => {
    const value = settings?.[key]?.value;
    return value === undefined ? [] : [say(value)];
  });
  return settings && (limits.join(', ') || 'no limit');
}

export function StreamFigures({ q }) {
  const to = (tab) => link(['queues', q.vhost, q.name], { tab });
  return html`
    <${Figures}>
      <${Figure} label="Messages" value=${count(q.stream_messages)} to=${to('messages')}
        note=${q.stream_messages > 0 ? `offsets ${count(q.first_offset)} to ${count(q.next_offset - 1)}` : `the next offset is ${count(q.next_offset)}`} />
      <${Figure} label="Size" value=${bytes(q.stream_bytes)} note=${q.first_timestamp ? html`the oldest came <${Ago} at=${q.first_timestamp} />` : undefined} />
      <${Figure} label="Largest lag" value=${count(q.reader_lag)} to=${to('readers')}
        note=${q.messages_overtaken > 0 ? `${count(q.messages_overtaken)} removed unread` : undefined} />
      <${Figure} label="Consumers" value=${count(q.consumers)} to=${to('consumers')} />
    <//>`;
}

function PointForm({ label, request, ...more }) {
  const [text, set_text] = useState('');
  return html`<${Change} live request=${() => (text.trim() ? request(point_of(text)) : null)} ...${more}>
    <${Point} label=${label} value=${text} onChange=${set_text} required /><//>`;
}

export const trim = (q) => ask(`Trim ${q.name}`, html`<${PointForm} label="Before" action="Trim" danger
  request=${(before) => to_post(path`queues/${q.vhost}/${q.name}/trim`, { before })} />`);

export function StreamReaders({ q }) {
  const place = (r) => path`queues/${q.vhost}/${q.name}/` + (r.kind === 'queue' ? path`feed?queue=${r.name}` : path`reader?name=${r.name}`);
  const move = (r) => ask(`Move ${r.name}`, html`<${PointForm} label="Continue at" action="Move" request=${(offset) => to_put(place(r), { offset })} />`);
  const forget = (r) => confirm_change(`Forget ${r.name}?`, 'Forget', to_delete(place(r)));
  const number = (key, label, title) => count_column(key, label, { title, always: key !== 'overtaken' });
  const columns = [
    { key: 'name', label: 'Reader', sort: 'name', cell: (r) => (r.kind === 'queue' ? html`<${QueueLink} vhost=${q.vhost} name=${r.name} /> <${Badge}>fed queue<//>`
      : html`<${Name}>${r.name}<//> <${Badge} kind=${r.connected ? 'good' : ''}>${r.connected ? 'connected' : 'not connected'}<//>`) },
    number('offset', 'Offset', 'The first message that it has not finished'), number('lag', 'Lag', 'Stored messages that it has yet to finish'),
    number('overtaken', 'Removed unread', 'Messages that retention removed before it had read them, since it was last moved'),
    buttons_column((r) => r.name, (r) => [['Move …', () => move(r)], r.kind !== 'queue' && !r.connected && ['Forget …', () => forget(r), true]]),
  ];
  return html`<${List} what="readers" path=${path`queues/${q.vhost}/${q.name}/readers`} columns=${columns} row_key=${place} sort="lag" reverse
    empty="The stream has no named readers or fed queues. A consumer with x-stream-automatic-offset-tracking is the first, and a queue with x-stream-source the second." />`;
}

/** Says from which stream a queue is fed, and how far behind it is. */
export function Feed({ q, stream }) {
  const live = useLive(query(path`queues/${q.vhost}/${stream}/readers`, { name: q.name }));
  if ([400, 404].includes(live.error?.status)) return html`<p class="problem">Nothing feeds this queue, because there is no stream <${Name}>${stream}<//>.</p>`;
  const feed = live.data?.find((r) => r.kind === 'queue' && r.name === q.name);
  return html`<p>Fed from the stream <${QueueLink} vhost=${q.vhost} name=${stream} tab="readers" />${feed
    && `, which has ${many(feed.lag, 'more message')} from offset ${count(feed.offset)} on`}.
    ${feed?.overtaken > 0 && html` <span class="caution">Retention has removed ${many(feed.overtaken, 'message')} before they were fed.</span>`}</p>`;
}
