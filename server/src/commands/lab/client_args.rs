//! The options of `lab compare` that extend its released ones: servers, isolation, mechanisms and more.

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
    /// Override the protocol's timestamps: `truetime`, `local`, `hlc` or `oracle`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub timestamps: Vec<String>,
    /// Override its concurrency control: `locking` or `optimistic`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub concurrency: Vec<String>,
    /// Override its atomic commit: `2pc` or `parallel`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub commit: Vec<String>,
    /// How far the clocks of the first region are ahead of those of the second
    #[arg(long, value_name = "DURATION,...", value_delimiter = ',')]
    pub skew: Vec<String>,
    /// `rows`: whether the regions lead the tablets of `--participants` in turn
    #[arg(long, value_name = "BOOL,...", value_delimiter = ',', num_args = 0..=1, default_missing_value = "true")]
    pub spread: Vec<bool>,
    /// The options of `CompareArgs` that were not given, but have a default.
    #[arg(skip)]
    pub(crate) defaulted: Vec<String>,
}

impl ClientArgs {
    /// Whether mechanisms take the place of the default protocols, which include Calvin.
    pub(super) fn replaces_protocols(&self) -> bool {
        self.defaulted.iter().any(|it| it == "protocol")
            && [&self.timestamps, &self.concurrency, &self.commit].iter().any(|it| !it.is_empty())
    }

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
        line(&mut text, "timestamps", &self.timestamps, quoted);
        line(&mut text, "concurrency", &self.concurrency, quoted);
        line(&mut text, "commit", &self.commit, quoted);
        line(&mut text, "skew", &self.skew, quoted);
        Ok(text)
    }
}
