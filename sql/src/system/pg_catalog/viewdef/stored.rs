//! Deparses the expressions in the definitions of tables, indexes, domains and triggers.

use datafusion::sql::sqlparser::ast::Expr;
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::{PgType, SessionFormat};

use super::names::{Column, Level, Names, Range};
use super::query::Reader;
use super::text;
use super::typed::Formats;
use crate::expression_text::expression_text;
use crate::system::pg_catalog::state::CatalogState;

/// What the names in an expression stand for.
#[derive(Clone, Copy)]
pub(in crate::system::pg_catalog) enum Over<'t> {
    Nothing,
    Table(&'t TableInfo),
    /// The rows OLD and NEW of a trigger.
    Versions(&'t TableInfo),
    /// A domain's VALUE.
    Value(PgType),
}

impl Over<'_> {
    fn level(self) -> Level {
        let range =
            |name: &str, columns| Range { then: name.to_owned(), now: name.to_owned(), columns };
        // The constants of enum types are shown as they were written.
        let of_table = |table: &TableInfo| {
            let known = table.columns.iter().filter(|it| !matches!(it.pg_type, PgType::Enum(_)));
            known.map(|it| Column::new(&it.name, Some(it.pg_type))).collect()
        };
        let ranges = match self {
            Self::Nothing => Vec::new(),
            Self::Table(table) => vec![range("", of_table(table))],
            Self::Versions(table) => {
                vec![range("old", of_table(table)), range("new", of_table(table))]
            }
            Self::Value(of) => vec![range(
                "",
                vec![Column { now: String::new(), ..Column::new("value", Some(of)) }],
            )],
        };
        let seen = (0..ranges.first().map_or(0, |it| it.columns.len())).map(|at| (0, at)).collect();
        Level { ranges, seen }
    }
}

impl CatalogState {
    /// A stored expression as PostgreSQL shows it, or else as it was written. Unless it is `pretty`, an
    /// operator has parentheses around it.
    pub(in crate::system::pg_catalog) fn deparsed(
        &self,
        stored: &str,
        over: Over<'_>,
        pretty: bool,
    ) -> String {
        let Ok(mut expr) = self.snapshot.expression(stored) else {
            return self.default_text(stored);
        };
        while let Expr::Nested(inner) = expr {
            expr = *inner;
        }
        let zone = self.session.settings.get("timezone").map_or("UTC", String::as_str);
        let formats = Formats {
            then: SessionFormat::default(),
            now: SessionFormat::parse(zone).unwrap_or_default(),
        };
        let mut names = Names::new();
        names.levels.push(over.level());
        if let Ok(typed) = (Reader { world: self, view: None, names, formats }).expr(&expr) {
            return text::write(&[text::Part::Alone(typed.node)], pretty);
        }
        let is_operand = matches!(
            expr,
            Expr::Function(_) | Expr::Cast { .. } | Expr::Identifier(_) | Expr::Value(_)
        );
        let written = self.default_text(&expression_text(expr));
        if pretty || is_operand { written } else { format!("({written})") }
    }
}
