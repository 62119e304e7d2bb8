use meridian_truetime::{CostModel, Timestamp, World};

use super::*;
use crate::disk::{DiskFaults, FolderDisk, SimulatedDisk};
use crate::pages;
use crate::writer::completion;

const G: TabletId = TabletId::new(1);

fn open_on(env: &Env, disk: &SimulatedDisk) -> Result<Storage, StorageError> {
    Storage::open(Env::clone(env), Arc::new(disk.clone()), StorageOptions::default())
}

fn in_virtual_time<T: Future>(scenario: impl FnOnce(Env, SimulatedDisk) -> T) -> T::Output {
    World::run_virtual(1, CostModel::default(), |world| {
        scenario(world.node(1), SimulatedDisk::new())
    })
}

/// Writes a vote and a row, durably.
async fn use_it(storage: &Storage) {
    let (done, vote) = completion();
    storage.logs.put_meta(G, LogMeta::Vote, "v".into(), done);
    vote.await.expect("no fault");
    let mut batch = WriteBatch::new();
    batch.put(*b"k", Timestamp::from_nanos(1), Some(b"v".to_vec()));
    storage.data.commit(batch).expect("no fault");
    let (done, flushed) = completion();
    storage.data.flush(done);
    flushed.await.expect("no fault");
}

fn assert_used(storage: &Storage) {
    assert_eq!(storage.logs.meta(G, LogMeta::Vote).as_deref(), Some(&b"v"[..]));
    let row = storage.data.snapshot().expect("readable").get(b"k", Timestamp::MAX);
    assert!(row.expect("readable").is_some());
}

#[test]
fn a_folder_of_another_version_is_refused_and_left_alone() {
    in_virtual_time(|env, disk| async move {
        use_it(&open_on(&env, &disk).expect("new")).await;
        disk.crash(0);
        let present = format!("storage {FORMAT_VERSION} ");
        disk.damage("format", |bytes| {
            let text = String::from_utf8_lossy(bytes).replace(&present, "storage 6 ");
            *bytes = text.into_bytes();
        });
        let error = open_on(&env, &disk).expect_err("another version");
        assert!(matches!(&error, StorageError::OtherFormat { found, .. } if found == "6"));
        assert!(error.to_string().contains("format 6") && error.hint().is_some(), "{error}");
        disk.damage("format", |bytes| {
            let text = String::from_utf8_lossy(bytes).replace("storage 6 ", &present);
            *bytes = text.into_bytes();
        });
        assert_used(&open_on(&env, &disk).expect("untouched"));
    });
}

#[test]
fn somebody_elses_folder_is_refused() {
    in_virtual_time(|env, disk| async move {
        disk.damage("log.redb", |bytes| *bytes = b"not ours".to_vec());
        let error = open_on(&env, &disk).expect_err("no format file");
        assert!(matches!(error, StorageError::NotOurs { .. }), "{error}");
        disk.damage("format", |bytes| *bytes = b"#!/bin/sh".to_vec());
        let error = open_on(&env, &disk).expect_err("another format file");
        assert!(matches!(error, StorageError::NotOurs { .. }), "{error}");
    });
}

#[test]
fn a_disk_in_use_is_refused() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        let error = open_on(&env, &disk).expect_err("taken");
        assert!(matches!(error, StorageError::InUse { .. }), "{error}");
        assert!(error.hint().is_some());
        disk.crash(0);
        open_on(&env, &disk).expect("its owner is dead");
        drop(storage);
    });
}

#[test]
fn a_real_folder_opens_again_as_soon_as_it_is_dropped() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let home = tempfile::tempdir().expect("a folder");
    runtime.expect("a runtime").block_on(async {
        let env: Env = World::real(1).node(1);
        let open = || {
            let disk = FolderDisk::open(home.path())?;
            Storage::open(Env::clone(&env), Arc::new(disk), StorageOptions::default())
        };
        let storage = open().expect("new");
        use_it(&storage).await;
        assert!(matches!(open(), Err(StorageError::InUse { .. })));
        drop(storage);
        assert_used(&open().expect("free again"));
    });
}

/// Whatever is wrong with the files, opening them gives an error or a storage, never a panic.
#[test]
fn damaged_files_are_refused_without_a_panic() {
    for file in ["log.redb", "data.redb"] {
        for damage in 0..60_usize {
            in_virtual_time(|env, disk| async move {
                use_it(&open_on(&env, &disk).expect("new")).await;
                // The owner is gone without closing, so that the files are checked when opened.
                disk.crash(0);
                disk.damage(file, |bytes| {
                    let at = damage * 97 % 8_192;
                    match damage % 4 {
                        0 => bytes.truncate(damage * 1_000),
                        1 => bytes[at] ^= 0x55,
                        2 => bytes[at..at + 64].fill(0xff),
                        _ => bytes[at..].fill(0),
                    }
                });
                if let Err(error) = open_on(&env, &disk) {
                    let is_clear = matches!(
                        &error,
                        StorageError::Damaged { file: f, .. } | StorageError::Io { file: f, .. }
                            if f == file
                    );
                    assert!(is_clear, "{damage}: {error}");
                }
            });
        }
    }
}

#[test]
fn a_missing_file_is_noticed() {
    in_virtual_time(|env, disk| async move {
        use_it(&open_on(&env, &disk).expect("new")).await;
        disk.crash(0);
        disk.damage("data.redb", Vec::clear);
        let error = open_on(&env, &disk).expect_err("missing");
        assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
    });
}

/// The power may fail at any moment of the first start, too.
#[test]
#[ignore = "long: .ci/full runs it"]
fn a_first_start_can_be_interrupted_anywhere() {
    for changes_left in 0..80 {
        for seed in 0..8 {
            in_virtual_time(|env, disk| async move {
                let faults = DiskFaults::default();
                disk.set_faults(DiskFaults { changes_left: Some(changes_left), ..faults });
                let _ = open_on(&env, &disk);
                disk.crash(seed);
                disk.set_faults(faults);
                let storage = open_on(&env, &disk);
                let storage = storage.unwrap_or_else(|e| panic!("{changes_left}/{seed}: {e}"));
                use_it(&storage).await;
                disk.crash(seed);
                assert_used(&open_on(&env, &disk).expect("in use"));
            });
        }
    }
}

/// redb's issue 620 is a panic on opening a file whose disk had been full.
#[test]
fn a_disk_that_was_full_opens_again() {
    for seed in 0..20 {
        in_virtual_time(|env, disk| async move {
            let storage = open_on(&env, &disk).expect("new");
            use_it(&storage).await;
            let spare = disk.used() + seed * 10_000;
            disk.set_faults(DiskFaults { capacity: Some(spare), ..DiskFaults::default() });
            let mut failure = None;
            for index in 1..200 {
                let (done, durable) = completion();
                storage.logs.append(G, vec![(index, vec![7; 50_000].into())], done);
                if let Err(error) = durable.await {
                    failure = Some(error);
                    break;
                }
            }
            assert!(matches!(failure, Some(StorageError::Full { .. })), "{failure:?}");
            disk.crash(seed);
            // Still full: an error will do, a panic won't.
            if let Ok(storage) = open_on(&env, &disk) {
                assert_used(&storage);
            }
            disk.crash(seed);
            disk.set_faults(DiskFaults::default());
            assert_used(&open_on(&env, &disk).expect("there is space again"));
        });
    }
}

const ROWS: u8 = 60;

fn value_of(key: u8) -> Vec<u8> {
    format!("value of {key:03} ").repeat(20).into_bytes()
}

/// Writes rows and as many log entries, durably.
async fn fill(storage: &Storage) {
    use_it(storage).await;
    let mut batch = WriteBatch::new();
    for key in 0..ROWS {
        batch.put([key], Timestamp::from_nanos(1), Some(value_of(key)));
    }
    storage.data.commit(batch).expect("no fault");
    let (done, flushed) = completion();
    storage.data.flush(done);
    flushed.await.expect("no fault");
    let (done, appended) = completion();
    storage.logs.append(G, (0..ROWS).map(|n| (n.into(), value_of(n).into())).collect(), done);
    appended.await.expect("no fault");
    // A vote moves the journal's entries into the log file.
    use_it(storage).await;
}

/// Fails the test if anything differs from what [`fill`] wrote.
fn read_all(storage: &Storage) -> Result<(), StorageError> {
    assert_eq!(storage.logs.meta(G, LogMeta::Vote).as_deref(), Some(&b"v"[..]));
    let expected: Vec<Vec<u8>> = (0..ROWS).map(value_of).collect();
    let entries = storage.logs.entries(G, 0..u64::MAX)?;
    assert!(entries.iter().map(|(_, entry)| &entry[..]).eq(&expected), "the log has changed");
    let rows = storage.data.snapshot()?.versions(&KeyRange::new([], Some(vec![ROWS])))?;
    let rows: Vec<_> = rows.map(|row| Ok(row?.2)).collect::<Result<_, StorageError>>()?;
    assert!(rows.into_iter().flatten().eq(expected), "the rows have changed");
    Ok(())
}

/// A copy of a disk as a killed process leaves it: with everything that it has written.
fn copy_of(disk: &SimulatedDisk) -> SimulatedDisk {
    let copy = SimulatedDisk::new();
    for name in ["format", LOG_FILE, DATA_FILE, "log.journal"] {
        disk.damage(name, |bytes| copy.damage(name, |new| new.clone_from(bytes)));
    }
    copy
}

/// Includes the pages of the log's last commit, which redb alone would silently roll back.
#[test]
fn a_flipped_bit_in_any_page_is_reported_or_harmless() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        fill(&storage).await;
        for file in FILES {
            let mut used = Vec::new();
            disk.damage(file, |bytes| {
                let pages = bytes.chunks(4_096).enumerate();
                used.extend(pages.filter(|(_, page)| page.iter().any(|b| *b != 0)).map(|it| it.0));
            });
            let mut reported = 0;
            for (page, byte) in used.iter().flat_map(|page| [(page, 2), (page, 300)]) {
                let copy = copy_of(&disk);
                copy.damage(file, |bytes| bytes[page * 4_096 + byte] ^= 1);
                if let Err(error) = open_on(&env, &copy).and_then(|storage| read_all(&storage)) {
                    assert!(error.is_damage(), "{file}, page {page}: {error}");
                    reported += 1;
                }
            }
            assert!(reported >= 10, "{file}: {reported}");
        }
    });
}

/// redb trusts a two-phase commit, and would panic on a page that is presented as empty.
#[test]
#[ignore = "long: .ci/full runs it"]
fn damage_after_a_power_loss_is_reported_as_a_wrong_checksum() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        fill(&storage).await;
        let (mut pages, mut reported) = (0, 0);
        disk.damage(DATA_FILE, |bytes| pages = bytes.len() / 4_096);
        for page in 2..pages {
            let copy = copy_of(&disk);
            copy.damage(DATA_FILE, |bytes| {
                let unsealed = pages::header_sector(&bytes[..pages::HEADER], false);
                bytes[..unsealed.len()].copy_from_slice(&unsealed);
                bytes[page * 4_096] ^= 1;
            });
            if let Err(error) = open_on(&env, &copy).and_then(|storage| read_all(&storage)) {
                assert!(error.to_string().contains("wrong checksum"), "page {page}: {error}");
                reported += 1;
            }
        }
        assert!(reported >= 10, "{reported}");
    });
}

#[test]
fn a_damaged_page_fails_only_the_reads_that_need_it() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        fill(&storage).await;
        let copy = copy_of(&disk);
        copy.damage(DATA_FILE, |bytes| {
            let at = bytes.windows(12).position(|text| text == b"value of 007");
            bytes[at.expect("the value is stored as it is")] ^= 0x20;
        });
        let storage = open_on(&env, &copy).expect("the page is not read yet");
        let get = |key| storage.data.snapshot()?.get(&[key], Timestamp::MAX);
        for _ in 0..2 {
            assert!(matches!(get(7), Err(StorageError::Damaged { .. })));
            assert_eq!(get(50).expect("intact").and_then(|row| row.value), Some(value_of(50)));
        }
        assert!(storage.verify().expect("readable").any(|step| step.is_err()));
        use_it(&storage).await;
        assert!(storage.health().damage().is_some() && storage.health().failure().is_none());

        let mut batch = WriteBatch::new();
        batch.put([7], Timestamp::from_nanos(2), None);
        storage.data.commit(batch).expect("it stays in memory");
        let (done, flushed) = completion();
        storage.data.flush(done);
        assert!(flushed.await.is_err_and(|error| error.is_damage()));
        assert!(storage.health().failure().is_some_and(|error| error.is_damage()));
    });
}

#[test]
fn a_rebuild_that_is_interrupted_anywhere_leaves_the_old_files_or_the_new() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        fill(&storage).await;
        for syncs in 0.. {
            let copy = copy_of(&disk);
            copy.fail_after_syncs(syncs);
            let metadata = vec![(G, LogMeta::Floor, "floor".into())];
            let contents = InitialContents { metadata, ..InitialContents::default() };
            let is_done = Storage::rebuild(&copy, contents).is_ok();
            copy.crash(syncs);
            copy.set_faults(DiskFaults::default());
            let storage = open_on(&env, &copy).unwrap_or_else(|error| panic!("{syncs}: {error}"));
            if storage.logs.meta(G, LogMeta::Floor).is_none() {
                assert!(!is_done);
                read_all(&storage).expect("intact");
                continue;
            }
            assert_eq!(storage.verify().expect("readable").count(), 0);
            assert!(copy.exists("data.redb.damaged").expect("no fault"));
            if is_done {
                break;
            }
        }
    });
}

#[test]
fn a_failure_is_reported_and_a_released_disk_opens_while_old_handles_exist() {
    in_virtual_time(|env, disk| async move {
        let old = open_on(&env, &disk).expect("new");
        use_it(&old).await;
        disk.set_faults(DiskFaults { capacity: Some(disk.used()), ..DiskFaults::default() });
        old.logs.append(G, vec![(1, vec![7; 4 << 20].into())], Box::new(|_| {}));
        assert!(matches!(old.health().failed().await, StorageError::Full { .. }));
        old.release();
        assert!(matches!(Storage::probe(&disk), Err(StorageError::Full { .. })));
        disk.set_faults(DiskFaults::default());
        Storage::probe(&disk).expect("there is space again");
        let new = open_on(&env, &disk).expect("released");
        drop(old);
        assert_used(&new);
    });
}

#[test]
fn a_crash_during_the_recovery_from_a_crash_is_not_taken_for_damage() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        fill(&storage).await;
        for (seed, syncs) in (0..24).flat_map(|seed| (1..3).map(move |syncs| (seed, syncs))) {
            let copy = copy_of(&disk);
            let storage = open_on(&env, &copy).expect("intact");
            copy.fail_after_syncs(0);
            let (done, appended) = completion();
            storage.logs.append(TabletId::new(2), vec![(1, vec![7; 20_000].into())], done);
            appended.await.expect_err("the power fails");
            copy.crash(seed);
            copy.set_faults(DiskFaults::default());
            copy.fail_after_syncs(syncs);
            drop(open_on(&env, &copy));
            // A killed process loses nothing that it has written.
            let again = open_on(&env, &copy_of(&copy)).and_then(|storage| read_all(&storage));
            again.unwrap_or_else(|error| panic!("seed {seed}, {syncs} syncs: {error}"));
        }
    });
}

/// Appends three entries to another group, each with its own record in the journal.
async fn fill_journal(storage: &Storage) -> Vec<(u64, Bytes)> {
    let entries: Vec<(u64, Bytes)> = (1..=3).map(|n| (n.into(), value_of(n).into())).collect();
    for entry in &entries {
        let (done, appended) = completion();
        storage.logs.append(TabletId::new(2), vec![entry.clone()], done);
        appended.await.expect("no fault");
    }
    entries
}

#[test]
fn a_flipped_bit_or_a_lost_block_in_the_journal_is_reported() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        let entries = fill_journal(&storage).await;
        let mut reported = 0;
        for byte in (0..24).chain((4_096..5_000).step_by(7)) {
            let copy = copy_of(&disk);
            copy.damage("log.journal", |bytes| bytes[byte] ^= 1);
            match open_on(&env, &copy).and_then(|it| it.logs.entries(TabletId::new(2), 0..9)) {
                Ok(found) => assert_eq!(found, entries, "byte {byte}"),
                Err(error) => reported += usize::from(error.is_damage()),
            }
        }
        assert!(reported >= 3 * value_of(0).len() / 7, "{reported}");
        let losses: [fn(&mut Vec<u8>); 3] =
            [Vec::clear, |bytes| bytes[..4_096].fill(0), |bytes| bytes[4_096..8_192].fill(0)];
        for lose in losses {
            let copy = copy_of(&disk);
            copy.damage("log.journal", lose);
            assert!(open_on(&env, &copy).is_err_and(|error| error.is_damage()));
        }
    });
}

#[test]
fn a_log_file_that_is_older_than_the_journal_is_reported() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        let old = copy_of(&disk);
        use_it(&storage).await;
        fill_journal(&storage).await;
        disk.damage("log.journal", |new| old.damage("log.journal", |old| old.clone_from(new)));
        assert!(open_on(&env, &old).is_err_and(|error| error.is_damage()));
    });
}

#[test]
fn a_small_write_costs_one_sync_of_the_journal_and_touches_no_other_file() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        let (before, syncs) = (copy_of(&disk), disk.syncs());
        let entries = fill_journal(&storage).await;
        for key in 0..1_000_u32 {
            let mut batch = WriteBatch::new();
            batch.put(key.to_be_bytes(), Timestamp::from_nanos(1), Some(value_of(0)));
            storage.data.commit(batch).expect("no fault");
        }
        tokio::task::yield_now().await;
        assert_eq!(disk.syncs() - syncs, entries.len() as u64);
        for file in FILES {
            disk.damage(file, |now| before.damage(file, |then| assert!(now == then, "{file}")));
        }
    });
}

#[test]
fn entries_survive_a_crash_after_any_number_of_turns_of_the_journal() {
    in_virtual_time(|env, disk| async move {
        let mut entries: Vec<(u64, Bytes)> = Vec::new();
        for appends in [1, 10, 11, 25] {
            let storage = open_on(&env, &disk).expect("intact");
            assert_eq!(storage.logs.entries(G, 0..u64::MAX).expect("readable"), entries);
            for _ in 0..appends {
                let (index, (done, appended)) = (entries.len() as u64, completion());
                entries.push((index, index.to_le_bytes().repeat(12_500).into()));
                storage.logs.append(G, entries[entries.len() - 1..].to_vec(), done);
                appended.await.expect("no fault");
            }
            disk.crash(appends);
        }
        let storage = open_on(&env, &disk).expect("intact");
        assert_eq!(storage.logs.entries(G, 0..u64::MAX).expect("readable"), entries);
    });
}

#[test]
fn a_failed_sync_during_a_start_loses_nothing_at_the_next_crash() {
    for syncs in 0..8 {
        in_virtual_time(|env, disk| async move {
            let storage = open_on(&env, &disk).expect("new");
            let (done, durable) = completion();
            storage.logs.append(
                G,
                (1..=40).map(|index| (index, vec![7; 500].into())).collect(),
                done,
            );
            durable.await.expect("no fault");
            disk.crash(0);
            disk.fail_one_sync(syncs);
            open_on(&env, &disk).iter().for_each(Storage::release);
            disk.set_faults(DiskFaults::default());
            let _reopened = open_on(&env, &disk).expect("no fault");
            disk.crash(0);
            let storage = open_on(&env, &disk).expect("intact");
            assert_eq!(storage.logs.entries(G, 1..41).expect("intact").len(), 40);
        });
    }
}

#[test]
fn removed_rows_return_their_space_at_the_next_start_even_if_that_is_interrupted() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        for keys in [0..60, 60..61] {
            let mut batch = WriteBatch::new();
            keys.for_each(|key| {
                batch.put([key], Timestamp::from_nanos(1), Some(vec![key; 200_000]));
            });
            storage.data.commit(batch).expect("no fault");
        }
        let mut batch = WriteBatch::new();
        batch.clear_range(KeyRange::new([0], Some(vec![59])));
        storage.data.commit(batch).expect("no fault");
        use_it(&storage).await;
        assert!(disk.used() > 12 << 20);
        for syncs in (0..40).step_by(3) {
            let copy = SimulatedDisk::new();
            copy.copy_from(&disk).expect("readable");
            copy.fail_after_syncs(syncs);
            let _interrupted = open_on(&env, &copy);
            copy.crash(syncs);
            copy.set_faults(DiskFaults::default());
            let storage = open_on(&env, &copy).expect("intact");
            assert_used(&storage);
            assert_eq!(storage.verify().expect("intact").flatten().count(), 3);
            assert!(copy.used() < 9 << 20, "{} bytes after {syncs} syncs", copy.used());
        }

        // A damaged page prevents the compaction, but not the start.
        disk.crash(0);
        disk.damage("data.redb", |bytes| {
            bytes.chunks_mut(4_096).filter(|it| it.starts_with(&[59; 8])).for_each(|it| it[0] = 0);
        });
        let storage = open_on(&env, &disk).expect("the other pages are intact");
        assert!(storage.health().damage().is_some());
        assert_used(&storage);
    });
}

#[test]
fn a_spool_keeps_large_transfers_on_disk_until_it_is_dropped() {
    in_virtual_time(|env, disk| async move {
        let storage = open_on(&env, &disk).expect("new");
        let (mut spool, before) = (storage.data.spool(), disk.used());
        let chunks = || (0..10).map(|byte| Bytes::from(vec![byte; 256 << 10]));
        chunks().for_each(|chunk| spool.push(chunk).expect("no fault"));
        assert_eq!(disk.used() - before, 2 << 20);
        assert!(spool.into_chunks().flatten().eq(chunks()));
        assert_eq!(disk.used(), before);
    });
}

#[test]
fn a_spool_that_cannot_be_read_back_is_a_failure_of_the_storage() {
    let faults: [fn(&SimulatedDisk); 2] = [
        |disk| disk.set_faults(DiskFaults { fail_reads: true, ..DiskFaults::default() }),
        |disk| disk.damage("spool.0", |bytes| bytes[0] ^= 1),
    ];
    for fault in faults {
        in_virtual_time(|env, disk| async move {
            let storage = open_on(&env, &disk).expect("new");
            let (mut spool, chunk) = (storage.data.spool(), Bytes::from(vec![0; 1 << 20]));
            spool.push(chunk.clone()).expect("no fault");
            disk.set_faults(DiskFaults { fail_writes: true, ..DiskFaults::default() });
            assert!(spool.clone().push(chunk).is_err());
            assert!(storage.health().failure().is_none(), "only the transfer has failed");

            disk.set_faults(DiskFaults::default());
            fault(&disk);
            assert!(spool.into_chunks().all(|chunk| chunk.is_err()));
            assert!(storage.health().failure().is_some());
            assert!(storage.health().damage().is_none(), "the node needs no rebuild");
        });
    }
}
