//! Assertions that inject one fault at a sample of the boundaries of a script.

use super::script::Script;
use super::trial::{self, FaultKind, Injection};

/// An odd stride reaches both sides of effects.
const STRIDE: usize = 5;

/// [`survives`] with a crash at every fifth boundary.
pub fn survives_crashes(script: Script, least: usize) {
    survives(script, FaultKind::Crash, least, STRIDE);
}

/// Panics unless the script has more than `least` boundaries, and survives `fault` at those that `stride` selects.
pub fn survives(script: Script, fault: FaultKind, least: usize, stride: usize) {
    let boundaries = trial::run(script, 1, &[]).points.len();
    assert!(boundaries > least, "{} has {boundaries} boundaries only", script.name());
    for at in (0..boundaries).step_by(stride) {
        let injection = Injection { at, fault };
        let repeat = format!("cargo xtask sweep --script {} --strikes {injection}", script.name());
        let trial = trial::run(script, 1, &[injection]);
        assert!(trial.injected && trial.violations.is_empty() && trial.stuck.is_empty(), "{repeat}: {trial:?}");
    }
}
