//! ALTER SEQUENCE, and changes of a column's identity.
//!
//! Until the commit, other sessions go on with the sequence as it was.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{Expr, Ident, ObjectName, SequenceOptions, Value};
use futures::future::BoxFuture;
use meridian_sql_catalog::{OwnedBy, Property, SequenceInfo, Subject, TableInfo, position_row};
use meridian_sql_parser::statement::object::{IdentityChange, SequenceClauses};
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};

use super::alter::position;
use super::comment::Found;
use super::dependents::{Dependents, Thing};
use super::sequence::{self, NewSequence};
use super::{change_table, choose_name, new_id, properties, reference, transaction};
use crate::context::StatementContext;
use crate::tablets::sequences::Restart;

async fn locked(
    context: &StatementContext,
    kind: &str,
    name: &ObjectName,
) -> Result<Found, SqlError> {
    let found = Found::of(&context.scope(), name)?;
    found.expect(kind, name)?;
    found.lock(context, &*transaction(context)?).await?;
    Ok(found)
}

pub(super) async fn alter(
    context: &mut StatementContext,
    name: &ObjectName,
    clauses: &SequenceClauses,
) -> Result<(), SqlError> {
    let Found::Sequence(old) = locked(context, "sequence", name).await? else { return Ok(()) };
    let owner = match &clauses.owned_by {
        Some(_) if old.owner.is_some_and(|(.., kind)| kind != OwnedBy::Serial) => {
            return Err(SqlError::unsupported("cannot change ownership of identity sequence"));
        }
        Some(owner) => sequence::owning(context, owner)?,
        None => old.owner,
    };
    let pg_type = clauses.data_type.as_ref().map_or(Ok(old.pg_type), PgType::column_from_sql)?;
    change(
        context,
        &old,
        SequenceInfo { owner, ..changed(&old, pg_type, &clauses.options)? },
        clauses,
    )
    .await
}

/// A sequence with another type and more options. A limit that was its type's follows the type.
pub(super) fn changed(
    old: &SequenceInfo,
    pg_type: PgType,
    given: &[SequenceOptions],
) -> Result<SequenceInfo, SqlError> {
    let number = |value: i64| Expr::value(Value::Number(value.to_string(), false));
    let (before, now) = (sequence::limits(old.pg_type)?, sequence::limits(pg_type)?);
    let mut options = vec![
        SequenceOptions::IncrementBy(number(old.increment), true),
        SequenceOptions::MinValue(Some(number(if old.min == before.0 { now.0 } else { old.min }))),
        SequenceOptions::MaxValue(Some(number(if old.max == before.1 { now.1 } else { old.max }))),
        SequenceOptions::StartWith(number(old.start), true),
        SequenceOptions::Cache(number(old.cache)),
        SequenceOptions::Cycle(!old.cycles),
    ];
    options.extend_from_slice(given);
    let new = NewSequence { pg_type, options: &options }.describe(&old.schema, &old.name)?;
    Ok(SequenceInfo { id: old.id, owner: old.owner, ..new })
}

async fn change(
    context: &mut StatementContext,
    old: &SequenceInfo,
    new: SequenceInfo,
    clauses: &SequenceClauses,
) -> Result<(), SqlError> {
    let sequence = (old, context.catalog().sequence_generation(old.id));
    let position = if clauses.restarts {
        Some(clauses.restart_with.as_deref().map_or(Ok(new.start), sequence::number)?)
    } else if clauses.options.is_empty() && old.pg_type == new.pg_type {
        None
    } else {
        let (sequences, tablets) = (&context.resources().sequences, &**context.tablets());
        sequences.release_blocks(tablets, context.sequence_caller(), sequence).await?;
        Some(sequences.position(tablets, sequence).await?.last)
    };
    if let Some(value) = position.filter(|value| !(new.min..=new.max).contains(value)) {
        let message = match value < new.min {
            true => format!("RESTART value ({value}) cannot be less than MINVALUE ({})", new.min),
            false => {
                format!("RESTART value ({value}) cannot be greater than MAXVALUE ({})", new.max)
            }
        };
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    sequence::replace(context, &*transaction(context)?, old, new)?;
    match position {
        Some(value) if clauses.restarts => restart(context, old, value),
        Some(_) => void_blocks(context, old, context.resources().sequences.restart_of(sequence.1)),
        None => Ok(()),
    }
}

/// From the commit on, no gateway uses values that it reserved before. `restart` is the position
/// until then, if the transaction has one of its own.
fn void_blocks(
    context: &mut StatementContext,
    sequence: &SequenceInfo,
    restart: Option<Arc<Restart>>,
) -> Result<(), SqlError> {
    // It is random, so that a change that was rolled back does not share it with a later one.
    let generation = context.tablets().env().random();
    if let Some((restart, mut deferred)) = restart.zip(context.deferred()) {
        context.resources().sequences.add_restart(generation, &restart);
        deferred.restarts.push(restart);
        deferred.steps.insert("store restarts", store_restarts);
    }
    let generation = Property::sequence_generation(generation);
    properties::set(context, &*transaction(context)?, Subject::relation(sequence.id), generation)
}

/// Makes a value the next one of a sequence.
pub(super) fn restart(
    context: &mut StatementContext,
    sequence: &SequenceInfo,
    value: i64,
) -> Result<(), SqlError> {
    void_blocks(context, sequence, Some(Restart::new(sequence.id, value)))
}

/// Writes the positions of the sequences that a committing transaction has restarted.
fn store_restarts(context: &mut StatementContext) -> BoxFuture<'_, Result<(), SqlError>> {
    Box::pin(async move {
        let restarts = context.deferred().map_or_default(|own| own.restarts.clone());
        for sequence in restarts.iter().map(|restart| restart.sequence) {
            let generation = context.catalog().sequence_generation(sequence);
            if let Some(restart) = context.resources().sequences.restart_of(generation) {
                let (key, row) = position_row(sequence, *restart.position())?;
                transaction(context)?.put(key, row);
            }
        }
        Ok(())
    })
}

/// ALTER COLUMN ... ADD, SET or DROP of its identity.
pub(super) async fn identity(
    context: &mut StatementContext,
    table: &ObjectName,
    column: &Ident,
    how: &IdentityChange,
) -> Result<(), SqlError> {
    let Found::Table(table) = locked(context, "table", table).await? else { return Ok(()) };
    let (txn, snapshot, at) = (transaction(context)?, context.catalog(), position(&table, column)?);
    let (column, mut new) = (&table.columns[at], TableInfo::clone(&table));
    let owned =
        snapshot.sequence_of(table.id, column.id).filter(|(_, kind)| *kind != OwnedBy::Serial);
    let owner = |always| {
        Some((table.id, column.id, if always { OwnedBy::Always } else { OwnedBy::ByDefault }))
    };
    let refuse = |why: &str| {
        SqlError::new(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE,
            format!("column \"{}\" of relation \"{}\" {why}", column.name, table.name),
        )
    };
    match (how, owned) {
        (IdentityChange::Add(..), Some(_)) => return Err(refuse("is already an identity column")),
        (IdentityChange::Add(..), _) if column.nullable => {
            return Err(refuse("must be declared NOT NULL before identity can be added"));
        }
        (IdentityChange::Add(..), _)
            if column.default.is_some() || snapshot.generation(table.id, column.id).is_some() =>
        {
            return Err(refuse("already has a default value"));
        }
        (IdentityChange::Add(always, clauses), None) => {
            let name = match &clauses.name {
                Some(name) => reference(name)?.table().to_owned(),
                None => choose_name((&table.name, &column.name), "seq", |name| {
                    snapshot.is_taken(&table.schema, name)
                }),
            };
            let own = NewSequence { pg_type: column.pg_type, options: &clauses.options }
                .describe(&table.schema, &name)?;
            let own = SequenceInfo { id: new_id(context).await?, owner: owner(*always), ..own };
            new.columns[at].default = Some(sequence::next_of(own.id).to_string());
            sequence::enter(context, &*txn, own).await?;
        }
        (IdentityChange::Drop(true), None) => {
            context.notice(Notice::remark(
                refuse("is not an identity column, skipping").message.clone(),
            ));
            return Ok(());
        }
        (_, None) => return Err(refuse("is not an identity column")),
        (IdentityChange::Set(always, clauses), Some((old, _))) => {
            let own = SequenceInfo {
                owner: always.map_or(old.owner, owner),
                ..changed(old, old.pg_type, &clauses.options)?
            };
            change(context, old, own, clauses).await?;
        }
        (IdentityChange::Drop(_), Some((old, _))) => {
            let gone = vec![
                Thing::Sequence(Arc::clone(old)),
                Thing::Default(Arc::clone(&table), column.id),
            ];
            let dependents = Dependents::of(&context.scope(), gone);
            if !dependents.is_empty() {
                return Err(dependents.refuse());
            }
            new.columns[at].default = None;
            sequence::take_away(context, &*txn, std::slice::from_ref(old))?;
        }
    }
    change_table(context, &*txn, &table, new).await
}
