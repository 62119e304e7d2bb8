//! The rows of enum types and domains.

use meridian_sql_catalog::{TypeInfo, TypeValues};
use meridian_sql_types::{PgType, Value};

use super::{Row, fixed};
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::owners::{acl, owner};
use crate::system::pg_catalog::state::CatalogState;
use crate::system::pg_catalog::types;
use crate::system::pg_catalog::viewdef::Over;

/// `pg_type`.
pub(super) fn with_built_in(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row =
        |own: &TypeInfo| {
            // A domain is stored like its base type, and an enum type is described like `oid`.
            let mut row = fixed::type_row(
                definition,
                types::by_oid(own.domain().map_or(PgType::Oid, |domain| domain.base).oid())?,
            );
            let (access, schema) = (world.access(own.id), world.snapshot.schema_name(own.schema));
            definition.set(
                &mut row,
                [
                    ("oid", own.oid().into()),
                    ("typname", (&own.name).into()),
                    ("typnamespace", world.namespace_oid(schema).into()),
                    ("typowner", owner(&access)),
                    ("typacl", acl(&access)),
                    ("typispreferred", false.into()),
                    ("typelem", 0.into()),
                    ("typarray", 0.into()),
                ],
            );
            if let Some(domain) = own.domain() {
                let default =
                    Value::from(domain.default.as_ref().map(|text| {
                        world.column_expression_text(domain.base, text, Over::Nothing)
                    }));
                let parent = world.snapshot.base_domain(own.id);
                let (base, modifier) =
                    parent.map_or((domain.base.oid(), domain.base.typmod()), |it| (it.oid(), -1));
                definition.set(
                    &mut row,
                    [
                        ("typtype", 'd'.into()),
                        ("typbasetype", base.into()),
                        ("typtypmod", modifier.into()),
                        ("typnotnull", domain.not_null.into()),
                        ("typdefaultbin", default.clone()),
                        ("typdefault", default),
                    ],
                );
            } else {
                let none = || Value::Int(0);
                definition.set(
                    &mut row,
                    [
                        ("typtype", 'e'.into()),
                        ("typcategory", 'E'.into()),
                        ("typinput", none()),
                        ("typoutput", none()),
                        ("typreceive", none()),
                        ("typsend", none()),
                    ],
                );
            }
            Some(row)
        };
    types::all()
        .map(|info| fixed::type_row(definition, info))
        .chain(world.snapshot.types().filter_map(row))
        .chain(super::composites::types(world, definition))
        .collect()
}

/// `pg_enum`.
pub(super) fn labels(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut rows = Vec::new();
    for own in world.snapshot.types() {
        let TypeValues::Enum(labels) = &own.values else { continue };
        for (order, label) in (1_u32..).zip(labels) {
            rows.push(definition.row([
                ("oid", ((1 << 29) + rows.len()).into()),
                ("enumtypid", own.oid().into()),
                ("enumsortorder", f64::from(order).into()),
                ("enumlabel", label.into()),
            ]));
        }
    }
    rows
}
