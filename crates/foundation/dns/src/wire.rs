//! Turns the bytes of a query into those of its answer.

use std::time::Duration;

use hickory_proto::op::{Edns, Message, OpCode, ResponseCode};

use crate::zone::{Reply, Zone};

/// The size limit of a datagram if the client does not announce a larger one (RFC 1035, section 4.2.1).
const PLAIN_MAX: usize = 512;
/// The largest datagram, so that no network splits it into fragments.
const DATAGRAM_MAX: u16 = 1232;
/// A message over TCP has two bytes for its length.
const STREAM_MAX: usize = 65_535;
const HEADER_BYTES: usize = 12;

/// The transport of a query and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// One datagram each.
    Udp,
    /// A stream of them.
    Tcp,
}

/// The response to `request`. Input without a DNS header gets none, and neither does a response: two servers that
/// answered each other's errors would loop forever.
pub fn respond(zone: &Zone, ttl: Duration, request: &[u8], transport: Transport) -> Option<Vec<u8>> {
    let header = request.get(..HEADER_BYTES)?;
    if header[2] & 0x80 != 0 {
        return None;
    }
    let id = u16::from_be_bytes([header[0], header[1]]);
    let op_code = OpCode::from_u8((header[2] >> 3) & 0x0f);
    if op_code != OpCode::Query {
        return Message::error_msg(id, op_code, ResponseCode::NotImp).to_vec().ok();
    }
    let query = Message::from_vec(request).ok().filter(|message| message.queries.len() == 1);
    let Some(query) = query else {
        return Message::error_msg(id, op_code, ResponseCode::FormErr).to_vec().ok();
    };
    let reply = match (&query.edns, query.queries.first()) {
        (Some(edns), _) if edns.version() > 0 => Reply::of(ResponseCode::BADVERS),
        (_, Some(question)) => zone.answer(question, ttl),
        (_, None) => Reply::of(ResponseCode::FormErr),
    };
    let size_limit = match (transport, &query.edns) {
        (Transport::Tcp, _) => STREAM_MAX,
        (Transport::Udp, Some(edns)) => usize::from(edns.max_payload().min(DATAGRAM_MAX)).max(PLAIN_MAX),
        (Transport::Udp, None) => PLAIN_MAX,
    };
    fit(message(&query, reply), size_limit)
}

fn message(query: &Message, reply: Reply) -> Message {
    let mut message = Message::response(query.metadata.id, OpCode::Query);
    message.metadata.recursion_desired = query.metadata.recursion_desired;
    message.metadata.authoritative = matches!(reply.code, ResponseCode::NoError | ResponseCode::NXDomain);
    message.metadata.response_code = reply.code;
    message.queries = query.queries.clone();
    message.answers = reply.answers;
    message.authorities = reply.authorities;
    message.additionals = reply.additionals;
    message.edns = query.edns.as_ref().map(|_| {
        let mut edns = Edns::new();
        edns.set_max_payload(DATAGRAM_MAX).set_rcode_high(reply.code.high());
        edns
    });
    message
}

/// Additional records are silently dropped if they do not fit; answers are not (RFC 2181, section 9).
fn fit(mut message: Message, size_limit: usize) -> Option<Vec<u8>> {
    let encode = |message: &Message| message.to_vec().ok().filter(|bytes| bytes.len() <= size_limit);
    if let Some(bytes) = encode(&message) {
        return Some(bytes);
    }
    message.additionals.clear();
    if let Some(bytes) = encode(&message) {
        return Some(bytes);
    }
    message.answers.clear();
    message.authorities.clear();
    message.metadata.truncation = true;
    encode(&message)
}
