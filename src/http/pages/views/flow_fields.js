// The flow settings as the fields of a form, for a queue's override and for a retry rule.
import { Choice, Text } from '../js/form.js';
import { count, duration } from '../js/format.js';
import { html } from '../js/lib.js';
import { exact_duration } from './schedule.js';

/** @type {[key: string, label: string, hint: string, kind?: 'number' | 'duration' | string[]][]} A list is a choice. */
export const FLOW_KEYS = [
  ['group_by', 'Group by', 'header:NAME, routing-key, correlation-id, user-id or queue'],
  ['group_order', 'Group order', 'keep goes on after a dead letter; strict halts the group instead', ['none', 'keep', 'strict']],
  ['group_limit', 'Group limit', 'the most unacknowledged deliveries of one group', 'number'],
  ['group_rate', 'Group rate', 'for each group, such as 10/s or 300/15m'],
  ['rate', 'Queue rate', 'such as 10/s or 1000/h burst 50'],
  ['isolate_suspects', 'Isolate suspects', 'messages that were lost with a worker go out alone', ['true', 'false']],
  ['breaker_failures', 'Breaker failures', 'so many different messages must fail in a row; 5 suits most queues', 'number'],
  ['breaker_probe_max', 'Max probe pause', 'while the breaker is open; by default 10s', 'duration'],
  ['breaker_hold_max', 'Max breaker hold', 'after this, failures count again; by default 24h', 'duration'],
];

const kind_of = (key) => FLOW_KEYS.find(([name]) => name === key)[3];

/** Returns the value of a setting as people read it. */
export const flow_text = (key, value) => (kind_of(key) === 'duration' ? duration : kind_of(key) === 'number' ? count : String)(value);

/** Returns the texts of a form for the settings that an object of the API has. */
export const flow_texts = (values) => Object.fromEntries(FLOW_KEYS.filter(([key]) => (values?.[key] ?? null) !== null)
  .map(([key, , , kind]) => [key, kind === 'duration' ? exact_duration(values[key]) : String(values[key])]));

/** `inherited` holds the texts that apply where a field is left empty. */
export const FlowFields = ({ values, change, inherited = {} }) => html`
  <div class="row">${FLOW_KEYS.map(([key, label, hint, kind]) => {
    const field = { label, hint, value: values[key] ?? '', onChange: (text) => change({ [key]: text }) };
    if (!Array.isArray(kind)) return html`<${Text} key=${key} ...${field} placeholder=${inherited[key] ?? ''} />`;
    const unset = inherited[key] ? `not set (${inherited[key]})` : 'not set';
    return html`<${Choice} key=${key} ...${field} options=${[['', unset], ...kind.map((text) => [text, text])]} />`;
  })}</div>`;
