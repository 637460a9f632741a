//! OAuth 1.0a consumers. They can be stored, but not authorized.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use store::{Record, Txn};

use super::set;
use crate::check;
use crate::commit::{Decision, require};
use crate::error::Error;
use crate::record::extra::Members;
use crate::record::{Consumer, Extra};
use crate::service::Identity;

/// The resource name in error messages.
const KIND: &str = "consumer";

impl Identity {
    /// Creates a consumer. Its secret is returned only this once.
    pub async fn create_consumer(&self, description: String, extra: Members) -> Result<(Consumer, String), Error> {
        let secret = BASE64_URL_SAFE_NO_PAD.encode(self.world.random::<32>());
        let consumer = Consumer {
            id: world::ids::random_uuid(&self.world).simple().to_string(),
            description,
            secret_hash: self.hash(Some(&secret)).await?.ok_or(Error::Busy)?,
            extra: Extra::new(extra),
        };
        check_consumer(&consumer)?;
        self.change(|_| {
            let mut txn = Txn::new();
            txn.create(consumer.key(), consumer.encode());
            Decision::plain(txn, ())
        })
        .await?;
        Ok((consumer, secret))
    }

    /// Changes a consumer.
    pub async fn update_consumer(
        &self,
        id: &str,
        description: Option<String>,
        extra: &Members,
    ) -> Result<Consumer, Error> {
        self.change(|reader| {
            let (mut consumer, revision) = require::<Consumer>(reader, KIND, id)?;
            set(&mut consumer.description, &description);
            consumer.extra.apply(extra);
            check_consumer(&consumer)?;
            let mut txn = Txn::new();
            txn.replace(consumer.key(), revision, consumer.encode());
            Decision::plain(txn, consumer)
        })
        .await
    }

    /// Removes a consumer.
    pub async fn delete_consumer(&self, id: &str) -> Result<(), Error> {
        self.change(|reader| {
            let (consumer, revision) = require::<Consumer>(reader, KIND, id)?;
            let mut txn = Txn::new();
            txn.remove(consumer.key(), revision);
            Decision::plain(txn, ())
        })
        .await
    }
}

fn check_consumer(consumer: &Consumer) -> Result<(), Error> {
    check::text("description", &consumer.description)?;
    consumer.extra.check()
}
