//! An API resource: its names and attributes. They determine responses, filters, sort keys and the list of collections.

use network_status::Statuses;
use networks::search::Searchable;
use networks::{NetError, OwnedResource, Requester};
use serde_json::{Map, Value, json};
use store::Reader;
use world::ids::uuid::Uuid;

use crate::agent::Agent;
use crate::list::{Query, Source};

/// The attributes of one resource, as clients see them.
pub(crate) type Object = Map<String, Value>;

/// The context for rendering a resource.
pub(crate) struct RenderContext<'a> {
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) requester: &'a Requester,
    /// The agents of nodes, if the request needs them.
    pub(crate) agents: &'a [Agent],
    /// The parent in the request's path, for a [nested](crate::nested) collection.
    pub(crate) parent: Option<Uuid>,
    pub(crate) statuses: &'a Statuses,
}

impl<'a> RenderContext<'a> {
    pub(crate) fn new(reader: &'a Reader<'a>, requester: &'a Requester, statuses: &'a Statuses) -> RenderContext<'a> {
        RenderContext { reader, requester, agents: &[], parent: None, statuses }
    }
}

/// The status of a port, a trunk, a router or a floating IP.
pub(crate) fn status_word(is_active: bool) -> &'static str {
    if is_active { "ACTIVE" } else { "DOWN" }
}

/// An attribute.
pub(crate) struct Field<T> {
    pub(crate) name: &'static str,
    pub(crate) value: fn(&T, &RenderContext<'_>) -> Result<Value, NetError>,
    /// Visible only to administrators.
    pub(crate) for_admins: bool,
    /// Usable as a filter, but not shown.
    pub(crate) is_hidden: bool,
    /// Omitted while it is null.
    is_optional: bool,
}

impl<T> Field<T> {
    pub(crate) const fn new(
        name: &'static str,
        value: fn(&T, &RenderContext<'_>) -> Result<Value, NetError>,
    ) -> Field<T> {
        Field { name, value, for_admins: false, is_hidden: false, is_optional: false }
    }

    pub(crate) const fn for_admins(
        name: &'static str,
        value: fn(&T, &RenderContext<'_>) -> Result<Value, NetError>,
    ) -> Field<T> {
        Field { for_admins: true, ..Field::new(name, value) }
    }

    pub(crate) const fn hidden(
        name: &'static str,
        value: fn(&T, &RenderContext<'_>) -> Result<Value, NetError>,
    ) -> Field<T> {
        Field { is_hidden: true, ..Field::new(name, value) }
    }

    pub(crate) const fn optional(
        name: &'static str,
        value: fn(&T, &RenderContext<'_>) -> Result<Value, NetError>,
    ) -> Field<T> {
        Field { is_optional: true, ..Field::new(name, value) }
    }
}

/// A list of attributes: `"name" => |thing| value`. An optional second argument is the [`RenderContext`].
macro_rules! fields {
    ($($name:literal => |$it:pat_param $(, $around:pat_param)?| $value:expr),+ $(,)?) => {
        &[$($crate::resource::Field::new($name, $crate::resource::fields!(@ $it $(, $around)? => $value))),+]
    };
    (@ $it:pat_param => $value:expr) => { |$it, _| Ok(::serde_json::json!($value)) };
    (@ $it:pat_param, $around:pat_param => $value:expr) => { |$it, $around| Ok(::serde_json::json!($value)) };
}
pub(crate) use fields;

/// An API extension: alias, name and description.
pub(crate) type Extension = (&'static str, &'static str, &'static str);

/// An object that the API shows.
pub(crate) trait ApiObject: Sized + 'static {
    /// Its name in a body.
    const ONE: &'static str;
    /// Its plural name in a body.
    const MANY: &'static str;
    /// The name of its collection in a path.
    const PATH: &'static str;
    /// The API extensions that it provides.
    const EXTENSIONS: &'static [Extension] = &[];
    /// Its attributes.
    const FIELDS: &'static [&'static [Field<Self>]];

    /// Whether its attributes depend on other records that a change of it writes, or on that commit's revision.
    fn needs_committed_state(_requester: &Requester) -> bool {
        false
    }

    /// The attributes that `requester` may see.
    fn fields(requester: &Requester) -> impl Iterator<Item = &'static Field<Self>> {
        Self::FIELDS.iter().copied().flatten().filter(|field| requester.admin || !field.for_admins)
    }

    /// The object with the attributes named in `wanted`, or all if that is empty.
    fn object(&self, context: &RenderContext<'_>, wanted: &[String]) -> Result<Object, NetError> {
        let is_wanted = |name: &str| wanted.is_empty() || wanted.iter().any(|wanted| wanted == name);
        let fields = Self::fields(context.requester).filter(|field| !field.is_hidden && is_wanted(field.name));
        let mut object = Object::new();
        for field in fields {
            let value = (field.value)(self, context)?;
            if !(field.is_optional && value.is_null()) {
                object.insert(field.name.to_owned(), value);
            }
        }
        Ok(object)
    }
}

/// A stored resource.
pub(crate) trait Resource: ApiObject + Searchable + Send {
    /// The sources for a list. They may be a superset, since filters and visibility are applied afterwards.
    fn sources(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError>;
}

/// The standard attributes of resources without a name.
pub(crate) const fn nameless<T: OwnedResource>() -> [Field<T>; 7] {
    let [_name, others @ ..] = standard();
    others
}

/// The standard attributes of all stored resources.
pub(crate) const fn standard<T: OwnedResource>() -> [Field<T>; 8] {
    [
        Field::new("name", |it, _| Ok(json!(it.standard().name))),
        Field::new("description", |it, _| Ok(json!(it.standard().description))),
        Field::new("tenant_id", |it, _| Ok(json!(it.standard().owner()))),
        Field::new("project_id", |it, _| Ok(json!(it.standard().owner()))),
        Field::new("created_at", |it, _| Ok(json!(api::time::rfc3339(it.standard().created)))),
        Field::new("updated_at", |it, _| Ok(json!(api::time::rfc3339(it.standard().updated)))),
        Field::new("revision_number", |it, _| Ok(json!(it.standard().revision))),
        Field::new("tags", |it, _| Ok(json!(it.standard().tags))),
    ]
}
