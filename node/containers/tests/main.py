"""Tests the image, the Compose file and the chart. `.ci/containers.sh` runs this as process 1 of new namespaces."""

import sys
from pathlib import Path

import chart
import compose
from control_plane import ControlPlane
from host import Failure, Folders, expect, say
from image import Image, Settings
from kubelet import Kubelet
from network import Network

PARTS = ["image", "compose", "chart", "issuer"]


def test_image(image: Image, network: Network) -> None:
    settings = Settings("image", network.add("image"))
    expect(image.quoit(settings, "--version").startswith("quoit "), "the program does not run in the image")
    ended = image.execute(settings, [image.entry_point, *image.default_arguments])
    expect(ended.returncode == 2 and "QUOIT_" in ended.stderr, f"a start without settings says: {ended.stderr}")
    network.remove(settings.sandbox)


def test(program: Path, folders: Folders, parts: list[str]) -> None:
    expect(set(parts) <= set(PARTS), f"the parts are {PARTS}")
    network = Network(folders)
    api = ControlPlane(folders) if {"chart", "issuer"} & set(parts) else None
    image = Image(program, folders, network.resolver)
    if "image" in parts:
        test_image(image, network)
    if "compose" in parts:
        compose.test(image, network)
    if api:
        chart.test_values()
        api.wait()
        kubelet = Kubelet(api, image, network)
        if "chart" in parts:
            chart.test_life(kubelet)
        if "issuer" in parts:
            chart.test_issuer(kubelet)
        kubelet.check()


def main() -> None:
    program, scratch, logs, *parts = sys.argv[1:]
    try:
        test(Path(program), Folders(Path(scratch), Path(logs)), parts or PARTS)
    except Failure as failure:
        sys.exit(f"FAILED: {failure}\nThe logs are in {logs}.")
    say("containers: all tests have passed")


if __name__ == "__main__":
    main()
