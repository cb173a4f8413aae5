// What waits to be retried in a queue: why it was rejected, and when it comes due.
import { path, query } from '../js/api.js';
import { Chart } from '../js/chart.js';
import { count, duration, many } from '../js/format.js';
import { html, useMemo } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Panel } from '../js/parts.js';
import { link } from '../js/route.js';
import { MessageList } from './message_list.js';

/** The API gives rows of one width and leaves empty ones out; bars want all of them. */
function bars_of(rows) {
  if (!rows?.length) return { times: [], values: [] };
  const width = Math.max(1000, rows[0].to - rows[0].from);
  const first = rows[0].from;
  const steps = Math.min(400, Math.round((rows[rows.length - 1].from - first) / width) + 1);
  const values = new Array(steps).fill(0);
  for (const row of rows) {
    const at = Math.round((row.from - first) / width);
    if (at < steps) values[at] += row.count;
  }
  return { times: values.map((_, i) => first + i * width), values, width };
}

/** The histogram of the due times of waiting and planned messages. Read again every few seconds; a page of one row is enough for it. */
export function Due({ vhost, name }) {
  const { data, error } = useLive(query(path`queues/${vhost}/${name}/delayed`, { page: 1, page_size: 1 }));
  const bars = useMemo(() => bars_of(data?.histogram), [JSON.stringify(data?.histogram)]);
  // One or two bars say no more than the due times in the list.
  return error?.status !== 404 && bars.times.length > 2 && html`<${Panel}><${Chart} title="Messages coming due, per ${duration(bars.width)}" bars times=${bars.times}
    lines=${[{ label: 'coming due', colour: 'waiting', values: bars.values }]} say=${count} /><//>`;
}

export const QueuePlanned = ({ vhost, name, ...more }) => html`
  <${MessageList} ...${more} vhost=${vhost} fixed=${{ queue: name, state: 'planned' }} with_causes=${false} empty="No messages are planned for later." />`;

export const QueueWaiting = ({ vhost, name, retries, group_by, halted, planned }) => html`
  <${MessageList} vhost=${vhost} fixed=${{ queue: name, state: 'waiting' }} group_by=${group_by}
    empty="No messages are waiting. ${retries ? 'A message that a consumer rejects with requeue waits here until its retry is due.' : 'Retries are off for this queue.'}">
    ${!retries && html`<p>Retries are off for this queue. These messages were rejected earlier and still come back at their due time.</p>`}
    ${!planned && html`<${Due} vhost=${vhost} name=${name} />`}
    ${halted > 0 && html`<p><a href=${link(['queues', vhost, name], { tab: 'waiting', halted: true })}>${many(halted, 'message is', 'messages are')} halted.</a>
      ${' '}A halted message is never due, and an ordered group waits behind it.</p>`}
  <//>`;
