//! The fields by which an operation is assigned, counted and queued, read without decoding its record. Pure.

use store::Entry;

use super::Operation;
use crate::fields::{self, Field};

/// The fields of an operation that every process reads when it is accepted. Its signature is not verified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heading<'a> {
    /// The workflow.
    pub kind: &'a str,
    /// The workflow's version.
    pub version: u32,
    /// The coordinator that owns it.
    pub owner: &'a str,
    /// Whether it is to be undone.
    pub is_aborted: bool,
    /// The encoded claims of its signature.
    claims: Option<&'a [u8]>,
}

impl<'a> Heading<'a> {
    /// The heading of the operation in `entry`; `None` if that is no such record.
    pub fn of(entry: &'a Entry) -> Option<Heading<'a>> {
        let mut heading = Heading::default();
        for field in fields::of(fields::message_of::<Operation>(entry)?) {
            match field {
                (2, Field::Bytes(kind)) => heading.kind = std::str::from_utf8(kind).ok()?,
                (3, Field::Number(version)) => heading.version = u32::try_from(version).ok()?,
                (10, Field::Bytes(owner)) => heading.owner = std::str::from_utf8(owner).ok()?,
                (12, Field::Bytes(abort)) => heading.is_aborted = !abort.is_empty(),
                (18, Field::Bytes(signed)) => {
                    heading.claims = Some(fields::values(signed, 1).last().unwrap_or_default())
                }
                _ => {}
            }
        }
        Some(heading).filter(|heading| !heading.kind.is_empty())
    }

    /// The project that requested the operation; empty for operators, for the cell's own operations, and for unsigned ones.
    pub fn project(&self) -> &'a str {
        let project = self.claims.and_then(|claims| fields::values(claims, 8).last());
        project.and_then(|project| std::str::from_utf8(project).ok()).unwrap_or_default()
    }

    /// Whether its signature says that an operator or the cell itself has started it.
    pub(crate) fn is_internal(&self) -> bool {
        self.claims.is_some_and(|claims| !fields::of(claims).any(|field| matches!(field, (7, Field::Number(1..)))))
    }
}

impl Operation {
    /// Whether the stored operation `record` runs the workflow `kind`. The record is neither decoded nor validated.
    pub fn has_kind(record: &[u8], kind: &str) -> bool {
        let message = record.get(1..).unwrap_or_default();
        fields::values(message, 2).next() == Some(kind.as_bytes())
    }

    /// Its heading.
    pub fn heading(&self) -> Heading<'_> {
        Heading {
            kind: &self.kind,
            version: self.version,
            owner: &self.owner,
            is_aborted: self.abort.is_some(),
            claims: self.signature.as_ref().map(|signature| &signature.claims[..]),
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::work::state::v1 as stored;
    use signing::operation::{OperationClaims, SignedOperation};
    use store::{Record, Revision, Value};

    use super::*;

    #[test]
    fn heading_agrees_with_the_decoded_record() {
        let cases = [(None, "", false), (Some(true), "p", false), (Some(true), "", false), (Some(false), "", true)];
        for (is_user, project, is_internal) in cases {
            // Every field is named, so that a new one fails to compile here.
            let claims = is_user.map(|is_user| OperationClaims {
                operator_user_id: String::new(),
                unix_user: String::new(),
                id: vec![1; 16].into(),
                kind: "boot".into(),
                version: 300,
                subject: "server".into(),
                input_digest: vec![3; 32].into(),
                actor: "user".into(),
                is_user,
                project: project.into(),
                action: "create".into(),
                request_digest: vec![4; 32].into(),
                at_us: 5,
                reason: "test".into(),
                related: vec![vec![6; 16].into()],
            });
            let stored = stored::Operation {
                id: vec![1; 16].into(),
                kind: "boot".into(),
                version: 300,
                trace: vec![2; 16].into(),
                span: u64::MAX,
                owner: "one".into(),
                abort: project.into(),
                signature: claims.map(|it| SignedOperation { claims: it.encode_to_vec().into(), signature: None }),
                ..<_>::default()
            };
            let operation = Operation::from_stored(stored).unwrap();
            let entry =
                |bytes| Entry { value: Value::Record(bytes), created: Revision::ZERO, modified: Revision::ZERO };
            let (whole, cut) = (entry(operation.encode()), entry(operation.encode().slice(..22)));
            let heading = Heading::of(&whole).unwrap();
            assert_eq!(heading, operation.heading());
            assert_eq!((heading.project(), heading.is_internal()), (project, is_internal));
            assert_eq!(Heading::of(&cut), None);
            assert!(Operation::has_kind(&operation.encode(), "boot"));
            assert!(!Operation::has_kind(&operation.encode(), "one"));
        }
    }
}
