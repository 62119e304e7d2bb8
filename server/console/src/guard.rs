//! Keeps other web pages from reading or operating the console through a user's browser.
//!
//! * A page whose own name resolves to this machine (DNS rebinding) sends that name as `Host`.
//!   Without TLS, only IP addresses, `localhost` and the configured names are served. With TLS, the
//!   browser checks the name against the certificate.
//! * A cross-site request has another `Origin`, and is refused. A POST must also be JSON, which no
//!   HTML form can send.
//! * The content security policy forbids framing, and everything that is not served from here.

use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::error::HttpError;

const RESPONSE_HEADERS: [(HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

#[derive(Debug)]
pub(crate) struct Guard {
    has_tls: bool,
    names: Vec<String>,
}

/// The host of `host` or `host:port`. An IPv6 address keeps its brackets.
pub(crate) fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    }
}

impl Guard {
    pub fn new(has_tls: bool, names: Vec<String>) -> Self {
        Self { has_tls, names }
    }

    pub fn scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    fn check(&self, headers: &HeaderMap) -> Result<(), HttpError> {
        let forbidden = |message: &str| Err(HttpError::new(StatusCode::FORBIDDEN, message));
        let authority = headers.get(header::HOST).and_then(|value| value.to_str().ok());
        let Some(authority) = authority.filter(|it| self.serves(host_of(it))) else {
            return forbidden(
                "this host name is not served; use an IP address, localhost or the configured name",
            );
        };
        let own = format!("{}://{authority}", self.scheme());
        let mut origins = headers.get_all(header::ORIGIN).into_iter();
        if origins.any(|origin| !origin.as_bytes().eq_ignore_ascii_case(own.as_bytes())) {
            return forbidden("requests from other web pages are refused");
        }
        Ok(())
    }

    fn serves(&self, host: &str) -> bool {
        let mut names = self.names.iter().map(String::as_str).chain(["localhost"]);
        self.has_tls
            || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || names.any(|name| name.eq_ignore_ascii_case(host))
    }
}

/// The middleware of every route.
pub(crate) async fn apply(
    State(guard): State<Arc<Guard>>,
    request: Request,
    next: Next,
) -> Response {
    let mut response = match guard.check(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(error) => error.into_response(),
    };
    for (name, value) in RESPONSE_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(has_tls: bool, host: &'static str, origin: Option<&'static str>) -> bool {
        let values = [(header::HOST, Some(host)), (header::ORIGIN, origin)].into_iter();
        let headers = values.filter_map(|(name, it)| Some((name, HeaderValue::from_static(it?))));
        Guard::new(has_tls, vec!["db1.test".to_owned()]).check(&headers.collect()).is_ok()
    }

    #[test]
    fn without_tls_only_addresses_and_known_names_are_served() {
        for host in ["127.0.0.1:80", "10.1.2.3", "[::1]:8080", "[::1]", "LocalHost:1", "DB1.test"] {
            assert!(admits(false, host, None), "{host}");
        }
        for host in ["", "other.test", "localhost.other.test:80", "127.0.0.1.other.test", "a@[::1]"]
        {
            assert!(!admits(false, host, None), "{host}");
        }
        assert!(admits(true, "other.test", None));
    }

    #[test]
    fn the_origin_must_have_the_same_scheme_host_and_port() {
        assert!(admits(false, "localhost:80", Some("http://localhost:80")));
        for origin in
            ["null", "", "http://localhost:81", "https://localhost:80", "http://other.test"]
        {
            assert!(!admits(false, "localhost:80", Some(origin)), "{origin}");
        }
        assert!(!admits(true, "db1.test", Some("http://db1.test")));
    }
}
