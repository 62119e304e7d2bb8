//! The ownership or privilege that a DDL statement needs on the objects that it names.
//!
//! Other checks are made where the object becomes known: the schema of a new object, what OR REPLACE
//! replaces, the parent of a foreign key or an interleaved table, roles, and GRANT. A name that stands
//! for nothing passes, and the statement reports it.

use datafusion::sql::sqlparser::ast::{self, Ident, ObjectName, ObjectType};
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{Authority, PUBLIC, PropertyKey, Securable, denied};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::command::{Command, CommentTarget};
use meridian_sql_parser::statement::definition::{Commented, Definition};
use meridian_sql_parser::statement::object::{ObjectKind, ObjectStatement};
use meridian_sql_parser::statement::trigger::TriggerName;
use meridian_sql_types::SqlError;
use meridian_txn::TableMode;

use super::comment::Found;
use super::{Task, access, reference};
use crate::context::StatementContext;
use crate::plpgsql;

/// Requires CREATE on a schema.
pub(super) fn require_create(context: &StatementContext, schema: &str) -> Result<(), SqlError> {
    match (context.authority(), context.catalog().schema(schema)) {
        (Some(own), Some(id)) => {
            own.require(&PropertyKey::access(id), Securable::Schema, "C", ("schema", schema))
        }
        _ => Ok(()),
    }
}

/// Checks a task against the present catalog.
pub(super) fn check(context: &StatementContext, task: &Task<'_>) -> Result<(), SqlError> {
    if context.authority().is_none() {
        return Ok(());
    }
    context.check_identity()?;
    let Some(authority) = context.authority() else { return Ok(()) };
    let checker = Checker { context, authority: &authority };
    match task {
        Task::Statement(statement) => checker.statement(statement),
        Task::Definition(definition) => checker.definition(definition),
        Task::Lock(tables, mode, _) => {
            let letters = match mode {
                TableMode::RowExclusive if context.table_locks().is_some() => "awdD",
                TableMode::RowShare | TableMode::ShareUpdateExclusive
                    if context.table_locks().is_some() =>
                {
                    "wdD"
                }
                _ if *mode >= TableMode::Share => "wdD",
                _ => "arwdD",
            };
            tables.iter().try_for_each(|name| checker.privilege(name, letters))
        }
        Task::Begin(create, _) => checker.owner(ObjectKind::Table, &create.table_name),
        Task::Command(Command::AlterDomain(name, _)) => checker.owner(ObjectKind::Domain, name),
        Task::Command(
            Command::AlterConstraint(table, ..)
            | Command::Comment(CommentTarget::Trigger(TriggerName { table, .. }), _),
        ) => checker.owner(ObjectKind::Table, table),
        Task::Command(Command::Comment(CommentTarget::Object(kind, name), _)) => {
            checker.owner(*kind, name)
        }
        // These continue a statement that was checked, are checked step by step, or the server runs them.
        Task::Steps(_)
        | Task::Command(_)
        | Task::Finish(_)
        | Task::GiveUp(_)
        | Task::DropDatabase
        | Task::Administrator(..) => Ok(()),
    }
}

struct Checker<'a> {
    context: &'a StatementContext,
    authority: &'a Authority,
}

fn named(name: &Ident) -> ObjectName {
    vec![name.clone()].into()
}

impl Checker<'_> {
    /// Requires USAGE on the schema in a name, if it has one.
    fn usage(&self, name: &ObjectName) -> Result<(), SqlError> {
        let scope = self.context.scope();
        split(name)
            .and_then(|(schema, _)| schema)
            .map_or(Ok(()), |schema| scope.require_usage(scope.schema_meant(&schema)))
    }

    /// Requires the rights of an object's owner.
    fn owner(&self, kind: ObjectKind, name: &ObjectName) -> Result<(), SqlError> {
        use ObjectKind::{Index, Sequence, Table, View};
        self.usage(name)?;
        let last = split(name).unwrap_or_default().1;
        let key = match kind {
            Table | View | Sequence | Index => {
                Found::of(&self.context.scope(), name).ok().map(|found| {
                    PropertyKey::access(match found {
                        Found::Table(table) | Found::KeyIndex(table) => table.id,
                        Found::Index(index) => index.index.map_or(index.id, |own| own.table),
                        Found::View(view) => view.id,
                        Found::Sequence(sequence) => sequence.id,
                    })
                })
            }
            ObjectKind::Schema if self.context.temporary_schema() == Some(&last) => None,
            _ => access::object(self.context, kind, name).ok().flatten().map(|(key, _)| key),
        };
        key.map_or(Ok(()), |key| self.authority.require_owner(&key, (kind.name(), &last)))
    }

    /// The same for DROP, which the owner of the object's schema may do too.
    fn dropper(&self, kind: ObjectKind, name: &ObjectName) -> Result<(), SqlError> {
        let scope = self.context.scope();
        let schema = match kind {
            ObjectKind::Schema | ObjectKind::Database => None,
            ObjectKind::Procedure => scope.snapshot.schema(PUBLIC),
            ObjectKind::Function => scope.user_function(name).map(|own| own.schema),
            ObjectKind::Type | ObjectKind::Domain => {
                let found = super::user_types::of_kind(&scope, kind, name).ok();
                found.and_then(|it| it.stored_at()).map(|(_, key)| key.on.relation)
            }
            _ => Found::of(&scope, name).ok().and_then(|found| {
                scope.snapshot.schema(match &found {
                    Found::Table(own) | Found::KeyIndex(own) | Found::Index(own) => &own.schema,
                    Found::View(own) => &own.schema,
                    Found::Sequence(own) => &own.schema,
                })
            }),
        };
        if schema.is_some_and(|id| self.authority.owns(&PropertyKey::access(id))) {
            Ok(())
        } else {
            self.owner(kind, name)
        }
    }

    /// Requires any of these privileges on a table or a view.
    fn privilege(&self, name: &ObjectName, letters: &str) -> Result<(), SqlError> {
        self.usage(name)?;
        let (scope, name) = (self.context.scope(), reference(name)?);
        let id = scope
            .table_named(&name)
            .map(|own| own.id)
            .or_else(|| scope.view_named(&name).map(|own| own.id));
        id.map_or(Ok(()), |id| scope.require(id, letters))
    }

    /// Requires the owner of the table of a column.
    fn column_owner(&self, column: &ObjectName) -> Result<(), SqlError> {
        match column.0.split_last() {
            Some((_, table)) if !table.is_empty() => {
                self.owner(ObjectKind::Table, &ObjectName(table.to_vec()))
            }
            _ => Ok(()),
        }
    }

    fn statement(&self, statement: &ast::Statement) -> Result<(), SqlError> {
        use ast::Statement as Of;
        match statement {
            Of::CreateTable(_) | Of::CreateView(_) => Ok(()),
            Of::CreateSequence { owned_by, .. } => {
                owned_by.iter().try_for_each(|column| self.column_owner(column))
            }
            Of::CreateIndex(create) => self.owner(ObjectKind::Table, &create.table_name),
            Of::AlterTable(alter) => self.owner(ObjectKind::Table, &alter.name),
            Of::Truncate(truncate) => truncate.table_names.iter().try_for_each(|table| {
                self.privilege(&table.name, "D")?;
                match truncate.identity {
                    Some(ast::TruncateIdentityOption::Restart) => {
                        self.owner(ObjectKind::Table, &table.name)
                    }
                    _ => Ok(()),
                }
            }),
            Of::Drop { object_type, names, .. } => {
                let kind = match object_type {
                    ObjectType::Table => ObjectKind::Table,
                    ObjectType::View => ObjectKind::View,
                    ObjectType::Index => ObjectKind::Index,
                    ObjectType::Sequence => ObjectKind::Sequence,
                    ObjectType::Schema => ObjectKind::Schema,
                    _ => return self.authority.require_superuser("drop this kind of object"),
                };
                names.iter().try_for_each(|name| self.dropper(kind, name))
            }
            _ => self.authority.require_superuser("run this statement"),
        }
    }

    fn definition(&self, definition: &Definition) -> Result<(), SqlError> {
        use Definition as Of;
        let on_database =
            || self.authority.require_on_database(&self.context.scope().database, "C");
        match definition {
            Of::AlterView { name, .. } => self.owner(ObjectKind::View, name),
            Of::Comment(Commented::Relation(_, name) | Commented::Constraint(_, name), _) => {
                self.owner(ObjectKind::Table, name)
            }
            Of::Comment(Commented::Column(name), _) => self.column_owner(name),
            Of::Comment(Commented::Schema(name), _) => {
                super::schema::refuse_system(&fold(name))?;
                self.owner(ObjectKind::Schema, &named(name))
            }
            Of::Comment(Commented::Database(name), _) => {
                self.owner(ObjectKind::Database, &named(name))
            }
            Of::CreateSchema(_) => on_database(),
            Of::RenameSchema(name, _) => {
                self.owner(ObjectKind::Schema, &named(name)).and_then(|()| on_database())
            }
            Of::SetSchema(how) => self
                .owner(ObjectKind::Table, &how.name)
                .and_then(|()| require_create(self.context, &fold(&how.to))),
            Of::CreateProcedure(new) => {
                plpgsql::named(&new.name)?;
                require_create(self.context, PUBLIC)?;
                if new.or_replace { self.owner(ObjectKind::Procedure, &new.name) } else { Ok(()) }
            }
            Of::DropProcedures { names, .. } => {
                names.iter().try_for_each(|name| self.dropper(ObjectKind::Procedure, name))
            }
            Of::Object(statement) => self.object(statement),
            Of::TableAs(_)
            | Of::Lock { .. }
            | Of::Maintenance { .. }
            | Of::SetConstraints { .. }
            | Of::Comment(Commented::Other(_), _) => Ok(()),
        }
    }

    fn object(&self, statement: &ObjectStatement) -> Result<(), SqlError> {
        use ObjectStatement as Of;
        match statement {
            Of::Owner { kind, name, .. } | Of::Rename { kind, name, .. } => self.owner(*kind, name),
            Of::Drop { kind: ObjectKind::Role, .. } => Ok(()),
            Of::Drop { kind, names, .. } => {
                names.iter().try_for_each(|name| self.dropper(*kind, name))
            }
            Of::CreateDatabase { .. } if !self.authority.role().creates_databases => {
                Err(denied("permission denied to create database"))
            }
            Of::DatabaseSetting { database, .. } => self.owner(ObjectKind::Database, database),
            Of::AddLabel { name, .. } => self.owner(ObjectKind::Type, name),
            Of::AlterSequence { name, clauses, .. } => {
                self.owner(ObjectKind::Sequence, name)?;
                clauses.owned_by.iter().try_for_each(|column| self.column_owner(column))
            }
            Of::Identity { table, .. } | Of::Label { table, .. } => {
                self.owner(ObjectKind::Table, table)
            }
            Of::Privileges(own) => own.objects.iter().try_for_each(|name| self.usage(name)),
            Of::Unsupported(_)
            | Of::CreateRole(..)
            | Of::AlterRole(..)
            | Of::Membership(_)
            | Of::RoleSetting { .. }
            | Of::CreateDatabase { .. }
            | Of::CreateEnum { .. }
            | Of::CreateDomain(_)
            | Of::CreateFunction(_) => Ok(()),
        }
    }
}
