// The failures of all queues: their causes, their messages, and the redrives that bring them back. A search ends here too.
import { path, query } from '../js/api.js';
import { count, failures_in, many } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Empty, LeftOut, Loaded, Name, QueueLink, Tabs } from '../js/parts.js';
import { link, route, search_for } from '../js/route.js';
import { useStore } from '../js/use.js';
import { Causes, causes_path } from './causes.js';
import { filter_of } from './message_filter.js';
import { MessageList } from './message_list.js';
import { RedriveProgress, Redrives } from './redrive.js';

const TITLES = { unacked: 'Running jobs', planned: 'Planned jobs', any: 'Search', ready: 'Search' };
const NO_FAILURES = 'No failed message waits for a retry, no dead letters are stored, and the trash is empty.';

// A link, such as that of a finding, names its vhost. The choice in the top bar is newer, so the list follows that.
scope.watch(() => { if (route.read().search.vhost) search_for({ vhost: '', cursor: '', page: '' }, true); });

/** These counters include the drops that the trash does not take, which have no cause to be counted by. */
function Dropped({ vhost }) {
  const { data } = useLive(query(vhost ? path`queues/${vhost}` : 'queues',
    { page: 1, page_size: 5, sort: 'message_stats.dropped', sort_reverse: true, columns: 'name,vhost,retry_stats.dropped' }), { every: false });
  const queues = (data?.items ?? []).map((q) => ({ ...q, n: Object.values(q.retry_stats?.dropped ?? {}).reduce((a, b) => a + b, 0) })).filter((q) => q.n > 0);
  return queues.length > 0 && html`<p class="quiet">Dropped or lost since the broker started:
    ${queues.map((q, i) => html`${i > 0 ? ',' : ''} ${count(q.n)} of <${QueueLink} vhost=${q.vhost} name=${q.name} tab="dead" />`)}.</p>`;
}

const Lead = ({ failed_waiting, snoozed_waiting, failed_due, dead, dropped }) => html`
  <p class="lead"><a href=${link(['failures'], { state: 'waiting' })}>${many(failed_waiting + snoozed_waiting, 'message waits', 'messages wait')}</a> for a retry,
    and <a href=${link(['failures'], { state: 'dead' })}>${many(dead, 'is dead', 'are dead')}</a>.${snoozed_waiting > 0 && ` Of the waiting ones, ${many(snoozed_waiting, 'is', 'are')} snoozed, which is no failure.`}
    ${failed_due > 0 && ` An open breaker holds back ${many(failed_due, 'retry', 'retries')} whose delay is over.`}
    ${dropped > 0 && html` The trash has <a href=${link(['failures'], { state: 'dropped' })}>${many(dropped, 'dropped message')}</a>.`}
    ${' '}Choose a cause to act on its messages.</p>`;

function AllCauses({ vhost }) {
  const live = useLive(causes_path(vhost));
  return html`
    <${Loaded} live=${live}>${({ causes, problems, ...counts }) => (failures_in(counts) + problems.length === 0 ? html`<${Empty}>${NO_FAILURES}<//>` : html`
      <${LeftOut} of=${live.data} />
      ${failures_in(counts) > 0 && html`<${Lead} ...${counts} />`}
      <${Causes} rows=${causes} />`)}<//>
    <${Dropped} vhost=${vhost} />`;
}

export function Failures() {
  const { search } = useStore(route);
  const chosen = useStore(scope);
  const vhost = String(search.vhost || chosen);
  const filter = filter_of(search);
  const tab = search.tab === 'redrives' ? 'redrives' : search.tab === 'messages' || Object.keys(filter).length > 0 ? 'messages' : '';
  const is_search = Object.hasOwn(TITLES, filter.state);
  const note = vhost && tab !== 'redrives' && html`
    ${filter.queue && html`of <${QueueLink} vhost=${vhost} name=${String(filter.queue)} /> `}in vhost <${Name}>${vhost}<//>`;
  return html`
    <${Title} note=${note}>${is_search ? TITLES[filter.state] : 'Failures'}<//>
    ${!is_search && html`<${Tabs} tabs=${[['', 'Causes'], ['messages', 'Messages'], ['redrives', 'Redrives']]} now=${tab} at=${(key) => link(['failures'], { tab: key })} />`}
    ${tab !== 'redrives' && html`<${RedriveProgress} vhost=${vhost} />`}
    ${tab === '' && html`<${AllCauses} vhost=${vhost} />`}
    ${tab === 'messages' && html`<${MessageList} vhost=${vhost} with_causes=${!is_search && Boolean(filter.cause || filter.queue || filter.stored_in)} empty=${NO_FAILURES} />`}
    ${tab === 'redrives' && html`<${Redrives} />`}`;
}
