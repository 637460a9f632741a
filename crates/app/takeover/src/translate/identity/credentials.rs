//! Translates application credentials and stored credentials.

use auth::AccessRule;
use identity::import::{ImportedCredential, SourceRecord};
use identity::ops::user_credentials::NewUserCredential;
use identity::record::ApplicationCredential;
use identity::record::credential::ec2_text;
use serde_json::Value;

use super::access::note_privileged_role;
use super::translation::Translation;
use crate::members::{Members, Refusal};

pub(super) fn translate_application_credential(cx: &mut Translation<'_, '_>) -> Result<Option<SourceRecord>, Refusal> {
    let members = cx.members;
    if cx.skip_dangling() {
        return Ok(None);
    }
    let Some(project) = members.parse_optional("project_id")? else {
        return Ok(cx.skip("it is not for a project"));
    };
    let roles = members.list("roles")?;
    roles.iter().for_each(|role| note_privileged_role(cx, role));
    Ok(Some(SourceRecord::ApplicationCredential(ApplicationCredential {
        id: cx.document.id.clone(),
        user: members.parse("user_id")?,
        project,
        name: cx.read_text("name")?,
        description: cx.read_text("description")?,
        // No secret matches an empty hash.
        secret_hash: cx.read_hash("replace the credential").unwrap_or_default(),
        roles: roles.iter().map(|role| Members::new(role).parse("id")).collect::<Result<_, _>>()?,
        expires: members.time("expires_at")?,
        unrestricted: members.flag("unrestricted")? == Some(true),
        access_rules: members.list("access_rules")?.iter().map(read_access_rule).collect::<Result<_, _>>()?,
        ancestors: Vec::new(),
    })))
}

fn read_access_rule(rule: &Value) -> Result<AccessRule, Refusal> {
    let members = Members::new(rule);
    let read = |name: &str| members.text(name).map(str::to_owned);
    Ok(AccessRule { id: read("id")?, service: read("service")?, method: read("method")?, path: read("path")? })
}

pub(super) fn translate_credential(cx: &mut Translation<'_, '_>) -> Result<Option<SourceRecord>, Refusal> {
    if cx.skip_dangling() {
        return Ok(None);
    }
    let blob = cx.members.get("blob");
    let blob = blob.as_str().map_or_else(|| blob.to_string(), str::to_owned);
    // Without its delegation, the key would have all of its user's roles.
    if ["trust_id", "access_token_id"].iter().any(|name| ec2_text(&blob, name).is_some()) {
        return Ok(cx.skip("it belongs to a trust or an OAuth token, which is not imported"));
    }
    let request = NewUserCredential {
        user: cx.members.parse("user_id")?,
        project: cx.members.parse_optional("project_id")?,
        kind: cx.read_text("type")?,
        parent: ec2_text(&blob, "app_cred_id"),
        blob,
        extra: cx.read_extra(),
    };
    Ok(Some(SourceRecord::Credential(ImportedCredential { id: cx.document.id.clone(), request })))
}
