//! The parts that every command needs to call an OpenStack API, a cell's or another cloud's: the settings of
//! `clouds.yaml`, a prompt for missing secrets, and a blocking HTTP client with its certificates and proxy.
//!
//! Out of scope: logins and the calls themselves.

pub mod cloud;
pub mod clouds_file;
pub mod https;
pub mod prompt;
