//! Third-party servers for tests and benchmarks that need certificates from the product's `pki`, and therefore are not
//! part of `harness`. They run on loopback, and end when the value that started them is dropped.

pub mod etcd;
