//! Names the parts of Nova and Cinder that no document has. They stay in the source, and block nothing.

use std::collections::BTreeSet;

use serde_json::Value;

use super::other_services::Survey;
use super::report::Note;
use crate::findings::Verdict;
use crate::json::get_text;
use crate::source::{Call, Microversion, Service, Source, SourceError};

/// From this microversion on, a project can have its own default volume type.
const DEFAULT_TYPES_VERSION: Microversion = Microversion(3, 62);

/// A list of the source whose entries are not imported.
struct Omission {
    kind: &'static str,
    list: fn(&Source) -> Result<Vec<Value>, SourceError>,
    id_member: &'static str,
    project_member: &'static str,
    text: &'static str,
}

const OMISSIONS: &[Omission] = &[
    Omission {
        kind: "soft-deleted server",
        list: list_soft_deleted_servers,
        id_member: "id",
        project_member: "tenant_id",
        text: "it is not imported. If it is needed, restore it before the cutover",
    },
    Omission {
        kind: "default volume type",
        list: list_default_types,
        id_member: "volume_type_id",
        project_member: "project_id",
        text: "the project's requests without a type get the built-in type here",
    },
];

pub(super) fn add_omissions(
    source: &Source,
    projects: &BTreeSet<&str>,
    survey: &mut Survey,
) -> Result<(), SourceError> {
    for omission in OMISSIONS {
        let entries = match (omission.list)(source) {
            // The source's policy may reserve a list for system administrators.
            Err(error) if error.status().is_some() => {
                survey.warnings.push(format!("No {} is imported, and they cannot be listed: {error}", omission.kind));
                continue;
            }
            result => result?,
        };
        for entry in &entries {
            let project = get_text(entry, omission.project_member);
            if projects.contains(project) {
                survey.notes.push(Note {
                    verdict: Verdict::Left,
                    is_imported: false,
                    kind: omission.kind,
                    id: get_text(entry, omission.id_member).to_owned(),
                    name: get_text(entry, "name").to_owned(),
                    project: Some(project.to_owned()),
                    text: omission.text.to_owned(),
                });
            }
        }
    }
    Ok(())
}

fn list_soft_deleted_servers(source: &Source) -> Result<Vec<Value>, SourceError> {
    // Nova lists them only among the deleted servers.
    let deleted = Call::compute("servers/detail").query("all_tenants", 1).query("deleted", true);
    source.list(deleted.query("status", "SOFT_DELETED"), "servers")
}

fn list_default_types(source: &Source) -> Result<Vec<Value>, SourceError> {
    if !source.has_service(Service::Volume) || source.microversion(Service::Volume)? < Some(DEFAULT_TYPES_VERSION) {
        return Ok(Vec::new());
    }
    source.list(Call::volume("default-types"), "default_types")
}
