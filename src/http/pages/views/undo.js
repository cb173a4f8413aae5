// The purges and deletions whose messages are in the trash. The broker's record has the request that undoes each.
import { query } from '../js/api.js';
import { act } from '../js/change.js';
import { many } from '../js/format.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Name, Time } from '../js/parts.js';
import { link } from '../js/route.js';
import { messages_path } from './message_actions.js';

/** Each one takes a search of the trash. */
const REMOVALS_SHOWN = 10;

/** @param {{entry: any}} props An entry of the timeline. Most have nothing to undo. */
export const Undo = ({ entry }) => entry.new?.undo_request && html`<button class="small" onClick=${() => act(entry.new.undo_request)}>Undo</button>`;

/** @type {(entry: any) => string} Returns an entry's text without the command that its button stands for. */
export const without_command = (entry) => (entry.new?.undo_request ? entry.text.replace(`; to undo that, run: ${entry.new.undo}`, '') : entry.text);

/** @param {{entry: any}} props */
function Removal({ entry }) {
  const { filter } = entry.new.undo_request.body;
  const left = useLive(messages_path(entry.vhost, { ...filter, limit: 0 }), { every: false, patience_ms: 0 }).data?.matched.discarded;
  return left > 0 && html`
    <li class="progress"><span><${Time} at=${entry.time} /> <b><${Name}>${entry.user}<//></b> ${entry.action === 'purge' ? 'purged' : 'deleted'} <${Name}>${entry.name}<//>.
      ${' '}The trash has <a href=${link(['failures'], { ...filter, vhost: entry.vhost })}>${many(left, 'message')}</a> of that.</span><${Undo} entry=${entry} /></li>`;
}

/** @param {{vhost: string, queue?: string}} props */
export function Removals({ vhost, queue }) {
  const { data } = useLive(query('timeline', { type: 'change', kind: 'queue', vhost, name: queue, limit: 100 }), { every: false });
  const entries = data?.items.filter((entry) => entry.new?.undo_request).slice(0, REMOVALS_SHOWN) ?? [];
  return entries.length > 0 && html`<ul class="removals" aria-label="Purges and deletions">${entries.map((entry) => html`<${Removal} key=${entry.id} entry=${entry} />`)}</ul>`;
}
