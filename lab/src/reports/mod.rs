//! Results as people and programs read them: tables, plots, and a page with both.

mod page;
mod plot;
mod rows;
mod timeline;

pub use page::page;
pub use plot::{Plot, plots};
pub use rows::{COLUMNS, Row, csv, records, rows};
pub use timeline::{Arrow, Lane, Step, Timeline};

/// Text as HTML and SVG have it.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
