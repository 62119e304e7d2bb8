//! libpq's connection strings, as URLs or as `key=value` pairs.
//!
//! `tokio_postgres` parses most parameters, but not those for TLS, and its `Config` has no field for
//! them. They travel in its `options` behind zero bytes, which no real option contains, until the
//! [`Connector`](super::connector::Connector) takes them out.

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;

use super::tls::{self, TlsOptions};

/// Parses a connection string, and checks the files that it names.
///
/// # Errors
/// A message for the user.
pub fn parse(text: &str) -> Result<Config, String> {
    let is_url = is_url(text);
    let (base, query) =
        if is_url { text.split_once('?').unwrap_or((text, "")) } else { ("", text) };
    let (mut kept, mut own) = (Vec::new(), String::new());
    for Parameter { text, key, value } in if is_url { url_parameters(query) } else { pairs(query) }
    {
        match (key, value.to_ascii_lowercase().as_str()) {
            _ if value.contains('\0') => return Err(format!("{key} contains a zero byte")),
            _ if tls::PARAMETERS.contains(&key) => own.extend(["\0", key, "=", &value]),
            ("ssl", "true") => own.push_str("\0sslmode=require"),
            // These ask for what happens anyway.
            ("gssencmode", "disable" | "prefer")
            | ("client_encoding", "utf8" | "utf-8" | "auto")
            | ("sslsni", "1")
            | ("sslcompression" | "fallback_application_name", _) => {}
            _ => kept.push(text),
        }
    }
    let rest = if is_url { format!("{base}?{}", kept.join("&")) } else { kept.join(" ") };
    let mut config: Config = rest.parse().map_err(|error| {
        format!(
            "{}; URLs look like postgres://user@host:5432/database",
            super::connector::reason(&error)
        )
    })?;
    if !own.is_empty() {
        config.options(config.get_options().unwrap_or_default().to_owned() + &own);
        let mut options = TlsOptions::from_environment();
        take_tls_options(&mut config.clone(), &mut options);
        options.client().map_err(|error| error.to_string())?;
    }
    Ok(config)
}

fn is_url(text: &str) -> bool {
    ["postgres://", "postgresql://"].iter().any(|scheme| text.starts_with(scheme))
}

/// Splits a list of URLs. A comma that no scheme follows belongs to its URL.
pub(crate) fn split(list: &str) -> impl Iterator<Item = &str> {
    let commas =
        list.match_indices(',').map(|(at, _)| at).filter(|at| is_url(list[at + 1..].trim_start()));
    commas
        .chain([list.len()])
        .scan(0, |start, end| Some(list[std::mem::replace(start, end + 1)..end].trim()))
}

/// A connection string or a list of URLs without its passwords. One that has none is unchanged.
///
/// # Errors
/// If it is invalid, or the end of a password is unclear. The message quotes no part of it.
pub fn without_passwords(list: &str) -> Result<String, String> {
    let others = |all: Vec<Parameter<'_>>, separator| {
        let is_secret =
            |key| percent_decode_str(key).decode_utf8_lossy().to_lowercase().ends_with("password");
        all.iter()
            .filter(|it| !is_secret(it.key))
            .map(|it| it.text)
            .collect::<Vec<_>>()
            .join(separator)
    };
    let strip = |text: &str| {
        let Some((scheme, rest)) = text.split_once("://").filter(|_| is_url(text)) else {
            let all = pairs(text);
            if all.len() < 2 || all.iter().any(|it| it.key.contains([':', '@', ' '])) {
                return Err("URLs look like postgres://user@host:5432/database".to_owned());
            }
            return Ok(others(all, "").trim().to_owned());
        };
        let (login, place) = rest.split_once('@').unwrap_or(("", rest));
        if place.contains('@') || login.contains("password=") {
            return Err("write an @ within a name or a password as %40".to_owned());
        }
        let user = login.split(':').next().filter(|it| !it.is_empty()).map(|it| format!("{it}@"));
        let (place, query) = place.split_once('?').unwrap_or((place, ""));
        let url = format!(
            "{scheme}://{}{place}?{}",
            user.unwrap_or_default(),
            others(url_parameters(query), "&")
        );
        Ok(url.trim_end_matches('?').to_owned())
    };
    let stripped: Vec<_> = split(list).map(strip).collect::<Result<_, _>>()?;
    Ok(if split(list).eq(&stripped) { list.to_owned() } else { stripped.join(",") })
}

/// Moves the TLS parameters of a [parsed](parse) string into `options`.
pub(super) fn take_tls_options(config: &mut Config, options: &mut TlsOptions) {
    let all = config.get_options().unwrap_or_default().to_owned();
    if let Some((real, own)) = all.split_once('\0') {
        config.options(real);
        for (key, value) in own.split('\0').filter_map(|it| it.split_once('=')) {
            options.set(key, value);
        }
    }
}

struct Parameter<'t> {
    /// As it was written.
    text: &'t str,
    key: &'t str,
    value: String,
}

fn url_parameters(query: &str) -> Vec<Parameter<'_>> {
    let parts = query.split('&').filter(|text| !text.is_empty());
    parts
        .map(|text| {
            let (key, value) = text.split_once('=').unwrap_or_default();
            Parameter {
                text,
                key,
                value: percent_decode_str(value).decode_utf8_lossy().into_owned(),
            }
        })
        .collect()
}

/// Splits `key = value key='quoted \' value'`. What is malformed is left for the library to report.
fn pairs(mut rest: &str) -> Vec<Parameter<'_>> {
    let mut all = Vec::new();
    while let Some((key, after)) = rest.split_once('=') {
        let quoted = after.trim_start().strip_prefix('\'');
        let (mut chars, mut value) = (quoted.unwrap_or(after.trim_start()).chars(), String::new());
        let is_end =
            |next: &char| if quoted.is_some() { *next == '\'' } else { next.is_whitespace() };
        while let Some(next) = chars.next().filter(|next| !is_end(next)) {
            value.extend(if next == '\\' { chars.next() } else { Some(next) });
        }
        all.push(Parameter {
            text: &rest[..rest.len() - chars.as_str().len()],
            key: key.trim(),
            value,
        });
        rest = chars.as_str();
    }
    all.push(Parameter { text: rest, key: "", value: String::new() });
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_keep_their_other_parameters() {
        for text in [
            "postgresql://u@h:1/d?sslmode=%72equire&options=-c%20a%3Db&gssencmode=disable",
            r"host=h port=1 user=u sslmode = 'requir\e' dbname=d options='-c a=b'",
        ] {
            let (mut config, mut tls) = (parse(text).unwrap(), TlsOptions::default());
            take_tls_options(&mut config, &mut tls);
            assert_eq!(config, "host=h port=1 user=u dbname=d options='-c a=b'".parse().unwrap());
            assert!(tls.client().unwrap().is_some());
        }
    }

    #[test]
    fn passwords_are_removed_wherever_they_stand() {
        for (given, expected) in [
            ("postgres://u:s,e?c@h/d,postgresql://:sec@i", "postgres://u@h/d,postgresql://i"),
            (
                "postgres://h/d?%70assword=sec&sslmode=require&sslpassword=sec",
                "postgres://h/d?sslmode=require",
            ),
            (r"host=h password = 's\'e c' user=u password=sec", "host=h  user=u"),
            ("postgres://h, postgres://i", "postgres://h, postgres://i"),
        ] {
            assert_eq!(without_passwords(given).unwrap(), expected);
        }
        for unclear in
            ["postgres://u:a@sec@h", "postgres://h:1?password=a@sec", "pg://u:sec@h?a=b", ""]
        {
            assert!(!without_passwords(unclear).unwrap_err().contains("sec"));
        }
    }

    #[test]
    fn errors_name_the_parameter() {
        for (query, named) in
            [("sslmode=x", "sslmode"), ("sslrootcert=/none", "/none"), ("sslcrl=a", "sslcrl")]
        {
            assert!(parse(&format!("postgres://h?{query}")).unwrap_err().contains(named));
        }
    }
}
