// Exchanges, and declaring one.
import { path } from '../js/api.js';
import { Change, add, to_put } from '../js/change.js';
import { Check, Choice, Pairs, Text, Vhost, object_of, useForm, with_texts } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { own_vhost, scope } from '../js/live.js';
import { Badge, ExchangeLink, Rate } from '../js/parts.js';
import { List } from '../js/table.js';
import { useStore } from '../js/use.js';

export const ExchangeFeatures = ({ of, all = false }) => html`<span class="badges">
  ${all && of.durable && html`<${Badge} title="Survives a restart of the broker">durable<//>`}
  ${!of.durable && html`<${Badge} title="Does not survive a restart of the broker">transient<//>`}
  ${of.auto_delete && html`<${Badge} title="Deleted when its last binding is removed">auto-delete<//>`}
  ${of.internal && html`<${Badge} title="Clients cannot publish to it">internal<//>`}
  ${of.arguments?.['alternate-exchange'] && html`<${Badge} title=${`Unrouted messages go to "${of.arguments['alternate-exchange']}"`}>alternate<//>`}
</span>`;

const COLUMNS = [
  { key: 'name', label: 'Exchange', sort: 'name', cell: (x) => html`<${ExchangeLink} vhost=${x.vhost} name=${x.name} />` },
  { key: 'vhost', label: 'Vhost', sort: 'vhost', cell: (x) => html`<span class="name">${x.vhost}</span>` },
  { key: 'type', label: 'Type', sort: 'type', cell: (x) => x.type },
  { key: 'features', label: 'Features', cell: (x) => html`<${ExchangeFeatures} of=${x} />` },
  { key: 'policy', label: 'Policy', sort: 'policy', wide: true, cell: (x) => html`<span class="name">${x.policy ?? ''}</span>` },
  { key: 'in', label: 'In /s', sort: 'message_stats.publish_in_details.rate', num: true, cell: (x) => html`<${Rate} of=${x.message_stats?.publish_in_details?.rate ?? 0} />` },
  { key: 'out', label: 'Out /s', sort: 'message_stats.publish_out_details.rate', num: true, cell: (x) => html`<${Rate} of=${x.message_stats?.publish_out_details?.rate ?? 0} />` },
];

function Declare() {
  const [v, change] = useForm({ vhost: own_vhost(), name: '', type: 'topic', durable: true, auto_delete: false, internal: false, rows: [] });
  const request = () => to_put(path`exchanges/${v.vhost}/${v.name}`,
    { type: v.type, durable: v.durable, auto_delete: v.auto_delete, internal: v.internal, arguments: object_of(with_texts(v.rows, ['alternate-exchange'])) });
  return html`
    <${Change} action="Declare" request=${request}>
      <div class="row">
        <${Text} label="Name" value=${v.name} onChange=${(name) => change({ name })} required is_name />
        <${Vhost} value=${v.vhost} onChange=${(vhost) => change({ vhost })} />
        <${Choice} label="Type" value=${v.type} onChange=${(type) => change({ type })}
          options=${[['direct', 'direct: exact routing key'], ['topic', 'topic: routing key pattern'], ['fanout', 'fanout: all bindings'], ['headers', 'headers: header values']]} />
      </div>
      <${Check} label="durable" hint="survives a restart" value=${v.durable} onChange=${(durable) => change({ durable })} />
      <${Check} label="auto-delete" hint="deleted when its last binding is removed" value=${v.auto_delete} onChange=${(auto_delete) => change({ auto_delete })} />
      <${Check} label="internal" hint="clients cannot publish to it" value=${v.internal} onChange=${(internal) => change({ internal })} />
      <${Pairs} label="Arguments" rows=${v.rows} onChange=${(rows) => change({ rows })}
        known=${{ 'alternate-exchange': 'exchange that receives messages that match no binding' }} />
    <//>`;
}

export function Exchanges() {
  const vhost = useStore(scope);
  return html`
    <${Title} tools=${html`<button onClick=${() => add('Declare an exchange', html`<${Declare} />`)}>Declare an exchange …</button>`}>Exchanges<//>
    <${List} what="exchanges" path=${vhost ? path`exchanges/${vhost}` : 'exchanges'} columns=${COLUMNS}
      row_key=${(x) => x.vhost + ' ' + x.name} sort="name" empty="There are no exchanges that you have access to." />`;
}
