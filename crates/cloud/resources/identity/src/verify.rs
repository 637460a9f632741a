//! Local token verification: from a token to its user and rights.
//!
//! The signed claims give user and scope; the user's status, project and roles are read from the view. The result is
//! cached until the identity epoch changes, which every commit that may revoke a right causes. So a cached token costs
//! a hash and two lookups, and a revocation applies as soon as the view sees it. If the watch lags, the view is
//! synchronized with the store. The token of a federated user also depends on its [authorization](crate::authorization).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use auth::{AuthError, Caller, DomainId, GroupId, ProjectScope, RoleId, UserId};
use config::Settings;
use store::{CompleteView, DecodeError, Key, Reader, Record, Revision};
use world::{Wall, World};

use crate::authorization::{ExpiryCheck, Lease, find_provider};
use crate::cache::digest;
use crate::external::has_directory;
use crate::key_clock::{self, exceeds_lifetime};
use crate::operator_access::find_access;
use crate::privilege::{ADMIN, MANAGER, administers_cloud};
use crate::record::credential::{EC2, TOTP};
use crate::record::{
    ApplicationCredential, Authorization, Domain, Epoch, Project, RevokedToken, Source, Target, TokenKey, Trust, User,
    UserCredential,
};
use crate::rights::{self, Roles};
use crate::service::Identity;
use crate::token::{self, ALLOW_EXPIRED_SPAN, Claims, TOKEN_SPAN_MAX, TokenScope};
use crate::trust;
use crate::{generation, keys};

/// How long tokens are verified against the view before it is checked against the store's newest state.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// Tokens are cached only if their application credential's texts are at most this large.
const CACHED_BYTES_MAX: usize = 1024;

/// A valid token with all its details.
#[derive(Clone, Debug)]
pub struct VerifiedToken {
    /// The owner as the rest of the product sees it.
    pub caller: Arc<Caller>,
    /// The roles with their ids.
    pub roles: Vec<(RoleId, String)>,
    /// The token's claims.
    pub claims: Claims,
    /// The application credential that was used, if one was.
    pub credential: Option<ApplicationCredential>,
    /// The trust that was used, if one was.
    pub trust: Option<Trust>,
    /// When the owner's password expires, if it does.
    pub password_expires: Option<Wall>,
    /// The authorization of its owner, if that is a federated user that has logged in through its provider.
    authorization: Option<Arc<Authorization>>,
    /// One for each federated user on which it depends.
    pub(crate) leases: Vec<Lease>,
    epoch: Option<Revision>,
    /// The view's incarnation: a reload can remove a right without a new epoch.
    incarnation: u64,
}

impl VerifiedToken {
    /// The groups that the identity provider's mapping gives to its owner; `None`: it is no federated user's login.
    pub fn mapped_groups(&self) -> Option<impl Iterator<Item = &GroupId>> {
        self.authorization.as_deref().map(Authorization::groups)
    }

    /// Whether it may be cached: users control the size of a credential.
    fn is_small(&self) -> bool {
        let bytes = |it: &ApplicationCredential| {
            let rules = it.access_rules.iter().map(|rule| rule.service.len() + rule.path.len());
            it.description.len() + rules.sum::<usize>()
        };
        self.credential.as_ref().is_none_or(|credential| bytes(credential) <= CACHED_BYTES_MAX)
    }
}

/// The reason why a token's claims do not hold in a state.
pub(crate) enum ClaimsError {
    /// The reason is hidden from the client.
    Refused(&'static str),
    /// The reason is shown to the client.
    Forbidden(&'static str),
    Damaged(DecodeError),
}

impl ClaimsError {
    /// Converts a rejection to one with a reason that may be shown.
    pub(crate) fn forbidden(self, why: &'static str) -> ClaimsError {
        match self {
            ClaimsError::Refused(_) | ClaimsError::Forbidden(_) => ClaimsError::Forbidden(why),
            damaged @ ClaimsError::Damaged(_) => damaged,
        }
    }
}

impl From<DecodeError> for ClaimsError {
    fn from(error: DecodeError) -> ClaimsError {
        ClaimsError::Damaged(error)
    }
}

impl Identity {
    /// The owner of `token`. Reads the local view, and consults the store only before rejecting a plausible token.
    pub async fn authenticate(&self, token: &str) -> Result<Arc<Caller>, AuthError> {
        Ok(Arc::clone(&self.inspect(token).await?.caller))
    }

    /// All details of `token`.
    pub async fn inspect(&self, token: &str) -> Result<Arc<VerifiedToken>, AuthError> {
        let digest = digest(token);
        let now = self.world.time().latest();
        // An incomplete view cannot be trusted: the epoch record may still be missing.
        let loaded = self.view.try_complete().ok();
        if let Some(view) = &loaded
            && token::is_plausible(token)
        {
            self.sync_view(view).await;
        }
        // Nor can a view that may lack commits: one of them may revoke this token.
        let known_revision = *self.known_revision.lock();
        let loaded =
            loaded.filter(|view| view.revision() >= known_revision && !self.is_isolated.load(Ordering::Relaxed));
        if let Some(view) = &loaded
            && let Some(cached) = self.cache.get(&digest)
        {
            let is_current = view.peek(|reader| self.verifier.is_current(reader, &cached, now));
            let expires = cached.caller.expires;
            if is_current && now.is_before(expires) && !exceeds_lifetime(expires, TOKEN_SPAN_MAX, now) {
                return Ok(cached);
            }
        }
        let refused = Err(ClaimsError::Refused("it is not known yet"));
        let local =
            loaded.map_or(refused, |view| view.peek(|reader| self.verifier.verify(reader, token, now, Duration::ZERO)));
        let verified = match local {
            Ok(verified) => verified,
            // The token may be newer than this process's view.
            Err(ClaimsError::Refused(_) | ClaimsError::Forbidden(_)) if token::is_plausible(token) => {
                let read = self.view.read(|reader| self.verifier.verify(reader, token, now, Duration::ZERO)).await;
                read.map_err(|error| AuthError::Unavailable(error.to_string()))?.map_err(auth_error)?
            }
            Err(error) => return Err(auth_error(error)),
        };
        let verified = Arc::new(verified);
        if verified.is_small() {
            self.cache.put(digest, Arc::clone(&verified));
        }
        Ok(verified)
    }

    /// Completes when a commit after revision `seen` may have changed rights.
    pub async fn rights_changed(&self, seen: Revision) {
        self.view.changed(&[Epoch::TABLE, Authorization::TABLE], seen).await;
    }

    /// Catches up with revocations made elsewhere, even if the process was stalled or its watch is slow. If the store
    /// is unavailable, tokens are verified against the cached view, if the other processes confirm that it is the newest.
    async fn sync_view(&self, view: &CompleteView) {
        let now = self.world.now();
        let is_due = self.compared.lock().is_none_or(|compared| compared + SYNC_INTERVAL <= now);
        if is_due {
            let ((), stale) = view.read_or_peek(|_| ()).await;
            let newest = match self.peer_revisions.get().filter(|_| stale.is_some()) {
                Some(ask_peers) => ask_peers().await,
                None => Some(Revision::ZERO),
            };
            self.is_isolated.store(newest.is_none(), Ordering::Relaxed);
            if let Some(newest) = newest {
                let mut known = self.known_revision.lock();
                *known = newest.max(*known);
            }
            // While the store is unresponsive, avoid making every request wait for it.
            let compared = if stale.is_some() { self.world.now() } else { now };
            *self.compared.lock() = Some(compared);
            if stale.is_none() {
                self.check_clock().await;
            }
        }
    }

    /// As [`Identity::inspect`], but also accepts a token that expired within [`token::ALLOW_EXPIRED_SPAN`], for services that
    /// finish a request begun with it. Rights that its user has lost since are still lost.
    pub async fn inspect_expired(&self, token: &str) -> Result<Arc<VerifiedToken>, AuthError> {
        if !token::is_plausible(token) {
            return Err(AuthError::Invalid("it is not a token of this cloud"));
        }
        self.inspect_at(token, self.world.time().latest(), ALLOW_EXPIRED_SPAN).await
    }

    /// As [`Identity::inspect`], but regardless of this host's clock. A logout needs that: a token that only a wrong
    /// clock refuses would work again after the correction. The result must not authorize any other action.
    pub async fn inspect_for_logout(&self, token: &str) -> Result<Arc<VerifiedToken>, AuthError> {
        let signed = token::is_plausible(token).then(|| token::without_signature(token)).flatten();
        let unverified = signed.and_then(|signed| token::unsigned_claims(&signed));
        let (_, claims) = unverified.ok_or(AuthError::Invalid("it is not a token of this cloud"))?;
        self.inspect_at(token, claims.expires.before(Duration::from_micros(1)), Duration::ZERO).await
    }

    async fn inspect_at(&self, token: &str, now: Wall, grace: Duration) -> Result<Arc<VerifiedToken>, AuthError> {
        let verified = self.view.read(|reader| self.verifier.verify(reader, token, now, grace)).await;
        verified.map_err(|error| AuthError::Unavailable(error.to_string()))?.map(Arc::new).map_err(auth_error)
    }

    /// Resolves `claims` against the state: names and roles, or the reason why they do not hold.
    pub(crate) fn resolve_claims(
        &self,
        reader: &Reader<'_>,
        claims: Claims,
        now: Wall,
    ) -> Result<VerifiedToken, ClaimsError> {
        self.verifier.resolve_with(reader, claims, now, ExpiryCheck { settings: &self.settings, now })
    }
}

/// Verifies tokens against a given state. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Verifier {
    pub(crate) world: World,
    pub(crate) settings: Arc<Settings>,
    /// The key of the identity epoch.
    pub(crate) epoch: Key,
}

impl Verifier {
    /// Whether this state gives `verified` the same rights, as far as that is known without a new verification.
    pub(crate) fn is_current(&self, reader: &Reader<'_>, verified: &VerifiedToken, now: Wall) -> bool {
        let check = ExpiryCheck { settings: &self.settings, now };
        verified.epoch == self.epoch_in(reader)
            && verified.incarnation == reader.incarnation()
            && verified.leases.iter().all(|lease| lease.is_current(reader, check))
    }

    /// Verifies `token`, which may have expired within `grace`, as may its credential or trust.
    pub(crate) fn verify(
        &self,
        reader: &Reader<'_>,
        token: &str,
        now: Wall,
        grace: Duration,
    ) -> Result<VerifiedToken, ClaimsError> {
        let then = now.before(grace);
        let claims = signed_claims(reader, now, grace, |find| token::verify(token, then, find))?;
        if exceeds_lifetime(claims.expires, TOKEN_SPAN_MAX, now) {
            return Err(ClaimsError::Refused("its expiry is beyond the longest lifetime: a clock is or was wrong"));
        }
        if reader.entry(&RevokedToken::key_for(&claims.audit_id(), claims.expires)).is_some() {
            return Err(ClaimsError::Refused("it was revoked"));
        }
        // An authorization has no grace. A logout passes a time in the future, at which a shortened one has ended.
        let check = ExpiryCheck { settings: &self.settings, now: now.earlier(self.world.time().latest()) };
        self.resolve_with(reader, claims, then, check)
    }

    fn epoch_in(&self, reader: &Reader<'_>) -> Option<Revision> {
        reader.entry(&self.epoch).map(|entry| entry.modified)
    }

    fn resolve_with(
        &self,
        reader: &Reader<'_>,
        claims: Claims,
        now: Wall,
        check: ExpiryCheck<'_>,
    ) -> Result<VerifiedToken, ClaimsError> {
        let (user, user_domain) = usable_user(reader, &claims.user, claims.issued)?;
        let mut leases = Vec::from_iter(require_lease(reader, &user, check)?);
        let authorization = check_federation(reader, &claims)?;
        let credential = match &claims.credential {
            Some(id) => Some(live_credential(reader, id, &claims, now)?),
            None => None,
        };
        if let Some(id) = &claims.ec2_credential {
            check_ec2_credential(reader, id, &claims)?;
        }
        for id in &claims.devices {
            check_device(reader, id, &claims)?;
        }
        let (project, domain) = scope(reader, &claims.scope)?;
        let (user, user_domain, trust, mut roles) = match &claims.trust {
            None => (user, user_domain, None, own_roles(reader, &claims)?),
            Some(id) => {
                let delegation = trust::delegation(reader, id, &claims, now, check)?;
                leases = delegation.leases;
                (delegation.user, delegation.domain, Some(delegation.trust), delegation.roles)
            }
        };
        if !generation::is_current(reader, &claims)? {
            return Err(ClaimsError::Refused("its password or credential was changed, or its user was disabled since"));
        }
        if let Some(credential) = &credential {
            let allowed = rights::closure(reader, credential.roles.iter().cloned().collect())?;
            roles.retain(|id, _| allowed.contains(id));
        }
        if roles.is_empty() && claims.scope != TokenScope::Unscoped {
            return Err(ClaimsError::Refused("its user has no role in its scope"));
        }
        let roles: Vec<_> = roles.into_values().map(|role| (role.id, role.name)).collect();
        let mut names: Vec<_> = roles.iter().map(|(_, name)| name.clone()).collect();
        if domain.is_some() && names.iter().any(|name| name == ADMIN) && !administers_cloud(reader, &user.id)? {
            names.retain(|name| name != ADMIN && name != MANAGER);
            names.push(MANAGER.to_owned());
        }
        names.sort();
        let caller = Caller {
            operator: find_access(reader, &claims, &user)?,
            user_id: user.id,
            user_name: user.name,
            user_domain,
            project,
            domain,
            roles: names,
            issued: claims.signed(),
            expires: claims.expires,
            audit_ids: claims.audit_ids(),
            methods: claims.method_names(),
            application_credential: claims.credential.clone(),
            access_rules: credential
                .as_ref()
                .map(|credential| Arc::clone(&credential.access_rules))
                .unwrap_or_default(),
            trust: claims.trust.clone(),
        };
        let (caller, password_expires, epoch) = (Arc::new(caller), user.password_expires, self.epoch_in(reader));
        Ok(VerifiedToken {
            caller,
            roles,
            claims,
            credential,
            trust,
            password_expires,
            authorization,
            leases,
            epoch,
            incarnation: reader.incarnation(),
        })
    }
}

/// Looks up a public key by its id.
type FindKey<'a> = &'a mut dyn FnMut([u8; 4]) -> Option<[u8; 32]>;

/// Runs `verify` with a lookup of the unexpired public keys, and checks the claims against their key's recorded times.
pub(crate) fn signed_claims(
    reader: &Reader<'_>,
    now: Wall,
    grace: Duration,
    verify: impl FnOnce(FindKey<'_>) -> Result<Claims, &'static str>,
) -> Result<Claims, ClaimsError> {
    let mut found = Ok(None);
    let claims = verify(&mut |id| {
        found = reader.get::<TokenKey>(&hex::encode(id));
        let (key, _) = found.as_ref().ok()?.as_ref()?;
        (!keys::is_expired(key, now.before(grace))).then_some(key.public)
    });
    let found = found?;
    let claims = claims.map_err(ClaimsError::Refused)?;
    let (key, _) = found.ok_or(ClaimsError::Refused("its key is unknown"))?;
    key_clock::read(reader, key.id)?.check(&key, &claims, grace).map_err(ClaimsError::Refused)?;
    Ok(claims)
}

/// The user and its domain, if a token issued at `issued` is still valid for that user.
pub(crate) fn usable_user(
    reader: &Reader<'_>,
    id: &UserId,
    issued: Wall,
) -> Result<(User, (DomainId, String)), ClaimsError> {
    let user = reader.get::<User>(id)?.map(|(user, _)| user);
    let user = user.filter(|user| user.enabled && !user.deleting);
    let user = user.ok_or(ClaimsError::Refused("its user is deleted or disabled"))?;
    if issued.is_before(user.tokens_valid_from) {
        return Err(ClaimsError::Refused("its user's password was changed or its user's tokens were revoked since"));
    }
    // Without a synchronization, nothing would notice that the user has left.
    if user.source == Source::Directory && !has_directory(reader, &user.domain)? {
        return Err(ClaimsError::Refused("its user's directory was removed"));
    }
    let domain = enabled_domain(reader, &user.domain)?;
    Ok((user, domain))
}

/// Refuses a federated user whose authorization has ended. Other users need no lease.
pub(crate) fn require_lease(
    reader: &Reader<'_>,
    user: &User,
    check: ExpiryCheck<'_>,
) -> Result<Option<Lease>, ClaimsError> {
    if !user.is_federated() {
        return Ok(None);
    }
    let ended = ClaimsError::Refused("its user has to log in through the identity provider again");
    check.find_lease(reader, user)?.map(Some).ok_or(ended)
}

/// Checks the identity provider that the token was obtained with, and returns the authorization that it has given.
fn check_federation(reader: &Reader<'_>, claims: &Claims) -> Result<Option<Arc<Authorization>>, ClaimsError> {
    let Some(login) = &claims.federation else { return Ok(None) };
    find_provider(reader, login)?.ok_or(ClaimsError::Refused("its identity provider was deleted or disabled"))?;
    // A trust's token has the trustor's roles, and none from the trustee's groups.
    let found = reader.shared::<Authorization>(&claims.user)?.filter(|_| claims.trust.is_none());
    Ok(found.map(|(authorization, _)| authorization))
}

type ResolvedScope = (Option<ProjectScope>, Option<(DomainId, String)>);

fn scope(reader: &Reader<'_>, token_scope: &TokenScope) -> Result<ResolvedScope, ClaimsError> {
    match token_scope {
        TokenScope::Unscoped | TokenScope::System => Ok((None, None)),
        TokenScope::Domain(id) => Ok((None, Some(enabled_domain(reader, id)?))),
        TokenScope::Project(id) => {
            let project = reader.get::<Project>(id)?.map(|(project, _)| project);
            let project = project.filter(|project| project.enabled && !project.deleting);
            let project = project.ok_or(ClaimsError::Refused("its project is deleted or disabled"))?;
            let domain = enabled_domain(reader, &project.domain)?;
            Ok((Some(ProjectScope { id: project.id, name: project.name, domain }), None))
        }
    }
}

/// The user's own roles in the token's scope.
fn own_roles(reader: &Reader<'_>, claims: &Claims) -> Result<Roles, DecodeError> {
    let target = match &claims.scope {
        TokenScope::Unscoped => return Ok(Roles::new()),
        TokenScope::System => Target::System,
        TokenScope::Domain(id) => Target::Domain(id.clone()),
        TokenScope::Project(id) => Target::Project(id.clone()),
    };
    rights::roles_at(reader, &claims.user, &target)
}

fn enabled_domain(reader: &Reader<'_>, id: &DomainId) -> Result<(DomainId, String), ClaimsError> {
    let domain = reader.get::<Domain>(id)?.map(|(domain, _)| domain);
    let domain = domain.filter(|domain| domain.enabled && !domain.deleting);
    let domain = domain.ok_or(ClaimsError::Refused("a domain that it needs is deleted or disabled"))?;
    Ok((domain.id, domain.name))
}

fn live_credential(
    reader: &Reader<'_>,
    id: &str,
    claims: &Claims,
    now: Wall,
) -> Result<ApplicationCredential, ClaimsError> {
    let credential = reader.get::<ApplicationCredential>(id)?.map(|(credential, _)| credential);
    let credential = credential.filter(|credential| {
        credential.user == claims.user
            && credential.expires.is_none_or(|expires| now.is_before(expires))
            && claims.scope == TokenScope::Project(credential.project.clone())
    });
    // A credential is invalid without its ancestors, even if their deletion was interrupted.
    let exists = |id: &String| reader.entry(&ApplicationCredential::key_of(id)).is_some();
    let credential = credential.filter(|credential| credential.ancestors.iter().all(exists));
    credential.ok_or(ClaimsError::Refused("its application credential was deleted or has expired"))
}

/// Checks that the token's EC2 credential is unchanged.
fn check_ec2_credential(reader: &Reader<'_>, id: &str, claims: &Claims) -> Result<(), ClaimsError> {
    let credential = reader.get::<UserCredential>(id)?.map(|(credential, _)| credential);
    let is_valid = credential.is_some_and(|credential| {
        credential.is(EC2)
            && credential.user == claims.user
            && credential.parent == claims.credential
            && !claims.issued.is_before(credential.valid_from)
            && credential.project.map(TokenScope::Project).as_ref() == Some(&claims.scope)
    });
    if is_valid { Ok(()) } else { Err(ClaimsError::Refused("its EC2 credential was changed or removed")) }
}

/// Checks that the token's TOTP credential is unchanged.
fn check_device(reader: &Reader<'_>, id: &str, claims: &Claims) -> Result<(), ClaimsError> {
    let device = reader.get::<UserCredential>(id)?.map(|(device, _)| device);
    let is_valid = device.is_some_and(|device| {
        device.is(TOTP) && device.user == claims.user && !claims.issued.is_before(device.valid_from)
    });
    if is_valid { Ok(()) } else { Err(ClaimsError::Refused("its TOTP credential was changed or removed")) }
}

fn auth_error(error: ClaimsError) -> AuthError {
    match error {
        ClaimsError::Refused(why) | ClaimsError::Forbidden(why) => AuthError::Invalid(why),
        ClaimsError::Damaged(error) => AuthError::Unavailable(error.to_string()),
    }
}
