// Fields of forms. A form's values are one object.
import { parse_exactly } from './format.js';
import { html, useEffect, useId, useState } from './lib.js';
import { own_vhost, vhosts } from './live.js';
import { useStore } from './use.js';

/** Returns [values, change(some), field(key), set(all)]. `field` gives the props of the field for one value. */
export function useForm(initial) {
  const [values, set] = useState(initial);
  const change = (changes) => set((old) => ({ ...old, ...changes }));
  const field = (key) => ({ value: values[key], onChange: (value) => change({ [key]: value }) });
  return [values, change, field, set];
}

export function Field({ label, hint, children }) {
  const id = useId();
  return html`<div class="field"><label for=${id}>${label}</label>${children(id)}
    ${hint && html`<span class="hint">${hint}</span>`}</div>`;
}

/** With `is_name`, the value has no spaces at its ends, although the field shows them while one types. */
export function Text({ label, hint, value, onChange, is_name = false, ...more }) {
  const [typed, type] = useState(value);
  const input = ({ target }) => {
    type(target.value);
    onChange(is_name ? target.value.trim() : target.value);
  };
  return html`
    <${Field} label=${label} hint=${hint}>
      ${(id) => html`<input id=${id} value=${is_name && typed.trim() === value ? typed : value} onInput=${input} autocomplete="off" autocapitalize="off"
          spellcheck=${false} ...${more} />`}
    <//>`;
}

export const Area = ({ label, hint, value, onChange, ...more }) => html`
  <${Field} label=${label} hint=${hint}>
    ${(id) => html`<textarea id=${id} value=${value} onInput=${(e) => onChange(e.target.value)} spellcheck=${false}
        ...${more} />`}
  <//>`;

/** `options` are [value, text], or a text that is its own value. */
export const Select = ({ value, onChange, options, ...more }) => html`
  <select value=${value} onChange=${(e) => onChange(e.target.value)} ...${more}>
    ${options.map((one) => [one].flat()).map(([key, text = key]) => html`<option key=${key} value=${key} selected=${key === value}>${text}</option>`)}
  </select>`;

export const Choice = ({ label, hint, ...more }) => html`<${Field} label=${label} hint=${hint}>${(id) => html`<${Select} id=${id} ...${more} />`}<//>`;

/** A form starts with own_vhost(), which the list may correct when it has arrived. */
export function Vhost({ value, onChange, disabled = false }) {
  const names = useStore(vhosts).map((v) => v.name);
  const is_known = names.includes(value);
  useEffect(() => { if (!disabled && !is_known && names.length > 0) onChange(own_vhost()); }, [is_known, names.length]);
  return html`<${Choice} label="Vhost" value=${value} onChange=${onChange} disabled=${disabled} options=${is_known ? names : [value]} />`;
}

/** The first row of a form with the values `name` and `vhost`. */
export const NameAndVhost = ({ field, disabled = false, children }) => html`
  <div class="row"><${Text} label="Name" ...${field('name')} is_name required disabled=${disabled} /><${Vhost} ...${field('vhost')} disabled=${disabled} />${children}</div>`;

export const Check = ({ label, value, onChange, hint }) => html`
  <label class="check"><input type="checkbox" checked=${value} onChange=${(e) => onChange(e.target.checked)} />
    <span>${label}${hint && html` <span class="hint">${hint}</span>`}</span></label>`;

/** The rows of a table of arguments, from an object. Until a row is edited, `kept` has its exact value. */
export const rows_of = (object) => Object.entries(object ?? {}).map(([key, value]) =>
  ({ key, kept: value, value: typeof value === 'string' ? value : JSON.stringify(value), kind: typeof value === 'string' ? 'text' : 'auto' }));

/** The object that the rows say. Throws an Error that names the row. */
export function object_of(rows) {
  const out = new Map();
  for (const { key, value, kind, kept } of rows) {
    const name = kept === undefined ? key.trim() : key;
    if (name === '' && value.trim() === '') continue;
    if (name === '') throw new Error(`The value "${value}" has no name.`);
    if (out.has(name)) throw new Error(`"${name}" appears twice.`);
    out.set(name, kept !== undefined ? kept : (kind === 'text' ? value : exact(value)));
  }
  return Object.fromEntries(out);
}

/**
 * Returns the number, boolean, list or table that the text spells in JSON, or else the text. A number counts only if the broker
 * keeps it digit for digit, so 1.10, 12e45678 and an integer beyond 64 bits stay text.
 */
export function exact(text) {
  let value;
  try {
    value = parse_exactly(text, true);
  } catch {
    return text;
  }
  if (!JSON.isRawJSON(value)) return typeof value === 'string' ? text : value;
  const digits = value.rawJSON;
  return /^-?\d{1,15}\.0$/.test(digits) || (/^-?[1-9]\d*$/.test(digits) && BigInt.asIntN(64, BigInt(digits)) === BigInt(digits)) ? value : text;
}

/** @type {(rows: any[], keys: string[]) => any[]} The values of these keys are text, whatever they look like. */
export const with_texts = (rows, keys) => rows.map((row) => (keys.includes(row.key.trim()) ? { ...row, kind: 'text' } : row));

/** Rows of key and value. `known`: {key: what it is for}, offered while one types. */
export function Pairs({ label, value: rows, onChange, known = {}, hint }) {
  const id = useId();
  const change = (i, changes) => onChange(rows.map((row, k) => (k === i ? { ...row, ...changes, kept: undefined } : row)));
  return html`
    <fieldset class="field pairs-field">
      <legend>${label}</legend>
      ${rows.map((row, i) => html`
        <div class="pair" key=${i}>
          <input aria-label="Name ${i + 1}" placeholder="name" value=${row.key} list=${id} spellcheck=${false}
            autocomplete="off" onInput=${(e) => change(i, { key: e.target.value })} />
          <input aria-label="Value ${i + 1}" placeholder="value" value=${row.value} spellcheck=${false} autocomplete="off"
            onInput=${(e) => change(i, { value: e.target.value })} />
          <${Select} aria-label="Type ${i + 1}" value=${row.kind} onChange=${(kind) => change(i, { kind })} options=${['auto', 'text']} />
          <button type="button" class="plain" aria-label="Remove row ${i + 1}"
            onClick=${() => onChange(rows.filter((_, k) => k !== i))}>✕</button>
          ${Object.hasOwn(known, row.key) && html`<span class="hint">${known[row.key]}</span>`}
        </div>`)}
      <button type="button" onClick=${() => onChange([...rows, { key: '', value: '', kind: 'auto' }])}>Add a row</button>
      ${rows.length > 0 && html` <span class="hint">With auto, 500 is a number, true is a boolean, ["a"] is a list, and anything else is text, such as 1.10 or 007.</span>`}
      ${hint && html` <span class="hint">${hint}</span>`}
      <datalist id=${id}>${Object.entries(known).map(([key, text]) => html`<option key=${key} value=${key}>${text}</option>`)}</datalist>
    </fieldset>`;
}
