"""Checks the migration on older_forms.tar.xz, which has a definition of each form that it converts.

b09eec7 declared the queues heeded, invalid and unfed without knowing their arguments, and da6dd60f then added the rest.
Each queue has the messages 0, 1 and 2 with one message id. Never make the fixture anew. With TARRY_TEST_OLDER_BROKER,
that program also opens the migrated data.
"""
import os
import time
from pathlib import Path

import pytest

from check import changes_in, kill_during_the_migration, unpack
from compare import Report
from harness import BUILD, PROGRAM, Broker, parameter

pytestmark = pytest.mark.core
FIXTURE = str(Path(__file__).with_name("older_forms.tar.xz"))
ARGUMENTS = {
    "heeded": {"x-group-by": "header:key", "x-job-id-by": "message-id"}, "invalid": {"own": "kept"}, "unfed": {},
    "endless": {"x-queue-type": "quorum", "x-delayed-retry-min": 1000, "x-delivery-limit": -1},
    "typed": {"x-queue-type": "quorum", "x-delayed-retry-type": "all"},
    "celery": {}, "ruled": {}, "dead": {}, "timed": {}}


def check_migrated(broker: Broker) -> None:
    for queue, arguments in ARGUMENTS.items():
        assert broker.api(f"queues/%2F/{queue}")["arguments"] == arguments
        messages = broker.api(f"queues/%2F/{queue}/get", {"count": 9, "ackmode": "ack_requeue_true"})
        assert [one["payload"] for one in messages] == ["0", "1", "2"], queue
    assert broker.api("queues/%2F/heeded/flow")["effective"]["job_id_by"] == "message-id"
    assert broker.api("queues/%2F/ruled")["dead_letter_queue"] == "dead"
    assert [policy["name"] for policy in broker.api("policies")] == ["long"]
    rule = broker.api("retry-rules/%2F/protect-celery")
    assert (rule["protects"], rule["breaker_by"], rule.get("group_by")) == (True, "header:task", None)


def test_each_form_is_converted_and_logged_and_the_version_before_opens_the_result(folder: str) -> None:
    unpack(FIXTURE, folder)
    for program in PROGRAM, os.path.abspath(parameter("older_broker", PROGRAM)), PROGRAM:
        with Broker(folder, program=program) as broker:
            check_migrated(broker)
            assert broker.stop() == 0
    named = sorted(change.split("'")[1] for change in changes_in(broker.log()))
    assert named == ["heeded", "invalid", "protect-celery", "r", "tarry.rule.r", "unfed"]


def test_kills_during_the_migration_change_nothing(folder: str) -> None:
    report = Report()
    kill_during_the_migration(report, BUILD, unpack(FIXTURE, folder), int(time.time() * 1000))
    assert not report.mismatches
    with Broker(folder) as broker:
        check_migrated(broker)
