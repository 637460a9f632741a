//! Imports: an image's data comes from earlier staging, or is downloaded by the image service.
//!
//! An import is part of its image's record. So one commit accepts it and claims the image, one commit ends both, and it
//! is deleted with its image. Clients see it as a task. Pure; [`mod@crate::fetch`] does the I/O.

use std::time::Duration;

use world::Wall;

use crate::image::{Image, Project, Status, Upload};

/// The number of imports retained per image.
const HISTORY_MAX: usize = 5;
/// The number of processes that may start an import before it is presumed to crash them.
const ATTEMPTS_MAX: u32 = 5;
/// The maximum length of a failure reason.
const REASON_CHARS_MAX: usize = 1000;
/// How long an import is shown after its end.
const VISIBLE_FOR: Duration = Duration::from_secs(48 * 3600);

world::uuid_id! {
    /// An import, as a task.
    pub struct TaskId;
}

/// An import into an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    /// Its id.
    pub id: TaskId,
    /// Where the data comes from.
    pub source: Source,
    /// The requester.
    pub by: Requester,
    /// Whether it also created its image, as older clients request.
    pub created_image: bool,
    /// How many processes have started it.
    pub attempts: u32,
    /// When it was accepted.
    pub created: Wall,
    /// When it ended, or was restarted by another process.
    pub updated: Wall,
    /// Its state.
    pub outcome: Outcome,
}

/// Where the data of an import comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// It was staged.
    Staged,
    /// A URL. Its query string may be a secret: it is never shown, and is erased when the import ends.
    Web(String),
}

impl Source {
    /// The URL without its query string.
    pub fn address(&self) -> Option<&str> {
        match self {
            Source::Staged => None,
            Source::Web(url) => Some(without_query(url)),
        }
    }
}

/// A URL without its query string.
pub(crate) fn without_query(url: &str) -> &str {
    url.split('?').next().unwrap_or(url)
}

/// The requester of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    /// The project of the request.
    pub project: Project,
    /// The user.
    pub user: String,
    /// The id of the request.
    pub request: String,
}

/// The state of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is in progress or queued.
    Running,
    /// The image has the data.
    Succeeded,
    /// The image was queued again.
    Failed(String),
}

impl Import {
    /// When it stops being shown; `None` while it is running.
    pub fn expires(&self) -> Option<Wall> {
        let end = || Wall::from_micros(self.updated.as_micros() + VISIBLE_FOR.as_micros() as u64);
        (self.outcome != Outcome::Running).then(end)
    }

    /// Whether it is shown.
    pub fn is_shown(&self, now: Wall) -> bool {
        self.expires().is_none_or(|end| now.is_before(end))
    }

    /// The latest end time of an import that is no longer shown.
    pub(crate) fn expiry_cutoff(now: Wall) -> Wall {
        now.before(VISIBLE_FOR)
    }
}

impl Image {
    /// The import that is running.
    pub fn importing(&self) -> Option<&Import> {
        self.imports.last().filter(|import| import.outcome == Outcome::Running)
    }

    /// The image with one more import.
    pub(crate) fn with_import(mut self, import: Import) -> Image {
        self.imports.retain(|earlier| earlier.is_shown(import.created));
        let surplus = (self.imports.len() + 1).saturating_sub(HISTORY_MAX);
        self.imports.drain(..surplus);
        self.imports.push(import);
        self
    }

    /// The image after its upload has ended; a running import ends with it.
    pub(crate) fn ended(&self, status: Status, outcome: Outcome, now: Wall) -> Image {
        let mut image = Image { status, updated: now, ..self.clone() };
        if let Some(import) = image.imports.last_mut().filter(|import| import.outcome == Outcome::Running) {
            import.updated = now;
            import.outcome = outcome;
            if let Source::Web(url) = &mut import.source {
                url.truncate(without_query(url).len());
            }
        }
        image
    }

    /// The image after the receiving process has ended: its import restarts as `upload`, or it is queued again.
    pub(crate) fn resumed(&self, upload: &Upload, now: Wall) -> Image {
        match self.importing() {
            Some(import) if import.attempts < ATTEMPTS_MAX => {
                let mut image = Image { status: Status::Saving(upload.clone()), updated: now, ..self.clone() };
                if let Some(import) = image.imports.last_mut() {
                    import.attempts += 1;
                    import.updated = now;
                }
                image
            }
            Some(_) | None => {
                let reason = format!("the import was interrupted {ATTEMPTS_MAX} times by the exit of its process");
                self.ended(Status::Queued, failed(&reason), now)
            }
        }
    }
}

/// The outcome of an import that failed.
pub(crate) fn failed(reason: &str) -> Outcome {
    Outcome::Failed(reason.chars().take(REASON_CHARS_MAX).collect())
}
