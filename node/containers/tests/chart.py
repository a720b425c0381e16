"""Installs the chart with Helm, and does what a team does with it, while an application sends requests."""

import json
import secrets
import subprocess

from application import PORT, S3_PORT, Application
from control_plane import CORE, NAMESPACE, Object
from host import CONTAINERS, expect, run, say, wait_for
from kubelet import Kubelet, Pod

CHART = CONTAINERS / "chart"
# Few virtual nodes make short plans.
VNODES = 32
ISSUER = {"issuerRef": {"name": "issuer"}}


class Release:
    def __init__(self, kubelet: Kubelet, name: str, values: Object) -> None:
        self.kubelet = kubelet
        self.name = name
        self.values = values

    def helm(self, command: str, nodes: int, **changes: object) -> None:
        """Installs or upgrades, and waits until the cluster has exactly this number of nodes."""
        self.values |= changes
        try:
            run("helm", command, self.name, CHART, "--values=-", "--timeout=200s", stdin=json.dumps(self.values))
        finally:
            self.kubelet.check()
        self.wait_until_settled(nodes)
        status = json.loads(self.quoit("status --json"))
        expect(len(status["nodes"]) == nodes, f"the cluster should have {nodes} members: {status}")

    def expect_refusal(self, words: str, **changes: object) -> None:
        """Tries an upgrade that the chart must refuse. It changes nothing in any case."""
        command = ["helm", "upgrade", self.name, str(CHART), "--values=-", "--dry-run=server"]
        values = json.dumps(self.values | changes)
        ended = subprocess.run(command, input=values, capture_output=True, text=True, check=False)
        expect(ended.returncode != 0 and words in ended.stderr, f"an upgrade with {changes} gives: {ended.stderr}")

    def wait_until_settled(self, nodes: int) -> None:
        wait_for(f"{nodes} ready nodes", lambda: self._is_settled(nodes))

    def pods(self) -> dict[str, Pod]:
        return {name: pod for name, pod in sorted(self.kubelet.nodes().items()) if name.startswith(f"{self.name}-")}

    def quoit(self, line: str) -> str:
        """`kubectl exec POD -- quoit ...`"""
        settings = next(iter(self.pods().values())).settings
        assert settings
        return self.kubelet.image.quoit(settings, line)

    def application(self) -> Application:
        """An application that follows NOTES.txt."""
        authority = self.kubelet.image.folders.scratch / f"{self.name}.crt"
        authority.write_text(self.kubelet.api.call("GET", f"{CORE}/configmaps/{self.name}-authority")["data"]["ca.crt"])
        ports = self.kubelet.api.call("GET", f"{CORE}/services/{self.name}")["spec"]["ports"]
        expect([it["port"] for it in ports] == [PORT, S3_PORT], "the Service has other ports")
        token = self.quoit("token create shop --role admin")
        shop = Application(
            f"{self.name}.{NAMESPACE}.svc", lambda: self.kubelet.ready_addresses(self.name), authority, token
        )
        shop.create_tables()
        return shop

    def wait_for_successor(self, former: Pod) -> Pod:
        def successor() -> Pod | None:
            self.kubelet.check()
            pod = self.pods().get(former.name)
            return None if pod is former else pod

        return wait_for(f"a new pod {former.name}", successor)

    def _is_settled(self, nodes: int) -> bool:
        self.kubelet.check()
        own = f"namespaces/{NAMESPACE}/{{}}?labelSelector=app.kubernetes.io/instance={self.name}"
        jobs = self.kubelet.api.items("/apis/batch/v1/" + own.format("jobs"))
        sets = self.kubelet.api.items("/apis/apps/v1/" + own.format("statefulsets"))
        pods = self.pods().values()
        return (
            all(job["status"].get("succeeded") for job in jobs)
            and all(it["status"].get("observedGeneration") == it["metadata"]["generation"] for it in sets)
            and sum(it["status"].get("updatedReplicas", 0) for it in sets) == nodes
            and [pod.is_ready for pod in pods] == [True] * nodes
            and len(self.kubelet.ready_addresses(self.name)) == nodes
        )


def test_values() -> None:
    """Checks what needs no cluster, and the objects whose kinds the test's cluster does not know."""
    version = "--kube-version=1.34.0"
    monitor = {"enabled": True, "tokenSecret": "prometheus"}
    others = {"certManager": {"https": True, **ISSUER}, "podMonitor": monitor, "ipv6": True}
    for values in ({}, others, {"http": {"data": False}, "podAntiAffinity": "hard"}):
        run("helm", "lint", "--strict", version, CHART, "--values=-", stdin=json.dumps(values))
    for init in ("install", "never"):
        rendered = run("helm", "template", "quoit", CHART, version, f"--set=init={init}")
        expect(rendered.count(",pre-upgrade") == 1, "an upgrade does not replace the Job quoit-leave")
    mistakes: list[tuple[Object, str]] = [
        ({"replica": 5}, "replica"),
        ({"replicas": 0}, "minimum"),
        ({"racks": [{"name": "a"}, {"name": "a"}]}, "two racks"),
        ({"certManager": {"https": True}}, "name the issuer"),
        ({"certManager": {"nodes": True, **ISSUER}}, "needs clusterId"),
    ]
    for wrong, words in mistakes:
        command = ["helm", "template", "quoit", str(CHART), version, "--values=-"]
        ended = subprocess.run(command, input=json.dumps(wrong), capture_output=True, text=True, check=False)
        expect(ended.returncode != 0 and words in ended.stderr, f"{wrong} gives: {ended.stderr}")


def test_life(kubelet: Kubelet) -> None:
    """One StatefulSet, from the installation to an uninstall."""
    release = Release(kubelet, "quoit", {"vnodes": VNODES, "config": {"http": {"stop_notice_seconds": 5}}})
    release.helm("install", 3)
    say("chart: three nodes are ready")
    release.expect_refusal("delete the Secret quoit-https", http={"extraNames": ["db.example.com"]})
    shop = release.application()

    before = release.pods()
    with shop.load("rolling update"):
        release.helm("upgrade", 3, resources={"limits": {"cpu": "2"}})
    expect(all(release.pods()[name] is not pod for name, pod in before.items()), "a pod was not updated")
    expect("poll_us = 0" in release.quoit("serve --check"), "a quota does not turn polling off")

    before = release.pods()
    for pod in before.values():
        pod.is_lost = True
    shop.report_recovery(max(release.wait_for_successor(pod).started for pod in before.values()))
    release.wait_until_settled(3)

    with shop.load("wiped volume"):
        wiped = release.pods()["quoit-1"]
        kubelet.api.call("DELETE", f"{CORE}/persistentvolumeclaims/data-quoit-1")
        kubelet.api.call("DELETE", f"{CORE}/pods/quoit-1")
        release.wait_for_successor(wiped)
        release.wait_until_settled(3)

    before = release.pods()
    for replicas in (5, 3, 5):
        with shop.load(f"change to {replicas} replicas"):
            release.helm("upgrade", replicas, replicas=replicas)
    expect(all(release.pods()[name] is pod for name, pod in before.items()), "a change of size has restarted a pod")
    shop.check_all_data()
    budget = kubelet.api.call("GET", f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets/quoit")["status"]
    expect((budget["expectedPods"], budget["desiredHealthy"]) == (5, 4), f"the disruption budget is {budget}")

    # The kubelet reports only changes, so the pod stays unready for Helm.
    unready = {"status": {"conditions": [{"type": "Ready", "status": "False"}]}}
    kubelet.api.call("PATCH", f"{CORE}/pods/quoit-1/status", unready)
    release.expect_refusal("not ready: quoit-1;")

    secret = kubelet.volumes.secret("quoit")
    run("helm", "uninstall", "quoit")
    expect(kubelet.volumes.secret("quoit") == secret, "the uninstall has changed the secret")
    expect(len(kubelet.api.items(f"{CORE}/persistentvolumeclaims")) >= 5, "the uninstall has deleted volumes")
    say("chart: all acknowledged writes are there, and an uninstall keeps the volumes and the secret")


def test_issuer(kubelet: Kubelet) -> None:
    """Racks, certificates of an outside issuer, and Secrets that exist already."""
    keys = {"stringData": {"cluster": secrets.token_hex(32), "key": secrets.token_hex(32)}}
    bucket = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_EC2_METADATA_DISABLED": "true"}
    bucket["AWS_ENDPOINT_URL"] = "http://127.0.0.1:9000"
    kubelet.api.call("POST", f"{CORE}/secrets", {"metadata": {"name": "keys"}, **keys})
    kubelet.api.call("POST", f"{CORE}/secrets", {"metadata": {"name": "bucket"}, "stringData": bucket})
    values = {
        "fullnameOverride": "racks",
        "replicas": 1,
        "vnodes": VNODES,
        "racks": [{"name": name, "zone": f"zone-{name}", "storageClass": "fast"} for name in "abc"],
        "clusterId": secrets.token_hex(16),
        "certManager": {"nodes": True, **ISSUER},
        "secret": {"existingSecret": "keys", "key": "cluster"},
        "backup": {"keySecret": "keys", "credentialsSecret": "bucket"},
        "config": {"limits": {"value_bytes_max": 2_000_000}, "http": {"stop_notice_seconds": 5}},
    }
    release = Release(kubelet, "racks", values)
    release.helm("install", 3)
    release.application().work()
    status, settings = release.quoit("status"), release.quoit("serve --check")
    expect(all(f"local/{rack}" in status for rack in "abc"), f"racks are missing: {status}")
    expect("value_bytes_max = 2000000" in settings and "/etc/quoit/backup/key" in settings, settings)
    say("chart: three racks run with the certificates of an outside issuer")
