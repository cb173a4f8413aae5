// Keeps the user's place: the focus stays near the last action, and Back returns to where a page was left.
import { route } from './route.js';

const FOCUSABLE = ':is(a[href], button, input, select, textarea, summary):not(:disabled)';

/** @param {HTMLElement} element It gets the focus, also if it is no control, and the page does not scroll. */
function focus(element) {
  if (!element.matches(FOCUSABLE) && !element.hasAttribute('tabindex')) element.tabIndex = -1;
  element.focus({ preventScroll: true });
}

/** @returns {HTMLElement} */
const heading = () => document.querySelector('main h1') ?? document.querySelector('main');

export function skip_to_content() {
  scrollTo(0, 0);
  focus(heading());
}

/** @type {HTMLElement | null} What had the focus last, anywhere. */
let focused = null;
/** @type {[HTMLElement, number][]} What had it last in the page itself and all around that, each with the place of the one before. */
let trail = [];

addEventListener('focusin', () => {
  focused = /** @type {HTMLElement} */ (document.activeElement);
  if (focused.closest('dialog, .messages')) return;
  trail = [[focused, 0]];
  for (let inner = focused; inner.parentElement && inner.tagName !== 'MAIN'; inner = inner.parentElement)
    trail.push([inner.parentElement, [...inner.parentElement.children].indexOf(inner)]);
});

/** @type {(element: HTMLElement) => boolean} */
const is_usable = (element) => element.isConnected && !element.matches(':disabled');

/** A browser drops the focus with a row that was deleted, and the next Tab would begin at the top. */
function keep_focus() {
  const active = document.activeElement;
  if (!focused || is_usable(focused) || (active !== document.body && active !== focused) || document.querySelector('dialog[open]')) return;
  const [around, place] = trail.find(([element]) => is_usable(element)) ?? [];
  if (!document.querySelector('main')) return;
  if (!around?.closest('main, .top, .menu') || around.tagName === 'MAIN') return focus(heading());
  if (around === trail[0][0]) return focus(around);
  const parts = [...around.children];
  const controls = [...parts.slice(place), ...parts.slice(0, place).reverse()].map((part) => (part.matches(FOCUSABLE) ? part : part.querySelector(FOCUSABLE)));
  focus(/** @type {HTMLElement} */ (controls.find(Boolean)) ?? around);
}

/** @type {{top: number, link?: string} | null} Where a page was left. It is kept until the page has loaded that much. */
let wanted = history.state;
history.scrollRestoration = 'manual';

function remember() {
  if (!wanted) history.replaceState({ top: scrollY, link: document.activeElement?.closest('main a')?.getAttribute('href') }, '');
}

function return_to_place() {
  if (!wanted) return;
  scrollTo(0, wanted.top);
  const link = wanted.link && document.querySelector(`main a[href="${CSS.escape(wanted.link)}"]`);
  if (link) focus(/** @type {HTMLElement} */ (link));
}

let page = route.read().parts.join('/');
addEventListener('hashchange', () => {
  const before = page;
  page = route.read().parts.join('/');
  wanted = history.state;
  if (!wanted && page !== before) scrollTo(0, 0);
  return_to_place();
});
for (const name of ['wheel', 'keydown', 'pointerdown']) addEventListener(name, () => { wanted = null; }, { capture: true, passive: true });
for (const name of ['scrollend', 'click']) addEventListener(name, remember, true);

new MutationObserver(() => {
  keep_focus();
  return_to_place();
}).observe(document.body, { childList: true, subtree: true, attributeFilter: ['disabled'] });
