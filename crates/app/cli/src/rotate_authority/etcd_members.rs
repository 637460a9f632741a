//! Brings the members of etcd to a phase of the rotation of its CA.
//!
//! etcd reads its certificate at each handshake, but its trusted CAs only at its start. Certificates of the new CA come
//! with a cross-certificate, which members accept under the old one. So each member restarts only once, to drop the old
//! CA. Progress is read from the members' handshakes, regardless of the program that restarts them.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use daemon::home::Home;
use daemon::process::{etcd_store, etcd_users};
use futures_util::future::join_all;
use members::rotation::{Phase, Rotation};
use store_etcd::MemberState;
use world::World;

use super::phases::Participant;

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The change that one member needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberRequest {
    pub(super) url: String,
    /// Whether it must restart after its files are rewritten.
    pub(super) restart: bool,
}

impl fmt::Display for MemberRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (change, restart) = match self.restart {
            true => ("restart with the new CA", ", and restart it"),
            false => ("present a certificate of the new CA", ""),
        };
        write!(
            f,
            "etcd at {} to {change}. Without the package's units, rewrite its files with `mainstay quorum member`{restart}",
            self.url
        )
    }
}

/// The change that is due next; `None`: all members are in the phase. `delivered` is the change that was requested last.
/// The error is the reason why nothing may be requested now.
pub(super) async fn next_request(
    world: &World,
    home: &Home,
    rotation: &Rotation,
    delivered: Option<&MemberRequest>,
) -> Result<Option<MemberRequest>, String> {
    if rotation.phase == Phase::Trust {
        return Ok(None);
    }
    let as_root = |trusted: &str| etcd_store::as_root(world, home, trusted).map_err(|error| format!("etcd: {error:#}"));
    let urls = store_etcd::member_urls(world, as_root(&rotation.trusted_pem())?).await;
    let urls = urls.map_err(|reason| format!("etcd: {reason}"))?;
    let state = async |url: &String, trusted: &str| {
        let state =
            world.timeout(ANSWER_WAIT_MAX, Box::pin(store_etcd::member_state(world, as_root(trusted)?, url))).await;
        state.unwrap_or_else(|_| Err("it does not answer".to_owned()))
    };
    if rotation.phase == Phase::Issue {
        // A member that has lost the race between its two files refuses handshakes, so one is changed at a time.
        for url in &urls {
            if state(url, &rotation.new).await.is_err() {
                return Ok(Some(MemberRequest { url: url.clone(), restart: false }));
            }
        }
        return Ok(None);
    }
    let states = join_all(urls.iter().map(|url| state(url, &rotation.new))).await;
    let new_subject = pki::subject_of(&rotation.new).map_err(|error| error.to_string())?;
    next_restart(urls.into_iter().zip(states).collect(), &new_subject, delivered)
}

/// The member to restart: only while all are healthy, only after the previous one has restarted, and the leader last.
fn next_restart(
    members: Vec<(String, Result<MemberState, String>)>,
    new_subject: &[u8],
    delivered: Option<&MemberRequest>,
) -> Result<Option<MemberRequest>, String> {
    let mut outdated = Vec::new();
    for (url, state) in members {
        let state =
            state.map_err(|reason| format!("etcd at {url}: {reason}. Members restart only while all are up"))?;
        if state.trusted_subjects != [new_subject] {
            outdated.push((state.is_leader, MemberRequest { url, restart: true }));
        }
    }
    let next = outdated.into_iter().min_by_key(|(is_leader, request)| (Some(request) != delivered, *is_leader));
    Ok(next.map(|(_, request)| request))
}

/// The control process on the host of the member at `url`.
pub(super) async fn host_of<'a>(url: &str, participants: &'a [Participant]) -> Option<&'a Participant> {
    let url: http::Uri = url.parse().ok()?;
    let addresses: Vec<SocketAddr> = tokio::net::lookup_host(url.authority()?.as_str()).await.ok()?.collect();
    let mut on_host = participants.iter().filter(|process| {
        let endpoint = process.target.endpoint.parse::<SocketAddr>();
        endpoint.is_ok_and(|endpoint| addresses.iter().any(|address| address.ip() == endpoint.ip()))
    });
    on_host.find(|process| match process.member_key {
        Some(_) => process.target.role == pki::Role::Control,
        None => etcd_users::is_used_by(process.target.role),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_restart_singly_and_the_leader_last() {
        let up = |is_leader, trusted: &[&str]| {
            Ok(MemberState {
                is_leader,
                trusted_subjects: trusted.iter().map(|subject| subject.as_bytes().to_vec()).collect(),
            })
        };
        let [old, both, new]: [&[&str]; 3] = [&["old"], &["new", "old"], &["new"]];
        let next = |states: [Result<MemberState, String>; 3], delivered: Option<&str>| {
            let members = ["a", "b", "c"].map(str::to_owned).into_iter().zip(states).collect();
            let delivered = delivered.map(|url| MemberRequest { url: url.to_owned(), restart: true });
            next_restart(members, b"new", delivered.as_ref()).map(|next| next.map(|request| request.url))
        };
        assert_eq!(next([up(true, old), up(false, both), up(false, old)], None), Ok(Some("b".into())));
        // The leader has changed before the requested restart began.
        assert_eq!(next([up(false, old), up(true, old), up(false, old)], Some("b")), Ok(Some("b".into())));
        let waiting = next([up(true, old), Err("down".into()), up(false, old)], Some("b")).unwrap_err();
        assert!(waiting.starts_with("etcd at b: down"), "{waiting}");
        assert_eq!(next([up(true, old), up(false, new), up(false, old)], Some("b")), Ok(Some("c".into())));
        assert_eq!(next([up(true, old), up(false, new), up(false, new)], Some("c")), Ok(Some("a".into())));
        assert_eq!(next([up(false, new), up(true, new), up(false, new)], Some("a")), Ok(None));
    }
}
