//! The character encodings that COPY accepts.

use std::ops::Range;

use meridian_sql_types::{SqlError, SqlState};

/// How text is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Encoding {
    /// Also where the client says `SQL_ASCII`: as it is.
    #[default]
    Utf8,
    /// ISO 8859-1: the first 256 characters of Unicode.
    Latin1,
}

/// Others that PostgreSQL knows, without what isn't a letter or a digit.
const OTHERS: &str = "abc alt big5 euccn eucjis2004 eucjp euckr euctw gb18030 gbk iso885910 iso885913 \
    iso885914 iso885915 iso885916 iso88592 iso88593 iso88594 iso88595 iso88596 iso88597 \
    iso88598 iso88599 johab koi8 koi8r koi8u latin10 latin2 latin3 latin4 latin5 latin6 \
    latin7 latin8 latin9 mskanji muleinternal shiftjis shiftjis2004 sjis tcvn tcvn5712 uhc \
    vscii win win1250 win1251 win1252 win1253 win1254 win1255 win1256 win1257 win1258 win866 \
    win874 win932 win936 win949 win950 windows1250 windows1251 windows1252 windows1253 \
    windows1254 windows1255 windows1256 windows1257 windows1258 windows866 windows874 \
    windows932 windows936 windows949 windows950";

fn not_utf8(bytes: &[u8]) -> SqlError {
    let shown: Vec<String> = bytes.iter().take(4).map(|byte| format!("0x{byte:02x}")).collect();
    let message = format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
    SqlError::new(SqlState::CHARACTER_NOT_IN_REPERTOIRE, message)
}

impl Encoding {
    /// The encoding of that name.
    pub(super) fn named(name: &str) -> Result<Self, SqlError> {
        let letters = name.chars().filter(char::is_ascii_alphanumeric);
        match letters.collect::<String>().to_lowercase().as_str() {
            "utf8" | "unicode" | "sqlascii" => Ok(Self::Utf8),
            "latin1" | "iso88591" => Ok(Self::Latin1),
            other if OTHERS.split(' ').any(|known| known == other) => {
                Err(SqlError::unsupported(format!("COPY in the encoding {name} is not supported"))
                    .hint("Use UTF8 or LATIN1."))
            }
            _ => {
                let message = "argument to option \"encoding\" must be a valid encoding name";
                Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
            }
        }
    }

    /// Appends the decoded bytes to `text`, and returns where they are.
    pub(super) fn decode(self, bytes: &[u8], text: &mut String) -> Result<Range<usize>, SqlError> {
        let start = text.len();
        match self {
            Self::Latin1 => text.extend(bytes.iter().copied().map(char::from)),
            Self::Utf8 => text.push_str(std::str::from_utf8(bytes).map_err(|error| {
                let from = &bytes[error.valid_up_to()..];
                not_utf8(&from[..error.error_len().unwrap_or(from.len())])
            })?),
        }
        Ok(start..text.len())
    }

    /// Text as it is to be sent.
    pub(super) fn encode(self, text: &mut Vec<u8>) -> Result<(), SqlError> {
        if self == Self::Utf8 || text.is_ascii() {
            return Ok(());
        }
        let characters = std::str::from_utf8(text).map_err(|_| not_utf8(text))?.chars();
        let encoded = characters.map(|character| {
            u8::try_from(u32::from(character)).map_err(|_| {
                let mut bytes = [0; 4];
                let bytes = character.encode_utf8(&mut bytes).bytes();
                let shown: Vec<String> = bytes.map(|byte| format!("0x{byte:02x}")).collect();
                let message = format!(
                    "character with byte sequence {} in encoding \"UTF8\" has no equivalent in \
                     encoding \"LATIN1\"",
                    shown.join(" ")
                );
                SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, message)
            })
        });
        *text = encoded.collect::<Result<_, _>>()?;
        Ok(())
    }
}
