//! The text that the demo prints when it is ready.

use std::fmt::Write as _;
use std::time::Duration;

use comfy_table::Table;
use meridian_server_node::options::DataPlace;
use meridian_txn::Protocol;

use super::config::DemoConfig;
use crate::table::{right_align, table};

/// The nodes and how to reach them, the round trips between their regions, the clocks and the data.
#[must_use]
pub fn banner(config: &DemoConfig) -> String {
    banner_with_console(config, config.protocol.into(), None)
}

pub(super) fn banner_with_console(
    config: &DemoConfig,
    protocol: Protocol,
    url: Option<&str>,
) -> String {
    let console = url.map_or_default(|url| format!("Web console        {url}\n"));
    let mut text = format!("Meridian {} is running.\n\n", env!("CARGO_PKG_VERSION"));
    text.push_str(&nodes(config).trim_fmt());
    let _ = write!(text, "\n\nRound trips, {}", config.topology.name());
    if config.topology.longest_round_trip().is_zero() {
        text.push_str(": none added\n");
    } else {
        let _ = write!(text, " (milliseconds)\n{}\n", round_trips(config).trim_fmt());
    }
    let (regions, nodes) = (config.topology.regions().len(), config.nodes.len());
    if regions > nodes {
        let _ =
            writeln!(text, "Only the first {nodes} of {regions} regions have a node; see --only.");
    }
    let _ = write!(
        text,
        "\nProtocol           {}\nClock uncertainty  {}\nData               {}\n\
         {console}\nPress Ctrl-C to stop.",
        protocol.name(),
        humantime::format_duration(config.epsilon),
        data(&config.data),
    );
    text
}

fn nodes(config: &DemoConfig) -> Table {
    let mut table = table();
    table.set_header(["node", "region", "connect with"]);
    for node in &config.nodes {
        table.add_row([
            node.number.to_string(),
            config.region_name(node).to_owned(),
            format!("psql -h 127.0.0.1 -p {}", node.port),
        ]);
    }
    right_align(&mut table, 0..1);
    table
}

fn round_trips(config: &DemoConfig) -> Table {
    let mut table = table();
    // Nodes fill the regions in order; a published file may have dozens more.
    let regions = config.topology.regions();
    let regions = &regions[..regions.len().min(config.nodes.len())];
    table.set_header([&[String::new()], regions].concat());
    for (from, name) in regions.iter().enumerate() {
        let times = (0..regions.len()).map(|to| millis(config.topology.round_trip(from, to)));
        table.add_row(std::iter::once(name.clone()).chain(times));
    }
    right_align(&mut table, 1..regions.len() + 1);
    table
}

fn millis(time: Duration) -> String {
    let text = format!("{:.3}", time.as_secs_f64() * 1e3);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn data(place: &DataPlace) -> String {
    match place {
        DataPlace::Memory => "in memory, discarded on exit".to_owned(),
        DataPlace::Over(folder) => format!("in memory, over {}", folder.display()),
        DataPlace::Folder(folder) => folder.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

    fn shown(args: &[&str]) -> String {
        let cli = Cli::try_parse_from([&["meridian"], args].concat()).expect("parses");
        banner(&DemoConfig::from_args(cli.into_demo().expect("a demo")).expect("valid"))
    }

    #[test]
    fn everything_that_a_newcomer_needs_is_there() {
        let text = shown(&["--epsilon", "4ms"]);
        for part in ["us-west", "psql -h 127.0.0.1 -p 5435", "146", "0.1", "4ms", "meridian-data"] {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
    }

    #[test]
    fn a_topology_without_latency_shows_no_matrix() {
        let text = shown(&["--topology", "local", "--ephemeral", "--epsilon", "0ms"]);
        assert!(text.contains("none added") && text.contains("in memory"), "{text}");
        assert!(text.contains("Clock uncertainty  0s"), "{text}");
    }
}
