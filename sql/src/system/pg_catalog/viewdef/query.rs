//! Deparses SELECT, set operations and WITH.

use datafusion::sql::sqlparser::ast::{
    self, Distinct, Expr, GroupByExpr, LimitClause, NamedWindowExpr, OrderByExpr, OrderByKind,
    Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetOperator,
    SetQuantifier, WindowFrameBound, WindowFrameUnits, WindowSpec,
};
use meridian_sql_catalog::ViewInfo;
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::{fold, quote_identifier};
use meridian_sql_types::PgType;

use super::Unknown;
use super::expr::list;
use super::names::{Column, Names};
use super::text::{Kind, Node, Part, STEP};
use super::typed::{Formats, Typed, common, label};
use crate::system::pg_catalog::state::CatalogState;

/// Reads a view's query, or a part of it.
#[derive(Clone)]
pub(super) struct Reader<'w> {
    pub(super) world: &'w CatalogState,
    /// `None` for an expression outside of a view, which has no FROM.
    pub(super) view: Option<&'w ViewInfo>,
    pub(super) names: Names,
    pub(super) formats: Formats,
}

/// A query as it is written, and its columns.
pub(super) struct Answer {
    pub(super) parts: Vec<Part>,
    pub(super) columns: Vec<Column>,
}

/// An item of a select list, and the name that the query gives it.
struct Item {
    typed: Typed,
    name: String,
}

fn text(text: impl Into<String>) -> Part {
    Part::Text(text.into())
}

fn clause(word: &'static str, more: i32) -> Part {
    Part::Line(word, [-STEP, STEP, more])
}

impl Reader<'_> {
    /// A query whose columns are called so, if that is given. Where they aren't `visible`, names that PostgreSQL
    /// would choose aren't written.
    pub(super) fn query(
        &self,
        query: &Query,
        columns: Option<&[String]>,
        visible: bool,
    ) -> Result<Answer, Unknown> {
        let odd = query.fetch.is_some() || !query.locks.is_empty() || query.for_clause.is_some();
        if odd || !query.pipe_operators.is_empty() {
            return Err(Unknown);
        }
        let mut inner = self.clone();
        let mut order: &[OrderByExpr] = &[];
        if let Some(by) = &query.order_by {
            let OrderByKind::Expressions(by) = &by.kind else { return Err(Unknown) };
            order = by;
        }
        let mut answer = match query.body.as_ref() {
            SetExpr::Select(select) => {
                inner.select(select, (query.with.as_ref(), order), columns, visible)?
            }
            SetExpr::Values(values) if query.with.is_none() && order.is_empty() => {
                inner.values(values)?
            }
            body @ SetExpr::SetOperation { .. } => {
                let mut parts = inner.with(query.with.as_ref())?;
                let united = inner.united(body, columns, visible)?;
                parts.extend(united.parts);
                if !order.is_empty() {
                    parts.push(clause(" ORDER BY ", 1));
                    let sorted = |expr: &Expr| numbered(&united.columns, expr);
                    parts.extend(Self::order(order, &sorted)?);
                }
                Answer { parts, columns: united.columns }
            }
            _ => return Err(Unknown),
        };
        match &query.limit_clause {
            None => {}
            Some(LimitClause::LimitOffset { limit, offset, limit_by }) if limit_by.is_empty() => {
                let offset = offset.as_ref().map(|offset| &offset.value);
                for (word, count) in [(" OFFSET ", offset), (" LIMIT ", limit.as_ref())] {
                    if let Some(count) = count {
                        answer.parts.push(clause(word, 0));
                        answer.parts.push(Part::Alone(inner.expr(count)?.node));
                    }
                }
            }
            Some(_) => return Err(Unknown),
        }
        Ok(answer)
    }

    /// A query within an expression, and the type of its first column.
    pub(super) fn subquery(&self, query: &Query) -> Result<(Part, Option<PgType>), Unknown> {
        let answer = self.query(query, None, false)?;
        let of = answer.columns.first().and_then(|column| column.of);
        Ok((Part::Inner(answer.parts), of))
    }

    fn with(&mut self, with: Option<&ast::With>) -> Result<Vec<Part>, Unknown> {
        let Some(with) = with else { return Ok(Vec::new()) };
        if with.recursive {
            return Err(Unknown);
        }
        // The indentation is that of what stands inside.
        let mut parts = vec![Part::Shift(STEP), text(" ")];
        for (place, table) in with.cte_tables.iter().enumerate() {
            if table.materialized.is_some() {
                return Err(Unknown);
            }
            let mut answer = self.query(&table.query, None, true)?;
            let name = fold(&table.alias.name);
            let given: Vec<_> =
                table.alias.columns.iter().map(|column| fold(&column.name)).collect();
            for (column, name) in answer.columns.iter_mut().zip(&given) {
                (column.then, column.now) = (name.clone(), name.clone());
            }
            let given: Vec<_> = given.iter().map(|name| quote_identifier(name)).collect();
            let given =
                if given.is_empty() { String::new() } else { format!("({})", given.join(", ")) };
            let word = if place == 0 { "WITH " } else { ", " };
            parts.push(text(format!("{word}{}{given} AS (", quote_identifier(&name))));
            parts.extend([Part::Line("", [0, 0, 0]), Part::Inner(answer.parts)]);
            parts.extend([Part::Line("", [0, 0, 0]), text(")")]);
            self.names.with.push((name, answer.columns));
        }
        parts.extend([Part::Shift(-STEP), Part::Line("", [0, 0, 0])]);
        Ok(parts)
    }

    fn select(
        &mut self,
        select: &Select,
        (with, order): (Option<&ast::With>, &[OrderByExpr]),
        columns: Option<&[String]>,
        visible: bool,
    ) -> Result<Answer, Unknown> {
        let odd = select.top.is_some() || select.into.is_some() || select.qualify.is_some();
        if odd || !select.lateral_views.is_empty() || select.prewhere.is_some() {
            return Err(Unknown);
        }
        let names = self.reserve(&select.from, with)?;
        let mut parts = self.with(with)?;
        let from = self.from(&select.from, names)?;
        let items = self.items(&select.projection)?;
        parts.extend([Part::Shift(STEP), text(" SELECT")]);
        match &select.distinct {
            None | Some(Distinct::All) => {}
            Some(Distinct::Distinct) => parts.push(text(" DISTINCT")),
            Some(Distinct::On(keys)) => {
                parts.push(text(" DISTINCT ON ("));
                let keys = keys.iter().map(|key| self.key(key, &items, true));
                parts.extend(list(keys.collect::<Result<Vec<_>, _>>()?));
                parts.push(text(")"));
            }
        }
        let mut answered = Vec::new();
        for (place, item) in items.iter().enumerate() {
            let typed = item.typed.clone().or_text(&self.formats)?;
            let name = columns.and_then(|columns| columns.get(place)).unwrap_or(&item.name);
            let mut written = vec![Part::Alone(typed.node)];
            let unnamed = if visible { None } else { Some("?column?") };
            if typed.column.as_deref().or(unnamed) != Some(name) {
                written.push(text(format!(" AS {}", quote_identifier(name))));
            }
            parts.push(text(if place == 0 { " " } else { ", " }));
            parts.push(Part::Item(written, place == 0));
            answered.push(Column::new(&item.name, typed.of));
        }
        for (place, item) in from.into_iter().enumerate() {
            if place == 0 {
                parts.push(clause(" FROM ", 2));
                parts.extend(item);
            } else {
                parts.extend([text(", "), Part::Item(item, false)]);
            }
        }
        if let Some(condition) = &select.selection {
            parts.extend([clause(" WHERE ", 1), Part::Alone(self.condition(condition)?.node)]);
        }
        match &select.group_by {
            GroupByExpr::Expressions(keys, modifiers) if modifiers.is_empty() => {
                if !keys.is_empty() {
                    parts.push(clause(" GROUP BY ", 1));
                    let keys = keys.iter().map(|key| self.key(key, &items, false));
                    parts.extend(list(keys.collect::<Result<Vec<_>, _>>()?));
                }
            }
            _ => return Err(Unknown),
        }
        if let Some(condition) = &select.having {
            parts.extend([clause(" HAVING ", 0), Part::Alone(self.condition(condition)?.node)]);
        }
        for (place, ast::NamedWindowDefinition(name, window)) in
            select.named_window.iter().enumerate()
        {
            let NamedWindowExpr::WindowSpec(window) = window else { return Err(Unknown) };
            parts.push(if place == 0 { clause(" WINDOW ", 1) } else { text(", ") });
            parts.push(text(format!("{} AS ", quote_identifier(&fold(name)))));
            parts.extend(self.window(window)?);
        }
        if !order.is_empty() {
            parts.push(clause(" ORDER BY ", 1));
            parts.extend(Self::order(order, &|expr| self.key(expr, &items, true))?);
        }
        Ok(Answer { parts, columns: answered })
    }

    fn items(&self, items: &[SelectItem]) -> Result<Vec<Item>, Unknown> {
        let level = self.names.levels.last().ok_or(Unknown)?;
        let column = |place: (usize, usize)| {
            let (found, name) = (level.found(place), &level.ranges[place.0].columns[place.1].then);
            let node = Node::simple(found.text);
            let typed = Typed { column: Some(found.name), ..Typed::new(node, found.of) };
            Item { typed, name: name.clone() }
        };
        let mut all = Vec::new();
        for item in items {
            match item {
                SelectItem::UnnamedExpr(expr) => {
                    let name = name_of(expr, 0).unwrap_or_else(|| "?column?".to_owned());
                    all.push(Item { typed: self.expr(expr)?, name });
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    all.push(Item { typed: self.expr(expr)?, name: fold(alias) });
                }
                SelectItem::Wildcard(_) => all.extend(level.seen.iter().copied().map(column)),
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(name),
                    _,
                ) => {
                    let name = name.0.last().and_then(ast::ObjectNamePart::as_ident).map(fold);
                    let range =
                        level.ranges.iter().position(|range| Some(&range.then) == name.as_ref());
                    let range = range.ok_or(Unknown)?;
                    let columns = 0..level.ranges[range].columns.len();
                    all.extend(columns.map(|at| column((range, at))));
                }
                _ => return Err(Unknown),
            }
        }
        Ok(all)
    }

    /// What is sorted or grouped by: an item by its number or name, or an expression. `outer` says which of
    /// both a name is first.
    fn key(&self, expr: &Expr, items: &[Item], outer: bool) -> Result<Vec<Part>, Unknown> {
        let named = |name: &ast::Ident| {
            let mut found = items.iter().filter(|item| item.name == fold(name));
            found.next().map(|item| item.typed.clone())
        };
        let typed = match expr {
            Expr::Value(value) => match &value.value {
                ast::Value::Number(number, _) => {
                    let place = number.parse::<usize>().ok().and_then(|place| place.checked_sub(1));
                    let item = place.and_then(|place| items.get(place)).ok_or(Unknown)?;
                    item.typed.clone()
                }
                _ => return Err(Unknown),
            },
            Expr::Identifier(name) if outer => named(name).map_or_else(|| self.expr(expr), Ok)?,
            Expr::Identifier(name) => match self.expr(expr) {
                Ok(found) => found,
                Err(Unknown) => named(name).ok_or(Unknown)?,
            },
            other => self.expr(other)?,
        };
        Ok(enclosed(typed))
    }

    /// What a window or an aggregate is sorted by.
    pub(super) fn sorted(&self, expr: &Expr) -> Result<Vec<Part>, Unknown> {
        self.expr(expr).map(enclosed)
    }

    /// ORDER BY's items, each of them written by `sorted`.
    pub(super) fn order(
        order: &[OrderByExpr],
        sorted: &dyn Fn(&Expr) -> Result<Vec<Part>, Unknown>,
    ) -> Result<Vec<Part>, Unknown> {
        let one = |by: &OrderByExpr| {
            let mut parts = sorted(&by.expr)?;
            let descending = by.options.sort == Some(ast::OrderBySort::Desc);
            if descending {
                parts.push(text(" DESC"));
            }
            match by.options.nulls_first {
                Some(true) if !descending => parts.push(text(" NULLS FIRST")),
                Some(false) if descending => parts.push(text(" NULLS LAST")),
                _ => {}
            }
            Ok(parts)
        };
        Ok(list(order.iter().map(one).collect::<Result<Vec<_>, _>>()?))
    }

    pub(super) fn window(&self, window: &WindowSpec) -> Result<Vec<Part>, Unknown> {
        let mut clauses = Vec::new();
        clauses.extend(
            window.window_name.as_ref().map(|name| vec![text(quote_identifier(&fold(name)))]),
        );
        if !window.partition_by.is_empty() {
            let keys = window.partition_by.iter().map(|key| self.sorted(key));
            let mut parts = vec![text("PARTITION BY ")];
            parts.extend(list(keys.collect::<Result<Vec<_>, _>>()?));
            clauses.push(parts);
        }
        if !window.order_by.is_empty() {
            let mut parts = vec![text("ORDER BY ")];
            parts.extend(Self::order(&window.order_by, &|expr| self.sorted(expr))?);
            clauses.push(parts);
        }
        if let Some(frame) = &window.window_frame {
            let units = match frame.units {
                WindowFrameUnits::Rows => "ROWS",
                WindowFrameUnits::Range => "RANGE",
                WindowFrameUnits::Groups => "GROUPS",
            };
            let bound = |bound: &WindowFrameBound| match bound {
                WindowFrameBound::CurrentRow => Ok("CURRENT ROW".to_owned()),
                WindowFrameBound::Preceding(offset) | WindowFrameBound::Following(offset) => {
                    match offset.as_deref() {
                        None => Ok(bound.to_string()),
                        // The offset of RANGE may need a cast.
                        Some(Expr::Value(_)) if frame.units != WindowFrameUnits::Range => {
                            Ok(bound.to_string())
                        }
                        _ => Err(Unknown),
                    }
                }
            };
            let start = bound(&frame.start_bound)?;
            clauses.push(vec![text(match &frame.end_bound {
                Some(end) => format!("{units} BETWEEN {start} AND {}", bound(end)?),
                None => format!("{units} {start}"),
            })]);
        }
        let mut parts = vec![text("(")];
        for (place, clause) in clauses.into_iter().enumerate() {
            parts.push(text(if place == 0 { "" } else { " " }));
            parts.extend(clause);
        }
        parts.push(text(")"));
        Ok(parts)
    }

    fn values(&self, values: &ast::Values) -> Result<Answer, Unknown> {
        let row = |row: &ast::Parens<Vec<Expr>>| row.content.iter().map(|e| self.expr(e)).collect();
        let rows: Vec<Vec<Typed>> = values.rows.iter().map(row).collect::<Result<_, _>>()?;
        let width = rows.first().map_or(0, Vec::len);
        let of = |column: usize| common(rows.iter().filter_map(|row| row.get(column)));
        let types: Vec<PgType> = (0..width).map(of).collect::<Result<_, _>>()?;
        let mut parts = vec![text(" VALUES ")];
        for (place, row) in rows.into_iter().enumerate() {
            parts.push(text(if place == 0 { "(" } else { ", (" }));
            for (place, (value, of)) in row.into_iter().zip(&types).enumerate() {
                parts.push(text(if place == 0 { "" } else { "," }));
                parts.push(Part::Alone(value.to(*of, &self.formats)?.node));
            }
            parts.push(text(")"));
        }
        let column =
            |(place, of): (usize, &PgType)| Column::new(&format!("column{}", place + 1), Some(*of));
        Ok(Answer { parts, columns: types.iter().enumerate().map(column).collect() })
    }

    /// UNION, INTERSECT and EXCEPT.
    fn united(
        &self,
        body: &SetExpr,
        columns: Option<&[String]>,
        visible: bool,
    ) -> Result<Answer, Unknown> {
        let SetExpr::SetOperation { op, set_quantifier, left, right } = body else {
            return self.branch(body, columns, visible);
        };
        let all = matches!(set_quantifier, SetQuantifier::All);
        let same = |other: &SetExpr| {
            matches!(other, SetExpr::SetOperation { op: before, set_quantifier, .. }
                if before == op && all == matches!(set_quantifier, SetQuantifier::All))
        };
        let (left, right) = (without_parentheses(left), without_parentheses(right));
        let (mut parts, is_set) =
            (Vec::new(), |body: &SetExpr| matches!(body, SetExpr::SetOperation { .. }));
        let first = self.united(left, columns, visible)?;
        if is_set(left) && !same(left) {
            parts.extend([text("("), Part::Line("", [STEP, 0, 0])]);
            parts.extend(first.parts);
            parts.push(Part::Line(") ", [-STEP, 0, 0]));
        } else {
            parts.extend(first.parts);
            parts.push(Part::Line("", [0, 0, 0]));
        }
        let word = match op {
            SetOperator::Union => "UNION ",
            SetOperator::Except | SetOperator::Minus => "EXCEPT ",
            SetOperator::Intersect => "INTERSECT ",
        };
        parts.push(text(format!("{word}{}", if all { "ALL " } else { "" })));
        let last = self.united(right, columns, false)?;
        if is_set(right) {
            parts.extend([text("("), Part::Line("", [STEP, 0, 0])]);
            parts.extend(last.parts);
            parts.extend([Part::Shift(-STEP), Part::Line(")", [0, 0, 0])]);
        } else {
            parts.push(Part::Line("", [0, 0, 0]));
            parts.extend(last.parts);
        }
        let together = |(one, other): (Column, Column)| match (one.of, other.of) {
            (Some(left), Some(right)) if left.base() == right.base() => Ok(one),
            (Some(left), Some(right)) if left.is_number() && right.is_number() => {
                Ok(Column { of: None, ..one })
            }
            _ => Err(Unknown),
        };
        let columns = first.columns.into_iter().zip(last.columns).map(together);
        Ok(Answer { parts, columns: columns.collect::<Result<_, _>>()? })
    }

    fn branch(
        &self,
        body: &SetExpr,
        columns: Option<&[String]>,
        visible: bool,
    ) -> Result<Answer, Unknown> {
        let (answer, encloses) = match body {
            SetExpr::Select(select) => {
                let answer = self.clone().select(select, (None, &[]), columns, visible)?;
                (answer, false)
            }
            SetExpr::Query(query) => {
                let plain = query.with.is_none()
                    && query.order_by.is_none()
                    && query.limit_clause.is_none();
                (self.query(query, columns, visible)?, !plain)
            }
            _ => return Err(Unknown),
        };
        let mut parts = vec![Part::Inner(answer.parts)];
        if encloses {
            parts.insert(0, text("("));
            parts.push(text(")"));
        }
        Ok(Answer { parts, columns: answer.columns })
    }
}

/// What parentheses without anything else in them say.
fn without_parentheses(body: &SetExpr) -> &SetExpr {
    match body {
        SetExpr::Query(query)
            if query.with.is_none()
                && query.order_by.is_none()
                && query.limit_clause.is_none()
                && query.fetch.is_none() =>
        {
            without_parentheses(&query.body)
        }
        other => other,
    }
}

/// The number of a column of a set operation, which is what it can be sorted by.
fn numbered(columns: &[Column], expr: &Expr) -> Result<Vec<Part>, Unknown> {
    let place = match expr {
        Expr::Identifier(name) => columns.iter().position(|column| column.then == fold(name)),
        Expr::Value(value) => match &value.value {
            ast::Value::Number(number, _) => {
                number.parse::<usize>().ok().and_then(|place| place.checked_sub(1))
            }
            _ => None,
        },
        _ => None,
    };
    Ok(vec![text((place.ok_or(Unknown)? + 1).to_string())])
}

/// What is more than a column stands in parentheses where it could be taken for something else.
fn enclosed(typed: Typed) -> Vec<Part> {
    let node = typed.node;
    if typed.column.is_some() {
        return vec![Part::Alone(node)];
    }
    if typed.constant {
        let label = typed.of.filter(|_| !has_label(&node)).map(|of| format!("::{}", label(of)));
        return vec![Part::Alone(node), text(label.unwrap_or_default())];
    }
    if matches!(node.kind, Kind::Call | Kind::Cast) {
        return vec![text("("), Part::Alone(node), text(")")];
    }
    vec![Part::Pretty("("), Part::Alone(node), Part::Pretty(")")]
}

fn has_label(node: &Node) -> bool {
    node.parts.iter().any(|part| matches!(part, Part::Text(text) if text.contains("::")))
}
