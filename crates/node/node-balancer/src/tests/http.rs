//! L7 policies, headers, algorithms and session persistence, also with hostile text.

use node_spec::balancer::{
    Algorithm, Comparison, CookieName, InsertHeaders, L7Rule, ListenerProtocol, MemberId, Pattern, Persistence, Policy,
    PolicyAction, PolicyId, PoolProtocol, RedirectCode, RedirectUrl, RuleId, RuleType, Token,
};

use super::lab::{Lab, PEER6, PEERS};

/// Every punctuation character of a token.
const HOSTILE_TOKEN: &str = "-f'$PATH#%!&*+.^_`|~";

/// The same for a cookie's name, except `=`, which ends it in a header.
const HOSTILE_COOKIE: &str = "express:sess)\"'(${PATH}#%[src]!&*+-./<>?@^_`|~é";

pub(super) fn rule(lab: &Lab, kind: RuleType, key: Option<&str>, comparison: Comparison, value: &str) -> L7Rule {
    let (key, value) = (key.map(|key| Token::new(key).unwrap()), Pattern::new(value).unwrap());
    L7Rule { id: RuleId::random(&lab.world), kind, key, comparison, value, is_inverted: false }
}

pub(super) fn policy(lab: &Lab, action: PolicyAction, rules: Vec<L7Rule>) -> Policy {
    Policy { id: PolicyId::random(&lab.world), action, rules }
}

pub(super) fn url(text: &str) -> RedirectUrl {
    RedirectUrl::new(text).unwrap()
}

#[test]
fn policies_route_reject_and_redirect() {
    let lab = Lab::new();
    let mut spec = lab.spec(ListenerProtocol::Http, lab.pool(PoolProtocol::Http, &[&lab.server(PEERS[0], 8001)]));
    let other = lab.pool(PoolProtocol::Http, &[&lab.server(PEERS[0], 8002)]);
    let host = rule(&lab, RuleType::HostName, None, Comparison::EndsWith, ".example.com");
    let public = L7Rule { is_inverted: true, ..rule(&lab, RuleType::Path, None, Comparison::Contains, "public") };
    let reject = |kind, key, comparison, value| {
        policy(&lab, PolicyAction::Reject, vec![rule(&lab, kind, key, comparison, value)])
    };
    let prefix = PolicyAction::RedirectPrefix(url("https://example.com/new"), RedirectCode::new(308).unwrap());
    spec.listeners[0].policies = vec![
        policy(&lab, PolicyAction::Reject, Vec::new()),
        policy(&lab, PolicyAction::RedirectToPool(other.id), vec![host, public]),
        reject(RuleType::FileType, None, Comparison::EqualTo, "exe"),
        reject(RuleType::FileType, None, Comparison::Regex, "^(sh|bat)$"),
        reject(RuleType::Cookie, Some("role"), Comparison::EqualTo, "banned"),
        reject(RuleType::Header, Some("X-List"), Comparison::EqualTo, "b"),
        policy(&lab, prefix, vec![rule(&lab, RuleType::Path, None, Comparison::StartsWith, "/old")]),
    ];
    spec.listeners[0].insert_headers =
        InsertHeaders { forwarded_for: true, forwarded_port: true, forwarded_proto: true };
    spec.pools.push(other);
    lab.ensure(&spec);

    assert_eq!(lab.get("/a", "Host: WWW.example.com:80\r\n").member(), 8002);
    assert_eq!(lab.get("/public", "Host: www.example.com\r\n").member(), 8001);
    for (path, headers) in
        [("/a.exe?x", ""), ("/a.b.sh", ""), ("/", "Cookie: a=1; role=banned\r\n"), ("/", "x-list: a, b\r\n")]
    {
        assert_eq!(lab.get(path, headers).status(), 403, "{path} {headers}");
    }
    for path in ["/exe/", "/sh", "/a.sh/b"] {
        assert_eq!(lab.get(path, "").member(), 8001, "{path}");
    }
    let moved = lab.get("/old?x", "");
    assert_eq!((moved.status(), moved.header("location")), (308, Some("https://example.com/new/old?x")));
    let request = lab.get("/", "X-Forwarded-Port: 1\r\n").body;
    for header in ["x-forwarded-for: 10.0.0.10\r\n", "x-forwarded-port: 80\r\n", "x-forwarded-proto: http\r\n"] {
        assert!(request.contains(header) && !request.contains("port: 1\r\n"), "{request}");
    }
}

#[test]
fn hostile_text_is_only_data() {
    let lab = Lab::new();
    let mut spec = lab.spec(ListenerProtocol::Http, lab.pool(PoolProtocol::Http, &[&lab.server(PEERS[0], 8001)]));
    let values = [
        "-f /etc/passwd",
        "-i",
        "--",
        "-m",
        "\"${PATH}\"",
        "$PATH",
        "%[src]",
        "a # b",
        "a' or TRUE '",
        "} or { always_true",
        "\\x41\\",
        "a,b)",
        "a\tb",
        "é\u{2028}",
    ];
    let location = |index: usize| format!("http://example.com/{index}/%[src]%ci%%20$PATH'#,(x)%{{a}}|\"\\n^é%");
    for (index, value) in values.iter().enumerate() {
        let action = PolicyAction::RedirectToUrl(url(&location(index)), RedirectCode::default());
        let rules = vec![rule(&lab, RuleType::Header, Some(HOSTILE_TOKEN), Comparison::EqualTo, value)];
        spec.listeners[0].policies.push(policy(&lab, action, rules));
    }
    let regex = rule(&lab, RuleType::Cookie, Some(HOSTILE_TOKEN), Comparison::Regex, "-i \\d\\$[#'\"]$");
    let action = PolicyAction::RedirectPrefix(url(&location(99)), RedirectCode::default());
    spec.listeners[0].policies.push(policy(&lab, action, vec![regex]));
    lab.ensure(&spec);

    for (index, value) in values.iter().enumerate() {
        let response = lab.get("/", &format!("{HOSTILE_TOKEN}: {value}\r\n"));
        assert_eq!(response.header("location"), Some(location(index).as_str()), "{value}");
    }
    for value in ["a", "A", "10.0.0.10", "/usr/sbin:/usr/bin:/sbin:/bin"] {
        assert_eq!(lab.get("/", &format!("{HOSTILE_TOKEN}: {value}\r\n")).member(), 8001, "{value}");
    }
    let response = lab.get("/x", &format!("Cookie: {HOSTILE_TOKEN}=-i 7$#\r\n"));
    assert_eq!(response.header("location"), Some(format!("{}/x", location(99)).as_str()));
    assert_eq!(lab.get("/", &format!("Cookie: {HOSTILE_TOKEN}=-I 7$#\r\n")).member(), 8001);
}

#[test]
fn invalid_regex_affects_only_its_policy() {
    let mut lab = Lab::new();
    let mut spec = lab.spec(ListenerProtocol::Http, lab.pool(PoolProtocol::Http, &[&lab.server(PEERS[0], 8001)]));
    let invalid = || rule(&lab, RuleType::Path, None, Comparison::Regex, "(secret");
    let admin = rule(&lab, RuleType::Path, None, Comparison::StartsWith, "/admin");
    let redirect = PolicyAction::RedirectToUrl(url("https://example.com/"), RedirectCode::default());
    spec.listeners[0].policies =
        vec![policy(&lab, redirect, vec![invalid()]), policy(&lab, PolicyAction::Reject, vec![admin, invalid()])];
    lab.ensure(&spec);
    assert_eq!((lab.get("/", "").member(), lab.get("/admin", "").status()), (8001, 403));

    let pids = lab.pids();
    lab.restart();
    lab.ensure(&spec);
    assert_eq!(lab.pids(), pids);
    let problem = lab.balancers.health(lab.id).unwrap().problem.unwrap();
    assert!(problem.contains("L7 rule") && !problem.contains("secret"), "{problem}");

    spec.listeners[0].policies.clear();
    lab.ensure(&spec);
    assert_eq!((lab.get("/admin", "").member(), lab.balancers.health(lab.id).unwrap().problem), (8001, None));
}

#[test]
fn weights_backups_and_algorithms_choose_members() {
    let lab = Lab::new();
    let servers = [8001, 8002, 8003, 8004].map(|port| lab.server(PEERS[0], port));
    let mut spec = lab.spec(ListenerProtocol::Tcp, lab.pool(PoolProtocol::Proxy, &servers.each_ref()));
    let members = &mut spec.pools[0].members;
    (members[0].weight, members[2].is_backup, members[3].weight) = (3, true, 0);
    let mut members_under = |algorithm, connections| {
        spec.pools[0].algorithm = algorithm;
        lab.ensure(&spec);
        lab.members(connections)
    };
    assert_eq!(members_under(Algorithm::RoundRobin, 4), [8001, 8001, 8001, 8002]);
    assert!(members_under(Algorithm::SourceIp, 8).windows(2).all(|pair| pair[0] == pair[1]));
    let mut by_port = members_under(Algorithm::SourceIpPort, 200);
    by_port.dedup();
    assert_eq!(by_port, [8001, 8002]);
    assert!(lab.connect(PEER6, 80).get("/", "").unwrap().body.starts_with("PROXY TCP6 fd00::10 fd00::1 "));

    spec.pools[0].algorithm = Algorithm::LeastConnections;
    (spec.pools[0].members[0].is_enabled, spec.pools[0].members[1].is_enabled) = (false, false);
    lab.ensure(&spec);
    assert_eq!(lab.members(1), [8003]);
}

#[test]
fn persistence_survives_a_reload() {
    let lab = Lab::new();
    let servers = [8001, 8002, 8003].map(|port| lab.server(PEERS[0], port));
    let mut spec = lab.spec(ListenerProtocol::Http, lab.pool(PoolProtocol::Http, &[]));
    let cookie = Persistence::AppCookie(CookieName::new(HOSTILE_COOKIE).unwrap());
    let source = Persistence::SourceIp { timeout_seconds: Some(600) };
    for (port, persistence) in [(81, source), (82, cookie), (83, Persistence::HttpCookie)] {
        let mut pool = lab.pool(PoolProtocol::Http, &servers.each_ref());
        pool.members.iter_mut().for_each(|member| member.id = MemberId::random(&lab.world));
        pool.persistence = Some(persistence);
        spec.listeners.push(lab.listener(ListenerProtocol::Http, port, &pool));
        spec.pools.push(pool);
    }
    lab.ensure(&spec);
    let mut sessions = Vec::new();
    for (port, client) in [81, 82, 83].into_iter().flat_map(|port| [0, 1, 2].map(|client| (port, client))) {
        let login = if port == 82 { format!("x-set: {HOSTILE_COOKIE}=user{client}\r\n") } else { String::new() };
        let response = lab.connect(PEERS[client], port).get("/", &login).unwrap();
        let cookie = response.header("set-cookie").and_then(|cookie| cookie.split(';').next());
        let cookie = cookie.map(|cookie| format!("Cookie: {cookie}\r\n")).unwrap_or_default();
        sessions.push((port, client, cookie, response.member()));
    }
    assert_ne!(sessions[0].3, sessions[2].3);
    spec.pools[1..].iter_mut().for_each(|pool| pool.members.rotate_left(1));
    lab.ensure(&spec);
    for (port, client, cookie, member) in sessions {
        assert_eq!(lab.connect(PEERS[client], port).get("/", &cookie).unwrap().member(), member, "{port} {client}");
    }
}
