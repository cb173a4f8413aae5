// Users, their tags, and what they may do in each vhost.
import { path } from '../js/api.js';
import { Change, add, confirm_change, edit, to_delete, to_put } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { Check, Text, Vhost, useForm } from '../js/form.js';
import { count } from '../js/format.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { own_vhost, useLive } from '../js/live.js';
import { Badge, Empty, Loaded, Name } from '../js/parts.js';
import { List, Rows, VHOST_COLUMN, buttons_column } from '../js/table.js';
import { RecentChanges } from './timeline.js';

const TAGS = [['administrator', 'full access'], ['monitoring', 'can view all connections and the totals of all vhosts; queues need permissions'], ['policymaker', 'can manage policies in the user\'s vhosts'],
  ['management', 'can use these pages for the user\'s vhosts'], ['impersonator', 'can publish with another user\'s user_id'],
  ['protected', 'cannot be changed or deleted here or by the API']];
const VHOSTS_SHOWN = 10;

function Edit({ user }) {
  const [v, change, field] = useForm({ name: user?.name ?? '', password: '', tags: user?.tags ?? [] });
  const request = () => to_put(path`users/${v.name}`, { tags: v.tags, ...v.password ? { password: v.password } : { keep_password: Boolean(user) } });
  const toggle = (tag, on) => change({ tags: on ? [...v.tags, tag] : v.tags.filter((t) => t !== tag) });
  return html`
    <${Change} action=${user ? 'Save' : 'Add'} request=${request}>
      <${Text} label="Name" ...${field('name')} is_name required disabled=${Boolean(user)} />
      <${Text} label="Password" type="password" autocomplete="new-password" ...${field('password')}
        hint=${user ? 'leave empty to keep the current password' : 'leave empty to disable password login'} />
      <fieldset class="inset"><legend>Tags</legend>
        ${TAGS.map(([tag, hint]) => html`<${Check} key=${tag} label=${tag} hint=${hint} value=${v.tags.includes(tag)} onChange=${(on) => toggle(tag, on)} />`)}
        <p class="hint">A user without tags can use AMQP, but not these pages. Each user also needs permissions in a vhost.</p>
      </fieldset>
    <//>`;
}

function EditPermission({ user, old }) {
  const [{ vhost, ...v }, , field] = useForm({ vhost: old?.vhost ?? own_vhost(), configure: old?.configure ?? '.*', write: old?.write ?? '.*', read: old?.read ?? '.*' });
  return html`
    <${Change} action=${old ? 'Save' : 'Grant'} request=${() => to_put(path`permissions/${vhost}/${user}`, v)}>
      <${Vhost} ...${field('vhost')} disabled=${Boolean(old)} />
      <p class="hint">Regular expressions that match queue and exchange names. Use .* for all, or leave empty for none.</p>
      <div class="row three">
        <${Text} label="Configure" ...${field('configure')} hint="declare, delete" />
        <${Text} label="Write" ...${field('write')} hint="publish, bind a queue" />
        <${Text} label="Read" ...${field('read')} hint="consume, get, purge" />
      </div>
    <//>`;
}

/** The permissions of a user, in a dialog. */
function Permissions({ user }) {
  const live = useLive(path`users/${user}/permissions`);
  const here = (p) => path`permissions/${p.vhost}/${user}`;
  const form = (old) => html`<${EditPermission} user=${user} old=${old} />`;
  const mono = (text) => html`<span class="mono name">${text === '' ? '(none)' : text}</span>`;
  const columns = [
    VHOST_COLUMN,
    { key: 'configure', label: 'Configure', cell: (p) => mono(p.configure) },
    { key: 'write', label: 'Write', cell: (p) => mono(p.write) },
    { key: 'read', label: 'Read', cell: (p) => mono(p.read) },
    buttons_column((p) => `in ${p.vhost}`, (p) => [['Change …', () => edit(`Change the permissions of ${user}`, here(p), form)],
      ['Revoke …', () => confirm_change('Revoke these permissions?', 'Revoke', to_delete(here(p))), true]]),
  ];
  return html`<${Loaded} live=${live}>${(list) => html`
    ${list.length === 0 ? html`<${Empty}>${user} has no permissions in any vhost.<//>` : html`<${Rows} label="Permissions" columns=${columns} rows=${list} row_key=${(p) => p.vhost} />`}
    <div class="buttons left"><button onClick=${() => add(`Grant permissions to ${user}`, form())}>Grant permissions …</button></div>`}<//>`;
}

export function Users() {
  const form = (user) => html`<${Edit} user=${user} />`;
  const rights = (user) => ask(`Permissions of ${user.name}`, html`<${Permissions} user=${user.name} />`);
  const columns = [
    { key: 'name', label: 'User', sort: 'name', cell: (u) => html`<${Name}>${u.name}<//>` },
    { key: 'tags', label: 'Tags', cell: (u) => html`<span class="badges">${u.tags.map((t) => html`<${Badge} key=${t}>${t}<//>`)}</span>` },
    { key: 'vhosts', label: 'Vhosts', cell: (u) => {
      const more = u.vhosts.length - VHOSTS_SHOWN;
      if (u.vhosts.length === 0) return html`<span class="warn-text">none</span>`;
      return html`<span class="name">${u.vhosts.slice(0, VHOSTS_SHOWN).join(', ')}</span>${more > 0 && html` <span class="quiet">and ${count(more)} more</span>`}`;
    } },
    { key: 'password', label: 'Password', cell: (u) => (u.has_password ? 'set' : html`<span class="quiet">none</span>`) },
    buttons_column((u) => u.name, (u) => [['Permissions …', () => rights(u)], ['Change …', () => edit(`User ${u.name}`, path`users/${u.name}`, form)],
      ['Delete …', () => confirm_change(`Delete user ${u.name}?`, 'Delete', to_delete(path`users/${u.name}`)), true]]),
  ];
  return html`
    <${Title} tools=${html`<button onClick=${() => add('Add a user', form())}>Add a user …</button>`}>Users<//>
    <${List} what="users" path="users" columns=${columns} row_key=${(u) => u.name} sort="name"
      fixed=${{ columns: 'name,tags,has_password,vhosts' }} empty="There are no users." />
    <${RecentChanges} kind="user" title="Recent changes of users" /><${RecentChanges} kind="permission" title="Recent changes of permissions" />`;
}
