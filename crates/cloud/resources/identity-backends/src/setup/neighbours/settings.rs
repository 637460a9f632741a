//! The settings that connect a program to the cell, in the syntax of its configuration file. Pure.

use std::collections::BTreeMap;

use identity::ops::neighbours::SERVICE_PROJECT;

use super::error::RegistrationError;
use super::program::{Program, STACK_DOMAIN, ServiceName};

/// Refuses a value that the program would read differently, however it is quoted.
pub(super) fn check_value(program: Program, label: &'static str, value: &str) -> Result<(), RegistrationError> {
    let reserved = if program == Program::Radosgw { "\\\"$" } else { "\\\"" };
    if value.contains(|letter: char| letter.is_control() || reserved.contains(letter)) {
        return Err(RegistrationError::Unwritable(label));
    }
    Ok(())
}

/// A file for oslo.config or Ceph.
#[derive(Default)]
struct IniFile(String);

impl IniFile {
    fn add_line(&mut self, line: &str) {
        self.0.extend([line, "\n"]);
    }

    fn open_section(&mut self, name: &str) {
        self.add_line(&format!("\n[{name}]"));
    }

    fn set(&mut self, key: &str, value: &str) {
        // oslo.config substitutes `$name`, and Ceph begins a comment anywhere in an unquoted value.
        let value = value.replace('$', "$$");
        let quote = if value.contains([' ', '#', ';', '\'', '=', '[']) { "\"" } else { "" };
        self.add_line(&format!("{key} = {quote}{value}{quote}"));
    }

    fn set_password(&mut self, key: &str, password: Option<&String>) {
        match password {
            Some(password) => self.set(key, password),
            // A placeholder would override the working password in another file.
            None => self.add_line(&format!("# {key} is unchanged: retain your present line.")),
        }
    }
}

pub(super) struct ServiceSettings<'a> {
    pub(super) service: &'a ServiceName,
    /// The service's public URL.
    pub(super) url: &'a str,
    /// The identity endpoint without its version.
    pub(super) identity_url: &'a str,
    pub(super) region: &'a str,
    /// The name of the default domain.
    pub(super) domain: &'a str,
    pub(super) ca_path: &'a str,
    pub(super) passwords: &'a BTreeMap<String, String>,
}

impl ServiceSettings<'_> {
    pub(super) fn format_auth_url(&self) -> String {
        format!("{}/v3", self.identity_url)
    }

    pub(super) fn format(&self) -> String {
        let mut file = IniFile::default();
        let program = Program::for_type(&self.service.service_type);
        let location = if program == Program::Radosgw { "the host's trust store" } else { self.ca_path };
        file.add_line(&format!("# The API's CA certificates, which --save-ca writes, must be in {location}"));
        match program {
            Program::Radosgw => self.add_radosgw(&mut file),
            Program::Designate => self.add_designate(&mut file),
            Program::Heat => self.add_heat(&mut file),
            Program::Barbican => {
                file.open_section("DEFAULT");
                file.set("host_href", self.url);
                self.add_middleware(&mut file);
            }
            Program::Other => self.add_middleware(&mut file),
        }
        file.0
    }

    fn add_radosgw(&self, file: &mut IniFile) {
        // It applies to gateways of any name.
        file.open_section("client");
        file.set("rgw_keystone_url", self.identity_url);
        file.set("rgw_keystone_api_version", "3");
        file.set("rgw_keystone_admin_user", &self.service.name);
        file.set_password("rgw_keystone_admin_password", self.passwords.get(&self.service.name));
        file.set("rgw_keystone_admin_project", SERVICE_PROJECT);
        file.set("rgw_keystone_admin_domain", self.domain);
        // Every accepted role may write, so `reader` is not one.
        file.set("rgw_keystone_accepted_roles", "member,admin");
        file.set("rgw_keystone_implicit_tenants", "true");
        file.set("rgw_swift_account_in_url", "true");
        file.set("rgw_s3_auth_use_keystone", "true");
    }

    fn add_designate(&self, file: &mut IniFile) {
        file.open_section("service:api");
        file.set("auth_strategy", "keystone");
        // Behind a proxy, links from the request's host would lack its scheme and prefix.
        file.set("enable_host_header", "false");
        file.set("api_base_uri", &format!("{}/", self.url));
        // The old defaults let a reader change zones.
        file.open_section("oslo_policy");
        file.set("enforce_new_defaults", "true");
        file.open_section("keystone");
        file.set("cafile", self.ca_path);
        file.set("region_name", self.region);
        file.open_section("network_api:neutron");
        file.set("ca_certificates_file", self.ca_path);
        self.add_middleware(file);
    }

    fn add_heat(&self, file: &mut IniFile) {
        file.open_section("DEFAULT");
        file.set("region_name_for_services", self.region);
        file.set("stack_user_domain_name", STACK_DOMAIN.name);
        file.set("stack_domain_admin", STACK_DOMAIN.admin);
        file.set_password("stack_domain_admin_password", self.passwords.get(STACK_DOMAIN.admin));
        file.open_section("clients");
        file.set("ca_file", self.ca_path);
        file.open_section("clients_keystone");
        file.set("auth_uri", &self.format_auth_url());
        // A trust is the scope of this login.
        file.open_section("trustee");
        self.add_login(file);
        file.open_section("ec2authtoken");
        self.add_project_login(file);
        // Heat appends the version here.
        file.set("endpoint_override", self.identity_url);
        self.add_middleware(file);
    }

    fn add_middleware(&self, file: &mut IniFile) {
        file.open_section("keystone_authtoken");
        self.add_project_login(file);
        file.set("www_authenticate_uri", &self.format_auth_url());
        file.set("region_name", self.region);
        // Without it, application credentials with access rules are refused.
        file.set("service_type", &self.service.service_type);
        file.set("service_token_roles_required", "true");
        // A revoked token fails at once instead of after five minutes.
        file.set("token_cache_time", "-1");
    }

    fn add_project_login(&self, file: &mut IniFile) {
        self.add_login(file);
        file.set("project_name", SERVICE_PROJECT);
        file.set("project_domain_name", self.domain);
        file.set("cafile", self.ca_path);
    }

    fn add_login(&self, file: &mut IniFile) {
        file.set("auth_type", "password");
        file.set("auth_url", &self.format_auth_url());
        file.set("username", &self.service.name);
        file.set_password("password", self.passwords.get(&self.service.name));
        file.set("user_domain_name", self.domain);
    }
}
