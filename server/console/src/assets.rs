//! The files of the page, embedded in the binary.

use axum::Router;
use axum::http::header;
use axum::routing::get;

macro_rules! files {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("../web/", $path))),)*] };
}

/// The path and the contents of each file.
const FILES: &[(&str, &str)] = files![
    "api.js",
    "chart.js",
    "clock-intervals.js",
    "cluster/links.js",
    "cluster/nodes.js",
    "cluster/tablets.js",
    "dom.js",
    "format.js",
    "icon.svg",
    "index.html",
    "inputs.js",
    "load-charts.js",
    "main.js",
    "pages/causality.js",
    "pages/clocks.js",
    "pages/cluster.js",
    "pages/commit-wait.js",
    "pages/load.js",
    "pages/locks.js",
    "pages/statements.js",
    "pages/transaction.js",
    "statement-log.js",
    "style.css",
    "topology.js",
    "vendor/uPlot.LICENSE.txt",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "waterfall.js",
];

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

pub(crate) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.iter().fold(Router::new(), |router, &(path, contents)| {
        let route = format!("/{}", path.trim_end_matches("index.html"));
        router.route(
            &route,
            get(async move || ([(header::CONTENT_TYPE, content_type(path))], contents)),
        )
    })
}
