//! One type for several expressions: of CASE, `coalesce`, an array, the branches of UNION.
//!
//! Source: "UNION, CASE, and Related Constructs" in PostgreSQL's documentation, and `select_common_type` in
//! `src/backend/parser/parse_coerce.c`.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, IntervalUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, NullEquality, Result, ScalarValue, internal_err};
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::{Case, Placeholder, ScalarFunction};
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, ExprSchemable, Join, JoinType, LogicalPlan, Projection,
    SubqueryAlias, Union, Window, cast, when,
};

use super::cast::{self, Formats};
use super::limits;
use super::literals::{external, parsed, unknown_text};
use super::numeric::{self, Operation};
use super::operators::{category, compared};
use super::unions;
use crate::error::{SqlError, SqlState};
use crate::functions;
use crate::types::PgType;

/// The functions whose arguments have one type, and the names that errors give them.
const FUNCTIONS: [(&str, &str); 5] = [
    ("coalesce", "COALESCE"),
    ("greatest", "GREATEST"),
    ("least", "LEAST"),
    ("nullif", "NULLIF"),
    ("make_array", "ARRAY"),
];

/// An operator that stands behind CASE and the functions above, with nothing to its right: DataFusion asks what
/// it means while it plans, when the types of their parts are known.
pub(crate) const TYPED: &str = "its own type";

/// What [`TYPED`] makes of what is before it. DataFusion takes a document for a text, unless it is told, and
/// would look for the functions of texts.
pub(crate) fn typed(expr: Expr, schema: &DFSchema) -> Expr {
    if let Expr::Cast(cast) = &expr {
        let own = PgType::of_field(&cast.field);
        return cast::itself(expr, own);
    }
    let is_a = |part: &Expr, wanted| known(part, schema).is_some_and(|own| own.0 == wanted);
    let is_document = |part: &Expr| is_a(part, PgType::Jsonb);
    let mut expr = expr;
    if let Expr::ScalarFunction(call) = &mut expr
        && call.args.iter().any(|part| is_a(part, PgType::Interval))
    {
        // DataFusion has no function for an interval and a text.
        for part in call.args.iter_mut().filter(|part| unknown_text(part).is_some()) {
            *part = cast(std::mem::take(part), DataType::Interval(IntervalUnit::MonthDayNano));
        }
    }
    let found = match &expr {
        Expr::Case(case) => {
            let results = case.when_then_expr.iter().map(|(_, then)| then);
            results.chain(&case.else_expr).any(|part| is_document(part))
        }
        Expr::ScalarFunction(call) => call.args.iter().any(is_document),
        _ => false,
    };
    if found { cast::told(expr, PgType::Jsonb) } else { expr }
}

/// An expression's type, if it has one of its own.
fn known(expr: &Expr, schema: &DFSchema) -> Option<(PgType, DataType)> {
    match expr {
        Expr::Literal(ScalarValue::Null, _)
        | Expr::Placeholder(Placeholder { field: None, .. }) => None,
        expr if unknown_text(expr).is_some() => None,
        expr => {
            let field = expr.to_field(schema).ok()?.1;
            let own = PgType::of_field(&field);
            (!field.data_type().is_null()).then(|| (own, field.data_type().clone()))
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
        _ => 0,
    }
}

fn without_modifier(pg_type: PgType) -> PgType {
    if pg_type.is_array() { pg_type } else { pg_type.base().plain() }
}

/// What all become; nothing if DataFusion may find out.
fn common(what: &str, types: &[Option<(PgType, DataType)>]) -> Result<Option<PgType>> {
    let mut found: Option<PgType> = None;
    for (own, _) in types.iter().flatten() {
        let own = without_modifier(*own);
        let Some(before) = found else {
            found = Some(own);
            continue;
        };
        let (Some(one), Some(other)) = (category(before), category(own)) else {
            return Ok((before == own).then_some(own));
        };
        if one != other {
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
        if free && !numeric::is_free(data_type) {
            *expr = numeric::call(Operation::Own, vec![std::mem::take(expr)]);
        }
        return Ok(free);
    }
    if without_modifier(*own) == target || own.is_string() && target.is_string() {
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
struct Unified {
    changed: bool,
    /// Their type, if it is known.
    own: Option<PgType>,
    /// Whether some are texts of another type, which they keep.
    mixed: bool,
}

/// Gives several expressions one type.
fn unify(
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
    let free = need_own_scale(target, &types, quoted);
    let mut changed = false;
    for (expr, own) in exprs.iter_mut().zip(&types) {
        changed |= convert(expr, own.as_ref(), (target, free), schema, formats)?;
    }
    let mixed = target.is_string()
        && types.iter().flatten().any(|(own, _)| without_modifier(*own) != target);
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
        unified.changed |= unify("CASE/WHEN", &mut compared, schema, formats)?.changed;
    }
    Ok(of_type(Expr::Case(case), unified))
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
            let Unified { changed, own, mixed } = unify(what, &mut all, schema, formats)?;
            let ordered = match own {
                Some(PgType::Jsonb) if ["greatest", "least", "nullif"].contains(name) => "jsonb",
                Some(PgType::Interval) if ["greatest", "least"].contains(name) => "interval",
                _ => "",
            };
            if !ordered.is_empty() {
                // They have an order of their own.
                let function = format!("{ordered}_{name}");
                let both = |one, other| functions::call(&function, vec![one, other]).ok_or(());
                let Ok(chosen) = limits::shallow(std::mem::take(&mut call.args), both) else {
                    return internal_err!("{function} is missing");
                };
                return Ok(Transformed::yes(chosen.unwrap_or_default()));
            }
            let of_numbers = match *name {
                "greatest" => Some(Operation::Greatest),
                "least" => Some(Operation::Least),
                _ => None,
            };
            let first = call.args.first().and_then(|arg| known(arg, schema));
            if let Some(operation) = of_numbers
                && first.is_some_and(|(_, data_type)| numeric::is_free(&data_type))
            {
                let both = |one, other| Result::<_>::Ok(numeric::call(operation, vec![one, other]));
                let chosen = limits::shallow(std::mem::take(&mut call.args), both)?;
                return Ok(Transformed::yes(chosen.unwrap_or_default()));
            }
            if *name == "nullif"
                && let Some(
                    PgType::Float4 | PgType::Float8 | PgType::UnboundedNumeric | PgType::Interval,
                ) = own
                && let [value, other] = call.args.as_slice()
                && !value.is_volatile()
            {
                // Zeros with another sign, or another scale, are equal, and so are a month and 30 days.
                limits::plans::check_copy(value)?;
                let (mut one, mut other) = (value.clone(), other.clone());
                compared(&mut one, schema);
                compared(&mut other, schema);
                let none = ScalarValue::try_from(&value.get_type(schema)?)?;
                let mut case = when(one.eq(other), Expr::Literal(none, None));
                return case.otherwise(value.clone()).map(Transformed::yes);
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

/// Whether a column of a branch is a quoted literal, whose type is open, below what tells doubles apart or has been
/// given a name. What a projection on top has can be seen without that.
fn is_open(branch: &LogicalPlan, column: usize) -> bool {
    let mut input = branch;
    while let LogicalPlan::Distinct(Distinct::All(below))
    | LogicalPlan::SubqueryAlias(SubqueryAlias { input: below, .. }) = input
    {
        input = below;
    }
    match input {
        LogicalPlan::Projection(Projection { expr, .. }) if !std::ptr::eq(input, branch) => {
            expr.get(column).is_some_and(|expr| unknown_text(&bare(expr)).is_some())
        }
        _ => false,
    }
}

/// The expression without its names.
fn bare(expr: &Expr) -> Expr {
    let mut expr = expr;
    while let Expr::Alias(alias) = expr {
        expr = &alias.expr;
    }
    expr.clone()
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
        let free = need_own_scale(target, &types, quoted);
        let branches = branches.iter_mut().zip(&mut changed);
        for (((branch, changed), own_type), open) in branches.zip(&types).zip(open) {
            let mut expr = own(branch);
            let (columns, input) = branch;
            let mut converted =
                convert(&mut expr, own_type.as_ref(), (target, free), input.schema(), formats)?;
            let own = own_type.as_ref().map(|(own, _)| *own);
            if open && !target.is_string() {
                expr = cast::to(expr, target, input.schema(), formats)?;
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
        compared(one, left.schema());
        compared(other, right.schema());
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
    let columns = input.schema().columns().into_iter().map(Expr::Column).collect();
    let number = row_number().partition_by(columns).build()?.alias(NUMBER);
    Ok(Arc::new(LogicalPlan::Window(Window::try_new(vec![number], input)?)))
}
