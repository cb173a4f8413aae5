// What one may do with the messages that match a filter. Nothing happens before a dry run has said what follows.
import { get, path, query } from '../js/api.js';
import { Change, to_post } from '../js/change.js';
import { Form, ask, failed, save_file } from '../js/dialog.js';
import { bytes, many } from '../js/format.js';
import { Check, Choice, Text, useForm } from '../js/form.js';
import { html, useState } from '../js/lib.js';
import { FAILED, failed_states, sum_of } from './message_filter.js';
import { Redrive, counted_in, phrase, with_count } from './redrive.js';
import { useLeaving } from '../js/use.js';

/** The browser holds an export until it is complete, so it has a limit. */
const EXPORT_BYTES_MAX = 512 * 1024 * 1024;

/** The path that lists messages. A `vhost` of "" means all. */
export const messages_path = (vhost, parameters) => query(vhost ? path`messages/${vhost}` : 'messages', parameters);

const ACTIONS = {
  retry: { verb: 'Retry' },
  postpone: { verb: 'Postpone', only_waiting: true },
  'dead-letter': { verb: 'Dead-letter', only_waiting: true },
  drop: { verb: 'Erase', danger: true },
};

/** Messages in these states return only by a redrive. */
const GIVEN_UP = ['dead', 'dropped'];

/** An action takes messages in these states only by their ids or their state. */
const NOT_FAILED = ['planned', 'discarded'];
const named_states = (filter, matched, states = NOT_FAILED) => states.filter((state) => matched[state] > 0 && (filter.id || [filter.state].flat().includes(state)));

function verb_of(action, matched) {
  if (action !== 'retry' || sum_of(matched, FAILED) > 0) return ACTIONS[action].verb;
  return matched.discarded > 0 ? 'Restore' : 'Run now';
}

/** An action covers one vhost, so with all vhosts shown it runs in each that has matches. */
async function vhosts_of(vhost, filter) {
  if (vhost) return [vhost];
  const own = (await get('vhosts?columns=name,has_permissions')).filter((v) => v.has_permissions).map((v) => v.name);
  if (own.length < 2) return own;
  const failing = filter.state.some((state) => NOT_FAILED.includes(state)) ? null : (await get('failures')).causes.map((row) => row.vhost);
  const names = [];
  for (const name of own.filter((one) => failing?.includes(one) ?? true)) {
    if (sum_of((await get(messages_path(name, { ...filter, limit: 0 }), { patience_ms: 0 })).matched) > 0) names.push(name);
  }
  return names;
}

/** An action names the states that the list has shown, and the trash only if it has matches there. */
function taken_of(filter, matched) {
  const state = failed_states(filter).filter((one) => one !== 'dropped' || matched.dropped > 0).concat(named_states(filter, matched));
  return { ...filter, state: state.join() === 'dropped' ? ['dropped_only'] : state };   // Alone, that state is the whole trash.
}

function Action({ action, names, filter, matched }) {
  const verb = verb_of(action, matched);
  const [v, , field] = useForm({ rate: '', fresh: matched.waiting === 0, delay: '30m' });
  const is_mixed = matched.waiting > 0 && sum_of(matched, GIVEN_UP) > 0;
  const options = { postpone: { delay: v.delay }, retry: { rate: v.rate.trim() || undefined, reset_budget: is_mixed && !v.fresh ? undefined : v.fresh } }[action];
  return html`
    <${Change} live action=${with_count(verb)} danger=${ACTIONS[action].danger} ready=${counted_in}
      request=${() => names.map((name) => to_post(path`messages/${name}/${action}`, { filter, ...options }))}>
      ${action === 'retry' && html`
        <${Text} label="Rate" placeholder="no limit" ...${field('rate')}
          hint="Messages per second, or such as 100/m. A limit spares a service that has only just recovered.${names.length > 1 ? ' It applies to each vhost.' : ''}" />
        ${verb === 'Retry' && html`<${Check} label=${is_mixed ? 'Give the waiting messages a fresh budget too' : 'Give a fresh budget of attempts'}
          ...${field('fresh')} />`}`}
      ${action === 'postpone' && html`<${Text} label="Postpone for" hint="A duration such as 30m or 2h, counted from now." required ...${field('delay')} />`}
    <//>`;
}

function Export({ vhost, filter, matched }) {
  const [format, set_format] = useState('csv');
  const [size, set_size] = useState(null);
  const leaving = useLeaving();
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
    const blob = await get(messages_path(vhost, { ...filter, format }), { patience_ms: 0, signal: leaving, read });
    save_file(blob, `tarrymq-messages-${new Date().toISOString().slice(0, 10)}.${format}`);
  }
  return html`
    <${Form} action="Export" send=${send}>
      <div class="dry-run"><p>${many(sum_of(matched), 'message matches', 'messages match')}. An export changes nothing.</p></div>
      <${Choice} label="Format" value=${format} onChange=${set_format} options=${[['csv', 'CSV, for a spreadsheet'], ['jsonl', 'JSON lines, for a program']]}
        hint=${format === 'csv' ? 'Each row has the error and the first 24,000 bytes of the payload.' : 'Each line has the properties, the history and up to 8 MiB of the payload.'} />
      ${size !== null && html`<p class="quiet">${bytes(size)} received</p>`}
    <//>`;
}

/** The buttons for the messages that match `filter`, of which `matched` has the counts. `what` names them in a dialog's title. */
export function Actions({ vhost, filter, matched, stored_in = filter.stored_in, what }) {
  async function act(action) {
    const [here, taken] = [location.hash, taken_of(filter, matched)];
    const names = await vhosts_of(vhost, taken).catch((error) => failed(error.message));
    if (!names || here !== location.hash) return;
    if (names.length === 0) failed('No message matches any more.');
    else await ask(phrase(verb_of(action, matched), what), html`<${Action} action=${action} names=${names} filter=${taken} matched=${matched} />`);
  }
  const movable = GIVEN_UP.filter((state) => matched[state] > 0);
  const move = () => ask(matched.dropped > 0 ? 'Move messages' : 'Move dead letters', html`<${Redrive} vhost=${vhost} filter=${{ ...filter, stored_in, state: movable }} />`);
  const states_for = (action) => (ACTIONS[action].only_waiting ? ['waiting', ...named_states(filter, matched, ['planned'])] : [...FAILED, ...named_states(filter, matched)]);
  const button = (action, kind = '') => sum_of(matched, states_for(action)) > 0
    && html`<button class=${kind} onClick=${() => act(action)}>${verb_of(action, matched)} …</button>`;
  return html`
    <div class="tools" role="group" aria-label="Actions on ${what}">
      ${button('retry', 'primary')}${button('postpone')}${button('dead-letter')}
      ${movable.length > 0 && html`<button onClick=${move} title="Send dead or dropped messages to another queue, or only some of them back">Move to …</button>`}
      ${button('drop', 'danger')}
      <button onClick=${() => ask(`Export ${what}`, html`<${Export} vhost=${vhost} filter=${filter} matched=${matched} />`)}>Export …</button>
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
