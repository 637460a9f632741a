//! An API resource: its names and attributes. They define the response body and, for attributes also declared as
//! parameters, the filter and sort keys of lists ([`crate::list`]).

use api::{Fault, Json, RequestCx};
use http::StatusCode;
use identity::record::Source;
use serde_json::{Map, Value, json};

/// The JSON attributes of one resource.
pub(crate) type Object = Map<String, Value>;

/// An attribute.
pub(crate) struct Field<T> {
    pub(crate) name: &'static str,
    pub(crate) value: fn(&T) -> Value,
    /// Whether it is omitted when null.
    is_optional: bool,
}

impl<T> Field<T> {
    pub(crate) const fn new(name: &'static str, value: fn(&T) -> Value) -> Field<T> {
        Field { name, value, is_optional: false }
    }

    pub(crate) const fn optional(name: &'static str, value: fn(&T) -> Value) -> Field<T> {
        Field { name, value, is_optional: true }
    }
}

/// A list of attributes: `"name" => |resource| value`.
macro_rules! fields {
    ($($name:literal => |$it:pat_param| $value:expr),+ $(,)?) => {
        &[$($crate::resource::Field::new($name, |$it| ::serde_json::json!($value))),+]
    };
}
pub(crate) use fields;

/// A resource as the API presents it.
pub(crate) trait Resource: Sized + Send + 'static {
    /// Its name in a body.
    const ONE: &'static str;
    /// The plural name, in bodies and paths.
    const MANY: &'static str;
    /// The path prefix, if the resource belongs to an extension.
    const EXTENSION: &'static str = "";
    /// Its attributes.
    const FIELDS: &'static [&'static [Field<Self>]];

    /// Attributes whose parameters are more than a plain value. `Listable::is_listed` handles them.
    const CUSTOM_FILTERS: &'static [&'static str] = &[];

    /// The attribute with this name.
    fn field(name: &str) -> Option<&'static Field<Self>> {
        Self::FIELDS.iter().copied().flatten().find(|field| field.name == name)
    }

    /// Its id.
    fn id_text(&self) -> String {
        let id = Self::field("id").map(|field| (field.value)(self));
        id.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned()
    }

    /// Its path, relative to the API root.
    fn path(&self) -> String {
        format!("{}/{}/{}", Self::EXTENSION, Self::MANY, self.id_text())
    }

    /// The name and the path of a link besides `self`.
    fn related_path(&self) -> Option<(&'static str, String)> {
        None
    }

    /// Its extra attributes.
    fn extra_attributes(&self) -> Object {
        Object::new()
    }

    /// Fills in the attributes that depend on the request.
    fn complete(&self, _cx: &RequestCx, _object: &mut Object) {}
}

/// The extra attributes of a `T`: the unknown body members, minus those that the server defines.
pub(crate) fn extra_members<T: Resource>(mut rest: Object) -> Object {
    rest.retain(|name, _| T::field(name).is_none() && name != "links");
    rest
}

/// Rejects a change of an immutable attribute. Clients that send back a whole object may include it unchanged.
pub(crate) fn check_unchanged(label: &str, requested: Option<&str>, current: Option<&str>) -> Result<(), Fault> {
    if requested.is_none() || requested == current {
        Ok(())
    } else {
        Err(Fault::bad_request(format!("Cannot change {label}")))
    }
}

/// `https://host:port/identity/v3`.
pub(crate) fn base(cx: &RequestCx) -> String {
    format!("{}/identity/v3", cx.platform.public_url)
}

/// The object with the link to itself.
pub(crate) fn object<T: Resource>(cx: &RequestCx, resource: &T) -> Object {
    // Extra attributes never shadow the server's.
    let mut object = resource.extra_attributes();
    for field in T::FIELDS.iter().copied().flatten() {
        let value = (field.value)(resource);
        if !field.is_optional || !value.is_null() {
            object.insert(field.name.to_owned(), value);
        }
    }
    resource.complete(cx, &mut object);
    let mut links = json!({ "self": format!("{}{}", base(cx), resource.path()) });
    if let Some((name, path)) = resource.related_path() {
        links[name] = json!(format!("{}{path}", base(cx)));
    }
    object.insert("links".to_owned(), links);
    object
}

/// The object in its wrapper.
pub(crate) fn one<T: Resource>(cx: &RequestCx, resource: &T) -> Json<Value> {
    Json(json!({ T::ONE: object(cx, resource) }))
}

/// The object in its wrapper, for a 201.
pub(crate) fn created<T: Resource>(cx: &RequestCx, resource: &T) -> (StatusCode, Json<Value>) {
    (StatusCode::CREATED, one(cx, resource))
}

/// The text, unless it is empty.
pub(crate) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Marks an external user or group. The mark is no [`Field`], because local ones may have an extra attribute of that name.
pub(crate) fn with_source(mut extra: Object, source: Source) -> Object {
    if source != Source::Local {
        extra.insert("source".to_owned(), json!(source.as_str()));
    }
    extra
}
