// Where we are: the part of the address behind the #, for example #/queues/%2F/orders?tab=waiting. So back, forward,
// reload and a link that is passed on show the same.
import { store } from './lib.js';

function parse() {
  const text = location.hash.replace(/^#\/?/, '');
  const [way, search = ''] = text.split(/\?(.*)/s);
  const decode = (part) => {
    try { return decodeURIComponent(part); } catch { return part; }
  };
  const given = new URLSearchParams(search);
  const value_of = (key) => (given.getAll(key).length > 1 ? given.getAll(key) : given.get(key));
  return { parts: way === '' ? [] : way.split('/').map(decode), search: Object.fromEntries([...given.keys()].map((key) => [key, value_of(key)])) };
}

export const route = store(parse());
addEventListener('hashchange', () => route.write(parse()));

/** Returns "?a=1&b=2", or "". Empty values are left out, and a list repeats its key. */
export function query_text(parameters) {
  const pairs = Object.entries(parameters).flatMap(([key, value]) => [value].flat().map((one) => [key, one]))
    .filter(([, v]) => v !== undefined && v !== null && v !== '' && v !== false);
  return pairs.length ? '?' + new URLSearchParams(pairs) : '';
}

/** link(['queues', vhost, name], {tab: 'waiting'}) -> "#/queues/...". */
export const link = (parts, search = {}) => '#/' + parts.map(encodeURIComponent).join('/') + query_text(search);

export function go(parts, search) {
  location.hash = link(parts, search);
}

/** Other parameters at the same place. `replace`: no new entry in the history, for what changes with each key. */
export function search_for(changes, replace = false) {
  const here = route.read();
  const next = link(here.parts, { ...here.search, ...changes });
  if (next === location.hash) return;
  if (replace) {
    history.replaceState(history.state, '', next);
    route.write(parse());
  } else {
    location.hash = next;
  }
}
