//! The attachment epoch of an image, and the fencing of its earlier writers.
//!
//! The image's metadata stores the latest attachment epoch. An attachment with a higher epoch first stores it, then
//! blocklists every other client of the image, and opens the image last. An existing attachment opens the image first
//! and checks the epoch afterwards. So of two concurrent attachments, at least one sees the other.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;
use qemu::{Result, failed, refused};

use super::session::Request;
use super::{BLOCKLIST_SECONDS, Ceph};

/// The image metadata key of the attachment epoch.
pub(super) const EPOCH_KEY: &str = "mainstay.turn"; // Named for compatibility.
/// The suffix of the epoch while its owner is still fencing other clients.
const FENCING: &str = " taking"; // Named for compatibility.

/// The attachment that may write to an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct AttachmentEpoch {
    /// The latest attachment epoch; 0: never attached.
    number: u64,
    /// Whether all other writers have been fenced.
    is_fenced: bool,
}

/// The entries of an image's metadata that concern fencing.
#[derive(Default)]
struct Metadata {
    epoch: AttachmentEpoch,
    /// The addresses of registered clients, separated by spaces, by metadata key.
    registered: BTreeMap<String, String>,
}

/// The epoch and the known writers of an image before an attachment. The default describes a new, empty image.
#[derive(Default)]
pub(crate) struct Ownership {
    metadata: Metadata,
    lock_holders: BTreeSet<String>,
}

/// The metadata key of a registered client. It names the image, because copies inherit metadata and must not fence the
/// clients of their original.
fn client_key(image: &str, name: &str) -> String {
    format!("mainstay.client.{image}.{name}")
}

impl Metadata {
    /// Parses all entries, with the clients that were registered for `image`.
    fn parse(mut all: BTreeMap<String, String>, image: &str) -> Result<Metadata> {
        let epoch = all.get(EPOCH_KEY).map_or(Some(AttachmentEpoch::default()), |text| parse_epoch(text.trim()));
        let epoch = epoch.ok_or_else(|| refused!("the volume {image} has an invalid attachment epoch"))?;
        all.retain(|key, _| key.starts_with(&client_key(image, "")));
        Ok(Metadata { epoch, registered: all })
    }

    fn addresses(&self) -> impl Iterator<Item = String> {
        self.registered.values().flat_map(|addresses| addresses.split_whitespace()).map(str::to_owned)
    }
}

impl Ceph {
    /// The latest attachment epoch of an image; 0: never attached.
    pub(crate) async fn attachment_epoch(&self, image: &str) -> Result<u64> {
        Ok(self.metadata(image, image).await?.epoch.number)
    }

    /// Acquires the image for this attachment epoch, whose guest has not opened it yet, and fences all other writers.
    /// Returns false if a later attachment owns it.
    pub(crate) async fn acquire(&self, image: &str, number: u64) -> Result<bool> {
        self.acquire_from(image, number, self.ownership(image).await?).await
    }

    pub(crate) async fn ownership(&self, image: &str) -> Result<Ownership> {
        let metadata = self.metadata(image, image).await?;
        let lock_holders = self.lock_holders(image).await?;
        Ok(Ownership { metadata, lock_holders })
    }

    /// Like [`Ceph::acquire`], for a caller that has just read the image's ownership, or has just created the image.
    pub(crate) async fn acquire_from(&self, image: &str, number: u64, ownership: Ownership) -> Result<bool> {
        let Ownership { metadata: before, lock_holders: mut fenced } = ownership;
        if before.epoch.number > number || (before.epoch.number == number && before.epoch.is_fenced) {
            return Ok(before.epoch.number == number);
        }
        // Known writers first: the write would wait for each one that does not respond.
        fenced.extend(before.addresses());
        self.blocklist(image, &fenced).await?;
        self.store_epoch(image, &format!("{number}{FENCING}")).await?;
        // Then every client that may have opened the image before it could see the new epoch.
        let mut clients = self.watchers(image).await?;
        clients.extend(self.lock_holders(image).await?);
        // Read last, so that no listed client belongs to a later attachment.
        let after = self.metadata(image, image).await?;
        if after.epoch.number > number {
            return Ok(false);
        }
        clients.extend(after.addresses());
        // The write has broken a dead holder's lock, and thereby shortened its blocklist entry to Ceph's default. With
        // another `rbd_blocklist_expire_seconds`, Ceph 16 fails to break the lock.
        self.blocklist(image, &(&clients | &fenced)).await?;
        for key in after.registered.keys() {
            self.remove_metadata(image, key).await?;
        }
        self.store_epoch(image, &number.to_string()).await?;
        Ok(true)
    }

    /// Acquires a clone that does not have its final name yet. No guest can have opened it, so it has no client to fence.
    pub(crate) async fn acquire_unfinished(&self, fresh: &str, number: u64) -> Result<()> {
        if number == 0 { Ok(()) } else { self.store_epoch(fresh, &number.to_string()).await }
    }

    /// Prepares the unused image `fresh` to replace `image`, whose clients are fenced below this epoch.
    pub(crate) async fn inherit_epoch(&self, fresh: &str, image: &str, number: u64) -> Result<()> {
        // A copy of a snapshot has the registrations that its volume had at the time.
        for key in self.metadata(fresh, image).await?.registered.keys() {
            self.remove_metadata(fresh, key).await?;
        }
        self.store_epoch(fresh, &number.to_string()).await
    }

    /// Stores the addresses of the present watchers of an image under `name`.
    pub(crate) async fn register(&self, image: &str, name: &str) -> Result<()> {
        let addresses = Vec::from_iter(self.watchers(image).await?).join(" ");
        if addresses.is_empty() {
            // QEMU has lost its watch. Without its address, a later attachment could miss it.
            return Err(failed!(StorageBackendFailed, "cannot register the client of the volume: Ceph lists none"));
        }
        let key = client_key(image, name);
        let request = Request::SetMetadata { key: &key, value: &addresses };
        self.request("cannot register the client of the volume", image, request).await
    }

    pub(crate) async fn unregister(&self, image: &str, name: &str) -> Result<()> {
        self.remove_metadata(image, &client_key(image, name)).await
    }

    pub(super) async fn blocklist(&self, image: &str, clients: &BTreeSet<String>) -> Result<()> {
        let mut requests = Vec::new();
        for client in clients {
            tracing::warn!(image, client, "fencing a previous client of a volume");
            requests.push(async move {
                let add = ["osd", "blocklist", "add", client, BLOCKLIST_SECONDS];
                self.monitor_command("cannot fence the previous client of the volume", &add).await
            });
        }
        try_join_all(requests).await.map(drop)
    }

    /// The metadata of `image`, with the clients that were registered under the image name `registered_for`.
    async fn metadata(&self, image: &str, registered_for: &str) -> Result<Metadata> {
        Metadata::parse(self.list_metadata(image).await?, registered_for)
    }

    /// The entries whose keys begin with `mainstay.`.
    pub(super) async fn list_metadata(&self, image: &str) -> Result<BTreeMap<String, String>> {
        self.request("cannot read the attachment epoch of the volume", image, Request::ListMetadata).await
    }

    pub(super) async fn remove_metadata(&self, image: &str, key: &str) -> Result<()> {
        let request = Request::RemoveMetadata { key };
        self.try_request::<()>("cannot unregister a client of the volume", image, request).await.map(drop)
    }

    pub(super) async fn store_epoch(&self, image: &str, epoch: &str) -> Result<()> {
        let request = Request::SetMetadata { key: EPOCH_KEY, value: epoch };
        self.request("cannot store the attachment epoch of the volume", image, request).await
    }

    pub(super) async fn watchers(&self, image: &str) -> Result<BTreeSet<String>> {
        self.request("cannot list the watchers of the volume", image, Request::Watchers).await
    }

    /// A partitioned client eventually drops out of the watchers, but remains a lock holder.
    pub(super) async fn lock_holders(&self, image: &str) -> Result<BTreeSet<String>> {
        self.request("cannot list the locks of the volume", image, Request::LockHolders).await
    }
}

fn parse_epoch(text: &str) -> Option<AttachmentEpoch> {
    let (number, is_fenced) = match text.strip_suffix(FENCING) {
        Some(number) => (number, false),
        None => (text, true),
    };
    Some(AttachmentEpoch { number: number.parse().ok()?, is_fenced })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ceph::read;

    #[test]
    fn attachment_epoch_is_parsed() {
        assert_eq!(parse_epoch("17"), Some(AttachmentEpoch { number: 17, is_fenced: true }));
        assert_eq!(parse_epoch("17 taking"), Some(AttachmentEpoch { number: 17, is_fenced: false }));
        assert_eq!(parse_epoch("mine"), None);
    }

    #[test]
    fn clone_does_not_fence_the_clients_of_its_parent() {
        let listed = format!(r#"{{"{EPOCH_KEY}":"7","mainstay.client.p/a.1":"x y","mainstay.client.p/b.2":"z"}}"#);
        let metadata = Metadata::parse(read(&listed).unwrap(), "p/a").unwrap();
        assert_eq!((metadata.epoch.number, metadata.addresses().collect::<Vec<_>>().join(" ")), (7, "x y".to_owned()));
        assert_eq!(Metadata::parse(BTreeMap::new(), "p/a").unwrap().epoch, AttachmentEpoch::default());
    }
}
