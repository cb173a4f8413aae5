// One queue: what it holds, what waits and when it comes due, and everything one may do with it.
import { may, path, query } from '../js/api.js';
import { confirm_change, to_delete } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { bytes, count, duration, failures_in, many, rate, ready_in } from '../js/format.js';
import { sample_query } from '../js/history.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { latest, useLive } from '../js/live.js';
import { Badge, Count, Countdown, Empty, ExchangeLink, Facts, Figure, Figures, Loaded, Name, Panel, QueueFeatures, QueueLink, Table, Tabs, Tally, Time, count_in } from '../js/parts.js';
import { go, link, route, search_for } from '../js/route.js';
import { ROWS_AT_ONCE, Rows } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from './timeline.js';
import { causes_path } from './causes.js';
import { CONSUMER_COLUMNS, consumer_key } from './consumers.js';
import { Bind, Bindings, useBindings } from './exchange.js';
import { protect } from '../rules/protect.js';
import { QueueSettings } from '../rules/queue_settings.js';
import { Publish } from './publish.js';
import { QueueAlerts } from './queue_alerts.js';
import { QueueDead, QueueDiscarded, QueueTrash } from './queue_dead.js';
import { Held, QueueFlow, pause } from './queue_flow.js';
import { QueueGroups } from './queue_groups.js';
import { QueueMessages, QueueUnacked } from './queue_messages.js';
import { QueueRetry, RuleLink } from './queue_retry.js';
import { Due, QueuePlanned, QueueWaiting } from './queue_waiting.js';
import { RateCharts, useRange } from './rates.js';
import { Redrive, RedriveFrom, RedriveProgress } from './redrive.js';
import { NEWEST, StreamMessages } from '../streams/browse.js';
import { Feed, Retention, StreamFigures, StreamReaders, trim } from '../streams/stream.js';

/** Messages keep waiting after retries were turned off. */
const can_have_waiting = (q) => q.retry_enabled || q.messages_waiting > 0;

/** The queue of a delayed exchange, which goes only with that exchange. */
const is_holding = (q) => q.internal && q.name.startsWith('amq.delayed-');

const PLACE_COLUMNS = [['offset', 'Offset'], ['lag', 'Lag']].map(([key, label]) => ({ key, label, num: true, always: true, cell: (c) => html`<${Count} of=${c[key]} />` }));

const JOB_COUNTERS = [['snoozed', 'Snoozed'], ['overdue', 'Past their deadline'], ['replaced', 'Replaced'], ['cancelled', 'Cancelled'], ['duplicates_dropped', 'Duplicates']];

const oldest = (ms) => ms > 0 && `the oldest for ${duration(ms)}`;

function Now({ q, live, range, vhost, name, failures, stored }) {
  const stats = q.message_stats ?? {};
  const rate_of = (key) => stats[key + '_details']?.rate ?? 0;
  const per_second = (key) => rate(Math.max(0, rate_of(key) - (key === 'retry_scheduled' ? rate_of('snooze') : 0))) + '/s';
  const so_far = (key) => Math.max(0, (stats[key] ?? 0) - (key === 'retry_scheduled' || key === 'reject' ? stats.snooze : 0));
  const moves = [['publish', 'published'], ['deliver_get', 'delivered'], ['ack', 'acked'], ...(q.retry_enabled ? [['retry_scheduled', 'retried']] : [])];
  const dropped = Object.entries(q.retry_stats?.dropped ?? {});
  const own = failures?.dead;
  const causes = failures?.causes.filter((row) => failures_in(row) > 0) ?? [];
  const top = causes.find((row) => row.cause !== 'No error text') ?? causes[0];
  const ready = ready_in(q, stored);
  const failed = so_far('reject') > 0 ? [[`${rate(100 * so_far('reject') / (so_far('reject') + stats.ack))} %`, 'failed since the start']] : [];
  const misses_consumer = useStore(latest.attention)?.items
    .some((item) => item.kind === 'no_consumer' && item.level === 'action' && item.queue === name && item.vhost === vhost);
  const tab_link = (tab) => link(['queues', vhost, name], { tab });
  const [stream, source] = [q.type === 'stream', q.arguments?.['x-stream-source']];
  return html`
    ${stream ? html`<${StreamFigures} q=${q} />` : html`<${Figures}>
      <${Figure} label="Ready" state="ready" value=${count(ready)} to=${tab_link('messages')}
        note=${ready > 0 && html`${oldest(q.oldest_ready_age_ms)}${q.messages_deliverable < ready && html`<div>${count(q.messages_deliverable)} deliverable now</div>`}
          ${failures?.failed_due > 0 && html`<div>${many(failures.failed_due, 'retry is', 'retries are')} held back</div>`}`} />
      <${Figure} label="Unacked" state="unacked" value=${count(q.messages_unacknowledged)} to=${tab_link('unacked')} note=${oldest(q.oldest_unacked_age_ms)} />
      ${can_have_waiting(q) && html`<${Figure} label="Waiting" title="Their retry delay is running" state="waiting" value=${count(q.messages_waiting)} to=${tab_link('waiting')}
          note=${failures?.snoozed_waiting > 0 ? `${count(failures.snoozed_waiting)} snoozed`
            : q.next_due_at && !q.messages_planned ? html`next due <${Countdown} at=${q.next_due_at} />` : q.messages_halted ? 'halted' : undefined} />`}
      ${q.messages_planned > 0 && html`<${Figure} label="Planned" state="planned" value=${count(q.messages_planned)} to=${tab_link('planned')} />`}
      ${(own > 0 || !stored) && html`<${Figure} label="Dead letters" state="dead" value=${count_in(own, failures)} note=${own ? 'from this queue' : undefined} to=${tab_link('dead')} />`}
      ${stored > 0 && html`<${Figure} label="Dead letters" state="dead" value=${count(stored)} note="stored in this queue" to=${tab_link('dead')} />`}
      ${q.trash_messages > 0 && html`<${Figure} label="In the trash" value=${count(q.trash_messages)} note=${bytes(q.trash_bytes)} kind="bad" to=${tab_link('trash')} />`}
      ${q.discarded_messages > 0 && html`<${Figure} label="Discarded" value=${count(q.discarded_messages)} note="in the trash" to=${tab_link('discarded')} />`}
      ${q.work_time_ms !== null && html`<${Figure} label="Work takes" value=${q.work_time_ms < 1 ? '<1ms' : duration(q.work_time_ms)} note="for each message" />`}
      <${Figure} label="Consumers" value=${count(q.consumers)} kind=${misses_consumer ? 'bad' : ''} to=${tab_link('consumers')}
        note=${q.consumer_left_at ? html`the last left <${Countdown} at=${q.consumer_left_at} />` : undefined} />
    <//>`}
    ${q.argument_hints?.map((hint) => html`<p key=${hint} class="caution">The ${hint}</p>`)}
    ${!stream && source && html`<${Feed} q=${q} stream=${source} />`}
    ${top && html`<p>Top cause: <${Name} to=${link(['failures'], { queue: name, vhost })}>${top.cause}<//>${' '}
      <span class="quiet">has ${count(top.failed_waiting)} waiting, ${top.failed_due > 0 && `${count(top.failed_due)} held back, `}${count(top.dead)} dead${top.dropped > 0 && `, ${count(top.dropped)} dropped`}</span></p>`}
    <${Tally} of=${moves.map(([key, what]) => [per_second(key), what]).concat(failed)} />
    <${RateCharts} id=${`queue ${vhost} ${name}`} live=${live} range=${range} stream=${stream} />
    <${RecentChanges} kind="queue" vhost=${vhost} name=${name} />
    ${q.messages_delayed > 0 && html`<${Due} vhost=${vhost} name=${name} />`}
    <div class="columns">
      <${Panel} title="Details">
        <${Facts} of=${[
          ['Features', html`<${QueueFeatures} queue=${q} all />`],
          ['State', q.state],
          ['Policy', q.policy], ['Operator policy', q.operator_policy],
          ['Retention', stream && html`<${Retention} q=${q} />`],
          ['Retries', !stream && html`<a href=${link(['queues', vhost, name], { tab: 'retry' })}>${q.retry_enabled ? 'on' : 'off'}</a>`],
          ['Retry rule', q.retry_rule && html`<${RuleLink} name=${q.retry_rule} />`],
          ['Delivery limit', q.delivery_limit],
          ['Dead-letter queue', q.dead_letter_queue && html`<${QueueLink} vhost=${vhost} name=${q.dead_letter_queue} tab="dead" />`],
          ['Owner', q.owner_pid_details?.name && html`<${Name} to=${link(['connections', q.owner_pid_details.name])}>${q.owner_pid_details.name}<//>`],
          ['Consumer capacity', !stream && q.consumers > 0 && `${Math.round(q.consumer_capacity * 100)} % over the last few seconds`],
          ['Idle since', q.idle_since && html`<${Time} at=${Date.parse(q.idle_since)} />`],
          ['Since the start', [...moves, ...(stream ? [] : [['dead_lettered', 'dead-lettered']])].map(([key, what]) => `${count(so_far(key))} ${what}`).join(', ')],
          ['Bodies', !stream && `${bytes(q.message_bytes_ready)} ready, ${bytes(q.message_bytes_unacknowledged)} unacked`],
          ['On disk', q.disk_bytes !== undefined && `${bytes(q.disk_bytes)} in ${many(q.segments, 'segment')}`],
          ['In memory', bytes(q.memory)],
          ['Retry lateness', q.retry_stats?.lag?.count > 0 && `on average ${duration(q.retry_stats.lag.mean_ms)}, 99th percentile ${q.retry_stats.lag.p99_ms === null
            ? 'over 5m' : duration(q.retry_stats.lag.p99_ms)} (${many(q.retry_stats.lag.count, 'retry', 'retries')})`],
          ['Retries postponed (queue full)', q.retry_stats?.postponed || undefined],
          ...JOB_COUNTERS.map(([key, label]) => [label, q.retry_stats?.[key] > 0 && count(q.retry_stats[key])]),
          ['Dropped or lost', dropped.length > 0 && html`<${Table} of=${Object.fromEntries(dropped)} />`],
        ]} />
      <//>
      <${QueueSettings} vhost=${vhost} name=${name} />
      <${Panel} title="Arguments"><${Table} of=${q.arguments} none="The queue was declared without arguments." /><//>
      ${!stream && html`<${QueueAlerts} q=${q} />`}
    </div>`;
}

/** A companion: what waits for its owner, which is a queue or a delayed exchange. */
const Companion = ({ q, vhost }) => html`
  <p><${Badge}>internal<//> ${is_holding(q) ? html`Messages of exchange <${ExchangeLink} vhost=${vhost} name=${q.owner} />, which their x-delay plans for later.`
    : html`The waiting messages and planned jobs of <${QueueLink} vhost=${vhost} name=${q.owner} />.
    ${' '}To inspect or move them, use <a href=${link(['queues', vhost, q.owner], { tab: 'waiting' })}>that queue's tabs</a>.`}</p>
  <${Figures}>
    <${Figure} label=${is_holding(q) ? 'Planned' : 'Waiting or planned'} value=${count(q.messages_ready)} note=${bytes(q.message_bytes_ready)} />
    <${Figure} label="Next due" value=${html`<${Countdown} at=${q.next_due_at} />`} />
    <${Figure} label="Last due" value=${html`<${Countdown} at=${q.last_due_at} />`} />
  <//>`;

export function Queue({ of: [vhost, name] }) {
  const { search } = useStore(route);
  const here = path`queues/${vhost}/${name}`;
  const range = useRange();
  const live = useLive(query(here, { ...sample_query(range), consumer_details_max: ROWS_AT_ONCE }));
  const bindings = useBindings(search.tab === 'bindings' ? `${here}/bindings` : null);
  const q = live.data;
  const own = q && !q.internal;
  const stream = q?.type === 'stream';
  const flow = useLive(own && !stream ? `${here}/flow` : null);
  const group_by = flow.data?.effective.group_by ?? flow.data?.effective.breaker_by ?? '';
  const failures = useLive(own ? causes_path(vhost, { queue: name }) : null).data;
  const stored = useLive(own ? causes_path(vhost, { stored_in: name }) : null).data?.dead;

  const publish = () => ask(`Publish to ${name}`, html`<${Publish} vhost=${vhost} queue=${name} />`)
    .then((answers) => answers && stream && search.tab === 'messages' && search_for({ from: NEWEST }));
  const move = () => ask(`Move messages from ${name}`, html`<${Redrive} vhost=${vhost} queue=${name} />`);
  const replay = (start) => ask(`Replay ${name}`, html`<${RedriveFrom} vhost=${vhost} queue=${name} replay=${start} />`);
  const purge = () => confirm_change(`Purge the queue ${name}?`, 'Purge', to_delete(`${here}/contents`));
  const remove = () => confirm_change(`Delete the ${stream ? 'stream' : 'queue'} ${name}?`, 'Delete', to_delete(here)).then((answers) => answers && go(['queues']));
  const bind = () => ask(`Bind ${name}`, html`<${Bind} vhost=${vhost} to=${name} />`);
  const tools = q && html`
    ${own && html`<button onClick=${publish}>Publish …</button>`}
    ${stream ? html`<button onClick=${() => replay({})}>Replay …</button><button class="danger" onClick=${() => trim(q)}>Trim …</button>` : html`
      ${own && !q.exclusive && may().policymaker && html`<button onClick=${() => protect(q)}>Protect …</button>`}
      ${own && html`<button onClick=${move}>Move …</button>`}
      ${own && q.state !== 'paused' && html`<button onClick=${() => pause(q)}>Pause …</button>`}
      <button class="danger" onClick=${purge}>Purge …</button>`}
    ${!is_holding(q) && html`<button class="danger" onClick=${remove}>Delete …</button>`}`;
  const has_trash = q?.trash_messages > 0 || q?.retry_stats?.trash_lost > 0 || search.tab === 'trash';
  const trash = html`<${QueueTrash} vhost=${vhost} name=${name} q=${q} />`;
  const has_discarded = q?.discarded_messages > 0 || search.tab === 'discarded';
  const discarded = html`<${QueueDiscarded} vhost=${vhost} name=${name} />`;
  const ready = q && ready_in(q, stored);
  const of_type = stream ? [['messages', 'Messages'], ['readers', 'Readers']] : own && [['messages', 'Ready', ready], ['unacked', 'Unacked', q.messages_unacknowledged],
    ...(can_have_waiting(q) || search.tab === 'waiting' ? [['waiting', 'Waiting', q.messages_waiting]] : []),
    ...(q.messages_planned > 0 || search.tab === 'planned' ? [['planned', 'Planned', q.messages_planned]] : []),
    ['dead', 'Dead letters', failures?.dead || stored], ...(has_trash ? [['trash', 'Trash', q.trash_messages]] : []),
    ...(has_discarded ? [['discarded', 'Discarded', q.discarded_messages]] : []),
    ['retry', 'Retry schedule'], ['flow', 'Flow'], ...(group_by ? [['groups', 'Groups', flow.data.groups]] : [])];
  const tabs = own ? [['', 'Status'], ...of_type, ['consumers', 'Consumers', q.consumers], ['bindings', 'Bindings']] : [];
  const other_tab = search.tab === 'groups' && !stream ? 'flow' : '';   // It says why there are no groups to show.
  const tab = tabs.some(([key]) => key === search.tab) ? search.tab : other_tab;
  return html`
    <${Title} note=${`${stream ? 'stream' : 'queue'} in vhost ${vhost}`} tools=${tools}><${Name}>${name}<//><//>
    <${Loaded} live=${live} missing=${html`This queue does not exist. <a href="#/queues">All queues</a> · <a href=${link(['failures'], { vhost, queue: name, state: ['dropped', 'discarded'] })}>Its trash</a>`}>
      ${() => (q.internal ? html`<${Companion} q=${q} vhost=${vhost} />${has_trash ? trash : has_discarded && discarded}` : html`
      ${!stream && html`<${Held} q=${q} failures=${failures} flow=${flow} />`}
      <${RedriveProgress} vhost=${vhost} queue=${name} />
      <${Tabs} tabs=${tabs} now=${tab} at=${(key) => link(['queues', vhost, name], { tab: key })} />
      ${tab === '' && html`<${Now} q=${q} live=${live} range=${range} vhost=${vhost} name=${name} failures=${failures} stored=${stored} />`}
      ${tab === 'waiting' && html`<${QueueWaiting} vhost=${vhost} name=${name} retries=${q.retry_enabled} group_by=${group_by} halted=${q.messages_halted} planned=${q.messages_planned} />`}
      ${tab === 'planned' && html`<${QueuePlanned} vhost=${vhost} name=${name} group_by=${group_by} />`}
      ${tab === 'retry' && html`<${QueueRetry} vhost=${vhost} name=${name} q=${q} />`}
      ${tab === 'flow' && html`<${QueueFlow} q=${q} flow=${flow} />`}
      ${tab === 'groups' && html`<${QueueGroups} vhost=${vhost} name=${name} flow=${flow.data} planned=${q.messages_planned} />`}
      ${tab === 'messages' && (stream ? html`<${StreamMessages} q=${q} replay=${replay} />` : html`<${QueueMessages} q=${q} ready=${ready} view=${search.view} group_by=${group_by} />`)}
      ${tab === 'unacked' && html`<${QueueUnacked} q=${q} group_by=${group_by} />`}
      ${tab === 'readers' && html`<${StreamReaders} q=${q} />`}
      ${tab === 'dead' && html`<${QueueDead} vhost=${vhost} name=${name} q=${q} />`}
      ${tab === 'trash' && trash}
      ${tab === 'discarded' && discarded}
      ${tab === 'consumers' && ((q.consumer_details ?? []).length === 0
        ? html`<${Empty}>${stream ? 'This stream has no consumers.' : 'This queue has no consumers. Ready messages stay until a consumer subscribes.'}<//>`
        : html`<${Rows} label="Consumers" columns=${CONSUMER_COLUMNS.filter((c) => c.key !== 'queue' && c.key !== 'vhost').concat(stream ? PLACE_COLUMNS : [])} rows=${q.consumer_details} total=${q.consumer_details.length < ROWS_AT_ONCE ? undefined : q.consumers} row_key=${consumer_key} />`)}
      ${tab === 'bindings' && html`<div class="toolbar"><button onClick=${bind}>Bind to an exchange …</button></div>
        <${Bindings} live=${bindings} vhost=${vhost} end="source" none="Only the default exchange routes to this queue." />`}`)}
    <//>
    ${(q ? q.internal : live.error) && html`<${RecentChanges} kind="queue" vhost=${vhost} name=${name} />`}`;
}
