"""A recipe for each command of tarrymqctl. Most take their preparations from the route that they call."""
import dataclasses
import json
import re
import shlex
import subprocess
import urllib.parse
from pathlib import Path

from harness import check

from . import routes
from .routes import ENDS_SERVICE, NEEDS_CLUSTER, NEEDS_PROVIDER, api
from .world import SCHEDULE, Recipe, Step, World

LEFT_OUT = {"cluster": NEEDS_CLUSTER, "cluster_status": NEEDS_CLUSTER, "check_oauth": NEEDS_PROVIDER,
            "drain": ENDS_SERVICE, "tail": "runs until it is interrupted", "move_from": "needs a second broker"}
# The commands that lavinmqctl has too. It has other names for a few.
SAME_NAMES = """
    status add_user delete_user change_password list_users set_user_tags set_permissions hash_password list_vhosts
    add_vhost delete_vhost set_vhost_limits list_queues delete_queue purge_queue pause_queue resume_queue list_exchanges
    delete_exchange list_connections close_connection list_policies set_policy clear_policy list_shovels add_shovel
    delete_shovel export_definitions import_definitions""".split()
LAVINMQ = {**{name: name for name in SAME_NAMES},
           "declare_queue": "create_queue --durable", "declare_exchange": "create_exchange --durable",
           "list_federation_upstreams": "list_federations", "delete_federation_upstream": "delete_federation"}
# Lists that take no argument need no entry.
READS = [
    "status", "ping", "check alarms", "log_tail", "audit", "timeline", "top --once", "find 4711",
    "show_message $message", "export_messages --queue jobs", "alerts plain", "list_user_permissions app", "get plain",
    "retry jobs", "queue_settings plain", "retry_preview --min 1000", "list_delayed jobs",
    "delayed_show jobs $waiting", "retry_rule one", "flow tenants", "list_groups tenants", "group tenants a",
    "redrive_status $redrive", "read_stream log", "list_readers log", "drain_status", "authenticate_user app guest",
    "hash_password secret", "schedule one", "schedule_preview '0 3 * * *'", "export_definitions -",
    "convert_config $dir/rabbitmq.conf", "completion bash", "help"]
QUEUE, STREAM = "/api/queues/{vhost}/{queue}", "/api/queues/{vhost}/{stream}"
MESSAGES, WAITING = "POST /api/messages/{vhost}/{action}, ", "--queue new$n --state waiting"
POLICY = """new$n ^work$ '{"max-length": 100000}'"""
# For the path of a setting, the commands that set it and that remove it.
SETTINGS = {
    "/api/queues/{vhost}/{name}": ("declare_queue new$n", "delete_queue new$n"),
    "/api/exchanges/{vhost}/{name}": ("declare_exchange topic new$n", "delete_exchange new$n"),
    f"{QUEUE}/retry": ("retry_set new$n --min 1000", "retry_clear new$n"),
    f"{QUEUE}/flow": ("flow_set new$n --group-by header:tenant", "flow_clear new$n"),
    f"{QUEUE}/group": ("group_set new$n a --limit 5", "group_clear new$n a"),
    f"{STREAM}/reader": ("move_reader log new$n 5", "forget_reader log new$n"),
    "/api/retry-rules/{vhost}/{name}": ("retry_rule_set new$n ^work$ --min 1000", "retry_rule_clear new$n"),
    "/api/users/{user}": ("add_user new$n secret", "delete_user new$n"),
    "/api/permissions/{vhost}/{user}": ("set_permissions new$n .* .* .*", "clear_permissions new$n"),
    "/api/topic-permissions/{vhost}/{user}": ("set_topic_permissions new$n amq.topic ^a ^b",
                                              "clear_topic_permissions new$n"),
    "/api/user-limits/{user}/{limit}": ("""set_user_limits new$n '{"max-connections": 5}'""",
                                        "clear_user_limits new$n max-connections"),
    "/api/vhosts/{vhost}": ("add_vhost new$n", "delete_vhost new$n"),
    "/api/vhost-limits/{vhost}/{limit}": ("""set_vhost_limits -p new$n '{"max-queues": 5}'""",
                                          "clear_vhost_limits -p new$n"),
    "/api/policies/{vhost}/{name}": ("set_policy " + POLICY, "clear_policy new$n"),
    "/api/operator-policies/{vhost}/{name}": ("set_operator_policy " + POLICY, "clear_operator_policy new$n"),
    "/api/parameters/{component}/{vhost}/{name}": ("""set_parameter federation-upstream new$n '{"uri": "$uri"}'""",
                                                   "clear_parameter federation-upstream new$n"),
    "/api/global-parameters/{name}": ("set_global_parameter new$n 1", "clear_global_parameter new$n"),
    "/api/schedules/{vhost}/{name}": (f"schedule_set new$n '{SCHEDULE['cron']}' --queue sink --payload m",
                                      "schedule_clear new$n")}
CHANGES = {
    **{line: f"{method} {path}" for path, lines in SETTINGS.items() for method, line in zip(("PUT", "DELETE"), lines)},
    "purge_queue new$n": "DELETE /api/queues/{vhost}/{name}/contents",
    "bind events plain new$n": "POST /api/bindings/{vhost}/e/{source}/q/{destination}",
    "unbind events plain new$n": "DELETE /api/bindings/{vhost}/e/{source}/q/{destination}/{props}",
    "publish sink m": "POST /api/exchanges/{vhost}/{name}/publish",
    "import_messages $dir/messages.jsonl --target new$n": "POST /api/messages/{vhost}/import",
    f"retry_messages {WAITING}": MESSAGES + "retry",
    f"postpone_messages {WAITING} --for 2d": MESSAGES + "postpone",
    f"dead_letter_messages {WAITING}": MESSAGES + "dead-letter",
    f"drop_messages {WAITING}": MESSAGES + "drop",
    f"erase_messages {WAITING} --body m": MESSAGES + "erase",
    **{f"delayed_{action.replace('-', '_')} new$n --all": f"POST {QUEUE}/delayed/{{id}}, {action}"
       for action in ("redeliver", "dead-letter", "drop")},
    "protect ^work$ --name new$n --dead-letter-queue sink": "PUT /api/protect/{vhost}",
    "pause_queue new$n": f"PUT {QUEUE}/pause",
    "resume_queue new$n": f"PUT {QUEUE}/resume",
    "breaker_close new$n": f"DELETE {QUEUE}/breaker",
    "purge_group new$n a": f"DELETE {QUEUE}/group/contents",
    "cancel_redrive $kept": "DELETE /api/redrives/{id}",
    "trim_stream log next": f"POST {STREAM}/trim",
    "enable_vhost_deletion_protection new$n": "POST /api/vhosts/{vhost}/deletion/protection",
    "disable_vhost_deletion_protection new$n": "DELETE /api/vhosts/{vhost}/deletion/protection",
    "set_cluster_name name$n": "PUT /api/cluster-name",
    "delete_shovel new$n": "DELETE /api/shovels/vhost/{vhost}/{name}",
    "restart_shovel new$n": "DELETE /api/shovels/vhost/{vhost}/{name}/restart",
    "pause_shovel new$n": "PUT /api/shovels/{vhost}/{name}/pause",
    "resume_shovel new$n": "PUT /api/shovels/{vhost}/{name}/resume",
    "resume_links": "PUT /api/links/resume",
    "add_federation_upstream new$n $uri": "PUT /api/parameters/{component}/{vhost}/{name}",
    "delete_federation_upstream new$n": "DELETE /api/parameters/{component}/{vhost}/{name}",
    "restart_federation_link federated": "DELETE /api/federation-links/vhost/{vhost}/{id}/{node}/restart",
    "schedule_pause new$n": "PUT /api/schedules/{vhost}/{name}/pause",
    "schedule_resume new$n": "PUT /api/schedules/{vhost}/{name}/resume",
    "schedule_run one": "POST /api/schedules/{vhost}/{name}/run",
    "close_connection $kept reason": "DELETE /api/connections/{name}",
    "close_all_connections --of-user app": "DELETE /api/connections/username/{user}",
    "backup $dir/backup": "POST /api/backup"}


def command(line: str) -> Step:
    name, *arguments = shlex.split(line)

    def step(world: World) -> None:
        check(world.ctl and (world.product == "tarrymq" or name in LAVINMQ), "there is no such command")
        words = [urllib.parse.unquote(world.fill(word)) for word in arguments]
        if world.product == "tarrymq":
            words = ["--yes", name, *words]
        else:
            words = [*LAVINMQ[name].split(), *(word for word in words if word != "-")]
        uri = f"http://guest:guest@{world.broker.host}:{world.broker.http}"
        done = subprocess.run([world.ctl, "--uri", uri, *words], stdin=subprocess.DEVNULL, capture_output=True,
                              timeout=60, check=False)
        check(done.returncode == 0, f"{line}: {done.stdout[-300:]!r} {done.stderr[-300:]!r}")
        world.answer_bytes = len(done.stdout)
    return step


def write(name: str, text: str) -> Step:
    return lambda world: Path(world.broker.dir, name).write_text(world.fill(text))


def changes() -> dict[str, Recipe]:
    """Returns what surrounds each command line. Its `run` has the steps that are timed after the command."""
    def on(needs: routes.Thing) -> Recipe:
        return Recipe([], needs.make, needs.remove, last=[routes.PURGE_SINK])

    like = {line: dataclasses.replace(routes.RECIPES[route], run=routes.RECIPES[route].run[1:])
            for line, route in CHANGES.items()}
    backup = routes.RECIPES["POST /api/backup"]
    waiting = routes.RETRYING.then(routes.publish("sink"))
    return {**like,
            **dict.fromkeys(("change_password new$n other", "clear_password new$n", "set_user_tags new$n monitoring"),
                            on(routes.USER)),
            "redrive new$n --target sink --wait": on(routes.FILLED),
            "replay log --target sink --wait": on(routes.NOTHING),
            "migrate_waiting new$n --from $uri --wait-queue sink --ttl 1d": on(waiting),
            "backup_status": Recipe([], first=backup.run, last=backup.after),
            "add_shovel new$n --src-uri $uri --src-queue idle --dest-uri $uri --dest-queue sink": Recipe(
                [routes.until_shovel_runs], after=[api("DELETE", "parameters/shovel/%2F/new$n")]),
            "import_definitions $dir/definitions.json": Recipe(
                [], [write("definitions.json", json.dumps(routes.DEFINITIONS))], routes.QUEUE.remove)}


def table(world: World) -> list[str]:
    script = subprocess.check_output([world.ctl, "completion", "bash"], text=True, timeout=60)
    return [word for word in re.findall(r"""'' *\) words="(.*)\"""", script)[0].split() if not word.startswith("-")]


def recipes(names: list[str]) -> dict[str, Recipe]:
    files = {"convert_config": [write("rabbitmq.conf", "heartbeat = 30\n")],
             "import_messages": [write("messages.jsonl", "$export")]}
    reads = [*(name for name in names if name.startswith("list_")), *READS]
    found = {}
    for line, recipe in {**dict.fromkeys(reads, Recipe([])), **changes()}.items():
        name = line.split()[0]
        found[name] = dataclasses.replace(recipe, run=[command(line), *recipe.run], most=1, bare="", tool=True,
                                          first=[*files.get(name, []), *recipe.first], peers=name in LAVINMQ)
    return found
