//! Federated users on several API hosts: the fixture, and the end of their access.

mod provisioning;

use serde_json::{Value, json};

use super::{DAY, HOUR, Host, YEAR, start, wait};
use crate::federation::{Assertion, Federation, FederationError, Refusal};
use crate::login::{LoginError, Proof, Ref, ScopeRequest};
use crate::mapping::SchemaVersion;
use crate::ops::assignments::AssignmentFilter;
use crate::ops::credentials::NewCredential;
use crate::ops::mappings::Mappings;
use crate::ops::providers::{ProviderPatch, Providers};
use crate::ops::trusts::NewTrust;
use crate::record::{
    Actor, Authorization, Group, IdentityProvider, Mapping, Membership, Project, Protocol, Target, User,
};
use crate::tests::named;
use crate::{keys, reference};

/// The lifetime of the provider's authorizations, in seconds. Tokens would last longer.
const LIFETIME: i64 = 600;

/// Groups by name, and a project for the claim `project`.
fn rules() -> Value {
    json!([
        {
            "remote": [{ "type": "sub" }, { "type": "name" }, { "type": "groups" }],
            "local": [{ "user": { "id": "{0}", "name": "{1}" } }, { "groups": "{2}", "domain": { "id": "default" } }],
        },
        {
            "remote": [{ "type": "project" }],
            "local": [{ "projects": [{ "name": "{0}", "roles": [{ "name": "member" }] }] }],
        },
    ])
}

fn person(name: &str, groups: &[&str]) -> Value {
    json!({ "sub": format!("id-{name}"), "name": name, "groups": groups })
}

/// The group `devs`, which is a member of the project `blue`.
struct Team {
    group: Group,
    project: Project,
}

/// All the ways in which Anna's roles can be used without her provider.
struct Delegations {
    credential: Proof,
    access_key: String,
    secret_key: String,
    trust: String,
}

impl Host {
    async fn add_provider(&self, id: &str, rules: &Value) {
        Mappings::new(&self.identity).create(&Mapping::new(id, rules, SchemaVersion::V1)).await.unwrap();
        let minutes = u32::try_from(LIFETIME / 60).ok();
        let patch = ProviderPatch { enabled: Some(true), authorization_ttl: Some(minutes), ..ProviderPatch::default() };
        let providers = Providers::new(&self.identity);
        providers.create(id, Some("default"), &patch).await.unwrap();
        let protocol = Protocol { mapping: id.to_owned(), remote_id_attribute: None };
        providers.create_protocol(id, "openid", &protocol).await.unwrap();
    }

    async fn set_up_team(&self) -> Team {
        self.add_provider("corp", &rules()).await;
        let group = self.group("devs", &[]).await;
        let project = self.project("blue").await;
        self.assign(Actor::Group(group.id.clone()), "member", Target::Project(project.id.clone())).await;
        Team { group, project }
    }

    async fn set_provider_enabled(&self, enabled: bool) {
        let patch = ProviderPatch { enabled: Some(enabled), ..ProviderPatch::default() };
        Providers::new(&self.identity).update("corp", &patch).await.unwrap();
    }

    async fn set_lifetime(&self, minutes: Option<u32>) {
        let patch = ProviderPatch { authorization_ttl: Some(minutes), ..ProviderPatch::default() };
        Providers::new(&self.identity).update("corp", &patch).await.unwrap();
    }

    async fn present(&self, provider: &str, claims: &Value) -> Result<String, FederationError> {
        let provider: IdentityProvider = self.identity.get("provider", provider).await.unwrap();
        let assertion = Assertion {
            provider: &provider,
            protocol: "openid",
            claims: claims.as_object().unwrap(),
            is_partial: false,
        };
        Ok(Federation::new(&self.identity).login(assertion).await?.0)
    }

    async fn rescope(&self, token: &str, project: &str) -> Result<String, LoginError> {
        Ok(self.identity.login(&[Proof::Token(token.to_owned())], &ScopeRequest::Project(named(project))).await?.0)
    }

    /// Anna's token for `blue`.
    async fn log_anna_in(&self) -> String {
        let token = self.present("corp", &person("anna", &["devs"])).await.unwrap();
        self.rescope(&token, "blue").await.unwrap()
    }

    async fn find_owner(&self, token: &str) -> User {
        let caller = self.identity.authenticate(token).await.unwrap();
        self.identity.get("user", caller.user_id.as_str()).await.unwrap()
    }

    async fn delegate(&self, user: &User, project: &Project) -> Delegations {
        let new = NewCredential {
            user: user.id.clone(),
            project: project.id.clone(),
            name: "ci".to_owned(),
            description: String::new(),
            secret: None,
            roles: None,
            expires: None,
            unrestricted: false,
            access_rules: Vec::new(),
            caller_roles: vec!["member".to_owned()],
            parent: None,
        };
        let (credential, secret) = self.identity.create_credential(new).await.unwrap();
        let (_, access_key, secret_key) = self.ec2(user, project, None).await;
        let new = NewTrust {
            trustor: user.id.clone(),
            trustee: self.user("bob").await.id,
            project: project.id.clone(),
            roles: vec!["member".to_owned()],
            impersonation: false,
            expires: None,
            remaining_uses: None,
            redelegates: false,
            redelegation_count: None,
            from: None,
        };
        let trust = self.identity.create_trust(&new).await.unwrap().id;
        Delegations {
            credential: Proof::ApplicationCredential(Ref::Id(credential.id), secret),
            access_key,
            secret_key,
            trust,
        }
    }

    /// The tokens of those delegations that work.
    async fn use_all(&self, delegations: &Delegations) -> Vec<String> {
        let proofs = [delegations.credential.clone()];
        let outcomes = [
            self.identity.login(&proofs, &ScopeRequest::Default).await.map(|(token, _)| token),
            self.signed(&delegations.access_key, &delegations.secret_key).await.map(|(token, _)| token),
            self.login("bob", "Secret-1", ScopeRequest::Trust(delegations.trust.clone())).await,
        ];
        outcomes.into_iter().flatten().collect()
    }

    /// How many of the tokens are valid, after this host has seen the changes of others. It caches them.
    async fn count_valid(&self, tokens: &[String]) -> usize {
        wait(1).await;
        let mut count = 0;
        for token in tokens {
            count += usize::from(self.roles(token).await.is_ok());
        }
        count
    }
}

/// Anna has logged in on one host and delegated her roles. The other host has cached a token of each kind.
struct Scene {
    host: Host,
    other: Host,
    team: Team,
    anna: User,
    delegations: Delegations,
    tokens: Vec<String>,
}

async fn set_scene() -> Scene {
    let [host, other] = start(&[("identity.authorization_minutes", "2")]).await;
    let team = host.set_up_team().await;
    let token = host.log_anna_in().await;
    let anna = host.find_owner(&token).await;
    let delegations = host.delegate(&anna, &team.project).await;
    let mut tokens = vec![token];
    tokens.extend(host.use_all(&delegations).await);
    assert_eq!(other.count_valid(&tokens).await, 4);
    Scene { host, other, team, anna, delegations, tokens }
}

#[test]
fn expiry_ends_all_access_without_a_write() {
    world_sim::run(async {
        let Scene { host, other, team, anna, delegations, mut tokens } = set_scene().await;
        let actor = Actor::User(anna.id.clone());
        host.assign(actor.clone(), "member", Target::Project(team.project.id.clone())).await;
        let expires = host.identity.groups_of(anna.id.as_str()).await.unwrap()[0].expires;
        wait(LIFETIME - 30).await;
        tokens.push(host.rescope(&tokens[0], "blue").await.unwrap());
        tokens.extend(host.use_all(&delegations).await);
        for token in &tokens {
            assert_eq!(Some(host.identity.authenticate(token).await.unwrap().expires), expires);
        }
        assert_eq!(other.count_valid(&tokens).await, 8);
        let revision = host.identity.view.revision();
        wait(30).await;
        assert_eq!(other.count_valid(&tokens).await, 0);
        assert_eq!(host.use_all(&delegations).await.len(), 0);
        assert!(host.identity.inspect_expired(&tokens[0]).await.is_err());
        let stream = reference::to(&tokens[0]).unwrap();
        assert!(
            host.identity
                .view
                .try_complete()
                .unwrap()
                .peek(|reader| reference::resolve(&host.identity, reader, &stream))
                .is_err()
        );
        assert_eq!(host.identity.groups_of(anna.id.as_str()).await.unwrap(), []);
        assert_eq!(host.identity.members(team.group.id.as_str()).await.unwrap(), []);
        let filter = AssignmentFilter { actor: Some(actor), ..AssignmentFilter::default() };
        assert_eq!(host.identity.effective_assignments(&filter).await.unwrap(), []);
        assert_eq!(host.identity.view.revision(), revision);

        host.log_anna_in().await;
        assert_eq!(other.use_all(&delegations).await.len(), 3);
        assert_eq!(other.count_valid(&tokens).await, 0);
    });
}

#[test]
fn login_renews_credentials_but_no_token() {
    world_sim::run(async {
        let Scene { host, other, delegations, mut tokens, .. } = set_scene().await;
        wait(LIFETIME / 2).await;
        host.log_anna_in().await;
        tokens.push(host.rescope(&tokens[0], "blue").await.unwrap());
        assert_eq!(other.count_valid(&tokens).await, 5);
        wait(LIFETIME / 2).await;
        assert_eq!(other.count_valid(&tokens).await, 0);
        assert_eq!(host.use_all(&delegations).await.len(), 3);
    });
}

#[test]
fn shorter_lifetime_ends_cached_tokens() {
    for default in [None, Some(0)] {
        world_sim::run(async move {
            let Scene { host, other, tokens, .. } = set_scene().await;
            host.set_lifetime(default).await;
            host.log_out(&tokens[1]).await;
            assert_eq!(other.count_valid(&tokens).await, 3);
            wait(120).await;
            assert_eq!(other.count_valid(&tokens).await, 0);
            host.log_anna_in().await;
            assert_eq!(other.count_valid(&tokens).await, 0);
        });
    }
}

#[test]
fn login_without_the_group_ends_its_roles_at_once() {
    // Without the claim, no rule matches.
    for claims in [person("anna", &["others"]), json!({ "sub": "id-anna" })] {
        world_sim::run(async move {
            let Scene { host, other, delegations, tokens, .. } = set_scene().await;
            assert_eq!(host.present("corp", &claims).await.is_ok(), claims.get("groups").is_some());
            assert_eq!(other.count_valid(&tokens).await, 0);
            assert_eq!(other.use_all(&delegations).await.len(), 0);
        });
    }
}

#[test]
fn disabled_or_deleted_provider_ends_access_for_good() {
    world_sim::run(async {
        let Scene { host, other, delegations, mut tokens, .. } = set_scene().await;
        host.set_provider_enabled(false).await;
        assert_eq!(other.count_valid(&tokens).await, 0);
        assert_eq!(host.present("corp", &person("anna", &["devs"])).await, Err(Refusal::Provider.into()));
        host.set_provider_enabled(true).await;
        assert_eq!(other.use_all(&delegations).await.len(), 0);
        host.log_anna_in().await;
        tokens.extend(host.use_all(&delegations).await);
        assert_eq!(other.count_valid(&tokens).await, 3);

        Providers::new(&host.identity).delete("corp").await.unwrap();
        assert_eq!(other.count_valid(&tokens).await, 0);
        assert_eq!(host.count::<User>().await, 2, "admin and bob");
        assert_eq!(host.count::<Authorization>().await + host.count::<Membership>().await, 0);
    });
}

#[test]
fn late_removal_spares_the_users_of_a_new_provider() {
    world_sim::run(async {
        let Scene { host, other, tokens, .. } = set_scene().await;
        crate::ops::federated_ids::remove_users(&host.identity, "corp").await.unwrap();
        assert_eq!(other.count_valid(&tokens).await, tokens.len());
    });
}

#[test]
fn clock_that_is_set_back_revives_no_credential() {
    for has_lost_key in [false, true] {
        world_sim::run(async move {
            let Scene { host, delegations, .. } = set_scene().await;
            if has_lost_key {
                keys::rotate(&host.identity.world, &host.identity.view, true).await.unwrap();
                assert_eq!(host.use_all(&delegations).await.len(), 3);
            }
            wait(HOUR).await;
            host.jump(-HOUR);
            assert_eq!(host.use_all(&delegations).await.len(), 0);
            host.jump_confirmed(-HOUR);
            assert_eq!(host.use_all(&delegations).await.len(), 0);
            host.log_anna_in().await;
            assert_eq!(host.use_all(&delegations).await.len(), 3);
        });
    }
}

#[test]
fn clock_that_is_ahead_prolongs_nothing() {
    world_sim::run(async {
        let Scene { host, other, delegations, .. } = set_scene().await;
        host.jump(YEAR);
        assert_eq!(host.use_all(&delegations).await.len(), 0);
        host.jump(0);
        assert_eq!(host.use_all(&delegations).await.len(), 3);
        host.jump(DAY);
        host.log_anna_in().await;
        assert_eq!(other.use_all(&delegations).await.len(), 0);
        host.jump(0);
        assert_eq!(host.use_all(&delegations).await.len(), 0);
        wait(DAY).await;
        assert_eq!(host.use_all(&delegations).await.len(), 0, "the wrong date has arrived");
        host.log_anna_in().await;
        assert_eq!(other.use_all(&delegations).await.len(), 3);
    });
}
