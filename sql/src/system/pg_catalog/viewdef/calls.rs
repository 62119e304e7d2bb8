//! The argument and result types of the functions that can be deparsed.

use meridian_sql_types::{BaseType, PgType};

use super::Unknown;
use super::typed::{Formats, Typed, common};

/// The arguments as they are shown, and the result's type, if that is known.
pub(super) type Called = (Vec<Typed>, Option<PgType>);
const TEXT: PgType = PgType::Text;
const INT: PgType = PgType::Int4;

/// Functions whose arguments have these types, and no others.
const PLAIN: &[(&str, &[PgType], PgType)] = &[
    ("ascii", &[TEXT], INT),
    ("btrim", &[TEXT, TEXT], TEXT),
    ("chr", &[INT], TEXT),
    ("initcap", &[TEXT], TEXT),
    ("left", &[TEXT, INT], TEXT),
    ("like_escape", &[TEXT, TEXT], TEXT),
    ("lower", &[TEXT], TEXT),
    ("lpad", &[TEXT, INT, TEXT], TEXT),
    ("ltrim", &[TEXT, TEXT], TEXT),
    ("make_date", &[INT, INT, INT], PgType::Date),
    ("md5", &[TEXT], TEXT),
    ("regexp_replace", &[TEXT, TEXT, TEXT, TEXT], TEXT),
    ("repeat", &[TEXT, INT], TEXT),
    ("replace", &[TEXT, TEXT, TEXT], TEXT),
    ("reverse", &[TEXT], TEXT),
    ("right", &[TEXT, INT], TEXT),
    ("rpad", &[TEXT, INT, TEXT], TEXT),
    ("rtrim", &[TEXT, TEXT], TEXT),
    ("similar_to_escape", &[TEXT, TEXT], TEXT),
    ("split_part", &[TEXT, TEXT, INT], TEXT),
    ("strpos", &[TEXT, TEXT], INT),
    ("substr", &[TEXT, INT, INT], TEXT),
    ("substring", &[TEXT, INT, INT], TEXT),
    ("to_date", &[TEXT, TEXT], PgType::Date),
    ("translate", &[TEXT, TEXT, TEXT], TEXT),
    ("upper", &[TEXT], TEXT),
    ("bool_and", &[PgType::Bool], PgType::Bool),
    ("bool_or", &[PgType::Bool], PgType::Bool),
    ("every", &[PgType::Bool], PgType::Bool),
    ("string_agg", &[TEXT, TEXT], TEXT),
    ("clock_timestamp", &[], PgType::Timestamptz),
    ("now", &[], PgType::Timestamptz),
    ("statement_timestamp", &[], PgType::Timestamptz),
    ("transaction_timestamp", &[], PgType::Timestamptz),
    ("gen_random_uuid", &[], PgType::Uuid),
    ("pi", &[], PgType::Float8),
    ("random", &[], PgType::Float8),
    ("version", &[], TEXT),
    ("row_number", &[], PgType::Int8),
    ("rank", &[], PgType::Int8),
    ("dense_rank", &[], PgType::Int8),
    ("percent_rank", &[], PgType::Float8),
    ("cume_dist", &[], PgType::Float8),
    ("ntile", &[INT], INT),
    ("jsonb_array_length", &[PgType::Jsonb], INT),
    ("jsonb_typeof", &[PgType::Jsonb], TEXT),
];

/// A call of a function.
pub(super) fn call(name: &str, args: Vec<Typed>, formats: &Formats) -> Result<Called, Unknown> {
    let is_pattern = |arg: &Typed| arg.of.is_none_or(PgType::is_string);
    if name == "substring" && args.iter().all(is_pattern) {
        return each(args, TEXT, TEXT, formats);
    }
    if let Some((_, types, of)) = PLAIN.iter().find(|(known, ..)| *known == name) {
        if args.len() > types.len() {
            return Err(Unknown);
        }
        let args = args.into_iter().zip(*types).map(|(arg, to)| arg.to(*to, formats));
        return Ok((args.collect::<Result<_, _>>()?, Some(*of)));
    }
    let first = args.first().and_then(|arg| arg.of);
    match name {
        "coalesce" | "greatest" | "least" => {
            let of = common(args.iter())?;
            let args = args.into_iter().map(|arg| arg.to(of, formats));
            Ok((args.collect::<Result<_, _>>()?, Some(of)))
        }
        "count" => Ok((args, Some(PgType::Int8))),
        "concat" | "jsonb_build_object" | "jsonb_build_array" => {
            let of = if name == "concat" { TEXT } else { PgType::Jsonb };
            Ok((args, Some(of)))
        }
        "concat_ws" | "format" => {
            let mut args = args.into_iter();
            let pattern = args.next().ok_or(Unknown)?.to(TEXT, formats)?;
            Ok((std::iter::once(pattern).chain(args).collect(), Some(TEXT)))
        }
        "length" | "char_length" | "character_length" | "octet_length" => match first {
            Some(PgType::Char(_) | PgType::Bytea) => Ok((args, Some(INT))),
            _ => each(args, TEXT, INT, formats),
        },
        "min" | "max" | "array_agg" | "jsonb_agg" | "json_agg" => {
            let of = first.ok_or(Unknown)?;
            match name {
                "min" | "max" if of.base() == BaseType::Varchar => each(args, TEXT, TEXT, formats),
                "min" | "max" => Ok((args, Some(of))),
                "jsonb_agg" => Ok((args, Some(PgType::Jsonb))),
                _ => Ok((args, None)),
            }
        }
        "first_value" | "last_value" | "nth_value" | "lag" | "lead" => {
            let of = first.ok_or(Unknown)?;
            let third = |(place, arg): (usize, Typed)| match place {
                2 => arg.to(of, formats),
                _ => Ok(arg),
            };
            Ok((args.into_iter().enumerate().map(third).collect::<Result<_, _>>()?, Some(of)))
        }
        "sum" | "avg" | "stddev" | "variance" | "stddev_pop" | "stddev_samp" | "var_pop"
        | "var_samp" => Ok((args, Some(aggregated(name, first.ok_or(Unknown)?)?))),
        "date_trunc" | "date_part" | "age" | "to_char" | "to_timestamp" => {
            of_time(name, args, formats)
        }
        _ => of_numbers(name, args, formats),
    }
}

/// All arguments as values of one type.
fn each(args: Vec<Typed>, to: PgType, of: PgType, formats: &Formats) -> Result<Called, Unknown> {
    let args = args.into_iter().map(|arg| arg.to(to, formats));
    Ok((args.collect::<Result<_, _>>()?, Some(of)))
}

fn aggregated(name: &str, of: PgType) -> Result<PgType, Unknown> {
    use BaseType::{Float4, Float8, Int2, Int4, Int8, Interval, Numeric};
    Ok(match (name, of.base()) {
        ("sum", Int2 | Int4) => PgType::Int8,
        ("sum", Float4) => PgType::Float4,
        ("sum" | "avg", Interval) => PgType::Interval,
        (_, Int2 | Int4 | Int8 | Numeric) => PgType::UnboundedNumeric,
        (_, Float4 | Float8) => PgType::Float8,
        _ => return Err(Unknown),
    })
}

fn of_time(name: &str, mut args: Vec<Typed>, formats: &Formats) -> Result<Called, Unknown> {
    let text_first = matches!(name, "date_trunc" | "date_part");
    if text_first && !args.is_empty() {
        let first = args.remove(0).to(TEXT, formats)?;
        args.insert(0, first);
    }
    let place = usize::from(text_first);
    let of = args.get(place).and_then(|arg| arg.of).ok_or(Unknown)?;
    let takes_date = name == "date_part";
    if of == PgType::Date && !takes_date {
        let date = args.remove(place).to(PgType::Timestamptz, formats)?;
        args.insert(place, date);
    }
    let of = if of == PgType::Date { PgType::Timestamptz } else { of };
    match name {
        "date_part" => Ok((args, Some(PgType::Float8))),
        "date_trunc" => Ok((args, Some(of))),
        "age" if matches!(of, PgType::Timestamp | PgType::Timestamptz) => {
            if args.iter().any(|arg| arg.of != Some(of)) {
                return Err(Unknown);
            }
            Ok((args, Some(PgType::Interval)))
        }
        "to_char" if args.len() == 2 && of != PgType::Int2 => {
            let format = args.remove(1).to(TEXT, formats)?;
            args.push(format);
            Ok((args, Some(TEXT)))
        }
        "to_timestamp" if args.len() == 1 => {
            each(args, PgType::Float8, PgType::Timestamptz, formats)
        }
        _ => Err(Unknown),
    }
}

fn of_numbers(name: &str, args: Vec<Typed>, formats: &Formats) -> Result<Called, Unknown> {
    let numeric = PgType::UnboundedNumeric;
    let of = common(args.iter())?;
    if !of.is_number() {
        return Err(Unknown);
    }
    match (name, args.len()) {
        ("abs", 1) => Ok((args, Some(of))),
        ("mod", 2) if of != PgType::Float8 => each(args, of, of, formats),
        ("round" | "trunc", 2) => {
            let mut args = args.into_iter();
            let number = args.next().ok_or(Unknown)?.to(numeric, formats)?;
            Ok((std::iter::once(number).chain(args).collect(), Some(numeric)))
        }
        ("round" | "trunc" | "ceil" | "ceiling" | "floor" | "sign" | "sqrt" | "exp" | "ln", 1)
        | ("power" | "log", 1 | 2) => {
            let to = if of == numeric { numeric } else { PgType::Float8 };
            each(args, to, to, formats)
        }
        _ => Err(Unknown),
    }
}
