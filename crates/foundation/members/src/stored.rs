//! The tables, and the conversion to and from their stored form.

use bytes::Bytes;
use pki::{KeyHash, Role};
use proto::members::state::v1 as stored;
use store::{About, AuditClass, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use crate::record::{
    ApprovalRequest, GrantedCertificate, JoinToken, Member, RemovedHead, RemovedMember, TokenHash, Use,
};

fn bytes32(bytes: &Bytes) -> Result<[u8; 32], String> {
    bytes.as_ref().try_into().map_err(|_| "a hash is not 32 bytes".to_owned())
}

fn hash(bytes: [u8; 32]) -> Bytes {
    Bytes::copy_from_slice(&bytes)
}

impl Record for JoinToken {
    const TABLE: &'static str = "join-token/";
    const ABOUT: About<JoinToken> = About::<Self>::new("join token", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Withheld)
        .audited(AuditRank(380), |stored| {
            // The key contains the digest of a secret, so it must not become the id.
            let id = stored.secret_hash.iter().take(6).map(|byte| format!("{byte:02x}")).collect();
            AuditSummary::named(stored.name).with_id(id)
        });
    type Stored = stored::JoinToken;
    type Id = TokenHash;

    fn id(&self) -> String {
        self.hash.to_string()
    }

    fn to_stored(&self) -> stored::JoinToken {
        let used = self.used.as_ref().map(|used| stored::Use { name: used.name.clone(), key_hash: hash(used.key.0) });
        stored::JoinToken {
            secret_hash: hash(self.hash.0),
            role: self.role.to_string(),
            name: self.name.clone().unwrap_or_default(),
            expires_us: self.expires.as_micros(),
            created_by: self.created_by.clone(),
            created_us: self.created.as_micros(),
            used,
        }
    }

    fn from_stored(stored: stored::JoinToken) -> Result<JoinToken, String> {
        let used = |used: stored::Use| Ok::<_, String>(Use { name: used.name, key: KeyHash(bytes32(&used.key_hash)?) });
        Ok(JoinToken {
            hash: TokenHash(bytes32(&stored.secret_hash)?),
            role: stored.role.parse()?,
            name: Some(stored.name).filter(|name| !name.is_empty()),
            expires: Wall::from_micros(stored.expires_us),
            created_by: stored.created_by,
            created: Wall::from_micros(stored.created_us),
            used: stored.used.map(used).transpose()?,
        })
    }
}

fn decode_certificate(stored: stored::GrantedCertificate) -> Result<GrantedCertificate, String> {
    Ok(GrantedCertificate { expires: Wall::from_micros(stored.expires_us), authority: bytes32(&stored.authority)? })
}

impl Record for Member {
    const TABLE: &'static str = "member/";
    const ABOUT: About<Member> = About::<Self>::new("member", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(390), |stored| AuditSummary::named(stored.name));
    type Stored = stored::Member;
    type Id = str;

    fn id(&self) -> String {
        Member::id_of(self.role, &self.name)
    }

    fn to_stored(&self) -> stored::Member {
        stored::Member {
            role: self.role.to_string(),
            name: self.name.clone(),
            key_hash: hash(self.key.0),
            joined_us: self.joined.as_micros(),
            token: hash(self.token.0),
            certificate: self.certificate.map(|certificate| stored::GrantedCertificate {
                expires_us: certificate.expires.as_micros(),
                authority: hash(certificate.authority),
            }),
            request: self.request.as_ref().map(|request| stored::ApprovalRequest {
                address: request.address.clone(),
                certificate_expires_us: request.certificate_expires.as_micros(),
                missed_rotation: request.missed_rotation,
                approved_us: request.approved.map(Wall::as_micros),
            }),
        }
    }

    fn from_stored(stored: stored::Member) -> Result<Member, String> {
        Ok(Member {
            role: stored.role.parse::<Role>()?,
            name: stored.name,
            key: KeyHash(bytes32(&stored.key_hash)?),
            joined: Wall::from_micros(stored.joined_us),
            token: TokenHash(bytes32(&stored.token)?),
            certificate: stored.certificate.map(decode_certificate).transpose()?,
            request: stored.request.map(|request| ApprovalRequest {
                address: request.address,
                certificate_expires: Wall::from_micros(request.certificate_expires_us),
                missed_rotation: request.missed_rotation,
                approved: request.approved_us.map(Wall::from_micros),
            }),
        })
    }
}

impl Record for RemovedMember {
    const TABLE: &'static str = "removed/";
    const ABOUT: About<RemovedMember> = About::<Self>::new("removed member", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(400), |stored| AuditSummary::named(stored.name));
    type Stored = stored::RemovedMember;
    type Id = KeyHash;

    fn id(&self) -> String {
        self.key.to_string()
    }

    fn to_stored(&self) -> stored::RemovedMember {
        stored::RemovedMember {
            key_hash: hash(self.key.0),
            role: self.role.to_string(),
            name: self.name.clone(),
            removed_us: self.removed.as_micros(),
            removed_by: self.removed_by.clone(),
        }
    }

    fn from_stored(stored: stored::RemovedMember) -> Result<RemovedMember, String> {
        Ok(RemovedMember {
            key: KeyHash(bytes32(&stored.key_hash)?),
            role: stored.role.parse::<Role>()?,
            name: stored.name,
            removed: Wall::from_micros(stored.removed_us),
            removed_by: stored.removed_by,
        })
    }
}

impl Record for RemovedHead {
    const TABLE: &'static str = "removed-head/";
    const ABOUT: About<RemovedHead> = About::new("head of removed members", WrittenBy::Cell, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .with_audit_class(AuditClass::Internal);
    type Stored = stored::RemovedHead;
    type Id = str;

    fn id(&self) -> String {
        RemovedHead::ID.to_owned()
    }

    fn to_stored(&self) -> stored::RemovedHead {
        stored::RemovedHead { removals: self.removals }
    }

    fn from_stored(stored: stored::RemovedHead) -> Result<RemovedHead, String> {
        Ok(RemovedHead { removals: stored.removals })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same<R: Record + PartialEq + std::fmt::Debug>(record: R) {
        assert_eq!(R::decode(&record.encode()), Ok(record));
    }

    #[test]
    fn records_round_trip() {
        let (key, at) = (KeyHash([7; 32]), Wall::from_micros(9));
        let used = Some(Use { name: "n1".into(), key });
        let (hash, name) = (TokenHash::of(b"secret"), Some("n1".to_owned()));
        same(JoinToken {
            hash,
            role: Role::Agent,
            name,
            expires: at,
            created_by: "operator/admin".into(),
            created: at,
            used,
        });
        same(Member {
            role: Role::Control,
            name: "c".into(),
            key,
            joined: at,
            token: hash,
            certificate: Some(GrantedCertificate { expires: at, authority: [3; 32] }),
            request: Some(ApprovalRequest {
                address: "192.0.2.1".into(),
                certificate_expires: at,
                missed_rotation: true,
                approved: Some(at),
            }),
        });
        same(RemovedMember {
            key,
            role: Role::Agent,
            name: "n1".into(),
            removed: at,
            removed_by: "operator/admin".into(),
        });
        same(RemovedHead { removals: 3 });
    }
}
