//! Records which suites have passed with the current sources, so that a long run can be resumed.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context;
use ring::digest::{SHA256, digest};

use crate::{paths, run};

/// The names of suites, and the state of the sources that they passed with.
pub(super) struct PassedSuites {
    sources: String,
    names: BTreeSet<String>,
}

impl PassedSuites {
    /// Reads the record for the current sources.
    pub(super) fn read() -> anyhow::Result<PassedSuites> {
        let sources = sources()?;
        let text = std::fs::read_to_string(file()).unwrap_or_default();
        let mut lines = text.lines();
        let same = lines.next() == Some(sources.as_str());
        let names = if same { lines.map(str::to_owned).collect() } else { BTreeSet::new() };
        Ok(PassedSuites { sources, names })
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Records that `name` has passed, unless the sources changed while it ran.
    pub(super) fn add(&mut self, name: &str) -> anyhow::Result<()> {
        if sources()? != self.sources {
            println!("the sources have changed meanwhile: `{name}` is run again next time");
            return Ok(());
        }
        self.names.insert(name.to_owned());
        let lines: Vec<&str> = std::iter::once(self.sources.as_str()).chain(self.names.iter().map(|n| &**n)).collect();
        std::fs::create_dir_all(paths::target())?;
        std::fs::write(file(), lines.join("\n") + "\n").context("cannot record the passed suites")
    }
}

fn file() -> PathBuf {
    paths::target().join("passed-suites")
}

/// A fingerprint of the current sources: the last commit, the diff against it, and the untracked files.
fn sources() -> anyhow::Result<String> {
    let git = |args: &[&str]| run::output(run::command("git").args(args));
    let mut state = git(&["rev-parse", "HEAD^{tree}"])? + &git(&["diff", "--binary", "HEAD"])?;
    for name in git(&["ls-files", "--others", "--exclude-standard"])?.lines() {
        let content = std::fs::read(paths::root().join(name)).unwrap_or_default();
        state += &format!("{name} {}\n", hex::encode(digest(&SHA256, &content)));
    }
    Ok(hex::encode(digest(&SHA256, state.as_bytes())))
}
