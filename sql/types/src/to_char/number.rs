//! Template patterns for numbers.

use std::str::Chars;

use bigdecimal::BigDecimal;

use super::datetime::ending;
use crate::error::{SqlError, SqlState};

/// What a text of patterns says of the number as a whole.
#[derive(Debug, Default)]
struct Shape {
    /// Digits before the point, and behind it.
    before: usize,
    behind: usize,
    /// From which digit on zeros are written, if any, and up to which.
    zeros_from: Option<usize>,
    zeros_to: usize,
    fill: bool,
    sign: Sign,
    pieces: Vec<Piece>,
}

/// How the sign is shown: in front of the first digit, unless a pattern says otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sign {
    #[default]
    Minus,
    /// `S` in front of the digits: a plus, too.
    Both,
    /// `S`, `MI`, `PL`, `SG` and `PR`, which have a place of their own.
    Apart,
    /// `PR`: negative numbers in angle brackets.
    Brackets,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Piece {
    /// A digit; `0` is always written.
    Digit(bool),
    Point,
    Group,
    Literal(char),
    /// `L`
    Currency,
    /// What stands for a positive number, and for a negative one.
    Signed(&'static str, &'static str),
    /// `TH`, in upper case or not.
    Ending(bool),
}

/// The patterns of several letters, or of one that isn't a digit's.
fn word(first: char, rest: &mut Chars<'_>) -> Option<Piece> {
    let mut after = rest.clone();
    let second = after.next().unwrap_or(' ');
    let piece = match (first.to_ascii_uppercase(), second.to_ascii_uppercase()) {
        ('M', 'I') => Piece::Signed(" ", "-"),
        ('P', 'L') => Piece::Signed("+", " "),
        ('S', 'G') => Piece::Signed("+", "-"),
        ('P', 'R') => Piece::Signed(" ", ">"),
        ('T', 'H') => Piece::Ending(first == 'T'),
        ('S', _) => return Some(Piece::Signed("+", "-")),
        // The locale C has no currency.
        ('L', _) => return Some(Piece::Currency),
        _ => return None,
    };
    *rest = after;
    Some(piece)
}

impl Shape {
    fn of(format: &str) -> Result<Self, SqlError> {
        let mut this = Self::default();
        let mut point = false;
        let mut chars = format.chars();
        while let Some(char) = chars.next() {
            let piece = match char {
                '9' | '0' => {
                    let zero = char == '0';
                    if zero && !point && this.zeros_from.is_none() {
                        this.zeros_from = Some(this.before);
                    }
                    *if point { &mut this.behind } else { &mut this.before } += 1;
                    if zero {
                        this.zeros_to = this.before + this.behind;
                    }
                    Piece::Digit(zero)
                }
                '.' | 'D' | 'd' if !point => {
                    point = true;
                    Piece::Point
                }
                ',' | 'G' | 'g' => Piece::Group,
                'F' | 'f' if matches!(chars.clone().next(), Some('M' | 'm')) => {
                    chars.next();
                    this.fill = true;
                    continue;
                }
                '"' => {
                    for quoted in chars.by_ref().take_while(|quoted| *quoted != '"') {
                        this.pieces.push(Piece::Literal(quoted));
                    }
                    continue;
                }
                other if other.is_ascii_alphabetic() || other == '.' => {
                    let begun = this.before + this.behind > 0;
                    // Unlike `SG`, `S` moves up to the first digit.
                    let anchored = !matches!(chars.clone().next(), Some('G' | 'g'));
                    match word(other, &mut chars) {
                        Some(Piece::Signed("+", "-")) if !begun && anchored => {
                            this.sign = Sign::Both;
                            continue;
                        }
                        Some(piece @ Piece::Signed(_, end)) => {
                            this.sign = if end == ">" { Sign::Brackets } else { Sign::Apart };
                            this.pieces.push(piece);
                            continue;
                        }
                        Some(piece) => {
                            this.pieces.push(piece);
                            continue;
                        }
                        None => {}
                    }
                    let message = format!("formatting numbers with \"{format}\" is not supported");
                    return Err(SqlError::unsupported(message).hint(
                        "9, 0, a point, a comma, D, G, S, MI, PL, SG, PR, L, TH and FM are.",
                    ));
                }
                other => Piece::Literal(other),
            };
            this.pieces.push(piece);
        }
        Ok(this)
    }

    /// Removes the decimals that a number with `whole` digits before the point has no precision for.
    fn limit_decimals(&mut self, whole: usize, precision: usize) {
        let most = precision.saturating_sub(whole);
        if self.behind <= most {
            return;
        }
        let mut digits = 0;
        self.pieces.retain(|piece| {
            digits += usize::from(matches!(piece, Piece::Digit(_)));
            match piece {
                Piece::Digit(_) => digits <= self.before + most,
                Piece::Point => most > 0 || whole > self.before,
                _ => true,
            }
        });
        (self.behind, self.zeros_to) = (most, self.zeros_to.min(self.before + most));
    }
}

/// A number, given by its sign and the digits before and behind the point, rounded half away from zero.
fn rounded(number: &str, behind: usize) -> (bool, String, String) {
    let (negative, digits) = match number.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, number),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut all: Vec<u8> = format!("0{whole}").into_bytes();
    let length = all.len();
    all.extend(fraction.bytes().chain(std::iter::repeat(b'0')).take(behind));
    if fraction.as_bytes().get(behind).is_some_and(|next| *next >= b'5') {
        for digit in all.iter_mut().rev() {
            if *digit == b'9' {
                *digit = b'0';
            } else {
                *digit += 1;
                break;
            }
        }
    }
    let text = |bytes: &[u8]| bytes.iter().map(|byte| char::from(*byte)).collect::<String>();
    let whole = text(&all[..length]);
    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    (negative, whole.to_owned(), text(&all[length..]))
}

/// Formats an integer or a `numeric`, given as text.
///
/// # Errors
/// For an invalid or unsupported pattern.
pub fn to_char(number: &str, format: &str) -> Result<String, SqlError> {
    let shape = Shape::of(format)?;
    let (negative, whole, fraction) = rounded(number, shape.behind);
    let zero = whole == "0" && fraction.bytes().all(|digit| digit == b'0');
    Ok(written(&shape, (negative && !zero, whole, fraction)))
}

/// Formats a floating-point number whose type has `precision` significant digits. It is rounded
/// half to even, keeps its sign when it rounds to zero, and gets no decimals beyond the precision.
///
/// # Errors
/// For an invalid or unsupported pattern.
pub fn float_to_char(number: f64, precision: usize, format: &str) -> Result<String, SqlError> {
    let mut shape = Shape::of(format)?;
    if !number.is_finite() {
        return Err(SqlError::unsupported("formatting NaN and infinity is not supported"));
    }
    shape.limit_decimals(format!("{:.0}", number.abs()).len(), precision);
    let decimals = shape.behind;
    Ok(written(&shape, rounded(&format!("{number:.decimals$}"), decimals)))
}

fn written(shape: &Shape, (negative, whole, fraction): (bool, String, String)) -> String {
    // What doesn't fit is shown as such.
    let fits = whole.len() <= shape.before;
    let blanks = if fits { shape.before - whole.len() } else { 0 };
    // Of 0.1 only the point and what follows, unless zeros are asked for.
    let bare = whole == "0" && shape.behind > 0 && shape.zeros_from.is_none();
    // With FM, zeros at the end go but for those that were asked for.
    let asked = shape.zeros_to.saturating_sub(shape.before);
    let relevant = match shape.fill {
        true => fraction.trim_end_matches('0').len().max(asked),
        false => fraction.len(),
    };
    let (mut out, mut digit, mut behind) = (String::new(), 0, None::<usize>);
    let (mut signed, mut begun) = (false, false);
    for piece in &shape.pieces {
        let starts = match piece {
            Piece::Digit(_) | Piece::Point if !signed => {
                let zeros = shape.zeros_from.is_some_and(|from| digit >= from);
                let shows =
                    digit >= blanks && !(bare && behind.is_none() && *piece != Piece::Point);
                zeros || shows || *piece == Piece::Point
            }
            _ => false,
        };
        if starts {
            signed = true;
            out.push_str(match (shape.sign, negative, shape.fill) {
                (Sign::Apart, ..) | (Sign::Minus | Sign::Brackets, false, true) => "",
                (Sign::Brackets, true, _) => "<",
                (_, true, _) => "-",
                (Sign::Both, false, _) => "+",
                (_, false, false) => " ",
            });
        }
        match (piece, behind) {
            (Piece::Digit(_), None) => {
                let zeros = shape.zeros_from.is_some_and(|from| digit >= from);
                if !fits {
                    out.push('#');
                    begun = true;
                } else if digit < blanks {
                    if zeros {
                        out.push('0');
                        begun = true;
                    } else if !shape.fill {
                        out.push(' ');
                    }
                } else if bare && !(shape.fill && relevant == 0) {
                    if !shape.fill {
                        out.push(' ');
                    }
                } else {
                    out.push_str(&whole[digit - blanks..=digit - blanks]);
                    begun = true;
                }
                digit += 1;
            }
            (Piece::Digit(_), Some(at)) => {
                if !fits {
                    out.push('#');
                } else if at < relevant {
                    out.push_str(&fraction[at..=at]);
                }
                behind = Some(at + 1);
            }
            (Piece::Point, _) if shape.fill && shape.behind == 0 && fits => behind = Some(0),
            (Piece::Point, _) => {
                out.push('.');
                behind = Some(0);
            }
            (Piece::Group, _) if begun => out.push(','),
            (Piece::Group, _) if shape.fill => {}
            (Piece::Group, _) => out.push(' '),
            (Piece::Currency, _) => out.push(' '),
            (Piece::Literal(literal), _) => out.push(*literal),
            (Piece::Signed(positive, below), _) => {
                let shown = if negative { below } else { positive };
                out.push_str(if shape.fill { shown.trim() } else { shown });
            }
            (Piece::Ending(upper), _) if !negative && behind.is_none() => {
                let ending = ending(whole.parse().unwrap_or(0));
                out.push_str(&if *upper { ending.to_uppercase() } else { ending.to_owned() });
            }
            (Piece::Ending(_), _) => {}
        }
    }
    out
}

/// Reads a number by patterns. A digit pattern or a literal consumes one character, whatever that
/// is; the other patterns never consume a digit.
///
/// # Errors
/// For an invalid pattern, or a text that has no number.
pub fn read(text: &str, format: &str) -> Result<BigDecimal, SqlError> {
    let shape = Shape::of(format)?;
    let has_point = shape.pieces.contains(&Piece::Point);
    let is_sign =
        |next: &char| "+-".contains(*next) || *next == '<' && shape.sign == Sign::Brackets;
    let is_filler = |next: &char| !next.is_ascii_digit() && !".,+-".contains(*next);
    let mut rest = text.chars().peekable();
    let (mut digits, mut sign) = (String::new(), None);
    for piece in &shape.pieces {
        match piece {
            Piece::Digit(_) | Piece::Point => {
                rest.next_if_eq(&' ');
                if matches!(digits.as_str(), "" | ".") && *piece != Piece::Point {
                    sign = sign.or_else(|| rest.next_if(is_sign));
                }
                let decimals = digits.split_once('.').map(|(_, decimals)| decimals.len());
                match rest.next() {
                    Some(digit @ '0'..='9') if decimals != Some(shape.behind) => digits.push(digit),
                    Some('.') if has_point && decimals.is_none() => digits.push('.'),
                    Some(last @ ('+' | '-')) if matches!(shape.sign, Sign::Apart) => {
                        sign = sign.or(Some(last));
                    }
                    _ => {}
                }
                if shape.sign == Sign::Apart && !digits.is_empty() {
                    sign = sign.or(rest.peek().copied().filter(is_sign));
                }
            }
            Piece::Group => drop(rest.next_if_eq(&',')),
            Piece::Signed(..) => match rest.next_if(is_sign) {
                Some(found) => sign = sign.or(Some(found)),
                None => drop(rest.next_if(is_filler)),
            },
            Piece::Currency => drop(rest.next_if(is_filler)),
            Piece::Ending(_) => drop((rest.next_if(is_filler), rest.next_if(is_filler))),
            Piece::Literal(_) => drop(rest.next()),
        }
    }
    let negative = matches!(sign, Some('-' | '<'));
    let number: BigDecimal = digits.trim_end_matches('.').parse().map_err(|_| {
        let message = format!("invalid input syntax for type numeric: \"{text}\"");
        SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, message)
    })?;
    // Without a point in the text, the patterns of decimals have read whole digits too.
    let places = shape.pieces.iter().filter(|piece| matches!(piece, Piece::Digit(_))).count();
    let whole = digits.split('.').next().unwrap_or_default().trim_start_matches('0');
    if whole.len() + shape.behind > places {
        return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow"));
    }
    Ok(if negative { -number } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;

    // What PostgreSQL 15 answers.
    #[test]
    fn patterns_stand_for_digits() {
        for (number, format, expected) in [
            ("125", "999", " 125"),
            ("-125.8", "999D99", "-125.80"),
            ("1234567.891", "FM9,999,999.00", "1,234,567.89"),
            ("12", "9990999.9", "    0012.0"),
            ("0.1", "9.99", "  .10"),
            ("-0.1", "99.99", "  -.10"),
            ("0.1", "0.9", " 0.1"),
            ("0", "999", "   0"),
            ("148.5", "999.999", " 148.500"),
            ("148.5", "FM999.999", "148.5"),
            ("1485", "9,999", " 1,485"),
            ("485", "9,999", "   485"),
            ("12345", "999", " ###"),
            ("0.999", "9.99", " 1.00"),
            ("-125.8", "999D99S", "125.80-"),
            ("5", "S999", "  +5"),
            ("-12", "999PR", " <12>"),
            ("1", "9th", " 1st"),
            ("-5", "999MI", "  5-"),
        ] {
            assert_eq!(to_char(number, format).unwrap(), expected, "{number} {format}");
        }
        assert!(to_char("1", "9RN").is_err());
    }

    #[test]
    fn texts_are_read_by_patterns() {
        for (text, format, expected) in [
            ("12,454.8-", "99G999D9S", "-12454.8"),
            ("$1,234.50", "L9,999.99", "1234.50"),
            ("-5", "S9", "-5"),
            ("007", "999", "7"),
            ("12.5", "9999.99", "12.5"),
        ] {
            assert_eq!(read(text, format).unwrap().to_plain_string(), expected, "{text}");
        }
        assert!(read("x", "9").is_err());
    }
}
