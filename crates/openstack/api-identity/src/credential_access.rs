//! The user credentials that a caller with an application credential may access.
//!
//! Reading a secret allows acting with it. So such a caller sees only secrets with no more rights than its own:
//! credentials created with its application credential and, if that is unrestricted and has all of its user's rights on
//! the project, all credentials of that project. TOTP credentials are never accessible, since they would allow logging
//! in as the user.

use api::{Caller, Fault};
use auth::ProjectId;
use identity::record::credential::{EC2, TOTP};
use identity::record::{ApplicationCredential, Target, UserCredential};
use identity::{Identity, rights};

/// The application credential that a caller uses, if it uses one.
pub(crate) struct CredentialAccess(Option<CallerCredential>);

struct CallerCredential {
    credential: ApplicationCredential,
    /// Whether it has all of its user's rights on the project, and may create other credentials.
    has_user_rights: bool,
}

impl CredentialAccess {
    /// The caller's access. A trust token has none: it acts for another user, whose secrets have more rights.
    pub(crate) async fn of(caller: &Caller, cloud: &Identity) -> Result<CredentialAccess, Fault> {
        if caller.trust.is_some() {
            return Err(Fault::forbidden("Cannot manage credentials with a token issued via delegation."));
        }
        let Some(id) = &caller.application_credential else { return Ok(CredentialAccess(None)) };
        let credential = cloud.get::<ApplicationCredential>("application credential", id).await?;
        let target = Target::Project(credential.project.clone());
        let roles = cloud.query(|reader| Ok(rights::roles_at(reader, &credential.user, &target)?)).await?;
        let has_all = roles.values().all(|role| caller.has_role(&role.name));
        let has_user_rights = credential.unrestricted && credential.access_rules.is_empty() && has_all;
        Ok(CredentialAccess(Some(CallerCredential { credential, has_user_rights })))
    }

    /// Whether the caller uses no application credential.
    pub(crate) fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

    /// The id of the application credential.
    pub(crate) fn parent_id(&self) -> Option<String> {
        self.0.as_ref().map(|own| own.credential.id.clone())
    }

    pub(crate) fn covers(&self, credential: &UserCredential) -> bool {
        self.0.as_ref().is_none_or(|CallerCredential { credential: own, has_user_rights }| {
            let is_child = credential.parent.as_ref() == Some(&own.id);
            let is_eligible = credential.project.as_ref() == Some(&own.project) && !credential.is(TOTP);
            is_eligible && (*has_user_rights || is_child)
        })
    }

    pub(crate) fn check(&self, credential: &UserCredential, action: &str) -> Result<(), Fault> {
        if self.covers(credential) {
            return Ok(());
        }
        Err(Fault::forbidden(format!(
            "You are not authorized to perform the requested action: identity:{action}: the credential permits more than the \
             application credential that you use."
        )))
    }

    /// Checks that the caller may create a credential of this type for `project`.
    pub(crate) fn check_new(&self, kind: &str, project: Option<&ProjectId>) -> Result<(), Fault> {
        let Some(own) = &self.0 else { return Ok(()) };
        if kind.eq_ignore_ascii_case(TOTP) {
            return Err(Fault::forbidden("A TOTP credential cannot be added with an application credential."));
        }
        if kind.eq_ignore_ascii_case(EC2) {
            self.check_manages()?;
        }
        if project == Some(&own.credential.project) {
            return Ok(());
        }
        Err(Fault::forbidden("A credential created with an application credential must be for its project."))
    }

    /// Checks that the caller may create and delete EC2 credentials at all.
    pub(crate) fn check_manages(&self) -> Result<(), Fault> {
        match &self.0 {
            Some(own) if !own.credential.unrestricted => Err(Fault::forbidden(
                "Using method 'application_credential' is not allowed for managing additional credentials.",
            )),
            Some(_) | None => Ok(()),
        }
    }
}
