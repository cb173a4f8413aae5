// The one list of messages, for the failures, a search and the tabs of a queue: causes, filter, counts, actions and pages.
import { changes } from '../js/api.js';
import { count, many } from '../js/format.js';
import { html, useEffect, useRef, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Empty, LeftOut, Name, Problem, Time } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { useStore } from '../js/use.js';
import { Causes, causes_path } from './causes.js';
import { Actions, ActionsOn, messages_path } from './message_actions.js';
import { FAILED, Filter, filter_of, sum_of } from './message_filter.js';
import { MessageTable } from './message_table.js';
import { Removals } from './undo.js';

/** A search reads messages from the disk, so it is not repeated unasked, and it takes as long as it needs. */
export const ONCE = { every: false, patience_ms: 0 };

/** The cursors of the latest list by their page, since the API only leads forward. They outlast a look at a message. */
let trail = { of: '', cursors: [] };

/** The retries that an open breaker holds back after their delay are ready, so a list of failures lacks them. */
function DueNote({ rows = [], filter, vhost }) {
  const due = rows.filter((row) => row.failed_due > 0 && row.id && (!filter.cause || [filter.cause].flat().includes(row.id)));
  const n = due.reduce((sum, row) => sum + row.failed_due, 0);
  const to = link(['failures'], { vhost, queue: filter.queue ?? filter.in_queue, state: 'ready', cause: [...new Set(due.map((row) => row.id))] });
  return n > 0 && html`<p class="lead"><a href=${to}>${many(n, 'retry is', 'retries are')} held back</a>: the delay is over, but a breaker is open. They are listed as ready.</p>`;
}

/** Names the planned jobs and discarded messages that match too, but that a list of failures leaves out. */
function HiddenNote({ vhost, filter, search }) {
  const states = ['planned', 'discarded'];
  const { data } = useLive(messages_path(vhost, { ...filter, state: states, limit: 0 }), ONCE);
  const to = (state) => link(['failures'], { ...search, state, cursor: '', page: '' });
  const found = states.filter((state) => data?.matched[state] > 0);
  const name = (state) => many(data.matched[state], state === 'planned' ? 'planned job' : 'discarded message');
  return found.length > 0 && html`<p class="quiet">This list leaves out ${found.map((state, i) => html`${i > 0 && ' and '}<a href=${to(state)}>${name(state)}</a>`)}.</p>`;
}

function Counts({ matched }) {
  const states = ['dead', 'ready', 'unacked', 'waiting', 'planned', 'dropped', 'discarded'].filter((state) => matched[state] > 0);
  const all = sum_of(matched);
  if (states.length === 1) return html`<b>${many(all, states[0] === 'dead' ? 'dead letter' : `${states[0]} message`)}</b>`;
  return html`<b>${many(all, 'message')}</b> ${states.map((state) => html`<span key=${state} class="state ${state}">${count(matched[state])} ${state}</span> `)}`;
}

/**
 * Lists the messages of `vhost` ("" for all) that match the filter in the address and the conditions `fixed`. `empty` is said
 * if there are none although the address sets no condition. `children` stand between the causes and the filter. `known` has the
 * counts without a filter, which spares the broker reading every message.
 */
export function MessageList({ vhost, fixed, with_causes = true, empty, group_by, known, children }) {
  const { search } = useStore(route);
  const own = filter_of(search);
  // A queue that the user names may be the one that holds the messages. The actions get the same filter as the list.
  const either = own.queue && !own.in_queue && !fixed?.queue && { queue: undefined, in_queue: own.queue };
  const filter = { state: own.id ? 'any' : FAILED, ...own, ...either, ...fixed };
  const is_filtered = Object.keys(own).length > 0;
  const skip_counts = Boolean(known) && !is_filtered;
  const size = { limit: 50, payload_bytes: own.text || own.body ? 16000 : 160, skip_counts };
  const first_page = messages_path(vhost, { ...filter, ...size });
  const target = messages_path(vhost, { ...filter, ...size, cursor: search.cursor });
  const [cancelled, cancel] = useState(null);
  const stopped = cancelled === target;
  const live = useLive(stopped ? null : target, { ...ONCE, every: filter.state === 'unacked' });   // A finished job must not seem to run on.
  const counts = useLive(search.cursor && !stopped && !skip_counts ? messages_path(vhost, { ...filter, limit: 0 }) : null, ONCE);   // Only a first page has them.
  const has_waiting = [filter.state].flat().includes('waiting');
  const causes_at = with_causes || has_waiting ? causes_path(vhost, filter) : null;
  const causes = useLive(causes_at);
  const [picked, pick] = useState(new Set());
  const changed = useStore(changes);
  useEffect(() => { pick(new Set()); cancel(null); }, [target, changed]);

  const page = search.cursor ? Math.max(2, Number(search.page) || 2) : 1;
  if (trail.of !== first_page) trail = { of: first_page, cursors: [] };
  trail.cursors[page] = search.cursor ?? '';
  const turn = (to, cursor) => {
    search_for({ cursor, page: to > 1 ? to : '' });
    document.querySelector('.message-list').scrollIntoView();
  };
  const change = (conditions) => search_for({ ...conditions, cursor: '', page: '' }, true);
  const again = () => changes.write(changed + 1);

  const busy = !stopped && (live.busy || counts.busy);
  const error = !busy && !stopped && (live.error ?? (search.cursor && counts.error));
  const data = stopped || error ? null : live.data;
  const matched = data && !busy && (skip_counts ? known : (search.cursor ? counts.data : data).matched);
  const any = matched && sum_of(matched) > 0;
  const selection = (data?.items ?? []).filter((m) => picked.has(m.id));
  const names = useRef(Object.create(null)).current;   // of the chosen causes, also after their last message is gone
  for (const id of [own.cause ?? []].flat()) {
    names[id] ??= causes.data?.causes.find((c) => c.id === id)?.cause ?? data?.items.find((m) => m.cause_id === id)?.cause;
  }
  const is_past_end = matched && search.cursor && data.items.length === 0 && !data.next;
  useEffect(() => { if (is_past_end) change({}); }, [is_past_end]);
  const is_empty = matched && !any && !is_filtered && data.problems.length === 0;
  useEffect(() => { if (is_empty) live.again(); }, [causes.data?.waiting, causes.data?.dead, causes.data?.dropped]);   // The first failure shows by itself.
  const due = has_waiting && html`<${DueNote} rows=${causes.data?.causes} filter=${filter} vhost=${vhost} />`;
  const hidden = matched && filter.state === FAILED && html`<${HiddenNote} vhost=${vhost} filter=${filter} search=${search} />`;
  if (is_empty) {
    return html`${due}<${Empty}>${empty} <button class="plain" onClick=${again}>Refresh</button><//>${hidden}`;
  }
  return html`
    ${with_causes && causes.data && causes.path === causes_at && html`<${Causes} rows=${causes.data.causes} filter=${filter} />`}
    ${due}${children}
    ${[filter.state].flat().includes('discarded') && html`<${Removals} vhost=${vhost} queue=${filter.queue ?? filter.in_queue} />`}
    <section class="message-list" aria-label="Matching messages">
      <${Filter} values=${own} change=${change} hidden=${Object.keys(fixed ?? {})} state=${filter.state} names=${names} />
      <${Problem} error=${error} again=${error?.status !== 400 && again} />
      <${LeftOut} of=${data} />
      <div class="list-head ${selection.length ? 'picking' : ''}">
        <p class="counts" role="status">
          ${busy && html`<span class="quiet" aria-busy="true">Searching …</span> <button class="plain" onClick=${() => cancel(target)}>Cancel</button>`}
          ${stopped && html`<span>The search was cancelled.</span> <button class="plain" onClick=${again}>Search again</button>`}
          ${matched && (selection.length ? html`<b>${count(selection.length)} selected</b> <button class="plain" onClick=${() => pick(new Set())}>Clear selection</button>`
            : html`${(any || !data.hidden) && html`<${Counts} matched=${matched} />`} <span class="quiet">at <${Time} at=${live.at} /> <button class="plain" onClick=${again}>Refresh</button></span>`)}
        </p>
        ${any && (selection.length
          ? html`<${ActionsOn} messages=${selection} what="the selection" />`
          : html`<${Actions} vhost=${vhost} filter=${filter} matched=${matched} what="all that match" />`)}
      </div>
      ${matched && !any && html`<${Empty}>No message${data.hidden > 0 && ' that you may read'} matches${vhost && html` in vhost <${Name}>${vhost}<//>`}.
        ${own.text && ' A search heeds upper and lower case, and takes a number as a whole. Acknowledged messages are gone.'}
        ${filter.state === FAILED && html` <a href=${link(['failures'], { ...search, state: 'any' })}>Search all states</a>`}<//>`}
      ${hidden}
      ${data && html`<${MessageTable} key=${live.path} messages=${data.items} vhost=${vhost} filter=${filter} fixed=${fixed} group_by=${group_by} busy=${busy} selected=${picked} onSelect=${pick} />`}
      ${(data?.next || page > 1) && html`<nav class="pager" aria-label="Pages of messages">
        <button aria-label="First page" disabled=${page === 1} onClick=${() => turn(1, '')}>«</button>
        <button aria-label="Previous page" disabled=${page !== 2 && !trail.cursors[page - 1]} onClick=${() => turn(page - 1, trail.cursors[page - 1])}>‹</button>
        <span>page ${count(page)}</span>
        <button aria-label="Next page" disabled=${busy || !data?.next} onClick=${() => turn(page + 1, data.next)}>›</button>
        <span class="quiet">${{ ready: 'The newest come first.', unacked: '', dead: 'The newest come first.', dropped: 'The newest come first.', discarded: 'The newest come first.', waiting: 'The next due come first.', planned: 'The next due come first.' }[filter.state]
          ?? `The newest dead letters come first, and ${matched?.dropped > 0 ? 'dropped' : 'waiting'} messages last.`}</span>
      </nav>`}
    </section>`;
}
