// The broker as a whole: what is wrong, what it holds and what moves.
import { may, path, query, vhost_header } from '../js/api.js';
import { bytes, count, duration, many, rate, ready_in } from '../js/format.js';
import { sample_query } from '../js/history.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Empty, Facts, Figure, Figures, LeftOut, Loaded, Panel, QueueLink, Tally, count_in } from '../js/parts.js';
import { Rows, count_column } from '../js/table.js';
import { useStore } from '../js/use.js';
import { Attention } from './attention.js';
import { Definitions } from '../rules/definitions.js';
import { FirstSteps } from './first_steps.js';
import { dead_letter_counts } from './queues.js';
import { RateCharts, useRange } from './rates.js';
import { LastDay } from './timeline.js';

const BACKLOG = [
  { key: 'name', label: 'Queue', cell: (q) => html`<${QueueLink} vhost=${q.vhost} name=${q.name} />` },
  count_column('ready', 'Ready'),
  count_column('consumers', 'Consumers', { always: true })];

function Backlog({ vhost, failures }) {
  const [, stored] = dead_letter_counts(failures);
  const title = 'Queues with the most ready messages';
  const live = useLive(query(vhost ? path`queues/${vhost}` : 'queues', { page: 1, page_size: 200, sort: 'messages_ready', sort_reverse: true,
    hide_companions: true, columns: 'name,vhost,type,internal,messages_ready,consumers' }));
  return html`
    <${Panel} title=${title}>
      <${Loaded} live=${live}>${(data) => {
        const rows = data.items.map((q) => ({ ...q, ready: ready_in(q, stored(q)) }))
          .filter((q) => !q.internal && q.type !== 'stream' && q.ready > 0).sort((a, b) => b.ready - a.ready).slice(0, 5);
        return rows.length === 0 ? html`<${Empty}>No queue${may().administrator ? '' : ' of your vhosts'} has ready messages.<//>`
          : html`<${Rows} label=${title} columns=${BACKLOG} rows=${rows} row_key=${(q) => q.vhost + ' ' + q.name} />`;
      }}<//>
    <//>`;
}

function Totals({ overview: o, failures }) {
  const queues_with = (key) => new Set(failures?.causes.filter((row) => row[key] > 0).map((row) => JSON.stringify([row.vhost, row.queue]))).size;
  const spread = (word, key) => (queues_with(key) > 0 && !failures.hidden ? `${word} ${many(queues_with(key), 'queue')}` : undefined);
  const planned = o.queue_totals.messages_delayed - o.queue_totals.messages_waiting;
  const in_exchanges = planned - o.queue_totals.messages_planned;
  const per_second = (key) => rate(o.message_stats?.[key + '_details']?.rate) + '/s';
  const objects = (one) => [count(o.object_totals[one + 's']), o.object_totals[one + 's'] === 1 ? one : one + 's', `#/${one}s`];
  return html`
    <${Figures}>
      <${Figure} label="Ready" state="ready" value=${count(ready_in(o.queue_totals, failures?.dead))} to="#/queues?sort=messages_ready&desc=1"
        note=${failures?.failed_due > 0 ? `${many(failures.failed_due, 'retry is', 'retries are')} held back` : undefined} />
      <${Figure} label="Unacked" state="unacked" value=${count(o.queue_totals.messages_unacknowledged)} note="running jobs" to="#/failures?state=unacked" />
      <${Figure} label="Waiting for a retry" state="waiting" value=${count(o.queue_totals.messages_waiting)} to="#/failures?state=waiting"
        note=${failures?.snoozed_waiting > 0 ? `${count(failures.snoozed_waiting)} snoozed` : spread('in', 'failed_waiting')} />
      ${planned > 0 && html`<${Figure} label="Planned" state="planned" value=${count(planned)} note=${in_exchanges > 0 ? `${count(in_exchanges)} in delayed exchanges` : undefined}
          to=${in_exchanges < planned ? '#/failures?state=planned' : '#/queues?name=amq.delayed-'} />`}
      <${Figure} label="Dead letters" state="dead" title="Dead letters that are stored" value=${count_in(failures?.dead, failures)} note=${spread('from', 'dead')} to="#/failures?state=dead" />
      ${failures?.dropped > 0 && html`<${Figure} label="In the trash" title="Dropped messages that can still be retried" value=${count_in(failures.dropped, failures)}
          note=${spread('from', 'dropped')} kind="bad" to="#/failures?state=dropped" />`}
      <${Figure} label="Published" value=${per_second('publish')} note=${`${per_second('deliver_get')} delivered`}
        to="#/queues?sort=message_stats.publish_details.rate&desc=1" />
      ${o.message_stats?.drop_unroutable_details?.rate > 0 && html`<${Figure} label="Unroutable" value=${per_second('drop_unroutable')} note="lost"
          kind="warn" title="Lost because no binding matched and the message was not mandatory" />`}
    <//>
    <${LeftOut} of=${failures} fate="are not counted as dead letters or as trash" />
    <${Tally} of=${['queue', 'consumer', 'connection', 'channel', 'exchange'].map(objects).concat(o.queue_totals.stream_messages > 0 ? [[count(o.queue_totals.stream_messages), 'kept in streams']] : [])} />`;
}

function Node({ node, overview }) {
  const listeners = (overview.listeners ?? []).map((l) => `${l.protocol} ${l.ip_address.replace(/.*:.*/, '[$&]')}:${l.port}`);
  const churn = overview.churn_rates ?? {};
  const used = (now, most, say) => (now === undefined ? undefined : most ? `${say(now)} of ${say(most)}` : say(now));
  return html`
    <${Panel} title="Node">
      <${Facts} of=${[
        ['Name', overview.node],
        ['Version', `${overview.product_version} (commit ${overview.product_commit})`],
        ['Uptime', duration(overview.uptime ?? node?.uptime)],
        ['Memory', used(node?.mem_used, node?.mem_limit, bytes)],
        ['Disk free', used(node?.disk_free, undefined, bytes)],
        ['Disk alarm threshold', node?.disk_free_limit && bytes(node.disk_free_limit)],
        ['File descriptors', used(node?.fd_used, node?.fd_total, count)],
        ['Cores', node?.processors],
        ['Process ID', node?.os_pid],
        ['Listeners', listeners.length ? html`<ul class="plain-list">${listeners.map((l) => html`<li key=${l}>${l}</li>`)}</ul>` : undefined],
        ['Connections opened', churn.connection_created !== undefined && html`${count(churn.connection_created)} <span class="quiet">(${rate(churn.connection_created_details?.rate)}/s)</span>`],
        ['Queues declared', churn.queue_declared !== undefined && count(churn.queue_declared)],
        ['Queues deleted', churn.queue_deleted !== undefined && count(churn.queue_deleted)],
      ]} />
    <//>`;
}

export function Overview() {
  const vhost = useStore(scope);
  const range = useRange();
  const live = useLive(query('overview', sample_query(range)), { headers: vhost_header(vhost) });
  const failures = useLive('failures', { headers: vhost_header(vhost) }).data;
  const nodes = useLive(may().monitoring ? 'nodes' : null);
  const node = nodes.data?.[0];
  return html`
    <${Title} note=${vhost ? `vhost ${vhost}` : ''}>Overview<//>
    <${Attention} vhost=${vhost} />
    <${Loaded} live=${live}>${(o) => html`
      ${o.object_totals.queues === 0 && html`<${FirstSteps} />`}
      ${o.object_totals.queues + o.object_totals.connections > 0 && html`<${Totals} overview=${o} failures=${failures} />`}
      <${LastDay} vhost=${vhost} />
      <${RateCharts} id=${'overview ' + vhost} live=${live} range=${range} totals />
      <div class="columns">
        <div><${Backlog} vhost=${vhost} failures=${failures} />${may().administrator && html`<${Definitions} />`}</div>
        <${Node} node=${node} overview=${o} />
      </div>`}
    <//>`;
}
