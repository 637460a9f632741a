//! Volumes that another node exports over NBD. That node stores, extends and fences them.
//!
//! A copy migrates such a volume to this node, and gets the volume's name only after it was synced and compared.

use std::path::Path;

use async_trait::async_trait;
use driver::{Exporter, ImageSource, Volume, VolumeId};
use qemu::{Drive, EXPORT_NAME, Result, Running, VolumeData, path_not_utf8, tls};

use crate::backend::{Backend, Writer};
use crate::space::Measurement;
use crate::storage::NodeStorage;
use crate::verify::{DIFFERS, sync_and_evict};

const CREDENTIALS: &str = "source";
/// The directory of an unfinished copy and its key, inside the volume's directory.
const INCOMING: &str = "incoming";

pub(super) struct Nbd<'a> {
    pub(super) storage: &'a NodeStorage,
    pub(super) exporter: Exporter,
}

#[async_trait]
impl Backend for Nbd<'_> {
    async fn ensure(&self, volume: &Volume, _: &dyn ImageSource) -> Result<()> {
        self.enable_fast_keepalive();
        self.storage.layout.write_remote_volume(volume)
    }

    async fn check(&self, volume: &Volume) -> Result<()> {
        self.enable_fast_keepalive();
        self.storage.layout.write_remote_volume(volume)?;
        self.storage.layout.write_volume_limits(volume)
    }

    fn open(&self, volume: VolumeId, user: Option<u32>) -> Result<VolumeData> {
        let keys = tls::write_key(&self.storage.layout.volume(volume), &self.exporter.key, user)?;
        Ok(VolumeData::Nbd(self.exporter.clone(), keys))
    }

    async fn grow(&self, _: VolumeId, _: u64) -> Result<()> {
        // The exporting node has already extended it.
        Ok(())
    }

    async fn grow_attached(&self, running: &Running, drive: Drive, _: u64, gib: u64) -> Result<()> {
        running.refresh_size(drive).await?;
        running.resize(drive, gib << 30).await
    }

    /// Replaces the data of `to` on this node with the export.
    async fn copy_within(&self, _: Writer<'_>, _: VolumeId, to: &Volume) -> Result<()> {
        let (volume, source) = (to.id, &self.exporter);
        self.enable_fast_keepalive();
        let dir = self.storage.layout.volume(volume).join(INCOMING);
        let copy = dir.join("copy.qcow2");
        let received = async {
            tls::write_key(&dir, &source.key, None)?;
            self.copy_export(source, &dir, &copy).await?;
            self.storage.layers.install(volume, &copy).await
        };
        let received = received.await;
        let _removed_with_the_volume = std::fs::remove_dir_all(&dir);
        received
    }

    /// The exporting node has ended the export of any earlier attachment.
    async fn acquire(&self, _: &Volume) -> Result<bool> {
        Ok(true)
    }

    /// The export accepts only the key of the latest attachment.
    async fn confirm(&self, _: &Path, _: &Running, _: VolumeId) -> Result<()> {
        Ok(())
    }
}

impl Nbd<'_> {
    /// Called before a connection is opened.
    fn enable_fast_keepalive(&self) {
        if self.storage.manages_host_network {
            crate::keepalive::shorten_idle_time();
        }
    }

    async fn copy_export(&self, source: &Exporter, dir: &Path, copy: &Path) -> Result<()> {
        let (cannot, Exporter { host, port, .. }) = ("cannot copy the volume from its host", source);
        let keys = tls::credentials_in(CREDENTIALS, dir.to_str().ok_or_else(path_not_utf8)?);
        let export = format!(
            "driver=nbd,server.type=inet,server.host={host},server.port={port},server.keep-alive=on,export={EXPORT_NAME},\
             tls-creds={CREDENTIALS}"
        );
        let words = |words: &[&'static str]| [words, &["--object", &keys, "--image-opts", &export]].concat();
        let measured =
            self.storage.img.image_tool(cannot, &words(&["measure", "-O", "qcow2", "--output=json"]), &[]).await?;
        let required = serde_json::from_str::<Measurement>(&measured).map_or(0, |measured| measured.required);
        let _space = self.storage.reserve("the volume", required)?;
        self.storage.img.image_tool(cannot, &words(&["convert", "-q", "-O", "qcow2"]), &[copy]).await?;
        sync_and_evict(copy).await?;
        let local =
            format!("driver=qcow2,file.filename={}", copy.to_str().ok_or_else(path_not_utf8)?.replace(',', ",,"));
        self.storage.img.image_tool(DIFFERS, &words(&["compare", "-q"]), &[Path::new(&local)]).await.map(drop)
    }
}
