//! Objects as clients see them, and the attributes that all of them have.

use balancers::{Balancer, BalancerTree, Common, Status, Statuses};
use serde_json::{Map, Value, json};
use store::Reader;
use world::Wall;
use world::ids::uuid::Uuid;

/// The attributes of one object.
pub(crate) type Object = Map<String, Value>;

/// The names of the attributes that all objects have.
pub(crate) const COMMON: &[&str] = &[
    "id",
    "project_id",
    "admin_state_up",
    "provisioning_status",
    "operating_status",
    "created_at",
    "updated_at",
    "tags",
];

/// One balancer with its statuses.
pub(crate) struct Context<'a> {
    /// For the records beside the tree: TLS files and the VIP port.
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) tree: &'a BalancerTree,
    pub(crate) balancer: &'a Balancer,
    pub(crate) statuses: Statuses<'a>,
    /// Whether the caller may see the names and the errors of hosts.
    pub(crate) is_admin: bool,
}

/// A rendered object.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) id: Uuid,
    /// More precise than `created_at`, so that lists are in the order of creation.
    pub(crate) created: Wall,
    pub(crate) object: Object,
}

impl Context<'_> {
    /// Completes an object's `own` attributes with the [`COMMON`] ones.
    pub(crate) fn entry(&self, id: &Uuid, common: &Common, status: Status, mut own: Object) -> Entry {
        let values = [
            json!(id.to_string()),
            json!(self.balancer.project.as_str()),
            json!(common.admin_state_up),
            json!(status.provisioning.name()),
            json!(status.operating.name()),
            json!(api::time::iso_seconds(common.created)),
            json!(api::time::iso_seconds(common.updated)),
            json!(common.tags),
        ];
        own.extend(COMMON.iter().map(|name| (*name).to_owned()).zip(values));
        Entry { id: *id, created: common.created, object: own }
    }
}

impl Entry {
    /// Its position in the default order of lists.
    pub(crate) fn position(&self) -> balancers::query::Position {
        (self.created.sort_key(), self.id)
    }

    /// Its attributes that are named in `fields`, or all if that is empty.
    pub(crate) fn into_value(mut self, fields: &[String]) -> Value {
        if !fields.is_empty() {
            self.object.retain(|name, _| fields.contains(name));
        }
        Value::Object(self.object)
    }

    /// All its attributes, with `nested` objects instead of the references under `name`.
    pub(crate) fn with(mut self, name: &str, nested: Value) -> Entry {
        self.object.insert(name.to_owned(), nested);
        self
    }
}

/// A list of complete objects.
pub(crate) fn objects(entries: impl IntoIterator<Item = Entry>) -> Value {
    entries.into_iter().map(|entry| Value::Object(entry.object)).collect()
}

/// A list of references to other objects.
pub(crate) fn references(ids: impl IntoIterator<Item = impl ToString>) -> Value {
    ids.into_iter().map(|id| json!({ "id": id.to_string() })).collect()
}

/// Declares the attributes of one kind of object: their names as `OWN`, and their values as the function `own`.
macro_rules! own_attributes {
    (($($argument:ident: $type:ty),+) { $($name:literal => $value:expr),+ $(,)? }) => {
        const OWN: &[&str] = &[$($name),+];

        fn own($($argument: $type),+) -> $crate::object::Object {
            [$(($name.to_owned(), ::serde_json::json!($value))),+].into_iter().collect()
        }
    };
}
pub(crate) use own_attributes;
