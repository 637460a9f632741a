//! The state file of a persistent fake machine: one line per change, `NODE GUEST STATE RUN`.
//!
//! The first line is the boot id of the real host. After another boot no guest is running. An unterminated last line
//! means that the writer died before answering its caller, and is ignored. A line torn by a full disk is truncated
//! before the next append.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use driver::{GuestId, ObservedState, Run};

/// Enough for most lines.
const LINE_BYTES: usize = 96;

pub(crate) type Guests = BTreeMap<(String, GuestId), ObservedState>;

pub(crate) struct StateFile {
    file: File,
    /// The length of its complete lines.
    length: u64,
}

impl StateFile {
    /// Opens the state file and returns it with its contents.
    pub(crate) fn open(path: &Path, boot: &str) -> std::io::Result<(StateFile, Guests)> {
        let guests = parse(&complete_lines(path)?, boot);
        let mut fresh = format!("boot {boot}\n");
        guests.iter().for_each(|((node, guest), observed)| line(&mut fresh, node, *guest, Some(*observed)));
        Ok((StateFile::replace(path, &fresh)?, guests))
    }

    /// Replaces the state file with one that contains this text.
    pub(crate) fn replace(path: &Path, text: &str) -> std::io::Result<StateFile> {
        // The old file stays valid until the new one is complete.
        let temporary = path.with_extension("new");
        std::fs::write(&temporary, text)?;
        std::fs::rename(&temporary, path)?;
        let file = File::options().append(true).open(path)?;
        let length = file.metadata()?.len();
        Ok(StateFile { file, length })
    }

    /// Records a guest's state; `None`: it was deleted.
    pub(crate) fn record(
        &mut self,
        node: &str,
        guest: GuestId,
        observed: Option<ObservedState>,
    ) -> std::io::Result<()> {
        let mut text = String::with_capacity(LINE_BYTES);
        line(&mut text, node, guest, observed);
        self.append(&text)
    }

    /// Appends complete lines.
    pub(crate) fn append(&mut self, text: &str) -> std::io::Result<()> {
        self.write(text.as_bytes(), |file, bytes| file.write_all(bytes))
    }

    fn write(
        &mut self,
        text: &[u8],
        write: impl FnOnce(&mut File, &[u8]) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        if let Err(error) = write(&mut self.file, text) {
            self.file.set_len(self.length)?;
            return Err(error);
        }
        self.length += text.len() as u64;
        Ok(())
    }
}

/// The text of a state file without a torn last line; empty if the file does not exist.
pub(crate) fn complete_lines(path: &Path) -> std::io::Result<String> {
    let mut text = match std::fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error),
    };
    text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
    Ok(text)
}

fn line(to: &mut String, node: &str, guest: GuestId, observed: Option<ObservedState>) {
    let (state, run) = match observed {
        None => ("absent", 0),
        Some(ObservedState::Stopped) => ("stopped", 0),
        Some(ObservedState::Running(run)) => ("running", run.0),
        Some(ObservedState::Paused(run)) => ("paused", run.0),
    };
    writeln!(to, "{node} {guest} {state} {run}").expect("writing to a String does not fail");
}

fn parse(text: &str, boot: &str) -> Guests {
    let mut guests = Guests::new();
    let mut lines = text.lines();
    let same_boot = lines.next().and_then(|line| line.strip_prefix("boot ")) == Some(boot);
    for line in lines {
        let mut words = line.split(' ');
        let (Some(node), Some(guest), Some(state), Some(run)) =
            (words.next(), words.next(), words.next(), words.next())
        else {
            continue;
        };
        let (Ok(guest), Ok(run)) = (guest.parse(), run.parse().map(Run)) else { continue };
        let key = (node.to_owned(), guest);
        match state {
            "running" if same_boot => guests.insert(key, ObservedState::Running(run)),
            "paused" if same_boot => guests.insert(key, ObservedState::Paused(run)),
            "absent" => guests.remove(&key),
            _ => guests.insert(key, ObservedState::Stopped),
        };
    }
    guests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_torn_by_full_disk_does_not_corrupt_others() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("guests");
        let (mut state_file, _) = StateFile::open(&path, "boot").unwrap();
        let guest: GuestId = "00000000-0000-4000-8000-000000000001".parse().unwrap();
        let full = |file: &mut File, bytes: &[u8]| {
            file.write_all(&bytes[..5])?;
            Err(std::io::ErrorKind::StorageFull.into())
        };
        state_file.write(b"n1 00000000-0000-4000-8000-000000000002 running 1\n", full).unwrap_err();
        state_file.record("n1", guest, Some(ObservedState::Running(Run(1)))).unwrap();
        let (_, guests) = StateFile::open(&path, "boot").unwrap();
        assert_eq!(guests, Guests::from([(("n1".to_owned(), guest), ObservedState::Running(Run(1)))]));
    }
}
