"""The rows of NestJS. Its own transport has no retries, and its control takes messages without acknowledgements."""
import json
from typing import Any, Callable

from framework_columns import COLUMNS_OF_A_VARIANT, always_fails, columns_with, flood, lost_connections, odd_errors
from framework_rig import Rig, without_control
from harness import check
from row_node import FromNpm


def dependent_jobs(rig: Rig) -> None:
    """Each parcel has two handlers."""
    rig.protect()
    rig.start(workers=1)
    rig.wanted_notes = [f"tracked:{job}" for job in rig.send(30, "parcel")]
    rig.finish()


def dependent_jobs_fail(rig: Rig) -> None:
    """An exception filter logs each error and swallows it."""
    rig.framework.environment["SWALLOW_ERRORS"] = "1"
    always_fails(rig)


@without_control
def failed_request(rig: Rig, queue: str = "orders") -> None:
    """A request runs once, and is kept with its error."""
    rig.protect()
    rig.start(workers=1)
    rig.until(lambda: rig.queue(queue), "the queue for requests exists")
    rig.answer = lambda call: "down"
    job = "quote.acme.0"
    rig.broker.api("exchanges/%2F/amq.default/publish", {
        "routing_key": queue, "properties": {"reply_to": "replies", "correlation_id": "1"},
        "payload": json.dumps({"pattern": "quote", "data": {"job": job}, "id": "1"}), "payload_encoding": "string",
    }, "POST")
    rig.until(lambda: job in rig.dead_letters(), "the request is a dead letter")
    check(rig.attempts(job) == [1], f"the request had the attempts {rig.attempts(job)}")
    rig.check_error_is_kept(job)


@without_control
def failed_rpc(rig: Rig) -> None:
    failed_request(rig, "quotes")


class Nestjs(FromNpm):
    name, source = "nestjs", "nestjs_microservice.js"
    command = ["node", source]
    packages = "@nestjs/microservices", "@nestjs/core", "@nestjs/common", "amqp-connection-manager", "amqplib"
    columns = columns_with(dependent_jobs, dependent_jobs_fail, failed_request)
    in_ci: tuple[Callable[[Rig], None], ...] = dependent_jobs_fail, flood, failed_request, lost_connections, odd_errors

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return json.dumps({"pattern": kind, "data": {"job": job, "tenant": tenant}}), {}


class NestjsWildcards(Nestjs):
    """With `wildcards: true`, Nest checks that the pattern and the routing key lead to the same handler."""
    exchange = "events"
    columns = columns_with(dependent_jobs, common=COLUMNS_OF_A_VARIANT)
    in_ci = odd_errors,

    def prepare(self) -> None:
        super().prepare()
        self.environment["WILDCARD_EXCHANGE"] = self.exchange


class Golevelup(FromNpm):
    name, source = "golevelup", "nestjs_golevelup.js"
    command = ["node", source]
    exchange = "amq.topic"
    packages = "@golevelup/nestjs-rabbitmq",
    columns = columns_with(failed_rpc)
    in_ci = failed_rpc, lost_connections

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return json.dumps({"job": job, "tenant": tenant}), {}


ROWS = Nestjs, NestjsWildcards, Golevelup
