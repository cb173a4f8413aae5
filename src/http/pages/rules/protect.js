// The dialog that protects one queue. The broker chooses the values and writes the sentences, as it does for tarrymqctl.
import { path, put } from '../js/api.js';
import { Form, ask, attempt, done } from '../js/dialog.js';
import { Choice } from '../js/form.js';
import { literal_pattern, visible } from '../js/format.js';
import { html, useState } from '../js/lib.js';

const paragraphs = (lines, kind = '') => lines.map((line) => html`<p key=${line} class="name ${kind}">${visible(line)}</p>`);

function Protect({ close, send, first }) {
  const [framework, set_framework] = useState('');
  const [plans, set_plans] = useState({ '': first });
  const choose = (name) => attempt(async () => {
    set_framework(name);
    const answer = await send({ framework: name, dry_run: true });
    set_plans((old) => ({ ...old, [name]: answer }));
  });
  const plan = plans[framework];
  const writes = plan && (plan.created || plan.changes.length > 0);
  return html`
    <${Form} close=${close} action="Protect" ready=${Boolean(writes && plan.left_out.length === 0)} send=${() => send({ framework })}>
      <${Choice} label="Framework" value=${framework} onChange=${choose} options=${[['', 'none'], ...first.frameworks.map((name) => [name, name])]} />
      ${plan && html`
        <p>This would ${plan.created ? 'create' : writes ? 'change' : 'change nothing in'} the retry rule <b class="name">${visible(plan.name)}</b>, with this result:</p>
        ${paragraphs(plan.changes, 'mono')}${paragraphs(plan.coverage)}${paragraphs(plan.warnings, 'caution')}
        <h3>Where the rule is in effect</h3>
        ${paragraphs([plan.summary.join(' ')])}
        ${plan.configuration_note && html`<h3>In the workers</h3><p>${plan.configuration_note}</p>`}
        ${plan.configuration.length > 0 && html`<div class="payload"><pre tabindex="0" aria-label="Lines for the workers">${plan.configuration.join('\n')}</pre></div>`}
        ${paragraphs(plan.failures)}`}
    <//>`;
}

export const protect = (q) => attempt(async () => {
  const send = (body) => put(path`protect/${q.vhost}`, { pattern: `^${literal_pattern(q.name)}$`, ...body });
  const first = await send({ dry_run: true });
  const saved = await ask(`Protect ${q.name}`, (close) => html`<${Protect} close=${close} send=${send} first=${first} />`);
  if (saved) done(`Retry rule ${saved.name} was saved.`);
});
