//! Reads an export of Keystone's password and application credential hashes.
//!
//! Database clients and spreadsheets differ in separators, quotes, frames, headers and footers, and hashes contain commas.
//! So a row is recognized by its content: a hash begins with `$`, and no id contains one. No error quotes the file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use auth::UserId;

use crate::document::{Inventory, ItemKind};
use crate::translate::identity::HASH;

/// Keystone's own ids have at least this many hexadecimal digits.
const ID_DIGITS_MIN: usize = 32;

/// Why an export cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum HashFileError {
    /// The file is absent, or is no text.
    #[error("cannot read the hashes in {}: {cause}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The reason.
        cause: io::Error,
    },
    /// A row is ambiguous.
    #[error("{}, line {line}: {cause}", path.display())]
    Row {
        /// The file.
        path: PathBuf,
        /// The row's line, from 1.
        line: usize,
        /// The reason.
        cause: RowError,
    },
    /// The file has no hash.
    #[error("{} has no line with an id and a hash. Export them with the manual's query", .0.display())]
    Empty(PathBuf),
    /// The source knows none of the ids.
    #[error(
        "no id in --hashes is a user or an application credential of the source. Run the manual's query on the source's database"
    )]
    Foreign,
}

/// Why a row is ambiguous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    /// It has no id, several ids, or several hashes.
    #[error("a line needs exactly one id and one hash. Export only these two columns, and store ids as text")]
    Columns,
    /// Its id has two hashes.
    #[error("an earlier line has another hash for this id. Use the manual's query, which omits former passwords")]
    Duplicate,
}

/// Hashes by the lower-case id of their user or application credential.
#[derive(Clone, Default)]
pub struct Hashes(BTreeMap<String, String>);

impl Hashes {
    /// Reads the files.
    pub fn read(paths: &[PathBuf]) -> Result<Hashes, HashFileError> {
        let mut hashes = Hashes::default();
        for path in paths {
            let text = config::text_file::read(path)
                .map_err(|cause| HashFileError::Unreadable { path: path.clone(), cause })?;
            hashes.add_file(path, &text)?;
        }
        Ok(hashes)
    }

    /// Adds each hash to its document. Other ids are ignored, since their users may have been deleted after the export.
    pub fn attach(&self, inventory: &mut Inventory) -> Result<(), HashFileError> {
        let owners = inventory.of_kind(ItemKind::User).chain(inventory.of_kind(ItemKind::ApplicationCredential));
        let matches: Vec<_> =
            owners.filter_map(|it| Some((it.key(), self.0.get(&it.id.to_ascii_lowercase())?))).collect();
        if matches.is_empty() && !self.0.is_empty() {
            return Err(HashFileError::Foreign);
        }
        for (key, hash) in matches {
            if let Some(body) = inventory.body_mut(key.kind, &key.id) {
                body[HASH] = hash.as_str().into();
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, text: &str) -> Result<(), HashFileError> {
        let mut has_hash = false;
        for (line, row) in config::text_file::list_lines(text) {
            // `INTO OUTFILE` escapes commas.
            let added = self.add_row(&row.replace('\\', ""));
            has_hash |= added.map_err(|cause| HashFileError::Row { path: path.to_owned(), line, cause })?;
        }
        if has_hash { Ok(()) } else { Err(HashFileError::Empty(path.to_owned())) }
    }

    /// Returns whether the row has a hash.
    fn add_row(&mut self, row: &str) -> Result<bool, RowError> {
        let fields = split_row(row);
        let hashes: Vec<&str> = fields.iter().copied().filter(|field| is_hash(field)).collect();
        let hash = match hashes[..] {
            [] => return Ok(false),
            [hash] => hash,
            _ => return Err(RowError::Columns),
        };
        let mut ids: Vec<&str> = fields.into_iter().filter(|field| !is_hash(field)).collect();
        if ids.len() > 1 {
            ids.retain(|id| {
                id.len() >= ID_DIGITS_MIN && id.bytes().all(|digit| digit.is_ascii_hexdigit() || digit == b'-')
            });
        }
        let id = match ids[..] {
            [id] if id.parse::<UserId>().is_ok() => id.to_ascii_lowercase(),
            _ => return Err(RowError::Columns),
        };
        if self.0.entry(id).or_insert_with(|| hash.to_owned()) == hash { Ok(true) } else { Err(RowError::Duplicate) }
    }
}

fn is_hash(field: &str) -> bool {
    field.strip_prefix('$').is_some_and(|rest| rest.contains('$'))
}

fn split_row(row: &str) -> Vec<&str> {
    let is_separator = |letter: char| !letter.is_ascii_graphic() || "|;\"'".contains(letter);
    let mut fields = Vec::new();
    for word in row.split(is_separator) {
        // The commas of a hash are all between its first and its last `$`.
        let hash = word.find('$').unwrap_or_default()..word.rfind('$').unwrap_or_default();
        let commas = word.match_indices(',').map(|(at, _)| at).filter(|at| !hash.contains(at));
        let mut start = 0;
        for end in commas.chain([word.len()]) {
            fields.push(&word[start..end]);
            start = end + 1;
        }
    }
    fields.retain(|field| !field.is_empty());
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef";
    const SCRYPT: &str = "$scrypt$ln=16,r=8,p=1$c2FsdA$a+b/c.d";

    fn parse(template: &str) -> Result<Vec<(String, String)>, HashFileError> {
        let mut hashes = Hashes::default();
        hashes.add_file(Path::new("export"), &template.replace("ID", ID).replace("HASH", SCRYPT))?;
        Ok(hashes.0.into_iter().collect())
    }

    #[test]
    fn exports_of_all_clients_give_the_same_hash() {
        for template in [
            "id\thash\nID\tHASH\nother\tNULL\n",
            "$ mysql -t\n+----+------+\n| id | hash |\n+----+------+\n| ID | HASH |\n+----+------+\n1 row in set\n",
            " id | hash\n----+-----\n ID | HASH\n(1 row)\n",
            "id,hash\nID,\"HASH\"\n",
            "ID,HASH,,\nID,HASH",
            "HASH,ID",
            "ID,$scrypt$ln=16\\,r=8\\,p=1$c2FsdA$a+b/c.d",
            "sep=;\nKeystone's export\n\n7;\"ID\";\"HASH\";alice\n# ID;$old$hash",
            "│ ID\u{a0}│ HASH │",
        ] {
            assert_eq!(parse(template).unwrap(), [(ID.to_owned(), SCRYPT.to_owned())], "{template}");
        }
    }

    #[test]
    fn ambiguous_export_is_refused_without_quoting_it() {
        for (template, expected) in [
            ("ID\t$2b$former\nID\tHASH", "line 2: an earlier line"),
            ("ID\tffffffffffffffffffffffffffffffff\tHASH", "line 1: a line needs"),
            ("  id: ID\nhash: HASH", "line 2: a line needs"),
            ("1.23457E+31,HASH", "line 1: a line needs"),
            ("id\thash\n", "has no line"),
        ] {
            let message = parse(template).unwrap_err().to_string();
            assert!(message.contains(expected) && !message.contains('$'), "{message}");
        }
    }
}
