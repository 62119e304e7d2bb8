"""Merges the steps of several sessions into one order."""

from random import Random

from .model import Step


def shuffle(random: Random, scripts: list[list[Step]]) -> list[Step]:
    """Switches sessions at any step."""
    turns = [turn for script in scripts for turn in [iter(script)] * len(script)]
    random.shuffle(turns)
    return [next(turn) for turn in turns]


def nest(random: Random, scripts: list[list[Step]]) -> list[Step]:
    """Inserts each session's steps in one piece, preferably before the others hold many locks."""
    steps: list[Step] = []
    for script in scripts:
        gaps = [at for at, s in enumerate(steps, 1) if not s.begins and s.kind != "savepoint"]
        at = random.choice(gaps[: random.choice((1, 2, None, None))] or [0])
        steps[at:at] = script
    return steps
