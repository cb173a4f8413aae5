// Looking into a stream. Where it begins and its filter are in the address.
import { changes, look, path } from '../js/api.js';
import { count, parse_exactly } from '../js/format.js';
import { html, useState } from '../js/lib.js';
import { Empty, Problem } from '../js/parts.js';
import { route, search_for } from '../js/route.js';
import { useStore, useWork } from '../js/use.js';
import { Condition, Filter, STORED_HIDDEN, filter_of } from '../views/message_filter.js';
import { MessageTable } from '../views/message_table.js';
import { POINT_HINT, point_of } from './point.js';

const PAGE_SIZE = 20;
export const NEWEST = `-${PAGE_SIZE}`;

const page_of = async (response) => ({ messages: parse_exactly(await response.text()),
  next: Number(response.headers.get('Tarry-Next-Offset')), at_end: response.headers.get('Tarry-At-End') === 'true' });

/** Shows the pages as they come, until they have enough messages: a search may return empty ones. */
async function read_pages(target, asked, signal, show) {
  for (let found = [], offset = asked.offset; ;) {
    const page = await look(target, { ...asked, offset, count: PAGE_SIZE - found.length, truncate: 50000 }, { signal, read: page_of });
    [found, offset] = [[...found, ...page.messages], page.next];
    const busy = !page.at_end && found.length < PAGE_SIZE;
    show({ ...page, messages: found, busy });
    if (!busy) return;
  }
}

export function StreamMessages({ q, replay }) {
  const { from = '', ...filter } = filter_of(useStore(route).search);
  const [page, show] = useState({ messages: [], busy: true });
  const [asked, ask_again] = useState(0);
  const changed = useStore(changes);
  useWork((signal) => {
    const show_if_wanted = (result) => { if (!signal.aborted) show(result); };
    show({ messages: [], busy: true });
    read_pages(path`queues/${q.vhost}/${q.name}/stream`, { offset: point_of(from), filter }, signal, show_if_wanted)
      .catch((error) => show_if_wanted({ messages: [], error }));
  }, [q.vhost, q.name, from, JSON.stringify(filter), asked, changed]);
  const begin_at = (point) => (point === from ? ask_again(asked + 1) : search_for({ from: point }));
  return html`
    <div class="columns conditions">
      <${Condition} label="From" placeholder="first" hint=${POINT_HINT} value=${from} onChange=${begin_at} />
      <${Filter} values=${filter} change=${search_for} brief hidden=${STORED_HIDDEN} state="dead" />
    </div>
    <div class="toolbar">
      <button onClick=${() => begin_at('')}>Oldest</button><button onClick=${() => begin_at(NEWEST)}>Newest</button>
      <button disabled=${page.busy || page.error || page.at_end} onClick=${() => begin_at(String(page.next))}>Next page</button>
      <button onClick=${() => replay({ from, filter })}>Replay from here …</button>
    </div>
    <${Problem} error=${page.error} />
    <${MessageTable} messages=${page.messages} filter=${filter} />
    ${page.busy && html`<p class="quiet loading" role="status">Searching${page.next ? ` at offset ${count(page.next)}` : ''} …</p>`}
    ${page.at_end && html`<${Empty}>${page.messages.length > 0 ? 'This is the end of the stream.' : 'No message was found from here to the end of the stream.'}<//>`}`;
}
