// Who changed what: the audit record as a page, and its latest entries on the page of an object.
import { query } from '../js/api.js';
import { value_text, visible } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Ago, Empty, ExchangeLink, Loaded, Name, Panel, QueueLink, Time } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { useStore } from '../js/use.js';
import { Chips, Condition } from './message_filter.js';

const words = (name) => name.replaceAll('_', ' ');
const choices = (names) => [['', 'any'], ...names.split(' ').map((name) => [name, words(name)])];
const FIELDS = {
  name: { label: 'Name', placeholder: 'the whole name', 'data-filter': true },
  user: { label: 'User', placeholder: 'anybody' },
  kind: { label: 'Kind', options: choices('queue exchange binding policy operator_policy retry_rule user permission vhost parameter link connection definitions node cluster') },
  action: { label: 'Action', options: choices('purge delete drop get create change bind unbind pause resume restart close_breakers retry postpone dead_letter redrive '
    + 'cancel_redrive import close reset backup drain hand_over finish_upgrade recover') },
  since: { label: 'Since', is_time: true, placeholder: '5h or 2026-11-30 14:00' },
  until: { label: 'Until', is_time: true, placeholder: 'now' },
};
const LATEST = 5;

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

const Entries = ({ items, subjects = true }) => html`
  <ol class="audit ${subjects ? 'with-subjects' : ''}">${items.map((entry) => html`
    <li key=${entry.id}>
      <div class="when"><${Time} at=${entry.time} /> <div class="below"><${Ago} at=${entry.time} /></div></div>
      ${subjects && html`<div><${Subject} entry=${entry} /></div>`}
      <div class="deed"><b><${Name}>${entry.user ?? (entry.via === 'broker' ? 'The broker' : 'The cluster')}<//></b> <${Name}>${entry.text}<//>
        <div class="below">${entry.client && html`<${Name}>${/^Mozilla\//.test(entry.client) ? 'a browser' : entry.client}<//> · `}
          ${[entry.address, entry.via !== 'broker' && `over ${entry.via.toUpperCase()}`].filter(Boolean).join(' · ')}</div></div>
      <${Values} entry=${entry} />
    </li>`)}
  </ol>`;

/** The latest entries about one object, which need not exist any more, or about all of a kind if there is no `name`. */
export function RecentChanges({ kind, vhost, name, title = 'Recent changes' }) {
  const about = { kind, vhost, name };
  const { data } = useLive(query('audit', { ...about, limit: LATEST }));
  return data?.items.length > 0 && html`
    <${Panel} title=${title} kind="changes" tools=${html`<a href=${link(['audit'], about)}>Show all in the audit</a>`}>
      <${Entries} items=${data.items} subjects=${name === undefined} /><//>`;
}

export function Audit() {
  const { search } = useStore(route);
  const chosen = useStore(scope);
  const live = useLive(query('audit', { ...search, vhost: search.vhost || chosen, limit: 50 }));
  const change = (changes) => search_for({ ...changes, before: '' }, true);
  const turn = (before) => { search_for({ before }); scrollTo(0, 0); };
  const chips = Object.keys(search).filter((key) => !FIELDS[key] && key !== 'before').map((key) => [key, key === 'vhost' ? 'Vhost' : visible(key), String(search[key])]);
  return html`
    <${Title} note="who changed what, the newest first">Audit<//>
    <div class="conditions" role="group" aria-label="Filter">
      <div class="usual">${Object.entries(FIELDS).map(([key, field]) => html`
        <${Condition} key=${key} ...${field} value=${search[key]} onChange=${(value) => change({ [key]: value })} />`)}</div>
      <${Chips} of=${chips} change=${change} />
    </div>
    <${Loaded} live=${live}>${({ items, next }) => html`
      ${items.length === 0 ? html`<${Empty}>No entry matches. A name or a user must be given in full, and old entries make room for new ones.<//>`
        : html`<${Panel}><${Entries} items=${items} /><//>`}
      ${(next || search.before) && html`<nav class="pager" aria-label="Pages of the audit">
        <button disabled=${!search.before} onClick=${() => turn('')}>Newest</button><button disabled=${!next} onClick=${() => turn(next)}>Older</button></nav>`}`}<//>`;
}
