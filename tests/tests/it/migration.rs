//! Data folders of released formats open whole, also after a crash during their migration.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use bytes::Bytes;
use meridian_storage::{DiskFaults, KeyRange, LogMeta, SimulatedDisk, Storage, StorageOptions};
use meridian_tests::support::{Server, has_psql, workspace};
use meridian_truetime::{CostModel, Env, World};
use tempfile::TempDir;

const FOLDERS: [&str; 4] =
    ["commit_wait-stopped", "commit_wait-killed", "calvin-stopped", "calvin-killed"];

/// The data folders that a release has written.
#[derive(Clone, Copy)]
struct Format {
    number: u32,
    extension: &'static str,
}

const FORMAT_7: Format = Format { number: 7, extension: "tar.gz" };
const FORMAT_8: Format = Format { number: 8, extension: "tar.xz" };

fn fixture(format: Format, name: &str) -> std::path::PathBuf {
    workspace().join(format!("tests/data/format-{}/{name}", format.number))
}

/// A temporary folder with the named one in it, as `data`.
fn unpack(format: Format, name: &str) -> TempDir {
    let folder = TempDir::new().expect("a temporary folder");
    let mut tar = Command::new("tar");
    let archive = fixture(format, &format!("{name}.{}", format.extension));
    tar.arg("-xf").arg(archive).arg("-C").arg(folder.path());
    assert!(tar.status().expect("tar runs").success());
    folder
}

#[tokio::test]
async fn format_7_folders_open_whole() {
    check_folders(FORMAT_7, 3).await;
}

#[tokio::test]
async fn format_8_folders_open_whole() {
    check_folders(FORMAT_8, 0).await;
}

/// Starts the demo on each folder of a format, and compares its data with what the release stored.
async fn check_folders(format: Format, migrated_nodes: usize) {
    if !has_psql() {
        return;
    }
    for name in FOLDERS {
        let (protocol, _) = name.split_once('-').expect("protocol-ending");
        let options = ["--topology", "local", "--protocol", protocol];
        let server = Server::start_from(unpack(format, name), &options).await;
        let migration = format!("from format {} to 8", format.number);
        assert_eq!(server.stderr().matches(&migration).count(), migrated_nodes, "{name}");
        let check = format!("psql -XAt -v VERBOSITY=sqlstate -h 127.0.0.1 -p {} 2>&1", server.port);
        let script = fs::File::open(fixture(format, "check.sql")).expect("it is there");
        let mut shell = Command::new("sh");
        shell.args(["-c", &check]).env("PGTZ", "UTC").env("PGDATABASE", "meridian").stdin(script);
        let output = shell.output().expect("psql runs").stdout;
        let expected = fs::read_to_string(fixture(format, "check.out")).expect("it is there");
        assert_eq!(String::from_utf8_lossy(&output), expected, "{name}");
    }
}

/// Every row, record, log entry and vote on a disk.
fn contents(env: &Env, disk: &SimulatedDisk) -> Vec<Bytes> {
    let storage = Storage::open(Arc::clone(env), Arc::new(disk.clone()), StorageOptions::default());
    let Storage { logs, data } = storage.expect("it opens");
    let (view, mut all) = (data.snapshot().expect("readable"), Vec::new());
    for version in view.versions(&KeyRange::all()).expect("readable") {
        let (key, at, value) = version.expect("readable");
        all.extend([key, at.to_string().into(), value.unwrap_or_default()].map(Bytes::from));
    }
    for record in view.records(&[]).expect("readable") {
        all.extend(<[_; 2]>::from(record.expect("readable")).map(Bytes::from));
    }
    for group in logs.groups() {
        all.extend(logs.meta(group, LogMeta::Vote));
        all.extend(logs.entries(group, 0..u64::MAX).expect("readable").into_iter().map(|it| it.1));
    }
    all
}

fn over(folder: &Path) -> SimulatedDisk {
    SimulatedDisk::over(&folder.join("data/node1")).expect("it is there")
}

#[test]
fn a_migration_survives_a_power_loss_at_every_sync() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let env: Env = world.node(1);
        for name in FOLDERS {
            let folder = unpack(FORMAT_7, name);
            let expected = contents(&env, &over(folder.path()));
            assert!(expected.iter().map(Bytes::len).sum::<usize>() > 20_000, "{name}");
            let mut syncs = 0;
            loop {
                let disk = over(folder.path());
                disk.fail_after_syncs(syncs);
                let is_done = Storage::migrate(&disk, |_| {}).is_ok();
                disk.crash(syncs);
                disk.set_faults(DiskFaults::default());
                assert!(contents(&env, &disk) == expected, "{name}, after {syncs} syncs");
                if is_done {
                    break;
                }
                syncs += 1;
            }
            assert!(syncs >= 8, "{name}: {syncs}");
        }
    });
}

#[test]
fn a_migration_without_space_or_with_damage_leaves_the_old_format() {
    let folder = unpack(FORMAT_7, FOLDERS[0]);
    let full = over(folder.path());
    full.set_faults(DiskFaults { capacity: Some(full.used() + 600_000), ..DiskFaults::default() });
    let damaged = over(folder.path());
    damaged.damage("data.redb", |bytes| {
        let found = |at: &usize| bytes[*at..].starts_with(b"one row a sale");
        let places: Vec<usize> = (0..bytes.len()).filter(found).collect();
        places.into_iter().for_each(|at| bytes[at] ^= 1);
    });
    for (disk, cause) in [(full, "no space"), (damaged, "damaged")] {
        let error = Storage::migrate(&disk, |_| {}).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
        disk.damage("format", |text| assert!(text.starts_with(b"meridian storage 7 complete")));
    }
}
