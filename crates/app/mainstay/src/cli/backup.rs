//! `mainstay backup`: writes a consistent snapshot of a running cell's store to a file, and describes such a file.
//!
//! The file is written under a temporary name, read back as a restore would read it, and only then renamed, so a backup
//! that exists is complete. It contains the store's secrets; only its owner may read it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use identity::record::UserCredential;
use images::image::Image;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use store::{Entry, Key, Record};
use store_copy::backup::{BackupError, Header, Reader};
use volumes::VolumeRecord;
use world::os::OsHost;

use super::args::{Backup, BackupCommand};
use super::client::{self, Operator};
use super::stdout;
use crate::home::{self, Home};

/// Timeout for the start of the response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// `mainstay backup`, `mainstay backup verify`.
pub fn run(args: &Backup) -> anyhow::Result<()> {
    if let Some(BackupCommand::Verify { file }) = &args.command {
        let summary = read(file)?;
        stdout::write(&format!("{}{}the backup is complete\n", summary.text(), summary.exclusions(None)))?;
        return Ok(());
    }
    let dir = home::which(args.home.as_deref())?;
    let to = args.to.as_deref().context("name the file to write: --to FILE")?;
    let home = Home::open(&dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let summary = runtime.block_on(write_backup(&home, to))?;
    stdout::write(&format!("{}{}written to {}\n", summary.text(), summary.exclusions(None), to.display())).map(drop)
}

/// Writes a temporary file, reads it back, and renames it.
async fn write_backup(home: &Home, to: &Path) -> anyhow::Result<BackupSummary> {
    let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
    let operator = Operator::of(&world, home)?;
    let target = client::coordinator(&world, home).await?;
    let client = OperatorServiceClient::new(operator.channel(&target, ANSWER_WAIT_MAX));
    let failed = |status: tonic::Status| client::call_error(&target, status);
    let mut client = client.max_decoding_message_size(64 << 20);
    let mut chunks = client.backup(wire::BackupRequest {}).await.map_err(failed)?.into_inner();

    let part = temp_path(to);
    let unwritten = || format!("cannot write {}", part.display());
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(&part);
    let mut file = file.with_context(unwritten)?;
    while let Some(chunk) = chunks.message().await.map_err(failed)? {
        file.write_all(&chunk.piece).with_context(unwritten)?;
    }
    file.sync_all().with_context(unwritten)?;
    let summary = read(&part)?;
    fs::rename(&part, to).with_context(|| format!("cannot rename the backup to {}", to.display()))?;
    let dir = to.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))?;
    Ok(summary)
}

/// The temporary file. An interrupted backup leaves it behind, and the next one overwrites it.
fn temp_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".part");
    PathBuf::from(name)
}

/// A summary of a backup's contents.
pub struct BackupSummary {
    pub header: Header,
    entries: u64,
    servers: u64,
    operations: u64,
    /// Hashes of the image blobs that the backup refers to.
    blobs: BTreeSet<String>,
    /// Ids of the keys that decrypt its secrets.
    secrets_keys: BTreeSet<String>,
}

/// Opens a backup.
pub fn open(file: &Path) -> anyhow::Result<Reader<BufReader<fs::File>>> {
    let from = fs::File::open(file).with_context(|| format!("cannot open {}", file.display()))?;
    Reader::open(BufReader::new(from)).with_context(|| file.display().to_string())
}

/// Reads an entire backup.
///
/// # Errors
/// If the backup is incomplete, or this release cannot restore it.
pub fn read(file: &Path) -> anyhow::Result<BackupSummary> {
    let mut reader = open(file)?;
    let header = reader.header.clone();
    let (blobs, secrets_keys) = Default::default();
    let mut summary = BackupSummary { header, entries: 0, servers: 0, operations: 0, blobs, secrets_keys };
    loop {
        let page = reader.page().map_err(|error: BackupError| anyhow::Error::new(error));
        let page = page.with_context(|| file.display().to_string())?;
        if page.is_empty() {
            return Ok(summary);
        }
        page.iter().for_each(|(key, entry)| summary.count(key, entry));
    }
}

impl BackupSummary {
    fn count(&mut self, key: &Key, entry: &Entry) {
        self.entries += 1;
        let in_table = |table: &str| key.as_bytes().starts_with(table.as_bytes());
        self.servers += u64::from(in_table(servers::Server::TABLE));
        self.operations += u64::from(in_table(coordinator::Operation::TABLE));
        if in_table(Image::TABLE)
            && let Ok((image, _)) = Image::decode_entry(entry)
        {
            self.blobs.extend(image.blobs().iter().map(|blob| blob.hash.to_string()));
        }
        let secret = if in_table(UserCredential::TABLE) {
            UserCredential::decode_entry(entry).ok().map(|(credential, _)| credential.encrypted)
        } else if in_table(VolumeRecord::TABLE) {
            VolumeRecord::decode_entry(entry).ok().and_then(|(volume, _)| Some(volume.encryption?.key))
        } else {
            None
        };
        self.secrets_keys.extend(secret.map(|secret| secrets::key_id(&secret).to_owned()));
    }

    /// A human-readable summary.
    pub fn text(&self) -> String {
        let Header { cell, revision, at, release, cell_format } = &self.header;
        format!(
            "a backup of the cell {cell}, generation {}, revision {revision}, made at {} by release {release} in format {cell_format}\n{} entries, \
             {} servers, {} operations in progress\n",
            revision.generation(),
            api::time::iso_micro(*at),
            self.entries,
            self.servers,
            self.operations
        )
    }

    /// A warning if `home` lacks keys that the backup's secrets need; otherwise empty.
    pub fn missing_keys(&self, home: &Home) -> String {
        // Without the unlock key this is unknown, and the cell reports it when it starts.
        let Ok(held) = home.secrets_keys() else { return String::new() };
        let missing: Vec<&str> =
            self.secrets_keys.iter().map(String::as_str).filter(|id| held.get(id).is_none()).collect();
        if missing.is_empty() {
            return String::new();
        }
        format!(
            "warning: {} lacks the secrets key {}, so credentials and encrypted volumes of this backup could not be used. \
             Use a copy of pki/ from the time of the backup\n",
            home.path("pki").display(),
            missing.join(", ")
        )
    }

    /// Describes the data that the backup excludes. Blobs that exist in `home` are not listed.
    pub fn exclusions(&self, home: Option<&Home>) -> String {
        let is_present = |hash: &&String| home.is_some_and(|home| home.path("images/blobs").join(hash).exists());
        let missing: Vec<&String> = self.blobs.iter().filter(|hash| !is_present(hash)).collect();
        let mut text =
            "not included: the keys of the cell (pki/), the audit log (audit/) and admin-password".to_owned();
        if missing.is_empty() {
            text.push('\n');
            return text;
        }
        text.push_str(&format!(", and the content of {} images (images/blobs/HASH):\n", missing.len()));
        missing.iter().for_each(|hash| text.push_str(&format!("    {hash}\n")));
        text
    }
}
