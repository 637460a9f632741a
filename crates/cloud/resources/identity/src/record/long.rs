//! Fits names and ids of any length and script into the last part of a length-limited key.

use std::borrow::Cow;

use super::limit::sha256;

/// Returns `text` if it has at most `bytes_max` bytes, otherwise its prefix plus a digest of the whole. That form is
/// longer than any verbatim text, so the two cannot collide.
pub(super) fn part(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return Cow::Borrowed(text);
    }
    let digest = hex::encode(sha256(text));
    // A character has at most four bytes.
    let start = text.floor_char_boundary(bytes_max + 3 - digest.len());
    Cow::Owned(format!("{}~{digest}", &text[..start]))
}

#[cfg(test)]
mod tests {
    use store::Record;
    use store::port::LIMITS;

    use crate::record::{NameOf, Region};

    #[test]
    fn long_names_fit_their_keys_and_stay_distinct() {
        let scope = "s".repeat(64);
        let key = |name: &str| NameOf::ApplicationCredential.key(&scope, name);
        // An earlier release stored names of this length verbatim.
        let released = format!("application-credential-name/{scope}/{}", "é".repeat(192));
        assert_eq!(key(&"é".repeat(192)).to_text(), released);
        let region = format!("region/{}", "a".repeat(255));
        assert_eq!(Region::key_of(&"a".repeat(255)).to_text(), region);
        for letter in ["é", "語", "😀"] {
            for before in 0..4 {
                let long = "a".repeat(before) + &letter.repeat(255 - before);
                let other = "a".repeat(before) + &letter.repeat(254 - before) + "b";
                for (one, another, raw_max) in
                    [(key(&long), key(&other), 384 + 93), (Region::key_of(&long), Region::key_of(&other), 255 + 7)]
                {
                    let bytes = one.as_bytes().len();
                    assert!(one != another && (raw_max + 1..=LIMITS.key_bytes).contains(&bytes), "{one}");
                }
            }
        }
    }
}
