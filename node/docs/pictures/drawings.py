"""Draws the diagrams in this folder: the ring, a put, and a move."""

import math
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
INK, GREY, BLUE, GREEN = "#1f2937", "#d5dae1", "#2563eb", "#15803d"
WIDTH = 860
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


def box(corner: complex, size: complex, colour: str, *lines: str) -> str:
    """A rectangle with lines of text in its middle."""
    shape = (
        f'<rect x="{corner.real:.0f}" y="{corner.imag:.0f}" width="{size.real:.0f}" '
        f'height="{size.imag:.0f}" rx="4" fill="{colour}"/>'
    )
    first = corner + size / 2 - 9j * (len(lines) - 1)
    ink = INK if colour == GREY else "white"
    return shape + "".join(
        label(first + 18j * row, line, ink) for row, line in enumerate(lines)
    )


def dashes(start: complex, end: complex) -> str:
    return f'<path d="M{xy(start)}L{xy(end)}" stroke="{INK}" stroke-dasharray="2 4"/>'


def pointer(start: complex, end: complex, colour: str) -> str:
    unit = (end - start) / abs(end - start)
    head = f"M{xy(end - unit * (8 + 4j))}L{xy(end)}L{xy(end - unit * (8 - 4j))}"
    line = f"M{xy(start)}L{xy(end)}{head}"
    return f'<path d="{line}" fill="none" stroke="{colour}" stroke-width="2"/>'


def arrow(start: complex, end: complex, colour: str) -> str:
    """An arrow between two discs. It keeps left, so that a reply fits beside it."""
    unit = (end - start) / abs(end - start)
    return pointer(start + unit * (31 - 6j), end + unit * (-31 - 6j), colour)


def save(name: str, height: int, parts: list[str]) -> None:
    size = f'width="{WIDTH}" height="{height}"'
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} '
        f'viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="14">'
    )
    background = f'<rect {size} rx="8" fill="white"/>'
    (FOLDER / name).write_text("\n".join([head, background, *parts, "</svg>\n"]))


def draw_ring() -> None:
    parts = []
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
    save("ring.svg", 370, parts)


def draw_put() -> None:
    """The messages and syncs of a put. Each party has a line, and time goes right."""
    client, first, second, third = 50j, 130j, 210j, 290j
    parts = []
    for line, name in [
        (client, "client"),
        (first, "n1, coordinator"),
        (second, "n2"),
        (third, "n3"),
    ]:
        parts += [label(135 + line, name, anchor="end"), dashes(145 + line, 840 + line)]
    for start, length in [(255 + first, 150), (290 + second, 180), (290 + third, 390)]:
        parts.append(box(start - 14j, length + 28j, GREY, "merge, log, sync"))
    parts += [
        pointer(165 + client, 200 + first, BLUE),
        label(190 + 80j, "put", BLUE, "start"),
        pointer(235 + first, 280 + second, BLUE),
        pointer(220 + first, 280 + third, BLUE),
        label(225 + 180j, "the write", BLUE, "end"),
        pointer(478 + second, 520 + first + 15j, GREEN),
        label(512 + 180j, "acknowledged", GREEN, "start"),
        pointer(688 + third, 760 + first + 15j, GREEN),
        disc(421 + first, 12, GREEN, "1"),
        disc(526 + first, 12, GREEN, "2"),
        disc(765 + first, 12, GREY, "3"),
        label(765 + 102j, "not waited for"),
        pointer(532 + first - 14j, 565 + client, GREEN),
        label(540 + 80j, "done: W = 2 have synced", GREEN, "end"),
        label(785 + 325j, "time", anchor="end"),
        pointer(793 + 325j, 840 + 325j, INK),
    ]
    save("put.svg", 350, parts)


def draw_move() -> None:
    """What each node does while a seat moves from n3 to n4. Time goes right."""
    plan, enter, finish, end = 150, 350, 610, 845
    others, source, learner, requests = 70j, 128j, 186j, 262j

    def bar(row: complex, start: int, stop: int, colour: str, *lines: str) -> str:
        return box(start + 3 + row, stop - start - 6 + 50j, colour, *lines)

    parts = []
    for at, step in [(plan, "plan"), (enter, "enter"), (finish, "finish")]:
        parts += [label(at + 22j, step), dashes(at + 36j, at + 318j)]
    for row, name in [
        (others, "n1, n2"),
        (source, "n3, source"),
        (learner, "n4, learner"),
    ]:
        parts.append(label(plan - 12 + row + 25j, name, anchor="end"))
    parts += [
        label(plan - 30 + 22j, "new record:", anchor="end"),
        label((enter + finish) / 2 + 52j, "joint configuration"),
        bar(others, plan, end, BLUE, "owners"),
        bar(source, plan, finish, BLUE, "owner"),
        bar(
            source,
            finish,
            end,
            GREY,
            "give up: sends what owners",
            "lack, later deletes its data",
        ),
        bar(learner, plan, enter, GREY, "fill: copies the data", "from the owners"),
        bar(
            learner,
            enter,
            finish,
            GREY,
            "complete: gets new writes, and",
            "copies the rest from the source",
        ),
        bar(learner, finish, end, BLUE, "owner"),
        label(plan - 12 + requests + 16j, "a request needs", anchor="end"),
        label(plan - 12 + requests + 34j, "its level among", anchor="end"),
        bar(requests, plan, enter, GREEN, "n1, n2, n3"),
        bar(requests, enter, finish, GREEN, "n1, n2, n3", "and among n1, n2, n4"),
        bar(requests, finish, end, GREEN, "n1, n2, n4"),
    ]
    save("move.svg", 335, parts)
