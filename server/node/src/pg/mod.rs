//! The PostgreSQL front end: version 3.0 of the frontend/backend protocol
//! (PostgreSQL 15's manual, chapter 55), one session per connection.
//!
//! ```text
//!   client ──bytes──▶ Wire.input ──frontend::Message──▶ Connection ──▶ meridian_sql::Session
//!          ◀──bytes── Wire.output ◀──DataRow, ...────── Connection ◀── batches of Arrow arrays
//! ```
//!
//! **What of pgwire is used.** Its backend messages and their encoding. Not its connection loop
//! and handler traits: they hand a query to a handler and look at the socket again when it is
//! done, so that a client that vanishes isn't noticed while its statement runs; a handler's result
//! is a stream of finished rows, where this module writes values from the arrays into the output
//! buffer; and its timers are tokio's, where ours are the node's. Not its frontend decoders either:
//! see `frontend.rs`.
//!
//! **Memory.** What a connection holds is bounded: a message being received
//! ([`Limits::message`]), some read-ahead while a statement runs, a batch of rows, and an output
//! buffer that is sent on at 32 KiB. A client that doesn't read stops its own statement there,
//! and is given up when it has taken nothing for [`Limits::stall`].
//!
//! **Interruptions.** Every wait for the SQL layer ends early when a cancel request comes, the
//! client closes its connection or the server stops; the wait is dropped, and with it what the
//! statement holds. A canceled statement ends with 57014. A canceled commit may already be
//! replicated: PostgreSQL doesn't interrupt one, but here it can wait for a quorum that is gone, so it
//! is interrupted and the client told that the outcome is unknown (08007), never that it failed.
//!
//! **Transactions.** The statements of one simple query, and the extended messages up to a Sync, are
//! one transaction unless the client begins and ends others. Every error goes to the session too
//! ([`Session::fail`](meridian_sql::Session::fail)), for it fails the transaction that it occurs in.
//!
//! **Security.** With [`Security`], a client needs TLS and its role's password. Without it, any user name
//! is admitted in plain text. A cancel request is always accepted in plain text, as libpq sends it.
//!
//! **Caveats.** Function calls are refused.

mod authentication;
mod cancel;
mod connection;
mod copy;
mod error;
mod extended;
mod frontend;
mod pending;
mod rows;
mod scram;
mod startup;
mod tls;
mod wire;

pub use authentication::Security;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use meridian_sql::{Backend, Engine, Session, SessionParameters, SqlState};
use meridian_truetime::events::Event;
use meridian_truetime::{Env, EnvironmentExt};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use self::cancel::{Cancel, Sessions};
use self::connection::Connection;
use self::error::End;
use self::pending::Pending;
use self::startup::{Encryption, Request, Startup};
use self::wire::Wire;

/// A client's connection, encrypted or not.
type Socket =
    Wire<Box<dyn AsyncRead + Unpin + Send + Sync>, Box<dyn AsyncWrite + Unpin + Send + Sync>>;

/// How long a connection may take to authenticate, at most.
const AUTHENTICATION: Duration = Duration::from_secs(10);

/// What clients may take of a node.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Sessions at a time. As many connections again may be starting.
    pub sessions: usize,
    /// How long a connection may take to become a session.
    pub startup: Duration,
    /// How long a client may take no byte of its output.
    pub stall: Duration,
    /// The longest message of a session, in bytes.
    pub message: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            sessions: 500,
            startup: Duration::from_secs(60),
            stall: Duration::from_secs(300),
            message: 64 << 20,
        }
    }
}

/// The engine of the node behind a port and the node's environment; `None` while it is stopped.
pub type NodeSource = Arc<dyn Fn() -> Option<(Arc<Engine>, Env)> + Send + Sync>;

/// One port at which clients are served.
#[derive(Clone)]
pub struct FrontEnd {
    env: Env,
    node: NodeSource,
    limits: Limits,
    sessions: Arc<Sessions>,
    /// One permit per session.
    places: Arc<Semaphore>,
    pending: Arc<Pending>,
    security: Option<Arc<Security>>,
    channel_binding: bool,
    shutdown: watch::Receiver<bool>,
}

impl FrontEnd {
    /// A front end that turns its clients away once `shutdown` says true. `env` outlives the
    /// node's; what runs in a session runs in the node's.
    #[must_use]
    pub fn new(
        env: Env,
        node: NodeSource,
        limits: Limits,
        shutdown: watch::Receiver<bool>,
    ) -> Self {
        Self {
            env,
            node,
            limits,
            sessions: Arc::default(),
            places: Arc::new(Semaphore::new(limits.sessions)),
            pending: Arc::default(),
            security: None,
            channel_binding: false,
            shutdown,
        }
    }

    /// The same front end, which requires TLS and passwords if `security` is given.
    #[must_use]
    pub fn with_security(mut self, security: Option<Security>) -> Self {
        if security.is_some() {
            self.limits.startup = self.limits.startup.min(AUTHENTICATION);
        }
        Self { security: security.map(Arc::new), ..self }
    }

    /// The same front end, which offers SCRAM with channel binding if `channel_binding` is set.
    pub(crate) fn with_channel_binding(self, channel_binding: bool) -> Self {
        Self { channel_binding, ..self }
    }

    /// Accepts clients until the server stops.
    pub async fn serve(self, listener: TcpListener) {
        let mut shutdown = self.shutdown.clone();
        loop {
            let accepted = tokio::select! {
                _ = shutdown.wait_for(|stopping| *stopping) => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((socket, from)) => self.admit(socket, from),
                Err(error) => {
                    // Out of file descriptors, most likely: some will come free.
                    tracing::warn!(%error, "could not accept a connection");
                    self.env.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn admit(&self, socket: TcpStream, from: SocketAddr) {
        let mut ticket = self.pending.enter(from.ip(), self.limits.sessions);
        if let Err(error) = socket.set_nodelay(true) {
            tracing::debug!(%error, "no TCP_NODELAY");
        }
        let (front_end, socket) = (self.clone(), socket.into_std());
        self.env.spawn_session(Box::pin(async move {
            // The threads that run the session also watch its socket, which saves a wake-up per message.
            match socket.and_then(TcpStream::from_std) {
                Ok(socket) => tokio::select! {
                    () = ticket.displaced() => {}
                    () = front_end.greet(socket, from) => {}
                },
                Err(error) => tracing::warn!(%error, "could not accept a connection"),
            }
        }));
    }

    fn wire(
        &self,
        reader: impl AsyncRead + Unpin + Send + Sync + 'static,
        writer: impl AsyncWrite + Unpin + Send + Sync + 'static,
    ) -> Socket {
        Wire::new(
            Box::new(reader),
            Box::new(writer),
            Arc::clone(&self.env),
            self.limits.stall,
            self.shutdown.clone(),
        )
    }

    /// Takes a connection to its session.
    async fn greet(&self, socket: TcpStream, from: SocketAddr) {
        let (reader, writer) = socket.into_split();
        let mut wire = self.wire(reader, writer);
        let ended =
            match self.env.timeout(self.limits.startup, self.negotiate(&mut wire, from)).await {
                Ok(Ok(opened)) => return self.start(wire, opened),
                Ok(Err(end)) => end,
                Err(_) => End::fatal(
                    SqlState::PROTOCOL_VIOLATION,
                    "canceling authentication due to timeout",
                ),
            };
        wire.close(ended).await;
    }

    /// Encrypts the connection, authenticates the client and opens its session.
    async fn negotiate(&self, wire: &mut Socket, from: SocketAddr) -> Result<Opened, End> {
        let mut encryption =
            if self.security.is_some() { Encryption::Required } else { Encryption::Unavailable };
        let mut certificate = None;
        loop {
            match (startup::negotiate(wire, encryption).await?, &self.security) {
                (Request::Session(wishes), _) => {
                    return self.open(wishes, wire, from, certificate.as_deref()).await;
                }
                (Request::Cancel { pid, secret }, _) => {
                    self.sessions.cancel(pid, secret);
                    return Err(End::Gone);
                }
                (Request::Tls, None) => return Err(End::Gone),
                (Request::Tls, Some(security)) => {
                    // During the handshake no error can be sent to the client.
                    let closed = self.wire(tokio::io::empty(), tokio::io::sink());
                    let (reader, writer) = std::mem::replace(wire, closed).into_halves();
                    let accepted = tls::accept(&security.tls, tokio::io::join(reader, writer));
                    let (stream, shown) = accepted.await.map_err(|error| {
                        tracing::info!(%error, "the TLS handshake with a client failed");
                        End::Gone
                    })?;
                    certificate = shown.filter(|_| self.channel_binding);
                    let (reader, writer) = tokio::io::split(stream);
                    (*wire, encryption) = (self.wire(reader, writer), Encryption::Active);
                }
            }
        }
    }

    /// Makes a session, and writes the greeting.
    async fn open(
        &self,
        wishes: Startup,
        wire: &mut Socket,
        from: SocketAddr,
        certificate: Option<&[u8]>,
    ) -> Result<Opened, End> {
        let (engine, env) = (self.node)().ok_or_else(|| {
            End::fatal(SqlState::CANNOT_CONNECT_NOW, "the node behind this port is stopped")
        })?;
        wishes.offer_protocol(&mut wire.output);
        if let Some(security) = &self.security {
            let administrator = &security.administrator;
            authentication::authenticate(wire, &engine, administrator, &wishes.user, certificate)
                .await?;
        }
        let place = Arc::clone(&self.places).try_acquire_owned().map_err(|_| {
            End::fatal(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already")
        })?;
        let cancel = Arc::new(Cancel::default());
        let signaled = Arc::clone(&cancel);
        let registration = engine.register_connection(from, move |signal| signaled.signal(signal));
        let registration = registration.map_err(End::Fatal)?;
        let registered = self.sessions.enter(registration.pid(), env.random(), cancel);
        let parameters = SessionParameters {
            user: wishes.user,
            database: wishes.database,
            backend: Backend { pid: registered.pid, ..Backend::default() },
            options: wishes.settings,
        };
        let session = match self.security {
            Some(_) => engine.authenticated_session(parameters).await,
            None => engine.session(parameters),
        };
        let mut session = session.map_err(End::Fatal)?;
        session.attach(registration);
        startup::accept(
            session.reported_parameters(),
            (registered.pid, registered.secret),
            &mut wire.output,
        );
        Ok(Opened { env, session, registered, place })
    }

    /// Runs a session on its node, with which it ends.
    fn start(&self, wire: Socket, opened: Opened) {
        let Opened { env, session, registered, place } = opened;
        let longest = self.limits.message;
        let connected = Connected::report(&env);
        env.spawn_session(Box::pin(async move {
            let cancel = Arc::clone(&registered.cancel);
            Connection::new(wire, session, cancel, longest).serve().await;
            drop((registered, place, connected));
        }));
    }

    /// Completes when every session has ended.
    pub async fn drained(&self) {
        let all = u32::try_from(self.limits.sessions).unwrap_or(u32::MAX);
        let _ = self.places.acquire_many(all).await;
    }
}

/// A session about to start.
struct Opened {
    env: Env,
    session: Session,
    registered: cancel::Registered,
    place: OwnedSemaphorePermit,
}

/// Reports a session's end when it is dropped, which also happens when its node halts.
struct Connected(Env);

impl Connected {
    fn report(env: &Env) -> Self {
        env.report(&Event::Connected);
        Self(Arc::clone(env))
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.report(&Event::Disconnected);
    }
}
