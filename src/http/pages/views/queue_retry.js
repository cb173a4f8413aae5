// The retries of one queue: whether they are on, where each setting comes from, and the override.
import { path } from '../js/api.js';
import { Change, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { useForm } from '../js/form.js';
import { count, many } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Loaded, Name, Panel } from '../js/parts.js';
import { link } from '../js/route.js';
import { DEAD_LETTER_KEY, DeadLetterField, Preview, RETRY_KEYS, RetryFields, SUGGESTED_RETRY, Schedule,
  as_stored, has_first_delay, laid_over, retry_texts, retry_values, setting_text } from './schedule.js';

export const RuleLink = ({ name }) => html`<${Name} to=${link(['retries'], { tab: 'rules', name })}>${name}<//>`;

export const has_values = (settings) => Object.values(settings ?? {}).some((value) => value !== null);
const has_override = (data) => has_values(data.override);

/** Returns the settings that apply where the override has none. */
function inherited(data) {
  const rule = data.rule ?? data.policy;
  const texts = laid_over(retry_texts(rule?.type === 'disabled' ? {} : rule), retry_texts(data.declared));
  return data.declared.type === 'disabled' ? { ...texts, min: undefined, delays: undefined, type: undefined } : texts;
}

function DropWarning({ data }) {
  if (data.dead_letter_problem) return html`<p class="caution">Dead letters of this queue reach no queue, because ${data.dead_letter_problem}.</p>`;
  return data.dead_letter_exchange === null && html`
  <p class="caution">This queue has no dead-letter exchange, so it drops a message that exceeds the limit. The trash keeps it only for a time. To keep such messages,
    name a dead-letter queue in a retry rule or in the override.</p>`;
}

function Override({ here, data, policy_limit }) {
  const base = inherited(data);
  const [texts, change] = useForm({ ...(data.enabled ? {} : SUGGESTED_RETRY), ...retry_texts(data.override) });
  const [dead, set_dead] = useState(data.override.dead_letter_queue ?? '');
  const dead_letter_queue = dead || undefined;
  return html`
    <${Change} live action=${data.enabled ? 'Apply' : 'Turn on'} request=${() => to_put(here, { ...as_stored(retry_values(texts), data.override), dead_letter_queue })}>
      <p>${data.enabled ? 'These values apply to future rejections. Messages that are already waiting keep their due times.'
        : 'From now on, a rejected message will wait before it is delivered again. Clients keep declaring the queue as they do today.'}
        ${' '}An empty field keeps the value of the queue's arguments or its retry rule, which is shown as a placeholder.</p>
      ${!dead_letter_queue && html`<${DropWarning} data=${data} />`}
      <${DeadLetterField} value=${dead} onChange=${set_dead} placeholder=${data.sources.dead_letter_queue === 'rule' ? data.effective.dead_letter_queue : ''} />
      <${RetryFields} values=${texts} inherited=${base} change=${change} needs_min=${!has_first_delay(base)} />
      ${policy_limit >= 0 && html`<p>A policy allows at most ${many(policy_limit, 'redelivery', 'redeliveries')}.</p>`}
      <${Preview} texts=${laid_over(base, retry_values(texts))} policy_limit=${policy_limit} drops=${!dead_letter_queue && data.dead_letter_exchange === null} />
    <//>`;
}

const Value = ({ of, name }) => {
  const value = of?.[name] ?? null;
  if (value === null) return html`<span class="quiet">–</span>`;
  return html`<span class=${name === 'delays' ? 'wraps' : undefined} title=${['min', 'max', 'max_age'].includes(name) ? `${count(value)} ms` : undefined}>${setting_text(name, value)}</span>`;
};

/** A table of where each of `keys` comes from. */
export function Settings({ label: title, data, keys }) {
  const layers = [['Rule', data.rule], ['Policy', data.policy], ['Declared', data.declared], ['Override', data.override]].filter(([, values]) => has_values(values));
  return html`
    <div class="table-frame" tabindex="0" role="region" aria-label=${title}>
      <table class="rows">
        <thead><tr><th scope="col">Setting</th><th scope="col" class="num">Effective</th><th scope="col">Source</th>
          ${layers.map(([label]) => html`<th key=${label} scope="col" class="num">${label}</th>`)}</tr></thead>
        <tbody>${keys.map(([key, label]) => html`
          <tr key=${key}><th scope="row">${label}</th>
            <td class="num strong"><${Value} of=${data.effective} name=${key} /></td>
            <td>${data.sources[key] ?? ''}</td>
            ${layers.map(([layer, values]) => html`<td key=${layer} class="num"><${Value} of=${values} name=${key} /></td>`)}
          </tr>`)}</tbody>
      </table>
    </div>`;
}

const RetriesOff = ({ data, waiting }) => html`
  <p>A message that a consumer rejects with requeue is delivered again at once.</p>
  ${data.unavailable ? html`<p class="caution">This queue cannot have retries: ${data.unavailable}.</p>`
    : data.override.type === 'disabled' ? html`<p>The override has turned retries off with the type <span class="mono">disabled</span>.</p>`
    : data.declared.type === 'disabled'
      ? html`<p>The queue was declared with <span class="mono">x-delayed-retry-type: disabled</span>, so retry rules skip it. An override can still turn retries on.</p>`
      : html`<p>You can turn retries on for this queue here, or for many queues with a <a href=${link(['retries'], { tab: 'rules' })}>retry rule</a>.
          Programs that use the queue need no change.</p>`}
  ${data.warnings.map((warning) => html`<p key=${warning}>${warning}</p>`)}
  ${waiting > 0 && html`<p>${many(waiting, 'message is', 'messages are')} still waiting and will come back when due.</p>`}`;

export function QueueRetry({ vhost, name, q }) {
  const here = path`queues/${vhost}/${name}/retry`;
  const live = useLive(here);
  const change = (data) => edit(data.enabled ? 'Override the schedule' : `Turn retries on for ${name}`, here,
    (old) => html`<${Override} here=${here} data=${old} policy_limit=${q.effective_policy_definition?.['delivery-limit']} />`);
  const remove = (turns_off) => confirm_change(turns_off ? `Turn retries off for ${name}?` : 'Remove the override?', turns_off ? 'Turn off' : 'Remove', to_delete(here), false);
  return html`
    <${Loaded} live=${live} missing="This queue does not exist.">${(data) => {
      const turns_off = data.enabled && !has_first_delay(inherited(data));
      const tools = html`
        ${data.enabled && html`<button onClick=${() => change(data)}>${has_override(data) ? 'Change the override …' : 'Override …'}</button>`}
        ${has_override(data) && html`<button onClick=${() => remove(turns_off)}>${turns_off ? 'Turn retries off …' : 'Remove the override …'}</button>`}`;
      return html`
        <div class="columns">
          ${data.enabled ? html`
            <${Panel} title="Schedule"><${DropWarning} data=${data} />
              ${data.warnings.map((warning) => html`<p key=${warning} class="caution">${warning}</p>`)}
              <${Schedule} of=${data} drops=${data.dead_letter_exchange === null} /><//>` : html`
            <${Panel} title="Retries are off" tools=${!data.unavailable && html`<button class="primary" onClick=${() => change(data)}>Turn retries on …</button>`}>
              <${RetriesOff} data=${data} waiting=${q.messages_waiting} /><//>`}
          ${[data.effective, data.declared, data.override].some(has_values) && html`<${Panel} title="Settings" tools=${tools}>
            ${data.rule && html`<p>The retry rule <${RuleLink} name=${data.rule.name} /> covers this queue.</p>`}
            ${data.policy && html`<p>The policy <${Name} to=${link(['policies'])}>${data.policy.name}<//> decides the retries of this queue.</p>`}
            ${data.sources.dead_letter_queue === 'rule' && data.dead_letter_rule !== data.rule?.name
              && html`<p>Its dead-letter queue comes from the rule <${RuleLink} name=${data.dead_letter_rule} />.</p>`}
            <${Settings} label="Retry settings" data=${data} keys=${[...RETRY_KEYS, DEAD_LETTER_KEY]} />
            <p class="quiet">The override takes precedence over the declared arguments, and those over a policy or a retry rule. An override survives
              restarts, and clients keep declaring the queue with its original arguments.</p>
          <//>`}
        </div>`;
    }}<//>`;
}
