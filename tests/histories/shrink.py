"""Removes histories, transactions and statements from a chain while it still fails."""

from collections.abc import Callable
from dataclasses import replace

from .chain import Chain, replay
from .model import History, group

# Steps that are removed together: the position of a history, and positions in it.
Unit = tuple[int, list[int]]


def earlier_histories(histories: list[History]) -> list[Unit]:
    return [(at, list(range(len(histories[at].steps)))) for at in range(1, len(histories) - 1)]


def whole_transactions(histories: list[History]) -> list[Unit]:
    return [(at, steps) for at, history in enumerate(histories) for steps in group(history.steps)]


def statements_in_blocks(histories: list[History]) -> list[Unit]:
    return [(at, [step]) for at, steps in whole_transactions(histories) for step in steps[1:-1]]


def without(histories: list[History], units: list[Unit]) -> list[History]:
    removed = {(at, step) for at, steps in units for step in steps}
    kept = (
        replace(h, steps=tuple(s for n, s in enumerate(h.steps) if (at, n) not in removed))
        for at, h in enumerate(histories)
    )
    return [history for history in kept if history.steps]


def minimize(histories: list[History], fails: Callable[[list[History]], bool]) -> list[History]:
    """Delta debugging, from the end backward, so that an object's uses go before its creation."""
    for split in (earlier_histories, whole_transactions, statements_in_blocks):
        units = split(histories)
        removed: list[Unit] = []
        size = len(units) if split is earlier_histories else max(1, len(units) // 5)
        while size:
            for end in range(len(units), 0, -size):
                chunk = slice(max(0, end - size), end)
                if fails(without(histories, removed + units[chunk])):
                    removed += units[chunk]
                    del units[chunk]
            size //= 2
        histories = without(histories, removed)
    return histories


def shrink(chain: Chain, attempts: int) -> Chain:
    """Returns a smaller chain with the same kind of failure. Each attempt starts a cluster."""

    def fails(histories: list[History]) -> bool:
        nonlocal chain, attempts
        if attempts <= 0:
            return False
        attempts -= 1
        smaller = replay(chain.cluster.demo, histories)
        if smaller.failure and chain.failure and smaller.failure.kind == chain.failure.kind:
            chain = smaller
        return chain is smaller

    minimize([run.history for run in chain.runs], fails)
    return chain
