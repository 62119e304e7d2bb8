//! Resolves the table of a single-table statement without planning.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_parser::fold;

use crate::plan::Scope;

/// A table under the name that a statement gives it.
pub(crate) struct SingleTable {
    pub(crate) table: Arc<TableInfo>,
    called: String,
}

impl SingleTable {
    /// The table, if FROM has nothing else, and there is no doubt which one is meant.
    pub(crate) fn of(scope: &Scope, from: &ast::TableWithJoins) -> Option<Self> {
        let ast::TableFactor::Table {
            name,
            alias,
            args: None,
            with_hints,
            version: None,
            with_ordinality: false,
            partitions,
            json_path: None,
            sample: None,
            index_hints,
        } = &from.relation
        else {
            return None;
        };
        let [ast::ObjectNamePart::Identifier(name)] = name.0.as_slice() else { return None };
        let (name, alias) = (fold(name), alias.as_ref());
        // The system's catalogs are found before any table.
        let plain = from.joins.is_empty()
            && with_hints.is_empty()
            && partitions.is_empty()
            && index_hints.is_empty()
            && alias.is_none_or(|alias| alias.columns.is_empty())
            && !name.starts_with("pg_");
        let table = scope.table_named(&name.as_str().into()).filter(|_| plain)?;
        Some(Self { table, called: alias.map_or(name, |alias| fold(&alias.name)) })
    }

    /// The position of a column that is seen, if the expression is one.
    pub(crate) fn column(&self, expr: &ast::Expr) -> Option<usize> {
        let name = match expr {
            ast::Expr::Identifier(name) => name,
            ast::Expr::CompoundIdentifier(parts) => match parts.as_slice() {
                [table, name] if fold(table) == self.called => name,
                _ => return None,
            },
            _ => return None,
        };
        self.table.position(&fold(name)).filter(|&found| !self.table.columns[found].is_hidden())
    }
}
