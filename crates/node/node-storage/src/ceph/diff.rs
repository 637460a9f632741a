//! The allocated and the changed ranges of RBD images, from `rbd diff`.
//!
//! With `--whole-object` the tool reads only object maps, and reports whole objects of usually 4 MiB. Without it, the
//! ranges are exact, but it queries every object that the image could have. Both include discarded ranges, and the data
//! of a clone's parents.

use std::ops::Range;
use std::path::Path;
use std::process::Stdio;

use driver::Extents;
use futures_util::future::try_join;
use qemu::{Context, Result, failed, spawn_error};
use serde::Deserialize;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, BufReader};

use super::clones::Snapshot;
use super::image::ImageInfo;
use super::{Ceph, ToolError, read};

const CANNOT: &str = "cannot list the extents of the volume";
/// The first release of each series with the fixes for ranges that `rbd diff` omits. Later series have them.
const RELIABLE_SINCE: [[u32; 3]; 3] = [[16, 2, 15], [17, 2, 8], [18, 2, 4]];
/// Querying an object costs about as much as reading one in this many parts of it. So exact ranges are worth their cost
/// if more than this fraction of the objects has changed.
const EXACT_ABOVE_ONE_IN: u64 = 64;

#[derive(Deserialize)]
struct Extent {
    offset: u64,
    length: u64,
}

#[derive(Deserialize)]
struct Usage {
    /// The image and each of its snapshots.
    images: Vec<ImageUsage>,
}

#[derive(Deserialize)]
struct ImageUsage {
    used_size: u64,
}

impl Ceph {
    /// An upper bound of the bytes of data in an image.
    pub(crate) async fn used_bytes(&self, image: &str, info: &ImageInfo) -> Result<u64> {
        // `rbd du` omits the data of parents.
        if info.parent.is_some() {
            return Ok(self.diff(&["--whole-object", image]).await?.1);
        }
        let usage: Usage = read(&self.require("cannot measure the volume", &["du", "--format", "json", image]).await?)?;
        Ok(usage.images.iter().map(|it| it.used_size).sum())
    }

    /// The ranges of a snapshot that may have data.
    pub(crate) async fn allocated(&self, image: &str, snapshot: &Snapshot) -> Result<Extents> {
        if !has_reliable_diff(&self.release) {
            return Ok(Extents::whole(snapshot.bytes));
        }
        Ok(self.diff(&["--whole-object", &format!("{image}@{}", snapshot.name)]).await?.0)
    }

    /// The ranges of a snapshot that may differ from the snapshot `since`; `None`: unknown.
    pub(crate) async fn changed(&self, image: &str, since: &Snapshot, snapshot: &Snapshot) -> Result<Option<Extents>> {
        if !has_reliable_diff(&self.release) || since.id > snapshot.id || since.bytes > snapshot.bytes {
            return Ok(None);
        }
        let name = format!("{image}@{}", snapshot.name);
        let (objects, bytes) = self.diff(&["--whole-object", "--from-snap", &since.name, &name]).await?;
        if bytes <= snapshot.bytes / EXACT_ABOVE_ONE_IN {
            return Ok(Some(objects));
        }
        Ok(Some(self.diff(&["--from-snap", &since.name, &name]).await?.0))
    }

    /// Runs `rbd diff`, and returns its ranges and their total length. The output may have millions of entries.
    async fn diff(&self, arguments: &[&str]) -> Result<(Extents, u64)> {
        let mut command = self.rbd_command(&[&["diff", "--format", "json"], arguments].concat());
        command.env("LC_ALL", "C").stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut tool = command.kill_on_drop(true).spawn().map_err(|error| spawn_error(Path::new("rbd"), &error))?;
        let (stdout, mut stderr) = tool.stdout.take().zip(tool.stderr.take()).expect("both are pipes");
        let (mut extents, mut bytes, mut errors) = (Extents::default(), 0, Vec::new());
        let parsed = parse(BufReader::new(stdout), |range| {
            bytes += range.end - range.start;
            extents.insert(range);
        });
        let (is_complete, _) =
            try_join(parsed, async { stderr.read_to_end(&mut errors).await.context(CANNOT) }).await?;
        let status = tool.wait().await.context(CANNOT)?;
        if !status.success() {
            let error = ToolError { code: status.code(), text: String::from_utf8_lossy(&errors).into_owned() };
            return Err(error.into_driver_error(CANNOT));
        }
        if is_complete {
            Ok((extents, bytes))
        } else {
            Err(failed!(StorageBackendFailed, "{CANNOT}: the output of rbd is incomplete"))
        }
    }
}

/// Passes each range in a JSON array of extents to `found`. Returns whether the array was closed.
async fn parse(mut output: impl AsyncBufRead + Unpin, mut found: impl FnMut(Range<u64>)) -> Result<bool> {
    let mut entry = Vec::new();
    loop {
        entry.clear();
        output.read_until(b'}', &mut entry).await.context(CANNOT)?;
        let text = String::from_utf8_lossy(&entry);
        let text = text.trim().trim_start_matches(['[', ',']);
        if !text.ends_with('}') {
            return Ok(text.trim() == "]");
        }
        let Extent { offset, length } = read(text)?;
        found(offset..offset.saturating_add(length));
    }
}

fn has_reliable_diff(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map(|number| number.parse().unwrap_or(0));
    let version: [u32; 3] = std::array::from_fn(|_| numbers.next().unwrap_or(0));
    RELIABLE_SINCE.iter().find(|first| first[0] >= version[0]).is_none_or(|first| version >= *first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn diff_includes_discards_and_detects_truncation() {
        let output = r#"[{"offset":0,"length":4096,"exists":"true"},{"offset":8192,"length":512,"exists":"false"}]"#;
        let mut ranges = Vec::new();
        assert_eq!(parse(output.as_bytes(), |range| ranges.push(range)).await, Ok(true));
        assert_eq!(ranges, [0..4096, 8192..8704]);
        for (output, is_complete) in [("[]\n", true), ("", false), (&output[..43], false), (&output[..60], false)] {
            assert_eq!(parse(output.as_bytes(), drop).await, Ok(is_complete), "{output}");
        }
    }

    #[test]
    fn diff_of_releases_with_known_bugs_is_not_used() {
        for release in ["16.2.15", "17.2.9", "18.2.4-1-gabc", "19.2.0", "20.1.0"] {
            assert!(has_reliable_diff(release), "{release}");
        }
        for release in ["15.2.17", "16.2.11", "17.2.7", "18.2.2", "Development"] {
            assert!(!has_reliable_diff(release), "{release}");
        }
    }
}
