// What is shown follows the broker: a path is read again every few seconds while it is shown and the tab is looked at.
import { changes, get } from './api.js';
import { keep, store, useCallback, useEffect, useRef, useState } from './lib.js';
import { useStore } from './use.js';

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
  const extra = useRef(headers);
  extra.current = headers;
  const extra_text = JSON.stringify(headers);

  useEffect(() => {
    if (path === null) return undefined;
    let ended = false;
    let timer = 0;
    const controller = new AbortController();
    let took_ms = 0;
    async function look() {
      const began = performance.now();
      try {
        const data = await get(path, { signal: controller.signal, headers: extra.current, patience_ms });
        took_ms = performance.now() - began;
        if (!ended) latest[path]?.write(data);
        if (!ended) set({ data, error: null, at: Date.now(), path, asked });
      } catch (error) {
        if (!ended && error.name !== 'AbortError') {
          set((old) => ({ ...old, data: old.path === path ? old.data : null, error, path, asked }));
        }
      }
      wait();
    }
    function wait() {
      if (ended || !every || seconds === 0) return;
      timer = setTimeout(() => (document.hidden ? wait() : look()), Math.max(seconds * 1000, least_s * 1000, Math.min(PAUSE_FACTOR * took_ms, PAUSE_MAX_MS)));
    }
    look();
    return () => {
      ended = true;
      clearTimeout(timer);
      controller.abort();
    };
  }, [path, extra_text, every, seconds, asked, changed]);

  const again = useCallback(() => ask((n) => n + 1), []);
  return { ...state, busy: path !== null && (state.path !== path || state.asked !== asked), again };
}
