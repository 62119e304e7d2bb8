//! The keys that say where a run's clients connect, and how they are isolated. They extend
//! [`Settings`], whose released fields cannot grow.

use serde::{Deserialize, Serialize};

use super::workload::Problem;
use super::{IsolationLevel, IsolationMode, LockPolicy, Preset, Settings};

pub(super) const KEYS: [&str; 5] =
    ["url", "in-place", "failover", "isolation-level", "isolation_level"];

/// Where the clients of a run connect, and how they are isolated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ClientSettings {
    /// A running server, or the nodes of one cluster with commas between them; `None` for a simulated cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Whether the run uses the URL's own database, and not a temporary one.
    pub in_place: bool,
    /// Whether clients move to the nearest region that answers.
    pub failover: bool,
    /// What the levels mean in a simulated cluster.
    pub isolation: IsolationMode,
    /// The level that the sessions ask for.
    #[serde(alias = "isolation_level", skip_serializing_if = "Option::is_none")]
    pub isolation_level: Option<IsolationLevel>,
    /// The lock policy of a simulated cluster.
    #[serde(alias = "lock_policy")]
    pub lock_policy: LockPolicy,
    /// If set, it takes the place of [`Settings::protocol`], which must be its conversion.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<Preset>,
}

impl ClientSettings {
    /// The keys of [`Settings`] that apply to a running server. All others describe a simulated cluster.
    pub const SHARED_KEYS: &[&str] = &[
        "name",
        "title",
        "about",
        "warm-up",
        "duration",
        "repetitions",
        "seed",
        "records",
        "real",
        "workload",
    ];

    /// Checks the settings of a run. For a server, it also resets those of a simulated cluster.
    pub(super) fn apply(&self, settings: Settings) -> Result<Settings, Problem> {
        let (is_on_server, workload) = (self.url.is_some(), settings.workload.name.as_str());
        let problems = [
            (self.in_place && !is_on_server, "in-place", "in-place needs a url"),
            (
                self.in_place && workload != "script",
                "in-place",
                "only scripts can run in place; `meridian workload` runs a benchmark on existing tables",
            ),
            (
                self.failover && workload == "pairs",
                "failover",
                "the workload pairs has no failover",
            ),
            (
                self.isolation_level.is_some() && workload == "pairs",
                "isolation-level",
                "the workload pairs has no isolation-level",
            ),
            (
                is_on_server && workload == "pairs",
                "url",
                "the workload pairs needs a simulated cluster",
            ),
            (
                is_on_server && !settings.faults.is_empty(),
                "fault",
                "faults cannot be injected into a running server",
            ),
            (
                is_on_server && settings.check,
                "check",
                "use `meridian lab check` to check a running server",
            ),
        ];
        if let Some((_, key, problem)) = problems.into_iter().find(|(holds, ..)| *holds) {
            return Err((key, problem.to_owned()));
        }
        if !is_on_server {
            return Ok(settings);
        }
        let Settings {
            name,
            title,
            about,
            warm_up,
            duration,
            repetitions,
            seed,
            records,
            workload,
            ..
        } = settings;
        let (topology, epsilon) = Default::default();
        Ok(Settings {
            name,
            title,
            about,
            topology,
            epsilon,
            warm_up,
            duration,
            repetitions,
            seed,
            records,
            real: true,
            workload,
            ..Settings::default()
        })
    }
}

impl Settings {
    /// Whether the run uses a running server. It then has no topology, and its protocol is unknown.
    #[must_use]
    pub fn is_on_server(&self) -> bool {
        self.topology.is_empty() && self.real
    }
}

/// A short name for a server: the host, port and database of its first node. One that is taken gets a number.
pub(super) fn server_name(url: &str, all: &[String]) -> String {
    let short = |url: &str| match url.split_once("://") {
        Some((_, rest)) => rest
            .split(['?', ','])
            .next()
            .and_then(|it| it.rsplit('@').next())
            .unwrap_or_default()
            .to_owned(),
        None => url.to_owned(),
    };
    match all.iter().take_while(|it| *it != url).filter(|it| short(it) == short(url)).count() {
        0 => short(url),
        earlier => format!("{} ({})", short(url), earlier + 1),
    }
}

#[cfg(test)]
mod tests {
    use crate::experiments::Experiment;

    fn read(lines: &str) -> Result<Experiment, String> {
        Experiment::read("x", &format!("{lines}\n[workload]\nname = 'rows'"))
            .map_err(|it| it.to_string())
    }

    #[test]
    fn servers_sweep_and_the_settings_of_a_simulation_do_not() {
        let both = read("epsilon = ['1ms', '2ms']\nurl = ['postgres://a@h:1/d', 'postgres://b@h:1/d?sslmode=require']").unwrap();
        assert_eq!(
            both.runs.iter().map(|it| it.0.concat()).collect::<Vec<_>>(),
            ["h:1/d", "h:1/d (2)"]
        );
        assert!(
            both.runs[0].1.is_on_server() && both.notes()[0].starts_with("epsilon has no effect")
        );
        assert_eq!(read("url = 'host=h'").unwrap().swept, ["url"]);
    }

    #[test]
    fn mistakes_have_their_line() {
        for lines in [
            "in-place = true",
            "failover = 1",
            "url = 1",
            "check = true\nurl = 'host=h'",
            "epsilom = '1ms'\nurl = 'host=h'",
        ] {
            assert!(read(lines).expect_err(lines).starts_with("x, line 1: "), "{lines}");
        }
        assert!(read("failover = true").unwrap().notes()[0].starts_with("failover has no effect"));
    }
}
