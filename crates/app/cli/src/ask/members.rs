//! Join tokens and members: requests and output.

use proto::join::v1 as wire;
use proto::join::v1::members_service_client::MembersServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::Status;
use world::Wall;

use crate::colours::Colours;
use crate::request::MembersRequest;
use crate::table::{columns, columns_in, span};

/// Sends the request and returns the response as text and as JSON.
pub(super) async fn ask(
    channel: Channel,
    request: MembersRequest,
    now: Wall,
    colours: Colours,
) -> Result<(String, Value), Status> {
    let mut client = MembersServiceClient::new(channel);
    Ok(match request {
        MembersRequest::CreateToken(request) => {
            let created = client.create_token(request).await?.into_inner();
            let value = json!({ "token": created.token, "id": created.id, "expires_us": created.expires_us });
            (format!("{}\n", created.token), value)
        }
        MembersRequest::Tokens => {
            let tokens = client.list_tokens(wire::ListTokensRequest {}).await?.into_inner().tokens;
            (tokens_table(&tokens, now, colours), Value::Array(tokens.iter().map(token_json).collect()))
        }
        MembersRequest::RevokeToken(id) => {
            let id = client.revoke_token(wire::RevokeTokenRequest { id }).await?.into_inner().id;
            (format!("revoked the join token {id}\n"), json!({ "id": id }))
        }
        MembersRequest::Members => {
            let members = client.list_members(wire::ListMembersRequest {}).await?.into_inner().members;
            (members_table(&members, now), Value::Array(members.iter().map(member_json).collect()))
        }
        MembersRequest::Approve(request) => {
            let approved = client.approve_members(request).await?.into_inner().members;
            let text = match approved.is_empty() {
                true => "no node waits for an approval; a node asks for one once its agent runs\n".to_owned(),
                false => approved.iter().map(|member| format!("approved {member}\n")).collect(),
            };
            (text, json!({ "approved": approved }))
        }
        MembersRequest::Remove(request) => {
            let member_name = format!("{}/{}", request.role, request.name);
            let key_hash = client.remove_member(request).await?.into_inner().key_hash;
            let text = match key_hash.is_empty() {
                true => format!(
                    "removed {member_name}. It never joined, so its key stays valid, and it belongs to the cell again if it \
                     starts. If its host may be compromised, run `mainstay keys rotate ca`\n"
                ),
                false => format!(
                    "removed {member_name}: its key is refused and its connections are closed. To add it again, join with a \
                     new token and a new home\n"
                ),
            };
            (text, json!({ "who": member_name, "key_hash": key_hash }))
        }
    })
}

/// Formats a timestamp relative to `now`.
fn relative_time(us: u64, now: Wall) -> String {
    let at = Wall::from_micros(us);
    match now.is_before(at) {
        _ if us == 0 => "-".to_owned(),
        true => format!("in {}", span(at.apparent_since(now).as_secs())),
        false => format!("{} ago", span(now.apparent_since(at).as_secs())),
    }
}

fn tokens_table(tokens: &[wire::Token], now: Wall, colours: Colours) -> String {
    let state =
        |token: &wire::Token| match (token.used_by.as_str(), !now.is_before(Wall::from_micros(token.expires_us))) {
            ("", false) => "valid".to_owned(),
            ("", true) => "expired".to_owned(),
            (member_name, _) => format!("used by {member_name}"),
        };
    let row = |token: &wire::Token| {
        let name = if token.name.is_empty() { "any".to_owned() } else { token.name.clone() };
        let (created, expires) = (relative_time(token.created_us, now), relative_time(token.expires_us, now));
        vec![token.id.clone(), token.role.clone(), name, state(token), token.created_by.clone(), created, expires]
    };
    let rows: Vec<Vec<String>> = tokens.iter().map(row).collect();
    columns_in(colours, &["TOKEN", "ROLE", "NAME", "STATE", "CREATED BY", "CREATED", "EXPIRES"], &rows)
}

fn members_table(members: &[wire::Member], now: Wall) -> String {
    let row = |member: &wire::Member| {
        let (joined, removed) = (relative_time(member.joined_us, now), relative_time(member.removed_us, now));
        let key = member.key_hash.chars().take(16).collect();
        vec![format!("{}/{}", member.role, member.name), joined, removed, key]
    };
    let rows: Vec<Vec<String>> = members.iter().map(row).collect();
    columns(&["MEMBER", "JOINED", "REMOVED", "KEY"], &rows)
}

fn token_json(token: &wire::Token) -> Value {
    json!({ "id": token.id, "role": token.role, "name": token.name, "made_by": token.created_by, "made_us": token.created_us,
            "expires_us": token.expires_us, "used_by": token.used_by })
}

fn member_json(member: &wire::Member) -> Value {
    json!({ "role": member.role, "name": member.name, "key_hash": member.key_hash, "joined_us": member.joined_us,
            "removed_us": member.removed_us })
}
