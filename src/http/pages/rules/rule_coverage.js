// The queues that a retry rule covers and skips, as its dry run names them.
import { count } from '../js/format.js';
import { html, useMemo, useState } from '../js/lib.js';

const FIRST_SHOWN = 5;
const MORE_SHOWN = 100;

/**
 * A section that lists queues. Each entry is a name, or an object with `queue` that `detail` describes. There may be a
 * hundred thousand, so it draws only the first few and offers a filter. `total` is given if the broker names only some.
 */
function QueueNames({ title, note, entries, total = entries.length, detail, warns = false }) {
  const [filter, set_filter] = useState('');
  const [most, set_most] = useState(FIRST_SHOWN);
  const name_of = (entry) => entry.queue ?? entry;
  const matching = useMemo(() => entries.filter((entry) => name_of(entry).toLowerCase().includes(filter.toLowerCase())), [entries, filter]);
  if (entries.length === 0) return null;
  const hidden = matching.length - most;
  return html`
    <section class="queue-names ${warns ? 'caution' : ''}" aria-label=${title}>
      <header><h3>${title}: ${count(total)}</h3>
        ${entries.length > FIRST_SHOWN && html`<input type="search" aria-label="Filter: ${title}" placeholder="Filter" value=${filter} spellcheck=${false} autocomplete="off"
          onInput=${(e) => { set_filter(e.target.value); set_most(FIRST_SHOWN); }} onKeyDown=${(e) => { if (e.key === 'Enter') e.preventDefault(); }} />`}
      </header>
      ${note && html`<p>${note}${total > entries.length && ` Only the first ${count(entries.length)} are named.`}</p>`}
      <ul class="plain-list">${matching.slice(0, most).map((entry) => html`
        <li key=${name_of(entry)}><span class="mono">${name_of(entry)}</span>${detail && html`: <span class="quiet">${detail(entry)}</span>`}</li>`)}</ul>
      ${matching.length === 0 && html`<p class="quiet">No name contains this text.</p>`}
      ${hidden > 0 && html`<p class="quiet">and ${count(hidden)} more <button type="button" class="plain" onClick=${() => set_most(most + MORE_SHOWN)}>Show more</button></p>`}
    </section>`;
}

export const Skipped = ({ of }) => html`<${QueueNames} title="Skipped queues" entries=${of.skipped} detail=${(entry) => entry.reason} />`;

/** `of` is the answer of a dry run. The queues that would lose messages come first. */
export const Coverage = ({ of }) => html`
  <${QueueNames} title="Without a dead-letter exchange" warns entries=${of.queue_names_without_dead_letter_exchange}
    note="These queues drop a message when it exceeds the limit. The trash keeps it only for a time. To keep such messages, give the rule a dead-letter queue." />
  <${QueueNames} title="Dead letters reach no queue" warns entries=${of.unroutable_dead_letters}
    note="Declare and bind what is missing, so that these queues keep their dead letters." detail=${(entry) => entry.reason} />
  <${QueueNames} title="Asked for no delivery limit" warns entries=${of.queue_names_asking_for_no_limit ?? []} total=${of.asking_for_no_limit}
    note="Their retries may never end. A rule's limit takes precedence over a policy's -1, but not over that of an argument." />
  <${QueueNames} title="Their own dead-letter target" warns entries=${of.queue_names_dead_lettering_to_themselves ?? []} total=${of.dead_lettering_to_themselves}
    note="A message that exceeds the limit comes back to these queues and starts over. Keep dead-letter queues out of the pattern." />
  <${QueueNames} title="No longer covered" warns entries=${of.queue_names_no_longer_covered}
    note="These queues lose the rule's settings, unless another rule, an argument or an override provides them." />
  <${QueueNames} title="With an exchange of their own" entries=${of.queue_names_with_own_dead_letter_exchange ?? []} total=${of.with_own_dead_letter_exchange}
    note="Their dead letters follow their arguments or their policy, and not the rule." />
  <${Skipped} of=${of} />
  <${QueueNames} title="Matching, but another rule wins" entries=${of.overruled} detail=${(entry) => `it follows rule "${entry.rule}"`} />
  <${QueueNames} title="Covered queues" entries=${of.queue_names} />`;
