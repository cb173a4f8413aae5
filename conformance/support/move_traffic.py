"""A random application with live publishers and workers, each of which is restarted at a random time.

In a move, the restart changes the address. The control has the same restarts on one broker.
"""
import dataclasses
import random
import threading
import time
from typing import Any, Callable

import pika

SWITCH_S = 6   # All workers are restarted within this time.
JOB_S = 0.02
PERSISTENT = 2


@dataclasses.dataclass
class Worker:
    poll_s: float      # how long it sleeps after an empty get, or 0 if it subscribes
    prefetch: int
    restart_s: float
    overlap_s: float   # how long the old and the new one both run; a negative value is a gap


@dataclasses.dataclass
class Queue:
    name: str
    danger: str   # what takes its jobs: ttl, expiration, expires or auto-delete
    arguments: dict[str, object]
    workers: list[Worker]
    backlog: int
    long_job: int | None
    has_wait_queue: bool


def plan(seed: int, ttl_s: float) -> list[Queue]:
    """Without a move, the workers have time to spare for every job."""
    dice = random.Random(seed)
    queues = []
    for number in range(4):
        danger = dice.choice(["ttl", "ttl", "expiration", "expires", "auto-delete"])
        is_temporary = danger == "auto-delete"
        arguments: dict[str, object] = {"x-queue-type": "quorum" if not is_temporary and dice.random() < 0.25
                                        else "classic"}
        if danger in ("ttl", "expires"):
            arguments["x-message-ttl" if danger == "ttl" else "x-expires"] = int(ttl_s * 1000)
        has_wait_queue = dice.random() < 0.3 and danger in ("expires", "auto-delete")
        if has_wait_queue:
            arguments |= {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"q{number}.dlx"}
        polling = 0 if is_temporary else dice.choice([0, 0, 0.5, 1])
        workers = [Worker(dice.uniform(0.1, 0.5) if dice.random() < polling else 0, dice.choice([1, 1, 5]),
                          dice.uniform(0.5, SWITCH_S), ttl_s / 4 if is_temporary else dice.uniform(-0.5, 0.5))
                   for _ in range(dice.choice([1, 1, 2, 3]))]
        keeps_jobs = danger in ("expires", "auto-delete")
        # A worker is busy for longer than the TTL or the lease. Under a TTL, another one must do the other jobs.
        may_be_busy = not any(worker.poll_s for worker in workers) and (keeps_jobs or len(workers) > 1)
        queues.append(Queue(f"q{number}", danger, arguments, workers, dice.choice([0, 100]) if keeps_jobs else 0,
                            dice.randrange(5, 30) if may_be_busy and dice.random() < 0.7 else None, has_wait_queue))
    return queues


class Application:
    """Runs a plan. `before` and `after` are the URLs for the first and the second start of each program."""

    def __init__(self, seed: int, ttl_s: float, before: str, after: str) -> None:
        self.seed, self.ttl_s, self.before, self.after = seed, ttl_s, before, after
        self.queues = plan(seed, ttl_s)
        self.confirmed: set[str] = set()
        self.done: set[str] = set()
        self.errors: list[BaseException] = []
        self.threads: list[tuple[threading.Thread, threading.Event]] = []
        self.keys = {queue.name: [queue.name] for queue in self.queues}
        self.counts = dict.fromkeys(self.keys, 0)
        self.begun: set[str] = set()

    def spawn(self, work: Callable[..., None], *arguments: object) -> tuple[threading.Thread, threading.Event]:
        """Returns once the program has connected and declared what it needs."""
        stop, ready = threading.Event(), threading.Event()

        def run() -> None:
            try:
                work(stop, ready, *arguments)
            except BaseException as error:
                self.errors.append(error)
            ready.set()
        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self.threads.append((thread, stop))
        ready.wait()
        return thread, stop

    @staticmethod
    def connect(url: str) -> Any:
        return pika.BlockingConnection(pika.URLParameters(url + "?heartbeat=0"))

    def declare(self, channel: Any, queue: Queue) -> None:
        channel.exchange_declare("jobs", "direct", durable=True)
        channel.queue_declare(queue.name, durable=True, auto_delete=queue.danger == "auto-delete",
                              arguments=queue.arguments)
        channel.queue_bind(queue.name, "jobs", queue.name)
        if queue.has_wait_queue:
            channel.queue_declare(queue.name + ".dlx", durable=True, arguments={
                "x-message-ttl": 1000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue.name})

    def work(self, stop: threading.Event, ready: threading.Event, url: str, queue: Queue, worker: Worker) -> None:
        def handle(channel: Any, method: Any, properties: pika.BasicProperties, body: bytes) -> None:
            job = body.decode()
            number = int(job.split()[1])
            is_first = job not in self.begun
            self.begun.add(job)
            time.sleep(min(1.3 * self.ttl_s, 6) if number == queue.long_job and is_first else JOB_S)
            if queue.has_wait_queue and number % 5 == 0 and is_first:
                return channel.basic_reject(method.delivery_tag, requeue=False)
            self.done.add(job)
            channel.basic_ack(method.delivery_tag)

        with self.connect(url) as connection:
            channel = connection.channel()
            self.declare(channel, queue)
            # What a busy worker has prefetched under a TTL expires at its restart, on any broker.
            channel.basic_qos(prefetch_count=worker.prefetch if queue.danger in ("expires", "auto-delete")
                              or queue.long_job is None else 1)
            if not worker.poll_s:
                channel.basic_consume(queue.name, handle)
            ready.set()
            while not stop.is_set():
                if not worker.poll_s:
                    connection.process_data_events(0.1)
                elif (got := channel.basic_get(queue.name))[0]:
                    handle(channel, *got)
                else:
                    stop.wait(worker.poll_s)

    def send(self, channel: Any, queue: Queue, dice: random.Random) -> None:
        self.counts[queue.name] += 1
        job = f"{queue.name} {self.counts[queue.name]}"
        expiration = str(int(self.ttl_s * 1000)) if queue.danger == "expiration" else None
        channel.basic_publish("jobs", dice.choice(self.keys[queue.name]), job.encode(),
                              pika.BasicProperties(delivery_mode=PERSISTENT, expiration=expiration))
        self.confirmed.add(job)

    def publish(self, stop: threading.Event, ready: threading.Event, url: str, has_backlog: bool) -> None:
        dice = random.Random(self.seed)
        with self.connect(url) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            ready.set()
            backlog_at = dice.uniform(0, SWITCH_S) + time.monotonic() if has_backlog else None
            while not stop.wait(dice.expovariate(20)):
                self.send(channel, dice.choice(self.queues), dice)
                if backlog_at and time.monotonic() > backlog_at:
                    backlog_at = None
                    for queue in self.queues:
                        for _ in range(queue.backlog):
                            self.send(channel, queue, dice)

    def start(self) -> None:
        self.workers = [(queue, worker, self.spawn(self.work, self.before, queue, worker))
                        for queue in self.queues for worker in queue.workers]

    def restart_worker(self, queue: Queue, worker: Worker, old: Any, await_overlap: Callable[..., None]) -> None:
        thread, stop = old
        time.sleep(worker.restart_s)
        if worker.overlap_s < 0:
            stop.set()
            thread.join()
            time.sleep(-worker.overlap_s)
        self.spawn(self.work, self.after, queue, worker)
        await_overlap(queue, max(worker.overlap_s, 0))
        stop.set()
        thread.join()

    def play(self, await_overlap: Callable[[Queue, float], None], await_binding: Callable[[str, str], None]) -> None:
        """Restarts the workers, and then the publisher. On the way, somebody adds a binding."""
        publisher = self.spawn(self.publish, self.before, True)
        restarts = [threading.Thread(target=self.restart_worker, args=(*one, await_overlap)) for one in self.workers]
        for thread in restarts:
            thread.start()
        lasting = [queue.name for queue in self.queues if queue.danger != "auto-delete"][:1]
        for name in lasting:
            with self.connect(self.before) as connection:
                connection.channel().queue_bind(name, "jobs", "late")
            self.keys[name].append("late")
        for thread in restarts:
            thread.join()
        for name in lasting:
            await_binding(name, "late")
        time.sleep(random.Random(self.seed).uniform(0, 1.5 * min(self.ttl_s, 4)))
        for url in self.after, None:
            thread, stop = publisher
            stop.set()
            thread.join()
            if url:
                publisher = self.spawn(self.publish, url, False)
                time.sleep(1)

    def end(self) -> None:
        for _, stop in self.threads:
            stop.set()
        for thread, _ in self.threads:
            thread.join()
