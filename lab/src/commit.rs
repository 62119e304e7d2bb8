//! What Meridian says of a session's last commit.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::{Client, ClientError};
use crate::retries::{Retries, RetryCause};

/// How a session is asked.
pub const ASK: &str = "SHOW meridian.last_commit";

/// The fields of the answer to [`ASK`] other than the phases.
#[derive(Debug, PartialEq, Deserialize)]
pub(crate) struct Report {
    timestamp: Option<String>,
    /// The count of the session's commits. It tells two commits apart that are otherwise alike.
    number: Option<u64>,
    /// How often the server retried the transaction.
    #[serde(default)]
    retries: u64,
    retries_by_cause: Option<Retries>,
}

impl Report {
    /// The server's retries. Earlier versions do not name their causes.
    pub fn retries(&self) -> Retries {
        self.retries_by_cause.clone().unwrap_or_else(|| [(RetryCause::Other, self.retries)].into())
    }
}

/// The report and phases of a session's last commit; `None` if the server gives none.
pub(crate) async fn report<P: DeserializeOwned>(client: &mut dyn Client) -> Option<(Report, P)> {
    let reply = client.execute(ASK).await.ok()?;
    let text = reply.rows.first()?.first()?.as_deref()?;
    Some((serde_json::from_str(text).ok()?, serde_json::from_str(text).ok()?))
}

/// The timestamp of a session's last commit, such as `2026-01-01T00:00:07.123456789Z`: all are
/// written alike, so that the order of texts is that of times. A session that has written nothing
/// has none.
///
/// # Errors
/// [`ClientError`] as the database reports it, or if it says something else.
pub async fn last_commit(client: &mut dyn Client) -> Result<Option<String>, ClientError> {
    let reply = client.execute(ASK).await?;
    let error = || ClientError::new("XX001", &format!("no report of a commit: {reply:?}"));
    let text = reply.rows.first().and_then(|row| row[0].as_deref()).ok_or_else(error)?;
    if text.is_empty() {
        return Ok(None);
    }
    let report: Report = serde_json::from_str(text).map_err(|_| error())?;
    let Some(timestamp) = report.timestamp else { return Ok(None) };
    let alike = timestamp.len() == "2026-01-01T00:00:07.123456789Z".len();
    if alike && timestamp.ends_with('Z') { Ok(Some(timestamp)) } else { Err(error()) }
}
