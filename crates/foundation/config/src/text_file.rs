//! Decodes text files as editors and spreadsheets save them: UTF-8 or UTF-16, with or without a byte order mark, and with
//! any line ending. The result has `\n` line endings and no byte order mark.
//!
//! Out of scope: the syntax within a line.

use std::io;
use std::path::Path;

/// Why bytes are not text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// A line has bytes that are invalid in UTF-8.
    #[error("line {0} is not valid UTF-8: save the file as UTF-8")]
    NotUtf8(usize),
    /// The file starts as UTF-16, but is truncated or has unpaired surrogates.
    #[error("it is not valid UTF-16: save the file as UTF-8")]
    NotUtf16,
    /// The file has NUL characters.
    #[error("it is binary data, such as an archive or a workbook: save it as text in UTF-8")]
    Binary,
}

/// Decodes a file in which every character must be exact, such as one with passwords.
///
/// # Errors
/// If the file is binary, or has a legacy encoding.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ if bytes.contains(&0) => return Err(EncodingError::Binary),
        _ => str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            EncodingError::NotUtf8(bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count())
        })?,
    };
    if text.contains('\0') { Err(EncodingError::Binary) } else { Ok(normalize(text)) }
}

/// Like [`decode`], but reads lines that are not UTF-8 as Latin-1. In other single-byte encodings, ASCII is then correct
/// and different names stay different.
///
/// # Errors
/// If the file is binary.
pub fn decode_or_latin1(bytes: &[u8]) -> Result<String, EncodingError> {
    match decode(bytes) {
        Err(EncodingError::NotUtf8(_)) => {
            let mut text = String::with_capacity(bytes.len());
            let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
            for line in bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
                match str::from_utf8(line) {
                    Ok(line) => text.push_str(line),
                    Err(_) => text.extend(line.iter().copied().map(char::from)),
                }
            }
            Ok(normalize(text))
        }
        result => result,
    }
}

/// Reads a file with [`decode_or_latin1`], so that a comment in a legacy encoding does no harm. Blocks.
///
/// # Errors
/// If the file is unreadable or binary.
pub fn read(path: &Path) -> io::Result<String> {
    decode_or_latin1(&std::fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Lists the trimmed lines that have content, each with its number. A word that starts with `#` begins a comment.
pub fn list_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_blank = |letter: char| letter.is_whitespace() || matches!(letter, '\u{200b}' | '\u{feff}');
    let lines = text.lines().map(move |line| {
        let mut candidates = line.match_indices('#').map(|(at, _)| &line[..at]);
        candidates.find(|before| before.is_empty() || before.ends_with(is_blank)).unwrap_or(line).trim_matches(is_blank)
    });
    (1..).zip(lines).filter(|(_, line)| !line.is_empty())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(EncodingError::NotUtf16) };
    char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<_, _>>().map_err(|_| EncodingError::NotUtf16)
}

fn normalize(mut text: String) -> String {
    text.drain(..text.len() - text.trim_start_matches('\u{feff}').len());
    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n");
    }
    // Each part of a concatenated file can have a byte order mark.
    if text.contains('\u{feff}') { text.replace("\n\u{feff}", "\n") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_and_line_endings_give_the_same_text() {
        for saved in ["ab\nMüller\n", "\u{feff}ab\r\nMüller\r\n", "ab\rMüller\r", "ab\n\u{feff}Müller\n"] {
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [saved.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes).unwrap(), "ab\nMüller\n", "{bytes:?}");
            }
        }
    }

    #[test]
    fn latin1_is_read_only_on_request() {
        assert_eq!(decode(b"a\nM\xfcller"), Err(EncodingError::NotUtf8(2)));
        assert_eq!(decode_or_latin1(b"M\xc3\xbcller\r\nM\xfcller").unwrap(), "Müller\nMüller");
    }

    #[test]
    fn binary_and_truncated_files_are_refused() {
        assert_eq!(decode_or_latin1(b"PK\x03\x04\x14\0\0\0"), Err(EncodingError::Binary));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(EncodingError::NotUtf16));
    }

    #[test]
    fn comments_and_blank_lines_are_not_listed() {
        let lines: Vec<_> = list_lines("# chat\n\n https://a/#b\t# May\n  # end").collect();
        assert_eq!(lines, [(3, "https://a/#b")]);
    }
}
