"""The table of results, in Markdown."""

from dataclasses import dataclass
from statistics import median

BASELINES = ("PostgreSQL", "etcd")


@dataclass(frozen=True)
class Sample:
    """One run of one row on one system."""

    per_second: float
    p99_ms: float | None
    cpu_ms: float
    memory_bytes: int
    client_cpu_ms: float


def _figure(value: float) -> str:
    """Two significant digits, because the rounds commonly differ by a tenth or more."""
    rounded = float(f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 10 else f"{value:#.2g}"


def table(results: dict[str, dict[str, list[Sample]]]) -> str:
    """Medians by row and system. The spread is the range of the rounds, relative to the median."""
    lines = [
        "| workload | system | per second | spread | ratio | p99 ms | CPU ms | peak MB |",
        "|---|---|--:|--:|--:|--:|--:|--:|",
    ]
    for row, systems in results.items():
        rates = {name: [it.per_second for it in samples] for name, samples in systems.items()}
        baseline = next((median(rates[name]) for name in BASELINES if name in rates), 0.0)
        names = sorted(systems, key=lambda name: name not in BASELINES)
        for name in names:
            samples, rate = systems[name], median(rates[name])
            tails = [it.p99_ms for it in samples if it.p99_ms is not None]
            cells = [
                row if name == names[0] else "",
                name,
                _figure(rate),
                f"{(max(rates[name]) - min(rates[name])) / rate:.0%}" if rate else "",
                f"**{_figure(rate / baseline)}**" if baseline and name not in BASELINES else "",
                _figure(median(tails)) if tails else "",
                _figure(median(it.cpu_ms for it in samples)),
                f"{max(it.memory_bytes for it in samples) / 1e6:,.0f}",
            ]
            lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines)


def series(samples: list[Sample]) -> str:
    """Consecutive runs on one cluster. The client's CPU time shows the machine's own drift."""
    lines = ["| run | per second | CPU ms | client CPU ms | peak MB |", "|--:|--:|--:|--:|--:|"]
    for number, it in enumerate(samples, 1):
        times = f"{it.cpu_ms:.3g} | {it.client_cpu_ms:.3g}"
        lines.append(f"| {number} | {it.per_second:,.0f} | {times} | {it.memory_bytes / 1e6:.0f} |")
    return "\n".join(lines)


def old_against_young(old: Sample, young: Sample) -> str:
    """Two runs that shared the machine, so that its speed cancels out."""
    return (
        "A later run, at the same time as the second run of another cluster: "
        f"{old.per_second:,.0f} against {young.per_second:,.0f} per second "
        f"({old.per_second / young.per_second:.0%}), "
        f"and {old.cpu_ms:.3g} against {young.cpu_ms:.3g} ms of CPU time."
    )
