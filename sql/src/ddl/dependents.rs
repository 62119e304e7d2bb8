//! Finds the dependents of dropped objects. CASCADE drops them too; otherwise they prevent the
//! drop.
//!
//! They are found and reported in PostgreSQL's order (`dependency.c`): newest first, each after its
//! own dependents, and the whole list reversed.

use std::cmp::Reverse;
use std::sync::Arc;

use meridian_sql_catalog::{
    CatalogSnapshot, CompositeType, ExtensionInfo, FunctionInfo, PUBLIC, ProcedureInfo,
    PropertyKey, SequenceInfo, TableInfo, TriggerInfo, TypeInfo, ViewInfo,
};
use meridian_sql_types::{Notice, SqlError, SqlState};

use super::dependency_search::{
    routines_declaring, triggers_where, users_of_extension, users_of_sequence, users_of_type,
    views_calling,
};
use super::foreign_keys::rests_on;
use super::stored_text::{mentions, of_index};
use super::trigger::using_column;
use super::{function, user_types};
use crate::plan::Scope;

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
    /// A CHECK constraint of a domain, by its position.
    DomainCheck(TypeInfo, usize),
    Composite(CompositeType),
    Extension(ExtensionInfo),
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

/// The name of a domain's check at a position.
pub(super) fn check_name_at(domain: &TypeInfo, place: usize) -> String {
    domain.domain().map_or_default(|it| it.checks[place].name.clone())
}

impl Thing {
    /// The id and the key of an object that is a property of its schema.
    pub(super) fn stored_at(&self) -> Option<(u64, PropertyKey)> {
        Some(match self {
            Self::Type(own) => (own.id, user_types::key(own)),
            Self::Composite(own) => (own.id, CompositeType::key(own.schema, &own.name)),
            Self::Extension(own) => (own.id, ExtensionInfo::key(own.schema, &own.name)),
            Self::Function(own) => (own.routine.id, function::key(own)),
            _ => return None,
        })
    }

    /// The relation that it is or belongs to, and a number for which part of it.
    fn id(&self) -> (u64, u32) {
        match self {
            Self::Schema(_) => (0, 0),
            Self::Type(TypeInfo { id, .. })
            | Self::Composite(CompositeType { id, .. })
            | Self::Extension(ExtensionInfo { id, .. }) => (*id, 0),
            Self::DomainCheck(own, place) => (own.id, u32::try_from(place + 1).unwrap_or_default()),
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
            Self::Type(TypeInfo { name, .. }) | Self::Composite(CompositeType { name, .. }) => {
                format!("type {name}")
            }
            Self::DomainCheck(own, place) => format!("constraint {}", check_name_at(own, *place)),
            Self::Extension(own) => format!("extension {}", own.name),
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
                children
                    .chain(keys)
                    .chain(views(table.id, None))
                    .chain(defaults)
                    .chain(routines_declaring(snapshot, table.id))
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
            &Self::Type(TypeInfo { id, .. }) | &Self::Composite(CompositeType { id, .. }) => {
                snapshot.search(move |all| users_of_type(all, id))
            }
            Self::Extension(own) => {
                let name = own.name.clone();
                snapshot.search(move |all| users_of_extension(all, &name))
            }
            Self::Function(own) => {
                let own = own.clone();
                snapshot.search(move |all| {
                    let triggers = triggers_where(all, |it| it.function == own.routine.id);
                    views_calling(all, &own).cloned().map(Self::View).chain(triggers).collect()
                })
            }
            Self::Key(..)
            | Self::Default(..)
            | Self::DomainCheck(..)
            | Self::Procedure(_)
            | Self::Trigger(..) => Vec::new(),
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
    all.extend(snapshot.composite_types().filter(|it| Some(it.schema) == id).map(Thing::Composite));
    all.extend(snapshot.extensions().filter(|it| Some(it.schema) == id).map(Thing::Extension));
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

impl Dependents {
    /// What depends on things that are to go together.
    pub(super) fn of(scope: &Scope, named: Vec<Thing>) -> Self {
        let first = named.first().map_or_default(|thing| thing.describe(scope));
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
