//! `mainstay join`: creates a home directory from a join token.
//!
//! The private key is written to disk before any request is sent, and `cell.json` is written last. After a crash in
//! between, the same command resumes: joining is idempotent for the same key and token. With a new token, it renews a
//! home with an expired certificate, or one that has missed the rotation of a CA.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use daemon::home::{self, Cell, Home, JoinGrant, JoinedIdentity, Keys, QuorumCertificates};
use members::Invite;
use members::rotation::{AuthorityKind, Rotation};
use pki::{CertificateRequest, Identity, IssuedCertificate, Role};
use proto::join::v1 as wire;
use proto::join::v1::join_service_client::JoinServiceClient;
use proto::join::v1::members_service_client::MembersServiceClient;
use rpc::tls::{Credentials, TlsPeers};
use rpc::{Peers, Target};
use store::Record;
use telemetry::{Cx, Ring};
use world::os::OsHost;
use world::{Wall, World};

use super::args::JoinArgs;

/// Timeout for a response.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(20);
/// Clock skew above this many seconds produces a warning.
const CLOCK_SKEW_WARN_SECS: u64 = 300;

/// The process that a home joins for.
pub(super) struct JoinPlan {
    pub(super) home: PathBuf,
    pub(super) invite: Invite,
    pub(super) role: Role,
    pub(super) name: String,
    /// The join addresses of control hosts.
    pub(super) at: Vec<String>,
}

impl JoinPlan {
    /// Returns the path of the process's private key.
    pub(super) fn locate_key(&self) -> PathBuf {
        self.home.join(format!("pki/{}-{}.key", self.role, self.name))
    }
}

/// Joins the cell and prints the new identity.
pub fn run(args: &JoinArgs) -> anyhow::Result<()> {
    let invite: Invite = args.token.concat().parse()?;
    let role = args.role.unwrap_or(invite.role);
    let joined =
        join_home(&JoinPlan { home: args.home.clone(), invite, role, name: args.name.clone(), at: args.at.clone() })?;
    let identity = joined.cell.joined.as_ref().map(ToString::to_string).unwrap_or_default();
    let dir = args.home.display().to_string();
    let value = serde_json::json!({ "cell": joined.cell.name, "identity": identity, "home": dir });
    super::stdout::print(args.format.get(), &format!("joined {identity}\n"), &value)
}

/// Creates or renews the home.
pub(super) fn join_home(plan: &JoinPlan) -> anyhow::Result<Home> {
    let has_other_ca = check_home(&plan.home, &plan.invite, plan.role, &plan.name)?;
    home::make_dir(&plan.home)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &plan.home.join("run"));
        let joining = Joiner { ring: Ring::new(&world, format!("{}/{}", plan.role, plan.name)), world, plan };
        match joining.join().await {
            Err(error) if has_other_ca => Err(error.context(format!(
                "{} trusts another CA than the token: unless the CA was rotated, the token is for another cell",
                plan.home.display()
            ))),
            joined => joined,
        }
    })
}

/// Checks that `dir` can become the home of `role`/`name` in the cell of `invite`. A home that already joined with this
/// identity joins again with the same key: only the cell knows whether it is still a member, and the current addresses.
/// Returns whether the home trusts another CA than the token names, as it does after it has missed a rotation.
fn check_home(dir: &Path, invite: &Invite, role: Role, name: &str) -> anyhow::Result<bool> {
    if !dir.join("cell.json").exists() {
        return Ok(false);
    }
    let home = Home::open(dir)?;
    let (path, cell) = (dir.display(), &home.cell.name);
    let Some(joined) = &home.cell.joined else {
        bail!("{path} is the home of the cell {cell}, which was created there; use another home");
    };
    if *cell != invite.cell {
        bail!("{path} has joined {cell} as {joined}, and the token is for another cell; use another home");
    }
    if !home.is_member(role, name) {
        bail!("{path} has joined {cell} as {joined} already; use another home");
    }
    Ok(pki::fingerprint(&home.trusted_pem(AuthorityKind::Cell)?)? != invite.authority)
}

/// Checks that a home which joins again trusts the cell's CA, or one that it has replaced.
fn check_lineage(dir: &Path, authority: &str, rotations: &[Rotation]) -> anyhow::Result<()> {
    if !dir.join("cell.json").exists() {
        return Ok(());
    }
    let home = Home::open(dir)?;
    let trusted = home.trusted_pem(AuthorityKind::Cell)?;
    let retired = rotations.iter().flat_map(|rotation| &rotation.retired).map(|it| it.certificate_pem.as_str());
    if !retired.chain([authority]).any(|known| pki::contains(&trusted, known)) {
        bail!("{} has joined another cell with the name {}; use another home", dir.display(), home.cell.name);
    }
    Ok(())
}

struct Joiner<'a> {
    world: World,
    ring: std::sync::Arc<Ring>,
    plan: &'a JoinPlan,
}

impl Joiner<'_> {
    fn cx(&self) -> Cx {
        Cx::root(&self.ring, None, self.world.now() + ANSWER_WAIT_MAX)
    }

    async fn join(&self) -> anyhow::Result<Home> {
        let key_pem = home::key_for(&self.plan.home, self.plan.role, &self.plan.name)?;
        let answer = self.request_join(&CertificateRequest::write(&key_pem)?).await?;
        let own = IssuedCertificate { certificate_pem: answer.certificate.clone(), key_pem };
        self.check(&answer, &own)?;
        let rotations: Result<Vec<_>, _> = answer.rotations.iter().map(|bytes| Rotation::decode(bytes)).collect();
        let rotations = rotations.context("the cell's record of its CA rotations cannot be read")?;
        check_lineage(&self.plan.home, &answer.authority, &rotations)?;
        let keys = if self.plan.role == Role::Control { Some(self.fetch_keys(&answer, &own).await?) } else { None };
        let cell = Cell {
            name: answer.cell,
            tag: answer.tag,
            listen: home::DEFAULT_LISTEN.parse().context("the default address")?,
            driver: answer.driver.parse().map_err(|error| anyhow!("the cell uses an unknown driver: {error}"))?,
            nodes: 0,
            store: answer.store.parse().map_err(|error| anyhow!("the cell's store location is invalid: {error}"))?,
            resume_guests_after_boot: false,
            process_name: None,
            preset: None,
            joined: Some(JoinedIdentity { role: self.plan.role.to_string(), name: self.plan.name.clone() }),
        };
        let grant = JoinGrant {
            cell,
            certificate: answer.certificate,
            authority: answer.authority,
            liveness: answer.liveness,
            quorum: QuorumCertificates { authority: answer.quorum_authority, certificate: answer.quorum_certificate },
            keys,
            rotations,
        };
        Home::join(&self.world, &self.plan.home, grant)
    }

    /// Tries each address in turn. A rejection from any control host is final.
    async fn request_join(&self, certificate_request: &str) -> anyhow::Result<wire::JoinResponse> {
        let mut errors = Vec::new();
        for at in &self.plan.at {
            let wire = rpc::tls::pinned(
                &self.world,
                at,
                &home::join_name(&self.plan.invite.cell),
                self.plan.invite.authority,
            )?;
            let request = wire::JoinRequest {
                secret: self.plan.invite.secret.to_vec().into(),
                certificate_request: certificate_request.to_owned(),
                role: self.plan.role.to_string(),
                name: self.plan.name.clone(),
            };
            match JoinServiceClient::new(wire.channel(&self.cx())).join(request).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) if is_rejection(&status) => bail!("{at} refuses: {}", status.message()),
                Err(status) => errors.push(explain(at, &rpc::Error::from(status).reason)),
            }
        }
        bail!("no control host could be reached to join the cell: {}", errors.join("; "))
    }

    /// Checks that the response is from the expected CA and that its certificate is usable.
    fn check(&self, answer: &wire::JoinResponse, own: &IssuedCertificate) -> anyhow::Result<()> {
        if pki::fingerprint(&answer.authority)? != self.plan.invite.authority {
            bail!("the answer comes from another certificate authority than the one in the token");
        }
        let now = self.world.wall();
        let theirs = Wall::from_micros(answer.now_us);
        let skew_secs = now.later(theirs).apparent_since(now.earlier(theirs)).as_secs();
        let validity = own.validity().context("the issued certificate is for another key")?;
        if now.is_before(validity.start) {
            bail!(
                "the certificate is not valid yet by this machine's clock, which is {skew_secs} s behind the cell's: set the clock, \
                 and run the same command again"
            );
        }
        if skew_secs > CLOCK_SKEW_WARN_SECS {
            eprintln!("mainstay: this machine's clock and the cell's differ by {skew_secs} s: set them");
        }
        Ok(())
    }

    /// Fetches the additional keys that a control host needs, using the new certificate.
    async fn fetch_keys(&self, answer: &wire::JoinResponse, own: &IssuedCertificate) -> anyhow::Result<Keys> {
        let identity = Identity { cell: answer.cell.clone(), role: self.plan.role, name: self.plan.name.clone() };
        let peers = TlsPeers::new(&self.world, identity, &Credentials::new(own, &answer.authority)?)?;
        let (role, name) = answer.server.split_once('/').context("the answer does not name its sender")?;
        let role = role.parse().map_err(|error: String| anyhow!(error))?;
        let target = Target { role, name: name.to_owned(), endpoint: answer.endpoint.clone() };
        let mut client = MembersServiceClient::new(peers.channel(&target, &self.cx()));
        let keys = client.fetch_keys(wire::FetchKeysRequest {}).await.map_err(|status| {
            let reason = rpc::Error::from(status).reason;
            anyhow!("{target} at {} did not return the CA key: {reason}; run the same command again", target.endpoint)
        })?;
        let keys = keys.into_inner();
        Ok(Keys {
            authority: keys.authority_key,
            quorum: keys.quorum_key,
            admin_password: keys.admin_password,
            secrets: keys.secrets_keys,
        })
    }
}

/// Whether a status is a rejection by the cell, rather than a transport failure.
pub(super) fn is_rejection(status: &tonic::Status) -> bool {
    use tonic::Code;
    [Code::FailedPrecondition, Code::InvalidArgument, Code::PermissionDenied].contains(&status.code())
}

/// Describes a failure to reach an address, with a hint for the operator.
fn explain(at: &str, reason: &str) -> String {
    let low = reason.to_lowercase();
    let hint = if low.contains("not part of the cell") {
        "; is this the cell's --join-listen address, and is the token for that cell? A rotation of its CA ends all tokens"
    } else {
        ""
    };
    format!("{at}: {reason}{hint}")
}

#[cfg(test)]
mod tests {
    use super::explain;

    #[test]
    fn connection_errors_include_a_hint() {
        for (reason, hint) in [
            ("cannot connect to h:1: the server is not part of the cell", "--join-listen"),
            ("cannot connect to h:1: Connection refused (os error 111)", "refused"),
        ] {
            let message = explain("h:1", reason);
            assert!(message.starts_with("h:1: ") && message.contains(hint), "{message}");
        }
    }
}
