//! The responses of a directory: distinguished names, and the framing of messages.

use identity_backends::ldap::{dn, read_message};
use ldap3::asn1::{PL, StructureTag, parse_tag};

use crate::{RUNTIME, Target, texts};

pub(crate) const NAME: Target = Target::new("ldap-name", 256, name_seeds, name);
pub(crate) const MESSAGE: Target = Target::new("ldap-message", 1024, message_seeds, message);

/// The nesting that the relay permits.
const DEPTH_MAX: usize = 8;

fn name_seeds() -> Vec<Vec<u8>> {
    texts(["uid=alice,dc=corp", r"CN=Doe\, Jane + uid=m\c3\bcller, OU=a\\,DC=corp"])
}

/// Reads the input as a name, and as a value in both forms of escapes.
fn name(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    assert_eq!(dn::depth_below(&text, &text), Some(0));
    let escape = |it: char| if it.is_alphanumeric() { it.to_string() } else { format!("\\{it}") };
    let values: [String; 2] =
        [text.chars().map(escape).collect(), text.bytes().map(|byte| format!("\\{byte:02x}")).collect()];
    let names = values.map(|value| format!("cn={value},dc=corp"));
    assert_eq!(dn::normalize(&names[0]), dn::normalize(&names[1]), "two spellings of a name differ");
    for name in &names {
        assert_eq!(dn::depth_below(name, "DC=corp"), Some(1), "a value moves its entry in the tree");
        assert_eq!(dn::first_value(name).as_deref(), Some(&*text));
    }
    dn::first_value(&text).is_some()
}

/// A bind response, with short lengths and with Active Directory's, and the deepest message.
fn message_seeds() -> Vec<Vec<u8>> {
    let content: &[u8] = b"\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00";
    let deepest = (0..DEPTH_MAX as u8).rev().flat_map(|below| [0x30, 2 * below]).collect();
    vec![[&b"\x30\x0c"[..], content].concat(), [&b"\x30\x84\0\0\0\x0c"[..], content].concat(), deepest]
}

/// The relay protects `ldap3` only if both agree on the end and the depth of a message.
fn message(input: &[u8]) -> bool {
    let mut unread = input;
    let Ok(message) = RUNTIME.block_on(read_message(&mut unread)) else { return false };
    assert_eq!([message.as_slice(), unread].concat(), input, "the relay changes the stream");
    match parse_tag(&message) {
        Ok((rest, tag)) => assert!(rest.is_empty() && measure_depth(&tag) <= DEPTH_MAX, "ldap3 reads another message"),
        Err(error) => assert!(!error.is_incomplete(), "ldap3 continues into the next message"),
    }
    true
}

fn measure_depth(tag: &StructureTag) -> usize {
    match &tag.payload {
        PL::P(_) => 0,
        PL::C(inner) => 1 + inner.iter().map(measure_depth).max().unwrap_or(0),
    }
}
