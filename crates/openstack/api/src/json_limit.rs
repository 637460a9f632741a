//! A bound on the memory of a parsed JSON body, checked before parsing.
//!
//! A parsed document can be a hundred times as large as its text: the seven bytes `{"":0},` become a tree node of 632.
//! One pass over the text estimates that size. Out of scope: syntax, which the parser checks.

use crate::fault::Fault;

/// The maximum estimated size: about 10,000 objects, or 130,000 list items. Legitimate bodies have a few hundred.
const PARSED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The first node of an object's tree.
const OBJECT_BYTES: usize = 640;
/// The first allocation of a list.
const LIST_BYTES: usize = 128;
/// A value or a member's name, with the unused capacity of its container.
const ITEM_BYTES: usize = 64;

/// Rejects a body that would take too much memory once parsed.
pub fn check(body: &[u8]) -> Result<(), Fault> {
    if parsed_bytes(body) <= PARSED_BYTES_MAX {
        return Ok(());
    }
    Err(Fault::bad_request("The body has too many JSON objects and values. Send fewer in one request."))
}

/// The estimated size of the document's structure. Its strings are not larger than the text.
fn parsed_bytes(body: &[u8]) -> usize {
    let (mut total, mut is_in_string) = (0, false);
    let mut bytes = body.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => {
                bytes.next();
            }
            (b'{', false) => total += OBJECT_BYTES,
            (b'[', false) => total += LIST_BYTES,
            (b',' | b':', false) => total += ITEM_BYTES,
            _ => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_of(item: &str, count: usize) -> Vec<u8> {
        format!("[{}]", vec![item; count].join(",")).into_bytes()
    }

    #[test]
    fn structure_counts_and_text_does_not() {
        assert!(check(&list_of(r#"{"":0}"#, 140_000)).is_err());
        assert!(check(&list_of("[0]", 250_000)).is_err());
        assert!(check(&list_of("0", 500_000)).is_err());
        assert!(check(&list_of(r#"{"destination":"10.0.0.0/8","nexthop":"10.0.0.1"}"#, 5_000)).is_ok());
        let text = serde_json::to_string(&r#"{"":0},\"#.repeat(50_000)).unwrap();
        assert_eq!(parsed_bytes(text.as_bytes()), 0);
        assert_eq!(parsed_bytes(br#"["\\",{}]"#), LIST_BYTES + ITEM_BYTES + OBJECT_BYTES);
    }
}
