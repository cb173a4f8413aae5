// Numbers, sizes, times as people read them. Everything that is unknown is a dash.
export const DASH = '–';
const whole = new Intl.NumberFormat('en');

const known = (n) => typeof n === 'number' && Number.isFinite(n);

/** 12,345 */
export const count = (n) => (known(n) ? whole.format(Math.round(n)) : DASH);

/** 1 message, 12,345 messages, – messages */
export const many = (n, one, more = one + 's') => `${count(n)} ${n === 1 ? one : more}`;

/** Per second: 0, 0.42, 12.3, 1,234 */
export function rate(n) {
  if (!known(n)) return DASH;
  const size = Math.abs(n);
  if (size < 0.005) return '0';
  if (size < 10) return n.toFixed(2).replace(/0+$/, '').replace(/\.$/, '');
  return size < 100 ? n.toFixed(1) : whole.format(Math.round(n));
}

/** On axes: 950, 1.2k, 3.4M */
export function short_count(n) {
  if (!known(n)) return '';
  const size = Math.abs(n);
  for (const [unit, name] of [[1e9, 'G'], [1e6, 'M'], [1e3, 'k']]) {
    if (size >= unit) return String(Number((n / unit).toPrecision(3))) + name;
  }
  return String(Number(n.toPrecision(3)));
}

/** 512 B, 1.5 KiB, 20 MiB */
export function bytes(n) {
  if (!known(n)) return DASH;
  let unit = 0;
  let size = n;
  while (Math.abs(size) >= 1024 && unit < 5) { size /= 1024; ++unit; }
  const digits = unit === 0 || Math.abs(size) >= 100 ? 0 : 1;
  return `${size.toFixed(digits)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]}`;
}

/** Of ms, two units at most, as the broker and tarrymqctl write them: 250ms, 1.5s, 2m5s, 3h20m, 4d2h */
export function duration(ms) {
  if (!known(ms)) return DASH;
  if (ms < 0) return '-' + duration(-ms);
  if (ms > 0 && ms < 1000) return `${Math.round(ms)}ms`;
  if (ms < 59950) return `${Number((ms / 1000).toFixed(1))}s`;
  const seconds = Math.round(ms / 1000);
  const units = [[86400, 'd'], [3600, 'h'], [60, 'm'], [1, 's']];
  const [[size, name], [small, small_name]] = units.filter(([unit]) => seconds >= unit);
  const more = Math.floor(seconds % size / small);
  return Math.floor(seconds / size) + name + (more > 0 ? more + small_name : '');
}

/**
 * Writes a duration without rounding, as in 1d2h30m or 1s5ms. A form that is filled with it keeps the stored value.
 * @param {number} ms
 * @returns {string}
 */
export function exact_duration(ms) {
  let left = ms;
  return Object.entries({ d: 864e5, h: 36e5, m: 6e4, s: 1e3, ms: 1 }).map(([name, size]) => {
    const part = Math.floor(left / size);
    left %= size;
    return part > 0 ? part + name : '';
  }).join('') || '0s';
}

/** How far away an instant (ms) is: "in 4s", "2m ago", "now". */
export function from_now(at, now = Date.now()) {
  if (!known(at) || at === 0) return DASH;
  const left = at - now;
  if (Math.abs(left) < 500) return 'now';
  const text = duration(Math.max(1000, Math.round(Math.abs(left) / 1000) * 1000));
  return left > 0 ? `in ${text}` : `${text} ago`;
}

const two = (n) => String(n).padStart(2, '0');

/** 14:03:07, with the date if it is not today. Local time. */
export function clock(at) {
  if (!known(at) || at === 0) return DASH;
  const d = new Date(at);
  const time = `${two(d.getHours())}:${two(d.getMinutes())}:${two(d.getSeconds())}`;
  return d.toDateString() === new Date().toDateString()
    ? time : `${d.getFullYear()}-${two(d.getMonth() + 1)}-${two(d.getDate())} ${time}`;
}

/**
 * Returns the ms of a date or a time without a zone, which is local on these pages, and else NaN. The API reads all other forms.
 * @param {string} typed A time without a date, such as 11:00, is today's.
 * @param {boolean} [is_past] Takes yesterday's if today's is still to come.
 * @param {number} [now]
 * @returns {number}
 */
export function local_ms(typed, is_past = false, now = Date.now()) {
  const [, ...of_day] = /^([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d))?$/.exec(typed.trim()) ?? [];
  if (of_day.length > 0) {
    const at = new Date(now);
    at.setHours(Number(of_day[0]), Number(of_day[1]), Number(of_day[2] ?? 0), 0);
    return is_past && at.getTime() > now ? at.setDate(at.getDate() - 1) : at.getTime();
  }
  const [, day, time = '00:00'] = /^(\d{4}-\d\d-\d\d)(?:[ T]([\d:.]+))?$/.exec(typed.trim()) ?? [];
  return day && new Date(`${day}T12:00Z`).toJSON()?.startsWith(day) ? Date.parse(`${day}T${time}`) : NaN;
}

/** For a tooltip: the whole instant, in UTC. */
export const utc = (at) => (known(at) && at !== 0 ? new Date(at).toISOString().replace('T', ' ') : '');

/** Like JSON.parse, but an integer above 2^53 becomes an object that value_text and JSON.stringify write digit for digit.
 *  With `all`, so does any number that JavaScript would spell differently. */
export const parse_exactly = (text, all = false) => JSON.parse(text, !all && !/[^\d.]\d{16}/.test(' ' + text) ? undefined : (_, value, context) => (
  typeof value === 'number' && context && (all ? context.source !== String(value) : !Number.isSafeInteger(value) && /^-?\d+$/.test(context.source))
    ? JSON.rawJSON(context.source) : value));

/** The instant of an AMQP timestamp in ms, if it is one. Timestamps are seconds, but some programs write ms. */
export const instant = (t) => (!known(t) || Math.abs(t) > 8.64e15 ? undefined : t > 1e11 ? t : t * 1000);

/** An AMQP timestamp as a time, or as it is if no calendar has it. */
export const timestamp_text = (t) => (t === undefined || instant(t) !== undefined ? clock(instant(t)) : value_text(t));

/** Spells out the characters that are invisible or turn the text around, as in "abc\u202e". Tabs and line ends stay. */
export const visible = (text) => (typeof text !== 'string' ? text
  : text.replace(/(?![\t\r\n])[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, (c) => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0')));

/** A value of a table of arguments or headers. */
export const value_text = (value) => (typeof value === 'string' ? value : JSON.stringify(value, null, 1).replace(/\n\s*/g, ' '));

/** Returns how many stored messages have failed, by one cause or by all. Snoozed ones have not. */
export const failures_in = (counts) => counts.failed_waiting + counts.failed_due + counts.dead + counts.dropped;

/** Returns the ready messages of a queue, or of all queues, without the dead letters that are stored there. */
export const ready_in = (q, dead = 0) => Math.max(0, q.messages_ready - dead);

/** Returns a regular expression that matches this text, without anchors. */
export const literal_pattern = (text) => text.replace(/[.*+?^${}()|[\]\\]/g, '\\$&');

/** Returns a pattern with one group, which matches any of these texts. Like the broker's search, it takes a number as a whole. */
export function search_pattern(...texts) {
  const each = texts.flat().filter(Boolean).map((text) => (/^\d+$/.test(text) ? `(?<!\\d)${text}(?!\\d)` : literal_pattern(text)));
  return new RegExp(`(${each.join('|') || '(?!)'})`);
}

/** Returns enough of a text for a row, beginning at most `lead` characters before the first match. */
export function excerpt(text, pattern, lead) {
  const from = Math.max(0, text.search(pattern) - lead);
  return (from > 0 ? '…' : '') + text.slice(from, from + 400).replace(/^[\udc00-\udfff]/, '');
}
