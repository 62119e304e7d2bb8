//! Values of expressions, and the shapes of the distributions.

use std::collections::BTreeSet;

use super::super::evaluate::Evaluator;
use super::super::expression::Expression;
use super::super::random::{Generator, permute};
use super::super::value::{Value, Variables};
use super::sent;

fn evaluate(text: &str, generator: &mut Generator) -> Result<Value, String> {
    Evaluator { variables: &Variables::new(), generator }.evaluate(&Expression::parse(text)?)
}

/// The expected values are those of pgbench 15.
#[test]
fn expressions_have_the_values_that_pgbench_gives() {
    for (text, expected) in [
        ("2 + 3 * 4 - 10 / 4 % 3", "12"),
        ("-7 / 2", "-3"),
        ("-7 % 2", "-1"),
        ("1--1", "2"),
        ("7 / 2.", "3.5"),
        ("7.5 % 3", "2"),
        ("1 | 2 & 6 # 1 << 2", "12"),
        ("2 * ~1 + 2", "-8"),
        ("~1 & 3", "2"),
        ("-16 >> 2", "-4"),
        ("-9223372036854775808 % -1", "0"),
        ("9007199254740993 > 9007199254740992", "true"),
        ("NOT 1 < 2 OR 2 >= 2 AND 3 != 4", "true"),
        ("1 <= 2 IS NOT TRUE", "false"),
        ("1 IS TRUE", "false"),
        ("NULL + 1 ISNULL NOTNULL", "true"),
        ("NULL OR TRUE", "NULL"),
        ("FALSE AND 1 / 0 = 1", "false"),
        ("case when 0 then 1 / 0 when NULL then 2 when .5 then 3 else 4 end", "3"),
        ("CASE WHEN false THEN 1 END", "NULL"),
        ("int(2.5) + int(3.5) + abs(-4) + mod(9, 5)", "14"),
        ("greatest(1, 7, 2.5) / 2", "3.5"),
        ("least(4, -2, 3)", "-2"),
        ("least(1, NULL)", "NULL"),
        ("pi()", "3.14159265358979"),
        ("ln(exp(2)) + sqrt(16) + POW(2, 3) + double(1) / 4", "14.25"),
        ("1e15", "1e+15"),
        ("1e14", "100000000000000"),
        ("1.5e-5", "1.5e-05"),
        (".0001", "0.0001"),
        ("-1 / 0.0", "-Infinity"),
        ("sqrt(-1)", "NaN"),
        ("hash(10, 5432)", "-5817877081768721676"),
        ("hash_fnv1a(10, 5432)", "-7793829335365542153"),
        ("permute(3, 10, 1)", "2"),
        ("random(4, 4)", "4"),
    ] {
        let value = evaluate(text, &mut Generator::new(1)).map(|value| value.to_string());
        assert_eq!(value.as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn invalid_expressions_say_what_is_wrong() {
    for (text, expected) in [
        ("9223372036854775807 + 1", "integer out of range"),
        ("4611686018427387904 * 2", "integer out of range"),
        ("-9223372036854775808 / -1", "integer out of range"),
        ("- -9223372036854775808", "integer out of range"),
        ("abs(-9223372036854775808)", "integer out of range"),
        ("9223372036854775808", "the constant 9223372036854775808 is out of range"),
        ("1e999", "the constant 1e999 is out of range"),
        ("1e-999", "the constant 1e-999 is out of range"),
        ("int(1e19)", "1e+19 is out of range for an integer"),
        ("1 % 0", "division by zero"),
        ("true + 1", "expected an integer, found true"),
        ("1 < 2 < 3", "comparisons cannot be chained"),
        ("(1", "at the end of the line: expected \")\""),
        ("1 2", "syntax error at \"2\""),
        ("1 + é", "syntax error at \"é\""),
        ("CASE WHEN 1 THEN 2", "expected \"END\""),
        ("rand(1, 2)", "unknown function \"rand\""),
        ("random(1)", "random() takes 2 arguments, not 1"),
        ("hash()", "hash() takes 1 or 2 arguments, not 0"),
        ("least()", "least() takes at least 1 argument, not 0"),
        ("random(2, 1)", "is empty"),
        ("random(0, 9223372036854775807)", "too large"),
        ("random_exponential(1, 9, 0)", "must be above 0"),
        ("random_gaussian(1, 9, sqrt(-1))", "must be at least 2"),
        ("random_zipfian(1, 9, 1)", "between 1.001 and 1000"),
        ("permute(1, 0, 1)", "must be above 0"),
    ] {
        let problem = evaluate(text, &mut Generator::new(1)).expect_err(text);
        assert!(problem.contains(expected), "{text}: {problem}");
    }
}

#[test]
fn deep_expressions_are_refused_before_they_overflow_the_stack() {
    for (before, after) in [("(", ")"), ("- ", ""), ("abs(", ")"), ("", "+1"), ("", " ISNULL")] {
        let nested = |levels: usize| format!("{}1{}", before.repeat(levels), after.repeat(levels));
        assert!(evaluate(&nested(199), &mut Generator::new(1)).is_ok(), "{before}{after}");
        let problem = Expression::parse(&nested(100_000)).expect_err("too deep");
        assert_eq!(problem, "the expression has more than 200 levels");
    }
}

#[test]
fn text_is_converted_in_expressions_and_unchanged_in_sql() {
    let text = "\\set x :a + :b\n\\set y :c AND NOT :d AND :e IS NULL\nSELECT :a, :b, :x, :y";
    let defines = ["a=007", "b=1.50", "c=t", "d=OFF", "e=null"];
    assert_eq!(sent(text, &defines), ["SELECT 007, 1.50, 8.5, true"]);
}

#[test]
fn hashes_and_permutations_use_the_default_seed() {
    let text = "\\set h hash(10)\n\\set p permute(3, 99) = permute(3, 99, 5432)\nSELECT :h, :p";
    assert_eq!(sent(text, &["default_seed=5432"]), ["SELECT -5817877081768721676, true"]);
}

#[test]
fn permute_is_a_bijection() {
    for size in 1..70_u64 {
        let positions = (0..size).map(|value| permute(value, size.cast_signed(), size));
        let positions: Result<BTreeSet<_>, _> = positions.collect();
        assert_eq!(positions, Ok((0..size).collect()));
    }
}

/// The expected shares, in thousandths, follow from the formulas in pgbench's manual.
#[test]
fn distributions_have_their_documented_shapes() {
    for (text, expected) in [
        ("random(1, 4)", [250_u32, 250, 250, 250]),
        ("random_exponential(1, 4, 2)", [455, 276, 167, 102]),
        ("random_gaussian(1, 4, 2)", [142, 358, 358, 142]),
        ("random_zipfian(1, 4, 2)", [702, 176, 78, 44]),
        ("random_zipfian(1, 4, 1.1)", [504, 235, 151, 110]),
        ("random_zipfian(1, 4, 1000)", [1000, 0, 0, 0]),
    ] {
        let expression = Expression::parse(text).expect("valid");
        let (variables, mut counts) = (Variables::new(), [0_u32; 4]);
        let mut evaluator = Evaluator { variables: &variables, generator: &mut Generator::new(1) };
        for _ in 0..20_000 {
            let drawn = evaluator.evaluate(&expression).and_then(Value::integer).expect("a number");
            counts[usize::try_from(drawn - 1).expect("in range")] += 1;
        }
        let close = counts.iter().zip(expected).all(|(n, share)| (n / 20).abs_diff(share) <= 10);
        assert!(close, "{text}: {counts:?}");
    }
}
