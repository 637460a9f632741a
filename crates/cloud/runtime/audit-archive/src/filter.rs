//! The conditions of a query, evaluated on encoded entries.
//!
//! Decoding allocates for every string, which would take over a second for a million entries. So this module reads the
//! few searchable fields in place.

use prost::encoding::{WireType, decode_key, decode_varint};

use crate::action::{ActionFields, ActionFilter};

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
    /// Whether to include entries that only record usage or the end of an operation.
    pub with_usage: bool,
    /// The conditions on action and outcome.
    pub action: ActionFilter,
    /// Whether to select the operations that entries have ended, in place of the entries.
    pub of_operations: bool,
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
    /// It only records usage, or the end of an operation.
    is_routine: bool,
    action: ActionFields<'a>,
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

    /// Visits the matching messages of a stored value: its entry, or its ended operations. `None` if it is unreadable.
    pub(crate) fn select(&self, value: &[u8], mut visit: impl FnMut(&[u8])) -> Option<()> {
        let entry = value.strip_prefix(&[ENTRY_VERSION])?;
        let mut check = |message: &[u8]| {
            if self.matches_message(message)? {
                visit(message);
            }
            Some(())
        };
        if self.of_operations { visit_operations(entry, check) } else { check(entry) }
    }

    /// Whether a stored value matches; `None` if it is unreadable.
    pub(crate) fn matches(&self, value: &[u8]) -> Option<bool> {
        self.matches_message(value.strip_prefix(&[ENTRY_VERSION])?)
    }

    fn matches_message(&self, message: &[u8]) -> Option<bool> {
        let mut matched = [&self.resources, &self.users, &self.projects].map(Vec::is_empty);
        let outline = read_outline(message, |field, term| {
            matched[field as usize] |= self.wanted(field).iter().any(|it| is_same(it, term));
        })?;
        let mut qualified = self.users.iter().flat_map(|user| qualified_names(user));
        matched[Field::User as usize] |=
            qualified.any(|(name, domain)| is_same(name, outline.user) && is_same(domain, outline.domain));
        let is_wanted = (self.with_usage || !outline.is_routine) && self.action.matches(&outline.action);
        Some(is_wanted && matched == [true; 3] && self.overlaps(outline.at_us, outline.at_us))
    }
}

/// Visits the searchable texts of a stored `Entry` and of its ended operations. `None` if it is unreadable.
pub(crate) fn terms(value: &[u8], mut visit: impl FnMut(Field, &[u8])) -> Option<Outline<'_>> {
    let entry = value.strip_prefix(&[ENTRY_VERSION])?;
    visit_operations(entry, |operation| read_outline(operation, &mut visit).map(|_| ()))?;
    read_outline(entry, visit)
}

/// Visits the field `ended_operations` of an encoded `Entry`.
fn visit_operations(mut entry: &[u8], mut visit: impl FnMut(&[u8]) -> Option<()>) -> Option<()> {
    while !entry.is_empty() {
        if let (14, _, operation) = next_field(&mut entry)? {
            visit(operation)?;
        }
    }
    Some(())
}

/// Visits the searchable texts of one encoded `Entry`.
fn read_outline(mut entry: &[u8], mut visit: impl FnMut(Field, &[u8])) -> Option<Outline<'_>> {
    let mut outline = Outline::default();
    let mut resource_count = 0;
    while !entry.is_empty() {
        let (tag, number, mut inner) = next_field(&mut entry)?;
        match tag {
            2 => outline.at_us = number,
            // `action`, `outcome`, `started_us` and `inventory`.
            7 => {
                outline.action.action = inner;
                outline.is_routine |= inner == b"usage" || inner == audit_log::OPERATION_ENDED.as_bytes();
            }
            9 => outline.action.outcome = i32::try_from(number).unwrap_or_default(),
            15 => outline.action.is_operation = true,
            20 => outline.is_routine = true,
            // `actor` and `resources`.
            4 | 8 => {
                resource_count += usize::from(tag == 8);
                while !inner.is_empty() {
                    let (inner_tag, _, text) = next_field(&mut inner)?;
                    match (tag, inner_tag) {
                        (4, 2 | 8) => visit(Field::User, text),
                        // The Unix user that has logged in comes first: `alice as root`.
                        (4, 9) => visit(Field::User, text.split(|byte| *byte == b' ').next().unwrap_or(text)),
                        (4, 3) => {
                            outline.user = text;
                            visit(Field::User, text);
                        }
                        (4, 4) => outline.domain = text,
                        (8, 1) if resource_count == 1 => outline.action.resource_type = text,
                        (8, 5) if resource_count == 1 => outline.action.detail = text,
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
