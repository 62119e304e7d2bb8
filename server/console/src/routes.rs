//! The routes. No GET changes anything, and only a demo has routes for POST.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, State};
use axum::http::header;
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures::future::{FutureExt, select_ok};
use meridian_truetime::EnvironmentExt;
use meridian_txn::Protocol;
use serde_json::{Value, json};

use crate::collector::session_protocols;
use crate::demo::{Control, Demo, Executed, Status, TraceRequest};
use crate::error::HttpError;
use crate::guard::{self, Guard};
use crate::load::Load;
use crate::login::{self, User};
use crate::state::Shared;
use crate::{assets, gauges, views};

/// The largest request body, in bytes.
const BODY_LIMIT: usize = 16 << 10;
/// How long `/ready` waits for the system tablet and for lagging replicas.
const READY_TIMEOUT: Duration = Duration::from_secs(2);
/// For how long it reuses the answer.
const READY_REUSE: Duration = Duration::from_millis(500);

pub(crate) fn router(shared: Shared, demo: Option<Arc<Demo>>, guard: Guard) -> Router {
    let protocol = shared.collector.protocol();
    let about = Json(json!({
        "version": env!("CARGO_PKG_VERSION"),
        "protocol": protocol.name(),
        "protocols": session_protocols(protocol).map(Protocol::name).collect::<Vec<_>>(),
        "is_demo": demo.is_some(),
        "local_nodes": shared.nodes.local_nodes().iter().map(|it| it.number).collect::<Vec<_>>(),
    }));
    let shared = Arc::new(shared);
    let controls = demo.map_or_else(Router::new, |demo| {
        Router::new()
            .route("/api/demo", get(demo_status))
            .route("/api/control", post(control))
            .route("/api/trace", post(trace))
            .with_state(demo)
    });
    assets::router()
        .route("/metrics", get(metrics))
        .route("/api/about", get(async || about))
        .route("/api/cluster", get(cluster))
        .route("/api/tablets", get(tablets))
        .route("/api/locks", get(locks))
        .route("/api/statements", get(statements))
        .route("/api/load", get(load))
        .merge(controls)
        .route_layer(from_fn_with_state(Arc::clone(&shared), login::require))
        .route("/health", get(async || "ok\n"))
        .route("/ready", get(ready))
        .layer(DefaultBodyLimit::max(BODY_LIMIT))
        .layer(from_fn_with_state(Arc::new(guard), guard::apply))
        .with_state(shared)
}

async fn metrics(State(shared): State<Arc<Shared>>) -> Result<impl IntoResponse, HttpError> {
    let (collector, nodes) = (Arc::clone(&shared.collector), Arc::clone(&shared.nodes));
    let text = shared.compute(move || collector.render() + &gauges::render(&*nodes)).await?;
    Ok(([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text))
}

/// Succeeds if a local node serves and has caught up. Anyone may ask, so the answer has
/// no details, and is reused for a while.
async fn ready(State(shared): State<Arc<Shared>>) -> Result<&'static str, HttpError> {
    if *shared.stopping.borrow() {
        return Err(HttpError::unavailable("the server is stopping"));
    }
    let running = shared.nodes.local_nodes().into_iter().filter_map(|node| Some(node.serving?.0));
    let checks: Vec<_> =
        running.map(|node| async move { node.caught_up().await }.boxed()).collect();
    if checks.is_empty() {
        return Err(HttpError::unavailable("the node is not running"));
    }
    let mut last = shared.readiness.lock().await;
    if last.is_none_or(|(at, _)| shared.env.moment().since(at) > READY_REUSE) {
        let answer = shared.env.timeout(READY_TIMEOUT, select_ok(checks)).await;
        *last = Some((shared.env.moment(), matches!(answer, Ok(Ok(_)))));
    }
    match *last {
        Some((_, true)) => Ok("ready\n"),
        _ => Err(HttpError::unavailable(
            "the system tablet does not answer, or the node is catching up",
        )),
    }
}

async fn cluster(
    State(shared): State<Arc<Shared>>,
    Extension(user): Extension<User>,
) -> Json<Value> {
    Json(views::cluster(&shared, &user).await)
}

async fn tablets(
    State(shared): State<Arc<Shared>>,
    Extension(user): Extension<User>,
) -> Json<Value> {
    Json(views::tablets(&shared, &user).await)
}

async fn locks(State(shared): State<Arc<Shared>>, Extension(user): Extension<User>) -> Json<Value> {
    Json(views::locks(&shared, &user).await)
}

async fn statements(
    State(shared): State<Arc<Shared>>,
    Extension(user): Extension<User>,
) -> Json<Value> {
    Json(views::statements(&shared, &user).await)
}

async fn load(State(shared): State<Arc<Shared>>) -> Json<Load> {
    Json(shared.collector.load().snapshot())
}

async fn demo_status(State(demo): State<Arc<Demo>>) -> Json<Status> {
    Json(demo.status())
}

async fn control(
    State(demo): State<Arc<Demo>>,
    Json(control): Json<Control>,
) -> Result<Json<Vec<Executed>>, HttpError> {
    demo.apply(control).await.map(Json)
}

async fn trace(
    State(demo): State<Arc<Demo>>,
    Json(request): Json<TraceRequest>,
) -> Result<Json<Value>, HttpError> {
    demo.trace(request).await.map(Json)
}
