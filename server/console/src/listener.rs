//! Accepts HTTP connections, with TLS on a secure cluster.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use meridian_truetime::{Env, EnvironmentExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;

use crate::guard::host_of;

/// The most connections at a time, which leaves file descriptors for SQL and for other nodes.
const CONNECTIONS: usize = 128;
/// How long a TLS handshake or a request's headers may take, and a connection may be idle.
const IDLE: Duration = Duration::from_secs(10);
/// After this time a connection is closed, so that a client that never reads cannot keep it.
const LIFETIME: Duration = Duration::from_mins(10);
/// How long a request may still take then.
const GRACE: Duration = Duration::from_mins(2);

/// A bound address for a [`Console`](crate::Console).
#[derive(Debug)]
pub struct HttpListener {
    socket: TcpListener,
    local: SocketAddr,
    /// The host as it was given, then the other names of this machine.
    names: Vec<String>,
}

impl HttpListener {
    /// Binds `host:port`.
    ///
    /// # Errors
    /// If the address is taken, or is not one of this machine.
    pub async fn bind(address: &str) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        Ok(Self { local: socket.local_addr()?, socket, names: vec![host_of(address).to_owned()] })
    }

    /// Binds a port on loopback: the given one, or any if that is taken.
    ///
    /// # Errors
    /// If no port is free.
    pub async fn on_loopback(port: u16) -> io::Result<Self> {
        match Self::bind(&format!("{}:{port}", Ipv4Addr::LOCALHOST)).await {
            Ok(listener) => Ok(listener),
            Err(_) => Self::bind(&format!("{}:0", Ipv4Addr::LOCALHOST)).await,
        }
    }

    /// Also accepts requests for the host of this `host:port`.
    #[must_use]
    pub fn also_named(mut self, address: &str) -> Self {
        self.names.push(host_of(address).to_owned());
        self
    }

    /// Whether only this machine can connect.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.local.ip().is_loopback()
    }

    pub(crate) fn host_names(&self) -> Vec<String> {
        self.names.clone()
    }

    pub(crate) fn url(&self, scheme: &str) -> String {
        // Clients cannot connect to 0.0.0.0, so take the next name.
        let host = self.names.get(usize::from(self.local.ip().is_unspecified()));
        format!("{scheme}://{}:{}/", host.map_or("localhost", String::as_str), self.local.port())
    }

    pub(crate) async fn serve(self, router: Router, tls: Option<Arc<ServerConfig>>, env: Env) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            match self.socket.accept().await {
                Ok((socket, _)) => {
                    let served = connection(socket, router.clone(), tls.clone(), Arc::clone(&env));
                    env.spawn(async move {
                        served.await;
                        drop(permit);
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "the console could not accept a connection");
                    env.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

/// The SQL port's TLS configuration, with HTTP as the protocol that it negotiates.
pub(crate) fn tls_for_http(sql: &ServerConfig) -> Arc<ServerConfig> {
    let mut config = sql.clone();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

async fn connection(socket: TcpStream, router: Router, tls: Option<Arc<ServerConfig>>, env: Env) {
    let Some(tls) = tls else { return requests(socket, router, &env).await };
    match env.timeout(IDLE, TlsAcceptor::from(tls).accept(socket)).await {
        Ok(Ok(stream)) => requests(stream, router, &env).await,
        Ok(Err(error)) => tracing::info!(%error, "the TLS handshake with an HTTP client failed"),
        Err(_) => {}
    }
}

async fn requests(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    router: Router,
    env: &Env,
) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE);
    let served = http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    let mut served = std::pin::pin!(served);
    if env.timeout(LIFETIME, served.as_mut()).await.is_err() {
        served.as_mut().graceful_shutdown();
        let _ = env.timeout(GRACE, served).await;
    }
}
