//! Decides which names in a statement are variables and which are columns.
//!
//! As in PL/pgSQL, an ambiguous name is refused. The columns of every query must therefore be
//! known; those of a subquery or WITH query are its select list.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast::{self, VisitorMut};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::fold;
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_parser::walk::WalkMut;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::program::{Kind, Part, Use, Variable};
use crate::plan::Scope;

/// Marks what an ORDER BY or GROUP BY takes from the SELECT list.
const SELECTED: char = '\u{1}';
/// Marks a parameter that is in place.
const DONE: char = '\u{2}';

/// Names of columns, in their order.
type Columns = Vec<String>;

/// The columns of a table under an alias, which may rename the first ones.
fn renamed(columns: Columns, alias: Option<&ast::TableAlias>) -> Columns {
    let given = alias.map_or(&[][..], |alias| &alias.columns);
    given
        .iter()
        .map(|column| fold(&column.name))
        .chain(columns.into_iter().skip(given.len()))
        .collect()
}

/// Puts parameters in place of variables.
pub(super) struct Names<'n> {
    pub(super) scope: &'n Scope,
    pub(super) procedure: &'n str,
    pub(super) variables: &'n [Variable],
    /// What names stand for, in this block and those around it.
    pub(super) frames: &'n [BTreeMap<String, usize>],
    /// What the parameters are.
    pub(super) uses: Vec<Use>,
    /// As in a function in SQL, a name is a column if it can be one.
    pub(super) columns_win: bool,
    /// The columns of the queries around a name.
    levels: Vec<Columns>,
    /// What queries in WITH select, by their names.
    with: BTreeMap<String, Columns>,
    /// What INSERTs take their rows from: there the table's own columns are unknown.
    sources: Vec<Option<Box<ast::Query>>>,
}

impl<'n> Names<'n> {
    pub(super) fn new(
        scope: &'n Scope,
        procedure: &'n str,
        variables: &'n [Variable],
        frames: &'n [BTreeMap<String, usize>],
    ) -> Self {
        let (uses, levels, sources) = (Vec::new(), Vec::new(), Vec::new());
        let with = BTreeMap::new();
        Self {
            scope,
            procedure,
            variables,
            frames,
            uses,
            columns_win: false,
            levels,
            with,
            sources,
        }
    }

    fn find(&self, name: &str) -> Option<usize> {
        self.frames.iter().rev().find_map(|frame| frame.get(name).copied())
    }

    fn of_table(&self, name: &ast::ObjectName) -> Columns {
        if let [ast::ObjectNamePart::Identifier(alone)] = name.0.as_slice()
            && let Some(columns) = self.with.get(&fold(alone))
        {
            return columns.clone();
        }
        let Ok(name) = object_name_to_table_reference(name.clone(), true) else {
            return Columns::new();
        };
        let columns = match (self.scope.table_named(&name), self.scope.view_named(&name)) {
            (Some(table), _) => table.columns.clone(),
            (None, Some(view)) => view.columns.clone(),
            (None, None) => Vec::new(),
        };
        columns.into_iter().map(|column| column.name).collect()
    }

    fn of_joined(&self, joined: &[ast::TableWithJoins]) -> Columns {
        let all = joined.iter().flat_map(|own| {
            std::iter::once(&own.relation).chain(own.joins.iter().map(|join| &join.relation))
        });
        all.flat_map(|factor| self.of_factor(factor)).collect()
    }

    fn of_factor(&self, factor: &ast::TableFactor) -> Columns {
        use ast::TableFactor::{Derived, Function, NestedJoin, Table, UNNEST};
        let last =
            |name: &ast::ObjectName| name.0.last().and_then(|part| part.as_ident()).map(fold);
        let (mut columns, name, alias) = match factor {
            Table { name, alias, args: None, .. } => (self.of_table(name), last(name), alias),
            Table { name, alias, .. } | Function { name, alias, .. } => {
                (Vec::new(), last(name), alias)
            }
            UNNEST { alias, .. } => (Vec::new(), Some("unnest".to_owned()), alias),
            Derived { subquery, alias, .. } => {
                return renamed(self.selected(&subquery.body), alias.as_ref());
            }
            NestedJoin { table_with_joins, .. } => {
                return self.of_joined(std::slice::from_ref(table_with_joins));
            }
            _ => return Columns::new(),
        };
        columns = renamed(columns, alias.as_ref());
        // The name alone is a row, or the column of a function.
        columns.extend(alias.as_ref().map(|alias| fold(&alias.name)).or(name));
        columns
    }

    fn of_body(&self, body: &ast::SetExpr) -> Columns {
        match body {
            ast::SetExpr::Select(select) => self.of_joined(&select.from),
            ast::SetExpr::SetOperation { left, right, .. } => {
                self.of_body(left).into_iter().chain(self.of_body(right)).collect()
            }
            _ => Columns::new(),
        }
    }

    /// The names of what a query selects.
    fn selected(&self, body: &ast::SetExpr) -> Columns {
        match body {
            ast::SetExpr::Query(query) => self.selected(&query.body),
            ast::SetExpr::SetOperation { left, .. } => self.selected(left),
            ast::SetExpr::Select(select) => {
                self.of_items(&select.projection, || self.of_joined(&select.from))
            }
            ast::SetExpr::Values(values) => {
                let width = values.rows.first().map_or(0, |row| row.content.len());
                (1..=width).map(|number| format!("column{number}")).collect()
            }
            ast::SetExpr::Insert(write)
            | ast::SetExpr::Update(write)
            | ast::SetExpr::Delete(write) => {
                let returning = match write {
                    ast::Statement::Insert(insert) => &insert.returning,
                    ast::Statement::Update(update) => &update.returning,
                    ast::Statement::Delete(delete) => &delete.returning,
                    _ => &None,
                };
                self.of_items(returning.as_deref().unwrap_or_default(), || self.of_write(write))
            }
            _ => Columns::new(),
        }
    }

    /// The names of a select list, in which a wildcard stands for `all`.
    fn of_items(&self, items: &[ast::SelectItem], all: impl Fn() -> Columns) -> Columns {
        let names = items.iter().flat_map(|item| match item {
            ast::SelectItem::UnnamedExpr(expr) => {
                // In PL/pgSQL, a variable that is named like a function is not taken for ambiguous.
                let is_column =
                    matches!(expr, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_));
                vec![name_of(expr, 0).filter(|_| is_column || self.columns_win).unwrap_or_default()]
            }
            ast::SelectItem::ExprWithAlias { alias, .. } => vec![fold(alias)],
            ast::SelectItem::ExprWithAliases { .. } => Columns::new(),
            ast::SelectItem::QualifiedWildcard(..) | ast::SelectItem::Wildcard(_) => all(),
        });
        names.collect()
    }

    /// The columns that the clauses of a write can name.
    fn of_write(&self, statement: &ast::Statement) -> Columns {
        match statement {
            ast::Statement::Insert(ast::Insert {
                table: ast::TableObject::TableName(name),
                ..
            }) => self.of_table(name),
            ast::Statement::Update(update) => {
                let from = match &update.from {
                    Some(
                        ast::UpdateTableFromKind::BeforeSet(from)
                        | ast::UpdateTableFromKind::AfterSet(from),
                    ) => from.as_slice(),
                    None => &[],
                };
                let own = self.of_joined(std::slice::from_ref(&update.table));
                own.into_iter().chain(self.of_joined(from)).collect()
            }
            ast::Statement::Delete(delete) => {
                let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) =
                    &delete.from;
                let using = delete.using.as_deref().unwrap_or_default();
                self.of_joined(from).into_iter().chain(self.of_joined(using)).collect()
            }
            _ => Columns::new(),
        }
    }

    /// The variable that an expression stands for, if it stands for one.
    fn meant(&self, expr: &ast::Expr) -> Result<Option<Use>, SqlError> {
        let whole = |variable| Some(Use { variable, part: Part::All });
        let (name, field) = match expr {
            // The first is FOUND.
            ast::Expr::Value(_) => return Ok(placeholder(expr).and_then(|own| whole(own + 1))),
            ast::Expr::Identifier(name) => (fold(name), None),
            ast::Expr::CompoundIdentifier(path) => match path.as_slice() {
                [of, name] if fold(of) == self.procedure => {
                    return Ok(self.find(&fold(name)).and_then(whole));
                }
                [record, field] => (fold(record), Some(fold(field))),
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        let Some(variable) = self.find(&name) else { return Ok(None) };
        if let Some(field) = field {
            let is_record = self.variables[variable].kind == Kind::Record;
            return Ok(is_record.then_some(Use { variable, part: Part::Field(field) }));
        }
        if self.levels.iter().any(|columns| columns.contains(&name)) {
            if self.columns_win {
                return Ok(None);
            }
            let message = format!("column reference \"{name}\" is ambiguous");
            return Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message)
                .detail("It could refer to either a PL/pgSQL variable or a table column.")
                .hint("Give the variable another name, or write the column as table.column."));
        }
        Ok(whole(variable))
    }

    /// The element of an array that an expression stands for, where variables tell which: so a statement has it as one
    /// parameter, and may look a key up with it.
    fn element(&self, expr: &ast::Expr) -> Result<Option<Use>, SqlError> {
        let ast::Expr::CompoundFieldAccess { root, access_chain } = expr else { return Ok(None) };
        let [ast::AccessExpr::Subscript(ast::Subscript::Index { index })] = access_chain.as_slice()
        else {
            return Ok(None);
        };
        let (ast::Expr::Identifier(_), ast::Expr::Identifier(_)) = (root.as_ref(), index) else {
            return Ok(None);
        };
        let (Some(array), Some(index)) = (self.meant(root)?, self.meant(index)?) else {
            return Ok(None);
        };
        let of = |own: &Use| self.variables[own.variable].kind;
        let fits = matches!(of(&array), Kind::Of(PgType::Array(_)))
            && of(&index) == Kind::Of(PgType::Int4);
        let part = Part::Element(index.variable);
        Ok(fits.then_some(Use { variable: array.variable, part }))
    }

    /// The parameter for a use.
    fn parameter(&mut self, own: Use) -> String {
        let place = self.uses.iter().position(|other| *other == own).unwrap_or_else(|| {
            self.uses.push(own);
            self.uses.len() - 1
        });
        format!("${}", place + 1)
    }
}

/// Marks an expression that is nothing but one of these names.
fn mark(expr: &mut ast::Expr, selected: &Columns) {
    if let ast::Expr::Identifier(name) = expr
        && selected.contains(&fold(name))
    {
        *name = ast::Ident { quote_style: Some(SELECTED), ..ast::Ident::new(fold(name)) };
    }
}

impl VisitorMut for Names<'_> {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        for own in query.with.iter().flat_map(|with| &with.cte_tables) {
            let columns = renamed(self.selected(&own.query.body), Some(&own.alias));
            self.with.insert(fold(&own.alias.name), columns);
        }
        let columns = self.of_body(&query.body);
        let selected = self.selected(&query.body);
        if let Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(all), .. }) =
            &mut query.order_by
        {
            all.iter_mut().for_each(|own| mark(&mut own.expr, &selected));
        }
        if let ast::SetExpr::Select(select) = query.body.as_mut()
            && let ast::GroupByExpr::Expressions(all, _) = &mut select.group_by
        {
            let selected = selected.into_iter().filter(|name| !columns.contains(name)).collect();
            all.iter_mut().for_each(|own| mark(own, &selected));
        }
        self.levels.push(columns);
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut ast::Query) -> ControlFlow<SqlError> {
        self.levels.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_statement(&mut self, statement: &mut ast::Statement) -> ControlFlow<SqlError> {
        if let ast::Statement::Insert(insert) = statement {
            let mut source = insert.source.take();
            if let Some(source) = &mut source {
                source.walk_mut(self)?;
            }
            self.sources.push(source);
        }
        let columns = self.of_write(statement);
        self.levels.push(columns);
        ControlFlow::Continue(())
    }

    fn post_visit_statement(&mut self, statement: &mut ast::Statement) -> ControlFlow<SqlError> {
        self.levels.pop();
        if let ast::Statement::Insert(insert) = statement {
            insert.source = self.sources.pop().flatten();
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<SqlError> {
        match self.element(expr) {
            Ok(Some(own)) => {
                let name = ast::Ident::new(self.parameter(own));
                *expr = ast::Expr::Identifier(ast::Ident { quote_style: Some(DONE), ..name });
                ControlFlow::Continue(())
            }
            Ok(None) => ControlFlow::Continue(()),
            Err(error) => ControlFlow::Break(error),
        }
    }

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<SqlError> {
        if let ast::Expr::Identifier(name) = expr
            && name.quote_style == Some(DONE)
        {
            let name = std::mem::take(&mut name.value);
            *expr = ast::Expr::value(ast::Value::Placeholder(name));
            return ControlFlow::Continue(());
        }
        if let ast::Expr::Identifier(name) = expr
            && name.quote_style == Some(SELECTED)
        {
            name.quote_style = Some('"');
            return ControlFlow::Continue(());
        }
        let found = match self.meant(expr) {
            Ok(Some(found)) => found,
            Ok(None) => return ControlFlow::Continue(()),
            Err(error) => return ControlFlow::Break(error),
        };
        *expr = ast::Expr::value(ast::Value::Placeholder(self.parameter(found)));
        ControlFlow::Continue(())
    }
}
