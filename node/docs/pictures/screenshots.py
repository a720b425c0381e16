"""Takes the screenshots in this folder: the web page and `quoit top`.

Needs Chromium and `pip install playwright pillow pyte`. The screenshots show a
temporary cluster under a light load.
"""

import html
import io
import itertools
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
GREY = "#d5dae1"
START_TIMEOUT_SECONDS = 60
HTTP_PORT_OFFSET = 100
TERMINAL_ROWS, TERMINAL_COLUMNS = 18, 110
PAGE_WIDTH = 1220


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
    page.evaluate("scrollTo(0, 0)")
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
    up = ["up", "--nodes=6", "--datacenters=2", f"--port={port}"]
    with (
        tempfile.TemporaryDirectory() as data,
        running([quoit, *up, "--dir", data]),
    ):
        client = [quoit, "--client", data]
        wait_for_cluster(client)
        for table in ["carts", "sessions"]:
            subprocess.run([*client, "tables", "create", table], check=True)
        load = [*client, "bench", "--workload=b", f"--seconds={seconds + 120}"]
        carts = ["--datacenter=dc1", "--table=carts", "--keys=1000", "--rate=100"]
        sessions = ["--datacenter=dc2", "--table=sessions", "--keys=400", "--rate=60"]
        with (
            running([*load, *carts]),
            running([*load, *sessions]),
            sync_playwright() as playwright,
        ):
            flags = ["--disable-gpu", "--disable-quic", "--disable-lcd-text"]
            browser = playwright.chromium.launch(executable_path=chromium, args=flags)
            capture_top(browser.new_page(), client, seconds)
            page = browser.new_page(viewport={"width": PAGE_WIDTH, "height": 1200})
            capture_page(page, port)
