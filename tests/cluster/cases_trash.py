"""Cases for the trash (retry-spec 50)."""
import contextlib
import random
import threading

from cluster_rig import Cluster
from harness import check, parameter
from harness.client import connect
from harness.trash import TrashBook, await_trash, bring_back, drop, stored
from harness.wire import Gone

FORMAT_WITHOUT_TRASH = 9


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


def the_trash_waits_for_the_end_of_an_upgrade(cluster: Cluster) -> None:
    cluster.form()
    cluster.kill_nodes()
    cluster.etcd.write("state", cluster.etcd.read("state") | {"format": FORMAT_WITHOUT_TRASH})
    leader = cluster.start()[0]
    drop(leader, "q", [1])
    await_trash(leader, "q", 0, 1)
    cluster.wait_for(lambda: "needs tarrymqctl cluster finish-upgrade" in leader.log(), "the log names the remedy")
    cluster.ctl_ok(leader, "cluster", "finish-upgrade")
    cluster.wait_for_status(lambda status: status["format"] > FORMAT_WITHOUT_TRASH, "the format has risen")
    drop(leader, "q", [2])
    await_trash(leader, "q", 1, 1)
