//! The users, memberships and projects that federated logins store.

use std::sync::Arc;

use serde_json::{Value, json};
use store::Record;

use super::{HOUR, Host, YEAR, person, rules, start, wait};
use crate::federation::{Federation, Refusal};
use crate::login::{LoginError, Proof};
use crate::mapping::{Claims, Rules, SchemaVersion};
use crate::ops::users::{NewUser, UserPatch};
use crate::record::{Actor, Epoch, FederatedId, IdentityProvider, Membership, Project, Target, User};
use crate::tests::named;
use crate::{Error, external};

fn federated_id(provider: &str, unique_id: &str) -> FederatedId {
    FederatedId { provider: provider.into(), protocol: "openid".into(), unique_id: unique_id.into() }
}

fn with_project(project: &str, groups: &[&str]) -> Value {
    let mut claims = person("anna", groups);
    claims["project"] = json!(project);
    claims
}

impl Host {
    fn read_epoch(&self) -> Option<store::Revision> {
        self.identity
            .view
            .try_complete()
            .unwrap()
            .peek(|reader| reader.entry(&Epoch::key_of_rights()).map(|entry| entry.modified))
    }

    async fn provision(&self, claims: &Value) -> User {
        self.find_owner(&self.present("corp", claims).await.unwrap()).await
    }

    /// Creates 300 groups, and returns Anna's claims with them.
    async fn create_groups(&self, prefix: &str) -> Value {
        let names: Vec<String> = (0..300).map(|number| format!("{prefix}{number}")).collect();
        for name in &names {
            self.group(name, &[]).await;
        }
        person("anna", &names.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// The numbers of the user's groups whose names begin with `a` and `b`.
    async fn count_groups(&self, user: &User) -> [usize; 2] {
        let groups = self.identity.groups_of(user.id.as_str()).await.unwrap();
        ['a', 'b'].map(|prefix| groups.iter().filter(|it| it.group.name.starts_with(prefix)).count())
    }
}

#[test]
fn names_never_identify_a_user() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.set_up_team().await;
        let local = host.user("anna").await;
        let anna = host.provision(&person("anna", &["devs"])).await;
        assert_eq!(anna.id, external::user_id(&local.domain, "id-anna"));
        assert_eq!(anna.name, format!("anna-{:.8}", anna.id.as_str()));
        assert_eq!(host.find_owner(&host.log_in().await.unwrap()).await, local);

        let token = host.log_anna_in().await;
        assert_eq!(host.identity.authenticate(&token).await.unwrap().user_name, anna.name);
        let renamed = host.provision(&json!({ "sub": "id-anna", "name": "ann\u{1b}e", "groups": ["devs"] })).await;
        assert_eq!(renamed.id, anna.id);
        assert_eq!(host.identity.authenticate(&token).await.unwrap().user_name, "ann\u{fffd}e");

        host.add_provider("partner", &rules()).await;
        let outcome = host.present("partner", &person("anna", &["devs"])).await;
        assert_eq!(outcome, Err(Refusal::IdTaken("id-anna".into()).into()));
    });
}

#[test]
fn federated_user_gets_no_local_login() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.set_up_team().await;
        let anna = host.provision(&person("anna", &["devs"])).await;
        let password = UserPatch { password: Some("Secret-1".into()), ..UserPatch::default() };
        assert!(matches!(host.identity.update_user(anna.id.as_str(), &password).await, Err(Error::Refused(_))));
        let unlink = UserPatch { federated: Some(Vec::new()), ..UserPatch::default() };
        assert!(matches!(host.identity.update_user(anna.id.as_str(), &unlink).await, Err(Error::Invalid(_))));
        let link = UserPatch { federated: Some(vec![federated_id("corp", "id-carol")]), ..UserPatch::default() };
        let bob = host.user("bob").await;
        assert!(matches!(host.identity.update_user(bob.id.as_str(), &link).await, Err(Error::Refused(_))));
        host.device(&anna).await;
        host.rules(&anna, &[&["totp"]]).await;
        let outcome = host.prove(&[Proof::Passcode(named("anna"), host.passcode())]).await;
        assert_eq!(outcome, Err(LoginError::Refused("a passcode alone does not authenticate an external user")));
    });
}

#[test]
fn precreated_user_has_one_live_id_at_a_time() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.set_up_team().await;
        host.add_provider("partner", &rules()).await;
        let federated = vec![federated_id("corp", "id-a%40b"), federated_id("partner", "id-a@b")];
        let new = NewUser { name: "anna".into(), enabled: true, federated, ..NewUser::default() };
        let anna = host.identity.create_user(&"default".parse().unwrap(), new.clone()).await.unwrap();
        let twin = host.identity.create_user(&anna.domain, NewUser { name: "twin".into(), ..new }).await;
        assert!(matches!(twin, Err(Error::Duplicate { .. })), "{twin:?}");
        let first = host.present("partner", &person("a@b", &["others"])).await.unwrap();
        assert_eq!(host.find_owner(&first).await.name, "anna");
        assert_eq!(host.provision(&person("a@b", &["devs"])).await.id, anna.id);
        host.assert_rejected(&first, "it would gain the groups of the other id").await;
        assert_ne!(host.provision(&person("a%40b", &["devs"])).await.id, anna.id);
    });
}

#[test]
fn local_user_retains_its_own_roles_and_rules() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        let (anna, _, _, by_password) = host.member("reader").await;
        let group = host.group("devs", &[]).await;
        let user = json!({ "name": "{0}", "type": "local", "domain": { "name": "Default" } });
        let local = json!([{ "user": user }, { "group": { "id": group.id.as_str() } }]);
        host.add_provider("corp", &json!([{ "remote": [{ "type": "name" }], "local": local }])).await;
        let token = host.log_anna_in().await;
        assert_eq!(host.identity.authenticate(&token).await.unwrap().methods, ["token", "openid"]);
        assert_eq!(host.count::<Membership>().await, 0);
        let missing = Refusal::Missing { kind: "local user", name: "bob".into() };
        assert_eq!(host.present("corp", &person("bob", &[])).await, Err(missing.into()));
        host.rules(&anna, &[&["password", "totp"]]).await;
        assert!(host.present("corp", &person("anna", &[])).await.is_err());
        host.rules(&anna, &[&["password", "totp"], &["openid"]]).await;
        host.log_anna_in().await;
        host.set_provider_enabled(false).await;
        host.assert_rejected(&token, "its provider is disabled").await;
        assert_eq!(host.roles(&by_password).await.unwrap(), "reader");
    });
}

#[test]
fn logins_remove_only_mapped_rights_as_previewed() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        let team = host.set_up_team().await;
        let anna = host.provision(&with_project("red", &["devs"])).await;
        let red = external::project_id(&anna.domain, "red");
        host.assign(Actor::User(anna.id.clone()), "member", Target::Project(red)).await;
        host.identity.add_member(team.group.id.as_str(), anna.id.as_str()).await.unwrap();
        host.provision(&with_project("green", &["devs"])).await;

        let claims = with_project("white", &["unknown"]);
        let rules = Rules::parse(&rules(), SchemaVersion::V1).unwrap();
        let mapped = rules.evaluate(&Claims::new(claims.as_object().unwrap())).result.unwrap();
        let provider: IdentityProvider = host.identity.get("provider", "corp").await.unwrap();
        let revision = host.identity.view.revision();
        let preview = Federation::new(&host.identity).preview(&provider, &mapped).await.unwrap();
        assert_eq!(host.identity.view.revision(), revision);
        assert_eq!([preview.new_projects, preview.unknown_groups], [["white"], ["unknown"]]);

        let token = host.present("corp", &claims).await.unwrap();
        for project in ["blue", "red", "green", "white"] {
            let is_previewed =
                preview.roles.iter().any(|role| role.target_name == format!("project Default/{project}"));
            assert_eq!(
                [host.rescope(&token, project).await.is_ok(), is_previewed],
                [project != "green"; 2],
                "{project}"
            );
        }
        assert_eq!(host.count::<Project>().await, 5);
    });
}

#[test]
fn interrupted_logins_never_mix_two_sets_of_groups() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.set_up_team().await;
        let old = host.create_groups("a").await;
        let new = host.create_groups("b").await;
        let anna = host.provision(&old).await;
        assert_eq!(host.count_groups(&anna).await, [300, 0]);
        let mut crashes = 0;
        while host.count_groups(&anna).await != [0, 300] {
            // Dropping the login after its first commit stands for a crash.
            let seen = host.identity.view.revision();
            tokio::select! {
                biased;
                _ = host.identity.view.changed(&[Membership::TABLE], seen) => crashes += 1,
                outcome = host.present("corp", &new) => drop(outcome.unwrap()),
            }
            assert!(host.count_groups(&anna).await.contains(&0));
        }
        assert!(crashes >= 10, "{crashes}");
        host.log_anna_in().await;
        assert_eq!(host.count::<Membership>().await, 1);
    });
}

#[test]
fn concurrent_first_logins_end_with_one_set_of_groups() {
    world_sim::run(async {
        let [one, two, three] = start(&[]).await;
        one.set_up_team().await;
        let first = one.create_groups("a").await;
        let second = one.create_groups("b").await;
        let outcomes =
            tokio::join!(one.present("corp", &first), two.present("corp", &first), three.present("corp", &second));
        let tokens = <[_; 3]>::from(outcomes).map(Result::unwrap);
        assert_eq!(one.count_valid(&tokens).await, 3);
        let counts = one.count_groups(&one.find_owner(&tokens[0]).await).await;
        assert!(counts == [300, 0] || counts == [0, 300], "{counts:?}");
    });
}

#[test]
fn login_finishes_an_interrupted_deletion() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.set_up_team().await;
        let token = host.log_anna_in().await;
        let anna = host.find_owner(&token).await;
        host.identity.begin_deletion::<User>(anna.id.as_str(), |_, _| Ok(())).await.unwrap();
        wait(1).await;
        assert_eq!(host.find_owner(&host.log_anna_in().await).await.id, anna.id);
        host.assert_rejected(&token, "its user was deleted").await;
    });
}

#[test]
fn repeated_logins_write_nothing_and_spare_the_cache() {
    world_sim::run(async {
        let [host] = start(&[]).await;
        host.set_up_team().await;
        let token = host.log_anna_in().await;
        let cached = host.identity.inspect(&token).await.unwrap();
        let revision = host.identity.view.revision();
        for _ in 0..50 {
            host.log_anna_in().await;
        }
        assert_eq!(host.identity.view.revision(), revision);
        host.provision(&person("job", &["devs"])).await;
        host.provision(&person("job", &["others"])).await;
        assert!(Arc::ptr_eq(&cached, &host.identity.inspect(&token).await.unwrap()));
    });
}

#[test]
fn new_users_replace_idle_ones() {
    world_sim::run(async {
        let [host] = start(&[("identity.federated_users_max", "8")]).await;
        let team = host.set_up_team().await;
        let anna = host.provision(&person("anna", &["devs"])).await;
        host.ec2(&anna, &team.project, None).await;
        let banned = host.provision(&person("banned", &["devs"])).await;
        let disable = UserPatch { enabled: Some(false), ..UserPatch::default() };
        host.identity.update_user(banned.id.as_str(), &disable).await.unwrap();
        let epoch = host.read_epoch();
        for number in 0..30 {
            if number % 6 == 0 {
                wait(2 * HOUR).await;
            }
            host.provision(&person(&format!("job{number}"), &["devs"])).await;
        }
        assert_eq!(host.read_epoch(), epoch);
        // No user is idle now, whatever an unconfirmed clock shows.
        host.jump(YEAR);
        let outcome = host.present("corp", &person("late", &["devs"])).await;
        assert_eq!(outcome, Err(Refusal::Limit("users of this identity provider").into()));
        assert_eq!(host.count::<Membership>().await, 8);
        for user in [anna, banned] {
            host.identity.get::<User>("user", user.id.as_str()).await.unwrap();
        }
    });
}
