//! Errors of the OS and of QMP as driver errors.

use std::path::Path;

use driver::DriverError;

use crate::monitor::CommandError;

/// The result of an operation on the node.
pub type Result<T, E = DriverError> = std::result::Result<T, E>;

/// A final error with a formatted message.
#[macro_export]
macro_rules! refused {
    ($($message:tt)*) => { driver::DriverError::Refused(format!($($message)*)) };
}

/// A retryable error with a formatted message.
#[macro_export]
macro_rules! failed {
    ($($message:tt)*) => { driver::DriverError::Failed(format!($($message)*)) };
}

/// Converts the error of a result, as [`io_error`] and [`qmp_error`] do.
pub trait Context<T> {
    /// Prefixes the error with the operation that failed.
    fn context(self, context: &str) -> Result<T>;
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
        return DriverError::Refused(format!("{context}: no space left on the node's disk"));
    }
    DriverError::Failed(format!("{context}: {error}"))
}

/// Converts a QMP error. A refusal is final; without an answer the outcome is unknown, and the call may be retried.
pub fn qmp_error(context: &str, error: CommandError) -> DriverError {
    match error {
        CommandError::Refused(_) => DriverError::Refused(format!("{context}: {error}")),
        CommandError::Gone | CommandError::TimedOut | CommandError::BadReply(_) => {
            DriverError::Failed(format!("{context}: {error}"))
        }
    }
}

/// The error for a path that cannot be passed to QEMU.
pub fn path_not_utf8() -> DriverError {
    DriverError::Refused("the state directory's path is not UTF-8".into())
}

/// The error for a program that could not be started.
pub fn spawn_error(program: &Path, error: &std::io::Error) -> DriverError {
    if error.kind() == std::io::ErrorKind::NotFound {
        return DriverError::Refused(format!("{} is not installed on this node", program.display()));
    }
    io_error(&format!("cannot start {}", program.display()), error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_named_and_not_tried_again() {
        let full = std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(
            io_error("cannot copy", &full),
            DriverError::Refused("cannot copy: no space left on the node's disk".into())
        );
    }
}
