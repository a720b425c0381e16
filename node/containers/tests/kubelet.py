"""Plays the scheduler, the kubelet, the cluster's DNS and kube-proxy. A thread for each pod runs its containers."""

import re
import threading
import time
import traceback
import urllib.error
import urllib.request
from collections import deque
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

from control_plane import CORE, HOST, NAMESPACE, ControlPlane, Object, Refused
from host import expect
from image import Container, Image, Mount, Settings
from network import Names, Network, Sandbox
from volumes import Volumes

POLL_SECONDS = 0.4
# Number of polls for which a Service goes on using its former endpoints.
PROXY_LAG_POLLS = 3


class Kubelet:
    def __init__(self, api: ControlPlane, image: Image, network: Network) -> None:
        self.api = api
        self.image = image
        self.network = network
        self.volumes = Volumes(api, image)
        # What has gone wrong in other threads. A container that ends with an error is never started again.
        self._failures: list[str] = []
        self._pods: dict[str, Pod] = {}
        self._services: deque[Names] = deque([{}], maxlen=PROXY_LAG_POLLS)
        self._spawn(self._watch)

    def check(self) -> None:
        expect(not self._failures, "\n".join(self._failures))

    def nodes(self) -> dict[str, "Pod"]:
        """The running pods of StatefulSets, by name."""
        return {pod.name: pod for pod in list(self._pods.values()) if pod.is_node and pod.settings}

    def ready_addresses(self, service: str) -> list[str]:
        return self._services[0].get(f"{service}.{NAMESPACE}.svc.cluster.local", [])

    def _spawn(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:  # noqa: BLE001
                self._failures.append(traceback.format_exc())

        threading.Thread(target=guarded, daemon=True).start()

    def _watch(self) -> None:
        while True:
            present = {pod["metadata"]["uid"]: pod for pod in self.api.items(f"{CORE}/pods")}
            for uid in present.keys() - self._pods.keys():
                self._pods[uid] = Pod(self, present[uid])
                self._spawn(self._pods[uid].run)
            for uid, pod in self._pods.items():
                if uid not in present or "deletionTimestamp" in present[uid]["metadata"]:
                    pod.is_deleted.set()
            self._follow_endpoints()
            time.sleep(POLL_SECONDS)

    def _follow_endpoints(self) -> None:
        names: Names = {}
        for part in self.api.items(f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"):
            name = f"{part['metadata']['labels']['kubernetes.io/service-name']}.{NAMESPACE}.svc.cluster.local"
            ready = (endpoint for endpoint in part["endpoints"] or [] if endpoint["conditions"]["ready"])
            names.setdefault(name, []).extend(sorted(endpoint["addresses"][0] for endpoint in ready))
        self._services.append(names)
        self.network.publish(names)


class Pod:
    def __init__(self, kubelet: Kubelet, manifest: Object) -> None:
        self._kubelet = kubelet
        self._manifest = manifest
        self._spec: Object = manifest["spec"]
        self.name: str = manifest["metadata"]["name"]
        self.uid: str = manifest["metadata"]["uid"]
        self.is_node: bool = self._spec["restartPolicy"] == "Always"
        self.is_deleted = threading.Event()
        # Set by the test: the pod's host is lost, so its container ends at once, and the pod is deleted.
        self.is_lost = False
        # Set while the container of a node runs.
        self.settings: Settings | None = None
        self.started = 0.0
        self.is_ready = False

    def run(self) -> None:
        api, network = self._kubelet.api, self._kubelet.network
        api.call(
            "POST", f"{CORE}/pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"name": HOST}}
        )
        expect(self._spec["securityContext"]["runAsUser"] == self._kubelet.image.user, "the image has another user")
        self._folders = {it["name"]: self._kubelet.volumes.prepare(self._manifest, it) for it in self._spec["volumes"]}
        sandbox = network.add(self.name)
        self._report("Running", podIP=sandbox.address, podIPs=[{"ip": sandbox.address}])
        (main,) = self._spec["containers"]
        if self.is_node:
            self._run_node(main, sandbox)
        else:
            for spec in [*self._spec.get("initContainers", []), main]:
                self._run_to_end(spec, sandbox)
        network.remove(sandbox)
        self.settings = None
        self._report("Succeeded")
        if self.is_lost or self.is_deleted.is_set():
            self._change("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def _run_to_end(self, spec: Object, sandbox: Sandbox) -> None:
        container = self._kubelet.image.start(self._settings(spec, sandbox), spec["args"])
        while container.exit_code() is None:
            if self.is_deleted.wait(0.1):
                container.stop(self._spec["terminationGracePeriodSeconds"])
                return
        expect(container.exit_code() == 0, f"{self.name} has failed: {container.describe()}")

    def _run_node(self, spec: Object, sandbox: Sandbox) -> None:
        settings = self._settings(spec, sandbox)
        container = self._kubelet.image.start(settings, spec["args"])
        self.settings, self.started = settings, time.monotonic()
        liveness, readiness = (Probe(spec, it, sandbox, container.log) for it in ("livenessProbe", "readinessProbe"))
        while not (self.is_deleted.wait(0.1) or self.is_lost):
            expect(container.exit_code() is None, f"{self.name} has ended: {container.describe()}")
            expect(liveness.verdict() is not False, f"{self.name} is not alive: {container.describe()}")
            verdict = readiness.verdict()
            if verdict is not None and verdict != self.is_ready:
                self.is_ready = verdict
                self._report("Running")
        self.is_ready = False
        self._stop(container)

    def _stop(self, container: Container) -> None:
        if self.is_lost:
            container.stop(0)
            return
        code = container.stop(self._spec["terminationGracePeriodSeconds"])
        expect(code == 0, f"{self.name} has not stopped well: {container.describe()}")

    def _settings(self, spec: Object, sandbox: Sandbox) -> Settings:
        environment: dict[str, str] = {}
        for source in spec.get("envFrom", []):
            secret = self._kubelet.volumes.secret(source["secretRef"]["name"])
            environment |= {name: value.decode() for name, value in secret.items()}
        fields = {"metadata.name": self.name, "status.podIP": sandbox.address}
        for variable in spec["env"]:
            if "valueFrom" in variable:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], variable["value"])
            environment[variable["name"]] = value
        mounts = [Mount(self._folders[it["name"]], it["mountPath"], "readOnly" in it) for it in spec["volumeMounts"]]
        limits = spec["resources"]["limits"]
        memory = int(limits["memory"][:-2]) << {"Mi": 20, "Gi": 30}[limits["memory"][-2:]]
        return Settings(self.name, sandbox, environment, mounts, memory, "cpu" in limits)

    def _report(self, phase: str, **more: object) -> None:
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        conditions = [{"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}]
        status = {"phase": phase, "conditions": conditions, **more}
        self._change("PATCH", "/status", {"metadata": {"uid": self.uid}, "status": status})

    def _change(self, method: str, part: str, body: Object) -> None:
        try:
            self._kubelet.api.call(method, f"{CORE}/pods/{self.name}{part}", body)
        except Refused as refused:
            # The pod is gone already, and another one may have its name.
            if refused.status not in (404, 409) and "metadata.uid" not in str(refused):
                raise


class Probe:
    """An HTTP probe of a container."""

    def __init__(self, container: Object, kind: str, sandbox: Sandbox, log: Path) -> None:
        self._log = log
        self._spec = container[kind]
        request = self._spec["httpGet"]
        (port,) = (it["containerPort"] for it in container["ports"] if it["name"] == request["port"])
        self._url = f"http://{sandbox.address}:{port}{request['path']}"
        self._due = 0.0
        self._failures = 0

    def verdict(self) -> bool | None:
        """Probes if that is due. `None` if there is no new result, or too few failures."""
        if time.monotonic() < self._due:
            return None
        self._due = time.monotonic() + self._spec["periodSeconds"]
        try:
            urllib.request.urlopen(self._url, timeout=self._spec["timeoutSeconds"]).close()
        except OSError as error:
            reason = error.read().decode() if isinstance(error, urllib.error.HTTPError) else error
            with self._log.open("a") as log:
                print(datetime.now(UTC).isoformat(), "probe", self._url, repr(reason), file=log)
            self._failures += 1
            return False if self._failures >= self._spec["failureThreshold"] else None
        self._failures = 0
        return True
