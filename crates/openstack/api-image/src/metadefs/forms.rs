//! Request bodies for metadata definitions.

use api::body::{BodyType, ByName, Flag, IgnoredMembers, List, OrNull, Set, Text};
use api::schema::{Form, Member, Object, Schema};
use images::metadefs::NAME_CHARS_MAX;
use serde_json::Value;

/// The name of a namespace.
type Title = Text<1, NAME_CHARS_MAX>;
/// The display name of a namespace.
type DisplayName = Text<0, NAME_CHARS_MAX>;
/// The name of a part.
pub(super) type Name = Text<1, 255>;
type Description = OrNull<Text<0, 500>>;

const ANY_TEXT: Schema = Schema::Text(0, usize::MAX, None);
const AMOUNT: Schema = Schema::Whole(Some(0), None);

/// The definition of a property, in a subset of JSON Schema.
const PROPERTY: &[Member] = &[
    Member::new("name", Schema::Text(1, 255, None)),
    Member::new("title", ANY_TEXT),
    Member::new("description", ANY_TEXT),
    Member::new(
        "type",
        Schema::Text(
            0,
            usize::MAX,
            Some(&Form {
                name: "type of a value",
                pattern: "^(array|boolean|integer|number|object|string)$",
                matches: |text| ["array", "boolean", "integer", "number", "object", "string"].contains(&text),
            }),
        ),
    ),
    Member::new("operators", Schema::List(&ANY_TEXT, 0, usize::MAX)),
    Member::new("required", Schema::Set(&ANY_TEXT)),
    Member::new("enum", Schema::List(&Schema::Any, 0, usize::MAX)),
    Member::new("items", Schema::Any),
    Member::new("default", Schema::Any),
    Member::new("pattern", ANY_TEXT),
    Member::new("minimum", Schema::Number(f64::MAX)),
    Member::new("maximum", Schema::Number(f64::MAX)),
    Member::new("minLength", AMOUNT),
    Member::new("maxLength", AMOUNT),
    Member::new("minItems", AMOUNT),
    Member::new("maxItems", AMOUNT),
    Member::new("uniqueItems", Schema::Flag),
    Member::new("additionalItems", Schema::Flag),
    Member::new("readonly", Schema::Flag),
];

/// A property definition whose name is specified elsewhere; stored verbatim.
pub(crate) struct Definition;

impl BodyType for Definition {
    type Out = Value;
    const SCHEMA: Schema = Schema::Object(&Object::of(PROPERTY, &["title", "type"]));
    fn read(value: Value) -> Option<Value> {
        Some(value)
    }
}

/// A property definition that includes its name.
pub(crate) struct NamedDefinition;

impl BodyType for NamedDefinition {
    type Out = Value;
    const SCHEMA: Schema = Schema::Object(&Object::of(PROPERTY, &["name", "title", "type"]));
    fn read(value: Value) -> Option<Value> {
        Some(value)
    }
}

/// Whether every project sees it.
pub(crate) struct IsPublic;

impl BodyType for IsPublic {
    type Out = bool;
    const SCHEMA: Schema = Schema::Text(
        0,
        usize::MAX,
        Some(&Form {
            name: "visibility",
            pattern: "^(public|private)$",
            matches: |word| matches!(word, "public" | "private"),
        }),
    );
    fn read(value: Value) -> Option<bool> {
        Some(value.as_str()? == "public")
    }
}

api::body! {
    /// A namespace to create, with its parts.
    pub(crate) struct NewNamespace {
        "namespace" => name: Title,
        "display_name" => display_name: OrNull<DisplayName>,
        "description" => description: Description,
        /// Defaults to `private`.
        "visibility" => public: Option<IsPublic>,
        /// Whether the namespace and its contents are protected from deletion.
        "protected" => protected: Option<Flag>,
        /// The owning project. Defaults to the caller's.
        "owner" => owner: Option<Text<1, 255>>,
        "properties" => properties: Option<ByName<Definition, 255>>,
        "objects" => objects: Option<List<NewObject>>,
        "tags" => tags: Option<List<NewTag>>,
        "resource_type_associations" => resource_types: Option<List<NewResourceType>>,
        "*" => _read_only: IgnoredMembers,
    }
}

api::body! {
    /// A full replacement of a namespace's attributes. Omitted ones are reset to their defaults.
    pub(crate) struct NamespaceUpdate {
        "namespace" => name: Title,
        "display_name" => display_name: OrNull<DisplayName>,
        "description" => description: Description,
        /// Defaults to `private`.
        "visibility" => public: Option<IsPublic>,
        /// Whether the namespace and its contents are protected from deletion.
        "protected" => protected: Option<Flag>,
        "owner" => owner: Option<Text<1, 255>>,
        "*" => _read_only: IgnoredMembers,
    }
}

api::body! {
    /// A group of properties.
    pub(crate) struct NewObject {
        "name" => name: Name,
        "description" => description: OrNull<Text<0, 65535>>,
        "properties" => properties: OrNull<ByName<Definition, 255>>,
        /// The names of the required properties.
        "required" => required: OrNull<Set<Name>>,
        "*" => _read_only: IgnoredMembers,
    }
}

api::body! {
    /// A tag.
    pub(crate) struct NewTag {
        "name" => name: Name,
        "*" => _read_only: IgnoredMembers,
    }
}

api::body! {
    /// Tags that replace the namespace's current tags.
    pub(crate) struct NewTags {
        "tags" => tags: List<NewTag>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A resource type associated with a namespace.
    pub(crate) struct NewResourceType {
        "name" => name: Name,
        /// The prefix of property names on resources of this type.
        "prefix" => prefix: OrNull<Text<0, 80>>,
        /// The targeted set of properties, if the resource type has several.
        "properties_target" => properties_target: OrNull<Text<0, 80>>,
        "*" => _read_only: IgnoredMembers,
    }
}

/// Builds a JSON object from the members that are `Some`.
pub(super) fn object(members: impl IntoIterator<Item = (&'static str, Option<Value>)>) -> Value {
    let present = members.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    Value::Object(present.collect())
}
