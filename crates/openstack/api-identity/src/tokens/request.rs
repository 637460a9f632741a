//! The body of a token request.

use api::body::{Any, IgnoredMembers, List, OrNull, Value};
use api::{Fault, RequestCx};
use identity::login::{DomainRef, Proof, Ref, ScopeRequest};
use identity::password::PASSWORD_BYTES_MAX;

use crate::field_types::AnyText;

api::body! {
    /// A token request: identity and scope.
    pub(crate) struct Request in "auth" {
        "identity" => ways: AuthMethods,
        /// `unscoped`, or an object with one of `project`, `domain`, `system` and `OS-TRUST:trust`. Defaults to the
        /// user's default project.
        "scope" => scope: OrNull<Any>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// The authentication methods and their credentials.
    pub(crate) struct AuthMethods {
        /// `password`, `totp`, `token` or `application_credential`. Each needs the member of the same name.
        "methods" => methods: List<AnyText>,
        "password" => password: OrNull<PasswordMethod>,
        "totp" => passcode: OrNull<PasscodeMethod>,
        "token" => token: OrNull<TokenMethod>,
        /// The same as `token`: older clients rescope a federated token under the name of its protocol.
        "openid" => openid: OrNull<TokenMethod>,
        /// The same as `token`.
        "mapped" => mapped: OrNull<TokenMethod>,
        "application_credential" => credential: OrNull<CredentialMethod>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A user with its password.
    pub(crate) struct PasswordMethod {
        "user" => user: UserWithPassword,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A user, by id or by name and domain, with its password.
    pub(crate) struct UserWithPassword {
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "domain" => domain: OrNull<Domain>,
        "password" => password: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A user with a TOTP passcode.
    pub(crate) struct PasscodeMethod {
        "user" => user: UserWithPasscode,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A user, by id or by name and domain, with a passcode of six digits. Beside a password, it may be a recovery code.
    pub(crate) struct UserWithPasscode {
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "domain" => domain: OrNull<Domain>,
        "passcode" => passcode: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// Another token of the user.
    pub(crate) struct TokenMethod {
        "id" => id: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// An application credential, by id or by name and user, with its secret.
    pub(crate) struct CredentialMethod {
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "user" => user: OrNull<NameInDomain>,
        "secret" => secret: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A user or a project, by id or by name and domain.
    pub(crate) struct NameInDomain {
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "domain" => domain: OrNull<Domain>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A domain, by id or by name.
    pub(crate) struct Domain {
        "id" => id: OrNull<AnyText>,
        "name" => name: OrNull<AnyText>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// The requested scope: exactly one of these.
    pub(crate) struct ScopeObject {
        "project" => project: OrNull<NameInDomain>,
        "domain" => domain: OrNull<Domain>,
        "system" => system: OrNull<Any>,
        "unscoped" => unscoped: OrNull<Any>,
        "OS-TRUST:trust" => trust: OrNull<TrustRef>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A trust.
    pub(crate) struct TrustRef {
        "id" => id: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

enum Scope {
    Word(String),
    Object(Box<ScopeObject>),
}

fn missing(subject: &str) -> Fault {
    Fault::bad_request(format!("Expecting to find {subject} in the request body."))
}

impl Request {
    /// Converts the request to proofs and a requested scope.
    pub(crate) fn read(self, cx: &RequestCx) -> Result<(Vec<Proof>, ScopeRequest), Fault> {
        let Request { mut ways, scope, .. } = self;
        let scope = scope.map(|value| scope_in(value, cx)).transpose()?;
        if ways.methods.is_empty() {
            return Err(missing("a method in 'methods'"));
        }
        let mut methods = std::mem::take(&mut ways.methods);
        methods.dedup();
        let mut proofs = Vec::new();
        for method in methods {
            proofs.push(match method.as_str() {
                "password" => password(ways.password.take().ok_or_else(|| missing("'password'"))?.user)?,
                "totp" => {
                    let UserWithPasscode { id, name, domain, passcode, .. } =
                        ways.passcode.take().ok_or_else(|| missing("'totp'"))?.user;
                    Proof::Passcode(reference((id, name, domain), "user")?, passcode)
                }
                "token" => Proof::Token(ways.token.take().ok_or_else(|| missing("'token'"))?.id),
                "openid" => Proof::Token(ways.openid.take().ok_or_else(|| missing("'openid'"))?.id),
                "mapped" => Proof::Token(ways.mapped.take().ok_or_else(|| missing("'mapped'"))?.id),
                "application_credential" => {
                    credential(ways.credential.take().ok_or_else(|| missing("'application_credential'"))?)?
                }
                _ => return Err(Fault::unauthorized("Attempted to authenticate with an unsupported method.")),
            });
        }
        Ok((proofs, parse_scope(scope)?))
    }
}

fn scope_in(value: Value, cx: &RequestCx) -> Result<Scope, Fault> {
    match value {
        Value::String(word) => Ok(Scope::Word(word)),
        object @ (Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => {
            Ok(Scope::Object(Box::new(api::body::read::<ScopeObject>(object, cx)?)))
        }
    }
}

fn password(user: UserWithPassword) -> Result<Proof, Fault> {
    if user.password.len() > PASSWORD_BYTES_MAX {
        return Err(Fault::bad_request("Invalid input for field 'password': it is too long"));
    }
    Ok(Proof::Password(reference((user.id, user.name, user.domain), "user")?, user.password))
}

fn credential(method: CredentialMethod) -> Result<Proof, Fault> {
    let credential = match (method.id, method.name, method.user) {
        (Some(id), _, _) => Ref::Id(id),
        (None, Some(name), Some(user)) => Ref::Name(name, reference((user.id, user.name, user.domain), "user")?),
        (None, _, _) => return Err(missing("the id, or the name and the user, of the application credential")),
    };
    if method.secret.len() > PASSWORD_BYTES_MAX {
        return Err(Fault::bad_request("Invalid input for field 'secret': it is too long"));
    }
    Ok(Proof::ApplicationCredential(credential, method.secret))
}

fn reference(named: (Option<String>, Option<String>, Option<Domain>), subject: &str) -> Result<Ref<DomainRef>, Fault> {
    match named {
        (Some(id), _, _) => Ok(Ref::Id(id)),
        (None, Some(name), Some(domain)) => Ok(Ref::Name(name, domain_ref(domain)?)),
        (None, Some(_), None) => Err(missing(&format!("the domain of the {subject}"))),
        (None, None, _) => Err(missing(&format!("the id or name of the {subject}"))),
    }
}

fn domain_ref(domain: Domain) -> Result<DomainRef, Fault> {
    match (domain.id, domain.name) {
        (Some(id), _) => Ok(DomainRef::Id(id)),
        (None, Some(name)) => Ok(DomainRef::Name(name)),
        (None, None) => Err(missing("the id or name of the domain")),
    }
}

fn ambiguous_scope() -> Fault {
    Fault::bad_request("The scope names more than one target.")
}

fn parse_scope(scope: Option<Scope>) -> Result<ScopeRequest, Fault> {
    let object = match scope {
        None => return Ok(ScopeRequest::Default),
        Some(Scope::Word(word)) if word == "unscoped" => return Ok(ScopeRequest::Unscoped),
        Some(Scope::Word(_)) => return Err(Fault::bad_request("The scope is an object, or the word 'unscoped'.")),
        Some(Scope::Object(object)) => object,
    };
    if let Some(TrustRef { id, .. }) = object.trust {
        let others =
            [object.project.is_some(), object.domain.is_some(), object.system.is_some(), object.unscoped.is_some()];
        return if others.contains(&true) { Err(ambiguous_scope()) } else { Ok(ScopeRequest::Trust(id)) };
    }
    match (object.project, object.domain, object.system, object.unscoped) {
        (Some(project), None, None, None) => {
            Ok(ScopeRequest::Project(reference((project.id, project.name, project.domain), "project")?))
        }
        (None, Some(domain), None, None) => Ok(ScopeRequest::Domain(domain_ref(domain)?)),
        (None, None, Some(system), None) if system["all"] == true => Ok(ScopeRequest::System),
        (None, None, Some(_), None) => Err(Fault::bad_request("The only system scope is {\"all\": true}.")),
        (None, None, None, Some(_)) => Ok(ScopeRequest::Unscoped),
        (None, None, None, None) => Ok(ScopeRequest::Default),
        (_, _, _, _) => Err(ambiguous_scope()),
    }
}
