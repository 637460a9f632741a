//! Secrets and other texts from files, standard input or a prompt. An argument would be visible to other users.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use api_client::prompt;

/// The name of standard input.
const STDIN: &str = "-";
const FILE_BYTES_MAX: usize = 256 << 10;

/// A secret, and the flag that names its file.
pub(super) struct Secret {
    pub(super) label: &'static str,
    pub(super) flag: &'static str,
}

impl Secret {
    /// Reads it from `file`. Without one, it prompts if the secret `is_needed`.
    pub(super) fn read(&self, file: Option<&Path>, is_needed: bool) -> anyhow::Result<Option<String>> {
        let Secret { label, flag } = self;
        if file.is_none() && !is_needed {
            return Ok(None);
        }
        let Some(file) = file.filter(|file| *file != Path::new(STDIN) || !io::stdin().is_terminal()) else {
            return prompt::read_secret(label)
                .map(Some)
                .with_context(|| format!("the {label} is missing; use {flag} FILE, or - for standard input"));
        };
        // Not the path in the message, which may be the secret itself by mistake.
        let text = read_text(file).with_context(|| format!("cannot read the file of {flag}"))?;
        // Spaces can be part of a password.
        let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
        let secret = lines.next().unwrap_or_default();
        ensure!(lines.next().is_none(), "the file of {flag} has several lines; store only the {label} in it");
        if secret != secret.trim() {
            eprintln!("mainstay: warning: the {label} in the file of {flag} begins or ends with a space");
        }
        Ok(Some(secret.to_owned()))
    }
}

/// The content of a flag's file, if the flag is present.
pub(super) fn read_file(file: Option<&Path>, flag: &str) -> anyhow::Result<Option<String>> {
    file.map(read_text).transpose().with_context(|| format!("cannot read the file of {flag}"))
}

/// The content of `--ca-file`. `/dev/null` selects the host's certificates again.
pub(super) fn read_certificates(file: Option<&Path>) -> anyhow::Result<Option<String>> {
    let Some(file) = file else { return Ok(None) };
    if file == Path::new("/dev/null") {
        return Ok(Some(String::new()));
    }
    let bytes = read_bytes(file).context("cannot read the file of --ca-file")?;
    api_tls::encoding::extract_certificates(&bytes).map(Some).map_err(|error| anyhow!("the file of --ca-file {error}"))
}

fn read_bytes(file: &Path) -> anyhow::Result<Vec<u8>> {
    let source: Box<dyn Read> =
        if file == Path::new(STDIN) { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() <= FILE_BYTES_MAX, "it exceeds {} KiB", FILE_BYTES_MAX >> 10);
    Ok(bytes)
}

fn read_text(file: &Path) -> anyhow::Result<String> {
    let text = config::text_file::decode(&read_bytes(file)?)?;
    // In a request, an empty text removes a secret or skips a test.
    ensure!(!text.trim().is_empty(), "it is empty");
    Ok(text)
}
