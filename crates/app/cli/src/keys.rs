//! `mainstay keys`: lists, rotates and drops keys.
//!
//! The command sequences the steps of a rotation and stores nothing. Every state between two steps is valid, so after a crash
//! it is simply run again.

mod secrets;
mod session;
mod unlock;
mod wireguard;

use std::io::{self, IsTerminal};

use anyhow::ensure;
use clap::ValueEnum;
use daemon::home::Home;
use members::rotation::AuthorityKind;
use pki::Role;
use proto::keys::v1 as wire;
use serde_json::json;
use world::Wall;

use super::args::{ClientArgs, KeyType, Keys, KeysCommand, Output, RetainedKeyType, RotateKey};
use super::client::Cell;
use super::request::Request;
use super::{ask, host_only, rotate_authority, stdout, table};

use session::{Report, Session};

/// `mainstay keys`.
pub fn run(args: &Keys) -> anyhow::Result<()> {
    let ask = &args.ask;
    let home = || host_only::open_home(ask, "keys");
    let options = match &args.command {
        KeysCommand::List => return run_steps(ask, home()?, list),
        KeysCommand::Drop { key: RetainedKeyType::Secrets } => return run_steps(ask, home()?, secrets::drop_old),
        KeysCommand::Rotate(options) => options,
    };
    let key = select_key(options)?;
    if options.key.is_none() && !options.revoke_tokens {
        confirm_default_key()?;
    }
    match key {
        KeyType::Token => ask::send_and_print(
            &Cell::from(&home()?),
            ask.output,
            Request::RotateKeys { revoke_tokens: options.revoke_tokens },
        ),
        KeyType::Signing => run_steps(ask, home()?, rotate_signing),
        KeyType::Secrets => run_steps(ask, home()?, secrets::rotate),
        KeyType::Unlock => run_steps(ask, home()?, unlock::rotate),
        KeyType::Wireguard => run_steps(ask, home()?, async |session| wireguard::rotate(session, &options.node).await),
        KeyType::Ca => rotate_authority::run(&home()?, AuthorityKind::Cell, &options.ignore, ask.output),
        KeyType::EtcdCa => rotate_authority::run(&home()?, AuthorityKind::Etcd, &options.ignore, ask.output),
    }
}

/// The key to rotate. Refuses options that would have no effect on it.
fn select_key(RotateKey { key, revoke_tokens, node, ignore }: &RotateKey) -> anyhow::Result<KeyType> {
    let key = key.unwrap_or(KeyType::Token);
    ensure!(!revoke_tokens || key == KeyType::Token, "--revoke-tokens is only for `mainstay keys rotate token`");
    ensure!(node.is_empty() || key == KeyType::Wireguard, "--node is only for `mainstay keys rotate wireguard`");
    let is_authority = [KeyType::Ca, KeyType::EtcdCa].contains(&key);
    ensure!(ignore.is_empty() || is_authority, "--ignore is only for `mainstay keys rotate ca` and `etcd-ca`");
    Ok(key)
}

/// A person who names no key may only expect the list of keys. Scripts rely on the default, and are not asked.
fn confirm_default_key() -> anyhow::Result<()> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()) {
        return Ok(());
    }
    let values = KeyType::value_variants().iter().filter_map(KeyType::to_possible_value);
    let names: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
    eprintln!("No key was named ({}).", names.join(", "));
    let is_confirmed = api_client::prompt::confirm("Rotate the token keys?");
    ensure!(is_confirmed, "no key was rotated: name one, as in `mainstay keys rotate token`");
    Ok(())
}

/// Runs `steps` and prints their report. Fails afterwards if they are incomplete.
fn run_steps(
    ask: &ClientArgs,
    home: Home,
    steps: impl AsyncFnOnce(&Session) -> anyhow::Result<Report>,
) -> anyhow::Result<()> {
    let report = Cell::from(&home).run(async move |connection| steps(&Session::new(connection, home)).await)?;
    stdout::write(&match ask.output {
        Output::Table => report.text,
        Output::Json => serde_json::to_string_pretty(&report.json)? + "\n",
    })?;
    ensure!(report.problems.is_empty(), "{}", report.problems.join("\n  "));
    Ok(())
}

async fn list(session: &Session) -> anyhow::Result<Report> {
    let keys = session.keys_service(Role::Coordinator).await?.list().await?.keys;
    let created = |key: &wire::Key| (key.created_us > 0).then(|| api::time::rfc3339(Wall::from_micros(key.created_us)));
    let secrets = |key: &wire::Key| (key.r#type == "secrets").then_some(key.secrets);
    let state = |key: &wire::Key| if key.is_active { "active" } else { "retired" };
    let row = |key: &wire::Key| {
        let (since, secrets) = (created(key), secrets(key).map(|count| count.to_string()));
        let names = [key.r#type.clone(), key.id.clone(), key.holder.clone(), state(key).to_owned()];
        names.into_iter().chain([since, secrets].map(Option::unwrap_or_default)).collect()
    };
    let value = |key: &wire::Key| {
        json!({ "type": key.r#type, "id": key.id, "holder": key.holder, "state": state(key), "created": created(key),
                "secrets": secrets(key) })
    };
    let rows: Vec<Vec<String>> = keys.iter().map(row).collect();
    let text = table::columns(&["KEY", "ID", "HOLDER", "STATE", "CREATED", "SECRETS"], &rows);
    Ok(Report { text, json: keys.iter().map(value).collect(), problems: Vec::new() })
}

async fn rotate_signing(session: &Session) -> anyhow::Result<Report> {
    let coordinator = session.keys_service(Role::Coordinator).await?;
    let rotated = coordinator.client().rotate_signing_keys(wire::RotateSigningKeysRequest {}).await;
    coordinator.response(rotated)?;
    let text = "each process signs with a new key from now on; operations that were accepted earlier complete\n";
    Ok(Report { text: text.to_owned(), json: json!({ "rotated": "signing" }), problems: Vec::new() })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::args::{Args, Command};
    use super::*;

    fn parse(words: &str) -> anyhow::Result<KeyType> {
        let args = Args::try_parse_from(["mainstay", "keys", "rotate"].into_iter().chain(words.split_whitespace()))?;
        let Command::Keys(Keys { command: KeysCommand::Rotate(options), .. }) = args.command else { panic!("{words}") };
        select_key(&options)
    }

    #[test]
    fn options_of_another_key_are_refused() {
        for (words, key) in [
            ("", KeyType::Token),
            ("--revoke-tokens", KeyType::Token),
            ("WireGuard --node n1", KeyType::Wireguard),
            ("etcd-CA --ignore c3", KeyType::EtcdCa),
        ] {
            assert_eq!(parse(words).unwrap(), key);
        }
        for words in ["secrets --revoke-tokens", "--node n1", "unlock --ignore c3", "everything"] {
            assert!(parse(words).is_err(), "{words}");
        }
    }
}
