// Small things that every page is made of.
import { DASH, bytes, clock, count, duration, from_now, many, rate, utc, value_text, visible } from './format.js';
import { Icon } from './icons.js';
import { html, useEffect, useRef } from './lib.js';
import { link } from './route.js';
import { useNow } from './use.js';

export const Badge = ({ kind = '', title, children }) => html`<span class="badge ${kind}" title=${title}>${children}</span>`;

/** @param {{auth?: string}} of Marks the user of this object if the account is one of the provider. */
export const account_mark = (of) => of.auth === 'oauth' && html` <${Badge} title=${of.subject ? `The account ${of.subject} of the provider` : 'An account of the provider, not a local user'}>OAuth<//>`;

/** @param {{user: string, auth?: string}} of */
export const user_of = (of) => of.user && html`<${Name}>${of.user}<//>${account_mark(of)}`;

export const Panel = ({ title, tools, children, kind = '' }) => html`
  <section class="panel ${kind}">
    ${(title || tools) && html`<header>${title && html`<h2>${title}</h2>`}<div class="tools">${tools}</div></header>`}
    ${children}
  </section>`;

/** What to do when there is nothing to see. */
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

/**
 * Stands in for what the user may not read, which must not look as if it were not there.
 * @param {{children: unknown}} properties
 */
export const Hidden = ({ children }) => html`<p class="hidden-note"><${Icon} name="hidden" /><span><b>Hidden.</b> ${children}</span></p>`;

/**
 * Says what an answer about messages lacks. The last of its problems is about the hidden queues, if there are any.
 * @param {{of?: {hidden: number, problems: string[]} | null, fate?: string}} properties
 */
export const LeftOut = ({ of, fate = 'are left out' }) => of && html`
  ${of.problems.slice(0, of.hidden > 0 ? -1 : undefined).map((text) => html`<p key=${text} class="caution">This is incomplete: ${visible(text)}</p>`)}
  ${of.hidden > 0 && html`<${Hidden}>The messages that you may not read in ${many(of.hidden, 'queue')} ${fate}.<//>`}`;

/**
 * Writes a count from an answer that may have left messages out.
 * @param {number | undefined} n
 * @param {{hidden: number} | null} [answer]
 */
export const count_in = (n, answer) => (!answer?.hidden ? count(n) : n ? `≥ ${count(n)}` : 'hidden');

/** An error of the API, in its words; old figures may stand beside it. */
export const Problem = ({ error, stale = false, again }) => error && html`
  <p class="problem" role="alert">
    ${visible(error.message)}${stale && html` <span class="quiet">The data shown may be out of date.</span>`}
    ${again && html` <button class="plain" onClick=${again}>Try again</button>`}
  </p>`;

/** Drawn until the first answer is there; then its children, with the error above them if later ones fail. */
export function Loaded({ live, children, missing }) {
  if (live.data === null && live.error) {
    if (live.error.status === 404 && missing) return html`<${Empty}>${missing}<//>`;
    if (live.error.status === 403) return html`<${Hidden}>You do not have permission to see this (${visible(live.error.message)}).<//>`;
    return html`<${Problem} error=${live.error} again=${live.again} />`;
  }
  if (live.data === null) return html`<p class="quiet loading" aria-busy="true">Loading …</p>`;
  return html`<${Problem} error=${live.error} stale=${true} again=${live.again} />${children(live.data)}`;
}

/** A name, which may be long or empty, never cut: it wraps. */
export const Name = ({ to, children }) => {
  const text = children === '' ? '(empty)' : visible(children);
  return to ? html`<a class="name" href=${to}>${text}</a>` : html`<span class="name">${text}</span>`;
};

export const QueueLink = ({ vhost, name, tab }) =>
  html`<${Name} to=${link(['queues', vhost, name], { tab })}>${name}<//>`;
export const ExchangeLink = ({ vhost, name }) =>
  html`<${Name} to=${link(['exchanges', vhost, name === '' ? 'amq.default' : name])}>${name === '' ? '(default)' : name}<//>`;

/** One figure with its name. `note` below it. */
export const Figure = ({ label, value, note, to, kind = '', state, title }) => {
  const inside = html`<span class="label ${state ? `state ${state}` : ''}">${label}</span><span class="value">${value}</span>
    ${note !== undefined && html`<span class="note">${note}</span>`}`;
  return to ? html`<a class="figure ${kind}" href=${to} title=${title}>${inside}</a>`
    : html`<div class="figure ${kind}" title=${title}>${inside}</div>`;
};
export const Figures = ({ children }) => html`<div class="figures">${children}</div>`;

/** Lesser figures in one line: [[value, name, link or undefined], ...]. */
export const Tally = ({ of }) => html`
  <ul class="tally">${of.map(([value, name, to]) => html`
    <li key=${name}><${to ? 'a' : 'span'} href=${to}><b>${value}</b> ${name}<//></li>`)}
  </ul>`;

/** [[name, value], ...] as a list; pairs whose value is undefined are left out. */
export const Facts = ({ of }) => html`
  <dl class="facts">
    ${of.filter(([, value]) => value !== undefined && value !== null && value !== false).map(([name, value]) => html`
      <div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}
  </dl>`;

/** A table of arguments, headers or properties. */
export const Table = ({ of, none = 'none' }) => {
  const pairs = Object.entries(of ?? {});
  if (!pairs.length) return html`<span class="quiet">${none}</span>`;
  return html`<ul class="pairs aligned">${pairs.map(([key, value]) => html`
    <li key=${key}><span class="key name">${visible(key)}</span> <span class="data name">${value === '' ? '""' : visible(value_text(value))}</span></li>`)}</ul>`;
};

export const Time = ({ at }) => at ? html`<time title=${utc(at)}>${clock(at)}</time>` : DASH;

/** How far away, counting. */
export function Countdown({ at }) {
  const now = useNow();
  return at ? html`<time title=${`${clock(at)} · ${utc(at)}`}>${from_now(at, now)}</time>` : DASH;
}

/** How long ago, in one unit, so that a list of times stands still. */
export function Ago({ at }) {
  const ms = useNow() - at;
  if (!at || !Number.isFinite(at)) return DASH;
  const unit = [864e5, 36e5, 6e4].find((size) => ms >= size);
  return html`<time title=${`${clock(at)} · ${utc(at)}`}>${unit ? `${duration(ms - ms % unit)} ago` : 'just now'}</time>`;
}

export const Count = ({ of }) => html`<span class=${of ? '' : 'zero'}>${count(of)}</span>`;
export const Rate = ({ of }) => html`<span class=${of ? '' : 'zero'}>${rate(of)}</span>`;
export const Bytes = ({ of }) => html`<span class=${of ? '' : 'zero'}>${bytes(of)}</span>`;

const FLOW_FEATURES = { groups: 'fair turns', order: 'ordered', rate: 'rate limit', breaker: 'breaker' };

/** What a queue is, in a few letters. Without `all`, it leaves out what most queues have. */
export function QueueFeatures({ queue, all = false }) {
  const a = queue.arguments ?? {};
  return html`<span class="badges">
    ${all && queue.durable && html`<${Badge} title="Survives a restart of the broker">durable<//>`}
    ${queue.durable === false && html`<${Badge} title="Does not survive a restart of the broker">transient<//>`}
    ${queue.auto_delete && html`<${Badge} title="Deleted when its last consumer unsubscribes">auto-delete<//>`}
    ${queue.exclusive && html`<${Badge} title="Belongs to one connection and is deleted when it closes">exclusive<//>`}
    ${queue.type && queue.type !== 'classic' && html`<${Badge}>${queue.type}<//>`}
    ${a['x-stream-source'] !== undefined && html`<${Badge} title=${`Fed from the stream "${a['x-stream-source']}"`}>fed<//>`}
    ${queue.flow_features?.filter((name) => all || name !== 'breaker').map((name) => html`<${Badge} key=${name}>${FLOW_FEATURES[name]}<//>`)}
    ${all && queue.retry_enabled && html`<${Badge} title=${`Rejected messages are redelivered after a delay${queue.retry_rule ? ` (retry rule "${queue.retry_rule}")` : ''}`}>retries<//>`}
    ${all && a['x-dead-letter-exchange'] !== undefined && html`<${Badge} title=${`Dead letters go to exchange "${a['x-dead-letter-exchange']}"`}>DLX<//>`}
    ${a['x-message-ttl'] !== undefined && html`<${Badge} title=${`Messages expire after ${a['x-message-ttl']} ms`}>TTL<//>`}
    ${a['x-max-priority'] !== undefined && html`<${Badge} title=${`Priorities 0 to ${a['x-max-priority']}`}>priorities<//>`}
    ${(a['x-max-length'] !== undefined || a['x-max-length-bytes'] !== undefined) && html`<${Badge} title="The queue has a length limit">limit<//>`}
    ${a['x-single-active-consumer'] && html`<${Badge} title="One consumer at a time">single active<//>`}
  </span>`;
}

/** Parts of a page that one switches between; which one is in the address. */
export function Tabs({ tabs, now, at, label = 'Sections of this page' }) {
  const row = useRef(null);
  useEffect(() => {   // The row scrolls if it is too long.
    const tab = row.current.querySelector('[aria-current]');
    if (tab) row.current.scrollLeft = tab.offsetLeft - (row.current.clientWidth - tab.clientWidth) / 2;
  }, [now, tabs.length]);
  return html`
    <nav class="tabs" aria-label=${label} ref=${row}>
      ${tabs.map(([key, name, number]) => html`
        <a key=${key} href=${at(key)} aria-current=${now === key ? 'page' : undefined}>
          ${name}${number > 0 && html` <span class="number">${count(number)}</span>`}
        </a>`)}
    </nav>`;
}
