// The export and the import of definitions.
import { get, may, query } from '../js/api.js';
import { Change, to_post } from '../js/change.js';
import { ask, failed, save_file } from '../js/dialog.js';
import { useForm } from '../js/form.js';
import { html, useRef } from '../js/lib.js';
import { Panel } from '../js/parts.js';
import { OwnerField } from '../views/links.js';

/** @param {{text: string}} properties The file goes to the broker as it is. */
function Import({ text }) {
  const [v, change] = useForm({ owner: '' });
  return html`
    <${Change} live action="Import" request=${() => to_post(query('definitions', v), text)}>
      <p>An import deletes no object, and existing queues and exchanges keep their arguments.
        ${!may().own && ' Name an owner if the file has links or schedules without one.'}</p>
      ${!may().own && html`<${OwnerField} value=${v.owner} change=${change} required=${false} />`}
    <//>`;
}

/** The file has the broker's bytes, because JavaScript would round long numbers. */
const save = () => get('definitions', { patience_ms: 0, read: (response) => response.blob() })
  .then((blob) => save_file(blob, `tarrymq-definitions-${new Date().toISOString().slice(0, 10)}.json`), (error) => failed(error.message));

/** @param {{target: HTMLInputElement}} event */
async function load({ target }) {
  const chosen = target.files[0];
  target.value = '';
  if (!chosen) return;
  const bytes = new Uint8Array(await chosen.arrayBuffer());
  // Windows PowerShell saves text as UTF-16 with a byte order mark.
  const text = new TextDecoder({ 0xff: 'utf-16le', 0xfe: 'utf-16be' }[bytes[0]] ?? 'utf-8').decode(bytes);
  await ask(`Import ${chosen.name}`, html`<${Import} text=${text} />`);
}

export function Definitions() {
  const file = useRef(null);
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
