"""Draws the plots of the page."""

import html
import math

from results import Part
from texts import MIXES, milliseconds, rate, stores

INK, BLUE, GREY, LIGHT = "#1f2937", "#2563eb", "#6b7280", "#e5e7eb"
# One for each store, the same in both plots.
COLOURS = [BLUE, "#0d9488", "#b91c1c", "#d97706", GREY]


def text(x: float, y: float, words: str, more: str = "") -> str:
    words = html.escape(words.replace("`", ""))
    return f'<text x="{x:.0f}" y="{y:.0f}" fill="{INK}"{more}>{words}</text>'


def line(points: list[tuple[float, float]], colour: str) -> str:
    path = " ".join(f"{x:.0f},{y:.0f}" for x, y in points)
    return f'<polyline points="{path}" fill="none" stroke="{colour}" stroke-width="2"/>'


def picture(height: int, shapes: list[str]) -> str:
    size = f'width="780" height="{height}"'
    return "\n".join(
        [
            (
                f'<svg xmlns="http://www.w3.org/2000/svg" {size} '
                f'viewBox="0 0 780 {height}" font-family="sans-serif" font-size="14">'
            ),
            f'<rect {size} rx="8" fill="white"/>',
            *shapes,
            "</svg>\n",
        ]
    )


def bars(part: Part) -> str:
    """The rate of each store, grouped by mix. All bars have the same scale."""
    left, width, step = 360, 350, 20
    greatest = max(
        row[mix]["per_second"] for row in part["rows"] for mix in MIXES if mix in row
    )
    y = 30
    shapes = [text(20, y, "Operations a second, each store by its native client")]
    for mix, title in MIXES.items():
        y += 14
        shapes.append(text(20, y + step, title, ' font-weight="bold"'))
        for (name, row), colour in zip(stores(part), COLOURS, strict=True):
            if mix not in row:
                continue
            y += step
            length = width * row[mix]["per_second"] / greatest
            shapes += [
                text(left - 8, y, name, ' text-anchor="end"'),
                (
                    f'<rect x="{left}" y="{y - 13}" width="{length:.1f}" height="16" '
                    f'fill="{colour}"/>'
                ),
                text(left + length + 8, y, rate(row[mix]["per_second"])),
            ]
    return picture(y + 24, shapes)


def kill(part: Part) -> str:
    """The p99 of each second around the kill of a node, from 1 ms to 10 s."""
    left, bottom, second_width, decade_height = 90, 300, 15, 60
    first = part["rows"][0]["kill"]
    seconds, killed_at = len(first["by_second"]), first["killed_at"]

    def at(second: float, microseconds: float) -> tuple[float, float]:
        decades = min(max(math.log10(microseconds / 1000), 0), 4)
        return left + second_width * second, bottom - decade_height * decades

    shapes = [text(20, 30, "p99 of each second, while one of three nodes is killed")]
    for microseconds in (10**power for power in range(3, 8)):
        x, y = at(0, microseconds)
        shapes.append(line([(x, y), at(seconds, microseconds)], LIGHT))
        label = milliseconds(microseconds)
        shapes.append(text(x - 8, y + 5, label, ' text-anchor="end"'))
    shapes.append(line([at(killed_at, 10**3), at(killed_at, 10**7)], LIGHT))
    for second in range(0, seconds + 1, 5):
        label = "kill" if second == killed_at else f"{second - killed_at:+} s"
        x = left + second_width * second
        shapes.append(text(x, bottom + 22, label, ' text-anchor="middle"'))
    for number, (name, row) in enumerate(stores(part)):
        colour, y = COLOURS[number], 70 + 26 * number
        samples = enumerate(row["kill"]["by_second"])
        shapes += [
            line([at(second + 0.5, it["p99_us"]) for second, it in samples], colour),
            line([(555, y), (575, y)], colour),
            text(582, y + 5, name),
        ]
    return picture(bottom + 40, shapes)
