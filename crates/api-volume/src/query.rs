//! What a list of volumes or snapshots is asked for: filters, order, page.
//!
//! Volumes are kept by age ([`volumes::list`]), and lists begin with the newest. So what [`api::list`] calls their ids are their
//! places in that order, and their own ids are an attribute like others.

use std::collections::BTreeMap;

use api::list::{List, Order, Wish};
use api::paging::{PAGE_ENTRIES_MAX, Paged, wanted};
use api::time::iso_micro;
use api::{Fault, Microversion, Param};
use identity::ProjectId;
use serde_json::{Value, json};
use store::Reader;
use volumes::list::{id_at, in_order, place_of};
use volumes::{Shelf, Volume};
use world::Wall;

use crate::common::{Who, flag, known, last};
use crate::fault;
use crate::seen::Seen;
use crate::side::Side;
use crate::wire::truth;

/// How a page is asked for.
pub(crate) const PAGE: [Param; 7] = [
    Param::new("limit", "The most entries of the answer, up to 1000."),
    Param::new("offset", "How many entries are left out."),
    Param::new("marker", "The last entry of the page before."),
    Param::new("sort", "`KEY:asc` or `KEY:desc`, several with commas between them."),
    Param::new("sort_key", "The same in the older form."),
    Param::new("sort_dir", "`asc` or `desc`, for each `sort_key`."),
    Param::new("with_count", "Also says how many there are on all pages. Since 3.45."),
];

/// What a list of volumes can be asked for.
pub(crate) const LIST: [Param; 24] = [
    Param::new("all_tenants", "Volumes of all projects. For administrators; of others it changes nothing."),
    Param::new("project_id", "The project, with `all_tenants`."),
    Param::new("name", "The name."),
    Param::new("name~", "A part of the name. Since 3.34."),
    Param::new("status", "The status."),
    Param::new("status~", "A part of the status. Since 3.34."),
    Param::new("availability_zone", "The availability zone."),
    Param::new("availability_zone~", "A part of its name. Since 3.34."),
    Param::new("size", "GiB."),
    Param::new("user_id", "Who made it."),
    Param::new("bootable", "Whether servers may boot from it."),
    Param::new("metadata", "Items of metadata that it has: `{'key': 'value'}`."),
    Param::new("glance_metadata", "The same of the image that it started from. Since 3.4."),
    Param::new("group_id", "Nothing is in a group. Since 3.10."),
    Param::new("migration_status", "Nothing migrates."),
    Param::new("created_at", "Times between which it was made: `gt:TIME,lt:TIME`. Since 3.60."),
    Param::new("updated_at", "The same of its last change. Since 3.60."),
    PAGE[0],
    PAGE[1],
    PAGE[2],
    PAGE[3],
    PAGE[4],
    PAGE[5],
    PAGE[6],
];

/// What lists can be sorted by.
const SORT_KEYS: [&str; 10] = [
    "id",
    "created_at",
    "updated_at",
    "name",
    "display_name",
    "status",
    "size",
    "availability_zone",
    "bootable",
    "host",
];

/// How a time is compared.
#[derive(Clone, Copy, Debug)]
enum Compared {
    Before,
    After,
    At,
}

/// What a volume must be to be in a list.
enum Filter {
    /// An attribute is this.
    Is(String, String),
    /// It has this in it.
    Has(String, String),
    /// It has these items of metadata.
    Metadata(BTreeMap<String, String>),
    /// The image that it started from has these.
    OfImage(BTreeMap<String, String>),
    /// A time stands so to another, or just not so.
    Moment { of: fn(&Volume) -> Wall, compared: Compared, to: Wall, holds: bool },
}

impl Filter {
    fn admits(&self, seen: &Seen) -> bool {
        let text = |attribute: &str| match value(seen, attribute) {
            Value::String(text) => text,
            Value::Null => String::new(),
            other @ (Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => other.to_string(),
        };
        let has = |all: &BTreeMap<String, String>, some: &BTreeMap<String, String>| {
            some.iter().all(|(name, value)| all.get(name) == Some(value))
        };
        match self {
            Filter::Is(attribute, wanted) => text(attribute) == *wanted,
            Filter::Has(attribute, part) => text(attribute).contains(part),
            Filter::Metadata(items) => has(&seen.volume.metadata, items),
            Filter::OfImage(items) => has(&seen.volume.system(), items),
            Filter::Moment { of, compared, to, holds } => {
                let moment = of(&seen.volume);
                let is_so = match compared {
                    Compared::Before => moment < *to,
                    Compared::After => moment > *to,
                    Compared::At => moment == *to,
                };
                is_so == *holds
            }
        }
    }
}

/// An attribute of a volume, for filters and orders. `id` is its place.
fn value(seen: &Seen, attribute: &str) -> Value {
    let volume = &seen.volume;
    match attribute {
        "id" => json!(place_of(volume)),
        "uuid" => json!(volume.id.to_string()),
        "name" => json!(volume.name),
        "status" => json!(seen.status.word()),
        "availability_zone" => json!(seen.zone),
        "size" => json!(volume.gib),
        "user_id" => json!(volume.user.as_str()),
        "project_id" => json!(volume.project.as_str()),
        "bootable" => json!(truth(volume.bootable)),
        "updated_at" => json!(iso_micro(volume.updated)),
        "host" => json!(volume.host()),
        "volume_id" => json!(volume.snapshot_of.or(volume.backup_of).map(|volume| volume.to_string())),
        _ => Value::Null,
    }
}

/// A list request's query.
pub(crate) struct Query {
    shelf: Shelf,
    /// Whose; `None`: those of all.
    project: Option<ProjectId>,
    filters: Vec<Filter>,
    order: Order,
    limit: usize,
    is_limited: bool,
    offset: usize,
    marker: Option<String>,
    counts: bool,
}

/// What is in a list.
pub(crate) struct Answered {
    pub(crate) page: Paged<Seen>,
    /// How many there are on all pages, if that was asked for.
    pub(crate) count: Option<usize>,
}

impl Query {
    pub(crate) fn parse<S: Side>(who: &Who, pairs: &[(String, String)], version: Microversion) -> Result<Query, Fault> {
        let own = who.project()?.clone();
        known::<S::Asked>(pairs, version)?;
        let of_all = flag(pairs, "all_tenants")? && who.is_admin();
        let named = last(pairs, "project_id").and_then(|project| project.parse().ok());
        let filters = pairs.iter().map(|(name, value)| filters(name, value, version));
        let number = |name: &str, otherwise: usize| match last(pairs, name) {
            Some(text) => text.parse().map_err(|_| Fault::bad_request(format!("{name} is a whole number from 0 on."))),
            None => Ok(otherwise),
        };
        Ok(Query {
            shelf: S::SHELF,
            project: if of_all { named } else { Some(own) },
            filters: filters.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect(),
            order: order(pairs)?,
            limit: number("limit", PAGE_ENTRIES_MAX)?.min(PAGE_ENTRIES_MAX),
            is_limited: last(pairs, "limit").is_some(),
            offset: number("offset", 0)?,
            marker: last(pairs, "marker").filter(|marker| !marker.is_empty()).map(str::to_owned),
            counts: version.at_least(3, 45) && flag(pairs, "with_count")?,
        })
    }

    /// The page that is asked for.
    pub(crate) fn answer(&self, reader: &Reader<'_>) -> Result<Answered, Fault> {
        let list = Listed { reader, query: self };
        let wrong = || fault::missing(self.shelf, self.marker.as_deref().unwrap_or_default());
        let marker = match &self.marker {
            Some(marker) => Some(reader.get::<Volume>(marker)?.map(|(volume, _)| place_of(&volume)).ok_or_else(wrong)?),
            None => None,
        };
        let (order, limit) = (self.order.clone(), self.limit.saturating_add(self.offset));
        let wish = Wish { order, limit, marker, back: false };
        let mut page = wish.page(wish.read(&list)?).ok_or_else(wrong)?;
        page.entries.drain(..self.offset.min(page.entries.len()));
        let count = self.counts.then(|| self.all(reader).map(|all| all.len())).transpose()?;
        Ok(Answered { page, count })
    }

    /// Whether the page has as many entries as were asked for: Cinder then names a next page, whether anything is on it or not.
    pub(crate) fn is_full(&self, page: &Paged<Seen>) -> bool {
        self.is_limited && page.entries.len() == self.limit
    }

    /// All that fit, on whatever page.
    pub(crate) fn all(&self, reader: &Reader<'_>) -> Result<Vec<Seen>, Fault> {
        let list = Listed { reader, query: self };
        wanted(list.read(None, true)?, |seen| list.admits(seen)).collect()
    }
}

/// The filters that a parameter is: one, several times, or none.
fn filters(name: &str, value: &str, version: Microversion) -> Result<Vec<Filter>, Fault> {
    let wrong = || Fault::bad_request(format!("Invalid input received: {name}={value:.64}"));
    let text = || value.to_owned();
    Ok(vec![match name {
        "name" | "status" | "availability_zone" | "size" | "user_id" | "project_id" | "group_id"
        | "migration_status" | "volume_id" => Filter::Is(name.to_owned(), text()),
        "name~" | "status~" | "availability_zone~" if version.at_least(3, 34) => {
            Filter::Has(name.trim_end_matches('~').to_owned(), text())
        }
        "bootable" => {
            let flag = api::schema::truth(&Value::from(value));
            // Before 3.2 whatever does not say no is a yes.
            let flag = flag.or_else(|| (!version.at_least(3, 2)).then_some(true)).ok_or_else(wrong)?;
            Filter::Is(name.to_owned(), truth(flag).to_owned())
        }
        "metadata" => Filter::Metadata(items(value).ok_or_else(wrong)?),
        "glance_metadata" if version.at_least(3, 4) => Filter::OfImage(items(value).ok_or_else(wrong)?),
        "created_at" | "updated_at" if version.at_least(3, 60) => {
            return value.split(',').map(|one| moment(name, one)).collect();
        }
        _ => return Ok(Vec::new()),
    }])
}

/// `gt:TIME` and the like.
fn moment(name: &str, value: &str) -> Result<Filter, Fault> {
    let wrong = || Fault::bad_request(format!("{name} is gt, gte, lt, lte, eq or neq, a colon and a time."));
    let (word, time) = value.split_once(':').ok_or_else(wrong)?;
    let of: fn(&Volume) -> Wall = if name == "created_at" { |volume| volume.created } else { |volume| volume.updated };
    let (compared, holds) = match word {
        "gt" => (Compared::After, true),
        "lte" => (Compared::After, false),
        "lt" => (Compared::Before, true),
        "gte" => (Compared::Before, false),
        "eq" => (Compared::At, true),
        "neq" => (Compared::At, false),
        _ => return Err(wrong()),
    };
    Ok(Filter::Moment { of, compared, to: api::time::parse(time).ok_or_else(wrong)?, holds })
}

/// The order that a query says; without one the newest comes first.
fn order(pairs: &[(String, String)]) -> Result<Order, Fault> {
    let every = |wanted: &'static str| pairs.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value);
    let mut by: Vec<(&str, &str)> = Vec::new();
    for pair in every("sort").flat_map(|sort| sort.split(',')) {
        by.push(pair.trim().split_once(':').unwrap_or((pair.trim(), "desc")));
    }
    if !by.is_empty() && every("sort_key").next().is_some() {
        return Err(Fault::bad_request("The 'sort_key' and 'sort' parameters cannot be used together."));
    }
    let directions = every("sort_dir").map(String::as_str).chain(std::iter::repeat("desc"));
    by.extend(every("sort_key").map(String::as_str).zip(directions));
    let attribute = |(key, direction): &(&str, &str)| {
        let known = SORT_KEYS.iter().find(|known| *known == key);
        let known = known.ok_or_else(|| Fault::bad_request(format!("Invalid sort key: {key:.64}")))?;
        let descends = match *direction {
            "asc" => false,
            "desc" => true,
            _ => return Err(Fault::bad_request("A sort direction is asc or desc.")),
        };
        let attribute = match *known {
            "id" => "uuid",
            "created_at" => "id",
            "display_name" => "name",
            same => same,
        };
        Ok((attribute.to_owned(), descends))
    };
    let by = by.iter().map(attribute).collect::<Result<Vec<_>, Fault>>()?;
    Ok(Order::new(by, true))
}

/// Names and values as clients in Python and Go write them: `{'key': 'value'}`, with either kind of quotes.
fn items(text: &str) -> Option<BTreeMap<String, String>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = BTreeMap::new();
    while !rest.is_empty() {
        let (name, behind) = quoted(rest)?;
        let (value, behind) = quoted(behind.trim_start().strip_prefix(':')?.trim_start())?;
        items.insert(name, value);
        rest = behind.trim_start();
        if !rest.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
    }
    Some(items)
}

/// The text in quotes that `text` begins with, and what follows.
fn quoted(text: &str) -> Option<(String, &str)> {
    let text = text.strip_prefix('u').unwrap_or(text);
    let mark = text.chars().next().filter(|mark| matches!(mark, '\'' | '"'))?;
    let (mut said, mut letters) = (String::new(), text.char_indices().skip(1));
    while let Some((at, letter)) = letters.next() {
        match letter {
            '\\' => said.push(letters.next()?.1),
            _ if letter == mark => return Some((said, &text[at + 1..])),
            _ => said.push(letter),
        }
    }
    None
}

/// Volumes or snapshots as one query sees them.
struct Listed<'r, 'a> {
    reader: &'r Reader<'a>,
    query: &'r Query,
}

impl List for Listed<'_, '_> {
    type Entry = Seen;

    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<Seen, Fault>>, Fault> {
        let reader = self.reader;
        let volumes = in_order(reader, self.query.shelf, self.query.project.as_ref(), from, back);
        Ok(volumes.map(move |volume| Ok(Seen::of(reader, volume?)?)))
    }

    fn find(&self, place: &str) -> Result<Option<Seen>, Fault> {
        let Some(id) = id_at(place) else { return Ok(None) };
        let found = self.reader.get::<Volume>(&id)?.map(|(volume, _)| volume);
        let found = found.filter(|volume| volume.shelf() == self.query.shelf);
        let found = found.filter(|volume| self.query.project.as_ref().is_none_or(|project| *project == volume.project));
        Ok(found.map(|volume| Seen::of(self.reader, volume)).transpose()?)
    }

    fn admits(&self, seen: &Seen) -> Result<bool, Fault> {
        Ok(self.query.filters.iter().all(|filter| filter.admits(seen)))
    }

    fn value(&self, seen: &Seen, attribute: &str) -> Result<Value, Fault> {
        Ok(value(seen, attribute))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_read_as_clients_write_them() {
        let read = |text: &str| items(text).map(|items| serde_json::to_string(&items).unwrap());
        assert_eq!(read("{'a': 'b', u'c': \"it's\"}").as_deref(), Some(r#"{"a":"b","c":"it's"}"#));
        assert_eq!(read(r#"{"a":"\"}"}"#).as_deref(), Some(r#"{"a":"\"}"}"#));
        assert_eq!(read("{}").as_deref(), Some("{}"));
        for text in ["", "a", "{'a'}", "{'a': 1}", "{'a': 'b' 'c': 'd'}", "{'a': 'b"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
