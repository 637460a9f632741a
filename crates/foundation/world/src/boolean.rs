//! Booleans as people and OpenStack's clients write them. Letter case and surrounding white space do not matter.

/// Parses the words of OpenStack's `oslo.utils`.
pub fn parse(text: &str) -> Option<bool> {
    select(text, &["true", "t", "yes", "y", "on", "1"], &["false", "f", "no", "n", "off", "0"])
}

/// Like [`parse`], but an unknown word is false, as in OpenStack's properties.
pub fn is_true(text: &str) -> bool {
    parse(text) == Some(true)
}

/// Parses one of Mainstay's own switches, which are not bound to OpenStack's words.
pub fn parse_switch(text: &str) -> Option<bool> {
    parse(text).or_else(|| select(text, &["enable", "enabled", "always"], &["disable", "disabled", "never"]))
}

fn select(text: &str, true_words: &[&str], false_words: &[&str]) -> Option<bool> {
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text.trim()));
    if is_among(true_words) { Some(true) } else { is_among(false_words).then_some(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_switches_have_more_words_than_openstack() {
        assert_eq!(["True", "t", "YES", "y", " on\n", "1"].map(parse), [Some(true); 6]);
        assert_eq!(["False", "F", "no", "N", "Off", "0"].map(parse), [Some(false); 6]);
        assert_eq!(["", "2", "ture", "enabled"].map(parse), [None; 4]);
        assert_eq!(["Enabled", "never", "0", "maybe"].map(parse_switch), [Some(true), Some(false), Some(false), None]);
    }
}
