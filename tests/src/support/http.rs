//! An HTTP client that sends exactly the headers that a test gives it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meridian_replication::net::grpc::crypto_provider;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// A client of a console on loopback.
#[derive(Clone, Debug)]
pub struct Http {
    /// The console's port.
    pub port: u16,
    authority: Option<PathBuf>,
    headers: Vec<(&'static str, String)>,
}

/// An answer. Its status is 0 if the server has sent none.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    /// The body.
    pub body: String,
}

impl Response {
    /// The body of a successful answer, as JSON.
    pub fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        serde_json::from_str(&self.body).expect("JSON")
    }
}

impl Http {
    /// A client without TLS.
    pub fn at(port: u16) -> Self {
        Self { port, authority: None, headers: vec![("Host", format!("127.0.0.1:{port}"))] }
    }

    /// A client of the console that a banner names.
    pub fn from_banner(banner: &str) -> Self {
        let (_, rest) = banner.split_once("://127.0.0.1:").expect("a console");
        Self::at(rest.split('/').next().and_then(|port| port.parse().ok()).expect("a port"))
    }

    /// The same client with TLS, verified against a CA certificate.
    #[must_use]
    pub fn trusting(&self, authority: &Path) -> Self {
        Self { authority: Some(authority.to_owned()), ..self.clone() }
    }

    /// The same client with a header added or replaced.
    #[must_use]
    pub fn with(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.retain(|(other, _)| *other != name);
        client.headers.push((name, value.to_owned()));
        client
    }

    /// The same client with Basic authentication.
    #[must_use]
    pub fn as_user(&self, user: &str, password: &str) -> Self {
        let credentials = STANDARD.encode(format!("{user}:{password}"));
        self.with("Authorization", &format!("Basic {credentials}"))
    }

    /// Sends a GET.
    pub async fn get(&self, path: &str) -> Response {
        self.send("GET", path, "").await
    }

    /// Posts JSON.
    pub async fn post(&self, path: &str, body: &Value) -> Response {
        self.with("Content-Type", "application/json").send("POST", path, &body.to_string()).await
    }

    /// Sends any request.
    pub async fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let headers: String =
            self.headers.iter().map(|(name, it)| format!("{name}: {it}\r\n")).collect();
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let socket = TcpStream::connect(("127.0.0.1", self.port)).await.expect("a listener");
        let Some(authority) = &self.authority else { return exchange(socket, &request).await };
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(authority).expect("PEM")).expect("a root");
        let mut config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        // As browsers and Prometheus do.
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let name = "127.0.0.1".try_into().expect("an address");
        let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await;
        exchange(stream.expect("a verified handshake"), &request).await
    }
}

async fn exchange(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> Response {
    let mut answer = Vec::new();
    // A server that refuses a request may close the connection before it has read all of it.
    let _ = stream.write_all(request.as_bytes()).await;
    let _ = stream.read_to_end(&mut answer).await;
    let answer = String::from_utf8_lossy(&answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0);
    Response { status, head: head.to_lowercase(), body: body.to_owned() }
}

/// The sum of the series of a metric that have all `labels`, such as `node="1"`; `None` if there is none.
pub fn metric(text: &str, name: &str, labels: &[&str]) -> Option<f64> {
    let series = text
        .lines()
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split_once("} "));
    let matching = series.filter(|(own, _)| labels.iter().all(|label| own.contains(label)));
    matching.map(|(_, value)| value.parse::<f64>().expect("a number")).reduce(|a, b| a + b)
}
