//! The format of a backup file.
//!
//! It begins with eight magic bytes. Frames follow, each with a kind, a length and a CRC-32: a header, pages of entries
//! in key order, and a trailer with the entry count and a SHA-256 of everything before it. A file without its trailer
//! is not a valid backup. [`Writer`] produces the bytes and [`Reader`] parses them; file I/O is left to the caller.

use std::io::Read;

use async_trait::async_trait;
use bytes::Bytes;
use prost::Message;
use proto::backup::state::v1 as stored;
use proto::release::Format;
use ring::digest::{Context, SHA256};
use store::port::Snapshot;
use store::{Entry, Key, ReadError, Revision, Value};
use world::Wall;

/// The magic bytes of a backup.
const MAGIC: &[u8; 8] = b"MSBACKUP";
/// The version of the file format that states the cell's format level: the newest that this release reads.
const FORMAT: u32 = 2;
/// The version for cells of format 2. Release 0.1.0 reads only this one, so it cannot restore a newer cell.
const FORMAT_WITHOUT_LEVEL: u32 = 1;
/// The largest frame.
const FRAME_BYTES_MAX: u32 = 64 << 20;
/// Kind, length, checksum.
const HEAD_BYTES: usize = 9;

const HEADER: u8 = 1;
const PAGE: u8 = 2;
const TRAILER: u8 = 3;

/// The metadata of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The cell's name.
    pub cell: String,
    /// The revision of the state, which also determines its generation.
    pub revision: Revision,
    /// When it was created.
    pub at: Wall,
    /// The release that created it.
    pub release: String,
    /// The format level of the cell.
    pub cell_format: Format,
}

/// A backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("this is not a backup of a cell")]
    NotABackup,
    /// A newer release created it.
    #[error("the backup has format {found}, and this release reads format {FORMAT}: use the release that made it")]
    Newer {
        /// Its format.
        found: u32,
    },
    /// It holds a cell of a newer release.
    #[error("the backup holds a cell of format {0}, which this release does not support: use the release that made it")]
    NewerCell(Format),
    /// The file is truncated.
    #[error("the backup is incomplete: it ends in the middle, because making it was interrupted")]
    Truncated,
    /// The content is corrupt.
    #[error("the backup is damaged: {what}; use another one")]
    Damaged {
        /// A description of the damage.
        what: String,
    },
    /// An I/O error.
    #[error("the backup cannot be read")]
    Io(#[source] std::io::Error),
}

fn damaged(what: impl Into<String>) -> BackupError {
    BackupError::Damaged { what: what.into() }
}

/// Encodes a backup in chunks; their concatenation is the file.
pub struct Writer {
    digest: Context,
    entries: u64,
}

impl Writer {
    /// The first chunk.
    pub fn begin(header: &Header) -> (Writer, Bytes) {
        let mut writer = Writer { digest: Context::new(&SHA256), entries: 0 };
        let header = stored::Header {
            format: if header.cell_format >= Format::V3 { FORMAT } else { FORMAT_WITHOUT_LEVEL },
            cell_format: header.cell_format.to_field(),
            cell: header.cell.clone(),
            revision: header.revision.as_u64(),
            at_us: header.at.as_micros(),
            release: header.release.clone(),
        };
        let mut out = MAGIC.to_vec();
        out.extend(frame(HEADER, &header.encode_to_vec()));
        writer.digest.update(&out);
        (writer, out.into())
    }

    /// The next entries, in key order.
    pub fn page(&mut self, entries: &[(Key, Entry)]) -> Bytes {
        self.entries += entries.len() as u64;
        let page = stored::Page { entries: entries.iter().map(|(key, entry)| to_stored(key, entry)).collect() };
        let out = frame(PAGE, &page.encode_to_vec());
        self.digest.update(&out);
        out.into()
    }

    /// The last chunk.
    pub fn end(self) -> Bytes {
        let sha256 = Bytes::copy_from_slice(self.digest.finish().as_ref());
        frame(TRAILER, &stored::Trailer { entries: self.entries, sha256 }.encode_to_vec()).into()
    }
}

fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    // A page is one response of a store, which bounds its size.
    let length = u32::try_from(payload.len()).expect("a page is smaller than 4 GiB");
    let mut out = Vec::with_capacity(HEAD_BYTES + payload.len());
    out.push(kind);
    out.extend(length.to_le_bytes());
    out.extend(crc32fast::hash(payload).to_le_bytes());
    out.extend(payload);
    out
}

fn to_stored(key: &Key, entry: &Entry) -> stored::Entry {
    let value = match &entry.value {
        Value::Record(bytes) => stored::entry::Value::Record(bytes.clone()),
        Value::Counter(number) => stored::entry::Value::Counter(*number),
    };
    stored::Entry {
        key: key.to_bytes(),
        value: Some(value),
        created: entry.created.as_u64(),
        modified: entry.modified.as_u64(),
    }
}

fn from_stored(entry: stored::Entry) -> Result<(Key, Entry), BackupError> {
    let value = match entry.value.ok_or_else(|| damaged("an entry without a value"))? {
        stored::entry::Value::Record(bytes) => Value::Record(bytes),
        stored::entry::Value::Counter(number) => Value::Counter(number),
    };
    let (created, modified) = (Revision::from_u64(entry.created), Revision::from_u64(entry.modified));
    Ok((Key::new(entry.key), Entry { value, created, modified }))
}

/// Parses a backup sequentially.
pub struct Reader<R> {
    from: R,
    digest: Context,
    entries: u64,
    last: Option<Key>,
    ended: bool,
    /// The backup's metadata.
    pub header: Header,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// If there is none, or a newer release wrote it.
    pub fn open(mut from: R) -> Result<Reader<R>, BackupError> {
        let mut magic = [0; MAGIC.len()];
        from.read_exact(&mut magic).map_err(|_| BackupError::NotABackup)?;
        if magic != *MAGIC {
            return Err(BackupError::NotABackup);
        }
        let mut digest = Context::new(&SHA256);
        digest.update(&magic);
        let (kind, payload) = next_frame(&mut from, &mut digest)?;
        if kind != HEADER {
            return Err(damaged("it does not begin with a header"));
        }
        let header = stored::Header::decode(payload).map_err(|error| damaged(error.to_string()))?;
        if !(FORMAT_WITHOUT_LEVEL..=FORMAT).contains(&header.format) {
            return Err(BackupError::Newer { found: header.format });
        }
        let cell_format = Format::new(header.cell_format);
        if cell_format > Format::CURRENT {
            return Err(BackupError::NewerCell(cell_format));
        }
        let header = Header {
            cell: header.cell,
            revision: Revision::from_u64(header.revision),
            at: Wall::from_micros(header.at_us),
            release: header.release,
            cell_format,
        };
        Ok(Reader { from, digest, entries: 0, last: None, ended: false, header })
    }

    /// The next entries. An empty page marks the end, and confirms that the whole backup was intact.
    ///
    /// # Errors
    /// If the backup is damaged or truncated.
    pub fn page(&mut self) -> Result<Vec<(Key, Entry)>, BackupError> {
        while !self.ended {
            let sum = self.digest.clone().finish();
            let (kind, payload) = next_frame(&mut self.from, &mut self.digest)?;
            match kind {
                PAGE => {
                    let page = stored::Page::decode(payload).map_err(|error| damaged(error.to_string()))?;
                    let entries = page.entries.into_iter().map(from_stored).collect::<Result<Vec<_>, _>>()?;
                    self.in_order(&entries)?;
                    self.entries += entries.len() as u64;
                    if !entries.is_empty() {
                        return Ok(entries);
                    }
                }
                TRAILER => self.check(payload, sum.as_ref())?,
                _ => return Err(damaged(format!("a frame of kind {kind}"))),
            }
        }
        Ok(Vec::new())
    }

    fn in_order(&mut self, entries: &[(Key, Entry)]) -> Result<(), BackupError> {
        for (key, _) in entries {
            if self.last.as_ref().is_some_and(|last| last >= key) {
                return Err(damaged(format!("{key} is out of order")));
            }
            self.last = Some(key.clone());
        }
        Ok(())
    }

    fn check(&mut self, payload: Bytes, sum: &[u8]) -> Result<(), BackupError> {
        let trailer = stored::Trailer::decode(payload).map_err(|error| damaged(error.to_string()))?;
        if trailer.sha256 != sum {
            return Err(damaged("its checksum does not match"));
        }
        if trailer.entries != self.entries {
            return Err(damaged(format!("{} entries of {}", self.entries, trailer.entries)));
        }
        let mut more = [0];
        if self.from.read(&mut more).map_err(BackupError::Io)? > 0 {
            return Err(damaged("data follows behind its end"));
        }
        self.ended = true;
        Ok(())
    }
}

fn next_frame(from: &mut impl Read, digest: &mut Context) -> Result<(u8, Bytes), BackupError> {
    let mut head = [0; HEAD_BYTES];
    read(from, &mut head)?;
    let [kind, a, b, c, d, rest @ ..] = head;
    let (length, crc) = (u32::from_le_bytes([a, b, c, d]), u32::from_le_bytes(rest));
    if length > FRAME_BYTES_MAX {
        return Err(damaged(format!("a frame of {length} bytes")));
    }
    let mut payload = vec![0; length as usize];
    read(from, &mut payload)?;
    if crc32fast::hash(&payload) != crc {
        return Err(damaged("the checksum of a frame does not match"));
    }
    digest.update(&head);
    digest.update(&payload);
    Ok((kind, payload.into()))
}

fn read(from: &mut impl Read, into: &mut [u8]) -> Result<(), BackupError> {
    from.read_exact(into).map_err(|error| {
        if error.kind() == std::io::ErrorKind::UnexpectedEof { BackupError::Truncated } else { BackupError::Io(error) }
    })
}

#[async_trait]
impl<R: Read + Send> Snapshot for Reader<R> {
    fn revision(&self) -> Revision {
        self.header.revision
    }

    async fn next(&mut self) -> Result<Vec<(Key, Entry)>, ReadError> {
        self.page().map_err(|error| ReadError { reason: error.to_string() })
    }
}
