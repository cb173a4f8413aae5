// The one way in which the pages change something. The broker says in a dry run what would happen, the request carries that
// dry run's token, and the broker says what has happened. A page only describes the request.
import { ApiError, call, get, changes } from './api.js';
import { Form, ask, failed, say } from './dialog.js';
import { many, visible } from './format.js';
import { Check } from './form.js';
import { createContext, html, useContext, useState } from './lib.js';
import { Problem } from './parts.js';
import { useLeaving, useSettled, useWork } from './use.js';

/** @typedef {{method: string, path: string, body?: object | string, headers?: Record<string, string>}} Request */
/** @typedef {Request | Request[] | null} Requests */
/** @typedef {{request: Request, answer?: any, error?: any}} Outcome */

/** @type {(path: string, body?: object | string) => Request} */
export const to_put = (path, body = {}) => ({ method: 'PUT', path, body });
/** @type {(path: string, body?: object | string) => Request} */
export const to_post = (path, body = {}) => ({ method: 'POST', path, body });
/** @type {(path: string, headers?: Record<string, string>) => Request} */
export const to_delete = (path, headers) => ({ method: 'DELETE', path, headers });

const REQUESTS_AT_ONCE = 4;
const RESULTS_SHOWN = 3;
/** A button that a new question has given another meaning rests this long, so that a double click does not answer it. */
const READING_MS = 600;
const SLOW_MS = 15000;
const LINES_PX = 30;

/**
 * @param {Outcome[]} items
 * @param {(item: Outcome) => Promise<any>} send
 * @returns {Promise<Outcome[]>}
 */
async function send_each(items, send) {
  const outcomes = [];
  const left = items.entries();
  const worker = async () => {
    for (const [i, item] of left) outcomes[i] = await send(item).then((answer) => ({ request: item.request, answer }), (error) => ({ request: item.request, error }));
  };
  await Promise.all(Array.from({ length: REQUESTS_AT_ONCE }, worker));
  return outcomes;
}

/** @type {(outcomes: Outcome[]) => any[]} */
const answers_of = (outcomes) => outcomes.filter(({ error }) => !error).map(({ answer }) => answer);

/** @type {(request: Request, signal?: AbortSignal) => Promise<any>} */
export const dry_run_of = ({ method, path, body, headers }, signal) => call(method, `dry-run/${path}`, body, { headers, signal });

/** @type {(requests: Request[], signal?: AbortSignal) => Promise<Outcome[]>} */
const try_out = (requests, signal) => send_each(requests.map((request) => ({ request })), ({ request }) => dry_run_of(request, signal));

/** Such a request may have been carried out. The broker's 503 is a refusal. */
const is_unknown = (/** @type {any} */ error) => error.status === 0 || (error.status >= 500 && error.status !== 503);

/**
 * Makes the changes of the dry runs that have succeeded, and reports those that were or may have been made.
 * @param {Outcome[]} trials
 * @param {boolean} [takes_more] Messages that have arrived since the dry run count too.
 * @returns {Promise<{answers: any[], refused: Outcome[]}>}
 */
async function carry_out(trials, takes_more = false) {
  const planned = trials.filter(({ error }) => !error);
  const slow = setTimeout(() => say('caution', 'The broker has not answered yet, so the result of the change is unknown.'), SLOW_MS);
  const outcomes = await send_each(planned, ({ request: { method, path, body, headers }, answer }) => call(method, path, body,
    { headers: { ...headers, 'Tarry-Confirm': (takes_more && answer.open_token) || answer.token } }));
  clearTimeout(slow);
  changes.write(changes.read() + 1);
  const answers = answers_of(outcomes);
  report(answers.filter((answer) => answer?.summary));
  const unknown = outcomes.filter(({ error }) => error && is_unknown(error));
  if (unknown.length > 0) {
    failed(`The result${planned.length > 1 ? ` of ${many(unknown.length, 'change')}` : ''} is unknown. Check it before you try again. `
      + (unknown[0].error.status === 0 ? 'The broker has not answered.' : unknown[0].error.message));
  }
  return { answers, refused: outcomes.filter(({ error }) => error && !is_unknown(error)) };
}

/** @param {{summary: string, warnings: string[], undo?: Requests}[]} results */
function report(results) {
  if (results.length === 0) return;
  const warnings = results.flatMap((result) => result.warnings);
  const more = results.length - RESULTS_SHOWN;
  const undo = results.flatMap((result) => result.undo ?? []);
  const text = [...results.slice(0, RESULTS_SHOWN).map((result) => result.summary), ...more > 0 ? [`${many(more, 'more change was', 'more changes were')} made.`] : [],
    ...warnings.slice(0, RESULTS_SHOWN)].join(' ');
  say(warnings.length > 0 ? 'caution' : 'done', text, undo.length > 0 ? () => act(undo) : undefined);
}

/** The precondition of the first request of a form. */
const Condition = createContext({});

/**
 * @param {() => Requests} describe It may throw what is wrong with the form.
 * @param {Record<string, string>} condition
 * @returns {{requests: Request[], problem?: Error}}
 */
function requests_of(describe, condition) {
  try {
    return { requests: [describe() ?? []].flat().map((one, i) => (i > 0 ? one : { ...one, headers: { ...one.headers, ...condition } })) };
  } catch (problem) {
    return { requests: [], problem };
  }
}

/** @param {{trials: Outcome[] | null, is_old: boolean, more?: (answer: any) => any}} props */
function DryRuns({ trials, is_old, more }) {
  const sentences = (texts, kind) => texts.map((text) => html`<p key=${text} class=${kind}>${visible(text)}</p>`);
  return html`
    <div class="dry-run ${is_old ? 'old' : ''}" role="status" aria-busy=${is_old}>
      ${trials?.map(({ answer, error }) => (error ? html`<${Problem} error=${error} />` : html`
        <p class="summary">${visible(answer.summary)}</p>${sentences(answer.warnings, 'caution')}${sentences(answer.notes, '')}${more?.(answer)}`)) ?? html`<p>Asking the broker …</p>`}
    </div>`;
}

/** The buttons of a long form stay in view, so they can be pressed while its first warning is still below. Returns whether it was. */
function reveal_warning() {
  const dialog = [...document.querySelectorAll('dialog[open]')].at(-1);
  const warning = dialog.querySelector('.dry-run .caution');
  const is_below = warning?.getBoundingClientRect().top + LINES_PX > dialog.querySelector('form > .buttons').getBoundingClientRect().top;
  if (is_below) warning.scrollIntoView({ block: 'center' });
  return is_below;
}

/**
 * The form of a change, in a dialog that it closes with the answers.
 * @param {object} props
 * @param {string | ((dry_runs: any[]) => string)} props.action The text of the button.
 * @param {() => Requests} props.request
 * @param {boolean} [props.live] The dry run is shown all the time. Otherwise it is shown only if it warns, or if messages leave.
 * @param {boolean} [props.danger]
 * @param {boolean | ((dry_runs: any[]) => boolean)} [props.ready]
 * @param {(dry_run: any) => any} [props.more] Draws further parts of a dry run.
 * @param {any} [props.children]
 */
export function Change({ action, request, live = false, danger = false, ready = true, more, children }) {
  const wanted = requests_of(request, useContext(Condition));
  const [made, set_made] = useState([]);   // Those of several requests that must not be sent again after another was refused.
  const requests = wanted.requests.filter((one) => !made.includes(JSON.stringify(one)));
  const key = JSON.stringify(requests);
  const [shown, show] = useState({ key: '', trials: null, questions: 0 });
  const [takes_more, take_more] = useState(undefined);   // It is offered once more messages have stopped the change.
  const leaving = useLeaving();

  const is_settled = useSettled(key, 300) === key;
  useWork((signal) => {
    if (live && is_settled && requests.length > 0) try_out(requests, signal).then((trials) => signal.aborted || show({ ...shown, key, trials }));
  }, [key, is_settled, live]);

  const is_current = shown.key === key;
  const dry_runs = is_current ? answers_of(shown.trials) : [];
  const question = (asked, trials) => show({ key: JSON.stringify(asked), trials, questions: shown.questions + 1 });
  async function send() {
    if (wanted.problem) throw wanted.problem;
    if (dry_runs.some((dry_run) => dry_run.messages > 0) && reveal_warning()) return false;
    const trials = dry_runs.length > 0 ? shown.trials : await try_out(requests, leaving);
    if (leaving.aborted) return false;
    if (dry_runs.length === 0) {
      if (!live && answers_of(trials).length === 0) throw trials[0].error;
      if (live || trials.some(({ answer, error }) => error || answer.warnings.length + answer.messages > 0)) return question(requests, trials) ?? false;
    }
    const { answers, refused } = await carry_out(trials, takes_more);
    if (refused.length === 0) return answers.length > 0 ? answers : null;
    if (leaving.aborted) return failed(refused[0].error.message);
    const rest = refused.map((outcome) => outcome.request);
    set_made([...made, ...requests.filter((one) => !rest.some((other) => JSON.stringify(other) === JSON.stringify(one))).map((one) => JSON.stringify(one))]);
    if (refused.some(({ error }) => error.kind === 'more_messages')) take_more(takes_more ?? false);
    const again = live || refused[0].error.status === 412 ? await try_out(rest, leaving) : [];
    if (answers_of(again).length > 0) question(rest, again);
    else show({ ...shown, key: live ? JSON.stringify(rest) : '', trials: [] });
    if (answers.length === 0) throw refused[0].error;
    throw new Error(`${many(answers.length, 'change was', 'changes were')} made, and ${many(rest.length, 'was', 'were')} not. ${refused[0].error.message.replace('Nothing was changed,', 'That is')}`);
  }

  const is_read = useSettled(shown.questions, READING_MS) === shown.questions;
  const value_of = (given) => (typeof given === 'function' ? given(dry_runs) : given);
  const is_risky = dry_runs.some((dry_run) => dry_run.messages_lost > 0 || (!live && dry_run.warnings.length > 0));
  const preview = requests.length > 0 && (live ? shown.trials?.length !== 0 : is_current) && html`<${DryRuns} trials=${shown.trials} is_old=${!is_current} more=${more} />`;
  return html`
    <${Form} send=${send} action=${value_of(action) + (is_risky && !live ? ' anyway' : '')} danger=${danger || is_risky} scrolls=${shown.questions}
      ready=${is_read && (live ? is_current && (dry_runs.length === 0 || value_of(ready)) : value_of(ready))}>
      ${children}${preview}${live && html`<${Problem} error=${wanted.problem} />`}
      ${takes_more !== undefined && dry_runs.some((dry_run) => dry_run.open_token)
        && html`<${Check} label="Also take the messages that arrive until I confirm" value=${takes_more} onChange=${take_more} />`}
    <//>`;
}

/** @type {(title: string, condition: Record<string, string>, form: any) => Promise<any[] | undefined>} */
const ask_if = (title, condition, form) => ask(title, html`<${Condition.Provider} value=${condition}>${form}<//>`);

/** @type {(title: string, form: any) => Promise<any[] | undefined>} Opens a form whose request replaces nothing. */
export const add = (title, form) => ask_if(title, { 'If-None-Match': '*' }, form);

/**
 * Opens a form with the present value of an object. Its request overwrites no later change.
 * @param {string} title
 * @param {string} path
 * @param {(old: any) => any} form
 * @returns {Promise<any[] | undefined>}
 */
export async function edit(title, path, form) {
  const here = location.hash;
  let etag = null;
  try {
    const old = await get(path, { headers: { Prefer: 'etag' }, exact: true, seen: (response) => { etag = response.headers.get('ETag'); } });
    // A proxy that compresses an answer marks its tag as weak.
    return here === location.hash ? ask_if(title, etag ? { 'If-Match': etag.replace(/^W\//, '') } : {}, form(old)) : undefined;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    changes.write(changes.read() + 1);
    failed(error.status === 404 ? 'It no longer exists.' : error.message);
    return undefined;
  }
}

/** @type {(title: string, action: string, request: Requests, danger?: boolean) => Promise<any[] | undefined>} Shows the dry run, and asks. */
export const confirm_change = (title, action, request, danger = true) => ask(title, html`<${Change} live action=${action} danger=${danger} request=${() => request} />`);

const acting = new Set();

/**
 * Makes a change with one click, unless its dry run warns.
 * @param {Requests} request
 * @returns {Promise<any[] | undefined>}
 */
export async function act(request) {
  const key = JSON.stringify(request);
  if (acting.has(key)) return undefined;   // a double click
  acting.add(key);
  try {
    const trials = await try_out([request].flat());
    const is_possible = answers_of(trials).length > 0;
    if (is_possible && trials.some(({ answer, error }) => error || answer.warnings.length + answer.messages_lost > 0))
      return await confirm_change('Please confirm', 'Continue', request, false);
    const { answers, refused } = is_possible ? await carry_out(trials) : { answers: [], refused: trials };
    if (refused.length > 0) failed(refused[0].error.message);
    return answers.length > 0 ? answers : undefined;
  } finally {
    acting.delete(key);
  }
}
