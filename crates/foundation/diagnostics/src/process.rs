//! The release, options, health and configuration of a process.

use std::fs::DirBuilder;
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;

use config::{Settings, Slot, StoredValue, ValueKind};
use redact::PLACEHOLDER;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::part::{Part, Provider, Request};
use crate::text::{private_file, read_tail};

const FILE: &str = "process.json";
const FILE_BYTES_MAX: u64 = 64 << 10;
const ARGUMENTS_MAX: usize = 100;

/// The commands that start processes.
const COMMANDS: [&str; 3] = ["agent", "dev", "serve"];
/// The options whose values are shown, beside listen addresses.
const PUBLIC_OPTIONS: [&str; 25] = [
    "--acceleration",
    "--bootstrap",
    "--bus",
    "--cpu-model",
    "--disk-gib",
    "--driver",
    "--home",
    "--listen",
    "--machine",
    "--memory-mib",
    "--name",
    "--nats",
    "--node",
    "--nodes",
    "--nodes-per-machine",
    "--public-url",
    "--role",
    "--roles",
    "--store",
    "--tls-ca",
    "--tls-cert",
    "--tls-key",
    "--vcpus",
    "--withhold-cpu-flags",
    "--zone",
];

/// The facts about its latest start that a process leaves in its directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessNote {
    /// `ROLE/NAME`.
    pub process: String,
    /// Its version and commit.
    pub release: String,
    /// Its process id.
    pub pid: u32,
    /// Its RPC address.
    pub endpoint: String,
    /// When it started.
    pub started: String,
    /// Its command line: see [`public_arguments`].
    pub arguments: Vec<String>,
}

impl ProcessNote {
    /// Replaces the note in `dir`, without a sync.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let fresh = dir.join(FILE).with_extension("new");
        private_file().write(true).create(true).truncate(true).open(&fresh)?.write_all(&serde_json::to_vec(self)?)?;
        std::fs::rename(fresh, dir.join(FILE))
    }

    /// The note in `dir`.
    pub fn read(dir: &Path) -> io::Result<ProcessNote> {
        Ok(serde_json::from_slice(&read_tail(&dir.join(FILE), FILE_BYTES_MAX)?)?)
    }
}

/// A command line with only the values of options that are known to be public.
pub fn public_arguments(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let value = |option: &str, value: &str| match PUBLIC_OPTIONS.contains(&option) || option.ends_with("-listen") {
        true => redact::text(value).into_owned(),
        false => PLACEHOLDER.to_owned(),
    };
    let (mut shown, mut previous) = (Vec::new(), String::new());
    for word in arguments.take(ARGUMENTS_MAX) {
        shown.push(match word.split_once('=') {
            Some((option, given)) if option.starts_with("--") => format!("{option}={}", value(option, given)),
            Some(_) | None if word.starts_with("--") || COMMANDS.contains(&&*word) => word.clone(),
            Some(_) | None => value(&previous, &word),
        });
        previous = word;
    }
    shown
}

/// Provides `process.json` and `config.json`.
pub struct ProcessFiles {
    /// Its start.
    pub note: ProcessNote,
    /// Its health and configuration, if it is running.
    pub running: Option<(rpc::Health, Arc<Settings>)>,
}

#[async_trait::async_trait]
impl Provider for ProcessFiles {
    fn name(&self) -> &'static str {
        "process"
    }

    async fn collect(&self, _: &Request, part: &mut Part) {
        let mut process = json!(self.note);
        let Some((health, settings)) = &self.running else {
            part.add_json(FILE, &process);
            return;
        };
        let document = settings.document();
        process["health"] = crate::REDACTOR.json(&health.answer());
        part.add_json(FILE, &process);
        let setting = |(slot, stored): (&Slot, &StoredValue)| {
            let key = config::keys::display_name(&slot.key);
            json!({ "key": key, "scope": slot.scope.to_string(), "value": public_value(slot, stored) })
        };
        let values: Vec<Value> = document.values.iter().map(setting).collect();
        let config = json!({ "revision": document.revision, "format": document.format.number(), "values": values });
        part.add_json("config.json", &config);
    }
}

/// A configured value, if this release understands it and its type cannot hold a secret.
fn public_value(slot: &Slot, stored: &StoredValue) -> String {
    let is_public = config::document::understand(slot, stored).is_ok_and(|(spec, _)| match spec.kind {
        ValueKind::Integer { .. }
        | ValueKind::Ratio { .. }
        | ValueKind::Duration { .. }
        | ValueKind::Boolean
        | ValueKind::Name
        | ValueKind::Choice { .. }
        | ValueKind::Origins { .. }
        | ValueKind::Words { .. }
        | ValueKind::Weights { .. }
        | ValueKind::Local
        | ValueKind::Networks { .. }
        | ValueKind::Physnets { .. }
        | ValueKind::Bucket
        | ValueKind::Syslog
        | ValueKind::UnicastAddress
        | ValueKind::NfsPools { .. }
        | ValueKind::RoleNames { .. }
        | ValueKind::Urls
        | ValueKind::Pools { .. } => true,
        ValueKind::Text { .. } | ValueKind::ClientKeys { .. } | ValueKind::Webhook => false,
    });
    if is_public { redact::text(&stored.text).into_owned() } else { PLACEHOLDER.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_options_show_their_values() {
        let given = "serve --name a --rpc-listen=[::1]:1 --token x --otlp-endpoint=http://c/x --nats me:x@n:1 x";
        let expected = "serve --name a --rpc-listen=[::1]:1 --token [redacted] --otlp-endpoint=[redacted] \
                        --nats [redacted]@n:1 [redacted]";
        assert_eq!(public_arguments(given.split(' ').map(str::to_owned)).join(" "), expected);
    }

    #[test]
    fn values_that_are_not_understood_are_withheld() {
        let shown = |key: &str, text: &str| {
            let slot = Slot { key: key.into(), scope: config::Scope::Cell };
            public_value(&slot, &StoredValue { schema: 1, text: text.into() })
        };
        assert_eq!(shown("image.bucket", "s3://images"), "s3://images");
        assert_eq!(shown("image.bucket", "https://key:secret@s3.example.org/images"), PLACEHOLDER);
        assert_eq!(shown("later.password", "secret"), PLACEHOLDER);
    }
}
