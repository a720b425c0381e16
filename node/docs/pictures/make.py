#!/usr/bin/env python3
"""Makes the pictures in this folder: the ring, the web page and `quoit top`.

Needs Chromium and `pip install playwright pillow pyte`. The screenshots show a
temporary cluster under a light load. Check this file with `ruff check`,
`ruff format --check` and `mypy --strict`.
"""

import argparse
import html
import io
import itertools
import math
import os
import select
import shutil
import subprocess
import tempfile
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pyte
from PIL import Image
from playwright.sync_api import Page, sync_playwright

FOLDER = Path(__file__).resolve().parent
INK, GREY, BLUE, GREEN = "#1f2937", "#d5dae1", "#2563eb", "#15803d"
START_TIMEOUT_SECONDS = 60
HTTP_PORT_OFFSET = 100
TERMINAL_ROWS, TERMINAL_COLUMNS = 17, 110
PAGE_WIDTH = 1220
STEPS = [
    ("The key's hash selects a virtual node.", "Its N = 3 replicas are n1, n2 and n3."),
    ("The client sends the put to a replica,", "which coordinates this request."),
    ("The coordinator stores the value,", "and sends it to the other replicas."),
    ("When W = 2 replicas have synced it,", "the client gets the answer."),
]

# Points of the drawing are complex numbers: x + yj.
CENTRE = 330 + 190j


def on_circle(radius: float, degrees: float) -> complex:
    """A point around the centre, clockwise from the top."""
    angle = math.radians(degrees)
    return CENTRE + radius * complex(math.sin(angle), -math.cos(angle))


def xy(point: complex) -> str:
    return f"{point.real:.1f} {point.imag:.1f}"


def label(at: complex, words: str, colour: str = INK, anchor: str = "middle") -> str:
    return (
        f'<text x="{at.real:.0f}" y="{at.imag + 5:.0f}" fill="{colour}" '
        f'text-anchor="{anchor}">{words}</text>'
    )


def disc(at: complex, radius: int, colour: str, words: str) -> str:
    circle = f'cx="{at.real:.0f}" cy="{at.imag:.0f}" r="{radius}" fill="{colour}"'
    return f"<circle {circle}/>" + label(at, words, INK if colour == GREY else "white")


def arrow(start: complex, end: complex, colour: str) -> str:
    """An arrow between two discs. It keeps left, so that a reply fits beside it."""
    unit = (end - start) / abs(end - start)
    start, end = start + unit * (31 - 6j), end + unit * (-31 - 6j)
    head = f"M{xy(end - unit * (8 + 4j))}L{xy(end)}L{xy(end - unit * (8 - 4j))}"
    line = f"M{xy(start)}L{xy(end)}{head}"
    return f'<path d="{line}" fill="none" stroke="{colour}" stroke-width="2"/>'


def draw_ring() -> None:
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" width="860" height="370" '
        + 'viewBox="0 0 860 370" font-family="sans-serif" font-size="14">',
        '<rect width="860" height="370" rx="8" fill="white"/>',
    ]
    for degrees in range(0, 360, 10):
        start, end = on_circle(155, degrees + 0.7), on_circle(155, degrees + 9.3)
        colour = BLUE if degrees == 310 else GREY
        parts.append(
            f'<path d="M{xy(start)}A155 155 0 0 1 {xy(end)}" fill="none" '
            f'stroke="{colour}" stroke-width="14"/>'
        )
    client = 55 + 190j
    nodes = [on_circle(108, 270 + 72 * index) for index in range(5)]
    parts.append(disc(client, 27, INK, "client"))
    for index, node in enumerate(nodes):
        parts.append(disc(node, 25, BLUE if index < 3 else GREY, f"n{index + 1}"))
    coordinator, fast, slow = nodes[:3]
    parts += [
        arrow(client, coordinator, BLUE),
        arrow(coordinator, fast, BLUE),
        arrow(coordinator, slow, BLUE),
        arrow(fast, coordinator, GREEN),
        arrow(coordinator, client, GREEN),
        label(183 + 60j, 'hash("hello")', anchor="end"),
    ]
    marks = [200 + 60j, 125 + 166j, 325 + 172j, 125 + 214j]
    for index, (mark, lines) in enumerate(zip(marks, STEPS, strict=True)):
        legend = complex(545, 80 + 66 * index)
        colour = GREEN if mark == marks[-1] else BLUE
        parts += [disc(at, 11, colour, str(index + 1)) for at in (mark, legend)]
        for row, line in enumerate(lines):
            parts.append(label(legend + complex(20, 20 * row), line, anchor="start"))
    (FOLDER / "ring.svg").write_text("\n".join([*parts, "</svg>\n"]))


@contextmanager
def running(command: list[str], terminal: int = subprocess.DEVNULL) -> Iterator[None]:
    environment = {"PATH": os.environ["PATH"], "TERM": "xterm", "LANG": "C.UTF-8"}
    # In its own session, the program cannot take the size of the caller's terminal.
    with subprocess.Popen(
        command,
        stdin=terminal,
        stdout=terminal,
        env=environment,
        start_new_session=True,
    ) as process:
        try:
            yield
        finally:
            process.terminate()


def wait_for_cluster(client: list[str]) -> None:
    deadline = time.monotonic() + START_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        status = subprocess.run([*client, "status"], capture_output=True, check=False)
        if status.stdout.startswith(b"no problems"):
            return
        time.sleep(1)
    raise SystemExit("the cluster has not started")


def save(screenshot: bytes, name: str) -> None:
    """Saves a picture with a palette, which makes the file much smaller."""
    picture = Image.open(io.BytesIO(screenshot)).convert("RGB")
    picture = picture.quantize(256, Image.Quantize.MAXCOVERAGE, kmeans=1)
    picture.save(FOLDER / name, optimize=True)


def capture_page(page: Page, port: int) -> None:
    page.goto(f"http://127.0.0.1:{port + HTTP_PORT_OFFSET}/")
    page.fill("#lookup-table", "carts")
    page.fill("#lookup-key", "alice")
    page.click("#lookup button")
    page.wait_for_timeout(3000)
    bottom = page.locator(".side").evaluate("it => it.offsetTop + it.offsetHeight")
    page.set_viewport_size({"width": PAGE_WIDTH, "height": bottom + 12})
    save(page.screenshot(), "page.png")


def capture_top(page: Page, client: list[str], seconds: int) -> None:
    screen = pyte.Screen(TERMINAL_COLUMNS, TERMINAL_ROWS)
    stream = pyte.ByteStream(screen)
    output, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (TERMINAL_ROWS, TERMINAL_COLUMNS))
    with running([*client, "top"], terminal):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            if select.select([output], [], [], 0.1)[0]:
                stream.feed(os.read(output, 1 << 16))
    os.close(output)
    os.close(terminal)
    text = ""
    for row in range(TERMINAL_ROWS):
        cells = [screen.buffer[row][column] for column in range(TERMINAL_COLUMNS)]
        for look, run in itertools.groupby(cells, lambda it: it._replace(data="")):
            style = f"background:{GREY};" if look.reverse else f"color:{look.fg};"
            style += "font-weight:bold" if look.bold else ""
            words = html.escape("".join(cell.data for cell in run))
            text += f'<span style="{style}">{words}</span>'
        text += "\n"
    page.set_content(
        f'<pre style="width:fit-content;margin:0;padding:12px">{text}</pre>'
    )
    save(page.locator("pre").screenshot(), "top.png")


def capture_cluster(quoit: str, port: int, seconds: int) -> None:
    chromium = shutil.which("chromium") or shutil.which("chromium-browser")
    if chromium is None:
        raise SystemExit("chromium is not on the PATH")
    with (
        tempfile.TemporaryDirectory() as data,
        running([quoit, "up", "--dir", data, "--nodes=5", f"--port={port}"]),
    ):
        client = [quoit, "--client", data]
        wait_for_cluster(client)
        subprocess.run([*client, "tables", "create", "carts"], check=True)
        load = ["bench", "--workload=b", "--table=carts", "--keys=1000", "--rate=100"]
        with (
            running([*client, *load, f"--seconds={seconds + 120}"]),
            sync_playwright() as playwright,
        ):
            flags = ["--disable-gpu", "--disable-quic", "--disable-lcd-text"]
            browser = playwright.chromium.launch(executable_path=chromium, args=flags)
            capture_top(browser.new_page(), client, seconds)
            page = browser.new_page(viewport={"width": PAGE_WIDTH, "height": 1200})
            capture_page(page, port)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quoit", help="the program, such as target/release/quoit")
    parser.add_argument("--port", type=int, default=7101, help="of the first node")
    parser.add_argument(
        "--seconds", type=int, default=600, help="of load, which fills the page's chart"
    )
    arguments = parser.parse_args()
    draw_ring()
    capture_cluster(arguments.quoit, arguments.port, arguments.seconds)


if __name__ == "__main__":
    main()
