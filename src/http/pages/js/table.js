// Lists: a toolbar (filter, pages) and a table; sorting, filtering and paging are the API's. What is chosen is in the
// address. On a narrow screen each row becomes a small list of name and value.
import { ApiError, query, vhost_header } from './api.js';
import { Check, Select } from './form.js';
import { count } from './format.js';
import { html, useEffect, useRef, useState } from './lib.js';
import { scope, useLive } from './live.js';
import { Count, Empty, Loaded, Name, Rate } from './parts.js';
import { search_for, route } from './route.js';
import { useNarrow, useSettled, useStore } from './use.js';

const PAGE_SIZES = ['25', '50', '100', '500'];
/** A table draws this many rows at first, because a browser needs seconds for tens of thousands. */
export const ROWS_AT_ONCE = 500;

export const VHOST_COLUMN = { key: 'vhost', label: 'Vhost', sort: 'vhost', cell: (row) => html`<${Name}>${row.vhost}<//>` };
export const count_column = (key, label, more) => ({ key, label, sort: key, num: true, cell: (row) => html`<${Count} of=${row[key]} />`, ...more });
/** `key` is a counter of message_stats. */
export const rate_column = (key, label, more) => ({ key, label, sort: `message_stats.${key}_details.rate`, num: true,
  cell: (row) => html`<${Rate} of=${row.message_stats?.[key + '_details']?.rate ?? 0} />`, ...more });

/** `actions(row)` returns each button as [label, function, is dangerous], or false. `subject(row)` names the row for a screen reader. */
export const buttons_column = (subject, actions) => ({ key: 'act', label: '', num: true, always: true, cell: (row) => html`<span class="acts">${
  (actions(row) || []).filter(Boolean).map(([label, run, danger], i) => html`
    <button key=${i} class="small ${danger ? 'danger' : ''}" aria-label="${label.replace(' …', '')} ${subject(row)}" onClick=${run}>${label}</button>`)}</span>` });

/**
 * columns: {key, label, cell(row), sort?: dotted path, num?: right-aligned, title?}; on a narrow screen wide? ones are
 * left out, and of the others zeros, but for always? ones. The first column is a row's heading. `selected`: a Set of keys, with `onSelect(set)`.
 * A column with has?(row) leaves the cells of other rows empty, and appears once a row has it or the table is sorted by it. It
 * then stays, so that the table does not jump. `state` gives a column the dot of that state.
 * `total` is the number of rows that exist, if the API has returned only the first of them.
 */
export function Rows({ label, columns, rows: given, total = given.length, row_key, row_name = row_key, sort, reverse, onSort, selected, onSelect }) {
  const [most, set_most] = useState(ROWS_AT_ONCE);
  const rows = given.slice(0, most);
  const narrow = useNarrow();
  const used = useRef(new Set()).current;
  const is_sorted_by = (c) => c.sort && c.sort === sort;
  for (const c of columns) if (!c.has || is_sorted_by(c) || rows.some(c.has)) used.add(c.key);
  const shown = columns.filter((c) => used.has(c.key) && (!narrow || !c.wide || is_sorted_by(c)));
  const label_of = (c) => (c.state ? html`<span class="state ${c.state}">${c.label}</span>` : c.label);
  const all = rows.length > 0 && selected !== undefined && rows.every((row) => selected.has(row_key(row)));
  const toggle = (keys, on) => {
    const next = new Set(selected);
    for (const key of keys) on ? next.add(key) : next.delete(key);
    onSelect(next);
  };
  return html`
    <div class="table-frame" tabindex="0" role="region" aria-label=${label}>
      <table class=${narrow ? 'rows narrow' : 'rows'} role="table" aria-label=${label}>
        <thead role="rowgroup"><tr role="row">
          ${selected && html`<th role="columnheader" class="pick"><input type="checkbox" aria-label="Select all rows on this page"
              checked=${all} onChange=${(e) => toggle(rows.map(row_key), e.target.checked)} /></th>`}
          ${shown.map((c) => html`
            <th key=${c.key} role="columnheader" class=${c.num ? 'num' : ''} title=${c.title} scope="col"
              aria-sort=${is_sorted_by(c) ? (reverse ? 'descending' : 'ascending') : undefined}>
              ${c.sort && onSort
                ? html`<button class="sort" onClick=${() => onSort(c.sort, sort === c.sort ? !reverse : Boolean(c.num))}>${label_of(c)}</button>`
                : label_of(c) || html`<span class="unseen">Actions</span>`}
            </th>`)}
        </tr></thead>
        <tbody role="rowgroup">
          ${rows.map((row) => html`
            <tr key=${row_key(row)} role="row" class=${selected?.has(row_key(row)) ? 'picked' : ''}>
              ${selected && html`<td role="cell" class="pick"><input type="checkbox" aria-label="Select ${row_name(row)}"
                  checked=${selected.has(row_key(row))} onChange=${(e) => toggle([row_key(row)], e.target.checked)} /></td>`}
              ${shown.map((c, i) => {
                const inside = !c.has || c.has(row) || is_sorted_by(c) ? c.cell(row) : '';
                if (narrow && inside === '') return null;
                return html`<td key=${c.key} role="cell" class="${c.num ? 'num' : ''} ${i === 0 ? 'heading' : ''} ${c.num && !c.always ? 'may-go' : ''}">
                  ${narrow && i > 0 && html`<span class="in-row" aria-hidden="true">${label_of(c)}</span>`}${inside}</td>`;
              })}
            </tr>`)}
        </tbody>
      </table>
    </div>
    ${rows.length < total && html`<p class="quiet">Showing the first ${count(rows.length)} of ${count(total)}.
      ${rows.length < given.length && html` <button class="plain" onClick=${() => set_most(most + ROWS_AT_ONCE)}>Show more</button>`}</p>`}`;
}

const Pager = ({ page, pages, filtered, total, size, change }) => html`
  <div class="pager">
    <span class="quiet">${filtered === total ? count(total) : `${count(filtered)} of ${count(total)}`}</span>
    ${pages > 1 && html`
      <button aria-label="First page" disabled=${page <= 1} onClick=${() => change({ page: '' })}>«</button>
      <button aria-label="Previous page" disabled=${page <= 1} onClick=${() => change({ page: page - 1 })}>‹</button>
      <span>page ${count(page)} of ${count(pages)}</span>
      <button aria-label="Next page" disabled=${page >= pages} onClick=${() => change({ page: page + 1 })}>›</button>
      <button aria-label="Last page" disabled=${page >= pages} onClick=${() => change({ page: pages })}>»</button>`}
    ${total > Number(PAGE_SIZES[0]) && html`
      <${Select} aria-label="Rows per page" value=${size} onChange=${(to) => change({ size: to, page: '' })} options=${PAGE_SIZES.map((n) => [n, `${n} per page`])} />`}
  </div>`;

/** The text that names must hold; it is in the address once one pauses. */
function Filter({ search, change, what }) {
  const [text, set_text] = useState(search.name ?? '');
  const settled = useSettled(text, 250);
  const sent = useRef(search.name ?? '');
  useEffect(() => {
    if (settled === sent.current) return;
    sent.current = settled;
    change({ name: settled, page: '' }, true);
  }, [settled]);
  useEffect(() => {   // back and forward change it from outside
    if ((search.name ?? '') !== sent.current) {
      sent.current = search.name ?? '';
      set_text(sent.current);
    }
  }, [search.name]);
  return html`
    <div class="filter">
      <input type="search" data-filter aria-label="Filter ${what}" placeholder="Filter ${what}  ( / )" value=${text}
        onInput=${(e) => set_text(e.target.value)} spellcheck=${false} autocomplete="off" />
      <${Check} label="regex" value=${search.regex === '1'} onChange=${(on) => change({ regex: on ? '1' : '', page: '' })} />
    </div>`;
}

/**
 * A list that the API pages. `fixed`: more parameters of the query. `orders` are
 * {sort, label} without a column. `empty` is a sentence, and `instead` replaces it. A `scoped` list follows the vhost of the top bar.
 */
export function List({ path, what, columns, row_key, row_name, sort: first_sort, reverse: first_reverse = false, fixed = {}, empty, tools,
  selected, onSelect, more_filters, scoped = false, orders = [], instead }) {
  const narrow = useNarrow();
  const { search } = useStore(route);
  const vhost = useStore(scope);
  const sort = search.sort ?? first_sort;
  const reverse = search.sort ? search.desc === '1' : first_reverse;
  const size = search.size ?? '50';
  const page = Math.max(1, Number(search.page) || 1);
  const names = { name: search.name, use_regex: search.name && search.regex === '1' };
  const live = useLive(query(path, { page, page_size: size, sort, sort_reverse: reverse, ...names, ...fixed }), { headers: vhost_header(scoped && vhost) });
  useEffect(() => {   // what was on this page is gone
    if (live.error instanceof ApiError && live.error.message.startsWith('page out of range')) change({ page: '' }, true);
  }, [live.error]);
  const change = search_for;
  const on_sort = (by, down) => change({ sort: by, desc: down ? '1' : '', page: '' });
  const sortable = [...orders, ...columns.filter((c) => c.sort)];
  const is_sortable = sortable.some((c) => c.sort === sort);

  const body = live.data;
  useEffect(() => {   // An action on the selection must not reach rows that are no longer shown.
    const shown = body?.items.map(row_key).filter((key) => selected?.has(key)) ?? [];
    if (shown.length < (selected?.size ?? 0)) onSelect(new Set(shown));
  }, [live.data, selected]);
  const busy = search.name || body?.total_count > 0;   // also when the filter is what is wrong
  return html`
    ${(busy || tools) && html`<div class="toolbar">
      ${busy && html`<${Filter} search=${search} change=${change} what=${what} />`}
      ${busy && more_filters}
      ${(narrow || orders.length > 0) && busy && sortable.length > 0 && html`
        <${Select} aria-label="Sort by" value=${is_sortable ? sort : ''} onChange=${(by) => on_sort(by, Boolean(sortable.find((c) => c.sort === by)?.num))}
          options=${[...is_sortable ? [] : [['', 'sort by …']], ...sortable.map((c) => [c.sort, `by ${c.label}`])]} />`}
      ${tools}
      <span class="spring" />
      ${busy && body && html`<${Pager} page=${body.page} pages=${body.page_count} filtered=${body.filtered_count}
          total=${body.total_count} size=${size} change=${change} />`}
    </div>`}
    <${Loaded} live=${live}>
      ${() => body.items.length === 0
        ? (!search.name && instead) || html`<${Empty}>${search.name ? html`No ${what} with "${search.name}" in the name. <button class="plain"
              onClick=${() => change({ name: '', page: '' })}>Show all</button>` : empty}<//>`
        : html`<${Rows} label=${what} columns=${columns} rows=${body.items} row_key=${row_key} row_name=${row_name} sort=${sort} reverse=${reverse}
            onSort=${on_sort} selected=${selected} onSelect=${onSelect} />`}
    <//>`;
}
