//! The web, as the image services of a cell see it: every URL has the same data, and opening it is an action that can
//! fail.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use images::web::{Download, Web, WebError};

use crate::exec::points::Boundary;
use crate::exec::{Exec, Process};

/// The content of every URL.
const DATA: &[u8] = b"the data of an image on the web";
/// The latency of opening a URL.
const OPEN_NANOS: u64 = 80_000_000;

/// One process's access to it.
pub(super) struct ProcessWeb {
    pub(super) exec: Exec,
    pub(super) process: Process,
}

#[async_trait]
impl Web for ProcessWeb {
    fn check(&self, _url: &str) -> Result<(), WebError> {
        Ok(())
    }

    async fn open(&self, _url: &str) -> Result<Download, WebError> {
        let failure = self.exec.reach(self.process, Boundary::ActionBegun, "open an address").await;
        self.exec.sleep(self.process, OPEN_NANOS).await;
        if failure.is_some() {
            return Err(WebError::Unreachable { host: "images.test".into(), reason: "no connection".into() });
        }
        let halves = DATA.chunks(DATA.len().div_ceil(2)).map(|half| Ok(Bytes::from_static(half)));
        let body = futures_util::stream::iter(halves).boxed();
        Ok(Download { size_bytes: Some(DATA.len() as u64), body })
    }
}
