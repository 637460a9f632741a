//! Reads many records in slices, releasing the view in between so that it does not block others.
//!
//! A record that exists throughout is returned once. One that is created or deleted concurrently may or may not be
//! returned.

use auth::ProjectId;
use store::{DecodeError, Entry, Key, KeyRange, Reader, Record};

use crate::error::Error;
use crate::index::{PROJECTS, Term};
use crate::record::{Project, Target};
use crate::service::Identity;

/// Records read per slice.
const SLICE: usize = 1000;

/// A set of records to read.
pub(crate) enum Source {
    /// A key range.
    Range(KeyRange),
    /// An index term.
    Term(&'static str, String),
}

impl Source {
    fn entries<'r>(
        &self,
        reader: &'r Reader<'_>,
        after: Option<&Key>,
    ) -> Box<dyn Iterator<Item = (&'r Key, &'r Entry)> + 'r> {
        match self {
            Source::Range(range) => {
                Box::new(reader.range(after.map_or_else(|| range.clone(), |after| range.after(after))))
            }
            Source::Term(index, term) => {
                let keys = reader.keys_between(index, term, (after, None));
                Box::new(keys.filter_map(|key| Some((key, reader.entry(key)?))))
            }
        }
    }
}

/// The read position: the current source, and the last key read from it.
#[derive(Clone, Default)]
struct Cursor {
    source: usize,
    after: Option<Key>,
}

impl Identity {
    /// All records of these sources, in source order.
    pub(crate) async fn gather<R: Record>(&self, sources: &[Source]) -> Result<Vec<R>, Error> {
        let (mut all, mut cursor) = (Vec::new(), Cursor::default());
        while cursor.source < sources.len() {
            let (found, next) = self.query(|reader| Ok(slice(reader, sources, cursor.clone())?)).await?;
            all.extend(found);
            cursor = next;
        }
        Ok(all)
    }

    /// The projects that inherit roles assigned on `target`.
    pub(crate) async fn inheriting_projects(&self, target: &Target) -> Result<Vec<Project>, Error> {
        match target {
            Target::ProjectsOf(domain) => {
                self.gather(&[Source::Term(PROJECTS, Term::Domain(domain.as_str()).text())]).await
            }
            Target::ProjectsBelow(project) => self.projects_below(project).await,
            Target::Project(_) | Target::Domain(_) | Target::System => Ok(Vec::new()),
        }
    }

    async fn projects_below(&self, top: &ProjectId) -> Result<Vec<Project>, Error> {
        let (mut all, mut above) = (Vec::new(), vec![top.clone()]);
        while !above.is_empty() {
            let below = |id: &ProjectId| Source::Term(PROJECTS, Term::Parent(id.as_str()).text());
            let sources: Vec<Source> = above.iter().map(below).collect();
            let mut found = self.gather::<Project>(&sources).await?;
            // A domain may have the same id as a project.
            found.retain(|project| project.parent.is_some());
            above = found.iter().map(|project| project.id.clone()).collect();
            all.extend(found);
        }
        Ok(all)
    }
}

/// Returns the next records and the cursor to resume from. An empty source costs as much as one record.
fn slice<R: Record>(
    reader: &Reader<'_>,
    sources: &[Source],
    mut cursor: Cursor,
) -> Result<(Vec<R>, Cursor), DecodeError> {
    let (mut found, mut budget) = (Vec::new(), SLICE);
    while let Some(source) = sources.get(cursor.source).filter(|_| budget > 0) {
        let mut entries = source.entries(reader, cursor.after.as_ref());
        while budget > 0 {
            budget -= 1;
            let Some((key, entry)) = entries.next() else {
                cursor = Cursor { source: cursor.source + 1, after: None };
                break;
            };
            found.push(R::decode_entry(entry)?.0);
            cursor.after = Some(key.clone());
        }
    }
    Ok((found, cursor))
}
