//! Fits text into a width. SVG has no line breaking, and the reader's font is unknown, so widths
//! are generous estimates.

/// Font sizes, in pixels.
pub(super) const TITLE: i32 = 17;
pub(super) const LABEL: i32 = 13;
pub(super) const TICK: i32 = 12;

pub(super) fn width(text: &str, size: i32) -> i32 {
    let hundredths = |letter: char| match letter {
        'i' | 'j' | 'l' | 't' | 'f' | 'r' | ' ' | '.' | ',' | ':' | ';' | '-' | '(' | ')' => 33,
        'm' | 'w' | 'M' | 'W' | '%' | '@' => 92,
        'A'..='Z' => 72,
        '\u{2e80}'.. => 100,
        _ => 58,
    };
    text.chars().map(hundredths).fold(0, i32::saturating_add).saturating_mul(size) / 100
}

/// The text, with an ellipsis in its middle if it is too wide. Names often differ only at the end.
pub(super) fn shortened(text: &str, size: i32, room: i32) -> String {
    if width(text, size) <= room {
        return text.to_owned();
    }
    let letters: Vec<char> = text.chars().collect();
    let keeping = |count: usize| -> String {
        let (start, end) = (&letters[..count.div_ceil(2)], &letters[letters.len() - count / 2..]);
        start.iter().chain(&['…']).chain(end).collect()
    };
    (0..letters.len())
        .map(keeping)
        .take_while(|text| width(text, size) <= room)
        .last()
        .unwrap_or_default()
}

/// Joins the pieces with spaces into lines of at most this width.
pub(super) fn wrapped<'a>(
    pieces: impl Iterator<Item = &'a str>,
    size: i32,
    room: i32,
) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for piece in pieces.map(str::trim).filter(|piece| !piece.is_empty()) {
        match lines.last_mut() {
            Some(line) if width(&format!("{line} {piece}"), size) <= room => {
                *line += &format!(" {piece}");
            }
            _ => lines.push(shortened(piece, size, room)),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_within_its_room() {
        assert_eq!(shortened("ap-southeast-2", 10, 45), "ap-s…st-2");
        assert_eq!(wrapped("one two three".split(' '), 10, 45), ["one two", "three"]);
    }
}
