// The one filter of messages. Its keys are the API's, and so are those in the address.
import { changes } from '../js/api.js';
import { clock, local_ms, visible } from '../js/format.js';
import { Choice, Text } from '../js/form.js';
import { html, useEffect, useState } from '../js/lib.js';
import { useNarrow } from '../js/use.js';

/** The parameters of an address that are not conditions. */
const OTHER_KEYS = ['tab', 'view', 'vhost', 'cursor', 'page'];

/** The filter in an address. An unknown key stays in it, so that the API refuses it and nothing matches by mistake. */
export const filter_of = (search) => Object.fromEntries(Object.entries(search).filter(([key, value]) => !OTHER_KEYS.includes(key) && value !== ''));

/** The states of messages that have failed. The pages list all three unless the address says otherwise. */
export const FAILED = ['waiting', 'dead', 'dropped'];

/** Returns the states of failed messages that a filter allows. */
export function failed_states(filter) {
  const asked = [filter.state ?? 'any'].flat();
  return FAILED.filter((state) => asked.includes(state) || asked.includes('any'));
}

/** Adds up `counts` over `states`. */
export const sum_of = (counts, states = [...FAILED, 'discarded', 'planned', 'ready', 'unacked']) => states.reduce((sum, state) => sum + (counts[state] ?? 0), 0);

export const REASONS = { delivery_limit: 'no attempts left', rejected: 'rejected for good', expired: 'expired', maxlen: 'queue was full', max_age: 'too old', unroutable: 'no route',
  error_queue: 'its framework gave up', purged: 'purged', deleted: 'deleted with its queue', duplicate: 'a duplicate' };

const FIELDS = {
  text: { label: 'Contains', placeholder: 'id, body or error', 'data-filter': true },
  queue: { label: 'Queue', placeholder: 'any' },
  state: { label: 'State', options: [['', 'all that failed'], ['waiting', 'waiting'], ['dead', 'dead'], ['dropped', 'dropped (trash)'], ['discarded', 'discarded (trash)'], ['planned', 'planned'], ['ready', 'ready or unacked'], ['unacked', 'unacked'], ['any', 'any']] },
  age_max: { label: 'Failed within', options: [['', 'any time'], ['5m', '5 minutes'], ['1h', '1 hour'], ['6h', '6 hours'], ['1d', '1 day'], ['7d', '7 days']] },
  error: { label: 'Error contains' },
  body: { label: 'Body contains' },
  message_id: { label: 'Message id' },
  correlation_id: { label: 'Correlation id' },
  header: { label: 'Header' },
  value: { label: 'Header value' },
  attempt_min: { label: 'Attempts, at least', inputmode: 'numeric' },
  attempt_max: { label: 'Attempts, at most', inputmode: 'numeric' },
  age_min: { label: 'Older than', placeholder: 'such as 30m' },
  reason: { label: 'Died because', options: [['', 'any reason'], ...Object.entries(REASONS)] },
  stored_in: { label: 'Stored in' },
  exchange: { label: 'Exchange' },
  routing_key: { label: 'Routing key' },
  group: { label: 'Group' },
  halted: { label: 'Halted', options: [['', 'either'], ['true', 'yes'], ['false', 'no']] },
  due_before: { label: 'Due before', is_time: true, placeholder: '2h or 2026-11-30 14:00' },
};
const USUAL = ['text', 'queue', 'state', 'age_max'];
/** These make no sense for the stored messages of one queue or stream. */
export const STORED_HIDDEN = ['state', 'stored_in'];
const NOT_FAILED = ['reason', 'stored_in', 'halted', 'due_before', 'age_max'];
const USELESS = { waiting: ['reason', 'stored_in'], dead: ['halted', 'due_before'], dropped: ['stored_in', 'halted', 'due_before'],
  discarded: ['stored_in', 'halted', 'due_before'], planned: ['reason', 'stored_in', 'halted', 'error'], ready: NOT_FAILED, unacked: NOT_FAILED };

/** The address has a local time in ms, and any other text as it was typed. */
const local_time = (value) => (/^\d{12,14}$/.test(value) ? new Date(value - new Date(Number(value)).getTimezoneOffset() * 60000).toISOString().slice(0, 16).replace('T', ' ') : value);
const time_of = (typed, is_past) => String(local_ms(typed, is_past) || typed.trim());

/** A field that applies its text on Enter or when one leaves it, because each change starts a search. */
export function Condition({ value = '', options, onChange, is_time, ...more }) {
  const given = is_time ? local_time(String(value)) : String(value);
  const [text, set_text] = useState(given);
  useEffect(() => set_text(given), [given]);
  if (options) {
    const all = options.some(([key]) => key === given) ? options : [...options, [given, visible(given)]];
    return html`<${Choice} ...${more} value=${given} options=${all} onChange=${onChange} />`;
  }
  const apply = ({ target }) => { if (target.value !== given) onChange(is_time ? time_of(target.value, is_time === 'past') : target.value); };
  const pressed = (event) => {
    if (event.key !== 'Enter') return;
    event.preventDefault();   // It must not send a form whose dry run had another filter.
    if (event.target.value === given) changes.write(changes.read() + 1);   // The same search is made again.
    else apply(event);
  };
  return html`<${Text} ...${more} value=${text} onChange=${set_text} onBlur=${apply} onKeyDown=${pressed} />`;
}

/** Conditions that have no field in sight, each as [key, label, text]. A click removes one. */
export const Chips = ({ of, change }) => of.length > 0 && html`
  <ul class="chips" aria-label="Further conditions">${of.map(([key, label, text]) => html`
    <li key=${key}><span class="quiet">${label}</span> <span class="name">${visible(text)}</span>
      <button type="button" class="plain" aria-label="Remove the condition ${label}" onClick=${() => change({ [key]: '' })}>✕</button></li>`)}
  </ul>`;

/** `hidden` are the keys that the page itself sets, and `state` is that of all matches, if any. `names` has the causes by their ids. */
export function Filter({ values, change, hidden = [], state, brief = false, names = {} }) {
  const usual = useNarrow() || brief ? ['text'] : USUAL;
  const [open, set_open] = useState(false);
  const keys = Object.keys(FIELDS).filter((key) => !hidden.includes(key) && !USELESS[state]?.includes?.(key));
  const in_sight = keys.filter((key) => open || usual.includes(key));
  const field = (key) => html`<${Condition} key=${key} ...${FIELDS[key]} value=${values[key]} onChange=${(value) => change({ [key]: value })} />`;
  const text_of = (key, value) => (/^(due|failed)_/.test(key) && Number(value) ? clock(Number(value))
    : (key === 'cause' ? names[value] : FIELDS[key]?.options?.find(([option]) => option === value)?.[1]) ?? String(value));
  const chips = Object.entries(values).filter(([key, value]) => value && !in_sight.includes(key) && !hidden.includes(key))
    .map(([key, value]) => [key, FIELDS[key]?.label ?? (key === 'cause' ? 'Cause' : visible(key)), [value].flat().map((one) => text_of(key, one)).join(', or ')]);
  return html`
    <div class="conditions" role="group" aria-label="Filter">
      <div class="usual">${keys.filter((key) => usual.includes(key)).map(field)}
        <button type="button" class="plain" aria-expanded=${open} onClick=${() => set_open(!open)}>${open ? 'Fewer filters' : 'More filters'}</button></div>
      ${open && html`<div class="folded">${keys.filter((key) => !usual.includes(key)).map(field)}</div>`}
      <${Chips} of=${chips} change=${change} />
    </div>`;
}
