// Hooks over what lib.js has.
import { store, useEffect, useState } from './lib.js';

export function useStore(from) {
  const [value, set] = useState(from.read());
  useEffect(() => {
    set(from.read());   // it may have changed between the first drawing and now
    return from.watch((next) => set(() => next));
  }, [from]);
  return value;
}

const media = matchMedia('(max-width: 760px)');
const narrow = store(media.matches);
media.addEventListener('change', () => narrow.write(media.matches));
/** True below the width at which tables become lists and the menu folds. The same number is in base.css. */
export const useNarrow = () => useStore(narrow);

/** Calls `work(signal)` whenever `inputs` change, and aborts the signal of the call before. */
export const useWork = (work, inputs) => useEffect(() => {
  const outdated = new AbortController();
  work(outdated.signal);
  return () => outdated.abort();
}, inputs);

/** The same, again and again while the tab is looked at. `look` returns the pause until the next time in ms, or 0 to end. */
export const useRepeated = (look, inputs) => useWork(async (signal) => {
  for (let pause_ms = await look(signal); pause_ms > 0;) {
    await new Promise((go) => { setTimeout(go, pause_ms); });
    if (signal.aborted) return;
    if (!document.hidden) pause_ms = await look(signal);
  }
}, inputs);

/** A signal that is aborted when the component goes. */
export function useLeaving() {
  const [leaving] = useState(() => new AbortController());
  useEffect(() => () => leaving.abort(), []);
  return leaving.signal;
}

const second = store(Date.now());
setInterval(() => { if (!document.hidden) second.write(Date.now()); }, 1000);

/** Now, in ms; draws again every second. For what counts down. */
export const useNow = () => useStore(second);

/** `value`, once it has not changed for `ms`. */
export function useSettled(value, ms) {
  const [settled, set] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => set(value), ms);
    return () => clearTimeout(timer);
  }, [value, ms]);
  return settled;
}
