//! Prints a view's query as it was written, with the changes that keep its meaning when it is parsed
//! again: relations and columns may have been renamed or added, and the search path may differ.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{self, Expr, Ident, SelectItem, SetExpr, TableFactor};
use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_catalog::lookup::{composite_type, function_named, split, user_type};
use meridian_sql_catalog::{TypeInfo, ViewInfo, ViewSource};
use meridian_sql_parser::column_name::{UNNAMED, name_of};
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::tokens::tokenize;
use meridian_sql_parser::walk::{WalkMut, visit_expressions, visit_expressions_mut};
use meridian_sql_parser::{build, fold, quote_identifier};

use super::names::{added_columns, relation, source_named};
use crate::extension_names::providing;
use crate::system::pg_catalog::state::CatalogState;

pub(super) fn query(world: &CatalogState, view: &ViewInfo) -> String {
    let Ok(mut query) = world.snapshot.query(&view.query) else { return view.query.clone() };
    expand_wildcard(view, &mut query);
    let (uses, with_queries, aliased) = (Uses::of(&query), Vec::new(), Vec::new());
    let mut relations = Relations { world, view, uses, with_queries, aliased };
    let _ = query.walk_mut(&mut relations);
    let _: ControlFlow<()> = visit_expressions_mut(&mut query, |expr| {
        // An alias has no schema.
        if let Expr::CompoundIdentifier(path) = expr
            && path.len() == 3
            && relations.aliased.contains(&fold(&path[1]))
        {
            path.remove(0);
        }
        ControlFlow::Continue(())
    });
    qualify_objects(world, &view.search_path, &mut query);
    if name_columns(view, &mut query).is_some() {
        return query.to_string();
    }
    let names: Vec<_> = view.columns.iter().map(|it| quote_identifier(&it.name)).collect();
    format!("SELECT * FROM ({query}) {} ({})", quote_identifier(&view.name), names.join(", "))
}

fn identifier(name: &str) -> Ident {
    if quote_identifier(name) == name { Ident::new(name) } else { build::quoted(name) }
}

fn parsed(name: &str) -> Option<ast::ObjectName> {
    Some(identifiers(name).ok()?.iter().map(|part| identifier(part)).collect::<Vec<_>>().into())
}

/// Lists the columns for the `*` of a single relation, so that such a view stays updatable.
fn expand_wildcard(view: &ViewInfo, query: &mut ast::Query) -> Option<()> {
    let (None, SetExpr::Select(select)) = (&query.with, query.body.as_mut()) else { return None };
    let [from] = select.from.as_slice() else { return None };
    let (TableFactor::Table { name, alias, args: None, .. }, []) =
        (&from.relation, from.joins.as_slice())
    else {
        return None;
    };
    let source =
        source_named(view, name).filter(|_| alias.iter().all(|it| it.columns.is_empty()))?;
    let columns = source
        .columns
        .iter()
        .map(|it| SelectItem::UnnamedExpr(Expr::Identifier(identifier(&it.name))));
    let expanded = |item| match item {
        SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => columns.clone().collect(),
        other => vec![other],
    };
    select.projection = select.projection.drain(..).flat_map(expanded).collect();
    Some(())
}

/// Gives the select list the names of the view's columns, unless other clauses may need the old ones.
fn name_columns(view: &ViewInfo, query: &mut ast::Query) -> Option<()> {
    let mut body = query.body.as_mut();
    while let SetExpr::SetOperation { left, .. } = body {
        body = left;
    }
    let SetExpr::Select(select) = body else { return None };
    let is_grouped =
        !matches!(&select.group_by, ast::GroupByExpr::Expressions(by, _) if by.is_empty());
    let needs_names = query.order_by.is_some() || is_grouped || select.distinct.is_some();
    for (item, column) in select.projection.iter_mut().zip(&view.columns) {
        let (name, expr) = match item {
            SelectItem::UnnamedExpr(expr) => {
                (name_of(expr, 0).unwrap_or_else(|| UNNAMED.to_owned()), expr)
            }
            SelectItem::ExprWithAlias { expr, alias } => (fold(alias), expr),
            _ => return None,
        };
        if name != column.name {
            (!needs_names).then_some(())?;
            *item = SelectItem::ExprWithAlias {
                expr: build::take(expr),
                alias: identifier(&column.name),
            };
        }
    }
    Some(())
}

/// The ways in which a query could notice an added column.
#[derive(Default)]
struct Uses {
    words: BTreeSet<String>,
    /// The names without a qualifier, which may stand for whole rows.
    values: BTreeSet<String>,
    has_wildcard: bool,
}

impl Uses {
    fn of(query: &ast::Query) -> Self {
        let mut uses = Self::default();
        let mut tokens = tokenize(&query.to_string()).unwrap_or_default();
        tokens.retain(|it| !matches!(it.token, Token::Whitespace(_)));
        for three in tokens.windows(3) {
            let (before, after) = (&three[0].token, &three[2].token);
            let ends_item = *after == Token::Comma || after.to_string() == "FROM";
            uses.has_wildcard |=
                three[1].token == Token::Mul && (*before == Token::Period || ends_item);
            if let Token::Word(word) = &three[1].token {
                uses.words.insert(word.value.to_lowercase());
            }
        }
        let _: ControlFlow<()> = visit_expressions(query, |expr| {
            if let Expr::Identifier(name) = expr {
                uses.values.insert(fold(name));
            }
            ControlFlow::Continue(())
        });
        uses
    }

    fn may_see(&self, table: &Ident, column: &str) -> bool {
        self.has_wildcard
            || [&fold(table), column].into_iter().any(|it| self.values.contains(it))
            || ["natural", &column.to_lowercase()].into_iter().any(|it| self.words.contains(it))
    }
}

/// Replaces each relation by one with the name and the columns that the query expects.
struct Relations<'w> {
    world: &'w CatalogState,
    view: &'w ViewInfo,
    uses: Uses,
    /// For each query around the present place, its WITH queries and how many of them are visible.
    with_queries: Vec<(Vec<String>, usize)>,
    /// The relations that were given their old names as aliases.
    aliased: Vec<String>,
}

impl<'w> Relations<'w> {
    fn source(&self, name: &ast::ObjectName) -> Option<&'w ViewSource> {
        let (schema, own) = split(name)?;
        let mut visible =
            self.with_queries.iter().flat_map(|(names, count)| names.iter().take(*count));
        source_named(self.view, name).filter(|_| schema.is_some() || !visible.any(|it| *it == own))
    }

    fn replace(&mut self, factor: &mut TableFactor) -> Option<()> {
        let TableFactor::Table { name, alias, args: None, .. } = factor else { return None };
        let source = self.source(name)?;
        let (shown, own, columns) = relation(self.world, self.view, name).ok()?;
        let called = alias.clone().unwrap_or_else(|| build::alias(identifier(&source.name), []));
        let differs = columns.iter().any(|it| it.now != it.then)
            || added_columns(self.world, source)
                .iter()
                .any(|it| self.uses.may_see(&called.name, it));
        *name = parsed(&shown)?;
        if differs || own != source.name {
            self.aliased.push(source.name.clone());
            *alias = Some(called.clone());
        }
        if differs {
            let items = columns.iter().map(|it| SelectItem::ExprWithAlias {
                expr: Expr::Identifier(identifier(&it.now)),
                alias: identifier(&it.then),
            });
            *factor = build::derived(
                build::select(items.collect(), vec![build::relation(name.clone(), None)], None),
                called,
            );
        }
        Some(())
    }
}

impl ast::VisitorMut for Relations<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        let names: Vec<_> = query
            .with
            .iter()
            .flat_map(|it| &it.cte_tables)
            .map(|it| fold(&it.alias.name))
            .collect();
        let visible = if query.with.iter().any(|it| it.recursive) { names.len() } else { 0 };
        self.with_queries.push((names, visible));
        ControlFlow::Continue(())
    }

    /// The first queries inside another are those of its WITH clause.
    fn post_visit_query(&mut self, _: &mut ast::Query) -> ControlFlow<()> {
        self.with_queries.pop();
        if let Some((_, visible)) = self.with_queries.last_mut() {
            *visible += 1;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        self.replace(factor);
        ControlFlow::Continue(())
    }
}

/// Adds schemas to the types and functions that the session would not find.
fn qualify_objects(world: &CatalogState, path: &[String], query: &mut ast::Query) {
    let _: ControlFlow<()> = visit_expressions_mut(query, |expr| {
        match expr {
            Expr::Cast { data_type, .. } => {
                let composite = || Some(composite_type(&world.snapshot, path, data_type)?.oid());
                let oid = user_type(&world.snapshot, path, data_type)
                    .map(TypeInfo::oid)
                    .or_else(composite);
                if let Some(name) = oid.and_then(|oid| parsed(&world.format_type(oid, None))) {
                    *data_type = ast::DataType::Custom(name, Vec::new());
                }
            }
            Expr::Function(call) => {
                if let Some(own) = function_named(&world.snapshot, path, &call.name)
                    && let Some(name) = parsed(&world.qualified(
                        own.schema,
                        &own.routine.name,
                        world.is_function_visible(own),
                    ))
                {
                    call.name = name;
                } else if let Some(extension) = providing(&world.snapshot, path, &call.name)
                    && let Some((_, name)) = split(&call.name)
                    && let Some(name) =
                        world.extension_function(extension, &name).as_deref().and_then(parsed)
                {
                    call.name = name;
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
}
