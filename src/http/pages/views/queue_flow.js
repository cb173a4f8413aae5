// Why a queue holds messages back: its pause, its breaker and its flow settings. `flow` is the live answer of GET .../flow.
import { path } from '../js/api.js';
import { Change, act, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { Text, useForm } from '../js/form.js';
import { count, visible } from '../js/format.js';
import { html } from '../js/lib.js';
import { latest } from '../js/live.js';
import { Badge, Countdown, Facts, Hidden, Loaded, Panel, Time } from '../js/parts.js';
import { link } from '../js/route.js';
import { useStore } from '../js/use.js';
import { RuleLink, Settings, has_values } from './queue_retry.js';
import { FLOW_KEYS, FlowFields, as_stored, filled_in, flow_texts } from './schedule.js';

const queue_path = (q) => path`queues/${q.vhost}/${q.name}`;
const tab_link = (q, search) => link(['queues', q.vhost, q.name], search);

function Pause({ q }) {
  const [v, , field] = useForm({ note: '', length: '' });
  return html`
    <${Change} live action="Pause" request=${() => to_put(`${queue_path(q)}/pause`, { note: v.note || undefined, ...filled_in({ duration: v.length }) })}>
      <p>The queue stops delivering, also after a restart. Publishes, acknowledgements, delays and TTLs go on.</p>
      <${Text} label="Note" hint="optional; tells others why" ...${field('note')} />
      <${Text} label="Duration" hint="such as 30m or 2h; empty: until somebody resumes it" ...${field('length')}
        pattern=".*[a-zA-Z].*" title="A number with a unit, such as 30m" />
    <//>`;
}

/** Asks for a note and an end, and pauses the queue. */
export const pause = (q) => ask(`Pause ${q.name}`, html`<${Pause} q=${q} />`);

function remedy(q, data) {
  const resume = () => act(to_put(`${queue_path(q)}/resume`));
  const close_breakers = () => ask(`Close the breakers of ${q.name}?`, html`
    <${Change} live action="Close them" request=${() => to_delete(`${queue_path(q)}/breaker`)}>
      <p>The queue, its groups and its workers go at full speed again. If the outage goes on, failures count until a breaker opens again.</p><//>`);
  // The causes are in the order in which the broker chooses its sentence.
  if (data.paused) return html`<button class="primary" onClick=${resume}>Resume</button>`;
  if (data.breaker.state === 'open' || data.workers_failing > 0) return html`<button onClick=${close_breakers}>Close the breaker …</button>`;
  if (data.rate_reached) return html`<a href=${tab_link(q, { tab: 'flow' })}>Show the flow settings</a>`;
  if (data.groups_halted > 0) return html`<a href=${tab_link(q, { tab: 'waiting', halted: true })}>Show halted messages</a>`;
  if (data.groups_breaker_open === 0) return html`<a href=${tab_link(q, { tab: 'groups', state: data.groups_planned > 0 ? 'planned' : 'paused' })}>Show these groups</a>`;
  return html`<a href=${tab_link(q, { tab: 'groups', state: 'breaker' })}>Show these groups</a>
    <button onClick=${close_breakers}>Close the breakers …</button>`;
}

/** The broker's sentence on why the queue does not deliver, and what helps. */
export function Held({ q, flow: { data, error }, failures }) {
  const stuck = useStore(latest.attention)?.items.find((item) => item.kind === 'stuck' && item.queue === q.name && item.vhost === q.vhost);
  const is_urgent = data && !data.paused && (data.breaker.state === 'open' || (!data.rate_reached && data.groups_halted + data.groups_breaker_open + data.workers_failing > 0));
  const cause = is_urgent && failures?.causes.find((row) => row.breaker_since)?.cause;
  return html`
    <div role="status">
      ${data?.held && html`<div class="held ${is_urgent ? 'urgent' : ''}">
        <div><p>${data.held}</p>${cause && html`<span class="error-text">${visible(cause)}</span>`}</div><div class="tools">${remedy(q, data)}</div></div>`}
      ${error?.status === 403 && html`${q.state === 'paused' && html`<div class="held"><p>The queue is paused.</p></div>`}
        <${Hidden}>You may not read this queue, so you see its figures, but not its messages, its failures or what holds them back.<//>`}
      ${stuck && html`<div class="held urgent"><p>${visible(stuck.text)}</p><a href=${tab_link(q, { tab: 'unacked' })}>Show who holds what</a></div>`}
    </div>`;
}

function Override({ q, data }) {
  const [texts, change] = useForm(flow_texts(data.override));
  return html`
    <${Change} action="Apply" request=${() => to_put(`${queue_path(q)}/flow`, as_stored(filled_in(texts), data.override))}>
      <p>These values apply at once, also to the backlog. An empty field keeps the value of the queue's arguments or its retry rule.</p>
      <${FlowFields} values=${texts} change=${change} inherited=${{ ...flow_texts(data.rule ?? data.policy), ...flow_texts(data.declared) }} />
    <//>`;
}

function State({ q, data }) {
  const { breaker, effective } = data;
  const groups = (n, state) => n > 0 && html`<a href=${tab_link(q, { tab: 'groups', state })}>${count(n)}</a>`;
  const is_open = breaker.state === 'open';
  return html`<${Facts} of=${[
    ['Pause', data.pause ? html`since <${Time} at=${data.pause.since} />, ${data.pause.until ? html`ends <${Countdown} at=${data.pause.until} />` : 'without an end'}` : 'none'],
    ['Note', data.pause?.note],
    ['Queue rate', effective.rate && (data.rate_reached ? 'reached' : 'not reached')],
    ['Breaker', effective.breaker_failures && (is_open ? html`<${Badge} kind="bad">open<//> since <${Time} at=${breaker.opened_at} />` : 'closed')],
    ['Probe due', breaker.next_probe_at && html`<${Countdown} at=${breaker.next_probe_at} />`],
    ['Failures', is_open && (breaker.spares ? 'do not count against the delivery limit' : 'count again, because the breaker has been open too long')],
    ['Last error', breaker.last_error && html`<span class="error-text">${visible(breaker.last_error)}</span>`],
    ['Groups with messages', (effective.group_by ?? effective.breaker_by) && (groups(data.groups) || 0)],
    ['Halted groups', groups(data.groups_halted, 'halted')],
    ['Groups behind planned jobs', groups(data.groups_planned, 'planned')],
    ['Open group breakers', groups(data.groups_breaker_open, 'breaker')],
    ['Keys with own settings', data.exceptions > 0 && count(data.exceptions)],
    ['Messages without a key', (effective.group_by ?? effective.breaker_by) && count(data.without_key)],
    ['Unsorted messages', (effective.group_by ?? effective.breaker_by) && count(data.unsorted)],
    ['Failing workers', effective.breaker_failures && count(data.workers_failing)],
    ['Suspects', effective.isolate_suspects && count(data.suspects)],
  ]} />`;
}

export function QueueFlow({ q, flow }) {
  const here = `${queue_path(q)}/flow`;
  const change = () => edit(`Flow settings of ${q.name}`, here, (old) => html`<${Override} q=${q} data=${old} />`);
  const remove = () => confirm_change('Remove the override?', 'Remove', to_delete(here), false);
  return html`<${Loaded} live=${flow}>${(data) => {
    const is_set = (key) => [data.rule, data.policy, data.declared, data.override].some((values) => (values?.[key] ?? null) !== null);
    const keys = FLOW_KEYS.filter(([key]) => is_set(key) || (key.startsWith('breaker') && data.effective.breaker_failures));
    const tools = has_values(data.override)
      ? html`<button onClick=${change}>Change the override …</button><button onClick=${remove}>Remove the override …</button>`
      : html`<button onClick=${change}>Override …</button>`;
    return html`
      <div class="columns">
        ${(keys.length > 0 || data.paused) && html`<${Panel} title="State"><${State} q=${q} data=${data} /><//>`}
        ${keys.length === 0 ? html`
          <${Panel} title="No flow settings" tools=${html`<button class="primary" onClick=${change}>Add flow settings …</button>`}>
            <p>Flow settings keep the order for each key, let tenants take turns, limit the rate, spare retries during an outage, and
              isolate messages that crash a worker.</p>
            <p>Set them here, or for many queues with a <a href=${link(['retries'], { tab: 'rules' })}>retry rule</a>.
              Programs that use the queue need no change.</p><//>` : html`
          <${Panel} title="Settings" tools=${tools}>
            ${data.skipped.map(({ setting, reason }) => html`<p key=${setting} class="caution">Skipped: ${reason}.</p>`)}
            ${data.rule && html`<p>The retry rule <${RuleLink} name=${data.rule.name} /> covers this queue.</p>`}
            <${Settings} label="Flow settings" data=${data} keys=${keys} />
            <p class="quiet">The override takes precedence over the declared arguments, and those over a retry rule.</p>
          <//>`}
      </div>`;
  }}<//>`;
}
