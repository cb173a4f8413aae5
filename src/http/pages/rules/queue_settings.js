// All settings of one queue, each with its source.
import { path } from '../js/api.js';
import { exact_duration, value_text } from '../js/format.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Loaded, Name, Panel } from '../js/parts.js';
import { link } from '../js/route.js';

const TIMES = ['min', 'max', 'max_age', 'message-ttl', 'expires', 'consumer-timeout', 'job_deadline', 'job_window', 'breaker_probe_max', 'breaker_hold_max'];
const SOURCES = {
  override: 'the override', declared: 'the arguments', broker: "the broker's settings", default: 'the default',
  rule: 'rule', policy: 'policy', operator_policy: 'operator policy',
};

function shown(name, value) {
  if (TIMES.includes(name) && typeof value === 'number' && value > 0) return exact_duration(value);
  return value === '' ? '""' : value_text(value);
}

function Source({ of: { source, source_name } }) {
  if (!source_name) return SOURCES[source];
  const to = source === 'rule' ? link(['retries'], { tab: 'rules', name: source_name }) : link(['policies'], { tab: source === 'policy' ? '' : 'operator' });
  return html`${SOURCES[source]} <${Name} to=${to}>${source_name}<//>`;
}

export function QueueSettings({ vhost, name }) {
  const live = useLive(path`queues/${vhost}/${name}/settings`);
  return html`
    <${Panel} title="All settings"><${Loaded} live=${live} missing="This queue does not exist.">${(data) => {
      const rows = [...Object.entries(data.settings).map(([setting, one]) => ({ ...one, setting })), ...data.unused];
      return rows.length === 0 ? html`<p class="quiet">No argument, policy, rule or override gives this queue a setting.</p>` : html`
        <div class="table-frame" tabindex="0" role="region" aria-label="All settings">
          <table class="rows">
            <thead><tr><th scope="col">Setting</th><th scope="col">Value</th><th scope="col">Source</th></tr></thead>
            <tbody>${rows.map((row, i) => html`
              <tr key=${i} class=${row.reason && 'quiet'}><th scope="row">${row.setting}</th>
                <td><span class="name wraps">${shown(row.setting, row.value)}</span></td>
                <td><${Source} of=${row} />${row.reason && html`<div class="hint wraps">It has no effect, because it ${row.reason}.</div>`}</td></tr>`)}</tbody>
          </table>
        </div>`;
    }}<//><//>`;
}
