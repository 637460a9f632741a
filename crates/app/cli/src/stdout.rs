//! Writing to a command's standard output.

use std::io::{ErrorKind, Write};

use anyhow::Context;
use serde_json::Value;

use super::args::Output;

/// Writes the result of a command: `text`, or `value` as one JSON document.
pub fn print(output: Output, text: &str, value: &Value) -> anyhow::Result<()> {
    match output {
        Output::Table => write(text),
        Output::Json => write(&(serde_json::to_string_pretty(value)? + "\n")),
    }
    .map(drop)
}

/// Writes a part of a command's progress. With JSON output it goes to standard error.
pub fn progress(output: Output, text: &str) -> anyhow::Result<()> {
    match output {
        Output::Table => write(text),
        Output::Json => write_to(&mut std::io::stderr().lock(), text),
    }
    .map(drop)
}

/// Writes and flushes, because the reader of a pipe may be waiting. Returns whether the pipe is still open: `head`
/// closes it early, which is not an error.
pub fn write(text: &str) -> anyhow::Result<bool> {
    write_to(&mut std::io::stdout().lock(), text)
}

/// Quotes a word of a suggested command, if a shell would otherwise interpret it.
pub fn quote(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_./:=,@+".contains(c));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

fn write_to(out: &mut impl Write, text: &str) -> anyhow::Result<bool> {
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot write the answer"),
    }
}

#[cfg(test)]
mod tests {
    use super::write_to;

    #[test]
    fn closed_pipe_is_not_an_error() {
        let (reader, mut writer) = std::io::pipe().unwrap();
        assert!(write_to(&mut writer, "a line\n").unwrap());
        drop(reader);
        assert!(!write_to(&mut writer, "another\n").unwrap());
    }
}
