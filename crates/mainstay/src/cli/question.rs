//! What operators can ask a running cell.

use proto::join::v1 as join;
use proto::maintenance::v1 as maintenance;
use proto::operator::v1 as wire;
use proto::reservation::v1 as reservation;

/// What is asked.
#[derive(Debug)]
pub enum Question {
    Status,
    Works,
    Work(String),
    Retry(String),
    Nodes,
    RotateKeys { void_tokens: bool },
    Trace(String),
    Audit,
    Config(ConfigQuestion),
    Members(MembersQuestion),
    Maintenance(MaintenanceQuestion),
    Reservations(ReservationsQuestion),
    Placements(PlacementsQuestion),
    Reach(wire::ExplainReachRequest),
}

/// About the configuration.
#[derive(Debug)]
pub enum ConfigQuestion {
    Get(wire::GetConfigRequest),
    Set(wire::SetConfigRequest),
    Unset(wire::UnsetConfigRequest),
    History(wire::ConfigHistoryRequest),
    Rollback(wire::RollbackConfigRequest),
    Explain(wire::ExplainConfigRequest),
}

/// About join tokens and members.
#[derive(Debug)]
pub enum MembersQuestion {
    CreateToken(join::CreateTokenRequest),
    Tokens,
    RevokeToken(String),
    Members,
    Remove(join::RemoveMemberRequest),
}

/// About nodes that are emptied.
#[derive(Debug)]
pub enum MaintenanceQuestion {
    Plan(maintenance::PlanRequest),
    Drain(maintenance::DrainRequest),
    Undrain(maintenance::UndrainRequest),
    Fence(maintenance::FenceRequest),
}

/// About where servers are, why, and where they would be.
#[derive(Debug)]
pub enum PlacementsQuestion {
    Why(String),
    WhyNot { server: String, node: String },
    WhatIf(wire::SimulatePlacementRequest),
    Policies,
    Shadow,
}

/// About reservations.
#[derive(Debug)]
pub enum ReservationsQuestion {
    Create(reservation::CreateRequest),
    List,
    Extend(reservation::ExtendRequest),
    Release(String),
}
