//! Operator passes, which mark a browser login as an operator's.

use proto::identity::state::v1 as stored;
use store::{About, AuditClass, AuditRank, AuditSummary, Key, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

/// An unused ticket, or a login made with one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorPass {
    /// The digest of the ticket, or the audit id of the login's first token.
    pub name: String,
    /// The operator whose certificate requested the ticket.
    pub operator: String,
    /// The Unix user that has used that certificate.
    pub unix_user: String,
    /// When it expires.
    pub expires: Wall,
}

impl OperatorPass {
    /// Whether it is an unused ticket. Its name is then a SHA-256 in hexadecimal, which is longer than an audit id.
    pub(crate) fn is_ticket(&self) -> bool {
        self.name.len() == 64
    }

    /// The key of a pass that expires in this second. Keys sort by expiry.
    pub(crate) fn key_for(name: &str, second: u64) -> Key {
        OperatorPass::key_of_text(&format_args!("{second:010}-{name}"))
    }
}

impl Record for OperatorPass {
    const TABLE: &'static str = "operator-pass/";
    const ABOUT: About<OperatorPass> = About::<Self>::new("operator's pass", WrittenBy::Api, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .with_audit_class(AuditClass::Expiring)
        .audited(AuditRank(360), |stored| {
            // The key contains the digest of a secret, so it must not become the id.
            AuditSummary::named(stored.operator).with_id(String::new())
        });
    type Stored = stored::OperatorPass;
    type Id = str;

    fn id(&self) -> String {
        format!("{:010}-{}", self.expires.as_secs(), self.name)
    }

    fn to_stored(&self) -> stored::OperatorPass {
        stored::OperatorPass {
            name: self.name.clone(),
            operator: self.operator.clone(),
            unix_user: self.unix_user.clone(),
            expires_micros: self.expires.as_micros(),
        }
    }

    fn from_stored(stored: stored::OperatorPass) -> Result<OperatorPass, String> {
        let expires = Wall::from_micros(stored.expires_micros);
        Ok(OperatorPass { name: stored.name, operator: stored.operator, unix_user: stored.unix_user, expires })
    }
}
