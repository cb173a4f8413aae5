// Shovels, webhooks and federation: what each link does or waits for, and the forms that add them.
import { del, get, may, path, put, query } from '../js/api.js';
import { Form, ask, attempt, confirm, done } from '../js/dialog.js';
import { Choice, Pairs, Text, object_of, useForm } from '../js/form.js';
import { many } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope } from '../js/live.js';
import { Ago, Badge, Count, Countdown, Name, QueueLink, Rate, Table, Tabs } from '../js/parts.js';
import { go, link, route } from '../js/route.js';
import { List } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from './timeline.js';
import { useVhosts } from './exchanges.js';

const ACK_MODE = ['ack-mode', 'Acknowledge', { options: [['', 'when the target has confirmed'], ['on-publish', 'when sent (may lose messages)'], ['no-ack', 'at once (may lose messages)']] }];
const RECONNECT = { 'reconnect-delay': 'time between attempts to connect, such as 5s; 0 gives up' };
const HERE = { placeholder: 'amqp://', hint: 'empty for this vhost, or amqp://user:password@host/vhost' };

/** The fields of a form are rows of [key of the parameter, label, properties of the input]. An empty field keeps the default. */
const FORMS = {
  shovel: { title: 'Add a shovel', component: 'shovel', tab: '', defaults: { 'src-uri': 'amqp://', 'dest-uri': 'amqp://' },
    fields: [[['src-uri', 'Source broker', HERE], ['src-queue', 'Source queue']], [['dest-uri', 'Target broker', HERE], ['dest-queue', 'Target queue']],
      [ACK_MODE, ['src-delete-after', 'End', { options: [['', 'never'], ['queue-length', 'after the present messages']],
        hint: 'Such a move within one vhost may run as a redrive, under Failures.' }]]],
    known: { 'src-exchange': 'exchange to read, instead of a queue', 'src-exchange-key': 'its binding key', 'dest-exchange': 'exchange to publish to, instead of a queue',
      'dest-exchange-key': 'routing key, instead of each message\'s own', 'src-prefetch-count': 'messages in flight', ...RECONNECT } },
  webhook: { title: 'Add a webhook', component: 'shovel', tab: '', defaults: { 'src-uri': 'amqp://' },
    fields: [[['src-queue', 'Queue', { required: true, hint: 'It needs retries, whose schedule repeats the requests that fail.' }]],
      [['dest-uri', 'URL', { required: true, type: 'url', pattern: 'https?://.*', placeholder: 'https://example.org/orders', hint: 'Each message is the body of a POST.' }]],
      [['dest-http-secret', 'Secret', { type: 'password', autocomplete: 'new-password', hint: 'optional; requests are then signed as Standard Webhooks describes' }],
        ['src-prefetch-count', 'Requests at once', { type: 'number', min: 1, placeholder: '10' }], ['dest-timeout', 'Timeout', { placeholder: '30s' }]]],
    known: { 'dest-http-headers': 'fixed headers, such as {"Authorization": "Bearer abc"}', 'dest-http-proxy': 'such as http://proxy:3128' } },
  upstream: { title: 'Add an upstream', component: 'federation-upstream', tab: 'upstreams',
    fields: [[['uri', 'Broker', { required: true, placeholder: 'amqp://user:password@host/vhost',
      hint: 'Queues fetch from it once their policy has the key federation-upstream with this name.' }]], [ACK_MODE]],
    known: { queue: 'queue to read there, instead of the one with the same name', 'prefetch-count': 'most messages in flight for each queue', ...RECONNECT } },
};

/** @param {{value?: string, change: (changes: {owner: string}) => void, required?: boolean}} properties */
export const OwnerField = ({ value = '', change, required = true }) => !may().own && may().administrator && html`
  <${Text} label="Owner" value=${value} onChange=${(owner) => change({ owner })} required=${required}
    hint="A local user with the tag policymaker. Links and schedules run with that user's rights, because yours end with your login." />`;

function Add({ close, form, vhost }) {
  const vhosts = useVhosts();
  const [v, change] = useForm({ vhost, name: '', rows: [] });
  const send = async () => {
    const here = path`parameters/${form.component}/${v.vhost}`;
    if ((await get(`${here}?columns=name`)).some((other) => other.name === v.name)) throw new Error(`The name "${v.name}" is in use.`);
    const given = form.fields.flat().filter(([key]) => v[key]).map(([key, , more]) => [key, more?.type === 'number' ? Number(v[key]) : v[key]]);
    await put(query(here + path`/${v.name}`, { owner: v.owner }), { value: { ...form.defaults, ...Object.fromEntries(given), ...object_of(v.rows) } });
    return v.name;
  };
  return html`
    <${Form} close=${close} action="Add" send=${send}>
      <div class="row">
        <${Text} label="Name" value=${v.name} onChange=${(name) => change({ name })} required />
        <${Choice} label="Vhost" value=${v.vhost} onChange=${(to) => change({ vhost: to })} options=${(vhosts.length ? vhosts : [v.vhost]).map((n) => [n, n])} />
      </div>
      <${OwnerField} value=${v.owner} change=${change} />
      ${form.fields.map((row, i) => html`<div class="row" key=${i}>${row.map(([key, label, more]) => html`
        <${more?.options ? Choice : Text} key=${key} label=${label} value=${v[key] ?? ''} onChange=${(value) => change({ [key]: value })} ...${more} />`)}</div>`)}
      ${form.known && html`<${Pairs} label="More keys" rows=${v.rows} onChange=${(rows) => change({ rows })} known=${form.known} />`}
    <//>`;
}

export const Below = ({ children }) => html`<div class="below">${children}</div>`;

function State({ of: l }) {
  const state = l.state ?? l.status;
  const reason = !l.paused && (l.reason ?? l.error);
  const [kind, word] = l.paused ? ['strong', 'paused'] : state === 'starting' ? ['', state] : state !== 'running' ? ['bad', 'down']
    : l.blocked_status === 'running' ? ['good', state] : ['warn', 'holding'];
  return html`
    <span class="badges"><${Badge} kind=${kind}>${word}<//>
      ${l.warning && html`<${Badge} kind="warn" title="Its ack-mode is ${l.ack_mode}">${l.warning}<//>`}</span>
    ${l.paused_as_copy && html`<${Below}>The data is a copy<//>`}
    ${l.waiting_for && html`<${Below}>Waiting for <${Name}>${l.waiting_for}<//><//>`}
    ${typeof l.remaining === 'number' && html`<${Below}>Ends after ${many(l.remaining, 'more message')}<//>`}
    ${reason ? html`<div><${Name}>${reason}<//></div>`
      : l.last_error && html`<${Below}>Last error, <${Ago} at=${l.last_error_at} />: <${Name}>${l.last_error}<//><//>`}
    ${reason && l.next_attempt_at && html`<${Below}>Next attempt <${Countdown} at=${l.next_attempt_at} /><//>`}`;
}

/** One end of a link. An address without a host is this broker, and without a path also the link's vhost. */
function End({ word, vhost, uri, queue, exchange, routing_key }) {
  if (/^https?:/i.test(uri)) return html`<${Below}>${word} the webhook <${Name}>${uri}<//><//>`;
  const is_here = uri === 'amqp://';
  const place = queue !== undefined ? (is_here ? html`<${QueueLink} vhost=${vhost} name=${queue} />` : html`<${Name}>${queue}<//>`)
    : html`${exchange === undefined ? 'each message\'s exchange' : html`exchange <${Name}>${exchange}<//>`}${routing_key && html` with key <${Name}>${routing_key}<//>`}`;
  return html`<${Below}>${word} ${place}${!is_here && html` at <${Name}>${uri}<//>`}<//>`;
}

const shovel_end = (s, word, side) => html`<${End} word=${word} vhost=${s.vhost} uri=${s[`${side}_uri`]} queue=${s[`${side}_queue`]}
  exchange=${s[`${side}_exchange`]} routing_key=${s[`${side}_exchange_key`]} />`;
const in_vhost = (row) => row.vhost !== '/' && html` <span class="below">in <${Name}>${row.vhost}<//></span>`;
export const name_of = (row) => html`<${Name}>${row.name}<//>${in_vhost(row)}`;
export const owner_of = (l) => l.owner && html`<${Below}>with the rights of <${Name}>${l.owner}<//><//>`;
const counter = (key, label, title) => ({ key, label, title, sort: key, num: true, cell: (l) => html`<${Count} of=${l[key]} />` });
const figures = (state) => [
  { key: 'state', label: 'State', sort: state, cell: (l) => html`<${State} of=${l} />` },
  { ...counter('forwarded', 'Moved', 'Messages that the target has accepted'),
    cell: (l) => html`<${Count} of=${l.forwarded} />${l.last_message_at && html`<${Below}>${l.rate >= 0.005 ? html`<${Rate} of=${l.rate} />/s` : html`<${Ago} at=${l.last_message_at} />`}<//>`}` },
  counter('pending', 'Pending', 'Messages that the link has taken and not yet settled'),
  counter('returned', 'Returned', 'Attempts that the target returned, nacked or failed'),
  counter('refused', 'Refused', 'Messages that the target will never accept')];

/** The parameter has the password, which does not belong on a screen. */
const without_login = (uri) => [uri].flat().map((one) => String(one).replace(/^(\w+:\/\/)[^/]*@/, '$1').replace(/\?.*/s, '')).join(', ');

export const RESUME_WARNING = 'All links and schedules of its vhost that are paused because the data is a copy will run. '
  + 'If the original broker still runs, they take its messages or send them again.';
const resume_all = (l) => l.paused_as_copy && ['Resume all', () => put(path`links/${l.vhost}/resume`), 'resumed with the other links of its vhost', RESUME_WARNING];

/** An action is [label, request, what has then happened, the consequence to confirm if there is one]. */
const TABS = {
  '': { label: 'Shovels and webhooks', what: 'shovels', base: 'shovels', sort: 'name', subject: (s) => `shovel ${s.name}`,
    columns: [{ key: 'name', label: 'Shovel', sort: 'name', cell: (s) => html`${name_of(s)}${shovel_end(s, 'from', 'src')}${shovel_end(s, 'to', 'dest')}${owner_of(s)}` }, ...figures('state')],
    actions: (s) => [
      s.paused ? ['Resume', () => put(path`shovels/${s.vhost}/${s.name}/resume`), 'resumed'] : ['Pause', () => put(path`shovels/${s.vhost}/${s.name}/pause`), 'paused'],
      resume_all(s),
      !s.paused && ['Restart', () => del(path`shovels/vhost/${s.vhost}/${s.name}/restart`), 'restarted'],
      ['Delete', () => del(path`shovels/vhost/${s.vhost}/${s.name}`), 'deleted', s.src_exchange === undefined
        ? 'The messages that it has not moved stay in the source queue.' : 'The messages that it has collected from the exchange and not yet moved will be lost.']],
    empty: 'There are no shovels. A shovel moves the messages of a queue to another broker, and a webhook delivers them to a URL.' },
  federation: { label: 'Federation links', what: 'federated queues', base: 'federation-links', sort: 'queue', subject: (l) => `link of ${l.queue} to ${l.upstream}`,
    columns: [{ key: 'queue', label: 'Queue', sort: 'queue', cell: (l) => html`<${QueueLink} vhost=${l.vhost} name=${l.queue} />${in_vhost(l)}
        <${End} word=${'from'} vhost=${l.vhost} uri=${l.uri} queue=${l.upstream_queue} />${owner_of(l)}` },
      { key: 'upstream', label: 'Upstream', sort: 'upstream', cell: (l) => html`<${Name}>${l.upstream}<//>` }, ...figures('status')],
    actions: (l) => [resume_all(l), !l.paused && ['Restart', () => del(path`federation-links/vhost/${l.vhost}/${l.id}/${l.node}/restart`), 'restarted']],
    empty: 'No queue is federated. With an upstream, and a policy that names it in the key federation-upstream, a queue fetches from another broker what its consumers have room for.' },
  upstreams: { label: 'Upstreams', tag: 'policymaker', what: 'upstreams', base: 'parameters/federation-upstream', sort: 'name', subject: (u) => `upstream ${u.name}`,
    columns: [{ key: 'name', label: 'Upstream', sort: 'name', cell: name_of }, { key: 'uri', label: 'Broker', cell: (u) => html`<${Name}>${without_login(u.value.uri)}<//>
        ${(u.value['ack-mode'] ?? 'on-confirm') !== 'on-confirm' && html` <${Badge} kind="warn">may lose messages<//>`}` },
    { key: 'keys', label: 'Other keys', cell: (u) => html`<${Table} of=${Object.fromEntries(Object.entries(u.value).filter(([key]) => key !== 'uri'))} />` }],
    actions: (u) => [['Delete', () => del(path`parameters/federation-upstream/${u.vhost}/${u.name}`), 'deleted', 'Its links end, and the messages that they have not fetched stay on that broker.']],
    empty: 'There are no upstreams. An upstream is another broker from which queues can fetch messages.' },
};

export function Links() {
  const vhost = useStore(scope);
  const { search } = useStore(route);
  const now = Object.hasOwn(TABS, search.tab) ? search.tab : '';
  const tab = TABS[now];
  const list = {};
  const add = async (form) => {
    const name = await ask(form.title, (close) => html`<${Add} close=${close} form=${form} vhost=${vhost || '/'} />`);
    if (!name) return;
    done(`${name} was added.`);
    if (form.tab === now) list.again?.();
    else go(['links'], { tab: form.tab });
  };
  const act = async (subject, [label, request, past, consequence]) => {
    if (consequence && !await confirm({ title: label.endsWith(' all') ? `${label} links?` : `${label} the ${subject}?`, action: label, text: consequence })) return;
    if (await attempt(request, `The ${subject} was ${past}.`)) list.again?.();
  };
  const buttons = { key: 'act', label: '', num: true, cell: (row) => html`<span class="acts">${tab.actions(row).filter(Boolean).map((action) => html`
    <button key=${action[0]} class="small ${action[0] === 'Delete' ? 'danger' : ''}" aria-label="${action[0]} ${tab.subject(row)}" onClick=${() => act(tab.subject(row), action)}>${action[0]}${action[3] && ' …'}</button>`)}</span>` };
  return html`
    <${Title} tools=${may().policymaker && Object.values(FORMS).map((form) => html`<button key=${form.title} onClick=${() => add(form)}>${form.title} …</button>`)}>Links<//>
    <${Tabs} tabs=${Object.entries(TABS).filter(([, { tag }]) => !tag || may()[tag]).map(([key, { label }]) => [key, label])} now=${now} at=${(key) => link(['links'], { tab: key })} />
    <${List} key=${now} what=${tab.what} path=${vhost ? tab.base + path`/${vhost}` : tab.base} columns=${may().policymaker ? [...tab.columns, buttons] : tab.columns}
      live_out=${list} row_key=${(row) => `${row.vhost} ${row.id ?? row.name}`} sort=${tab.sort} empty=${tab.empty} />
    <${RecentChanges} kind="link" vhost=${vhost} />`;
}
