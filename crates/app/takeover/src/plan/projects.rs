//! The names of the source's projects, and the groups that their links form. Pure.

use std::collections::{BTreeMap, BTreeSet};

use telemetry::problems::printable;

use super::report::{Group, ProjectName};
use crate::document::{Document, Inventory, ItemKind};
use crate::findings::Link;

/// An argument names no single project.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProjectError {
    /// It names none.
    #[error("the source has no project {0:?}. Give a name, DOMAIN/NAME or an id from `openstack project list`")]
    Unknown(String),
    /// It names several.
    #[error("the source has several projects {name:?}. Give one of: {}", .candidates.join(", "))]
    Ambiguous {
        /// The argument.
        name: String,
        /// An argument for each of them.
        candidates: Vec<String>,
    },
}

/// The ids of the projects with these ids, names or `DOMAIN/NAME`s, in order and without repetitions.
pub fn find_projects(shared: &Inventory, names: &[String]) -> Result<Vec<String>, ProjectError> {
    let index = ProjectNames::new(shared);
    let ids = names.iter().map(|name| match index.list_matches(name).as_slice() {
        [] => Err(ProjectError::Unknown(name.clone())),
        [project] => Ok(project.id.clone()),
        several => Err(ProjectError::Ambiguous {
            name: name.clone(),
            candidates: several.iter().map(|project| printable(&index.describe(&project.id).name)).collect(),
        }),
    });
    Ok(Vec::from_iter(ids.collect::<Result<BTreeSet<String>, _>>()?))
}

/// The shortest argument that selects the project.
pub fn name_project(shared: &Inventory, id: &str) -> String {
    ProjectNames::new(shared).describe(id).name
}

/// An index of the projects.
pub(super) struct ProjectNames<'a> {
    inventory: &'a Inventory,
    /// By each spelling in lower case, because Keystone's names are usually case-insensitive.
    projects: BTreeMap<String, Vec<&'a Document>>,
}

impl<'a> ProjectNames<'a> {
    pub(super) fn new(inventory: &'a Inventory) -> ProjectNames<'a> {
        let mut names = ProjectNames { inventory, projects: BTreeMap::new() };
        for project in inventory.of_kind(ItemKind::Project) {
            for spelling in names.spell(project) {
                names.projects.entry(spelling.to_lowercase()).or_default().push(project);
            }
        }
        names
    }

    fn spell(&self, project: &Document) -> [String; 2] {
        let domain = project.body["domain_id"].as_str().unwrap_or_default();
        let domain = self.inventory.get(ItemKind::Domain, domain).map_or(domain, Document::name);
        [project.name().to_owned(), format!("{domain}/{}", project.name())]
    }

    fn list_matches(&self, text: &str) -> Vec<&'a Document> {
        // The id wins: a tenant could give its project another one's id as a name.
        match self.inventory.get(ItemKind::Project, text.trim()) {
            Some(project) => vec![project],
            None => self.projects.get(&text.trim().to_lowercase()).cloned().unwrap_or_default(),
        }
    }

    pub(super) fn describe(&self, id: &str) -> ProjectName {
        let mut spellings =
            self.inventory.get(ItemKind::Project, id).into_iter().flat_map(|project| self.spell(project));
        let unique = spellings.find(|text| matches!(self.list_matches(text).as_slice(), [only] if only.id == id));
        ProjectName { name: unique.unwrap_or_else(|| id.to_owned()), id: id.to_owned() }
    }

    /// The connected components that contain `owners`, ordered by name.
    pub(super) fn form_groups(&self, owners: &BTreeSet<&str>, links: &[Link]) -> Vec<Group> {
        let mut neighbours: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
        for link in links {
            neighbours.entry(&link.project).or_default().entry(&link.other).or_insert(&link.reason);
            neighbours.entry(&link.other).or_default().entry(&link.project).or_insert(&link.reason);
        }
        let mut visited = BTreeSet::new();
        let mut groups = Vec::new();
        for &owner in owners {
            if !visited.insert(owner) {
                continue;
            }
            let mut group = Group::default();
            let mut pending = vec![owner];
            while let Some(id) = pending.pop() {
                let project = self.describe(id);
                for (other, reason) in neighbours.remove(id).unwrap_or_default() {
                    if id < other {
                        group.reasons.push(format!("{} and {}: {reason}", project.name, self.describe(other).name));
                    }
                    if visited.insert(other) {
                        pending.push(other);
                    }
                }
                group.projects.push(project);
            }
            group.projects.sort();
            groups.push(group);
        }
        groups.sort_by(|one, other| one.projects.cmp(&other.projects));
        groups
    }
}
