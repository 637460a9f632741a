//! The record of an order: a request for a generated key. It is stored with its result, so it is never pending.

use proto::secret::state::v1 as pb;
use store::{About, AuditRank, OwnerField, Record, RecordLimit, Redaction, WrittenBy};

use crate::error::{Error, parse_stored};
use crate::header::{Access, Header};
use crate::id::{OrderId, Reference};
use crate::item::{self, Item};
use crate::quota::{self, Resource};

/// A fulfilled order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// Its id.
    pub id: OrderId,
    /// Its owner. It has no ACL and no consumers.
    pub header: Header,
    /// The tenant's parameters as JSON, without a passphrase.
    pub meta_json: String,
    /// The secret with a symmetric key, or the container with a key pair. They outlast the order.
    pub result: Reference,
}

impl Item for Order {
    const RESOURCE: Resource = Resource::Orders;
    const DESCRIBE: Access = Access::Manage;
    const DELETE: Access = Access::Manage;

    fn report_missing(_: OrderId) -> Error {
        Error::PartNotFound("Order not found.")
    }

    fn header(&self) -> &Header {
        &self.header
    }

    fn header_mut(&mut self) -> &mut Header {
        &mut self.header
    }
}

const LIMIT: RecordLimit = RecordLimit::Count {
    setting: "limits.secrets",
    owner: OwnerField::project(&[2, 1]),
    has_quota: Some(|reader, project| quota::is_set(reader, project, Resource::Orders)),
};

/// Removed on request, or by [`crate::cleanup`].
impl Record for Order {
    const TABLE: &'static str = "km/order/";
    const ABOUT: About<Order> = About::<Self>::new("order of a key", WrittenBy::Both, LIMIT)
        .counted(item::list_counts::<Order>)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(160), |stored| Header::summarize(stored.header));
    type Stored = pb::Order;
    type Id = OrderId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Order {
        pb::Order {
            id: self.id(),
            header: Some(self.header.to_stored()),
            meta_json: self.meta_json.clone(),
            result: match self.result {
                Reference::Secret(id) => id.to_string(),
                Reference::Container(id) => id.to_string(),
            },
            is_asymmetric: matches!(self.result, Reference::Container(_)),
        }
    }

    fn from_stored(stored: pb::Order) -> Result<Order, String> {
        Ok(Order {
            id: parse_stored(&stored.id)?,
            header: Header::from_stored(stored.header)?,
            meta_json: stored.meta_json,
            result: match stored.is_asymmetric {
                true => Reference::Container(parse_stored(&stored.result)?),
                false => Reference::Secret(parse_stored(&stored.result)?),
            },
        })
    }
}
