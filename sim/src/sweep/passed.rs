//! Saved results of the cases that have passed, so that an interrupted sweep can be resumed.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::path::{Path, PathBuf};

use planted::Bug;

use super::{Extent, Script, ScriptResult};

/// A directory with one file for each case.
pub struct PassedCases {
    dir: PathBuf,
    /// A hash of everything that determines a result. Files with another one are ignored.
    inputs: u64,
}

impl PassedCases {
    /// The results in `dir` that the same build produced with the same extent.
    pub fn new(dir: &Path, build: &str, extent: Extent) -> PassedCases {
        let Extent { pairs_max, seed, planted, processes: _ } = extent;
        let mut hasher = DefaultHasher::new();
        (build, pairs_max, seed, planted.map(Bug::name)).hash(&mut hasher);
        PassedCases { dir: dir.to_owned(), inputs: hasher.finish() }
    }

    /// The saved result of `script`. An incomplete file counts as none.
    pub fn get(&self, script: Script) -> Option<ScriptResult> {
        let (inputs, result): (u64, _) = serde_json::from_slice(&std::fs::read(self.file(script)).ok()?).ok()?;
        (inputs == self.inputs).then_some(result)
    }

    /// Saves `result`, unless it has findings.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn add(&self, result: &ScriptResult) -> io::Result<()> {
        if !result.is_clean() {
            return Ok(());
        }
        std::fs::create_dir_all(&self.dir)?;
        std::fs::write(self.file(result.script), serde_json::to_vec(&(self.inputs, result))?)
    }

    fn file(&self, script: Script) -> PathBuf {
        self.dir.join(format!("{}.json", script.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sweep::trial::Trial;

    const EXTENT: Extent = Extent { pairs_max: 24, seed: 7, processes: 2, planted: None };

    fn result() -> ScriptResult {
        let mut result = ScriptResult::new(Script::Boot, EXTENT.seed, &Trial::default());
        result.runs = 901;
        result.workflows.insert(("server.boot".to_owned(), 1));
        result.undone_steps.insert((("server.boot".to_owned(), 1), 0));
        result
    }

    #[test]
    fn result_is_reused_only_with_the_same_build_and_extent() {
        let dir = tempfile::tempdir().unwrap();
        let open = |build: &str, extent| PassedCases::new(&dir.path().join("passed"), build, extent);
        open("a", EXTENT).add(&result()).unwrap();

        assert_eq!(open("a", Extent { processes: 8, ..EXTENT }).get(Script::Boot), Some(result()));
        assert_eq!(open("a", EXTENT).get(Script::BootWide), None);
        assert_eq!(open("b", EXTENT).get(Script::Boot), None);
        let planted = Bug::ALL.first().copied();
        for other in [Extent { seed: 8, ..EXTENT }, Extent { pairs_max: 25, ..EXTENT }, Extent { planted, ..EXTENT }] {
            assert_eq!(open("a", other).get(Script::Boot), None, "{other:?}");
        }
    }

    #[test]
    fn failed_case_and_incomplete_file_are_not_reused() {
        let dir = tempfile::tempdir().unwrap();
        let passed = PassedCases::new(dir.path(), "a", EXTENT);
        let mut failed = result();
        failed.stuck = 1;
        passed.add(&failed).unwrap();
        assert_eq!(passed.get(Script::Boot), None);

        passed.add(&result()).unwrap();
        let json = std::fs::read(passed.file(Script::Boot)).unwrap();
        std::fs::write(passed.file(Script::Boot), &json[..json.len() - 1]).unwrap();
        assert_eq!(passed.get(Script::Boot), None);
    }
}
