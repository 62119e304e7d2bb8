//! The encoding of a row's value: tagged columns.
//!
//! SQL maps its types to [`Stored`] values. Transactions compare two versions of a row by column.

use self::ValueError::Malformed;

/// The version of the format, the first byte.
const VERSION: u8 = 1;
const VARINT: u8 = 0;
const FIXED4: u8 = 1;

const FIXED8: u8 = 2;
const FIXED16: u8 = 3;
const BYTES: u8 = 4;
const FALSE: u8 = 5;

const TRUE: u8 = 6;
const KIND_BITS: u32 = 3;
const KIND_MASK: u8 = (1 << KIND_BITS) - 1;

/// A column as it is stored.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub enum Stored<'a> {
    /// A zigzag varint.
    Int(i64),
    /// Four bytes.
    Fixed4([u8; 4]),
    /// Eight bytes.
    Fixed8([u8; 8]),
    /// Sixteen bytes.
    Fixed16([u8; 16]),
    /// Bytes that follow their length.
    Bytes(&'a [u8]),
    /// Part of the tag.
    Bool(bool),
}

/// Writes columns in the order of their ids.
#[derive(Debug)]
pub struct Writer {
    out: Vec<u8>,
    last: u32,
}

impl Writer {
    /// A value without columns.
    #[must_use]
    #[inline]
    pub fn with_capacity(capacity: usize) -> Self {
        let mut out = Vec::with_capacity(capacity);
        out.push(VERSION);
        Self { out, last: 0 }
    }

    /// The encoded value.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.out
    }

    /// Appends a column that is not NULL.
    #[inline]
    pub fn put(&mut self, id: u32, value: Stored<'_>) {
        debug_assert!(id > self.last, "columns are written in the order of their ids");
        let kind = match value {
            Stored::Int(_) => VARINT,
            Stored::Fixed4(_) => FIXED4,
            Stored::Fixed8(_) => FIXED8,
            Stored::Fixed16(_) => FIXED16,
            Stored::Bytes(_) => BYTES,
            Stored::Bool(false) => FALSE,
            Stored::Bool(true) => TRUE,
        };
        self.varint(u64::from(id - self.last) << KIND_BITS | u64::from(kind));
        self.last = id;
        match value {
            Stored::Int(value) => self.varint(zigzag(value)),
            Stored::Fixed4(bytes) => self.out.extend_from_slice(&bytes),
            Stored::Fixed8(bytes) => self.out.extend_from_slice(&bytes),
            Stored::Fixed16(bytes) => self.out.extend_from_slice(&bytes),
            Stored::Bytes(bytes) => {
                self.varint(bytes.len() as u64);
                self.out.extend_from_slice(bytes);
            }
            Stored::Bool(_) => {}
        }
    }

    fn varint(&mut self, mut value: u64) {
        loop {
            let [low, ..] = value.to_le_bytes();
            value >>= 7;
            if value == 0 {
                return self.out.push(low & 0x7f);
            }
            self.out.push(low | 0x80);
        }
    }
}

/// Small numbers of both signs as small numbers.
const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

const fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -((value & 1).cast_signed())
}

/// Reads columns in the order of their ids.
#[derive(Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    id: u32,
}

/// Why bytes are not a row's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    /// A column is cut off or invalid.
    #[error("a stored row's value is malformed")]
    Malformed,
    /// The first byte is not a known version.
    #[error("a stored row has the unknown version {0}")]
    Version(u8),
}

impl<'a> Reader<'a> {
    /// Starts before the first column.
    ///
    /// # Errors
    /// If the version is missing or unknown.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Result<Self, ValueError> {
        match bytes.split_first() {
            Some((&VERSION, bytes)) => Ok(Self { bytes, id: 0 }),
            Some((version, _)) => Err(ValueError::Version(*version)),
            None => Err(Malformed),
        }
    }

    /// The next column's id and value.
    ///
    /// # Errors
    /// If the column is malformed.
    #[inline]
    pub fn column(&mut self) -> Result<Option<(u32, Stored<'a>)>, ValueError> {
        let Some(kind) = self.tag()? else { return Ok(None) };
        let id = self.id;
        self.value(kind, |value| Some((id, value)))
    }

    /// Skips to the column `id`, and passes its value to `read`. Returns `None` if the column is NULL. The
    /// ids of successive calls must ascend. A scan is faster with this than with [`Self::column`], whose
    /// results it would have to move.
    ///
    /// # Errors
    /// If that column or an earlier one is malformed.
    #[inline]
    pub fn with_column<T>(
        &mut self,
        id: u32,
        read: impl FnOnce(Stored<'a>) -> T,
    ) -> Result<Option<T>, ValueError> {
        loop {
            let before = (self.bytes, self.id);
            match self.tag()? {
                Some(kind) if self.id < id => self.value(kind, |_| ())?,
                Some(kind) if self.id == id => return self.value(kind, read).map(Some),
                _ => {
                    (self.bytes, self.id) = before;
                    return Ok(None);
                }
            }
        }
    }

    /// Reads the next column's tag, sets `self.id`, and returns the kind of the value.
    #[inline]
    fn tag(&mut self) -> Result<Option<u8>, ValueError> {
        if self.bytes.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let delta = u32::try_from(tag >> KIND_BITS).ok().filter(|delta| *delta > 0);
        self.id = delta.and_then(|delta| self.id.checked_add(delta)).ok_or(Malformed)?;
        let [low, ..] = tag.to_le_bytes();
        Ok(Some(low & KIND_MASK))
    }

    #[inline]
    fn value<T>(&mut self, kind: u8, read: impl FnOnce(Stored<'a>) -> T) -> Result<T, ValueError> {
        Ok(match kind {
            VARINT => read(Stored::Int(unzigzag(self.varint()?))),
            FIXED4 => read(Stored::Fixed4(self.array()?)),
            FIXED8 => read(Stored::Fixed8(self.array()?)),
            FIXED16 => read(Stored::Fixed16(self.array()?)),
            BYTES => {
                let length = usize::try_from(self.varint()?).map_err(|_| Malformed)?;
                let (taken, rest) = self.bytes.split_at_checked(length).ok_or(Malformed)?;
                self.bytes = rest;
                read(Stored::Bytes(taken))
            }
            FALSE => read(Stored::Bool(false)),
            TRUE => read(Stored::Bool(true)),
            _ => return Err(Malformed),
        })
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, ValueError> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.bytes.split_first().ok_or(Malformed)?;
            self.bytes = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], ValueError> {
        let (taken, rest) = self.bytes.split_first_chunk().ok_or(Malformed)?;
        self.bytes = rest;
        Ok(*taken)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_format_is_fixed() {
        let mut writer = Writer::with_capacity(8);
        writer.put(1, Stored::Int(-1));
        writer.put(2, Stored::Bool(true));
        writer.put(20, Stored::Bytes(b"ab"));
        writer.put(21, Stored::Fixed4([1, 2, 3, 4]));
        let bytes = writer.finish();
        assert_eq!(bytes, [1, 8, 1, 14, 0x94, 1, 2, b'a', b'b', 9, 1, 2, 3, 4]);
    }

    proptest! {
        #[test]
        fn integers_read_back(value in any::<i64>(), id in 1..u32::MAX) {
            let mut writer = Writer::with_capacity(8);
            writer.put(id, Stored::Int(value));
            let bytes = writer.finish();
            let mut reader = Reader::new(&bytes).expect("a version");
            prop_assert_eq!(reader.column(), Ok(Some((id, Stored::Int(value)))));
            prop_assert_eq!(reader.column(), Ok(None));
        }

        #[test]
        fn wanted_columns_are_found_among_the_others(
            stored in proptest::collection::btree_map(1..24_u32, any::<i64>(), 0..12),
            wanted in proptest::collection::btree_set(1..24_u32, 0..12),
        ) {
            let value = |it: &i64| if it % 2 == 0 { Stored::Int(*it) } else { Stored::Bytes(b"abc") };
            let mut writer = Writer::with_capacity(8);
            for (id, number) in &stored {
                writer.put(*id, value(number));
            }
            let bytes = writer.finish();
            let mut reader = Reader::new(&bytes).expect("a version");
            for id in wanted {
                prop_assert_eq!(reader.with_column(id, |it| it), Ok(stored.get(&id).map(value)));
            }
        }

        #[test]
        fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let bytes = [&[VERSION], bytes.as_slice()].concat();
            let mut reader = Reader::new(&bytes).expect("a version");
            while let Ok(Some(_)) = reader.column() {}
        }
    }
}
