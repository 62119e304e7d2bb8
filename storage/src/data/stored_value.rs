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

/// An encoded value. A short one needs no allocation.
type Encoded = SmallVec<[u8; 96]>;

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
        match data {
            [TOMBSTONE] => StoredValue { row: None, is_linked: false },
            [tag @ (ROW | LINKED), row @ ..] => {
                StoredValue { row: Some(row), is_linked: *tag == LINKED }
            }
            _ => panic!("a version has an invalid tag"),
        }
    }

    fn as_bytes<'a, 'b: 'a>(value: &'a StoredValue<'b>) -> Encoded
    where
        Self: 'b,
    {
        let (tag, row) = match value.row {
            None => (TOMBSTONE, [].as_slice()),
            Some(row) => (if value.is_linked { LINKED } else { ROW }, row),
        };
        let mut encoded = Encoded::with_capacity(1 + row.len());
        encoded.push(tag);
        encoded.extend_from_slice(row);
        encoded
    }

    fn type_name() -> redb::TypeName {
        <Option<&[u8]>>::type_name()
    }
}
