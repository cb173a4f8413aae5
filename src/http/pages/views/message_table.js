// The one table of messages, in any state and also of streams. It has the columns for which its messages have values.
import { ask } from '../js/dialog.js';
import { bytes, count, excerpt, search_pattern, value_text, visible } from '../js/format.js';
import { html } from '../js/lib.js';
import { Ago, Countdown, Name, Time } from '../js/parts.js';
import { link } from '../js/route.js';
import { Rows } from '../js/table.js';
import { ReadMessage } from './message.js';

const given_id = (m) => m.properties?.message_id || m.properties?.correlation_id;
export const message_name = (m) => value_text(m.task || given_id(m) || `Message ${m.offset ?? m.id}`);

/** The line that says what went wrong. Of a stack trace, that is its exception. */
export const error_line = (m) => m.error_line ?? m.cause;

export const State = ({ m }) => html`<span class="state ${m.halted ? 'halted' : m.state}">${m.halted ? 'halted' : m.state}</span>`;

export const Holder = ({ of }) => html`<${Name} to=${of.connection && link(['connections', of.connection])}>${of.name}<//>`;

/** Returns the key of a message's group, if it is in its properties. */
const group_of = (m, by) => (by.startsWith('header:') ? m.properties?.headers?.[by.slice('header:'.length)] : m.properties?.[by.replace('-', '_')]);

const marked = (text, pattern, lead) => excerpt(text, pattern, lead).split(pattern).map((part, i) => (i % 2 ? html`<mark>${visible(part)}</mark>` : visible(part)));

function Summary({ m, filter, group_by }) {
  const in_body = search_pattern(filter.text, filter.body);
  const in_fields = search_pattern(filter.text, filter.message_id, filter.correlation_id, filter.value);
  const [name, id] = [message_name(m), (m.task && given_id(m)) || ''];
  const payload = m.payload_encoding === 'string' ? m.payload : null;
  const { headers, ...properties } = m.properties ?? {};
  const is_in_sight = [name, id, payload, m.cause && m.last_error].some((text) => in_fields.test(text ?? ''));
  const field = !is_in_sight && Object.entries({ routing_key: m.routing_key, ...properties, ...headers }).find(([, value]) => in_fields.test(value_text(value)));
  const group = group_of(m, group_by);
  // Only a message that a search has found has a state, and an address.
  return html`
    <div class="one-line">${m.state ? html`<a class="name" href=${link(['failures', m.vhost, m.id], { find: given_id(m) })}>${marked(name, in_fields, 24)}</a>`
      : html`<button class="plain name" onClick=${() => ask(visible(name), html`<${ReadMessage} m=${m} />`)}>${marked(name, in_fields, 24)}</button>`}
      ${id && html` <span class="below name">${marked(id, in_fields, 8)}</span>`}</div>
    <div class="below one-line">${group !== undefined && html`group <${Name}>${value_text(group)}<//> · `}
      <span class="name mono">${payload === null ? 'binary payload' : marked(payload, in_body, 16)}</span></div>
    ${field && html`<div class="below one-line"><${Name}>${field[0]}<//>: <span class="name mono">${marked(value_text(field[1]), in_fields, 8)}</span></div>`}`;
}

function LastError({ m, filter }) {
  const pattern = search_pattern(filter.text, filter.error);
  const line = error_line(m);
  return html`<div class="error-line name ${m.last_error ? '' : 'quiet'}">${marked(line, pattern, 60)}</div>
    ${!pattern.test(line) && pattern.test(m.last_error ?? '') && html`<div class="below error-line name">${marked(m.last_error, pattern, 24)}</div>`}`;
}

const Where = ({ m, vhost, fixed }) => html`
  <div class="where"><div><${State} m=${m} />${!fixed.queue && html` <span class="quiet">in</span> <${Name}>${m.queue}<//>`}
    ${!vhost && m.vhost !== '/' && html` <span class="quiet">in vhost <${Name}>${m.vhost}<//></span>`}</div>
    <div class="below">${m.stored_in !== m.queue && !fixed.stored_in && html`stored in <${Name}>${m.stored_in}<//>`}
      ${m.snoozed && m.due_at && 'snoozed, '}${m.due_at && html`due <${Countdown} at=${m.due_at} />${m.state === 'planned' && html`, at <${Time} at=${m.due_at} />`}`}${m.holder && html`held by <${Holder} of=${m.holder} />`}</div></div>`;

/** Returns the latest thing that happened to a message, and its time. */
const last_event = (m) => Object.entries({ Delivered: m.delivered_at, [m.snoozed ? 'Snoozed' : 'Failed']: m.failed_at, Arrived: m.stored_at ?? m.published_at }).find(([, at]) => at);

function When({ m, with_word }) {
  const [word, at] = last_event(m);
  return html`<span class="seen"><${m.delivered_at ? Countdown : Ago} at=${at} /></span><div class="below at">${with_word && `${word.toLowerCase()} `}<${Time} at=${at} /></div>`;
}

/** `filter` has the texts to mark, and `fixed` the conditions that go without saying. The rest is for Rows. */
export function MessageTable({ messages, vhost, filter = {}, fixed = {}, group_by = '', busy, ...more }) {
  const events = [...new Set(messages.map((m) => last_event(m)?.[0]))];
  const has_room = !messages.some((m) => m.cause);
  const columns = [
    { key: 'message', label: 'Message', cell: (m) => html`<${Summary} m=${m} filter=${filter} group_by=${group_by} />` },
    { key: 'where', label: 'Where', has: (m) => m.state, cell: (m) => html`<${Where} m=${m} vhost=${vhost} fixed=${fixed} />` },
    { key: 'key', label: 'Routing key', has: (m) => !m.state && m.routing_key, cell: (m) => html`<${Name}>${m.routing_key}<//>` },
    { key: 'error', label: 'Last error', has: (m) => m.cause, cell: (m) => html`<${LastError} m=${m} filter=${filter} />` },
    { key: 'attempt', label: 'Attempts', num: true, title: 'Attempts that have failed', has: (m) => m.cause && m.attempt,
      cell: (m) => html`${count(m.attempt)}${m.last_attempt && html` <div class="below warn-text">one left</div>`}` },
    { key: 'offset', label: 'Offset', num: true, has: (m) => m.offset !== undefined, cell: (m) => html`<span class="offset">${count(m.offset)}</span>` },
    has_room && { key: 'size', label: 'Size', num: true, wide: true, cell: (m) => bytes(m.payload_bytes) },
    { key: 'when', label: events.length > 1 ? 'When' : events[0], num: true, has: last_event, cell: (m) => html`<${When} m=${m} with_word=${events.length > 1} />` },
  ].filter(Boolean);
  return messages.length > 0 && html`<div class="found" inert=${busy}><${Rows} ...${more} label="Messages" columns=${columns} rows=${messages}
    row_key=${(m) => m.offset ?? m.id} row_name=${(m) => visible(given_id(m) || message_name(m))} /></div>`;
}
