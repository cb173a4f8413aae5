// The broker's log, as it is written.
import { get, query } from '../js/api.js';
import { Check, Select } from '../js/form.js';
import { clock, many, utc } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html, useLayoutEffect, useMemo, useRef, useState } from '../js/lib.js';
import { refresh } from '../js/live.js';
import { Empty, Problem } from '../js/parts.js';
import { useRepeated, useStore } from '../js/use.js';

const LEVELS = ['trace', 'debug', 'info', 'warning', 'error', 'critical'];
const KEPT = 2000;

/** {lines, error}: the last lines of at least this level, and those that come; only what is new is asked for. */
function useTail(level) {
  const follows = useStore(refresh) > 0;
  const [state, set] = useState({ lines: null, error: null });
  const tail = useMemo(() => ({ last: 0, lines: [] }), [level, follows]);
  useRepeated(async (signal) => {
    const found = await get(query('logs', { level, after: tail.last, count: tail.last ? KEPT : 500 }), { signal }).catch((error) => ({ error }));
    if (signal.aborted) return 0;
    // A number that is lower than ours means that the broker has begun anew.
    if (!found.error) Object.assign(tail, found.last < tail.last ? { last: 0, lines: [] } : { last: found.last, lines: [...tail.lines, ...found.lines].slice(-KEPT) });
    set({ lines: found.error && tail.lines.length === 0 ? null : tail.lines, error: found.error ?? null });
    return follows ? 1000 : 0;
  }, [tail]);
  return state;
}

export function Logs() {
  const [level, set_level] = useState('info');
  const [text, set_text] = useState('');
  const [category, set_category] = useState('');
  const [follow, set_follow] = useState(true);
  const frame = useRef(null);
  const { lines, error } = useTail(level);
  const categories = [...new Set((lines ?? []).map((l) => l.category))].sort();
  const shown = (lines ?? []).filter((l) => (category === '' || l.category === category) &&
    (text === '' || l.text.toLowerCase().includes(text.toLowerCase())));
  useLayoutEffect(() => {
    if (follow && frame.current) frame.current.scrollTop = frame.current.scrollHeight;
  }, [shown.length, shown[shown.length - 1]?.number, follow]);
  return html`
    <${Title}>Logs<//>
    <div class="toolbar">
      <div class="filter"><input type="search" data-filter aria-label="Filter lines" placeholder="Filter lines  ( / )" value=${text} onInput=${(e) => set_text(e.target.value)} /></div>
      <${Select} aria-label="Minimum level" value=${level} onChange=${set_level} options=${LEVELS.map((l) => [l, l === 'critical' ? l : `${l} and above`])} />
      <${Select} aria-label="Category" value=${category} onChange=${set_category} options=${[['', 'all categories'], ...categories]} />
      <${Check} label="follow new lines" value=${follow} onChange=${set_follow} />
      <span class="spring" /><span class="quiet">${many(shown.length, 'line')}</span>
    </div>
    <${Problem} error=${error} stale=${lines !== null} />
    ${lines === null ? !error && html`<p class="quiet loading" aria-busy="true">Loading …</p>`
      : shown.length === 0 ? html`<${Empty}>No recent log lines match the level and filter. The log_level setting controls what the broker logs.<//>`
      : html`<div class="log" ref=${frame} tabindex="0" role="log" aria-label="Log" onScroll=${(e) => {
          const at_end = e.target.scrollHeight - e.target.scrollTop - e.target.clientHeight < 24;
          if (follow && !at_end) set_follow(false);
        }}>
        ${shown.map((l) => html`<div key=${l.number} class="line ${l.level}"><span class="when" title=${utc(l.at)}>${clock(l.at)}</span> <span class="level">${l.level}</span> <span class="category">${l.category}</span> <span class="text">${l.text}</span></div>`)}
      </div>`}`;
}
