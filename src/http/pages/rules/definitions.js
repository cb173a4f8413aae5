// The export and the import of definitions.
import { call, may, query } from '../js/api.js';
import { Form, ask, attempt, confirm, done, failed, save_file } from '../js/dialog.js';
import { useForm } from '../js/form.js';
import { visible } from '../js/format.js';
import { html, useRef } from '../js/lib.js';
import { Panel } from '../js/parts.js';
import { OwnerField } from '../views/links.js';

/** @param {{close: (answer?: {owner: string}) => void, text: string}} properties */
function ImportWithOwner({ close, text }) {
  const [v, change] = useForm({ owner: '' });
  return html`
    <${Form} close=${close} action="Import" send=${() => v}>
      <p>${text} Name an owner if it has links or schedules without one.</p>
      <${OwnerField} value=${v.owner} change=${change} required=${false} />
    <//>`;
}

export function Definitions() {
  const file = useRef(null);
  async function save() {
    await attempt(async () => {
      const text = await call('GET', 'definitions', undefined, { patience_ms: 0 });
      const blob = new Blob([JSON.stringify(text, null, 2)], { type: 'application/json' });
      save_file(blob, `tarrymq-definitions-${new Date().toISOString().slice(0, 10)}.json`);
    });
  }
  async function load(event) {
    const chosen = event.target.files[0];
    event.target.value = '';
    if (!chosen) return;
    const bytes = new Uint8Array(await chosen.arrayBuffer());
    // Windows PowerShell saves text as UTF-16 with a byte order mark.
    const text = new TextDecoder({ 0xff: 'utf-16le', 0xfe: 'utf-16be' }[bytes[0]] ?? 'utf-8').decode(bytes);
    const question = { title: 'Import definitions', action: 'Import', danger: false,
      text: `This imports the vhosts, users, permissions, policies, retry rules, exchanges, queues and bindings in ${chosen.name}. Existing queues and exchanges keep their arguments.` };
    const sure = await (may().own ? confirm(question) : ask(question.title, (close) => html`<${ImportWithOwner} close=${close} text=${question.text} />`));
    if (!sure) return;
    try {
      const report = await call('POST', query('definitions', { owner: sure.owner }), text);
      if (!report?.skipped?.length) done(`${chosen.name} was imported.`);
      else await ask('Imported, with these omissions and changes', () => html`<ul>${report.skipped.map((line, i) => html`
        <li key=${i} class=${line.includes('can delete messages') ? 'caution' : undefined}>${visible(line)}</li>`)}</ul>`);
    } catch (error) {
      failed(error.message);
    }
  }
  return html`
    <${Panel} title="Definitions">
      <p>Vhosts, users, permissions, policies, retry rules, exchanges, queues and bindings as one JSON file. Messages are not included.</p>
      <div class="buttons left">
        <button onClick=${save}>Export</button>
        <button onClick=${() => file.current.click()}>Import …</button>
        <input type="file" accept=".json,application/json" ref=${file} onChange=${load} hidden aria-label="Definitions file" />
      </div>
    <//>`;
}
