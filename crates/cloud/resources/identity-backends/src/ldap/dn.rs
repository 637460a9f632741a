//! Comparison of distinguished names (RFC 4514). Pure.
//!
//! Letter case, the form of escapes, insignificant spaces and the order within a multi-valued RDN do not matter.

/// The canonical form of `dn`. Its only commas are those between RDNs.
pub fn normalize(dn: &str) -> String {
    if dn.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b',' | b'=' | b'.' | b'-' | b'_'))
    {
        return dn.to_ascii_lowercase();
    }
    let normalize_pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = fold(&unescape(value)).replace('\\', "\\5c").replace(',', "\\2c").replace('+', "\\2b");
        format!("{}={value}", fold(name))
    };
    let normalize_rdn = |rdn: &str| {
        let mut pairs: Vec<_> = split(rdn, '+').map(normalize_pair).collect();
        pairs.sort();
        pairs.join("+")
    };
    split(dn, ',').map(normalize_rdn).collect::<Vec<_>>().join(",")
}

/// A name as directories compare it.
pub(super) fn fold(name: &str) -> String {
    name.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase()
}

/// The first value of `dn`.
pub fn first_value(dn: &str) -> Option<String> {
    let pair = split(split(dn, ',').next()?, '+').next()?;
    Some(unescape(pair.split_once('=')?.1.trim_start()))
}

/// The number of levels from `base` down to `dn`, if it is within `base`.
pub fn depth_below(dn: &str, base: &str) -> Option<usize> {
    let dn = format!(",{}", normalize(dn));
    Some(dn.strip_suffix(&format!(",{}", normalize(base)))?.matches(',').count())
}

/// The labels of the DNS domain that the `dc` components of `dn` name.
pub(super) fn list_dns_labels(dn: &str) -> Vec<String> {
    normalize(dn).split(',').filter_map(|rdn| rdn.strip_prefix("dc=")).map(str::to_owned).collect()
}

/// The likely root of the directory that contains `dn`: its `dc` components, or else its last one.
pub(super) fn find_root(dn: &str) -> String {
    let dn = normalize(dn);
    let rdns: Vec<_> = dn.split(',').collect();
    let first = rdns.iter().position(|rdn| rdn.starts_with("dc=")).unwrap_or(rdns.len() - 1);
    rdns[first..].join(",")
}

/// Splits at each `separator` that is not escaped.
fn split(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |character: char| {
        let is_separator = character == separator && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_separator
    })
}

fn unescape(value: &str) -> String {
    let mut bytes = Vec::with_capacity(value.len());
    let mut rest = value.as_bytes();
    while let [first, tail @ ..] = rest {
        let mut byte = [*first];
        rest = match tail {
            _ if *first != b'\\' => tail,
            [high, low, after @ ..] if hex::decode_to_slice([*high, *low], &mut byte).is_ok() => after,
            [escaped, after @ ..] => {
                byte = [*escaped];
                after
            }
            [] => tail,
        };
        bytes.extend(byte);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_name_are_equal() {
        for (first, second) in [
            ("UID=Alice,DC=Corp", "uid = alice , dc=corp"),
            (r"cn=Doe\, Jane,dc=corp", r"CN=doe\2C  jane,dc=corp"),
            ("cn=MÜLLER,dc=corp", r"cn=m\c3\bcller,dc=corp"),
            ("cn=a+uid=b,dc=corp", "uid=b + cn=a,dc=corp"),
            (r"cn=a\\,dc=corp", r"cn=a\5c,dc=corp"),
        ] {
            assert_eq!(normalize(first), normalize(second));
            assert_eq!(depth_below(first, "DC=corp"), Some(1));
        }
    }

    #[test]
    fn escaped_separator_is_part_of_the_value() {
        assert_ne!(normalize(r"cn=a\,ou=admins,dc=corp"), normalize("cn=a,ou=admins,dc=corp"));
        assert_ne!(normalize(r"cn=a\5c2cb"), normalize(r"cn=a\2cb"));
        assert_eq!(depth_below(r"cn=a\,ou=admins,dc=corp", "ou=admins,dc=corp"), None);
        assert_eq!(first_value(r"cn=Doe\, Jane+uid=j,dc=corp").unwrap(), "Doe, Jane");
        assert_eq!(["ou=a,DC=b, dc=c", "ou=a,o=b"].map(find_root), ["dc=b,dc=c", "o=b"]);
    }
}
