//! The options of `lab compare` that say where clients connect, and how they are isolated.

use clap::Args;
use meridian_server_harness::clients::conninfo;

use super::compare::line;

// They extend `CompareArgs`, whose released fields cannot grow. A doc comment would replace the command's help.
#[expect(missing_docs, reason = "see above")]
#[derive(Clone, Debug, Default, Args)]
#[non_exhaustive]
pub struct ClientArgs {
    /// Run on this PostgreSQL-compatible server in real time, in a temporary database; may be repeated. Commas
    /// join the nodes of one cluster
    #[arg(long, value_name = "URL")]
    pub url: Vec<String>,
    /// Let the setup files and scripts read and change the URL's own database
    #[arg(long, requires = "url")]
    pub in_place: bool,
    /// Move clients to the nearest node of the URL that answers
    #[arg(long, requires = "url")]
    pub failover: bool,
    /// What the isolation levels mean: `serializable` (all of them are) or `postgres` [default: serializable]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub isolation: Vec<String>,
    /// The clients' level: `read_committed`, `repeatable_read` or `serializable` [default: `read_committed`
    /// with `--isolation postgres`, else serializable]
    #[arg(long, value_name = "LEVEL,...", value_delimiter = ',')]
    pub isolation_level: Vec<String>,
    /// How lock conflicts are resolved: `wait` or `wound_wait` [default: wait]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub lock_policy: Vec<String>,
    /// The options of `CompareArgs` that were not given, but have a default.
    #[arg(skip)]
    pub(crate) defaulted: Vec<String>,
}

impl ClientArgs {
    /// The lines of an experiment file, without passwords.
    pub(super) fn text(&self) -> Result<String, String> {
        let urls: Vec<_> =
            self.url.iter().map(|it| conninfo::without_passwords(it)).collect::<Result<_, _>>()?;
        let url = format!("url = {}\n", toml::Value::from(urls));
        let lines = [
            (!self.url.is_empty(), url.as_str()),
            (self.in_place, "in-place = true\n"),
            (self.failover, "failover = true\n"),
        ];
        let mut text: String =
            lines.into_iter().filter_map(|(is_given, line)| is_given.then_some(line)).collect();
        let quoted = |name: &String| toml::Value::from(name.as_str()).to_string();
        line(&mut text, "isolation", &self.isolation, quoted);
        line(&mut text, "lock-policy", &self.lock_policy, quoted);
        line(&mut text, "isolation-level", &self.isolation_level, quoted);
        Ok(text)
    }
}
