//! How imports are stored, within their images.

use proto::image::state::v1 as stored;
use world::Wall;

use super::{content_from, content_to};
use crate::image::{Project, Purpose, StagedData};
use crate::import::{Import, Outcome, Requester, Source};

pub(super) fn staged_to(staged: &StagedData) -> stored::StagedData {
    stored::StagedData { content: Some(content_to(&staged.content)), since_us: staged.since.as_micros() }
}

pub(super) fn staged_from(staged: stored::StagedData) -> Result<StagedData, String> {
    let content = staged.content.ok_or("staged data has no description")?;
    Ok(StagedData { content: content_from(content)?, since: Wall::from_micros(staged.since_us) })
}

pub(super) fn purpose_to(purpose: Purpose) -> stored::Purpose {
    match purpose {
        Purpose::Data => stored::Purpose::Unspecified,
        Purpose::Staging => stored::Purpose::Staging,
        Purpose::Import => stored::Purpose::Import,
    }
}

pub(super) fn purpose_from(purpose: stored::Purpose) -> Purpose {
    match purpose {
        stored::Purpose::Unspecified => Purpose::Data,
        stored::Purpose::Staging => Purpose::Staging,
        stored::Purpose::Import => Purpose::Import,
    }
}

pub(super) fn import_to(import: &Import) -> stored::Import {
    let (status, reason) = match &import.outcome {
        Outcome::Running => (stored::ImportStatus::Running, ""),
        Outcome::Succeeded => (stored::ImportStatus::Succeeded, ""),
        Outcome::Failed(reason) => (stored::ImportStatus::Failed, reason.as_str()),
    };
    let url = match &import.source {
        Source::Staged => "",
        Source::Web(url) => url,
    };
    stored::Import {
        id: import.id.to_string(),
        url: url.to_owned(),
        project: import.by.project.as_str().to_owned(),
        user: import.by.user.clone(),
        request: import.by.request.clone(),
        attempts: import.attempts,
        created_us: import.created.as_micros(),
        updated_us: import.updated.as_micros(),
        status: status.into(),
        reason: reason.to_owned(),
        created_image: import.created_image,
    }
}

pub(super) fn import_from(import: stored::Import) -> Result<Import, String> {
    let outcome = match import.status() {
        stored::ImportStatus::Running => Outcome::Running,
        stored::ImportStatus::Succeeded => Outcome::Succeeded,
        stored::ImportStatus::Failed => Outcome::Failed(import.reason),
        stored::ImportStatus::Unspecified => return Err("an import has no status".into()),
    };
    Ok(Import {
        id: import.id.parse().map_err(|error: world::ids::BadId| error.to_string())?,
        source: if import.url.is_empty() { Source::Staged } else { Source::Web(import.url) },
        by: Requester { project: Project::new(import.project), user: import.user, request: import.request },
        created_image: import.created_image,
        attempts: import.attempts,
        created: Wall::from_micros(import.created_us),
        updated: Wall::from_micros(import.updated_us),
        outcome,
    })
}
