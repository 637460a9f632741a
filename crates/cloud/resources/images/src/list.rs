//! Sorted image lists: by age and by name.
//!
//! One index stores both orders for every [`Part`] that a list can include. Parts are merged in order, so a page costs
//! only the decoding of its own images, however many there are.

use std::borrow::Cow;
use std::collections::HashSet;

use bytes::Bytes;
use store::{Key, Reader, Record, merged};

use crate::image::{Image, MemberStatus, Project, Visibility};

pub(crate) const IN_ORDER: &str = "image in order";
/// Finds the images of server backups by the id of their server. Any project can set these properties on its own images.
pub const BACKUPS_BY_SERVER: &str = "backup image by server";
const BY_AGE: &str = "@";
const BY_NAME: &str = "=";

pub(crate) fn find_backed_up_server(image: &Image) -> Option<&String> {
    let is_backup = image.properties.get("image_type").is_some_and(|kind| kind == "backup");
    image.properties.get("instance_uuid").filter(|_| is_backup)
}

/// A set of images that a list includes entirely or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// All with this visibility.
    All(Visibility),
    /// Those of a project with this visibility.
    Owned(Project, Visibility),
    /// Those shared with a project that has this member status.
    Offered(Project, MemberStatus),
}

impl Part {
    /// The parts that an image is in.
    fn with(image: &Image) -> Vec<Part> {
        let mut parts = vec![Part::All(image.visibility), Part::Owned(image.owner.clone(), image.visibility)];
        if image.visibility == Visibility::Shared {
            parts.extend(image.members.iter().map(|(project, member)| Part::Offered(project.clone(), member.status)));
        }
        parts
    }

    /// The prefix of its images' index terms.
    fn head(&self, hidden: bool) -> String {
        let hidden = if hidden { "hidden " } else { "" };
        match self {
            Part::All(visibility) => format!("{hidden}all {} ", visibility.name()),
            Part::Owned(project, visibility) => {
                format!("{hidden}own {} {}", visibility.name(), terminated(project.as_str()))
            }
            Part::Offered(project, status) => format!("{hidden}for {} {}", status.name(), terminated(project.as_str())),
        }
    }
}

/// A sort order that the index supports. Ties are broken by age, then by id.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortOrder {
    /// By name, those without one first; otherwise by age, the oldest first.
    pub by_name: bool,
    /// Whether the order is reversed.
    pub descending: bool,
}

/// The definition of an image list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageList {
    /// The parts to include. An image in several parts is shown once.
    pub parts: Vec<Part>,
    /// Whether it shows the hidden images, or all others.
    pub hidden: bool,
    /// Only images with this name.
    pub name: Option<String>,
}

impl ImageList {
    /// Whether the list shows an image.
    pub fn has(&self, image: &Image) -> bool {
        let parts = Part::with(image);
        image.hidden == self.hidden
            && self.name.as_ref().is_none_or(|name| image.name.as_ref() == Some(name))
            && self.parts.iter().any(|part| parts.contains(part))
    }

    /// Its images in sorted order; with `after`, which must be in the list, only those after it. Images are decoded
    /// lazily.
    pub fn in_order(
        &self,
        reader: &Reader<'_>,
        order: SortOrder,
        after: Option<&Image>,
    ) -> impl Iterator<Item = Image> {
        self.in_order_where(reader, order, after, |_| true)
    }

    /// The same, without the images whose keys `is_wanted` rejects. Those are not decoded.
    pub fn in_order_where(
        &self,
        reader: &Reader<'_>,
        order: SortOrder,
        after: Option<&Image>,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> impl Iterator<Item = Image> {
        let after = after.map(|image| (self.position(image, order), image.key()));
        let run = |part: &Part| run(reader, &self.prefix(part, order), after.clone(), order.descending);
        let positions = merged(self.parts.iter().map(run).collect(), order.descending);
        let positions = positions.filter(move |((_, key), ())| is_wanted(key));
        // A record that cannot be decoded is in no index.
        positions.filter_map(move |((_, key), ())| Image::decode_entry(reader.entry(key)?).ok()).map(|(image, _)| image)
    }

    /// The keys of the images in its parts that `matches` accepts by their name and key. None is decoded.
    pub fn keys_where<'r>(&self, reader: &'r Reader<'_>, matches: impl Fn(&str, &Key) -> bool) -> HashSet<&'r Key> {
        let mut keys = HashSet::new();
        for part in &self.parts {
            for ((position, key), ()) in run(reader, &(part.head(self.hidden) + BY_NAME), None, false) {
                if matches(&name_in(position), key) {
                    keys.insert(key);
                }
            }
        }
        keys
    }

    /// The keys of its images, part by part, without decoding.
    pub(crate) fn keys<'r>(&self, reader: &'r Reader<'_>) -> impl Iterator<Item = &'r Key> {
        let prefixes: Vec<String> = self.parts.iter().map(|part| self.prefix(part, SortOrder::default())).collect();
        prefixes.into_iter().flat_map(move |prefix| run(reader, &prefix, None, false).map(|((_, key), ())| key))
    }

    /// The prefix of a part's index terms in this order. The [positions](ImageList::position) follow it.
    fn prefix(&self, part: &Part, order: SortOrder) -> String {
        let head = part.head(self.hidden);
        match &self.name {
            Some(name) => head + BY_NAME + &name_term(Some(name)),
            None if order.by_name => head + BY_NAME,
            None => head + BY_AGE,
        }
    }

    /// An image's sort position: positions sort as their images do.
    fn position(&self, image: &Image, order: SortOrder) -> String {
        let age = age_term(image);
        if order.by_name && self.name.is_none() { name_term(image.name.as_deref()) + &age } else { age }
    }
}

/// The terms of [`IN_ORDER`]: for each part that an image is in, one by age and one by name.
pub(crate) fn terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(image) = Image::decode(bytes) else { return Vec::new() };
    let (age, name) = (age_term(&image), name_term(image.name.as_deref()));
    let heads = Part::with(&image).into_iter().map(|part| part.head(image.hidden));
    // Terms stay in memory, so each is allocated with its exact length.
    let terms =
        |head: String| [[head.as_str(), BY_AGE, &age].concat(), [head.as_str(), BY_NAME, name.as_str(), &age].concat()];
    heads.flat_map(terms).collect()
}

fn age_term(image: &Image) -> String {
    format!("{:016x}", image.created.as_micros())
}

fn name_term(name: Option<&str>) -> String {
    name.map_or_else(|| "-".to_owned(), |name| format!("={}", terminated(name)))
}

/// The name at the start of a position in the order by name; empty if there is none.
fn name_in(position: &str) -> Cow<'_, str> {
    let name = position.strip_prefix('=').and_then(|rest| rest.split_once("\0\0")).map_or("", |(name, _)| name);
    if name.contains('\0') { Cow::Owned(name.replace("\0\u{1}", "\0")) } else { Cow::Borrowed(name) }
}

/// Escapes and terminates a string, so that it sorts before all its extensions and is never a prefix of another.
pub(crate) fn terminated(text: &str) -> String {
    text.replace('\0', "\0\u{1}") + "\0\0"
}

/// An image's sort position, and its key.
type IndexPosition<'r> = (&'r str, &'r Key);

/// The index positions under a prefix, starting after `after`.
fn run<'r, 'a>(
    reader: &'r Reader<'a>,
    prefix: &str,
    after: Option<(String, Key)>,
    descending: bool,
) -> impl DoubleEndedIterator<Item = (IndexPosition<'r>, ())> + use<'r, 'a> {
    // Images created at the same time can have the same term. So the range includes that of `after`, and some before
    // it.
    let (from, to) = match &after {
        None => (None, None),
        Some((position, _)) if descending => (None, Some(format!("{prefix}{position}\0"))),
        Some((position, _)) => (Some(format!("{prefix}{}", &position[..position.len() - 1])), None),
    };
    let terms = reader.terms_under(IN_ORDER, prefix, (from.as_deref(), to.as_deref()));
    let length = prefix.len();
    let positions = terms.map(move |(term, key)| ((&term[length..], key), ()));
    positions.filter(move |(position, ())| {
        let after = after.as_ref().map(|(position, key)| (position.as_str(), key));
        after.is_none_or(|after| if descending { *position < after } else { *position > after })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_sort_as_names_do() {
        let names = [None, Some(""), Some("a"), Some("a\0"), Some("a\0b"), Some("a\u{1}"), Some("a b"), Some("ab")];
        let terms = names.map(|name| name_term(name) + "0006");
        assert!(names.is_sorted() && terms.is_sorted_by(|one, other| one < other), "{terms:?}");
        for (name, term) in names.iter().zip(&terms) {
            assert_eq!(name_in(term), name.unwrap_or_default());
        }
    }
}
