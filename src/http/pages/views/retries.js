// The page with the queues that have retries, the retry rules and a calculator of schedules.
import { may, path } from '../js/api.js';
import { literal_pattern } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html, useState } from '../js/lib.js';
import { scope } from '../js/live.js';
import { Bytes, Count, Countdown, Panel, QueueLink, Rate } from '../js/parts.js';
import { go, link, route } from '../js/route.js';
import { List } from '../js/table.js';
import { Tabs } from '../js/parts.js';
import { useStore } from '../js/use.js';
import { RetryRules, edit_rule } from '../rules/retry_rules.js';
import { Preview, RetryFields } from './schedule.js';

// The list is that of the companions: one for each queue that has retries or waiting messages.
const COLUMNS = [
  { key: 'owner', label: 'Queue', sort: 'owner', cell: (q) => html`<${QueueLink} vhost=${q.vhost} name=${q.owner} tab="waiting" />` },
  { key: 'vhost', label: 'Vhost', sort: 'vhost', cell: (q) => html`<span class="name">${q.vhost}</span>` },
  { key: 'waiting', label: 'Waiting', sort: 'messages_ready', num: true, cell: (q) => html`<${Count} of=${q.messages_ready} />` },
  { key: 'bytes', label: 'Size', sort: 'message_bytes_ready', num: true, cell: (q) => html`<${Bytes} of=${q.message_bytes_ready} />` },
  { key: 'next', label: 'Next due', sort: 'next_due_at', num: true, cell: (q) => html`<${Countdown} at=${q.next_due_at} />` },
  { key: 'last', label: 'Last due', sort: 'last_due_at', num: true, cell: (q) => html`<${Countdown} at=${q.last_due_at} />` },
  { key: 'in', label: 'Scheduled /s', sort: 'message_stats.retry_scheduled_details.rate', num: true, cell: (q) => html`<${Rate} of=${q.message_stats?.retry_scheduled_details?.rate ?? 0} />` },
  { key: 'out', label: 'Released /s', sort: 'message_stats.retry_redelivered_details.rate', num: true, cell: (q) => html`<${Rate} of=${q.message_stats?.retry_redelivered_details?.rate ?? 0} />` },
  { key: 'scheduled', label: 'Scheduled', sort: 'retry_stats.scheduled', num: true, wide: true, cell: (q) => html`<${Count} of=${q.retry_stats?.scheduled ?? 0} />` },
  { key: 'postponed', label: 'Postponed', sort: 'retry_stats.postponed', num: true, wide: true, title: 'Retries that were due but delayed again because the queue was full', cell: (q) => html`<${Count} of=${q.retry_stats?.postponed ?? 0} />` },
];
const PREFIX = '^amq\\.retry-';

function Calculator() {
  const [texts, set] = useState({ min: '500', multiplier: '2', max: '30s', limit: '5' });
  return html`
    <${Panel} title="Retry schedule calculator">
      <${RetryFields} values=${texts} change=${(changes) => set({ ...texts, ...changes })} />
      <${Preview} texts=${texts} />
    <//>`;
}

export function Retries() {
  const vhost = useStore(scope);
  const { search } = useStore(route);
  const tab = ['rules', 'calculator'].includes(search.tab) ? search.tab : '';
  const rules = {};
  const add_rule = async () => {
    if (!await edit_rule(vhost || '/', null)) return;
    if (tab === 'rules') rules.again?.();
    else go(['retries'], { tab: 'rules' });
  };
  return html`
    <${Title} tools=${may().policymaker && html`<button onClick=${add_rule}>Add a retry rule …</button>`}>Retries<//>
    <${Tabs} tabs=${[['', 'Queues with retries'], ['rules', 'Rules'], ['calculator', 'Calculator']]} now=${tab} at=${(key) => link(['retries'], { tab: key })} />
    ${tab === 'rules' && html`<${RetryRules} vhost=${vhost} list=${rules} />`}
    ${tab === 'calculator' && html`<${Calculator} />`}
    ${tab === '' && html`
    <${List} what="queues with retries" path=${vhost ? path`queues/${vhost}` : 'queues'} columns=${COLUMNS} row_key=${(q) => q.vhost + ' ' + q.name}
      sort="messages_ready" reverse=${true}
      name_pattern=${(text, regex) => ({ name: text ? `${PREFIX}.*(?:${regex ? text : literal_pattern(text)})` : PREFIX, use_regex: true })}
      empty=${html`No queue has retries. Turn them on with a <a href=${link(['retries'], { tab: 'rules' })}>retry rule</a>, on a queue's Retry schedule tab,
        or with the queue argument <span class="mono">x-delayed-retry-min</span>.`} />`}`;
}
