"""The volumes of pods: what the kubelet, a provisioner and cert-manager's CSI driver would mount."""

import base64
import os
import secrets
from pathlib import Path

from control_plane import CORE, ControlPlane, Object
from host import run
from image import Image

NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]


class Volumes:
    def __init__(self, api: ControlPlane, image: Image) -> None:
        self._api = api
        self._image = image
        # By the claim's uid, so a claim that is made again is empty.
        self._claims: dict[str, Path] = {}
        self._issuer = image.new_folder(0o700)
        files = ["-keyout", f"{self._issuer}/key", "-out", f"{self._issuer}/certificate"]
        run("openssl", "req", "-x509", *NEW_KEY, "-subj", "/CN=issuer", *files)

    def prepare(self, pod: Object, volume: Object) -> Path:
        """As in Kubernetes, everything belongs to root and to the pod's fsGroup."""
        group = pod["spec"]["securityContext"]["fsGroup"]
        if "persistentVolumeClaim" in volume:
            claim = self._api.call(
                "GET", f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
            )
            return self._claims.setdefault(claim["metadata"]["uid"], self._image.new_folder(0o2775, group=group))
        folder = self._image.new_folder(0o2775, group=group)
        if "emptyDir" not in volume:
            files, mode = self._files(pod, volume)
            for name, content in files.items():
                (folder / name).write_bytes(content)
                os.chmod(folder / name, mode)
        return folder

    def secret(self, name: str) -> dict[str, bytes]:
        data = self._api.call("GET", f"{CORE}/secrets/{name}")["data"]
        return {key: base64.b64decode(value) for key, value in data.items()}

    def _files(self, pod: Object, volume: Object) -> tuple[dict[str, bytes], int]:
        if "csi" in volume:
            return self._issue(pod["metadata"]["name"], volume["csi"]["volumeAttributes"]), 0o440
        if source := volume.get("configMap"):
            data = self._api.call("GET", f"{CORE}/configmaps/{source['name']}")["data"]
            files = {key: value.encode() for key, value in data.items()}
        else:
            source = volume["secret"]
            files = self.secret(source["secretName"])
        if "items" in source:
            files = {item["path"]: files[item["key"]] for item in source["items"]}
        return files, source["defaultMode"]

    def _issue(self, pod: str, attributes: dict[str, str]) -> dict[str, bytes]:
        def values(name: str) -> list[str]:
            text = attributes.get(f"csi.cert-manager.io/{name}", "")
            return [value for value in text.replace("${POD_NAME}", pod).split(",") if value]

        names = [f"DNS:{name}" for name in values("dns-names")] + [f"URI:{name}" for name in values("uri-sans")]
        purposes = [usage.replace(" auth", "Auth") for usage in values("key-usages") if usage.endswith(" auth")]
        extensions = ["basicConstraints=critical,CA:FALSE", f"subjectAltName=critical,{','.join(names)}"]
        extensions.append(f"extendedKeyUsage={','.join(purposes)}")
        key = self._issuer / secrets.token_hex(8)
        signer = ["-CA", f"{self._issuer}/certificate", "-CAkey", f"{self._issuer}/key"]
        options = [word for extension in extensions for word in ("-addext", extension)]
        certificate = run("openssl", "req", "-x509", *NEW_KEY, "-keyout", key, "-subj", "/", *signer, *options)
        authority = (self._issuer / "certificate").read_bytes()
        return {"ca.crt": authority, "tls.crt": certificate.encode(), "tls.key": key.read_bytes()}
