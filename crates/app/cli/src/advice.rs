//! Checks that each `mainstay` command which a message, the console or the manual quotes can be parsed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;

use crate::command_line;

fn list_sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_string_lossy();
        if path.is_dir() && !["node_modules", "assets"].contains(&&*name) {
            list_sources(&path, found);
        } else if [".rs", ".ts", ".tsx", ".md", ".yml"].iter().any(|end| name.ends_with(end)) && name != "advice.rs" {
            found.push(path);
        }
    }
}

/// The commands between backticks, each with `?` for what the program or the reader fills in.
fn list_quoted(text: &str) -> Vec<String> {
    // In Rust, a backslash continues a string on the next line. TypeScript escapes backticks.
    let joined = text.replace("\\\n", " ").replace("\\`", "`");
    let quoted = joined.split("`mainstay ").skip(1).filter_map(|rest| Some(rest.split_once('`')?.0));
    let normalize = |command: &str| {
        // A value in double quotes is one word.
        let command =
            command.split('"').step_by(2).map(|part| part.trim_end_matches('\\')).collect::<Vec<_>>().join("?");
        let words = command.split_whitespace().take_while(|word| !["|", ">", "&&", "…", "..."].contains(word));
        let is_placeholder =
            |word: &str| word.contains(['{', '}', '<', '[', '$', '|']) || word.contains(char::is_uppercase);
        words
            .map(|word| if is_placeholder(word) { "?" } else { word.trim_matches(['"', '\\', '\'']) })
            .collect::<Vec<_>>()
            .join(" ")
    };
    quoted.map(normalize).collect()
}

/// Text often names a command without its arguments, and a placeholder is no valid value, so only the rest is checked.
fn check(root: &mut clap::Command, line: &str) -> Result<(), ErrorKind> {
    let Err(error) = root.try_get_matches_from_mut(["mainstay"].into_iter().chain(line.split_whitespace())) else {
        return Ok(());
    };
    let is_of_placeholder = error.context().any(|(_, value)| value.to_string() == "?");
    let lacks_value = error
        .context()
        .any(|(kind, value)| kind == clap::error::ContextKind::InvalidValue && value.to_string().is_empty());
    let incomplete = [
        ErrorKind::MissingRequiredArgument,
        ErrorKind::MissingSubcommand,
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
    ];
    let is_valid = !error.use_stderr() || incomplete.contains(&error.kind()) || is_of_placeholder || lacks_value;
    if is_valid { Ok(()) } else { Err(error.kind()) }
}

#[test]
fn every_quoted_command_parses() {
    let mut root = command_line::build_command();
    for wrong in ["node evict ?", "host remove ? --dead", "node remove ? --role nobody", "shutdown --yes --plan"] {
        assert!(check(&mut root, wrong).is_err(), "{wrong}");
    }
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut sources = vec![repository.join("README.md")];
    for dir in ["crates", "docs", "packaging"] {
        list_sources(&repository.join(dir), &mut sources);
    }
    let mut seen = BTreeSet::new();
    let mut failures = Vec::new();
    for path in sources {
        for line in list_quoted(&std::fs::read_to_string(&path).unwrap()) {
            if seen.insert(line.clone())
                && let Err(kind) = check(&mut root, &line)
            {
                failures
                    .push(format!("{}: `mainstay {line}`: {kind}", path.strip_prefix(&repository).unwrap().display()));
            }
        }
    }
    assert!(seen.len() > 200 && failures.is_empty(), "of {} commands:\n{}", seen.len(), failures.join("\n"));
}
