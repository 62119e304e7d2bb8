//! Checks privileges while a statement is planned.
//!
//! DataFusion gets every relation through [`Scope::readable`], and row plans are lowered from its plans.
//! The key of a cached plan has the role and the version of its privileges, so a plan is never reused by
//! another role or after a change. Inside a view, the view's owner is checked.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::TableReference;
use meridian_sql_catalog::updatable::written_relation;
use meridian_sql_catalog::{
    Authority, CatalogSnapshot, PropertyKey, SYSTEM_SCHEMA, Securable, denied, temporary_owner,
};
use meridian_sql_types::SqlError;
use meridian_txn::TableMode;

use super::Scope;
use super::supplied::{self, Supplied};

/// The relations of the schema `meridian` that show no keys, rows or passwords.
const PUBLIC_VIEWS: [&str; 4] = ["nodes", "clocks", "links", "replicas"];

/// The relations of `pg_catalog` that show passwords.
const SECRET_CATALOGS: [&str; 2] = ["pg_authid", "pg_shadow"];

/// Whether a role has USAGE on a schema. The system's schemas have no id, and are open to all.
pub(crate) fn may_use(authority: &Authority, names: &CatalogSnapshot, schema: &str) -> bool {
    names
        .schema(schema)
        .is_none_or(|id| authority.has_any(&PropertyKey::access(id), Securable::Schema, "U"))
}

impl Scope {
    /// Requires USAGE on a schema. A view was checked for that when it was created.
    pub(crate) fn require_usage(&self, schema: &str) -> Result<(), SqlError> {
        let is_own = temporary_owner(schema).is_some() && self.temporary_schema() == Some(schema);
        match &self.authority {
            Some(own)
                if !is_own
                    && self.within.sources.is_none()
                    && !may_use(own, &self.snapshot, schema) =>
            {
                Err(denied(format!("permission denied for schema {schema}")))
            }
            _ => Ok(()),
        }
    }

    /// Requires any of these privileges on a table, a view or a sequence.
    pub(crate) fn require(&self, relation: u64, letters: &str) -> Result<(), SqlError> {
        self.authority.as_ref().map_or(Ok(()), |own| self.require_of(own, relation, letters))
    }

    /// Requires all these privileges on a relation. For a view, its owner needs them on the relation below.
    pub(crate) fn require_written(&self, relation: u64, letters: &str) -> Result<(), SqlError> {
        let mut next = self.authority.clone().map(|own| (own, relation));
        while let Some((authority, relation)) = next {
            for letter in letters.chars() {
                self.require_of(&authority, relation, &letter.to_string())?;
            }
            let below = self.snapshot.view_by_id(relation).and_then(|view| written_relation(view));
            next = below.map(|below| (Arc::new(authority.of_view_owner(relation)), below));
        }
        Ok(())
    }

    fn require_of(
        &self,
        authority: &Authority,
        relation: u64,
        letters: &str,
    ) -> Result<(), SqlError> {
        let what = match (self.snapshot.table_by_id(relation), self.snapshot.view_by_id(relation)) {
            (Some(table), _) => ("table", table.name.as_str()),
            (_, Some(view)) => ("view", view.name.as_str()),
            _ => {
                let sequence = self.snapshot.sequence_by_id(relation);
                let sequence =
                    sequence.ok_or_else(|| SqlError::internal("a privilege on no relation"))?;
                return authority.require_on_sequence(sequence, letters);
            }
        };
        authority.require(&PropertyKey::access(relation), Securable::Table, letters, what)
    }

    /// Requires the rights of an object's owner; `what` is its kind and name.
    pub(crate) fn require_owner(&self, object: u64, what: (&str, &str)) -> Result<(), SqlError> {
        self.authority
            .as_ref()
            .map_or(Ok(()), |own| own.require_owner(&PropertyKey::access(object), what))
    }

    /// Requires EXECUTE on a function or a procedure.
    pub(crate) fn require_execute(&self, routine: u64, what: (&str, &str)) -> Result<(), SqlError> {
        self.authority.as_ref().map_or(Ok(()), |own| {
            own.require(&PropertyKey::access(routine), Securable::Routine, "X", what)
        })
    }

    /// The id of the table, view or sequence with this schema and name.
    fn relation_id(&self, schema: &str, name: &str) -> Option<u64> {
        let mut sources = self.within.sources.iter().flat_map(|own| own.iter());
        let source =
            sources.find(|own| own.schema == schema && own.name == name).map(|own| own.relation);
        source
            .or_else(|| self.snapshot.table(schema, name).map(|own| own.id))
            .or_else(|| self.snapshot.view(schema, name).map(|own| own.id))
            .or_else(|| self.snapshot.sequence(schema, name).map(|own| own.id))
    }

    /// The relation that a name stands for, if the role may read it.
    pub(super) fn readable(
        &self,
        name: &TableReference,
    ) -> Result<Arc<dyn TableProvider>, SqlError> {
        if name.schema() == Some(supplied::SCHEMA) {
            return self.resolve(name);
        }
        if let Some(schema) = name.schema() {
            self.require_usage(self.schema_meant(schema))?;
        }
        let (schema, provider) = self.locate(name)?;
        let (schema, name) = (self.schema_meant(schema), name.table());
        if let Some(id) = self.used.as_ref().and_then(|_| self.relation_id(schema, name)) {
            self.uses(id, TableMode::AccessShare);
        }
        if self.authority.as_ref().is_none_or(|own| own.role().is_superuser) {
            return Ok(provider);
        }
        if schema == SYSTEM_SCHEMA && !PUBLIC_VIEWS.contains(&name)
            || schema == "pg_catalog" && SECRET_CATALOGS.contains(&name)
        {
            return Err(denied(format!("permission denied for table {name}"))
                .detail("Only a superuser can read it."));
        }
        // Rows in memory are those that the statement writes.
        match self
            .relation_id(schema, name)
            .filter(|id| self.written != Some(*id) && !provider.is::<Supplied>())
        {
            Some(id) => self.require(id, "r").map(|()| provider),
            None => Ok(provider),
        }
    }
}
