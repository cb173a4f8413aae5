// Virtual hosts: what each holds, and its limits.
import { may, path } from '../js/api.js';
import { Change, add, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { count } from '../js/format.js';
import { Text, useForm } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Badge, Count, Rate } from '../js/parts.js';
import { List } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from './timeline.js';

const LIMITS = { 'max-queues': 'Maximum queues', 'max-connections': 'Maximum connections' };

function Edit({ vhost }) {
  const [v, change] = useForm({ name: vhost?.name ?? '', description: vhost?.description ?? '' });
  return html`
    <${Change} action=${vhost ? 'Save' : 'Add'} request=${() => to_put(path`vhosts/${v.name}`, { description: v.description })}>
      <${Text} label="Name" value=${v.name} onChange=${(name) => change({ name })} is_name required disabled=${Boolean(vhost)} />
      <${Text} label="Description" value=${v.description} onChange=${(description) => change({ description })} />
      ${!vhost && html`<p class="hint">Other users need permissions in it, which you grant under Users.</p>`}
    <//>`;
}

function EditLimit({ here, label, old }) {
  const [v, change] = useForm({ most: old >= 0 ? String(old) : '' });
  return html`
    <${Change} action="Save" request=${() => (v.most === '' ? to_delete(here) : to_put(here, { value: Number(v.most) }))}>
      <${Text} label=${label} type="number" min="0" max="2147483647" value=${v.most} onChange=${(most) => change({ most })} placeholder="no limit" />
    <//>`;
}

/** An administrator changes a limit by a click on it. */
const Limits = ({ vhost, values = {} }) => html`<span class="badges">${Object.entries(LIMITS).map(([key, label]) => {
  const text = `${key} ${values[key] >= 0 ? count(values[key]) : 'none'}`;
  if (!may().administrator) return values[key] >= 0 && html`<${Badge} key=${key}>${text}<//>`;
  const here = path`vhost-limits/${vhost}/${key}`;
  const open = () => edit(`A limit of vhost ${vhost}`, here, ([old]) => html`<${EditLimit} here=${here} label=${label} old=${old?.value[key]} />`);
  return html`<button key=${key} class="small" aria-label="${text} in ${vhost}" onClick=${open}>${text} …</button>`;
})}</span>`;

export function Vhosts() {
  const shown = useStore(scope);
  const limits = useLive('vhost-limits').data;
  const form = (vhost) => html`<${Edit} vhost=${vhost} />`;
  const columns = [
    { key: 'name', label: 'Vhost', sort: 'name', cell: (v) => html`<button class="plain name" title="Show only this vhost on all pages" onClick=${() => { scope.write(v.name); location.hash = '#/'; }}>${v.name}</button>
        ${shown === v.name && html` <${Badge} kind="good">selected<//>`}` },
    { key: 'description', label: 'Description', cell: (v) => html`<span class="name">${v.description ?? ''}</span>` },
    { key: 'ready', label: 'Ready', sort: 'messages_ready', num: true, cell: (v) => html`<${Count} of=${v.messages_ready} />` },
    { key: 'unacked', label: 'Unacked', sort: 'messages_unacknowledged', num: true, cell: (v) => html`<${Count} of=${v.messages_unacknowledged} />` },
    { key: 'in', label: 'In /s', sort: 'message_stats.publish_details.rate', num: true, cell: (v) => html`<${Rate} of=${v.message_stats?.publish_details?.rate ?? 0} />` },
    { key: 'out', label: 'Out /s', sort: 'message_stats.deliver_get_details.rate', num: true, cell: (v) => html`<${Rate} of=${v.message_stats?.deliver_get_details?.rate ?? 0} />` },
    { key: 'limits', label: 'Limits', cell: (v) => limits && html`<${Limits} vhost=${v.name} values=${limits.find((one) => one.vhost === v.name)?.value} />` },
    { key: 'act', label: '', num: true, cell: (v) => may().administrator && html`<span class="acts"><button class="small" aria-label="Change ${v.name}" onClick=${() => edit(`Vhost ${v.name}`, path`vhosts/${v.name}`, form)}>Change …</button>
        <button class="small danger" aria-label="Delete ${v.name}" onClick=${() => confirm_change(`Delete vhost ${v.name}?`, 'Delete', to_delete(path`vhosts/${v.name}`))}>Delete …</button></span>` },
  ];
  return html`
    <${Title} tools=${may().administrator && html`<button onClick=${() => add('Add a vhost', form())}>Add a vhost …</button>`}>Vhosts<//>
    <${List} what="vhosts" path="vhosts" columns=${columns} row_key=${(v) => v.name} sort="name"
      empty="You have no permissions in any vhost. An administrator can grant them under Users." />
    <${RecentChanges} kind="vhost" />`;
}
