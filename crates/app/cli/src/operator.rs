//! `mainstay operator`: the users and groups with the operator role.

use std::time::Duration;

use pki::Role;
use proto::operator::v1 as wire;
use proto::operator::v1::role_service_client::RoleServiceClient;
use serde_json::json;
use telemetry::problems::printable;

use super::args::{HolderArgs, OperatorArgs, OperatorCommand};
use super::{client, stdout, table};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(30);

pub fn run(args: &OperatorArgs) -> anyhow::Result<()> {
    let output = args.ask.output;
    client::run(&args.ask, async |connection: &client::Connection| {
        let process = connection.process(Role::Api).await?;
        let mut service = RoleServiceClient::new(process.channel(ANSWER_WAIT_MAX));
        match &args.command {
            OperatorCommand::List => {
                let all = process.reply(service.list_operators(wire::ListOperatorsRequest {}).await)?.operators;
                stdout::print(output, &format_list(&all), &json!(all))
            }
            OperatorCommand::Add { holder, read_only, providers } => {
                let request = wire::AddOperatorRequest {
                    holder: Some(name_holder(holder)),
                    is_read_only: *read_only,
                    providers: providers.clone(),
                };
                let added = process.reply(service.add_operator(request).await)?;
                let text = format_change("added", &added.operator.clone().unwrap_or_default(), &added.notes);
                stdout::print(output, &text, &json!(added))
            }
            OperatorCommand::Remove(holder) => {
                let request = wire::RemoveOperatorRequest { holder: Some(name_holder(holder)) };
                let removed = process.reply(service.remove_operator(request).await)?;
                let text = format_change("removed", &removed.operator.clone().unwrap_or_default(), &removed.notes);
                stdout::print(output, &text, &json!(removed))
            }
        }
    })
}

fn name_holder(args: &HolderArgs) -> wire::HolderName {
    wire::HolderName {
        name: args.group.as_ref().or(args.user.as_ref()).cloned().unwrap_or_default(),
        domain: args.domain.clone().unwrap_or_default(),
        is_group: args.group.is_some(),
    }
}

fn format_list(all: &[wire::RoleHolder]) -> String {
    if all.is_empty() {
        return "no user or group has the operator role; assign it with `mainstay operator add USER`\n".to_owned();
    }
    let format_row = |holder: &wire::RoleHolder| {
        let providers = if holder.providers.is_empty() { "-".to_owned() } else { holder.providers.join(",") };
        [&holder.name, &holder.domain, &holder.kind, &holder.role, &providers, &holder.id]
            .map(|cell| printable(cell))
            .to_vec()
    };
    table::columns(
        &["NAME", "DOMAIN", "TYPE", "ROLE", "PROVIDERS", "ID"],
        &all.iter().map(format_row).collect::<Vec<_>>(),
    )
}

fn format_change(verb: &str, holder: &wire::RoleHolder, notes: &[String]) -> String {
    let wire::RoleHolder { kind, name, domain, role, providers, .. } = holder;
    let mut lines = vec![format!("{verb} the {kind} {name}@{domain} as a {role} operator")];
    lines.extend(providers.iter().map(|provider| format!("identity provider: {provider}")));
    lines.extend(notes.iter().map(|note| format!("note: {note}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}
