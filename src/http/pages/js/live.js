// What is shown follows the broker: a path is read again every few seconds while it is shown and the tab is looked at.
import { changes, get } from './api.js';
import { keep, store, useState } from './lib.js';
import { useRepeated, useStore } from './use.js';

const kept = Number(keep.get(localStorage, 'refresh'));
/** Seconds between two looks; 0: only when asked. */
export const refresh = store([0, 2, 5, 30].includes(kept) && keep.get(localStorage, 'refresh') !== null ? kept : 2);
refresh.watch((seconds) => keep.set(localStorage, 'refresh', String(seconds)));

/** The vhost that everything is narrowed to; "": all. */
export const scope = store(keep.get(sessionStorage, 'vhost') ?? '');
scope.watch((vhost) => keep.set(sessionStorage, 'vhost', vhost));

/** The vhosts that the user may see, as {name, has_permissions}. */
export const vhosts = store([]);
/** The vhost in which a form starts: the chosen one, or else one in which the user has permissions. */
export function own_vhost() {
  const own = vhosts.read().filter((v) => v.has_permissions).map((v) => v.name);
  return scope.read() || (own.includes('/') ? '/' : own[0] ?? vhosts.read()[0]?.name ?? '/');
}

/** The latest answers of these paths, whichever page has asked, so that the menu agrees with the page. */
export const latest = { attention: store(null), failures: store(null) };

/** After a slow answer a path is read less often, so that an open page does not keep the broker busy. */
const PAUSE_FACTOR = 3;
const PAUSE_MAX_MS = 15000;

/**
 * {data, error, at, path, busy, again()} of a GET; `path` null: nothing is read. While a new path is on its way the old data
 * stays, and after an error too: `error` tells that it is old. `busy` is true until a new path or again() has its answer. With
 * every: false it is read only once and after each change, and `least_s` is the shortest pause.
 */
export function useLive(path, { every = true, least_s = 0, headers = {}, patience_ms = undefined } = {}) {
  const seconds = useStore(refresh);
  const changed = useStore(changes);
  const [state, set] = useState({ data: null, error: null, at: 0, path: null });
  const [asked, ask] = useState(0);
  const source = JSON.stringify([path, headers]);
  useRepeated(async (signal) => {
    if (path === null) return 0;
    const began = performance.now();
    const { data = null, error = null } = await get(path, { signal, headers, patience_ms }).then((data) => ({ data }), (error) => ({ error }));
    if (signal.aborted) return 0;
    if (!error) latest[path]?.write(data);
    set((old) => (error ? { ...old, data: old.source === source ? old.data : null, error, path, source, asked } : { data, error, at: Date.now(), path, source, asked }));
    const rest_ms = error ? 0 : Math.min(PAUSE_FACTOR * (performance.now() - began), PAUSE_MAX_MS);
    return every && seconds > 0 ? Math.max(seconds * 1000, least_s * 1000, rest_ms) : 0;
  }, [source, every, seconds, asked, changed]);
  return { ...state, busy: path !== null && (state.path !== path || state.asked !== asked), again: () => ask((n) => n + 1) };
}
