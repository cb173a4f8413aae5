// One exchange: its bindings, publishing, deleting it.
import { path, query } from '../js/api.js';
import { Change, confirm_change, to_delete, to_post } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { count, rate } from '../js/format.js';
import { Choice, Pairs, Text, object_of, useForm } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Empty, ExchangeLink, Facts, Figure, Figures, Loaded, Panel, QueueLink, Table } from '../js/parts.js';
import { go } from '../js/route.js';
import { ROWS_AT_ONCE, Rows, buttons_column } from '../js/table.js';
import { useSettled } from '../js/use.js';
import { RecentChanges } from './timeline.js';
import { ExchangeFeatures } from './exchanges.js';
import { Publish } from './publish.js';

const pair_path = (vhost, b) => path`bindings/${vhost}/e/${b.source || 'amq.default'}/` +
  (b.destination_type === 'queue' ? 'q' : 'e') + path`/${b.destination}`;

/** Reads the first page of a list of bindings. `at` is null while none is wanted. */
export const useBindings = (at) => useLive(at && query(at, { page: 1, page_size: ROWS_AT_ONCE }));

/** Bindings as rows; `end` is which side is shown: "source" or "destination". */
export function Bindings({ live, vhost, end, none }) {
  const drop = (b) => confirm_change('Remove this binding?', 'Remove', to_delete(pair_path(vhost, b) + path`/${b.properties_key}`));
  const columns = [
    end === 'source'
      ? { key: 'from', label: 'From', cell: (b) => html`<${ExchangeLink} vhost=${vhost} name=${b.source} />` }
      : { key: 'to', label: 'To', cell: (b) => b.destination_type === 'queue'
        ? html`<${QueueLink} vhost=${vhost} name=${b.destination} /> <span class="quiet">queue</span>`
        : html`<${ExchangeLink} vhost=${vhost} name=${b.destination} /> <span class="quiet">exchange</span>` },
    { key: 'key', label: 'Key', cell: (b) => html`<span class="name mono">${b.routing_key}</span>` },
    { key: 'arguments', label: 'Arguments', cell: (b) => (Object.keys(b.arguments ?? {}).length ? html`<${Table} of=${b.arguments} />` : '') },
    buttons_column((b) => `the binding ${b.routing_key}`, (b) => b.source !== '' && [['Remove …', () => drop(b), true]]),
  ];
  return html`<${Loaded} live=${live}>${(page) => page.items.length === 0 ? html`<${Empty}>${none}<//>`
    : html`<${Rows} label="Bindings" columns=${columns} rows=${page.items} total=${page.total_count}
        row_key=${(b) => `${b.source} ${b.destination_type} ${b.destination} ${b.properties_key}`} />`}<//>`;
}

/** `from` (exchange) or `to` (queue) is given, the other is typed. */
export function Bind({ vhost, from, to }) {
  const [v, , field] = useForm({ kind: 'queue', other: '', key: '', rows: [] });
  const pair = { source: from ?? v.other, destination: to ?? v.other, destination_type: to !== undefined ? 'queue' : v.kind };
  const request = () => to_post(pair_path(vhost, pair), { routing_key: v.key, arguments: object_of(v.rows) });
  const kinds = to === undefined && v.kind === 'queue' ? path`queues/${vhost}` : path`exchanges/${vhost}`;
  const names = useLive(query(kinds, { columns: 'name', page: 1, page_size: ROWS_AT_ONCE, name: useSettled(v.other, 250) }), { every: false });
  const offered = (names.data?.items ?? []).map((x) => x.name).filter((n) => n && !n.startsWith('amq.retry'));
  return html`
    <${Change} action="Bind" request=${request}>
      <div class="row">
        ${to === undefined && html`<${Choice} label="Destination type" ...${field('kind')} options=${[['queue', 'queue'], ['exchange', 'exchange']]} />`}
        <${Text} label=${to === undefined ? 'Name' : 'From exchange'} ...${field('other')} required is_name list="bind-names" />
        <${Text} label="Routing key" ...${field('key')} hint="for a topic exchange, * matches one word and # matches zero or more" />
      </div>
      <datalist id="bind-names">${offered.map((n) => html`<option key=${n} value=${n} />`)}</datalist>
      <${Pairs} label="Arguments" ...${field('rows')}
        known=${{ 'x-match': 'for a headers exchange: all or any' }} />
    <//>`;
}

export function Exchange({ of: [vhost, name] }) {
  const here = path`exchanges/${vhost}/${name}`;
  const live = useLive(here);
  const is_default = name === 'amq.default';
  const out = useBindings(is_default ? null : `${here}/bindings/source`);
  const into = useBindings(is_default ? null : `${here}/bindings/destination`);
  const own = !is_default && !name.startsWith('amq.');
  const bind = () => ask('Bind', html`<${Bind} vhost=${vhost} from=${name} />`);
  const publish = () => ask('Publish a message', html`<${Publish} vhost=${vhost} exchange=${name} />`);
  const remove = () => confirm_change(`Delete exchange ${name}?`, 'Delete', to_delete(here)).then((answers) => answers && go(['exchanges']));
  return html`
    <${Title} note="exchange in vhost ${vhost}" tools=${live.data && html`
        <button onClick=${publish} disabled=${live.data.internal}>Publish …</button>
        ${!is_default && html`<button onClick=${bind}>Bind …</button>`}
        ${own && html`<button class="danger" onClick=${remove}>Delete …</button>`}`}>
      <span class="name">${is_default ? '(default)' : name}</span><//>
    <${Loaded} live=${live} missing=${html`This exchange does not exist. <a href="#/exchanges">All exchanges</a>`}>${(x) => html`
      <${Figures}>
        <${Figure} label="Type" value=${x.type} />
        <${Figure} label="In" value=${rate(x.message_stats?.publish_in_details?.rate ?? 0) + '/s'} />
        <${Figure} label="Out" value=${rate(x.message_stats?.publish_out_details?.rate ?? 0) + '/s'} />
      <//>
      <${Panel} title="Details"><${Facts} of=${[['Features', html`<${ExchangeFeatures} of=${x} all />`],
        ['Planned messages', x.messages_delayed !== undefined && count(x.messages_delayed)], ['Policy', x.policy], ['Arguments', html`<${Table} of=${x.arguments} />`]]} /><//>
      ${is_default ? html`<${Panel}><p>A message published here goes to the queue whose name is its routing key. No binding is needed or possible.</p><//>`
        : html`
      <${Panel} title="Bindings from this exchange"><${Bindings} live=${out} vhost=${vhost} end="destination"
          none="This exchange has no bindings. Unless it has an alternate exchange, messages published to it are lost, or returned if they are mandatory." /><//>
      <${Panel} title="Bindings to this exchange"><${Bindings} live=${into} vhost=${vhost} end="source" none="No other exchange routes to this one." /><//>`}`}
    <//>
    <${RecentChanges} kind="exchange" vhost=${vhost} name=${name} />`;
}
