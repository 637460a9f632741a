//! The rules of listeners, pools and health monitors.

use super::*;

#[test]
fn unsupported_values_are_refused_by_name() {
    assert_eq!(Provider::parse("ovn"), Ok(Provider::Ovn));
    for name in ["PROMETHEUS", "SCTP"] {
        assert!(matches!(ListenerProtocol::parse(name), Err(BalancerError::Unsupported(text)) if text.contains(name)));
    }
    assert_invalid(&ListenerProtocol::parse("tcp").unwrap_err(), "TCP, UDP");
}

#[test]
fn listeners_share_a_port_only_across_tcp_and_udp() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (id, ..) = cell.serving(ListenerProtocol::Tcp, 0).await;
        let create = |protocol, port| Request::CreateListener(id, new_listener(protocol, port));
        assert!(matches!(cell.refusal(create(ListenerProtocol::Http, 80)).await, BalancerError::Conflict(_)));
        assert_invalid(&cell.refusal(create(ListenerProtocol::Http, 0)).await, "between 1 and 65535");
        assert_eq!(cell.send(create(ListenerProtocol::Udp, 80)).await.tree.balancer.listeners.len(), 2);
    });
}

#[test]
fn listener_update_sets_and_resets_attributes() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, listener, _) = cell.serving(ListenerProtocol::Http, 0).await;
        let cidrs = |all: &[&str]| Some(all.iter().map(|cidr| cidr.parse().unwrap()).collect());
        let header = |name: &str| Some(BTreeMap::from([(name.to_owned(), "True".to_owned())]));
        let update = ListenerUpdate {
            attributes: Attributes { tags: Some(vec!["b".into(), "a".into(), "b".into()]), ..named("web") },
            connection_limit: Some(Some(10)),
            insert_headers: header("X-Forwarded-For"),
            timeout_client_data: Some(Some(1)),
            timeout_member_data: Some(Some(2)),
            allowed_cidrs: cidrs(&["192.0.2.7/24", "192.0.2.0/24"]),
            ..ListenerUpdate::default()
        };
        cell.send(Request::UpdateListener(listener, update)).await;
        let reset = ListenerUpdate { timeout_client_data: Some(None), ..ListenerUpdate::default() };
        let tree = cell.send(Request::UpdateListener(listener, reset)).await.tree;
        let spec = tree.spec().unwrap().listeners.remove(0);
        assert_eq!(tree.balancer.listeners[0].common.tags, ["b", "a"]);
        assert_eq!(spec.timeouts, Timeouts { member_data_ms: 2, ..Timeouts::default() });
        assert_eq!((spec.connection_limit, spec.insert_headers.forwarded_for), (Some(10), true));
        assert_eq!(Some(spec.allowed_cidrs), cidrs(&["192.0.2.0/24"]));

        let other_version = ListenerUpdate { allowed_cidrs: cidrs(&["::/0"]), ..ListenerUpdate::default() };
        assert_invalid(&cell.refusal(Request::UpdateListener(listener, other_version)).await, "IP version");
        let tls = ListenerUpdate { insert_headers: header("X-SSL-Issuer"), ..ListenerUpdate::default() };
        assert_invalid(&cell.refusal(Request::UpdateListener(listener, tls)).await, "Use TERMINATED_HTTPS");
    });
}

#[test]
fn default_pool_must_suit_its_listener() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, listener, pool) = cell.serving(ListenerProtocol::Http, 2).await;
        let create = |protocol| Request::CreatePool {
            balancer: None,
            listener: Some(listener),
            pool: Box::new(new_pool(protocol, 0)),
        };
        assert!(matches!(cell.refusal(create(PoolProtocol::Http)).await, BalancerError::Conflict(_)));
        assert_eq!(cell.send(Request::DeletePool(pool)).await.tree.balancer.listeners[0].default_pool, None);
        assert_eq!(cell.usage().await, [1, 1, 0, 0, 0, 0, 0]);
        assert_invalid(&cell.refusal(create(PoolProtocol::Tcp)).await, "cannot use a pool of protocol TCP");
        cell.send(create(PoolProtocol::Proxy)).await;

        let (_, _, elsewhere) = cell.serving(ListenerProtocol::Http, 0).await;
        let update = ListenerUpdate { default_pool: Some(Some(PoolRef::Id(elsewhere))), ..ListenerUpdate::default() };
        let refused = cell.refusal(Request::UpdateListener(listener, update)).await;
        assert_eq!(refused, BalancerError::missing(ObjectKind::Pool, &elsewhere));
    });
}

#[test]
fn nested_pools_are_shared_by_name() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let web = NewPool { attributes: named("web"), ..new_pool(PoolProtocol::Http, 1) };
        let mut referring = new_listener(ListenerProtocol::Http, 80);
        referring.settings.default_pool = Some(Some(PoolRef::Named("web".into())));
        let defining = listener_with(ListenerProtocol::Http, 81, web.clone());

        let undefined = cell.new_balancer(vec![referring.clone()]);
        assert_invalid(&cell.refusal(Request::CreateBalancer(undefined)).await, "does not define");
        let shared = cell.new_balancer(vec![referring, defining]);
        let twice = NewBalancer { pools: vec![web], ..shared.clone() };
        assert_invalid(&cell.refusal(Request::CreateBalancer(twice)).await, "two pools");
        let balancer = cell.send(Request::CreateBalancer(shared)).await.tree.balancer;
        assert_eq!((balancer.pools.len(), balancer.listeners_of(balancer.pools[0].id).count()), (1, 2));
    });
}

#[test]
fn persistence_has_only_the_attributes_of_its_type() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, _, pool) = cell.serving(ListenerProtocol::Http, 0).await;
        let update = |kind, cookie: Option<&str>, timeout| {
            let persistence = Persistence { kind, cookie_name: cookie.map(str::to_owned), timeout };
            Request::UpdatePool(pool, PoolUpdate { persistence: Some(Some(persistence)), ..PoolUpdate::default() })
        };
        assert_invalid(&cell.refusal(update(PersistenceType::AppCookie, None, None)).await, "cookie_name");
        assert_invalid(&cell.refusal(update(PersistenceType::SourceIp, Some("id"), None)).await, "cookie_name");
        assert_invalid(&cell.refusal(update(PersistenceType::SourceIp, None, Some(5))).await, "UDP");
        assert_invalid(&cell.refusal(update(PersistenceType::AppCookie, Some("a b"), None)).await, "cookie");
        let tree = cell.send(update(PersistenceType::AppCookie, Some("id"), None)).await.tree;
        assert!(tree.spec().unwrap().pools[0].persistence.is_some());

        cell.send(update(PersistenceType::AppCookie, Some("express:sess"), None)).await;
    });
}

#[test]
fn pool_has_one_monitor_of_a_suitable_type() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let (_, _, pool) = cell.serving(ListenerProtocol::Tcp, 0).await;
        let create = |kind| Request::CreateMonitor(pool, new_monitor(kind));
        assert_invalid(&cell.refusal(create(MonitorType::UdpConnect)).await, "UDP-CONNECT");
        let mut with_path = new_monitor(MonitorType::Tcp);
        with_path.settings.url_path = Some(Some("/".into()));
        assert_invalid(&cell.refusal(Request::CreateMonitor(pool, with_path)).await, "url_path");

        let id = MonitorId::from_uuid(cell.send(create(MonitorType::Http)).await.object);
        assert!(matches!(cell.refusal(create(MonitorType::Tcp)).await, BalancerError::Conflict(_)));
        let host = MonitorUpdate { domain_name: Some(Some("web.example".into())), ..MonitorUpdate::default() };
        assert_invalid(&cell.refusal(Request::UpdateMonitor(id, host.clone())).await, "http_version");
        let host = MonitorUpdate { http_version: Some(Some(HttpVersion::Http11)), ..host };
        let spec = cell.send(Request::UpdateMonitor(id, host)).await.tree.spec().unwrap();
        let monitor = spec.pools[0].monitor.as_ref().unwrap();
        assert_eq!((monitor.http.path.as_str(), monitor.http.is_http11, monitor.max_retries_down), ("/", true, 3));

        let off = MonitorUpdate { attributes: disabled(), ..MonitorUpdate::default() };
        let invalid = MonitorUpdate { expected_codes: Some(Some("2xx".into())), ..off.clone() };
        assert_invalid(&cell.refusal(Request::UpdateMonitor(id, invalid)).await, "codes");
        assert_eq!(cell.send(Request::UpdateMonitor(id, off)).await.tree.spec().unwrap().pools[0].monitor, None);
        assert_eq!(cell.send(Request::DeleteMonitor(id)).await.tree.count(ObjectKind::Monitor), 0);
    });
}
