//! `mainstay sso`.

use anyhow::Context;
use api_client::https::Trust;
use proto::operator::v1 as wire;
use proto::operator::v1::sso_service_client::SsoServiceClient;

use super::input::{Secret, read_certificates, read_file};
use super::output::{
    format_access, format_changes, format_fields, format_snippet, print, print_report, print_warnings,
};
use super::{CHANGE_TIMEOUT, QUERY_TIMEOUT, call};
use crate::args::Output;
use crate::args::login_setup::{ProviderChanges, ProviderFlags, ProviderTest, SsoArgs, SsoCommand};
use crate::client::Cell;
use crate::oidc;
use crate::table::{columns, span};

const CLIENT_SECRET: Secret = Secret { label: "client secret", flag: "--client-secret-file" };

/// Runs the command. `false`: a test has failed.
pub fn run(args: SsoArgs) -> anyhow::Result<bool> {
    let cell = Cell::select(&args.ask)?;
    let output = args.ask.output;
    match args.command {
        SsoCommand::Add(flags) => {
            put(&cell, output, wire::PutProviderRequest { create: true, ..build_request(*flags)? })?
        }
        SsoCommand::Set(changes) => put(&cell, output, build_change(&cell, *changes)?)?,
        SsoCommand::List => {
            let providers = fetch_providers(&cell, "")?;
            let row = |it: &wire::SsoProvider| {
                [it.name.as_str(), describe_state(it), &it.issuer, &it.client_id].map(str::to_owned).to_vec()
            };
            let rows: Vec<_> = providers.iter().map(row).collect();
            print(output, &[columns(&["NAME", "STATE", "ISSUER", "CLIENT"], &rows)], &providers)?;
        }
        SsoCommand::Show { name } => {
            let provider = fetch_provider(&cell, &name)?;
            let mut sections = vec![format_settings(&provider), format_access(provider.access.as_ref())];
            sections.extend(format_snippets(&provider));
            print(output, &sections, &provider)?;
        }
        SsoCommand::Remove { name } => {
            let request = wire::RemoveProviderRequest { name };
            let response = call(&cell, CHANGE_TIMEOUT, async |channel| {
                SsoServiceClient::new(channel).remove_provider(request).await
            })?;
            print(output, &[format_changes(&response.changes)], &response)?;
        }
        SsoCommand::Test(flags) => return test(&cell, output, flags),
    }
    Ok(true)
}

fn build_request(flags: ProviderFlags) -> anyhow::Result<wire::PutProviderRequest> {
    let needs_secret = !flags.public_client && flags.client_id.as_ref().is_some_and(|id| !id.is_empty());
    let secret = CLIENT_SECRET.read(flags.client_secret_file.as_deref(), needs_secret)?;
    Ok(wire::PutProviderRequest {
        name: flags.name,
        issuer: flags.issuer,
        client_id: flags.client_id,
        client_secret: secret.or(flags.public_client.then(String::new)),
        ca_certificates: read_certificates(flags.ca_file.as_deref())?,
        audiences: flags.cli_client_id.into_iter().chain(flags.audience).collect(),
        scopes: flags.scope,
        user_claim: flags.user_claim,
        groups_claim: flags.groups_claim,
        personal_project_role: flags.personal_project,
        personal_project_claim: flags.personal_project_claim,
        lifetime: flags.lifetime,
        add_conditions: flags.require,
        add: Some(flags.grants.into()),
        allow_everyone: flags.allow_everyone,
        replace_mapping: flags.replace_mapping,
        description: flags.description,
        ..wire::PutProviderRequest::default()
    })
}

fn build_change(cell: &Cell, changes: ProviderChanges) -> anyhow::Result<wire::PutProviderRequest> {
    let mut flags = changes.flags;
    // The request replaces the whole list, and this flag names only its first entry.
    if flags.cli_client_id.is_some() && flags.audience.is_empty() {
        flags.audience = fetch_provider(cell, &flags.name)?.audiences;
    }
    if changes.no_personal_project {
        flags.personal_project = Some(String::new());
    }
    Ok(wire::PutProviderRequest {
        remove: Some(changes.revocations.into()),
        remove_conditions: changes.drop_require,
        enabled: changes.enabled,
        ..build_request(flags)?
    })
}

fn put(cell: &Cell, output: Output, request: wire::PutProviderRequest) -> anyhow::Result<()> {
    let is_add = request.create;
    let response =
        call(cell, CHANGE_TIMEOUT, async |channel| SsoServiceClient::new(channel).put_provider(request).await)?;
    let mut sections = vec![format_changes(&response.changes)];
    if let Some(provider) = response.provider.as_ref().filter(|_| is_add) {
        let source = if provider.device_client.is_some() { "--login" } else { "--token-file FILE" };
        sections.extend(format_snippets(provider));
        sections.push(format_snippet("Test a login", &format!("mainstay sso test {} {source}", provider.name)));
    }
    print(output, &sections, &response)?;
    print_warnings(&response.warnings);
    Ok(())
}

fn fetch_providers(cell: &Cell, name: &str) -> anyhow::Result<Vec<wire::SsoProvider>> {
    let request = wire::ListProvidersRequest { name: name.to_owned() };
    Ok(call(cell, QUERY_TIMEOUT, async |channel| SsoServiceClient::new(channel).list_providers(request).await)?
        .providers)
}

fn fetch_provider(cell: &Cell, name: &str) -> anyhow::Result<wire::SsoProvider> {
    fetch_providers(cell, name)?.pop().filter(|_| !name.is_empty()).context("the provider's name is empty")
}

fn test(cell: &Cell, output: Output, flags: ProviderTest) -> anyhow::Result<bool> {
    let token =
        if flags.login { Some(log_in(cell, &flags)?) } else { read_file(flags.token_file.as_deref(), "--token-file")? };
    let request = wire::TestProviderRequest {
        token: token.unwrap_or_default(),
        claims: read_file(flags.claims_file.as_deref(), "--claims-file")?.unwrap_or_default(),
        name: flags.name,
    };
    let response =
        call(cell, CHANGE_TIMEOUT, async |channel| SsoServiceClient::new(channel).test_provider(request).await)?;
    print_report(output, "CLAIM", &response.report.unwrap_or_default())
}

/// Fetches the token that a client with the printed `clouds.yaml` would send.
fn log_in(cell: &Cell, flags: &ProviderTest) -> anyhow::Result<String> {
    let settings = fetch_provider(cell, &flags.name)?.device_client;
    let settings = settings.context("the provider has no client for people; use --token-file or --claims-file")?;
    let client = oidc::Client {
        discovery_url: Some(settings.discovery_url),
        token_url: None,
        device_url: None,
        id: settings.id,
        secret: CLIENT_SECRET.read(flags.client_secret_file.as_deref(), settings.needs_secret)?,
        scope: settings.scope,
    };
    let tokens = client.fetch_tokens(&Trust::system_and(settings.ca_certificates.as_bytes())?, &oidc::Grant::Device);
    let tokens = tokens
        .with_context(|| format!("the login has failed; the client {:?} must allow the device flow", client.id))?;
    tokens
        .id_token
        .filter(|token| !token.is_empty())
        .context("the provider has sent no ID token; allow the scope openid for the client")
}

fn describe_state(provider: &wire::SsoProvider) -> &'static str {
    if [&provider.issuer, &provider.protocol, &provider.mapping].iter().any(|part| part.is_empty()) {
        return "incomplete";
    }
    if provider.enabled { "enabled" } else { "disabled" }
}

fn format_settings(provider: &wire::SsoProvider) -> String {
    let conditions: Vec<_> = provider.conditions.iter().map(|it| format!("{}={}", it.claim, it.value)).collect();
    let origin = if provider.has_custom_mapping { " (hand-written)" } else { "" };
    let personal = format!("{} on user-{{{}}}", provider.personal_project_role, provider.personal_project_claim);
    format_fields(&[
        ("name", &provider.name),
        ("description", &provider.description),
        ("state", describe_state(provider)),
        ("domain", &format!("{} ({})", provider.domain, provider.domain_id)),
        ("issuer", &provider.issuer),
        ("CA", if provider.has_ca_certificates { "stored" } else { "the host's" }),
        ("client", &provider.client_id),
        ("client secret", if provider.has_client_secret { "stored" } else { "" }),
        ("audiences", &provider.audiences.join(" ")),
        ("scopes", &provider.scopes.join(" ")),
        ("protocol", &provider.protocol),
        ("mapping", &format!("{}{origin}", provider.mapping)),
        ("user claim", &provider.user_claim),
        ("groups claim", &provider.groups_claim),
        ("requires", &conditions.join(" ")),
        ("personal project", if provider.personal_project_role.is_empty() { "" } else { &personal }),
        ("lifetime", &span(provider.lifetime_seconds)),
    ])
}

fn format_snippets(provider: &wire::SsoProvider) -> [String; 3] {
    [
        format_snippet("Register this redirect URI at the provider", &provider.redirect_uri),
        format_snippet("clouds.yaml; add cacert if the cell or the provider has a private CA", &provider.clouds_yaml),
        format_snippet("Horizon's local_settings.py", &provider.horizon_settings),
    ]
}
