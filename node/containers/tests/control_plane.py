"""A real control plane of Kubernetes: etcd, the API server, and the controllers that the chart needs."""

import json
import os
import secrets
import ssl
import urllib.error
import urllib.request
from typing import Any

from host import Failure, Folders, run, start, wait_for
from network import GATEWAY

NAMESPACE = "shop"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
# The only host of the cluster.
HOST = "host"
SERVER = "https://127.0.0.1:6443"
CONTROLLERS = "statefulset,job,endpointslice,disruption,garbagecollector,pvc-protection"

# An object of the API.
Object = dict[str, Any]


class Refused(Failure):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status} {text}")
        self.status = status


class ControlPlane:
    def __init__(self, folders: Folders) -> None:
        """Starts etcd and the API server. `wait` must follow."""
        self._logs = folders.logs
        self._folder = folder = folders.scratch / "kubernetes"
        folder.mkdir()
        # The test needs no durability.
        run("mount", "-t", "tmpfs", "kubernetes", folder)
        self._token = secrets.token_hex(16)
        (folder / "tokens").write_text(f"{self._token},test,test,system:masters\n")
        key = folder / "accounts.key"
        run("openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", key)
        etcd = "http://127.0.0.1:2379"
        urls = [f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}"]
        start(self._logs / "etcd.log", "etcd", f"--data-dir={folder}/etcd", *urls)
        options = [f"--etcd-servers={etcd}", f"--cert-dir={folder}", f"--token-auth-file={folder}/tokens"]
        options += ["--bind-address=127.0.0.1", f"--advertise-address={GATEWAY}", "--authorization-mode=RBAC"]
        options += ["--service-cluster-ip-range=10.79.0.0/24", "--service-account-issuer=https://kubernetes.test"]
        options += [f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}"]
        start(self._logs / "kube-apiserver.log", "kube-apiserver", *options)

    def wait(self) -> None:
        """Waits for the API server, and starts the controllers. Creates a host, and a namespace that is `restricted`."""
        authority = self._folder / "apiserver.crt"
        wait_for("the API server's certificate", (self._folder / "apiserver.key").exists)
        self._tls = ssl.create_default_context(cafile=authority)
        wait_for("the API server", self._is_ready)
        configuration = self._folder / "kubeconfig"
        content = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(authority)}}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        configuration.touch(0o600)
        configuration.write_text(json.dumps(content))
        os.environ["KUBECONFIG"] = str(configuration)
        options = [f"--kubeconfig={configuration}", f"--controllers={CONTROLLERS}", "--leader-elect=false"]
        start(self._logs / "kube-controller-manager.log", "kube-controller-manager", *options, "--secure-port=0")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        self.call("POST", "/api/v1/nodes", {"metadata": {"name": HOST}})

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=60, context=self._tls) as answer:
                is_json = answer.headers.get_content_type() == "application/json"
                return dict(json.load(answer)) if is_json else {}
        except urllib.error.HTTPError as error:
            raise Refused(error.code, f"{method} {path}: {error.read().decode()}") from None

    def items(self, path: str) -> list[Object]:
        return list(self.call("GET", path)["items"])

    def _is_ready(self) -> bool:
        try:
            self.call("GET", "/readyz")
        except (OSError, Refused):
            return False
        return True
