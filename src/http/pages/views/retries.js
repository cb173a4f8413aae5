// The page with the retry rules and a calculator of schedules.
import { may } from '../js/api.js';
import { Title } from '../js/layout.js';
import { html, useState } from '../js/lib.js';
import { scope } from '../js/live.js';
import { Panel, Tabs } from '../js/parts.js';
import { go, link, route } from '../js/route.js';
import { useStore } from '../js/use.js';
import { RetryRules, add_rule } from '../rules/retry_rules.js';
import { Preview, RetryFields } from './schedule.js';

function Calculator() {
  const [texts, set] = useState({ min: '500', multiplier: '2', max: '30s', limit: '5' });
  return html`
    <${Panel} title="Retry schedule calculator">
      <${RetryFields} values=${texts} change=${(changes) => set({ ...texts, ...changes })} />
      <${Preview} texts=${texts} />
    <//>`;
}

export function Retries() {
  const vhost = useStore(scope);
  const { search } = useStore(route);
  const tab = search.tab === 'calculator' ? search.tab : 'rules';
  return html`
    <${Title} tools=${may().policymaker && html`<button onClick=${async () => await add_rule() && tab !== 'rules' && go(['retries'])}>Add a retry rule …</button>`}>Retries<//>
    <${Tabs} tabs=${[['rules', 'Rules'], ['calculator', 'Calculator']]} now=${tab} at=${(key) => link(['retries'], { tab: key })} />
    ${tab === 'calculator' ? html`<${Calculator} />` : html`<${RetryRules} vhost=${vhost} />`}`;
}
