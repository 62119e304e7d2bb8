//! Regular expressions, and patterns of SIMILAR TO.
//!
//! PostgreSQL's advanced regular expressions are translated into those of the crate `regex`.
//! That has no back references and no lookaround, which are refused (`0A000`).
//! [`Pattern`] chooses among several possible matches.

use std::cell::RefCell;
use std::rc::Rc;

use meridian_sql_types::{SqlError, SqlState, Value};

use crate::arguments::Call;
use crate::function::{Functions, Outcome, of};
use crate::pattern_match::{Groups, Pattern};
use crate::pattern_syntax::{self, Options};

fn invalid(message: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

/// The regular expression of a pattern. A row expression makes one call for each row, and compiling
/// takes far longer than matching, so each thread keeps its most recent ones.
fn compiled(pattern: &str, options: Options) -> Result<Rc<Pattern>, SqlError> {
    const KEPT: usize = 8;
    thread_local! {
    static RECENT: RefCell<Vec<(String, Options, Rc<Pattern>)>> = RefCell::default();
    }
    RECENT.with_borrow_mut(|recent| {
        if let Some((.., regex)) = recent.iter().find(|it| it.0 == pattern && it.1 == options) {
            return Ok(Rc::clone(regex));
        }
        let regex = Rc::new(Pattern::new(pattern_syntax::compile(pattern, options)?));
        recent.truncate(KEPT - 1);
        recent.insert(0, (pattern.to_owned(), options, Rc::clone(&regex)));
        Ok(regex)
    })
}

impl Call<'_> {
    /// The regular expression of the second argument, with the options at `options`.
    fn pattern(&self, options: usize) -> Result<(Rc<Pattern>, Options), SqlError> {
        let options = Options::parse(self.text(options))?;
        Ok((compiled(self.text(1), options)?, options))
    }

    /// The same for a function that decides by itself how many matches it uses.
    fn single_pattern(&self, options: usize) -> Result<Rc<Pattern>, SqlError> {
        match self.pattern(options)? {
            (_, Options { global: true, .. }) => {
                Err(invalid("this function does not support the \"global\" option"))
            }
            (regex, _) => Ok(regex),
        }
    }

    fn is_match(&self, ignore_case: bool) -> Result<bool, SqlError> {
        let options = Options { ignore_case, ..Options::default() };
        Ok(compiled(self.text(1), options)?.is_match(&self.padded(0)))
    }

    /// A number from 1 on, or what holds without it.
    fn ordinal(&self, at: usize, name: &str, least: i64, without: i64) -> Result<usize, SqlError> {
        let value = self.given_int(at).unwrap_or(without);
        match usize::try_from(value) {
            Ok(place) if value >= least => Ok(place),
            _ => Err(invalid(format!("invalid value for parameter \"{name}\": {value}"))),
        }
    }
}

/// The matches from a character on (from 1).
fn matches(regex: &Pattern, text: &str, start: usize) -> Result<Vec<Groups>, SqlError> {
    let mut found = Vec::new();
    let mut next = text.char_indices().map(|(at, _)| at).chain([text.len()]).nth(start - 1);
    while let Some(at) = next
        && let Some(groups) = regex.find(text, at)?
    {
        next = groups[0].as_ref().and_then(|whole| match whole.is_empty() {
            true => text[whole.end..].chars().next().map(|it| whole.end + it.len_utf8()),
            false => Some(whole.end),
        });
        found.push(groups);
    }
    Ok(found)
}

/// What the groups have matched, or the whole match if there are none.
fn groups(text: &str, found: Groups) -> impl Iterator<Item = Option<String>> {
    let from = usize::from(found.len() > 1);
    found.into_iter().skip(from).map(|group| Some(text[group?].to_owned()))
}

fn regexp_match(call: &Call<'_>) -> Outcome {
    let (regex, options) = call.pattern(2)?;
    if options.global {
        let message = "regexp_match() does not support the \"global\" option";
        return Err(invalid(message).hint("Use the regexp_matches function instead."));
    }
    Ok(regex.find(call.text(0), 0)?.map_or(Value::Null, |it| groups(call.text(0), it).collect()))
}

fn regexp_matches(call: &Call<'_>) -> Outcome {
    let (regex, options) = call.pattern(2)?;
    let most = if options.global { usize::MAX } else { 1 };
    Ok(matches(&regex, call.text(0), 1)?
        .into_iter()
        .take(most)
        .map(|it| groups(call.text(0), it).collect::<Value>())
        .collect())
}

/// What a replacement stands for: `\1` for a group, `\&` for the whole match.
fn expand(replacement: &str, text: &str, found: &Groups, out: &mut String) {
    let mut rest = replacement;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        let group = match after.chars().next() {
            Some('&') => Some(0),
            Some(digit @ '1'..='9') => digit.to_digit(10),
            Some('\\') => {
                out.push('\\');
                rest = &after[1..];
                continue;
            }
            _ => None,
        };
        match group {
            Some(group) => {
                let group = found.get(group as usize).cloned().flatten();
                out.push_str(group.map_or("", |group| &text[group]));
                rest = &after[1..];
            }
            None => {
                out.push('\\');
                rest = after;
            }
        }
    }
    out.push_str(rest);
}

/// With the `nth` match replaced, or all if that is 0.
fn replaced(call: &Call<'_>, regex: &Pattern, start: usize, nth: usize) -> Outcome {
    let (text, mut out, mut end) = (call.text(0), String::new(), 0);
    for (place, found) in matches(regex, text, start)?.iter().enumerate() {
        if nth != 0 && place + 1 != nth {
            continue;
        }
        if let Some(whole) = &found[0] {
            out.push_str(&text[end..whole.start]);
            expand(call.text(2), text, found, &mut out);
            end = whole.end;
        }
    }
    Ok((out + &text[end..]).into())
}

fn regexp_replace(call: &Call<'_>) -> Outcome {
    let (regex, options) = call.pattern(3)?;
    replaced(call, &regex, 1, usize::from(!options.global))
}

/// With a start, which match, and options.
fn regexp_replace_from(call: &Call<'_>) -> Outcome {
    let (regex, options) = call.pattern(5)?;
    let start = call.ordinal(3, "start", 1, 1)?;
    let without = i64::from(!options.global);
    replaced(call, &regex, start, call.ordinal(4, "n", 0, without)?)
}

/// The parts between the matches, which aren't empty.
fn parts(call: &Call<'_>) -> Outcome {
    let regex = call.single_pattern(2)?;
    let (text, mut parts, mut end) = (call.text(0), Vec::new(), 0);
    for found in matches(&regex, text, 1)? {
        if let Some(whole) = &found[0]
            && whole.start < text.len()
            && whole.end > end
        {
            parts.push(text[end..whole.start].to_owned());
            end = whole.end;
        }
    }
    parts.push(text[end..].to_owned());
    Ok(parts.into_iter().collect())
}

/// The match that the arguments from `first` on choose: a start, which one, ..., options, a group.
fn chosen(call: &Call<'_>, options: usize) -> Result<Option<std::ops::Range<usize>>, SqlError> {
    let regex = call.single_pattern(options)?;
    let (start, nth) = (call.ordinal(2, "start", 1, 1)?, call.ordinal(3, "n", 1, 1)?);
    let group = call.ordinal(options + 1, "subexpr", 0, 0)?;
    let found = matches(&regex, call.text(0), start)?;
    let Some(groups) = found.get(nth - 1) else { return Ok(None) };
    // As in PostgreSQL, the first group of a pattern without groups is the whole match.
    let group = if groups.len() == 1 && group == 1 { 0 } else { group };
    Ok(groups.get(group).cloned().flatten())
}

fn regexp_instr(call: &Call<'_>) -> Outcome {
    let at_end = call.ordinal(4, "endoption", 0, 0)?;
    if at_end > 1 {
        return Err(invalid(format!("invalid value for parameter \"endoption\": {at_end}")));
    }
    let place = |range: std::ops::Range<usize>| {
        let at = if at_end == 0 { range.start } else { range.end };
        call.text(0)[..at].chars().count() + 1
    };
    Ok(chosen(call, 5)?.map_or(0, place).into())
}

fn regexp_substr(call: &Call<'_>) -> Outcome {
    Ok(chosen(call, 4)?.map(|range| call.text(0)[range].to_owned()).into())
}

/// What a regular expression finds: its first group, if it has one.
fn part(call: &Call<'_>, pattern: &str) -> Outcome {
    let regex = compiled(pattern, Options::default())?;
    Ok(regex.find(call.text(0), 0)?.and_then(|it| groups(call.text(0), it).next()?).into())
}

/// Whether an operator that compares texts with patterns holds.
pub(super) fn holds(operator: &str, text: &Value, pattern: &Value) -> Result<bool, SqlError> {
    let (Some(text), Some(pattern)) = (text.as_str(), pattern.as_str()) else { return Ok(false) };
    let (negated, plain) = match operator.strip_prefix('!') {
        Some(plain) => (true, plain),
        None => (false, operator),
    };
    let ignore_case = plain.ends_with('*');
    let options = Options { ignore_case, ..Options::default() };
    let regex = match plain.trim_end_matches('*') {
        "~~" => compiled(&pattern_syntax::like(pattern)?, options)?,
        _ => compiled(pattern, options)?,
    };
    Ok(regex.is_match(text) != negated)
}

pub(super) fn functions() -> Vec<Functions> {
    vec![
        of("textregexeq(text, text) bool", |c| Ok(c.is_match(false)?.into())),
        of("textregexne(text, text) bool", |c| Ok((!c.is_match(false)?).into())),
        of("texticregexeq(text, text) bool", |c| Ok(c.is_match(true)?.into())),
        of("texticregexne(text, text) bool", |c| Ok((!c.is_match(true)?).into())),
        of("regexp_like(text, text) bool; regexp_like(text, text, text) bool", |c| {
            Ok(c.single_pattern(2)?.is_match(c.text(0)).into())
        }),
        of("regexp_match(text, text) text[]; regexp_match(text, text, text) text[]", regexp_match),
        of(
            "regexp_matches(text, text) setof text[]; regexp_matches(text, text, text) setof text[]",
            regexp_matches,
        ),
        of(
            "regexp_replace(text, text, text) text; regexp_replace(text, text, text, text) text",
            regexp_replace,
        ),
        of(
            "regexp_replace(text, text, text, int4) text; regexp_replace(text, text, text, int4, int4) text; \
             regexp_replace(text, text, text, int4, int4, text) text",
            regexp_replace_from,
        ),
        of(
            "regexp_split_to_array(text, text) text[]; regexp_split_to_array(text, text, text) text[]; \
             regexp_split_to_table(text, text) setof text; \
             regexp_split_to_table(text, text, text) setof text",
            parts,
        ),
        of(
            "regexp_count(text, text) int4; regexp_count(text, text, int4) int4; \
             regexp_count(text, text, int4, text) int4",
            |c| {
                let regex = c.single_pattern(3)?;
                Ok(matches(&regex, c.text(0), c.ordinal(2, "start", 1, 1)?)?.len().into())
            },
        ),
        of(
            "regexp_instr(text, text) int4; regexp_instr(text, text, int4) int4; \
             regexp_instr(text, text, int4, int4) int4; regexp_instr(text, text, int4, int4, int4) int4; \
             regexp_instr(text, text, int4, int4, int4, text) int4; \
             regexp_instr(text, text, int4, int4, int4, text, int4) int4",
            regexp_instr,
        ),
        of(
            "regexp_substr(text, text) text; regexp_substr(text, text, int4) text; \
             regexp_substr(text, text, int4, int4) text; regexp_substr(text, text, int4, int4, text) text; \
             regexp_substr(text, text, int4, int4, text, int4) text",
            regexp_substr,
        ),
        of("substring(text, text) text", |c| part(c, c.text(1))),
        of("substring(text, text, text) text", |c| {
            part(c, &pattern_syntax::similar(c.text(1), c.text(2))?)
        }),
        of("similar_to_escape(text) text; similar_to_escape(text, text) text", |c| {
            let escape = if c.len() > 1 { c.text(1) } else { "\\" };
            pattern_syntax::similar(c.text(0), escape).map(Value::from)
        }),
    ]
}
