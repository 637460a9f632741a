//! Finds the longest of a fixed set of prefixes that a key begins with. The search compares integers in one small array.

/// Values by key prefix. A prefix is text without NUL.
pub struct Prefixes<T> {
    /// The first bytes of each prefix, sorted.
    heads: Vec<u128>,
    items: Vec<Prefix<T>>,
}

struct Prefix<T> {
    text: &'static str,
    /// The next item to try: the last earlier one that is a prefix of this one, or has the same head.
    fallback: Option<usize>,
    value: T,
}

impl<T> FromIterator<(&'static str, T)> for Prefixes<T> {
    fn from_iter<I: IntoIterator<Item = (&'static str, T)>>(all: I) -> Prefixes<T> {
        let mut all: Vec<_> = all.into_iter().collect();
        all.sort_by_key(|(text, _)| *text);
        let heads: Vec<u128> = all.iter().map(|(text, _)| head(text.as_bytes())).collect();
        let mut items: Vec<Prefix<T>> = Vec::with_capacity(all.len());
        for (at, (text, value)) in all.into_iter().enumerate() {
            let fallback = (0..at).rfind(|other| heads[*other] == heads[at] || text.starts_with(items[*other].text));
            items.push(Prefix { text, fallback, value });
        }
        Prefixes { heads, items }
    }
}

impl<T> Prefixes<T> {
    /// The value of the longest prefix of `key`.
    pub fn find(&self, key: &[u8]) -> Option<&T> {
        let wanted = head(key);
        let mut at = self.heads.partition_point(|head| *head <= wanted).checked_sub(1)?;
        loop {
            let item = &self.items[at];
            // The heads decide for most prefixes. The padding of a short key cannot match, as no prefix contains NUL.
            let equal_bytes = (self.heads[at] ^ wanted).leading_zeros() as usize / 8;
            if equal_bytes >= item.text.len() || (self.heads[at] == wanted && key.starts_with(item.text.as_bytes())) {
                return Some(&item.value);
            }
            at = item.fallback?;
        }
    }
}

/// The first bytes of `text`, padded with zeros. A smaller number means an earlier text.
pub(crate) fn head(text: &[u8]) -> u128 {
    u128::from_be_bytes(text.first_chunk().copied().unwrap_or_else(|| {
        let mut padded = [0; 16];
        padded[..text.len()].copy_from_slice(text);
        padded
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_prefix_is_found() {
        let all = ["p/", "p/claim/", "p/node/", "port/", "application-credential/", "application-credential-name/"];
        let prefixes: Prefixes<&str> = all.into_iter().map(|text| (text, text)).collect();
        let others = ["", "a", "p", "p/d", "p/z", "q", "application-credential", "application-credentials/"];
        for key in all.iter().chain(&others).flat_map(|start| [start.to_string(), format!("{start}0123456789abcdef")]) {
            let expected = all.iter().filter(|text| key.starts_with(**text)).max_by_key(|text| text.len());
            assert_eq!(prefixes.find(key.as_bytes()), expected, "{key}");
        }
    }
}
