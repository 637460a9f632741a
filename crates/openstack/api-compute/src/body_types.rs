//! Field types for request bodies, in addition to those of [`api::body!`].

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use api::body::{Any, BodyType, ByName, Count, IgnoredMembers, ParsedText, Text, TextFormat, Value};
use api::schema::{Form, Object, Schema};

/// An ignored value.
pub(crate) type Anything = IgnoredMembers;
/// Short keys with short string values.
pub(crate) type Metadata = ByName<Text<0, 255>, 255>;
/// An amount: Nova stores all of them in 32 bits.
pub(crate) type Amount<const MIN: i64> = Count<MIN, { i32::MAX as i64 }>;

macro_rules! spelled {
    ($($name:ident = $what:literal),+ $(,)?) => {
        $(
            pub(crate) struct $name;
            impl TextFormat for $name {
                const NAME: &'static str = $what;
            }
        )+
    };
}

spelled!(Uuid = "UUID", Address = "IP address", Ipv4 = "IPv4 address", Ipv6 = "IPv6 address");

/// The id of a `T`.
pub(crate) type Id<T> = ParsedText<T, Uuid>;
/// An address.
pub(crate) type Ip = ParsedText<IpAddr, Address>;
/// A server's IPv4 access address.
pub(crate) type AccessV4 = ParsedText<AccessAddress<Ipv4Addr>, Ipv4>;
/// A server's IPv6 access address.
pub(crate) type AccessV6 = ParsedText<AccessAddress<Ipv6Addr>, Ipv6>;

/// An access address; an empty string means none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AccessAddress<A>(pub(crate) Option<A>);

impl<A: FromStr> FromStr for AccessAddress<A> {
    type Err = A::Err;
    fn from_str(text: &str) -> Result<AccessAddress<A>, A::Err> {
        if text.is_empty() { Ok(AccessAddress(None)) } else { text.parse().map(|address| AccessAddress(Some(address))) }
    }
}

/// An enumeration that is parsed from one of a few words.
pub(crate) trait Choice: Sized {
    /// The words, as a regular expression.
    const WORDS: &'static str;
    /// Parses a word; `None` if it is not one of them.
    fn of(word: &str) -> Option<Self>;
}

/// One of a few words.
pub(crate) struct OneOf<T>(PhantomData<T>);

impl<T: Choice> BodyType for OneOf<T> {
    type Out = T;
    const SCHEMA: Schema = Schema::Text(
        0,
        usize::MAX,
        Some(&Form { name: "word", pattern: T::WORDS, matches: |text| T::of(text).is_some() }),
    );
    fn read(value: Value) -> Option<T> {
        T::of(value.as_str()?)
    }
}

/// The name of an availability zone. It has no colon, because `zone:host` is split there.
pub(crate) struct ZoneName;

impl BodyType for ZoneName {
    type Out = String;
    const SCHEMA: Schema = Schema::Text(
        1,
        255,
        Some(&Form {
            name: "name of a zone without colons and without spaces at its ends",
            pattern: "",
            matches: |text| !text.contains(':') && text.trim() == text,
        }),
    );
    fn read(value: Value) -> Option<String> {
        Text::<1, 255>::read(value)
    }
}

/// The maximum number of characters in a tag.
pub(crate) const TAG_CHARS_MAX: usize = 60;

/// A tag of a server. It has no slash and no comma, because it appears in paths and lists.
pub(crate) struct Tag;

impl Tag {
    /// Whether a text can be one.
    pub(crate) fn fits(text: &str) -> bool {
        (1..=TAG_CHARS_MAX).contains(&text.chars().count()) && !text.contains(['/', ','])
    }
}

impl BodyType for Tag {
    type Out = String;
    const SCHEMA: Schema =
        Schema::Text(1, TAG_CHARS_MAX, Some(&Form { name: "tag", pattern: "^[^,/]*$", matches: Tag::fits }));
    fn read(value: Value) -> Option<String> {
        Text::<1, TAG_CHARS_MAX>::read(value)
    }
}

/// Extra specs of a flavor: texts and numbers by key.
pub(crate) struct ExtraSpecs;

impl BodyType for ExtraSpecs {
    type Out = BTreeMap<String, Value>;
    const SCHEMA: Schema = Schema::Object(&Object::map(
        &Form {
            name: "key of an extra spec",
            pattern: "^[a-zA-Z0-9_:. -]{1,255}$",
            matches: |key| {
                let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b':' | b'.' | b' ');
                (1..=255).contains(&key.len()) && key.bytes().all(plain)
            },
        },
        &Schema::Any,
        0,
    ));
    fn read(value: Value) -> Option<BTreeMap<String, Value>> {
        ByName::<Any, 255>::read(value)
    }
}

/// A string, or a number converted to one; `None` for other values.
pub(crate) fn text_of(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use api::Microversion;
    use api::schema::check;
    use serde_json::json;

    use super::*;

    fn read<K: BodyType>(value: Value) -> Option<K::Out> {
        check(&value, &K::SCHEMA, Microversion(2, 1)).ok()?;
        Some(K::read(value).expect("it has passed the check"))
    }

    #[test]
    fn kinds_parse_every_value_their_schema_accepts() {
        assert_eq!(read::<AccessV4>(json!("")).map(|address| address.0), Some(None));
        assert_eq!(
            read::<AccessV4>(json!("192.0.2.1")).map(|address| address.0),
            Some(Some(Ipv4Addr::new(192, 0, 2, 1)))
        );
        assert!(read::<AccessV4>(json!("::1")).is_none());
        assert_eq!(read::<api::body::RequiredOrNull<Text<0, 3>>>(json!(null)), Some(None));
        assert_eq!(read::<ZoneName>(json!("east")), Some("east".to_owned()));
        assert!(read::<ZoneName>(json!("east:node-1")).is_none());
        assert!(read::<Tag>(json!("a,b")).is_none() && read::<Tag>(json!("red")).is_some());
        assert!(
            read::<ExtraSpecs>(json!({ "hw:x": 1 })).is_some() && read::<ExtraSpecs>(json!({ "a/b": 1 })).is_none()
        );
    }
}
