"""Tells dialect differences from isolation violations, by running serially on one node."""

from collections.abc import Iterable
from dataclasses import replace

from .chain import NO_SERIAL_ORDER, Chain, replay
from .model import CONFLICTS, Failure, History, Step, Transaction, group, transactions


def on_one_node(steps: Iterable[Step]) -> History:
    return History(tuple(replace(s, session=f"{s.session[0]}1", races=False) for s in steps))


def serialize(history: History) -> History:
    groups = group(history.steps)
    return on_one_node(history.steps[at] for positions in groups for at in positions)


def in_order(order: list[Transaction]) -> History:
    events = (event for transaction in order for event in transaction.events)
    return on_one_node(event.step for event in events if event.result.error not in CONFLICTS)


def dialect_difference(chain: Chain) -> Failure | None:
    """Returns a difference that the failed history also shows without concurrency."""
    *earlier, last = chain.runs
    prefix = [in_order(run.order) for run in earlier]
    by_end = [t for t in transactions(last.events) if t.is_checked]
    by_start = sorted(by_end, key=lambda transaction: transaction.start)
    for history in dict.fromkeys(map(in_order, (last.order, by_end, by_start))):
        serial = replay(chain.cluster.demo, [*prefix, history])
        reached = len(serial.runs) == len(chain.runs)
        if reached and serial.failure and serial.failure.kind == NO_SERIAL_ORDER:
            return serial.failure
    return None
