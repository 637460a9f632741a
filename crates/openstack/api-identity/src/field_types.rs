//! Body field types specific to Keystone: see [`api::body!`].

use std::marker::PhantomData;

use api::One;
use api::body::{BodyType, Flag, NamedBody, Nullable, Text, Value};
use api::schema::{Member, Object, Schema};
use serde_json::json;

/// Any string. Names, ids and passwords are validated where they are used.
pub(crate) type AnyText = Text<0, { usize::MAX }>;

/// A string that null clears.
pub(crate) struct ClearableText;

impl BodyType for ClearableText {
    type Out = Option<String>;
    const SCHEMA: Schema = Schema::Nullable(&AnyText::SCHEMA);
    const REQUIRED: bool = false;
    fn read(value: Value) -> Option<Option<String>> {
        if value.is_null() { Some(Some(String::new())) } else { AnyText::read(value).map(Some) }
    }
    fn absent() -> Option<Option<String>> {
        Some(None)
    }
}

api::body! {
    /// Options of a domain, a project or a role.
    pub(crate) struct Options {
        /// Blocks updates and deletion until it is changed; null unsets it.
        "immutable" => immutable: Nullable<Flag>,
    }
}

/// Renders the options.
pub(crate) fn options(immutable: Option<bool>) -> Value {
    immutable.map_or_else(|| json!({}), |immutable| json!({ "immutable": immutable }))
}

/// An object wrapped under its name, like [`One`]. Sibling members are ignored.
pub(crate) struct Envelope<K>(PhantomData<K>);

impl<K: BodyType + NamedBody> Envelope<K> {
    const OBJECT: Object = Object {
        known: &[Member { required: true, ..Member::new(K::ONE, K::SCHEMA) }],
        required: &[],
        named: None,
        least: 0,
        open: true,
    };
}

impl<K: BodyType + NamedBody> BodyType for Envelope<K> {
    type Out = K::Out;
    const SCHEMA: Schema = Schema::Object(&Envelope::<K>::OBJECT);
    fn read(value: Value) -> Option<K::Out> {
        One::<K>::read(value)
    }
}
