//! Decides whether two answers to a statement differ.

use meridian_tests::support::{Outcome, Raw};

use crate::author::Statement;
use crate::servers::ask;
use crate::types::{self, quoted};

/// The most digits that Meridian keeps after the decimal point.
const MOST_DECIMALS: usize = 36;

/// The object id of `char[]`, whose elements Meridian shows without padding.
const CHAR_ARRAY: u32 = 1014;

/// How an answer of Meridian relates to PostgreSQL's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Same,
    /// SQL allows both answers, or the compatibility page documents the difference.
    Undecided,
    /// They differ in the named part.
    Different(&'static str),
}

/// The SQLSTATE of an outcome; empty for success.
pub fn code(outcome: &Outcome) -> &str {
    outcome.error.as_ref().map_or("", |error| &error.0)
}

/// Whether a statement failed because of the values that it met.
fn is_data_fault(outcome: &Outcome) -> bool {
    ["21", "22", "23", "54"].iter().any(|class| code(outcome).starts_with(class))
        || is_bad_number_format(outcome)
}

/// Whether `to_char` or `to_number` refused its format. That is a syntax error, but arises only if the call is evaluated.
fn is_bad_number_format(outcome: &Outcome) -> bool {
    let starts = ["cannot use \"", "\"9\" must", "\"0\" must", "\"EEEE\" ", "multiple decimal"];
    code(outcome) == "42601"
        && outcome.error.iter().any(|error| starts.iter().any(|it| error.1.starts_with(it)))
}

/// Compares two answers. `postgres` decides whether values that are written differently are equal.
pub async fn compare(
    statement: &Statement,
    (found, right): (&Outcome, &Outcome),
    postgres: &mut Raw,
) -> Verdict {
    if found.error.is_some() || right.error.is_some() {
        return compare_errors(statement, found, right);
    }
    if found.columns != right.columns {
        return Verdict::Different("columns");
    }
    if found.tag != right.tag {
        return Verdict::Different("count");
    }
    let [found_rows, right_rows] = [found, right].map(|outcome| {
        let mut rows = outcome.rows.clone();
        if !statement.certainty.ordered {
            rows.sort();
        }
        rows
    });
    if found_rows == right_rows {
        return Verdict::Same;
    }
    let padded = right.columns.iter().flatten().any(|column| column.1 == CHAR_ARRAY);
    if padded || right_rows.iter().flatten().flatten().any(|value| has_too_many_decimals(value)) {
        return Verdict::Undecided;
    }
    let oids = right.columns.iter().flatten().map(|column| column.1).cycle();
    for ((a, b), oid) in found_rows.iter().flatten().zip(right_rows.iter().flatten()).zip(oids) {
        let equal = match (a, b) {
            _ if a == b => true,
            (Some(a), Some(b)) if is_platform_dependent(statement) && is_close(a, b, 1e-15) => true,
            (Some(a), Some(b)) if statement.certainty.chooses || is_power(statement) => {
                are_equal(a, b, oid, postgres).await
            }
            _ => false,
        };
        if !equal {
            return Verdict::Different("rows");
        }
    }
    Verdict::Same
}

fn compare_errors(statement: &Statement, found: &Outcome, right: &Outcome) -> Verdict {
    if code(found) == code(right) {
        let is_other =
            inserts_one_row(statement) && names_primary_key(right) && !names_primary_key(found);
        return if is_other { Verdict::Different("constraint") } else { Verdict::Same };
    }
    if is_documented(statement, found, right) {
        return Verdict::Undecided;
    }
    // Of several faults, each server reports the first that it meets.
    let reads_one_row = statement.certainty.strict && !statement.text.contains(" FROM t");
    if is_data_fault(found) && is_data_fault(right) && !reads_one_row {
        return Verdict::Same;
    }
    // SQL leaves open which expressions are evaluated, and for which rows.
    let [failed, other] = if is_data_fault(found) { [found, right] } else { [right, found] };
    // That includes casts to domains, but not the constraints of tables.
    let is_cast = failed.error.iter().any(|error| error.1.starts_with("value for domain"));
    let evaluated = is_data_fault(failed) && (is_cast || !code(failed).starts_with("23"));
    // PostgreSQL evaluates constants even if there is no row.
    let no_rows = other.error.is_none() && other.rows.iter().flatten().all(Option::is_none);
    if evaluated && !reads_one_row && (!statement.certainty.strict || no_rows) {
        return Verdict::Undecided;
    }
    // PostgreSQL checks uniqueness row by row, Meridian at the end of the statement.
    if code(right) == "23505" && found.error.is_none() && statement.text.contains("UPDATE ") {
        return Verdict::Undecided;
    }
    Verdict::Different("SQLSTATE")
}

fn inserts_one_row(Statement { text, .. }: &Statement) -> bool {
    text.starts_with("INSERT ")
        && text.contains(") VALUES (")
        && !text.contains("), (")
        && !text.contains(" ON CONFLICT ")
}

/// Whether an error is about a primary key, which is checked before a row's other unique constraints.
fn names_primary_key(outcome: &Outcome) -> bool {
    outcome.error.iter().any(|(code, message)| code == "23505" && message.ends_with("_pkey\""))
}

/// Whether the compatibility page lists the reason why only one server fails.
fn is_documented(statement: &Statement, found: &Outcome, right: &Outcome) -> bool {
    let calls = |name: &str| statement.text.contains(name);
    match (code(found), code(right)) {
        // Meridian has full joins on any condition, and compares more types.
        (_, "0A000") | ("", "42883") => true,
        // Such a comparison does not stop the statement, which can then fail on its data.
        (_, "42883") if is_data_fault(found) => true,
        // An ambiguous sort key means the merged column of its name.
        ("", "42702") => {
            right.error.iter().any(|error| error.1.starts_with("ORDER BY "))
                && (calls(" USING (") || calls(" NATURAL "))
        }
        ("22003", _) => {
            found.error.iter().any(|error| error.1.contains("overflows numeric format"))
        }
        ("22007", _) => calls("to_date(") || calls("to_timestamp("),
        ("22008", _) => calls("make_interval("),
        _ => false,
    }
}

fn has_too_many_decimals(value: &str) -> bool {
    let mut fractions = value.split('.').skip(1);
    fractions.any(|rest| rest.bytes().take_while(u8::is_ascii_digit).count() > MOST_DECIMALS)
}

/// Whether two values of a type are equal, or differ only by the rounding of floating point.
async fn are_equal(a: &str, b: &str, oid: u32, postgres: &mut Raw) -> bool {
    let Some(of) = types::with_oid(oid) else { return false };
    match of.kind {
        "float8" => return is_close(a, b, 1e-9),
        "real" => return is_close(a, b, 1e-5),
        _ => {}
    }
    let sql = format!("SELECT {}::{name} = {}::{name}", quoted(a), quoted(b), name = of.name);
    of.kind != types::UNORDERED && ask(postgres, &sql).await.rows == [[Some("t".to_owned())]]
}

/// Whether two floating-point numbers differ by at most `tolerance`, relative to their size.
fn is_close(a: &str, b: &str, tolerance: f64) -> bool {
    let (Ok(a), Ok(b)) = (a.parse::<f64>(), b.parse::<f64>()) else { return false };
    (a - b).abs() <= tolerance * a.abs().max(b.abs()).max(1.0)
}

/// Whether a statement calls a function whose last digit depends on the mathematical library.
pub fn is_platform_dependent(statement: &Statement) -> bool {
    ["cbrt(", "||/", "acosh(", "asinh(", "atanh("].iter().any(|it| statement.text.contains(it))
}

/// Whether a statement raises to a power, whose scale both servers estimate in floating point.
fn is_power(statement: &Statement) -> bool {
    ["pow(", "power(", " ^ "].iter().any(|it| statement.text.contains(it))
}
