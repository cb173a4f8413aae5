// Connections of clients.
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { Badge, Bytes, Name, Time, user_of } from '../js/parts.js';
import { link } from '../js/route.js';
import { List, VHOST_COLUMN, count_column } from '../js/table.js';
import { may } from '../js/api.js';

/** What the client says it is. */
export function client_of(c) {
  const p = c.client_properties ?? {};
  return [p.connection_name, [p.product, p.version].filter((t) => typeof t === 'string').join(' ')].filter(Boolean).join(' · ');
}

export const ConnectionState = ({ of }) => html`<${Badge} kind=${of.state === 'running' ? 'good' : 'warn'}>${of.state}<//>`;
const oct_rate = (details) => html`<${Bytes} of=${details?.rate ?? 0} />`;

const COLUMNS = [
  { key: 'name', label: 'Connection', sort: 'name', cell: (c) => html`<${Name} to=${link(['connections', c.name])}>${c.name}<//>` },
  { key: 'client', label: 'Client', cell: (c) => html`<span class="name">${client_of(c)}</span>` },
  { key: 'user', label: 'User', sort: 'user', cell: user_of },
  VHOST_COLUMN,
  { key: 'state', label: 'State', sort: 'state', cell: (c) => html`<${ConnectionState} of=${c} />` },
  { key: 'tls', label: 'TLS', wide: true, cell: (c) => (c.ssl ? c.ssl_protocol : html`<span class="quiet">none</span>`) },
  count_column('channels', 'Channels'),
  { key: 'in', label: 'In /s', sort: 'recv_oct_details.rate', num: true, cell: (c) => oct_rate(c.recv_oct_details) },
  { key: 'out', label: 'Out /s', sort: 'send_oct_details.rate', num: true, cell: (c) => oct_rate(c.send_oct_details) },
  { key: 'since', label: 'Connected at', sort: 'connected_at', num: true, wide: true, cell: (c) => html`<${Time} at=${c.connected_at} />` },
];

export const Connections = () => html`
  <${Title}>Connections<//>
  <${List} what="connections" path="connections" scoped columns=${COLUMNS}
    row_key=${(c) => c.name} sort="connected_at" reverse=${true}
    empty=${`${may().monitoring ? 'No clients are connected.' : 'You have no connections.'} The overview shows the AMQP address under Listeners.`} />`;
