//! Reservations: requests and output.

use std::time::Duration;

use proto::reservation::v1 as wire;
use proto::reservation::v1::reservations_service_client::ReservationsServiceClient;
use rpc::Channel;
use serde_json::{Value, json};
use servers::{ReservationId, ReservationState};
use tonic::Status;
use world::Wall;

use crate::request::ReservationsRequest;
use crate::table::{columns, span};

/// The timeout of a request: a large reservation takes a hundred commits or more.
pub(super) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);
/// The maximum size of a response, which names the host of every slot.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The maximum number of hosts that a row of the table names.
const HOSTS_NAMED_MAX: usize = 16;

/// Sends the request and returns the response as text and as JSON.
pub(super) async fn ask(channel: Channel, request: ReservationsRequest, now: Wall) -> Result<(String, Value), Status> {
    let mut client = ReservationsServiceClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let one = |reservation: Option<wire::Reservation>| {
        let reservation = reservation.unwrap_or_default();
        (table(std::slice::from_ref(&reservation), now), reservation_json(&reservation))
    };
    Ok(match request {
        ReservationsRequest::Create(request) => one(client.create(request).await?.into_inner().reservation),
        ReservationsRequest::Extend(request) => one(client.extend(request).await?.into_inner().reservation),
        ReservationsRequest::List => {
            let all = client.list(wire::ListRequest {}).await?.into_inner().reservations;
            (table(&all, now), Value::Array(all.iter().map(reservation_json).collect()))
        }
        ReservationsRequest::Release(name_or_id) => {
            client.release(wire::ReleaseRequest { id: name_or_id.clone() }).await?;
            let field = if name_or_id.parse::<ReservationId>().is_ok() { "id" } else { "name" };
            (format!("released the reservation {name_or_id}\n"), json!({ field: name_or_id }))
        }
    })
}

fn table(all: &[wire::Reservation], now: Wall) -> String {
    let row = |reservation: &wire::Reservation| {
        let left = span(Wall::from_micros(reservation.expires_us).apparent_since(now).as_secs());
        let mut hosts = reservation.hosts.clone();
        hosts.sort();
        hosts.dedup();
        if hosts.len() > HOSTS_NAMED_MAX {
            let others = hosts.split_off(HOSTS_NAMED_MAX).len();
            hosts.push(format!("and {others} more (--json lists all)"));
        }
        let slots = match reservation.state.as_str() {
            "" => reservation.hosts.len().to_string(),
            state => format!("{} ({state})", reservation.hosts.len()),
        };
        vec![
            reservation.id.clone(),
            reservation.name.clone(),
            reservation.project.clone(),
            reservation.flavor.clone(),
            slots,
            left,
            hosts.join(" "),
        ]
    };
    let rows: Vec<Vec<String>> = all.iter().map(row).collect();
    columns(&["RESERVATION", "NAME", "PROJECT", "FLAVOR", "SERVERS", "EXPIRES IN", "HOSTS"], &rows)
}

fn reservation_json(reservation: &wire::Reservation) -> Value {
    let state = if reservation.state.is_empty() { ReservationState::Complete.name() } else { &reservation.state };
    json!({ "id": reservation.id, "name": reservation.name, "project": reservation.project, "flavor": reservation.flavor,
            "expires_us": reservation.expires_us, "hosts": reservation.hosts, "state": state })
}
