//! Runs a script of requests against a cell. `tests/released/everything.txt` describes the syntax.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::VERSIONS;
use crate::{Cell, Client, Storage, until};

const SETTLES_WITHIN: Duration = Duration::from_secs(60);

/// The results of a script.
#[derive(Default)]
pub(super) struct ScriptResults {
    /// The named responses.
    pub(super) named: BTreeMap<String, Value>,
    /// Requests that had an `Idempotency-Key`, with their responses.
    pub(super) repeats: Vec<Value>,
}

/// Runs `text` as the administrator, until a `login` statement changes the user.
pub(super) fn play(cell: &Cell, text: &str, results: &mut ScriptResults) {
    let mut client = cell.admin();
    let mut key = None;
    for line in statements(text) {
        let line = results.fill(&line);
        let (verb, rest) = line.split_once(' ').unwrap_or((&line, ""));
        match (verb, &rest.split(' ').collect::<Vec<_>>()[..]) {
            ("login", [user, password, project]) => client = cell.anonymous().login(user, password, project),
            ("operator", args) => {
                let (good, output) = cell.operator_text(args);
                assert!(good, "{line}: {output}");
            }
            ("wait", [server, status]) => drop(client.reaches(server, status)),
            ("wait", [kind, id, status]) => drop(Storage(client.clone()).becomes(kind, id, status)),
            ("until", [path, pointer, expected]) => until(&line, SETTLES_WITHIN, || {
                let body = client.get(path).body;
                if body.pointer(pointer).is_some_and(|found| found == expected) {
                    Ok(())
                } else {
                    Err(body.to_string())
                }
            }),
            ("gone", [server]) => client.vanishes(server),
            ("certificate", [name]) => drop(results.named.insert((*name).to_owned(), store_certificate(&client, name))),
            ("key", [text]) => key = Some((*text).to_owned()),
            _ => results.ask(&client, &line, key.take()),
        }
    }
}

/// Stores a new certificate with its key as a secret. It is valid for a century.
fn store_certificate(client: &Client, name: &str) -> Value {
    let arguments = "req -x509 -newkey rsa:2048 -nodes -days 36500 -subj /CN=shop.example -keyout /dev/stdout";
    let output = Command::new("openssl").args(arguments.split(' ')).output().expect("`openssl` is installed");
    assert!(output.status.success(), "{output:?}");
    let pem = String::from_utf8_lossy(&output.stdout);
    let secret = json!({ "name": name, "payload": pem, "payload_content_type": "text/plain" });
    client.post("/key-manager/v1/secrets", &secret).is(201).body
}

/// The lines without comments, joined with their continuation lines.
fn statements(text: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match (line.strip_prefix(' '), found.last_mut()) {
            (Some(more), Some(last)) => *last = format!("{last} {}", more.trim_start()),
            (Some(_) | None, _) => found.push(line.to_owned()),
        }
    }
    found
}

impl ScriptResults {
    /// Substitutes ids for names, longest names first, because one may be a prefix of another.
    fn fill(&self, line: &str) -> String {
        let mut names: Vec<_> = self.named.iter().collect();
        names.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        names.into_iter().fold(line.to_owned(), |line, (name, body)| line.replace(&format!("${name}"), &id_of(body)))
    }

    fn ask(&mut self, client: &Client, line: &str, key: Option<String>) {
        let (name, request) = match line.split_once(" = ") {
            Some((name, request)) if !name.contains(' ') => (Some(name), request),
            Some(_) | None => (None, line),
        };
        let (method, rest) = request.split_once(' ').unwrap_or_else(|| panic!("no request: {line}"));
        let (path, body) = rest.split_once(' ').map_or((rest, None), |(path, body)| (path, Some(body)));
        let mut headers = VERSIONS.to_vec();
        if path.ends_with("/file") {
            headers.push(("content-type", "application/octet-stream"));
        }
        headers.extend(key.as_deref().map(|key| ("idempotency-key", key)));
        let ask = || client.send(method, path, &headers, body.map(str::as_bytes));
        // Retry while another task is in progress on the server.
        let answer = until(line, SETTLES_WITHIN, || match ask()? {
            answer if answer.status == 409 && answer.body.to_string().contains("task_state") => {
                Err(answer.body.to_string())
            }
            answer => Ok(answer),
        });
        assert!(answer.status < 300, "{line}: {} {}", answer.status, answer.body);
        if let Some(key) = &key {
            let recorded =
                json!({ "key": key, "path": path, "body": body, "status": answer.status, "answer": answer.body });
            self.repeats.push(recorded);
        }
        name.map(|name| self.named.insert(name.to_owned(), answer.body));
    }
}

/// The id of the resource in a response, or of the first resource in its list.
pub(super) fn id_of(body: &Value) -> String {
    if let Some((_, id)) = body["secret_ref"].as_str().and_then(|url| url.rsplit_once('/')) {
        return id.to_owned();
    }
    let inner = body.as_object().filter(|all| !all.contains_key("id") && !all.contains_key("uuid"));
    let is_resource =
        |(name, value): &(&String, &Value)| !name.ends_with("links") && (value.is_object() || value.is_array());
    let resource = inner.and_then(|all| all.iter().find(is_resource)).map_or(body, |(_, resource)| resource);
    let resource = resource.get(0).unwrap_or(resource);
    match ["id", "uuid", "name"].into_iter().find_map(|field| resource.get(field)) {
        Some(Value::String(id)) => id.clone(),
        Some(other) => other.to_string(),
        None => panic!("the response has no id: {body}"),
    }
}
