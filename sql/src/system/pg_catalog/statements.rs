//! The definitions of defaults, constraints and indexes as SQL.

use std::fmt::Write as _;

use datafusion::sql::sqlparser::ast::Expr;
use meridian_sql_catalog::{
    CheckInfo, ColumnInfo, ForeignKey, OnDelete, OwnedBy, ReferentialAction, Subject, TableInfo,
    TypeInfo, check_oid,
};
use meridian_sql_functions::extensions::{AVAILABLE, Extension};
use meridian_sql_parser::quote_identifier;
use meridian_sql_types::PgType;
use meridian_storage::Order;

use super::state::{CatalogState, Relation};
use super::viewdef::Over;
use crate::extension_names::PREFIX;

impl CatalogState {
    /// The expression that `pg_attrdef` has for a column: its own default, or its generation expression.
    pub(super) fn column_expression<'s>(
        &'s self,
        table: &TableInfo,
        column: &'s ColumnInfo,
    ) -> Option<&'s str> {
        let is_identity = self
            .snapshot
            .sequence_of(table.id, column.id)
            .is_some_and(|(_, kind)| kind != OwnedBy::Serial);
        let of_domain = self
            .snapshot
            .column_type(table.id, column.id)
            .and_then(|own| own.domain()?.default.as_deref());
        let default =
            column.default.as_deref().filter(|own| !is_identity && Some(*own) != of_domain);
        default.or_else(|| self.snapshot.generation(table.id, column.id))
    }

    /// The same as PostgreSQL shows it.
    pub(super) fn column_expression_text(&self, of: PgType, text: &str, over: Over<'_>) -> String {
        let expr = self.snapshot.expression(text).ok();
        let constant = expr.and_then(|it| super::viewdef::constant_default(self, &it, of));
        constant.unwrap_or_else(|| self.deparsed(text, over, false))
    }

    /// Whether a foreign key is initially deferred, if it is deferrable.
    pub(super) fn key_deferral(&self, table: &TableInfo, key: &ForeignKey) -> Option<bool> {
        self.snapshot.deferral(&Subject::constraint(table.id, &key.name))
    }

    /// The checks of all domains, each with its object id.
    pub(super) fn domain_checks(&self) -> impl Iterator<Item = (&TypeInfo, &CheckInfo, u32)> {
        self.snapshot.types().flat_map(|own| {
            own.domain()
                .into_iter()
                .flat_map(|domain| &domain.checks)
                .enumerate()
                .map(move |(place, check)| (own, check, check_oid(own.id, place)))
        })
    }

    /// The expression that an index's column holds, and whether it is a call.
    pub(super) fn index_expression(
        &self,
        index: &TableInfo,
        column: &ColumnInfo,
        pretty: bool,
    ) -> Option<(String, bool)> {
        let mut expressions = self.snapshot.computed(index.id)?.expressions.iter();
        let (_, text) = expressions.find(|(id, _)| *id == column.id)?;
        let is_call = matches!(self.snapshot.expression(text), Ok(Expr::Function(_)));
        Some((self.over_indexed(index, text, pretty)?, is_call))
    }

    pub(super) fn index_predicate(&self, index: &TableInfo, pretty: bool) -> Option<String> {
        self.over_indexed(index, self.snapshot.computed(index.id)?.predicate.as_ref()?, pretty)
    }

    fn over_indexed(&self, index: &TableInfo, text: &str, pretty: bool) -> Option<String> {
        Some(self.deparsed(
            text,
            Over::Table(self.snapshot.table_by_id(index.index?.table)?),
            pretty,
        ))
    }

    /// A stored expression as it was written, but with the names of sequences and types, in place of their object ids.
    pub(super) fn default_text(&self, default: &str) -> String {
        const CAST: &str = "'::regclass";
        let default = default.replace("'::REGCLASS", CAST);
        let (mut text, mut rest) = (String::new(), default.as_str());
        while let Some((before, after)) = rest.split_once(CAST) {
            let number = before.rsplit_once('\'').filter(|(front, _)| !front.ends_with('\''));
            match number.and_then(|(front, number)| Some((front, number.parse::<u32>().ok()?))) {
                Some((front, oid)) => {
                    let name = self.regclass_name(oid).replace('\'', "''");
                    let _ = write!(text, "{front}'{name}{CAST}");
                }
                None => text.extend([before, CAST]),
            }
            rest = after;
        }
        let named = |text: String, own: &TypeInfo| {
            text.replace(
                &format!("pg_catalog.\"{}\"", own.oid()),
                &self.format_type(own.oid(), None),
            )
        };
        self.with_extension_names(self.snapshot.types().fold(text + rest, named))
    }

    /// The name of an installed extension's function, with its schema if the search path lacks that.
    pub(super) fn extension_function(&self, extension: &Extension, name: &str) -> Option<String> {
        let schema = self.snapshot.extension(extension.name)?.schema;
        let is_visible =
            self.search_path().iter().any(|it| it == self.snapshot.schema_name(schema));
        Some(self.qualified(schema, name, is_visible))
    }

    fn with_extension_names(&self, mut text: String) -> String {
        for extension in AVAILABLE {
            for name in extension.functions {
                let stored = format!("{PREFIX}{name}(");
                if text.contains(&stored)
                    && let Some(shown) = self.extension_function(extension, name)
                {
                    text = text.replace(&stored, &format!("{shown}("));
                }
            }
        }
        text
    }

    fn foreign_key_definition(&self, oid: u32) -> Option<String> {
        let (table, parent, key, _) = self.foreign_keys().find(|(.., own)| *own == oid)?;
        let list = |table: &TableInfo, ids: &[u32]| {
            key_list(table.positions_of(ids).map(|position| &table.columns[position]))
        };
        let action = |on, action| match action {
            ReferentialAction::NoAction => String::new(),
            ReferentialAction::Restrict => format!(" ON {on} RESTRICT"),
            ReferentialAction::Cascade => format!(" ON {on} CASCADE"),
            ReferentialAction::SetNull => format!(" ON {on} SET NULL"),
            ReferentialAction::SetDefault => format!(" ON {on} SET DEFAULT"),
        };
        Some(format!(
            "FOREIGN KEY ({}) REFERENCES {}({}){}{}{}{}",
            list(table, &key.columns),
            self.regclass_name(parent.oid()),
            list(parent, &key.parent_columns),
            if self.snapshot.is_full_match(table.id, &key.name) { " MATCH FULL" } else { "" },
            action("UPDATE", key.on_update),
            action("DELETE", key.on_delete),
            deferral_clause(self.key_deferral(table, key))
        ))
    }

    /// The check with this object id, and what it is about.
    fn check(&self, oid: u32) -> Option<(&CheckInfo, Over<'_>)> {
        let of_table = self.snapshot.tables().iter().find_map(|table| {
            let place = (0..table.checks.len()).find(|place| table.check_oid(*place) == oid)?;
            Some((&table.checks[place], Over::Table(table)))
        });
        of_table.or_else(|| {
            let (domain, check, _) = self.domain_checks().find(|(.., own)| *own == oid)?;
            Some((check, Over::Value(domain.pg_type())))
        })
    }

    /// `PRIMARY KEY (a, b)`, `CHECK (a > 0)`, or `FOREIGN KEY (a) REFERENCES t(b) ON DELETE CASCADE` for the
    /// constraint that stands for being interleaved.
    pub(super) fn constraint_definition(&self, oid: u32, pretty: bool) -> Option<String> {
        if let Some(table) = self.primary_key(oid) {
            return Some(format!("PRIMARY KEY ({})", key_list(table.key_columns())));
        }
        if let Some(Relation::Index(index)) = self.relation(oid) {
            return Some(format!(
                "UNIQUE ({}){}",
                key_list(index.indexed_columns()),
                deferral_clause(self.snapshot.deferral(&Subject::key(index.id)))
            ));
        }
        if let Some((check, over)) = self.check(oid) {
            return Some(format!("CHECK ({})", self.deparsed(&check.expression, over, pretty)));
        }
        if let Some(definition) = self.foreign_key_definition(oid) {
            return Some(definition);
        }
        let mut interleaved = self.interleaved();
        let (table, parent) = interleaved.find(|(table, _)| table.interleave_oid() == oid)?;
        let key = key_list(table.key_columns().take(parent.primary_key.len()));
        let action = match table.interleaved?.on_delete {
            OnDelete::NoAction => "",
            OnDelete::Cascade => " ON DELETE CASCADE",
        };
        let (name, columns) = (self.regclass_name(parent.oid()), key_list(parent.key_columns()));
        Some(format!("FOREIGN KEY ({key}) REFERENCES {name}({columns}){action}"))
    }

    /// The statement that would create an index, or just one of its columns.
    pub(super) fn index_definition(
        &self,
        index: Relation<'_>,
        column: usize,
        pretty: bool,
    ) -> Option<String> {
        let (table, keys, included, unique) = match index {
            Relation::PrimaryKey(table) => {
                let keys: Vec<_> = table.key_columns().map(|key| (key, "")).collect();
                (table, keys, Vec::new(), true)
            }
            Relation::Index(index) => {
                let info = index.index?;
                let order =
                    |place| if index.key_order(place) == Order::Desc { " DESC" } else { "" };
                let keys = index.indexed_columns().enumerate();
                let keys = keys.map(|(place, key)| (key, order(place))).collect();
                let included = &index.columns[info.indexed..info.indexed + info.included];
                let table = self.snapshot.table_by_id(info.table)?;
                (table.as_ref(), keys, included.iter().collect(), info.unique || info.constraint)
            }
            _ => return None,
        };
        let own = match index {
            Relation::Index(own) => Some(own),
            _ => None,
        };
        let shown =
            |key: &ColumnInfo| match own.and_then(|own| self.index_expression(own, key, pretty)) {
                Some((call, true)) => call,
                Some((other, false)) => format!("({other})"),
                None => quote_identifier(&key.name),
            };
        if column > 0 {
            let mut columns = keys.iter().map(|(key, _)| *key).chain(included);
            return columns.nth(column - 1).map(shown);
        }
        let mut name = quote_identifier(&table.name);
        if !(pretty && self.is_visible(&Relation::Table(table))) {
            name = format!("{}.{name}", quote_identifier(&table.schema));
        }
        let keys: Vec<_> =
            keys.iter().map(|(key, order)| format!("{}{order}", shown(key))).collect();
        let included = match included.as_slice() {
            [] => String::new(),
            columns => format!(" INCLUDE ({})", key_list(columns.iter().copied())),
        };
        let predicate = own
            .and_then(|own| self.index_predicate(own, pretty))
            .map_or_default(|own| format!(" WHERE {own}"));
        Some(format!(
            "CREATE {}INDEX {} ON {name} USING btree ({}){included}{predicate}",
            if unique { "UNIQUE " } else { "" },
            quote_identifier(&self.name_of(index)),
            keys.join(", ")
        ))
    }
}

fn deferral_clause(deferral: Option<bool>) -> &'static str {
    match deferral {
        None => "",
        Some(false) => " DEFERRABLE",
        Some(true) => " DEFERRABLE INITIALLY DEFERRED",
    }
}

fn key_list<'c>(columns: impl Iterator<Item = &'c ColumnInfo>) -> String {
    let mut list = String::new();
    for (position, column) in columns.enumerate() {
        let comma = if position > 0 { ", " } else { "" };
        let _ = write!(list, "{comma}{}", quote_identifier(&column.name));
    }
    list
}
