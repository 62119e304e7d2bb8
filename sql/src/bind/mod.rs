//! Binding: turns the syntax of a query or a write into a [`Bound`] statement.
//!
//! A bound statement has its names resolved, its privileges checked and its queries planned. It is
//! immutable, and valid for one catalog version, role, set of planning settings and list of parameter
//! types. Describe, EXPLAIN, forwarding and execution all work from it.
//!
//! Names and types are resolved by [`plan`](crate::plan). This module only decides which queries and
//! expressions a statement consists of.

mod arbiters;
mod binder;
pub(crate) mod copy;
pub(crate) mod defaults;
mod insert;
mod locking;
mod locking_subqueries;
mod operand;
mod privileges;
mod returning;
mod row_locks;
mod source;
mod table;
mod target;
mod triggers;
mod unbound;
mod update;
mod with;

pub(crate) use operand::{Operand, is_literal};
pub(crate) use row_locks::RowLocks;
pub(crate) use source::{Shape, Shown, Source};
pub(crate) use table::{BoundTable, Check, Reference, RowEntries, RowRules, full_match};
pub(crate) use triggers::{BoundTrigger, Operation};
pub(crate) use unbound::Unbound;

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use meridian_sql_types::SqlError;
use meridian_txn::TableMode;

use crate::expr::Routine;
use crate::plan::cache::Cached;
use crate::plan::scalar::Scalar;

/// A query or a write, ready to run.
#[derive(Debug)]
pub(crate) struct Bound {
    /// In the order in which they run. Only a statement with a WITH has several.
    pub(crate) parts: Vec<Part>,
    /// The part whose result goes to the client.
    main: usize,
    pub(crate) effects: Effects,
}

/// What running a statement involves, in all its queries, views and expressions.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) routines: Vec<Routine>,
    /// Whether it calls a routine or a function that knows the session, or takes values of a sequence.
    pub(crate) needs_session: bool,
    /// Whether a plan holds functions or system tables of the session that has bound it.
    holds_session: bool,
    /// How many scans of tables its plans have.
    pub(crate) scans: usize,
    plans: usize,
    /// The table locks to take before it runs, if the cluster has such locks.
    pub(crate) locks: BTreeMap<u64, TableMode>,
}

#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) kind: BoundKind,
    /// The slot in which later parts find its result. The main part has none.
    pub(crate) slot: Option<usize>,
    /// Its subqueries that lock rows, which run before it, and the slots of their results.
    pub(crate) subqueries: Vec<(usize, Source)>,
}

#[derive(Debug)]
pub(crate) enum BoundKind {
    Query(Box<Source>),
    Write(Box<BoundWrite>),
}

/// A write to one table.
#[derive(Debug)]
pub(crate) struct BoundWrite {
    pub(crate) table: Arc<BoundTable>,
    /// The rows that the action is applied to. Without a source, that is one row with no columns, or
    /// the rows of a COPY.
    pub(crate) source: Option<Source>,
    pub(crate) action: Action,
    /// What fires the table's triggers. It is empty if there are none, and for a schema change.
    pub(crate) operations: Vec<Operation>,
    /// A deletion has no rules.
    pub(crate) rules: Arc<RowRules>,
    pub(crate) view_check: Option<ViewCheck>,
    /// A query over the written rows.
    pub(crate) returning: Option<Source>,
    /// A written row has the table's columns, and then those of FROM or USING that RETURNING can name.
    pub(crate) written: SchemaRef,
}

/// The values of some columns, by their positions.
pub(crate) type Assignments = Vec<(usize, Operand)>;

#[derive(Debug)]
pub(crate) enum Action {
    Insert(Insertion),
    /// The source gives the written row with its old values, and then the computed new values.
    Update {
        assignments: Assignments,
        is_joined: bool,
    },
    /// The source gives the written row, or only its primary key.
    Delete {
        reads_keys: bool,
        is_joined: bool,
        is_truncate: bool,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Insertion {
    /// The rows that each row of the source proposes.
    pub(crate) rows: Vec<Assignments>,
    /// The columns that they omit.
    pub(crate) defaults: Assignments,
    /// The WHERE of a COPY.
    pub(crate) filter: Option<Arc<Scalar>>,
    pub(crate) on_conflict: Option<OnConflict>,
}

#[derive(Debug)]
pub(crate) struct OnConflict {
    pub(crate) arbiters: Vec<Arbiter>,
    /// SET and WHERE of DO UPDATE, over the existing row followed by the proposed one.
    pub(crate) update: Option<(Assignments, Option<Arc<Scalar>>)>,
}

/// A unique key whose conflicts ON CONFLICT handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arbiter {
    PrimaryKey,
    Index(u64),
}

/// WITH CHECK OPTION.
#[derive(Debug)]
pub(crate) struct ViewCheck {
    /// A query over the written rows, with one boolean for each view.
    pub(crate) conditions: Source,
    pub(crate) views: Vec<String>,
}

impl BoundWrite {
    /// Whether it looks up keys without locks below SERIALIZABLE. DO NOTHING does so for all conflicts.
    /// DO UPDATE and foreign keys do so for index entries, in order to lock their rows first.
    fn looks_up_in_snapshot(&self) -> bool {
        let Action::Insert(insertion) = &self.action else { return false };
        let looks_up = |clause: &OnConflict| {
            clause.update.is_none() || clause.arbiters.iter().any(|it| *it != Arbiter::PrimaryKey)
        };
        insertion.on_conflict.as_ref().is_some_and(looks_up)
            || self.table.references.iter().any(|it| it.relation.index.is_some())
    }
}

impl Bound {
    pub(crate) fn main(&self) -> &BoundKind {
        &self.parts[self.main].kind
    }

    /// Whether it scans a table, looks up keys in its snapshot, or calls a function that might.
    pub(crate) fn may_read(&self) -> bool {
        self.effects.scans > 0
            || self.writes().any(BoundWrite::looks_up_in_snapshot)
            || self.writes().any(|it| it.triggers().next().is_some())
            || self.effects.routines.iter().any(|it| it.is_function())
    }

    pub(crate) fn writes(&self) -> impl Iterator<Item = &BoundWrite> {
        self.parts.iter().filter_map(|part| match &part.kind {
            BoundKind::Write(write) => Some(write.as_ref()),
            BoundKind::Query(_) => None,
        })
    }

    /// See [`Part::subqueries`].
    pub(crate) fn subqueries(&self) -> &[(usize, Source)] {
        &self.parts[self.main].subqueries
    }

    /// The query of a statement that writes nothing.
    pub(crate) fn query(&self) -> Result<&Source, SqlError> {
        match self.main() {
            BoundKind::Query(query) if self.parts.len() == 1 => Ok(query),
            _ => Err(SqlError::unsupported("a statement that writes is not supported here")),
        }
    }
}

impl BoundKind {
    /// The query that computes its result, if it has one.
    pub(crate) fn result(&self) -> Option<&Source> {
        match self {
            Self::Query(query) => Some(query),
            Self::Write(write) => write.returning.as_ref(),
        }
    }

    /// The query that finds its rows, if it has one.
    pub(crate) fn source(&self) -> Option<&Source> {
        match self {
            Self::Query(query) => Some(query),
            Self::Write(write) => write.source.as_ref(),
        }
    }
}

impl Cached for Bound {
    fn is_reusable(&self) -> bool {
        !self.effects.holds_session
    }

    fn is_costly(&self) -> bool {
        self.effects.plans > 0
    }
}
