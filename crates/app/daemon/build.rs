//! Passes `MAINSTAY_COMMIT` to the compiler; `cargo xtask package` sets it. Asking Git instead would rebuild the binary
//! after every commit.

fn main() {
    println!("cargo::rerun-if-env-changed=MAINSTAY_COMMIT");
    let commit = std::env::var("MAINSTAY_COMMIT");
    println!("cargo::rustc-env=MAINSTAY_BUILD_COMMIT={}", commit.as_deref().unwrap_or("dev"));
}
