"""Turns a form of a grammar into a statement."""

import re
from collections.abc import Callable
from random import Random

PLACEHOLDER = re.compile(r"<(?:(other|new) )?(\w+)>")
CHOICE = re.compile(r"\[([^][]*)]")


def expand(random: Random, form: str, fill: Callable[[str | None, str], str]) -> str:
    """`fill` receives the modifier and the name of each placeholder."""
    while PLACEHOLDER.search(form):
        form = PLACEHOLDER.sub(lambda match: fill(match[1], match[2]), form)
    while CHOICE.search(form):
        form = CHOICE.sub(lambda match: random.choice(match[1].split("|")), form)
    return form
