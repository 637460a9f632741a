//! Imports as clients see them: tasks, each with its own id, ordered by age.
//!
//! A project sees the tasks that it has requested and those of its images; an administrator sees all. One index maps a
//! task to the image that stores it. It separates running tasks from finished ones, and sorts those by end time: images
//! retain tasks indefinitely, and a list costs only the tasks of the last days.

use bytes::Bytes;
use store::{Key, Reader, Record};
use world::Wall;

use crate::image::Image;
use crate::import::{Import, Outcome, TaskId};
use crate::list::terminated;
use crate::rules::Viewer;

pub(crate) const BY_TASK: &str = "image by task";

/// An import and its image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The import.
    pub import: Import,
    /// The image.
    pub image: Image,
}

impl Task {
    fn is_visible_to(&self, viewer: &Viewer) -> bool {
        viewer.admin || viewer.owns(&self.image) || viewer.project.as_ref() == Some(&self.import.by.project)
    }
}

/// The imports into an image that a viewer sees, the oldest first.
pub fn of_image(viewer: &Viewer, image: &Image) -> Vec<Task> {
    let tasks = image.imports.iter().map(|import| Task { import: import.clone(), image: image.clone() });
    tasks.filter(|task| task.is_visible_to(viewer)).collect()
}

/// The task with this id, if the viewer sees it.
pub fn find(reader: &Reader<'_>, viewer: &Viewer, id: TaskId) -> Option<Task> {
    let term = id_term(id);
    let key = reader.keys_by(BY_TASK, &term).next()?;
    at(reader, &term, key).filter(|task| task.is_visible_to(viewer))
}

/// All tasks visible to a viewer, by age; with `after`, only those after it. Tasks are decoded lazily.
pub fn in_order<'r, 'a>(
    reader: &'r Reader<'a>,
    viewer: &Viewer,
    now: Wall,
    descending: bool,
    after: Option<&Task>,
) -> impl Iterator<Item = Task> + use<'r, 'a> {
    let head = match (&viewer.project, viewer.admin) {
        (_, true) => "all ".to_owned(),
        (Some(project), false) => of(project.as_str()),
        // No term has this prefix.
        (None, false) => "none".to_owned(),
    };
    let ended = format!("{head}{ENDED}");
    let forgotten = format!("{ended}{:016x}~", Import::expiry_cutoff(now).as_micros());
    let running = reader.terms_under(BY_TASK, &format!("{head}{RUNNING}"), (None, None));
    let shown = running.chain(reader.terms_under(BY_TASK, &ended, (Some(&forgotten), None)));
    let after = after.map(|task| position(&task.import));
    let is_after = |position: &str| {
        after.as_deref().is_none_or(|after| if descending { position < after } else { position > after })
    };
    let positions = shown.map(|(term, key)| (term.rsplit_once(' ').map_or(term, |(_, position)| position), key));
    let mut positions: Vec<(&str, &Key)> = positions.filter(|(position, _)| is_after(position)).collect();
    positions.sort_unstable();
    if descending {
        positions.reverse();
    }
    positions.into_iter().filter_map(|(position, key)| at(reader, position, key))
}

fn at(reader: &Reader<'_>, term: &str, key: &Key) -> Option<Task> {
    let (image, _) = Image::decode_entry(reader.entry(key)?).ok()?;
    let import = image.imports.iter().find(|import| term.ends_with(&import.id.to_string()))?.clone();
    Some(Task { import, image })
}

/// The prefixes of the positions of running tasks, and of the end times of the others.
const RUNNING: &str = "runs ";
const ENDED: &str = "ended ";

/// The terms of [`BY_TASK`]: each task by its id, among all, and among those of each project that sees it.
pub(crate) fn terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(image) = Image::decode(bytes) else { return Vec::new() };
    let mut terms = Vec::new();
    for import in &image.imports {
        let position = match import.outcome {
            Outcome::Running => format!("{RUNNING}{}", position(import)),
            Outcome::Succeeded | Outcome::Failed(_) => {
                format!("{ENDED}{:016x} {}", import.updated.as_micros(), position(import))
            }
        };
        terms.extend([id_term(import.id), format!("all {position}"), of(image.owner.as_str()) + &position]);
        if import.by.project != image.owner {
            terms.push(of(import.by.project.as_str()) + &position);
        }
    }
    terms
}

fn id_term(id: TaskId) -> String {
    format!("id {id}")
}

fn of(project: &str) -> String {
    format!("of {}", terminated(project))
}

/// Positions sort by age, with the id as a tie-breaker.
fn position(import: &Import) -> String {
    format!("{:016x}{}", import.created.as_micros(), import.id)
}
