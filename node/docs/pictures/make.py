#!/usr/bin/env python3
"""Makes the diagrams in this folder and, given a program, the screenshots.

The screenshots need Chromium and `pip install playwright pillow pyte`. The plot of the
peers is made by ../performance/measure.py. Check this folder with `ruff check`,
`ruff format --check` and `mypy --strict`.
"""

import argparse

import drawings


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "quoit", nargs="?", help="the program, such as target/release/quoit"
    )
    parser.add_argument("--port", type=int, default=7101, help="of the first node")
    parser.add_argument(
        "--seconds", type=int, default=600, help="of load, which fills the page's chart"
    )
    arguments = parser.parse_args()
    drawings.draw_ring()
    drawings.draw_gossip()
    drawings.draw_put()
    drawings.draw_get()
    drawings.draw_versions()
    drawings.draw_hints()
    drawings.draw_read_repair()
    drawings.draw_merkle()
    drawings.draw_move()
    if arguments.quoit is not None:
        # Imported here, because the diagrams need none of this module's packages.
        import screenshots

        screenshots.capture_cluster(arguments.quoit, arguments.port, arguments.seconds)


if __name__ == "__main__":
    main()
