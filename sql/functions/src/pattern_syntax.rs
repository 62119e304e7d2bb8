//! Translates PostgreSQL's patterns into the syntax of the crate `regex`.

use std::iter::Peekable;
use std::str::Chars;

use meridian_sql_types::{SqlError, SqlState};
use regex::Regex;

/// The letters that a function takes for how to match.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the letters have nothing to do with each other")]
pub(crate) struct Options {
    pub(crate) global: bool,
    pub(crate) ignore_case: bool,
    /// `^` and `$` match at every line; a point and `[^x]` no line's end.
    pub(crate) lines: bool,
    pub(crate) within_line: bool,
    pub(crate) expanded: bool,
    pub(crate) literal: bool,
}

impl Options {
    pub(crate) fn parse(letters: &str) -> Result<Self, SqlError> {
        let mut this = Self::default();
        for letter in letters.chars() {
            match letter {
                'g' => this.global = true,
                'i' => this.ignore_case = true,
                'c' => this.ignore_case = false,
                'm' | 'n' => (this.lines, this.within_line) = (true, true),
                'p' => (this.lines, this.within_line) = (false, true),
                'w' => (this.lines, this.within_line) = (true, false),
                's' => (this.lines, this.within_line) = (false, false),
                'x' => this.expanded = true,
                't' => this.expanded = false,
                'q' => this.literal = true,
                'e' => {}
                'b' => {
                    let message = "basic regular expressions are not supported";
                    return Err(SqlError::unsupported(message));
                }
                other => {
                    let message = format!("invalid regular expression option: \"{other}\"");
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
            }
        }
        Ok(this)
    }
}

fn invalid(what: &str) -> SqlError {
    let message = format!("invalid regular expression: {what}");
    SqlError::new(SqlState::INVALID_REGULAR_EXPRESSION, message)
}

pub(crate) fn compile(pattern: &str, options: Options) -> Result<Regex, SqlError> {
    let flags = [
        (options.ignore_case, 'i'),
        (options.lines, 'm'),
        (!options.within_line, 's'),
        (options.expanded, 'x'),
    ];
    let flags: String = flags.into_iter().filter(|(set, _)| *set).map(|(_, flag)| flag).collect();
    let flags = if flags.is_empty() { flags } else { format!("(?{flags})") };
    let pattern = if options.literal { regex::escape(pattern) } else { translated(pattern)? };
    Regex::new(&(flags + &pattern)).map_err(|error| {
        let error = error.to_string();
        let knows = |text: &str| error.contains(text);
        invalid(if knows("unclosed group") || knows("unopened group") {
            "parentheses () not balanced"
        } else if knows("character class") {
            "brackets [] not balanced"
        } else if knows("repetition operator missing") {
            "quantifier operand invalid"
        } else if knows("repetition") {
            "invalid repetition count(s)"
        } else if knows("range") {
            "invalid character range"
        } else if knows("size limit") {
            "regular expression is too complex"
        } else {
            "invalid pattern"
        })
    })
}

fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("{what} in regular expressions are not supported"))
}

fn translated(pattern: &str) -> Result<String, SqlError> {
    let (mut out, mut chars) = (String::with_capacity(pattern.len()), pattern.chars().peekable());
    while let Some(char) = chars.next() {
        match char {
            '\\' => escape(&mut chars, &mut out)?,
            '[' => brackets(&mut chars, &mut out)?,
            // Only before a digit does it say how often.
            '{' if !chars.peek().is_some_and(char::is_ascii_digit) => out.push_str("\\{"),
            '(' if chars.peek() == Some(&'?') => {
                out.push_str("(?");
                chars.next();
                if matches!(chars.peek(), Some('=' | '!' | '<')) {
                    return Err(unsupported("lookaround constraints"));
                }
            }
            other => out.push(other),
        }
    }
    Ok(out)
}

/// What follows a backslash, outside of brackets.
fn escape(chars: &mut Peekable<Chars<'_>>, out: &mut String) -> Result<(), SqlError> {
    let Some(next) = chars.next() else { return Err(invalid("invalid escape \\ sequence")) };
    match next {
        'm' => out.push_str("\\b{start}"),
        'M' => out.push_str("\\b{end}"),
        'y' => out.push_str("\\b"),
        'Y' => out.push_str("\\B"),
        'Z' => out.push_str("\\z"),
        'e' => out.push_str("\\x1B"),
        'b' => out.push_str("\\x08"),
        'B' => out.push_str("\\\\"),
        'c' => {
            let letter = chars.next().ok_or_else(|| invalid("invalid escape \\ sequence"))?;
            out.push_str(&format!("\\x{:02X}", u32::from(letter) & 0x1F));
        }
        '0' => out.push_str("\\x00"),
        '1'..='9' => return Err(unsupported("back references")),
        'A' | 'd' | 'D' | 's' | 'S' | 'w' | 'W' | 't' | 'n' | 'r' | 'f' | 'v' | 'a' | 'x' | 'u'
        | 'U' => out.extend(['\\', next]),
        other if other.is_ascii_alphanumeric() => {
            return Err(invalid("invalid escape \\ sequence"));
        }
        other => out.push_str(&regex::escape(&other.to_string())),
    }
    Ok(())
}

/// A bracket expression behind its `[`: here `[`, `&&`, `--` and `~~` have no meaning of their own.
fn brackets(chars: &mut Peekable<Chars<'_>>, out: &mut String) -> Result<(), SqlError> {
    let unbalanced = || invalid("brackets [] not balanced");
    out.push('[');
    if let Some(not) = chars.next_if_eq(&'^') {
        out.push(not);
    }
    if chars.next_if_eq(&']').is_some() {
        out.push_str("\\]");
    }
    loop {
        match chars.next().ok_or_else(unbalanced)? {
            ']' => {
                out.push(']');
                return Ok(());
            }
            '[' if chars.next_if_eq(&':').is_some() => {
                let name: String = chars.by_ref().take_while(|char| *char != ']').collect();
                if name.starts_with(['<', '>']) {
                    return Err(unsupported("[[:<:]] and [[:>:]]"));
                }
                out.push_str(&format!("[:{name}]"));
            }
            '[' => match chars.next_if(|char| matches!(char, '.' | '=')) {
                // A character by itself, as `[.-.]`.
                Some(_) => {
                    let inside: String = chars.by_ref().take_while(|char| *char != ']').collect();
                    out.push_str(&regex::escape(inside.trim_end_matches(['.', '='])));
                }
                None => out.push_str("\\["),
            },
            '\\' => match chars.next().ok_or_else(unbalanced)? {
                class @ ('d' | 's' | 'w' | 't' | 'n' | 'r' | 'f' | 'v') => {
                    out.extend(['\\', class]);
                }
                other if other.is_alphanumeric() => {
                    return Err(invalid("invalid escape \\ sequence"));
                }
                other => out.extend(['\\', other]),
            },
            special @ ('&' | '~') => out.extend(['\\', special]),
            '-' if chars.peek() == Some(&'-') => out.push_str("\\-"),
            other => out.push(other),
        }
    }
}

/// A pattern of LIKE as a regular expression.
pub(crate) fn like(pattern: &str) -> Result<String, SqlError> {
    let (mut out, mut chars) = ("^".to_owned(), pattern.chars());
    while let Some(char) = chars.next() {
        let literal = match char {
            '%' => {
                out.push_str(".*");
                continue;
            }
            '_' => {
                out.push('.');
                continue;
            }
            '\\' => chars.next().ok_or_else(|| {
                let message = "LIKE pattern must not end with escape character";
                SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, message)
            })?,
            other => other,
        };
        out.push_str(&regex::escape(&literal.to_string()));
    }
    Ok(out + "$")
}

/// Ends the part of a SIMILAR TO pattern before its marked group. That part matches as little as it
/// can.
const FIRST_MARK: &str = "){1,1}?(";

/// A pattern of SIMILAR TO as PostgreSQL's regular expression. The text between two `#"` (where `#`
/// is the escape character) becomes a group.
///
/// Source: `similar_escape_internal` in `src/backend/utils/adt/regexp.c`.
pub(crate) fn similar(pattern: &str, escape: &str) -> Result<String, SqlError> {
    let mut escapes = escape.chars();
    let escape = escapes.next();
    if escapes.next().is_some() {
        return Err(SqlError::new(SqlState::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
            .hint("Escape string must be empty or one character."));
    }
    let (mut out, mut marks) = ("^(?:".to_owned(), 0);
    let (mut chars, mut in_class) = (pattern.chars(), false);
    while let Some(char) = chars.next() {
        match char {
            _ if Some(char) == escape => match chars.next() {
                Some('"') if !in_class => {
                    marks += 1;
                    out.push_str(match marks {
                        1 => FIRST_MARK,
                        2 => "){1,1}(?:",
                        _ => {
                            let message = "SQL regular expression may not contain more than two \
                                           escape-double-quote separators";
                            let state = SqlState::INVALID_ESCAPE_SEQUENCE;
                            return Err(SqlError::new(state, message));
                        }
                    });
                }
                next => out.extend(next.into_iter().flat_map(|next| ['\\', next])),
            },
            '\\' if in_class => out.push_str("\\\\"),
            _ if in_class => {
                out.push(char);
                in_class = char != ']';
            }
            '[' => {
                out.push(char);
                in_class = true;
            }
            '%' => out.push_str(".*"),
            '_' => out.push('.'),
            '(' => out.push_str("(?:"),
            '\\' | '.' | '^' | '$' => out.extend(['\\', char]),
            other => out.push(other),
        }
    }
    Ok(out + ")$")
}

#[cfg(test)]
mod tests {
    use super::*;

    // What PostgreSQL 15 says to `text ~ pattern`.
    #[test]
    fn patterns_mean_what_they_do_in_postgresql() {
        for (text, pattern, expected) in [
            ("foo bar", r"\mbar\M", true),
            ("foobar", r"\ybar", false),
            ("a\nb", "a.b", true),
            ("a\nb", "^b", false),
            ("a[b", "[[]b", true),
            ("a&b", "[&&]", true),
            ("x]", "x[]]", true),
            ("a{b", "a{b", true),
            ("aaa", "^a{2,3}$", true),
            ("a-b", "[[.-.]]", true),
            ("a1", "[[:alpha:]][[:digit:]]", true),
            (r"a\b", r"a\\b", true),
            ("a.b", r"a\.b", true),
        ] {
            let regex = compile(pattern, Options::default()).expect(pattern);
            assert_eq!(regex.is_match(text), expected, "{text} {pattern}");
        }
        for (pattern, message) in [
            ("(", "parentheses () not balanced"),
            ("[a", "brackets [] not balanced"),
            ("*a", "quantifier operand invalid"),
        ] {
            let error = compile(pattern, Options::default()).expect_err(pattern);
            assert_eq!(error.message, format!("invalid regular expression: {message}"));
        }
        let error = compile(r"(a)\1", Options::default()).expect_err("a back reference");
        assert_eq!(error.sqlstate, SqlState::FEATURE_NOT_SUPPORTED);
    }

    #[test]
    fn patterns_of_sql_become_regular_expressions() {
        assert_eq!(similar("%(b|d)_", "\\").unwrap(), "^(?:.*(?:b|d).)$");
        assert_eq!(similar("%#\"o_b#\"%", "#").unwrap(), "^(?:.*){1,1}?(o.b){1,1}(?:.*)$");
        assert_eq!(similar("#d+", "#").unwrap(), r"^(?:\d+)$");
        assert!(similar("a", "ab").is_err());
    }
}
