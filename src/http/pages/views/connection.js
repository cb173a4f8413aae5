// One connection: what it is, its channels, and closing it.
import { is_me, may, path, query } from '../js/api.js';
import { Change, to_delete } from '../js/change.js';
import { ask } from '../js/dialog.js';
import { bytes, count } from '../js/format.js';
import { Text, useForm } from '../js/form.js';
import { Title } from '../js/layout.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Facts, Figure, Figures, Loaded, Panel, Table, Time, user_of } from '../js/parts.js';
import { go } from '../js/route.js';
import { List } from '../js/table.js';
import { CHANNEL_COLUMNS } from './channels.js';
import { ConnectionState, client_of } from './connections.js';

function Close({ name }) {
  const [values, , field] = useForm({ reason: '' });
  return html`
    <${Change} live danger action="Close connection" request=${() => to_delete(query(path`connections/${name}`, values))}>
      <${Text} label="Reason (sent to the client)" ...${field('reason')} />
    <//>`;
}

export function Connection({ of: [name] }) {
  const live = useLive(path`connections/${name}`);
  const close = async () => await ask('Close this connection?', html`<${Close} name=${name} />`) && go(['connections']);
  const mine = may().administrator || is_me(live.data?.user, live.data?.auth);
  return html`
    <${Title} note="connection" tools=${live.data && mine && html`<button class="danger" onClick=${close}>Close …</button>`}>
      <span class="name">${name}</span><//>
    <${Loaded} live=${live} missing=${html`This connection is no longer open. <a href="#/connections">All connections</a>`}>${(c) => html`
      <${Figures}>
        <${Figure} label="State" value=${html`<${ConnectionState} of=${c} />`} />
        <${Figure} label="Channels" value=${count(c.channels)} />
        <${Figure} label="In" value=${bytes(c.recv_oct_details?.rate) + '/s'} note=${bytes(c.recv_oct)} />
        <${Figure} label="Out" value=${bytes(c.send_oct_details?.rate) + '/s'} note=${bytes(c.send_oct)} />
      <//>
      <div class="columns">
        <${Panel} title="Connection">
          <${Facts} of=${[['Client', client_of(c)], ['User', user_of(c)], ['Vhost', c.vhost], ['Connected at', html`<${Time} at=${c.connected_at} />`],
            ['From', `${c.peer_host}:${c.peer_port}`], ['To', c.host && `${c.host}:${c.port}`], ['Not yet sent', c.send_pend > 0 && bytes(c.send_pend)], ['Protocol', c.protocol], ['Authentication', c.auth_mechanism],
            ['Heartbeat', c.timeout ? `${c.timeout} s` : 'none'], ['Max frame size', bytes(c.frame_max)],
            ['Max channels', count(c.channel_max)], ['TLS', c.ssl ? `${c.ssl_protocol}, ${c.ssl_cipher}` : 'none'],
            ['Server name (SNI)', c.ssl_server_name], ['Certificate subject', c.peer_cert_subject], ['Certificate issuer', c.peer_cert_issuer],
            ['Validity', c.peer_cert_validity]]} />
        <//>
        <${Panel} title="Client properties"><${Table} of=${c.client_properties} /><//>
      </div>
      <h2>Channels</h2>
      <${List} what="channels" path=${path`connections/${name}/channels`} columns=${CHANNEL_COLUMNS.filter((k) => k.key !== 'user' && k.key !== 'vhost')}
        row_key=${(k) => k.name} sort="number" empty="This connection has no open channels." />`}
    <//>`;
}
