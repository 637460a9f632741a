//! The domains and ids of external users, groups and projects. Ids are derived, so all cells agree on them.

use auth::{DomainId, GroupId, ProjectId, UserId};
use store::{DecodeError, Reader};

use crate::record::DomainConfig;
use crate::record::limit::sha256;

/// The digits of a project id. Other services expect the length of a UUID.
const PROJECT_DIGITS: usize = 32;

/// Whether the domain's users come from a directory.
pub fn has_directory(reader: &Reader<'_>, domain: &DomainId) -> Result<bool, DecodeError> {
    Ok(reader.shared::<DomainConfig>(domain)?.is_some_and(|(config, _)| config.is_active()))
}

/// Keystone's id for the user that a directory or an identity provider knows as `local_id`.
pub fn user_id(domain: &DomainId, local_id: &str) -> UserId {
    derive(domain, "user", local_id).parse().expect("a digest is a valid id")
}

/// Keystone's id for the group that a directory knows as `local_id`.
pub fn group_id(domain: &DomainId, local_id: &str) -> GroupId {
    derive(domain, "group", local_id).parse().expect("a digest is a valid id")
}

/// The id of a project that is created automatically.
pub fn project_id(domain: &DomainId, name: &str) -> ProjectId {
    derive(domain, "project", name)[..PROJECT_DIGITS].parse().expect("a digest is a valid id")
}

/// Keystone uses no separators, so an existing record with this id may belong to another domain.
fn derive(domain: &DomainId, kind: &str, local_id: &str) -> String {
    hex::encode(sha256(&format!("{domain}{kind}{local_id}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_equal_those_of_keystone() {
        let domain = "default".parse().unwrap();
        assert_eq!(
            user_id(&domain, "anna").as_str(),
            "92c802554352c3f93b0a87bef3e12fe7a6d77e85aec2f1a1cc1954a5e26f58c8"
        );
        assert_eq!(
            group_id(&domain, "devs").as_str(),
            "d2f3bcfc2cc827ff5386f0cf9af48bc690509e8b252f3b5816900bf55f302109"
        );
    }
}
