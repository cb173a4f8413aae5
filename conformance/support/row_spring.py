"""The row of Spring Boot with @RabbitListener. Its control has the defaults, which requeue a failure at once."""
import fcntl
import filecmp
import functools
import json
import shutil
from pathlib import Path
from typing import Any

import framework_columns
import sources
from framework_columns import always_fails, columns_with
from framework_rig import WORKERS, Rig, ctl
from frameworks import Framework
from harness import check, need

KEPT = Path(sources.KEPT, "spring")
ARCHIVE = KEPT / "loaded.jsa"
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
JAVAC = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-parameters", "-d", "classes"]


def libraries() -> str:
    return ":".join(map(str, sorted(KEPT.glob("lib/*.jar"))))


def fetch_libraries() -> None:
    """Also makes an archive of the classes that a start loads, which nearly halves the time of each later one."""
    need("mvn", "javac")
    pinned, fetched = WORKERS / "spring" / "pom.xml", KEPT / "fetched.xml"
    with open(pinned) as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if fetched.exists() and filecmp.cmp(pinned, fetched, shallow=False):
            return
        shutil.rmtree(KEPT, ignore_errors=True)
        shutil.copytree(pinned.parent, KEPT)
        run = functools.partial(sources.run, seconds=sources.BUILD_S, cwd=KEPT)
        run(["mvn", "-B", "-q", "--strict-checksums", "dependency:copy-dependencies", "-DoutputDirectory=lib"])
        run([*JAVAC, "-cp", libraries(), "Shop.java"])
        run([*JAVA, "-XX:DumpLoadedClassList=loaded", "-cp", f"{libraries()}:classes", "shop.Shop",
             "--spring.rabbitmq.listener.simple.auto-startup=false"])
        run([*JAVA, "-Xshare:dump", "-XX:SharedClassListFile=loaded", f"-XX:SharedArchiveFile={ARCHIVE}",
             "-cp", libraries()])
        shutil.copy(pinned, fetched)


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
    """A listener refuses one message, and cannot convert another. Both are kept, also after a redrive."""
    rig.protect()
    rig.start(workers=1)
    refused, = rig.send(1)
    rig.bad += [refused, *rig.send(1, "garbled")]
    rig.answer = lambda call: "refused" if call.job == refused else "ok"
    rig.send(10)
    rig.finish()
    if rig.protected:
        ctl(rig.broker, "redrive", "failed-messages", "--yes")
        rig.until(lambda: len(rig.attempts(refused)) > 1, "the dead letters are back")
        rig.send(10)
        rig.finish()
    check(rig.attempts(refused) == [1] * (1 + rig.protected), f"the attempts were {rig.attempts(refused)}")


class Spring(Framework):
    name, source = "spring", "spring/Shop.java"
    columns = columns_with(deployments, flood, dependent_jobs, dependent_jobs_fail, fatal_errors)
    in_ci = always_fails, dependent_jobs, fatal_errors

    def prepare(self) -> None:
        fetch_libraries()
        self.environment["SPRING_RABBITMQ_ADDRESSES"] = self.url.removesuffix("/%2F")
        self.command = [*JAVA, f"-XX:SharedArchiveFile={ARCHIVE}", "-cp", f"{libraries()}:classes", "shop.Shop"]
        self.run(*JAVAC, "-cp", libraries(), self.source)

    def message(self, job: str, kind: str, tenant: str) -> tuple[str, dict[str, Any]]:
        body = json.dumps({"job": job, "tenant": tenant})
        if kind == "garbled":
            body, kind = body[:-1], "charge"
        return body, {"content_type": "application/json", "headers": {"__TypeId__": f"shop.{kind.capitalize()}"}}


ROWS = Spring,
