//! The records that a request for a provider changes, and the order of their commits.

use std::collections::BTreeMap;

use auth::{DomainId, GroupId};
use identity::Identity;
use identity::external::group_id;
use identity::index::{Term, USERS};
use identity::ops::mappings::Mappings;
use identity::ops::providers::{ProtocolPatch, Providers, provider_domain_id};
use identity::record::{Group, Mapping, NameOf, Protocol};
use proto::operator::v1 as wire;
use store::{Reader, Record};

use super::settings::CheckedSettings;
use super::state::{ProviderState, find_other_user};
use crate::oidc::PROTOCOL;
use crate::setup::access::{
    ADMIN, AccessPlan, AccessRequest, ChangeLog, NAME_CHARS_MAX, find_domain, list_groups, require_role,
};
use crate::setup::error::SetupError;
use crate::setup::policy::{EVERYONE, Policy, find_id_claim};

/// The digits of a group's id that make a shortened name unique.
const SUFFIX_CHARS: usize = 8;

/// A validated request.
pub(super) struct ProviderPlan<'a> {
    request: &'a wire::PutProviderRequest,
    state: Option<&'a ProviderState>,
    settings: &'a CheckedSettings,
    domain: DomainId,
    new_groups: Vec<Group>,
    /// The stored mapping with the provider's name.
    old_mapping: Option<Mapping>,
    /// `None`: a hand-written mapping remains.
    new_mapping: Option<Mapping>,
    access: AccessPlan,
    warnings: Vec<String>,
}

impl<'a> ProviderPlan<'a> {
    pub(super) fn new(
        reader: &Reader<'_>,
        state: Option<&'a ProviderState>,
        request: &'a wire::PutProviderRequest,
        settings: &'a CheckedSettings,
    ) -> Result<ProviderPlan<'a>, SetupError> {
        let name = &request.name;
        // The state was read before the provider was contacted.
        let current = ProviderState::find(reader, name)?;
        if current.as_ref().map(|it| (&it.record, &it.mapping)) != state.map(|it| (&it.record, &it.mapping)) {
            return Err(SetupError::Conflict);
        }
        let domain = state.map_or_else(|| provider_domain_id(name), |state| state.record.domain.clone());
        if state.is_none() && find_domain(reader, name)?.is_some_and(|other| other.id != domain) {
            return Err(SetupError::DomainTaken(name.clone()));
        }
        let mut plan = ProviderPlan {
            request,
            state,
            settings,
            domain,
            new_groups: Vec::new(),
            old_mapping: reader.get::<Mapping>(name)?.map(|(mapping, _)| mapping),
            new_mapping: None,
            access: AccessPlan::default(),
            warnings: Vec::new(),
        };
        let mapping = state.and_then(|state| state.mapping.as_ref()).or(plan.old_mapping.as_ref());
        let custom =
            mapping.filter(|_| plan.get_policy().is_none() && !request.replace_mapping).map(|it| it.id.clone());
        let access = AccessRequest {
            domain: &plan.domain,
            domain_name: name,
            provider: Some(name),
            groups: &plan.resolve_groups(reader, custom.as_deref())?,
            add: request.add.as_ref(),
            remove: request.remove.as_ref(),
        };
        plan.access = access.plan(reader)?;
        match custom {
            Some(mapping) => plan.retain_mapping(mapping)?,
            None => plan.generate_mapping(reader)?,
        }
        Ok(plan)
    }

    fn get_policy(&self) -> Option<&'a Policy> {
        self.state?.policy.as_ref()
    }

    /// `custom` is the id of a hand-written mapping that remains.
    fn resolve_groups(
        &self,
        reader: &Reader<'_>,
        custom: Option<&str>,
    ) -> Result<BTreeMap<String, GroupId>, SetupError> {
        let find = |name: &str| -> Result<Option<GroupId>, SetupError> {
            let generated = reader.get::<Group>(&group_id(&self.domain, name))?.map(|(group, _)| group);
            Ok(generated.or(NameOf::Group.find_record(reader, self.domain.as_str(), name)?).map(|group| group.id))
        };
        let mut groups = BTreeMap::new();
        for name in list_groups(self.request.remove.as_ref())? {
            let id = find(&name)?.ok_or_else(|| SetupError::UnknownGroup(name.clone()))?;
            groups.insert(name, id);
        }
        for name in list_groups(self.request.add.as_ref())? {
            let id = match custom {
                Some(mapping) => find(&name)?.ok_or_else(|| SetupError::CustomMapping(mapping.to_owned()))?,
                None => group_id(&self.domain, &name),
            };
            groups.insert(name, id);
        }
        Ok(groups)
    }

    fn retain_mapping(&mut self, mapping: String) -> Result<(), SetupError> {
        let request = self.request;
        let options = [
            &request.user_claim,
            &request.groups_claim,
            &request.personal_project_role,
            &request.personal_project_claim,
        ];
        let changes_rules = options.iter().any(|option| option.is_some())
            || !request.add_conditions.is_empty()
            || !request.remove_conditions.is_empty();
        // A mapping that merely has the provider's name may be any admin's, and is never adopted.
        let is_in_use = self.state.is_some_and(|state| state.protocol.is_some() && state.mapping.is_some());
        if changes_rules || !is_in_use {
            return Err(SetupError::CustomMapping(mapping));
        }
        self.warnings.push(format!("the hand-written mapping {mapping} is unchanged, and decides the groups' members"));
        Ok(())
    }

    fn generate_mapping(&mut self, reader: &Reader<'_>) -> Result<(), SetupError> {
        let mut policy = self.get_policy().cloned().unwrap_or_else(|| Policy::new(self.settings.has_client));
        policy.accepts_paths = self.settings.issuer.contains("/realms/");
        self.retain_identities(reader, &mut policy)?;
        self.edit_claims(reader, &mut policy)?;
        self.edit_groups(reader, &mut policy)?;
        self.check_admission(&policy)?;
        if policy.groups.is_empty() {
            self.warnings.push("no user can log in until a group has a role (--grant or --operator)".to_owned());
        }
        for name in &policy.groups {
            self.plan_group(reader, name)?;
        }
        let mapping = policy.to_mapping(&self.request.name, &self.domain);
        if self.old_mapping.as_ref() != Some(&mapping)
            && let Some(provider) = find_other_user(reader, &mapping.id)?
        {
            return Err(SetupError::SharedMapping { mapping: mapping.id, provider });
        }
        self.new_mapping = Some(mapping);
        Ok(())
    }

    /// A replaced mapping's people must remain the same users, since their roles and credentials belong to those.
    fn retain_identities(&mut self, reader: &Reader<'_>, policy: &mut Policy) -> Result<(), SetupError> {
        let Some(state) = self.state else { return Ok(()) };
        let users = reader.count_by(USERS, &Term::Provider(&state.record.id).text());
        if users > 0 && state.record.oidc.as_ref().is_some_and(|oidc| oidc.issuer != self.settings.issuer) {
            self.warnings.push(format!(
                "its {users} users are now those to whom the new issuer gives the same {}",
                policy.id_claim
            ));
        }
        let Some(replaced) = state.mapping.as_ref().filter(|_| state.policy.is_none()) else { return Ok(()) };
        let has_local_users = replaced.rules().to_string().contains(r#""type":"local""#);
        if users == 0 && !has_local_users {
            return Ok(());
        }
        let claim = find_id_claim(replaced).ok_or_else(|| SetupError::OtherIdentities(replaced.id.clone()))?;
        if claim != policy.id_claim {
            self.warnings
                .push(format!("the claim {claim} still identifies users, so that all {users} retain their roles"));
            policy.id_claim = claim;
        }
        Ok(())
    }

    fn edit_claims(&mut self, reader: &Reader<'_>, policy: &mut Policy) -> Result<(), SetupError> {
        let request = self.request;
        let claims = [
            (&mut policy.user_claim, &request.user_claim),
            (&mut policy.groups_claim, &request.groups_claim),
            (&mut policy.project_claim, &request.personal_project_claim),
        ];
        for (claim, new) in claims {
            *claim = require_text(new.as_ref().unwrap_or(claim), "the name of a claim")?;
        }
        match request.personal_project_role.as_deref() {
            Some("") => policy.personal_role.clear(),
            Some(role) => policy.personal_role = require_role(reader, role)?.name,
            None => {}
        }
        if policy.personal_role == ADMIN {
            return Err(SetupError::PersonalAdmin);
        }
        for wire::ClaimCondition { claim, value } in &request.remove_conditions {
            if !policy.conditions.get_mut(claim.trim()).is_some_and(|values| values.remove(value.trim())) {
                self.warnings.push(format!("there is no condition {claim}={value} to remove"));
            }
        }
        policy.conditions.retain(|_, values| !values.is_empty());
        for wire::ClaimCondition { claim, value } in &request.add_conditions {
            if value.contains('*') {
                return Err(SetupError::Wildcard(value.clone()));
            }
            let values = policy.conditions.entry(require_text(claim, "the claim of a condition")?).or_default();
            values.insert(require_text(value, "the value of a condition")?);
        }
        Ok(())
    }

    fn edit_groups(&self, reader: &Reader<'_>, policy: &mut Policy) -> Result<(), SetupError> {
        let request = self.request;
        let personal_role = request.personal_project_role.as_deref();
        let mut reduced = list_groups(request.remove.as_ref())?;
        reduced.extend((personal_role == Some("")).then(|| EVERYONE.to_owned()));
        for name in reduced {
            if !self.access.retains_rights(reader, &group_id(&self.domain, &name))? {
                policy.groups.remove(&name);
            }
        }
        policy.groups.extend(list_groups(request.add.as_ref())?);
        // Only on request: revoking the last group's role must not admit all other users.
        let is_for_everyone = request.allow_everyone || (request.create && policy.groups.is_empty());
        if is_for_everyone && personal_role.is_some_and(|role| !role.is_empty()) {
            policy.groups.insert(EVERYONE.to_owned());
        }
        Ok(())
    }

    /// An open policy needs a confirmation, unless the same users were admitted before, and get no further right.
    fn check_admission(&self, policy: &Policy) -> Result<(), SetupError> {
        let has_client = self.settings.has_client;
        let granted = Policy { groups: list_groups(self.request.add.as_ref())?, ..policy.clone() };
        let oidc = self.state.and_then(|state| state.record.oidc.as_ref());
        let was_confirmed = self.get_policy().zip(oidc).is_some_and(|(before, oidc)| {
            before.is_open(!oidc.client_id.is_empty())
                && before.conditions == policy.conditions
                && oidc.issuer == self.settings.issuer
        });
        let needs_confirmation = granted.is_open(has_client) || (policy.is_open(has_client) && !was_confirmed);
        if needs_confirmation && !self.request.allow_everyone { Err(SetupError::OpenAdmission) } else { Ok(()) }
    }

    fn plan_group(&mut self, reader: &Reader<'_>, name: &str) -> Result<(), SetupError> {
        let id = group_id(&self.domain, name);
        if reader.entry(&Group::key_of(&id)).is_some() {
            return Ok(());
        }
        if name.contains(',') && !name.contains('=') {
            self.warnings.push(format!("{name:?} is taken as one group. Name several groups separately"));
        }
        // A group that merely has this name has members and rights of its own.
        let is_taken = NameOf::Group.find(reader, self.domain.as_str(), name)?.is_some();
        let stored_name = if is_taken || name.chars().count() > NAME_CHARS_MAX {
            format!("{name:.length$}-{:.SUFFIX_CHARS$}", id.as_str(), length = NAME_CHARS_MAX - SUFFIX_CHARS - 1)
        } else {
            name.to_owned()
        };
        self.new_groups.push(Group::minimal(id, self.domain.clone(), stored_name));
        Ok(())
    }

    pub(super) async fn apply(&self, identity: &Identity, log: &mut ChangeLog) -> Result<(), SetupError> {
        let name = &self.request.name;
        let providers = Providers::new(identity);
        if let Some(mapping) = &self.new_mapping {
            mapping.compile().map_err(SetupError::Rules)?;
        }
        self.access.refuse_foreign_members(identity, &self.domain).await?;
        if self.state.is_none() {
            providers.create(name, None, &self.settings.patch).await?;
            log.changes.push(format!("created the identity provider {name}"));
        }
        // Before the mapping: a rule that names a missing group refuses the login.
        for group in &self.new_groups {
            identity.create_group(group.clone()).await?;
            log.changes.push(format!("created the group {}", group.name));
        }
        // Before a new issuer or new rights, which may rely on its new conditions.
        self.write_mapping(identity, log).await?;
        if let Some(state) = self.state {
            let updated = providers.update(name, &self.settings.patch).await?;
            if updated != state.record {
                log.changes.push(format!("changed the identity provider {name}"));
            }
        }
        self.access.apply(identity, log).await?;
        // Last, so that a new provider accepts no login until it is complete.
        if self.state.is_none_or(|state| state.protocol.is_none()) {
            providers
                .create_protocol(name, PROTOCOL, &Protocol { mapping: name.clone(), remote_id_attribute: None })
                .await?;
            log.changes.push(format!("created the protocol {PROTOCOL}"));
        }
        log.warnings.extend_from_slice(&self.warnings);
        Ok(())
    }

    async fn write_mapping(&self, identity: &Identity, log: &mut ChangeLog) -> Result<(), SetupError> {
        let Some(new) = &self.new_mapping else { return Ok(()) };
        let mappings = Mappings::new(identity);
        match &self.old_mapping {
            Some(old) if old == new => {}
            Some(old) => {
                if !mappings.replace(old, new).await? {
                    return Err(SetupError::Conflict);
                }
                log.changes.push(format!("changed the mapping {}, which applies at each user's next login", new.id));
            }
            None => {
                mappings.create(new).await?;
                log.changes.push(format!("created the mapping {}", new.id));
            }
        }
        // The replaced mapping may have had another id.
        if let Some(protocol) = self.state.and_then(|state| state.protocol.as_ref()) {
            let patch = ProtocolPatch { mapping: new.id.clone(), remote_id_attribute: None };
            Providers::new(identity).update_protocol(&self.request.name, protocol, &patch).await?;
        }
        Ok(())
    }
}

fn require_text(text: &str, subject: &'static str) -> Result<String, SetupError> {
    if text.trim().is_empty() { Err(SetupError::Missing(subject)) } else { Ok(text.trim().to_owned()) }
}
