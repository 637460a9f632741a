//! Errors of the OS and of QMP as driver errors.

use std::path::Path;

use driver::{DriverError, Failure, FailureCode, failure};

use crate::monitor::CommandError;

/// The result of an operation on the node.
pub type Result<T, E = DriverError> = std::result::Result<T, E>;

/// A final error with a formatted message. A code may precede it, as in [`driver::failure!`].
#[macro_export]
macro_rules! refused {
    ($code:ident $($rest:tt)+) => { driver::DriverError::Refused(driver::failure!($code $($rest)+)) };
    ($($message:tt)*) => { driver::DriverError::refused(format!($($message)*)) };
}

/// A retryable error with a formatted message. A code may precede it, as in [`driver::failure!`].
#[macro_export]
macro_rules! failed {
    ($code:ident $($rest:tt)+) => { driver::DriverError::Failed(driver::failure!($code $($rest)+)) };
    ($($message:tt)*) => { driver::DriverError::failed(format!($($message)*)) };
}

/// Converts the error of a result, as [`io_error`] and [`qmp_error`] do.
pub trait Context<T>: Sized {
    /// Prefixes the error with the operation that failed.
    fn context(self, context: &str) -> Result<T>;

    /// The same, with [`DriverError::with_code`].
    fn context_as(self, code: FailureCode, context: &str) -> Result<T> {
        self.context(context).map_err(|error| error.with_code(code))
    }
}

impl<T> Context<T> for std::io::Result<T> {
    fn context(self, context: &str) -> Result<T> {
        self.map_err(|error| io_error(context, &error))
    }
}

impl<T> Context<T> for Result<T, CommandError> {
    fn context(self, context: &str) -> Result<T> {
        self.map_err(|error| qmp_error(context, error))
    }
}

/// Converts an OS error to a driver error. A full disk is not retryable on this node.
pub fn io_error(context: &str, error: &std::io::Error) -> DriverError {
    if matches!(error.kind(), std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded) {
        return DriverError::Refused(failure!(NoSpace, "{context}: no space left on the node's disk"));
    }
    if matches!(error.kind(), std::io::ErrorKind::NetworkUnreachable | std::io::ErrorKind::HostUnreachable) {
        return DriverError::Failed(failure!(HostUnreachable, "{context}: {error}"));
    }
    DriverError::failed(format!("{context}: {error}"))
}

/// Converts a QMP error. A refusal is final; without an answer the outcome is unknown, and the call may be retried.
pub fn qmp_error(context: &str, error: CommandError) -> DriverError {
    let text = format!("{context}: {error}");
    match error {
        CommandError::Refused(refusal) => DriverError::Refused(refusal.reworded(text)),
        CommandError::TimedOut => DriverError::Failed(Failure::new(FailureCode::HostUnreachable, text)),
        CommandError::Gone | CommandError::BadReply(_) => DriverError::failed(text),
    }
}

/// The error for a path that cannot be passed to QEMU.
pub fn path_not_utf8() -> DriverError {
    DriverError::Refused("the state directory's path is not UTF-8".into())
}

/// The error for a program that could not be started.
pub fn spawn_error(program: &Path, error: &std::io::Error) -> DriverError {
    if error.kind() == std::io::ErrorKind::NotFound {
        return DriverError::Refused(failure!(
            HypervisorStartFailed,
            "{} is not installed on this node",
            program.display()
        ));
    }
    io_error(&format!("cannot start {}", program.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{classify_output, tool_failure};

    #[test]
    fn only_the_output_of_a_program_is_classified() {
        let refusal = CommandError::Refused(classify_output("Could not write: No space left on device"));
        assert_eq!(qmp_error("cannot copy", refusal).failure().code(), FailureCode::NoSpace);
        assert_eq!(tool_failure("cannot copy", "rbd: error 5").code(), FailureCode::StorageBackendFailed);
        assert_eq!(tool_failure("cannot run rbd", "error 5").code(), FailureCode::General);
    }

    #[test]
    fn a_full_disk_is_named_and_not_tried_again() {
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(
            io_error("cannot copy", &full),
            DriverError::Refused(failure!(NoSpace, "cannot copy: no space left on the node's disk"))
        );
    }
}
