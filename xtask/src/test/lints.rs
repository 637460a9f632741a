//! A build that fails on any compiler or lint warning.
//!
//! Cargo replays the warnings of cached crates, so a second run misses none.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};
use serde_json::Value;

/// Runs a build, and fails if it fails or the workspace has any warning.
pub(super) fn none(command: &mut Command) -> anyhow::Result<()> {
    command.arg("--message-format=json").stdout(Stdio::piped());
    let mut child = command.spawn().context("cannot start cargo")?;
    let pipe = child.stdout.take().context("cargo has no output")?;
    let mut warnings = 0;
    for line in BufReader::new(pipe).lines() {
        let message: Value = serde_json::from_str(&line?).unwrap_or_default();
        if let Some(text) = message["message"]["rendered"].as_str() {
            eprint!("{text}");
        }
        warnings += usize::from(is_warning(&message));
    }
    let status = child.wait()?;
    if !status.success() {
        bail!("the build exited with {status}");
    }
    if warnings > 0 {
        bail!("{warnings} warnings, and none are allowed: `cargo xtask fix` fixes the machine-fixable ones");
    }
    Ok(())
}

fn is_warning(message: &Value) -> bool {
    message["reason"] == "compiler-message" && message["message"]["level"] == "warning"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_warnings_count_as_warnings() {
        let says = |text: &str| is_warning(&serde_json::from_str(text).expect("JSON"));
        assert!(says(r#"{"reason":"compiler-message","message":{"level":"warning"}}"#));
        assert!(!says(r#"{"reason":"compiler-message","message":{"level":"note"}}"#));
        assert!(!says(r#"{"reason":"compiler-artifact","fresh":true}"#));
    }
}
