//! Puts blobs into buckets, and removes them there.
//!
//! ```text
//!   commit: arriving ── written ──commit: whole──▶ a copy ──commit: closed── nobody needs it ──commit: leaving──▶ removed ── no record
//!          │ its writer has ended                    ▲              │ needed after all
//!          └──▶ removed ── no record                 └──────────────┘
//! ```
//! Services share a bucket, so no lock is held around a change of it. Instead, an object is on record whenever it may be there, and has a
//! name of its own: a removal that comes late removes nothing else. Who drops a copy because the bucket has one needs the record of that
//! in the same commit; so once an object is closed, all who rely on it can be seen.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use store::Record;

use crate::copies::is_bucket;
use crate::hold::{HoldError, holders_of, unconfirmed};
use crate::holders::{Object, ObjectState};
use crate::image::Sha256;
use crate::keeper::{Live, Stowing};
use crate::layout::BlobRef;
use crate::others::{Refusal, Wanted};
use crate::service::Images;
use crate::verify::UNLIMITED;

/// Bytes that are sent at once. S3 takes up to 10,000 parts, and none but the last below 5 MiB.
const PART_BYTES: usize = 8 << 20;
/// Parts of one blob that are under way.
const PARTS_AT_ONCE: usize = 2;

impl Images {
    /// Returns when `who`, a service or a bucket, holds a blob. The caller limits the wait; what goes into a bucket goes on.
    pub(crate) async fn ask(self: &Arc<Self>, who: &str, wanted: &Wanted) -> Result<(), Refusal> {
        if !is_bucket(who) {
            return self.among.others.hold(who, wanted).await;
        }
        let refused = |reason: String| Refusal { who: who.to_owned(), reason };
        let stowing = {
            let mut all = self.keeping.stowing.lock();
            let begun = all.entry((wanted.hash, who.to_owned())).or_insert_with(|| self.begin_to_stow(who, wanted));
            begun.clone()
        };
        stowing.await.unwrap_or_else(|_| Err("it was given up".into())).map_err(refused)
    }

    fn begin_to_stow(self: &Arc<Self>, bucket: &str, wanted: &Wanted) -> Stowing {
        let (reply, answer) = tokio::sync::oneshot::channel();
        let (images, bucket, wanted) = (Arc::clone(self), bucket.to_owned(), wanted.clone());
        self.world.spawn("a copy of a blob in a bucket", async move {
            let _kept = images.keep(wanted.hash);
            let told = |error| if let HoldError::Bucket { reason, .. } = error { reason } else { error.to_string() };
            let done = images.stow(&bucket, &wanted).await.map_err(told);
            images.keeping.stowing.lock().remove(&(wanted.hash, bucket));
            // Nobody may wait for it any more.
            let _gone = reply.send(done);
        });
        answer.boxed().shared()
    }

    async fn stow(self: &Arc<Self>, bucket: &str, wanted: &Wanted) -> Result<(), HoldError> {
        let files = self.bucket(bucket)?;
        if let Some((object, _)) = self.view.read(|reader| Object::whole(reader, wanted.hash, bucket)).await? {
            match files.head(&object.path()).await {
                Ok(meta) if meta.size == wanted.size_bytes => return Ok(()),
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {
                    tracing::error!(blob = %wanted.hash, bucket, "a blob is missing in its bucket: it is written anew");
                    self.take_out(&object).await?;
                }
                Err(error) => return Err(unusable(bucket, &error)),
            }
        }
        let _place = self.keeping.pulls.acquire().await;
        let name = ids::random_uuid(&self.world).simple().to_string();
        let _live = Live::new(&self.keeping, &name);
        let (holder, run) = (self.among.name.clone(), self.run.clone());
        let object =
            Object { hash: wanted.hash, name, bucket: bucket.to_owned(), holder, run, state: ObjectState::Arriving };
        let noted = self.view.decide(|_, txn| {
            txn.create(object.key(), object.encode());
            Ok::<_, HoldError>(())
        });
        noted.await?;
        let stowed = async {
            self.send(files.as_ref(), &object, wanted).await?;
            self.turn(&object, Some(ObjectState::Whole)).await
        };
        let stowed = stowed.await;
        match &stowed {
            Ok(()) => {
                tracing::info!(blob = %wanted.hash, bytes = wanted.size_bytes, bucket, "stored a blob in its bucket")
            }
            // If this fails too, the record says what is left.
            Err(_) => drop(self.take_out(&object).await),
        }
        if matches!(stowed, Err(HoldError::Corrupt { .. })) {
            let blob = BlobRef { hash: wanted.hash, size_bytes: wanted.size_bytes };
            // The next attempt would read the same damaged replica.
            let _it_is_repeated_then = self.verify_replica(blob, UNLIMITED).await;
        }
        stowed
    }

    /// Writes a blob to its bucket, from here or from whoever has it.
    async fn send(&self, files: &dyn ObjectStore, object: &Object, wanted: &Wanted) -> Result<(), HoldError> {
        let failed = |error: object_store::Error| unusable(&object.bucket, &error);
        let mut bytes = self.open_blob(wanted.hash, None).await?.bytes;
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        let mut upload = files.put_multipart(&object.path()).await.map_err(failed)?;
        let sent = async {
            let (mut gathered, mut parts) = (BytesMut::new(), FuturesUnordered::new());
            loop {
                let piece = bytes.try_next().await?;
                let is_last = piece.is_none();
                let piece = piece.unwrap_or_default();
                digest.update(&piece);
                gathered.extend_from_slice(&piece);
                while gathered.len() >= PART_BYTES || (is_last && !gathered.is_empty()) {
                    let part: Bytes = gathered.split_to(gathered.len().min(PART_BYTES)).freeze();
                    parts.push(upload.put_part(PutPayload::from_bytes(part)));
                    if parts.len() >= PARTS_AT_ONCE {
                        parts.next().await.transpose().map_err(failed)?;
                    }
                }
                if is_last {
                    break;
                }
            }
            while let Some(part) = parts.next().await {
                part.map_err(failed)?;
            }
            let found = Sha256::of(digest);
            if found != wanted.hash {
                return Err(HoldError::Corrupt { expected: wanted.hash, found });
            }
            upload.complete().await.map_err(failed)?;
            Ok(())
        };
        let sent = sent.await;
        if sent.is_err() {
            // Services keep the parts of what was not completed, and want to be paid for them.
            let _it_may_not_answer = upload.abort().await;
        }
        sent
    }

    /// Removes an object whose blob is needed no more, or which is none. `keepers` hold it instead, if it is needed.
    pub(crate) async fn clear(
        self: &Arc<Self>,
        object: &Object,
        wanted: &Wanted,
        keepers: &[String],
    ) -> Result<(), HoldError> {
        let closed = match object.state {
            // It may be whole by now: then it stays.
            ObjectState::Arriving | ObjectState::Leaving => return self.take_out(object).await,
            ObjectState::Closed => object.clone(),
            ObjectState::Whole => {
                for keeper in keepers {
                    self.ask(keeper, wanted).await.map_err(|refusal| unconfirmed(keeper, &refusal.reason))?;
                }
                self.turn(object, Some(ObjectState::Closed)).await?;
                Object { state: ObjectState::Closed, ..object.clone() }
            }
        };
        // From here on nobody begins to rely on it, and this sees all who do.
        let is_in_use = self.among.bucket().as_ref() == Some(&closed.bucket);
        let needed = self.view.read(|reader| {
            let is_named = crate::hold::may_be_named(reader, closed.hash);
            // The blob may have been written anew while this object was closed.
            let is_replaced = Object::whole(reader, closed.hash, &closed.bucket).is_some();
            is_named && !is_replaced && (is_in_use || holders_of(reader, closed.hash).is_empty())
        });
        if needed.await? {
            self.turn(&closed, Some(ObjectState::Whole)).await?;
            return Err(HoldError::InUse);
        }
        self.take_out(&closed).await
    }

    /// Removes an object that is no copy, if it is as the caller knows it, and its record.
    pub(crate) async fn take_out(&self, object: &Object) -> Result<(), HoldError> {
        let leaving = Object { state: ObjectState::Leaving, ..object.clone() };
        if *object != leaving {
            self.turn(object, Some(ObjectState::Leaving)).await?;
        }
        match self.bucket(&object.bucket)?.delete(&object.path()).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => self.turn(&leaving, None).await,
            Err(error) => Err(unusable(&object.bucket, &error)),
        }
    }

    /// Commits how far an object is now, or that there is none, if it is as the caller knows it.
    async fn turn(&self, object: &Object, state: Option<ObjectState>) -> Result<(), HoldError> {
        let turned = self.view.decide(|reader, txn| {
            let found = reader.entry(&object.key()).and_then(|entry| Object::decode_entry(entry).ok());
            let Some((found, revision)) = found else {
                return if state.is_none() { Ok(()) } else { Err(HoldError::Overtaken) };
            };
            if found != *object {
                return Err(HoldError::Overtaken);
            }
            match state {
                None => txn.remove(object.key(), revision),
                Some(ObjectState::Whole) if Object::whole(reader, object.hash, &object.bucket).is_some() => {
                    return Err(HoldError::InUse);
                }
                Some(state) => txn.replace(object.key(), revision, Object { state, ..found }.encode()),
            };
            Ok(())
        });
        turned.await.map(drop)
    }

    fn bucket(&self, address: &str) -> Result<Arc<dyn ObjectStore>, HoldError> {
        let buckets = self.among.buckets.as_ref().ok_or("this service uses none".to_owned());
        let opened = buckets.and_then(|buckets| buckets.open(address));
        opened.map_err(|reason| HoldError::Bucket { address: address.to_owned(), reason })
    }
}

fn unusable(bucket: &str, error: &object_store::Error) -> HoldError {
    HoldError::Bucket { address: bucket.to_owned(), reason: error.to_string() }
}
