// The one list of messages, for the failures, a search and the tabs of a queue: causes, filter, counts, actions and pages.
import { count, many, value_text, visible } from '../js/format.js';
import { html, useEffect, useRef, useState } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Ago, Countdown, Empty, Name, Problem, Time } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { Rows } from '../js/table.js';
import { useStore } from '../js/use.js';
import { Causes, causes_path } from './causes.js';
import { Actions, ActionsOn, messages_path } from './message_actions.js';
import { FAILED, Filter, filter_of, sum_of } from './message_filter.js';
import { RedriveProgress } from './redrive.js';

const PAGE = { limit: 50, payload_bytes: 160 };
/** A search reads messages from the disk, so it is not repeated unasked, and it takes as long as it needs. */
export const ONCE = { every: false, patience_ms: 0 };

/** The cursors of the latest list by their page, since the API only leads forward. They outlast a look at a message. */
let trail = { of: '', cursors: [] };

export const message_name = (m) => value_text(m.properties?.message_id || m.properties?.correlation_id || `Message ${m.id}`);

/** The line that says what went wrong. Of a stack trace, that is its exception. */
export const error_line = (m) => (m.last_error?.trim().includes('\n') ? m.attempts.findLast((a) => a.error)?.error : m.last_error) ?? m.cause;

export const State = ({ m }) => html`<span class="state ${m.halted ? 'halted' : m.state}">${m.halted ? 'halted' : m.state}</span>`;

/** Returns the key of a message's group, if it is in its properties. */
const group_of = (m, by) => (by.startsWith('header:') ? m.properties?.headers?.[by.slice('header:'.length)] : m.properties?.[by.replace('-', '_')]);

function columns_for(vhost, fixed, group_by = '') {
  const address = (m) => link(['failures', m.vhost, m.id], { find: m.properties?.message_id || m.properties?.correlation_id });
  const group = (m) => group_by && group_of(m, group_by) !== undefined && html`group <${Name}>${value_text(group_of(m, group_by))}<//> · `;
  return [
    { key: 'message', label: 'Message', cell: (m) => html`<div class="one-line"><${Name} to=${address(m)}>${message_name(m)}<//></div>
      <div class="below one-line">${group(m)}<span class="name mono">${m.payload_encoding === 'string' ? visible(m.payload) : 'binary payload'}</span></div>` },
    { key: 'where', label: 'Where', cell: (m) => html`
      <div class="where"><div><${State} m=${m} />${!fixed?.queue && html` <span class="quiet">in</span> <${Name}>${m.queue}<//>`}
        ${!vhost && m.vhost !== '/' && html` <span class="quiet">in vhost <${Name}>${m.vhost}<//></span>`}</div>
        <div class="below">${m.stored_in !== m.queue && !fixed?.stored_in && html`stored in <${Name}>${m.stored_in}<//>`}
          ${m.due_at && html`due <${Countdown} at=${m.due_at} />`}</div></div>` },
    { key: 'error', label: 'Last error', cell: (m) => (m.cause ? html`<div class="error-line name ${m.last_error ? '' : 'quiet'}">${visible(error_line(m))}</div>` : '') },
    { key: 'attempt', label: 'Attempts', num: true, title: 'Attempts that have failed',
      cell: (m) => (m.cause ? html`${count(m.attempt)}${m.last_attempt && html` <div class="below warn-text">one left</div>`}` : '') },
    { key: 'failed', label: 'Failed', num: true, cell: (m) => (m.failed_at ? html`<${Ago} at=${m.failed_at} /><div class="below at"><${Time} at=${m.failed_at} /></div>` : '') },
  ];
}

function Counts({ matched }) {
  const states = ['dead', 'ready', 'waiting', 'planned', 'dropped'].filter((state) => matched[state] > 0);
  const all = sum_of(matched);
  if (states.length === 1) return html`<b>${many(all, states[0] === 'dead' ? 'dead letter' : `${states[0]} message`)}</b>`;
  return html`<b>${many(all, 'message')}</b> ${states.map((state) => html`<span key=${state} class="state ${state}">${count(matched[state])} ${state}</span> `)}`;
}

/**
 * Lists the messages of `vhost` ("" for all) that match the filter in the address and the conditions `fixed`. `empty` is said
 * if there are none although the address sets no condition. `children` stand between the causes and the filter.
 */
export function MessageList({ vhost, fixed, with_causes = true, empty, group_by, changed, children }) {
  const { search } = useStore(route);
  const own = filter_of(search);
  const filter = { state: own.id ? 'any' : FAILED, ...own, ...fixed };
  const first_page = messages_path(vhost, { ...filter, ...PAGE });
  const target = messages_path(vhost, { ...filter, ...PAGE, cursor: search.cursor });
  const [cancelled, cancel] = useState(null);
  const stopped = cancelled === target;
  const live = useLive(stopped ? null : target, ONCE);
  const counts = useLive(search.cursor && !stopped ? messages_path(vhost, { ...filter, limit: 0 }) : null, ONCE);   // Only a first page has them.
  const causes_at = with_causes ? causes_path(vhost, filter) : null;
  const causes = useLive(causes_at);
  const [picked, pick] = useState(new Set());
  const [redrives, set_redrives] = useState([]);
  useEffect(() => { pick(new Set()); cancel(null); }, [target]);

  const page = search.cursor ? Math.max(2, Number(search.page) || 2) : 1;
  if (trail.of !== first_page) trail = { of: first_page, cursors: [] };
  trail.cursors[page] = search.cursor ?? '';
  const turn = (to, cursor) => {
    search_for({ cursor, page: to > 1 ? to : '' });
    document.querySelector('.message-list').scrollIntoView();
  };
  const change = (changes) => search_for({ ...changes, cursor: '', page: '' }, true);
  const again = () => { cancel(null); live.again(); counts.again(); causes.again(); };
  const after_action = (started = []) => { pick(new Set()); set_redrives((old) => [...old, ...started]); again(); changed?.(); };

  const busy = !stopped && (live.busy || counts.busy);
  const error = !busy && !stopped && (live.error ?? (search.cursor && counts.error));
  const data = stopped || error ? null : live.data;
  const matched = data && !busy && (search.cursor ? counts.data : data).matched;
  const any = matched && sum_of(matched) > 0;
  const selection = (data?.items ?? []).filter((m) => picked.has(m.id));
  const is_filtered = Object.keys(own).length > 0;
  const names = useRef(Object.create(null)).current;   // of the chosen causes, also after their last message is gone
  for (const id of [own.cause ?? []].flat()) {
    names[id] ??= causes.data?.causes.find((c) => c.id === id)?.cause ?? data?.items.find((m) => m.cause_id === id)?.cause;
  }
  const progress = html`<${RedriveProgress} ids=${redrives} ended=${after_action} />`;
  const is_past_end = matched && search.cursor && data.items.length === 0 && !data.next;
  useEffect(() => { if (is_past_end) change({}); }, [is_past_end]);
  const is_empty = matched && !any && !is_filtered && data.problems.length === 0;
  useEffect(() => { if (is_empty) live.again(); }, [causes.data?.waiting, causes.data?.dead, causes.data?.dropped]);   // The first failure shows by itself.
  if (is_empty) {
    return html`${progress}<${Empty}>${empty} <button class="plain" onClick=${again}>Refresh</button><//>`;
  }
  return html`
    ${progress}
    ${causes.data && causes.path === causes_at && html`<${Causes} rows=${causes.data.causes} filter=${filter} />`}
    ${children}
    <section class="message-list" aria-label="Matching messages">
      <${Filter} values=${own} change=${change} hidden=${Object.keys(fixed ?? {})} state=${filter.state} names=${names} />
      <${Problem} error=${error} again=${error?.status !== 400 && again} />
      ${data?.problems.map((text) => html`<p key=${text} class="caution">This list is incomplete: ${visible(text)}</p>`)}
      <div class="list-head ${selection.length ? 'picking' : ''}">
        <p class="counts" role="status">
          ${busy && html`<span class="quiet" aria-busy="true">Searching …</span> <button class="plain" onClick=${() => cancel(target)}>Cancel</button>`}
          ${stopped && html`<span>The search was cancelled.</span> <button class="plain" onClick=${again}>Search again</button>`}
          ${matched && (selection.length ? html`<b>${count(selection.length)} selected</b> <button class="plain" onClick=${() => pick(new Set())}>Clear selection</button>`
            : html`<${Counts} matched=${matched} /> <span class="quiet">at <${Time} at=${live.at} /> <button class="plain" onClick=${again}>Refresh</button></span>`)}
        </p>
        ${any && (selection.length
          ? html`<${ActionsOn} messages=${selection} what="the selection" changed=${after_action} />`
          : html`<${Actions} vhost=${vhost} filter=${filter} matched=${matched} what="all that match" changed=${after_action} />`)}
      </div>
      ${matched && !any && html`<${Empty}>No message matches${vhost && html` in vhost <${Name}>${vhost}<//>`}.
        ${own.text && ' A search heeds upper and lower case, and takes a number as a whole. Acknowledged messages are gone.'}<//>`}
      ${data?.items.length > 0 && html`<div class="found" inert=${busy}>
        <${Rows} label="Messages" columns=${columns_for(vhost, fixed, group_by)} rows=${data.items} row_key=${(m) => m.id} row_name=${(m) => visible(message_name(m))} selected=${picked} onSelect=${pick} /></div>`}
      ${(data?.next || page > 1) && html`<nav class="pager" aria-label="Pages of messages">
        <button aria-label="First page" disabled=${page === 1} onClick=${() => turn(1, '')}>«</button>
        <button aria-label="Previous page" disabled=${page !== 2 && !trail.cursors[page - 1]} onClick=${() => turn(page - 1, trail.cursors[page - 1])}>‹</button>
        <span>page ${count(page)}</span>
        <button aria-label="Next page" disabled=${busy || !data?.next} onClick=${() => turn(page + 1, data.next)}>›</button>
        <span class="quiet">${{ dead: 'The newest come first.', dropped: 'The newest come first.', waiting: 'The next due come first.', planned: 'The next due come first.' }[filter.state]
          ?? `The newest dead letters come first, and ${matched?.dropped > 0 ? 'dropped' : 'waiting'} messages last.`}</span>
      </nav>`}
    </section>`;
}
