//! Guest events that no command caused, and their reporting until the cell acknowledges them.

use driver::{Failure, GuestId, ObservedState, Run, StopCause, failure};
use world::ids::uuid::Uuid;

use crate::core::Core;
use crate::effect::{Continuation, Effect};
use crate::entry::Entry;
use crate::status::{PowerState, StatusReport};

impl Core {
    /// A run has ended by itself. Reported after any running action, and only if still true then.
    pub(crate) fn ended(&mut self, guest: GuestId, run: Run, cause: &StopCause, out: &mut Vec<Effect>) {
        if let Some(running) = self.actions.get_mut(&guest.into()) {
            if running.pending_end.as_ref().is_none_or(|(_, earlier, _)| *earlier <= run) {
                running.pending_end = Some((guest, run, cause.clone()));
            }
            return;
        }
        if let Some(unknown) = self.unknown_guests.get_mut(&guest) {
            *unknown = ObservedState::Stopped;
            out.extend(self.reports().into_iter().find(|report| report.guest == guest).map(Effect::Report));
        }
        let Some(known) = self.state.guests.get(&guest) else { return };
        if known.run != run || !known.power_state.is_up() {
            return;
        }
        let cause = match cause {
            StopCause::PoweredOff => failure!(GuestPoweredOff, "the guest powered itself off"),
            StopCause::Died(how) => how.clone(),
        };
        self.append(vec![Entry::RunEnded { guest, run, cause }], Continuation::RunEnded(guest), out);
    }

    /// Reports the unacknowledged end of a run of `guest`, if any.
    pub(crate) fn report_end(&mut self, guest: GuestId, out: &mut Vec<Effect>) {
        let Some(known) = self.state.guests.get(&guest) else { return };
        if let Some((run, cause)) = known.unreported_end.clone() {
            let (stalled, name) = (Failure::default(), known.spec.name.clone());
            out.push(Effect::Report(StatusReport {
                guest,
                power_state: PowerState::Stopped,
                run,
                cause,
                stalled,
                watchdog_reset: None,
                known: true,
                name,
            }));
        }
    }

    /// A guest has stalled or resumed. A pending report of its end takes precedence.
    pub(crate) fn stalled(&mut self, guest: GuestId, run: Run, why: Option<Failure>, out: &mut Vec<Effect>) {
        match why {
            Some(why) => drop(self.stalled.insert(guest, (run, why))),
            None => drop(self.stalled.remove(&guest)),
        }
        if let Some(known) = self.state.guests.get(&guest).filter(|known| known.power_state == PowerState::Running) {
            out.push(Effect::Report(self.report_of(guest, known)));
        }
    }

    /// The current report on a guest in the log.
    pub fn describe_guest(&self, guest: GuestId) -> Option<StatusReport> {
        self.state.guests.get(&guest).map(|known| self.report_of(guest, known))
    }

    /// The report of a reset by a guest's watchdog, unless `run` has ended since. A reset changes no state.
    pub fn describe_watchdog_reset(&self, guest: GuestId, run: Run, id: Uuid) -> Option<StatusReport> {
        let known = self.state.guests.get(&guest).filter(|known| known.run == run && known.power_state.is_up())?;
        Some(StatusReport { watchdog_reset: Some(id), ..self.report_of(guest, known) })
    }

    /// The cell has acknowledged the end of `run`.
    pub(crate) fn reported(&mut self, guest: GuestId, run: Run, out: &mut Vec<Effect>) {
        let unreported_end = self.state.guests.get(&guest).and_then(|guest| guest.unreported_end.as_ref());
        if unreported_end.is_some_and(|(ended_run, _)| *ended_run <= run) {
            self.append(vec![Entry::Reported { guest, run }], Continuation::Nothing, out);
        }
    }
}
