"""Differences from PostgreSQL that the generator cannot avoid."""

import re
from collections import Counter

from .model import CONFLICTS, Result, Step, Transaction

# A statement that matches a pattern can have several faults of its set, and the servers may report
# different ones.
EQUIVALENT_ERRORS = (
    ("", {"23502", "23503", "23505", "23514"}),
    (r"\bs\d\.", {"3F000", "42P01", "42704"}),
    ("^CREATE TABLE.*(nextval|REFERENCES|, e )", {"3F000", "42P01", "42P07", "42704"}),
    ("ADD COLUMN e ", {"42701", "42704"}),
    ("ON CONFLICT", {"42703", "428C9"}),
    ("FOREIGN KEY", {"3F000", "42P01", "42703", "42710", "42830"}),
    ("^(SELECT|INSERT|UPDATE|DELETE)", {"42501", "22P02", "42601", "42703", "42883", "42P10"}),
)

INDEX_BUILD = re.compile(r"CREATE (UNIQUE )?INDEX (?:IF NOT EXISTS )?(\w+)")
# An unfinished unique index refuses duplicates, but supports no foreign key or ON CONFLICT.
UNFINISHED_INDEX_ERRORS = ("23505", "42830", "42P10")


def agree(step: Step, observed: Result, expected: Result) -> bool:
    if observed.error or expected.error:
        errors = {observed.error, expected.error}
        return len(errors) == 1 or any(
            errors <= known and re.search(pattern, step.sql) for pattern, known in EQUIVALENT_ERRORS
        )
    return (observed.tag, observed.rows) == (expected.tag, expected.rows)


def skipped_rows(step: Step, observed: Result, expected: Result) -> bool:
    """Whether SKIP LOCKED has returned some of the rows of a serial run, which skips none."""
    skips = step.sql.endswith("SKIP LOCKED") and not observed.error
    return skips and Counter(observed.rows) < Counter(expected.rows)


def saw_unfinished_index(transactions: list[Transaction]) -> bool:
    """Whether a result may show that an autocommit CREATE INDEX is several transactions."""
    for build in transactions:
        event = build.events[0]
        if not (match := INDEX_BUILD.match(event.step.sql)):
            continue
        unique, name = match.groups()
        concurrent = [
            other
            for t in transactions
            if t is not build and t.is_checked and t.start < build.end and build.start < t.end
            for other in t.events
        ]
        if concurrent and event.result.error in ("42704", *CONFLICTS):
            return True
        if unique and any(other.result.error in UNFINISHED_INDEX_ERRORS for other in concurrent):
            return True
        # An index that failed has existed for a while.
        if event.result.error == "23505" and any(name in other.step.sql for other in concurrent):
            return True
    return False
