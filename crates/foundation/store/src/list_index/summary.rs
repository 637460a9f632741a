//! The index term of a summary: its project, creation time, four details and name, separated by NUL.

use std::fmt::Write;

use crate::{DecodeError, Key, Reader, Record};
use world::Wall;

/// A list with at most this many records decodes them all.
pub const FEW_RECORDS: usize = 64;
/// The columns of a term. Only the last one may contain the separator.
const COLUMNS: usize = 7;
const SEPARATOR: char = '\0';
/// Enough for most terms.
const TERM_BYTES: usize = 160;

/// An attribute in a [`Summary`]. Values sort as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column(usize);

impl Column {
    /// The project.
    pub const PROJECT: Column = Column(0);
    /// The creation time.
    pub const CREATED: Column = Column(1);
    /// The attributes that each table chooses.
    pub const DETAILS: [Column; 4] = [Column(2), Column(3), Column(4), Column(5)];
    /// The name.
    pub const NAME: Column = Column(6);
    /// A value that depends on other records: see [`Summary::with_computed`].
    pub const COMPUTED: Column = Column(COLUMNS);
}

/// The index term of a record.
pub fn summary_term(project: &str, created: Wall, details: [&str; 4], name: &str) -> String {
    let ([first, second, third, fourth], created) = (details, created.as_micros());
    let mut term = String::with_capacity(TERM_BYTES);
    write!(term, "{project}\0{created:016x}\0{first}\0{second}\0{third}\0{fourth}\0{name}")
        .expect("a String grows as needed");
    term
}

/// The indexed attributes of one record.
#[derive(Clone, Copy, Debug)]
pub struct Summary<'r> {
    pub(crate) term: &'r str,
    pub(crate) computed: &'r str,
    /// The record's key.
    pub key: &'r Key,
}

impl<'r> Summary<'r> {
    /// The value of a column.
    pub fn get(self, column: Column) -> &'r str {
        if column == Column::COMPUTED {
            return self.computed;
        }
        self.term.splitn(COLUMNS, SEPARATOR).nth(column.0).unwrap_or_default()
    }

    /// The record's id.
    pub fn id(self) -> &'r str {
        id_in(self.key)
    }

    /// The same summary with a value for [`Column::COMPUTED`].
    #[must_use]
    pub fn with_computed(self, computed: &'r str) -> Summary<'r> {
        Summary { computed, ..self }
    }

    /// Decodes the record.
    pub fn record<R: Record>(self, reader: &Reader<'_>) -> Option<Result<R, DecodeError>> {
        Some(R::decode_entry(reader.entry(self.key)?).map(|(record, _)| record))
    }
}

/// The last part of a key.
pub fn id_in(key: &Key) -> &str {
    let id = key.as_bytes().rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    std::str::from_utf8(id).unwrap_or_default()
}

/// The summaries in `index` of one project, or of all.
pub fn summaries<'r, 'a>(
    reader: &'r Reader<'a>,
    index: &'static str,
    project: Option<&str>,
) -> impl Iterator<Item = Summary<'r>> + use<'r, 'a> {
    let prefix = project.map(|project| format!("{project}{SEPARATOR}")).unwrap_or_default();
    reader.terms_under(index, &prefix, (None, None)).map(|(term, key)| Summary { term, computed: "", key })
}

/// Whether there are more than [`FEW_RECORDS`] of these [`summaries`].
pub fn has_many(reader: &Reader<'_>, index: &'static str, project: Option<&str>) -> bool {
    summaries(reader, index, project).nth(FEW_RECORDS).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_may_contain_the_separator() {
        let (term, key) =
            (summary_term("blue", Wall::from_micros(255), ["a", "", "c", ""], "x\0/y"), Key::from("t/u/7"));
        let summary = Summary { term: &term, computed: "", key: &key }.with_computed("up");
        let columns = [Column::PROJECT, Column::CREATED, Column::DETAILS[1], Column::DETAILS[2], Column::NAME];
        assert_eq!(columns.map(|column| summary.get(column)), ["blue", "00000000000000ff", "", "c", "x\0/y"]);
        assert_eq!((summary.id(), summary.get(Column::COMPUTED)), ("7", "up"));
    }
}
