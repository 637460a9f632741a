//! L7 policies and their rules.

use super::*;

fn rejecting(name: &str, position: Option<u32>) -> NewPolicy {
    let settings =
        PolicyUpdate { attributes: named(name), action: Some(ActionType::Reject), position, ..PolicyUpdate::default() };
    NewPolicy { settings, rules: Vec::new() }
}

fn new_rule(kind: RuleType, comparison: Comparison, value: &str) -> NewRule {
    NewRule { attributes: Attributes::default(), kind, comparison, key: None, value: value.into(), invert: false }
}

fn order(accepted: &AcceptedChange) -> String {
    accepted.tree.balancer.policies().map(|(_, policy)| policy.common.name.as_str()).collect()
}

#[test]
fn positions_have_no_gaps() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, listener, _) = cell.serving(ListenerProtocol::Http, 0).await;
        let create = |name: &str, position| Request::CreatePolicy(listener, rejecting(name, position));
        let first = PolicyId::from_uuid(cell.send(create("a", Some(9))).await.object);
        assert_eq!(order(&cell.send(create("b", None)).await), "ab");
        assert_eq!(order(&cell.send(create("c", Some(1))).await), "cab");
        assert_invalid(&cell.refusal(create("d", Some(0))).await, "position");
        for (position, expected) in [(None, "cab"), (Some(3), "cba"), (Some(1), "acb")] {
            let update = PolicyUpdate { position, ..PolicyUpdate::default() };
            assert_eq!(order(&cell.send(Request::UpdatePolicy(first, update)).await), expected);
        }
        assert_eq!(order(&cell.send(Request::DeletePolicy(first)).await), "cb");

        let (_, tcp, _) = cell.serving(ListenerProtocol::Tcp, 0).await;
        assert_invalid(
            &cell.refusal(Request::CreatePolicy(tcp, rejecting("a", None))).await,
            "HTTP or TERMINATED_HTTPS listener",
        );
    });
}

#[test]
fn target_implies_the_action_and_protects_its_pool() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, listener, pool) = cell.serving(ListenerProtocol::Http, 0).await;
        let id = PolicyId::from_uuid(cell.send(Request::CreatePolicy(listener, rejecting("a", None))).await.object);
        let action = |accepted: AcceptedChange| accepted.tree.balancer.listeners[0].policies[0].action.clone();
        let redirect = |code| Action::Url(Redirect { location: "https://example.org/".into(), code });

        let to_url = PolicyUpdate { redirect_url: Some("https://example.org/".into()), ..PolicyUpdate::default() };
        assert_eq!(action(cell.send(Request::UpdatePolicy(id, to_url.clone())).await), redirect(302));
        let permanent = PolicyUpdate { redirect_http_code: Some(Some(301)), ..PolicyUpdate::default() };
        assert_eq!(action(cell.send(Request::UpdatePolicy(id, permanent)).await), redirect(301));

        let to_pool = PolicyUpdate { redirect_pool: Some(PoolRef::Id(pool)), ..PolicyUpdate::default() };
        for (update, words) in [
            (PolicyUpdate { redirect_pool: Some(PoolRef::Id(pool)), ..to_url }, "has no redirect_url"),
            (PolicyUpdate { action: Some(ActionType::RedirectPrefix), ..PolicyUpdate::default() }, "redirect_prefix"),
            (PolicyUpdate { redirect_url: Some("ftp://example.org".into()), ..PolicyUpdate::default() }, "http"),
            (PolicyUpdate { redirect_http_code: Some(Some(200)), ..PolicyUpdate::default() }, "200"),
            (PolicyUpdate { redirect_http_code: Some(Some(301)), ..to_pool.clone() }, "redirect_http_code"),
        ] {
            assert_invalid(&cell.refusal(Request::UpdatePolicy(id, update)).await, words);
        }
        assert_eq!(action(cell.send(Request::UpdatePolicy(id, to_pool)).await), Action::Pool(pool));
        assert!(matches!(cell.refusal(Request::DeletePool(pool)).await, BalancerError::Conflict(_)));
        cell.send(Request::DeleteListener(listener)).await;
        assert_eq!(cell.usage().await, [1, 0, 1, 0, 0, 0, 0]);
    });
}

#[test]
fn rules_are_validated_also_while_disabled() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, listener, _) = cell.serving(ListenerProtocol::Http, 0).await;
        let rule = new_rule(RuleType::Path, Comparison::StartsWith, "/admin");
        let new = NewPolicy { rules: vec![rule.clone(); 49], ..rejecting("a", None) };
        let policy = PolicyId::from_uuid(cell.send(Request::CreatePolicy(listener, new)).await.object);
        for (invalid, words) in [
            (new_rule(RuleType::Header, Comparison::EqualTo, "x"), "needs a key"),
            (new_rule(RuleType::FileType, Comparison::Contains, "jpg"), "FILE_TYPE"),
            (new_rule(RuleType::Path, Comparison::Regex, "(a"), "regular expression"),
            (new_rule(RuleType::Path, Comparison::EqualTo, "a\nb"), "control characters"),
        ] {
            let request = Request::CreateRule(policy, NewRule { attributes: disabled(), ..invalid });
            assert_invalid(&cell.refusal(request).await, words);
        }
        let last = RuleId::from_uuid(cell.send(Request::CreateRule(policy, rule.clone())).await.object);
        assert!(matches!(cell.refusal(Request::CreateRule(policy, rule)).await, BalancerError::Conflict(_)));

        let update = RuleUpdate { attributes: disabled(), key: Some(Some("Accept".into())), ..RuleUpdate::default() };
        let spec = cell.send(Request::UpdateRule(policy, last, update)).await.tree.spec().unwrap();
        assert_eq!(spec.listeners[0].policies[0].rules.len(), 49);
        cell.send(Request::DeleteRule(policy, last)).await;
        assert_eq!(cell.usage().await, [1, 1, 1, 0, 0, 1, 49]);
    });
}
