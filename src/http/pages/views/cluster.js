// The members of the cluster, how far each follower is, and the hand-over of the lead.
import { may } from '../js/api.js';
import { confirm_change, to_post } from '../js/change.js';
import { DASH, bytes, count, duration } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Badge, Empty, Facts, Figure, Figures, Loaded, Name, Panel } from '../js/parts.js';
import { Rows, buttons_column } from '../js/table.js';

/** A node stays in the in-sync set for a while after it has failed. */
const can_take_over = (member) => member.role !== 'leader' && member.in_sync && member.running && member.connected;

function State({ member }) {
  if (member.role === 'leader' || can_take_over(member)) return html`<${Badge} kind="good">in sync<//>`;
  if (!member.running || !member.connected) {
    return html`<${Badge} kind="bad">${member.running ? 'not connected' : 'down'}<//>
      ${member.in_sync && html` <span class="quiet">still in the in-sync set</span>`}`;
  }
  if (member.copied_bytes >= member.bytes_to_copy) return html`<${Badge} kind="warn">catching up<//>`;
  return html`<${Badge} kind="warn">copying<//>
    ${' '}<progress aria-label="Copied to ${member.name}" value=${member.copied_bytes} max=${member.bytes_to_copy} />
    ${' '}<span class="quiet">${bytes(member.copied_bytes)} of ${bytes(member.bytes_to_copy)}</span>`;
}

function Members({ status }) {
  const hand_over = ({ name }) => confirm_change(`Hand the lead over to ${name}?`, 'Hand over', to_post('cluster/hand-over', { node: name }));
  const lag = (m, text) => (m.connected && m.role !== 'leader' ? text : DASH);
  const columns = [
    { key: 'name', label: 'Node', cell: (m) => html`<${Name}>${m.name}<//>` },
    { key: 'role', label: 'Role', cell: (m) => (m.running ? m.role + (m.preferred ? ', preferred' : '') : DASH) },
    { key: 'state', label: 'State', cell: (m) => html`<span><${State} member=${m} />${m.trouble && html` <span class="name">${m.trouble}</span>`}</span>` },
    { key: 'lag_bytes', label: 'Lag', num: true, title: 'Data that the follower has not yet acknowledged', cell: (m) => lag(m, bytes(m.lag_bytes)) },
    { key: 'lag_ms', label: 'Lag time', num: true, title: 'Age of the oldest of that data', cell: (m) => lag(m, duration(m.lag_ms)) },
    { key: 'address', label: 'Address', cell: (m) => m.address || DASH },
    { key: 'version', label: 'Version', cell: (m) => m.version || DASH },
    { key: 'commit', label: 'Commit', cell: (m) => m.commit || DASH },
    buttons_column((m) => `to ${m.name}`, (m) => may().administrator && can_take_over(m) && [['Hand over …', () => hand_over(m)]]),
  ];
  return html`<${Panel} title="Members"><${Rows} label="members" columns=${columns} rows=${status.members} row_key=${(m) => m.name} /><//>`;
}

function EtcdMembers({ members }) {
  const badge = (m) => (m.up === null ? html`<${Badge} kind="warn">unknown<//>` : html`<${Badge} kind=${m.up ? 'good' : 'bad'}>${m.up ? 'up' : 'down'}<//>`);
  const role = (m) => (m.leader && 'leader') || (m.voting && 'voter') || (m.id ? 'learner' : DASH);
  const columns = [
    { key: 'name', label: 'Member', cell: (m) => html`<${Name}>${m.name || m.id || DASH}<//>` },
    { key: 'role', label: 'Role', cell: role },
    { key: 'state', label: 'State', cell: (m) => html`<span>${badge(m)}${m.trouble && html` <span class="name">${m.trouble}</span>`}</span>` },
    { key: 'size_bytes', label: 'Database', num: true, cell: (m) => (m.size_bytes ? bytes(m.size_bytes) : DASH) },
    { key: 'url', label: 'URL', cell: (m) => m.url || DASH },
    { key: 'version', label: 'Version', cell: (m) => m.version || DASH },
  ];
  return html`<${Panel} title="Members of etcd"><${Rows} label="members of etcd" columns=${columns} rows=${members} row_key=${(m) => m.id + m.url} /><//>`;
}

function Status({ status }) {
  const in_sync = status.members.filter((m) => m.in_sync).length;
  const all_newer = status.members.every((m) => m.format_max > status.format);
  return html`
    ${!status.confirming && html`<p class="problem" role="alert">The cluster cannot confirm messages, so publishers wait. ${status.waiting_for}</p>`}
    ${status.confirming && status.waiting_for && html`<p class="problem" role="alert">${status.waiting_for}</p>`}
    ${!status.coordinator_reachable && html`<p class="problem" role="alert">The leader cannot reach etcd. Until it can, a node that fails can be neither replaced nor left out.</p>`}
    ${status.etcd_problem && html`<p class="problem" role="alert">${status.etcd_problem}</p>`}
    <${Figures}>
      <${Figure} label="Leader" value=${status.leader || DASH} note=${`epoch ${count(status.epoch)}`} />
      <${Figure} label="In sync" value=${`${in_sync} of ${status.members.length}`} note=${`${status.min_in_sync} needed`}
        kind=${in_sync < status.members.length ? 'warn' : ''} title="These nodes have every confirmed message" />
      <${Figure} label="Confirming" value=${status.confirming ? 'yes' : 'no'} kind=${status.confirming ? '' : 'bad'} />
      <${Figure} label="etcd reachable" value=${status.coordinator_reachable ? 'yes' : 'no'} kind=${status.coordinator_reachable ? '' : 'bad'} />
    <//>
    <${Members} status=${status} />
    ${status.etcd_members?.length > 0 && html`<${EtcdMembers} members=${status.etcd_members} />`}
    <${Panel} title="Details">
      <${Facts} of=${[
        ['Lease renewed', status.lease_age_ms === null ? DASH : `${duration(status.lease_age_ms)} ago`],
        ['Preferred leader', status.preference || undefined],
        ['Alarms of etcd', status.etcd_alarms?.join(', ') || undefined],
        ['Error from etcd', status.coordinator_error || undefined],
        ['Data format', html`${status.format}${all_newer && html` <span class="quiet">All nodes know a newer one, which <code>tarrymqctl cluster finish-upgrade</code> switches to.</span>`}`],
      ]} />
    <//>`;
}

export function Cluster() {
  const live = useLive('cluster');
  return html`
    <${Title} note=${live.data?.cluster}>Cluster<//>
    <${Loaded} live=${live}>${(status) => (status.clustered ? html`<${Status} status=${status} />`
      : html`<${Empty}>This broker runs as a single node, so its data is on one machine only. To replicate it to other machines,
          set <code>etcd_endpoints</code> and <code>cluster_secret_file</code>; <code>docs/clustering.md</code> has the steps.<//>`)}
    <//>`;
}
