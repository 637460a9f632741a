//! A recorded operation as a regression test: `NAME.recording` has the inputs, and `NAME.txt` the expected decisions.
//!
//! The expected decisions are those of the build that saves the test, not the recorded ones. After a fix, the test therefore
//! ends with the corrected decision, and fails if the bug returns. Later transitions are dropped: they followed from the bug.

use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use proto::agent::recording::v1 as node;
use proto::recording::v1 as wire;

use crate::evidence::{Evidence, RecordedOperation};
use crate::run::Replay;

/// The folder of the tests, below the root of the repository.
pub const FOLDER: &str = "crates/app/replay/regressions";
const INPUTS: &str = "recording";
const EXPECTED: &str = "txt";

/// The inputs of a test.
#[derive(Clone, PartialEq, Message)]
pub struct Regression {
    #[prost(message, repeated, tag = "1")]
    recordings: Vec<wire::Recording>,
    #[prost(message, repeated, tag = "2")]
    commands: Vec<node::Recording>,
}

impl Regression {
    /// The inputs of `operation` up to the last divergence that `replay` reaches, or all of them.
    pub fn of(replay: &Replay<'_>, operation: &RecordedOperation) -> Regression {
        let progress = replay.progress_of(operation);
        let (mut recordings, mut left) = (operation.recordings.clone(), progress.relevant_transitions());
        for recording in &mut recordings {
            recording.transitions.truncate(left);
            left -= recording.transitions.len();
        }
        recordings.retain(|recording| !recording.transitions.is_empty());
        Regression { recordings, commands: progress.node_recordings.into_iter().cloned().collect() }
    }

    /// This build's decisions on the inputs.
    pub fn decisions(&self) -> String {
        let evidence =
            Evidence { commands: self.commands.clone(), ..Evidence::new(self.recordings.clone(), Vec::new()) };
        let replay = Replay::new(&evidence).keep_going();
        evidence.operations.iter().map(|operation| replay.run(operation).decisions()).collect()
    }

    /// Writes the test `name` into `folder`, replacing one of that name. Returns the files.
    ///
    /// # Errors
    /// If there is nothing to test, or a file cannot be written.
    pub fn save(&self, folder: &Path, name: &str) -> io::Result<[PathBuf; 2]> {
        if self.recordings.is_empty() {
            return Err(io::Error::other("no transition of the operation can be replayed"));
        }
        let [inputs, expected] = [INPUTS, EXPECTED].map(|extension| folder.join(format!("{name}.{extension}")));
        std::fs::create_dir_all(folder)?;
        std::fs::write(&inputs, self.encode_to_vec())?;
        std::fs::write(&expected, self.decisions())?;
        Ok([inputs, expected])
    }
}

#[cfg(test)]
mod tests {
    use planted::Bug;

    use super::*;

    fn folder() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions")
    }

    /// The test's decisions, and the expected ones.
    fn run(inputs: &Path) -> (String, String) {
        let regression = Regression::decode(&*std::fs::read(inputs).unwrap()).unwrap();
        (regression.decisions(), std::fs::read_to_string(inputs.with_extension(EXPECTED)).unwrap())
    }

    #[test]
    fn saved_operations_are_decided_as_expected() {
        let files: Vec<PathBuf> = std::fs::read_dir(folder()).unwrap().map(|file| file.unwrap().path()).collect();
        assert!(!files.is_empty());
        for file in files {
            let inputs = file.with_extension(INPUTS);
            assert!(inputs.exists(), "{} belongs to no recording", file.display());
            if file != inputs {
                continue;
            }
            let (decisions, expected) = run(&inputs);
            if std::env::var_os("MAINSTAY_UPDATE_REPLAYS").is_some() {
                std::fs::write(file.with_extension(EXPECTED), &decisions).unwrap();
                continue;
            }
            assert!(
                decisions == expected && !decisions.is_empty(),
                "{} is decided differently. If that is intended, run `MAINSTAY_UPDATE_REPLAYS=1 cargo test -p replay`.\n\
                 Expected:\n{expected}\nNow:\n{decisions}",
                file.display()
            );
        }
    }

    #[test]
    fn saved_test_fails_when_its_bug_returns() {
        let _planted = planted::plant(Some(Bug::UnknownIsNo));
        let (decisions, expected) = run(&folder().join("agent-killed-during-build.recording"));
        assert!(expected.contains("the step can be retried and may have had an effect"), "{expected}");
        assert!(decisions.contains("the step failed permanently and had no effect"), "{decisions}");
    }
}
