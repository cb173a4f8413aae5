// One message, as one reads it: where from, why it failed, headers, payload.
import { bytes, count, parse_exactly, timestamp_text, value_text, visible } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { Badge, Name, Table, Time } from '../js/parts.js';

const Reason = ({ of }) => of ? html`<${Badge} kind="dead">${visible(of)}<//>` : null;

function pretty(text) {
  try { return JSON.stringify(parse_exactly(text), null, 2); } catch { return null; }
}

function Payload({ m }) {
  const [raw, set_raw] = useState(false);
  const shown = m.payload ?? '';
  const nice = m.payload_encoding === 'string' ? pretty(shown) : null;
  const cut = m.payload_encoding === 'string' && m.payload_bytes > new TextEncoder().encode(shown).length;
  return html`
    <div class="payload">
      <span class="quiet">${bytes(m.payload_bytes)}${m.payload_encoding === 'base64' ? ', shown as base64' : ''}${cut ? ', truncated' : ''}</span>
      ${nice && html` <button class="plain" onClick=${() => set_raw(!raw)}>${raw ? 'indented' : 'as sent'}</button>`}
      ${shown === '' ? html`<p class="quiet">empty</p>` : html`<pre tabindex="0" aria-label="Payload">${visible(nice && !raw ? nice : shown)}</pre>`}
    </div>`;
}

const Deaths = ({ list }) => html`
  <ul class="deaths">${list.filter(Boolean).map((d, i) => html`
    <li key=${i}><${Reason} of=${d.reason && value_text(d.reason)} /> ${count(d.count)} × in <${Name}>${value_text(d.queue ?? '')}<//>${d.exchange !== undefined && html`
      <span class="quiet"> from exchange <${Name}>${value_text(d.exchange || '(default)')}<//>, key <${Name}>${[d['routing-keys']].flat().join(', ')}<//></span>`}
      ${d.time !== undefined && html` <span class="quiet">${visible(timestamp_text(d.time))}</span>`}</li>`)}</ul>`;

/** Properties without the headers, then headers without what is shown on its own. */
export function Details({ m, with_error = true }) {
  const { headers = {}, ...properties } = m.properties ?? {};
  const { 'x-death': deaths, 'x-last-error': error, ...others } = headers;
  if (m.attempts) delete others['x-tarry-attempts'];
  return html`
    <div class="details">
      ${with_error && error !== undefined && html`<p class="last-error"><span class="label">Last error</span> <span class="data">${visible(value_text(error))}</span></p>`}
      <h3>Payload</h3><${Payload} m=${m} />
      <div class="side-by-side">
        <div><h3>Headers</h3><${Table} of=${others} /></div>
        <div><h3>Properties</h3><${Table} of=${properties} /></div>
      </div>
      ${Array.isArray(deaths) && html`<h3>Dead-letter history</h3><${Deaths} list=${deaths} />`}
    </div>`;
}

/** A message of a stream or a get, which has no page of its own. */
export const ReadMessage = ({ m }) => html`
  <p>From exchange <${Name}>${m.exchange || '(default)'}<//> with key <span class="name mono">${visible(m.routing_key)}</span>
    ${m.stored_at && html`, stored <${Time} at=${m.stored_at} />`}${m.redelivered && ', delivered before'}</p>
  <${Details} m=${m} />`;
