//! `mainstay service`.

use anyhow::Context;
use config::{Scope, keys};
use proto::operator::v1 as wire;
use proto::operator::v1::neighbour_service_client::NeighbourServiceClient;
use proto::operator::v1::operator_service_client::OperatorServiceClient;

use super::input::Secret;
use super::output::{format_changes, print, print_warnings};
use super::{CHANGE_TIMEOUT, QUERY_TIMEOUT, call};
use crate::args::Output;
use crate::args::service::{ServiceArgs, ServiceCommand, ServiceFlags};
use crate::client::Cell;
use crate::table::columns;

const PASSWORD: Secret = Secret { label: "password", flag: "--password-file" };

/// Runs the command.
pub fn run(args: ServiceArgs) -> anyhow::Result<()> {
    let cell = Cell::select(&args.ask)?;
    let output = args.ask.output;
    match args.command {
        ServiceCommand::Add(flags) => add(&cell, output, flags),
        ServiceCommand::List => {
            let response = call(&cell, QUERY_TIMEOUT, async |channel| {
                NeighbourServiceClient::new(channel).list_neighbours(wire::ListNeighboursRequest {}).await
            })?;
            let format_row = |it: &wire::Neighbour| {
                let state = if it.enabled { "enabled" } else { "disabled" };
                [it.name.as_str(), &it.r#type, state, &it.url].map(str::to_owned).to_vec()
            };
            let rows: Vec<_> = response.services.iter().map(format_row).collect();
            print(output, &[columns(&["NAME", "TYPE", "STATE", "URL"], &rows)], &response.services)
        }
        ServiceCommand::Remove { name, force } => {
            let request = wire::RemoveNeighbourRequest { name, force };
            let response = call(&cell, CHANGE_TIMEOUT, async |channel| {
                NeighbourServiceClient::new(channel).remove_neighbour(request).await
            })?;
            print(output, &[format_changes(&response.changes)], &response)
        }
    }
}

fn add(cell: &Cell, output: Output, flags: ServiceFlags) -> anyhow::Result<()> {
    let request = wire::PutNeighbourRequest {
        name: flags.name,
        r#type: flags.service_type,
        url: flags.url,
        internal_url: flags.internal_url,
        password: PASSWORD.read(flags.password_file.as_deref(), false)?,
        new_password: flags.new_password,
        ca_path: flags.ca_path,
    };
    let mut response =
        call(cell, QUERY_TIMEOUT, async |channel| NeighbourServiceClient::new(channel).put_neighbour(request).await)?;
    if let Some(roles) = &response.domain_grantable_roles {
        let key = keys::DOMAIN_ROLES.spec().name;
        set_config(cell, key, roles)
            .with_context(|| format!("the service is registered, but {key} is not set; repeat the command"))?;
        response.changes.push(format!("set {key} to {roles}"));
    }
    if let Some(file) = &flags.save_ca {
        std::fs::write(file, &response.ca_certificates).with_context(|| {
            format!(
                "the service is registered, but {} cannot be written; repeat with another --save-ca",
                file.display()
            )
        })?;
    }
    // Standard output has only the settings, so that it can be redirected into a configuration file.
    eprint!("{}", format_changes(&response.changes));
    print_warnings(&response.warnings);
    print(output, std::slice::from_ref(&response.settings), &response)
}

fn set_config(cell: &Cell, key: &str, value: &str) -> anyhow::Result<()> {
    let request =
        wire::SetConfigRequest { key: key.to_owned(), scope: Scope::Cell.to_string(), value: value.to_owned() };
    cell.run(async |connection| {
        let coordinator = connection.coordinator().await?;
        let response = OperatorServiceClient::new(coordinator.channel(QUERY_TIMEOUT)).set_config(request).await;
        coordinator.reply(response).map(drop)
    })
}
