//! The file of retained spans: frames with checksums, appended until the file is replaced by the current spans.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::telemetry::v1::Span;
use world::{Folder, World, frames};

use super::traces;
use crate::text::read_tail;

const NAME: &str = "failed";
const BYTES_MAX: u64 = traces::BYTES_MAX as u64 * 3 / 2;

pub(super) struct SpanFile {
    dir: PathBuf,
    /// Opened by the first write.
    folder: Option<Arc<dyn Folder>>,
    /// `None`: the file is damaged or incomplete, and must be replaced.
    size: Option<u64>,
}

impl SpanFile {
    /// The file in `dir`, and its spans up to the first damaged one.
    pub(super) fn read(dir: PathBuf) -> (SpanFile, Vec<Span>) {
        let content = read_tail(&dir.join(NAME), BYTES_MAX).unwrap_or_default();
        let (records, intact) = frames::parse(&content);
        let size = (intact == content.len()).then_some(intact as u64);
        (
            SpanFile { dir, folder: None, size },
            records.into_iter().filter_map(|bytes| Span::decode(bytes).ok()).collect(),
        )
    }

    /// Appends `added` durably, or replaces the file by `all`.
    pub(super) async fn write(
        &mut self,
        world: &World,
        added: &[Span],
        all: impl FnOnce() -> Vec<Span> + Send,
    ) -> Result<(), String> {
        if added.is_empty() {
            return Ok(());
        }
        let size = self.size.take();
        if self.folder.is_none() {
            self.folder = world.disk().open_folder(&self.dir).await.map_err(|error| error.to_string())?;
        }
        let folder = self.folder.as_ref().ok_or_else(|| format!("another process holds {}", self.dir.display()))?;
        let data = framed(added);
        let length = data.len() as u64;
        if let Some(size) = size.filter(|size| size + length <= BYTES_MAX)
            && folder.append(NAME, size, data).await.map_err(|error| error.to_string())?
        {
            self.size = Some(size + length);
            return Ok(());
        }
        let data = framed(&all());
        let length = data.len() as u64;
        folder.replace(NAME, data).await.map_err(|error| error.to_string())?;
        self.size = Some(length);
        Ok(())
    }
}

fn framed(spans: &[Span]) -> Bytes {
    let mut out = Vec::new();
    spans.iter().for_each(|span| frames::frame(&span.encode_to_vec().into(), &mut out));
    out.into()
}
