// Calls to the management API. The credentials are sent by us with each call and by no browser on its own: a page of
// another site cannot make this browser act, and a wrong password opens no dialog of the browser. Only a login at the
// provider has a cookie, which the broker ignores in the requests of other sites.
import { parse_exactly } from './format.js';
import { keep, store } from './lib.js';
import { RETRY_MS, log_in_silently, log_out_at_provider, offer, read_offer, session_began } from './provider.js';
import { query_text } from './route.js';

/** What went wrong, in the API's own words. status 0: no answer came. `kind` is the API's short name for it. */
export class ApiError extends Error {
  constructor(status, reason, kind = '') {
    super(reason);
    this.status = status;
    this.kind = kind;
  }
}

// Only open tabs have the password, and they pass it on to new ones. A proxy may serve other brokers under other paths.
const tabs = new BroadcastChannel('tarrymq ' + location.pathname);
/** The log-in form appears if no other tab has answered by then. A later answer still counts. */
const OTHER_TABS_MS = 250;
/** A tab that was asleep or on another site during a log-out learns of it from this mark. */
const last_log_out = () => keep.get(localStorage, 'log-out ' + location.pathname) ?? '';

if ((keep.get(sessionStorage, 'log-out') ?? '') !== last_log_out()) keep.set(sessionStorage, 'authorization', null);
let authorization = keep.get(sessionStorage, 'authorization');
/** This stands in for the authorization after a login at the provider. It is sent, so that the browser adds no password. */
const COOKIE = 'cookie';
const UNDONE = 'Your last action was not completed, because the session had ended. Please repeat it.';

/** Who is logged in ({name, tags, auth}), or null. */
export const session = store(null);
/** Why the log-in page is shown again; "" the first time. */
export const farewell = store('');
/** When the broker last answered, and whether the last call got an answer at all. */
export const reach = store({ ok: true, at: 0 });

/** Counts the changes that this tab has made, so that all that is shown is read again. */
export const changes = store(0);

/** path`queues/${vhost}/${name}`: each value becomes one segment, whatever it holds. */
export function path(texts, ...values) {
  return texts.reduce((out, text, i) => out + encodeURIComponent(values[i - 1]) + text);
}

/** The header that narrows an answer to a vhost; "" means all. Unlike a vhost in the path, it needs no permissions there. */
export function vhost_header(vhost) {
  // fetch() sends each character of a header as one byte.
  return vhost ? { 'X-Vhost': String.fromCharCode(...new TextEncoder().encode(vhost)) } : {};
}

/** `path` with the parameters that are neither undefined nor "" nor false. */
export const query = (base, parameters) => base + query_text(parameters);

async function error_of(response) {
  const body = await response.json().catch(() => null);
  return new ApiError(response.status, body?.reason || body?.error || (response.status === 404 ? 'not found' : `error ${response.status} ${response.statusText}`.trim()), body?.error);
}

function no_answer(error) {
  if (error?.name === 'AbortError') throw error;
  reach.write({ ...reach.read(), ok: false });
  throw new ApiError(0, 'The broker is not responding.');
}

/** A look that takes longer has no answer: a broker that stands still, or a network that swallows all, must not go unseen. */
const PATIENCE_MS = 15000;

/**
 * Only js/change.js calls this for a change. `seen` gets the response, and `read` reads it. With `exact`, every number keeps its
 * spelling, for a value that is sent back.
 */
export async function call(method, target, body, { patience_ms = method === 'GET' ? PATIENCE_MS : 0, signal = null, headers = {},
  as = authorization, read = null, seen = null, exact = false } = {}) {
  // A look that was due just after the log-out: the page is about to go, and its end is not awaited.
  if (!as) throw new ApiError(401, 'You are logged out.');
  // A browser removes these two from a path, however they are encoded, so the request would reach another object.
  if (/\/\.\.?(\/|$)/.test(target.split('?')[0])) throw new ApiError(400, 'A browser cannot ask for the names . and .., so use tarrymqctl.');
  const response = await fetch('api/' + target, {
    method,
    signal: AbortSignal.any([signal, patience_ms > 0 && AbortSignal.timeout(patience_ms)].filter(Boolean)),
    credentials: as === COOKIE ? 'same-origin' : 'omit',   // omit: no cookie, no password that the browser remembers, no dialog after a 401
    cache: 'no-store',
    headers: { Authorization: as, ...(body === undefined ? {} : { 'Content-Type': 'application/json' }), ...headers },
    body: body === undefined || typeof body === 'string' ? body : JSON.stringify(body),
  }).catch(no_answer);
  reach.write({ ok: true, at: Date.now() });
  if (response.status === 401 && as === authorization && session.read()) {
    if (as === COOKIE) {
      if (method !== 'GET') keep.set(sessionStorage, 'undone', UNDONE);
      check_cookie();
      throw new ApiError(401, method === 'GET' ? 'The session has ended.' : UNDONE);
    }
    log_out('You were logged out: the user or the password has changed.');
  }
  if (!response.ok) throw await error_of(response);
  seen?.(response);
  if (read) return read(response);
  if (response.status === 204) return null;
  const text = await response.text().catch(no_answer);
  if (!text) return null;
  if (!response.headers.get('Content-Type')?.startsWith('application/json')) return text;
  return parse_exactly(text, exact);
}

export const get = (target, options) => call('GET', target, undefined, options);
/** A POST that changes nothing. */
export const look = (target, body, options) => call('POST', target, body, options);

function remember(field) {
  authorization = field;
  keep.set(sessionStorage, 'authorization', field);
  keep.set(sessionStorage, 'log-out', last_log_out());
}

/** Throws ApiError. */
export async function log_in(user, password) {
  const bytes = new TextEncoder().encode(user + ':' + password);
  const field = 'Basic ' + btoa(Array.from(bytes, (b) => String.fromCharCode(b)).join(''));
  const who = await get('whoami', { as: field });
  remember(field);
  farewell.write('');
  session.write(who);
  tabs.postMessage({ field });
}

async function check_login() {
  const field = authorization;
  try {
    const who = await get('whoami');
    if (field === authorization) session.write(who);
  } catch (error) {
    if (field !== authorization) return;
    if (error.status === 401 || error.status === 403) log_out('');
    else farewell.write(error.message);
  }
}

let is_checking_cookie = false;

/**
 * Finds out whose session the cookie is, since any tab may have replaced it, and gets a new session if it has ended.
 * @param {{session?: boolean, problem?: string}} [offered] An offer that has just been read.
 * @returns {Promise<void>}
 */
async function check_cookie(offered) {
  if (is_checking_cookie || authorization !== COOKIE) return;
  is_checking_cookie = true;
  const answer = await get('whoami').catch((error) => error);
  const { session: was_logged_in, problem } = offered ?? await read_offer();
  if (authorization !== COOKIE) {
    // Somebody has logged out or given a password meanwhile.
  } else if (was_logged_in && answer.auth === 'oauth') {
    if (offered) tabs.postMessage({ field: COOKIE });
    if (session.read()) take_undone();   // The page stays, and has shown the error.
    session_began();
    session.write(answer);
  } else if (!answer.tags && answer.status !== 401) {
    farewell.write(answer.message);
    setTimeout(() => check_cookie(), RETRY_MS);
  } else if (was_logged_in && !problem && log_in_silently()) {
    if (document.querySelector('dialog[open] form, dialog[open] .buttons')) keep.set(sessionStorage, 'undone', UNDONE);
    await new Promise((go) => { setTimeout(go, PATIENCE_MS); });   // The page is gone by then, unless somebody stops the browser.
    if (authorization === COOKIE) log_out('The session has ended, and the provider has not answered.');
  } else {
    log_out(problem ? '' : was_logged_in ? 'The session keeps ending right after the login.' : 'The session has ended.');
  }
  is_checking_cookie = false;
}

/** @returns {string | null} Once, what to say about an action that the end of a session has cut off. */
export function take_undone() {
  const text = keep.get(sessionStorage, 'undone');
  keep.set(sessionStorage, 'undone', null);
  return text;
}

let checking = null;   // the check of a login that another tab or the provider has passed on

tabs.onmessage = ({ data }) => {
  if (data === 'log out') {
    log_out('');
  } else if (data === 'ask') {
    if (session.read() && authorization !== COOKIE) tabs.postMessage({ field: authorization });
  } else if (data.field === COOKIE) {
    offer.write({ ...offer.read(), session: true });
    authorization ??= COOKIE;
    check_cookie();
  } else if (!authorization || (authorization === COOKIE && !session.read())) {
    remember(data.field);
    checking = check_login();
  }
};

/** After a reload the tab still knows the login, and a new tab asks the others for it. */
export async function resume() {
  read_offer().then((offered) => {   // A login with a password does not wait for this.
    if (authorization || !offered.session) return;
    authorization = COOKIE;
    checking = check_cookie(offered);
  });
  if (authorization) return check_login();
  tabs.postMessage('ask');
  await new Promise((go) => { setTimeout(go, OTHER_TABS_MS); });
  return checking;
}

export function log_out_everywhere() {
  keep.set(localStorage, 'log-out ' + location.pathname, String(Date.now()));
  tabs.postMessage('log out');
  if (offer.read().session) log_out_at_provider();
  log_out('');
}

export function log_out(why = '') {
  authorization = null;
  keep.set(sessionStorage, 'authorization', null);
  farewell.write(why);
  session.write(null);
}

// The reason for a refusal is of no use after the next login.
session.watch((who) => who && offer.write({ ...offer.read(), problem: '' }));

/**
 * A local user and an account of the provider are two people, even if they have one name.
 * @param {string} name
 * @param {string} [auth]
 */
export const is_me = (name, auth) => name === session.read()?.name && auth === session.read()?.auth;

/** What the tags of the one who is logged in allow; the API has the last word. */
export function may() {
  const tags = session.read()?.tags ?? [];
  const administrator = tags.includes('administrator');
  return {
    administrator,
    own: session.read()?.auth !== 'oauth',   // links and schedules, which would outlive a token
    monitoring: administrator || tags.includes('monitoring'),
    policymaker: administrator || tags.includes('policymaker'),
    links: administrator || tags.includes('monitoring') || tags.includes('policymaker'),
  };
}
