// Retry rules: the list, and the form that shows a dry run before it saves a rule.
import { may, path } from '../js/api.js';
import { Change, add, confirm_change, dry_run_of, edit, to_delete, to_put } from '../js/change.js';
import { ask, failed } from '../js/dialog.js';
import { Area, Check, Choice, NameAndVhost, Text, exact, useForm } from '../js/form.js';
import { count } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { own_vhost } from '../js/live.js';
import { Count, Name } from '../js/parts.js';
import { List, VHOST_COLUMN, buttons_column } from '../js/table.js';
import { RecentChanges } from '../views/timeline.js';
import { Coverage, Skipped } from './rule_coverage.js';
import { DEAD_LETTER_KEY, DeadLetterField, FLOW_KEYS, FlowFields, Preview, RETRY_KEYS, RetryFields, SUGGESTED_RETRY,
  as_stored, filled_in, flow_texts, retry_texts, retry_values, setting_text } from '../views/schedule.js';

const rule_path = (rule) => path`retry-rules/${rule.vhost}/${rule.name}`;

const APPLY_TO = [['queues', 'all queues'], ['work_queues', 'work queues'], ['classic_queues', 'classic queues'], ['quorum_queues', 'quorum queues']];

const LISTED_KEYS = [['protects', 'From protect'], ['except', 'Except'], ...RETRY_KEYS, DEAD_LETTER_KEY, ...FLOW_KEYS];
/** The form begins with these settings and those that have a value. */
const MAIN_KEYS = ['min', 'multiplier', 'max', 'limit'];

const PATIENT = { min: '5s', multiplier: '3', max: '6h', limit: '20', jitter: '20' };
/** What a new rule can begin with: a name, what it is for, and the texts of its retry and flow settings. */
const PRESETS = [
  ['Brief faults', '8 attempts in 2 minutes', { ...SUGGESTED_RETRY, limit: '7' }, {}],
  ['Long outages', '3 days, with a breaker', PATIENT, { breaker_failures: '5', isolate_suspects: 'true' }],
  ['In order', 'one at a time for each key', SUGGESTED_RETRY, { group_by: 'routing-key', group_order: 'keep' }],
  ['Fair turns', 'no tenant blocks the rest', SUGGESTED_RETRY, { group_by: 'header:tenant' }],
];

const has_any = (rule, keys) => keys.some(([key]) => rule?.[key] !== undefined);

const settings_of = (rule, keys, show) => keys.filter(([key]) => rule[key] !== undefined).map(([key, label]) => html`
  <li key=${key}><span class="key">${label}</span> ${show(key, rule[key])}</li>`);
const Settings = ({ of }) => html`<ul class="pairs rule-settings">${settings_of(of, [['apply-to', 'Apply to']], (_, to) => to.replace('_', ' '))}${settings_of(of, LISTED_KEYS, setting_text)}</ul>`;

function Edit({ rule }) {
  const [v, , field] = useForm({ vhost: rule?.vhost ?? own_vhost(), name: rule?.name ?? '', pattern: rule?.pattern ?? '', priority: String(rule?.priority ?? 0),
    'apply-to': rule?.['apply-to'] ?? 'queues' });
  const [texts, change_texts, , set_texts] = useForm(rule ? retry_texts(rule) : SUGGESTED_RETRY);
  const [flow, change_flow, , set_flow] = useForm(flow_texts(rule));
  const [has, change_has] = useForm({ retries: !rule || has_any(rule, RETRY_KEYS), flow: has_any(rule, FLOW_KEYS) });
  const [dead, set_dead] = useState(rule?.dead_letter_queue ?? '');
  const [except, set_except] = useState(rule?.except?.join('\n') ?? '');
  const [all, set_all] = useState(false);
  const shown = (keys) => keys.filter(([key]) => all || key in texts || key in flow || (MAIN_KEYS.includes(key) && !texts.delays));
  const [preset, set_preset] = useState('');
  const begin_with = (name, retries, flows) => {
    set_preset(name);
    set_texts(retries);
    set_flow(flows);
    change_has({ retries: true, flow: has_any(flows, FLOW_KEYS) });
    set_dead(dead || 'failed-messages');
  };
  const request = () => (v.name === '' || (!rule && v.pattern === '') ? null : to_put(rule_path(v), {
    pattern: v.pattern, 'apply-to': v['apply-to'], priority: exact(v.priority || '0'), dead_letter_queue: dead || undefined,
    except: except ? except.split('\n').filter(Boolean) : undefined, protects: rule?.protects,
    ...as_stored({ ...(has.retries && retry_values(texts)), ...(has.flow && filled_in(flow)) }, rule) }));
  return html`
    <${Change} live action="Save the rule" request=${request} more=${(coverage) => html`<${Coverage} of=${coverage} />`}>
      <${NameAndVhost} field=${field} disabled=${Boolean(rule)} />
      <div class="row">
        <${Text} label="Pattern" ...${field('pattern')} required=${!rule}
          hint="a regular expression such as ^orders; .* matches every queue" />
        <${DeadLetterField} value=${dead} onChange=${set_dead} />
      </div>
      ${!rule && html`<div class="presets" role="group" aria-label="Presets">${PRESETS.map(([name, hint, retries, flows]) => html`
        <button key=${name} type="button" aria-pressed=${name === preset} onClick=${() => begin_with(name, retries, flows)}><b>${name}</b> <span class="hint">${hint}</span></button>`)}</div>`}
      <${Check} label="show all settings" value=${all} onChange=${set_all} />
      ${all && html`
        <div class="row">
          <${Text} label="Priority" type="number" ...${field('priority')} hint="the matching rule with the highest priority applies" />
          <${Choice} label="Apply to" ...${field('apply-to')} options=${APPLY_TO}
            hint="work queues leaves out those that are named like reply, control, wait or dead-letter queues; a rule from protect still covers all durable ones" />
        </div>
        <${Area} label="Except" rows="2" value=${except} onChange=${set_except} hint="queues to leave out, one name on each line" />
        <${Check} label="retries" hint="rejected messages are redelivered after a delay" value=${has.retries} onChange=${(retries) => change_has({ retries })} />
        <${Check} label="flow settings" hint="order, turns, rates, a breaker, suspects, due times, deadlines and job ids" value=${has.flow} onChange=${(on) => change_has({ flow: on })} />`}
      ${has.flow && (all || preset || !has.retries) && html`<fieldset class="inset"><legend>Flow</legend><${FlowFields} values=${flow} change=${change_flow} keys=${shown(FLOW_KEYS)} /></fieldset>`}
      ${has.retries && html`<fieldset class="inset"><legend>Retries</legend>
        <${RetryFields} values=${texts} change=${change_texts} needs_min keys=${shown(RETRY_KEYS)} />
        <${Preview} texts=${texts} />
      </fieldset>`}
      <p class="quiet">A queue's own arguments and its override take precedence over the rule.</p>
    <//>`;
}

export const add_rule = () => add('Add a retry rule', html`<${Edit} />`);
const change = (rule) => edit(`Change the retry rule ${rule.name}`, rule_path(rule), (old) => html`<${Edit} rule=${old} />`);
const remove = (rule) => confirm_change(`Remove the retry rule ${rule.name}?`, 'Remove', to_delete(rule_path(rule)));

/** Only a dry run names the queues. */
const show_covered = (rule) => dry_run_of(to_put(rule_path(rule), { ...rule, skipped: undefined }))
  .then((coverage) => ask(`Queues of retry rule ${rule.name}`, html`<${Coverage} of=${coverage} />`), (error) => failed(error.message));
const show_skipped = (rule) => ask(`Queues that retry rule ${rule.name} skips`, html`<${Skipped} of=${rule} />`);

/** A number of queues, which is a button if there are any and `show` can name them. */
const QueueCount = ({ of, label, show }) => (of > 0 && show
  ? html`<button class="plain name" aria-label="${count(of)} ${label}" onClick=${show}>${count(of)}</button>` : html`<${Count} of=${of} />`);

export function RetryRules({ vhost }) {
  const writes = may().policymaker;
  const covered = (rule) => writes && (() => show_covered(rule));
  const columns = [
    { key: 'name', label: 'Rule', sort: 'name', cell: (r) => html`<${Name}>${r.name}<//>` },
    VHOST_COLUMN,
    { key: 'pattern', label: 'Pattern', sort: 'pattern', cell: (r) => (r.pattern === '' ? html`<span class="quiet">every queue</span>` : html`<span class="name mono">${r.pattern}</span>`) },
    { key: 'settings', label: 'Settings', cell: (r) => html`<${Settings} of=${r} />` },
    { key: 'priority', label: 'Priority', sort: 'priority', num: true, cell: (r) => r.priority },
    { key: 'queues', label: 'Queues', sort: 'queues', num: true, always: true,
      cell: (r) => html`<${QueueCount} of=${r.queues} label="covered by ${r.name}" show=${covered(r)} />` },
    { key: 'dropping', label: 'No DLX', sort: 'without_dead_letter_exchange', num: true, title: 'Covered queues without a dead-letter exchange, which drop messages at the limit',
      cell: (r) => html`<${QueueCount} of=${r.without_dead_letter_exchange} label="without a dead-letter exchange in ${r.name}" show=${covered(r)} />` },
    { key: 'skipped', label: 'Skipped', num: true, title: 'Matching queues on which the rule, or one of its settings, has no effect',
      cell: (r) => html`<${QueueCount} of=${r.skipped.length} label="skipped by ${r.name}" show=${() => show_skipped(r)} />` },
    buttons_column((r) => r.name, (r) => writes && [['Change …', () => change(r)], ['Remove …', () => remove(r), true]]),
  ];
  return html`
    <${List} what="retry rules" path="retry-rules" scoped columns=${columns}
      row_key=${(r) => JSON.stringify([r.vhost, r.name])} sort="name"
      empty="There are no retry rules. A rule gives retries or flow settings to all queues whose names match a pattern, without changes to the programs that declare them." />
    ${!writes && html`<p class="quiet">Changing rules needs the tag policymaker.</p>`}
    <${RecentChanges} kind="retry_rule" vhost=${vhost} />`;
}
