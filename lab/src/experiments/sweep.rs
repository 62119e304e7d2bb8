//! From a file to the settings of its runs.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Deserialize;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::clients::{self, server_name};
use super::concurrency::CLUSTER_KEYS;
use super::limits::{MAX_COMBINATIONS, MAX_RUNS};
use super::preset::{Choice, PRESET_KEYS};
use super::{ClientSettings, ExperimentError, Settings, effects, line_at};

/// An experiment: its runs, and what tells them apart.
#[derive(Clone, Debug, PartialEq)]
pub struct Experiment {
    /// The file.
    pub file: String,
    /// What it says.
    pub text: String,
    /// What is swept over, in the order of the file; `repetition` is last.
    pub swept: Vec<String>,
    /// The runs: what is swept over, as it is written, and all settings.
    pub runs: Vec<(Vec<String>, Settings)>,
    /// The line of each key.
    lines: BTreeMap<String, usize>,
    /// Where the clients of each run connect.
    clients: Vec<ClientSettings>,
    /// The keys of a simulated cluster, in an experiment on running servers.
    ignored: Vec<String>,
}

/// Where a swept value is: its table, if it is in one, and its key.
type Place = (Option<String>, String);

impl Experiment {
    /// Reads an experiment.
    ///
    /// # Errors
    /// [`ExperimentError`] for the first thing that is wrong.
    pub fn read(file: &str, text: &str) -> Result<Self, ExperimentError> {
        let failed = |error| ExperimentError::of_toml(file, text, &error);
        let mut table = DeTable::parse(text).map_err(failed)?;
        let (urls, ignored) = prepare_for_servers(table.get_mut());
        let mut lines = BTreeMap::new();
        let mut lists = Vec::new();
        visit(table.get_ref(), None, &mut |(parent, key), value, span| {
            let at = line_at(text, span.start);
            lines.entry(key.clone()).or_insert(at);
            if let Some(parent) = &parent {
                lines.insert(format!("{parent}.{key}"), at);
            }
            if let DeValue::Array(values) = value
                && sweeps(&key, values)
            {
                lists.push((span.start, (parent, key), values.len()));
            }
        });
        lists.sort_by_key(|(start, ..)| *start);
        let mut experiment = Self {
            file: file.to_owned(),
            text: text.to_owned(),
            swept: lists.iter().map(|(_, (_, key), _)| key.clone()).collect(),
            runs: Vec::new(),
            lines,
            clients: Vec::new(),
            ignored,
        };
        let further_keys = || clients::KEYS.into_iter().chain(CLUSTER_KEYS).chain(PRESET_KEYS);
        if let Some(key) =
            further_keys().find(|it| experiment.lines.contains_key(&format!("workload.{it}")))
        {
            return Err(experiment.error(key, &format!("{key} belongs above [workload]")));
        }
        if let Some((_, (_, key), _)) = lists.iter().find(|(.., values)| *values == 0) {
            return Err(experiment.error(key, "an empty list leaves nothing to run"));
        }
        let count = lists.iter().try_fold(1_usize, |all, (.., values)| all.checked_mul(*values));
        let count = count.filter(|count| *count <= MAX_COMBINATIONS).ok_or_else(|| {
            experiment
                .error("", &format!("the lists have more than {MAX_COMBINATIONS} combinations"))
        })?;
        let mut combinations = Vec::new();
        for run in 0..count {
            let (mut table, mut rest, mut values) = (table.clone(), run, Vec::new());
            // The last list changes with every run.
            for (_, place, of) in lists.iter().rev() {
                let value = choose(table.get_mut(), place, rest % of);
                values.push(if place.1 == "url" { server_name(&value, &urls) } else { value });
                rest /= of;
            }
            values.reverse();
            let keys = || toml::de::Deserializer::from(table.clone());
            let mut clients = ClientSettings::deserialize(keys()).map_err(failed)?;
            let preset = Choice::deserialize(keys()).map_err(failed)?.preset();
            let preset = preset.map_err(|(key, problem)| experiment.error(key, &problem))?;
            clients.protocol = clients.url.is_none().then_some(preset);
            for key in further_keys() {
                table.get_mut().remove(key);
            }
            let settings = Settings::deserialize(toml::de::Deserializer::from(table));
            let mut settings = Settings { protocol: preset.into(), ..settings.map_err(failed)? };
            let load = &mut settings.workload;
            if load.name.is_empty() && (load.setup.is_some() || !load.script.is_empty()) {
                "script".clone_into(&mut load.name);
            }
            if settings.worst_skew_for_pairs && load.name == "pairs" {
                settings.skew.0 = settings.epsilon.0.saturating_mul(2);
            }
            if let Some((key, problem)) = settings.problem() {
                return Err(experiment.error(key, &problem));
            }
            let settings = clients
                .apply(settings)
                .map_err(|(key, problem)| experiment.error(key, &problem))?;
            combinations.push((values, settings, clients));
        }
        let runs: u64 = combinations.iter().map(|(_, settings, _)| settings.repetitions).sum();
        if runs > MAX_RUNS {
            let problem = format!("the experiment has {runs} runs, but the limit is {MAX_RUNS}");
            return Err(experiment.error("repetitions", &problem));
        }
        let repeats = combinations.iter().any(|(_, settings, _)| settings.repetitions > 1);
        for (values, settings, clients) in combinations {
            experiment.repeat(&values, &settings, repeats);
            experiment.clients.resize(experiment.runs.len(), clients);
        }
        if repeats {
            experiment.swept.push("repetition".to_owned());
        }
        Ok(experiment)
    }

    /// Adds a combination's runs; `numbered` says that the repetition is one of the swept values.
    fn repeat(&mut self, values: &[String], settings: &Settings, numbered: bool) {
        for repetition in 0..settings.repetitions {
            let mut values = values.to_vec();
            if numbered {
                values.push((repetition + 1).to_string());
            }
            let seed = settings.seed.wrapping_add(repetition);
            self.runs.push((values, Settings { seed, ..settings.clone() }));
        }
    }

    /// Where the clients of the run with this index connect.
    #[must_use]
    pub fn clients(&self, run: usize) -> ClientSettings {
        self.clients.get(run).cloned().unwrap_or_default()
    }

    /// A warning for each key that has no effect because of the [`ClientSettings`].
    #[must_use]
    pub fn notes(&self) -> Vec<String> {
        let ignored = self
            .ignored
            .iter()
            .map(|key| format!("{key} has no effect: it does not apply to a running server"));
        let runs = self.runs.iter().map(|(_, settings)| settings).zip(&self.clients);
        ignored
            .chain(effects::of_failover(runs.clone()))
            .chain(effects::of_concurrency(runs))
            .collect()
    }

    /// What is wrong with the value of a key, which may be one that the file doesn't have.
    #[must_use]
    pub fn error(&self, key: &str, problem: &str) -> ExperimentError {
        ExperimentError {
            file: self.file.clone(),
            line: self.lines.get(key).copied(),
            problem: problem.to_owned(),
        }
    }

    /// What it is called: as it says, or as its file is.
    #[must_use]
    pub fn name(&self) -> &str {
        let named = self.runs.first().map(|(_, settings)| settings.name.as_str());
        let file = self.file.rsplit('/').next().unwrap_or_default();
        named.filter(|name| !name.is_empty()).unwrap_or_else(|| file.trim_end_matches(".toml"))
    }
}

/// If the file names servers, makes them a sweep, so that every result names its server, and stops the keys of a
/// simulated cluster from sweeping. Returns the servers and those keys.
fn prepare_for_servers(table: &mut DeTable<'_>) -> (Vec<String>, Vec<String>) {
    let Some(url) = table.get_mut("url") else { return Default::default() };
    if !url.get_ref().is_array() {
        *url.get_mut() = DeValue::Array([url.clone()].into_iter().collect());
    }
    let urls =
        url.get_ref().as_array().into_iter().flatten().map(|it| written(it.get_ref())).collect();
    let keys = table.keys().map(|key| key.get_ref().to_string());
    let applies = |key: &str| {
        clients::KEYS.contains(&key) || ClientSettings::SHARED_KEYS.contains(&key) || key == "fault"
    };
    let ignored: Vec<_> = keys.filter(|key| !applies(key)).collect();
    for key in &ignored {
        choose(table, &(None, key.clone()), 0);
    }
    (urls, ignored)
}

/// Whether a list sweeps. Faults, regions, scripts and variables are lists by nature; a list of such
/// lists does sweep, except for faults.
fn sweeps(key: &str, values: &[Spanned<DeValue<'_>>]) -> bool {
    match key {
        "fault" => false,
        "only" | "script" | "define" => values.iter().any(|value| value.get_ref().is_array()),
        _ => true,
    }
}

/// Comes by every value that isn't a table, with the place of its key.
fn visit<'a, 'i>(
    table: &'a DeTable<'i>,
    parent: Option<&str>,
    seen: &mut dyn FnMut(Place, &'a DeValue<'i>, Range<usize>),
) {
    for (key, value) in table {
        let place = (parent.map(str::to_owned), key.get_ref().to_string());
        match value.get_ref() {
            DeValue::Table(inner) => visit(inner, Some(key.get_ref()), seen),
            other => seen(place, other, key.span()),
        }
    }
}

/// Puts one of a list in its place; how it is written.
fn choose(table: &mut DeTable<'_>, (parent, key): &Place, which: usize) -> String {
    let inner = match parent {
        Some(parent) => match table.get_mut(parent.as_str()).map(Spanned::get_mut) {
            Some(DeValue::Table(inner)) => inner,
            _ => return String::new(),
        },
        None => table,
    };
    let Some(value) = inner.get_mut(key.as_str()) else { return String::new() };
    let DeValue::Array(values) = value.get_ref() else { return String::new() };
    let Some(chosen) = values.get(which).cloned() else { return String::new() };
    *value = chosen;
    written(value.get_ref())
}

/// A swept value as results show it.
fn written(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(whether) => whether.to_string(),
        DeValue::Array(items) => {
            items.iter().map(|item| written(item.get_ref())).collect::<Vec<_>>().join(", ")
        }
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::experiments::Protocol;
    use crate::experiments::Span;

    const TEXT: &str = r#"
name = "waits"
topology = "us-eu-3"
epsilon = ["0ms", "40ms"]
protocol = ["commit_wait", "two_phase"]
repetitions = 2

[workload]
name = "rows"
clients = [1, 8]
"#;

    #[test]
    fn a_list_sweeps() {
        let experiment = Experiment::read("waits.toml", TEXT).expect("valid");
        assert_eq!(experiment.swept, ["epsilon", "protocol", "clients", "repetition"]);
        assert_eq!(experiment.runs.len(), 16);
        let (values, settings) = &experiment.runs[3];
        assert_eq!(values, &["0ms", "commit_wait", "8", "2"]);
        assert_eq!((settings.workload.clients, settings.seed), (Some(8), 2));
        let (values, settings) = &experiment.runs[12];
        assert_eq!(values, &["40ms", "two_phase", "1", "1"]);
        assert_eq!(settings.protocol, Protocol::TwoPhase);
        assert_eq!(settings.epsilon, Span(Duration::from_millis(40)));
        assert_eq!(experiment.name(), "waits");
    }

    fn with(line: &str) -> Result<Experiment, String> {
        let text = format!("{line}\n[workload]\nname = \"rows\"");
        Experiment::read("x.toml", &text).map_err(|error| error.to_string())
    }

    #[test]
    fn only_is_one_list_of_regions_unless_it_is_a_list_of_lists() {
        for line in [r#"only = "a, b c""#, r#"only = ["a", "b c"]"#] {
            let experiment = with(line).expect("valid");
            assert_eq!(experiment.runs.len(), 1);
            assert_eq!(experiment.runs[0].1.only, ["a", "b c"]);
        }
        let swept = with(r#"only = [["a", "b"], ["c"]]"#).expect("valid");
        assert_eq!(swept.runs[0].0, ["a, b"]);
        assert_eq!(swept.runs[1].1.only, ["c"]);
        assert_ne!(swept.runs[0].1.data(), swept.runs[1].1.data());
    }

    #[test]
    fn every_run_has_a_value_for_every_swept_key() {
        let experiment = with("repetitions = [1, 2]").expect("valid");
        let values: Vec<_> = experiment.runs.iter().map(|(values, _)| values.join(" ")).collect();
        assert_eq!(values, ["1 1", "2 1", "2 2"]);
    }

    #[test]
    fn scripts_are_a_mix_and_rates_sweep() {
        let read = |lines: &str| Experiment::read("x.toml", &format!("[workload]\n{lines}"));
        let mix = read("script = [\"a@2\", \"b\"]\nrate = [60, 0.5]").expect("valid");
        assert_eq!(mix.swept, ["rate"]);
        let load = &mix.runs[1].1.workload;
        assert_eq!((load.name.as_str(), load.script.len(), load.rate), ("script", 2, Some(0.5)));
        assert_eq!(mix.runs[0].1.data(), mix.runs[1].1.data());
        assert_eq!(read("script = [[\"a\"], [\"b\"]]").expect("valid").swept, ["script"]);
        for (lines, expected) in [
            ("setup = \"s.sql\"", "line 2: the workload needs at least one script"),
            ("script = \"a\"\nrate = 0", "line 3: rate must be above 0 and at most 1000000"),
            ("script = \"a\"\nrate = nan", "line 3: rate must be above 0 and at most 1000000"),
            (
                "script = \"a\"\nrate = 1\nthink = \"1s\"",
                "line 4: think cannot be combined with a rate",
            ),
            ("name = \"pairs\"\nrate = 1", "line 3: the workload pairs has no rate"),
            ("name = \"rows\"\nscript = \"a\"", "line 3: the workload rows has no script"),
        ] {
            assert_eq!(read(lines).expect_err(lines).to_string(), format!("x.toml, {expected}"));
        }
    }

    #[test]
    fn absurd_sizes_are_refused() {
        for (line, expected) in [
            ("repetitions = 4000000000", "repetitions is 4000000000, but the limit is 100000"),
            (
                "repetitions = [60000, 60000]",
                "the experiment has 120000 runs, but the limit is 100000",
            ),
            ("loss = 1", "loss is a share, from 0 to 0.2"),
            ("jitter = \"1s\"", "jitter is 1s, but the limit is 100ms"),
            ("nodes = 1001", "nodes is 1001, but the limit is 1000"),
            ("duration = \"8days\"", "duration is 8days, but the limit is 7days"),
        ] {
            assert_eq!(with(line).expect_err(line), format!("x.toml, line 1: {expected}"));
        }
    }

    #[test]
    fn mistakes_are_told_with_their_line() {
        let wrong = |from: &str, to: &str| {
            let text = TEXT.replacen(from, to, 1);
            Experiment::read("x.toml", &text).expect_err("refused").to_string()
        };
        let error = wrong("topology", "topologie");
        assert!(
            error.starts_with("x.toml, line 3: unknown field `topologie`, expected"),
            "{error}"
        );
        let error = wrong("two_phase", "three_phase");
        assert!(error.starts_with("x.toml, line 5: unknown variant `three_phase`"), "{error}");
        let error = wrong("40ms", "40");
        assert!(error.starts_with("x.toml, line 4: \"40\": "), "{error}");
        assert_eq!(
            wrong("clients = [1, 8]", "warehouses = 3"),
            "x.toml, line 10: the workload rows has no warehouses"
        );
        assert_eq!(
            wrong("repetitions = 2", "duration = \"0s\""),
            "x.toml, line 6: duration must be greater than zero"
        );
        assert_eq!(wrong("[1, 8]", "[]"), "x.toml, line 10: an empty list leaves nothing to run");
        let error = wrong("name = \"rows\"", "name = \"row\"");
        assert_eq!(
            error,
            "x.toml, line 9: there is no workload \"row\"; there are rows, pairs, tpcc, tpcb, ycsb, smallbank, micro, anomalies"
        );
        let error = wrong("name = \"waits\"", "name = \"waits");
        assert!(error.starts_with("x.toml, line 2: "), "{error}");
    }
}
