"""Checks the Helm chart with a real API server, and runs its pods with real brokers. kube_rig.py has the set-up.

    tools/setup cluster && tools/test tests/cluster/chart.py
"""
import contextlib
import errno
import json
import os
import random
import shutil
import ssl
import subprocess
import threading
import tomllib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Callable, Iterator

import pytest

from clients import Messages, publisher
from cluster_rig import Cluster, in_sync, run_apart
from harness import PROGRAM, ROOT, Http, Process, cases, check, free_port, quote, until
from harness.identity_provider import Key
from harness.wire import Gone
from kube_rig import CHART, NAMESPACE, Helm, Kubelet, Kubernetes, Pod, selects
from servers import DEADLINE_S
from steps import LONG_LEASE_S, LONG_TIMEOUT_MS

pytestmark = pytest.mark.cluster

ODD_TEXT = "a \"b\" \\n 'c' #d: {{ .e }} $(POD) <no value> \u00e9\U0001f600\x7f\t\n---\nbind = 'f'"
USERS = {"users": [{"name": "app", "password": "secret", "tags": ["administrator"]}],
         "permissions": [{"user": "app", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}]}
SERVICE_MONITORS = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced",
             "names": {"plural": "servicemonitors", "kind": "ServiceMonitor"},
             "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
                 "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}
BAD_VALUES = [
    ({"replicas": 2}, "replicas"),
    ({"replica": 3}, "replica"),
    ({"extraEnv": {"https_proxy": "http://proxy"}}, "extraEnv"),
    ({"persistence": {"data": {"size": "8 GB"}}}, "size"),
    ({"settings": {"log_level = 1\nbind": "x"}}, "log_level"),
    ({"resources": {"limit": {"memory": "2Gi"}}}, "limit"),
    ({"image": {"repository": "mirror:5000/tarrymq:0.1.0"}}, "repository"),
    ({"settings": {"log": {"level": "debug"}}}, "settings"),
    ({"settings": {"data_dir": "/tmp"}}, "settings.data_dir is set by the chart"),
    ({"settings": {"default_password": "x"}}, "use the values below auth"),
    ({"definitions": '{"queues": '}, "definitions is not a JSON object"),
    ({"settings": {"oauth_client_secret": "x"}}, "use oauth.existingSecret"),
    ({"oauth": {"audience": "x"}}, "need oauth.issuer"),
    ({"oauth": {"issuer": "https://localhost", "clientId": "x"}}, "must be set together"),
    ({"tls": {"only": True}}, "need a certificate"),
    ({"auth": {"password": "x", "existingSecret": "y"}}, "either auth.password or"),
    ({"etcd": {"endpoints": ["http://etcd:2379"]}}, "need replicas: 3"),
    ({"replicas": 3, "etcd": {"caSecret": "x"}}, "needs etcd.endpoints"),
    ({"replicas": 3, "etcd": {"endpoints": ["http://etcd:2379"], "user": "x"}}, "must be set together"),
]


def test_bad_values_are_refused(folder: str) -> None:
    for values, cause in BAD_VALUES:
        Helm(Path(folder)).refuses(cause, "template", CHART, values=values)


def test_the_chart_passes_the_lint_and_names_the_image_of_this_version(folder: str) -> None:
    helm, example = Helm(Path(folder)), Path(folder, "example.yaml")
    example.write_text(Path(ROOT, "docs", "kubernetes.md").read_text().split("```yaml")[1].split("```")[0])
    helm.succeeds("lint", "--strict", CHART, "--values", example)
    version = subprocess.check_output([PROGRAM, "--version"], text=True).split()[1]
    check(f'image: "tarrymq:{version}"' in helm.succeeds("template", CHART, "--values", example), "appVersion is old")


def test_the_values_for_webhooks_reach_the_container(folder: str) -> None:
    example = Path(folder, "example.yaml")
    example.write_text("""
        extraEnv: [{name: https_proxy, value: "http://proxy.example:3128"}]
        extraVolumes: [{name: authorities, configMap: {name: company-ca}}]
        extraVolumeMounts: [{name: authorities, mountPath: /etc/authorities}]""")
    rendered = Helm(Path(folder)).succeeds("template", CHART, "--values", example)
    for after, text in (("volumes:", "name: company-ca"), ("volumeMounts:", "mountPath: /etc/authorities"),
                        ("env:", "name: https_proxy")):
        check(text in rendered.partition(after)[2], f"'{text}' is missing")


def settings_of(kube: Kubernetes, name: str) -> dict[str, Any]:
    template = kube.call("GET", "statefulsets/" + name)["spec"]["template"]
    return tomllib.loads(template["metadata"]["annotations"]["tarrymq/settings"])


def admitted_pods(kube: Kubernetes) -> dict[str, Any]:
    """Waits until the API server has accepted the pods of all StatefulSets."""
    count = sum(each["spec"]["replicas"] for each in kube.all("statefulsets").values())
    until(lambda: len(kube.all("pods")) == count, kube.controller.log_end, DEADLINE_S)
    return kube.all("pods")


def the_defaults_keep_their_secret_and_their_volumes(kube: Kubernetes) -> None:
    kube.deploy("tarrymq")
    check(list(admitted_pods(kube)) == ["tarrymq-0"] and not kube.all("poddisruptionbudgets"), "it is not one node")
    kube.call("PATCH", "statefulsets/tarrymq/scale", {"spec": {"replicas": 2}})
    selector = kube.call("GET", "services/tarrymq")["spec"]["selector"]
    served = [name for name, pod in admitted_pods(kube).items() if selects(selector, pod)]
    check(served == ["tarrymq-0"], f"the Service leads to brokers with different data: {served}")
    kube.call("PATCH", "statefulsets/tarrymq/scale", {"spec": {"replicas": 1}})
    secret = kube.secret("tarrymq")
    settings = {"memory_limit_bytes": 10**15, "frame_max": 1000000, "default_vhost": ODD_TEXT, "tls_min_version": 1.3,
                "loopback_users": ["a", "b"]}
    kube.deploy("tarrymq", {"settings": settings})
    rendered = settings_of(kube, "tarrymq")
    check(all(repr(rendered[key]) == repr(value) for key, value in settings.items()), rendered)
    kube.refuses("tarrymq", {"auth": {"password": "new"}}, "auth.password differs")
    kube.helm.succeeds("uninstall", "tarrymq")
    kube.call("DELETE", "pods")   # No garbage collector runs.
    check(kube.secret("tarrymq") == secret and len(secret["password"]) == 32, "the Secret has not survived")
    kube.refuses("tarrymq", {"replicas": 3}, "were made for one node")
    kube.deploy("tarrymq", {"settings": None, "podLabels": None, "resources": None})
    check(kube.secret("tarrymq") == secret, "a new installation on the old volumes has changed the Secret")
    kube.call("DELETE", "secrets/tarrymq")
    kube.refuses("tarrymq", {}, "no Secret with its password")


def a_parent_has_the_chart_twice_under_a_long_name(kube: Kubernetes) -> None:
    parent, release = kube.dir / "parent", "1." + "x" * 51
    shutil.copytree(CHART, parent / "charts" / "tarrymq")
    (parent / "Chart.yaml").write_text(json.dumps({
        "apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [
            {"name": "tarrymq", "version": "*", "alias": alias, "condition": alias + ".enabled"}
            for alias in ("Orders_MQ", "mail", "unused")]}))
    kube.call("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", SERVICE_MONITORS)
    until(lambda: kube.http.request("GET", "/apis/monitoring.coreos.com/v1", None, kube.headers()).status == 200,
          "the API server knows no ServiceMonitor")
    values = {"enabled": True, "replicas": 3, "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
              "antiAffinity": "required", "service": {"type": "LoadBalancer", "annotations": {"a": ODD_TEXT}},
              "podLabels": {"team": "1"}, "podAnnotations": {"b": "true"}, "imagePullSecrets": [{"name": "pull"}],
              "nodeSelector": {"disk": "ssd"}, "tolerations": [{"operator": "Exists"}],
              "extraEnv": [{"name": "no_proxy", "value": "*"}], "extraVolumes": [{"name": "more", "emptyDir": {}}],
              "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
              "persistence": {"data": {"storageClass": "fast"}, "backups": {"enabled": False}}}
    before = admitted_pods(kube)
    kube.deploy(release, {"global": {}, "Orders_MQ": values, "mail": values, "unused": {"enabled": False}}, parent)
    pods = admitted_pods(kube)
    check(len(pods) == len(before) + 12, list(pods))
    services = {name: service for name, service in kube.all("services").items() if name.startswith("mq-1-")}
    selectors = [(name, service["spec"]["selector"]) for name, service in services.items()]
    for kind, field in ("poddisruptionbudgets", "selector"), ("networkpolicies", "podSelector"):
        selectors += [(name, each["spec"][field]["matchLabels"]) for name, each in kube.all(kind).items()]
    check(len(selectors) == 6 + 4 + 2, selectors)
    for name, selector in selectors:
        selected = [each for each, pod in pods.items() if selects(selector, pod)]
        check(selected == [f"{name.removesuffix('-nodes')}-{number}" for number in range(3)], f"{name}: {selected}")
    monitors = kube.all("servicemonitors")
    check(len({settings_of(kube, name)["cluster_name"] for name in monitors}) == 2, "the clusters share a name")
    for name, monitor in monitors.items():
        scraped = [each for each in services if selects(monitor["spec"]["selector"]["matchLabels"], services[each])]
        ports = [port["name"] for port in services[name + "-nodes"]["spec"]["ports"]]
        check(scraped == [name + "-nodes"] and monitor["spec"]["endpoints"][0]["port"] in ports, monitor)


def values_install_and_upgrade(cluster: Cluster) -> None:
    with Kubernetes(cluster) as kube:
        the_defaults_keep_their_secret_and_their_volumes(kube)
        a_parent_has_the_chart_twice_under_a_long_name(kube)


def hold_recovery(pod: Pod) -> Path:
    """A broker reads its definitions at the start of its recovery, and a pipe makes that last as long as we like."""
    pipe = pod.mounts["/etc/tarrymq/definitions"] / "hold.json"
    os.mkfifo(pipe)
    return pipe


@contextlib.contextmanager
def while_recovering(kubelet: Kubelet, pipes: list[Path]) -> Iterator[None]:
    """The block runs while a broker reads one of the pipes."""
    def opened() -> int:
        for pipe in pipes:
            try:
                return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
            except OSError as error:
                check(error.errno == errno.ENXIO, error)
        return 0

    with open(kubelet.wait_for(opened, "a broker recovers"), "w") as writer:
        yield
        for pipe in pipes:
            pipe.unlink()
        writer.write("{}")


def check_that_they_wait(pods: list[Pod]) -> None:
    for pod in pods:
        check(pod.is_left_running(), f"the probes would restart {pod}")
    with ThreadPoolExecutor(len(pods)) as threads:   # Without a leader, each probe lasts until its timeout.
        passed = list(threads.map(lambda pod: pod.passes("readiness"), pods))
    check(passed == [False] * len(pods), f"a pod that cannot serve is ready: {passed}")


def idles(pod: Pod) -> bool:
    return "command" in pod.container and pod.running() and b"sh\0-c\0" in Path(f"/proc/{pod.pid}/cmdline").read_bytes()


def one_node_with_tls_and_definitions(cluster: Cluster) -> None:
    with Kubernetes(cluster) as kube, Kubelet(kube) as kubelet:
        name, user, pipes = "one-tarrymq", "ad min+@$(POD)/\u00e9", []
        kube.add_certificate("certificate", "broker", "DNS:broker")
        kube.add_secret("users", {"users.json": json.dumps(USERS)})
        queue = {"vhost": "/", "name": "<a> \"b\"", "arguments": {"x-max-length-bytes": 10_000_000_000}}
        values = {"auth": {"username": user}, "tls": {"existingSecret": "certificate", "only": True},
                  "definitions": {"queues": [queue]}, "existingDefinitionsSecret": "users",
                  "settings": {"memory_limit_bytes": 2**32, "tls_min_version": 1.3}}
        kubelet.before_start = lambda pod: pipes.append(hold_recovery(pod))
        kube.deploy("one", values)
        with while_recovering(kubelet, pipes):
            check(not kubelet.pods()[0].passes("liveness"), "a port is open, so this is no test of a long start")
            check_that_they_wait(kubelet.pods())
        kubelet.before_start = lambda pod: None
        (pod,) = kubelet.rolled_out(name)
        trust = ssl.create_default_context(cafile=kube.authority.cert)
        trust.check_hostname = False
        ports = {port["name"]: pod.ports[port["targetPort"]] for port in kube.all("services")[name]["spec"]["ports"]}
        check(ports == {"amqps": 5671, "https": 15671} and "amqp " not in pod.log().partition("ready:")[2], pod.log())

        def api(path: str) -> Any:
            (pod,) = kubelet.rolled_out(name)
            return Http(ports["https"], f"{user}:{kube.secret(name)['password'].decode()}", pod.host, trust).api(path)

        check(api("queues/%2F/" + quote(queue["name"]))["arguments"] == queue["arguments"], "the queue differs")
        check(api("nodes")[0]["mem_limit"] == 2**32, "the memory limit differs")
        way_in = {"port": ports["amqps"], "tls": trust, "user": "app", "password": "secret"}
        messages = Messages().add(pod, **way_in)
        pod.execute("tarrymqctl", "--insecure", "backup", "/var/lib/tarrymq-backups/today")
        messages.add(pod, **way_in)

        values["definitions"] = json.dumps({"queues": [{"vhost": "/", "name": "second"}]})
        kube.deploy("one", values)
        check(api("queues/%2F/second") and api("queues/%2F/orders")["messages"] == 40, "the upgrade has lost messages")

        kube.deploy("one", values | {"maintenance": True})
        kubelet.wait_for(lambda: kube.call("GET", "statefulsets/" + name)["status"]["observedGeneration"] == 3,
                         "the controller has seen the upgrade")
        kube.call("DELETE", f"pods/{name}-0")
        (idle,) = kubelet.wait_for(lambda: [pod for pod in kubelet.pods() if idles(pod)], "a pod idles")
        idle.execute("sh", "-c", "rm -r /var/lib/tarrymq/* && cp -R /var/lib/tarrymq-backups/today/. /var/lib/tarrymq")
        kube.deploy("one", values)
        check(api("queues/%2F/orders")["messages"] == 20, "the backup was not restored")


@contextlib.contextmanager
def publishing(kubelet: Kubelet, service: str, messages: Messages) -> Iterator[None]:
    """A client of the Service publishes throughout the block."""
    stop = threading.Event()

    def publish() -> None:
        while not stop.wait(0.05):
            for pod in random.sample(pods := kubelet.endpoints(service), min(1, len(pods))):
                with contextlib.suppress(Gone), publisher(pod, stop) as client:
                    while not stop.wait(0.05):
                        messages.add_on(client, 5)

    thread = kubelet.in_background(publish)
    try:
        yield
        before = len(messages.confirmed)
        kubelet.wait_for(lambda: len(messages.confirmed) > before, "the client gets confirms")
    finally:
        stop.set()
        thread.join()


def three_nodes_with_the_charts_etcd(cluster: Cluster) -> None:
    with Kubernetes(cluster) as kube, Kubelet(kube) as kubelet:
        name = "three-tarrymq"
        # With these times, only a node that says goodbye is replaced before the case gives up.
        settings = {"cluster_lease_seconds": LONG_LEASE_S, "cluster_follower_timeout_ms": LONG_TIMEOUT_MS}
        values = {"replicas": 3, "auth": {"username": "guest", "password": "guest"}, "settings": settings,
                  "definitions": {"queues": [{"vhost": "/", "name": "orders"}]}}
        kubelet.admits = lambda pod: "-etcd-" not in pod
        kube.deploy("three", values)
        kubelet.wait_for(lambda: sum(pod.has_started for pod in kubelet.pods()) == 3, "all nodes wait for etcd")
        check_that_they_wait(kubelet.pods())
        pipes = [hold_recovery(pod) for pod in kubelet.pods()]
        kubelet.admits = lambda pod: True
        with while_recovering(kubelet, pipes):
            check_that_they_wait(kubelet.pods(name))
        old = kubelet.rolled_out(name)
        members = kubelet.rolled_out(name + "-etcd")

        stopped, messages = [], Messages()

        def check_majority(pod: Pod) -> None:
            status = pod.get("cluster")
            check(len(in_sync(status)) == 3, f"{pod} is stopped while a node is not in sync: {status}")
            stopped.append(pod.has_role("leader"))

        kubelet.before_stop = check_majority
        with publishing(kubelet, name, messages):
            kube.deploy("three", values | {"settings": settings | {"heartbeat_s": 30}})
            new = kubelet.rolled_out(name)
        check(len(stopped) == 3 and any(stopped) and not set(old) & set(new), f"not all were restarted: {stopped}")
        check(any("has given up the lead" in pod.log() for pod in new), "no leader has handed over")
        check(kubelet.pods(name + "-etcd") == members, "a change of the settings has restarted etcd")
        messages.verify(new[0])
        new[0].execute("tarrymqctl", "check", "quorum")
        kube.refuses("three", values | {"replicas": 1}, "were made for three nodes")
        kube.refuses("three", values | {"etcd": {"endpoints": ["http://etcd:2379"]}}, "with the chart's etcd")


def only_tokens_log_in(kube: Kubernetes, kubelet: Kubelet, values: dict[str, Any]) -> None:
    """Nothing listens at the issuer, so the key is in a file."""
    key, issuer, role = Key("first"), "https://127.0.0.1:1", 'cn=a.b; "c" & d'
    kube.add_secret("provider", {"client-secret": "word", "key.pem": key.pem()})
    kube.deploy("own", values | {
        "oauth": {"issuer": issuer, "resourceServerId": "mq", "audience": "api", "usernameClaims": ["name"],
                  "additionalScopesKeys": ["roles"], "aliases": {role: ["tag:management", "read:*/*"], "gone": None},
                  "clientId": "pages", "pagesUrl": "https://localhost", "pagesScopes": ["email"],
                  "existingSecret": "provider", "caSecret": "certificate"},
        "extraVolumes": [{"name": "keys", "projected": {"defaultMode": 0o440,
                                                        "sources": [{"secret": {"name": "provider"}}]}}],
        "extraVolumeMounts": [{"name": "keys", "mountPath": "/keys"}],
        "settings": values["settings"] | {"auth_backends": "oauth", "oauth_key_files": "/keys/key.pem"}})
    pod = kubelet.rolled_out("mq")[0]
    pod.execute(*pod.container["lifecycle"]["preStop"]["exec"]["command"])
    pod.execute("healthcheck")
    token = key.sign({"iss": issuer, "aud": "api", "exp": 2**32, "name": "operator", "roles": [role]})
    user = Http(15672, "any:" + token, pod.host).api("whoami")
    check(user == {"name": "operator", "tags": ["management"], "auth": "oauth"}, user)
    check(Http(15672, host=pod.host).request("GET", "/api/whoami").status == 401, "a local user can log in")


def three_nodes_with_an_existing_etcd_and_secret(cluster: Cluster) -> None:
    with Kubernetes(cluster) as kube, Kubelet(kube) as kubelet:
        host, port = cluster.network.add_host(), free_port()
        url, ca = f"https://{host}:{port}", kube.authority.cert
        cert, key = kube.authority.sign("etcd", "", f"IP:{host}")
        etcd = Process(cluster.dir / "secure-etcd.log")
        etcd.wrapper = cluster.network.enter[host]
        etcd.spawn(["etcd", "--data-dir", cluster.dir / "secure-etcd", "--listen-client-urls", url, "--bcrypt-cost=4",
                    "--advertise-client-urls", url, "--cert-file", cert, "--key-file", key, "--trusted-ca-file", ca])
        for words in "user add root:root", "user add mq:word", "user grant-role mq root", "auth enable":
            subprocess.run(["etcdctl", "--endpoints", url, "--cacert", ca, "--cert", cert, "--key", key,
                            "--dial-timeout=60s", "--command-timeout=60s", *words.split()], check=True)
        kube.add_certificate("etcd-client", "", "DNS:client")
        kube.add_certificate("certificate", "broker", "DNS:broker")
        kube.add_secret("etcd-login", {"password": "word"})
        kube.add_secret("own", {"password": "guest", "cluster-secret": "s" * 32})
        values = {"replicas": 3, "fullnameOverride": "mq", "auth": {"username": "guest", "existingSecret": "own"},
                  "tls": {"existingSecret": "certificate"},
                  "settings": {"cluster_tls": True, "tls_ca": "/etc/tarrymq/tls/ca.crt"},
                  "etcd": {"endpoints": [url], "user": "mq", "passwordSecret": "etcd-login", "caSecret": "etcd-client",
                           "certificateSecret": "etcd-client"}}
        kube.deploy("own", values)
        pods = kubelet.rolled_out("mq")
        Messages().add(pods[0]).verify(pods[1])
        check(list(kube.all("statefulsets")) == ["mq"] and "mq" not in kube.all("secrets"), "there is too much")
        check(pods[2].get("cluster")["cluster"] == NAMESPACE + ".mq", "the cluster has the wrong name")
        kube.refuses("own", values | {"settings": {}}, "must change on all nodes at once")
        only_tokens_log_in(kube, kubelet, values)
        etcd.end()


@cases([values_install_and_upgrade, one_node_with_tls_and_definitions, three_nodes_with_the_charts_etcd,
        three_nodes_with_an_existing_etcd_and_secret])
def test(case: Callable[[Cluster], None]) -> None:
    run_apart(case)
