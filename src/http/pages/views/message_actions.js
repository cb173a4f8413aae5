// What one may do with the messages that match a filter. Nothing happens before a dry run has said what follows.
import { get, path, post, query } from '../js/api.js';
import { Form, ask, done, failed, save_file } from '../js/dialog.js';
import { bytes, count, many, visible } from '../js/format.js';
import { Check, Choice, Text, useForm } from '../js/form.js';
import { html, useEffect, useRef, useState } from '../js/lib.js';
import { Name } from '../js/parts.js';
import { FAILED, failed_states, sum_of } from './message_filter.js';
import { DryRun, Redrive, useDryRun } from './redrive.js';

/** The browser holds an export until it is complete, so it has a limit. */
const EXPORT_BYTES_MAX = 512 * 1024 * 1024;

/** The path that lists messages. A `vhost` of "" means all. */
export const messages_path = (vhost, parameters) => query(vhost ? path`messages/${vhost}` : 'messages', parameters);

const ACTIONS = {
  retry: { verb: 'Retry', past: 'sent back for another attempt' },
  postpone: { verb: 'Postpone', past: 'postponed', only_waiting: true },
  'dead-letter': { verb: 'Dead-letter', past: 'dead-lettered', only_waiting: true },
  drop: { verb: 'Erase', past: 'erased', danger: true },
};

/** Messages in these states return only by a redrive. */
const GIVEN_UP = ['dead', 'dropped'];

/** An action takes messages in these states only by their ids or their state. */
const NOT_FAILED = ['planned', 'discarded'];
const named_states = (filter, matched, states = NOT_FAILED) => states.filter((state) => matched[state] > 0 && (filter.id || [filter.state].flat().includes(state)));

function verb_of(action, matched) {
  if (action !== 'retry' || sum_of(matched, FAILED) > 0) return ACTIONS[action].verb;
  return matched.discarded > 0 ? 'Restore' : 'Send';
}

/** An action covers one vhost, so with all vhosts shown it runs in each that may have matches. */
async function vhosts_of(vhost, states, signal) {
  if (!vhost && states.some((state) => NOT_FAILED.includes(state))) return (await get('vhosts', { signal })).map((row) => row.name);
  return vhost ? [vhost] : [...new Set((await get('failures', { signal })).causes.map((row) => row.vhost))];
}

function Action({ close, action, vhost, filter, matched }) {
  const [verb, { danger }] = [verb_of(action, matched), ACTIONS[action]];
  const [v, change] = useForm({ rate: '', fresh: matched.waiting === 0, delay: '30m' });
  const is_mixed = matched.waiting > 0 && sum_of(matched, GIVEN_UP) > 0;
  // The dry run and the action name the same states, and the trash only if the list has shown that it matches.
  const taken = { ...filter, state: failed_states(filter).filter((state) => state !== 'dropped' || matched.dropped > 0).concat(named_states(filter, matched)) };
  if (taken.state.join() === 'dropped') taken.state = ['dropped_only'];   // Alone, that state is the whole trash.
  const options = action === 'postpone' ? { delay: v.delay } : action !== 'retry' ? {}
    : { rate: v.rate.trim() || undefined, reset_budget: is_mixed && !v.fresh ? undefined : v.fresh };
  const route_in = (name) => path`messages/${name}/${action}`;
  const dry = useDryRun(options, async (signal) => {
    const answers = [];
    for (const name of await vhosts_of(vhost, taken.state, signal)) {
      try {
        answers.push({ vhost: name, ...await post(route_in(name), { filter: taken, ...options, dry_run: true }, { signal }) });
      } catch (error) {
        if (vhost || error.status !== 403) throw error;   // The list of vhosts may have some that the user cannot enter.
      }
    }
    return answers.filter((a) => answers.length === 1 || sum_of(a.matched) + a.problems.length > 0);   // A summary says why none is taken.
  });
  const n = (dry.data ?? []).reduce((sum, a) => sum + sum_of(a.matched), 0);
  async function send() {
    const answers = [];
    for (const counted of dry.data) {   // A refusal in one vhost must not hide what was done in the others.
      answers.push(await post(route_in(counted.vhost), { filter: { ...taken, failed_before: counted.at }, ...options })
        .catch((error) => ({ affected: 0, redrives: [], problems: [error.message] })));
    }
    return answers;
  }
  return html`
    <${Form} close=${close} action=${n > 0 ? `${verb} ${many(n, 'message')}` : verb} danger=${danger} send=${send} ready=${dry.ready && n > 0}>
      <${DryRun} dry=${dry}>${(answers) => (answers.length === 0 ? html`<p>No message matches.</p>` : answers.map((a) => html`
        <p key=${a.vhost}>${answers.length > 1 && html`<b>Vhost <${Name}>${a.vhost}<//>: </b>`}${a.summary}</p>
        ${a.problems.map((text) => html`<p key=${text} class="caution">${visible(text)}</p>`)}`))}<//>
      ${ACTIONS[action].only_waiting && is_mixed && html`<p class="quiet">This takes only waiting messages. The others stay as they are.</p>`}
      ${action === 'retry' && html`
        <${Text} label="Rate" placeholder="no limit" value=${v.rate} onChange=${(rate) => change({ rate })}
          hint="Messages per second, or such as 100/m. A limit spares a service that has only just recovered.${dry.data?.length > 1 ? ' It applies to each vhost.' : ''}" />
        ${verb !== 'Send' && html`<${Check} label=${is_mixed ? 'Give the waiting messages a fresh budget too' : 'Give a fresh budget of attempts'}
          value=${v.fresh} onChange=${(fresh) => change({ fresh })} />`}`}
      ${action === 'postpone' && html`<${Text} label="Postpone for" hint="A duration such as 30m or 2h." required value=${v.delay} onChange=${(delay) => change({ delay })} />`}
    <//>`;
}

function Export({ close, vhost, filter, matched }) {
  const [format, set_format] = useState('csv');
  const [size, set_size] = useState(null);
  const leaving = useRef(new AbortController()).current;
  useEffect(() => () => leaving.abort(), []);
  // The pages send the login themselves, so a plain link cannot fetch this. The pieces go into a blob and never become a string.
  function read(response) {
    let received = 0;
    return new Response(response.body.pipeThrough(new TransformStream({ transform(piece, out) {
      set_size(received += piece.length);
      if (received > EXPORT_BYTES_MAX) throw new Error('too large');
      out.enqueue(piece);
    } }))).blob().catch(() => {
      throw new Error(received > EXPORT_BYTES_MAX ? `The export is larger than ${bytes(EXPORT_BYTES_MAX)}. Narrow the filter, or use tarrymqctl.`
        : 'The export broke off, so nothing was saved.');
    });
  }
  async function send() {
    const blob = await get(messages_path(vhost, { ...filter, format }), { patience_ms: 0, signal: leaving.signal, read });
    save_file(blob, `tarrymq-messages-${new Date().toISOString().slice(0, 10)}.${format}`);
  }
  return html`
    <${Form} close=${close} action="Export" send=${send}>
      <div class="dry-run"><p>${many(sum_of(matched), 'message matches', 'messages match')}. An export changes nothing.</p></div>
      <${Choice} label="Format" value=${format} onChange=${set_format} options=${[['csv', 'CSV, for a spreadsheet'], ['jsonl', 'JSON lines, for a program']]}
        hint=${format === 'csv' ? 'Each row has the error and the first 24,000 bytes of the payload.' : 'Each line has the properties, the history and up to 8 MiB of the payload.'} />
      ${size !== null && html`<p class="quiet">${bytes(size)} received</p>`}
    <//>`;
}

/**
 * The buttons for the messages that match `filter`, of which `matched` has the counts. `what` names them in a dialog's title.
 * `changed` gets the ids of the redrives that an action has started.
 */
export function Actions({ vhost, filter, matched, stored_in = filter.stored_in, what, changed }) {
  const given = { vhost, filter, matched };
  async function act(action) {
    const verb = verb_of(action, matched);
    const past = { Send: 'sent', Restore: 'restored' }[verb] ?? ACTIONS[action].past;
    const answers = await ask(`${verb} ${what}`, (close) => html`<${Action} close=${close} action=${action} ...${given} />`);
    if (!answers) return;
    const [affected, refused] = ['affected', 'failed'].map((key) => answers.reduce((sum, a) => sum + (a[key] ?? 0), 0));
    const [redrives, problems] = ['redrives', 'problems'].map((key) => answers.flatMap((a) => a[key]));
    if (affected > 0 || problems.length === 0) done(`${many(affected, 'message')} ${past}.`);
    if (refused > 0 || problems.length > 0) failed(`${refused > 0 ? count(refused) : 'Some were'} not ${past}: ${problems.join('; ')}`);
    changed(redrives);
  }
  const movable = GIVEN_UP.filter((state) => matched[state] > 0);
  async function move() {
    const id = await ask(matched.dropped > 0 ? 'Move messages' : 'Move dead letters', (close) => html`<${Redrive} close=${close} vhost=${vhost} filter=${{ ...filter, stored_in, state: movable }} />`);
    if (id) changed([id]);
  }
  const states_for = (action) => (ACTIONS[action].only_waiting ? ['waiting', ...named_states(filter, matched, ['planned'])] : [...FAILED, ...named_states(filter, matched)]);
  const button = (action, kind = '') => sum_of(matched, states_for(action)) > 0
    && html`<button class=${kind} onClick=${() => act(action)}>${verb_of(action, matched)} …</button>`;
  return html`
    <div class="tools" role="group" aria-label="Actions on ${what}">
      ${button('retry', 'primary')}${button('postpone')}${button('dead-letter')}
      ${movable.length > 0 && html`<button onClick=${move} title="Send dead or dropped messages to another queue, or only some of them back">Move to …</button>`}
      ${button('drop', 'danger')}
      <button onClick=${() => ask(`Export ${what}`, (close) => html`<${Export} close=${close} ...${given} />`)}>Export …</button>
    </div>`;
}

/** The buttons for exactly these messages. */
export function ActionsOn({ messages, ...more }) {
  const [waiting, dead, dropped, planned, discarded] = [...FAILED, ...NOT_FAILED].map((state) => messages.filter((m) => m.state === state));
  const common = (some, key) => (some.every((m) => m[key] === some[0][key]) ? some[0]?.[key] : undefined);
  return html`<${Actions} ...${more} vhost=${common(messages, 'vhost') ?? ''} stored_in=${common([...dead, ...dropped], 'stored_in')} filter=${{ id: messages.map((m) => m.id) }}
    matched=${{ waiting: waiting.length, dead: dead.length, dropped: dropped.length, planned: planned.length, discarded: discarded.length,
      ready: messages.filter((m) => !FAILED.includes(m.state)).length - planned.length - discarded.length }} />`;
}
