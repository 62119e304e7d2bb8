//! Passes a session's format to functions through DataFusion's options.

use std::any::Any;

use datafusion::common::Result;
use datafusion::common::config::{ConfigEntry, ConfigExtension, ConfigOptions, ExtensionOptions};

use super::SessionFormat;
use crate::error::external;

/// DataFusion's own `time_zone` option accepts neither POSIX zones nor the other settings.
#[derive(Debug, Clone)]
struct FormatOption(SessionFormat);

impl ConfigExtension for FormatOption {
    const PREFIX: &'static str = "format";
}

impl ExtensionOptions for FormatOption {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }

    fn cloned(&self) -> Box<dyn ExtensionOptions> {
        Box::new(self.clone())
    }

    fn set(&mut self, _key: &str, value: &str) -> Result<()> {
        self.0 = SessionFormat::parse(value).map_err(external)?;
        Ok(())
    }

    /// DataFusion compares these to decide whether two calls are equal.
    fn entries(&self) -> Vec<ConfigEntry> {
        let (key, value) = (Self::PREFIX.to_owned(), Some(self.0.to_string()));
        vec![ConfigEntry { key, value, description: "How values are read and written as text" }]
    }
}

/// Makes the functions that are called with `options` use `format`.
pub fn set_session_format(options: &mut ConfigOptions, format: SessionFormat) {
    options.extensions.insert(FormatOption(format));
}

/// The format of the session for which a function is called.
///
/// # Errors
/// If the options have no format, and their time zone is unknown.
pub fn session_format(options: &ConfigOptions) -> Result<SessionFormat> {
    if let Some(FormatOption(format)) = options.extensions.get() {
        return Ok(format.clone());
    }
    let zone = options.execution.time_zone.as_ref().map_or("UTC", |zone| zone.as_str());
    SessionFormat::parse(zone).map_err(external)
}
