"""The rows of Spring Boot with @RabbitListener. Their control has the defaults, which requeue a failure at once."""
import functools
import json
from pathlib import Path
from typing import Any, Callable

import framework_columns
import sources
from framework_columns import COLUMNS_OF_A_VARIANT, always_fails, columns_with, odd_errors
from framework_rig import WORKERS, Rig, ctl, without_control
from frameworks import Framework, Recipe
from harness import check
from row_java import JAVA, JAVAC, fetch, libraries, version_of

ARCHIVE = "loaded.jsa"


def archive_classes(kept: Path) -> None:
    """An archive of the classes that a start loads nearly halves the time of each later one."""
    run = functools.partial(sources.run, seconds=sources.BUILD_S, cwd=kept)
    run([*JAVAC, "-cp", libraries(kept), *WORKERS.glob("spring/*.java")])
    run([*JAVA, "-XX:DumpLoadedClassList=loaded", "-cp", f"{libraries(kept)}:classes", "shop.Shop",
         "--spring.rabbitmq.listener.simple.auto-startup=false"])
    run([*JAVA, "-Xshare:dump", "-XX:SharedClassListFile=loaded", f"-XX:SharedArchiveFile={ARCHIVE}",
         "-cp", libraries(kept)])


@functools.cache
def fetch_spring(newest: bool) -> Path:
    return fetch("spring", newest, archive_classes)


def java_command(kept: Path, class_path: str, main: str) -> list[str]:
    return [*JAVA, f"-XX:SharedArchiveFile={kept / ARCHIVE}", "-cp", f"{libraries(kept)}:{class_path}", main]


def deployments(rig: Rig) -> None:
    framework_columns.deployments(rig, backlog=900)  # The default prefetch is 250.


def flood(rig: Rig) -> None:
    rig.framework.environment["SPRING_RABBITMQ_LISTENER_SIMPLE_PREFETCH"] = "10"
    framework_columns.flood(rig)


def dependent_jobs(rig: Rig, bad: int = 0) -> None:
    """@SendTo passes each checkout to a listener that sends a request and waits for the reply. Both steps fail once."""
    rig.framework.environment["SPRING_RABBITMQ_TEMPLATE_REPLYTIMEOUT"] = "10m"
    rig.protect()
    rig.start(workers=1)
    checkouts = rig.send(4, "checkout")
    rig.bad += checkouts[:bad]
    rig.wanted_notes += [f"quote:{job}" for job in checkouts[bad:]]
    rig.answer = lambda call: "down" if call.job in rig.bad or len(rig.attempts(call.job)) == 1 else "ok"
    rig.finish()


def dependent_jobs_fail(rig: Rig) -> None:
    dependent_jobs(rig, bad=1)


def fatal_errors(rig: Rig) -> None:
    """A listener refuses one message, and cannot convert another. Both are kept with their errors, also if redriven."""
    def check_errors() -> None:
        errors = dict(rig.dead_letters_with_errors())
        rig.require("no such account" in errors.get(refused, ""), f"the errors are {errors}")
        rig.require("MessageConversionException" in errors.get(garbled, ""), f"the errors are {errors}")
    rig.protect()
    rig.start(workers=1)
    refused, garbled = rig.bad = rig.send_kinds(["charge", "garbled"])
    rig.answer = lambda call: "refused" if call.job == refused else "ok"
    rig.send(10)
    rig.finish()
    check_errors()
    if rig.protected:
        ctl(rig.broker, "redrive", "failed-messages", "--yes")
        rig.until(lambda: len(rig.attempts(refused)) > 1, "the dead letters are back")
        rig.send(10)
        rig.finish()
        check_errors()
    check(rig.attempts(refused) == [1] * (1 + rig.protected), f"the attempts were {rig.attempts(refused)}")


def keeps_own_settings(rig: Rig, profile: str) -> None:
    """The application's advice and error handler still run, and the handler's verdict holds."""
    rig.framework.environment["SPRING_PROFILES_ACTIVE"] = profile
    fatal_errors(rig)
    rig.answer = lambda call: "down for good" if call.job == hopeless else "down" if call.attempt == 1 else "ok"
    hopeless, _ = rig.send(2)
    rig.bad.append(hopeless)
    rig.finish()
    rig.check_error_is_kept(hopeless)
    check(rig.attempts(hopeless) == [1], f"the attempts were {rig.attempts(hopeless)}")
    check("own advice" in rig.workers[0].log(), "the application's advice has not run")


@without_control
def own_customizer(rig: Rig) -> None:
    keeps_own_settings(rig, "customizer")


@without_control
def own_factory(rig: Rig) -> None:
    keeps_own_settings(rig, "factory")


@without_control
def other_listeners(rig: Rig) -> None:
    """Each further kind of listener settles as it does without the recipe. Some cannot record the error."""
    rig.framework.environment["SPRING_PROFILES_ACTIVE"] = "listeners"
    rig.protect(limit=1)
    rig.start(workers=1)
    for queue, has_text in {"manual": False, "async": False, "batch": True, "transacted": True, "managed": False,
                            "bean": True}.items():
        rig.framework.queue = queue
        rig.until(lambda: rig.queue().get("consumers"), f"{queue} has a consumer")
        rig.answer = lambda call: "down" if call.job in rig.bad else "ok"
        bad, = rig.send(1)
        rig.bad.append(bad)
        rig.finish()
        healthy = rig.send(3)
        rig.finish()
        runs = [rig.attempts(job) for job in (bad, *healthy)]
        check(runs == [[1, 2], [1], [1], [1]], f"in {queue}, the jobs had the attempts {runs}")
        error = dict(rig.dead_letters_with_errors())[bad]
        check((f"<{bad}>" in error) == has_text, f"in {queue}, the error is {error[:300]!r}")
    for queue, answer in {"none": "down", "orders": "obsolete"}.items():  # These drop a job that fails.
        rig.framework.queue = queue
        rig.answer = lambda call: answer if call.job == dropped else "ok"
        dropped, _ = rig.send(2)
        rig.until(lambda: rig.attempts(dropped), "the job has run")
        rig.done.append(dropped)
        rig.finish()
        check(rig.attempts(dropped) == [1], f"in {queue}, the job had the attempts {rig.attempts(dropped)}")


@without_control
def lost_connections(rig: Rig) -> None:
    """The direct container goes on with the deliveries of a lost channel, and settles them on a new and empty one.

    It does so without the recipe too, and the broker has to close that channel. No consumer's channel may be closed.
    """
    framework_columns.lost_connections(rig)
    rig.relay.refusals = rig.relay.refusals_of_consumers + [
        text for text in rig.relay.refusals if b"unknown delivery tag" not in text]


class Spring(Framework):
    name, source = "spring", "spring/Shop.java"
    container = "simple"
    columns = columns_with(deployments, flood, dependent_jobs, dependent_jobs_fail, fatal_errors, own_customizer,
                           own_factory, other_listeners)
    in_ci: tuple[Callable[[Rig], None], ...] = (
        always_fails, dependent_jobs, fatal_errors, odd_errors, framework_columns.lost_connections)

    @classmethod
    def install(cls, newest: bool) -> str:
        return version_of("spring-boot", fetch_spring(newest))

    def prepare(self) -> None:
        kept = fetch_spring(self.newest)
        self.environment["SPRING_RABBITMQ_ADDRESSES"] = self.url.removesuffix("/%2F")
        self.environment["SPRING_RABBITMQ_LISTENER_TYPE"] = self.container
        self.command = java_command(kept, "classes", "shop.Shop")
        self.run(*JAVAC, "-cp", libraries(kept), *map(str, self.folder.glob("spring/*.java")), *Recipe(self.name).files)

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        body = json.dumps({"job": job, "tenant": tenant})
        if kind == "garbled":
            body, kind = body[:-1], "charge"
        return body, {"content_type": "application/json", "headers": {"__TypeId__": f"shop.{kind.capitalize()}"}}


class SpringDirect(Spring):
    container = "direct"
    columns = columns_with(deployments, fatal_errors, own_customizer, own_factory, other_listeners,
                           lost_connections, common=COLUMNS_OF_A_VARIANT)
    in_ci = own_customizer,
    reconnects_in_a_job = True


ROWS = Spring, SpringDirect
