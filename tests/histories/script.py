"""The text form of a chain, which a failure prints and `--replay` reads."""

import re
from collections.abc import Iterator

from .chain import Run
from .model import History, Step

STEP = re.compile(r"([a-z][1-3])([:&]) (.*?)(?: \\bind (\d+))?(?:  -- .*)?")
CHECK = re.compile(r"check on node ([1-3])")


def step_line(step: Step) -> str:
    argument = "" if step.argument is None else f" \\bind {step.argument}"
    return f"{step.session}{'&' if step.races else ':'} {step.sql}{argument}"


def run_lines(run: Run) -> Iterator[str]:
    """Lists the steps in the order in which they started, with their results."""
    unanswered = list(run.history.steps)
    for event in sorted(run.events, key=lambda event: event.start):
        line = step_line(event.step)
        if event.step in unanswered:
            unanswered.remove(event.step)
        else:
            line = f"-- retry {line}"
        notes = [] if event.step.sql.startswith(str(event.result)) else [str(event.result)]
        if overlap := sum(event.start < other.start < event.end for other in run.events):
            notes.append(f"overlaps the next {overlap}")
        yield f"{line}  -- {'; '.join(notes)}" if notes else line
    yield from (f"{step_line(step)}  -- no result" for step in unanswered)
    yield f"check on node {run.history.observer}"


def render(runs: list[Run]) -> str:
    return "\n".join(f"    {line}" for run in runs for line in run_lines(run))


def parse(text: str) -> list[History]:
    histories = []
    steps: list[Step] = []
    for line in map(str.strip, text.splitlines()):
        if match := STEP.fullmatch(line):
            argument = int(match[4]) if match[4] else None
            steps.append(Step(match[1], match[3], "script", argument, match[2] == "&"))
        elif match := CHECK.fullmatch(line):
            histories.append(History(tuple(steps), int(match[1])))
            steps = []
        elif line and not line.startswith("--"):
            raise ValueError(f"not a step of a script: {line}")
    return [*histories, History(tuple(steps))] if steps else histories
