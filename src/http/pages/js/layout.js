// The frame of every page: name, menu, vhost, refresh, light or dark, who is logged in.
import { changes, log_out_everywhere, may, reach, session, take_undone, vhost_header } from './api.js';
import { Dialogs, ask, failed } from './dialog.js';
import { Select } from './form.js';
import { clock, failures_in, short_count, visible } from './format.js';
import { Icon, Logo } from './icons.js';
import { html, useEffect, useState } from './lib.js';
import { latest, refresh, scope, useLive, vhosts } from './live.js';
import { Hidden, account_mark } from './parts.js';
import { skip_to_content } from './place.js';
import { link, route } from './route.js';
import { choice } from './theme_switch.js';
import { useNarrow, useStore } from './use.js';

/** [heading, pages]. A page is [first part of the address, name, key after g, shown to whom]. */
const MENU = [
  ['', [['', 'Overview', 'o'], ['timeline', 'Timeline', 'a'], ['queues', 'Queues', 'q'], ['failures', 'Failures', 'f'], ['retries', 'Retries', 'r']]],
  ['Clients', [['connections', 'Connections', 'c'], ['channels', 'Channels', 'h'], ['consumers', 'Consumers', 'n']]],
  ['Setup', [['exchanges', 'Exchanges', 'e'], ['policies', 'Policies', 'p'], ['links', 'Links', 'k', 'links'], ['schedules', 'Schedules', 's', 'links'],
    ['vhosts', 'Vhosts', 'v'], ['users', 'Users', 'u', 'administrator']]],
  ['Broker', [['cluster', 'Cluster', 't', 'monitoring'], ['logs', 'Logs', 'l', 'monitoring']]],
];
const allowed = (pages) => pages.filter(([, , , tag]) => !tag || may()[tag]);
const all_pages = () => allowed(MENU.flatMap(([, pages]) => pages));

function help() {
  return ask('Keyboard shortcuts', html`
    <dl class="keys">
      <div><dt><kbd>/</kbd></dt><dd>Filter the list</dd></div>
      ${all_pages().map(([way, name, key]) => html`<div key=${way}><dt><kbd>g</kbd> <kbd>${key}</kbd></dt><dd>${name}</dd></div>`)}
      <div><dt><kbd>Esc</kbd></dt><dd>Close a dialog</dd></div>
      <div><dt><kbd>?</kbd></dt><dd>Show this list</dd></div>
    </dl>
    <p class="quiet">Use Tab and Enter for everything else.</p>`);
}

/** Keys for those who stay at the keyboard; none while one types. */
function useKeys() {
  useEffect(() => {
    let after_g = 0;
    function pressed(event) {
      if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
      if (event.target.closest('input, textarea, select, [contenteditable]')) return;
      if (event.key === '/') {
        const field = document.querySelector('[data-filter]');
        if (field) { event.preventDefault(); field.focus(); field.select(); }
      } else if (event.key === '?') {
        help();
      } else if (event.key === 'g') {
        after_g = Date.now();
      } else if (Date.now() - after_g < 1500) {
        after_g = 0;
        const found = all_pages().find(([, , key]) => key === event.key);
        if (found) location.hash = link([found[0]]);
      }
    }
    addEventListener('keydown', pressed);
    return () => removeEventListener('keydown', pressed);
  }, []);
}

/** Returns the number beside each page of the menu. The overview's is that of the queues, and the broker, that need action. */
function useCounts(vhost, totals) {
  const options = { headers: vhost_header(vhost), least_s: 10 };
  useLive('attention', options);
  useLive('failures', options);
  useEffect(() => () => Object.values(latest).forEach((answer) => answer.write(null)), [vhost]);
  const urgent = useStore(latest.attention)?.items.filter((item) => item.level === 'action');
  const failures = useStore(latest.failures);
  return { ...totals, '': new Set(urgent?.map((item) => JSON.stringify([item.vhost, item.queue]))).size,
    failures: failures && failures_in(failures) };
}

function Menu({ here, folded, counts }) {
  return html`
    <nav class="menu" id="menu" aria-label="Pages" hidden=${folded}>
      ${MENU.map(([heading, pages]) => allowed(pages).length > 0 && html`
        <div key=${heading} role="group" aria-label=${heading || undefined}>
          ${heading && html`<span aria-hidden="true">${heading}</span>`}
          ${allowed(pages).map(([way, name]) => html`
            <a key=${way} href=${link([way])} aria-current=${here === way ? 'page' : undefined}
              data-count=${counts[way] ? short_count(counts[way]) : undefined}><${Icon} name=${way || 'overview'} />${name}</a>`)}
        </div>`)}
    </nav>`;
}

function useVhostList() {
  const { data } = useLive('vhosts?columns=name,has_permissions', { least_s: 30 });
  useEffect(() => {
    vhosts.write(data ?? []);
    if (data && !data.some((v) => v.name === scope.read())) scope.write('');   // It was deleted, or is another user's.
  }, [data]);
}

function VhostChoice() {
  const chosen = useStore(scope);
  const names = useStore(vhosts).map((v) => v.name);
  if (names.length < 2 && !chosen) return null;
  return html`<${Select} aria-label="Virtual host" title="Virtual host" value=${chosen} onChange=${scope.write} options=${[['', 'all vhosts'], ...names]} />`;
}

const RefreshChoice = () => html`<${Select} aria-label="Refresh" title="Refresh interval" value=${useStore(refresh)} onChange=${(seconds) => refresh.write(Number(seconds))}
  options=${[[2, 'every 2 s'], [5, 'every 5 s'], [30, 'every 30 s'], [0, 'no refresh']]} />`;

const ThemeChoice = () => html`<${Select} aria-label="Theme" title="Theme" value=${useStore(choice)} onChange=${choice.write} options=${[['', 'system theme'], 'light', 'dark']} />`;

export const search_link = (text) => link(['failures'], { text, state: 'any' });

/** Finds messages in all queues by an id, or by a part of their body, headers or error. */
function SearchBox() {
  const { search } = useStore(route);
  const shown = search.state === 'any' ? search.text ?? '' : '';
  const [text, set_text] = useState(shown);
  useEffect(() => set_text(shown), [shown]);
  const submit = (event) => {
    event.preventDefault();
    if (location.hash === search_link(text.trim())) changes.write(changes.read() + 1);   // The same search is made again.
    else if (text.trim()) location.hash = search_link(text.trim());
  };
  return html`<form class="search" role="search" onSubmit=${submit}><${Icon} name="search" /><input type="search" aria-label="Find a message" placeholder="Find a message by id, body or error"
    value=${text} onInput=${(e) => set_text(e.target.value)} spellcheck=${false} autocomplete="off" autocapitalize="off" /></form>`;
}

function Reach() {
  const { ok, at } = useStore(reach);
  const seconds = useStore(refresh);
  if (ok) return null;
  return html`<p class="problem bar" role="alert">The broker is not responding${at ? `; the data shown is from ${clock(at)}` : ''}.
    ${seconds > 0 ? `Retrying every ${seconds} s.` : 'Choose a refresh interval to try again.'}</p>`;
}

/** What stops publishers is told on every page: who looks at a quiet queue has to know. The overview says more. */
function Alarm({ data }) {
  const what = [data?.disk_alarm && 'the disk is nearly full or failing', data?.memory_alarm && 'memory is over its limit'].filter(Boolean);
  const said = [what.length > 0 && `Publishers are blocked: ${what.join(', and ')}.`, data?.read_alarm && 'Some messages cannot be read.',
    data?.login_warning && `The ${data.login_warning}.`].filter(Boolean);
  if (said.length === 0) return null;
  return html`<p class="problem bar" role="alert">${said.join(' ')} <a href="#/">Details</a></p>`;
}

/** A cluster that cannot confirm stops publishers just as an alarm does. */
function ClusterAlarm() {
  const [single, set_single] = useState(false);
  const { data } = useLive(may().monitoring && !single ? 'cluster' : null);
  useEffect(() => { if (data?.clustered === false) set_single(true); }, [data]);
  if (!data?.clustered || data.confirming) return null;
  return html`<p class="problem bar" role="alert">The cluster cannot confirm messages, so publishers wait. <a href="#/cluster">Details</a></p>`;
}

/** What the lists of these pages leave out for a user who lacks a tag, as [first parts of the address, tag, sentence]. */
const NEEDS_TAG = [
  [['connections', 'channels', 'consumers'], 'monitoring', 'Only your own connections, channels and consumers are listed.'],
  [['timeline', 'logs'], 'administrator', 'Entries about what you may not read are left out.'],
];
/** The tag monitoring sees the totals of all vhosts, so it has to know why these lists show less. */
const CONTENTS = ['', 'exchanges', 'queues', 'retries', 'policies'];

function Unlisted({ parts }) {
  const [first = ''] = parts;
  const text = may().monitoring && !may().administrator && CONTENTS.includes(first)
    ? 'Queues, exchanges, policies and retry rules are listed only for the vhosts in which you have permissions.'
    : NEEDS_TAG.find(([pages, tag]) => pages.includes(first) && !may()[tag])?.[2];
  return text && parts.length <= 1 && html`<${Hidden}>${text}<//>`;
}

export function Layout({ children }) {
  const { parts } = useStore(route);
  const narrow = useNarrow();
  const who = useStore(session);
  const [unfolded, unfold] = useState(false);
  const vhost = useStore(scope);
  const { data } = useLive('overview?columns=disk_alarm,memory_alarm,read_alarm,login_warning,object_totals', { headers: vhost_header(vhost) });
  const counts = useCounts(vhost, data?.object_totals);
  useKeys();
  useVhostList();
  useEffect(() => {
    const undone = take_undone();
    if (undone) failed(undone);
  }, []);
  useEffect(() => unfold(false), [parts.join('/')]);
  return html`
    <a class="skip" href="#main" onClick=${(e) => { e.preventDefault(); skip_to_content(); }}>Skip to content</a>
    <header class="top">
      ${narrow && html`<button aria-label="Menu" aria-expanded=${unfolded} aria-controls="menu" data-count=${counts[''] || undefined}
        onClick=${() => unfold(!unfolded)}><${Icon} name="menu" /></button>`}
      <a class="brand" href="#/"><${Logo} />TarryMQ</a>
      <${SearchBox} />
      <span class="settings">
        ${(!narrow || unfolded || vhost !== '') && html`<${VhostChoice} />`}
        ${(!narrow || unfolded) && html`<${RefreshChoice} /><${ThemeChoice} />
          <button onClick=${help} aria-label="Keyboard shortcuts" title="Keyboard shortcuts (?)">?</button>
          <span class="who"><span class="name" title=${`tags: ${who.tags.join(', ')}`}>${visible(who.name)}</span>${account_mark(who)}
            <button onClick=${log_out_everywhere}>Log out</button></span>`}
      </span>
    </header>
    <div class="body">
      <${Menu} here=${parts[0] ?? ''} folded=${narrow && !unfolded} counts=${counts} />
      <main id="main" tabindex="-1"><${Reach} />${(parts[0] ?? '') !== '' && html`<${Alarm} data=${data} />`}${parts.length > 0 && parts[0] !== 'cluster' && html`<${ClusterAlarm} />`}${children}<${Unlisted} parts=${parts} /></main>
    </div>
    <${Dialogs} />`;
}

/** The head of a page. */
export const Title = ({ children, note, tools }) => html`
  <div class="title"><h1>${children}</h1>${note && html`<span class="quiet">${note}</span>`}
    <div class="tools">${tools}</div></div>`;
