//! The conditions of a query, evaluated on encoded entries.
//!
//! Decoding allocates for every string, which would take over a second for a million entries. So this module reads the
//! few searchable fields in place.

use prost::encoding::{WireType, decode_key, decode_varint};

/// The version byte of the entries that this release reads.
pub(crate) const ENTRY_VERSION: u8 = 1;

/// Conditions that all must match. Letter case is ignored.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Ids or names of resources, one of which must occur; empty: any.
    pub resources: Vec<String>,
    /// The same for the actor, also as `name@domain`.
    pub users: Vec<String>,
    /// The same for the project of the actor or of a resource.
    pub projects: Vec<String>,
    /// The earliest time, in microseconds since 1970.
    pub since_us: u64,
    /// The exclusive latest time.
    pub until_us: Option<u64>,
    /// Whether to include entries that only record usage.
    pub with_usage: bool,
}

/// The searchable fields. The numbers are part of the index format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    Resource = 0,
    User = 1,
    Project = 2,
}

/// The properties of an entry besides its terms.
#[derive(Default)]
pub(crate) struct Outline<'a> {
    pub(crate) at_us: u64,
    is_usage: bool,
    user: &'a [u8],
    domain: &'a [u8],
}

/// Whether two texts are equal apart from letter case.
#[inline]
pub(crate) fn is_same(wanted: &str, term: &[u8]) -> bool {
    fn folded(text: &str) -> impl Iterator<Item = char> + '_ {
        text.chars().flat_map(char::to_lowercase).map(|letter| if letter == 'ς' { 'σ' } else { letter })
    }
    wanted.as_bytes().eq_ignore_ascii_case(term)
        || (!wanted.is_ascii()
            && !term.is_ascii()
            && std::str::from_utf8(term).is_ok_and(|term| folded(wanted).eq(folded(term))))
}

/// The readings of `text` as `name@domain`. Both parts may contain `@`.
pub(crate) fn qualified_names(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices('@').map(move |(at, _)| (&text[..at], &text[at + 1..]))
}

impl Filter {
    /// The fields with a condition, each with its alternatives.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = (Field, &[String])> {
        let all = [Field::Resource, Field::User, Field::Project].map(|field| (field, self.wanted(field)));
        all.into_iter().filter(|(_, wanted)| !wanted.is_empty())
    }

    fn wanted(&self, field: Field) -> &[String] {
        match field {
            Field::Resource => &self.resources,
            Field::User => &self.users,
            Field::Project => &self.projects,
        }
    }

    /// Whether an entry between these times, inclusive, can match.
    pub(crate) fn overlaps(&self, earliest_us: u64, latest_us: u64) -> bool {
        latest_us >= self.since_us && self.until_us.is_none_or(|until| earliest_us < until)
    }

    /// Whether a stored value matches; `None` if it is unreadable.
    pub(crate) fn matches(&self, value: &[u8]) -> Option<bool> {
        let mut matched = [&self.resources, &self.users, &self.projects].map(Vec::is_empty);
        let outline = terms(value, |field, term| {
            matched[field as usize] |= self.wanted(field).iter().any(|it| is_same(it, term));
        })?;
        let mut qualified = self.users.iter().flat_map(|user| qualified_names(user));
        matched[Field::User as usize] |=
            qualified.any(|(name, domain)| is_same(name, outline.user) && is_same(domain, outline.domain));
        let is_wanted = self.with_usage || !outline.is_usage;
        Some(is_wanted && matched == [true; 3] && self.overlaps(outline.at_us, outline.at_us))
    }
}

/// Visits the searchable texts of a stored `Entry`. `None` if it is unreadable.
pub(crate) fn terms(value: &[u8], mut visit: impl FnMut(Field, &[u8])) -> Option<Outline<'_>> {
    let mut entry = value.strip_prefix(&[ENTRY_VERSION])?;
    let mut outline = Outline::default();
    while !entry.is_empty() {
        let (tag, number, mut inner) = next_field(&mut entry)?;
        match tag {
            2 => outline.at_us = number,
            // `action` and `inventory`.
            7 => outline.is_usage |= inner == b"usage",
            20 => outline.is_usage = true,
            // `actor` and `resources`.
            4 | 8 => {
                while !inner.is_empty() {
                    let (inner_tag, _, text) = next_field(&mut inner)?;
                    match (tag, inner_tag) {
                        (4, 2) => visit(Field::User, text),
                        (4, 3) => {
                            outline.user = text;
                            visit(Field::User, text);
                        }
                        (4, 4) => outline.domain = text,
                        (8, 2 | 3) => visit(Field::Resource, text),
                        (4, 5 | 6) | (8, 4) => visit(Field::Project, text),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Some(outline)
}

/// Consumes one protobuf field, and returns its tag with its integer or its bytes.
#[inline]
fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, u64, &'a [u8])> {
    let (tag, wire_type) = decode_key(message).ok()?;
    let size = match wire_type {
        WireType::Varint => return Some((tag, decode_varint(message).ok()?, &[])),
        WireType::LengthDelimited => usize::try_from(decode_varint(message).ok()?).ok()?,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => return None,
    };
    let (bytes, rest) = message.split_at_checked(size)?;
    *message = rest;
    Some((tag, 0, bytes))
}
