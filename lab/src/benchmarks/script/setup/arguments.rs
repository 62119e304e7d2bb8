//! The arguments of psql's backslash commands.

use crate::benchmarks::script::value::{Variables, name_length};

/// Splits arguments at white space, removes single quotes and substitutes variables.
pub(super) fn split(mut text: &str, variables: &Variables) -> Result<Vec<String>, String> {
    let (mut all, mut word) = (Vec::new(), None::<String>);
    while let Some(first) = text.chars().next() {
        text = &text[first.len_utf8()..];
        let part = match first {
            _ if first.is_whitespace() => {
                all.extend(word.take());
                continue;
            }
            '\'' => quoted(&mut text)?,
            '"' => {
                let (inside, rest) = text.split_once('"').ok_or("unterminated quoted text")?;
                text = rest;
                format!("\"{inside}\"")
            }
            ':' => variable(&mut text, variables).unwrap_or_else(|| ":".to_owned()),
            '`' => return Err("shell commands are not supported in a setup file".to_owned()),
            '\\' => return Err("write each backslash command on a line of its own".to_owned()),
            other => other.to_string(),
        };
        word.get_or_insert_default().push_str(&part);
    }
    all.extend(word);
    Ok(all)
}

/// Takes the text up to the closing quote.
fn quoted(text: &mut &str) -> Result<String, String> {
    let (mut value, mut rest) = (String::new(), text.chars());
    loop {
        match rest.next().ok_or("unterminated quoted text")? {
            '\'' if rest.as_str().starts_with('\'') => value.extend(rest.next()),
            '\'' => break,
            '\\' => value.push(match rest.next().ok_or("unterminated quoted text")? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                code @ ('0'..='7' | 'x' | 'b' | 'f') => {
                    return Err(format!("the escape \\{code} is not supported"));
                }
                other => other,
            }),
            other => value.push(other),
        }
    }
    *text = rest.as_str();
    Ok(value)
}

/// Takes what follows the colon of `:name`, `:'name'`, `:"name"` or `:{?name}`. A variable that is not
/// set stays as it is written.
fn variable(text: &mut &str, variables: &Variables) -> Option<String> {
    let forms = [("{?", "}"), ("'", "'"), ("\"", "\""), ("", "")];
    let (inside, end) =
        forms.into_iter().find_map(|(start, end)| Some((text.strip_prefix(start)?, end)))?;
    let (name, rest) = inside.split_at(name_length(inside));
    let value = match (end, variables.get(name).map(ToString::to_string)) {
        ("}", value) => if value.is_some() { "TRUE" } else { "FALSE" }.to_owned(),
        ("", value) => value?,
        (quote, value) => format!("{quote}{}{quote}", value?.replace(quote, &quote.repeat(2))),
    };
    *text = rest.strip_prefix(end)?;
    Some(value)
}

/// The condition of `\if`.
pub(super) fn condition(text: &str, variables: &Variables) -> Result<bool, String> {
    let word = split(text, variables)?.join(" ").to_lowercase();
    let is_one_of = |words: [&str; 4]| words.iter().any(|it| it.starts_with(&word));
    match (is_one_of(["true", "yes", "on", "1"]), is_one_of(["false", "no", "off", "0"])) {
        (yes, no) if yes != no => Ok(yes),
        _ => Err(format!("the condition must be a boolean, not \"{word}\"")),
    }
}
