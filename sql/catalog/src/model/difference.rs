//! Compares two catalogs, and finds the [lookups](Lookup) whose results differ.
//!
//! Statistics are left out: they change plans, but no results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::access::{Access, Grant, Securable};
use super::composite::CompositeType;
use super::extension::ExtensionInfo;
use super::guards::words;
use super::property::{CLUSTER, Property, PropertyKey};
use super::read_set::{Lookup, ReadSet, Search, hash, hash_key};
use super::schema::temporary_owner;
use super::snapshot::CatalogSnapshot;
use super::table::{TableInfo, relation_oid};

/// What a newer catalog means for a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Validity {
    /// Every lookup has the same result.
    Valid,
    /// Only roles, owners or privileges differ.
    PrivilegesChanged,
    /// A listing of the catalog differs, but no single definition or name that was looked up.
    ListingChanged,
    /// A definition or a name differs.
    Invalid,
}

/// The difference between two catalogs, neither of which may record its lookups.
#[derive(Debug)]
pub struct Difference<'c> {
    old: &'c CatalogSnapshot,
    new: &'c CatalogSnapshot,
    pub(crate) changed: BTreeSet<Lookup>,
    restricts: bool,
}

/// The keys under which two maps differ, each with both values.
fn differing<'m, K: Ord, V: PartialEq>(
    old: &'m BTreeMap<K, V>,
    new: &'m BTreeMap<K, V>,
) -> impl Iterator<Item = (&'m K, [Option<&'m V>; 2])> {
    let keys = old.keys().chain(new.keys().filter(|key| !old.contains_key(key)));
    keys.map(|key| (key, [old.get(key), new.get(key)])).filter(|(_, [old, new])| old != new)
}

/// The objects of two lists that have no equal in the other, each with its counterpart there.
fn unequal<'c, T: PartialEq + 'c>(
    lists: [impl IntoIterator<Item = &'c Arc<T>>; 2],
    id: impl Fn(&T) -> u64,
) -> Vec<(&'c T, Option<&'c T>)> {
    let [old, new] =
        lists.map(|all| all.into_iter().map(|it| (id(it), it)).collect::<BTreeMap<_, _>>());
    let mut found = Vec::new();
    for (one, other) in [(&old, &new), (&new, &old)] {
        for (id, object) in one {
            let counterpart = other.get(id).copied();
            if counterpart.is_none_or(|it| !Arc::ptr_eq(it, object) && it != *object) {
                found.push((&***object, counterpart.map(AsRef::as_ref)));
            }
        }
    }
    found
}

impl<'c> Difference<'c> {
    /// Compares them.
    #[must_use]
    pub fn between(old: &'c CatalogSnapshot, new: &'c CatalogSnapshot) -> Self {
        let mut this = Self { old, new, changed: BTreeSet::new(), restricts: false };
        this.compare_relations();
        for (name, ids) in differing(old.schemas(), new.schemas()) {
            this.changed.extend(Lookup::schema(name));
            ids.into_iter().flatten().for_each(|id| this.add_object(*id));
        }
        for (name, both) in differing(old.procedures(), new.procedures()) {
            this.changed.insert(Lookup::Procedure(hash(name)));
            both.into_iter().flatten().for_each(|procedure| this.add_object(procedure.id));
        }
        for (on, _) in differing(old.comments(), new.comments()) {
            this.add(on.relation, [Lookup::Comments(on.relation)]);
        }
        for (key, both) in differing(old.properties(), new.properties()) {
            both.into_iter().flatten().for_each(|property| this.add_property(key, property));
        }
        this
    }

    /// Notes a change of the object with this id.
    fn add(&mut self, id: u64, lookups: impl IntoIterator<Item = Lookup>) {
        self.changed.extend(lookups);
        if self.is_shared() {
            return;
        }
        let private = [self.old, self.new].map(|catalog| is_private(catalog, id));
        if private.contains(&Some(false)) || !private.contains(&Some(true)) {
            self.changed.insert(Lookup::Everything);
        }
    }

    /// Notes that the definition of an object has changed.
    pub fn add_object(&mut self, id: u64) {
        self.add(id, Lookup::object(id));
    }

    /// Notes the names of a relation that it does not have in both catalogs.
    fn add_names(&mut self, id: u64) {
        let [old, new] = [self.old, self.new].map(|catalog| names_of(catalog, id));
        self.changed.extend(old.symmetric_difference(&new));
    }

    fn compare_relations(&mut self) {
        let both = [self.old, self.new];
        let mut ids = Vec::new();
        for (table, other) in unequal(both.map(CatalogSnapshot::relations), |it| it.id) {
            ids.push(table.id);
            ids.extend(table.index.map(|index| index.table));
            let keys = table.foreign_keys.iter();
            let keys = keys.filter(|key| other.is_none_or(|it| !it.foreign_keys.contains(key)));
            ids.extend(keys.map(|key| key.parent));
            if table.index.is_none() && other.is_none_or(|it| it.interleaved != table.interleaved) {
                ids.extend(table.interleaved.map(|above| above.parent));
            }
        }
        for (sequence, _) in unequal(both.map(CatalogSnapshot::sequences), |it| it.id) {
            ids.push(sequence.id);
            ids.extend(sequence.owner.map(|(table, ..)| table));
        }
        ids.extend(unequal(both.map(CatalogSnapshot::views), |it| it.id).iter().map(|it| it.0.id));
        for id in ids {
            self.add_object(id);
            self.add_names(id);
        }
    }

    fn add_property(&mut self, key: &PropertyKey, property: &Property) {
        let (old, object) = (self.old, key.on.relation);
        self.add(object, [Lookup::Property(hash_key(key)), Lookup::Properties(object)]);
        match property {
            Property::Access(_) => self.compare_access(key),
            Property::Role(role) => {
                self.changed.insert(Lookup::Role(hash(&role.name)));
                self.restricts |= old.created_role(&role.name).is_some();
            }
            Property::Function(function) => self.add_object(function.routine.id),
            Property::Type(changed) => {
                self.add_object(changed.id);
                // A column carries the labels of its enum type.
                for (key, property) in old.properties() {
                    if matches!(property, Property::ColumnType(_, id) if *id == changed.id) {
                        self.add_object(key.on.relation);
                    }
                }
            }
            _ => {
                let own = CompositeType::of(property).map(|it| it.id);
                let own = own.or_else(|| Some(ExtensionInfo::of(property)?.id)).unwrap_or(object);
                self.add_object(own);
                self.add_names(own);
            }
        }
    }

    fn compare_access(&mut self, key: &PropertyKey) {
        use Securable::{Database, Routine, Schema, Sequence, Table, Type};
        let both = [self.old.access(key), self.new.access(key)];
        if both[0].owner != both[1].owner {
            self.changed.insert(Lookup::Owner(hash_key(key)));
        }
        for kind in [Table, Sequence, Schema, Database, Routine, Type] {
            let grants = |access: &Access| -> Vec<Grant> {
                access.grants.clone().unwrap_or_else(|| kind.default_grants(&access.owner))
            };
            let [old, new] = both.each_ref().map(grants);
            let changed = old.iter().chain(&new).filter(|it| old.contains(it) != new.contains(it));
            self.changed.extend(changed.map(|grant| Lookup::grants(key, kind, &grant.grantee)));
        }
        let id = key.on.relation;
        self.restricts |= id == CLUSTER || is_private(self.old, id) == Some(false);
    }

    /// Whether other sessions have to know of it. They need not of temporary tables that depend on
    /// nothing permanent.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.changed.contains(&Lookup::Everything)
    }

    /// Whether a role may have lost a privilege.
    #[must_use]
    pub fn may_restrict(&self) -> bool {
        self.restricts && self.old.created_roles().next().is_some()
    }

    /// Adds the changed objects and names to a read set, so that two changes of one conflict.
    pub fn record_in(&self, reads: &ReadSet) {
        reads.record(self.changed.iter().copied().filter(|lookup| {
            !matches!(lookup, Lookup::Everything | Lookup::Properties(_) | Lookup::Comments(_))
        }));
    }

    /// Whether lookups in the old catalog hold in the new one.
    #[must_use]
    pub fn validate(&self, reads: &ReadSet) -> Validity {
        let log = reads.log();
        let failed: Vec<_> =
            self.changed.iter().filter(|it| log.lookups.contains_key(it)).collect();
        let hold =
            |all: &[(Search, usize)]| all.iter().all(|(is_same, _)| is_same(self.old, self.new));
        let is_definition = |it: &&Lookup| !it.is_privilege() && **it != Lookup::Everything;
        if failed.iter().any(is_definition) || !hold(&log.searches) {
            Validity::Invalid
        } else if failed.contains(&&Lookup::Everything) || self.is_shared() && !hold(&log.listings)
        {
            Validity::ListingChanged
        } else if failed.is_empty() {
            Validity::Valid
        } else {
            Validity::PrivilegesChanged
        }
    }

    /// Whether a role, owner or privilege of a read set has changed.
    #[must_use]
    pub fn affects_privileges(&self, reads: &ReadSet) -> bool {
        let log = reads.log();
        self.changed.iter().any(|it| it.is_privilege() && log.lookups.contains_key(it))
    }
}

/// The name of a relation, and that of its primary key.
fn names_of(catalog: &CatalogSnapshot, id: u64) -> BTreeSet<Lookup> {
    let keyed = catalog.table_by_id(id).filter(|table| table.has_declared_key());
    let names = [
        keyed.and_then(|it| Lookup::name(&it.schema, &catalog.primary_key_name(it))),
        catalog.relation_by_id(id).and_then(|it| Lookup::name(&it.schema, &it.name)),
        catalog.view_by_id(id).and_then(|it| Lookup::name(&it.schema, &it.name)),
        catalog.sequence_by_id(id).and_then(|it| Lookup::name(&it.schema, &it.name)),
    ];
    names.into_iter().flatten().collect()
}

/// Whether an object is temporary and cannot depend on a permanent one; `None` if it does not exist.
fn is_private(catalog: &CatalogSnapshot, id: u64) -> Option<bool> {
    let is_temporary = |schema: &str| temporary_owner(schema).is_some();
    if let Some(table) = catalog.relation_by_id(id) {
        return Some(is_temporary(&table.schema) && is_self_contained(catalog, table));
    }
    if let Some(sequence) = catalog.sequence_by_id(id) {
        return Some(is_temporary(&sequence.schema));
    }
    if let Some(schema) = Some(catalog.schema_name(id)).filter(|name| !name.is_empty()) {
        return Some(is_temporary(schema));
    }
    let exists = catalog.view_by_id(id).is_some()
        || catalog.type_by_id(id).is_some()
        || catalog.function_by_id(id).is_some()
        || catalog.procedures().values().any(|procedure| procedure.id == id);
    exists.then_some(false)
}

/// Whether a temporary table certainly uses no permanent sequence, type or function.
fn is_self_contained(catalog: &CatalogSnapshot, table: &TableInfo) -> bool {
    use Property::{Access, Deferrable, DropOnCommit, KeyName};
    let defaults = table.columns.iter().filter_map(|column| column.default.as_deref());
    let expressions = defaults.chain(table.checks.iter().map(|check| check.expression.as_str()));
    let used: BTreeSet<String> = expressions.flat_map(words).map(str::to_lowercase).collect();
    let may_use = |id: u64, name: &str| {
        used.contains(&relation_oid(id).to_string())
            || words(name).all(|word| used.contains(&word.to_lowercase()))
    };
    let mut sequences = catalog.sequences().iter().filter(|it| it.schema != table.schema);
    let mut properties = catalog.properties_of(table.id).map(|(_, property)| property);
    properties.all(|it| matches!(it, Access(_) | KeyName(_) | Deferrable(_) | DropOnCommit))
        && !sequences.any(|it| may_use(it.id, &it.name))
        && !catalog.types().any(|it| may_use(it.id, &it.name))
        && !catalog.functions().any(|it| may_use(it.routine.id, &it.routine.name))
}
