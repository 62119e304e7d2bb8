//! Decides which names in a statement are variables and which are columns.
//!
//! As in PL/pgSQL, an ambiguous name is refused. The columns of every query must therefore be
//! known; those of a subquery or WITH query are its select list.

mod arrays;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast::{self, VisitorMut};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_parser::walk::WalkMut;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{SqlError, SqlState};

use super::program::{Kind, Part, Target, Use, Variable};
use crate::plan::Scope;
use crate::rewrite::dialect::separate_field;

/// Marks a name that cannot be a variable: that of a field, or what an ORDER BY or GROUP BY takes from the
/// SELECT list.
const NO_VARIABLE: char = '\u{1}';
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

/// The variables of one block, loop or routine.
#[derive(Debug)]
pub(super) struct Frame {
    /// The name that qualifies them.
    label: Option<String>,
    pub(super) names: BTreeMap<String, usize>,
}

impl Frame {
    pub(super) fn labeled(label: Option<String>) -> Self {
        Self { label, names: BTreeMap::new() }
    }
}

/// What a name means that is both a variable's and a column's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Conflict {
    Error,
    UseVariable,
    UseColumn,
}

/// The variable or field that `[label.]variable[.field]` stands for. Inner frames come first.
pub(super) fn find(frames: &[Frame], variables: &[Variable], path: &[String]) -> Option<Target> {
    let in_frame = |frame: &Frame, path: &[String]| {
        let variable = *frame.names.get(path.first()?)?;
        match (&path[1..], &variables[variable].kind) {
            ([], _) => Some(Target { variable, field: None }),
            ([field], Kind::Row(_) | Kind::Record) => {
                Some(Target { variable, field: Some(field.clone()) })
            }
            _ => None,
        }
    };
    let qualified = |frame: &Frame| {
        path.split_first().filter(|it| Some(it.0) == frame.label.as_ref()).map(|it| it.1)
    };
    let found = frames
        .iter()
        .rev()
        .find_map(|it| in_frame(it, path).or_else(|| in_frame(it, qualified(it)?)));
    // Released routines may qualify any variable with their own name.
    found.or_else(|| frames.iter().rev().find_map(|it| in_frame(it, qualified(frames.first()?)?)))
}

/// The columns that the names of one query can refer to.
#[derive(Default)]
struct Level {
    visible: Columns,
    /// Those of the FROM items that were visited, which a lateral item can refer to.
    earlier: Columns,
    /// What `visible` is outside of the FROM item that is being visited.
    outside: Columns,
}

/// Puts parameters in place of variables.
pub(super) struct Names<'n> {
    scope: &'n Scope,
    variables: &'n [Variable],
    frames: &'n [Frame],
    conflict: Conflict,
    /// What the parameters are.
    pub(super) uses: Vec<Use>,
    /// The queries around a name.
    levels: Vec<Level>,
    /// What queries in WITH select, by their names.
    with: BTreeMap<String, Columns>,
    /// What INSERTs take their rows from: there the table's own columns are unknown.
    sources: Vec<Option<Box<ast::Query>>>,
}

impl<'n> Names<'n> {
    pub(super) fn new(
        scope: &'n Scope,
        variables: &'n [Variable],
        frames: &'n [Frame],
        conflict: Conflict,
    ) -> Self {
        let (uses, levels, with, sources) = Default::default();
        Self { scope, variables, frames, conflict, uses, levels, with, sources }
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
                vec![
                    name_of(expr, 0)
                        .filter(|_| is_column || self.conflict == Conflict::UseColumn)
                        .unwrap_or_default(),
                ]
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
        let path = match expr {
            // The first variable is FOUND.
            ast::Expr::Value(_) => {
                return Ok(placeholder(expr).map(|it| Use { variable: it + 1, part: Part::All }));
            }
            ast::Expr::Identifier(name) => vec![fold(name)],
            ast::Expr::CompoundIdentifier(path) => path.iter().map(fold).collect(),
            _ => return Ok(None),
        };
        let Some(Target { variable, field }) = find(self.frames, self.variables, &path) else {
            return Ok(None);
        };
        let is_column =
            path.len() == 1 && self.levels.iter().any(|it| it.visible.contains(&path[0]));
        match self.conflict {
            Conflict::UseColumn if is_column => Ok(None),
            Conflict::Error if is_column => {
                let message = format!("column reference \"{}\" is ambiguous", path[0]);
                Err(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message)
                    .detail("It could refer to either a PL/pgSQL variable or a table column.")
                    .hint("Give the variable another name, or write the column as table.column."))
            }
            _ => Ok(Some(Use { variable, part: field.map_or(Part::All, Part::Field) })),
        }
    }

    /// `(row).field` or `$1.field`, where the row is a variable.
    fn field_of_row(
        &self,
        root: &ast::Expr,
        access: &[ast::AccessExpr],
    ) -> Result<Option<Use>, SqlError> {
        let [ast::AccessExpr::Dot(ast::Expr::Identifier(field))] = access else { return Ok(None) };
        let row = if let ast::Expr::Nested(row) = root { row } else { root };
        let is_row = |it: &Use| {
            it.part == Part::All && !matches!(self.variables[it.variable].kind, Kind::Of(_))
        };
        Ok(self.meant(row)?.filter(is_row).map(|it| Use { part: Part::Field(fold(field)), ..it }))
    }

    /// The fields that `name.*` stands for, if the name is that of a row variable.
    fn expanded(&self, name: &ast::ObjectName) -> Result<Option<Vec<ast::Expr>>, SqlError> {
        let idents: Vec<_> = name.0.iter().filter_map(|it| it.as_ident().cloned()).collect();
        let found = find(self.frames, self.variables, &idents.iter().map(fold).collect::<Vec<_>>());
        let is_table = idents
            .last()
            .is_some_and(|name| self.levels.iter().any(|it| it.visible.contains(&fold(name))));
        let field = |name: &str| {
            ast::Expr::CompoundIdentifier([&idents[..], &[build::quoted(name)]].concat())
        };
        match found
            .filter(|it| it.field.is_none() && !is_table)
            .map(|it| &self.variables[it.variable].kind)
        {
            Some(Kind::Row(columns)) => {
                Ok(Some(columns.iter().map(|(name, _)| field(name)).collect()))
            }
            Some(Kind::Record) => {
                Err(SqlError::unsupported("expanding a variable of type record is not supported")
                    .hint("Name its fields, or declare it with a table's row type."))
            }
            _ => Ok(None),
        }
    }

    /// Expands the row variables of a select list, and names the columns that are variables.
    fn name_items(&self, items: &mut Vec<ast::SelectItem>) -> Result<(), SqlError> {
        use ast::SelectItemQualifiedWildcardKind::ObjectName;
        for item in std::mem::take(items) {
            let values = match &item {
                ast::SelectItem::QualifiedWildcard(ObjectName(name), _) => self.expanded(name)?,
                ast::SelectItem::UnnamedExpr(expr) => (self.meant(expr)?.is_some()
                    || arrays::is_bound(expr)
                    || matches!(expr, ast::Expr::CompoundFieldAccess { .. }))
                .then(|| vec![expr.clone()]),
                _ => None,
            };
            let named = |expr| match name_of(&expr, 0) {
                Some(name) => ast::SelectItem::ExprWithAlias { expr, alias: build::quoted(&name) },
                None => ast::SelectItem::UnnamedExpr(expr),
            };
            items.extend(
                values.map_or_else(|| vec![item], |all| all.into_iter().map(named).collect()),
            );
        }
        Ok(())
    }

    /// Expands the row variables in the rows of VALUES.
    fn expand_values(&self, body: &mut ast::SetExpr) -> Result<(), SqlError> {
        let ast::SetExpr::Values(values) = body else { return Ok(()) };
        for row in &mut values.rows {
            for value in std::mem::take(&mut row.content) {
                let fields = match &value {
                    ast::Expr::QualifiedWildcard(name, _) => self.expanded(name)?,
                    _ => None,
                };
                row.content.extend(fields.unwrap_or_else(|| vec![value]));
            }
        }
        Ok(())
    }

    /// Elsewhere `name.*` is the whole row variable, except that ROW takes its fields one by one.
    fn replace_wildcards(&self, expr: &mut ast::Expr) -> Result<(), SqlError> {
        use ast::FunctionArg::Unnamed;
        let whole = |name: &ast::ObjectName| {
            let path: Vec<_> = name.0.iter().filter_map(|it| it.as_ident().cloned()).collect();
            let found =
                find(self.frames, self.variables, &path.iter().map(fold).collect::<Vec<_>>())?;
            let is_row = found.field.is_none()
                && !matches!(self.variables[found.variable].kind, Kind::Of(_));
            let is_table =
                self.levels.iter().any(|it| it.visible.contains(&fold(&path[path.len() - 1])));
            (is_row && !is_table).then(|| match path.as_slice() {
                [name] => ast::Expr::Identifier(name.clone()),
                _ => ast::Expr::CompoundIdentifier(path),
            })
        };
        match expr {
            ast::Expr::QualifiedWildcard(name, _) => {
                if let Some(row) = whole(name) {
                    *expr = row;
                }
            }
            ast::Expr::Function(ast::Function {
                name,
                args: ast::FunctionArguments::List(list),
                ..
            }) => {
                let is_constructor = name.to_string().eq_ignore_ascii_case("row");
                for argument in std::mem::take(&mut list.args) {
                    let values = match &argument {
                        Unnamed(ast::FunctionArgExpr::QualifiedWildcard(name))
                            if is_constructor =>
                        {
                            self.expanded(name)?
                        }
                        Unnamed(ast::FunctionArgExpr::QualifiedWildcard(name)) => {
                            whole(name).map(|it| vec![it])
                        }
                        _ => None,
                    };
                    match values {
                        Some(values) => list.args.extend(
                            values.into_iter().map(|it| Unnamed(ast::FunctionArgExpr::Expr(it))),
                        ),
                        None => list.args.push(argument),
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Replaces `(row).field` as a whole, before the row is visited. The fields of other rows keep their names.
    fn replace_field(&mut self, expr: &mut ast::Expr) -> Result<(), SqlError> {
        separate_field(expr);
        let ast::Expr::CompoundFieldAccess { root, access_chain } = expr else { return Ok(()) };
        if let Some(Use { variable, part }) = self.field_of_row(root, access_chain)? {
            *expr = self.part(variable, part);
            return Ok(());
        }
        for access in access_chain {
            if let ast::AccessExpr::Dot(ast::Expr::Identifier(field)) = access {
                keep(field);
            }
        }
        Ok(())
    }

    /// A parameter that later visits leave alone.
    fn part(&mut self, variable: usize, part: Part) -> ast::Expr {
        let name = ast::Ident::new(self.parameter(Use { variable, part }));
        ast::Expr::Identifier(ast::Ident { quote_style: Some(DONE), ..name })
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
        keep(name);
    }
}

/// Keeps a name from being taken for a variable.
fn keep(name: &mut ast::Ident) {
    *name = ast::Ident { quote_style: Some(NO_VARIABLE), ..ast::Ident::new(fold(name)) };
}

fn flow(result: Result<(), SqlError>) -> ControlFlow<SqlError> {
    result.map_or_else(ControlFlow::Break, ControlFlow::Continue)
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
        self.levels.push(Level { visible: columns, ..Level::default() });
        flow(self.expand_values(&mut query.body))
    }

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<SqlError> {
        flow(self.name_items(&mut select.projection))
    }

    /// A FROM item does not see its own columns, nor later ones.
    fn pre_visit_table_factor(&mut self, factor: &mut ast::TableFactor) -> ControlFlow<SqlError> {
        let visible = match (&*factor, self.levels.last()) {
            (ast::TableFactor::NestedJoin { .. }, _) | (_, None) => {
                return ControlFlow::Continue(());
            }
            (ast::TableFactor::Derived { lateral: false, .. }, _) => Columns::new(),
            (_, Some(level)) => level.earlier.clone(),
        };
        let own = self.of_factor(factor);
        if let Some(level) = self.levels.last_mut() {
            level.outside = std::mem::replace(&mut level.visible, visible);
            level.earlier.extend(own);
        }
        if let ast::TableFactor::UNNEST { array_exprs, .. } = factor {
            flow(array_exprs.iter_mut().try_for_each(|it| self.replace_by_values(it).map(drop)))?;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut ast::TableFactor) -> ControlFlow<SqlError> {
        if let Some(level) = self.levels.last_mut()
            && !matches!(factor, ast::TableFactor::NestedJoin { .. })
        {
            level.visible = std::mem::take(&mut level.outside);
        }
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
        self.levels.push(Level { visible: self.of_write(statement), ..Level::default() });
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
        flow(self.replace_wildcards(expr))?;
        flow(self.replace_field(expr).and_then(|()| self.replace_array_parts(expr)))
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
            && name.quote_style == Some(NO_VARIABLE)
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
