//! Reads text files in the encodings that editors and spreadsheets write.
//!
//! Topologies, experiment files and node configurations all come in through [`read`].

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The size of the largest file that is read, in bytes.
const MAX_BYTES: u64 = 16 << 20;

/// Returns a file's text without a byte-order mark, with `\n` at the end of each line.
///
/// The encoding is UTF-8 or UTF-16; a file that is neither is read as Windows-1252.
///
/// # Errors
/// If the file cannot be read, is larger than 16 MiB, or is not text.
pub fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(invalid("the file is larger than 16 MiB"));
    }
    decode(&bytes)
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    // `decode` lets a byte-order mark override the guess.
    let (text, _, malformed) = guess_encoding(bytes).decode(bytes);
    if malformed || text.contains('\0') {
        return Err(invalid("the file is not text; save a workbook as CSV first"));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

fn guess_encoding(bytes: &[u8]) -> &'static Encoding {
    match bytes {
        // UTF-16 without a byte-order mark, starting with an ASCII character.
        [1..=255, 0, ..] => UTF_16LE,
        [0, 1..=255, ..] => UTF_16BE,
        _ if str::from_utf8(bytes).is_ok() => UTF_8,
        _ => WINDOWS_1252,
    }
}

fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "São Paulo\nZürich\n";
        let utf16 = |text: &str, order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(order).collect()
        };
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
            b"S\xe3o Paulo\r\nZ\xfcrich\r".to_vec(),
        ] {
            assert_eq!(decode(&bytes).expect("text"), text, "{bytes:?}");
        }
    }

    #[test]
    fn workbooks_and_endless_files_are_refused() {
        let error = decode(b"PK\x03\x04\x14\0\0\0").expect_err("a zip archive");
        assert!(error.to_string().contains("not text"), "{error}");
        let error = read(Path::new("/dev/zero")).expect_err("endless");
        assert!(error.to_string().contains("16 MiB"), "{error}");
    }
}
