// What has happened: incidents and changes as a page, and the latest of them on other pages.
import { query } from '../js/api.js';
import { clock, duration, utc, value_text, visible } from '../js/format.js';
import { RANGES } from '../js/history.js';
import { Title } from '../js/layout.js';
import { html, useEffect } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Ago, Badge, Empty, ExchangeLink, Loaded, Name, Panel, QueueLink, Tabs, Time, account_mark } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { useStore } from '../js/use.js';
import { kind_label } from './attention.js';
import { Chips, Condition } from './message_filter.js';
import { Undo, without_command } from './undo.js';

const words = (name) => (name === 'drop' ? 'erase' : name).replaceAll('_', ' ');
const choices = (names) => [['', 'any'], ...names.split(' ').map((name) => [name, words(name)])];
const FIELDS = {
  name: { label: 'Name', placeholder: 'the whole name', 'data-filter': true },
  user: { label: 'User', placeholder: 'anybody' },
  kind: { label: 'Kind', options: choices('queue exchange binding policy operator_policy retry_rule user permission vhost parameter link schedule connection definitions node cluster') },
  action: { label: 'Action', options: choices('purge delete drop get create change bind unbind pause resume run restart close_breakers retry postpone dead_letter redrive '
    + 'end_redrive cancel_redrive import close reset backup drain hand_over finish_upgrade recover') },
  since: { label: 'Since', is_time: 'past', placeholder: '5h, 11:00 or a date' },
  until: { label: 'Until', is_time: true, placeholder: 'now' },
};
const LATEST = 5;
const SHOWN = [['', 'All'], ['action', 'Needed action'], ['incident', 'Incidents'], ['change', 'Changes']];
/** The kinds of incident that the list of what is wrong does not have. */
const EVENTS = { start: 'Start', restart: 'Restart', crash: 'Crash', failover: 'Failover', restore: 'Restore', unrecorded: 'Not recorded' };

/** The leaves of a value as [path, text]. */
const leaves = (value, at = '') => (value?.constructor === Object && Object.keys(value).length > 0
  ? Object.entries(value).flatMap(([key, inner]) => leaves(inner, at ? `${at}.${key}` : key))
  : value === null || value === undefined || value.constructor === Object ? [] : [[at, value === '' ? '""' : visible(value_text(value))]]);

/** What a change has changed is in sight. The values of something that was only made, removed or asked for are folded away. */
function Values({ entry }) {
  const [before, after] = [entry.old, entry.new].map((value) => new Map(leaves(value)));
  const keys = [...new Set([...before.keys(), ...after.keys()])].filter((key) => before.get(key) !== after.get(key));
  if (keys.length === 0) return null;
  const is_change = entry.old !== null && entry.new !== null;
  const side = (values, key) => (values.has(key) ? html`<span class="name mono">${values.get(key)}</span>` : html`<span class="quiet">not set</span>`);
  const list = html`<ul class="values">${keys.map((key) => html`
    <li key=${key}><span class="name quiet">${visible(key)}</span> ${is_change ? html`${side(before, key)} → ${side(after, key)}` : side(before.has(key) ? before : after, key)}</li>`)}</ul>`;
  return is_change ? list : html`<details><summary>${entry.old === null ? 'Values' : 'Old values'}</summary>${list}</details>`;
}

function Subject({ entry: { kind, vhost, name } }) {
  const Link = { queue: QueueLink, exchange: ExchangeLink }[kind];
  return html`<span class="quiet">${words(kind)}</span> ${name && (Link && vhost ? html`<${Link} vhost=${vhost} name=${name} />` : html`<${Name}>${name}<//>`)}
    ${vhost && vhost !== '/' && kind !== 'vhost' && html` <span class="quiet">in <${Name}>${vhost}<//></span>`}`;
}

function Incident({ entry: { time, ended, kind, level, vhost, queue, cause_id, counts, text }, subjects }) {
  const end = new Date(time).toDateString() === new Date(ended).toDateString() ? clock(ended).slice(-8) : clock(ended);
  const range = Object.keys(RANGES).find((key) => time > Date.now() - RANGES[key][1] * 1000) ?? '7d';
  return html`
    <li class="incident ${level} ${ended ? 'over' : ''}">
      <div class="when"><${Time} at=${time} />${ended > time && html` to <time title=${utc(ended)}>${end}</time>`}${!ended && ' until now'}
        ${' '}<div class="below">${ended > time ? `lasted ${duration(ended - time)}` : html`<${Ago} at=${time} />`}</div></div>
      ${subjects && html`<div class="about"><${Subject} entry=${{ kind: queue ? 'queue' : vhost ? kind : 'the broker', vhost, name: queue }} /></div>`}
      <div class="deed"><${Badge} kind=${level !== 'action' ? '' : ended ? 'warn' : 'bad'}>${EVENTS[kind] ?? kind_label(kind)}<//> <${Name}>${text}<//></div>
      ${queue && html`<div class="below"><a href=${link(['queues', vhost, queue], { range })}>Charts</a>
        ${cause_id && (!ended || counts.dead > 0) && html` · <a href=${link(['failures'], { queue, vhost })}>Failed messages</a>`}</div>`}
    </li>`;
}

const Change = ({ entry, subjects }) => html`
  <li>
    <div class="when"><${Time} at=${entry.time} /> <div class="below"><${Ago} at=${entry.time} /></div></div>
    ${subjects && html`<div class="about"><${Subject} entry=${entry} /></div>`}
    <div class="deed"><b><${Name}>${entry.user ?? (entry.via === 'broker' ? 'The broker' : 'The cluster')}<//></b>${account_mark(entry)} <${Name}>${without_command(entry)}<//> <${Undo} entry=${entry} />
      <div class="below">${entry.client && html`<${Name}>${/^Mozilla\//.test(entry.client) ? 'a browser' : entry.client}<//> · `}
        ${[entry.address, entry.via !== 'broker' && `over ${entry.via.toUpperCase()}`].filter(Boolean).join(' · ')}</div></div>
    <${Values} entry=${entry.new?.undo_request ? { ...entry, new: null } : entry} />
  </li>`;

const Entries = ({ items, subjects = true }) => html`
  <ol class="audit ${subjects ? 'with-subjects' : ''}">${items.map((entry) => html`
    <${entry.type === 'incident' ? Incident : Change} key=${entry.type + entry.id} entry=${entry} subjects=${subjects} />`)}
  </ol>`;

/** What needed action in the last day and is over, so that a calm overview does not hide the night. */
export function LastDay({ vhost }) {
  const about = { level: 'action', since: '24h' };
  const { data } = useLive(query('timeline', { ...about, vhost, limit: 50 }));
  const over = data?.items.filter((entry) => entry.ended) ?? [];
  return over.length > 0 && html`
    <${Panel} title="In the last 24 hours" kind="changes" tools=${html`<a href=${link(['timeline'], about)}>Show all in the timeline</a>`}>
      <${Entries} items=${over.slice(0, LATEST)} /><//>`;
}

/** The latest entries about one object, which need not exist any more, or about all of a kind if there is no `name`. */
export function RecentChanges({ kind, vhost, name, title = kind === 'queue' ? 'Recent incidents and changes' : 'Recent changes' }) {
  const about = { kind, vhost, name };
  const { data } = useLive(query('timeline', { ...about, limit: LATEST }));
  return data?.items.length > 0 && html`
    <${Panel} title=${title} kind="changes" tools=${html`<a href=${link(['timeline'], about)}>Show all in the timeline</a>`}>
      <${Entries} items=${data.items} subjects=${name === undefined} /><//>`;
}

/** The audit had a page of its own, whose addresses lead on. */
export function Audit() {
  const { search } = useStore(route);
  useEffect(() => location.replace(link(['timeline'], { ...search, type: 'change', before: '', cursor: search.before && `${search.before}.0.0` })), []);
  return null;
}

export function Timeline() {
  const { search } = useStore(route);
  const chosen = useStore(scope);
  const live = useLive(query('timeline', { ...search, vhost: search.vhost || chosen, limit: 50 }));
  const change = (changes) => search_for({ ...changes, cursor: '' }, true);
  const turn = (cursor) => { search_for({ cursor }); scrollTo(0, 0); };
  const fields = Object.entries(FIELDS).filter(([key]) => search.type === 'change' || search[key] || ['name', 'since', 'until'].includes(key));
  const shown = search.level === 'action' ? 'action' : search.type ?? '';
  const tab_link = (key) => link(['timeline'], { ...search, cursor: '', level: key === 'action' && key, type: key !== 'action' && key });
  const chips = Object.keys(search).filter((key) => !FIELDS[key] && !['cursor', 'type', 'level'].includes(key))
    .map((key) => [key, key === 'vhost' ? 'Vhost' : visible(key), String(search[key])]);
  return html`
    <${Title} note="what went wrong and who changed what, the newest first">Timeline<//>
    <${Tabs} tabs=${SHOWN} now=${shown} at=${tab_link} />
    <div class="conditions" role="group" aria-label="Filter">
      <div class="usual">${fields.map(([key, field]) => html`
        <${Condition} key=${key} ...${field} value=${search[key]} onChange=${(value) => change({ [key]: value })} />`)}</div>
      <${Chips} of=${chips} change=${change} />
    </div>
    <${Loaded} live=${live}>${({ items, next }) => html`
      ${items.length === 0 ? html`<${Empty}>No entry matches. A name or a user must be given in full, and old entries make room for new ones.<//>`
        : html`<${Panel}><${Entries} items=${items} /><//>`}
      ${(next || search.cursor) && html`<nav class="pager" aria-label="Pages of the timeline">
        <button disabled=${!search.cursor} onClick=${() => turn('')}>Newest</button><button disabled=${!next} onClick=${() => turn(next)}>Older</button></nav>`}`}<//>`;
}
