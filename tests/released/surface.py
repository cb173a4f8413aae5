"""Records the interfaces of a build (collect) and compares them with those of a release (compare).

Every command goes to the broker that collect() starts. tarrymqctl always gets --uri and migrate_waiting always gets
--from, because another broker may be listening at their default addresses.
"""
import json
import lzma
import os
import re
import shutil
import socket
import subprocess
from typing import Any

import pika

from compare import HERE, STOP_S, Object, Report, broker_on, connect, set_clock
from harness import Broker, Http, free_port, holds_within, quote

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
RETRY = {"x-delayed-retry-min": 60000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
PARKED = {
    "messages": [
        {"routing_key": "r", "payload": f"parked {i}", "delay_ms": 10**9, "delivery_count": 1, "last_error": "e"}
        for i in range(9)
    ]
}
MESSAGE = {
    "routing_key": "q",
    "payload": "text",
    "payload_encoding": "string",
    "properties": {"delivery_mode": 2, "headers": {"a": 1}},
}

HTTP_FINAL = """
DELETE /api/connections/{name}?reason=test | {connection} |
POST /api/drain | | {"timeout_ms": 0}
"""
CTL_FINAL = "drain --timeout 0"
# These responses were wrong in a release, so their fields are not compared. RabbitMQ's clients expect the version as a
# plain string, which conformance/api/http_paths.py checks.
CORRECTED = {"GET /api/version"}
# Positional arguments whose label in the help has changed. Programs pass them by their place.
RELABELLED = {("redrive", "queue"): "source"}
# An object has this field only after a second without work, so its presence depends on the speed of the machine.
SOMETIMES = ".idle_since"
# The client decides whether this field is null, and the releases were recorded with and without a name.
NAMED = ".user_provided_name"
# Some incidents have these fields and others have null. Which five are the newest differs between runs.
OF_SOME_INCIDENTS = {"[].cause": "string", "[].cause_id": "string", "[].vhost": "string", "[].queue": "string",
                     "[].counts": "object", "[].ended": "number"}


def ctl(broker: Broker, *arguments: str, uri: str = "") -> subprocess.CompletedProcess[str]:
    uri = uri or f"http://guest:guest@127.0.0.1:{broker.http}"
    command = [os.path.dirname(broker.program) + "/tarrymqctl", "--uri", uri, *arguments]
    return subprocess.run(command, input="", timeout=30, capture_output=True, text=True)


def read_steps(name: str) -> str:
    with open(f"{HERE}/{name}") as file:
        return "".join(line for line in file if not line.startswith("#"))


def fields(value: Any, out: Object, path: str = "") -> Object:
    """Adds every field of a response to `out` with its JSON types, such as {"[].name": ["string"]}."""
    kind = {dict: "object", list: "array", str: "string", bool: "boolean", type(None): "null"}.get(
        type(value), "number"
    )
    if kind not in out.setdefault(path, []):
        out[path] = sorted(out[path] + [kind])
    for key, one in value.items() if kind == "object" else [("", one) for one in value] if kind == "array" else []:
        fields(one, out, f"{path}.{key}" if kind == "object" else path + "[]")
    return out


def metrics(text: str) -> Object:
    """Returns the type and labels of each metric. Buckets and sums count separately because queries name them."""
    types = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.M))
    out: Object = {}
    for name, labels in re.findall(r"^([a-zA-Z_:][\w:]*)(?:\{(.*)\})? \S+", text, re.M):
        family = name if name in types else re.sub("_(bucket|sum|count|total)$", "", name)
        entry = out.setdefault(name, {"type": types.get(family, ""), "labels": []})
        entry["labels"] = sorted({*entry["labels"], *re.findall(r'(\w+)="(?:[^"\\]|\\.)*"', labels)})
    return out


def settings(bin_dir: str) -> Object:
    text = subprocess.run([bin_dir + "/tarrymq", "--print-config"], capture_output=True, text=True).stdout
    found = re.findall(r"^# (.*?)(?:; read.*?)?\. (--\S+), (TARRYMQ_\w+)\n(\w+) = (.*)$", text, re.M)
    return {
        name: {"allowed": allowed, "flag": flag, "variable": variable, "default": default}
        for allowed, flag, variable, name, default in found
    }


def known_variables(bin_dir: str, offered: Object) -> list[str]:
    """Returns the variables that the broker does not warn about. The data directory is invalid, so it exits at once."""
    env = {one["variable"]: one["default"].strip('"') for one in offered.values()}
    run = subprocess.run(
        [bin_dir + "/tarrymq", "--data-dir", "/dev/null/none", "--log-level", "warning"],
        env={**os.environ, **env, "TARRYMQ_THIS_IS_NONE": "1"},
        capture_output=True,
        text=True,
        timeout=20,
    )
    unknown = set(re.findall(r"(TARRYMQ_\w+) in the environment is no setting", run.stdout + run.stderr))
    return sorted(env.keys() - unknown) if "TARRYMQ_THIS_IS_NONE" in unknown else []


def options(help_text: str) -> Object:
    """Maps each option and positional argument of a help text to the values it accepts."""
    out: Object = {}
    for line in help_text.splitlines():
        # CLI11 2.1 shows a default as "INT=1", and later versions as "INT [1] ".
        line = re.sub(r"^(  \S+ (?:TEXT|INT|UINT)\S*(?: in \[.*?\]\S*)?) \[(\S*)\](?: $)?", r"\1=\2", line)
        if match := re.match(
            r"  ((?:-\S+)|\w+)"
            r"(?: ((?:TEXT|INT|UINT)\S*(?: in \[.*?\]\S*)?(?: \.\.\.)?(?: REQUIRED)?)| )?(?:  |$|\s*\()",
            line,
        ):
            # Any one name of a required option will do, so only the last counts as required. A new name goes before it.
            *others, last = match[1].split(",")
            out[last] = match[2] or ""
            out.update(dict.fromkeys(others, out[last].replace(" REQUIRED", "")))
    return out


class Places:
    """Replaces each {word} in a text with a value from the running broker."""

    def __init__(self, broker: Broker, data: str) -> None:
        self.broker, self.data = broker, data
        self.number = 0

    def __call__(self, text: str) -> str:
        values = {
            "node": lambda: self.first("/api/nodes"),
            "connection": lambda: self.watcher()["connection_name"],
            "channel": lambda: self.watcher()["name"],
            "delayed": lambda: self.first("/api/queues/scratch/r/delayed", "id"),
            "waiting": lambda: self.first("/api/queues/cli/q/delayed", "id"),
            "failed": lambda: self.first("/api/messages/later", "id"),
            "amqp": lambda: self.broker.amqp,
            "file": lambda: self.data + "-definitions.json",
            "from": lambda: f"amqp://guest:guest@127.0.0.1:{self.broker.amqp}/shop",
            "backup": self.backup,
        }
        return re.sub(r"\{(\w+)\}", lambda match: str(values[match[1]]()) if match[1] in values else match[0], text)

    def first(self, path: str, key: str = "name") -> str:
        answer = self.broker.request("GET", path).body
        return (answer["items"] if isinstance(answer, dict) else answer)[0][key]

    def watcher(self) -> Object:
        """Returns the channel of the test's own consumer, because the connections of links come and go."""
        return next(one["channel_details"] for one in self.broker.api("consumers") if one["consumer_tag"] == "watcher")

    def backup(self) -> str:
        self.number += 1
        return f"{self.data}-backup-{self.number}"


def await_failure(broker: Broker, shovel_path: str) -> None:
    """The releases were recorded with shovels that had failed once before they were paused."""
    holds_within(lambda: broker.request("GET", shovel_path).body.get("last_error", True))


def ask_all(broker: Broker, place: Places, steps: str) -> Object:
    out: Object = {}
    for line in filter(None, steps.splitlines()):
        operation, values, body = re.split(r"\s*\|\s*", line, maxsplit=2)
        method, path = operation.split(" ")
        for value in values.split():
            path = re.sub(r"\{\w+\}", lambda _: quote(place(value)), path, count=1)
        for name, constant in ("ALL", ALL), ("RETRY", RETRY), ("PARKED", PARKED), ("MESSAGE", MESSAGE):
            body = body.replace(name, json.dumps(constant))
        if operation == "PUT /api/shovels/{vhost}/{name}/pause":
            await_failure(broker, path.removesuffix("/pause"))
        if operation == "GET /api/federation-links":   # They were recorded after their first attempt.
            holds_within(lambda: all(one["status"] != "starting" for one in broker.api("federation-links")))
        status, answer = broker.request(method, path, json.loads(place(body)) if body else None)
        shape = fields(answer, {}) if not isinstance(answer, str) else {}
        if "openapi" in operation:
            shape = {path: kinds for path, kinds in shape.items() if path.count(".") < 2}
        entry = {
            "status": status,
            "fields": {
                path.replace(place("{node}"), "{node}") if "@" in path else path: kinds for path, kinds in shape.items()
            },
        }
        label = re.sub(r"\{\w+\}", "{}", operation)
        out[label if label not in out else f"{label} with {values} {body}".strip()] = entry
    return out


def run_all(broker: Broker, place: Places, lines: str) -> Object:
    out: Object = {}
    for line in filter(None, lines.splitlines()):
        shows, words = line.startswith("* "), line.removeprefix("* ").split(" ")
        words = [place(word) for word in words]
        if words[0] == "pause_shovel":
            await_failure(broker, f"/api/shovels/{words[-1]}/{words[1]}")
        if words[0] == "timeline":   # It was recorded after the first survey of the queues.
            holds_within(lambda: '"waited"' in ctl(broker, "-f", "json", *words).stdout)
        run = ctl(broker, *words)
        entry: Object = {"status": run.returncode}
        if shows:
            entry["head"] = re.split(r"\s{2,}", run.stdout.split("\n")[0].strip()) if "list" in line else []
            asked = ctl(broker, "-f", "json", *words)
            try:
                entry["fields"] = fields(json.loads(asked.stdout), {})
            except ValueError:
                entry["fields"] = {}
        out[line.removeprefix("* ")] = entry
    return out


def retry_headers(broker: Broker) -> Object:
    """Returns the broker's capabilities and the effect of each header that a consumer can send to amq.retry."""
    link = connect(broker, "shop")
    channel, out = link.channel(), {"capabilities": link._impl.server_properties["capabilities"]}
    channel.confirm_delivery()
    channel.queue_declare("words-dead", durable=True)
    for name, headers in {
        "no word": {},
        "delay": {"x-retry-delay": 12345678},
        "snooze": {"x-retry-delay": 12345678, "x-retry-free": True},
        "extend": {"x-retry-extend": 1000},
        "error": {"x-retry-error": "why"},
        "permanent": {"x-retry-permanent": True, "x-retry-error": "never"},
    }.items():
        queue = "words " + name
        channel.queue_declare(
            queue,
            durable=True,
            arguments={
                "x-delayed-retry-min": 5000000,
                "x-dead-letter-exchange": "",
                "x-dead-letter-routing-key": "words-dead",
            },
        )
        channel.basic_publish("", queue, b"m")
        channel.basic_publish(
            "amq.retry", str(channel.basic_get(queue)[0].delivery_tag), b"", pika.BasicProperties(headers=headers)
        )
        waiting = broker.request("GET", f"/api/queues/shop/{quote(queue)}/delayed").body["items"]
        out[name] = [
            [round((one["due_at"] - one["rejected_at"]) / 1000), one["attempt"], one["last_error"]] for one in waiting
        ]
    holds_within(lambda: channel.queue_declare("words-dead", passive=True).method.message_count, 5)
    properties = channel.basic_get("words-dead")[1]
    out["dead letter"] = (
        {name: properties.headers[name] for name in ("x-last-error", "x-first-death-reason")} if properties else {}
    )
    return out


def exit_statuses(bin_dir: str, broker: Broker, data: str) -> Object:
    """Provokes the exit statuses that the help documents, using only this test's broker and directories."""

    def own(login: str) -> str:
        return f"http://{login}@127.0.0.1:{broker.http}"

    def run(*flags: str) -> int:
        return subprocess.run([bin_dir + "/tarrymq", *flags], capture_output=True, timeout=20).returncode

    with socket.socket() as silent:  # This reserves a port on which nothing listens.
        silent.bind(("127.0.0.1", 0))
        nowhere = f"http://guest:guest@127.0.0.1:{silent.getsockname()[1]}"
        return {
            "tarrymq, a bad setting": run("--amqp-port", "x", "--data-dir", "/dev/null/none"),
            "tarrymq, an unknown flag": run("--no-such-flag"),
            "tarrymq, its data directory is in use": run("--data-dir", data, "--amqp-port", "0", "--http-port", "0"),
            "tarrymq, its port is in use": run(
                "--data-dir", data + "-other", "--http-port", str(broker.http), "--amqp-port", "0"
            ),
            "tarrymq --help": run("--help"),
            "tarrymq --version": run("--version"),
            "tarrymqctl, done": ctl(broker, "ping").returncode,
            "tarrymqctl, refused": ctl(broker, "check", "port", "1").returncode,
            "tarrymqctl, wrong usage": ctl(broker, "no_such_command").returncode,
            "tarrymqctl, no broker": ctl(broker, "ping", uri=nowhere).returncode,
            "tarrymqctl, a wrong password": ctl(broker, "list_queues", uri=own("guest:wrong")).returncode,
            "tarrymqctl, not found": ctl(broker, "delete_queue", "no-such-queue").returncode,
        }


def commands(broker: Broker) -> Object:
    """Returns the options of each command. The key "" holds the global options."""
    general = ctl(broker, "help").stdout or ctl(broker, "--help").stdout   # Before 0.11, --help listed everything.
    out = {"": options(general.split("Status:")[0])}
    for names in re.findall(
        r"^  ([a-z_]{2,}(?:, [a-z_]+)*)(?:  |$)", general.split("\nStatus:")[1].split("\nExamples:")[0], re.M
    ):
        for name in names.split(", "):
            out[name] = options(ctl(broker, name, "--help").stdout)
    return out


def configured(bin_dir: str, data: str, config: str, metrics_port: int) -> Broker:
    """Returns a broker with the configuration file that the release printed."""
    path = data + ".toml"
    with open(path, "w") as file:
        file.write(config)
    return broker_on(bin_dir, data, "--metrics-port", str(metrics_port), "--config", path, "--log-level", "info")


def collect(
    bin_dir: str, data: str, stopped_ms: int, config: str | None = None, released: Object | None = None
) -> Object:
    """Records a build's interfaces. `config` and `released` are the configuration file and settings of a release."""
    bin_dir = os.path.abspath(bin_dir)
    out: Object = {"settings": settings(bin_dir)}
    out["config"] = subprocess.run([bin_dir + "/tarrymq", "--print-config"], capture_output=True, text=True).stdout
    out["flags"] = sorted(
        set(
            re.findall(
                r"^  (--[\w-]+)",
                subprocess.run([bin_dir + "/tarrymq", "--help"], capture_output=True, text=True).stdout,
                re.M,
            )
        )
    )
    out["variables"] = known_variables(bin_dir, released or out["settings"])
    for part in "http", "ctl":  # Each part ends by draining its broker.
        folder = f"{os.path.dirname(data)}/{part}"
        os.mkdir(folder)
        shutil.copytree(data, folder + "/data")
        set_clock(folder + "/data", stopped_ms + 3600_000)
        metrics_port = free_port()
        with configured(bin_dir, folder + "/data", config or out["config"], metrics_port) as broker:
            place = Places(broker, folder + "/data")
            link = connect(broker, "shop")
            channel = link.channel()
            channel.basic_qos(prefetch_count=1)
            channel.basic_consume("big", lambda *_: None, consumer_tag="watcher")
            holds_within(lambda: broker.request("GET", "/api/consumers").body)
            # The consumers and connections of the stored shovels were recorded too.
            holds_within(lambda: all(one["state"] != "starting" or one["name"] == "hook"
                                     for one in broker.api("shovels")))
            if part == "http":
                routes = broker.request("GET", "/api/openapi.json").body["paths"]
                out["routes"] = {
                    f"{method.upper()} {re.sub('{[^}]*}', '{}', path)}": sorted(
                        p["name"] for p in about.get("parameters", []) if p.get("in") == "query"
                    )
                    for path, methods in routes.items()
                    for method, about in methods.items()
                    if method != "parameters"
                }
                out["http"] = ask_all(broker, place, read_steps("http_requests.txt"))
                out["metrics"] = {
                    path: metrics(Http(port).request("GET", path).body)
                    for path, port in [("/metrics", metrics_port), ("/metrics/per-object", broker.http)]
                }
                out["http"].update(ask_all(broker, place, HTTP_FINAL))
            else:
                out["amqp"] = retry_headers(broker)
                out["commands"] = commands(broker)
                out["exit"] = exit_statuses(bin_dir, broker, folder + "/data")
                out["ctl"] = run_all(broker, place, read_steps("ctl_commands.txt"))
                out["ctl"].update(run_all(broker, place, CTL_FINAL))
            out["exit"] = {**out.get("exit", {}), "tarrymq, a clean stop": broker.stop(STOP_S)}
    return out


def narrower(old: str, new: str) -> bool:
    """Reports whether `new` has a smaller range, fewer choices, another type or another default than `old`."""
    if old == new or new == "any text":
        return False
    if "REQUIRED" in new and "REQUIRED" not in old:
        return True
    old, new = old.replace(" REQUIRED", ""), new.replace(" REQUIRED", "")
    if old.partition("=")[2] != new.partition("=")[2]:
        return True
    ranges = [re.search(r"(-?\d+)(?:\.\.| - )(\d+)", text) for text in (old, new)]
    if all(ranges):
        (a, b), (c, d) = ([int(n) for n in found.groups()] for found in ranges if found)
        return c > a or d < b
    choices = [set(re.findall(r"[\w.-]+", text.partition("{")[2].partition("}")[0] or text)) for text in (old, new)]
    return not choices[0] <= choices[1]


def compare_fields(report: Report, what: str, old: Object, new: Object) -> None:
    for path, kinds in old.items():
        there = new.get(path, kinds if path.endswith(SOMETIMES) else None)
        if what.startswith("tarrymqctl timeline") and path in OF_SOME_INCIDENTS:
            kinds = ["null", OF_SOME_INCIDENTS[path]]
        report.that(
            there and set(there) <= set(kinds + ["string", "null"] * path.endswith(NAMED)),
            f"{what}: field {path or 'itself'}",
            f"was {'/'.join(kinds)}, is {'/'.join(there or ['gone'])}",
        )


def compare(report: Report, old: Object, new: Object) -> None:
    for name, was in old["settings"].items():
        now = new["settings"].get(name)
        if (name, was["default"]) == ("bind", '"127.0.0.1"'):   # The default has gained ::1, and still has 127.0.0.1.
            was = {**was, "default": '"localhost"'}
        if report.that(now, f"setting {name}", "is gone"):
            report.that(
                all(was[key] == now[key] for key in ("flag", "variable", "default")),
                f"setting {name}",
                f"was {was}, is {now}",
            )
            report.that(
                not narrower(was["allowed"], now["allowed"]),
                f"setting {name}",
                f"allowed was {was['allowed']}, is {now['allowed']}",
            )
    for kind in "flags", "variables":
        for name in old[kind]:
            report.that(name in new[kind], f"{name} of tarrymq", "is gone")
    for name, query in old["routes"].items():
        if report.that(name in new["routes"], f"route {name}", "is gone"):
            report.that(
                set(query) <= set(new["routes"][name]), f"route {name}", f"query was {query}, is {new['routes'][name]}"
            )
    for name, was in old["http"].items():
        now = new["http"].get(name, {"status": "not asked", "fields": {}})
        if report.that(was["status"] == now["status"], name, f"status was {was['status']}, is {now['status']}"):
            compare_fields(report, name, {} if name in CORRECTED else was["fields"], now["fields"])
    for path, names in old["metrics"].items():
        for name, was in names.items():
            now = new["metrics"][path].get(name)
            report.that(
                now and was["type"] == now["type"] and set(was["labels"]) <= set(now["labels"]),
                f"{path}: {name}",
                f"was {was}, is {now or 'gone'}",
            )
    for name, was in old["commands"].items():
        now = new["commands"].get(name)
        if report.that(now is not None, f"tarrymqctl {name}", "is gone"):
            was = {RELABELLED.get((name, option), option): takes for option, takes in was.items()}
            for option, takes in was.items():
                report.that(
                    option in now and not narrower(takes, now[option]),
                    f"tarrymqctl {name} {option}",
                    f"was '{takes}', is '{now.get(option, 'gone')}'",
                )
            needed = [option for option in now if option not in was and "REQUIRED" in now[option]]
            report.that(not needed, f"tarrymqctl {name}", f"now needs {', '.join(needed)}")
    for what, was in old["amqp"].items():
        report.same(was, new["amqp"].get(what), f"AMQP, {what}")
    for line, was in old["ctl"].items():
        now = new["ctl"].get(line, {"status": "not run"})
        what = f"tarrymqctl {line}"
        if (
            report.that(was["status"] == now["status"], what, f"exit status was {was['status']}, is {now['status']}")
            and "fields" in was
        ):
            report.that(set(was["head"]) <= set(now["head"]), what, f"columns were {was['head']}, are {now['head']}")
            compare_fields(report, what, was["fields"], now["fields"])
    for what, status in old["exit"].items():
        report.that(
            new["exit"].get(what) == status, f"exit status of {what}", f"was {status}, is {new['exit'].get(what)}"
        )


TYPES = {"object", "array", "string", "number", "boolean", "null"}


def steady(runs: list[Any]) -> Any:
    """Keeps only the fields that appeared in every run, with all the types they had."""
    first, rest = runs[0], runs[1:]
    if isinstance(first, dict):
        return {key: steady([run[key] for run in runs]) for key in first if all(key in run for run in rest)}
    if not isinstance(first, list) or not all(isinstance(one, str) for one in first):
        return first
    if first and set(first) <= TYPES:
        return sorted({one for run in runs for one in run})
    return [one for one in first if all(one in run for run in rest)]


def freeze(bin_dir: str, data: str, stopped_ms: int, path: str, work: str) -> None:
    runs = []
    for number in range(3):
        folder = f"{work}/surface-{number}"
        os.mkdir(folder)
        shutil.copytree(data, folder + "/data")
        runs.append(collect(bin_dir, folder + "/data", stopped_ms))
    text = json.dumps(steady(runs), ensure_ascii=False, indent=1, sort_keys=True)
    with lzma.open(path, "wt", encoding="utf-8") as file:
        file.write(text + "\n")
