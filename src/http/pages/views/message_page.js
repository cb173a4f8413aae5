// One message at its own address: where it is, why it failed, what was tried, and what it says.
import { count, duration, many, visible } from '../js/format.js';
import { Title, search_link } from '../js/layout.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Ago, Countdown, Empty, ExchangeLink, Facts, LeftOut, Loaded, Name, Panel, QueueLink, Time } from '../js/parts.js';
import { link, route } from '../js/route.js';
import { ActionsOn, messages_path } from './message_actions.js';
import { REASONS } from './message_filter.js';
import { ONCE } from './message_list.js';
import { Holder, State, error_line, message_name } from './message_table.js';
import { Details } from './message.js';

const PAYLOAD_BYTES = 100000;

const RETURNS = {
  reject: 'was rejected', nack: 'was rejected with a nack', retry: 'failed, and the consumer asked for a retry',
  permanent: 'failed, and the consumer gave up for good', channel_closed: 'ended when the consumer\'s channel closed',
  timeout: 'was not acknowledged in time', recover: 'was given back with basic.recover',
};

const Step = ({ at, kind = '', children }) => html`<li class=${kind}><span class="when">${at ? html`<${Time} at=${at} />` : ''}</span><div>${children}</div></li>`;

const has_died = (m) => ['dead', 'dropped', 'discarded'].includes(m.state);

function History({ m }) {
  const missing = (m.attempts[0]?.attempt ?? m.attempt + 1) - 1;
  const began = m.attempts[0]?.time ?? m.failed_at ?? Infinity;
  return html`
    <ol class="timeline">
      ${!has_died(m) && m.published_at <= began && html`<${Step} at=${m.published_at}><b>Arrived</b> in <${Name}>${m.queue}<//><//>`}
      ${missing > 0 && html`<${Step}><span class="quiet">${many(missing, 'earlier attempt is', 'earlier attempts are')} not on record.</span><//>`}
      ${m.attempts.map((a, i) => html`
        <${Step} key=${i} at=${a.time} kind="attempt">
          <b>Attempt ${count(a.attempt)}</b> ${RETURNS[a.kind] ?? a.kind}
          ${a.error && html`<div class="error-line name">${visible(a.error)}</div>`}
          <div class="below"><${Name}>${a.consumer || 'unknown consumer'}<//>${i > 0 && ` · ${duration(Math.max(0, a.time - m.attempts[i - 1].time))} later`}</div>
        <//>`)}
      ${m.state === 'dead' && html`<${Step} at=${m.failed_at} kind="dead"><b>Dead-lettered</b> to <${Name}>${m.stored_in}<//>: ${REASONS[m.reason] ?? visible(m.reason)}<//>`}
      ${m.state === 'dropped' && html`<${Step} at=${m.failed_at} kind="dropped"><b>Dropped</b>: ${REASONS[m.reason] ?? visible(m.reason)}
        <div class="below">No queue took it, so the trash keeps it for a limited time.</div><//>`}
      ${m.state === 'discarded' && html`<${Step} at=${m.failed_at}><b>Discarded</b>: ${REASONS[m.reason] ?? visible(m.reason)}
        <div class="below">A user asked for that. The trash keeps it while it has room, for a limited time.</div><//>`}
      ${m.state === 'waiting' && (m.halted ? html`<${Step} kind="next"><b>Halted</b>: it is never due, and an ordered group waits behind it.<//>`
        : html`<${Step} at=${m.due_at} kind="next"><b>Attempt ${count(m.attempt + 1)}</b> is due <${Countdown} at=${m.due_at} />${m.last_attempt && ', and is the last'}<//>`)}
      ${m.state === 'planned' && html`<${Step} at=${m.due_at} kind="next"><b>Planned</b>, and due <${Countdown} at=${m.due_at} /><//>`}
      ${m.state === 'ready' && html`<${Step} kind="next"><b>Ready</b> for a consumer<//>`}
      ${m.state === 'unacked' && html`<${Step} at=${m.delivered_at} kind="next"><b>Delivered</b>${m.holder && html` to <${Holder} of=${m.holder} />`}, and not yet acknowledged<//>`}
      ${m.state === 'moving' && html`<${Step} kind="next"><b>On its way</b> to another queue<//>`}
    </ol>`;
}

function Found({ m }) {
  const tab = { ready: 'messages', unacked: 'unacked', waiting: 'waiting', planned: 'planned', dead: 'dead', dropped: 'trash', discarded: 'discarded' }[m.state];
  const death = (has_died(m) && m.properties.headers?.['x-death']?.[0]) || {};
  const related = m.properties?.correlation_id;
  return html`
    ${m.cause && html`<${Panel} title="Last error" tools=${m.cause_id && html`<a href=${link(['failures'], { cause: m.cause_id, vhost: m.vhost })}>All messages with this cause</a>`}>
      <p class="exception name ${m.last_error ? '' : 'quiet'}">${visible(error_line(m))}</p>
      ${m.last_error && m.last_error.trim() !== error_line(m).trim() && html`<pre class="trace">${visible(m.last_error)}</pre>`}<//>`}
    <div class="message-page">
      <${Panel} title="History"><${History} m=${m} /><//>
      <div>
        <${Panel} title="Where it is"><${Facts} of=${[
          [{ dead: 'Died in', dropped: 'In the trash of', discarded: 'In the trash of' }[m.state] ?? 'Queue', html`<${QueueLink} vhost=${m.vhost} name=${m.queue} tab=${tab} />`],
          ['Stored in', m.stored_in !== m.queue && html`<${QueueLink} vhost=${m.vhost} name=${m.stored_in} tab=${tab} />`],
          ['Vhost', html`<${Name}>${m.vhost}<//>`],
          ['Exchange', html`<${ExchangeLink} vhost=${m.vhost} name=${death.exchange ?? m.exchange} />`],
          ['Routing key', html`<${Name}>${death['routing-keys']?.[0] ?? m.routing_key}<//>`],
          ['Same correlation id', related ? html`<${Name} to=${link(['failures'], { correlation_id: related, state: 'any' })}>${related}<//>` : null],
        ]} /><//>
        <${Panel} title="Content"><${Details} m=${m} with_error=${false} /><//>
      </div>
    </div>`;
}

export function MessagePage({ of: [vhost, id] }) {
  const live = useLive(messages_path(vhost, { id, limit: 1, payload_bytes: PAYLOAD_BYTES }), ONCE);
  const m = live.data?.items[0];
  const { find } = route.read().search;
  return html`
    <${Title} note=${m && html`<${State} m=${m} /> in <${Name}>${m.queue}<//>${m.failed_at && html`, ${m.state === 'discarded' ? 'since' : 'failed'} <${Ago} at=${m.failed_at} />`}`}
      tools=${m && html`<${ActionsOn} messages=${[m]} what="this message" />`}>
      <${Name}>${m ? message_name(m) : 'Message'}<//><//>
    <${Loaded} live=${live}>${({ problems }) => (m ? html`<${Found} m=${m} />` : problems.length > 0 ? html`<${LeftOut} of=${live.data} />` : html`
      <${Empty}>This message is no longer here. It was acknowledged, deleted, or moved to a queue or the trash.
        ${find && html` <a href=${search_link(find)}>Search for <${Name}>${String(find)}<//></a>`}<//>`)}<//>`;
}
