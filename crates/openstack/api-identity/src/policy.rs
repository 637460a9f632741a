//! Authorization by role and token scope, following Keystone's personas:
//!
//! | role | in a project | in a domain | in the system |
//! | --- | --- | --- | --- |
//! | `admin` | everything | as `manager`; everything if it administers the cloud anyway | everything |
//! | `manager` | as any user | manages the domain's contents | reads everything |
//! | `member`, `reader` | as any user | reads the domain's contents | reads everything |
//!
//! Any user may act on its own resources. [`policy_scope()`] implements this table, the functions below apply it to a
//! request, and [`PolicyScope`] continues with checks that depend on a record.

mod domain_scope;

use api::Fault;
use auth::Caller;
use identity::privilege::MANAGER;
use identity::token::Method;

pub(crate) use self::domain_scope::PolicyScope;

#[derive(Clone, Copy)]
enum Right {
    /// Read users, groups, projects and role assignments; at cloud scope, everything but secrets.
    Read,
    /// Create, update and delete them.
    Manage,
}

/// The scope in which the caller has this right.
fn policy_scope(caller: &Caller, right: Right) -> Option<PolicyScope> {
    if caller.is_admin() {
        return Some(PolicyScope::Cloud);
    }
    let (manages, reads) = (caller.has_role(MANAGER), caller.has_role(MANAGER) || caller.has_role("reader"));
    match (&caller.domain, right) {
        (Some((domain, _)), Right::Manage) if manages => Some(PolicyScope::Domain(domain.clone())),
        (Some((domain, _)), Right::Read) if reads => Some(PolicyScope::Domain(domain.clone())),
        (None, Right::Read) if reads && caller.is_system() => Some(PolicyScope::Cloud),
        (Some(_) | None, Right::Manage | Right::Read) => None,
    }
}

/// Rejects a token that a service obtained for a signed request: it is for that service's own use, not for this API.
pub(crate) fn refuse_ec2_token(caller: &Caller) -> Result<(), Fault> {
    if caller.methods.iter().any(|method| method == Method::Ec2Credential.as_str()) {
        return Err(Fault::forbidden("EC2 credential tokens cannot be used for authorization."));
    }
    Ok(())
}

fn refuse(action: &str) -> Fault {
    Fault::forbidden(format!("You are not authorized to perform the requested action: identity:{action}."))
}

fn refuse_because(action: &str, why: &str) -> Fault {
    Fault::forbidden(format!("You are not authorized to perform the requested action: identity:{action}: {why}."))
}

/// The scope in which the caller may manage the contents of domains.
pub(crate) fn manages(caller: &Caller, action: &str) -> Result<PolicyScope, Fault> {
    refuse_ec2_token(caller)?;
    policy_scope(caller, Right::Manage).ok_or_else(|| refuse(action))
}

/// The scope in which the caller may read the contents of domains.
pub(crate) fn reads(caller: &Caller, action: &str) -> Result<PolicyScope, Fault> {
    reads_or(false, caller, action)
}

/// Like [`reads`]; `own` marks the caller's own resource, which it may read in any domain.
pub(crate) fn reads_or(own: bool, caller: &Caller, action: &str) -> Result<PolicyScope, Fault> {
    refuse_ec2_token(caller)?;
    if own { Ok(PolicyScope::Cloud) } else { policy_scope(caller, Right::Read).ok_or_else(|| refuse(action)) }
}

/// The scope in which the caller may read roles. A domain manager needs to see the global ones.
pub(crate) fn reads_roles(caller: &Caller, action: &str) -> Result<PolicyScope, Fault> {
    match reads(caller, action)? {
        PolicyScope::Cloud => Ok(PolicyScope::Cloud),
        PolicyScope::Domain(_) => manages(caller, action),
    }
}

/// Allows reading non-secret cloud-wide resources: administrators and system readers.
pub(crate) fn reader(caller: &Caller, action: &str) -> Result<(), Fault> {
    reader_or(false, caller, action)
}

/// Like [`reader`], but also allows the owner if `own` is set.
pub(crate) fn reader_or(own: bool, caller: &Caller, action: &str) -> Result<(), Fault> {
    match reads_or(own, caller, action)? {
        PolicyScope::Cloud => Ok(()),
        PolicyScope::Domain(_) => Err(refuse(action)),
    }
}

/// Allows the user itself, administrators and system readers.
pub(crate) fn owner_or_reader(caller: &Caller, user: &str, action: &str) -> Result<(), Fault> {
    reader_or(caller.user_id.as_str() == user, caller, action)
}

/// Only administrators.
pub(crate) fn admin(caller: &Caller, action: &str) -> Result<(), Fault> {
    admin_or(false, caller, action)
}

/// Allows administrators, and the owner if `own` is set.
pub(crate) fn admin_or(own: bool, caller: &Caller, action: &str) -> Result<(), Fault> {
    refuse_ec2_token(caller)?;
    if own || caller.is_admin() { Ok(()) } else { Err(refuse(action)) }
}

/// Only the user itself.
pub(crate) fn owner(caller: &Caller, user: &str, action: &str) -> Result<(), Fault> {
    refuse_ec2_token(caller)?;
    if caller.user_id.as_str() == user { Ok(()) } else { Err(refuse(action)) }
}

/// The user itself, and administrators.
pub(crate) fn owner_or_admin(caller: &Caller, user: &str, action: &str) -> Result<(), Fault> {
    admin_or(caller.user_id.as_str() == user, caller, action)
}

/// Rejects trust tokens for creating or reading anything that would outlive the trust, since their user may be the
/// trustor.
pub(crate) fn refuse_trust(caller: &Caller) -> Result<(), Fault> {
    let text = "Cannot manage application credentials with a token issued via delegation.";
    if caller.trust.is_none() { Ok(()) } else { Err(Fault::forbidden(text)) }
}

/// Limits a delegated token to revoking tokens of its own application credential or trust, unless it has the role
/// `admin` or `service`.
pub(crate) fn revokes(caller: &Caller, subject: &Caller) -> Result<(), Fault> {
    let is_same = caller.application_credential == subject.application_credential && caller.trust == subject.trust;
    if !caller.is_delegated() || is_same || caller.is_admin() || caller.has_role("service") {
        return Ok(());
    }
    Err(refuse_because("revoke_token", "an application credential or a trust may revoke only its own tokens"))
}

/// Allows the user itself if it has the role `member` in its token's scope, and administrators.
pub(crate) fn member_or_admin(caller: &Caller, user: &str, action: &str) -> Result<(), Fault> {
    admin_or(caller.user_id.as_str() == user && caller.has_role("member"), caller, action)
}

/// Other services of the cloud, and administrators.
pub(crate) fn service(caller: &Caller, action: &str) -> Result<(), Fault> {
    admin_or(caller.has_role("service"), caller, action)
}
