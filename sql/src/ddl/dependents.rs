//! Finds the dependents of dropped objects. CASCADE drops them too; otherwise they prevent the
//! drop.
//!
//! They are found and reported in PostgreSQL's order (`dependency.c`): newest first, each after its
//! own dependents, and the whole list reversed.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::lookup::{functions_in, types_in};
use meridian_sql_catalog::{
    CatalogSnapshot, FunctionInfo, PUBLIC, ProcedureInfo, SequenceInfo, TableInfo, TriggerInfo,
    TypeInfo, ViewInfo, relation_oid,
};
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};

use super::foreign_keys::rests_on;
use super::stored_text::{mentions, of_index};
use super::trigger::using_column;
use crate::bind::defaults::next_of;
use crate::plan::Scope;
use crate::sequence_references;

/// Something that others may depend on.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Thing {
    Schema(String),
    Table(Arc<TableInfo>),
    /// A column of a table, by its id.
    Column(Arc<TableInfo>, u32),
    /// A FOREIGN KEY or CHECK constraint of a table, by its name.
    Key(Arc<TableInfo>, String),
    /// The default of a column of a table.
    Default(Arc<TableInfo>, u32),
    View(Arc<ViewInfo>),
    Sequence(Arc<SequenceInfo>),
    Type(TypeInfo),
    Function(FunctionInfo),
    Procedure(Arc<ProcedureInfo>),
    Trigger(Arc<TableInfo>, TriggerInfo),
}

/// What is to go, and what depends on it.
#[derive(Debug)]
pub(super) struct Dependents {
    named: Vec<Thing>,
    /// What the first of it is for people.
    first: String,
    /// What depends on that, and how.
    others: Vec<(Thing, [String; 2])>,
}

impl Thing {
    /// The relation that it is or belongs to, and a number for which part of it.
    fn id(&self) -> (u64, u32) {
        match self {
            Self::Schema(_) => (0, 0),
            Self::Type(own) => (own.id, 0),
            Self::Function(own) => (own.routine.id, 0),
            Self::Procedure(own) => (own.id, 0),
            Self::Trigger(_, own) => (own.id, 0),
            Self::Table(table) => (table.id, 0),
            Self::Column(table, id) => (table.id, *id),
            Self::Key(table, name) => {
                let keys = table.foreign_keys.iter().map(|key| &key.name);
                let place = keys
                    .chain(table.checks.iter().map(|check| &check.name))
                    .position(|own| own == name);
                (table.id, u32::MAX / 2 - u32::try_from(place.unwrap_or(0)).unwrap_or_default())
            }
            Self::Default(table, id) => (table.id, u32::MAX / 2 + id % (u32::MAX / 2)),
            Self::View(view) => (view.id, 0),
            Self::Sequence(sequence) => (sequence.id, 0),
        }
    }

    fn describe(&self, scope: &Scope) -> String {
        let table =
            |table: &TableInfo| format!("table {}", scope.shown_name(&table.schema, &table.name));
        let column = |table: &TableInfo, id: u32| {
            let name = table.positions_of(&[id]).next().map(|at| table.columns[at].name.clone());
            name.unwrap_or_default()
        };
        match self {
            Self::Schema(name) => format!("schema {name}"),
            Self::Type(own) => format!("type {}", own.name),
            Self::Function(own) => format!("function {}", own.routine.signature()),
            Self::Procedure(own) => format!("function {}", own.signature()),
            Self::Table(own) if own.index.is_some() => {
                format!("index {}", scope.shown_name(&own.schema, &own.name))
            }
            Self::Table(own) => table(own),
            Self::Trigger(on, own) => format!("trigger {} on {}", own.name, table(on)),
            Self::Column(own, id) => format!("column {} of {}", column(own, *id), table(own)),
            Self::Key(own, name) => format!("constraint {name} on {}", table(own)),
            Self::Default(own, id) => {
                format!("default value for column {} of {}", column(own, *id), table(own))
            }
            Self::View(view) => format!("view {}", scope.shown_name(&view.schema, &view.name)),
            Self::Sequence(own) => format!("sequence {}", scope.shown_name(&own.schema, &own.name)),
        }
    }

    /// The table that takes it along when it goes.
    fn owner(&self) -> Option<u64> {
        match self {
            Self::Key(table, _)
            | Self::Default(table, _)
            | Self::Column(table, _)
            | Self::Trigger(table, _) => Some(table.id),
            Self::Table(index) => index.index.map(|index| index.table),
            Self::Sequence(sequence) => sequence.owner.map(|(table, ..)| table),
            _ => None,
        }
    }

    /// What depends on it right away.
    fn dependents(&self, scope: &Scope) -> Vec<Self> {
        let snapshot = &scope.snapshot;
        let views =
            |relation, column| snapshot.views_using(relation, column).into_iter().map(Self::View);
        let keys = |table: u64| {
            let keys = snapshot.references_to(table);
            keys.map(|(other, key)| (Self::Key(Arc::clone(other), key.name.clone()), key))
        };
        match self {
            Self::Schema(name) => {
                let name = name.clone();
                snapshot.search(move |all| in_schema(all, &name))
            }
            Self::Table(table) => {
                let children = snapshot.children(table.id).cloned().map(Self::Table);
                let sequences = snapshot.owned_sequences(table.id);
                let defaults = sequences.flat_map(|own| users_of_sequence(scope, own));
                let keys = keys(table.id).map(|(key, _)| key);
                let functions =
                    snapshot.functions_returning(table.id).into_iter().map(Self::Function);
                children
                    .chain(keys)
                    .chain(views(table.id, None))
                    .chain(defaults)
                    .chain(functions)
                    .collect()
            }
            Self::Column(table, id) => {
                let gone: Vec<_> = indexes_with(snapshot, table, *id).cloned().collect();
                let keys = keys(table.id).filter(|(_, key)| {
                    key.parent_columns.contains(id) || rests_on(snapshot, key, &gone)
                });
                let generated = snapshot
                    .generated(table.id)
                    .filter(|(_, text)| mentions_column(snapshot, text, table, *id));
                let generated = generated.map(|(id, _)| Self::Column(Arc::clone(table), id));
                let own_default = Self::Default(Arc::clone(table), *id).id();
                let defaults = sequences_of(snapshot, table.id, *id)
                    .flat_map(|own| users_of_sequence(scope, own));
                keys.map(|(key, _)| key)
                    .chain(defaults.filter(|default| default.id() != own_default))
                    .chain(views(table.id, Some(*id)))
                    .chain(generated)
                    .chain(
                        using_column(snapshot, table, *id)
                            .into_iter()
                            .map(|it| Self::Trigger(Arc::clone(table), it)),
                    )
                    .collect()
            }
            Self::View(view) => views(view.id, None).collect(),
            Self::Sequence(sequence) => users_of_sequence(scope, sequence),
            &Self::Type(TypeInfo { id, .. }) => snapshot.search(move |all| users_of_type(all, id)),
            Self::Function(own) => {
                let own = own.clone();
                snapshot.search(move |all| {
                    let triggers = triggers_where(all, |it| it.function == own.routine.id);
                    views_calling(all, &own).cloned().map(Self::View).chain(triggers).collect()
                })
            }
            Self::Key(..) | Self::Default(..) | Self::Procedure(_) | Self::Trigger(..) => {
                Vec::new()
            }
        }
    }
}

/// The objects of a schema.
pub(super) fn in_schema(snapshot: &CatalogSnapshot, name: &str) -> Vec<Thing> {
    let (id, (tables, sequences, views)) = (snapshot.schema(name), snapshot.relations_in(name));
    let mut all: Vec<_> = tables.into_iter().map(Thing::Table).collect();
    all.extend(views.into_iter().map(Thing::View));
    all.extend(sequences.into_iter().map(Thing::Sequence));
    all.extend(snapshot.types().filter(|it| Some(it.schema) == id).cloned().map(Thing::Type));
    all.extend(
        snapshot.functions().filter(|it| Some(it.schema) == id).cloned().map(Thing::Function),
    );
    all.extend(
        snapshot.procedures().values().filter(|_| name == PUBLIC).cloned().map(Thing::Procedure),
    );
    all
}

/// The sequences that a column owns.
pub(super) fn sequences_of(
    snapshot: &CatalogSnapshot,
    table: u64,
    column: u32,
) -> impl Iterator<Item = &Arc<SequenceInfo>> {
    snapshot
        .owned_sequences(table)
        .filter(move |it| it.owner.is_some_and(|(_, owner, _)| owner == column))
}

/// The indexes of a table that have that column.
pub(super) fn indexes_with<'s>(
    snapshot: &'s CatalogSnapshot,
    table: &'s TableInfo,
    column: u32,
) -> impl Iterator<Item = &'s Arc<TableInfo>> {
    let has = move |index: &&Arc<TableInfo>| {
        index.columns.iter().any(|own| own.id == column)
            || snapshot
                .computed(index.id)
                .into_iter()
                .flat_map(of_index)
                .any(|text| mentions_column(snapshot, text, table, column))
    };
    snapshot.indexes_of(table.id).filter(has)
}

fn mentions_column(snapshot: &CatalogSnapshot, text: &str, table: &TableInfo, column: u32) -> bool {
    table.positions_of(&[column]).any(|at| mentions(snapshot, text, &table.columns[at].name))
}

/// The views that have a cast to a type.
pub(super) fn views_naming_type(
    snapshot: &CatalogSnapshot,
    id: u64,
) -> impl Iterator<Item = &Arc<ViewInfo>> {
    snapshot.views().iter().filter(move |view| {
        snapshot
            .query(&view.query)
            .is_ok_and(|query| types_in(snapshot, &view.search_path, &query).contains(&id))
    })
}

fn views_calling<'s>(
    snapshot: &'s CatalogSnapshot,
    function: &'s FunctionInfo,
) -> impl Iterator<Item = &'s Arc<ViewInfo>> {
    snapshot.views().iter().filter(|view| {
        snapshot.query(&view.query).is_ok_and(|query| {
            functions_in(snapshot, &view.search_path, &query).contains(&function.routine.id)
        })
    })
}

fn triggers_where(
    snapshot: &CatalogSnapshot,
    is_wanted: impl Fn(&TriggerInfo) -> bool,
) -> Vec<Thing> {
    let mut found = Vec::new();
    for table in snapshot.tables() {
        let own = snapshot.triggers(table.id).all.into_iter().filter(&is_wanted);
        found.extend(own.map(|it| Thing::Trigger(Arc::clone(table), it)));
    }
    found
}

/// What has a type, or has a cast to it.
fn users_of_type(snapshot: &CatalogSnapshot, id: u64) -> Vec<Thing> {
    let names_it = |text: &str| {
        snapshot.expression(text).is_ok_and(|expr| types_in(snapshot, &[], &expr).contains(&id))
    };
    let mut found: Vec<_> = views_naming_type(snapshot, id).cloned().map(Thing::View).collect();
    for table in snapshot.tables() {
        for column in &table.columns {
            let has_it = snapshot.column_type(table.id, column.id).is_some_and(|own| own.id == id);
            if has_it || snapshot.generation(table.id, column.id).is_some_and(names_it) {
                found.push(Thing::Column(Arc::clone(table), column.id));
            } else if column.default.as_deref().is_some_and(names_it) {
                found.push(Thing::Default(Arc::clone(table), column.id));
            }
        }
        let checks = table.checks.iter().filter(|check| names_it(&check.expression));
        found.extend(checks.map(|check| Thing::Key(Arc::clone(table), check.name.clone())));
    }
    let computes = |index: &&Arc<TableInfo>| {
        snapshot.computed(index.id).into_iter().flat_map(of_index).any(names_it)
    };
    found.extend(snapshot.indexes().iter().filter(computes).cloned().map(Thing::Table));
    found.extend(triggers_where(snapshot, |it| it.condition.as_deref().is_some_and(names_it)));
    let is_it = |it: PgType| it.oid() == relation_oid(id);
    let takes_it = |routine: &ProcedureInfo| routine.arguments.iter().any(|it| is_it(it.pg_type));
    let functions = snapshot.functions().filter(|it| is_it(it.returns) || takes_it(&it.routine));
    found.extend(functions.cloned().map(Thing::Function));
    found.extend(
        snapshot.procedures().values().filter(|it| takes_it(it)).cloned().map(Thing::Procedure),
    );
    found
}

/// The defaults and views that name a sequence.
fn users_of_sequence(scope: &Scope, sequence: &Arc<SequenceInfo>) -> Vec<Thing> {
    let views = sequence_references::on_sequence(&scope.snapshot, sequence.id);
    views.into_iter().map(Thing::View).chain(defaults_with(scope, sequence)).collect()
}

/// The defaults that take numbers of a sequence.
fn defaults_with(scope: &Scope, sequence: &SequenceInfo) -> Vec<Thing> {
    let mut found = Vec::new();
    let names = [sequence.oid().to_string(), sequence.name.to_lowercase()];
    let candidates: Vec<_> = scope.snapshot.search(move |all| {
        let may_call = |table: &&Arc<TableInfo>| {
            let mut defaults =
                table.columns.iter().filter_map(|it| Some(it.default.as_ref()?.to_lowercase()));
            defaults.any(|text| names.iter().any(|name| text.contains(name)))
        };
        all.tables().iter().filter(may_call).cloned().collect()
    });
    for table in &candidates {
        let calls = |default: &String| {
            let calls = |expr: &ast::Expr| match next_of(scope, Some(&table.schema), expr) {
                Some(found) if found.id == sequence.id => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            };
            scope
                .snapshot
                .expression(default)
                .is_ok_and(|expr| visit_expressions(&expr, calls).is_break())
        };
        let columns = table.columns.iter();
        let columns = columns.filter(|column| column.default.as_ref().is_some_and(calls));
        found.extend(columns.map(|column| Thing::Default(Arc::clone(table), column.id)));
    }
    found
}

impl Dependents {
    /// What depends on things that are to go together.
    pub(super) fn of(scope: &Scope, named: Vec<Thing>) -> Self {
        let first = named.first().map(|thing| thing.describe(scope)).unwrap_or_default();
        let mut this = Self { named, first, others: Vec::new() };
        for thing in this.named.clone() {
            this.follow(scope, &thing);
        }
        let gone: Vec<u64> = this.tables().map(|table| table.id).collect();
        this.others.retain(|(thing, _)| thing.owner().is_none_or(|owner| !gone.contains(&owner)));
        this.others.reverse();
        this
    }

    /// Views that depend on something that the caller drops, and their own dependents.
    pub(super) fn of_views(scope: &Scope, dropped: String, views: Vec<Arc<ViewInfo>>) -> Self {
        let mut this = Self { named: Vec::new(), first: dropped.clone(), others: Vec::new() };
        this.add(scope, views.into_iter().map(Thing::View).collect(), &dropped);
        this.others.reverse();
        this
    }

    fn follow(&mut self, scope: &Scope, thing: &Thing) {
        self.add(scope, thing.dependents(scope), &thing.describe(scope));
    }

    fn add(&mut self, scope: &Scope, mut dependents: Vec<Thing>, on: &str) {
        dependents.sort_by_key(|thing| Reverse(thing.id()));
        for dependent in dependents {
            if !self.all().any(|known| known.id() == dependent.id()) {
                self.follow(scope, &dependent);
                let lines = [dependent.describe(scope), on.to_owned()];
                self.others.push((dependent, lines));
            }
        }
    }

    /// Everything that goes, but for what belongs to a table that does.
    pub(super) fn all(&self) -> impl Iterator<Item = &Thing> {
        self.named.iter().chain(self.others.iter().map(|(thing, _)| thing))
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<TableInfo>> {
        self.all().filter_map(|thing| match thing {
            Thing::Table(table) => Some(table),
            _ => None,
        })
    }

    pub(super) fn views(&self) -> impl Iterator<Item = &Arc<ViewInfo>> {
        self.all().filter_map(|thing| match thing {
            Thing::View(view) => Some(view),
            _ => None,
        })
    }

    pub(super) fn sequences(&self) -> impl Iterator<Item = &Arc<SequenceInfo>> {
        self.all().filter_map(|thing| match thing {
            Thing::Sequence(sequence) => Some(sequence),
            _ => None,
        })
    }

    /// The columns that go because they depend on something, with the ids of their tables.
    pub(super) fn columns(&self) -> Vec<(u64, u32)> {
        self.others
            .iter()
            .filter_map(|(thing, _)| match thing {
                Thing::Column(table, id) => Some((table.id, *id)),
                _ => None,
            })
            .collect()
    }

    /// Tables that stay, without foreign keys or defaults that they have now.
    pub(super) fn changed(&self) -> Vec<(Arc<TableInfo>, TableInfo)> {
        let mut changed: Vec<(Arc<TableInfo>, TableInfo)> = Vec::new();
        for thing in self.all() {
            let (Thing::Key(table, _) | Thing::Default(table, _)) = thing else { continue };
            let place = changed.iter().position(|(old, _)| old.id == table.id);
            let place = place.unwrap_or_else(|| {
                changed.push((Arc::clone(table), TableInfo::clone(table)));
                changed.len() - 1
            });
            let new = &mut changed[place].1;
            match thing {
                Thing::Key(_, name) => {
                    new.foreign_keys.retain(|key| key.name != *name);
                    new.checks.retain(|check| check.name != *name);
                }
                Thing::Default(_, id) => {
                    let column = new.columns.iter_mut().find(|column| column.id == *id);
                    column.into_iter().for_each(|column| column.default = None);
                }
                _ => {}
            }
        }
        changed
    }

    /// Whether nothing goes but what was named.
    pub(super) fn is_empty(&self) -> bool {
        self.others.is_empty()
    }

    /// `2BP01` for what can't go without them.
    pub(super) fn refuse(&self) -> SqlError {
        let message = match self.named.as_slice() {
            [] | [_] => format!("cannot drop {} because other objects depend on it", self.first),
            _ => "cannot drop desired object(s) because other objects depend on them".to_owned(),
        };
        let depends = |(_, [what, on]): &(Thing, [String; 2])| format!("{what} depends on {on}");
        let detail: Vec<_> = self.others.iter().map(depends).collect();
        SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .detail(detail.join("\n"))
            .hint("Use DROP ... CASCADE to drop the dependent objects too.")
    }

    /// What PostgreSQL says of what CASCADE drops.
    pub(super) fn notice(&self) -> Option<Notice> {
        let line = |(_, [what, _]): &(Thing, [String; 2])| format!("drop cascades to {what}");
        let lines: Vec<_> = self.others.iter().map(line).collect();
        let notice = |message| Notice::new(SqlState::SUCCESSFUL_COMPLETION, message);
        match lines.as_slice() {
            [] => None,
            [line] => Some(notice(line.clone())),
            lines => {
                let message = format!("drop cascades to {} other objects", lines.len());
                Some(notice(message).detail(lines.join("\n")))
            }
        }
    }
}
