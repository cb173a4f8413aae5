// Consumers of all queues.
import { may } from '../js/api.js';
import { value_text } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { Badge, Name, QueueLink } from '../js/parts.js';
import { link } from '../js/route.js';
import { List, count_column } from '../js/table.js';

export const CONSUMER_COLUMNS = [
  { key: 'queue', label: 'Queue', sort: 'queue.name', cell: (c) => html`<${QueueLink} vhost=${c.queue.vhost} name=${c.queue.name} />` },
  { key: 'vhost', label: 'Vhost', sort: 'queue.vhost', cell: (c) => html`<span class="name">${c.queue.vhost}</span>` },
  { key: 'tag', label: 'Tag', sort: 'consumer_tag', cell: (c) => html`<span class="name mono">${c.consumer_tag}</span>` },
  { key: 'channel', label: 'Channel', cell: (c) => c.channel_details?.connection_name
    ? html`<${Name} to=${link(['connections', c.channel_details.connection_name])}>${c.channel_details.name}<//>`
    : html`<span class="name">${c.channel_details?.name}</span>` },
  { key: 'features', label: 'Features', cell: (c) => html`<span class="badges">
      ${c.exclusive && html`<${Badge} title="No other consumer may use this queue">exclusive<//>`}
      ${!c.ack_required && html`<${Badge} title="Messages are removed as soon as they are sent">no ack<//>`}
      ${c.active === false && html`<${Badge} title="It gets messages when the active consumer leaves">standby<//>`}</span>` },
  count_column('prefetch_count', 'Prefetch', { title: '0 means no limit' }),
  { key: 'arguments', label: 'Arguments', wide: true, cell: (c) => html`<span class="name">${Object.entries(c.arguments ?? {}).map(([name, value]) => `${name}=${value_text(value)}`).join(', ')}</span>` },
  count_column('priority', 'Priority', { wide: true }),
];
export const consumer_key = (c) => `${c.queue?.name} ${c.consumer_tag} ${c.channel_details?.name}`;

export const Consumers = () => html`
  <${Title}>Consumers<//>
  <${List} what="consumer tags" path="consumers" scoped columns=${CONSUMER_COLUMNS} row_key=${consumer_key}
    sort="queue.name" empty=${may().monitoring ? 'There are no consumers. Messages stay in their queues until a consumer subscribes (basic.consume).' : 'You have no consumers.'} />`;
