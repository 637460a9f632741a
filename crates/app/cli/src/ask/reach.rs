//! Reachability between servers: request and output.

use std::fmt::Write;

use proto::operator::v1 as wire;
use proto::operator::v1::reach_service_client::ReachServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use telemetry::problems::printable;
use tonic::Status;

/// Sends the request and returns the response as text and as JSON.
pub(super) async fn ask(channel: Channel, request: wire::ExplainReachRequest) -> Result<(String, Value), Status> {
    let response = ReachServiceClient::new(channel).explain_reach(request).await?.into_inner();
    Ok((render(&response), as_json(&response)))
}

fn render(response: &wire::ExplainReachResponse) -> String {
    let wire::ExplainReachResponse { from, to, traffic, tries, hosts } = response;
    let name = |end: &Option<wire::ReachEnd>| end.as_ref().map(|end| printable(&end.name)).unwrap_or_default();
    let (from, to) = (name(from), name(to));
    let mut out = match (tries.iter().any(|one| one.reached), hosts.first()) {
        (true, None) => format!("{from} reaches {to} ({traffic})\n"),
        (true, Some(difference)) => {
            format!("{from} may not reach {to} ({traffic}): the rules allow it, but {}\n", printable(difference))
        }
        (false, _) => format!("{from} does not reach {to} ({traffic})\n"),
    };
    if tries.is_empty() {
        let _infallible = writeln!(out, "  {to} has no address yet");
    }
    for one in tries {
        let source = if one.source.is_empty() { "-" } else { &one.source };
        let _infallible = writeln!(out, "\n{source} to {}: {}", one.target, if one.reached { "yes" } else { "no" });
        for reason in &one.because {
            let _infallible = writeln!(out, "  {}", printable(reason));
        }
    }
    if !hosts.is_empty() {
        let _infallible = writeln!(out, "\nBut the actual state on their hosts differs:");
    }
    for difference in hosts {
        let _infallible = writeln!(out, "  {}", printable(difference));
    }
    out
}

fn as_json(response: &wire::ExplainReachResponse) -> Value {
    let end = |end: &Option<wire::ReachEnd>| {
        let wire::ReachEnd { id, name, node } = end.clone().unwrap_or_default();
        json!({ "id": id, "name": name, "node": node })
    };
    let one = |one: &wire::Reach| json!({ "source": one.source, "target": one.target, "reached": one.reached, "because": one.because });
    json!({
        "from": end(&response.from),
        "to": end(&response.to),
        "traffic": response.traffic,
        "reached": response.tries.iter().any(|one| one.reached),
        "confirmed": response.tries.iter().any(|one| one.reached) && response.hosts.is_empty(),
        "tries": response.tries.iter().map(one).collect::<Vec<_>>(),
        "hosts": response.hosts,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_host_is_in_the_first_line() {
        let end = |name: &str| Some(wire::ReachEnd { name: name.into(), ..wire::ReachEnd::default() });
        let tries = vec![wire::Reach { reached: true, ..wire::Reach::default() }];
        let mut response = wire::ExplainReachResponse {
            from: end("web"),
            to: end("db"),
            traffic: "ping".into(),
            tries,
            hosts: vec![],
        };
        assert!(render(&response).starts_with("web reaches db (ping)\n"));
        response.hosts.push("c2 cannot be queried".into());
        assert!(render(&response).starts_with("web may not reach db (ping): the rules allow it, but c2 cannot be"));
    }
}
