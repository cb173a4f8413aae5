// A place in a stream, as one types it.
import { Text } from '../js/form.js';
import { local_ms } from '../js/format.js';
import { html } from '../js/lib.js';

export const POINT_HINT = 'an offset, first, last, next, an age such as 2h or 7d, or a time such as 2026-11-30 14:00';

/** Returns what the API takes. A time without a zone is local, like all times on these pages. */
export function point_of(typed) {
  const text = typed.trim().replace(/^\d{1,3}(,\d{3})+$/, (offset) => offset.replaceAll(',', ''));   // The pages show offsets so.
  return new Date(local_ms(text, true)).toJSON() || text || undefined;
}

export const Point = (props) => html`<${Text} hint=${POINT_HINT} ...${props} />`;
