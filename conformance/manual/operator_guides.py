"""Runs the named examples of the guides for operators, and checks what each of them promises.

Run it with `tools/test conformance/manual/operator_guides.py`.
"""
import json
import os
import shutil
import time
from collections.abc import Iterator
from contextlib import closing

import pika
import pytest
from examples import example
from harness import Broker, need, until
from link_peers import Web
from operator_site import Example, Site, running_site

pytestmark = pytest.mark.details
ADD_CRON_JOB_AND_SHOVEL = """tarrymqctl schedule_set yearly @yearly --queue reports
tarrymqctl add_shovel mover --src-queue from --dest-queue to"""


@pytest.fixture
def site() -> Iterator[Site]:
    with running_site() as running:
        yield running


def bodies(site: Site, queue: str) -> list[str]:
    return [one["payload"] for one in json.loads(site.shell(f"tarrymqctl --format json get {queue} --count 10"))]


def back_up_with_a_cron_job_and_a_shovel(site: Site) -> None:
    site.shell("tarrymqctl declare_queue reports; tarrymqctl declare_queue from\n" + ADD_CRON_JOB_AND_SHOVEL)
    site.run(example("backup"))


def test_a_restart_keeps_the_messages(site: Site) -> None:
    site.run(example("service"))
    site.wait_until_filled()


def test_the_rotation_opens_a_new_log(site: Site) -> None:
    site.run(example("rotation"))
    until(lambda: site.log.exists() and site.log.stat().st_size > 0, "the new log has a line")


def test_a_restore_brings_back_the_messages_the_cron_jobs_and_the_links(site: Site) -> None:
    waiting = site.json("/api/queues/%2F/orders/delayed")["items"]
    back_up_with_a_cron_job_and_a_shovel(site)
    site.shell("tarrymqctl purge_queue orders; tarrymqctl delete_queue failed-messages\n"
               "tarrymqctl declare_queue later; tarrymqctl add_user later password")
    site.run(example("restore"))
    assert [user["name"] for user in site.json("/api/users")] == ["guest"]
    restored = site.json("/api/queues/%2F/orders/delayed")["items"]
    for field in "id", "payload", "attempt":
        assert [one[field] for one in restored] == [one[field] for one in waiting]
    assert (bodies(site, "orders"), bodies(site, "failed-messages")) == (["ready"], ["dead"])
    assert site.json("/api/schedules")[0]["next_at"]
    site.shell("tarrymqctl publish from moved")
    until(lambda: "running" in site.shell(example("restore-check")), "the shovel runs")
    until(lambda: bodies(site, "to") == ["moved"], "the shovel moves a message")
    assert "later" in site.shell("tarrymq-dump --definitions /var/lib/tarrymq-backups/replaced-*")


def test_a_broker_on_a_copy_runs_no_cron_job_and_no_link(site: Site) -> None:
    back_up_with_a_cron_job_and_a_shovel(site)
    site.systemctl("stop")
    site.ports.update({"5673": site.broker.amqp, "15673": site.broker.http})
    with site.started_by(Example("start", "sh", example("look-into-backup"))):
        assert bodies(site, "orders") == ["ready"]
        assert not site.json("/api/schedules")[0]["next_at"]
        assert site.json("/api/shovels")[0]["state"] != "running"


def messages(broker: Broker) -> list[tuple[object, ...]]:
    return sorted((one["payload"], one["state"], one["stored_in"], one.get("due_at") or 0)
                  for one in broker.api("messages?state=any")["items"])


def test_one_queue_is_restored_from_a_backup(site: Site) -> None:
    before = messages(site.broker)
    site.run(example("backup"))
    site.shell("tarrymqctl purge_queue orders --erase; tarrymqctl purge_queue failed-messages --erase")
    assert len(before) == 3 and not messages(site.broker)
    copy, = (site.folder / "data-backups").iterdir()
    with Broker() as second:
        second.stop()
        shutil.rmtree(second.data)
        shutil.copytree(copy, second.data)
        site.ports["15673"] = second.start().http
        site.shell(example("restore-queue") * 2)
    # Each start measures anew how the broker's time differs from the time of day.
    assert messages(site.broker) == [(*one[:3], pytest.approx(one[3], abs=1000)) for one in before]


def test_a_vhost_moves_to_another_broker(site: Site) -> None:
    with Broker() as old:
        old.api("vhosts/shop", {}, "PUT")
        old.api("users/admin", {"password": "secret", "tags": "administrator"}, "PUT")
        old.api("permissions/shop/admin", {"configure": ".*", "write": ".*", "read": ".*"}, "PUT")
        old.api("queues/shop/jobs", {"durable": True, "arguments": {"x-job-due-by": "header:eta"}}, "PUT")
        old.api("exchanges/shop/amq.default/publish", {
            "routing_key": "jobs", "payload": "reminder", "payload_encoding": "string",
            "properties": {"headers": {"eta": int(time.time() + 3600) * 1000}}})
        expected = sorted(messages(site.broker) + messages(old))

        def run(name: str) -> str:
            return site.shell(example(name).replace("old:5672", f"127.0.0.1:{old.amqp}").replace(
                "old:15672", f"127.0.0.1:{old.http}").rstrip() + " --settle 600ms")

        assert "jobs" in run("move-vhost-dry-run") and len(messages(old)) == 1
        assert "0 unaccounted" in run("move-vhost")
        assert messages(site.broker) == expected and not messages(old)


def test_the_nightly_backup_deletes_only_old_nightly_backups(site: Site) -> None:
    backups = site.folder / "data-backups"
    for name in "nightly-old", "nightly-recent", "today":
        (backups / name).mkdir()
    for name in "nightly-old", "today":
        os.utime(backups / name, (0, 0))
    site.run(example("nightly-backup"))
    new, *kept = sorted(backups.iterdir())
    assert (new / "journal").is_dir() and [path.name for path in kept] == ["nightly-recent", "today"]


def test_the_upgrade_and_the_way_back_keep_the_messages(site: Site) -> None:
    steps = example("upgrade-node").splitlines()
    site.run("\n".join("systemctl restart tarrymq" if line.startswith("apt ") else line for line in steps))
    site.shell("tarrymq-dump /var/lib/tarrymq-backups/before-upgrade-*")
    site.run(example("downgrade-node").replace("apt install", "touch installed #"))
    assert (site.folder / "installed").exists()
    site.wait_until_filled()


def test_the_file_in_git_is_applied_and_a_changed_rule_takes_effect(site: Site) -> None:
    site.shell("tarrymqctl delete_queue orders --erase")
    file, (dry_run, _) = site.folder / "tarrymq.json", example("git-apply").splitlines()
    file.write_text(example("git-file"))
    assert "would create retry rule" in site.shell(dry_run) and not site.json("/api/retry-rules")
    site.run(example("git-apply"))
    assert [one["name"] for one in site.json("/api/schedules")] == ["clean-up"]
    assert "limit=5 dead_letter_queue=failed-messages" in site.shell("tarrymqctl retry orders")
    file.write_text(example("git-file").replace("1h,6h", "1h,6h,12h"))
    assert site.shell(dry_run).startswith(example("git-dry-run"))
    site.run(example("git-apply"))
    assert "limit=6" in site.shell("tarrymqctl retry orders")


def test_the_triage_names_the_cause_and_retries_its_jobs(site: Site) -> None:
    with pika.BlockingConnection(pika.URLParameters(site.broker.url)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        tag = channel.basic_get("orders")[0].delivery_tag
        failure = pika.BasicProperties(headers={"x-retry-permanent": True, "x-retry-error": "read timeout"})
        channel.basic_publish("amq.retry", str(tag), b"", failure)
    until(lambda: "read timeout" in site.shell("tarrymqctl list_failures"), "the dead letter is counted")
    assert "read timeout" in site.shell(example("triage"))
    assert (bodies(site, "orders"), bodies(site, "failed-messages")) == (["ready"], ["dead"])


def test_the_chat_gets_the_trial_and_the_notices_of_dead_letters(site: Site) -> None:
    with closing(Web()) as chat:
        site.shell(example("incident-chat").replace("https://chat.example/hooks/token", chat.uri()))
        site.shell(example("incident-trial") + example("incident-dead-letters"))
        [trial] = chat.wait_for(1)
        assert trial["Content-Type"] == "application/json" and "test" in json.loads(trial.body)["text"]
        (site.folder / "settings").write_text(example("incident-settings"))
        site.broker.flags += ["--config", str(site.folder / "settings")]
        site.systemctl("restart")
        site.shell("tarrymqctl get orders --mode dead-letter")
        until(lambda: any(b'"kind":"dead_letters"' in one.body for one in chat.requests), "the chat hears of it")


def test_the_health_check_fails_after_a_drain(site: Site) -> None:
    need("curl")
    site.shell(example("health-check") + "tarrymqctl drain --timeout 0")
    site.shell(f"if {example('health-check')}then false; fi")


def test_the_first_look_shows_an_alarm(site: Site) -> None:
    site.broker.flags += ["--memory-limit-bytes", "1"]
    site.systemctl("restart")
    until(lambda: any(line.startswith("!") and "memory" in line.lower()
                      for line in site.shell(example("first-look")).splitlines()), "the alarm is shown")


def test_the_limits_of_a_tenant(site: Site) -> None:
    site.run(example("tenant-limits"))
    assert site.json("/api/vhost-limits/shop")[0]["value"] == {"max-queues": 100, "max-connections": 50}
