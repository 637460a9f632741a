//! Domains as projects: Keystone also shows each domain as its root project, with `is_domain`.

use identity::record::Domain;
use serde_json::Value;

use crate::field_types::options;
use crate::resource::{Field, Object, Resource, fields};

/// A domain as a project.
pub(super) struct Root(pub(super) Domain);

impl Resource for Root {
    const ONE: &'static str = "project";
    const MANY: &'static str = "projects";
    const FIELDS: &'static [&'static [Field<Root>]] = &[fields![
        "id" => |it| it.0.id.as_str(),
        "name" => |it| it.0.name,
        "description" => |it| it.0.description,
        "domain_id" => |_| Value::Null,
        "enabled" => |it| it.0.enabled && !it.0.deleting,
        "parent_id" => |_| Value::Null,
        "is_domain" => |_| true,
        "tags" => |it| it.0.tags,
        "options" => |it| options(it.0.immutable),
    ]];

    fn extra_attributes(&self) -> Object {
        self.0.extra.members()
    }
}
