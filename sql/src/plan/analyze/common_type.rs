//! Resolves the common type of CASE, `coalesce`, an array, or the branches of a UNION.
//!
//! Source: "UNION, CASE, and Related Constructs" in PostgreSQL's documentation, and `select_common_type` in
//! `src/backend/parser/parse_coerce.c`.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, NullEquality, Result, ScalarValue, internal_err};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::{Case, Placeholder, ScalarFunction, Unnest};
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, ExprSchemable, Join, JoinType, LogicalPlan, Projection,
    SubqueryAlias, Union, Window,
};
use meridian_sql_functions as functions;
use meridian_sql_functions::arithmetic::numeric::{self, Operation};
use meridian_sql_parser::limits;
use meridian_sql_types::error::external;
use meridian_sql_types::order::key_type;
use meridian_sql_types::{BaseType, PgType, SqlError, SqlState};

use super::cast::{self, Formats};
use super::comparison::{self, Kind, to_common_keys, to_key};
use super::literals::{parsed, unknown_text};
use super::operators::{self, category};
use crate::plan::normalize::unions;

/// The functions whose arguments have one type, and the names that errors give them.
const FUNCTIONS: [(&str, &str); 5] = [
    ("coalesce", "COALESCE"),
    ("greatest", "GREATEST"),
    ("least", "LEAST"),
    ("nullif", "NULLIF"),
    ("make_array", "ARRAY"),
];

/// What [`TYPED`](meridian_sql_parser::build::TYPED) makes of the expression before it. To DataFusion a `jsonb` or a `char(n)` that
/// passes through CASE or one of its functions is a text, unless it is told the type.
pub(crate) fn typed(mut expr: Expr, schema: &DFSchema) -> Expr {
    let own = |part: &Expr| known(part, schema);
    let element = |(own, _): (PgType, DataType)| own.base();
    let result = match &mut expr {
        Expr::Cast(cast) => {
            let target = PgType::of_field(&cast.field);
            return cast::itself(expr, target);
        }
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, then)| then);
            let parts = case.else_expr.iter_mut().chain(results).map(AsMut::as_mut);
            align_for_planning(parts.collect(), schema);
            let results = case.when_then_expr.iter().map(|(_, then)| then);
            shared_type(case.else_expr.iter().chain(results).filter_map(|it| own(it)))
        }
        Expr::ScalarFunction(call) if FUNCTIONS.iter().any(|(name, _)| *name == call.name()) => {
            // DataFusion's functions do not take such a value together with a text.
            let mut types = call.args.iter().filter_map(own).map(|(own, _)| own);
            let is_strict = |own: &PgType| {
                matches!(own, PgType::Interval | PgType::Timestamptz) || own.is_array()
            };
            if let Some(target) = types.find(is_strict) {
                for part in call.args.iter_mut().filter(|part| unknown_text(part).is_some()) {
                    *part = operators::cast(std::mem::take(part), target);
                }
            }
            align_for_planning(call.args.iter_mut().collect(), schema);
            let shared = shared_type(call.args.iter().filter_map(own));
            match call.name() {
                "make_array" => shared.map(|own| PgType::Array(own.base())),
                "nullif" => shared.filter(|own| !matches!(own, PgType::Varchar(_))),
                _ => shared,
            }
        }
        Expr::AggregateFunction(call) => {
            call.params.args.first().and_then(own).map(element).map(PgType::Array)
        }
        Expr::WindowFunction(call) => {
            call.params.args.first().and_then(own).map(element).map(PgType::Array)
        }
        Expr::Unnest(unnest) => {
            let Some((array, mut data_type)) = own(&unnest.expr) else { return expr };
            // All dimensions are taken apart.
            while let DataType::List(item) = data_type
                && let inner @ DataType::List(_) = item.data_type()
            {
                data_type = inner.clone();
                expr = Expr::Unnest(Unnest::new(expr));
            }
            Some(array.base().plain())
        }
        _ => None,
    };
    let builds_array = !matches!(expr, Expr::Case(_) | Expr::Unnest(_));
    if builds_array
        && matches!(expr.get_type(schema), Ok(DataType::List(item)) if matches!(item.data_type(), DataType::List(_)))
    {
        let check = match expr {
            Expr::ScalarFunction(_) => "rectangular",
            _ => "accumulated",
        };
        expr = functions::call(check, vec![expr]).unwrap_or_default();
    }
    let result = result.unwrap_or(PgType::Unknown);
    // Otherwise a `regclass` would become an `oid`. The result of `pg_typeof` is a name already.
    let is_named_id = result.base().plain().is_oid()
        && result.base() != BaseType::Oid
        && expr.get_type(schema).is_ok_and(|own| own == result.arrow_type_like(&own));
    if is_named_id { cast::itself(expr, result) } else { cast::told(expr, result) }
}

/// Casts the parts of an expression for which DataFusion would find another common type than PostgreSQL.
/// It prefers a text to a number, and a `numeric` to a float. Operators are chosen by that type.
fn align_for_planning(parts: Vec<&mut Expr>, schema: &DFSchema) {
    let types: Vec<_> = parts.iter().map(|part| known(part, schema).map(|(own, _)| own)).collect();
    // Analysis reports types that do not match.
    let Ok(Some(target)) = common_type("", types.iter().flatten().copied()) else { return };
    let is_float = matches!(target, PgType::Float4 | PgType::Float8);
    let reads_literals =
        target.is_number() || matches!(category(target), Some('B' | 'D' | 'H' | 'T' | 'U' | 'X'));
    for (part, own) in parts.into_iter().zip(types) {
        if own.is_some_and(|own| is_float && numeric::is_numeric(own))
            || reads_literals && unknown_text(part).is_some()
        {
            *part = operators::cast(std::mem::take(part), target);
        }
    }
}

/// The column that USING makes of two, which has their common type. In an inner join it is the one
/// that has that type already.
pub(super) fn merged(chosen: Expr, other: Expr, is_inner: bool, schema: &DFSchema) -> Expr {
    let Some(((own, _), (others, _))) = known(&chosen, schema).zip(known(&other, schema)) else {
        return chosen;
    };
    if category(own) != category(others) || rank(own) >= rank(others) {
        return chosen;
    }
    let target = others.without_modifier();
    if is_inner && others == target {
        return other;
    }
    // DataFusion identifies expressions by name, and names a plain cast after its operand.

    cast::itself(operators::cast(chosen, target), target)
}

/// The one type of all, if they have one, but for lengths.
fn shared_type(types: impl Iterator<Item = (PgType, DataType)>) -> Option<PgType> {
    let mut types = types.map(|(own, _)| own.without_modifier());
    let first = types.next()?;
    types.all(|own| own == first).then_some(first).filter(|own| !own.is_string())
}

/// An expression's type, if it has one of its own.
pub(super) fn known(expr: &Expr, schema: &DFSchema) -> Option<(PgType, DataType)> {
    match expr {
        Expr::Literal(ScalarValue::Null, _)
        | Expr::Placeholder(Placeholder { field: None, .. }) => None,
        expr if unknown_text(expr).is_some() => None,
        expr => {
            let field = expr.to_field(schema).ok()?.1;
            let own = PgType::of_field(&field);
            // An empty array has no type either.
            let untyped = match field.data_type() {
                DataType::List(item) => item.data_type().is_null() && field.metadata().is_empty(),
                other => other.is_null(),
            };
            (!untyped).then(|| (own, field.data_type().clone()))
        }
    }
}

/// How far a type is along the implicit casts of its category. Texts become each other: the first one stays.
fn rank(pg_type: PgType) -> u8 {
    match pg_type {
        PgType::Int2 | PgType::Date => 0,
        PgType::Int4 | PgType::Timestamp => 1,
        PgType::Int8 | PgType::Timestamptz => 2,
        PgType::Numeric { .. } | PgType::UnboundedNumeric => 3,
        PgType::Float4 => 4,
        PgType::Float8 => 5,
        PgType::Array(element) => rank(element.plain()),
        _ => 0,
    }
}

/// [`common_type`] of the expressions that have a type. Values of one `char(n)` keep their length.
fn common(what: &str, types: &[Option<(PgType, DataType)>]) -> Result<Option<PgType>> {
    let known = || types.iter().flatten().map(|(own, _)| *own);
    match known().next() {
        Some(first @ PgType::Char(_)) if known().all(|own| own == first) => Ok(Some(first)),
        _ => common_type(what, known()),
    }
}

/// The type that all are converted to; `None` if DataFusion may choose it.
pub(crate) fn common_type(
    what: &str,
    types: impl IntoIterator<Item = PgType>,
) -> Result<Option<PgType>> {
    let mut found: Option<PgType> = None;
    for own in types {
        let own = own.without_modifier();
        let Some(before) = found else {
            found = Some(own);
            continue;
        };
        if before.is_oid() && own.is_oid() {
            found = Some(if before == own { own } else { PgType::Oid });
            continue;
        }
        let (Some(one), Some(other)) = (category(before), category(own)) else {
            return Ok((before == own).then_some(own));
        };
        if one != other || one == 'E' && before.oid() != own.oid() {
            let (before, own) = (before.display_name(), own.display_name());
            let message = format!("{what} types {before} and {own} cannot be matched");
            return Err(external(SqlError::new(SqlState::DATATYPE_MISMATCH, message)));
        }
        if rank(own) > rank(before) {
            found = Some(own);
        }
    }
    Ok(found)
}

/// Gives one expression the type of all; whether that changed it.
fn convert(
    expr: &mut Expr,
    own: Option<&(PgType, DataType)>,
    (target, free): (PgType, bool),
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<bool> {
    let Some((own, data_type)) = own else {
        if let Expr::Placeholder(Placeholder { field: field @ None, .. }) = expr {
            *field = Some(Arc::new(target.field("", true)));
            return Ok(true);
        }
        let literal = match unknown_text(expr) {
            Some(text) => parsed(text, target, formats.0)?,
            None => None,
        };
        return Ok(match literal {
            Some(literal) if free => {
                *expr = numeric::call(Operation::Own, vec![literal]);
                true
            }
            Some(literal) => {
                *expr = literal;
                true
            }
            None => false,
        });
    };
    if numeric::is_numeric(target) {
        if free && !numeric::is_unconstrained(data_type) {
            *expr = numeric::call(Operation::Own, vec![std::mem::take(expr)]);
        }
        return Ok(free);
    }
    let same = match (own.without_modifier(), target) {
        // The elements may differ in their scales.
        (_, PgType::Array(BaseType::Numeric)) => false,
        (PgType::Char(_), _) => true,
        (_, PgType::Char(_)) => false,
        (own, target) => own == target || own.is_string() && target.is_string(),
    };
    if same {
        return Ok(false);
    }
    *expr = cast::to(std::mem::take(expr), target, schema, formats)?;
    Ok(true)
}

/// Whether numbers that become numerics may have different scales.
fn need_own_scale(target: PgType, types: &[Option<(PgType, DataType)>], quoted: bool) -> bool {
    let scale = |data_type: &DataType| match data_type {
        DataType::Decimal128(_, scale) => Some(*scale),
        DataType::Decimal256(..) => None,
        _ => Some(0),
    };
    let mut scales = types.iter().flatten().map(|(_, data_type)| scale(data_type));
    let first = scales.next().flatten();
    numeric::is_numeric(target) && (quoted || first.is_none() || scales.any(|scale| scale != first))
}

/// What several expressions have become.
pub(super) struct Unified {
    changed: bool,
    /// Their type, if it is known.
    own: Option<PgType>,
    /// Whether some are texts of another type, which they keep.
    mixed: bool,
}

/// Gives several expressions one type.
pub(super) fn unify(
    what: &str,
    exprs: &mut [&mut Expr],
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Unified> {
    let types: Vec<_> = exprs.iter().map(|expr| known(expr, schema)).collect();
    let Some(target) = common(what, &types)? else {
        return Ok(Unified { changed: false, own: None, mixed: false });
    };
    let quoted = exprs.iter().any(|expr| unknown_text(expr).is_some());
    // A literal is not padded to the length of the others.
    let target = if quoted { target.without_modifier() } else { target };
    let free = need_own_scale(target, &types, quoted);
    let mut changed = false;
    for (expr, own) in exprs.iter_mut().zip(&types) {
        changed |= convert(expr, own.as_ref(), (target, free), schema, formats)?;
    }
    let mixed =
        target.is_string() && types.iter().flatten().any(|(own, _)| own.oid() != target.oid());
    Ok(Unified { changed, own: Some(target), mixed })
}

/// What is made of expressions of one type is of that type, too.
fn of_type(expr: Expr, Unified { changed, own, mixed }: Unified) -> Transformed<Expr> {
    match own {
        // Else it would be of another type when only one of them is left.
        Some(own) if mixed => Transformed::yes(cast::itself(expr, own)),
        Some(own) => Transformed::yes(cast::told(expr, own)),
        None if changed => Transformed::yes(expr),
        None => Transformed::no(expr),
    }
}

/// CASE: its results have one type.
pub(super) fn case(
    mut case: Case,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Transformed<Expr>> {
    // ELSE comes first, which matters where a text meets a varchar.
    let mut results: Vec<&mut Expr> = case.else_expr.as_deref_mut().into_iter().collect();
    results.extend(case.when_then_expr.iter_mut().map(|(_, then)| then.as_mut()));
    let mut unified = unify("CASE", &mut results, schema, formats)?;
    if let Some(operand) = case.expr.as_deref_mut() {
        let mut compared = vec![operand];
        compared.extend(case.when_then_expr.iter_mut().map(|(when, _)| when.as_mut()));
        compare_as_text(&mut compared, schema);
        to_common_keys("CASE/WHEN", compared, schema, formats)?;
        unified.changed = true;
    } else {
        let mut conditions = case.when_then_expr.iter().filter_map(|(when, _)| known(when, schema));
        if let Some((own, _)) = conditions.find(|(own, _)| *own != PgType::Bool) {
            let message = format!("argument of CASE/WHEN must be type boolean, not type {own}");
            return Err(external(SqlError::new(SqlState::DATATYPE_MISMATCH, message)));
        }
    }
    Ok(of_type(Expr::Case(case), unified))
}

/// Converts the first operand as `=` does where that differs from the common type: a `char(n)` that
/// meets a `text` to `text`, and a `varchar` that meets only `char(n)` to `char`.
fn compare_as_text(operands: &mut [&mut Expr], schema: &DFSchema) {
    let own = |operand: &Expr| known(operand, schema).map(|(own, _)| own);
    let [first, others @ ..] = operands else { return };
    let mut others = others.iter().map(|other| own(other));
    match own(first) {
        Some(PgType::Char(_)) if others.any(|other| other == Some(PgType::Text)) => {
            **first = cast::itself(std::mem::take(*first), PgType::Text);
        }
        Some(from @ PgType::Varchar(_))
            if others.all(|other| matches!(other, Some(PgType::Char(_)))) =>
        {
            **first = cast::converted(std::mem::take(*first), from, PgType::Char(None));
        }
        _ => {}
    }
}

/// The functions that take several values of one type.
pub(super) fn call(
    mut call: ScalarFunction,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Transformed<Expr>> {
    let listed = FUNCTIONS.iter().find(|(name, _)| *name == call.func.name());
    let unified = match listed {
        Some((name, what)) => {
            let mut all: Vec<&mut Expr> = call.args.iter_mut().collect();
            if *name == "nullif" {
                compare_as_text(&mut all, schema);
            }
            let Unified { changed, own, mixed } = unify(what, &mut all, schema, formats)?;
            let kind = match *name {
                "greatest" => Some(Kind::Greatest),
                "least" => Some(Kind::Least),
                "nullif" => Some(Kind::NullIf),
                _ => None,
            };
            if let (Some(Kind::Greatest | Kind::Least), Some(PgType::Enum(of))) = (kind, own) {
                call.args
                    .iter_mut()
                    .for_each(|argument| comparison::to_order_key(argument, schema));
                let label =
                    comparison::translated(Expr::ScalarFunction(call), of, |label, rank| {
                        (rank, label)
                    });
                return Ok(Transformed::yes(cast::told(label, PgType::Enum(of))));
            }
            let jsonb = own.is_some_and(|own| own.base() == BaseType::Jsonb);
            let mut types = call.args.iter().filter_map(|arg| known(arg, schema));
            if let Some(kind) = kind
                && types.any(|(_, data_type)| key_type(&data_type, jsonb).is_some())
            {
                let both =
                    |one, other| Result::<_>::Ok(comparison::call(kind, jsonb, vec![one, other]));
                let chosen = limits::shallow(call.args, both)?.unwrap_or_default();
                return Ok(Transformed::yes(cast::told(chosen, own.unwrap_or(PgType::Unknown))));
            }
            let own = match own {
                // Texts are compared as texts, and one of these is the answer.
                Some(PgType::Varchar(_)) if *name == "nullif" => Some(PgType::Text),
                own if *name == "make_array" => own.map(|own| PgType::Array(own.base())),
                own => own,
            };
            Unified { changed, own, mixed }
        }
        None => return Ok(Transformed::no(Expr::ScalarFunction(call))),
    };
    Ok(of_type(Expr::ScalarFunction(call), unified))
}

/// The text of a branch's column that is a quoted literal, also below DISTINCT or an alias.
fn literal_of(branch: &LogicalPlan, column: usize) -> Option<String> {
    let mut input = branch;
    while let LogicalPlan::Distinct(Distinct::All(below))
    | LogicalPlan::SubqueryAlias(SubqueryAlias { input: below, .. }) = input
    {
        input = below;
    }
    let LogicalPlan::Projection(Projection { expr, .. }) = input else { return None };
    unknown_text(&bare(expr.get(column)?)).map(str::to_owned)
}

/// Whether a column of a branch is a quoted literal that its topmost node does not show.
fn is_open(branch: &LogicalPlan, column: usize) -> bool {
    !matches!(branch, LogicalPlan::Projection(_)) && literal_of(branch, column).is_some()
}

/// The expression without its names.
fn bare(expr: &Expr) -> Expr {
    let mut expr = expr;
    while let Expr::Alias(alias) = expr {
        expr = &alias.expr;
    }
    expr.clone()
}

/// Whether DataFusion would lose the common type over a branch's NULL. A union keeps the mark of a
/// JSON type only if every branch has it; the other operations have the types of their left branch.
fn needs_type(what: &str, target: PgType) -> bool {
    what != "UNION"
        || matches!(target, PgType::Enum(_))
        || matches!(target.base(), BaseType::Json | BaseType::Jsonb)
}

/// The branches of UNION, EXCEPT or INTERSECT, with columns of the same types.
fn branches(
    what: &str,
    inputs: Vec<Arc<LogicalPlan>>,
    formats: Formats<'_>,
) -> Result<Vec<Arc<LogicalPlan>>> {
    let split = |input: &Arc<LogicalPlan>| match input.as_ref() {
        LogicalPlan::Projection(projection) => {
            (projection.expr.clone(), Arc::clone(&projection.input))
        }
        other => {
            let columns = other.schema().columns().into_iter().map(Expr::Column);
            (columns.collect(), Arc::clone(input))
        }
    };
    let mut branches: Vec<(Vec<Expr>, Arc<LogicalPlan>)> = inputs.iter().map(split).collect();
    let count = branches.iter().map(|(columns, _)| columns.len()).min().unwrap_or(0);
    // DataFusion's plans of a UNION in a UNION ask for the names of the first one.
    let names: Vec<_> = match what {
        "UNION" => branches[0].0.iter().map(|column| column.qualified_name().1).collect(),
        _ => Vec::new(),
    };
    let mut changed = vec![false; inputs.len()];
    for column in 0..count {
        let own = |(columns, _): &(Vec<Expr>, _)| bare(&columns[column]);
        let open: Vec<bool> = inputs.iter().map(|input| is_open(input, column)).collect();
        let types = branches.iter().zip(&open).map(|(branch, open)| match open {
            true => None,
            false => known(&own(branch), branch.1.schema()),
        });
        let types: Vec<_> = types.collect();
        let Some(target) = common(what, &types)? else { continue };
        let quoted = branches.iter().any(|branch| unknown_text(&own(branch)).is_some());
        // A literal may be longer than the other values. If none is, a `char(n)` keeps its padding.
        let literals = inputs.iter().filter_map(|input| literal_of(input, column));
        let target = match (target, literals.map(|it| it.chars().count()).max()) {
            (PgType::Char(Some(most)), Some(longest)) if longest <= most as usize => target,
            (_, Some(_)) => target.without_modifier(),
            (_, None) => target,
        };
        let free = need_own_scale(target, &types, quoted);
        let branches = branches.iter_mut().zip(&mut changed);
        for (((branch, changed), own_type), open) in branches.zip(&types).zip(open) {
            let mut expr = own(branch);
            let (columns, input) = branch;
            let mut converted =
                convert(&mut expr, own_type.as_ref(), (target, free), input.schema(), formats)?;
            let own = own_type.as_ref().map(|(own, _)| *own);
            let is_null =
                own.is_none() && expr.get_type(input.schema()).is_ok_and(|it| it.is_null());
            if open && !target.is_string() || target.is_oid() && unknown_text(&expr).is_some() {
                expr = cast::to(expr, target, input.schema(), formats)?;
                converted = true;
            } else if is_null && !target.is_string() && needs_type(what, target) {
                expr = cast::told(operators::cast(expr, target), target);
                converted = true;
            } else if target.is_string() && own != Some(target) {
                // Else all would be called what one of them is.
                expr = cast::itself(expr, target);
                converted = true;
            }
            let (relation, name) = columns[column].qualified_name();
            let wanted = names.get(column).filter(|wanted| **wanted != name);
            if converted || wanted.is_some() {
                let name = wanted.unwrap_or(&name);
                columns[column] = expr.alias_qualified(relation, name);
                *changed = true;
            }
        }
    }
    if !changed.contains(&true) {
        return Ok(inputs);
    }
    let branch = |(((columns, below), input), changed): ((_, Arc<LogicalPlan>), bool)| {
        // With a projection between its links, a chain of unions could not be flattened.
        if !changed && what == "UNION" && unions::is_union(&input) {
            return Ok(input);
        }
        Ok(Arc::new(LogicalPlan::Projection(Projection::try_new(columns, below)?)))
    };
    branches.into_iter().zip(inputs).zip(changed).map(branch).collect()
}

/// UNION; its own schema is as old as the plan.
pub(super) fn union(union: Union, formats: Formats<'_>) -> Result<LogicalPlan> {
    let inputs = branches("UNION", union.inputs, formats)?;
    Union::try_new_with_loose_types(inputs).map(LogicalPlan::Union)
}

/// INTERSECT and EXCEPT, which a fresh plan has as the only joins in which NULL equals NULL. With ALL, rows are
/// counted: the third of a kind only finds a third one.
pub(super) fn set_operation(mut join: Join, formats: Formats<'_>) -> Result<LogicalPlan> {
    let what = match join.join_type {
        JoinType::LeftSemi => "INTERSECT",
        JoinType::LeftAnti => "EXCEPT",
        _ => return Ok(LogicalPlan::Join(join)),
    };
    if join.null_equality != NullEquality::NullEqualsNull {
        return Ok(LogicalPlan::Join(join));
    }
    let all = !matches!(join.left.as_ref(), LogicalPlan::Distinct(_));
    let columns = join.left.schema().columns();
    let mut inputs = branches(what, vec![join.left, join.right], formats)?;
    if all {
        inputs = inputs.into_iter().map(numbered).collect::<Result<_>>()?;
        let number = || Expr::Column(Column::new_unqualified(NUMBER));
        join.on.push((number(), number()));
    }
    let mut inputs = inputs.into_iter();
    let (Some(left), Some(right)) = (inputs.next(), inputs.next()) else {
        return internal_err!("a join of less than two");
    };
    for (one, other) in &mut join.on {
        to_key(one, left.schema());
        to_key(other, right.schema());
    }
    let joined = Join::try_new(
        left,
        right,
        join.on,
        join.filter,
        join.join_type,
        join.join_constraint,
        join.null_equality,
        join.null_aware,
    )?;
    let columns = columns.into_iter().map(Expr::Column).collect();
    let joined = Arc::new(LogicalPlan::Join(joined));
    Projection::try_new(columns, joined).map(LogicalPlan::Projection)
}

/// The column that counts equal rows.
const NUMBER: &str = "__number";

fn numbered(input: Arc<LogicalPlan>) -> Result<Arc<LogicalPlan>> {
    let mut columns: Vec<_> = input.schema().columns().into_iter().map(Expr::Column).collect();
    columns.iter_mut().for_each(|column| to_key(column, input.schema()));
    let number = row_number().partition_by(columns).build()?.alias(NUMBER);
    Ok(Arc::new(LogicalPlan::Window(Window::try_new(vec![number], input)?)))
}
