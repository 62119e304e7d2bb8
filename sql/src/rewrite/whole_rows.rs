//! The rewrites that need a table's column names.
//!
//! - A whole-row reference, as in `json_agg(t)` or `row_to_json(t.*)`, becomes a record of the columns.
//! - An alias that names only the first columns, as in `FROM t AS x (a)`, is completed.
//! - The same pass applies [`select_lists`](super::select_lists) and [`aliases`](super::aliases).

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::common::TableReference;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CaseWhen, Cte, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, JoinOperator, ObjectName, ObjectNamePart, OrderBy, Query, Select,
    SelectItem, SelectItemQualifiedWildcardKind as Wildcard, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins, Value, Visitor, VisitorMut,
};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::walk::{Walk, WalkMut};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::SqlError;

use super::dialect::name_fields;
use super::output_names::{beside, shown};
use super::select_lists::{self, Position, renames_output};
use super::with_scope::{Definition, WithScope};
use super::{Resolver, aliases, ambiguity, join_using};

type Columns = Vec<Ident>;

/// Puts records in the place of tables' names, and completes what aliases name.
pub(super) fn rewrite(resolver: &dyn Resolver, query: &mut Query) -> Result<(), SqlError> {
    match query.walk_mut(&mut Records::new(resolver, WithScope::default())) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(error) => Err(error),
    }
}

/// The visitor, which can look up the columns of tables.
pub(super) struct Records<'s> {
    resolver: &'s dyn Resolver,
    queries: WithScope,
    /// Whether no query was met yet: the first one is around all others.
    outermost: bool,
    /// Whether nothing refers to the next query's columns by the names in its select list.
    may_rename: bool,
    /// The parenthesized branches that the visitor has yet to enter.
    branches: select_lists::Deferred,
    /// The FROM clauses of the SELECTs around the present place.
    around: Vec<Vec<TableFactor>>,
    /// For each subquery in FROM around the present place, the level of that clause in `around`. The
    /// subquery sees none of its tables, or those before itself if it is LATERAL and has this alias.
    hidden: Vec<(usize, Option<Ident>)>,
}

impl VisitorMut for Records<'_> {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let may_rename =
            self.queries.enter(query.with.as_ref()) | std::mem::take(&mut self.may_rename);
        for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            let definition = self.definition(table, true);
            if let Some(columns) = &definition.columns {
                let renamed =
                    self.unhide(&mut table.query, false) || renames_output(&mut table.query.body);
                complete(&mut table.alias, columns, renamed);
            }
            self.queries.define(definition);
        }
        ambiguity::check(self, query)?;
        let outermost = std::mem::take(&mut self.outermost);
        if outermost {
            self.unhide(query, false);
        }
        let position = if outermost { Position::Outermost } else { Position::Subquery };
        let as_branch = self.branches.remove(&std::ptr::from_ref::<Query>(query).addr());
        let (position, may_rename) = as_branch.unwrap_or((position, may_rename));
        if as_branch.is_some() && may_rename {
            self.unhide(query, true);
        }
        let deferred = select_lists::rewrite(self, query, position, may_rename)?;
        self.branches.extend(deferred);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.queries.leave();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        let is_derived = matches!(factor, TableFactor::Derived { .. });
        if named_columns(factor).is_some_and(|alias| is_derived || !alias.columns.is_empty())
            && let Some(columns) = self.columns(factor)
        {
            let renamed = match factor {
                TableFactor::Derived { subquery, .. } => {
                    self.unhide(subquery, false) || renames_output(&mut subquery.body)
                }
                _ => false,
            };
            self.may_rename = renamed;
            named_columns(factor).into_iter().for_each(|alias| complete(alias, &columns, renamed));
        }
        if let TableFactor::Derived { lateral, .. } = factor {
            let is_lateral = *lateral;
            self.hidden.push((self.around.len(), alias(factor).filter(|_| is_lateral)));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        if matches!(factor, TableFactor::Derived { .. }) {
            self.hidden.pop();
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::Subquery(subquery)
        | Expr::InSubquery { subquery, .. }
        | Expr::Exists { subquery, .. } = expr
        {
            self.unhide(subquery, true);
            self.may_rename = true;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<SqlError> {
        self.around.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        qualify_wildcards(select);
        self.around.push(aliases::factors(select).cloned().collect());
        let factors = self.around.last().map_or(&[][..], Vec::as_slice);
        let named: Vec<(Ident, &TableFactor)> =
            factors.iter().filter_map(|factor| Some((alias(factor)?, factor))).collect();
        let mut wanted = Wanted {
            names: named.iter().map(|(name, _)| fold(name)).collect(),
            depth: 0,
            found: false,
        };
        let _: ControlFlow<()> = select.walk(&mut wanted);
        if !wanted.found {
            return ControlFlow::Continue(());
        }
        let tables: Vec<(Ident, Columns)> = named
            .into_iter()
            .filter_map(|(name, factor)| Some((name, self.columns(factor)?)))
            .collect();
        let (joined, records, inside) =
            (select.from.iter().any(has_outer_join), &*self, Vec::new());
        let outside = self.outer_columns();
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr @ Expr::Identifier(name)) = &*item
                && tables.iter().any(|(table, _)| fold(table) == fold(name))
                && !tables.iter().flat_map(|(_, columns)| columns).any(|it| fold(it) == fold(name))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: name.clone() };
            }
        }
        let _: ControlFlow<()> =
            select.walk_mut(&mut Whole { tables, joined, records, inside, outside });
        ControlFlow::Continue(())
    }
}

/// The item of FROM that `t.*` refers to.
pub(super) fn wildcard_table<'s>(select: &'s Select, table: &Wildcard) -> Option<&'s TableFactor> {
    let Wildcard::ObjectName(name) = table else { return None };
    let schema = |name: &ObjectName| name.0.iter().nth_back(1)?.as_ident().map(fold);
    let named =
        aliases::factors(select).filter(|it| alias(it).as_ref().map(fold) == last(name).map(fold));
    // Tables in different schemas may have the same name. Prefer the wildcard's schema, then none.
    named.min_by_key(|factor| match factor {
        TableFactor::Table { name: own, .. } => {
            (schema(own) != schema(name), schema(own).is_some())
        }
        _ => (true, true),
    })
}

fn has_outer_join(table: &TableWithJoins) -> bool {
    use JoinOperator::{CrossJoin, Inner, Join};
    !table.joins.iter().all(|it| matches!(it.join_operator, Join(_) | Inner(_) | CrossJoin(_)))
}

/// Gives `t.*` the schema with which FROM names `t`. DataFusion finds the table only by that name.
fn qualify_wildcards(select: &mut Select) {
    let qualified = aliases::factors(select).filter_map(|factor| match factor {
        TableFactor::Table { name, alias: None, args: None, .. } if name.0.len() > 1 => {
            Some(name.clone())
        }
        _ => None,
    });
    let qualified: Vec<ObjectName> = qualified.collect();
    for item in &mut select.projection {
        if let SelectItem::QualifiedWildcard(Wildcard::ObjectName(name), _) = item
            && name.0.len() == 1
            && let [full] = qualified
                .iter()
                .filter(|it| last(it).map(fold) == last(name).map(fold))
                .collect::<Vec<_>>()[..]
        {
            name.clone_from(full);
        }
    }
}

pub(crate) fn alias(factor: &TableFactor) -> Option<Ident> {
    match factor {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. } => Some(alias.name.clone()),
        TableFactor::Table { name, .. } => name.0.last()?.as_ident().cloned(),
        _ => None,
    }
}

pub(super) fn renamed(columns: Columns, alias: Option<&TableAlias>) -> Columns {
    let given = alias.map_or_default(|alias| alias.columns.as_slice());
    let name =
        |(at, column): (usize, Ident)| given.get(at).map_or(column, |given| given.name.clone());
    let mut taken = BTreeSet::new();
    // DataFusion would add a visible suffix to a name that is repeated.
    let unique = |(at, mut name): (usize, Ident)| {
        while !taken.insert(fold(&name)) {
            name = Ident::with_quote('"', format!("{}{at}", beside(&name).value));
        }
        name
    };
    columns.into_iter().enumerate().map(name).enumerate().map(unique).collect()
}

fn named_columns(factor: &mut TableFactor) -> Option<&mut TableAlias> {
    match factor {
        TableFactor::Table { alias, args: None, .. } | TableFactor::Derived { alias, .. } => {
            alias.as_mut()
        }
        _ => None,
    }
}

/// Lists all columns in an alias that names only some, or whose query gives them other names.
fn complete(alias: &mut TableAlias, columns: &[Ident], renamed: bool) {
    let marked = columns.iter().any(|name| shown(&name.value) != name.value);
    if alias.columns.is_empty() && !renamed && !marked {
        return;
    }
    let others = columns.iter().skip(alias.columns.len()).cloned();
    let others = others.map(|name| TableAliasColumnDef { name, data_type: None });
    alias.columns.extend(others);
}

impl<'s> Records<'s> {
    fn new(resolver: &'s dyn Resolver, queries: WithScope) -> Self {
        Self {
            resolver,
            queries,
            outermost: true,
            may_rename: true,
            branches: select_lists::Deferred::new(),
            around: Vec::new(),
            hidden: Vec::new(),
        }
    }

    /// See [`unhide`](super::aliases::unhide). A `correlated` query also sees the columns of those around it.
    fn unhide(&self, query: &mut Query, correlated: bool) -> bool {
        let SetExpr::Select(select) = query.body.as_mut() else { return false };
        self.unhide_in(select, query.order_by.as_mut(), correlated)
    }

    pub(super) fn unhide_in(
        &self,
        select: &mut Select,
        order_by: Option<&mut OrderBy>,
        correlated: bool,
    ) -> bool {
        aliases::unhide(select, order_by, |select| {
            let outer = self.around.iter().flatten().filter(|_| correlated);
            let columns = aliases::factors(select).chain(outer).filter_map(|it| self.columns(it));
            columns.flatten().map(|name| fold(&name)).collect()
        })
    }

    /// The WITH query that a name in FROM refers to.
    pub(super) fn with_query(&self, name: &ObjectName) -> Option<&Definition> {
        self.queries.get(&fold(last(name).filter(|_| name.0.len() == 1)?))
    }

    pub(super) fn is_volatile(&self, function: &ObjectName) -> bool {
        last(function).is_some_and(|name| self.resolver.is_volatile(&fold(name)))
    }

    /// The columns of the table or view with this alias. Its row type ignores the aliases of columns.
    fn declared_columns(&self, table: &Ident) -> Option<Columns> {
        match self.around.last()?.iter().find(|it| alias(it).as_ref() == Some(table))? {
            TableFactor::Table { name, args: None, .. } if self.with_query(name).is_none() => {
                self.columns(&build::table(name.clone(), None, None))
            }
            _ => None,
        }
    }

    /// The columns of outer queries that the innermost SELECT can name.
    fn outer_columns(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for (level, factors) in (1..self.around.len()).zip(&self.around) {
            let within = self.hidden.iter().find(|(own, _)| *own == level).map(|(_, name)| name);
            let is_visible = |factor: &&TableFactor| {
                within.is_none_or(|own| own.is_some() && *own != alias(factor))
            };
            let columns = factors.iter().take_while(is_visible).filter_map(|it| self.columns(it));
            names.extend(columns.flatten().map(|name| fold(&name)));
        }
        names
    }

    /// The columns of a query, if they can be told from its text.
    fn of_query(&self, query: &Query, alias: Option<&TableAlias>) -> Option<Columns> {
        let columns = match query.with {
            Some(_) => self.inside(query, false).of_body(&query.body),
            None => self.of_body(&query.body),
        };
        Some(renamed(columns?, alias))
    }

    /// The scope of a query's body, with its WITH queries. Their ambiguous names are found only on
    /// request, because that search looks up columns again.
    pub(super) fn inside(&self, query: &Query, finds_ambiguous: bool) -> Self {
        let mut inner = Records::new(self.resolver, self.queries.clone());
        for table in query.with.iter().flat_map(|with| &with.cte_tables) {
            let definition = inner.definition(table, finds_ambiguous);
            inner.queries.define(definition);
        }
        inner
    }

    fn definition(&self, table: &Cte, finds_ambiguous: bool) -> Definition {
        let columns = self.of_query(&table.query, Some(&table.alias));
        let searched = columns.as_deref().filter(|_| finds_ambiguous).unwrap_or_default();
        let ambiguous = ambiguity::in_query(self, &table.query, searched);
        Definition { name: fold(&table.alias.name), columns, ambiguous }
    }

    pub(super) fn of_body(&self, body: &SetExpr) -> Option<Columns> {
        match body {
            SetExpr::Select(select) => {
                let columns = select.projection.iter().map(|item| self.of_item(select, item));
                Some(columns.collect::<Option<Vec<_>>>()?.concat())
            }
            SetExpr::Query(query) => self.of_query(query, None),
            SetExpr::SetOperation { left, .. } => self.of_body(left),
            SetExpr::Values(values) => {
                let columns = 1..=values.rows.first()?.content.len();
                Some(columns.map(|number| Ident::new(format!("column{number}"))).collect())
            }
            _ => None,
        }
    }

    pub(super) fn of_item(&self, select: &Select, item: &SelectItem) -> Option<Columns> {
        match item {
            SelectItem::UnnamedExpr(expr) => {
                Some(vec![Ident::with_quote('"', name_of(join_using::first_column(expr), 0)?)])
            }
            SelectItem::ExprWithAlias { alias, .. } => Some(vec![alias.clone()]),
            SelectItem::Wildcard(_) => {
                Some(join_using::all_columns(self, select)?.into_iter().map(|it| it.name).collect())
            }
            SelectItem::QualifiedWildcard(table, _) => self.columns(wildcard_table(select, table)?),
            SelectItem::ExprWithAliases { .. } => None,
        }
    }

    /// The columns of a table, if they can be told.
    pub(super) fn columns(&self, factor: &TableFactor) -> Option<Columns> {
        match factor {
            TableFactor::Derived { subquery, alias, .. } => self.of_query(subquery, alias.as_ref()),
            TableFactor::Table { name, alias, args: None, .. } => {
                if let Some(definition) = self.with_query(name) {
                    return Some(renamed(definition.columns.clone()?, alias.as_ref()));
                }
                let parts: Option<Vec<String>> =
                    name.0.iter().map(|part| part.as_ident().map(fold)).collect();
                let name = match parts?.as_slice() {
                    [table] => TableReference::bare(table.clone()),
                    [schema, table] => TableReference::partial(schema.clone(), table.clone()),
                    _ => return None,
                };
                let table = self.resolver.table(&name)?;
                let schema = table.schema();
                let column = |name: &String| Ident::with_quote('"', name);
                // Some columns have a hidden name.
                let names = schema.fields().iter().map(|field| field.name());
                let columns = names.filter(|name| !shown(name).is_empty()).map(column).collect();
                Some(renamed(columns, alias.as_ref()))
            }
            _ => None,
        }
    }
}

/// Whether any table's name is used as a value, or in a subquery.
struct Wanted {
    names: Vec<String>,
    /// How many subqueries surround the present place.
    depth: usize,
    found: bool,
}

impl Visitor for Wanted {
    type Break = ();

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.found |= match expr {
            Expr::CompoundIdentifier(path) if self.depth > 0 => {
                matches!(&path[..], [table, _] if self.names.contains(&fold(table)))
            }
            Expr::Identifier(name) => self.names.contains(&fold(name)),
            Expr::QualifiedWildcard(name, _) => {
                last(name).is_some_and(|name| self.names.contains(&fold(name)))
            }
            Expr::Function(call) => whole_rows(call).any(|name| self.names.contains(&fold(name))),
            _ => false,
        };
        if self.found { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

/// The `t` of `f(t.*)`.
fn whole_rows(call: &Function) -> impl Iterator<Item = &Ident> {
    let arguments = match &call.args {
        FunctionArguments::List(list) => list.args.as_slice(),
        _ => &[],
    };
    arguments.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => last(name),
        _ => None,
    })
}

fn last(name: &ObjectName) -> Option<&Ident> {
    name.0.last().and_then(ObjectNamePart::as_ident)
}

struct Whole<'r, 's> {
    tables: Vec<(Ident, Columns)>,
    /// Whether FROM has an outer join, which may fill a table's columns with NULLs.
    joined: bool,
    records: &'r Records<'s>,
    /// The SELECTs around the present place, from the table's own inwards.
    inside: Vec<Level>,
    /// The columns of the queries around the table's own. A column of any level wins over a table.
    outside: BTreeSet<String>,
}

/// The names that one SELECT defines.
#[derive(Default)]
struct Level {
    columns: BTreeSet<String>,
    /// Empty for the SELECT whose tables are being looked for.
    tables: BTreeSet<String>,
}

impl Whole<'_, '_> {
    /// DataFusion reads `t.c` as a field of a subquery's column `t` before it looks for an outer
    /// table `t`. A schema in front rules that out; any schema matches a table that has none.
    fn qualify(&self, path: &mut Vec<Ident>) {
        let [table, _] = path.as_slice() else { return };
        let (name, subqueries) = (fold(table), self.inside.get(1..).unwrap_or_default());
        if subqueries.iter().any(|level| level.tables.contains(&name))
            || !subqueries.iter().any(|level| level.columns.contains(&name))
        {
            return;
        }
        let mut factors = self.records.around.last().into_iter().flatten();
        let schema = match factors.find(|it| alias(it).is_some_and(|own| fold(&own) == name)) {
            None => return,
            Some(TableFactor::Table { name, alias: None, .. }) => name.0.iter().nth_back(1),
            Some(_) => None,
        };
        let schema = schema.and_then(ObjectNamePart::as_ident).cloned();
        path.insert(0, schema.unwrap_or_else(|| Ident::with_quote('"', "\u{1}any schema")));
    }

    /// In `ROW(t.*)`, the wildcard stands for the columns one by one.
    fn spread(&self, argument: FunctionArg) -> Vec<FunctionArg> {
        let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) = &argument else {
            return vec![argument];
        };
        let name = last(name).map(fold);
        let found = self.tables.iter().find(|(table, _)| Some(fold(table)) == name);
        let Some((table, columns)) = found else { return vec![argument] };
        let value = |column: &Ident| Expr::CompoundIdentifier(vec![table.clone(), column.clone()]);
        columns.iter().map(|it| FunctionArg::Unnamed(FunctionArgExpr::Expr(value(it)))).collect()
    }

    /// Whether a column or an inner table has the name of a table.
    fn is_hidden(&self, table: &str) -> bool {
        let mut taken = self.inside.iter().flat_map(|level| [&level.columns, &level.tables]);
        self.outside.contains(table) || taken.any(|names| names.contains(table))
    }

    /// `(t).c` is `t.c`, also where `c` is an alias that the row type does not have.
    fn selected_column(&self, expr: &Expr) -> Option<Expr> {
        let Expr::CompoundFieldAccess { root, access_chain } = expr else { return None };
        let (Expr::Nested(row), [AccessExpr::Dot(Expr::Value(field))]) =
            (&**root, &access_chain[..])
        else {
            return None;
        };
        let Expr::Identifier(name) = &**row else { return None };
        let (name, field) = (fold(name), field.value.clone().into_string()?);
        let (table, columns) = self.tables.iter().find(|(table, _)| fold(table) == name)?;
        let column = columns.iter().find(|it| fold(it) == field)?;
        (!self.is_hidden(&name))
            .then(|| Expr::CompoundIdentifier(vec![table.clone(), column.clone()]))
    }

    fn record(&self, name: &Ident) -> Option<Expr> {
        let (table, columns) = self.tables.iter().find(|(table, _)| fold(table) == fold(name))?;
        let value = |column: &Ident| Expr::CompoundIdentifier(vec![table.clone(), column.clone()]);
        let fields = self.records.declared_columns(table).unwrap_or_else(|| columns.clone());
        let pair = |(field, column): (&Ident, &Ident)| {
            let name = Value::SingleQuotedString(shown(&fold(field)).to_owned());
            [Expr::value(name), value(column)]
        };
        let record = build::call("record_of", fields.iter().zip(columns).flat_map(pair).collect());
        if !self.joined {
            return Some(record);
        }
        let known = build::call("num_nonnulls", columns.iter().map(value).collect());
        let (left, right) = (Box::new(known), Box::new(build::number(0)));
        let condition = Expr::BinaryOp { left, op: BinaryOperator::Gt, right };
        Some(Expr::Case {
            case_token: AttachedToken::empty(),
            end_token: AttachedToken::empty(),
            operand: None,
            conditions: vec![CaseWhen { condition, result: record }],
            else_result: None,
        })
    }
}

impl VisitorMut for Whole<'_, '_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let mut level = Level::default();
        for factor in aliases::factors(select) {
            level.columns.extend(self.records.columns(factor).iter().flatten().map(fold));
            if !self.inside.is_empty() {
                level.tables.extend(alias(factor).as_ref().map(fold));
            }
        }
        self.inside.push(level);
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &mut Select) -> ControlFlow<()> {
        self.inside.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Some(column) = self.selected_column(expr) {
            *expr = column;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(name) => {
                if !self.is_hidden(&fold(name))
                    && let Some(record) = self.record(name)
                {
                    *expr = record;
                }
            }
            Expr::QualifiedWildcard(name, _) => {
                if let Some(record) = last(name).and_then(|name| self.record(name)) {
                    *expr = record;
                }
            }
            Expr::CompoundIdentifier(path) => self.qualify(path),
            Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("row") => {
                if let FunctionArguments::List(list) = &mut call.args {
                    list.args = list.args.drain(..).flat_map(|it| self.spread(it)).collect();
                }
                name_fields(expr);
            }
            Expr::Function(call) => {
                let FunctionArguments::List(list) = &mut call.args else {
                    return ControlFlow::Continue(());
                };
                for argument in &mut list.args {
                    if let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) = argument
                        && let Some(record) = last(name).and_then(|name| self.record(name))
                    {
                        *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(record));
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
