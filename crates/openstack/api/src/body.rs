//! Request bodies, declared once: one struct defines the handler's input, the validation schema and the API
//! description.
//!
//! ```
//! api::body! {
//!     /// A flavor to be made.
//!     pub struct NewFlavor {
//!         /// Its name.
//!         "name" => name: api::body::Text<1, 255>,
//!         /// Memory in MiB.
//!         "ram" => ram: api::body::Count<1, 1_048_576>,
//!         "OS-FLV-EXT-DATA:ephemeral" => ephemeral: Option<api::body::Count<0, 1024>>,
//!         /// Description.
//!         "description" => description: api::body::OrNull<api::body::Text<0, 65535>> = since(2, 55),
//!     }
//! }
//! ```
//!
//! A handler takes `Body<NewFlavor>`, or `Body<One<NewFlavor>>` if the object is wrapped in a named member
//! (`NamedBody`). Unknown members are rejected; `"*" => rest: Rest` collects them instead, and `IgnoredMembers` ignores
//! them.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::str::FromStr;

use axum::extract::{FromRequest, Request};
use serde_json::Map;
pub use serde_json::Value;

use crate::extract::Json;
use crate::fault::Fault;
use crate::request::RequestCx;
use crate::schema::{Form, Member, Object, Schema, check, parse_bool};

/// The type of a value in a body: its schema, and its parsed form.
pub trait BodyType {
    /// The parsed form that a handler receives.
    type Out;
    /// The value's schema.
    const SCHEMA: Schema;
    /// Whether the member is required.
    const REQUIRED: bool = true;

    /// Parses a value that has passed validation.
    fn read(value: Value) -> Option<Self::Out>;

    /// The result for an absent member.
    fn absent() -> Option<Self::Out> {
        None
    }

    /// Takes the member `name`.
    fn take(members: &mut Map<String, Value>, name: &str) -> Option<Self::Out> {
        match members.remove(name) {
            Some(value) => Self::read(value),
            None => Self::absent(),
        }
    }
}

/// Text of `MIN` to `MAX` characters.
pub struct Text<const MIN: usize, const MAX: usize>;

impl<const MIN: usize, const MAX: usize> BodyType for Text<MIN, MAX> {
    type Out = String;
    const SCHEMA: Schema = Schema::Text(MIN, MAX, None);
    fn read(value: Value) -> Option<String> {
        match value {
            Value::String(text) => Some(text),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => None,
        }
    }
}

/// A display name: 1 to 255 printable characters, without surrounding spaces.
pub struct Name;

impl BodyType for Name {
    type Out = String;
    const SCHEMA: Schema = Schema::Text(
        1,
        255,
        Some(&Form {
            name: "name without spaces at its ends and with printable characters only",
            pattern: "",
            matches: |text| text.trim() == text && !text.chars().any(char::is_control),
        }),
    );
    fn read(value: Value) -> Option<String> {
        Text::<1, 255>::read(value)
    }
}

/// A strict boolean.
pub struct Flag;

impl BodyType for Flag {
    type Out = bool;
    const SCHEMA: Schema = Schema::Flag;
    fn read(value: Value) -> Option<bool> {
        value.as_bool()
    }
}

/// A boolean, in any of the spellings that clients use.
pub struct LenientBool;

impl BodyType for LenientBool {
    type Out = bool;
    const SCHEMA: Schema = Schema::LenientBool;
    fn read(value: Value) -> Option<bool> {
        parse_bool(&value)
    }
}

/// An integer, or a string that contains one.
pub struct Count<const MIN: i64, const MAX: i64>;

impl<const MIN: i64, const MAX: i64> BodyType for Count<MIN, MAX> {
    type Out = i64;
    const SCHEMA: Schema = Schema::Count(MIN, MAX);
    fn read(value: Value) -> Option<i64> {
        crate::schema::count(&value).and_then(|number| i64::try_from(number).ok())
    }
}

/// Names the string format of a `T`: see [`ParsedText`].
pub trait TextFormat {
    /// The human-readable name, such as `IP address`.
    const NAME: &'static str;
}

/// A string that parses as a `T`.
pub struct ParsedText<T, S>(PhantomData<(T, S)>);

impl<T: FromStr, S: TextFormat> BodyType for ParsedText<T, S> {
    type Out = T;
    const SCHEMA: Schema = Schema::Text(
        0,
        usize::MAX,
        Some(&Form { name: S::NAME, pattern: "", matches: |text| text.parse::<T>().is_ok() }),
    );
    fn read(value: Value) -> Option<T> {
        value.as_str()?.parse().ok()
    }
}

/// Any value, unchanged.
pub struct Any;

impl BodyType for Any {
    type Out = Value;
    const SCHEMA: Schema = Schema::Any;
    fn read(value: Value) -> Option<Value> {
        Some(value)
    }
}

/// An attribute of an unsupported extension. It is accepted only if it requests nothing.
pub struct UnsupportedMember;

impl BodyType for UnsupportedMember {
    type Out = ();
    const SCHEMA: Schema = Schema::Unsupported;
    const REQUIRED: bool = false;
    fn read(_: Value) -> Option<()> {
        Some(())
    }
    fn absent() -> Option<()> {
        Some(())
    }
}

/// Collects all unknown members. It must be declared last, with the name `"*"`.
pub struct Rest;

impl BodyType for Rest {
    type Out = Map<String, Value>;
    const SCHEMA: Schema = Schema::Any;
    const REQUIRED: bool = false;
    fn read(_: Value) -> Option<Map<String, Value>> {
        None
    }
    fn take(members: &mut Map<String, Value>, _: &str) -> Option<Map<String, Value>> {
        Some(std::mem::take(members))
    }
}

/// Ignores all unknown members. It must be declared last, with the name `"*"`.
pub struct IgnoredMembers;

impl BodyType for IgnoredMembers {
    type Out = ();
    const SCHEMA: Schema = Schema::Any;
    const REQUIRED: bool = false;
    fn read(_: Value) -> Option<()> {
        Some(())
    }
    fn absent() -> Option<()> {
        Some(())
    }
}

/// Optional; null is rejected.
impl<K: BodyType> BodyType for Option<K> {
    type Out = Option<K::Out>;
    const SCHEMA: Schema = K::SCHEMA;
    const REQUIRED: bool = false;
    fn read(value: Value) -> Option<Option<K::Out>> {
        K::read(value).map(Some)
    }
    fn absent() -> Option<Option<K::Out>> {
        Some(None)
    }
}

/// Optional; null means absent.
pub struct OrNull<K>(PhantomData<K>);

impl<K: BodyType> BodyType for OrNull<K> {
    type Out = Option<K::Out>;
    const SCHEMA: Schema = Schema::Nullable(&K::SCHEMA);
    const REQUIRED: bool = false;
    fn read(value: Value) -> Option<Option<K::Out>> {
        if value.is_null() { Some(None) } else { K::read(value).map(Some) }
    }
    fn absent() -> Option<Option<K::Out>> {
        Some(None)
    }
}

/// A required member; null means none.
pub struct RequiredOrNull<K>(PhantomData<K>);

impl<K: BodyType> BodyType for RequiredOrNull<K> {
    type Out = Option<K::Out>;
    const SCHEMA: Schema = OrNull::<K>::SCHEMA;
    fn read(value: Value) -> Option<Option<K::Out>> {
        OrNull::<K>::read(value)
    }
}

/// Optional; null and the empty string, which old clients send, mean absent.
pub struct OrBlank<K>(PhantomData<K>);

impl<K: BodyType> BodyType for OrBlank<K> {
    type Out = Option<K::Out>;
    const SCHEMA: Schema = Schema::OrBlank(&K::SCHEMA);
    const REQUIRED: bool = false;
    fn read(value: Value) -> Option<Option<K::Out>> {
        if value.is_null() || value == "" { Some(None) } else { K::read(value).map(Some) }
    }
    fn absent() -> Option<Option<K::Out>> {
        Some(None)
    }
}

/// One, or a list of them.
pub struct OneOrList<K>(PhantomData<K>);

impl<K: BodyType> BodyType for OneOrList<K> {
    type Out = Vec<K::Out>;
    const SCHEMA: Schema = Schema::OneOrList(&K::SCHEMA);
    fn read(value: Value) -> Option<Vec<K::Out>> {
        if value.is_array() { List::<K>::read(value) } else { K::read(value).map(|one| vec![one]) }
    }
}

/// Optional; null clears the current value, and parses as `Some(None)`.
pub struct Nullable<K>(PhantomData<K>);

impl<K: BodyType> BodyType for Nullable<K> {
    type Out = Option<Option<K::Out>>;
    const SCHEMA: Schema = Schema::Nullable(&K::SCHEMA);
    const REQUIRED: bool = false;
    fn read(value: Value) -> Option<Option<Option<K::Out>>> {
        if value.is_null() { Some(Some(None)) } else { K::read(value).map(|value| Some(Some(value))) }
    }
    fn absent() -> Option<Option<Option<K::Out>>> {
        Some(None)
    }
}

/// An optional list; null is an empty list.
pub struct OrEmpty<K>(PhantomData<K>);

impl<K: BodyType> BodyType for OrEmpty<K> {
    type Out = Option<Vec<K::Out>>;
    const SCHEMA: Schema = Schema::Nullable(&List::<K>::SCHEMA);
    const REQUIRED: bool = false;
    fn read(value: Value) -> Option<Option<Vec<K::Out>>> {
        if value.is_null() { Some(Some(Vec::new())) } else { List::<K>::read(value).map(Some) }
    }
    fn absent() -> Option<Option<Vec<K::Out>>> {
        Some(None)
    }
}

/// A list of `MIN` to `MAX` items; by default, of at most [`ITEMS_MAX`](crate::schema::ITEMS_MAX).
pub struct List<K, const MIN: usize = 0, const MAX: usize = { usize::MAX }>(PhantomData<K>);

impl<K: BodyType, const MIN: usize, const MAX: usize> BodyType for List<K, MIN, MAX> {
    type Out = Vec<K::Out>;
    const SCHEMA: Schema = Schema::List(&K::SCHEMA, MIN, MAX);
    fn read(value: Value) -> Option<Vec<K::Out>> {
        match value {
            Value::Array(all) => all.into_iter().map(K::read).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Object(_) => None,
        }
    }
}

/// A list without duplicates.
pub struct Set<K>(PhantomData<K>);

impl<K: BodyType> BodyType for Set<K> {
    type Out = Vec<K::Out>;
    const SCHEMA: Schema = Schema::Set(&K::SCHEMA);
    fn read(value: Value) -> Option<Vec<K::Out>> {
        List::<K>::read(value)
    }
}

/// A map whose keys have 1 to `MAX` characters.
pub struct ByName<K, const MAX: usize>(PhantomData<K>);

impl<K: BodyType, const MAX: usize> BodyType for ByName<K, MAX> {
    type Out = BTreeMap<String, K::Out>;
    const SCHEMA: Schema = Schema::Object(&Object::map(
        &Form { name: "name", pattern: "^.+$", matches: |name| !name.is_empty() && name.chars().count() <= MAX },
        &K::SCHEMA,
        0,
    ));
    fn read(value: Value) -> Option<BTreeMap<String, K::Out>> {
        match value {
            Value::Object(all) => all.into_iter().map(|(name, value)| Some((name, K::read(value)?))).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => None,
        }
    }
}

/// A body object with a wrapper name: `{"port": {…}}`.
pub trait NamedBody {
    /// The singular name.
    const ONE: &'static str;
}

/// A body object that also has a bulk form: `{"ports": [{…}, …]}`.
pub trait BulkBody: NamedBody {
    /// The plural name.
    const MANY: &'static str;
    /// The maximum number of objects.
    const MANY_MAX: usize;
}

/// An object as the only member of a body, under its name.
pub struct One<K>(PhantomData<K>);

impl<K: BodyType + NamedBody> One<K> {
    const OBJECT: Object = Object::of(
        &[Member { name: K::ONE, schema: K::SCHEMA, required: true, since: None, until: None, doc: "" }],
        &[],
    );
}

impl<K: BodyType + NamedBody> BodyType for One<K> {
    type Out = K::Out;
    const SCHEMA: Schema = Schema::Object(&One::<K>::OBJECT);
    fn read(value: Value) -> Option<K::Out> {
        match value {
            Value::Object(mut outer) => outer.remove(K::ONE).and_then(K::read),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => None,
        }
    }
}

/// As [`One`], in a body whose other members are ignored.
pub struct OneAmongOthers<K>(PhantomData<K>);

impl<K: BodyType + NamedBody> BodyType for OneAmongOthers<K> {
    type Out = K::Out;
    const SCHEMA: Schema = Schema::Object(&Object { open: true, ..One::<K>::OBJECT });
    fn read(value: Value) -> Option<K::Out> {
        One::<K>::read(value)
    }
}

/// One object under its singular name, or a list under the plural name.
pub struct OneOrMany<K>(PhantomData<K>);

impl<K: BodyType + BulkBody> OneOrMany<K> {
    const ALL: Schema = Schema::List(&K::SCHEMA, 1, K::MANY_MAX);
    const OBJECT: Object = Object::of(
        &[Member { name: K::MANY, schema: OneOrMany::<K>::ALL, required: true, since: None, until: None, doc: "" }],
        &[],
    );
}

/// The objects of a single or bulk body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyItems<T> {
    /// The objects.
    pub all: Vec<T>,
    /// Whether the request was a list, in which case the response is one too.
    pub listed: bool,
}

impl<K: BodyType + BulkBody> BodyType for OneOrMany<K> {
    type Out = BodyItems<K::Out>;
    const SCHEMA: Schema = Schema::OneOrMany(&One::<K>::OBJECT, &OneOrMany::<K>::OBJECT);
    fn read(value: Value) -> Option<BodyItems<K::Out>> {
        let Value::Object(mut outer) = value else { return None };
        match outer.remove(K::MANY) {
            Some(all) => Some(BodyItems { all: List::<K>::read(all)?, listed: true }),
            None => Some(BodyItems { all: vec![K::read(outer.remove(K::ONE)?)?], listed: false }),
        }
    }
}

/// A request body, validated against its schema.
#[derive(Clone, Debug)]
pub struct Body<K: BodyType>(pub K::Out);

impl<K: BodyType, S: Sync> FromRequest<S> for Body<K> {
    type Rejection = Fault;
    async fn from_request(request: Request, state: &S) -> Result<Body<K>, Fault> {
        let cx = request.extensions().get::<RequestCx>().cloned();
        let cx = cx.ok_or_else(|| Fault::internal("a body is read without its family's layer"))?;
        let Json(value) = Json::<Value>::from_request(request, state).await?;
        read::<K>(value, &cx).map(Body)
    }
}

/// Validates a document against its schema and parses it.
pub fn read<K: BodyType>(mut value: Value, cx: &RequestCx) -> Result<K::Out, Fault> {
    if cx.legacy.is_v2_0 {
        crate::legacy_compute::convert_body(&mut value, &K::SCHEMA, cx.microversion);
    }

    check(&value, &K::SCHEMA, cx.microversion).map_err(|error| error.fault(cx.dialect))?;
    crate::audit::note_body_action(&cx.origin, &value);
    K::read(value).ok_or_else(|| Fault::internal("a body passed validation but cannot be parsed"))
}

/// Declares a body, or an object in one: see [the module](mod@crate::body).
#[macro_export]
macro_rules! body {
    (
        $(#[doc = $about:literal])*
        $vis:vis struct $name:ident $(in $one:literal $(/ $many:literal up to $max:literal)?)? {
            $(
                $(#[doc = $doc:literal])*
                $wire:literal => $field:ident : $kind:ty $(= $edition:ident($major:literal, $minor:literal))*
            ),* $(,)?
        }
    ) => {
        $(#[doc = $about])*
        #[derive(Clone, Debug)]
        $vis struct $name {
            $(
                $(#[doc = $doc])*
                $vis $field: <$kind as $crate::body::BodyType>::Out,
            )*
        }

        impl $crate::body::BodyType for $name {
            type Out = $name;
            const SCHEMA: $crate::schema::Schema = $crate::schema::Schema::Object(&$crate::schema::Object {
                known: &[$($crate::schema::Member {
                    required: <$kind as $crate::body::BodyType>::REQUIRED,
                    doc: concat!("", $($doc),*),
                    $($edition: Some($crate::Microversion($major, $minor)),)*
                    ..$crate::schema::Member::new($wire, <$kind as $crate::body::BodyType>::SCHEMA)
                }),*],
                required: &[],
                named: None,
                least: 0,
                open: $crate::schema::is_open(&[$($wire),*]),
            });
            fn read(value: $crate::body::Value) -> Option<$name> {
                let $crate::body::Value::Object(mut members) = value else { return None };
                Some($name { $($field: <$kind as $crate::body::BodyType>::take(&mut members, $wire)?),* })
            }
        }

        $(
            impl $crate::body::NamedBody for $name {
                const ONE: &'static str = $one;
            }

            $(
                impl $crate::body::BulkBody for $name {
                    const MANY: &'static str = $many;
                    const MANY_MAX: usize = $max;
                }
            )?
        )?
    };
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fault::Dialect;

    crate::body! {
        /// A resource to create.
        struct NewThing in "thing" / "things" up to 2 {
            /// Its name.
            "name" => name: Name,
            "size:gib" => size: Option<Count<1, 10>>,
            "tags" => tags: OrNull<List<Text<0, 3>>>,
            "owner" => owner: Nullable<Text<1, 3>> = since(2, 5),
            "old" => old: Option<LenientBool> = until(2, 5),
            "older" => older: OrBlank<LenientBool>,
            "near" => near: OrNull<OneOrList<Text<1, 3>>>,
            "qos" => _qos: UnsupportedMember,
        }
    }

    crate::body! {
        /// A resource with arbitrary extra members.
        struct OpenThing {
            "name" => name: Option<Text<0, 3>>,
            "*" => rest: Rest,
        }
    }

    fn read<K: BodyType>(value: Value, minor: u16) -> Result<K::Out, String> {
        let wrong = |error: crate::schema::ValidationError| error.fault(Dialect::Neutron).message.clone();
        check(&value, &K::SCHEMA, Microversion(2, minor)).map_err(wrong)?;
        Ok(K::read(value).expect("it has passed the check"))
    }

    use crate::microversion::Microversion;

    #[test]
    fn bodies_are_read_as_declared() {
        let new =
            read::<One<NewThing>>(json!({ "thing": { "name": "a", "size:gib": "4", "owner": null } }), 5).unwrap();
        assert_eq!((new.name.as_str(), new.size, new.tags, new.owner, new.old), ("a", Some(4), None, Some(None), None));
        let many =
            read::<OneOrMany<NewThing>>(json!({ "things": [{ "name": "a", "old": "yes" }, { "name": "b" }] }), 1);
        let BodyItems { all, listed } = many.unwrap();
        assert_eq!((all[0].old, all.len(), listed), (Some(true), 2, true));
        let older = |older: Value| {
            read::<One<NewThing>>(json!({ "thing": { "name": "a", "older": older } }), 1).map(|it| it.older)
        };
        assert_eq!((older(json!("")), older(json!(null)), older(json!("True"))), (Ok(None), Ok(None), Ok(Some(true))));
        assert!(older(json!("maybe")).is_err());
        let near =
            |near: Value| read::<One<NewThing>>(json!({ "thing": { "name": "a", "near": near } }), 1).map(|it| it.near);
        assert_eq!(near(json!("x")), Ok(Some(vec!["x".to_owned()])));
        assert_eq!(near(json!(["x", "y"])), Ok(Some(vec!["x".to_owned(), "y".to_owned()])));
        assert!(near(json!(["x", ""])).is_err() && near(json!(7)).is_err());
        let open = read::<OpenThing>(json!({ "name": "x", "email": 1 }), 1).unwrap();
        assert_eq!((open.name.as_deref(), open.rest.len()), (Some("x"), 1));
    }

    #[test]
    fn undeclared_members_are_rejected_by_name() {
        let refused = |thing: Value| read::<One<NewThing>>(json!({ "thing": thing }), 1).unwrap_err();
        assert_eq!(refused(json!({ "name": "a", "colour": 1 })), "Unrecognized attribute(s) 'colour'");
        assert_eq!(refused(json!({ "name": "a", "owner": "x" })), "Unrecognized attribute(s) 'owner'");
        assert_eq!(refused(json!({})), "Failed to parse request. Required attribute 'name' not specified");
        assert_eq!(refused(json!({ "name": 1 })), "Invalid input for name. Reason: '1' is not a valid string.");
        assert_eq!(refused(json!({ "name": "a", "qos": "x" })), "The attribute qos is not supported by this cloud.");
        let many = json!({ "things": [{ "name": "a" }, { "name": "b" }, { "name": "c" }] });
        assert!(read::<OneOrMany<NewThing>>(many, 1).unwrap_err().contains("at most 2 are possible in one request"));
        assert_eq!(read::<One<NewThing>>(json!({}), 1).unwrap_err(), "Unable to find 'thing' in request body");
    }

    #[test]
    fn list_without_a_declared_length_is_bounded() {
        let thing = |member: &str, count| json!({ "thing": { "name": "a", member: vec!["t"; count] } });
        for member in ["tags", "near"] {
            assert!(read::<One<NewThing>>(thing(member, 1024), 1).is_ok());
            assert!(read::<One<NewThing>>(thing(member, 1025), 1).unwrap_err().contains("at most 1024"));
        }
    }

    #[test]
    fn declarations_describe_themselves() {
        let schema = One::<NewThing>::SCHEMA.to_json();
        let thing = &schema["properties"]["thing"];
        assert_eq!(thing["required"], json!(["name"]));
        assert_eq!(thing["properties"]["name"]["description"], "Its name.");
        assert_eq!(thing["properties"]["owner"]["description"], "Since 2.5.");
        assert_eq!(OpenThing::SCHEMA.to_json()["properties"].as_object().unwrap().len(), 1);
    }
}
