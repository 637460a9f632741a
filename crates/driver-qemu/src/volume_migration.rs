//! Receives a volume from the NBD export of another node. The copy gets the volume's name only after it was compared and synced.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use driver::{DriverError, Lender, VolumeId};

use crate::disk::{Tools, keep, not_text};
use crate::drive::LENT_AS;
use crate::guests::Guests;
use crate::layout::failed;
use crate::tls;

const CREDENTIALS: &str = "source";
/// The directory of an unfinished copy and its key, in that of the volume.
const INCOMING: &str = "incoming";

impl Guests {
    /// Replaces the data of `volume` on this node by that which `source` exports.
    pub(crate) async fn receive_volume(self: &Arc<Self>, volume: VolumeId, source: &Lender) -> Result<(), DriverError> {
        let cannot = |error: std::io::Error| failed("cannot receive the volume", &error);
        self.expect_silent_peers();
        let dir = self.layout.volume(volume).join(INCOMING);
        let copy = dir.join("copy.qcow2");
        let received = async {
            tls::keep(&dir, &source.key, None)?;
            self.copy_export(source, &dir, &copy).await?;
            keep(&copy, &self.layout.volume_disk(volume))?;
            File::open(self.layout.volumes()).and_then(|all| all.sync_all()).map_err(cannot)
        };
        let received = received.await;
        let _a_later_erase_removes_it = std::fs::remove_dir_all(&dir);
        received
    }

    async fn copy_export(&self, source: &Lender, dir: &Path, copy: &Path) -> Result<(), DriverError> {
        let (cannot, Lender { host, port, .. }) = ("cannot copy the volume from its host", source);
        let keys = tls::credentials_in(CREDENTIALS, dir.to_str().ok_or_else(not_text)?);
        let export = format!(
            "driver=nbd,server.type=inet,server.host={host},server.port={port},server.keep-alive=on,export={LENT_AS},\
             tls-creds={CREDENTIALS}"
        );
        let words = |words: &[&str]| {
            let from = ["--object", &keys, "--image-opts", &export];
            words.iter().chain(&from).map(|word| (*word).to_owned()).collect::<Vec<_>>()
        };
        let measured = self.tools.image_tool(cannot, words(&["measure", "-O", "qcow2", "--output=json"]), &[]).await?;
        let required = serde_json::from_str::<serde_json::Value>(&measured).ok().and_then(|it| it["required"].as_u64());
        let _space = self.reserve("the volume", required.unwrap_or(0))?;
        self.tools.image_tool(cannot, words(&["convert", "-q", "-O", "qcow2"]), &[copy]).await?;
        let local = format!("driver=qcow2,file.filename={}", copy.to_str().ok_or_else(not_text)?.replace(',', ",,"));
        self.tools.image_tool(DIFFERS, words(&["compare", "-q"]), &[Path::new(&local)]).await.map(drop)
    }
}

const DIFFERS: &str = "the copy of the volume differs from the original, or cannot be read";

impl Tools {
    /// Fails unless a qcow2 file and a raw image have the same content. The larger one may end with zeros.
    pub(crate) async fn compare(&self, qcow2: &Path, raw: &Path) -> Result<(), DriverError> {
        let words = ["compare", "-q", "-f", "qcow2", "-F", "raw"].map(String::from);
        self.image_tool(DIFFERS, words.into(), &[qcow2, raw]).await.map(drop)
    }
}
