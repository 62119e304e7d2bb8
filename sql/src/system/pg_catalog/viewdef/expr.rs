//! The expressions of a view's query.

use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, DateTimeField, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr,
    FunctionArgumentClause, FunctionArguments, ObjectNamePart, TrimWhereField, UnaryOperator,
    Value, WindowType,
};
use meridian_sql_parser::{fold, quote_identifier};
use meridian_sql_types::PgType;

use super::Unknown;
use super::calls::call;
use super::names::Found;
use super::query::Reader;
use super::text::{Kind, MORE, Node, Part};
use super::typed::{Typed, cast, common, compared, constant, label, operate, quoted};

/// Keywords that are calls without parentheses.
const VALUES: &[(&str, PgType)] = &[
    ("current_catalog", PgType::Name),
    ("current_date", PgType::Date),
    ("current_role", PgType::Name),
    ("current_schema", PgType::Name),
    ("current_timestamp", PgType::Timestamptz),
    ("current_user", PgType::Name),
    ("localtimestamp", PgType::Timestamp),
    ("session_user", PgType::Name),
];

fn text(text: impl Into<String>) -> Part {
    Part::Text(text.into())
}

/// Expressions with commas between them.
pub(super) fn list(items: impl IntoIterator<Item = Vec<Part>>) -> Vec<Part> {
    let mut parts = Vec::new();
    for (place, item) in items.into_iter().enumerate() {
        if place > 0 {
            parts.push(text(", "));
        }
        parts.extend(item);
    }
    parts
}

fn alone(typed: Typed) -> Vec<Part> {
    vec![Part::Alone(typed.node)]
}

fn test(inner: Typed, what: &str) -> Typed {
    let parts = vec![Part::Within(inner.node, true), text(what)];
    Typed::new(Node::enclosed(Kind::Test, parts), Some(PgType::Bool))
}

/// `a AND b`; what already is one may be continued.
fn connect(kind: Kind, left: Typed, right: Typed, continues: bool) -> Typed {
    let word = if kind == Kind::And { " AND " } else { " OR " };
    let mut node = left.node;
    if !(continues && node.kind == kind) {
        node = Node::enclosed(kind, vec![Part::Within(node, true)]);
    }
    let end = node.parts.pop();
    node.parts.extend([text(word), Part::Within(right.node, false)]);
    node.parts.extend(end);
    Typed::new(node, Some(PgType::Bool))
}

fn not(inner: Typed) -> Typed {
    let parts = vec![text("NOT "), Part::Within(inner.node, true)];
    Typed::new(Node::enclosed(Kind::Not, parts), Some(PgType::Bool))
}

/// What an operator is called by PostgreSQL.
fn operator(op: &BinaryOperator) -> Result<&'static str, Unknown> {
    use BinaryOperator as Op;
    Ok(match op {
        Op::Plus => "+",
        Op::Minus => "-",
        Op::Multiply => "*",
        Op::Divide => "/",
        Op::Modulo => "%",
        Op::PGExp => "^",
        Op::Eq => "=",
        Op::NotEq => "<>",
        Op::Lt => "<",
        Op::LtEq => "<=",
        Op::Gt => ">",
        Op::GtEq => ">=",
        Op::StringConcat => "||",
        Op::PGRegexMatch => "~",
        Op::PGRegexIMatch => "~*",
        Op::PGRegexNotMatch => "!~",
        Op::PGRegexNotIMatch => "!~*",
        Op::PGLikeMatch => "~~",
        Op::PGILikeMatch => "~~*",
        Op::PGNotLikeMatch => "!~~",
        Op::PGNotILikeMatch => "!~~*",
        Op::Arrow => "->",
        Op::LongArrow => "->>",
        Op::HashArrow => "#>",
        Op::HashLongArrow => "#>>",
        Op::AtArrow => "@>",
        Op::ArrowAt => "<@",
        Op::Question => "?",
        Op::QuestionPipe => "?|",
        Op::QuestionAnd => "?&",
        _ => return Err(Unknown),
    })
}

impl Reader<'_> {
    pub(super) fn expr(&self, expr: &Expr) -> Result<Typed, Unknown> {
        match expr {
            Expr::Identifier(name) => match self.names.column(std::slice::from_ref(name)) {
                Ok(found) => Ok(column(found)),
                Err(Unknown) => keyword(&fold(name)),
            },
            Expr::CompoundIdentifier(names) => self.names.column(names).map(column),
            Expr::Nested(inner) => self.expr(inner),
            Expr::Value(value) => self.value(&value.value),
            Expr::TypedString(typed) => {
                let value = typed.value.value.clone().into_string().ok_or(Unknown)?;
                self.cast_to(Typed::loose(Some(value)), &typed.data_type)
            }
            Expr::Interval(interval) if interval.leading_field.is_none() => {
                let Expr::Value(value) = interval.value.as_ref() else { return Err(Unknown) };
                let value = value.value.clone().into_string().ok_or(Unknown)?;
                constant(Some(&value), PgType::Interval, &self.formats)
            }
            Expr::Cast { expr, data_type, format: None, .. } => {
                self.cast_to(self.expr(expr)?, data_type)
            }
            Expr::BinaryOp { left, op: op @ (BinaryOperator::And | BinaryOperator::Or), right } => {
                let kind = if *op == BinaryOperator::And { Kind::And } else { Kind::Or };
                let mut first = left.as_ref();
                while let Expr::Nested(inner) = first {
                    first = inner;
                }
                let continues = matches!(first, Expr::BinaryOp { op: before, .. } if before == op);
                Ok(connect(kind, self.condition(left)?, self.condition(right)?, continues))
            }
            Expr::BinaryOp { left, op, right } => {
                self.operate(operator(op)?, self.expr(left)?, self.expr(right)?)
            }
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => Ok(not(self.condition(expr)?)),
            Expr::UnaryOp { op, expr } => self.signed(*op, expr),
            Expr::IsNull(inner) => Ok(test(self.expr(inner)?, " IS NULL")),
            Expr::IsNotNull(inner) => Ok(test(self.expr(inner)?, " IS NOT NULL")),
            Expr::IsTrue(inner) => Ok(test(self.condition(inner)?, " IS TRUE")),
            Expr::IsNotTrue(inner) => Ok(test(self.condition(inner)?, " IS NOT TRUE")),
            Expr::IsFalse(inner) => Ok(test(self.condition(inner)?, " IS FALSE")),
            Expr::IsNotFalse(inner) => Ok(test(self.condition(inner)?, " IS NOT FALSE")),
            Expr::IsUnknown(inner) => Ok(test(self.condition(inner)?, " IS UNKNOWN")),
            Expr::IsNotUnknown(inner) => Ok(test(self.condition(inner)?, " IS NOT UNKNOWN")),
            Expr::IsDistinctFrom(left, right) => self.distinct(left, right),
            Expr::IsNotDistinctFrom(left, right) => Ok(not(self.distinct(left, right)?)),
            Expr::Between { expr, negated, low, high } => {
                let (from, to) = if *negated { ("<", ">") } else { (">=", "<=") };
                let low = self.operate(from, self.expr(expr)?, self.expr(low)?)?;
                let high = self.operate(to, self.expr(expr)?, self.expr(high)?)?;
                Ok(connect(if *negated { Kind::Or } else { Kind::And }, low, high, false))
            }
            Expr::InList { expr, list, negated } => self.within(expr, list, *negated),
            Expr::AnyOp { left, compare_op, right, .. } => {
                self.each(left, compare_op, right, "ANY")
            }
            Expr::AllOp { left, compare_op, right } => self.each(left, compare_op, right, "ALL"),
            Expr::Like { negated, any: false, expr, pattern, escape_char } => self.like(
                if *negated { "!~~" } else { "~~" },
                expr,
                pattern,
                escape_char.as_deref(),
            ),
            Expr::ILike { negated, any: false, expr, pattern, escape_char } => {
                let op = if *negated { "!~~*" } else { "~~*" };
                self.like(op, expr, pattern, escape_char.as_deref())
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Expr::Exists { subquery, negated } => {
                let mut parts = vec![text("(EXISTS (")];
                parts.extend([self.subquery(subquery)?.0, text("))")]);
                let exists = Typed::new(Node { kind: Kind::Test, parts }, Some(PgType::Bool));
                Ok(if *negated { not(exists) } else { exists })
            }
            Expr::InSubquery { expr, subquery, negated } => {
                let (query, of) = self.subquery(subquery)?;
                let tested = self.expr(expr)?;
                // Where one of both would be converted, PostgreSQL shows it in its own way.
                if tested.of.map(PgType::base) != of.map(PgType::base) || of.is_none() {
                    return Err(Unknown);
                }
                let mut parts = vec![text("("), Part::Alone(tested.node), text(" IN (")];
                parts.extend([query, text("))")]);
                let found = Typed::new(Node { kind: Kind::Test, parts }, Some(PgType::Bool));
                Ok(if *negated { not(found) } else { found })
            }
            Expr::Subquery(query) => {
                let (query, of) = self.subquery(query)?;
                let parts = vec![text("("), query, text(")")];
                Ok(Typed::new(Node { kind: Kind::Test, parts }, of))
            }
            Expr::Array(array) => {
                let items: Vec<_> =
                    array.elem.iter().map(|item| self.expr(item)).collect::<Result<_, _>>()?;
                let of = common(items.iter())?;
                self.array(items, of)
            }
            Expr::Function(function) => self.function(function),
            other => self.spelled(other),
        }
    }

    /// Functions that are called with words of their own.
    fn spelled(&self, expr: &Expr) -> Result<Typed, Unknown> {
        match expr {
            Expr::Extract { field, expr, .. } => {
                let (field, from) = (field_name(field), self.expr(expr)?);
                let parts =
                    vec![text(format!("EXTRACT({field} FROM ")), Part::Alone(from.node), text(")")];
                Ok(calling(parts, Some(PgType::UnboundedNumeric)))
            }
            Expr::Ceil {
                expr,
                field: ast::CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => self.called("ceil", vec![self.expr(expr)?]),
            Expr::Floor {
                expr,
                field: ast::CeilFloorKind::DateTimeField(DateTimeField::NoDateTime),
            } => self.called("floor", vec![self.expr(expr)?]),
            Expr::Position { expr, r#in } => {
                let (what, from) = (self.text(expr)?, self.text(r#in)?);
                let mut parts = vec![text("POSITION(("), Part::Alone(what.node), text(") IN (")];
                parts.extend([Part::Alone(from.node), text("))")]);
                Ok(calling(parts, Some(PgType::Int4)))
            }
            Expr::Substring { expr, substring_from, substring_for, shorthand, special } => {
                let of = (expr.as_ref(), substring_from.as_deref(), substring_for.as_deref());
                self.substring(of, if *shorthand { "substr" } else { "substring" }, *special)
            }
            Expr::Trim { trim_where, trim_what, expr, trim_characters: None } => {
                let side = match trim_where {
                    Some(TrimWhereField::Leading) => "LEADING",
                    Some(TrimWhereField::Trailing) => "TRAILING",
                    _ => "BOTH",
                };
                let mut parts = vec![text(format!("TRIM({side} "))];
                if let Some(what) = trim_what {
                    parts.extend([Part::Alone(self.text(what)?.node), text(" ")]);
                }
                parts.extend([text("FROM "), Part::Alone(self.text(expr)?.node), text(")")]);
                Ok(calling(parts, Some(PgType::Text)))
            }
            Expr::AtTimeZone { timestamp, time_zone } => {
                let (at, zone) = (self.expr(timestamp)?, self.text(time_zone)?);
                let of = match at.of {
                    Some(PgType::Timestamp) => PgType::Timestamptz,
                    Some(PgType::Timestamptz) => PgType::Timestamp,
                    _ => return Err(Unknown),
                };
                let mut parts = vec![text("("), Part::Alone(at.node), text(" AT TIME ZONE ")];
                parts.extend([Part::Alone(zone.node), text(")")]);
                Ok(calling(parts, Some(of)))
            }
            _ => Err(Unknown),
        }
    }

    fn operate(&self, op: &str, left: Typed, right: Typed) -> Result<Typed, Unknown> {
        operate(op, left, right, &self.formats)
    }

    /// An expression where a condition is expected.
    pub(super) fn condition(&self, expr: &Expr) -> Result<Typed, Unknown> {
        let condition = self.expr(expr)?.to(PgType::Bool, &self.formats)?;
        if condition.of == Some(PgType::Bool) { Ok(condition) } else { Err(Unknown) }
    }

    fn text(&self, expr: &Expr) -> Result<Typed, Unknown> {
        self.expr(expr)?.to(PgType::Text, &self.formats)
    }

    fn value(&self, value: &Value) -> Result<Typed, Unknown> {
        match value {
            Value::Number(digits, _) => self.number(digits),
            Value::Boolean(value) => {
                constant(Some(if *value { "t" } else { "f" }), PgType::Bool, &self.formats)
            }
            Value::Null => Ok(Typed::loose(None)),
            other => {
                other.clone().into_string().map(|text| Typed::loose(Some(text))).ok_or(Unknown)
            }
        }
    }

    fn number(&self, digits: &str) -> Result<Typed, Unknown> {
        let of = if digits.parse::<i32>().is_ok() {
            PgType::Int4
        } else if digits.parse::<i64>().is_ok() {
            PgType::Int8
        } else {
            PgType::UnboundedNumeric
        };
        constant(Some(digits), of, &self.formats)
    }

    fn signed(&self, op: UnaryOperator, expr: &Expr) -> Result<Typed, Unknown> {
        let sign = match op {
            UnaryOperator::Minus => "-",
            UnaryOperator::Plus => "+",
            _ => return Err(Unknown),
        };
        // A constant takes its sign with it.
        if let (Expr::Value(value), "-") = (expr, sign)
            && let Value::Number(digits, _) = &value.value
        {
            return self.number(&format!("-{digits}"));
        }
        let inner = self.expr(expr)?;
        if inner.constant {
            return Err(Unknown);
        }
        let of = inner.of.filter(|of| of.is_number() || *of == PgType::Interval).ok_or(Unknown)?;
        let parts = vec![text(format!("{sign} ")), Part::Within(inner.node, false)];
        Ok(Typed::new(Node::enclosed(Kind::Operator, parts), Some(of)))
    }

    fn cast_to(&self, inner: Typed, to: &ast::DataType) -> Result<Typed, Unknown> {
        let to = PgType::from_sql(to).map_err(|_| Unknown)?;
        if to.is_oid() {
            return Err(Unknown);
        }
        if let Some(value) = &inner.loose {
            if let (Some(value), true) = (value, to.typmod() >= 0) {
                let value = if matches!(to, PgType::Numeric { .. }) {
                    constant(Some(value), PgType::UnboundedNumeric, &self.formats)?.node
                } else {
                    Node::simple(quoted(value))
                };
                let parts = vec![Part::Alone(value), text(format!("::{}", label(to)))];
                return Ok(simple(parts, Some(to)));
            }
            return constant(value.as_deref(), to, &self.formats);
        }
        let same = inner.of.is_some_and(|of| of == to);
        Ok(if same { inner } else { cast(inner, to) })
    }

    fn distinct(&self, left: &Expr, right: &Expr) -> Result<Typed, Unknown> {
        let mut found = self.operate("=", self.expr(left)?, self.expr(right)?)?;
        found.node.kind = Kind::Test;
        for part in &mut found.node.parts {
            if let Part::Text(op) = part {
                " IS DISTINCT FROM ".clone_into(op);
            }
        }
        Ok(found)
    }

    fn array(&self, items: Vec<Typed>, of: PgType) -> Result<Typed, Unknown> {
        let items = items.into_iter().map(|item| item.to(of, &self.formats).map(alone));
        let mut parts = vec![text("ARRAY[")];
        parts.extend(list(items.collect::<Result<Vec<_>, _>>()?));
        parts.push(text("]"));
        Ok(simple(parts, Some(PgType::Array(of.base()))))
    }

    /// A comparison with the elements of an array, where nothing has to be converted.
    fn each(
        &self,
        left: &Expr,
        op: &BinaryOperator,
        right: &Expr,
        which: &str,
    ) -> Result<Typed, Unknown> {
        // Without its cast, a subquery that returns an array would be compared row by row.
        let mut operand = right;
        while let Expr::Cast { expr, .. } | Expr::Nested(expr) = operand {
            operand = expr;
        }
        if matches!(operand, Expr::Subquery(_)) {
            return Err(Unknown);
        }
        let (left, right) = (self.expr(left)?, self.expr(right)?);
        let Some(PgType::Array(element)) = right.of else { return Err(Unknown) };
        if left.of.map(PgType::base) != Some(element)
            || compared(element.plain(), element.plain())? != (None, None)
        {
            return Err(Unknown);
        }
        let mut parts = vec![Part::Within(left.node, true)];
        parts.push(text(format!(" {} {which} (", operator(op)?)));
        parts.extend([Part::Within(right.node, false), text(")")]);
        Ok(Typed::new(Node::enclosed(Kind::Any, parts), Some(PgType::Bool)))
    }

    /// `IN (...)`: an array of what are constants, and a comparison with each of the others.
    fn within(&self, expr: &Expr, items: &[Expr], negated: bool) -> Result<Typed, Unknown> {
        let all: Vec<_> = items.iter().map(|item| self.expr(item)).collect::<Result<_, _>>()?;
        let (op, kind) = if negated { ("<>", Kind::And) } else { ("=", Kind::Or) };
        let tested = self.expr(expr)?;
        let (first, others) = if all.iter().filter(|item| item.constant).count() > 1 {
            let (constants, others): (Vec<_>, _) = all.into_iter().partition(|item| item.constant);
            let of = common(std::iter::once(&tested).chain(&constants))?;
            let (to, to_array) = compared(tested.of.ok_or(Unknown)?, of)?;
            let mut array = self.array(constants, of)?;
            if let Some(to) = to_array {
                array = cast(array, PgType::Array(to.base()));
            }
            let tested = match to {
                Some(to) => tested.clone().to(to, &self.formats)?,
                None => tested.clone(),
            };
            let any = if negated { " <> ALL (" } else { " = ANY (" };
            let mut parts = vec![Part::Within(tested.node, true), text(any)];
            parts.extend([Part::Within(array.node, false), text(")")]);
            (Some(Typed::new(Node::enclosed(Kind::Any, parts), Some(PgType::Bool))), others)
        } else {
            (None, all)
        };
        let mut found = first;
        for other in others {
            let equal = self.operate(op, tested.clone(), other)?;
            found = Some(match found {
                Some(found) => connect(kind, found, equal, false),
                None => equal,
            });
        }
        found.ok_or(Unknown)
    }

    fn like(
        &self,
        op: &str,
        expr: &Expr,
        pattern: &Expr,
        escape: Option<&Expr>,
    ) -> Result<Typed, Unknown> {
        let mut pattern = self.expr(pattern)?;
        if let Some(escape) = escape {
            pattern = self.called("like_escape", vec![pattern, self.expr(escape)?])?;
        }
        self.operate(op, self.expr(expr)?, pattern)
    }

    fn case(
        &self,
        operand: Option<&Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&Expr>,
    ) -> Result<Typed, Unknown> {
        let results = conditions.iter().map(|when| self.expr(&when.result));
        let mut results = results.collect::<Result<Vec<_>, _>>()?;
        results.push(match otherwise {
            Some(otherwise) => self.expr(otherwise)?,
            None => Typed::loose(None),
        });
        // The last one decides where several could.
        let of = common(results.iter().rev().take(1).chain(&results))?;
        let mut results = results.into_iter().map(|result| result.to(of, &self.formats));
        let mut result = || results.next().ok_or(Unknown)?;
        let mut parts = vec![Part::Line("CASE", [0, MORE, 0])];
        let operand = operand.map(|operand| self.expr(operand)).transpose()?;
        if let Some(operand) = &operand {
            parts.extend([text(" "), Part::Alone(operand.node.clone())]);
        }
        for when in conditions {
            let condition = match &operand {
                // What it is compared with is converted as for that.
                Some(operand) => {
                    let compared =
                        self.operate("=", operand.clone(), self.expr(&when.condition)?)?;
                    let last = compared.node.parts.into_iter().rev().find_map(|part| match part {
                        Part::Within(node, _) => Some(node),
                        _ => None,
                    });
                    last.ok_or(Unknown)?
                }
                None => self.condition(&when.condition)?.node,
            };
            parts.extend([Part::Line("WHEN ", [0, 0, 0]), Part::Alone(condition)]);
            parts.extend([text(" THEN "), Part::Alone(result()?.node)]);
        }
        parts.extend([Part::Line("ELSE ", [0, 0, 0]), Part::Alone(result()?.node)]);
        parts.push(Part::Line("END", [-MORE, 0, 0]));
        Ok(simple(parts, Some(of)))
    }

    fn substring(
        &self,
        (expr, from, length): (&Expr, Option<&Expr>, Option<&Expr>),
        name: &str,
        as_call: bool,
    ) -> Result<Typed, Unknown> {
        let from = from.map(|from| self.expr(from)).transpose()?;
        let length = length.map(|length| self.expr(length)).transpose()?;
        let numbers = from.iter().chain(&length).all(|number| number.of == Some(PgType::Int4));
        let inner = self.expr(expr)?.or_text(&self.formats)?;
        if as_call || !numbers || from.is_none() {
            let mut args = vec![inner];
            args.extend(from.into_iter().chain(length));
            // A pattern in place of a number.
            if !numbers {
                let args = args.into_iter().map(|arg| arg.to(PgType::Text, &self.formats));
                let args = args.collect::<Result<Vec<_>, _>>()?;
                return Ok(function_call("substring", args, Some(PgType::Text)));
            }
            return self.called(name, args);
        }
        let mut parts = vec![text("SUBSTRING("), Part::Alone(inner.node)];
        for (word, number) in [(" FROM ", from), (" FOR ", length)] {
            if let Some(number) = number {
                parts.extend([text(word), Part::Alone(number.node)]);
            }
        }
        parts.push(text(")"));
        Ok(calling(parts, Some(PgType::Text)))
    }

    fn called(&self, name: &str, args: Vec<Typed>) -> Result<Typed, Unknown> {
        let (args, of) = call(name, args, &self.formats)?;
        Ok(function_call(name, args, of))
    }

    fn function(&self, function: &ast::Function) -> Result<Typed, Unknown> {
        let Some(name) = function.name.0.last().and_then(ObjectNamePart::as_ident).map(fold) else {
            return Err(Unknown);
        };
        let arguments = match &function.args {
            FunctionArguments::None => return keyword(&name),
            FunctionArguments::List(list) => list,
            FunctionArguments::Subquery(query) if name == "array" => {
                let (query, of) = self.subquery(query)?;
                let of = of.map(|of| PgType::Array(of.base()));
                let parts = vec![text("ARRAY("), query, text(")")];
                return Ok(Typed::new(Node { kind: Kind::Test, parts }, of));
            }
            FunctionArguments::Subquery(_) => return Err(Unknown),
        };
        if function.null_treatment.is_some() || !function.within_group.is_empty() {
            return Err(Unknown);
        }
        let (mut args, mut all) = (Vec::new(), false);
        for arg in &arguments.args {
            match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => args.push(self.expr(expr)?),
                FunctionArg::Unnamed(FunctionArgExpr::Wildcard) => all = true,
                _ => return Err(Unknown),
            }
        }
        if name == "nullif" {
            return self.null_if(args);
        }
        let (args, of) = call(&name, args, &self.formats)?;
        if ["coalesce", "greatest", "least"].contains(&name.as_str()) {
            let mut parts = vec![text(format!("{}(", name.to_uppercase()))];
            parts.extend(list(args.into_iter().map(alone)));
            parts.push(text(")"));
            return Ok(simple(parts, of));
        }
        let mut parts = vec![text(format!("{}(", quote_identifier(&name)))];
        if arguments.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
            parts.push(text("DISTINCT "));
        }
        parts.extend(list(args.into_iter().map(alone)));
        if all {
            parts.push(text("*"));
        }
        for clause in &arguments.clauses {
            let FunctionArgumentClause::OrderBy(order) = clause else { return Err(Unknown) };
            parts.push(text(" ORDER BY "));
            parts.extend(Self::order(order, &|expr| self.sorted(expr))?);
        }
        parts.push(text(")"));
        if let Some(filter) = &function.filter {
            let filter = self.condition(filter)?;
            parts.extend([text(" FILTER (WHERE "), Part::Alone(filter.node), text(")")]);
        }
        match &function.over {
            Some(WindowType::NamedWindow(name)) => {
                parts.push(text(format!(" OVER {}", quote_identifier(&fold(name)))));
            }
            Some(WindowType::WindowSpec(window)) => {
                parts.push(text(" OVER "));
                parts.extend(self.window(window)?);
            }
            None => {}
        }
        Ok(calling(parts, of))
    }

    fn null_if(&self, args: Vec<Typed>) -> Result<Typed, Unknown> {
        let [left, right] = <[Typed; 2]>::try_from(args).map_err(|_| Unknown)?;
        let of = left.of;
        let compared = self.operate("=", left, right)?;
        let operands = compared.node.parts.into_iter().filter_map(|part| match part {
            Part::Within(node, _) => Some(vec![Part::Alone(node)]),
            _ => None,
        });
        let mut parts = vec![text("NULLIF(")];
        parts.extend(list(operands));
        parts.push(text(")"));
        Ok(simple(parts, of))
    }
}

fn column(found: Found) -> Typed {
    Typed { column: Some(found.name), ..Typed::new(Node::simple(found.text), found.of) }
}

fn simple(parts: Vec<Part>, of: Option<PgType>) -> Typed {
    Typed::new(Node { kind: Kind::Simple, parts }, of)
}

fn calling(parts: Vec<Part>, of: Option<PgType>) -> Typed {
    Typed::new(Node { kind: Kind::Call, parts }, of)
}

fn function_call(name: &str, args: Vec<Typed>, of: Option<PgType>) -> Typed {
    let mut parts = vec![text(format!("{}(", quote_identifier(name)))];
    parts.extend(list(args.into_iter().map(alone)));
    parts.push(text(")"));
    calling(parts, of)
}

fn keyword(name: &str) -> Result<Typed, Unknown> {
    let (name, of) = VALUES.iter().find(|(known, _)| *known == name).ok_or(Unknown)?;
    Ok(Typed::new(Node::simple(name.to_uppercase()), Some(*of)))
}

fn field_name(field: &DateTimeField) -> String {
    field.to_string().trim_matches('\'').to_lowercase()
}
