"""The rows of NestJS. Its own transport has no retries, and its control takes messages without acknowledgements."""
import json
from typing import Any, Callable

from framework_columns import COLUMNS, always_fails, columns_with, flood
from framework_rig import Rig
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


class Nestjs(FromNpm):
    name, source = "nestjs", "nestjs_microservice.js"
    command = ["node", source]
    columns = columns_with(dependent_jobs, dependent_jobs_fail)
    in_ci: tuple[Callable[[Rig], None], ...] = dependent_jobs_fail, flood

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return json.dumps({"pattern": kind, "data": {"job": job, "tenant": tenant}}), {}


class Golevelup(Nestjs):
    name, source = "golevelup", "nestjs_golevelup.js"
    command = ["node", source]
    exchange = "amq.topic"
    columns = COLUMNS
    in_ci = ()

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return json.dumps({"job": job, "tenant": tenant}), {}


ROWS = Nestjs, Golevelup
