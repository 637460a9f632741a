//! What makes a person in a browser an operator.

use proto::identity::state::v1 as stored;
use store::{About, Key, Record, WrittenBy};
use world::Wall;

/// A ticket that was not used yet, or a login that was made with one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorPass {
    /// The digest of the ticket, or the audit id of the login's first token.
    pub name: String,
    /// Whose certificate has asked for the ticket.
    pub operator: String,
    /// When it ends.
    pub expires: Wall,
}

impl OperatorPass {
    /// The key for one that ends in this second, so that those which end first stand first.
    pub(crate) fn key_for(name: &str, second: u64) -> Key {
        OperatorPass::key_of(&format_args!("{second:010}-{name}"))
    }
}

impl Record for OperatorPass {
    const TABLE: &'static str = "operator-pass/";
    const ABOUT: About<OperatorPass> = About::new("operator's pass", WrittenBy::Api);
    type Stored = stored::OperatorPass;

    fn id(&self) -> String {
        format!("{:010}-{}", self.expires.as_secs(), self.name)
    }

    fn to_stored(&self) -> stored::OperatorPass {
        let (name, operator) = (self.name.clone(), self.operator.clone());
        stored::OperatorPass { name, operator, expires_micros: self.expires.as_micros() }
    }

    fn from_stored(stored: stored::OperatorPass) -> Result<OperatorPass, String> {
        let expires = Wall::from_micros(stored.expires_micros);
        Ok(OperatorPass { name: stored.name, operator: stored.operator, expires })
    }
}
