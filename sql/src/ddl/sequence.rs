//! CREATE SEQUENCE, and the sequences of `serial` and identity columns.

use std::sync::Arc;

use datafusion::common::TableReference;
use datafusion::sql::sqlparser::ast::{self, SequenceOptions};
use meridian_sql_catalog::{
    Access, OwnedBy, Property, PropertyKey, SequenceInfo, Subject, position_key, relation_oid,
    sequence_rows,
};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};

use super::schema::creation_schema;
use super::{lock_free_name, new_id, no_table, properties, temporary, transaction};
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::outcome::Outcome;
use crate::sequence_references::{following, on_sequence};
use crate::tablets::Transaction;

/// What is said of a sequence that is to be made.
#[derive(Clone, Debug)]
pub(super) struct NewSequence<'a> {
    pub(super) pg_type: PgType,
    pub(super) options: &'a [SequenceOptions],
}

impl NewSequence<'_> {
    /// The sequence, without an id.
    pub(super) fn describe(&self, schema: &str, name: &str) -> Result<SequenceInfo, SqlError> {
        let (least, greatest) = limits(self.pg_type)?;
        let (mut increment, mut cache, mut cycles) = (1, 1, false);
        let (mut min, mut max, mut start) = (None, None, None);
        for option in self.options {
            match option {
                SequenceOptions::IncrementBy(by, _) => increment = number(by)?,
                SequenceOptions::MinValue(to) => min = to.as_ref().map(number).transpose()?,
                SequenceOptions::MaxValue(to) => max = to.as_ref().map(number).transpose()?,
                SequenceOptions::StartWith(at, _) => start = Some(number(at)?),
                SequenceOptions::Cache(count) => cache = number(count)?,
                // It says whether there is a NO.
                SequenceOptions::Cycle(no) => cycles = !*no,
            }
        }
        if increment == 0 {
            return Err(invalid("INCREMENT must not be zero".to_owned()));
        }
        if cache < 1 {
            return Err(invalid(format!("CACHE ({cache}) must be greater than zero")));
        }
        let min = min.unwrap_or(if increment > 0 { 1 } else { least });
        let max = max.unwrap_or(if increment > 0 { greatest } else { -1 });
        for (value, end) in [(max, "MAXVALUE"), (min, "MINVALUE")] {
            if !(least..=greatest).contains(&value) {
                let of = self.pg_type;
                return Err(invalid(format!(
                    "{end} ({value}) is out of range for sequence data type {of}"
                )));
            }
        }
        if min >= max {
            return Err(invalid(format!("MINVALUE ({min}) must be less than MAXVALUE ({max})")));
        }
        let start = start.unwrap_or(if increment > 0 { min } else { max });
        if start < min {
            return Err(invalid(format!(
                "START value ({start}) cannot be less than MINVALUE ({min})"
            )));
        }
        if start > max {
            let message = format!("START value ({start}) cannot be greater than MAXVALUE ({max})");
            return Err(invalid(message));
        }
        Ok(SequenceInfo {
            id: 0,
            schema: schema.to_owned(),
            name: name.to_owned(),
            pg_type: self.pg_type,
            start,
            increment,
            min,
            max,
            cache,
            cycles,
            owner: None,
        })
    }
}

/// The least and the greatest value of a sequence's type.
pub(super) fn limits(pg_type: PgType) -> Result<(i64, i64), SqlError> {
    match pg_type {
        PgType::Int2 => Ok((i16::MIN.into(), i16::MAX.into())),
        PgType::Int4 => Ok((i32::MIN.into(), i32::MAX.into())),
        PgType::Int8 => Ok((i64::MIN, i64::MAX)),
        _ => Err(invalid("sequence type must be smallint, integer, or bigint".to_owned())),
    }
}

fn invalid(message: String) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

pub(super) fn number(expr: &ast::Expr) -> Result<i64, SqlError> {
    let text = expr.to_string().replace(' ', "");
    text.parse()
        .map_err(|_| SqlError::syntax(format!("{expr} is not a valid number for a sequence")))
}

pub(super) async fn create_sequence(
    context: &mut StatementContext,
    statement: &ast::Statement,
) -> Result<Outcome, SqlError> {
    let ast::Statement::CreateSequence {
        temporary,
        if_not_exists,
        name,
        data_type,
        sequence_options,
        owned_by,
    } = statement
    else {
        return Err(SqlError::internal("not a CREATE SEQUENCE"));
    };
    let done = || Ok(Outcome::Done { tag: "CREATE SEQUENCE".to_owned() });
    let txn = transaction(context)?;
    let (schema, name) =
        creation_schema(context, &*txn, &temporary::name(name, *temporary)?).await?;
    let pg_type = data_type.as_ref().map_or(Ok(PgType::Int8), PgType::column_from_sql)?;
    let new = NewSequence { pg_type, options: sequence_options };
    let mut sequence = new.describe(&schema, &name)?;
    if let Some(owner) = owned_by {
        sequence.owner = owning(context, owner)?;
    }

    if context.catalog().is_taken(&schema, &name) && *if_not_exists {
        let message = format!("relation \"{name}\" already exists, skipping");
        context.notice(Notice::new(SqlState::DUPLICATE_TABLE, message));
        return done();
    }
    sequence.id = new_id(context).await?;
    enter(context, &*txn, sequence).await?;
    done()
}

fn fold_all(name: &ast::ObjectName) -> Vec<String> {
    let parts = name.0.iter().filter_map(|part| part.as_ident());
    parts.map(fold).collect()
}

/// The column of `OWNED BY t.c`; none for `OWNED BY NONE`.
pub(super) fn owning(
    context: &StatementContext,
    owner: &ast::ObjectName,
) -> Result<Option<(u64, u32, OwnedBy)>, SqlError> {
    let parts = fold_all(owner);
    if parts == ["none"] {
        return Ok(None);
    }
    let Some((column, table)) = parts.split_last().filter(|(_, table)| !table.is_empty()) else {
        return Err(SqlError::syntax("invalid OWNED BY option")
            .hint("Specify OWNED BY table.column or OWNED BY NONE."));
    };
    let table = match table {
        [table] => TableReference::bare(table.as_str()),
        [.., schema, table] => TableReference::partial(schema.as_str(), table.as_str()),
        [] => return Err(SqlError::internal("no table")),
    };
    let scope = context.scope();
    let found = scope.table_named(&table).ok_or_else(|| no_table(&scope, &table))?;
    let position = found.position(column).ok_or_else(|| {
        let message = format!("column \"{column}\" of relation \"{}\" does not exist", found.name);
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })?;
    Ok(Some((found.id, found.columns[position].id, OwnedBy::Serial)))
}

/// Makes a sequence, which has an id, a part of the transaction.
pub(super) async fn enter(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    sequence: SequenceInfo,
) -> Result<(), SqlError> {
    let SequenceInfo { schema, name, .. } = &sequence;
    if !lock_free_name(context, txn, schema, name).await? {
        let message = format!("relation \"{name}\" already exists");
        return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
    }
    for (key, row) in sequence_rows(&sequence)? {
        txn.insert(key, row).map_err(|error| txn_error(&error))?;
    }
    match sequence.owner.filter(|(table, ..)| context.catalog().table_by_id(*table).is_some()) {
        Some((table, ..)) => {
            let access = Access::of(&context.catalog().access(&PropertyKey::access(table)).owner);
            properties::set(
                context,
                txn,
                Subject::relation(sequence.id),
                Property::Access(access),
            )?;
        }
        None => properties::own(context, txn, sequence.id)?,
    }
    context.change_catalog(|changes| changes.change_sequence(sequence.id, Some(sequence)));
    Ok(())
}

/// The default that calls a sequence, by its object id: whatever it will be called, and wherever it will be.
pub(super) fn next_of(id: u64) -> ast::Expr {
    build::call(
        "nextval",
        vec![build::cast(
            build::string(&relation_oid(id).to_string()),
            ast::DataType::Custom(vec![ast::Ident::new("regclass")].into(), Vec::new()),
        )],
    )
}

/// Writes a sequence's rows, in place of those that it had.
pub(super) fn replace(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    old: &SequenceInfo,
    new: SequenceInfo,
) -> Result<(), SqlError> {
    if (&old.schema, &old.name) != (&new.schema, &new.name) {
        let snapshot = context.catalog();
        for user in on_sequence(&snapshot, old.id) {
            super::view::enter(context, txn, Some(&user), following(&snapshot, &user, &new)?)?;
        }
    }
    for (key, _) in sequence_rows(old)? {
        txn.delete(key);
    }
    for (key, row) in sequence_rows(&new)? {
        txn.put(key, row);
    }
    context.change_catalog(|changes| changes.change_sequence(new.id, Some(new)));
    Ok(())
}

/// Takes sequences away, with how far they have come.
pub(super) fn take_away(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    sequences: &[Arc<SequenceInfo>],
) -> Result<(), SqlError> {
    for sequence in sequences {
        for (key, _) in sequence_rows(sequence)? {
            txn.delete(key);
        }
        txn.delete(position_key(sequence.id)?);
        properties::forget(context, txn, sequence.id)?;
        context.change_catalog(|changes| changes.change_sequence(sequence.id, None));
    }
    Ok(())
}
