//! A folder on a simulated disk. Its files are stored beside the logs, and a crash tears them in the same way.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use world::{DiskError, Folder};

use super::{Content, ProcessDisk};

pub(super) struct SimFolder {
    pub(super) disk: ProcessDisk,
    /// The folder's path, with a final slash.
    pub(super) prefix: String,
}

impl SimFolder {
    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn with<T>(&self, name: &str, change: impl FnOnce(&mut Content) -> T) -> T {
        change(self.disk.disk.inside.lock().logs.entry(self.path(name)).or_default())
    }

    /// Never returns in a dead process, which must not touch the disk.
    async fn alive(&self) {
        if !self.disk.exec.is_alive(self.disk.process) {
            std::future::pending().await
        }
    }

    async fn before_write(&self, name: &str) -> Result<(), DiskError> {
        self.alive().await;
        let is_full = self.disk.disk.inside.lock().is_full;
        if is_full { Err(DiskError::Full { log: self.path(name) }) } else { Ok(()) }
    }
}

#[async_trait]
impl Folder for SimFolder {
    async fn list(&self) -> Result<BTreeMap<String, u64>, DiskError> {
        let inside = self.disk.disk.inside.lock();
        let files = inside.logs.iter().filter_map(|(path, file)| {
            let name = path.strip_prefix(&self.prefix).filter(|name| !name.contains('/'))?;
            Some((name.to_owned(), file.bytes.len() as u64))
        });
        Ok(files.collect())
    }

    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, DiskError> {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        let inside = self.disk.disk.inside.lock();
        let file = inside.logs.get(&self.path(name));
        Ok(file.map(|file| Bytes::copy_from_slice(&file.bytes[..file.bytes.len().min(bytes_max)])))
    }

    async fn append(&self, name: &str, size: u64, data: Bytes) -> Result<bool, DiskError> {
        self.before_write(name).await?;
        let found = self.disk.disk.inside.lock().logs.get(&self.path(name)).map_or(0, |file| file.bytes.len());
        if found as u64 != size {
            return Ok(false);
        }
        self.with(name, |file| file.bytes.extend_from_slice(&data));
        self.sync(name).await.map(|()| true)
    }

    async fn sync(&self, name: &str) -> Result<(), DiskError> {
        self.disk.sync().await;
        if let Some(file) = self.disk.disk.inside.lock().logs.get_mut(&self.path(name)) {
            file.durable = file.bytes.len();
        }
        Ok(())
    }

    async fn replace(&self, name: &str, data: Bytes) -> Result<(), DiskError> {
        self.before_write(name).await?;
        self.disk.sync().await;
        self.with(name, |file| *file = Content { bytes: data.to_vec(), durable: data.len(), rewrite: None });
        self.disk.sync().await;
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.alive().await;
        self.disk.disk.inside.lock().logs.remove(&self.path(name));
        Ok(())
    }
}
