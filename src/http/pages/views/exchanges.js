// Exchanges, and declaring one.
import { path } from '../js/api.js';
import { Change, add, to_put } from '../js/change.js';
import { Check, Choice, NameAndVhost, Pairs, object_of, useForm, with_texts } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { own_vhost } from '../js/live.js';
import { Badge, ExchangeLink } from '../js/parts.js';
import { List, VHOST_COLUMN, rate_column } from '../js/table.js';

export const ExchangeFeatures = ({ of, all = false }) => html`<span class="badges">
  ${all && of.durable && html`<${Badge} title="Survives a restart of the broker">durable<//>`}
  ${!of.durable && html`<${Badge} title="Does not survive a restart of the broker">transient<//>`}
  ${of.auto_delete && html`<${Badge} title="Deleted when its last binding is removed">auto-delete<//>`}
  ${of.internal && html`<${Badge} title="Clients cannot publish to it">internal<//>`}
  ${of.arguments?.['alternate-exchange'] && html`<${Badge} title=${`Unrouted messages go to "${of.arguments['alternate-exchange']}"`}>alternate<//>`}
</span>`;

const COLUMNS = [
  { key: 'name', label: 'Exchange', sort: 'name', cell: (x) => html`<${ExchangeLink} vhost=${x.vhost} name=${x.name} />` },
  VHOST_COLUMN,
  { key: 'type', label: 'Type', sort: 'type', cell: (x) => x.type },
  { key: 'features', label: 'Features', cell: (x) => html`<${ExchangeFeatures} of=${x} />` },
  { key: 'policy', label: 'Policy', sort: 'policy', wide: true, cell: (x) => html`<span class="name">${x.policy ?? ''}</span>` },
  rate_column('publish_in', 'In /s'),
  rate_column('publish_out', 'Out /s'),
];

function Declare() {
  const [v, , field] = useForm({ vhost: own_vhost(), name: '', type: 'topic', durable: true, auto_delete: false, internal: false, rows: [] });
  const request = () => to_put(path`exchanges/${v.vhost}/${v.name}`,
    { type: v.type, durable: v.durable, auto_delete: v.auto_delete, internal: v.internal, arguments: object_of(with_texts(v.rows, ['alternate-exchange'])) });
  return html`
    <${Change} action="Declare" request=${request}>
      <${NameAndVhost} field=${field}>
        <${Choice} label="Type" ...${field('type')}
          options=${[['direct', 'direct: exact routing key'], ['topic', 'topic: routing key pattern'], ['fanout', 'fanout: all bindings'], ['headers', 'headers: header values']]} /><//>
      <${Check} label="durable" hint="survives a restart" ...${field('durable')} />
      <${Check} label="auto-delete" hint="deleted when its last binding is removed" ...${field('auto_delete')} />
      <${Check} label="internal" hint="clients cannot publish to it" ...${field('internal')} />
      <${Pairs} label="Arguments" ...${field('rows')}
        known=${{ 'alternate-exchange': 'exchange that receives messages that match no binding' }} />
    <//>`;
}

export const Exchanges = () => html`
  <${Title} tools=${html`<button onClick=${() => add('Declare an exchange', html`<${Declare} />`)}>Declare an exchange …</button>`}>Exchanges<//>
  <${List} what="exchanges" path="exchanges" scoped columns=${COLUMNS}
    row_key=${(x) => x.vhost + ' ' + x.name} sort="name" empty="There are no exchanges that you have access to." />`;
