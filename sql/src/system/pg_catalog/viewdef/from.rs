//! Deparses FROM, and finds the names that it brings into scope.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{
    self, FunctionArg, FunctionArgExpr, JoinConstraint, JoinOperator, ObjectName, ObjectNamePart,
    TableAlias, TableFactor, TableWithJoins,
};
use meridian_sql_parser::{fold, quote_identifier};
use meridian_sql_types::PgType;

use super::Unknown;
use super::expr::list;
use super::names::{Column, Level, Range, added_columns, relation};
use super::query::Reader;
use super::text::{MORE, Part, STEP};
use super::typed::common;

/// Places of columns: that of the range, and that of the column there.
type Seen = Vec<(usize, usize)>;

/// The kind of a join as it is written, and whether its columns are those of the right side where USING names
/// them.
fn kind(operator: &JoinOperator) -> Result<(&'static str, &JoinConstraint, bool), Unknown> {
    Ok(match operator {
        JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => {
            (" JOIN ", constraint, false)
        }
        JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => {
            (" LEFT JOIN ", constraint, false)
        }
        JoinOperator::Right(constraint) | JoinOperator::RightOuter(constraint) => {
            (" RIGHT JOIN ", constraint, true)
        }
        JoinOperator::FullOuter(constraint @ JoinConstraint::On(_)) => {
            (" FULL JOIN ", constraint, false)
        }
        JoinOperator::CrossJoin(constraint) => (" CROSS JOIN ", constraint, false),
        _ => return Err(Unknown),
    })
}

/// All that is joined, in its order.
fn factors<'f>(table: &'f TableWithJoins, found: &mut Vec<&'f TableFactor>) {
    let joined = table.joins.iter().map(|join| &join.relation);
    for factor in std::iter::once(&table.relation).chain(joined) {
        match factor {
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                factors(table_with_joins, found);
            }
            other => found.push(other),
        }
    }
}

/// What the query calls a column.
fn then(ranges: &[Range], (range, at): (usize, usize)) -> &str {
    &ranges[range].columns[at].then
}

/// The names of the columns that both sides have in common by USING or NATURAL.
fn shared(
    ranges: &[Range],
    (left, right): (&Seen, &Seen),
    constraint: &JoinConstraint,
) -> Result<Vec<String>, Unknown> {
    match constraint {
        JoinConstraint::Using(names) => {
            let last = |name: &ObjectName| {
                name.0.last().and_then(ObjectNamePart::as_ident).map(fold).ok_or(Unknown)
            };
            names.iter().map(last).collect()
        }
        JoinConstraint::Natural => {
            let is_right = |name: &&str| right.iter().any(|at| then(ranges, *at) == *name);
            let left = left.iter().map(|at| then(ranges, *at));
            Ok(left.filter(is_right).map(str::to_owned).collect())
        }
        JoinConstraint::On(_) | JoinConstraint::None => Ok(Vec::new()),
    }
}

/// What can be seen of joined ranges, of which `next` counts.
fn sight(ranges: &[Range], table: &TableWithJoins, next: &mut usize) -> Result<Seen, Unknown> {
    let mut one = |factor: &TableFactor| match factor {
        TableFactor::NestedJoin { table_with_joins, alias: None } => {
            sight(ranges, table_with_joins, next)
        }
        _ => {
            let range = *next;
            *next += 1;
            Ok((0..ranges[range].columns.len()).map(|at| (range, at)).collect())
        }
    };
    let mut seen = one(&table.relation)?;
    for join in &table.joins {
        let (_, constraint, prefers_right) = kind(&join.join_operator)?;
        let right = one(&join.relation)?;
        let shared = shared(ranges, (&seen, &right), constraint)?;
        let from = if prefers_right { &right } else { &seen };
        let mut merged = Seen::new();
        for name in &shared {
            // A merged column of two types is neither of the two columns.
            let mut types = seen
                .iter()
                .chain(&right)
                .filter(|at| then(ranges, **at) == name)
                .map(|(range, at)| ranges[*range].columns[*at].of.map(PgType::base));
            if types.next() != types.next() {
                return Err(Unknown);
            }
            merged.push(*from.iter().find(|at| then(ranges, **at) == name).ok_or(Unknown)?);
        }
        let is_shared = |at: &&(usize, usize)| shared.iter().any(|name| name == then(ranges, **at));
        merged.extend(seen.iter().chain(&right).filter(|at| !is_shared(at)));
        seen = merged;
    }
    Ok(seen)
}

impl Reader<'_> {
    /// Takes the names of what is in a FROM: whatever is inside of it, or of WITH, knows them.
    pub(super) fn reserve(
        &mut self,
        from: &[TableWithJoins],
        with: Option<&ast::With>,
    ) -> Result<Vec<[String; 3]>, Unknown> {
        let own = with.iter().flat_map(|with| &with.cte_tables);
        let own = own.map(|table| (fold(&table.alias.name), Vec::new()));
        let known = self.names.with.len();
        self.names.with.extend(own);
        let mut all = Vec::new();
        from.iter().for_each(|table| factors(table, &mut all));
        let names = all.into_iter().map(|factor| self.name(factor)).collect();
        self.names.with.truncate(known);
        names
    }

    /// Brings a FROM into sight; its items as they are written.
    pub(super) fn from(
        &mut self,
        from: &[TableWithJoins],
        names: Vec<[String; 3]>,
    ) -> Result<Vec<Vec<Part>>, Unknown> {
        let mut all = Vec::new();
        from.iter().for_each(|table| factors(table, &mut all));
        let (mut texts, mut ranges) = (Vec::new(), Vec::new());
        for (factor, name) in all.into_iter().zip(names) {
            let (text, range) = self.factor(factor, name)?;
            texts.push(text);
            ranges.push(range);
        }
        let mut next = 0;
        let seen = from.iter().map(|table| sight(&ranges, table, &mut next));
        let seen: Vec<Seen> = seen.collect::<Result<_, _>>()?;
        self.names.levels.push(Level { ranges, seen: seen.concat() });
        let (mut texts, mut next) = (texts.into_iter(), 0);
        from.iter().map(|table| self.joined(table, &mut texts, &mut next)).collect()
    }

    /// What a factor is called by the query, by itself, and in the text.
    fn name(&mut self, factor: &TableFactor) -> Result<[String; 3], Unknown> {
        let alias = |alias: &Option<TableAlias>| alias.as_ref().map(|alias| fold(&alias.name));
        let (then, own) = match factor {
            TableFactor::Table { name, alias: given, args, .. } => {
                let last = name.0.last().and_then(ObjectNamePart::as_ident).map(fold);
                let last = last.ok_or(Unknown)?;
                let is_with =
                    name.0.len() == 1 && self.names.with.iter().any(|(own, _)| *own == last);
                let own = if is_with || args.is_some() {
                    last.clone()
                } else {
                    relation(self.world, self.view.ok_or(Unknown)?, name)?.1
                };
                (alias(given).unwrap_or(last), own)
            }
            TableFactor::Derived { lateral: false, alias: given @ Some(_), .. } => {
                (alias(given).unwrap_or_default(), String::new())
            }
            _ => return Err(Unknown),
        };
        let has_alias = matches!(factor, TableFactor::Table { alias: Some(_), .. });
        let wanted = if has_alias || own.is_empty() { &then } else { &own };
        let now = self.names.take(wanted);
        Ok([then, own, now])
    }

    fn factor(
        &self,
        factor: &TableFactor,
        [then, own, now]: [String; 3],
    ) -> Result<(Vec<Part>, Range), Unknown> {
        let (mut parts, mut columns, alias) = match factor {
            TableFactor::Table { name, alias, args: None, sample: None, .. } => {
                let with = self.names.with.iter().rev().find(|(with, _)| *with == own);
                let (text, columns) = match with.filter(|_| name.0.len() == 1) {
                    Some((name, columns)) => (quote_identifier(name), columns.clone()),
                    None => {
                        let (text, _, columns) =
                            relation(self.world, self.view.ok_or(Unknown)?, name)?;
                        (text, columns)
                    }
                };
                (vec![Part::Text(text)], columns, alias)
            }
            TableFactor::Table { alias, args: Some(args), with_ordinality: false, .. }
                if own == "generate_series" =>
            {
                let arg = |arg: &FunctionArg| match arg {
                    FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => self.expr(expr),
                    _ => Err(Unknown),
                };
                let args = args.args.iter().map(arg).collect::<Result<Vec<_>, _>>()?;
                let of = common(args.iter())?;
                if !of.is_number() || args.iter().any(|arg| arg.of != Some(of)) {
                    return Err(Unknown);
                }
                let mut parts = vec![Part::Text("generate_series(".to_owned())];
                parts.extend(list(args.into_iter().map(|arg| vec![Part::Alone(arg.node)])));
                parts.push(Part::Text(")".to_owned()));
                (parts, vec![Column::new(&then, Some(of))], alias)
            }
            TableFactor::Derived { subquery, alias, sample: None, .. } => {
                let inner = self.query(subquery, None, true)?;
                let mut parts = vec![Part::Text("(".to_owned()), Part::Inner(inner.parts)];
                parts.push(Part::Text(")".to_owned()));
                (parts, inner.columns, alias)
            }
            _ => return Err(Unknown),
        };
        let given = alias.iter().flat_map(|alias| &alias.columns).map(|column| fold(&column.name));
        let given: Vec<String> = given.collect();
        let is_call = matches!(factor, TableFactor::Table { args: Some(_), .. });
        for (column, name) in columns.iter_mut().zip(&given) {
            (column.then, column.now) = (name.clone(), name.clone());
        }
        if alias.is_some() || now != own || is_call {
            parts.push(Part::Text(format!(" {}", quote_identifier(&now))));
        }
        if !given.is_empty() || is_call {
            let names = columns.iter().map(|column| quote_identifier(&column.now));
            parts.push(Part::Text(format!("({})", names.collect::<Vec<_>>().join(", "))));
        }
        Ok((parts, Range { then, now, columns }))
    }

    fn joined(
        &self,
        table: &TableWithJoins,
        texts: &mut std::vec::IntoIter<Vec<Part>>,
        next: &mut usize,
    ) -> Result<Vec<Part>, Unknown> {
        let level = self.names.levels.last().ok_or(Unknown)?;
        let begin = *next;
        let mut one = |factor: &TableFactor, next: &mut usize| match factor {
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                let mut parts = vec![Part::Pretty("(")];
                parts.extend(self.joined(table_with_joins, texts, next)?);
                parts.push(Part::Pretty(")"));
                Ok(parts)
            }
            _ => {
                *next += 1;
                texts.next().ok_or(Unknown)
            }
        };
        let mut parts = one(&table.relation, next)?;
        if matches!(table.relation, TableFactor::NestedJoin { .. }) {
            // On the left it needs none.
            parts = parts.split_off(1);
            parts.pop();
        }
        for join in &table.joins {
            let (word, constraint, _) = kind(&join.join_operator)?;
            let middle = *next;
            parts.insert(0, Part::Plain("("));
            let keyword = parts.len();
            parts.push(Part::Line(word, [-STEP, STEP, MORE]));
            parts.extend(one(&join.relation, next)?);
            let all = |from: usize, to: usize| -> Seen {
                let columns = |range: usize| level.ranges[range].columns.len();
                (from..to)
                    .flat_map(|range| (0..columns(range)).map(move |at| (range, at)))
                    .collect()
            };
            let (left, right) = (all(begin, middle), all(middle, *next));
            let mut shared = shared(&level.ranges, (&left, &right), constraint)?;
            let mut seen = BTreeSet::new();
            shared.retain(|name| seen.insert(name.clone()));
            // USING would be ambiguous if one side has gained a column of the same name.
            if self
                .view
                .ok_or(Unknown)?
                .sources
                .iter()
                .flat_map(|it| added_columns(self.world, it))
                .any(|it| seen.contains(&it))
            {
                return Err(Unknown);
            }
            if let JoinConstraint::On(condition) = constraint {
                let condition = self.condition(condition)?;
                parts.extend([Part::Text(" ON ".to_owned()), Part::Plain("(")]);
                parts.extend([Part::Alone(condition.node), Part::Plain(")")]);
            } else if !shared.is_empty() {
                let now = |name: &String| {
                    let mut columns = left.iter().chain(&right).filter_map(|(range, at)| {
                        let column = &level.ranges[*range].columns[*at];
                        (column.then == *name).then_some(&column.now)
                    });
                    let first = columns.next().ok_or(Unknown)?;
                    // Where they are called differently by now, PostgreSQL has another way to say it.
                    if columns.all(|other| other == first) {
                        Ok(quote_identifier(first))
                    } else {
                        Err(Unknown)
                    }
                };
                let names = shared.iter().map(now).collect::<Result<Vec<_>, _>>()?;
                parts.push(Part::Text(format!(" USING ({})", names.join(", "))));
            } else if matches!(word, " JOIN " | " CROSS JOIN ") {
                parts[keyword] = Part::Line(" CROSS JOIN ", [-STEP, STEP, MORE]);
            } else {
                parts.push(Part::Text(" ON TRUE".to_owned()));
            }
            parts.push(Part::Plain(")"));
        }
        Ok(parts)
    }
}
