//! Requests that operators can send to a running cell.

use proto::join::v1 as join;
use proto::operator::v1 as wire;
use proto::reservation::v1 as reservation;

/// An operator request.
#[derive(Debug)]
pub enum Request {
    Operations,
    Operation(String),
    Retry(String),
    Nodes,
    Node(String),
    RotateKeys { revoke_tokens: bool },
    Trace(String),
    Config(ConfigRequest),
    Members(MembersRequest),
    Reservations(ReservationsRequest),
    Placements(PlacementsRequest),
    Reach(wire::ExplainReachRequest),
}

/// Configuration requests.
#[derive(Debug)]
pub enum ConfigRequest {
    Get(wire::GetConfigRequest),
    Set(wire::SetConfigRequest),
    Unset(wire::UnsetConfigRequest),
    History(wire::ConfigHistoryRequest),
    Rollback(wire::RollbackConfigRequest),
    Explain(wire::ExplainConfigRequest),
}

/// Join token and member requests.
#[derive(Debug)]
pub enum MembersRequest {
    CreateToken(join::CreateTokenRequest),
    Tokens,
    RevokeToken(String),
    Members,
    Remove(join::RemoveMemberRequest),
    Approve(join::ApproveMembersRequest),
}

/// Placement explanation and simulation requests.
#[derive(Debug)]
pub enum PlacementsRequest {
    Why(String),
    WhyNot { server: String, node: String },
    WhatIf(wire::SimulatePlacementRequest),
    Policies,
    Shadow,
}

/// Reservation requests.
#[derive(Debug)]
pub enum ReservationsRequest {
    Create(reservation::CreateRequest),
    List,
    Extend(reservation::ExtendRequest),
    Release(String),
}
