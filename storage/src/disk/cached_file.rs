//! A simulated file with a page cache: what is durable after a sync, a failed sync or a crash.
//!
//! What a crash may do follows what real disks and file systems do. Of the writes since the last
//! sync any subset may have reached the medium, in any order, and one of them in part (a *torn*
//! write, to a multiple of a sector). Changes of the file's length are metadata, which journals
//! keep in order: a prefix of them survives, and what was written behind the surviving end is
//! gone. Nothing that was synced is lost. Which of it happens is drawn from the seed of the crash
//! alone, so that a run can be repeated.
//!
//! A failed sync behaves as on Linux: its pages stay readable, but count as clean. They reach the
//! medium only if they are written again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::content::{Content, Tail};

/// The unit of the page cache.
const PAGE: usize = 4_096;

/// The unit that a disk writes whole.
const SECTOR: usize = 512;

#[derive(Default)]
pub(super) struct FileState {
    /// What a reader sees.
    pub(super) bytes: Content,
    /// What happened since the last sync, with what is needed to take it back.
    unsynced: Vec<Change>,
    /// What the medium holds in place of the cached pages whose sync has failed, by page number.
    unwritten: BTreeMap<usize, Vec<u8>>,
    pub(super) open: bool,
}

enum Change {
    Write { offset: usize, data: Vec<u8>, before: Vec<u8> },
    Length { length: usize, cut: Tail },
}

impl FileState {
    pub(super) fn new(bytes: Content) -> Self {
        Self { bytes, ..Self::default() }
    }

    /// Makes the medium equal to the cache.
    pub(super) fn make_durable(&mut self) {
        self.unsynced.clear();
        self.unwritten.clear();
    }

    pub(super) fn sync(&mut self) {
        if !self.unwritten.is_empty() {
            let dirty = self.dirty_pages();
            self.unwritten.retain(|page, _| !dirty.contains(page));
        }
        self.unsynced.clear();
    }

    /// Marks the dirty pages as clean without writing them. Changes of the length take effect.
    pub(super) fn fail_sync(&mut self) -> io::Result<()> {
        let (dirty, changes) = (self.dirty_pages(), std::mem::take(&mut self.unsynced));
        self.undo(&changes)?;
        for page in dirty {
            let mut stored = vec![0; PAGE];
            let length = self.bytes.len().saturating_sub(page * PAGE).min(PAGE);
            if length > 0 {
                self.bytes.read(page * PAGE, &mut stored[..length])?;
            }
            self.unwritten.entry(page).or_insert(stored);
        }
        for change in changes {
            match change {
                Change::Write { offset, data, .. } => self.bytes.write(offset, &data)?,
                Change::Length { length, .. } => self.bytes.resize(length),
            }
        }
        Ok(())
    }

    /// Reads the clean pages from the medium again.
    pub(super) fn drop_cache(&mut self) -> io::Result<()> {
        let dirty = self.dirty_pages();
        for (page, stored) in self.unwritten.extract_if(.., |page, _| !dirty.contains(page)) {
            let length = self.bytes.len().saturating_sub(page * PAGE).min(PAGE);
            if length > 0 {
                self.bytes.write(page * PAGE, &stored[..length])?;
            }
        }
        Ok(())
    }

    fn dirty_pages(&self) -> BTreeSet<usize> {
        let pages = |change: &Change| match change {
            Change::Write { offset, data, .. } => {
                offset / PAGE..(offset + data.len()).div_ceil(PAGE)
            }
            Change::Length { .. } => 0..0,
        };
        self.unsynced.iter().flat_map(pages).collect()
    }

    pub(super) fn write(&mut self, offset: usize, data: &[u8]) -> io::Result<()> {
        let end = offset + data.len();
        if end > self.bytes.len() {
            self.set_length(end)?;
        }
        let mut before = vec![0; data.len()];
        self.bytes.read(offset, &mut before)?;
        self.bytes.write(offset, data)?;
        self.unsynced.push(Change::Write { offset, data: data.to_vec(), before });
        Ok(())
    }

    pub(super) fn set_length(&mut self, length: usize) -> io::Result<()> {
        let cut = self.bytes.resize_reversibly(length)?;
        self.unwritten.split_off(&length.div_ceil(PAGE));
        self.unsynced.push(Change::Length { length, cut });
        Ok(())
    }

    fn undo(&mut self, changes: &[Change]) -> io::Result<()> {
        for change in changes.iter().rev() {
            match change {
                Change::Write { offset, before, .. } => {
                    self.bytes.write(*offset, before)?;
                }
                Change::Length { cut, .. } => self.bytes.undo_resize(cut)?,
            }
        }
        Ok(())
    }

    /// Returns to what the medium holds, and then applies what the crash lets survive.
    pub(super) fn crash(&mut self, draw: &mut Draw) -> io::Result<()> {
        let changes = std::mem::take(&mut self.unsynced);
        self.undo(&changes)?;
        self.drop_cache()?;
        let survival = Survival::draw(draw, changes.len());
        let lengths_kept = draw.below(changes.len() + 1);
        for (i, change) in changes.into_iter().enumerate() {
            match change {
                Change::Length { length, .. } if survival.keeps_length(i, lengths_kept) => {
                    self.bytes.resize(length);
                }
                Change::Length { .. } => {}
                Change::Write { offset, data, .. } => {
                    let kept = survival.keeps(draw, i, data.len());
                    let end = (offset + kept).min(self.bytes.len());
                    if offset < end {
                        self.bytes.write(offset, &data[..end - offset])?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Which of the unsynced changes survive a crash.
enum Survival {
    None,
    All,
    /// The first few, the last of them torn: a disk that writes in order.
    Prefix(usize),
    /// Each by the toss of a coin, some torn: a disk that writes in any order.
    Any,
}

impl Survival {
    fn draw(draw: &mut Draw, changes: usize) -> Self {
        match draw.below(6) {
            0 => Self::None,
            1 => Self::All,
            2 | 3 => Self::Prefix(draw.below(changes + 1)),
            _ => Self::Any,
        }
    }

    fn keeps_length(&self, i: usize, kept: usize) -> bool {
        match self {
            Self::None => false,
            Self::All => true,
            Self::Prefix(n) => i < *n,
            Self::Any => i < kept,
        }
    }

    /// How many of a write's bytes survive.
    fn keeps(&self, draw: &mut Draw, i: usize, length: usize) -> usize {
        let torn = |draw: &mut Draw| (draw.below(length / SECTOR + 1) * SECTOR).min(length);
        match self {
            Self::None => 0,
            Self::All => length,
            Self::Prefix(n) if i + 1 == *n => torn(draw),
            Self::Prefix(n) => {
                if i < *n {
                    length
                } else {
                    0
                }
            }
            Self::Any => match draw.below(8) {
                0..4 => length,
                4 => torn(draw),
                _ => 0,
            },
        }
    }
}

/// A seeded sequence of numbers (splitmix64).
pub(super) struct Draw(pub(super) u64);

impl Draw {
    /// A number below `bound`.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let z = z ^ (z >> 31);
        usize::try_from(z % bound.max(1) as u64).unwrap_or(0)
    }
}
