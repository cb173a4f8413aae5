// Policies: arguments for queues and exchanges by their names, changed without declaring anything again.
import { del, may, path, put } from '../js/api.js';
import { Form, ask, attempt, confirm, done } from '../js/dialog.js';
import { Choice, Pairs, Text, object_of, rows_of, useForm } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope } from '../js/live.js';
import { Badge, Name, Table, Tabs } from '../js/parts.js';
import { link, route } from '../js/route.js';
import { List } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from './timeline.js';
import { useVhosts } from './exchanges.js';

const KNOWN = {
  'dead-letter-exchange': 'exchange that receives dead letters', 'dead-letter-routing-key': 'routing key for dead letters',
  'message-ttl': 'milliseconds until a message expires', expires: 'milliseconds until an unused queue is deleted',
  'max-length': 'maximum number of ready messages', 'max-length-bytes': 'maximum total size of ready messages, in bytes',
  'max-age': 'for streams: how long messages are kept, such as 7D',
  overflow: 'drop-head, reject-publish or reject-publish-dlx', 'delivery-limit': 'maximum number of redeliveries; if the queue argument is also set, the lower value applies',
  'alternate-exchange': 'for exchanges: the exchange that receives unroutable messages', 'consumer-timeout': 'milliseconds within which a delivery must be acknowledged',
  'federation-upstream': 'upstream from which a queue fetches messages; add it on the Links page',
};

function Edit({ close, kind, vhost, policy }) {
  const vhosts = useVhosts();
  const [v, change] = useForm({ vhost: policy?.vhost ?? vhost, name: policy?.name ?? '', pattern: policy?.pattern ?? '',
    apply: policy?.['apply-to'] ?? 'queues', priority: String(policy?.priority ?? 0), rows: policy ? rows_of(policy.definition) : [{ key: '', value: '', kind: 'auto' }] });
  const send = () => put(`${kind}/` + path`${v.vhost}/${v.name}`,
    { pattern: v.pattern, definition: object_of(v.rows), priority: Number(v.priority), 'apply-to': v.apply });
  const applies = kind === 'policies' ? [['all', 'queues and exchanges'], ['queues', 'queues'], ['streams', 'streams'], ['exchanges', 'exchanges']] : [['queues', 'queues'], ['streams', 'streams']];
  return html`
    <${Form} close=${close} action="Apply" send=${send}>
      <div class="row">
        <${Text} label="Name" value=${v.name} onChange=${(name) => change({ name })} required disabled=${Boolean(policy)} />
        <${Choice} label="Vhost" value=${v.vhost} onChange=${(to) => change({ vhost: to })} disabled=${Boolean(policy)} options=${(vhosts.length ? vhosts : [v.vhost]).map((n) => [n, n])} />
      </div>
      <div class="row">
        <${Text} label="Pattern" value=${v.pattern} onChange=${(pattern) => change({ pattern })} hint="a regular expression such as ^orders; an empty one matches every name" />
        <${Choice} label="Applies to" value=${v.apply} onChange=${(apply) => change({ apply })} options=${applies} />
        <${Text} label="Priority" type="number" value=${v.priority} onChange=${(priority) => change({ priority })} hint="the matching policy with the highest priority applies" />
      </div>
      <${Pairs} label="Definition" rows=${v.rows} onChange=${(rows) => change({ rows })} known=${KNOWN}
        hint="A policy cannot set retry delays. Use a rule on the Retries page, or a queue's Retry schedule tab." />
    <//>`;
}

export function Policies() {
  const vhost = useStore(scope);
  const { search } = useStore(route);
  const is_operator = search.tab === 'operator';
  const kind = is_operator ? 'operator-policies' : 'policies';
  const writes = is_operator ? may().administrator : may().policymaker;
  const list = {};
  const edit = async (policy) => {
    if (await ask(policy ? `Policy ${policy.name}` : 'Add a policy', (close) => html`<${Edit} close=${close} kind=${kind} vhost=${vhost || '/'} policy=${policy} />`)) {
      done('Policy applied.');
      list.again?.();
    }
  };
  const remove = async (p) => {
    const sure = await confirm({ title: `Remove policy ${p.name}?`, action: 'Remove', text: `Anything that uses this policy (pattern "${p.pattern}") switches immediately to the next matching policy, if there is one.` });
    if (sure && await attempt(() => del(`${kind}/` + path`${p.vhost}/${p.name}`), `Policy ${p.name} was removed.`)) list.again?.();
  };
  const columns = [
    { key: 'name', label: 'Policy', sort: 'name', cell: (p) => html`<${Name}>${p.name}<//>` },
    { key: 'vhost', label: 'Vhost', sort: 'vhost', cell: (p) => html`<span class="name">${p.vhost}</span>` },
    { key: 'pattern', label: 'Pattern', sort: 'pattern', cell: (p) => html`<span class="name mono">${p.pattern}</span>` },
    { key: 'apply', label: 'Applies to', sort: 'apply-to', cell: (p) => html`<${Badge}>${p['apply-to']}<//>` },
    { key: 'definition', label: 'Definition', cell: (p) => html`<${Table} of=${p.definition} />
        ${p.keys_without_effect && html`<div class="hint">Without effect on this broker: ${p.keys_without_effect.join(', ')}</div>`}` },
    { key: 'priority', label: 'Priority', sort: 'priority', num: true, cell: (p) => p.priority },
    { key: 'act', label: '', num: true, cell: (p) => writes && html`<span class="acts"><button class="small" aria-label="Change ${p.name}" onClick=${() => edit(p)}>Change …</button>
        <button class="small danger" aria-label="Remove ${p.name}" onClick=${() => remove(p)}>Remove …</button></span>` },
  ];
  return html`
    <${Title} tools=${writes && html`<button onClick=${() => edit(null)}>Add ${is_operator ? 'an operator policy' : 'a policy'} …</button>`}>Policies<//>
    <${Tabs} tabs=${[['', 'Policies'], ['operator', 'Operator policies']]} now=${is_operator ? 'operator' : ''} at=${(key) => link(['policies'], { tab: key })} />
    <${List} key=${kind} what="policies" path=${vhost ? `${kind}/` + path`${vhost}` : kind} columns=${columns} live_out=${list}
      row_key=${(p) => p.vhost + ' ' + p.name} sort="name"
      empty=${is_operator ? 'There are no operator policies. An operator policy caps the limits that arguments and policies set: the lower value applies.'
        : 'There are no policies. A policy applies settings, such as a dead-letter exchange, to all queues whose names match a pattern.'} />
    <${RecentChanges} kind=${is_operator ? 'operator_policy' : 'policy'} vhost=${vhost} />`;
}
