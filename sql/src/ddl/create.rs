//! CREATE TABLE: roots, and tables interleaved in another.

use datafusion::common::TableReference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{
    CatalogSnapshot, Interleaved, OnDelete, OwnedBy, SequenceInfo, TableInfo, codec, store,
};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::{
    DirectoryRow, Mode, Mutation, PlacementChange, TxnError, directory_key, directory_put,
    new_table,
};

use super::alter::current;
use super::columns::{Contents, check_defaults, columns};
use super::options::TableOptions;
use super::schema::creation_schema;
use super::sequence::{self, NewSequence};
use super::{
    change_table, checks, choose_name, column_type, constraints, foreign_keys, index, like,
    lock_free_name, lock_rows, new_id, properties, temporary, transaction,
};
use crate::context::StatementContext;
use crate::error_mapping::txn_error;
use crate::outcome::Outcome;
use crate::plan::Scope;
use crate::tablets::Transaction;

/// A table is interleaved in at most so many others: what recurses over them stays shallow.
const MAX_LEVELS: usize = 16;

/// Where the rows of a new table go.
pub(super) enum Place {
    /// Into tablets of its own.
    Root(PlacementChange),
    /// Below the rows of another table.
    Below(TableReference, OnDelete),
}

impl Place {
    pub(super) fn below(parent: &TableInfo, on_delete: OnDelete) -> Self {
        Self::Below(
            TableReference::partial(parent.schema.as_str(), parent.name.as_str()),
            on_delete,
        )
    }

    /// Gives a new table its id and its root.
    pub(super) async fn assign(
        &self,
        context: &mut StatementContext,
        txn: &dyn Transaction,
        table: &mut TableInfo,
    ) -> Result<(), SqlError> {
        match self {
            Self::Root(placement) => create_root(context, txn, table, placement).await,
            Self::Below(parent, on_delete) => {
                create_below(context, txn, table, (parent, *on_delete)).await
            }
        }
    }

    /// The placement for the indexes of the table that has this place.
    pub(super) async fn of_indexes(
        &self,
        context: &StatementContext,
        table: u64,
    ) -> Result<PlacementChange, SqlError> {
        match self {
            Self::Root(placement) => Ok(placement.clone()),
            Self::Below(..) => index::placement(context, &*current(context, table)?).await,
        }
    }
}

pub(super) async fn create_table(
    context: &mut StatementContext,
    create: &ast::CreateTable,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "CREATE TABLE".to_owned() });
    refuse_options(create)?;
    let place = place(create)?;
    let txn = transaction(context)?;
    let (create, sources) = like::expand(context, create).await?;
    let create = create.as_ref();
    let (schema, name) =
        creation_schema(context, &*txn, &temporary::name(&create.name, create.temporary)?).await?;
    let scope = context.scope();
    let Contents { mut columns, primary_key, key_name, unique, sequences } =
        columns(&scope, create)?;
    check_defaults(&scope, &mut columns)?;
    let (version, root, interleaved) = (1, 0, None);
    let checks = Vec::new();
    let mut table = TableInfo {
        id: 0,
        schema,
        name,
        version,
        root,
        interleaved,
        columns,
        primary_key,
        checks,
        foreign_keys: Vec::new(),
        index: None,
    };
    table.checks = checks::checks(&scope, create, &table)?;
    drop(scope);
    let sequences = own_sequences(context, &mut table, &sequences).await?;
    if !lock_free_name(context, &*txn, &table.schema, &table.name).await? {
        if create.if_not_exists {
            let message = format!("relation \"{}\" already exists, skipping", table.name);
            context.notice(Notice::new(SqlState::DUPLICATE_TABLE, message));
            return done();
        }
        return Err(duplicate_relation(&table));
    }
    // Waiting for a parent comes before the first write, so that the statement can be planned again.
    for new in foreign_keys::all(create) {
        foreign_keys::lock_parent(context, &*txn, &new, &table).await?;
    }
    place.assign(context, &*txn, &mut table).await?;
    refer(context, &*txn, create, &mut table).await?;
    for (key, row) in store::rows(&table)? {
        txn.insert(key, row).map_err(|error| txn_error(&error))?;
    }
    context.change_catalog(|changes| changes.create(table.clone()));
    properties::own(context, &*txn, table.id)?;
    constraints::name_primary_key(context, &table, key_name)?;
    column_type::record(context, &table, &create.columns).await?;
    temporary::on_commit(context, &table, create.on_commit)?;
    let placement = place.of_indexes(context, table.id).await?;
    for new in &unique {
        index::enter(context, &*txn, &table, new, &placement, true).await?;
    }
    for source in &sources {
        source.finish(context, &table, &placement).await?;
    }
    refer_to_itself(context, &*txn, create, &table).await?;
    for mut sequence in sequences {
        sequence.owner = sequence.owner.map(|(_, column, kind)| (table.id, column, kind));
        sequence::enter(context, &*txn, sequence).await?;
    }
    done()
}

/// The sequences of a new table's columns, whose defaults call them.
async fn own_sequences(
    context: &StatementContext,
    table: &mut TableInfo,
    new: &[(usize, OwnedBy, NewSequence<'_>)],
) -> Result<Vec<SequenceInfo>, SqlError> {
    let (snapshot, mut all) = (context.catalog(), Vec::<SequenceInfo>::new());
    for (position, kind, new) in new {
        let column = &mut table.columns[*position];
        let is_taken = |name: &str| {
            snapshot.is_taken(&table.schema, name) || all.iter().any(|other| other.name == name)
        };
        let name = choose_name((&table.name, &column.name), "seq", is_taken);
        let mut sequence = new.describe(&table.schema, &name)?;
        sequence.id = new_id(context).await?;
        sequence.owner = Some((table.id, column.id, *kind));
        column.default = Some(sequence::next_of(sequence.id).to_string());
        all.push(sequence);
    }
    Ok(all)
}

/// Adds the foreign keys that refer to other tables, whose catalog rows are locked.
async fn refer(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    create: &ast::CreateTable,
    table: &mut TableInfo,
) -> Result<(), SqlError> {
    for new in foreign_keys::all(create) {
        let parent = new.parent(&context.scope(), table)?;
        if let Some(parent) = parent {
            new.add(context, table, &parent)?;
            change_table(context, txn, &parent, TableInfo::clone(&parent)).await?;
        }
    }
    Ok(())
}

/// Adds the foreign keys of a new table to itself, once its own keys are there.
async fn refer_to_itself(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    create: &ast::CreateTable,
    table: &TableInfo,
) -> Result<(), SqlError> {
    let mut new = table.clone();
    for reference in foreign_keys::all(create) {
        let scope = context.scope();
        if reference.parent(&scope, table)?.is_none() {
            reference.add(context, &mut new, table)?;
        }
    }
    if new == *table { Ok(()) } else { change_table(context, txn, table, new).await }
}

/// What the statement says of the place of the table's rows.
fn place(create: &ast::CreateTable) -> Result<Place, SqlError> {
    let options = match &create.table_options {
        ast::CreateTableOptions::With(options) => TableOptions::read(options)?,
        _ => TableOptions::default(),
    };
    let invalid = |message: String| SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message);
    match (options.parent, options.on_delete) {
        (None, Some(_)) => Err(invalid("ON DELETE needs a parent".to_owned())
            .hint("Name the parent table with INTERLEAVE IN PARENT or interleave_in_parent.")),
        (None, None) => Ok(Place::Root(options.placement)),
        (Some(parent), on_delete) => match options.placed.first() {
            Some(option) => {
                let message = format!("option \"{option}\" of a table that is interleaved");
                Err(invalid(message)
                    .detail("Its rows are stored with those of its parent.")
                    .hint(format!("Set \"{option}\" on the root table.")))
            }
            None => Ok(Place::Below(parent, on_delete.unwrap_or_default())),
        },
    }
}

pub(super) fn duplicate_relation(table: &TableInfo) -> SqlError {
    let message = format!("relation \"{}\" already exists", table.name);
    SqlError::new(SqlState::DUPLICATE_TABLE, message)
}

/// Makes the first tablet of a table with tablets of its own, which the commit enters into the directory.
pub(super) async fn create_root(
    context: &StatementContext,
    txn: &dyn Transaction,
    table: &mut TableInfo,
    placement: &PlacementChange,
) -> Result<(), SqlError> {
    let planned =
        context.tablets().plan_tablet_for(txn.age(), codec::root_key(table), placement.clone());
    let tablet = planned.await.map_err(|error| txn_error(&error))?;
    if context.has_leaders() {
        let key = vec![directory_key(tablet.id)];
        let planned = txn.get(key, Mode::Update, context.lock_wait()).await;
        let row = planned.map_err(|error| txn_error(&error))?.into_iter().flatten().next();
        let row = row.map(|row| DirectoryRow::decode(&row.value)).transpose();
        if matches!(row.map_err(|error| txn_error(&error))?, None | Some(DirectoryRow::Gone { .. }))
        {
            // This statement stalled for so long that the unlocked tablet was removed.
            return Err(txn_error(&TxnError::Conflict));
        }
    }
    if let Mutation::Put { key, value } = directory_put(&tablet).map_err(|e| txn_error(&e))? {
        txn.put(key, value);
    }
    table.id = new_table(tablet.id);
    table.root = table.id;
    Ok(())
}

/// Places a table below another.
async fn create_below(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    table: &mut TableInfo,
    (parent, on_delete): (&TableReference, OnDelete),
) -> Result<(), SqlError> {
    let scope = context.scope();
    let parent = parent_table(&scope, parent)?;
    temporary::check_reference(table, &parent)?;
    let above = below(&scope.snapshot, table, &parent, on_delete)?;
    lock_rows(context, txn, &above).await?;
    table.id = new_id(context).await?;
    Ok(())
}

/// The table to be interleaved in.
pub(super) fn parent_table(scope: &Scope, name: &TableReference) -> Result<TableInfo, SqlError> {
    let wrong_kind = |what: &str| {
        let message = format!("\"{}\" is {what}", name.table());
        SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
            .detail("Only user tables can be parents of interleaved tables.")
    };
    match scope.table_named(name) {
        Some(table) if table.is_system() => Err(wrong_kind("a table of the catalog")),
        Some(table) => {
            scope.require_owner(table.id, ("table", &table.name)).map(|()| TableInfo::clone(&table))
        }
        // Says that it doesn't exist, if so.
        None => scope.resolve(name).and_then(|_| Err(wrong_kind("not a table"))),
    }
}

/// Places a table below another, if their keys fit; all tables that are above it then.
pub(super) fn below(
    snapshot: &CatalogSnapshot,
    table: &mut TableInfo,
    parent: &TableInfo,
    on_delete: OnDelete,
) -> Result<Vec<TableInfo>, SqlError> {
    let mut above = vec![parent.clone()];
    above.extend(snapshot.ancestors(parent).map(|ancestor| TableInfo::clone(ancestor)));
    if above.len() > MAX_LEVELS {
        let message = format!("tables can be interleaved at most {MAX_LEVELS} levels deep");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    check_key(table, parent)?;
    table.root = parent.root;
    table.interleaved = Some(Interleaved {
        parent: parent.id,
        on_delete,
        parent_key: parent.primary_key.len(),
        root_key: parent.root_key_columns(),
    });
    Ok(above)
}

/// The key must begin with the parent's: as many columns, of the same types. Their names may
/// differ, as those of a foreign key may: a key's place is what counts, and the tables of TPC-C have
/// a name of their own for each column. The types may not, not even in their length or scale, which
/// Spanner demands as well: a value that one of the columns can't hold would have no row above it.
fn check_key(table: &TableInfo, parent: &TableInfo) -> Result<(), SqlError> {
    let refuse = |detail: String| {
        let columns: Vec<_> =
            parent.key_columns().map(|c| format!("{} {}", c.name, c.pg_type)).collect();
        let message = format!(
            "the primary key of \"{}\" must begin with that of its parent \"{}\"",
            table.name, parent.name
        );
        Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message).detail(detail).hint(
            format!(
                "The parent's key is ({}). Begin the key with columns of the same types.",
                columns.join(", ")
            ),
        ))
    };
    for one in [parent, table] {
        if one.index.is_none() && one.shown() < one.columns.len() {
            return refuse(format!("\"{}\" has no primary key.", one.name));
        }
    }
    let (own, wanted) = (table.primary_key.len(), parent.primary_key.len());
    if own < wanted {
        return refuse(format!("Its key has {own} of the {wanted} columns."));
    }
    for (place, (own, wanted)) in table.key_columns().zip(parent.key_columns()).enumerate() {
        if own.pg_type != wanted.pg_type {
            return refuse(format!(
                "Column {} of its key is \"{}\" of type {}; the parent's is \"{}\" of type {}.",
                place + 1,
                own.name,
                own.pg_type,
                wanted.name,
                wanted.pg_type
            ));
        }
    }
    Ok(())
}

fn refuse_options(create: &ast::CreateTable) -> Result<(), SqlError> {
    use ast::CreateTableOptions::{None as Nothing, With};
    let other_options = !matches!(create.table_options, Nothing | With(_));
    let unsupported = [
        (create.query.is_some(), "CREATE TABLE AS"),
        (create.like.is_some() || create.clone.is_some(), "LIKE outside of the column list"),
        (create.transient || create.volatile, "this table option"),
        (create.or_replace, "CREATE OR REPLACE TABLE"),
        (create.external, "an external table"),
        (create.inherits.is_some(), "INHERITS"),
        (create.partition_by.is_some() || create.partition_of.is_some(), "PARTITION BY"),
        (other_options, "this table option"),
        (create.comment.is_some() || create.strict || create.without_rowid, "this table option"),
        (create.order_by.is_some() || create.cluster_by.is_some(), "this table option"),
    ];
    match unsupported.iter().find(|(there, _)| *there) {
        Some((_, feature)) => Err(SqlError::unsupported(format!("{feature} is not supported"))),
        None => Ok(()),
    }
}
