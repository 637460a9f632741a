//! The last result of each suite, in a file with one line for each, so that an interrupted run can resume.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::Context;

/// How a suite ended. Suites run in this order of their last outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Failed,
    Interrupted,
    NotRun,
    Passed,
}

impl Outcome {
    fn as_str(self) -> &'static str {
        match self {
            Outcome::Failed => "FAILED",
            Outcome::Interrupted => "interrupted",
            Outcome::NotRun => "not run",
            Outcome::Passed => "passed",
        }
    }
}

/// One run of a suite.
#[derive(Clone, Debug)]
pub(super) struct SuiteResult {
    pub(super) outcome: Outcome,
    pub(super) seconds: u64,
    pub(super) commit: String,
    /// The hash of the binary that was tested.
    pub(super) binary: String,
    /// The fingerprint of the suite's inputs.
    pub(super) inputs: String,
}

pub(super) struct Results {
    file: PathBuf,
    by_suite: BTreeMap<String, SuiteResult>,
}

impl Results {
    /// A missing file or a damaged line only means that suites run again.
    pub(super) fn read(file: PathBuf) -> Results {
        let text = fs::read_to_string(&file).unwrap_or_default();
        Results { file, by_suite: text.lines().filter_map(parse_line).collect() }
    }

    pub(super) fn has_passed(&self, suite: &str, inputs: &str) -> bool {
        self.by_suite.get(suite).is_some_and(|result| result.outcome == Outcome::Passed && result.inputs == inputs)
    }

    pub(super) fn last_outcome(&self, suite: &str) -> Outcome {
        self.by_suite.get(suite).map_or(Outcome::NotRun, |result| result.outcome)
    }

    pub(super) fn list_failed<'a>(&self, suites: &[&'a str]) -> Vec<&'a str> {
        suites.iter().copied().filter(|suite| self.last_outcome(suite) != Outcome::Passed).collect()
    }

    pub(super) fn save(&mut self, suite: &str, result: &SuiteResult) -> anyhow::Result<()> {
        self.by_suite.insert(suite.to_owned(), result.clone());
        let mut text = String::new();
        for (suite, SuiteResult { outcome, seconds, commit, binary, inputs }) in &self.by_suite {
            text += &format!("{suite}\t{}\t{seconds}\t{commit}\t{binary}\t{inputs}\n", outcome.as_str());
        }
        // An interruption must not lose the earlier results.
        let partial = self.file.with_extension("partial");
        fs::write(&partial, text)
            .and_then(|()| fs::rename(&partial, &self.file))
            .with_context(|| format!("cannot write {}", self.file.display()))
    }

    pub(super) fn format_table(&self, suites: &[&str]) -> String {
        let mut table = format!("{:<24} {:<8} {:>7}  {:<14} binary\n", "suite", "result", "minutes", "commit");
        let mut total = 0.0;
        for suite in suites {
            let Some(SuiteResult { outcome, seconds, commit, binary, .. }) = self.by_suite.get(*suite) else {
                continue;
            };
            let minutes = *seconds as f64 / 60.0;
            total += minutes;
            table += &format!("{suite:<24} {:<8} {minutes:>7.1}  {commit:<14} {binary:.12}\n", outcome.as_str());
        }
        let outcome = if self.list_failed(suites).is_empty() { Outcome::Passed } else { Outcome::Failed };
        table + &format!("{:<24} {:<8} {total:>7.1}", "in all", outcome.as_str())
    }
}

fn parse_line(line: &str) -> Option<(String, SuiteResult)> {
    let fields: Vec<&str> = line.split('\t').collect();
    let [suite, outcome, seconds, commit, binary, inputs] = fields[..] else { return None };
    let outcomes = [Outcome::Failed, Outcome::Interrupted, Outcome::Passed];
    let result = SuiteResult {
        outcome: outcomes.into_iter().find(|known| known.as_str() == outcome)?,
        seconds: seconds.parse().ok()?,
        commit: commit.to_owned(),
        binary: binary.to_owned(),
        inputs: inputs.to_owned(),
    };
    Some((suite.to_owned(), result))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_run_skips_passes_and_begins_with_failures() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("results");
        fs::write(&file, "damaged\tpassed\n").unwrap();
        let mut results = Results::read(file.clone());
        for (suite, outcome) in [("good", Outcome::Passed), ("killed", Outcome::Interrupted), ("bad", Outcome::Failed)]
        {
            let result =
                SuiteResult { outcome, seconds: 90, commit: "c".into(), binary: "b".into(), inputs: "i".into() };
            results.save(suite, &result).unwrap();
        }

        let results = Results::read(file);
        let mut suites = ["good", "damaged", "killed", "bad"];
        assert_eq!(suites.map(|suite| results.has_passed(suite, "i")), [true, false, false, false]);
        assert!(!results.has_passed("good", "other inputs"));
        suites.sort_by_key(|suite| results.last_outcome(suite));
        assert_eq!(suites, ["bad", "killed", "damaged", "good"]);
        assert!(results.format_table(&suites).ends_with("FAILED       4.5"));
    }
}
