//! The optional parts of `GET /projects/{id}`: ancestors and descendants.

use std::collections::BTreeSet;

use api::{Caller, Fault, Param, Parameters, RequestCx};
use identity::Identity;
use identity::ops::hierarchy::{Branch, Node};
use identity::record::Project;
use serde_json::{Value, json};

use crate::params::is_on;
use crate::resource::{Object, object};

/// Query parameters for showing a project.
pub(super) struct HierarchyParams;

impl Parameters for HierarchyParams {
    const ALL: &'static [Param] = &[
        Param::new("parents_as_list", "Lists the ancestors on which the caller has a role."),
        Param::new("parents_as_ids", "Shows the ids of all ancestors, as nested objects."),
        Param::new("subtree_as_list", "Lists the descendants on which the caller has a role."),
        Param::new("subtree_as_ids", "Shows the ids of all descendants, as nested objects."),
        Param::new("include_limits", "Shows the limits of the projects in these lists."),
    ];
}

/// Adds the requested members to `body`.
pub(super) async fn add(
    (cloud, cx, caller): (&Identity, &RequestCx, &Caller),
    node: &Node,
    pairs: &[(String, String)],
    body: &mut Object,
) -> Result<(), Fault> {
    for [one, other] in [["parents_as_list", "parents_as_ids"], ["subtree_as_list", "subtree_as_ids"]] {
        if is_on(pairs, one) && is_on(pairs, other) {
            let text = format!("Cannot use {one} and {other} query params at the same time.");
            return Err(Fault::bad_request(text));
        }
    }
    let lists = Lists { cloud, cx, caller, with_limits: is_on(pairs, "include_limits") };
    let above = async || match node {
        Node::Project(project) => cloud.projects_above(project).await,
        Node::Domain(_) => Ok(Vec::new()),
    };
    if is_on(pairs, "parents_as_list") {
        body.insert("parents".to_owned(), lists.of(&above().await?).await?);
    } else if is_on(pairs, "parents_as_ids") {
        body.insert("parents".to_owned(), ids_above(node, &above().await?));
    }
    if is_on(pairs, "subtree_as_list") {
        let mut below = Vec::new();
        flatten(cloud.branches_below(node.id()).await?, &mut below);
        body.insert("subtree".to_owned(), lists.of(&below).await?);
    } else if is_on(pairs, "subtree_as_ids") {
        body.insert("subtree".to_owned(), ids_below(&cloud.branches_below(node.id()).await?));
    }
    Ok(())
}

/// Renders lists of projects nested in another project.
struct Lists<'a> {
    cloud: &'a Identity,
    cx: &'a RequestCx,
    caller: &'a Caller,
    with_limits: bool,
}

impl Lists<'_> {
    /// Those of `projects` in which the caller has a role.
    async fn of(&self, projects: &[Project]) -> Result<Value, Fault> {
        let own = self.cloud.projects_of(self.caller.user_id.as_str()).await?;
        let own: BTreeSet<_> = own.into_iter().map(|project| project.id).collect();
        let projects: Vec<&Project> = projects.iter().filter(|project| own.contains(&project.id)).collect();
        let mut shown: Vec<Object> = projects.iter().map(|project| object(self.cx, *project)).collect();
        if self.with_limits {
            let limits = self.cloud.limits_of_each(&projects).await?;
            for (project, limits) in shown.iter_mut().zip(limits) {
                let limits: Vec<Object> = limits.iter().map(|limit| object(self.cx, limit)).collect();
                project.insert("limits".to_owned(), json!(limits));
            }
        }
        Ok(shown.into_iter().map(|project| json!({ "project": project })).collect())
    }
}

/// `{"parent": {"its parent": {"the domain": null}}}`; a domain has nothing above it.
fn ids_above(node: &Node, above: &[Project]) -> Value {
    let Node::Project(project) = node else { return Value::Null };
    let top = json!({ project.domain.as_str(): null });
    above.iter().rev().fold(top, |above, project| json!({ project.id.as_str(): above }))
}

/// `{"one below": {"one below that": null}, "another": null}`.
fn ids_below(below: &[Branch]) -> Value {
    if below.is_empty() {
        return Value::Null;
    }
    below.iter().map(|branch| (branch.project.id.to_string(), ids_below(&branch.below))).collect::<Object>().into()
}

fn flatten(branches: Vec<Branch>, all: &mut Vec<Project>) {
    for Branch { project, below } in branches {
        all.push(project);
        flatten(below, all);
    }
}
