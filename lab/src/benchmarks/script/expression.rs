//! The syntax of the expressions in `\set`, `\if` and `\elif`.

use std::ops::RangeInclusive;

use super::value::{Value, is_name_character, name_length, parse_double};

/// The most levels of parentheses, operators and calls. Evaluation recurses once for each.
const MAX_DEPTH: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    BitAnd,
    BitOr,
    BitXor,
    ShiftLeft,
    ShiftRight,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Function {
    Operator(Operator),
    And,
    Or,
    Not,
    Is,
    /// Its arguments are pairs of a condition and a result, and then the default.
    Case,
    Abs,
    Debug,
    Double,
    Exp,
    Greatest,
    HashFnv1a,
    HashMurmur2,
    Int,
    Least,
    Ln,
    Permute,
    Pi,
    Power,
    Random,
    RandomExponential,
    RandomGaussian,
    RandomZipfian,
    Sqrt,
}

/// The function with this name, and how many arguments it takes.
fn function(name: &str) -> Option<(Function, RangeInclusive<usize>)> {
    Some(match name.to_ascii_lowercase().as_str() {
        "abs" => (Function::Abs, 1..=1),
        "debug" => (Function::Debug, 1..=1),
        "double" => (Function::Double, 1..=1),
        "exp" => (Function::Exp, 1..=1),
        "greatest" => (Function::Greatest, 1..=usize::MAX),
        "hash" | "hash_murmur2" => (Function::HashMurmur2, 1..=2),
        "hash_fnv1a" => (Function::HashFnv1a, 1..=2),
        "int" => (Function::Int, 1..=1),
        "least" => (Function::Least, 1..=usize::MAX),
        "ln" => (Function::Ln, 1..=1),
        "mod" => (Function::Operator(Operator::Modulo), 2..=2),
        "permute" => (Function::Permute, 2..=3),
        "pi" => (Function::Pi, 0..=0),
        "pow" | "power" => (Function::Power, 2..=2),
        "random" => (Function::Random, 2..=2),
        "random_exponential" => (Function::RandomExponential, 3..=3),
        "random_gaussian" => (Function::RandomGaussian, 3..=3),
        "random_zipfian" => (Function::RandomZipfian, 3..=3),
        "sqrt" => (Function::Sqrt, 1..=1),
        _ => return None,
    })
}

#[derive(Debug)]
pub(super) enum Expression {
    Constant(Value),
    Variable(String),
    Call { function: Function, arguments: Vec<Expression>, depth: usize },
}

impl Expression {
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parser = Parser { rest: text, depth: 0 };
        let expression = parser.expression(Precedence::Lowest)?;
        match parser.peek() {
            "" => Ok(expression),
            token => Err(unexpected(token, "an operator or the end of the line")),
        }
    }

    /// The variables that it reads.
    pub fn variables(&self) -> Vec<&str> {
        match self {
            Self::Constant(_) => Vec::new(),
            Self::Variable(name) => vec![name],
            Self::Call { arguments, .. } => arguments.iter().flat_map(Self::variables).collect(),
        }
    }

    fn call(function: Function, arguments: Vec<Self>) -> Result<Self, String> {
        let depths = arguments.iter().map(|argument| match argument {
            Self::Call { depth, .. } => *depth,
            _ => 0,
        });
        let depth = depths.max().unwrap_or(0) + 1;
        check_depth(depth)?;
        Ok(Self::Call { function, arguments, depth })
    }
}

fn check_depth(depth: usize) -> Result<(), String> {
    if depth > MAX_DEPTH {
        return Err(format!("the expression has more than {MAX_DEPTH} levels"));
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Precedence {
    Lowest,
    Or,
    And,
    Not,
    Is,
    Comparison,
    Bitwise,
    Sum,
    Product,
    Sign,
}

/// The infix or postfix operator that starts with this token.
fn operator(token: &str) -> Option<(Function, Precedence)> {
    let (operator, precedence) = match token.to_ascii_lowercase().as_str() {
        "or" => return Some((Function::Or, Precedence::Or)),
        "and" => return Some((Function::And, Precedence::And)),
        "is" | "isnull" | "notnull" => return Some((Function::Is, Precedence::Is)),
        "=" => (Operator::Equal, Precedence::Comparison),
        "<>" | "!=" => (Operator::NotEqual, Precedence::Comparison),
        "<" => (Operator::Less, Precedence::Comparison),
        "<=" => (Operator::LessOrEqual, Precedence::Comparison),
        ">" => (Operator::Greater, Precedence::Comparison),
        ">=" => (Operator::GreaterOrEqual, Precedence::Comparison),
        "&" => (Operator::BitAnd, Precedence::Bitwise),
        "|" => (Operator::BitOr, Precedence::Bitwise),
        "#" => (Operator::BitXor, Precedence::Bitwise),
        "<<" => (Operator::ShiftLeft, Precedence::Bitwise),
        ">>" => (Operator::ShiftRight, Precedence::Bitwise),
        "+" => (Operator::Add, Precedence::Sum),
        "-" => (Operator::Subtract, Precedence::Sum),
        "*" => (Operator::Multiply, Precedence::Product),
        "/" => (Operator::Divide, Precedence::Product),
        "%" => (Operator::Modulo, Precedence::Product),
        _ => return None,
    };
    Some((Function::Operator(operator), precedence))
}

fn unexpected(token: &str, expected: &str) -> String {
    match token {
        "" => format!("syntax error at the end of the line: expected {expected}"),
        _ => format!("syntax error at \"{token}\": expected {expected}"),
    }
}

/// The length of the number at the start of `text`; 0 if there is none.
fn number_length(text: &str) -> usize {
    let digits = |from: usize| text[from..].bytes().take_while(u8::is_ascii_digit).count();
    let mut end = digits(0);
    if text[end..].starts_with('.') && end + digits(end + 1) > 0 {
        end += 1 + digits(end + 1);
    }
    if end > 0 && text[end..].starts_with(['e', 'E']) {
        let exponent = end + 1 + usize::from(text[end + 1..].starts_with(['+', '-']));
        if digits(exponent) > 0 {
            end = exponent + digits(exponent);
        }
    }
    end
}

fn number(token: &str) -> Result<Value, String> {
    let value = match token.bytes().all(|byte| byte.is_ascii_digit()) {
        true => token.parse().ok().map(Value::Integer),
        false => parse_double(token).map(Value::Double),
    };
    value.ok_or_else(|| format!("the constant {token} is out of range"))
}

fn keyword_constant(token: &str) -> Option<Value> {
    match token.to_ascii_lowercase().as_str() {
        "null" => Some(Value::Null),
        "true" => Some(Value::Boolean(true)),
        "false" => Some(Value::Boolean(false)),
        _ => None,
    }
}

/// A precedence-climbing parser.
struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl<'a> Parser<'a> {
    /// The next token, which is empty at the end.
    fn peek(&self) -> &'a str {
        let text = self.rest.trim_ascii_start();
        let length = match text.as_bytes() {
            [] => 0,
            [b'<', b'=' | b'>' | b'<', ..] | [b'>', b'=' | b'>', ..] | [b'!', b'=', ..] => 2,
            [b':', ..] => text[1..].find(|c| !is_name_character(c)).map_or(text.len(), |at| at + 1),
            _ => number_length(text).max(name_length(text)).max(1),
        };
        &text[..length]
    }

    fn take(&mut self) -> &'a str {
        let token = self.peek();
        self.rest = &self.rest.trim_ascii_start()[token.len()..];
        token
    }

    fn accept(&mut self, token: &str) -> bool {
        let found = self.peek().eq_ignore_ascii_case(token);
        if found {
            self.take();
        }
        found
    }

    fn expect(&mut self, token: &str) -> Result<(), String> {
        if self.accept(token) {
            return Ok(());
        }
        Err(unexpected(self.peek(), &format!("\"{token}\"")))
    }

    /// An operand and the operators after it that bind more tightly than `above`.
    fn expression(&mut self, above: Precedence) -> Result<Expression, String> {
        self.depth += 1;
        check_depth(self.depth)?;
        let mut left = self.operand()?;
        let mut previous = Precedence::Lowest;
        while let Some((function, precedence)) = operator(self.peek()).filter(|op| op.1 > above) {
            let token = self.take();
            if previous == Precedence::Comparison && precedence == Precedence::Comparison {
                return Err(format!("syntax error at \"{token}\": comparisons cannot be chained"));
            }
            previous = precedence;
            left = match function {
                Function::Is => self.test(left, token)?,
                _ => Expression::call(function, vec![left, self.expression(precedence)?])?,
            };
        }
        self.depth -= 1;
        Ok(left)
    }

    /// The rest of `IS [NOT] ...`, `ISNULL` or `NOTNULL`.
    fn test(&mut self, operand: Expression, keyword: &str) -> Result<Expression, String> {
        let (negated, value) = if keyword.eq_ignore_ascii_case("is") {
            let (negated, token) = (self.accept("not"), self.take());
            let value = keyword_constant(token);
            (negated, value.ok_or_else(|| unexpected(token, "NULL, TRUE or FALSE"))?)
        } else {
            (keyword.eq_ignore_ascii_case("notnull"), Value::Null)
        };
        let test = Expression::call(Function::Is, vec![operand, Expression::Constant(value)])?;
        if negated { Expression::call(Function::Not, vec![test]) } else { Ok(test) }
    }

    fn operand(&mut self) -> Result<Expression, String> {
        let token = self.take();
        if let Some(value) = keyword_constant(token) {
            return Ok(Expression::Constant(value));
        }
        match token.to_ascii_lowercase().as_str() {
            "(" => {
                let inner = self.expression(Precedence::Lowest)?;
                self.expect(")").map(|()| inner)
            }
            "+" => self.expression(Precedence::Sign),
            // The smallest integer has no positive counterpart.
            "-" if self.accept("9223372036854775808") => {
                Ok(Expression::Constant(Value::Integer(i64::MIN)))
            }
            "-" => self.prefix(0, Operator::Subtract, Precedence::Sign),
            "~" => self.prefix(-1, Operator::BitXor, Precedence::Bitwise),
            "not" => Expression::call(Function::Not, vec![self.expression(Precedence::Not)?]),
            "case" => self.case(),
            _ if token.len() > 1 && token.starts_with(':') => {
                Ok(Expression::Variable(token[1..].to_owned()))
            }
            _ if number_length(token) > 0 => number(token).map(Expression::Constant),
            _ if name_length(token) > 0 && self.accept("(") => self.call(token),
            _ => Err(unexpected(token, "a constant, a :variable or a function call")),
        }
    }

    /// A prefix operator, as an infix operator with a constant on its left.
    fn prefix(
        &mut self,
        left: i64,
        operator: Operator,
        precedence: Precedence,
    ) -> Result<Expression, String> {
        let left = Expression::Constant(Value::Integer(left));
        Expression::call(Function::Operator(operator), vec![left, self.expression(precedence)?])
    }

    fn case(&mut self) -> Result<Expression, String> {
        let mut arguments = Vec::new();
        self.expect("WHEN")?;
        loop {
            arguments.push(self.expression(Precedence::Lowest)?);
            self.expect("THEN")?;
            arguments.push(self.expression(Precedence::Lowest)?);
            if !self.accept("WHEN") {
                break;
            }
        }
        arguments.push(match self.accept("ELSE") {
            true => self.expression(Precedence::Lowest)?,
            false => Expression::Constant(Value::Null),
        });
        self.expect("END")?;
        Expression::call(Function::Case, arguments)
    }

    fn call(&mut self, name: &str) -> Result<Expression, String> {
        let (function, arity) =
            function(name).ok_or_else(|| format!("unknown function \"{name}\""))?;
        let mut arguments = Vec::new();
        if self.peek() != ")" {
            arguments.push(self.expression(Precedence::Lowest)?);
            while self.accept(",") {
                arguments.push(self.expression(Precedence::Lowest)?);
            }
        }
        self.expect(")")?;
        if !arity.contains(&arguments.len()) {
            let expected = match arity.into_inner() {
                (1, 1) => "1 argument".to_owned(),
                (_, usize::MAX) => "at least 1 argument".to_owned(),
                (least, most) if least == most => format!("{least} arguments"),
                (least, most) => format!("{least} or {most} arguments"),
            };
            return Err(format!("{name}() takes {expected}, not {}", arguments.len()));
        }
        Expression::call(function, arguments)
    }
}
