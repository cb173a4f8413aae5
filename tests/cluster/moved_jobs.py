"""Cases in which a leader is killed while jobs are imported or moved (job-spec 31 to 36)."""
import json
import subprocess
import time

import pytest

from cluster_rig import Cluster, run_apart
from harness import CTL, check
from servers import DEADLINE_S, Node

pytestmark = pytest.mark.cluster
JOBS = 20_000
ARGUMENTS = {"x-job-id-by": "message-id", "x-delayed-retry-min": 1000}


def write_export(cluster: Cluster) -> tuple[str, list[tuple[str, int, int]]]:
    """Returns the file, and the body, attempt and due time of each job in it."""
    tomorrow_ms = int(time.time() * 1000) + 86_400_000
    jobs = [(f"job {number}", 2 + number % 5, tomorrow_ms + number * 7919 % JOBS * 1000) for number in range(JOBS)]
    file = cluster.dir / "jobs.jsonl"
    file.write_text("".join(json.dumps({
        "id": f"1-0-1-{number:x}", "stored_in": "jobs", "state": "waiting", "payload": body, "attempt": attempt,
        "due_at": due_ms, "properties": {"message_id": body}}) + "\n"
        for number, (body, attempt, due_ms) in enumerate(jobs)))
    return str(file), sorted(jobs)


def jobs_of(cluster: Cluster, node: Node) -> list[tuple[str, int, int]]:
    lines = cluster.ctl_ok(node, "--quiet", "export_messages", "--state", "any").splitlines()
    return sorted((one["payload"], one["attempt"], one["due_at"]) for one in map(json.loads, lines))


def check_jobs(cluster: Cluster, node: Node, jobs: list[tuple[str, int, int]]) -> None:
    found = jobs_of(cluster, node)
    check([one[:2] for one in found] == [one[:2] for one in jobs], f"the {len(found)} jobs are not the expected ones")
    # Each start measures anew how the broker's time differs from the time of day.
    drift_ms = max(abs(one[2] - other[2]) for one, other in zip(found, jobs))
    check(drift_ms < 1000, f"a due time has changed by {drift_ms} ms")


def begin(node: Node, *words: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen([CTL, "--uri", f"http://guest:guest@{node.host}:{node.http}", *words],
                            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def count(node: Node) -> int:
    return sum(int(queue["messages_delayed"]) for queue in node.api("queues") if queue["name"] == "jobs")


def fail_over(cluster: Cluster, leader: Node) -> Node:
    leader.kill()
    cluster.leader()
    return cluster.start()[0]


def with_an_import(cluster: Cluster) -> None:
    leader = cluster.form()[0]
    leader.api("queues/%2F/jobs", {"durable": True, "arguments": ARGUMENTS}, "PUT")
    file, jobs = write_export(cluster)
    with begin(leader, "import_messages", file) as command:
        cluster.wait_for(lambda: count(leader) > 0, "the import has begun")
        leader = fail_over(cluster, leader)
        command.kill()
    cluster.ctl_ok(leader, "import_messages", file)
    check_jobs(cluster, leader, jobs)

    # The next leader also knows what was imported and has left the queue since.
    cluster.ctl_ok(leader, "purge_queue", "jobs", "--erase")
    leader = fail_over(cluster, leader)
    check(f"skipped {JOBS} " in cluster.ctl_ok(leader, "import_messages", file), "the import was repeated")
    cluster.compare_stores()


def with_a_move(top: Cluster) -> None:
    top.prepare(size=0)
    old, new = top.beside("old", 2), top.beside("new", 2)
    source, target = old.start()[0], new.start()[0]
    source.api("queues/%2F/jobs", {"durable": True, "arguments": ARGUMENTS}, "PUT")
    file, jobs = write_export(top)
    old.ctl_ok(source, "import_messages", file)

    def move() -> list[str]:
        return ["move_from", f"amqp://guest:guest@{source.host}:{source.amqp}", "--settle", "600ms",
                "--management", f"http://{source.host}:{source.http}"]

    with begin(target, *move()) as command:
        new.wait_for(lambda: count(target) > 0, "the first jobs have arrived", 2 * DEADLINE_S)
        command.kill()
    source.kill()
    target = fail_over(new, target)
    old.leader()
    source = old.start()[0]
    new.ctl_ok(target, *move())
    check_jobs(new, target, jobs)
    check(not jobs_of(old, source), "the old cluster still has jobs")
    new.compare_stores()


def test_an_import_that_is_repeated_after_a_failover_doubles_nothing() -> None:
    run_apart(with_an_import)


def test_a_move_survives_a_failover_of_both_clusters() -> None:
    run_apart(with_a_move)
