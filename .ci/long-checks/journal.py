"""The results of all pieces so far, in a file with a line for each."""

import json
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from programs import FOLDER

FILE = FOLDER / "results.jsonl"


@dataclass(frozen=True)
class Result:
    check: str
    piece: str
    passed: bool
    seconds: int
    commit: str
    ended: int


class Journal:
    def __init__(self) -> None:
        lines = FILE.read_text().splitlines() if FILE.exists() else []
        self.results = [Result(**json.loads(line)) for line in lines]
        self.by_piece = {
            (result.check, result.piece): result for result in self.results
        }

    def add(
        self, check: str, piece: str, passed: bool, seconds: int, commit: str
    ) -> None:
        result = Result(check, piece, passed, seconds, commit, int(time.time()))
        with FILE.open("a") as file:
            file.write(json.dumps(asdict(result)) + "\n")
        self.results.append(result)
        self.by_piece[check, piece] = result

    def latest(self, check: str, piece: str) -> Result | None:
        return self.by_piece.get((check, piece))

    def has_passed(self, check: str, piece: str) -> bool:
        result = self.latest(check, piece)
        return result is not None and result.passed

    def failures(self, check: str) -> int:
        return sum(
            result.check == check and not result.passed for result in self.results
        )

    def log_of(self, check: str, piece: str) -> Path:
        """The log of the piece's next run. Those of its earlier runs stay."""
        runs = sum(
            (result.check, result.piece) == (check, piece) for result in self.results
        )
        return FOLDER / "logs" / check / f"{piece}.{runs + 1}.log"
