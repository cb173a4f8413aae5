// Policies: arguments for queues and exchanges by their names, changed without declaring anything again.
import { call, del, may, path, put } from '../js/api.js';
import { Form, ask, attempt, confirm, done } from '../js/dialog.js';
import { Choice, Pairs, Text, object_of, rows_of, useForm } from '../js/form.js';
import { many } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope } from '../js/live.js';
import { Badge, Name, Table, Tabs } from '../js/parts.js';
import { link, route } from '../js/route.js';
import { List } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from '../views/timeline.js';
import { useVhosts } from '../views/exchanges.js';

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

/** Says in sentences what the dry run of a change takes from queues. */
const losses_of = (preview) => preview.losses.map(({ settings, queues, queue_names }) => `This takes ${settings} from ${many(queues, 'queue')}, such as ${queue_names[0]}.`);

function Edit({ close, kind, vhost, policy }) {
  const vhosts = useVhosts();
  const [v, change] = useForm({ vhost: policy?.vhost ?? vhost, name: policy?.name ?? '', pattern: policy?.pattern ?? '',
    apply: policy?.['apply-to'] ?? 'queues', priority: String(policy?.priority ?? 0), rows: policy ? rows_of(policy.definition) : [{ key: '', value: '', kind: 'auto' }] });
  const send = async () => {
    const here = `${kind}/` + path`${v.vhost}/${v.name}`;
    const body = { pattern: v.pattern, definition: object_of(v.rows), priority: Number(v.priority), 'apply-to': v.apply };
    const losses = losses_of(await put(`${here}?dry_run=true`, body));
    if (losses.length > 0 && !await confirm({ title: 'Apply the policy?', action: 'Apply', text: `${losses.join(' ')} Waiting messages still come back when due.` })) return false;
    return put(here, body);
  };
  const applies = kind === 'policies' ? [['all', 'queues and exchanges'], ...QUEUES, ['exchanges', 'exchanges']] : QUEUES;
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
        hint="For retries, set protect to true." />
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
    const here = `${kind}/` + path`${p.vhost}/${p.name}`;
    const losses = await call('DELETE', `${here}?dry_run=true`).then(losses_of, () => []);   // The removal reports the error.
    const sure = await confirm({ title: `Remove policy ${p.name}?`, action: 'Remove', text: `Anything that uses this policy (pattern "${p.pattern}") switches immediately to the next matching policy, if there is one. ${losses.join(' ')}` });
    if (sure && await attempt(() => del(here), `Policy ${p.name} was removed.`)) list.again?.();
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
