// Shovels, webhooks and federation: what each link does or waits for, and the forms that add and change them.
import { may, path, query } from '../js/api.js';
import { Change, act, add, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { Choice, NameAndVhost, Pairs, Text, exact, object_of, rows_of, useForm, with_texts } from '../js/form.js';
import { many, value_text } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { own_vhost, scope } from '../js/live.js';
import { Ago, Badge, Count, Countdown, Name, QueueLink, Rate, Table, Tabs } from '../js/parts.js';
import { go, link, route } from '../js/route.js';
import { List, buttons_column, count_column } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from './timeline.js';

const ACK_MODE = ['ack-mode', 'Acknowledge', { options: [['', 'when the target has confirmed'], ['on-publish', 'when sent (may lose messages)'], ['no-ack', 'at once (may lose messages)']] }];
const RECONNECT = { 'reconnect-delay': 'time between attempts to connect, such as 5s; 0 gives up' };
const HERE = { is_name: true, placeholder: 'amqp://', hint: 'empty for this vhost, or amqp://user:password@host/vhost' };

const NAMES = ['src-exchange', 'src-exchange-key', 'dest-exchange', 'dest-exchange-key', 'queue'];

/** The fields of a form are rows of [key of the parameter, label, properties of the input]. An empty field keeps the default. */
const FORMS = {
  shovel: { title: 'Add a shovel', component: 'shovel', tab: '', defaults: { 'src-uri': 'amqp://', 'dest-uri': 'amqp://' },
    fields: [[['src-uri', 'Source broker', HERE], ['src-queue', 'Source queue', { is_name: true }]], [['dest-uri', 'Target broker', HERE], ['dest-queue', 'Target queue', { is_name: true }]],
      [ACK_MODE, ['src-delete-after', 'End', { options: [['', 'never'], ['queue-length', 'after the present messages']],
        hint: 'Such a move within one vhost may run as a redrive, under Failures.' }]]],
    known: { 'src-exchange': 'exchange to read, instead of a queue', 'src-exchange-key': 'its binding key', 'dest-exchange': 'exchange to publish to, instead of a queue',
      'dest-exchange-key': 'routing key, instead of each message\'s own', 'src-prefetch-count': 'messages in flight', ...RECONNECT } },
  webhook: { title: 'Add a webhook', component: 'shovel', tab: '', defaults: { 'src-uri': 'amqp://' },
    fields: [[['src-queue', 'Queue', { required: true, is_name: true, hint: 'It needs retries, whose schedule repeats the requests that fail.' }]],
      [['dest-uri', 'URL', { required: true, is_name: true, pattern: 'https?://.*', placeholder: 'https://example.org/orders', hint: 'Each message is the body of a POST.' }]],
      [['dest-http-secret', 'Secret', { type: 'password', autocomplete: 'new-password', hint: 'optional; requests are then signed as Standard Webhooks describes' }],
        ['src-prefetch-count', 'Requests at once', { type: 'number', min: 1, placeholder: '10' }], ['dest-timeout', 'Timeout', { placeholder: '30s' }]]],
    known: { 'dest-http-headers': 'fixed headers, such as {"Authorization": "Bearer abc"}', 'dest-http-proxy': 'such as http://proxy:3128' } },
  upstream: { title: 'Add an upstream', component: 'federation-upstream', tab: 'upstreams',
    fields: [[['uri', 'Broker', { required: true, is_name: true, placeholder: 'amqp://user:password@host/vhost',
      hint: 'Queues fetch from it once their policy has the key federation-upstream with this name.' }]], [ACK_MODE]],
    known: { queue: 'queue to read there, instead of the one with the same name', 'prefetch-count': 'most messages in flight for each queue', ...RECONNECT } },
};

/** @param {{value?: string, change: (changes: {owner: string}) => void, required?: boolean}} properties */
export const OwnerField = ({ value, change, required = true }) => !may().own && may().administrator && html`
  <${Text} label="Owner" value=${value ?? ''} onChange=${(owner) => change({ owner })} required=${required} is_name
    hint="A local user with the tag policymaker. Links and schedules run with that user's rights, because yours end with your login." />`;

/** @type {(at: string, owner?: string) => string} Only an administrator can keep or name another owner. */
export const with_owner = (at, owner) => query(at, { owner: may().administrator && owner });

/** A form shows this in place of a stored secret, which it keeps wherever the mask still stands. */
const MASK = '•••';
const SECRET_PARTS = [/(?<=:\/\/[^:/]*:).*(?=@)/s, /(?<=\?).+/s];
const is_address = (key, value) => /(uri|proxy)$/.test(key) && typeof value === 'string';
const mapped = (object, to) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, to(key, value)]));

const masked = (stored) => mapped(stored, (key, value) => (is_address(key, value) ? SECRET_PARTS.reduce((text, part) => text.replace(part, MASK), value)
  : /uri$|^dest-http-/.test(key) ? MASK : value));

function unmasked(typed, stored) {
  const shown = masked(stored);
  return mapped(typed, (key, value) => {
    if (key in stored && value === shown[key]) return stored[key];
    const kept = is_address(key, value) && is_address(key, stored[key])
      ? SECRET_PARTS.reduce((text, part) => text.replace(part, (mask) => (mask === MASK && stored[key].match(part)?.[0]) || mask), value) : value;
    if (typeof kept === 'string' && kept.includes(MASK)) throw new Error(`${key} has ${MASK} where no secret is stored. Type the whole secret.`);
    return kept;
  });
}

/** `old` is the parameter to change. What its fields do not show goes into the rows, and no value changes unless it is edited. */
function LinkForm({ form, old }) {
  const shown = masked(old?.value ?? {});
  const fields = form.fields.flat().filter(([key, , more]) => !more.options || !(key in shown) || more.options.some(([option]) => option === shown[key]));
  const has_field = (key) => fields.some(([other]) => other === key);
  const [v, change, field] = useForm({ vhost: old?.vhost ?? own_vhost(), name: old?.name ?? '', owner: old?.tarry_owner, texts: mapped(shown, (_, value) => value_text(value)),
    rows: rows_of(shown).filter(({ key, value }) => !has_field(key) && value !== form.defaults?.[key]).map((row) => (row.value === MASK ? { ...row, kind: 'auto' } : row)) });
  const request = () => {
    const typed = fields.filter(([key]) => v.texts[key]).map(([key, , more]) => [key,
      key in shown && v.texts[key] === value_text(shown[key]) ? shown[key] : more.type === 'number' ? exact(v.texts[key]) : v.texts[key]]);
    const value = unmasked({ ...form.defaults, ...Object.fromEntries(typed), ...object_of(with_texts(v.rows, NAMES)) }, old?.value ?? {});
    return to_put(with_owner(path`parameters/${form.component}/${v.vhost}/${v.name}`, v.owner), { value });
  };
  return html`
    <${Change} action=${old ? 'Save' : 'Add'} request=${request}>
      ${old ? html`<p class="quiet">The link starts anew. ${MASK} stands for a secret, which stays unless you replace it.</p>` : html`<${NameAndVhost} field=${field} />`}
      <${OwnerField} value=${v.owner} change=${change} />
      ${form.fields.map((row, i) => html`<div class="row" key=${i}>${row.filter(([key]) => has_field(key)).map(([key, label, more]) => html`
        <${more.options ? Choice : Text} key=${key} label=${label} value=${v.texts[key] ?? ''} onChange=${(text) => change({ texts: { ...v.texts, [key]: text } })} ...${more} />`)}</div>`)}
      <${Pairs} label="More keys" ...${field('rows')} known=${form.known} />
    <//>`;
}

export const Below = ({ children }) => html`<div class="below">${children}</div>`;

const HEALTH = { paused: 'strong', down: 'bad', failing: 'warn', holding: 'warn', running: 'good' };

function State({ of: l }) {
  const reason = !l.paused && (l.reason ?? l.error);
  return html`
    <span class="badges"><${Badge} kind=${HEALTH[l.health]}>${l.health}<//>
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
const FIGURES = [
  { key: 'state', label: 'State', sort: 'health', cell: (l) => html`<${State} of=${l} />` },
  { ...count_column('forwarded', 'Moved', { title: 'Messages that the target has accepted' }),
    cell: (l) => html`<${Count} of=${l.forwarded} />${l.last_message_at && html`<${Below}>${l.rate >= 0.005 ? html`<${Rate} of=${l.rate} />/s` : html`<${Ago} at=${l.last_message_at} />`}<//>`}` },
  { ...count_column('backlog', 'Backlog', { title: 'Messages that are ready or waiting in its source queue' }), has: (l) => l.backlog !== null },
  count_column('pending', 'Pending', { title: 'Messages that the link has taken and not yet settled' }),
  count_column('returned', 'Returned', { title: 'Attempts that the target returned, nacked or failed' }),
  count_column('refused', 'Refused', { title: 'Messages that the target will never accept' })];

/** The parameter has the password, which does not belong on a screen. */
const without_login = (uri) => [uri].flat().map((one) => String(one).replace(/^(\w+:\/\/)[^/]*@/, '$1').replace(/\?.*/s, '')).join(', ');

export const resume_all = (l) => confirm_change('Resume all links and schedules?', 'Resume all', to_put(path`links/${l.vhost}/resume`));

const own_actions = (component, row, form_of) => {
  const at = path`parameters/${component}/${row.vhost}/${row.name}`;
  return [['Edit …', () => edit(`Edit ${row.name}`, at, (old) => html`<${LinkForm} form=${form_of(old.value)} old=${old} />`)],
    ['Delete …', () => confirm_change(`Delete ${row.name}?`, 'Delete', to_delete(at)), true]];
};

const TABS = {
  '': { label: 'Shovels and webhooks', what: 'shovels', base: 'shovels', sort: 'name', subject: (s) => `shovel ${s.name}`,
    columns: [{ key: 'name', label: 'Shovel', sort: 'name', cell: (s) => html`${name_of(s)}${shovel_end(s, 'from', 'src')}${shovel_end(s, 'to', 'dest')}${owner_of(s)}` }, ...FIGURES],
    actions: (s) => [
      [s.paused ? 'Resume' : 'Pause', () => act(to_put(path`shovels/${s.vhost}/${s.name}/${s.paused ? 'resume' : 'pause'}`))],
      !s.paused && ['Restart', () => act(to_delete(path`shovels/vhost/${s.vhost}/${s.name}/restart`))],
      ...own_actions('shovel', s, (value) => (/^https?:/i.test(value['dest-uri']) ? FORMS.webhook : FORMS.shovel))],
    empty: 'There are no shovels. A shovel moves the messages of a queue to another broker, and a webhook delivers them to a URL.' },
  federation: { label: 'Federation links', what: 'federated queues', base: 'federation-links', sort: 'queue', subject: (l) => `link of ${l.queue} to ${l.upstream}`,
    columns: [{ key: 'queue', label: 'Queue', sort: 'queue', cell: (l) => html`<${QueueLink} vhost=${l.vhost} name=${l.queue} />${in_vhost(l)}
        <${End} word=${'from'} vhost=${l.vhost} uri=${l.uri} queue=${l.upstream_queue} />${owner_of(l)}` },
      { key: 'upstream', label: 'Upstream', sort: 'upstream', cell: (l) => html`<${Name}>${l.upstream}<//>` }, ...FIGURES],
    actions: (l) => [!l.paused && ['Restart', () => act(to_delete(path`federation-links/vhost/${l.vhost}/${l.id}/${l.node}/restart`))]],
    empty: 'No queue is federated. With an upstream, and a policy that names it in the key federation-upstream, a queue fetches from another broker what its consumers have room for.' },
  upstreams: { label: 'Upstreams', tag: 'policymaker', what: 'upstreams', base: 'parameters/federation-upstream', sort: 'name', subject: (u) => `upstream ${u.name}`,
    columns: [{ key: 'name', label: 'Upstream', sort: 'name', cell: name_of }, { key: 'uri', label: 'Broker', cell: (u) => html`<${Name}>${without_login(u.value.uri)}<//>
        ${(u.value['ack-mode'] ?? 'on-confirm') !== 'on-confirm' && html` <${Badge} kind="warn">may lose messages<//>`}` },
    { key: 'keys', label: 'Other keys', cell: (u) => html`<${Table} of=${Object.fromEntries(Object.entries(u.value).filter(([key]) => key !== 'uri'))} />` }],
    actions: (u) => own_actions('federation-upstream', u, () => FORMS.upstream),
    empty: 'There are no upstreams. An upstream is another broker from which queues can fetch messages.' },
};

export function Links() {
  const vhost = useStore(scope);
  const { search } = useStore(route);
  const now = Object.hasOwn(TABS, search.tab) ? search.tab : '';
  const tab = TABS[now];
  const add_link = (form) => add(form.title, html`<${LinkForm} form=${form} />`).then((answers) => answers && form.tab !== now && go(['links'], { tab: form.tab }));
  const buttons = buttons_column(tab.subject, (row) => [row.paused_as_copy && ['Resume all …', () => resume_all(row)], ...tab.actions(row)]);
  return html`
    <${Title} tools=${may().policymaker && Object.values(FORMS).map((form) => html`<button key=${form.title} onClick=${() => add_link(form)}>${form.title} …</button>`)}>Links<//>
    <${Tabs} tabs=${Object.entries(TABS).filter(([, { tag }]) => !tag || may()[tag]).map(([key, { label }]) => [key, label])} now=${now} at=${(key) => link(['links'], { tab: key })} />
    <${List} key=${now} what=${tab.what} path=${vhost ? tab.base + path`/${vhost}` : tab.base} columns=${may().policymaker ? [...tab.columns, buttons] : tab.columns}
      row_key=${(row) => `${row.vhost} ${row.id ?? row.name}`} sort=${tab.sort} empty=${tab.empty} />
    <${RecentChanges} kind="link" vhost=${vhost} />`;
}
