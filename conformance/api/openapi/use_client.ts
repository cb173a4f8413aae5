// Uses the client that conformance/api/openapi_document.py generates next to a copy of this file.
import {Api} from "./client";

declare const process: {argv: string[], exitCode: number};

function expect(actual: unknown, wanted: unknown) {
  if (actual !== wanted) throw new Error(`got ${actual}, expected ${wanted}`);
}

async function main() {
  const {api, metrics} = new Api({
    baseUrl: process.argv[2],
    baseApiParams: {headers: {Authorization: "Basic " + btoa("guest:guest")}},
  });
  const vhost = encodeURIComponent("/");
  const take = async (ackmode: string) => (await api.postQueuesVhostNameGet(vhost, "jobs", {ackmode})).data;

  expect((await api.putQueuesVhostName(vhost, "jobs", {durable: true, arguments: {"x-max-length": 9}})).status, 201);
  const settings = {pattern: "^jobs$", min: 3600000, limit: 3, rate: "100/s"};
  const rule = await api.putRetryRulesVhostName(vhost, "slow", settings);
  expect(rule.data.queues, 1);
  const message = {properties: {message_id: "m1"}, routing_key: "jobs", payload: "work", payload_encoding: "string"};
  expect((await api.postExchangesVhostNamePublish(vhost, "amq.default", message)).data.routed, true);
  expect((await take("reject_requeue_true")).length, 1);

  const filter = {queue: "jobs", state: ["waiting"], attempt_min: 1};
  while ((await api.getMessages(filter)).data.items.length === 0);
  expect((await api.postMessagesVhostAction(vhost, "retry", {filter, dry_run: true})).data.affected, 0);
  expect((await api.postMessagesVhostAction(vhost, "retry", {filter})).data.affected, 1);
  let again = [];
  while (again.length === 0) again = await take("ack_requeue_false");
  expect(again[0].payload, "work");

  const scrape = await metrics.getMetricsDetailed({family: ["queue_coarse_metrics"], queue: "^jobs$"});
  expect((await scrape.text()).includes('queue="jobs"'), true);
  // @ts-expect-error The fields have types.
  const refused = await api.putQueuesVhostName(vhost, "other", {durable: 5}).catch((answer) => answer);
  expect((await refused.json()).reason, "'durable' must be true or false");
}

main().catch((error) => {
  console.error(error.error ?? error);
  process.exitCode = 1;
});
