// The log-in page.
import { farewell, log_in, take_undone } from '../js/api.js';
import { visible } from '../js/format.js';
import { Logo } from '../js/icons.js';
import { html, useEffect, useRef, useState } from '../js/lib.js';
import { log_in_at_provider, offer } from '../js/provider.js';
import { useStore } from '../js/use.js';

export function LogIn() {
  const why = useStore(farewell);
  const { enabled, provider, passwords = true, problem: refusal, session } = useStore(offer);
  const [undone, set_undone] = useState(null);
  const [user, set_user] = useState('');
  const [password, set_password] = useState('');
  const [problem, set_problem] = useState('');
  const [busy, set_busy] = useState(false);
  const form = useRef(null);
  useEffect(() => form.current.querySelector(passwords ? 'input' : 'button').focus(), [passwords]);
  // This page also shows for a moment while a slow broker is asked for the session.
  useEffect(() => { if (refusal || session === false) set_undone((old) => old ?? take_undone()); }, [refusal, session]);

  async function submit(event) {
    event.preventDefault();
    set_busy(true);
    set_problem('');
    try {
      await log_in(user, password);
    } catch (error) {
      set_problem(error.status === 401 ? 'Unknown user or wrong password.'
        : error.status === 403 ? `This user cannot use the web interface (${error.message}). Ask an administrator to add a tag such as "management".`
        : error.message);
      set_busy(false);
    }
  }
  return html`
    <main class="log-in">
      <form ref=${form} onSubmit=${submit}>
        <h1 class="brand"><${Logo} />TarryMQ</h1>
        ${why && html`<p class="note" role="status">${why}</p>`}
        ${undone && html`<p class="note" role="status">${undone}</p>`}
        ${refusal && html`<p class="problem" role="alert">You are not logged in: ${visible(refusal)}.</p>`}
        ${enabled && html`<div class="provider">
          <button type="button" class="primary" onClick=${() => log_in_at_provider('')}>Log in with ${visible(provider)}</button>
          ${refusal && html`<button type="button" onClick=${() => log_in_at_provider('login')}>Use another account</button>`}</div>`}
        ${passwords && html`
          <div class="field"><label for="user">User</label>
            <input id="user" name="username" autocomplete="username" autocapitalize="none" spellcheck=${false} required
              value=${user} onInput=${(e) => set_user(e.target.value)} /></div>
          <div class="field"><label for="password">Password</label>
            <input id="password" type="password" name="password" autocomplete="current-password"
              value=${password} onInput=${(e) => set_password(e.target.value)} /></div>
          ${problem && html`<p class="problem" role="alert">${problem}</p>`}
          <button class=${enabled ? '' : 'primary'} disabled=${busy}>Log in</button>
          <p class="quiet">${enabled ? 'With a password, you' : 'You'} stay logged in until you close the last tab of these pages.</p>`}
      </form>
    </main>`;
}
