//! The bytes of a simulated file. Below them may be a file of the operating system, which is read and never written,
//! so that many simulations can begin with the same data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

/// The unit of copy-on-write. It is one page, because a database's writes are scattered over its file.
const CHUNK: usize = 4_096;

type Chunks = BTreeMap<usize, Box<[u8]>>;

/// The bytes that a truncation has removed. It takes memory only for those that had been written.
pub(super) struct Tail {
    old_length: usize,
    /// The rest of the chunk in which the file now ends.
    partial: Vec<u8>,
    chunks: Chunks,
    /// How much of the underlying file was in use.
    below: usize,
}

#[derive(Debug, Default)]
pub(super) struct Content {
    length: usize,
    /// The chunks that were written, by their numbers.
    chunks: Chunks,
    /// The file below, and how much of it still counts.
    below: Option<(File, usize)>,
}

impl Content {
    /// What a file has.
    pub fn over(file: File) -> io::Result<Self> {
        let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        let mut content = Self::default();
        content.resize(length);
        content.below = Some((file, length));
        Ok(content)
    }

    pub fn len(&self) -> usize {
        self.length
    }

    /// Fills `out` from `offset` on.
    pub fn read(&self, offset: usize, out: &mut [u8]) -> io::Result<()> {
        let end = offset.checked_add(out.len()).filter(|end| *end <= self.length);
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let (mut at, mut out) = (offset, out);
        while at < end {
            let (chunk, from) = (at / CHUNK, at % CHUNK);
            let (part, rest) = out.split_at_mut((CHUNK - from).min(end - at));
            match self.chunks.get(&chunk) {
                Some(bytes) => part.copy_from_slice(&bytes[from..from + part.len()]),
                None => self.read_below(at, part)?,
            }
            at += part.len();
            out = rest;
        }
        Ok(())
    }

    fn read_below(&self, offset: usize, out: &mut [u8]) -> io::Result<()> {
        let Some((file, length)) = &self.below else {
            out.fill(0);
            return Ok(());
        };
        let there = length.saturating_sub(offset).min(out.len());
        let (there, nothing) = out.split_at_mut(there);
        nothing.fill(0);
        if there.is_empty() {
            return Ok(());
        }
        let mut file = file;
        file.seek(SeekFrom::Start(offset as u64))?;
        file.read_exact(there)
    }

    /// Writes within the length.
    pub fn write(&mut self, offset: usize, data: &[u8]) -> io::Result<()> {
        let (mut at, mut data) = (offset, data);
        while !data.is_empty() {
            let (chunk, from) = (at / CHUNK, at % CHUNK);
            let (part, rest) = data.split_at((CHUNK - from).min(data.len()));
            if !self.chunks.contains_key(&chunk) {
                let mut bytes = vec![0; CHUNK].into_boxed_slice();
                self.read_below(chunk * CHUNK, &mut bytes)?;
                self.chunks.insert(chunk, bytes);
            }
            if let Some(bytes) = self.chunks.get_mut(&chunk) {
                bytes[from..from + part.len()].copy_from_slice(part);
            }
            at += part.len();
            data = rest;
        }
        Ok(())
    }

    /// Cuts it, or extends it with zeros.
    pub fn resize(&mut self, length: usize) {
        if let Some((_, below)) = &mut self.below {
            *below = length.min(*below);
        }
        self.chunks.split_off(&length.div_ceil(CHUNK));
        if length < self.length
            && let Some(last) = self.chunks.get_mut(&(length / CHUNK))
        {
            last[length % CHUNK..].fill(0);
        }
        self.length = length;
    }

    /// Like [`Self::resize`], but returns what [`Self::undo_resize`] needs.
    pub fn resize_reversibly(&mut self, length: usize) -> io::Result<Tail> {
        let end = length.next_multiple_of(CHUNK).min(self.length);
        let mut partial = vec![0; end.saturating_sub(length)];
        self.read(length.min(end), &mut partial)?;
        let chunks = self.chunks.split_off(&length.div_ceil(CHUNK));
        let (old_length, below) = (self.length, self.below.as_ref().map_or(0, |it| it.1));
        self.resize(length);
        Ok(Tail { old_length, partial, chunks, below })
    }

    /// Undoes a change of the length. All later changes must have been undone.
    pub fn undo_resize(&mut self, tail: &Tail) -> io::Result<()> {
        let end = self.length;
        self.resize(tail.old_length);
        if let Some((_, below)) = &mut self.below {
            *below = tail.below;
        }
        self.chunks.extend(tail.chunks.clone());
        self.write(end, &tail.partial)
    }

    /// All bytes.
    pub fn all(&self) -> io::Result<Vec<u8>> {
        let mut all = vec![0; self.length];
        self.read(0, &mut all)?;
        Ok(all)
    }

    /// Writes all bytes into a file.
    pub fn save(&self, to: &mut File) -> io::Result<()> {
        let mut chunk = vec![0; CHUNK];
        for at in (0..self.length).step_by(CHUNK) {
            let part = &mut chunk[..CHUNK.min(self.length - at)];
            self.read(at, part)?;
            to.write_all(part)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sparse_file_takes_memory_only_for_its_written_pages() {
        let mut content = Content::default();
        content.resize(1 << 30);
        for page in 1..=100 {
            content.write(page << 20, &[1; 4_096]).expect("written");
        }
        let tail = content.resize_reversibly(0).expect("truncated");
        assert_eq!(tail.partial.len() + tail.chunks.len() * CHUNK, 100 * 4_096);
    }

    #[test]
    fn it_is_what_a_vector_would_be_and_the_file_below_stays() {
        let home = tempfile::tempdir().expect("a folder");
        let path = home.path().join("below");
        let mut expected: Vec<u8> = (0..=250).cycle().take(3 * CHUNK + 100).collect();
        std::fs::write(&path, &expected).expect("written");
        let before = expected.clone();
        let mut content = Content::over(File::open(&path).expect("it is there")).expect("a file");
        let mut write = |content: &mut Content, offset: usize, data: &[u8]| {
            content.write(offset, data).expect("it can be read");
            expected[offset..offset + data.len()].copy_from_slice(data);
            assert_eq!(content.all().expect("it can be read"), expected);
        };
        write(&mut content, CHUNK - 3, &[7; 10]);
        write(&mut content, 2 * CHUNK, &vec![8; CHUNK]);
        for length in [2 * CHUNK + 50, CHUNK / 2, 4 * CHUNK, 0, 10] {
            let cut = content.resize_reversibly(length).expect("it can be read");
            let grown = content.resize_reversibly(5 * CHUNK).expect("it can be read");
            content.write(length, &[0; CHUNK]).expect("it can be read");
            content.undo_resize(&grown).and_then(|()| content.undo_resize(&cut)).expect("undone");
            assert_eq!(content.all().expect("it can be read"), expected, "{length} undone");
            content.resize(length);
            expected.resize(length, 0);
            assert_eq!(content.all().expect("it can be read"), expected, "{length}");
        }
        assert!(content.read(5, &mut [0; 6]).is_err(), "behind the end");
        assert_eq!(std::fs::read(&path).expect("it is there"), before);
    }
}
