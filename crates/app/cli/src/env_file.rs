//! The environment files of the package's units. Operators edit them too, so other lines are left as they are.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use daemon::home::write_private;

/// The directory of a host's settings.
pub const SETTINGS_DIR: &str = "/etc/mainstay";

/// A file in systemd's syntax for `EnvironmentFile=`.
pub struct EnvFile {
    path: PathBuf,
    /// Each includes its continuation lines.
    lines: Vec<String>,
}

impl EnvFile {
    /// Reads the file `name` in [`SETTINGS_DIR`]. A missing file is empty.
    pub fn open(name: &str) -> anyhow::Result<EnvFile> {
        let path = Path::new(SETTINGS_DIR).join(name);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        EnvFile::parse(&path, &bytes)
    }

    pub fn parse(path: &Path, bytes: &[u8]) -> anyhow::Result<EnvFile> {
        let text =
            config::text_file::decode_or_latin1(bytes).with_context(|| format!("cannot read {}", path.display()))?;
        let mut lines: Vec<String> = Vec::new();
        for line in text.lines() {
            match lines.last_mut().filter(|last| last.ends_with('\\')) {
                Some(last) => last.extend(["\n", line]),
                None => lines.push(line.to_owned()),
            }
        }
        Ok(EnvFile { path: path.to_owned(), lines })
    }

    /// Returns the value of `key`. As in systemd, the last assignment counts.
    pub fn get(&self, key: &str) -> Option<String> {
        let value = self.lines.iter().rev().find_map(|line| find_value(line, key))?.replace("\\\n", "");
        let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
        Some(unquoted.unwrap_or(&value).to_owned())
    }

    pub fn set(&mut self, key: &str, value: &str) {
        if self.get(key).as_deref() != Some(value) {
            self.remove(key);
            self.lines.push(format!("{key}={value}"));
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.lines.retain(|line| find_value(line, key).is_none());
    }

    pub fn render(&self) -> String {
        self.lines.iter().flat_map(|line| [line, "\n"]).collect()
    }

    /// Replaces the file atomically.
    pub fn save(&self) -> anyhow::Result<()> {
        if !Path::new(SETTINGS_DIR).exists() {
            std::fs::create_dir_all(SETTINGS_DIR).with_context(|| format!("cannot create {SETTINGS_DIR}"))?;
            // The services' users need their files in it, whatever root's umask is.
            std::fs::set_permissions(SETTINGS_DIR, std::fs::Permissions::from_mode(0o755))?;
        }
        write_private(&self.path, self.render().as_bytes())
    }
}

fn find_value<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    line.split_once('=').filter(|(name, _)| name.trim() == key).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_is_replaced_and_other_lines_remain() {
        let text = "\u{feff}ADDRESS=1\r\n# ADDRESS=2\r\n ADDRESS = \"3\" \r\nOPTIONS=--a \\\r\n  NODE=x";
        let mut file = EnvFile::parse(Path::new("host.env"), text.as_bytes()).unwrap();
        assert_eq!(file.get("ADDRESS").unwrap(), "3");
        assert_eq!(file.get("OPTIONS").unwrap(), "--a   NODE=x");
        assert_eq!(file.get("NODE"), None);
        file.set("ADDRESS", "4");
        assert_eq!(file.render(), "# ADDRESS=2\nOPTIONS=--a \\\n  NODE=x\nADDRESS=4\n");
    }
}
