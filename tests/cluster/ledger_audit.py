"""Compares what the cluster holds with the ledger's book. No fault may be in progress meanwhile."""
import collections
from typing import Any

from clients import Client, read_all, with_client
from harness import check, until
from harness.id_book import ID_QUEUES
from harness.order_book import ORDERED, ORDERED_DEAD
from ledger_book import ARCHIVE, DEAD, KEPT, MOVED, REDRIVEN, Book
from ledger_load import CONSUMERS, LATER, PARKED, STAGE, WORK, Load, Role, definition_path
from servers import DEADLINE_S, Node


def collect(book: Book, node: Node, queue: str, place: str) -> None:
    """Takes all messages in one transaction, after which none of them may ever be seen again."""
    def work(client: Client) -> None:
        client.begin_transactions()
        copies: collections.Counter[int] = collections.Counter()
        newest: dict[int, int] = {}   # by publisher
        doubts = []
        for delivery in read_all(client, queue):
            number = book.number_of(delivery)
            entry = book.entries[place][number]
            entry.found = True
            copies[number] += 1
            if entry.taken + copies[number] > entry.copies_max:
                doubts.append(f"message {number} is doubled in {queue}")
            if place in (KEPT, ARCHIVE) and number < newest.get(entry.publisher, 0):
                doubts.append(f"message {number} is behind {newest[entry.publisher]} in {queue}")
            newest[entry.publisher] = number
            if place == DEAD:
                doubts += book.doubts_about_retry(number, delivery, is_dead=True)
            client.ack(1, delivery.tag, flush=False)
        client.commit()
        for doubt in doubts:
            book.fault(doubt)
        for number, times in copies.items():
            book.entries[place][number].taken += times
        book.count("dead letters", len(copies) if place == DEAD else 0)

    with_client(node, work)


def audit_definitions(book: Book, node: Node) -> None:
    """Also deletes the ledger's definitions, so that the next audit checks that they stay away."""
    exported = node.get("definitions")
    present = {(kind, item["routing_key" if kind == "bindings" else "name"])
               for kind in ("queues", "users", "retry_rules", "bindings") for item in exported.get(kind, [])}
    for (kind, name), must_exist in book.definitions.items():
        if must_exist is not None and must_exist != ((kind, name) in present):
            book.fault(f"{name} of the {kind} is {'lost' if must_exist else 'back after its deletion'}")
    depths = {queue["name"]: queue["messages"] for queue in node.get("queues?columns=name,messages")}
    for name, depth in book.depths.items():
        if depths.get(name) != depth:
            book.fault(f"the purged queue {name} has {depths.get(name)} messages instead of {depth}")
    book.depths.clear()
    for key in present & book.definitions.keys():
        until(lambda: node.try_api("DELETE", definition_path(*key))[0] in (204, 404), f"{key} stays", DEADLINE_S)
        book.definitions[key] = False


def raise_faults(book: Book) -> None:
    check(not book.faults, f"the ledger has {len(book.faults)} faults: " + "; ".join(book.faults[:10]))


def audit(load: Load, node: Node, with_archive: bool = False) -> None:
    """Checks all but the messages that are still on their way. The load must not be running."""
    book = load.book
    if book.rescue.next > 0:
        print(book.rescue.audit(node))
    until(lambda: all(each["state"] != "running" for each in node.get("redrives")), "a redrive still runs", DEADLINE_S)
    for place in [KEPT, MOVED, DEAD, REDRIVEN] + [ARCHIVE] * with_archive:
        collect(book, node, place, place)
    book.check_all_found(KEPT)
    book.check_all_found(MOVED, among=book.moved)
    book.check_all_found(REDRIVEN, among=book.redrive_floor)
    book.redrive_floor.clear()
    if with_archive:
        book.check_all_found(ARCHIVE)
    audit_definitions(book, node)
    raise_faults(book)


def final_audit(load: Load, node: Node) -> None:
    """Lets all retries and delays end, and checks everything."""
    def on_the_way(queue: Any) -> int:
        is_source = queue["name"] in (WORK, STAGE, ORDERED, ORDERED_DEAD, *ID_QUEUES, f"amq.delayed-{LATER}")
        return queue.get("messages", 0) * is_source

    def is_quiet() -> bool:
        raise_faults(load.book)
        # A listing is no snapshot, so a message that moves between two queues can be missing from one.
        return not any(on_the_way(queue) for _ in range(3) for queue in node.get("queues"))

    with_client(node, load.book.ids.repeat)
    with load.running([*CONSUMERS, Role.drain_ids]):
        until(is_quiet, "a retry or a delay has not ended", DEADLINE_S)
    audit(load, node, with_archive=True)
    collect(load.book, node, PARKED, REDRIVEN)
    for place in MOVED, DEAD, REDRIVEN:
        load.book.check_all_found(place)
    load.book.order.check_all_done(load.book.fault)
    load.book.ids.check_all_done(load.book.fault)
    raise_faults(load.book)
