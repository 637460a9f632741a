//! Describes logins for the audit log: the identity that a client claims, and the reason for a refusal. No secret of a
//! proof is read.

use api::audit::{self, Actor};
use identity::login::{DomainRef, LoginError, Proof, Ref};

pub(crate) const ACTION: &str = "login";

/// Marks the current request as a login with `proofs`.
pub(crate) fn begin(proofs: &[Proof]) {
    let all = || proofs.iter().map(claim_of);
    let credential = all().map(|claim| claim.credential).collect::<Vec<_>>().join(", ");
    let claimed = all().find(|claim| !claim.id.is_empty() || !claim.name.is_empty()).unwrap_or_default();
    audit::begin_login(ACTION, Actor { credential, ..claimed });
}

/// Marks the current request as a login with an EC2 credential.
pub(crate) fn begin_signed() {
    audit::begin_login(ACTION, Actor { credential: "EC2 credential".to_owned(), ..Actor::default() });
}

/// Marks the current request as a login that failed for a wrong password.
pub(crate) fn wrong_password(user_id: &str) {
    audit::begin_login(ACTION, Actor { id: user_id.to_owned(), credential: "password".to_owned(), ..Actor::default() });
    audit::refuse_login("no such user, or wrong password, in a request to change it");
}

/// Notes the token that was issued.
pub(crate) fn accepted(caller: &auth::Caller) {
    let actor = audit::actor_of(caller);
    audit::accept_login(Actor {
        credential: format!("{} by {}", actor.credential, caller.methods.join(", ")),
        ..actor
    });
}

/// Notes the signer of an S3 request. No token is returned, and its audit id would make each request a different event.
pub(crate) fn accept_signature(caller: &auth::Caller) {
    audit::accept_login(Actor { credential: audit::S3_SIGNATURE.to_owned(), ..audit::actor_of(caller) });
}

/// Notes the reason if `error` is a refusal, and not a failure of the cell.
pub(crate) fn failed(error: &LoginError) {
    audit::refuse_login(match error {
        LoginError::Refused(reason) | LoginError::Forbidden(reason) => reason,
        LoginError::PasswordExpired(_) => "the password has expired",
        LoginError::Incomplete(_) => "the user's MFA rules require more methods",
        LoginError::NoAccessKey => "no such access key",
        LoginError::Busy(_)
        | LoginError::DirectoryUnavailable
        | LoginError::NoKey(_)
        | LoginError::TrustUse(_)
        | LoginError::Unavailable(_)
        | LoginError::Read(_)
        | LoginError::Damaged(_) => return,
    });
}

fn claim_of(proof: &Proof) -> Actor {
    let (claimed, credential) = match proof {
        Proof::Password(user, _) => (user_of(user), "password".to_owned()),
        Proof::Passcode(user, _) => (user_of(user), "passcode".to_owned()),
        Proof::Token(_) => (Actor::default(), "token".to_owned()),
        Proof::Receipt(_) => (Actor::default(), "receipt".to_owned()),
        Proof::ApplicationCredential(Ref::Id(id), _) => (Actor::default(), format!("application credential {id:.32}")),
        Proof::ApplicationCredential(Ref::Name(name, user), _) => {
            (user_of(user), format!("application credential {name:.64}"))
        }
    };
    Actor { credential, ..claimed }
}

fn user_of(user: &Ref<DomainRef>) -> Actor {
    match user {
        Ref::Id(id) => Actor { id: id.clone(), ..Actor::default() },
        Ref::Name(name, DomainRef::Id(domain) | DomainRef::Name(domain)) => {
            Actor { name: name.clone(), domain: domain.clone(), ..Actor::default() }
        }
    }
}
