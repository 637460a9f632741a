//! The repository's text files: every tracked file, and every untracked one that is not ignored.

use std::fs;

use crate::{paths, run};

/// One text file.
pub(crate) struct File {
    /// Relative to the root, with slashes.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl File {
    /// The folder of its crate.
    pub(crate) fn crate_folder(&self) -> &str {
        let depth = match self.path.strip_prefix("crates/") {
            // The cloud layer has groups of crates.
            Some(path) if path.starts_with("cloud/") => 3,
            Some(_) => 2,
            None => 0,
        };
        self.path.split('/').nth(depth).unwrap_or_default()
    }
}

/// All text files, ordered by path.
pub(crate) struct Sources {
    files: Vec<File>,
}

impl Sources {
    pub(crate) fn read() -> anyhow::Result<Sources> {
        let list = run::output(run::command("git").args(["ls-files", "-z", "-c", "-o", "--exclude-standard"]))?;
        let mut files = Vec::new();
        for path in list.split('\0').filter(|path| !path.is_empty()) {
            // Skip files whose deletion is not committed yet, and binary files.
            let Ok(bytes) = fs::read(paths::root().join(path)) else { continue };
            if let Ok(text) = String::from_utf8(bytes) {
                files.push(File { path: path.to_owned(), text });
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Sources { files })
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &File> {
        self.files.iter()
    }

    pub(crate) fn rust(&self) -> impl Iterator<Item = &File> {
        self.ending(".rs")
    }

    pub(super) fn ending(&self, end: &str) -> impl Iterator<Item = &File> {
        self.files.iter().filter(move |file| file.path.ends_with(end))
    }

    pub(super) fn get(&self, path: &str) -> Option<&File> {
        self.files.iter().find(|file| file.path == path)
    }
}
