// Virtual hosts: what each holds, and its limits.
import { may, path } from '../js/api.js';
import { Change, add, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { count } from '../js/format.js';
import { Text, useForm } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { scope, useLive } from '../js/live.js';
import { Badge } from '../js/parts.js';
import { List, buttons_column, count_column, rate_column } from '../js/table.js';
import { useStore } from '../js/use.js';
import { RecentChanges } from './timeline.js';

const LIMITS = { 'max-queues': 'Maximum queues', 'max-connections': 'Maximum connections' };

function Edit({ vhost }) {
  const [v, , field] = useForm({ name: vhost?.name ?? '', description: vhost?.description ?? '' });
  return html`
    <${Change} action=${vhost ? 'Save' : 'Add'} request=${() => to_put(path`vhosts/${v.name}`, { description: v.description })}>
      <${Text} label="Name" ...${field('name')} is_name required disabled=${Boolean(vhost)} />
      <${Text} label="Description" ...${field('description')} />
      ${!vhost && html`<p class="hint">Other users need permissions in it, which you grant under Users.</p>`}
    <//>`;
}

function EditLimit({ here, label, old }) {
  const [v, , field] = useForm({ most: old >= 0 ? String(old) : '' });
  return html`
    <${Change} action="Save" request=${() => (v.most === '' ? to_delete(here) : to_put(here, { value: Number(v.most) }))}>
      <${Text} label=${label} type="number" min="0" max="2147483647" ...${field('most')} placeholder="no limit" />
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
    count_column('messages_ready', 'Ready'),
    count_column('messages_unacknowledged', 'Unacked'),
    rate_column('publish', 'In /s'),
    rate_column('deliver_get', 'Out /s'),
    { key: 'limits', label: 'Limits', cell: (v) => limits && html`<${Limits} vhost=${v.name} values=${limits.find((one) => one.vhost === v.name)?.value} />` },
    buttons_column((v) => v.name, (v) => may().administrator && [['Change …', () => edit(`Vhost ${v.name}`, path`vhosts/${v.name}`, form)],
      ['Delete …', () => confirm_change(`Delete vhost ${v.name}?`, 'Delete', to_delete(path`vhosts/${v.name}`)), true]]),
  ];
  return html`
    <${Title} tools=${may().administrator && html`<button onClick=${() => add('Add a vhost', form())}>Add a vhost …</button>`}>Vhosts<//>
    <${List} what="vhosts" path="vhosts" columns=${columns} row_key=${(v) => v.name} sort="name"
      empty="You have no permissions in any vhost. An administrator can grant them under Users." />
    <${RecentChanges} kind="vhost" />`;
}
