"""The rows of NestJS. Its own transport has no retries, and its control takes messages without acknowledgements."""
import json
from typing import Any

from framework_columns import COLUMNS, flood, total_outage
from row_clients import FromNpm


class Nestjs(FromNpm):
    name, source = "nestjs", "nestjs_microservice.js"
    command = ["node", source]
    columns = COLUMNS
    in_ci = total_outage, flood

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        return json.dumps({"pattern": kind, "data": {"job": job, "tenant": tenant}}), {}


class Golevelup(Nestjs):
    name, source = "golevelup", "nestjs_golevelup.js"
    command = ["node", source]
    in_ci = ()
