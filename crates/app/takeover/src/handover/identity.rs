//! Disables a group's projects in Keystone, which revokes their tokens, and enables them again.
//!
//! Keystone disables no project above an enabled one, and changes no immutable one. Each function takes the documents of
//! all of the group's projects, as they were before the freeze.

use serde_json::{Value, json};

use super::HandoverError;
use crate::document::Document;
use crate::source::{Call, Source};

/// Fails if [`freeze`] cannot disable the projects. It only reads.
pub fn check_freeze(source: &Source, originals: &[&Document]) -> Result<(), HandoverError> {
    for original in originals {
        if original.id == source.project_id() {
            return Err(fail(
                original,
                "the source's credentials are scoped to it. Use another project for the import".to_owned(),
            ));
        }
        let children = source.list(Call::identity("projects").query("parent_id", &original.id), "projects")?;
        let is_blocking = |child: &&Value| {
            child["parent_id"] == original.id && child["enabled"] == true && find(originals, &child["id"]).is_none()
        };
        if let Some(child) = children.iter().find(is_blocking) {
            let cause =
                format!("its subproject {} is enabled in the source. Cut that over first, or with it", child["name"]);
            return Err(fail(original, cause));
        }
    }
    Ok(())
}

/// Disables the projects, from the leaves up.
pub fn freeze(source: &Source, originals: &[&Document]) -> Result<(), HandoverError> {
    check_freeze(source, originals)?;
    for original in sort_from_root(originals).into_iter().rev() {
        if let Some(current) = read(source, &original.id)? {
            set_enabled(source, original, &current, false)?;
        }
    }
    Ok(())
}

/// Fails if [`restore`] cannot enable the projects. It only reads.
pub fn check(source: &Source, originals: &[&Document]) -> Result<(), HandoverError> {
    for original in originals {
        let current = require(source, original)?;
        let parent = &current["parent_id"];
        if original.body["enabled"] != true || *parent == current["domain_id"] || find(originals, parent).is_some() {
            continue;
        }
        if let Some(id) = parent.as_str()
            && let Some(parent) = read(source, id)?.filter(|parent| parent["enabled"] == false)
        {
            let cause = format!(
                "its parent {} is disabled in the source. Roll that back first or, if it is committed, enable it there",
                parent["name"]
            );
            return Err(fail(original, cause));
        }
    }
    Ok(())
}

/// Restores the state of the projects, from the root down.
pub fn restore(source: &Source, originals: &[&Document]) -> Result<(), HandoverError> {
    for original in sort_from_root(originals) {
        set_enabled(source, original, &require(source, original)?, original.body["enabled"] == true)?;
    }
    Ok(())
}

fn set_enabled(source: &Source, original: &Document, current: &Value, enabled: bool) -> Result<(), HandoverError> {
    let is_immutable = |project: &Value| project["options"]["immutable"] == true;
    let update = |project: Value| source.patch(locate(&original.id).repeatable(), &json!({"project": project}));
    let is_changed = current["enabled"] != enabled;
    if is_changed {
        if is_immutable(current) {
            update(json!({"options": {"immutable": false}}))?;
        }
        if update(json!({"enabled": enabled}))?["project"]["enabled"] != enabled {
            return Err(fail(original, format!("Keystone has not set enabled to {enabled}. Repeat the command")));
        }
    }
    // Also after a run that was killed between these calls.
    if is_immutable(&original.body) && (is_changed || !is_immutable(current)) {
        update(json!({"options": {"immutable": true}}))?;
    }
    Ok(())
}

fn sort_from_root<'a>(originals: &[&'a Document]) -> Vec<&'a Document> {
    let mut sorted = originals.to_vec();
    let find_parent = |project: &&'a Document| find(originals, &project.body["parent_id"]);
    sorted
        .sort_by_cached_key(|project| std::iter::successors(Some(*project), find_parent).take(originals.len()).count());
    sorted
}

fn find<'a>(originals: &[&'a Document], id: &Value) -> Option<&'a Document> {
    originals.iter().copied().find(|project| *id == project.id)
}

fn locate(id: &str) -> Call {
    Call::identity("projects").segment(id)
}

fn read(source: &Source, id: &str) -> Result<Option<Value>, HandoverError> {
    Ok(source.find(locate(id))?.map(|body| body["project"].clone()))
}

fn require(source: &Source, original: &Document) -> Result<Value, HandoverError> {
    read(source, &original.id)?.ok_or_else(|| HandoverError::Missing { resource: describe(original) })
}

fn fail(original: &Document, cause: String) -> HandoverError {
    HandoverError::Failed { resource: describe(original), cause }
}

fn describe(original: &Document) -> String {
    format!("project {:?} ({})", original.name(), original.id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::ItemKind;
    use crate::mock::sample::{LAB, SHOP};
    use crate::mock::{Fault, MockSource, Response};
    use crate::source::Access;

    #[test]
    fn immutable_hierarchy_is_frozen_in_order_and_restored() {
        let mock = MockSource::start();
        let source = mock.open(Access::ReadWrite);
        mock.state().find("identity/projects", LAB).unwrap()["parent_id"] = SHOP.into();
        mock.state().find("identity/projects", LAB).unwrap()["options"] = json!({"immutable": true});
        let describe = |id: &str| Document {
            kind: ItemKind::Project,
            id: id.into(),
            project: None,
            body: read(&source, id).unwrap().unwrap(),
        };
        let parent = describe(SHOP);
        let child = describe(LAB);
        assert!(freeze(&source, &[&parent]).unwrap_err().to_string().contains("subproject \"lab\""));

        mock.state().inject("PATCH immutable true", 1, Fault::Respond(Response::new(403, "")));
        freeze(&source, &[&parent, &child]).unwrap_err();
        assert_eq!([SHOP, LAB].map(|id| describe(id).body["enabled"] == true), [true, false]);
        freeze(&source, &[&parent, &child]).unwrap();
        assert_eq!(describe(LAB).body["options"], child.body["options"]);

        assert!(check(&source, &[&child]).unwrap_err().to_string().contains("parent \"shop\""));
        restore(&source, &[&child, &parent]).unwrap();
        assert_eq!([SHOP, LAB].map(describe), [parent, child]);
    }
}
