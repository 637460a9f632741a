//! A scheduled server backup has all volumes at one moment. The target `machines` kills the agent at more points.

use cell_tests::numbered_records::{KillPoint, back_up_and_restore};

#[test]
fn backup_is_consistent_after_a_kill_between_captures() {
    back_up_and_restore(&[KillPoint::BetweenCaptures]);
}
