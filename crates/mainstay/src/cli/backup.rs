//! `mainstay backup`: a file that holds one state of the store of a running cell, and what is in such a file.
//!
//! The file is written under another name, read back as a restore would read it, and only then takes its place: a backup
//! that is there is whole. It holds what the store holds, and so secrets; only its owner may read it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use images::image::Image;
use proto::operator::v1 as wire;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use store::{Entry, Key, Record};
use store_copy::backup::{BackupError, Header, Reader};
use world::os::OsHost;

use super::args::{Backup, BackupCommand};
use super::client::{self, Operator};
use super::stdout;
use crate::home::{self, Home};

/// How long the cell may take until it begins to answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// `mainstay backup`, `mainstay backup verify`.
pub fn run(args: &Backup) -> anyhow::Result<()> {
    if let Some(BackupCommand::Verify { file }) = &args.command {
        let held = read(file)?;
        stdout::write(&format!("{}{}the backup is complete\n", held.text(), held.lacks(None)))?;
        return Ok(());
    }
    let dir = home::which(args.home.as_deref())?;
    let to = args.to.as_deref().context("name the file to write: --to FILE")?;
    let home = Home::open(&dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let held = runtime.block_on(take(&home, to))?;
    stdout::write(&format!("{}{}written to {}\n", held.text(), held.lacks(None), to.display())).map(drop)
}

/// Writes the file, reads it back, and lets it take its place.
async fn take(home: &Home, to: &Path) -> anyhow::Result<Held> {
    let world = OsHost::world(tokio::runtime::Handle::current(), &home.path("run"));
    let operator = Operator::of(&world, home)?;
    let target = client::coordinator(&world, home).await?;
    let client = OperatorServiceClient::new(operator.channel(&target, ANSWER_WAIT_MAX));
    let failed = |status: tonic::Status| client::call_error(&target, status);
    let mut client = client.max_decoding_message_size(64 << 20);
    let mut pieces = client.backup(wire::BackupRequest {}).await.map_err(failed)?.into_inner();

    let part = part_of(to);
    let unwritten = || format!("cannot write {}", part.display());
    let mut options = fs::OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(&part);
    let mut file = file.with_context(unwritten)?;
    while let Some(piece) = pieces.message().await.map_err(failed)? {
        file.write_all(&piece.piece).with_context(unwritten)?;
    }
    file.sync_all().with_context(unwritten)?;
    let held = read(&part)?;
    fs::rename(&part, to).with_context(|| format!("cannot put the backup in its place, {}", to.display()))?;
    let dir = to.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(dir).and_then(|dir| dir.sync_all()).with_context(|| format!("cannot sync {}", dir.display()))?;
    Ok(held)
}

/// What is left of a backup that was interrupted; the next one writes over it.
fn part_of(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".part");
    PathBuf::from(name)
}

/// What a backup holds.
pub struct Held {
    pub header: Header,
    entries: u64,
    servers: u64,
    works: u64,
    /// The content of images that it names, by hash.
    blobs: BTreeSet<String>,
}

/// Opens a backup.
pub fn open(file: &Path) -> anyhow::Result<Reader<BufReader<fs::File>>> {
    let from = fs::File::open(file).with_context(|| format!("cannot open {}", file.display()))?;
    Reader::open(BufReader::new(from)).with_context(|| file.display().to_string())
}

/// Reads all of a backup.
///
/// # Errors
/// If it is not whole, or not one that this release can restore.
pub fn read(file: &Path) -> anyhow::Result<Held> {
    let mut reader = open(file)?;
    let header = reader.header.clone();
    let mut held = Held { header, entries: 0, servers: 0, works: 0, blobs: BTreeSet::new() };
    loop {
        let page = reader.page().map_err(|error: BackupError| anyhow::Error::new(error));
        let page = page.with_context(|| file.display().to_string())?;
        if page.is_empty() {
            return Ok(held);
        }
        page.iter().for_each(|(key, entry)| held.count(key, entry));
    }
}

impl Held {
    fn count(&mut self, key: &Key, entry: &Entry) {
        self.entries += 1;
        let in_table = |table: &str| key.as_bytes().starts_with(table.as_bytes());
        self.servers += u64::from(in_table(servers::Server::TABLE));
        self.works += u64::from(in_table(coordinator::Work::TABLE));
        if in_table(Image::TABLE)
            && let Ok((image, _)) = Image::decode_entry(entry)
        {
            self.blobs.extend(image.blobs().iter().map(|blob| blob.hash.to_string()));
        }
    }

    /// What it is and what it holds, for people.
    pub fn text(&self) -> String {
        let Header { cell, revision, at, release, cell_format } = &self.header;
        format!(
            "a backup of the cell {cell}, generation {}, revision {revision}, made at {} by release {release} in format {cell_format}\n{} entries, \
             {} servers, {} operations in progress\n",
            revision.generation(),
            api::time::iso_micro(*at),
            self.entries,
            self.servers,
            self.works
        )
    }

    /// What it does not hold, for people. `home`: where it may be all the same.
    pub fn lacks(&self, home: Option<&Home>) -> String {
        let there = |hash: &&String| home.is_some_and(|home| home.path("images/blobs").join(hash).exists());
        let missing: Vec<&String> = self.blobs.iter().filter(|hash| !there(hash)).collect();
        let mut text = "not included: the keys of the cell (pki/) and admin-password".to_owned();
        if missing.is_empty() {
            text.push('\n');
            return text;
        }
        text.push_str(&format!(", and the content of {} images (images/blobs/HASH):\n", missing.len()));
        missing.iter().for_each(|hash| text.push_str(&format!("    {hash}\n")));
        text
    }
}
