//! The syntax of a file with unlock keys. Operators collect the keys of several hosts in one, with comments or labels.

use config::text_file;
use pki::UnlockKey;

const KEY_DIGITS: usize = 64;

/// Why a file has no usable keys. It never quotes the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    #[error("line {0} is not a key of {KEY_DIGITS} hexadecimal digits; start a comment with #")]
    Line(usize),
    #[error("it has no key, only comments or blank lines")]
    Empty,
}

/// Parses at least one key.
pub fn parse_keys(text: &str) -> Result<Vec<UnlockKey>, KeyFileError> {
    let mut keys = Vec::new();
    for (number, line) in text_file::list_lines(text) {
        keys.extend(parse_line(line).ok_or(KeyFileError::Line(number))?);
    }
    if keys.is_empty() { Err(KeyFileError::Empty) } else { Ok(keys) }
}

/// Whether a file begins like one with keys, even if a later line is damaged.
pub fn starts_with_key(content: &[u8]) -> bool {
    let text = text_file::decode_or_latin1(content).unwrap_or_default();
    text_file::list_lines(&text).map_while(|(_, line)| parse_line(line)).any(|keys| !keys.is_empty())
}

fn parse_line(line: &str) -> Option<Vec<UnlockKey>> {
    // A host's own file has no line end, so `cat` joins its key to the next key or comment.
    let line = if line.starts_with(';') { "" } else { line.split('#').next()? };
    let labelled = line.split_once(':').filter(|(label, _)| label.len() < KEY_DIGITS && !label.contains('='));
    let words = labelled.map_or(line, |(_, keys)| keys).split_whitespace();
    let keys = words.flat_map(|word| word.trim_matches(['"', '\'', ',']).as_bytes().chunks(KEY_DIGITS));
    keys.map(|digits| UnlockKey::read(str::from_utf8(digits).ok()?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(template: &str) -> String {
        template.replace('@', &"a1".repeat(32)).replace('%', &"b2".repeat(32))
    }

    #[test]
    fn labelled_and_concatenated_keys_are_read() {
        for template in ["@ %", "# c1, December\n@\n\n% # c2", "c1: @\nc2:\n  \"%\"", "@%", "; c1\n@# c2\n%"] {
            let text = fill(template);
            let keys: Vec<String> = parse_keys(&text).unwrap().iter().map(UnlockKey::write).collect();
            assert_eq!(keys, ["@", "%"].map(fill), "{template}");
            assert!(starts_with_key(format!("\u{feff}{text}\nnote").as_bytes()), "{template}");
        }
        assert!(!starts_with_key(fill("# S3\nSECRET=@").as_bytes()));
    }

    #[test]
    fn damaged_line_is_named() {
        for template in ["@\n%0", "# c1\na1a1", "@\nDecember", "\n@c2: %"] {
            assert_eq!(parse_keys(&fill(template)).err(), Some(KeyFileError::Line(2)), "{template}");
        }
        assert_eq!(parse_keys(&fill("# @")).err(), Some(KeyFileError::Empty));
    }
}
