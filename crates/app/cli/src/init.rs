//! `mainstay init`: creates the home directory of a new cell, without starting it.

use anyhow::bail;
use daemon::home::{Home, HomeOptions};
use world::os::OsHost;

use super::args::Init;
use super::stdout;

/// Creates the home and prints its path.
pub fn run(args: &Init) -> anyhow::Result<()> {
    if args.home.join("cell.json").exists() {
        bail!("there is a cell in {} already: mainstay serve --home {0} runs it", args.home.display());
    }
    if let Some(name) = &args.name {
        check_name(name)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let world = OsHost::world(tokio::runtime::Handle::current(), &args.home.join("run"));
        let options = HomeOptions {
            name: args.name.clone(),
            listen: args.listen,
            driver: Some(args.driver),
            store: args.store.clone(),
            ..HomeOptions::default()
        };
        let home = Home::open_or_create(&world, &args.home, &options)?;
        daemon::home::clock::confirm(&world, &home)?;
        let (cell, dir) = (&home.cell.name, home.path("").display().to_string());
        let value = serde_json::json!({ "cell": cell, "home": dir });
        stdout::print(args.format.get(), &format!("created the cell {cell} in {dir}\n"), &value)
    })
}

/// A cell's name is a lowercase DNS name with at least two labels, because it appears in every certificate.
pub(super) fn check_name(name: &str) -> anyhow::Result<()> {
    let good = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(good) && !label.starts_with('-') && !label.ends_with('-')
    };
    if name.len() <= 128 && name.contains('.') && name.split('.').all(label) {
        return Ok(());
    }
    bail!("{name:?} cannot be the name of a cell: use a lowercase DNS name, such as one.cloud.example")
}

#[cfg(test)]
mod tests {
    use super::check_name;

    #[test]
    fn cell_name_must_be_a_dns_name() {
        check_name("one.cloud.example").unwrap();
        for bad in ["", "one", "One.cloud", "one..cloud", "-one.cloud", "one.cloud.", "one_.cloud", "a b.c"] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
    }
}
