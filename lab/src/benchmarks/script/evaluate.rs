//! The evaluation of expressions.

use std::cmp::Ordering;

use super::expression::{Expression, Function, Operator};
use super::random::{self, Generator};
use super::value::{Value, Variables};

pub(super) struct Evaluator<'a> {
    pub variables: &'a Variables,
    pub generator: &'a mut Generator,
}

impl Evaluator<'_> {
    pub fn evaluate(&mut self, expression: &Expression) -> Result<Value, String> {
        match expression {
            Expression::Constant(value) => Ok(*value),
            Expression::Variable(name) => self.variable(name),
            Expression::Call { function: Function::And, arguments, .. } => {
                self.connective(arguments, false)
            }
            Expression::Call { function: Function::Or, arguments, .. } => {
                self.connective(arguments, true)
            }
            Expression::Call { function: Function::Case, arguments, .. } => self.case(arguments),
            Expression::Call { function, arguments, .. } => {
                let mut values = Vec::with_capacity(arguments.len());
                for argument in arguments {
                    values.push(self.evaluate(argument)?);
                }
                self.apply(*function, &values)
            }
        }
    }

    fn variable(&self, name: &str) -> Result<Value, String> {
        let variable = self.variables.get(name);
        let variable = variable.ok_or_else(|| format!("variable \"{name}\" is not defined"))?;
        variable.value().ok_or_else(|| {
            format!("variable \"{name}\" is \"{variable}\", which is not a number or a boolean")
        })
    }

    /// AND or OR. Unlike in SQL, the first NULL decides the result.
    fn connective(&mut self, operands: &[Expression], decisive: bool) -> Result<Value, String> {
        for operand in operands {
            match self.evaluate(operand)? {
                Value::Null => return Ok(Value::Null),
                value if value.is_true() == decisive => return Ok(Value::Boolean(decisive)),
                _ => {}
            }
        }
        Ok(Value::Boolean(!decisive))
    }

    fn case(&mut self, mut arguments: &[Expression]) -> Result<Value, String> {
        while let [condition, result, rest @ ..] = arguments {
            if self.evaluate(condition)?.is_true() {
                return self.evaluate(result);
            }
            arguments = rest;
        }
        self.evaluate(&arguments[0])
    }

    /// Applies a function that needs all its arguments. The parser has checked their number.
    fn apply(&mut self, function: Function, values: &[Value]) -> Result<Value, String> {
        let integer = |at: usize| values[at].integer();
        let double = |at: usize| values[at].double();
        let range = || random::Range::new(integer(0)?, integer(1)?);
        Ok(match function {
            Function::Is => Value::Boolean(values[0] == values[1]),
            Function::Debug => {
                eprintln!("debug: {}", values[0]);
                values[0]
            }
            _ if values.contains(&Value::Null) => Value::Null,
            Function::Operator(operator) => operate(operator, values[0], values[1])?,
            Function::Not => Value::Boolean(!values[0].is_true()),
            Function::Abs if values[0].is_double() => Value::Double(double(0)?.abs()),
            Function::Abs => Value::Integer(integer(0)?.checked_abs().ok_or(OUT_OF_RANGE)?),
            Function::Double => Value::Double(double(0)?),
            Function::Int => Value::Integer(integer(0)?),
            Function::Exp => Value::Double(double(0)?.exp()),
            Function::Ln => Value::Double(double(0)?.ln()),
            Function::Sqrt => Value::Double(double(0)?.sqrt()),
            Function::Power => Value::Double(double(0)?.powf(double(1)?)),
            Function::Pi => Value::Double(std::f64::consts::PI),
            Function::Greatest => extreme(values, Ordering::Greater)?,
            Function::Least => extreme(values, Ordering::Less)?,
            Function::HashFnv1a | Function::HashMurmur2 | Function::Permute => {
                return self.seeded(function, values);
            }
            Function::Random => Value::Integer(range()?.uniform(self.generator)),
            Function::RandomExponential => {
                Value::Integer(range()?.exponential(self.generator, double(2)?)?)
            }
            Function::RandomGaussian => {
                Value::Integer(range()?.gaussian(self.generator, double(2)?)?)
            }
            Function::RandomZipfian => {
                Value::Integer(range()?.zipfian(self.generator, double(2)?)?)
            }
            Function::And | Function::Or | Function::Case => unreachable!("evaluated lazily"),
        })
    }

    /// Applies a function whose optional last argument is a seed.
    fn seeded(&self, function: Function, values: &[Value]) -> Result<Value, String> {
        let position = if function == Function::Permute { 2 } else { 1 };
        let seed = match values.get(position) {
            Some(seed) => *seed,
            None => self.variable("default_seed")?,
        };
        if seed == Value::Null {
            return Ok(Value::Null);
        }
        let (value, seed) = (values[0].integer()?.cast_unsigned(), seed.integer()?.cast_unsigned());
        let result = match function {
            Function::Permute => random::permute(value, values[1].integer()?, seed)?,
            Function::HashFnv1a => random::fnv1a(value, seed),
            _ => random::murmur2(value, seed),
        };
        Ok(Value::Integer(result.cast_signed()))
    }
}

const OUT_OF_RANGE: &str = "integer out of range";

fn compare(left: Value, right: Value) -> Result<Option<Ordering>, String> {
    Ok(match (left, right) {
        (Value::Integer(left), Value::Integer(right)) => Some(left.cmp(&right)),
        _ => left.double()?.partial_cmp(&right.double()?),
    })
}

/// The greatest or least value, as a double if any of them is one.
fn extreme(values: &[Value], wanted: Ordering) -> Result<Value, String> {
    let mut best = values[0];
    for value in values {
        if compare(best, *value)? != Some(wanted) {
            best = *value;
        }
    }
    let any_double = values.iter().any(|value| value.is_double());
    if any_double { best.double().map(Value::Double) } else { Ok(best) }
}

fn operate(operator: Operator, left: Value, right: Value) -> Result<Value, String> {
    let integers = |apply: fn(i64, i64) -> Option<i64>| -> Result<Value, String> {
        Ok(Value::Integer(apply(left.integer()?, right.integer()?).ok_or(OUT_OF_RANGE)?))
    };
    let doubles = left.is_double() || right.is_double();
    let holds = |test: fn(Ordering) -> bool| compare(left, right).map(|o| o.is_some_and(test));
    match operator {
        Operator::Add if doubles => Ok(Value::Double(left.double()? + right.double()?)),
        Operator::Subtract if doubles => Ok(Value::Double(left.double()? - right.double()?)),
        Operator::Multiply if doubles => Ok(Value::Double(left.double()? * right.double()?)),
        Operator::Divide if doubles => Ok(Value::Double(left.double()? / right.double()?)),
        Operator::Divide | Operator::Modulo if right.integer()? == 0 => {
            Err("division by zero".to_owned())
        }
        Operator::Add => integers(i64::checked_add),
        Operator::Subtract => integers(i64::checked_sub),
        Operator::Multiply => integers(i64::checked_mul),
        Operator::Divide => integers(i64::checked_div),
        Operator::Modulo => integers(|a, b| Some(a.wrapping_rem(b))),
        Operator::BitAnd => integers(|a, b| Some(a & b)),
        Operator::BitOr => integers(|a, b| Some(a | b)),
        Operator::BitXor => integers(|a, b| Some(a ^ b)),
        // The count is taken modulo 64, as by pgbench on x86-64 and ARM64.
        Operator::ShiftLeft => integers(|a, b| Some(a << (b & 63))),
        Operator::ShiftRight => integers(|a, b| Some(a >> (b & 63))),
        Operator::Equal => holds(Ordering::is_eq).map(Value::Boolean),
        Operator::NotEqual => holds(Ordering::is_eq).map(|equal| Value::Boolean(!equal)),
        Operator::Less => holds(Ordering::is_lt).map(Value::Boolean),
        Operator::LessOrEqual => holds(Ordering::is_le).map(Value::Boolean),
        Operator::Greater => holds(Ordering::is_gt).map(Value::Boolean),
        Operator::GreaterOrEqual => holds(Ordering::is_ge).map(Value::Boolean),
    }
}
