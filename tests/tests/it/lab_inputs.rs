//! The lab with users' own files: where they are found, and what becomes of the names in them.

use std::fs;
use std::path::Path;

use meridian_tests::support::{run_in, workspace};

/// Asymmetric, with a gap and with names that mean something in HTML, CSV, SQL or the lab.
const TOPOLOGY: &str = "\
Measured last week
from/to;<b>O'Hare</b>;=1+1;all;leader;unused
<b>O'Hare</b>;-;10,5 ms;20;40;
=1+1;11,5;-;30;50;
all;20;30;-;60;
";

const EXPERIMENT: &str = r#"
topology = "maps/latency.csv"
only = "<b>O'Hare</b>, =1+1, ALL, leader"
leader = ["<b>O'Hare</b>", "=1+1"]
epsilon = ["1ms", "20ms"]
service = "free"
check=false
warm-up = "0s"
duration = "500ms"

[workload]
name = "rows"
"#;

async fn succeeds(folder: &Path, args: &[&str]) -> String {
    let (code, out, errors) = run_in(folder, args).await;
    assert_eq!(code, Some(0), "{out}{errors}");
    out
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).expect("it was written")
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn names_stay_text_and_results_can_be_repeated_anywhere() {
    let home = tempfile::tempdir().expect("a folder");
    let home = home.path();
    for (folder, text) in [("study/maps", TOPOLOGY), ("maps", "not this one")] {
        fs::create_dir_all(home.join(folder)).expect("created");
        fs::write(home.join(folder).join("latency.csv"), text).expect("written");
    }
    let utf16 = format!("\u{feff}{}", EXPERIMENT.replace('\n', "\r\n"));
    let utf16: Vec<u8> = utf16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(home.join("study/x.toml"), utf16).expect("written");
    succeeds(home, &["lab", "run", "study/x.toml", "--records", "--out", "first"]).await;

    let results = read(home.join("first/results.csv"));
    let regions: Vec<&str> = results.lines().filter_map(|row| row.split(',').nth(4)).collect();
    assert_eq!(regions[1..6], ["(all)", "<b>O'Hare</b>", "'=1+1", "all", "leader"]);
    let median = results.lines().nth(2).and_then(|row| row.split(',').nth(8));
    assert!(median.is_some_and(|median| median.starts_with("11.0")), "{results}");
    for file in ["results.csv", "runs/0001.csv"] {
        assert!(!read(home.join("first").join(file)).contains(",=1"), "{file}");
    }
    for file in ["report.html", "median-latency-latency.svg"] {
        let text = read(home.join("first").join(file));
        assert!(text.contains("&lt;b&gt;O") && !text.contains("<b>"), "{file}");
    }

    fs::remove_dir_all(home.join("study")).expect("removed");
    succeeds(home, &["lab", "run", "first/experiment.toml", "--out", "second"]).await;
    assert_eq!(read(home.join("second/results.csv")), results);
}

#[tokio::test]
async fn a_region_called_leader_is_that_region() {
    let home = tempfile::tempdir().expect("a folder");
    fs::write(home.path().join("map.csv"), TOPOLOGY).expect("written");
    let options = "lab compare --topology map.csv --workload rows --participants 2 --epsilon 1ms \
                   --protocol two_phase --duration 1s --from leader --out out --only";
    let mut options: Vec<&str> = options.split_whitespace().collect();
    options.push("<b>O'Hare</b>,=1+1,leader");
    succeeds(home.path(), &options).await;
    let results = read(home.path().join("out/results.csv"));
    assert!(results.lines().nth(1).is_some_and(|row| row.contains(",leader,")), "{results}");

    for (only, expected) in [
        (
            "all,leader,unused",
            "map.csv, line 5: there is no round trip between \"all\" and \"unused\"",
        ),
        ("all,leeder", "--only: there is no region \"leeder\"; did you mean \"leader\"?"),
    ] {
        options.pop();
        options.push(only);
        let (code, _, errors) = run_in(home.path(), &options).await;
        assert!(code == Some(1) && errors.contains(expected), "{errors}");
    }
}

#[tokio::test]
async fn region_names_are_quoted_in_sql() {
    let home = tempfile::tempdir().expect("a folder");
    let map = "src,dst,rtt\nO'Hare,a\\b,10\nO'Hare,\"x\"\");--\",10\na\\b,\"x\"\");--\",10\n";
    fs::write(home.path().join("map.csv"), map).expect("written");
    let options = ["lab", "trace", "--topology", "map.csv", "--participants", "3"];
    let steps = succeeds(home.path(), &options).await;
    for name in ["n2 (a\\b): a participant", "n3 (x\");--): a participant"] {
        assert!(steps.contains(name), "{steps}");
    }
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn shipped_experiments_run_in_any_folder() {
    let home = tempfile::tempdir().expect("a folder");
    let list = succeeds(home.path(), &["lab", "list"]).await;
    assert!(list.contains("causal-reverse") && list.contains("by clock skew"), "{list}");
    succeeds(home.path(), &["lab", "run", "sawtooth", "--out", "out"]).await;
    assert!(read(home.path().join("out/report.html")).contains("a loss of time masters"));
    let (code, _, errors) = run_in(home.path(), &["lab", "run", "sawtoth"]).await;
    assert!(code == Some(1) && errors.contains("meridian lab list"), "{errors}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn an_experiment_reads_the_output_of_a_calibration() {
    let home = tempfile::tempdir().expect("a folder");
    let times = succeeds(home.path(), &["lab", "calibrate", "--duration", "100ms"]).await;
    assert_eq!(times.matches("idle-sync = ").count(), 2, "{times}");
    fs::write(home.path().join("times.toml"), times).expect("written");
    let experiment = "service-times = 'times.toml'\nduration = '1s'\n[workload]\nname = 'rows'\n";
    fs::write(home.path().join("own.toml"), experiment).expect("written");
    succeeds(home.path(), &["lab", "run", "own.toml", "--out", "out"]).await;
}

#[tokio::test]
async fn an_epsilon_above_the_limit_is_refused_everywhere() {
    let home = tempfile::tempdir().expect("a folder");
    for command in [&["demo"][..], &["lab", "compare"], &["lab", "trace"]] {
        let (code, _, errors) =
            run_in(home.path(), &[command, &["--epsilon", "11s"]].concat()).await;
        assert!(code != Some(0) && errors.contains("is 11s, but the limit is 10s"), "{errors}");
    }
}

#[tokio::test]
async fn a_commit_wait_longer_than_the_duration_is_still_measured() {
    let home = tempfile::tempdir().expect("a folder");
    let options = "lab compare --workload rows --epsilon 2s --protocol commit_wait,two_phase \
                   --duration 1s --from leader --out out";
    succeeds(home.path(), &options.split_whitespace().collect::<Vec<_>>()).await;
    let results = read(home.path().join("out/results.csv"));
    let medians = results.lines().skip(1).filter_map(|row| row.split(',').nth(7)?.parse().ok());
    let medians: Vec<f64> = medians.collect();
    assert!((4_000.0..4_005.0).contains(&medians[0]), "{results}");
    assert!((64.0..67.0).contains(&medians[1]), "{results}");
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn the_script_example_of_the_readme_runs() {
    let readme = read(workspace().join("README.md"));
    let command = readme.lines().find(|line| line.contains(" --script ")).expect("an example");
    let home = tempfile::tempdir().expect("a folder");
    let out = home.path().join("out");
    let mut args: Vec<&str> = command.split_whitespace().skip(1).collect();
    args.extend(["--epsilon", "4ms", "--duration", "500ms", "--warm-up", "0s"]);
    args.extend(["--out", out.to_str().expect("UTF-8")]);
    succeeds(&workspace(), &args).await;
    let results = read(out.join("results.csv"));
    assert!(results.contains(",pay,"), "{results}");
}

const BRIEFLY: &str =
    "lab compare --epsilon 1ms --protocol commit_wait --warm-up 1s --duration 200ms";

pub(crate) fn folder_with(files: &[(&str, &str)]) -> tempfile::TempDir {
    let home = tempfile::tempdir().expect("a folder");
    fs::create_dir(home.path().join("sql")).expect("a folder");
    for (name, text) in files {
        fs::write(home.path().join(name), text).expect("a file");
    }
    home
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn setup_files_place_their_tables_and_are_kept_with_the_results() {
    let home = folder_with(&[
        ("map", "a b 5\na c 50\na d 60\nb c 55\nb d 45\nc d 5\n"),
        (
            "sql/schema.sql",
            "CREATE TABLE t (k int PRIMARY KEY);\nCREATE TABLE u (k int) WITH (leader_region = 'd', regions = '{a,b,d}');",
        ),
        ("sql/main.sql", "\\ir schema.sql\n\\copy t from rows.csv csv"),
        ("sql/rows.csv", "1\n"),
        ("sql/place.sql", "SELECT meridian.place('t', leader_region => 'd');"),
        ("read", "SELECT k FROM t \\gset"),
    ]);
    let command = format!(
        "{BRIEFLY} --topology map --setup sql/main.sql --setup sql/place.sql --script read --from a --out first"
    );
    let first = succeeds(home.path(), &command.split(' ').collect::<Vec<_>>()).await;
    let report = read(home.path().join("first/report.html"));
    for line in [
        "1 tablet: leader in d; voters in b, c, d",
        "1 tablet: leader in d; voters in a, b, d",
        "a, b, c, d: ε = 1ms",
    ] {
        assert!(
            report.contains(line),
            "{line}: {}",
            report.split("<dl").last().unwrap_or_default()
        );
    }
    fs::remove_dir_all(home.path().join("sql")).expect("removed");
    assert_eq!(succeeds(home.path(), &["lab", "run", "first/experiment.toml"]).await, first);
}

#[tokio::test]
async fn a_setup_that_cannot_take_effect_is_reported() {
    for (setup, cause) in [
        ("SELECT meridian.set_clock(1, epsilon => '9ms')", "set_clock in a setup file"),
        ("SELECT meridian.set_latency('us-east', 'us-west', rtt => '9ms')", "set_latency"),
        ("\\i setup", "--setup: setup:1: files include each other"),
        ("\\set AUTOCOMMIT off", "AUTOCOMMIT"),
    ] {
        let home = folder_with(&[("setup", setup), ("read", "SELECT 1;\n\\sleep 50 ms")]);
        let command = format!("{BRIEFLY} --setup setup --script read");
        let (code, _, errors) = run_in(home.path(), &command.split(' ').collect::<Vec<_>>()).await;
        assert!(
            errors.contains(cause) && (code == Some(0)) == setup.starts_with("SELECT"),
            "{errors}"
        );
    }
}
