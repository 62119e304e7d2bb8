//! A version's value in the table of rows.

use smallvec::SmallVec;

/// The encoding is a tag and the row's bytes. It extends that of redb's `Option<&[u8]>`, which formats
/// 7 and 8 have, by the tag [`LINKED`].
#[derive(Clone, Copy, Debug)]
pub(super) struct StoredValue<'v> {
    /// `None` is a tombstone.
    pub(super) row: Option<&'v [u8]>,
    /// Whether the previous version was moved to the [history](super::history). Never true of a tombstone.
    pub(super) is_linked: bool,
}

const TOMBSTONE: u8 = 0;
const ROW: u8 = 1;
const LINKED: u8 = 2;

/// The first byte of an encoded value.
pub(super) fn tag(row: Option<&[u8]>, is_linked: bool) -> u8 {
    match row {
        None => TOMBSTONE,
        Some(_) if is_linked => LINKED,
        Some(_) => ROW,
    }
}

impl<'v> StoredValue<'v> {
    #[inline]
    pub(super) fn decode(data: &'v [u8]) -> Self {
        match data {
            [TOMBSTONE] => Self { row: None, is_linked: false },
            [tag @ (ROW | LINKED), row @ ..] => Self { row: Some(row), is_linked: *tag == LINKED },
            _ => panic!("a version has an invalid tag"),
        }
    }
}

/// An encoded value. A short one needs no allocation.
type Encoded = SmallVec<u8, 96>;

impl redb::Value for StoredValue<'static> {
    type SelfType<'a> = StoredValue<'a>;
    type AsBytes<'a> = Encoded;

    fn fixed_width() -> Option<usize> {
        None
    }

    fn from_bytes<'a>(data: &'a [u8]) -> StoredValue<'a>
    where
        Self: 'a,
    {
        StoredValue::decode(data)
    }

    fn as_bytes<'a, 'b: 'a>(value: &'a StoredValue<'b>) -> Encoded
    where
        Self: 'b,
    {
        let row = value.row.unwrap_or_default();
        let mut encoded = Encoded::with_capacity(1 + row.len());
        encoded.push(tag(value.row, value.is_linked));
        encoded.extend_from_slice_copy(row);
        encoded
    }

    fn type_name() -> redb::TypeName {
        <Option<&[u8]>>::type_name()
    }
}

/// A [`StoredValue`] that is already encoded, so that redb can read it without a copy.
#[derive(Debug)]
pub(super) struct EncodedValue;

impl redb::Value for EncodedValue {
    type SelfType<'a> = &'a [u8];
    type AsBytes<'a> = &'a [u8];

    fn fixed_width() -> Option<usize> {
        None
    }

    fn from_bytes<'a>(data: &'a [u8]) -> &'a [u8]
    where
        Self: 'a,
    {
        data
    }

    fn as_bytes<'a, 'b: 'a>(value: &'a &'b [u8]) -> &'a [u8]
    where
        Self: 'b,
    {
        value
    }

    fn type_name() -> redb::TypeName {
        StoredValue::type_name()
    }
}
