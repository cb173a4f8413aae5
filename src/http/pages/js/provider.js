// The ways to the company's provider and back. The broker keeps the tokens, and the browser has only cookies.
import { keep, store } from './lib.js';
import { query_text } from './route.js';

/** The latest answer of oauth/enabled. */
export const offer = store({ enabled: false });

/** This mark stays until the broker has seen the log-out, which it may miss during a failover. */
const LEAVING = 'leaving ' + location.pathname;
/** A tab asks the provider by itself only so often in a row. A session that has lasted ends the row. */
const SILENT_LOGINS_MAX = 3;
const LASTING_MS = 10000;
export const RETRY_MS = 2000;

/**
 * Asks until the broker answers.
 * @returns {Promise<{enabled: boolean, session?: boolean, problem?: string}>}
 */
export async function read_offer() {
  let found;
  try {
    const response = await fetch('oauth/enabled', { cache: 'no-store', signal: AbortSignal.timeout(15000) });
    if (response.status >= 500 || response.status === 429) throw new Error('unavailable');
    found = response.ok ? await response.json() : { enabled: false };
  } catch {
    await new Promise((go) => { setTimeout(go, RETRY_MS); });
    return read_offer();
  }
  if (!found.session) keep.set(localStorage, LEAVING, null);
  if (keep.get(localStorage, LEAVING)) {
    found.session = false;
    await fetch('oauth/logout', { redirect: 'manual' }).catch(() => {});
  }
  offer.write(found);
  return found;
}

/** @param {string} prompt */
const login_url = (prompt) => `${offer.read().url}/oauth/authorize${query_text({ to: location.hash.slice(1), prompt })}`;

/** @param {'' | 'login'} prompt With "login", the provider asks for an account even if it knows one. */
export function log_in_at_provider(prompt) {
  keep.set(localStorage, LEAVING, null);
  keep.set(sessionStorage, 'silent', null);
  location.assign(login_url(prompt));
}

let lasting = 0;

export function session_began() {
  lasting ||= window.setTimeout(() => keep.set(sessionStorage, 'silent', null), LASTING_MS);
}

/** @returns {boolean} Whether the browser is on its way. */
export function log_in_silently() {
  clearTimeout(lasting);
  const count = 1 + Number(keep.get(sessionStorage, 'silent'));
  keep.set(sessionStorage, 'silent', String(count));
  // A tab that cannot keep the count could not stop.
  if (count > SILENT_LOGINS_MAX || keep.get(sessionStorage, 'silent') !== String(count)) return false;
  location.replace(login_url('none'));
  return true;
}

export function log_out_at_provider() {
  keep.set(localStorage, LEAVING, 'yes');
  location.assign('oauth/logout');
}
