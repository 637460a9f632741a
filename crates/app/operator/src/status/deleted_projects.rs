//! Reports the resources that have outlived their project, as they do in OpenStack.

use importer::registry::KINDS;
use networks::NO_PROJECT;
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};

/// Each report lists a project's resources, so further projects appear once these are purged.
const PROJECTS_MAX: usize = 20;

pub(super) fn find_problems(reader: &Reader<'_>) -> Vec<Problem> {
    let deleted = reader.tally().into_iter().flat_map(|tally| tally.list_deleted_projects());
    deleted.filter(|id| *id != NO_PROJECT).filter_map(|id| describe(reader, id)).take(PROJECTS_MAX).collect()
}

fn describe(reader: &Reader<'_>, id: &str) -> Option<Problem> {
    // The owner of retained images is no project.
    let project = id.parse().ok()?;
    let mut counts = Vec::new();
    // The collector erases the other kinds.
    for declared in KINDS.iter().filter(|it| it.deletion.is_some()) {
        // An unreadable record is a problem of its own.
        let count = (declared.list)(reader, &project).map_or(0, |listed| listed.len());
        counts.extend((count > 0).then(|| format!("{}: {count}", declared.kind)));
    }
    let message = format!(
        "the deleted project {id} still has resources ({}): see `mainstay project show {id}`",
        counts.join(", ")
    );
    (!counts.is_empty()).then(|| Problem::new(ProblemKind::DeletedProjectResources, id, message))
}
