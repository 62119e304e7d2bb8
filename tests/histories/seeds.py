"""Runs the histories of one seed, and reports on them."""

from collections import Counter
from dataclasses import dataclass, field

from .chain import NO_SERIAL_ORDER, UNDECIDED, Chain, Run, new_chain
from .cluster import Demo
from .generator import Generator
from .model import transactions
from .script import render
from .serial import dialect_difference, serialize
from .shrink import shrink

HISTORIES_PER_SEED = 25


@dataclass(frozen=True)
class Options:
    demo: Demo
    features: list[str] | None
    serial: bool
    shrink_attempts: int

    def command(self, seed: int, count: int) -> str:
        return (
            f".ci/histories --seed {seed} --count {count} {' '.join(self.demo.flags)}"
            + (f" --skew {self.demo.skew}" if self.demo.skew else "")
            + (" --serial" if self.serial else "")
            + (f" --features {' '.join(self.features)}" if self.features else "")
        )


@dataclass
class Report:
    histories: Counter[str] = field(default_factory=Counter)
    transactions: Counter[str] = field(default_factory=Counter)
    statements: Counter[str] = field(default_factory=Counter)
    messages: list[str] = field(default_factory=list)

    def count(self, run: Run) -> None:
        for transaction in transactions(run.events):
            if transaction.committed:
                self.transactions["committed"] += 1
                succeeded = (event for event in transaction.events if not event.result.error)
                self.statements.update(event.step.kind for event in succeeded)
            elif transaction.aborted:
                self.transactions["aborted by a conflict"] += 1
            else:
                self.transactions["failed or rolled back"] += 1


def diagnose(options: Options, chain: Chain) -> tuple[str, str]:
    """Returns the verdict on a chain's last history, which did not pass, and an explanation."""
    assert chain.failure
    if chain.failure.kind == UNDECIDED:
        last = render(chain.runs[-1:])
        return UNDECIDED, f"concurrent CREATE INDEX; {chain.failure.detail}\n{last}"
    may_be_dialect = chain.failure.kind == NO_SERIAL_ORDER and not options.serial
    if may_be_dialect and len(chain.runs) > 1 and (difference := dialect_difference(chain)):
        return "dialect difference", difference.detail
    if chain.failure.kind != "hang":
        chain = shrink(chain, options.shrink_attempts)
    assert chain.failure
    return "failed", f"{chain.failure.kind}: {chain.failure.detail}\n{render(chain.runs)}"


def run_seed(options: Options, seed: int, count: int) -> Report:
    """Stops at a failure. After a history without a verdict, continues on a new cluster."""
    generator, report, number = Generator(seed, options.features), Report(), 0
    while number < count and not report.histories["failed"]:
        with new_chain(options.demo) as chain:
            history = generator.setup(chain.reference)
            chain.extend(serialize(history) if options.serial else history)
            while number < count and not chain.failure:
                number += 1
                history = generator.history(chain.reference, number)
                if chain.extend(serialize(history) if options.serial else history, number == count):
                    report.histories["passed"] += 1
                report.count(chain.runs[-1])
        if chain.failure:
            verdict, explanation = diagnose(options, chain)
            report.histories[verdict] += 1
            report.messages.append(
                f"{verdict.upper()}: seed {seed}, history {number}"
                f" ({', '.join(sorted(generator.features))})\n{explanation}\n"
                f"repeat with: {options.command(seed, max(number, 1))}\n"
            )
    return report
