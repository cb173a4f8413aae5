// What is usual for a queue, the wait that a user allows it, and its mute.
import { may, path } from '../js/api.js';
import { Change, act, edit, to_put } from '../js/change.js';
import { Text, useForm } from '../js/form.js';
import { duration, exact_duration, rate } from '../js/format.js';
import { html } from '../js/lib.js';
import { useLive } from '../js/live.js';
import { Countdown, Facts, Panel } from '../js/parts.js';

/** Asks for one duration, which may be empty. */
function DurationForm({ action, about, label, hint, initial = '', request }) {
  const [v, , field] = useForm({ text: initial });
  return html`
    <${Change} action=${action} request=${() => request(v.text.trim())}>
      <p>${about}</p>
      <${Text} label=${label} hint=${hint} ...${field('text')}
        pattern=".*[a-zA-Z].*" title="A number with a unit, such as 30m" />
    <//>`;
}

const usual_time = (ms) => ms > 0 && `up to ${duration(ms)}`;
const usual_share = (share) => share > 0 && `up to ${rate(100 * share)} %`;

export function QueueAlerts({ q }) {
  const here = path`queues/${q.vhost}/${q.name}/alerts`;
  const { data } = useLive(may().policymaker ? here : null);
  if (!data) return null;
  const state_wait = () => edit(`The wait of ${q.name}`, here, (old) => html`
    <${DurationForm} action="Apply" label="Longest wait" hint="such as 2m or 3h; empty: the broker judges by what is usual"
      about="The queue needs action once a message has waited this long. An outage, a loop or a stuck worker still counts sooner."
      initial=${old.max_wait === null ? '' : exact_duration(old.max_wait)} request=${(text) => to_put(here, { max_wait: text || null })} />`);
  const mute = () => edit(`Mute ${q.name}`, here, () => html`
    <${DurationForm} action="Mute" label="Duration" hint="such as 30m or 2h; empty: until somebody ends the mute"
      about="The queue asks for no action in the overview, the chat or Prometheus. Its findings stay in the overview as notices."
      request=${(text) => to_put(here, text ? { mute_for: text } : { muted: true })} />`);
  const end_mute = () => act(to_put(here, { muted: false }));
  const tools = html`
    <button onClick=${state_wait}>State the wait …</button>
    ${data.muted ? html`<button onClick=${end_mute}>End the mute</button>` : html`<button onClick=${mute}>Mute …</button>`}`;
  return html`
    <${Panel} title="Alerts" tools=${tools}>
      <${Facts} of=${[
        ['Longest wait', data.max_wait === null ? 'judged by what is usual' : `${exact_duration(data.max_wait)}, as stated`],
        ['Mute', data.muted && (data.muted_until ? html`ends <${Countdown} at=${data.muted_until} />` : 'without an end')],
        ['Usual wait', usual_time(data.usual?.wait_ms)], ['Usual job', usual_time(data.usual?.work_ms)],
        ['Usually failed', usual_share(data.usual?.failed_share)], ['Usually lost', usual_share(data.usual?.lost_share)],
      ]} />
    <//>`;
}
