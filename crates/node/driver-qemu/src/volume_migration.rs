//! Receives a volume from the NBD export of another node. The copy gets the volume's name only after it was compared and synced.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use driver::{DriverError, Exporter, VolumeId};

use crate::disk::{Tools, commit_file, path_not_utf8};
use crate::drive::EXPORT_NAME;
use crate::guests::Guests;
use crate::layout::io_error;
use crate::tls;

const CREDENTIALS: &str = "source";
/// The directory of an unfinished copy and its key, inside the volume's directory.
const INCOMING: &str = "incoming";

impl Guests {
    /// Replaces the data of `volume` on this node with the export of `source`.
    pub(crate) async fn receive_volume(
        self: &Arc<Self>,
        volume: VolumeId,
        source: &Exporter,
    ) -> Result<(), DriverError> {
        let cannot = |error: std::io::Error| io_error("cannot receive the volume", &error);
        self.enable_fast_keepalive();
        let dir = self.layout.volume(volume).join(INCOMING);
        let copy = dir.join("copy.qcow2");
        let received = async {
            tls::write_key(&dir, &source.key, None)?;
            self.copy_export(source, &dir, &copy).await?;
            commit_file(&copy, &self.layout.volume_disk(volume))?;
            File::open(self.layout.volumes()).and_then(|all| all.sync_all()).map_err(cannot)
        };
        let received = received.await;
        let _a_later_erase_removes_it = std::fs::remove_dir_all(&dir);
        received
    }

    async fn copy_export(&self, source: &Exporter, dir: &Path, copy: &Path) -> Result<(), DriverError> {
        let (cannot, Exporter { host, port, .. }) = ("cannot copy the volume from its host", source);
        let keys = tls::credentials_in(CREDENTIALS, dir.to_str().ok_or_else(path_not_utf8)?);
        let export = format!(
            "driver=nbd,server.type=inet,server.host={host},server.port={port},server.keep-alive=on,export={EXPORT_NAME},\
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
        let local =
            format!("driver=qcow2,file.filename={}", copy.to_str().ok_or_else(path_not_utf8)?.replace(',', ",,"));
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
