// The dialog that protects one queue. The broker chooses the values and writes the sentences, as it does for tarrymqctl.
import { path } from '../js/api.js';
import { Change, to_put } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { Choice } from '../js/form.js';
import { literal_pattern } from '../js/format.js';
import { html, useEffect, useState } from '../js/lib.js';

/** @param {{plan: any, offer: (frameworks: string[]) => void}} properties The first dry run names the frameworks. */
function ForWorkers({ plan, offer }) {
  useEffect(() => offer(plan.frameworks), []);
  return html`
    ${plan.configuration_note && html`<h3>In the workers</h3><p>${plan.configuration_note}</p>`}
    ${plan.configuration.length > 0 && html`<div class="payload"><pre tabindex="0" aria-label="Lines for the workers">${plan.configuration.join('\n')}</pre></div>`}`;
}

/** @param {{q: {vhost: string, name: string}}} properties */
function Protect({ q }) {
  const [framework, set_framework] = useState('');
  const [frameworks, offer] = useState([]);
  return html`
    <${Change} live action="Protect" request=${() => to_put(path`protect/${q.vhost}`, { pattern: `^${literal_pattern(q.name)}$`, framework })}
      ready=${([plan]) => (plan.created || plan.changes.length > 0) && plan.left_out.length === 0} more=${(plan) => html`<${ForWorkers} plan=${plan} offer=${offer} />`}>
      <${Choice} label="Framework" value=${framework} onChange=${set_framework} options=${[['', 'none'], ...frameworks.map((name) => [name, name])]} />
    <//>`;
}

/** @type {(q: {vhost: string, name: string}) => Promise<any>} */
export const protect = (q) => ask(`Protect ${q.name}`, html`<${Protect} q=${q} />`);
