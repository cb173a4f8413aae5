// Channels of all connections.
import { may } from '../js/api.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { Badge, Count, Name, user_of } from '../js/parts.js';
import { link } from '../js/route.js';
import { List, VHOST_COLUMN, count_column, rate_column } from '../js/table.js';

export const CHANNEL_COLUMNS = [
  { key: 'name', label: 'Channel', sort: 'name',
    cell: (c) => html`<${Name} to=${link(['connections', c.connection_details?.name ?? ''])}>${c.name}<//>` },
  { key: 'user', label: 'User', sort: 'user', cell: user_of },
  VHOST_COLUMN,
  { key: 'mode', label: 'Mode', cell: (c) => html`<span class="badges">
      ${c.confirm && html`<${Badge} title="Publishes are confirmed">confirm<//>`}
      ${c.transactional && html`<${Badge} title="tx: publishes and acknowledgements take effect at commit">tx<//>`}
      ${c.state && c.state !== 'running' && html`<${Badge} kind="warn">${c.state}<//>`}</span>` },
  count_column('consumer_count', 'Consumers'),
  { key: 'prefetch', label: 'Prefetch', sort: 'prefetch_count', num: true, title: 'Maximum number of unacknowledged messages; 0 means no limit',
    cell: (c) => html`<${Count} of=${c.prefetch_count || c.global_prefetch_count} />` },
  count_column('messages_unacknowledged', 'Unacked'),
  count_column('messages_unconfirmed', 'Unconfirmed', { wide: true }),
  rate_column('publish', 'Publish /s'),
  rate_column('deliver_get', 'Deliver /s'),
  rate_column('ack', 'Ack /s', { wide: true }),
  rate_column('reject', 'Reject /s', { wide: true }),
];

export const Channels = () => html`
  <${Title}>Channels<//>
  <${List} what="channels" path="channels" scoped columns=${CHANNEL_COLUMNS}
    row_key=${(c) => c.name} sort="name" empty=${may().monitoring ? 'No channels are open.' : 'You have no open channels.'} />`;
