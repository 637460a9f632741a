//! The meaning of L7 rules, the order of policies, and regular expressions that are too costly.

use node_spec::balancer::Comparison::{Contains, EndsWith, EqualTo, Regex, StartsWith};
use node_spec::balancer::RuleType::{Cookie, FileType, Header, HostName, Path};
use node_spec::balancer::{
    BalancerSpec, Comparison, L7Rule, ListenerProtocol, PolicyAction, PoolProtocol, RedirectCode, RuleType,
};

use super::http::{policy, rule, url};
use super::lab::{Lab, PEERS};

/// A rule, and requests: each is a path or headers. A request's first character is its result. `+`: it matches. `-`: it
/// does not. `~`: it matches, but not if the rule is an exemption from a rejection.
struct Case(RuleType, Comparison, &'static str, &'static [&'static str]);

const CASES: &[Case] = &[
    Case(HostName, EqualTo, "a.Test", &["+Host: A.test", "+Host: a.test:81", "-Host: b.a.test", "-/"]),
    Case(HostName, EqualTo, "a.test:81", &["+Host: a.test:81", "-Host: a.test", "-Host: a.test:82"]),
    Case(HostName, EqualTo, "[fd00::1]", &["+Host: [FD00::1]", "-Host: [fd00::2]"]),
    Case(HostName, StartsWith, "www.", &["+Host: WWW.a.test", "-Host: a.www.test"]),
    Case(HostName, EndsWith, ".test", &["+Host: a.TEST:81", "-Host: a.test.b"]),
    Case(HostName, Contains, "shop", &["+Host: a.Shop.test", "-Host: a.test"]),
    Case(HostName, Regex, r"^a\d\.test$", &["+Host: A1.test", "+Host: a1.test:81", "-Host: a1-test", "-/"]),
    Case(Path, EqualTo, "/a", &["+/a", "+/a?b", "-/A", "-/a/", "-/%61"]),
    Case(Path, EqualTo, "'/a'", &["~/a", "-/b"]),
    Case(Path, StartsWith, "/a", &["+/ab", "-/b/a"]),
    Case(Path, EndsWith, "/a", &["+/b/a", "-/a/b", "-/b?/a"]),
    Case(Path, Contains, "it's", &["+/it's/", "-/its"]),
    Case(Path, Regex, "^/a|b$", &["+/ax", "+/xb", "-/x/a", "-/A"]),
    Case(Path, Regex, "(?i).*(?<=/)a(?!b)", &["+/x/A", "-/xa", "-/ab"]),
    Case(FileType, EqualTo, "php", &["+/a.php?b", "~/aphp", "-/a.PHP", "-/a.php/b"]),
    Case(FileType, EqualTo, ".tar.gz", &["+/a.tar.gz", "-/a.gz", "-/tar.gz"]),
    Case(FileType, EqualTo, "~", &["~/a.php~", "-/~a"]),
    Case(FileType, Regex, r"\.(php|bak)$", &["+/a.php", "+/a/b.c.bak", "-/php", "-/a.php5"]),
    Case(FileType, Regex, "^(php|bak)$", &["+/a.b.php", "-/php", "-/a.php/b"]),
    Case(FileType, Regex, "html|css", &["+/a.html", "~/html/a.php", "-/a.php"]),
    Case(Header, EqualTo, "a", &["+k: a", "+K: b, a", "+K: a\r\nK: b", "+K: b\r\nK: a", "-K: A", "-L: a"]),
    Case(Header, EqualTo, "a, b", &["+K: a, b", "-K: a"]),
    Case(Header, EqualTo, "\"Bad Bot\"", &["+K: Bad Bot", "+K: \"Bad Bot\"", "-K: Bad"]),
    Case(Header, EqualTo, "\"v1\"", &["+K: \"v1\"", "~K: v1"]),
    Case(Header, EqualTo, "W/\"v1\"", &["+K: W/\"v1\"", "-K: W/v1"]),
    Case(Header, EqualTo, r"a\x41#$b", &[r"+K: a\x41#$b", "-K: aA#$b", r"-K: a\x41"]),
    Case(Header, StartsWith, "\"a b\"", &["+K: a bc", "-K: ca b"]),
    Case(Header, EndsWith, "\"a b\"", &["+K: ca b", "-K: a bc"]),
    Case(Header, Contains, "\"a b\"", &["+K: ca bc", "-K: ab"]),
    Case(Header, Contains, "\"\"", &["+K: a\"\"", "-K: a"]),
    Case(Header, Regex, r"^a \d$", &["+K: b, a 1, c", "+K: a 1\r\nK: b", "-K: A 1", "-K:", "-/"]),
    Case(Header, Regex, "^$", &["+K:", "-K: a", "-/"]),
    Case(Header, Regex, "\"^a b\"", &["~K: a b", "-K: b"]),
    Case(Header, Regex, "\"*\"", &["+K: \"a\"", "-K: a"]),
    Case(Cookie, EqualTo, "a", &["+Cookie: K=b; K=a", "+Cookie: L=b\r\nCookie: K=a", "-Cookie: k=a; K=A"]),
    Case(Cookie, StartsWith, "a", &["+Cookie: K=ab", "-Cookie: K=ba"]),
    Case(Cookie, EndsWith, "a", &["+Cookie: K=ba; L=b", "-Cookie: K=ab"]),
    Case(Cookie, Contains, "=", &["+Cookie: K=a=b", "-Cookie: K=a; L=b"]),
    Case(Cookie, Regex, r"^\d+$", &["+Cookie: K=a; K=12; K=b", "-Cookie: K=1a", "-/"]),
];

/// Its first alternative backtracks exponentially on [`ASSET`], which the second one matches.
const BACKTRACKING: &str = r"^/([a-z0-9]+[-/]?)+$|\.css$";
const ASSET: &str = "/assets/0123456789abcdef0123456789abcdef.css";

fn create_spec(lab: &Lab) -> BalancerSpec {
    lab.spec(ListenerProtocol::Http, lab.pool(PoolProtocol::Http, &[&lab.server(PEERS[0], 8001)]))
}

fn redirect() -> PolicyAction {
    PolicyAction::RedirectToUrl(url("https://example.com/"), RedirectCode::default())
}

/// Serves each case on its own port. Exactly the requests with one of the `results` must get `status`.
fn check_cases(action: &PolicyAction, is_inverted: bool, results: &str, status: u16) {
    let lab = Lab::new();
    let mut spec = create_spec(&lab);
    for (Case(kind, comparison, value, _), port) in CASES.iter().zip(100..) {
        let key = matches!(kind, Header | Cookie).then_some("K");
        let rules = vec![L7Rule { is_inverted, ..rule(&lab, *kind, key, *comparison, value) }];
        let mut listener = lab.listener(ListenerProtocol::Http, port, &spec.pools[0]);
        listener.policies.push(policy(&lab, action.clone(), rules));
        spec.listeners.push(listener);
    }
    lab.ensure(&spec);
    let mut wrong = Vec::new();
    for (Case(kind, comparison, value, requests), port) in CASES.iter().zip(100..) {
        for (result, request) in requests.iter().map(|request| request.split_at(1)) {
            let mut client = lab.connect(PEERS[0], port);
            let response = if request.starts_with('/') {
                client.get(request, "")
            } else {
                client.get("/", &format!("{request}\r\n"))
            };
            let found = response.unwrap().status();
            let expected = if results.contains(result) { status } else { 200 };
            if found != expected {
                wrong.push(format!("{kind} {comparison} {value}: {found} for {request}"));
            }
        }
    }
    assert!(wrong.is_empty(), "inverted: {is_inverted}: {wrong:?}");
}

#[test]
fn rejection_applies_under_either_reading() {
    check_cases(&PolicyAction::Reject, false, "+~", 403);
    check_cases(&PolicyAction::Reject, true, "-~", 403);
}

#[test]
fn redirect_follows_its_rule_or_the_inverse() {
    check_cases(&redirect(), false, "+~", 302);
    check_cases(&redirect(), true, "-", 302);
}

#[test]
fn policies_apply_by_action_and_then_by_position() {
    let lab = Lab::new();
    let mut spec = create_spec(&lab);
    spec.pools.extend([8002, 8003, 8004].map(|port| lab.pool(PoolProtocol::Http, &[&lab.server(PEERS[0], port)])));
    spec.pools[1].is_enabled = false;
    let on_letter = |letter, action| policy(&lab, action, vec![rule(&lab, Path, None, Contains, letter)]);
    spec.listeners[0].policies = vec![
        policy(&lab, redirect(), Vec::new()),
        on_letter("a", PolicyAction::RedirectToPool(spec.pools[1].id)),
        on_letter("b", PolicyAction::RedirectToPool(spec.pools[2].id)),
        on_letter("c", PolicyAction::RedirectToPool(spec.pools[3].id)),
        on_letter("d", PolicyAction::RedirectPrefix(url("https://example.com"), RedirectCode::new(308).unwrap())),
        on_letter("e", redirect()),
        on_letter("f", PolicyAction::Reject),
    ];
    lab.ensure(&spec);
    assert_eq!(["/a", "/ac", "/abc"].map(|path| lab.get(path, "").member()), [8001, 8004, 8003]);
    assert_eq!(["/be", "/bde", "/bf", "/def"].map(|path| lab.get(path, "").status()), [302, 308, 403, 403]);
}

#[test]
fn abandoned_match_does_not_pass_a_rejection() {
    let lab = Lab::new();
    let mut spec = create_spec(&lab);
    let exemption = L7Rule { is_inverted: true, ..rule(&lab, Cookie, Some("K"), Regex, BACKTRACKING) };
    let rules = [
        vec![rule(&lab, Header, Some("K"), Regex, BACKTRACKING)],
        vec![rule(&lab, Path, None, EqualTo, "/private"), exemption],
        vec![rule(&lab, Path, None, Regex, "^/(a|bc)*!")],
        vec![rule(&lab, Header, Some("Agent"), Regex, ".*(bot|crawler).*")],
        vec![rule(&lab, Header, Some("Agent"), Regex, "spider|scanner")],
    ];
    spec.listeners[0].policies = rules.map(|rules| policy(&lab, PolicyAction::Reject, rules)).into();
    lab.ensure(&spec);
    assert_eq!(lab.get("/", &format!("K: a, {ASSET}, b\r\n")).status(), 403);
    assert_eq!(lab.get("/private", &format!("Cookie: K={ASSET}x\r\n")).status(), 403);
    assert_eq!(lab.get("/private", "Cookie: K=/a\r\n").status(), 200);
    assert_eq!(lab.get(&format!("/{}!", "a".repeat(8000)), "").status(), 403, "PCRE2's stack is exhausted");
    assert_eq!(lab.get("/", &format!("Agent: {}\r\n", "a".repeat(12_000))).status(), 200, "length alone is harmless");
    assert_eq!([99, 100].map(|commas| lab.get("/", &format!("K: {}a\r\n", "a,".repeat(commas))).status()), [200, 400]);
}

#[test]
fn backtracking_in_all_policies_does_not_end_haproxy() {
    let lab = Lab::new();
    let mut spec = create_spec(&lab);
    let costly = || policy(&lab, redirect(), vec![rule(&lab, Header, Some("K"), Regex, BACKTRACKING)]);
    spec.listeners[0].policies = std::iter::repeat_with(costly).take(200).collect();
    lab.ensure(&spec);
    let pids = lab.pids();
    assert_eq!(lab.get("/", &format!("K: {ASSET}x\r\n").repeat(50)).member(), 8001);
    assert_eq!(lab.get("/", "K: /a\r\n").status(), 302, "the next request has its own budget");
    assert_eq!(lab.pids(), pids);
}
