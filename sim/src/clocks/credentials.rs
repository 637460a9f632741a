//! A client that ends tokens in each way, and tries them again at every API process.

use std::sync::Arc;

use anyhow::{Context, ensure};
use identity::Identity;
use identity::login::{Proof, ScopeRequest};
use identity::ops::users::{NewUser, UserPatch};
use identity::record::User;

const PASSWORD: &str = "Simulated-1";

pub(super) struct Credentials {
    /// The tokens of this user end by logouts and by age. A password change would hide the return of one.
    logs_out: User,
    changes_password: User,
    /// Tokens, each with the cause of its end.
    dead: Vec<(String, &'static str)>,
    /// Tokens that only their age ends.
    ageing: Vec<String>,
}

async fn log_in(identity: &Identity, user: &User) -> anyhow::Result<String> {
    let proof = Proof::Password(identity::login::Ref::Id(user.id.to_string()), PASSWORD.to_owned());
    Ok(identity.login(&[proof], &ScopeRequest::Unscoped).await.context("a login fails")?.0)
}

impl Credentials {
    pub(super) async fn create(identity: &Identity) -> anyhow::Result<Credentials> {
        identity
            .bootstrap(&identity::BootstrapParams {
                admin_password: PASSWORD.to_owned(),
                region: identity::REGION.to_owned(),
            })
            .await?;
        let new = |name: &str| NewUser {
            name: name.to_owned(),
            enabled: true,
            password: Some(PASSWORD.to_owned()),
            ..NewUser::default()
        };
        let domain = "default".parse().expect("a plain word is an id");
        Ok(Credentials {
            logs_out: identity.create_user(&domain, new("one")).await?,
            changes_password: identity.create_user(&domain, new("two")).await?,
            dead: Vec::new(),
            ageing: Vec::new(),
        })
    }

    /// Obtains tokens from `issuer`, and ends them there or at `other`.
    pub(super) async fn use_tokens(&mut self, issuer: &Identity, other: &Identity) -> anyhow::Result<()> {
        self.ageing.push(log_in(issuer, &self.logs_out).await?);
        let token = log_in(issuer, &self.logs_out).await?;
        let verified = issuer.inspect(&token).await.context("a new token is refused by its issuer")?;
        issuer.revoke(&verified).await?;
        self.dead.push((token, "a logout"));
        let token = log_in(issuer, &self.changes_password).await?;
        let patch = UserPatch { password: Some(PASSWORD.to_owned()), ..UserPatch::default() };
        other.update_user(self.changes_password.id.as_str(), &patch).await?;
        self.dead.push((token, "a password change"));
        Ok(())
    }

    /// Notes that more than the lifetime of a token has passed.
    pub(super) fn expire_all(&mut self) {
        self.dead.extend(self.ageing.drain(..).map(|token| (token, "its lifetime")));
    }

    pub(super) async fn check_dead(&self, identities: &[Arc<Identity>]) -> anyhow::Result<()> {
        for identity in identities {
            for (token, end) in &self.dead {
                ensure!(identity.authenticate(token).await.is_err(), "a token works after {end}");
            }
        }
        Ok(())
    }

    /// Checks that each process accepts the new tokens of each other.
    pub(super) async fn check_new(&self, identities: &[Arc<Identity>]) -> anyhow::Result<()> {
        for issuer in identities {
            let token = log_in(issuer, &self.logs_out).await?;
            for identity in identities {
                identity.authenticate(&token).await.context("all clocks are right, and a new token is refused")?;
            }
        }
        Ok(())
    }
}
