//! The tables whose schema fences prove a [lookup](Lookup).
//!
//! A table *guards* its definition and name, its indexes, sequences and column types, the views that
//! read it, and the procedures that mention it. A change raises the fences of all guards of what it
//! changes. A transaction that has passed the fence of one guard of each lookup therefore needs
//! neither a lease nor the system tablet.
//!
//! Both sides use this one map, so a missing guard costs availability and not correctness. A table
//! must also guard whatever makes it a guard, so that it never stops being one without a fence.

use std::collections::{BTreeMap, BTreeSet};

use super::difference::Difference;
use super::read_set::{Lookup, ReadSet, hash};
use super::schema::{PUBLIC, temporary_owner};
use super::snapshot::CatalogSnapshot;
use super::table::TableInfo;

/// The guards in one catalog.
#[derive(Debug, Default)]
pub struct Guards(BTreeMap<Lookup, BTreeSet<u64>>);

pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

impl Guards {
    /// Finds them in a catalog that does not record its lookups.
    #[must_use]
    pub fn of(catalog: &CatalogSnapshot) -> Self {
        let mut guards = Self::default();
        for sequence in catalog.sequences() {
            guards.add([Lookup::name(&sequence.schema, &sequence.name)], []);
        }
        for table in catalog.tables().iter().filter(|table| !table.is_system()) {
            guards.add_table(catalog, table);
        }
        for view in catalog.views() {
            let is_stored = |id: &u64| catalog.table_by_id(*id).is_some_and(|it| !it.is_system());
            let tables = catalog.read_by(view).into_iter().filter(is_stored);
            guards.add([Lookup::object(view.id), Lookup::name(&view.schema, &view.name)], tables);
        }
        for procedure in catalog.procedures().values() {
            let body = procedure.body.to_lowercase();
            let names = words(&body).filter_map(|word| Lookup::name(PUBLIC, word));
            let tables: Vec<u64> = names.flat_map(|name| guards.of_lookup(name)).collect();
            let name = Some(Lookup::Procedure(hash(&procedure.name)));
            guards.add([name, Lookup::object(procedure.id)], tables);
        }
        guards
    }

    fn add_table(&mut self, catalog: &CatalogSnapshot, table: &TableInfo) {
        let mut lookups = vec![Lookup::object(table.id), Lookup::name(&table.schema, &table.name)];
        for index in catalog.indexes_of(table.id) {
            lookups.extend([Lookup::object(index.id), Lookup::name(&index.schema, &index.name)]);
        }
        let types =
            catalog.column_types(table.id).flat_map(|(_, of)| catalog.with_base_domains(of));
        lookups.extend(types.map(|of| Lookup::object(of.id)));
        lookups.extend(catalog.owned_sequences(table.id).map(|it| Lookup::object(it.id)));
        if temporary_owner(&table.schema).is_none() {
            // A default names a sequence by its object id.
            let defaults = table.columns.iter().filter_map(|column| column.default.as_deref());
            let used =
                defaults.flat_map(words).filter_map(|it| catalog.sequence_by_oid(it.parse().ok()?));
            lookups.extend(used.map(|sequence| Lookup::object(sequence.id)));
        }
        self.add(lookups, [table.id]);
    }

    fn add(
        &mut self,
        lookups: impl IntoIterator<Item = Option<Lookup>>,
        tables: impl IntoIterator<Item = u64>,
    ) {
        let tables: Vec<u64> = tables.into_iter().collect();
        for lookup in lookups.into_iter().flatten() {
            self.0.entry(lookup).or_default().extend(&tables);
        }
    }

    /// The absence of a name is guarded by the relation in `public` that it would hide. That schema
    /// is last in most search paths.
    fn of_lookup(&self, lookup: Lookup) -> impl Iterator<Item = u64> {
        let hidden = || match lookup {
            Lookup::Name { name, .. } => self.0.get(&Lookup::Name { schema: hash(PUBLIC), name }),
            _ => None,
        };
        self.0.get(&lookup).or_else(hidden).into_iter().flatten().copied()
    }

    /// The tables whose fences a change has to raise.
    #[must_use]
    pub fn of_change(&self, change: &Difference<'_>) -> BTreeSet<u64> {
        change.changed.iter().flat_map(|lookup| self.of_lookup(*lookup)).collect()
    }

    /// The further tables whose fences would prove a read set, given those that were `passed`.
    /// `None` if no fences can. The attributes of the role `exempt` need no proof.
    pub fn missing(
        &self,
        reads: &ReadSet,
        exempt: Option<&str>,
        passed: impl Fn(u64) -> bool,
    ) -> Option<BTreeSet<u64>> {
        let (log, mut missing) = (reads.log(), BTreeSet::new());
        let exempt = exempt.map(|role| Lookup::Role(hash(role)));
        for lookup in log.lookups.keys().filter(|lookup| Some(**lookup) != exempt) {
            if !self.of_lookup(*lookup).any(|table| missing.contains(&table) || passed(table)) {
                missing.insert(self.of_lookup(*lookup).next()?);
            }
        }
        log.has_only_lookups().then_some(missing)
    }
}
