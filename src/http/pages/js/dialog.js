// Questions, forms and short messages over the page.
import { visible } from './format.js';
import { createContext, html, store, useContext, useEffect, useRef, useState } from './lib.js';
import { scope } from './live.js';
import { useStore } from './use.js';

const open = store([]);       // [{id, title, view, answer}], the last on top
const messages = store([]);   // [{id, kind, text, undo}]
let next_id = 1;

/** Gives what is in a dialog the function that closes it. */
const InDialog = createContext(null);

/** Shows `view` in a dialog. The promise is what its Form has sent, and undefined after Escape. */
export function ask(title, view) {
  // The news of an earlier action would cover the dialog's buttons.
  messages.write(messages.read().filter((m) => m.kind === 'failed' || m.undo));
  return new Promise((answer) => open.write([...open.read(), { id: next_id++, title, view, answer }]));
}

function close_all() {
  for (const { answer } of open.read()) answer(undefined);
  open.write([]);
}
// A dialog belongs to the list that it was opened from.
addEventListener('hashchange', close_all);
scope.watch(close_all);

/** `kind` is done, caution or failed. Only plain good news goes away by itself. */
export function say(kind, text, undo = undefined) {
  const id = next_id++;
  messages.write([...messages.read().slice(-3), { id, kind, text, undo }]);
  if (kind === 'done' && !undo) setTimeout(() => dismiss(id), 6000);
}
const dismiss = (id) => messages.write(messages.read().filter((m) => m.id !== id));

export const failed = (text) => say('failed', text);

/** Lets the browser save `blob` as a download. */
export function save_file(blob, name) {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 10000);
}

function Dialog({ id, title, view, answer, is_top }) {
  const element = useRef(null);
  const close = (value) => {
    element.current?.close();   // while it is still there: so the focus goes back to where it was
    open.write(open.read().filter((d) => d.id !== id));
    answer(value);
  };
  useEffect(() => {
    element.current.showModal();
    element.current.querySelector(':is(input, select, textarea):enabled, [data-first]')?.focus();
  }, []);
  return html`
    <dialog ref=${element} aria-labelledby=${`title-${id}`} onCancel=${(e) => { e.preventDefault(); close(undefined); }}>
      <header><h2 id=${`title-${id}`}>${visible(title)}</h2>
        <button type="button" class="plain" aria-label="Close" onClick=${() => close(undefined)}>✕</button></header>
      <${InDialog.Provider} value=${close}>${view}<//>
      ${is_top && html`<${Messages} since=${id} />`}
    </dialog>`;
}

/** An earlier offer to undo waits until the dialog has closed. */
function Messages({ since = 0 }) {
  const said = useStore(messages).filter((m) => m.id > since || m.kind === 'failed');
  return html`
    <div class="messages" role="status" aria-live="polite">
      ${said.map((m) => html`
        <div key=${m.id} class="message ${m.kind}"><span>${visible(m.text)}</span>
          ${m.undo && html`<button type="button" class="small" onClick=${async () => await m.undo() && dismiss(m.id)}>Undo</button>`}
          <button type="button" class="plain" aria-label="Dismiss" onClick=${() => dismiss(m.id)}>✕</button></div>`)}
    </div>`;
}

/** What lies over the page. Messages are in the dialog on top: what is outside of it is out of reach while it is open. */
export function Dialogs() {
  const now = useStore(open);
  useEffect(() => () => {   // after a log-out whoever comes next is asked nothing that the one before began
    close_all();
    messages.write([]);
  }, []);
  return html`
    ${now.map((d, i) => html`<${Dialog} key=${d.id} ...${d} is_top=${i === now.length - 1} />`)}
    ${now.length === 0 && html`<${Messages} />`}`;
}

/** A form in a dialog. It stays open if `send()` returns false, or if it throws, in which case it shows the message.
 *  Whenever `scrolls` rises, its end is brought into view. */
export function Form({ action, danger = false, ready = true, send, scrolls = 0, children }) {
  const close = useContext(InDialog);
  const [error, set_error] = useState(null);
  const [busy, set_busy] = useState(false);
  const form = useRef(null);
  useEffect(() => {   // A long form has its message below the visible part.
    if (error || scrolls > 0) form.current.querySelector(':scope > .buttons').previousElementSibling.scrollIntoView({ block: 'nearest' });
  }, [error, scrolls]);
  async function submit(event) {
    event.preventDefault();
    if (busy || !ready) return undefined;
    set_busy(true);
    try {
      const result = await send();
      if (result !== false) return close(result === undefined ? true : result);
      set_error(null);
    } catch (problem) {
      set_error(problem);
    }
    set_busy(false);
  }
  return html`
    <form ref=${form} onSubmit=${submit} class="form">
      ${children}
      ${error && html`<p class="problem" role="alert">${visible(error.message)}</p>`}
      <div class="buttons">
        <button type="button" onClick=${() => close(undefined)} data-first>Cancel</button>
        <button class=${danger ? 'danger' : 'primary'} aria-disabled=${busy || !ready}>${action}</button>
      </div>
    </form>`;
}
