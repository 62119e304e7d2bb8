//! The pairs of transactions that race, and their results in a serial execution.
//!
//! In the SQL, `@` stands for a prefix that is unique to the round.

use Rejection::{AfterOther, BeforeOther, Never};

/// When a serial execution rejects a transaction, and with which SQLSTATE.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rejection {
    Never,
    /// If the other transaction has committed.
    AfterOther(&'static str),
    /// Unless the other transaction has committed.
    BeforeOther(&'static str),
}

impl Rejection {
    pub fn has_sqlstate(self, sqlstate: &str) -> bool {
        matches!(self, Self::AfterOther(own) | Self::BeforeOther(own) if own == sqlstate)
    }

    pub fn applies(self, other_has_committed: bool) -> bool {
        match self {
            Self::Never => false,
            Self::AfterOther(_) => other_has_committed,
            Self::BeforeOther(_) => !other_has_committed,
        }
    }
}

/// One of the two transactions of a scenario.
#[derive(Clone, Copy, Debug)]
pub(super) struct Action {
    pub sql: &'static str,
    pub rejection: Rejection,
    /// Statements that do not affect the result. A transaction block may end with one of them.
    pub endings: &'static [&'static str],
    /// Whether this is an online index build, which enforces uniqueness while it runs, even if it
    /// then fails.
    pub is_online: bool,
}

const fn action(sql: &'static str, rejection: Rejection) -> Action {
    Action { sql, rejection, endings: &[], is_online: false }
}

/// How the two actions of a round are arranged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    /// The index of the action that starts first.
    pub first: usize,
    /// Whether its transaction stays open while the other action runs.
    pub overlaps: bool,
}

/// Two transactions on the same objects.
#[derive(Debug)]
pub(super) struct Scenario {
    pub name: &'static str,
    pub setup: &'static str,
    pub actions: [Action; 2],
    /// The order that is most likely to expose an outdated catalog. Most rounds use it.
    pub critical: Order,
    /// A query that returns 1 if `actions[0]` has committed, and otherwise 0.
    pub probe: &'static str,
}

/// The table has no primary key, so that an INSERT reads nothing.
const KEYLESS_TABLE: &str = "CREATE TABLE @t (k int, v int); INSERT INTO @t VALUES (1, 5)";
const COUNT_NEGATIVE: &str = "SELECT count(*) FROM @t WHERE v < 0";
const COUNT_DEPENDENTS: &str = "SELECT count(to_regclass('@dependent'))";

const fn insert_negative(rejection: Rejection) -> Action {
    let endings = &["ALTER TABLE @t ADD COLUMN note text", "CREATE VIEW @v AS SELECT k FROM @t"];
    Action { endings, ..action("INSERT INTO @t VALUES (1, -5)", rejection) }
}

/// Writes against changes of constraints.
pub(super) const CONSTRAINTS: &[Scenario] = &[
    Scenario {
        name: "INSERT and ADD CHECK",
        setup: KEYLESS_TABLE,
        actions: [
            insert_negative(AfterOther("23514")),
            action("ALTER TABLE @t ADD CHECK (v > 0)", AfterOther("23514")),
        ],
        critical: Order { first: 0, overlaps: true },
        probe: COUNT_NEGATIVE,
    },
    Scenario {
        name: "INSERT and CREATE UNIQUE INDEX",
        setup: KEYLESS_TABLE,
        actions: [
            insert_negative(AfterOther("23505")),
            Action {
                is_online: true,
                ..action("CREATE UNIQUE INDEX ON @t (k)", AfterOther("23505"))
            },
        ],
        critical: Order { first: 0, overlaps: true },
        probe: COUNT_NEGATIVE,
    },
    Scenario {
        name: "INSERT and DROP CONSTRAINT",
        setup: "CREATE TABLE @t (k int PRIMARY KEY, v int CONSTRAINT positive CHECK (v > 0))",
        actions: [
            insert_negative(BeforeOther("23514")),
            action("ALTER TABLE @t DROP CONSTRAINT positive", Never),
        ],
        critical: Order { first: 1, overlaps: false },
        probe: COUNT_NEGATIVE,
    },
    Scenario {
        name: "TRUNCATE and a new foreign key",
        setup: "CREATE TABLE @t (k int PRIMARY KEY); INSERT INTO @t VALUES (1)",
        actions: [
            action("TRUNCATE @t", AfterOther("0A000")),
            action(
                "CREATE TABLE @child (k int PRIMARY KEY REFERENCES @t); \
                 INSERT INTO @child VALUES (1)",
                AfterOther("23503"),
            ),
        ],
        critical: Order { first: 1, overlaps: false },
        probe: "SELECT 1 - count(*) FROM @t",
    },
    Scenario {
        name: "a reused table name and TRUNCATE CASCADE",
        setup: "CREATE TABLE @t (k int PRIMARY KEY); \
                CREATE TABLE @child (k int PRIMARY KEY REFERENCES @t)",
        actions: [
            action(
                "ALTER TABLE @child RENAME TO @renamed; CREATE TABLE @child (k int); \
                 INSERT INTO @child VALUES (1)",
                Never,
            ),
            action("TRUNCATE @t CASCADE", Never),
        ],
        critical: Order { first: 0, overlaps: false },
        probe: "SELECT count(*) FROM @child",
    },
];

/// Schema changes that depend on the part of the catalog that the other one changes.
pub(super) const DEPENDENCIES: &[Scenario] = &[
    Scenario {
        name: "a new table and DROP SCHEMA",
        setup: "CREATE SCHEMA @s",
        actions: [
            action("CREATE TABLE @s.dependent (k int)", AfterOther("3F000")),
            action("DROP SCHEMA @s", AfterOther("2BP01")),
        ],
        critical: Order { first: 0, overlaps: true },
        probe: "SELECT count(to_regclass('@s.dependent'))",
    },
    Scenario {
        name: "a new column and DROP TYPE",
        setup: "CREATE TYPE @e AS ENUM ('a')",
        actions: [
            action("CREATE TABLE @dependent (v @e)", AfterOther("42704")),
            action("DROP TYPE @e", AfterOther("2BP01")),
        ],
        critical: Order { first: 1, overlaps: true },
        probe: COUNT_DEPENDENTS,
    },
    Scenario {
        name: "a new default and DROP SEQUENCE",
        setup: "CREATE SEQUENCE @q",
        actions: [
            action("CREATE TABLE @dependent (k int DEFAULT nextval('@q'))", AfterOther("42P01")),
            action("DROP SEQUENCE @q", AfterOther("2BP01")),
        ],
        critical: Order { first: 0, overlaps: true },
        probe: COUNT_DEPENDENTS,
    },
    Scenario {
        name: "setval and a change of the sequence",
        setup: "CREATE SEQUENCE @q; CREATE TABLE @t (k bigint); SELECT nextval('@q')",
        actions: [
            action(
                "SELECT setval('@q', 1, false); \
                 INSERT INTO @t SELECT nextval('@q') FROM generate_series(1, 20)",
                Never,
            ),
            action("ALTER SEQUENCE @q MAXVALUE 100000", Never),
        ],
        critical: Order { first: 0, overlaps: false },
        // It returns 2 if the sequence would repeat a value.
        probe: "SELECT CASE WHEN max(k) IS NULL THEN 0 \
                WHEN max(k) <= (SELECT last_value FROM @q) THEN 1 ELSE 2 END FROM @t",
    },
    Scenario {
        name: "a new view and DROP TABLE",
        setup: "CREATE TABLE @t (k int)",
        actions: [
            action("CREATE VIEW @dependent AS SELECT k FROM @t", AfterOther("42P01")),
            action("DROP TABLE @t", AfterOther("2BP01")),
        ],
        critical: Order { first: 1, overlaps: true },
        probe: COUNT_DEPENDENTS,
    },
    Scenario {
        name: "REVOKE and a table rewrite",
        setup: "CREATE ROLE @r; CREATE TABLE @t (k int PRIMARY KEY, v int); \
                INSERT INTO @t VALUES (1, 5); GRANT SELECT ON @t TO @r",
        actions: [
            action("REVOKE SELECT ON @t FROM @r", Never),
            action("ALTER TABLE @t ALTER v TYPE text", Never),
        ],
        critical: Order { first: 1, overlaps: true },
        probe: "SELECT CASE WHEN has_table_privilege('@r', '@t', 'SELECT') THEN 0 ELSE 1 END \
                FROM @t",
    },
];
