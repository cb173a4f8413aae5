// The groups of a queue: the largest or one by its key, their exceptions, and purging one.
import { path, query } from '../js/api.js';
import { Change, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { Check, Select, Text, useForm } from '../js/form.js';
import { count, many } from '../js/format.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Badge, Empty, Loaded, Name } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { Rows, buttons_column, count_column } from '../js/table.js';
import { useSettled, useStore } from '../js/use.js';
import { filled_in } from './schedule.js';

const LISTED = 100;

/** Each state with the kind of its badge, its meaning, and its words if its name does not say enough. */
const STATES = {
  paused: ['strong', 'An operator has paused this key'],
  halted: ['bad', 'Its oldest message has failed for good, and waits for an operator'],
  breaker: ['bad', 'Its breaker is open, so it delivers only probes', 'breaker open'],
  retrying: ['waiting', 'Its oldest message waits for a retry'],
  planned: ['waiting', 'Its oldest message is planned for later, and the others wait behind it'],
  busy: ['unacked', 'It has as many unacknowledged deliveries as it may'],
  rate: ['', 'It has reached its rate', 'at its rate limit'],
  ready: ['ready', 'It delivers when it has its turn'],
  idle: ['', 'It has no ready messages'],
};

/** Returns a key percent-encoded. One that is not UTF-8 comes in base64. */
const encoded_key = (group) => (group.key_base64
  ? Array.from(atob(group.key_base64), (c) => '%' + c.charCodeAt(0).toString(16).padStart(2, '0')).join('') : encodeURIComponent(group.key));

const exception_text = (e) => [e?.paused && 'paused', e?.limit && `limit ${count(e.limit)}`, e?.rate && `rate ${e.rate}`].filter(Boolean).join(', ');

function Exception({ at, exception, effective }) {
  const [v, , field] = useForm({ paused: exception?.paused ?? false, limit: String(exception?.limit ?? ''), rate: exception?.rate ?? '' });
  const request = () => {
    const wanted = { paused: v.paused, ...filled_in({ limit: v.limit, rate: v.rate }) };
    return wanted.paused || 'limit' in wanted || 'rate' in wanted ? to_put(at, wanted) : to_delete(at);
  };
  return html`
    <${Change} action="Apply" request=${request}>
      <p>These settings hold for this key even while it has no messages. An empty field keeps the value of the other groups.</p>
      <${Check} label="paused" hint="the group delivers nothing" ...${field('paused')} />
      <div class="row">
        <${Text} label="Limit" hint="the most unacknowledged deliveries" ...${field('limit')} placeholder=${effective.group_limit ?? ''} />
        <${Text} label="Rate" hint="such as 10/s or 1000/h burst 50" ...${field('rate')} placeholder=${effective.group_rate ?? ''} />
      </div>
    <//>`;
}

/** `flow` is the answer of GET .../flow. */
export function QueueGroups({ vhost, name, flow, planned }) {
  const { search } = useStore(route);
  const here = path`queues/${vhost}/${name}`;
  const key = useSettled(search.key ?? '', 250);
  const state = search.state ?? '';
  const address_of = (group, rest = '') => `${here}/group${rest}?key=${encoded_key(group)}`;
  const live = useLive(key ? address_of({ key }) : query(`${here}/groups`, { count: LISTED, state }));
  const change = (group) => edit(`Settings of ${group.key}`, address_of(group),
    ({ exception }) => html`<${Exception} at=${address_of(group)} exception=${exception} effective=${flow.effective} />`);
  const purge = (group) => confirm_change(`Purge group ${group.key}?`, 'Purge', to_delete(address_of(group, '/contents')));
  const columns = [
    { key: 'key', label: 'Key', cell: (g) => html`<${Name} to=${!g.key_base64 && g.key && link(['failures'], { vhost, stored_in: name, group: g.key, state: 'any' })}>${g.key}<//>
      ${g.key_base64 && html` <${Badge} kind="given" title="The key is not UTF-8">base64 ${g.key_base64}<//>`}` },
    { key: 'state', label: 'State', cell: (g) => html`<${Badge} kind=${STATES[g.state][0]} title=${STATES[g.state][1]}>${STATES[g.state][2] ?? g.state}<//>` },
    count_column('ready', 'Ready', { always: true }),
    count_column('unacked', 'Unacked'),
    count_column('delayed', planned > 0 ? 'Waiting or planned' : 'Waiting'),
    { key: 'exception', label: 'Own settings', cell: (g) => exception_text(g.exception) },
    buttons_column((g) => g.key, (g) => [['Pause or limit …', () => change(g)], ['Purge …', () => purge(g), true]]),
  ];
  return html`
    <div class="toolbar">
      <div class="filter"><input type="search" data-filter aria-label="Look up a key" placeholder="Look up a whole key  ( / )" value=${search.key ?? ''}
        onInput=${(e) => search_for({ key: e.target.value }, true)} spellcheck=${false} autocomplete="off" /></div>
      <${Select} aria-label="Filter by state" disabled=${key !== ''} value=${state} onChange=${(to) => search_for({ state: to }, true)}
        options=${[['', 'every state'], ...Object.entries(STATES).map(([name, [, , text]]) => [name, text ?? name])]} />
      <span class="quiet">grouped by <span class="mono name">${flow.effective.group_by ?? flow.effective.breaker_by}</span></span>
    </div>
    ${flow.unsorted > 0 && html`<p class="caution">${many(flow.unsorted, 'message has', 'messages have')} yet to be sorted into groups.</p>`}
    <${Loaded} live=${live}>${(data) => (data.length === 0
      ? html`<${Empty}>${state ? 'No group is in this state.' : 'No message has a key.'} Look up a key to see or change its own settings.<//>` : html`
      <${Rows} label="Groups" columns=${columns} rows=${[data].flat()} row_key=${encoded_key} />
      ${data.length === LISTED && html`<p class="quiet">These are the ${LISTED} largest. Look up any other group by its key.</p>`}`)}<//>`;
}
