// Schedules: what each publishes and when, how its last run went, and the form that sets one.
import { is_me, may, path, query } from '../js/api.js';
import { Change, act, add, confirm_change, edit, to_delete, to_post, to_put } from '../js/change.js';
import { NameAndVhost, Text, useForm } from '../js/form.js';
import { exact_duration, visible } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { own_vhost, scope, useLive } from '../js/live.js';
import { Ago, Badge, Countdown, ExchangeLink, Loaded, Name, QueueLink } from '../js/parts.js';
import { List, buttons_column } from '../js/table.js';
import { useSettled, useStore } from '../js/use.js';
import { Below, OwnerField, name_of, owner_of, resume_all, with_owner } from '../views/links.js';
import { MessageFields, message_of, message_texts } from '../views/publish.js';
import { filled_in } from '../views/schedule.js';
import { RecentChanges } from '../views/timeline.js';

const ZONES = Intl.supportedValuesOf('timeZone');
const path_of = (s) => path`schedules/${s.vhost}/${s.name}`;

/** The offset tells the two passes of a repeated hour apart. A zone that the browser lacks is shown as UTC. */
function in_zone(at, zone) {
  const text = (timeZone) => new Date(at).toLocaleString('en-GB', { timeZone, weekday: 'short', year: 'numeric', month: 'short', day: '2-digit',
    hour: '2-digit', minute: '2-digit', second: '2-digit', timeZoneName: 'shortOffset' });
  try {
    return text(zone.trim().replaceAll(' ', '_'));
  } catch {
    return text('UTC');
  }
}

function Turns({ cron, time_zone }) {
  const asked = useSettled(cron.trim() ? query('schedule-preview', { cron, time_zone }) : null, 300);
  const live = useLive(asked);
  if (!asked) return html`<p class="quiet">Enter a cron line to see its runs.</p>`;
  if (live.error?.status === 400) return html`<p class="problem">${visible(live.error.message)}</p>`;
  const answered_zone = new URLSearchParams(live.path ?? '').get('time_zone') ?? 'UTC';
  return html`<${Loaded} live=${live}>${({ turns }) => turns.map((at) => html`
    <div key=${at}>${in_zone(at, answered_zone)} <span class="quiet"><${Countdown} at=${at} /></span></div>`)}<//>`;
}

/** `old` is the schedule to change. Only its owner and administrators get it with its message. */
function Edit({ old }) {
  const [v, change, field] = useForm({ vhost: own_vhost(), name: '', cron: '', time_zone: new Intl.DateTimeFormat().resolvedOptions().timeZone, exchange: '', routing_key: '',
    ...old, ...message_texts(old), id_header: old?.id_header ?? '', late_max: old?.late_max ? exact_duration(old.late_max) : '' });
  const { cron, time_zone, late_max, id_header, exchange, routing_key } = v;
  const request = () => to_put(with_owner(path_of(v), v.owner), { ...filled_in({ cron, time_zone, late_max, id_header }), exchange, routing_key, ...message_of(v) });
  return html`
    <${Change} action=${old ? 'Save' : 'Add'} request=${request}>
      ${!old && html`<${NameAndVhost} field=${field} />`}
      <${OwnerField} value=${v.owner} change=${change} />
      <div class="row three">
        <${Text} label="Cron line" ...${field('cron')} required placeholder="30 2 * * MON-FRI" hint="minute, hour, day, month and weekday; or @daily" />
        <${Text} label="Time zone" ...${field('time_zone')} placeholder="UTC" list="zones" />
        <${Text} label="Max lateness" ...${field('late_max')} hint="such as 10m; a later run is left out; empty: no limit" />
      </div>
      <datalist id="zones">${ZONES.map((zone) => html`<option key=${zone} value=${zone} />`)}</datalist>
      <fieldset class="inset"><legend>Next runs</legend><${Turns} cron=${v.cron} time_zone=${v.time_zone} /></fieldset>
      <div class="row three">
        <${Text} label="Exchange" ...${field('exchange')} is_name hint="empty: the routing key names a queue" />
        <${Text} label="Routing key" ...${field('routing_key')} required=${!v.exchange} />
        <${Text} label="Header for the id" ...${field('id_header')} hint="it gets the id of each run; Celery needs id" />
      </div>
      <${MessageFields} values=${v} change=${change} rows="3" hint=${old && old.payload === undefined && 'You may not see the present message, which this one replaces.'}
        required=${Boolean(old?.payload_bytes) && old.payload === undefined} />
    <//>`;
}

/** result -> [kind of badge, meaning] */
const RESULTS = { routed: ['good'], unroutable: ['bad', 'No queue matched'], refused: ['bad', 'The message was not accepted'], late: ['warn', 'The run was left out'] };

const COLUMNS = [
  { key: 'name', label: 'Schedule', sort: 'name', cell: (s) => html`${name_of(s)}
    <${Below}>to ${s.exchange === '' ? html`<${QueueLink} vhost=${s.vhost} name=${s.routing_key} />`
      : html`exchange <${ExchangeLink} vhost=${s.vhost} name=${s.exchange} />${s.routing_key && html` with key <${Name}>${s.routing_key}<//>`}`}<//>${owner_of(s)}` },
  { key: 'cron', label: 'Cron line', sort: 'cron', cell: (s) => html`<span class="mono name">${visible(s.cron)}</span><${Below}>${s.time_zone}<//>` },
  { key: 'next', label: 'Next run', sort: 'next_at', cell: (s) => (s.paused || s.paused_as_copy ? html`
    <${Badge} kind="strong">paused<//>${s.paused_as_copy && html`<${Below}>The data is a copy<//>`}` : html`
    <${Countdown} at=${s.next_at} />${s.next_at && html`<${Below}>${in_zone(s.next_at, s.time_zone)}<//>`}
    ${s.problem && html`<div><${Badge} kind="bad">cannot publish<//> <${Name}>${s.problem}<//></div>`}`) },
  { key: 'last', label: 'Last run', sort: 'last_at', cell: (s) => (!s.last_result ? html`<span class="quiet">none yet</span>` : html`
    <${Badge} kind=${RESULTS[s.last_result][0]} title=${RESULTS[s.last_result][1]}>${s.last_result}<//><${Below}><${Ago} at=${s.last_at} /><//>`) },
];

const BUTTONS = buttons_column((s) => `schedule ${s.name}`, (s) => [
  s.paused_as_copy && ['Resume all …', () => resume_all(s)],
  (may().administrator || is_me(s.owner)) && ['Run …', () => confirm_change(`Run the schedule ${s.name} now?`, 'Run now', to_post(`${path_of(s)}/run`), false)],
  [s.paused ? 'Resume' : 'Pause', () => act(to_put(`${path_of(s)}/${s.paused ? 'resume' : 'pause'}`))],
  ['Edit …', () => edit(`Edit the schedule ${s.name}`, path_of(s), (old) => html`<${Edit} old=${old} />`)],
  ['Delete …', () => confirm_change(`Delete the schedule ${s.name}?`, 'Delete', to_delete(path_of(s))), true]]);

export function Schedules() {
  const vhost = useStore(scope);
  return html`
    <${Title} tools=${may().policymaker && html`<button onClick=${() => add('Add a schedule', html`<${Edit} />`)}>Add a schedule …</button>`}>Schedules<//>
    <${List} what="schedules" path=${vhost ? path`schedules/${vhost}` : 'schedules'} columns=${may().policymaker ? [...COLUMNS, BUTTONS] : COLUMNS}
      row_key=${path_of} sort="name" empty="There are no schedules. A schedule publishes a message at fixed times, such as every night." />
    <${RecentChanges} kind="schedule" vhost=${vhost} />`;
}
