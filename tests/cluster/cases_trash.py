"""Cases for the trash (retry-spec 50)."""
import contextlib
import random
import threading

from cluster_rig import Cluster
from harness import check, parameter
from harness.backlog import send
from harness.client import connect
from harness.trash import TrashBook, await_trash, bring_back, drop, figures, stored
from harness.wire import Gone, short


def the_trash_loses_and_doubles_nothing_across_failovers(cluster: Cluster) -> None:
    book, stop = TrashBook(), threading.Event()

    def work(wire):
        with contextlib.suppress(Gone):
            book.work(wire, stop)

    book.declare(connect(cluster.form(workers=2)[0]))
    for _ in range(parameter("faults", 3)):
        leader, enough = cluster.start()[0], book.next + random.randrange(50, 400)
        worker = threading.Thread(target=work, args=(connect(leader),), daemon=True)
        worker.start()
        book.stir(leader)
        cluster.wait_for(lambda: book.next > enough, "messages fail")
        leader.kill()
        worker.join()
    leader = cluster.start()[0]
    drop(leader, "q", range(20))
    await_trash(leader, "q", 20)
    book.audit(leader)
    leader.kill()
    leader = cluster.start()[0]
    await_trash(leader, "q", 20)
    bring_back(leader, "q")
    check(stored(leader, "q", "ready") == list(range(20)), "the messages did not come back")
    cluster.compare_stores()


def a_deletion_that_a_failover_interrupts_is_shown_and_can_be_undone(cluster: Cluster) -> None:
    """The kill usually comes while the trash is filling. On a fast machine the deletion may be complete."""
    count, leader = 50_000, cluster.form()[0]
    wire = connect(leader)
    wire.declare(1, "q", {"x-delayed-retry-min": 1000})
    send(leader, "q", range(count))
    wire.method(1, 50, 40, b"\0\0" + short("q") + b"\0")
    wire.flush()
    # A letter leaves its queue only when the followers have the note of the deletion.
    cluster.wait_for(lambda: leader.request("GET", "/api/queues/%2F/q").body.get("discarded_messages", 1) > 0,
                     "the trash begins to fill")
    leader.kill()
    leader = cluster.start()[0]
    if leader.request("GET", "/api/queues/%2F/q").status == 200:
        print("the deletion was interrupted")
        cluster.wait_for(lambda: "deletion" in [item["kind"] for item in leader.api("attention")["items"]],
                         "the overview reports the deletion")
    cluster.ctl_ok(leader, "retry_messages", "--queue", "q", "--state", "discarded", "--reason", "deleted", "--wait")
    check(figures(leader, "q")["messages"] == count, figures(leader, "q"))


def a_confirmed_duplicate_is_in_the_trash_after_a_failover(cluster: Cluster) -> None:
    leader = cluster.form()[0]
    connect(leader).declare(1, "q", {"x-job-id-by": "message-id", "x-job-keep": "first"})
    for number in "1", "2":
        leader.api("exchanges/%2F/amq.default/publish",
                   {"routing_key": "q", "payload": number, "payload_encoding": "string",
                    "properties": {"message_id": "job"}})
    leader.kill()
    leader = cluster.start()[0]
    check((stored(leader, "q", "ready"), stored(leader, "q", "discarded")) == ([1], [2]), "a message is missing")
    cluster.compare_stores()
