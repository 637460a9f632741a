//! The token of a host: the join tokens of its processes, the CA's fingerprint and the cell's addresses, in one word.

use std::net::{IpAddr, SocketAddr};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use daemon::home::INSTALLED;
use daemon::process::join::host_check::JOIN_PORT;
use members::Invite;
use pki::Role;
use prost::Message;
use proto::join::v1::HostToken;

use super::local::NODE_HOME;
use crate::join::JoinPlan;

const PREFIX: &str = "msh1.";
/// Without a checksum, a token that was copied in part could be valid and lack a role.
const CHECKSUM_BYTES: usize = 4;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "this is not the token of a host, which begins with {PREFIX}: `mainstay host add NAME` on a control host prints one"
    )]
    OtherKind,
    #[error("the token is incomplete or damaged: copy the whole line that `mainstay host add` has printed")]
    Damaged,
}

fn compute_checksum(content: &[u8]) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, content).as_ref()[..CHECKSUM_BYTES].to_vec()
}

pub fn encode(token: &HostToken) -> String {
    let content = token.encode_to_vec();
    format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([compute_checksum(&content), content].concat()))
}

pub fn parse(text: &str) -> Result<HostToken, TokenError> {
    // Mail and chat programs wrap long lines.
    let word: String = text.split_whitespace().collect();
    let encoded = word.strip_prefix(PREFIX).ok_or(TokenError::OtherKind)?;
    let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TokenError::Damaged)?;
    let content = bytes.get(CHECKSUM_BYTES..).filter(|content| bytes.starts_with(&compute_checksum(content)));
    content.and_then(|content| HostToken::decode(content).ok()).ok_or(TokenError::Damaged)
}

/// Returns the addresses of the control hosts.
pub fn list_addresses(token: &HostToken) -> Vec<IpAddr> {
    token.addresses.iter().filter_map(|address| address.parse().ok()).collect()
}

/// Returns the joins of the host's processes at the control host `contact`, that of the control process first.
pub fn plan_joins(token: &HostToken, contact: IpAddr) -> Vec<JoinPlan> {
    let plan = |role: Role, home: &str, name: &str, secret: &[u8]| {
        let authority = token.authority.as_ref().try_into().ok()?;
        let invite = Invite { authority, secret: secret.try_into().ok()?, role, cell: token.cell.clone() };
        let at = vec![SocketAddr::new(contact, JOIN_PORT).to_string()];
        Some(JoinPlan { home: home.into(), invite, role, name: name.to_owned(), at })
    };
    let control = plan(Role::Control, INSTALLED, &token.name, &token.control_secret);
    control.into_iter().chain(plan(Role::Agent, NODE_HOME, &token.node, &token.node_secret)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapped_token_is_read_and_partial_one_refused() {
        let token = HostToken {
            name: "c2".into(),
            node_secret: vec![7; 32].into(),
            manages_etcd: true,
            ..HostToken::default()
        };
        let text = encode(&token);
        assert_eq!(parse(&format!(" {}\r\n  {}\r\n", &text[..20], &text[20..])), Ok(token));
        for length in PREFIX.len()..text.len() {
            assert_eq!(parse(&text[..length]), Err(TokenError::Damaged));
        }
        assert_eq!(parse("ms1.abc.agent.cell.example"), Err(TokenError::OtherKind));
    }
}
