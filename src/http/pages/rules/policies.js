// Policies: arguments for queues and exchanges by their names, changed without declaring anything again.
import { may, path } from '../js/api.js';
import { Change, add, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { Choice, NameAndVhost, Pairs, Text, exact, object_of, rows_of, useForm } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { own_vhost, scope } from '../js/live.js';
import { Badge, Name, Table, Tabs } from '../js/parts.js';
import { link, route } from '../js/route.js';
import { List, VHOST_COLUMN, buttons_column } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from '../views/timeline.js';

const QUEUES = [['queues', 'queues'], ['classic_queues', 'classic queues'], ['quorum_queues', 'quorum queues'], ['streams', 'streams']];
const KNOWN = {
  protect: 'true gives queues all that the command protect gives; its options, such as delays and framework, go beside it',
  'delayed-retry-type': 'for quorum queues: which requeues are delayed, as all, failed or returned', 'delayed-retry-min': 'the first delay in milliseconds',
  'delayed-retry-max': 'milliseconds up to which the delay grows',
  'dead-letter-exchange': 'exchange that receives dead letters', 'dead-letter-routing-key': 'routing key for dead letters',
  'message-ttl': 'milliseconds until a message expires', expires: 'milliseconds until an unused queue is deleted',
  'max-length': 'maximum number of ready messages', 'max-length-bytes': 'maximum total size of ready messages, in bytes',
  'max-age': 'for streams: how long messages are kept, such as 7D',
  overflow: 'drop-head, reject-publish or reject-publish-dlx', 'delivery-limit': 'maximum number of redeliveries; if the queue argument is also set, the lower value applies',
  'alternate-exchange': 'for exchanges: the exchange that receives unroutable messages', 'consumer-timeout': 'milliseconds within which a delivery must be acknowledged',
  'federation-upstream': 'upstream from which a queue fetches messages; add it on the Links page',
};

/** @type {(kind: string, policy: {vhost: string, name: string}) => string} */
const path_of = (kind, { vhost, name }) => `${kind}/` + path`${vhost}/${name}`;

/** @param {{kind: string, policy?: any}} properties */
function Edit({ kind, policy }) {
  const [v, , field] = useForm({ vhost: policy?.vhost ?? own_vhost(), name: policy?.name ?? '', pattern: policy?.pattern ?? '',
    apply: policy?.['apply-to'] ?? 'queues', priority: String(policy?.priority ?? 0), rows: policy ? rows_of(policy.definition) : [{ key: '', value: '', kind: 'auto' }] });
  const is_complete = policy || (v.name && v.pattern && v.rows.some((row) => row.key));
  const request = () => (is_complete
    ? to_put(path_of(kind, v), { pattern: v.pattern, definition: object_of(v.rows), priority: exact(v.priority || '0'), 'apply-to': v.apply }) : null);
  const applies = kind === 'policies' ? [['all', 'queues and exchanges'], ...QUEUES, ['exchanges', 'exchanges']] : QUEUES;
  return html`
    <${Change} live action="Apply" request=${request}>
      <${NameAndVhost} field=${field} disabled=${Boolean(policy)} />
      <div class="row">
        <${Text} label="Pattern" ...${field('pattern')} required=${!policy} hint="a regular expression such as ^orders; .* matches every name" />
        <${Choice} label="Applies to" ...${field('apply')} options=${applies} />
        <${Text} label="Priority" type="number" ...${field('priority')} hint="the matching policy with the highest priority applies" />
      </div>
      <${Pairs} label="Definition" ...${field('rows')} known=${KNOWN}
        hint="For retries, set protect to true." />
    <//>`;
}

export function Policies() {
  const vhost = useStore(scope);
  const { search } = useStore(route);
  const is_operator = search.tab === 'operator';
  const kind = is_operator ? 'operator-policies' : 'policies';
  const writes = is_operator ? may().administrator : may().policymaker;
  const noun = is_operator ? 'operator policy' : 'policy';
  const change = (p) => edit(`Change the ${noun} ${p.name}`, path_of(kind, p), (old) => html`<${Edit} kind=${kind} policy=${old} />`);
  const remove = (p) => confirm_change(`Remove the ${noun} ${p.name}?`, 'Remove', to_delete(path_of(kind, p)));
  const adding = is_operator ? 'Add an operator policy' : 'Add a policy';
  const columns = [
    { key: 'name', label: 'Policy', sort: 'name', cell: (p) => html`<${Name}>${p.name}<//>` },
    VHOST_COLUMN,
    { key: 'pattern', label: 'Pattern', sort: 'pattern', cell: (p) => (p.pattern === '' ? html`<span class="quiet">every name</span>` : html`<span class="name mono">${p.pattern}</span>`) },
    { key: 'apply', label: 'Applies to', sort: 'apply-to', cell: (p) => html`<${Badge}>${p['apply-to']}<//>` },
    { key: 'definition', label: 'Definition', cell: (p) => html`<${Table} of=${p.definition} />
        ${p.keys_without_effect && html`<div class="hint">Without effect on this broker: ${p.keys_without_effect.join(', ')}</div>`}` },
    { key: 'priority', label: 'Priority', sort: 'priority', num: true, cell: (p) => p.priority },
    buttons_column((p) => p.name, (p) => writes && [['Change …', () => change(p)], ['Remove …', () => remove(p), true]]),
  ];
  return html`
    <${Title} tools=${writes && html`<button onClick=${() => add(adding, html`<${Edit} kind=${kind} />`)}>${adding} …</button>`}>Policies<//>
    <${Tabs} tabs=${[['', 'Policies'], ['operator', 'Operator policies']]} now=${is_operator ? 'operator' : ''} at=${(key) => link(['policies'], { tab: key })} />
    <${List} key=${kind} what="policies" path=${vhost ? `${kind}/` + path`${vhost}` : kind} columns=${columns}
      row_key=${(p) => p.vhost + ' ' + p.name} sort="name"
      empty=${is_operator ? 'There are no operator policies. An operator policy caps the limits that arguments and policies set: the lower value applies.'
        : 'There are no policies. A policy applies settings, such as a dead-letter exchange, to all queues whose names match a pattern.'} />
    <${RecentChanges} kind=${is_operator ? 'operator_policy' : 'policy'} vhost=${vhost} />`;
}
