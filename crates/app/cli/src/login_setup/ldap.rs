//! `mainstay ldap`.

use std::collections::BTreeMap;

use anyhow::Context;
use proto::operator::v1 as wire;
use proto::operator::v1::ldap_service_client::LdapServiceClient;

use super::input::{Secret, read_certificates};
use super::output::{
    format_access, format_changes, format_fields, format_snippet, print, print_report, print_warnings,
};
use super::{CHANGE_TIMEOUT, QUERY_TIMEOUT, call};
use crate::args::Output;
use crate::args::login_setup::{DirectoryFlags, LdapArgs, LdapCommand};
use crate::client::Cell;
use crate::stdout::quote;
use crate::table::columns;

const BIND_PASSWORD: Secret = Secret { label: "bind password", flag: "--bind-password-file" };
const USER_PASSWORD: Secret = Secret { label: "user's password", flag: "--password-file" };

/// Runs the command. `false`: a test has failed.
pub fn run(args: LdapArgs) -> anyhow::Result<bool> {
    let cell = Cell::select(&args.ask)?;
    let output = args.ask.output;
    match args.command {
        LdapCommand::Add(flags) => {
            put(&cell, output, wire::PutDirectoryRequest { create: true, ..build_request(*flags)? })?
        }
        LdapCommand::Set { flags, revocations } => {
            put(
                &cell,
                output,
                wire::PutDirectoryRequest { remove: Some(revocations.into()), ..build_request(*flags)? },
            )?;
        }
        LdapCommand::List => {
            let directories = fetch_directories(&cell, "")?;
            let row = |it: &wire::LdapDirectory| {
                vec![it.name.clone(), it.users.to_string(), it.groups.to_string(), it.urls.join(" ")]
            };
            let rows: Vec<_> = directories.iter().map(row).collect();
            print(output, &[columns(&["NAME", "USERS", "GROUPS", "SERVERS"], &rows)], &directories)?;
        }
        LdapCommand::Show { name } => {
            let directory = fetch_directories(&cell, &name)?
                .pop()
                .filter(|_| !name.is_empty())
                .context("the directory's name is empty")?;
            print(output, &format_directory(&directory), &directory)?;
        }
        LdapCommand::Remove { name } => {
            let request = wire::RemoveDirectoryRequest { name };
            let response = call(&cell, CHANGE_TIMEOUT, async |channel| {
                LdapServiceClient::new(channel).remove_directory(request).await
            })?;
            print(output, &[format_changes(&response.changes)], &response)?;
        }
        LdapCommand::Test { name, user, password_file } => {
            let password = USER_PASSWORD.read(password_file.as_deref(), false)?;
            let request = match user {
                Some(user) => wire::TestDirectoryRequest { name, user, password },
                None => wire::TestDirectoryRequest { name: String::new(), user: name, password },
            };
            let response = call(&cell, CHANGE_TIMEOUT, async |channel| {
                LdapServiceClient::new(channel).test_directory(request).await
            })?;
            return print_report(output, "ATTRIBUTE", &response.report.unwrap_or_default());
        }
        LdapCommand::Sync { name, force } => {
            let request = wire::SyncDirectoryRequest { name: name.unwrap_or_default(), force };
            let response = call(&cell, CHANGE_TIMEOUT, async |channel| {
                LdapServiceClient::new(channel).sync_directory(request).await
            })?;
            let text =
                format!("users: {}, groups: {}, changes: {}\n", response.users, response.groups, response.changes);
            print(output, &[text], &response)?;
            print_warnings(&response.warnings);
        }
    }
    Ok(true)
}

fn build_request(flags: DirectoryFlags) -> anyhow::Result<wire::PutDirectoryRequest> {
    let mut options: BTreeMap<_, _> = flags.option.into_iter().map(|option| (option.name, option.value)).collect();
    options.extend(flags.user_filter.map(|filter| ("user_filter".to_owned(), filter)));
    options.extend(flags.group_filter.map(|filter| ("group_filter".to_owned(), filter)));
    let needs_password = flags.bind_dn.as_ref().is_some_and(|dn| !dn.is_empty());
    Ok(wire::PutDirectoryRequest {
        name: flags.name,
        urls: flags.url,
        bind_dn: flags.bind_dn,
        bind_password: BIND_PASSWORD.read(flags.bind_password_file.as_deref(), needs_password)?,
        ca_certificates: read_certificates(flags.ca_file.as_deref())?,
        base: flags.base,
        options,
        add: Some(flags.grants.into()),
        ..wire::PutDirectoryRequest::default()
    })
}

fn put(cell: &Cell, output: Output, request: wire::PutDirectoryRequest) -> anyhow::Result<()> {
    let is_add = request.create;
    let response =
        call(cell, CHANGE_TIMEOUT, async |channel| LdapServiceClient::new(channel).put_directory(request).await)?;
    let mut sections = vec![format_changes(&response.changes)];
    if let Some(directory) = response.directory.as_ref().filter(|_| is_add) {
        sections.extend(format_directory(directory));
        sections.push(format_snippet("Test a login", &format!("mainstay ldap test {} USER", quote(&directory.name))));
    }
    print(output, &sections, &response)?;
    print_warnings(&response.warnings);
    Ok(())
}

fn fetch_directories(cell: &Cell, name: &str) -> anyhow::Result<Vec<wire::LdapDirectory>> {
    let request = wire::ListDirectoriesRequest { name: name.to_owned() };
    Ok(call(cell, QUERY_TIMEOUT, async |channel| LdapServiceClient::new(channel).list_directories(request).await)?
        .directories)
}

fn format_directory(directory: &wire::LdapDirectory) -> [String; 4] {
    let options: Vec<_> = directory.options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    [
        format_fields(&[
            ("domain", &format!("{} ({})", directory.name, directory.domain_id)),
            ("servers", &directory.urls.join(" ")),
            ("CA", if directory.has_ca_certificates { "stored" } else { "the host's" }),
            ("bind DN", &directory.bind_dn),
            ("base", &directory.base),
            ("users", &directory.users.to_string()),
            ("groups", &directory.groups.to_string()),
        ]),
        format_fields(&options),
        format_access(directory.access.as_ref()),
        format_snippet("clouds.yaml; add cacert if the cell has a private CA", &directory.clouds_yaml),
    ]
}
