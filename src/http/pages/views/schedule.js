// The retry and flow settings as fields of a form, and the schedule that the broker makes of them while one types.
import { query } from '../js/api.js';
import { count, duration, exact_duration, visible } from '../js/format.js';
import { Choice, Text } from '../js/form.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Loaded } from '../js/parts.js';
import { useSettled } from '../js/use.js';

const SHOWN = 24;

/** {schedule, total_ms, deliveries_max} as rows with bars. `drops` says that the queue has no dead-letter exchange. */
export function Schedule({ of, drops = false }) {
  const delays = of.schedule ?? [];
  const longest = Math.max(1, ...delays);
  let sum = 0;
  const rows = delays.map((delay, i) => ({ n: i + 1, delay, sum: (sum += delay) }));
  const hidden = rows.length - SHOWN;
  return html`
    <p>${of.deliveries_max !== undefined && of.deliveries_max !== null ? html`At most <b>${count(of.deliveries_max)}</b> deliveries` : 'Unlimited deliveries'}${
      of.total_ms ? html`, the last one at least <b>${duration(of.total_ms)}</b> after the first` : ''}${
      of.deliveries_max ? `; then the message is ${drops ? 'dropped' : 'dead-lettered'}` : ''}.</p>
    ${rows.length > 0 && html`
      <table class="schedule">
        <thead><tr><th scope="col" class="num">Rejection</th><th scope="col" class="num">Delay</th><th scope="col" class="num">Total</th><th scope="col"><span class="unseen">Length</span></th></tr></thead>
        <tbody>${rows.slice(0, SHOWN).map((row) => html`
          <tr key=${row.n}><td class="num">${row.n}</td><td class="num">${duration(row.delay)}</td><td class="num quiet">${duration(row.sum)}</td>
            <td><span class="bar" style=${{ width: `${Math.max(1, (row.delay / longest) * 100)}%` }}></span></td></tr>`)}
        </tbody>
      </table>
      ${hidden > 0 && html`<p class="quiet">and ${count(hidden)} more${delays.slice(SHOWN).every((d) => d === delays[SHOWN]) ? ` of ${duration(delays[SHOWN])} each` : ''}.</p>`}`}`;
}

/** @type {[key: string, label: string, hint: string, kind?: 'duration'][]} */
export const RETRY_KEYS = [
  ['min', 'First delay', 'milliseconds, or a duration such as 30s, 5m or 2h', 'duration'],
  ['multiplier', 'Multiplier', 'empty: linear growth; 1: constant; 2 or more: exponential'],
  ['delays', 'List of delays', 'such as 1s,10s,1m,1h; replaces the first delay and the multiplier'],
  ['max', 'Max delay', 'empty: no limit', 'duration'],
  ['limit', 'Max redeliveries', 'then the message is dead-lettered; by default 20, or the length of the list'],
  ['jitter', 'Jitter', 'random variation of each delay, 0 to 100 percent'],
  ['max_age', 'Max age', 'an older message is dead-lettered when rejected; empty: no limit', 'duration'],
  ['type', 'Type', 'which returns are delayed'],
];

/** @type {[key: string, label: string, hint: string, kind?: 'duration' | string[]][]} A list is a choice. */
export const FLOW_KEYS = [
  ['group_by', 'Group by', 'header:NAME, json:PATH, type, routing-key, message-id, correlation-id, user-id, several with commas, or queue'],
  ['group_order', 'Group order', 'keep goes on after a dead letter; strict halts the group instead', ['none', 'keep', 'strict']],
  ['group_limit', 'Group limit', 'the most unacknowledged deliveries of one group'],
  ['group_rate', 'Group rate', 'for each group, such as 10/s or 300/15m'],
  ['rate', 'Queue rate', 'such as 10/s or 1000/h burst 50'],
  ['isolate_suspects', 'Isolate suspects', 'messages that were lost with a worker spend no attempt, except the one that ends it', ['true', 'false']],
  ['breaker_failures', 'Breaker failures', 'so many different messages must fail in a row; 5 suits most queues'],
  ['breaker_probe_max', 'Max probe pause', 'while the breaker is open; by default 10s', 'duration'],
  ['breaker_hold_max', 'Max breaker hold', 'after this, failures count again; by default 24h', 'duration'],
  ['breaker_by', 'Breaker by', 'the kind of a job, with the values of Group by; each kind has a breaker, and kinds change no order'],
  ['retry_rejected', 'Retry all rejections', 'also those without requeue, which many frameworks send', ['true', 'false']],
  ['job_due_by', 'Due time from', 'a message waits until the time in this header, such as header:eta'],
  ['job_deadline', 'Deadline', 'a delivery that is not settled within this time is retried', 'duration'],
  ['job_id_by', 'Job id from', 'message-id, correlation-id or header:NAME; a job with an id can be replaced and cancelled'],
  ['job_keep', 'Job to keep', 'last, the default, replaces a job with the same id; first discards the new one', ['last', 'first']],
  ['job_window', 'Duplicate window', 'with first: an id stays taken for so long after its arrival, at most 24h', 'duration'],
];

const SETTING_KEYS = [...RETRY_KEYS, ...FLOW_KEYS];

const TYPES = [['failed', 'failed: reject and lost consumers'], ['returned', 'returned: nack and timeouts'], ['all', 'all: both of these'], ['disabled', 'disabled: no retries']];

/** Only a rule and an override have this setting, with or without retries. */
export const DEAD_LETTER_KEY = ['dead_letter_queue', 'Dead-letter queue'];

export const DeadLetterField = ({ value, onChange, placeholder = '' }) => html`
  <${Text} label="Dead-letter queue" value=${value} onChange=${onChange} is_name placeholder=${placeholder}
    hint="keeps the dead letters of a queue that has no exchange for them; it is declared if it is missing" />`;

/** Marks a cap that nobody has typed. It ends the growth of the suggested formula, and must not cut a list of delays. */
const SUGGESTED_CAP = Symbol('suggested cap');
/** What a form starts with when it turns retries on. */
export const SUGGESTED_RETRY = { min: '1s', multiplier: '2', max: '5m', [SUGGESTED_CAP]: '5m' };

/** Returns the value of a setting as people read it. */
export function setting_text(key, value) {
  if (key === 'delays') return value.replaceAll(',', ', ');   // so that a long list wraps
  if (typeof value !== 'number') return visible(String(value));
  if (key === 'jitter') return `${value} %`;
  return SETTING_KEYS.some(([name, , , kind]) => name === key && kind === 'duration') ? exact_duration(value) : count(value);
}

/** Returns the texts of a form for the settings that an object of the API has. */
const texts_of = (keys, values) => Object.fromEntries(keys.filter(([key]) => (values?.[key] ?? null) !== null)
  .map(([key, , , kind]) => [key, kind === 'duration' ? exact_duration(values[key]) : String(values[key])]));
export const retry_texts = (values) => texts_of(RETRY_KEYS, values);
export const flow_texts = (values) => texts_of(FLOW_KEYS, values);

/** Whether these settings turn retries on. */
export const has_first_delay = (settings) => settings.min !== undefined || settings.delays !== undefined;

/** Whether a list of delays takes the place of this field. */
const is_replaced = (texts, key) => Boolean(texts.delays?.trim())
  && (key === 'max' ? texts.max === texts[SUGGESTED_CAP] : ['min', 'multiplier'].includes(key));

/** Lays one source of texts over another. The upper one decides between a first delay and a list. */
export const laid_over = (lower, upper) => ({ ...lower, ...(upper.min === undefined ? {} : { delays: undefined }), ...upper });

/** Returns the fields that are filled in. The broker reads their texts, so a form takes what the API takes. */
export const filled_in = (texts) => Object.fromEntries(Object.entries(texts).map(([key, text]) => [key, (text ?? '').trim()]).filter(([, text]) => text !== ''));

export const retry_values = (texts) => Object.fromEntries(Object.entries(filled_in(texts)).filter(([key]) => !is_replaced(texts, key)));

/** Gives each setting whose text was not touched its stored value again, so that the broker sees no change in it. */
export function as_stored(values, stored) {
  const texts = texts_of(SETTING_KEYS, stored);
  return Object.fromEntries(Object.entries(values).map(([key, text]) => [key, text === texts[key]?.trim() ? stored[key] : text]));
}

/** Returns the name of the queue argument for a retry setting. */
export const argument_of = (key) => (key === 'limit' ? 'x-delivery-limit' : `x-delayed-retry-${key.replaceAll('_', '-')}`);

/** `inherited` holds the texts that apply where a field is left empty. They are shown as placeholders. */
export const RetryFields = ({ values, change, inherited = {}, needs_min = false, keys = RETRY_KEYS }) => html`
  <div class="row three">${keys.map(([key, label, hint]) => (key === 'type' ? html`
    <${Choice} key=${key} label=${label} hint=${hint} value=${values.type ?? ''} onChange=${(type) => change({ type })}
      options=${[['', inherited.type ? `not set: ${inherited.type}` : 'not set: reject and nack'], ...TYPES]} />` : html`
    <${Text} key=${key} label=${label} hint=${hint} value=${is_replaced(values, key) ? '' : values[key] ?? ''}
      onChange=${(text) => change({ [key]: text, ...(key === 'max' && { [SUGGESTED_CAP]: null }) })}
      placeholder=${inherited[key] ?? ''} disabled=${key !== 'max' && is_replaced(values, key)} required=${needs_min && key === 'min' && values.type !== 'disabled'} />`))}
  </div>`;

export const FlowFields = ({ values, change, inherited = {}, keys = FLOW_KEYS }) => html`
  <div class="row">${keys.map(([key, label, hint, kind]) => {
    const field = { label, hint, value: values[key] ?? '', onChange: (text) => change({ [key]: text }) };
    if (!Array.isArray(kind)) return html`<${Text} key=${key} ...${field} placeholder=${inherited[key] ?? ''} />`;
    const unset = inherited[key] ? `not set (${inherited[key]})` : 'not set';
    return html`<${Choice} key=${key} ...${field} options=${[['', unset], ...kind.map((text) => [text, text])]} />`;
  })}</div>`;

/** What the schedule of these texts would be. `policy_limit` replaces the default limit and any higher one. */
export function Preview({ texts, policy_limit, drops }) {
  const values = retry_values(texts);
  const height = (limit) => (Number(limit) === -1 ? Infinity : Number(limit));
  if (policy_limit !== undefined && (values.limit === undefined || height(values.limit) > height(policy_limit))) values.limit = policy_limit;
  const asked = useSettled(JSON.stringify(values), 300);
  const usable = JSON.parse(asked);
  const live = useLive(has_first_delay(usable) && usable.type !== 'disabled' ? query('retry-preview', usable) : null, { every: false });
  if (usable.type === 'disabled') return html`<p class="quiet">With the type disabled, a rejected message is delivered again at once.</p>`;
  if (!has_first_delay(usable)) return html`<p class="quiet">Enter a first delay or a list of delays to see the schedule.</p>`;
  if (live.error?.status === 400) return html`<p class="problem">${live.error.message}</p>`;
  return html`<${Loaded} live=${live} missing="This broker cannot preview schedules.">${(data) => html`<${Schedule} of=${data} drops=${drops} />`}<//>`;
}
