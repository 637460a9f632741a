//! The changes, and the access that each must leave. Anna and Bob begin in the old groups, as read-only operators.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use anyhow::ensure;
use auth::{AuthError, DomainId, GroupId, OperatorAccess, UserId};
use identity::directory::plan::{Planner, RetainedEntries};
use identity::directory::{DirectoryGroup, DirectoryUser, LdapOptions, Mirror, Snapshot};
use identity::federation::{Assertion, Federation, FederationError, Refusal};
use identity::login::{DirectoryLogin, DirectoryPassword, LoginError, Proof, Ref, ScopeRequest};
use identity::mapping::SchemaVersion;
use identity::operators::Operators;
use identity::ops::mappings::Mappings;
use identity::ops::providers::{ProviderPatch, Providers};
use identity::record::{
    Actor, Authorization, DirectoryState, Group, IdentityProvider, Mapping, Membership, OperatorRole, Protocol,
};
use identity::{BootstrapParams, Identity, Passwords, external};
use parking_lot::Mutex;
use serde_json::{Value, json};
use store::{Store, View};
use world::{BoxFuture, World};

const DOMAIN: &str = "default";
const PROVIDER: &str = "corp";
const PROTOCOL: &str = "openid";
const ANNA: &str = "anna";
const BOB: &str = "bob";
const PEOPLE: &[&str] = &[ANNA, BOB];
const OPERATOR_GROUP: u32 = 0;
const OLD_GROUPS: Range<u32> = 0..2;
/// More than one transaction of a login adds.
const NEW_GROUPS: Range<u32> = 2..28;
const GROUPS_AFTER_RETURN: Range<u32> = 1..2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Right {
    Group(u32),
    Operator(OperatorAccess),
}

/// The rights of each person who has a valid token.
pub(super) type Access = BTreeMap<String, BTreeSet<Right>>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Case {
    /// Anna logs in with the new groups, and Bob's login matches no rule.
    Login,
    /// Anna has moved to the new groups, and Bob has left.
    DirectoryPass,
    ProviderRemoval,
    /// Anna becomes a full operator, and the group loses its role.
    RoleChange,
}

impl Case {
    pub(super) fn expect_access(self) -> Access {
        match self {
            Case::Login | Case::DirectoryPass => build_access(&[ANNA], NEW_GROUPS, None),
            Case::ProviderRemoval => Access::new(),
            Case::RoleChange => {
                let mut access = build_access(&[ANNA], OLD_GROUPS, Some(OperatorAccess::Full));
                access.extend(build_access(&[BOB], OLD_GROUPS, None));
                access
            }
        }
    }
}

fn build_access(people: &[&str], groups: Range<u32>, role: Option<OperatorAccess>) -> Access {
    let rights: BTreeSet<Right> = groups.map(Right::Group).chain(role.map(Right::Operator)).collect();
    people.iter().map(|person| ((*person).to_owned(), rights.clone())).collect()
}

fn domain() -> DomainId {
    DOMAIN.parse().unwrap()
}

fn user_id(person: &str) -> UserId {
    external::user_id(&domain(), person)
}

fn group_id(number: u32) -> GroupId {
    external::group_id(&domain(), &number.to_string())
}

fn build_claims(person: &str, groups: Range<u32>) -> Value {
    let groups: Vec<String> = groups.map(|number| number.to_string()).collect();
    json!({ "sub": person, "groups": groups })
}

fn build_snapshot(people: &[&str], groups: Range<u32>) -> Snapshot {
    let mut snapshot = Snapshot::default();
    for person in people {
        let user = DirectoryUser {
            id: user_id(person),
            name: (*person).to_owned(),
            email: String::new(),
            description: String::new(),
            enabled: Some(true),
        };
        snapshot.users.insert(user.id.clone(), user);
    }
    for number in groups {
        let group = DirectoryGroup {
            id: group_id(number),
            name: number.to_string(),
            description: String::new(),
            members: snapshot.users.keys().cloned().collect(),
            has_other_members: false,
        };
        snapshot.groups.insert(group.id.clone(), group);
    }
    snapshot
}

/// Accepts every password.
struct FakeDirectory;

impl DirectoryLogin for FakeDirectory {
    fn authenticate<'a>(
        &'a self,
        _: &'a Identity,
        request: DirectoryPassword<'a>,
    ) -> BoxFuture<'a, Result<UserId, LoginError>> {
        Box::pin(std::future::ready(Ok(user_id(request.name))))
    }
}

/// The requests to one API process.
pub(super) struct Client {
    identity: Arc<Identity>,
    pub(super) case: Case,
    /// All tokens that were issued.
    pub(super) tokens: Arc<Mutex<Vec<String>>>,
}

impl Client {
    pub(super) async fn start(world: &World, store: Arc<dyn Store>, case: Case) -> Client {
        let view = View::open(world, store, identity::indexes()).await.unwrap();
        view.complete().await;
        let identity = Identity::new(world, view, Passwords::simulated());
        identity.set_directory_login(Arc::new(FakeDirectory));
        Client { identity, case, tokens: Arc::default() }
    }

    pub(super) async fn prepare(&self) -> anyhow::Result<()> {
        let params = BootstrapParams { admin_password: "Simulated-1".to_owned(), region: identity::REGION.to_owned() };
        self.identity.bootstrap(&params).await?;
        if self.case == Case::DirectoryPass {
            self.identity.set_domain_config(DOMAIN, &LdapOptions::default().to_options()).await?;
        } else {
            let rules = json!([{
                "remote": [{ "type": "sub" }, { "type": "groups" }],
                "local": [{ "user": { "id": "{0}", "name": "{0}" } }, { "groups": "{1}", "domain": { "id": DOMAIN } }],
            }]);
            Mappings::new(&self.identity).create(&Mapping::new(PROVIDER, &rules, SchemaVersion::V1)).await?;
            let count = if self.case == Case::Login { NEW_GROUPS.end } else { OLD_GROUPS.end };
            for number in 0..count {
                self.identity.create_group(Group::minimal(group_id(number), domain(), number.to_string())).await?;
            }
        }
        Box::pin(self.admit_all(OLD_GROUPS)).await?;
        self.assign(Actor::Group(group_id(OPERATOR_GROUP)), OperatorAccess::ReadOnly).await?;
        self.require(&build_access(PEOPLE, OLD_GROUPS, Some(OperatorAccess::ReadOnly))).await
    }

    pub(super) async fn change(&self) -> anyhow::Result<()> {
        match self.case {
            Case::Login => {
                self.present(build_claims(ANNA, NEW_GROUPS)).await?;
                let outcome = self.present(json!({ "sub": BOB })).await;
                ensure!(matches!(outcome, Err(FederationError::Refused(Refusal::Mapping(_)))), "{outcome:?}");
            }
            Case::DirectoryPass => self.synchronize(build_snapshot(&[ANNA], NEW_GROUPS)).await?,
            Case::ProviderRemoval => self.end_access().await?,
            Case::RoleChange => {
                self.assign(Actor::User(user_id(ANNA)), OperatorAccess::Full).await?;
                Operators::new(&self.identity).remove(&Actor::Group(group_id(OPERATOR_GROUP))).await?;
            }
        }
        Ok(())
    }

    /// Empties the directory, or removes the provider.
    pub(super) async fn end_access(&self) -> anyhow::Result<()> {
        if self.case == Case::DirectoryPass {
            return self.synchronize(Snapshot::default()).await;
        }
        match Providers::new(&self.identity).delete(PROVIDER).await {
            Ok(()) | Err(identity::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Admits both people again, under the same ids. No earlier group, role or token may return with them.
    pub(super) async fn check_return(&self) -> anyhow::Result<()> {
        ensure!(self.identity.all::<Membership>().await?.is_empty(), "a membership remains");
        ensure!(self.identity.all::<Authorization>().await?.is_empty(), "an authorization remains");
        let earlier = std::mem::take(&mut *self.tokens.lock());
        Box::pin(self.admit_all(GROUPS_AFTER_RETURN)).await?;
        self.require(&build_access(PEOPLE, GROUPS_AFTER_RETURN, None)).await?;
        *self.tokens.lock() = earlier;
        self.require(&Access::new()).await
    }

    pub(super) async fn observe(&self) -> anyhow::Result<Access> {
        // Verification may lag by half a second, unless a query has updated the view.
        self.identity.query(|_| Ok(())).await?;
        let tokens = self.tokens.lock().clone();
        let mut access = Access::new();
        for token in tokens {
            let caller = match self.identity.authenticate(&token).await {
                Err(AuthError::Invalid(_)) => continue,
                outcome => outcome?,
            };
            let groups = self.identity.groups_of(caller.user_id.as_str()).await?;
            let rights = access.entry(caller.user_name.clone()).or_default();
            rights.extend(groups.iter().map(|it| Right::Group(it.group.name.parse().unwrap())));
            rights.extend(caller.operator.map(Right::Operator));
        }
        Ok(access)
    }

    pub(super) async fn require(&self, expected: &Access) -> anyhow::Result<()> {
        let access = self.observe().await?;
        ensure!(access == *expected, "the access is {access:?}, not {expected:?}");
        Ok(())
    }

    /// Fills the directory or adds the provider, and logs both people in.
    async fn admit_all(&self, groups: Range<u32>) -> anyhow::Result<()> {
        if self.case == Case::DirectoryPass {
            self.synchronize(build_snapshot(PEOPLE, groups)).await?;
            for person in PEOPLE {
                let proof = Proof::Password(Ref::Id(user_id(person).to_string()), "any".to_owned());
                let (token, _) = self.identity.login(&[proof], &ScopeRequest::Unscoped).await?;
                self.tokens.lock().push(token);
            }
            return Ok(());
        }
        let providers = Providers::new(&self.identity);
        let patch = ProviderPatch { enabled: Some(true), ..ProviderPatch::default() };
        providers.create(PROVIDER, Some(DOMAIN), &patch).await?;
        let protocol = Protocol { mapping: PROVIDER.to_owned(), remote_id_attribute: None };
        providers.create_protocol(PROVIDER, PROTOCOL, &protocol).await?;
        for person in PEOPLE {
            self.present(build_claims(person, groups.clone())).await?;
        }
        Ok(())
    }

    async fn present(&self, claims: Value) -> Result<(), FederationError> {
        let provider: IdentityProvider = self.identity.get("provider", PROVIDER).await?;
        let assertion = Assertion {
            provider: &provider,
            protocol: PROTOCOL,
            claims: claims.as_object().unwrap(),
            is_partial: false,
        };
        let (token, _) = Federation::new(&self.identity).login(assertion).await?;
        self.tokens.lock().push(token);
        Ok(())
    }

    async fn synchronize(&self, snapshot: Snapshot) -> anyhow::Result<()> {
        let domain = domain();
        let mut mirror = Mirror::open(&self.identity, &domain).await?;
        let baseline = mirror.read_baseline()?;
        let retained = RetainedEntries::default();
        let changes =
            Planner { domain: &domain, baseline: &baseline, snapshot: &snapshot, retained: Some(&retained) }.plan();
        let pass = u64::from_be_bytes(self.identity.world().random::<8>());
        let state = DirectoryState { domain, pass, server: None, modified: 0 };
        Ok(mirror.apply(&changes, Some(&state)).await?)
    }

    async fn assign(&self, holder: Actor, access: OperatorAccess) -> anyhow::Result<()> {
        let role = OperatorRole { holder, access, providers: BTreeSet::from([PROVIDER.to_owned()]) };
        Ok(Operators::new(&self.identity).add(&role).await?)
    }
}
