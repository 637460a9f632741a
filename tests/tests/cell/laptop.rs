//! Operator commands on a machine without a cell's home.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use cell_tests::{Answer, Cell, command, home};
use serde_json::{Value, json};

/// YAML would read it as a number.
const PASSWORD: &str = "0012345678";

/// The machine of alice, who is a full operator without a project. Her cloud is `prod`.
pub(crate) struct Laptop<'a> {
    cell: &'a Cell,
    dir: PathBuf,
}

impl Laptop<'_> {
    pub(crate) fn set_up(cell: &Cell) -> Laptop<'_> {
        cell.admin().post("/identity/v3/users", &json!({ "user": { "name": "alice", "password": PASSWORD } })).is(201);
        cell.operator(&["operator", "add", "alice"]);
        let dir = cell.dir().join("laptop");
        let config = dir.join(".config/openstack");
        fs::create_dir_all(&config).expect("the directory is writable");
        fs::copy(home::authority(&cell.home()), dir.join("ca.crt")).expect("the cell has a CA");
        let clouds = format!(
            "clouds:\n  prod:\n    cacert: ~/ca.crt\n    regions: [RegionOne, west]\n    auth:\n      \
             auth_url: {}/identity\n      username: alice\n",
            cell.url()
        );
        let secure = format!("clouds:\r\n  prod:\r\n    auth:\r\n      password: {PASSWORD}\r\n");
        fs::write(config.join("clouds.yaml"), clouds).expect("it is writable");
        fs::write(config.join("secure.yml"), secure).expect("it is writable");
        Laptop { cell, dir }
    }

    pub(crate) fn build_command(&self, line: &str) -> Command {
        let mut command = command();
        command.args(line.split(' ')).env_clear().env("HOME", &self.dir).current_dir(&self.dir);
        command
    }

    /// The output of a command that must succeed.
    fn run(&self, line: &str) -> String {
        finish(&mut self.build_command(line), true)
    }

    #[track_caller]
    fn assert_refused(&self, line: &str, cause: &str) {
        let error = finish(&mut self.build_command(line), false);
        assert!(error.contains(cause), "{line}: {error}");
    }

    /// Starts `mainstay login`, and reads the address that it prints.
    fn start_login(&self, options: &str) -> PendingLogin {
        let mut command = self.build_command(&format!("login {} {options}", self.cell.url()));
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("it starts");
        let mut lines = BufReader::new(child.stderr.as_mut().expect("it is piped")).lines().map_while(Result::ok);
        let query = lines.find_map(|line| Some(line.split_once("?challenge=")?.1.to_owned())).expect("an address");
        let (challenge, port) = query.split_once("&port=").unwrap_or((&query, ""));
        PendingLogin { child, challenge: challenge.to_owned(), address: format!("127.0.0.1:{port}") }
    }

    /// Confirms as the console's page does.
    fn confirm(&self, login: &Value, challenge: &str) -> Answer {
        let post = |path: &str, cookie: &str, body: &Value| {
            let headers = [("x-mainstay-console", "1"), ("content-type", "application/json"), ("cookie", cookie)];
            self.cell.anonymous().send("POST", path, &headers, Some(body.to_string().as_bytes())).expect("a response")
        };
        let session = post("/console/session", "", login).is(200);
        post("/console/cli-login/code", &session.headers["set-cookie"], &json!({ "challenge": challenge }))
    }

    fn list_tokens(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.dir.join(".config/mainstay")).expect("a login has created it").flatten();
        files.map(|file| file.path()).filter(|file| file.extension() == Some("token".as_ref())).collect()
    }
}

struct PendingLogin {
    child: Child,
    challenge: String,
    address: String,
}

impl PendingLogin {
    /// Returns the status line.
    fn call_back(&self, query: &str) -> String {
        let mut socket = TcpStream::connect(&self.address).expect("the command listens");
        write!(socket, "GET /?{query} HTTP/1.1\r\n\r\n").expect("it reads");
        BufReader::new(socket).lines().find_map(Result::ok).expect("it responds")
    }

    /// Returns whether the command succeeds with this input.
    fn finish(mut self, input: &str) -> bool {
        self.child.stdin.as_mut().expect("it is piped").write_all(input.as_bytes()).expect("it reads");
        self.child.wait().expect("it ends").success()
    }
}

impl Drop for PendingLogin {
    fn drop(&mut self) {
        let _may_have_ended = self.child.kill();
    }
}

/// Returns both outputs.
fn finish(command: &mut Command, must_succeed: bool) -> String {
    let output = command.output().expect("it starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), must_succeed, "{command:?}: {text}");
    text
}

fn describe_login(name: &str, password: &str) -> Value {
    let user = json!({ "name": name, "password": password, "domain": { "id": "default" } });
    json!({ "identity": { "methods": ["password"], "password": { "user": user } } })
}

#[test]
fn commands_run_through_clouds_yaml() {
    let cell = Cell::start(1);
    let laptop = Laptop::set_up(&cell);
    for (line, expected) in [
        ("status", "node-1"),
        ("names list", "agent/node-1"),
        ("host list", "HOST"),
        ("node disable node-1", "node-1 is disabled"),
        ("node drain node-1", "node-1 has no servers"),
        ("audit log --user alice", "operator/alice@Default"),
        ("bundle --to bundle.tar.gz", "2 of 2 processes answered"),
    ] {
        let output = laptop.run(&format!("--os-cloud prod {line}"));
        assert!(output.contains(expected), "{line}: {output}");
    }
    cell.operator(&["operator", "add", "alice", "--read-only"]);
    laptop.assert_refused("--os-cloud prod node undrain node-1", "read-only");
    laptop.assert_refused("--os-cloud prod node enable node-1", "403");
    cell.operator(&["operator", "remove", "alice"]);
    laptop.assert_refused("--os-cloud prod status --wait 1d", "does not have the operator role");
}

#[test]
fn another_cell_is_never_used_silently() {
    let cell = Cell::start(1);
    let laptop = Laptop::set_up(&cell);
    laptop.assert_refused("status", "mainstay login URL");
    laptop.assert_refused("status --os-cloud prod --os-region-name west", "is the region \"RegionOne\"");
    laptop.assert_refused("node --home . list --os-cloud prod", "pass only one");
    laptop.assert_refused("status --os-cloud test", "only [\"prod\"]");
    let misnamed = finish(laptop.build_command("status --os-cloud prod").env("OS_CLIENT_CONFIG_FILE", "typo"), false);
    assert!(misnamed.contains("cannot read typo"), "{misnamed}");
    let local_only = finish(laptop.build_command("keys list").env("OS_CLOUD", "prod"), false);
    assert!(local_only.contains("must run on a host"), "{local_only}");
    finish(laptop.build_command("node list --os-cloud prod").env("MAINSTAY_HOME", "none"), true);

    let logins = laptop.dir.join(".config/mainstay");
    fs::create_dir(&logins).unwrap();
    for host in ["a", "b"] {
        fs::write(logins.join(format!("https%3A%2F%2F{host}.invalid.token")), "").unwrap();
    }
    laptop.assert_refused("status", "logged in to https://a.invalid and https://b.invalid");
    let ambiguous = finish(laptop.build_command("status").env("OS_CLOUD", "prod"), false);
    assert!(ambiguous.contains("but you are logged in to"), "{ambiguous}");

    std::os::unix::fs::symlink(cell.home(), laptop.dir.join(".mainstay")).unwrap();
    assert!(laptop.run("node list").contains("not your login to https://a.invalid"));
    for (cloud, warnings) in [("prod", 0), ("test", 1)] {
        let output = finish(laptop.build_command("node list").env("OS_CLOUD", cloud), true);
        assert_eq!(output.matches("warning: using the cell in").count(), warnings, "{output}");
    }
}

#[test]
fn browser_login_is_stored_privately_and_revoked() {
    let cell = Cell::start(1);
    let laptop = Laptop::set_up(&cell);
    let alice = describe_login("alice", PASSWORD);
    let check_token = |token: &str| cell.anonymous().with_token(token).get("/operator/v1/session").status;
    laptop.assert_refused(&format!("login {} --no-browser", cell.url()), "--cacert FILE");

    let login = laptop.start_login("--cacert ca.crt");
    let url = cell.operator(&["console", "login"])["url"].take();
    let emergency = json!({ "ticket": url.as_str().unwrap().split_once("#ticket=").unwrap().1 });
    for other in [emergency, describe_login("admin", &home::admin_password(&cell.home()))] {
        laptop.confirm(&other, &login.challenge).is(403);
    }
    let code = laptop.confirm(&alice, &login.challenge).is(200).text("/code");
    assert_eq!(login.call_back("state=other&code=other"), "HTTP/1.1 404 Not Found");
    assert_eq!(login.call_back(&format!("state={}&code={code}", login.challenge)), "HTTP/1.1 200 OK");
    assert!(login.finish(""));
    let [file]: [PathBuf; 1] = laptop.list_tokens().try_into().unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!laptop.start_login("--no-browser").finish(&code), "the code is for another verifier");
    assert!(laptop.run("node list").contains("node-1"));

    let first = fs::read_to_string(&file).unwrap();
    let login = laptop.start_login("--no-browser");
    let code = laptop.confirm(&alice, &login.challenge).text("/code");
    assert!(login.finish(&format!("\n {code} \r\n")));
    let second = fs::read_to_string(&file).unwrap();
    assert_eq!([check_token(&first), check_token(&second)], [401, 200]);

    fs::set_permissions(&file, fs::Permissions::from_mode(0o644)).unwrap();
    laptop.assert_refused("status", "other users have access");
    laptop.run("logout");
    assert_eq!(check_token(&second), 401);
    assert_eq!(laptop.list_tokens().len(), 0);
}
