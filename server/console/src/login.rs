//! HTTP Basic authentication against the cluster's roles, and sessions for the user who passed it.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::monitoring::LocalNodes;

use meridian_sql::catalog::Verifier;
use meridian_sql::{Administrator, Engine, SessionParameters, SqlError, SqlState};
use meridian_truetime::EnvironmentExt;

use crate::error::HttpError;
use crate::state::Shared;

/// How long a login may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the login of a scrape may take before its role's last verifier is used.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(1);

/// The authenticated role of a request; `None` if the cluster has no authentication.
#[derive(Clone, Debug)]
pub(crate) struct User(Option<String>);

impl User {
    pub const UNRESTRICTED: Self = Self(None);

    /// A session with the user's privileges.
    pub fn session(&self, engine: Arc<Engine>) -> BoxFuture<'_, Result<SessionClient, SqlError>> {
        Box::pin(async move {
            let session = match self.0.clone() {
                None => engine.session(SessionParameters::default()),
                Some(user) => {
                    let database = "meridian".to_owned();
                    let parameters = SessionParameters { user, database, ..Default::default() };
                    engine.authenticated_session(parameters).await
                }
            };
            session.map(SessionClient::new)
        })
    }
}

/// The engine of the first node that serves, other than `except`. Nodes that are cut off come last.
pub(crate) fn gateway(nodes: &dyn LocalNodes, except: Option<u64>) -> Option<Arc<Engine>> {
    let others = nodes.local_nodes().into_iter().filter(|node| Some(node.number) != except);
    let best = others.filter(|node| node.serving.is_some()).min_by_key(|node| node.is_cut_off);
    best?.serving.map(|(_, engine)| engine)
}

/// The middleware of all routes but the probes. It gives the request a [`User`].
pub(crate) async fn require(
    State(shared): State<Arc<Shared>>,
    mut request: Request,
    next: Next,
) -> Result<Response, HttpError> {
    let user = match &shared.administrator {
        None => User::UNRESTRICTED,
        Some(administrator) => {
            let (name, password) = credentials(request.headers()).ok_or_else(|| {
                HttpError::new(StatusCode::UNAUTHORIZED, "a role's name and password are required")
            })?;
            let is_scrape = request.uri().path() == "/metrics";
            let fallback = shared.admitted.lock().get(&name).filter(|_| is_scrape).cloned();
            let timeout = if fallback.is_some() { SCRAPE_TIMEOUT } else { TIMEOUT };
            let login =
                shared.env.timeout(timeout, log_in(&shared, administrator, &name, &password));
            let slow =
                || HttpError::unavailable("the cluster is not ready to authenticate clients");
            match (login.await.unwrap_or_else(|_| Err(slow())), fallback) {
                (Err(HttpError(StatusCode::SERVICE_UNAVAILABLE, _)), Some(verifier)) => {
                    check_password(&shared, verifier, &name, &password).await?
                }
                (result, _) => result?,
            }
        }
    };
    request.extensions_mut().insert(user);
    Ok(next.run(request).await)
}

fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| (name.to_owned(), password.to_owned()))
}

/// Admits the users whom the SQL port would admit to the default database.
fn log_in<'a>(
    shared: &'a Shared,
    administrator: &'a Administrator,
    name: &'a str,
    password: &'a str,
) -> BoxFuture<'a, Result<User, HttpError>> {
    Box::pin(async move {
        let engine = gateway(&*shared.nodes, None)
            .ok_or_else(|| HttpError::unavailable("the node is not running"))?;
        let stored = engine.verifier(administrator, name).await.map_err(refusal)?;
        // An unknown user takes as long as a wrong password.
        let verifier = stored.unwrap_or_else(|| administrator.password.decoy(name));
        shared.admitted.lock().retain(|user, known| user != name || *known == verifier);
        let user = check_password(shared, verifier.clone(), name, password).await?;
        if let Err(error) = user.session(engine).await.map_err(refusal) {
            if error.0 == StatusCode::FORBIDDEN {
                shared.admitted.lock().remove(name);
            }
            return Err(error);
        }
        shared.admitted.lock().insert(name.to_owned(), verifier);
        Ok(user)
    })
}

async fn check_password(
    shared: &Shared,
    verifier: Verifier,
    name: &str,
    password: &str,
) -> Result<User, HttpError> {
    if shared.passwords.check(verifier, password.to_owned()).await? {
        return Ok(User(Some(name.to_owned())));
    }
    tracing::info!(user = ?name, "password authentication failed at the console");
    Err(HttpError::new(StatusCode::UNAUTHORIZED, "password authentication failed"))
}

fn refusal(error: SqlError) -> HttpError {
    let denials = [SqlState::INVALID_AUTHORIZATION_SPECIFICATION, SqlState::INSUFFICIENT_PRIVILEGE];
    if denials.contains(&error.sqlstate) {
        HttpError::new(StatusCode::FORBIDDEN, error.message.clone())
    } else {
        HttpError::unavailable(error.message.clone())
    }
}
