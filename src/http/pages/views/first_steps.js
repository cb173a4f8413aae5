// What a broker without queues shows in place of figures.
import { may, session } from '../js/api.js';
import { html } from '../js/lib.js';
import { own_vhost, useLive, vhosts } from '../js/live.js';
import { Panel } from '../js/parts.js';
import { useStore } from '../js/use.js';
import { declare_queue } from './declare_queue.js';
import { add_rule } from '../rules/retry_rules.js';

export function FirstSteps() {
  useStore(vhosts);
  const listener = useLive('overview?columns=listeners', { every: false }).data?.listeners?.find((l) => l.protocol.startsWith('amqp'));
  const scheme = listener && listener.protocol !== 'amqp' ? 'amqps' : 'amqp';
  const [user, place] = [session.read()?.name, own_vhost()].map(encodeURIComponent);
  return html`
    <${Panel} title="There are no queues yet">
      <ol class="steps">
        <li><b>Connect a program</b><p>Any client for RabbitMQ or AMQP 0-9-1 works as it is. Give it this address, with ${session.read()?.auth === 'oauth' ? 'an access token as the' : 'your'} password.</p>
          <code class="name mono">${scheme}://${user}:PASSWORD@${location.hostname}:${listener?.port ?? 'PORT'}/${place}</code></li>
        <li><b>Send a message</b><p>To try it without a program, make a queue and publish on its page.</p>
          <button class="primary" onClick=${() => declare_queue()}>Make the first queue …</button></li>
        ${may().policymaker && html`<li><b>Let failures be retried</b><p>One rule gives many queues delays and a dead-letter queue.</p>
          <button onClick=${add_rule}>Add a retry rule …</button></li>`}
      </ol>
    <//>`;
}
