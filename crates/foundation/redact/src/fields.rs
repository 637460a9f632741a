//! The descriptors of all messages, and the class of each field as `fields.txt` declares it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind};

/// The treatment of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// It stays, except for credentials in URLs. A message is redacted by the classes of its own fields.
    Public,
    /// It is replaced by the placeholder.
    Secret,
    /// It is replaced by as many zeros, because its reader checks its length.
    Zeroed,
    /// It is removed.
    Dropped,
    /// Names and values, which are secret except for those that Mainstay interprets.
    Properties,
    /// A key of the store.
    Key,
    /// The value of the key in the sibling field `key`.
    Record,
    /// An encoded message.
    Encoded(EncodedType),
}

/// The type of the message in a bytes field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EncodedType {
    /// Always the type with this full name.
    Named(&'static str),
    /// The input of the workflow in the sibling field `kind`.
    Input,
    /// The state of the enclosing operation's workflow.
    State,
    /// The request of the method in the sibling field `method`.
    Request,
    /// Its response.
    Response,
}

/// The classes by the full names of their fields.
pub(crate) static CLASSES: LazyLock<BTreeMap<String, Class>> = LazyLock::new(|| parse(include_str!("fields.txt")));

/// The descriptors of all of Mainstay's protocols.
pub fn pool() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        let encoded: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.binpb"));
        DescriptorPool::decode(encoded).expect("the build script has validated the descriptors")
    });
    &POOL
}

/// Whether the field can hold text or bytes of its own, and so needs a class.
pub(crate) fn needs_class(field: &FieldDescriptor) -> bool {
    field.is_map() || matches!(field.kind(), Kind::String | Kind::Bytes)
}

/// The declared class, or else the safe one.
pub(crate) fn class_of(field: &FieldDescriptor) -> Class {
    let undeclared = if needs_class(field) { Class::Secret } else { Class::Public };
    CLASSES.get(field.full_name()).copied().unwrap_or(undeclared)
}

fn parse(text: &'static str) -> BTreeMap<String, Class> {
    let (mut classes, mut package, mut message) = (BTreeMap::new(), "", "");
    for word in text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace) {
        if let Some(name) = word.strip_prefix('[').and_then(|word| word.strip_suffix(']')) {
            package = name;
        } else if let Some(name) = word.strip_suffix(':') {
            message = name;
        } else {
            let (field, class) = parse_field(word);
            classes.insert(format!("{package}.{message}.{field}"), class);
        }
    }
    classes
}

fn parse_field(word: &'static str) -> (&'static str, Class) {
    if let Some(field) = word.strip_prefix('-') {
        return (field, Class::Secret);
    }
    let Some((field, class)) = word.split_once('=') else { return (word, Class::Public) };
    let class = match class {
        "zeroed" => Class::Zeroed,
        "dropped" => Class::Dropped,
        "properties" => Class::Properties,
        "key" => Class::Key,
        "record" => Class::Record,
        "input" => Class::Encoded(EncodedType::Input),
        "state" => Class::Encoded(EncodedType::State),
        "request" => Class::Encoded(EncodedType::Request),
        "response" => Class::Encoded(EncodedType::Response),
        name => Class::Encoded(EncodedType::Named(name)),
    };
    (field, class)
}
