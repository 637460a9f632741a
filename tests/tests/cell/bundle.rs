//! Bundles contain no secret, list silent processes, and work without a store. Failed operations stay traceable.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cell_tests::records::read_stopped;
use cell_tests::released::{self, ReleasedHome};
use cell_tests::{Cell, Client, ProcessSet, SplitCell, Storage, authority, base64, command, until};
use prost::Message;
use proto::recording::v1::Recording;
use proto::recording::v1::event::Kind;
use serde_json::{Value, json};

const WITHIN: Duration = Duration::from_secs(60);
/// A part of every value that the test chooses.
const MARKER: &str = "PlantedSecret";
const PUBLIC_KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl";
const COMPUTE_VERSION: [(&str, &str); 1] = [("openstack-api-version", "compute 2.52")];

/// The files of a bundle by path, as `tar` unpacks them.
struct BundleFiles(BTreeMap<String, Vec<u8>>);

impl BundleFiles {
    fn collect(cell: &Cell, args: &[&str]) -> BundleFiles {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("bundle.tar.gz");
        cell.operator(&[&["bundle", "--to", file.to_str().expect("the path is text")], args].concat());
        assert_eq!(file.metadata().expect("the bundle exists").permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(dir.path()).expect("a directory").count(), 1, "no temporary file is left");
        assert!(
            Command::new("tar")
                .arg("-xzf")
                .arg(&file)
                .arg("-C")
                .arg(dir.path())
                .status()
                .expect("tar can be started")
                .success()
        );
        BundleFiles(files_below(&dir.path().join("mainstay-bundle")))
    }

    #[track_caller]
    fn text(&self, path: &str) -> String {
        let content = self.0.get(path).unwrap_or_else(|| panic!("{path} is not among {:#?}", self.0.keys()));
        String::from_utf8_lossy(content).into_owned()
    }

    /// The manifest's entry for `process`.
    fn process(&self, process: &str) -> Value {
        let manifest: Value = serde_json::from_str(&self.text("manifest.json")).expect("the manifest is JSON");
        let found = manifest["processes"].as_array().expect("a list").iter().find(|entry| entry["process"] == process);
        found.cloned().unwrap_or_else(|| panic!("{process} is not listed: {}", manifest["processes"]))
    }

    /// The path of a file that has `secret` raw, as hexadecimal digits, or in base64 at any offset.
    fn find(&self, secret: &[u8]) -> Option<&str> {
        let hex: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
        let aligned = (0..3).map(|skipped| base64(&secret[skipped..][..(secret.len() - skipped) / 3 * 3]));
        let raw = String::from_utf8_lossy(secret).into_owned();
        let forms: Vec<String> = aligned.chain([raw, hex.to_uppercase(), hex]).collect();
        let has_secret = |content: &[u8]| {
            let text = String::from_utf8_lossy(content);
            forms.iter().any(|form| text.contains(form))
        };
        self.0.iter().find(|(_, content)| has_secret(content)).map(|(path, _)| path.as_str())
    }

    /// The volume keys in the recorded commands.
    fn volume_keys(&self) -> Vec<String> {
        let files = self.0.iter().filter(|(path, _)| path.contains("/recordings/") && path.ends_with(".pb"));
        let transitions =
            files.flat_map(|(_, content)| Recording::decode(&content[..]).expect("a recording").transitions);
        let commands = transitions.flat_map(|transition| transition.events).filter_map(|event| {
            let Some(Kind::Call(call)) = event.kind else { return None };
            call.method
                .ends_with("/Perform")
                .then(|| proto::agent::v1::PerformRequest::decode(call.request).expect("a command"))
        });
        commands.flat_map(|command| command.keys).map(|key| key.key).collect()
    }
}

fn files_below(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).expect("a directory").flatten() {
        let name = entry.file_name().into_string().expect("the name is text");
        if entry.path().is_dir() {
            files.extend(files_below(&entry.path()).into_iter().map(|(path, bytes)| (format!("{name}/{path}"), bytes)));
        } else {
            files.insert(name, std::fs::read(entry.path()).expect("a readable file"));
        }
    }
    files
}

/// A server that closes every connection, and its address.
fn closing_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    address
}

/// Creates a server with a secret in each attribute that can hold one.
fn create_with_secrets(admin: &Client, name: &str) -> String {
    let mut body = admin.server(name);
    let encoded = base64(format!("#cloud-config\npassword: {MARKER}").as_bytes());
    let attributes = json!({ "user_data": encoded, "personality": [{ "path": format!("/{MARKER}"), "contents": encoded }],
        "adminPass": MARKER, "key_name": "mine", "metadata": { MARKER: MARKER }, "description": MARKER, "tags": [MARKER] });
    body["server"].as_object_mut().expect("an object").extend(attributes.as_object().expect("an object").clone());
    let created = admin.send("POST", "/compute/v2.1/servers", &COMPUTE_VERSION, Some(body.to_string().as_bytes()));
    created.expect("an answer").is(202).text("/server/id")
}

/// Makes the secrets of the identity and image services, and returns those that the cell generates.
fn plant_credentials(cell: &Cell, admin: &Client, mock: &str) -> Vec<String> {
    let user = json!({ "user": { "name": "alice", "password": MARKER, "email": format!("{MARKER}@example.org") } });
    admin.post("/identity/v3/users", &user).is(201);
    let wrong = json!({ "name": MARKER, "domain": { "id": "default" }, "password": MARKER });
    let login = json!({ "auth": { "identity": { "methods": ["password"], "password": { "user": wrong } } } });
    cell.anonymous().post("/identity/v3/auth/tokens", &login).is(401);
    let own = admin.get("/identity/v3/users?name=admin").is(200).text("/users/0/id");
    let credential = json!({ "application_credential": { "name": "ci", "secret": MARKER } });
    admin.post(&format!("/identity/v3/users/{own}/application_credentials"), &credential).is(201);
    let key = json!({ "keypair": { "name": "mine", "public_key": format!("ssh-ed25519 {PUBLIC_KEY} {MARKER}") } });
    admin.post("/compute/v2.1/os-keypairs", &key).is_created();

    cell.operator(&["config", "set", "image.import_from", mock]);
    let image = json!({ "name": "fetched", "disk_format": "raw", "container_format": "bare", MARKER: MARKER });
    let path = format!("/image/v2/images/{}/import", admin.post("/image/v2/images", &image).is(201).text("/id"));
    let import = json!({ "method": { "name": "web-download", "uri": format!("http://{mock}/image?token={MARKER}") } });
    until("the import is accepted", WITHIN, || {
        let answer = admin.post(&path, &import);
        if answer.status == 202 { Ok(()) } else { Err(answer.body.to_string()) }
    });
    let join_token =
        cell.operator(&["token", "create", "--role", "agent"])["token"].as_str().expect("a token").to_owned();
    let password = std::fs::read_to_string(cell.path("admin-password")).expect("a readable file");
    vec![admin.token().to_owned(), join_token, password.trim().to_owned(), PUBLIC_KEY.to_owned()]
}

fn attach_encrypted_volume(admin: &Client, server: &str) -> String {
    let luks = admin.post("/volume/v3/types", &json!({ "volume_type": { "name": "luks" } })).is_created();
    let encryption = json!({ "encryption": { "provider": "luks", "control_location": "front-end" } });
    admin.post(&format!("/volume/v3/types/{}/encryption", luks.text("/volume_type/id")), &encryption).is_created();
    let storage = Storage(admin.clone());
    let volume = storage
        .create(&json!({ "size": 1, "volume_type": "luks", "description": MARKER, "metadata": { "a": MARKER } }));
    storage.attach(server, &volume);
    volume
}

/// The keys in the home, and the secrets in the store in their stored form.
fn stored_secrets(cell: &Cell, volume: &str) -> Vec<Vec<u8>> {
    let keys = files_below(&cell.path("pki")).into_iter().filter(|(name, _)| !name.ends_with(".crt"));
    let unlock_key = std::fs::read(cell.path("unlock.key")).expect("a readable file");
    let files =
        keys.map(|(_, content)| content).chain([unlock_key, authority(&cell.home()).key_pem.clone().into_bytes()]);
    let longest_line =
        |content: Vec<u8>| content.split(|byte| *byte == b'\n').max_by_key(|line| line.len()).expect("a line").to_vec();
    let mut secrets: Vec<Vec<u8>> = files.map(longest_line).filter(|line| line.len() >= 32).collect();
    let records = read_stopped(cell).records;
    let stored =
        proto::volume::state::v1::Volume::decode(&records[&format!("vol/volume/{volume}")][1..]).expect("a volume");
    secrets.push(stored.encryption.expect("it is encrypted").key.into_bytes());
    for (key, value) in &records {
        if key.starts_with("user/") {
            secrets.push(
                proto::identity::state::v1::User::decode(&value[1..]).expect("a user").password_hash.into_bytes(),
            );
        }
        secrets.extend(key.strip_prefix("join-token/").map(|hash| hash.as_bytes().to_vec()));
    }
    secrets
}

#[test]
fn planted_secrets_are_in_no_bundle() {
    let (mut cell, mock) = (Cell::of_fakes(1), closing_server());
    let url = format!("http://me:{MARKER}@{mock}");
    cell.set_options(&["--otlp-endpoint", &url]);
    for (name, value) in [("MAINSTAY_LOG", "debug"), ("AWS_SECRET_ACCESS_KEY", MARKER), ("HTTPS_PROXY", &url)] {
        cell.set_variable(name, OsStr::new(value));
    }
    cell.run();
    cell.all_nodes_up();
    let admin = cell.admin();
    let generated = plant_credentials(&cell, &admin, &mock);
    let server = create_with_secrets(&admin, "web");
    admin.reaches(&server, "ACTIVE");
    let volume = attach_encrypted_volume(&admin, &server);
    std::fs::write(cell.path("agents/node-1/fake/broken-node-1"), "no guest starts").unwrap();
    admin.reaches(&create_with_secrets(&admin, "doomed"), "ERROR");

    let (whole, narrowed) = (BundleFiles::collect(&cell, &[]), BundleFiles::collect(&cell, &["--server", "web"]));
    assert_eq!(["control/main", "agent/node-1"].map(|name| whole.process(name)["outcome"].clone()), ["answered"; 2]);
    let log = whole.text("processes/control/main/log.txt");
    assert!(log.contains("no token was issued") && !log.contains("frame="), "only Mainstay's own lines: {log}");
    assert!(whole.text("processes/control/main/config.json").contains("image.import_from"));
    assert!(whole.text("processes/agent/node-1/failed-spans.jsonl").contains("no guest starts"));
    assert!(
        whole.text("cell/status.json").contains("control/main")
            && whole.text("cell/inventory.jsonl").contains("p/node/node-1")
    );
    let records = narrowed.text("cell/records.jsonl");
    for expected in
        [&format!("srv/server/{server}"), &format!("vol/volume/{volume}"), "\"port/", "\"subnet/", "\"image/"]
    {
        assert!(records.contains(expected), "{expected}: {records}");
    }
    assert!(whole.text("cell/records.jsonl").contains("doomed") && !records.contains("doomed"));
    let keys = narrowed.volume_keys();
    assert!(!keys.is_empty() && keys.iter().all(|key| key == "[redacted]"), "{keys:?}");
    let (succeeded, error) =
        cell.operator_text(&["bundle", "--to", &cell.path("b").display().to_string(), "--server", "wbe"]);
    assert!(!succeeded && error.contains("no server") && !cell.path("b").exists(), "{error}");

    cell.kill_all();
    let stopped = BundleFiles::collect(&cell, &[]);
    for name in ["control/main", "agent/node-1"] {
        let entry = stopped.process(name);
        assert_eq!((&entry["outcome"], &entry["from_home"]), (&json!("no-answer"), &json!(true)), "{entry}");
        assert!(stopped.text(&format!("processes/{name}/log.txt")).contains("the process has started"));
    }
    assert!(stopped.text("cell/records.jsonl").contains(&server));
    assert!(stopped.text("processes/control/main/recordings.jsonl").contains("doomed"));

    let chosen = generated.into_iter().chain([MARKER.to_owned()]).map(String::into_bytes);
    for secret in chosen.chain(stored_secrets(&cell, &volume)) {
        let found = [&whole, &narrowed, &stopped].map(|bundle| bundle.find(&secret));
        assert_eq!(found, [None; 3], "{}", String::from_utf8_lossy(&secret));
    }
    assert!(whole.find(b"doomed").is_some(), "the search finds what is there");
}

#[test]
fn deleted_failure_is_traced_after_all_restart() {
    const ROLES: [&str; 6] = ["liveness", "store", "scheduler", "coordinator", "api", "agents"];
    let (cell, _) = ProcessSet::with_new_cell();
    let mut processes = SplitCell::start(&cell, 1);
    cell.all_nodes_up();
    let admin = cell.admin();
    admin.reaches(&admin.create("healthy"), "ACTIVE");
    std::fs::write(cell.path("agents/node-1/fake/broken-node-1"), "no guest starts").unwrap();
    let server = admin.create("doomed");
    admin.reaches(&server, "ERROR");
    admin.delete(&format!("/compute/v2.1/servers/{server}")).is(204);
    admin.vanishes(&server);
    until("the coordinator has saved the spans of the others", WITHIN, || {
        let saved = std::fs::read(cell.path("diagnostics/coordinator-one/spans/failed")).unwrap_or_default();
        let saved = String::from_utf8_lossy(&saved).into_owned();
        if saved.contains("api/one") && saved.contains("scheduler/one") { Ok(()) } else { Err(saved) }
    });

    until("the coordinator has saved its recording", WITHIN, || {
        let files =
            std::fs::read_dir(cell.path("diagnostics/coordinator-one/recordings")).into_iter().flatten().flatten();
        let names: Vec<String> = files.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
        if names.iter().any(|name| !name.starts_with('.')) { Ok(()) } else { Err(format!("{names:?}")) }
    });

    ROLES.into_iter().for_each(|role| processes.kill(role));
    ROLES.into_iter().for_each(|role| processes.run(role));
    cell.all_nodes_up();
    let trace = until("every process shows its spans", WITHIN, || {
        let trace = cell.try_operator(&["trace", "doomed"])?;
        let spans = trace["spans"].as_array().unwrap();
        let has_spans = |process: &&str| spans.iter().any(|span| span["process"] == *process);
        let is_complete = ["api/one", "coordinator/one", "scheduler/one", "agent/node-1"].iter().all(has_spans);
        if is_complete { Ok(trace) } else { Err(trace.to_string()) }
    });
    assert!(trace["spans"].to_string().contains("no guest starts"), "{trace}");
    assert_eq!(trace["actions"][0]["server"], server);
    assert_eq!(cell.operator(&["trace", "healthy"])["spans"], json!([]), "successful requests are not retained");

    // A coordinator that starts without the store has no view, and still answers.
    ["store", "scheduler", "coordinator", "api"].into_iter().for_each(|role| processes.kill(role));
    let mut serve = command();
    serve.args(["serve", "--roles", "coordinator", "--name", "one", "--rpc-listen", "127.0.0.1:0", "--home"]);
    let mut starting = KillOnDrop(serve.arg(cell.home()).stderr(std::process::Stdio::null()).spawn().unwrap());
    let bundle = until("the starting coordinator answers", WITHIN, || {
        if starting.0.try_wait().unwrap().is_some() {
            starting.0 = serve.spawn().unwrap();
        }
        let bundle = BundleFiles::collect(&cell, &["--server", "doomed"]);
        let entry = bundle.process("coordinator/one");
        if entry["outcome"] == "answered" { Ok(bundle) } else { Err(entry.to_string()) }
    });
    assert_eq!(
        ["agent/node-1", "api/one"].map(|name| bundle.process(name)["outcome"].clone()),
        ["answered", "no-answer"]
    );
    assert!(bundle.text("processes/coordinator/one/recordings.jsonl").contains(&server));
    assert!(bundle.text("processes/coordinator/one/log.txt").matches("the process has started").count() >= 3);
}

#[test]
fn redacted_records_of_a_released_cell_still_decode() {
    let cell = ReleasedHome::find(released::ALL.last().unwrap()).unpack();
    let mut tables = std::collections::BTreeSet::new();
    for (key, value) in read_stopped(&cell).records {
        let (key, revision) = (key.as_bytes(), store::Revision::ZERO);
        let (redacted, shown) = (records::REDACTOR.record(key, &value), String::from_utf8_lossy(key));
        assert_eq!(records::REDACTOR.record(key, &redacted), redacted, "{shown}");
        match records::table_class(key) {
            Some(redact::TableClass::Records { .. }) => {
                let table = records::table_of(key).unwrap();
                let entry = store::Entry {
                    value: store::Value::Record(redacted.into()),
                    created: revision,
                    modified: revision,
                };
                assert_eq!((table.damage)(&entry), None, "{shown}");
                tables.insert(table.prefix);
            }
            Some(redact::TableClass::Claims | redact::TableClass::Withheld(_)) => {}
            None => assert_eq!(redacted, value, "the claim {shown} needs a class, or replays that read it diverge"),
        }
    }
    assert!(tables.len() > 20, "{tables:?}");
}

struct KillOnDrop(std::process::Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _has_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}
